//! The records of a [journal](super::journal), and their encoding.
//!
//! A record consists of fields that each end in a zero byte, and of an empty field.

use std::collections::BTreeMap;
use std::fs::Metadata;
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use mesh_frontend::Inode;
use mesh_watch::Pid;

use super::ledger::{FileState, Freedom, Note, Occupant, Writer};

/// Number of a step in one pass, in the order of the answers.
pub(crate) type StepNumber = u64;

/// The latest step of each recipe that has not ended, with the shell that runs the recipe.
pub(crate) type OpenRecipes = BTreeMap<StepNumber, Pid>;

/// An intended change, with everything that undoes it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Record {
    /// A step will be answered. `open`: the latest steps of recipes that have not ended.
    Step { step: StepNumber, open: OpenRecipes },
    /// A step has finished.
    Finished(StepNumber),
    /// A directory for kept files will be created.
    BackupDirectory(PathBuf),
    /// A step or a program of the build will create something at this path, where nothing exists.
    Absent { path: PathBuf, step: Option<StepNumber> },
    /// The file at this path, which is kept in `backup`, will be removed or replaced.
    Entry { path: PathBuf, backup: PathBuf, inode: Inode, step: Option<StepNumber> },
    /// `make` itself will remove this file, the target of an interrupted recipe.
    CleanedUp { path: PathBuf, inode: Inode },
    /// This directory may be removed.
    Directory { path: PathBuf, attributes: Attributes },
    /// Something in this directory will be created or removed.
    Times { path: PathBuf, attributes: Attributes },
    /// This file will be moved to another name.
    Moved { from: PathBuf, to: PathBuf, inode: Inode },
    /// The file at this path will be moved. The copy serves if it cannot return.
    Spare { path: PathBuf, copy: PathBuf, inode: Inode },
    /// The file at this path will be written to. Its content is in the copy.
    Content { path: PathBuf, copy: PathBuf, attributes: Attributes },
    /// Permissions or times at this path will change.
    Attributes { path: PathBuf, attributes: Attributes },
    /// A placeholder of another build will be filled.
    Filling { path: PathBuf, inode: Inode },
    /// That placeholder has its whole content.
    Filled { inode: Inode },
    /// A state in which the build leaves a path.
    Note(Note),
}

/// Permissions and times.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Attributes {
    pub(super) mode: u32,
    /// Seconds and nanoseconds of the last access.
    pub(super) accessed: (i64, i64),
    /// Seconds and nanoseconds of the last modification.
    pub(super) modified: (i64, i64),
}

impl Attributes {
    pub(super) fn of(found: &Metadata) -> Self {
        Self {
            mode: found.mode() & 0o7777,
            accessed: (found.atime(), found.atime_nsec()),
            modified: (found.mtime(), found.mtime_nsec()),
        }
    }

    fn text(self) -> String {
        let ((a, b), (c, d)) = (self.accessed, self.modified);
        format!("{:o} {a} {b} {c} {d}", self.mode)
    }

    fn parse(text: &str) -> Option<Self> {
        let (mode, times) = text.split_once(' ')?;
        let times: Vec<i64> = times.split(' ').map(str::parse).collect::<Result<_, _>>().ok()?;
        let [a, b, c, d] = times[..] else { return None };
        let mode = u32::from_str_radix(mode, 8).ok()?;
        Some(Self { mode, accessed: (a, b), modified: (c, d) })
    }
}

impl Record {
    pub(super) fn encode(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        let mut field = |field: &[u8]| {
            bytes.extend_from_slice(field);
            bytes.push(0);
        };
        let mut path = |kind: &[u8], paths: &[&Path], more: &[String]| {
            field(kind);
            paths.iter().for_each(|path| field(path.as_os_str().as_bytes()));
            more.iter().for_each(|more| field(more.as_bytes()));
        };
        match self {
            Self::Step { step, open } => {
                let open = open.iter().map(|(step, shell)| format!("{step}:{shell}"));
                let numbers = std::iter::once(step.to_string()).chain(open);
                path(b"step", &[], &numbers.collect::<Vec<_>>());
            }
            Self::Finished(step) => path(b"finished", &[], &[step.to_string()]),
            Self::BackupDirectory(directory) => path(b"aside", &[directory], &[]),
            Self::Absent { path: at, step } => path(b"absent", &[at], &[step_text(*step)]),
            Self::Entry { path: at, backup, inode, step } => {
                path(b"entry", &[at, backup], &[inode_text(*inode), step_text(*step)]);
            }
            Self::CleanedUp { path: at, inode } => {
                path(b"cleaned", &[at], &[inode_text(*inode)]);
            }
            Self::Directory { path: at, attributes } => {
                path(b"directory", &[at], &[attributes.text()]);
            }
            Self::Times { path: at, attributes } => path(b"times", &[at], &[attributes.text()]),
            Self::Moved { from, to, inode } => path(b"moved", &[from, to], &[inode_text(*inode)]),
            Self::Content { path: at, copy, attributes } => {
                path(b"content", &[at, copy], &[attributes.text()]);
            }
            Self::Attributes { path: at, attributes } => {
                path(b"attributes", &[at], &[attributes.text()]);
            }
            Self::Filling { path: at, inode } => path(b"filling", &[at], &[inode_text(*inode)]),
            Self::Filled { inode } => path(b"filled", &[], &[inode_text(*inode)]),
            Self::Spare { path: at, copy, inode } => {
                path(b"spare", &[at, copy], &[inode_text(*inode)]);
            }
            Self::Note(Note::Holds(at, occupant)) => path(b"holds", &[at], &[occupant.text()]),
            Self::Note(Note::MayHold(at, occupant)) => path(b"may hold", &[at], &[occupant.text()]),
            Self::Note(Note::Is(inode, state)) => {
                path(b"is", &[], &[inode_text(*inode), state.text()]);
            }
            Self::Note(Note::MayChange(inode, freedom)) => {
                path(b"may change", &[], &[inode_text(*inode), freedom.text().to_owned()]);
            }
            Self::Note(Note::Foreign(at, inode)) => {
                path(b"foreign", &[at], &Vec::from_iter(inode.map(inode_text)));
            }
        }
        bytes.push(0);
        bytes
    }

