//! The state in which a build has left each path, and the decision whether a change may be undone.
//!
//! The kernel reports a change before it happens, and never its result. The ledger therefore has two kinds of notes:
//! possible results of an announced change, and the result that mesh found afterwards. Every other state is the work of
//! another program. Names and files have separate notes, because a file may have several names.
//!
//! Nothing here performs I/O. The running build and the cleanup process replay the same notes.

use std::collections::HashMap;
use std::path::{Path, PathBuf};

use mesh_frontend::Inode;
use mesh_protocol::name::Digest;

/// Properties of a file that only a change of its content or attributes alters. The change time is not one of them,
/// because each new link alters it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct FileState {
    /// Type and permissions.
    pub(super) mode: u32,
    pub(super) length: u64,
    /// Seconds and nanoseconds of the last modification.
    pub(super) modified: (i64, i64),
    /// Distinguishes writes within one tick of the clock. Large files have none.
    pub(super) digest: Option<Digest>,
}

impl FileState {
    pub(super) fn is_regular(&self) -> bool {
        self.mode & libc::S_IFMT == libc::S_IFREG
    }

    fn has_content_of(&self, other: &Self) -> bool {
        self.length == other.length && self.digest.zip(other.digest).is_none_or(|(a, b)| a == b)
    }

    fn matches(&self, other: &Self) -> bool {
        self.has_content_of(other) && (self.mode, self.modified) == (other.mode, other.modified)
    }
}

/// The thing that was found at a path.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Look {
    Nothing,
    /// A directory with this mode.
    Directory(u32),
    /// Anything else.
    File(Inode, FileState),
}

impl Look {
    pub(super) fn inode(&self) -> Option<Inode> {
        match self {
            Self::File(inode, _) => Some(*inode),
            _ => None,
        }
    }

    pub(super) fn digest(&self) -> Option<Digest> {
        match self {
            Self::File(_, state) => state.digest,
            _ => None,
        }
    }

    pub(super) fn is_regular(&self) -> bool {
        matches!(self, Self::File(_, state) if state.is_regular())
    }

    pub(super) fn occupant(&self) -> Occupant {
        match *self {
            Self::Nothing => Occupant::Nothing,
            Self::Directory(mode) => Occupant::Directory(mode),
            Self::File(inode, _) => Occupant::File(inode),
        }
    }

    /// Returns true if nothing has changed between two looks.
    pub(super) fn matches(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::File(inode, state), Self::File(other, other_state)) => {
                inode == other && state.matches(other_state)
            }
            _ => self == other,
        }
    }

    /// Returns the notes that make this the only state that the build can have left at `path`.
    pub(super) fn notes(&self, path: &Path) -> impl Iterator<Item = Note> + use<> {
        let state = match *self {
            Self::File(inode, state) => Some(Note::Is(inode, state)),
            _ => None,
        };
        state.into_iter().chain([Note::Holds(path.to_owned(), self.occupant())])
    }
}

/// The author of content that is not known in advance.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Writer {
    /// A program of the build.
    Program,
    /// mesh, which writes the result of a step.
    Step,
}

/// The thing that a name may lead to.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Occupant {
    Nothing,
    /// A directory with this mode.
    Directory(u32),
    File(Inode),
    /// Anything but a regular file: a directory, a symbolic link, a pipe or a socket.
    Special,
    /// A new file that is being written.
    New(Writer),
}

impl Occupant {
    pub(super) fn fits(self, look: &Look) -> bool {
        match self {
            Self::Special => *look != Look::Nothing && !look.is_regular(),
            Self::New(Writer::Program) => look.is_regular(),
            Self::New(Writer::Step) => true,
            exact => exact == look.occupant(),
        }
    }
}

/// The part of a file that an announced change may alter.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Freedom {
    /// Permissions and times.
    Attributes,
    /// Everything.
    Content(Writer),
}

/// An entry of the ledger.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Note {
    /// The name leads to this, and to nothing else.
    Holds(PathBuf, Occupant),
    /// After an announced change, the name may also lead to this.
    MayHold(PathBuf, Occupant),
    /// The file has this state, and no other.
    Is(Inode, FileState),
    /// An announced change may alter the file.
    MayChange(Inode, Freedom),
    /// Another program has changed this path, or the file there. Earlier changes of them cannot be undone.
    Foreign(PathBuf, Option<Inode>),
}

/// The origin of the state of a path.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Origin {
    /// The path is as the build left it.
    Build,
    /// The build was writing to it, and mesh has not seen the result.
    Unsure(Writer),
    /// Another program has changed it.
    Foreign,
    /// The ledger has no note of the path. A stored journal may have no notes at all.
    Unknown,
}

/// The states that the build may have left.
#[derive(Debug, Default)]
pub(super) struct Ledger {
    names: HashMap<PathBuf, Vec<Occupant>>,
    files: HashMap<Inode, (FileState, Option<Freedom>)>,
}

impl Ledger {
    pub(super) fn apply(&mut self, note: &Note) {
        match note {
            Note::Holds(path, occupant) => drop(self.names.insert(path.clone(), vec![*occupant])),
            Note::MayHold(path, occupant) => {
                self.names.entry(path.clone()).or_default().push(*occupant);
            }
            Note::Is(inode, state) => drop(self.files.insert(*inode, (*state, None))),
            Note::MayChange(inode, freedom) => {
                if let Some((_, known @ (None | Some(Freedom::Attributes)))) =
                    self.files.get_mut(inode)
                {
                    *known = Some(*freedom);
                }
            }
            Note::Foreign(..) => {}
        }
    }

    pub(super) fn knows(&self, path: &Path) -> bool {
        self.names.contains_key(path)
    }

    pub(super) fn has_digest(&self, inode: Inode) -> bool {
        self.files.get(&inode).is_some_and(|(state, _)| state.digest.is_some())
    }

    /// Returns the origin of what was found at a path.
    pub(super) fn origin(&self, path: &Path, look: &Look) -> Origin {
        let Some(occupants) = self.names.get(path) else {
            // The build may have changed the file under another name.
            return match self.origin_of_file(look) {
                Origin::Foreign => Origin::Foreign,
                _ => Origin::Unknown,
            };
        };
        let origins = occupants.iter().filter(|it| it.fits(look)).map(|occupant| match occupant {
            Occupant::File(_) => self.origin_of_file(look),
            Occupant::New(writer) => Origin::Unsure(*writer),
            _ => Origin::Build,
        });
        let doubt = |origin: &Origin| match origin {
            Origin::Build => 0,
            Origin::Unsure(_) => 1,
            Origin::Foreign | Origin::Unknown => 2,
        };
        origins.min_by_key(doubt).unwrap_or(Origin::Foreign)
    }

    /// Returns the origin of the state of a file, whatever its name is.
    pub(super) fn origin_of_file(&self, look: &Look) -> Origin {
        let Look::File(inode, found) = look else { return Origin::Unknown };
        match self.files.get(inode) {
            None => Origin::Unknown,
            Some((state, _)) if state.matches(found) => Origin::Build,
            Some((state, Some(Freedom::Attributes))) if state.has_content_of(found) => {
                Origin::Build
            }
            Some((_, Some(Freedom::Content(writer)))) => Origin::Unsure(*writer),
            Some(_) => Origin::Foreign,
        }
    }
}

/// Everything that decides whether one change is undone. Unknown content has no digest.
#[derive(Clone, Copy, Debug)]
pub(super) struct Case {
    pub(super) origin: Origin,
    /// The build has written into the file, and has not replaced it.
    pub(super) is_in_place: bool,
    /// The build died an unknown time ago.
    pub(super) is_late: bool,
    /// Content before the change.
    pub(super) old: Option<Digest>,
    /// Content that the build left.
    pub(super) left: Option<Digest>,
    /// Content now.
    pub(super) now: Option<Digest>,
}