    /// Decodes all complete records. A build that died while it wrote the last one has not made
    /// that change.
    pub(super) fn decode(bytes: &[u8]) -> Vec<Self> {
        let mut records = Vec::new();
        let mut fields = Vec::new();
        for field in bytes.split_inclusive(|byte| *byte == 0) {
            match field {
                [0] => {
                    records.extend(Self::of_fields(&fields));
                    fields.clear();
                }
                [field @ .., 0] => fields.push(field),
                _ => {}
            }
        }
        records
    }

    fn of_fields(fields: &[&[u8]]) -> Option<Self> {
        let (kind, fields) = fields.split_first()?;
        let path =
            |at: usize| Some(PathBuf::from(std::ffi::OsString::from_vec(fields.get(at)?.to_vec())));
        let text = |at: usize| std::str::from_utf8(fields.get(at)?).ok();
        let step = |at: usize| text(at)?.parse().ok();
        let attributes = |at: usize| Attributes::parse(text(at)?);
        let inode = |at: usize| parse_inode(text(at)?);
        let occupant = |at: usize| Occupant::parse(text(at)?);
        Some(match *kind {
            b"step" => {
                let recipe = |at: usize| {
                    let (step, shell) = text(at)?.split_once(':')?;
                    Some((step.parse().ok()?, shell.parse().ok()?))
                };
                Self::Step { step: step(0)?, open: (1..fields.len()).filter_map(recipe).collect() }
            }
            b"finished" => Self::Finished(step(0)?),
            b"aside" => Self::BackupDirectory(path(0)?),
            b"absent" => Self::Absent { path: path(0)?, step: step(1) },
            b"entry" => {
                Self::Entry { path: path(0)?, backup: path(1)?, inode: inode(2)?, step: step(3) }
            }
            b"cleaned" => Self::CleanedUp { path: path(0)?, inode: inode(1)? },
            b"directory" => Self::Directory { path: path(0)?, attributes: attributes(1)? },
            b"times" => Self::Times { path: path(0)?, attributes: attributes(1)? },
            b"content" => {
                Self::Content { path: path(0)?, copy: path(1)?, attributes: attributes(2)? }
            }
            b"moved" => Self::Moved { from: path(0)?, to: path(1)?, inode: inode(2)? },
            b"attributes" => Self::Attributes { path: path(0)?, attributes: attributes(1)? },
            b"filling" => Self::Filling { path: path(0)?, inode: inode(1)? },
            b"filled" => Self::Filled { inode: inode(0)? },
            b"spare" => Self::Spare { path: path(0)?, copy: path(1)?, inode: inode(2)? },
            b"holds" => Self::Note(Note::Holds(path(0)?, occupant(1)?)),
            b"may hold" => Self::Note(Note::MayHold(path(0)?, occupant(1)?)),
            b"is" => Self::Note(Note::Is(inode(0)?, FileState::parse(text(1)?)?)),
            b"may change" => Self::Note(Note::MayChange(inode(0)?, Freedom::parse(text(1)?)?)),
            b"foreign" => Self::Note(Note::Foreign(path(0)?, inode(1))),
            _ => return None,
        })
    }
}

impl FileState {
    fn text(&self) -> String {
        let Self { mode, length, modified: (seconds, nanoseconds), digest } = self;
        let digest = digest.map_or_else(|| "-".to_owned(), |digest| digest.to_string());
        format!("{mode:o} {length} {seconds} {nanoseconds} {digest}")
    }