/// The way to undo one change.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Decision {
    /// Restore the old state.
    Restore,
    /// The same, but keep a copy of the file that is there now.
    RestoreAndKeep,
    /// Restore only times and permissions, because the content is the old one.
    TimesOnly,
    /// Leave the file of another program. It has no content of the build.
    Leave,
    /// Leave the file of another program, keep the old one elsewhere, and report both.
    Conflict,
}

/// Decides how to undo a change.
pub(super) fn decide(case: Case) -> Decision {
    let is_old = |content: Option<Digest>| content.is_some() && content == case.old;
    let restore = match case.origin {
        Origin::Build => Decision::Restore,
        Origin::Unsure(Writer::Program) if case.is_late => return leave(is_old(case.now)),
        // An incomplete file must go, because `make` would consider it finished.
        Origin::Unsure(_) => Decision::RestoreAndKeep,
        Origin::Foreign | Origin::Unknown => return leave(is_old(case.now) || is_old(case.left)),
    };
    if case.is_in_place && is_old(case.now) { Decision::TimesOnly } else { restore }
}

fn leave(is_harmless: bool) -> Decision {
    if is_harmless { Decision::Leave } else { Decision::Conflict }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn digest() -> impl Strategy<Value = Option<Digest>> {
        prop::option::of((0_u8..3).prop_map(|byte| Digest::of(&[byte])))
    }

    fn case() -> impl Strategy<Value = Case> {
        let origin = prop::sample::select(vec![
            Origin::Build,
            Origin::Unsure(Writer::Program),
            Origin::Unsure(Writer::Step),
            Origin::Foreign,
            Origin::Unknown,
        ]);
        (origin, any::<(bool, bool)>(), digest(), digest(), digest()).prop_map(
            |(origin, (is_in_place, is_late), old, left, now)| Case {
                origin,
                is_in_place,
                is_late,
                old,
                left,
                now,
            },
        )
    }

    fn file() -> impl Strategy<Value = Look> {
        (0_u64..2, 0_u32..2, 0_i64..2, 0_u8..2).prop_map(|(number, mode, time, byte)| {
            let (mode, digest) = (libc::S_IFREG | mode, Some(Digest::of(&[byte])));
            let state = FileState { mode, length: 1, modified: (time, 0), digest };
            Look::File(Inode::of_parts(1, number), state)
        })
    }

    proptest! {
        #[test]
        fn only_content_of_the_build_is_discarded(case in case()) {
            let decision = decide(case);
            let is_old = |content: Option<Digest>| content.is_some() && content == case.old;
            match decision {
                Decision::Restore => prop_assert_eq!(case.origin, Origin::Build),
                Decision::RestoreAndKeep => prop_assert!(matches!(case.origin, Origin::Unsure(_))),
                Decision::TimesOnly => prop_assert!(case.is_in_place && is_old(case.now)),
                Decision::Leave => prop_assert!(is_old(case.now) || is_old(case.left)),
                Decision::Conflict => prop_assert!(!is_old(case.now)),
            }
            let is_left = matches!(decision, Decision::Leave | Decision::Conflict);
            match case.origin {
                Origin::Build => prop_assert!(!is_left),
                Origin::Foreign | Origin::Unknown => prop_assert!(is_left),
                Origin::Unsure(_) => {}
            }
        }

        /// Only a write explains new content, even if length and time are the same.
        #[test]
        fn an_unannounced_difference_is_foreign(left in file(), now in file(), chmod: bool) {
            let (path, mut ledger) = (Path::new("/a"), Ledger::default());
            left.notes(path).for_each(|note| ledger.apply(&note));
            if chmod {
                ledger.apply(&Note::MayChange(left.inode().unwrap(), Freedom::Attributes));
            }
            let is_same = (left.inode(), left.digest()) == (now.inode(), now.digest());
            let is_ours = if chmod { is_same } else { left == now };
            let expected = if is_ours { Origin::Build } else { Origin::Foreign };
            prop_assert_eq!(ledger.origin(path, &now), expected);
            prop_assert_eq!(ledger.origin(path, &Look::Nothing), Origin::Foreign);
        }
    }
}