    fn parse(text: &str) -> Option<Self> {
        let words = Vec::from_iter(text.split(' '));
        let [mode, length, seconds, nanoseconds, digest] = words[..] else { return None };
        Some(Self {
            mode: u32::from_str_radix(mode, 8).ok()?,
            length: length.parse().ok()?,
            modified: (seconds.parse().ok()?, nanoseconds.parse().ok()?),
            digest: digest.parse().ok(),
        })
    }
}

impl Occupant {
    fn text(self) -> String {
        match self {
            Self::Nothing => "nothing".to_owned(),
            Self::Special => "special".to_owned(),
            Self::New(writer) => Freedom::Content(writer).text().to_owned(),
            Self::Directory(mode) => format!("{mode:o}"),
            Self::File(inode) => inode_text(inode),
        }
    }

    fn parse(text: &str) -> Option<Self> {
        match (text, Freedom::parse(text)) {
            ("nothing", _) => Some(Self::Nothing),
            ("special", _) => Some(Self::Special),
            (_, Some(Freedom::Content(writer))) => Some(Self::New(writer)),
            _ if text.contains(':') => parse_inode(text).map(Self::File),
            _ => u32::from_str_radix(text, 8).ok().map(Self::Directory),
        }
    }
}

impl Freedom {
    fn text(self) -> &'static str {
        match self {
            Self::Attributes => "attributes",
            Self::Content(Writer::Program) => "program",
            Self::Content(Writer::Step) => "step",
        }
    }

    fn parse(text: &str) -> Option<Self> {
        let all = [Self::Attributes, Self::Content(Writer::Program), Self::Content(Writer::Step)];
        all.into_iter().find(|freedom| freedom.text() == text)
    }
}

fn parse_inode(text: &str) -> Option<Inode> {
    let (device, number) = text.split_once(':')?;
    Some(Inode::of_parts(device.parse().ok()?, number.parse().ok()?))
}

fn step_text(step: Option<StepNumber>) -> String {
    step.map_or_else(|| "-".to_owned(), |step| step.to_string())
}

fn inode_text(inode: Inode) -> String {
    let (device, number) = inode.parts();
    format!("{device}:{number}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn complete_records_are_decoded_and_a_torn_one_is_left_out() {
        let attributes = Attributes { mode: 0o644, accessed: (1, 2), modified: (-3, 4) };
        let (path, backup) = (PathBuf::from("/a b\nc"), PathBuf::from("/backup/1"));
        let inode = Inode::of_parts(5, 6);
        let digest = Some(mesh_protocol::name::Digest::of(b"abc"));
        let state = FileState { mode: 0o100_644, length: 3, modified: (-1, 2), digest };
        let records = vec![
            Record::Note(Note::Holds(path.clone(), Occupant::Nothing)),
            Record::Note(Note::Holds(path.clone(), Occupant::Directory(0o40755))),
            Record::Note(Note::Holds(path.clone(), Occupant::File(inode))),
            Record::Note(Note::MayHold(path.clone(), Occupant::Special)),
            Record::Note(Note::MayHold(path.clone(), Occupant::New(Writer::Program))),
            Record::Note(Note::Is(inode, state)),
            Record::Note(Note::Is(inode, FileState { digest: None, ..state })),
            Record::Note(Note::MayChange(inode, Freedom::Attributes)),
            Record::Note(Note::MayChange(inode, Freedom::Content(Writer::Step))),
            Record::Note(Note::Foreign(path.clone(), Some(inode))),
            Record::Note(Note::Foreign(path.clone(), None)),
            Record::Spare { path: path.clone(), copy: backup.clone(), inode },
            Record::Step { step: 1, open: OpenRecipes::new() },
            Record::Step { step: 2, open: OpenRecipes::from([(1, 70), (2, 80)]) },
            Record::BackupDirectory(backup.clone()),
            Record::Absent { path: path.clone(), step: None },
            Record::Entry { path: path.clone(), backup: backup.clone(), inode, step: Some(1) },
            Record::CleanedUp { path: path.clone(), inode },
            Record::Directory { path: path.clone(), attributes },
            Record::Times { path: path.clone(), attributes },
            Record::Moved { from: path.clone(), to: backup.clone(), inode },
            Record::Content { path: path.clone(), copy: backup.clone(), attributes },
            Record::Attributes { path: backup, attributes },
            Record::Filling { path, inode },
            Record::Filled { inode },
            Record::Finished(1),
        ];
        let bytes: Vec<u8> = records.iter().flat_map(Record::encode).collect();
        assert_eq!(Record::decode(&bytes), records);
        let torn = &bytes[..bytes.len() - 1];
        assert_eq!(Record::decode(torn), records[..records.len() - 1]);
        assert!(Record::decode(b"\0\0nonsense\0\0").is_empty());
    }
}
