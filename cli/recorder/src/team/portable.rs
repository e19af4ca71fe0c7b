//! Observations in a form that another member can compare with its own files.
//!
//! | observed | compared |
//! |---|---|
//! | any path | relative to its [place](super::places); no inode, owner or time |
//! | permissions | those of the owner, which no usual umask changes; all if an output may have got them |
//! | a program in `PATH` | the directory in which the search ends, whatever precedes it |
//! | a name that is missing above the project | in all directories above the other project |
//! | a compiled Python module | its source |
//! | a program of the project, a file of an installer, the loader's cache | by its [content] |

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::{OsStr, OsString};
use std::path::{Path, PathBuf};

use mesh_protocol::name::Digest;
use mesh_protocol::thunk::Usage;
use mesh_store::files;
use mesh_store::times::StatTime;
use rustix::fs::Access;
use serde::{Deserialize, Serialize};

use super::Team;
use super::content::{self, Loaded, SEARCHED_BYTES_MAX};
use super::places::Places;
use super::ties::{Mark, Tie, is_package, leaves};
use crate::chance::source_of;
use crate::changes::{Change, Changes};
use crate::elsewhere::printable;
use crate::manifest::Observations;
use crate::names::Names;
use crate::observation::{Contents, DIRECTORY, Look, Observation, digest_of, entries_of};
use crate::system::{self, PYTHON_CACHE};
use crate::usage::encode_usage;

const LOADER_CACHE: &str = "/etc/ld.so.cache";

/// Permissions of the owner.
const OF_OWNER: u32 = 0o700;

/// Digests of the properties of a member to which a result can be tied, in the order of [`Tie`].
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Identity([Digest; 6]);

impl Identity {
    pub(super) fn of(places: &Places) -> Self {
        let paths = |tie| format!("{:?}", Vec::from_iter(places.of_tie(tie)));
        let read = |file| std::fs::read_to_string(file).unwrap_or_default();
        let user = rustix::process::geteuid();
        let name = read("/etc/passwd");
        let has_number = |line: &&str| line.split(':').nth(2) == Some(&user.as_raw().to_string());
        let properties = [
            paths(Tie::Path),
            paths(Tie::Home),
            format!("{:?}", (user, rustix::process::getegid(), name.lines().find(has_number))),
            user.is_root().to_string(),
            format!(
                "{:?}",
                (
                    read("/etc/machine-id"),
                    rustix::system::uname(),
                    std::thread::available_parallelism().ok()
                )
            ),
            format!("{:?}", places.programs),
        ];
        Self(properties.map(|text| Digest::of(text.as_bytes())))
    }

    pub(super) fn differs(&self, other: &Self, tie: Tie) -> bool {
        self.0.get(tie as usize) != other.0.get(tie as usize)
    }
}

/// Reason why a result of another member does not apply here.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Refusal {
    /// It depends on a property that differs here, because of this sign.
    Tied(Tie, String),
    /// The file with this description differs.
    Differs(String),
    /// Any other reason.
    Unshared(String),
}

impl Refusal {
    /// Returns true if this one says more than another. A result for other files says least.
    pub(super) fn is_closer(&self, other: &Self) -> bool {
        matches!(other, Self::Differs(_)) && !matches!(self, Self::Differs(_))
    }

    /// Returns a sentence about the `result` of a member.
    pub(super) fn describe(&self, result: &str, member: &str) -> String {
        printable(&match self {
            Self::Tied(tie, sign) => {
                format!("the {result} of {member} depends on {}: {sign}", tie.subject())
            }
            Self::Differs(file) => format!("the {result} of {member} is for other files: {file}"),
            Self::Unshared(reason) => {
                format!("the {result} of {member} cannot be reused: {reason}")
            }
        })
    }
}

/// The portable form of some observations. Its paths have placeholders.
#[derive(Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) struct Part {
    /// The first reason for each tie, by the test function to which it applies.
    ties: BTreeMap<(Tie, String), String>,
    seen: BTreeMap<Vec<u8>, Seen>,
    /// Names that are missing above the project.
    above: BTreeSet<OsString>,
    /// Programs that were searched in `PATH`, each with the directory that has it.
    programs: BTreeMap<OsString, Vec<u8>>,
    /// A listing is the same with and without the cache of Python.
    ignores_caches: bool,
}

#[derive(PartialEq, Eq, Debug, Serialize, Deserialize)]
enum Seen {
    /// An observation that has neither a place nor an inode.
    Same(Observation),
    Link(Vec<u8>),
    Entry(Entry),
}

/// A regular file or a directory.
#[derive(PartialEq, Eq, Debug, Serialize, Deserialize)]
struct Entry {
    kind: u8,
    /// Its permissions, as far as they are in the mask.
    mode: u32,
    mask: u32,
    look: Look,
    uses_times: bool,
    length: Option<u64>,
    modified: Option<StatTime>,
    content: Option<(Form, Digest)>,
}

/// Meaning of a digest.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
enum Form {
    /// All bytes of a file, or all names in a directory.
    Whole,
    Settings,
    Loaded,
    LoaderCache,
}

impl Part {
    pub(super) fn set_usage(&mut self, usage: Usage) {
        self.seen.insert(encode_usage(usage).into_encoded_bytes(), Seen::Same(Observation::Absent));
    }

    /// Adds a tie for all tests.
    pub(super) fn tie(&mut self, tie: Tie, reason: String) {
        self.ties.entry((tie, String::new())).or_insert(reason);
    }

    /// Checks that this member has all properties of the publisher on which a test function, or a command, depends.
    pub(super) fn check_ties(
        &self,
        theirs: &Identity,
        own: &Identity,
        function: &str,
    ) -> Result<(), Refusal> {
        let applies = |tie: Tie, scope: &str| {
            (scope.is_empty() || scope == function) && theirs.differs(own, tie)
        };
        match self.ties.iter().find(|((tie, scope), _)| applies(*tie, scope)) {
            Some(((tie, _), reason)) => Err(Refusal::Tied(*tie, reason.clone())),
            None => Ok(()),
        }
    }
}

/// The marks among some observations, apart from ties.
#[derive(Default)]
struct Marks {
    loaded: BTreeSet<PathBuf>,
    read: BTreeSet<PathBuf>,
    wanted: BTreeSet<PathBuf>,
    /// Sources of the compiled Python modules that were read.
    modules: BTreeSet<PathBuf>,
    has_times: bool,
}

/// This member's side of an export or an import.
pub(super) struct Context<'a> {
    pub(super) team: &'a Team,
    pub(super) places: &'a Places,
    pub(super) is_test: bool,
}

impl Context<'_> {
    /// Returns a path for a message: relative, if it is in the project.
    pub(super) fn shown(&self, path: &Path) -> String {
        let below = path.strip_prefix(self.places.root()).ok().filter(|it| *it != Path::new(""));
        below.unwrap_or(path).display().to_string()
    }

    /// Returns the portable form of observations that still hold, except at the paths of the command's `changes`;
    /// or the reason why they stay here.
    pub(super) fn export(&self, all: &Observations, changes: &Changes) -> Result<Part, String> {
        let mut part = Part { ignores_caches: self.is_test, ..Part::default() };
        let marks = self.read_marks(all, &mut part);
        let modes = BTreeSet::from_iter(changes.values().filter_map(Change::own_mode));
        let names = BTreeSet::from_iter(all.keys().filter_map(|path| Path::new(path).file_name()));
        for (path, seen) in all.iter().map(|(path, seen)| (Path::new(path), seen)) {
            let seen = match seen {
                _ if super::is_mark(path) || system::is_python_cache(path) => continue,
                &Observation::Absent | &Observation::DENIED => {
                    self.export_absence(path, seen, &marks, &mut part);
                    continue;
                }
                // The way to a place is another one on each member.
                Observation::Link(_) | Observation::Entry { content: None, .. }
                    if self.places.leads_to_place(path) =>
                {
                    continue;
                }
                Observation::Link(text) => {
                    if leaves(self.places.root(), &path.with_file_name(text)) {
                        part.tie(Tie::Path, format!("{} leads out of it", self.shown(path)));
                    }
                    Seen::Link(self.places.encode(text))
                }
                Observation::Entry { found, .. } => {
                    let change = changes.get(path.as_os_str());
                    let mut entry = self.export_entry(
                        path,
                        seen,
                        change.is_none(),
                        (&marks, &names),
                        &mut part,
                    )?;
                    // `sed -i` and `chmod +x` derive new permissions from those of an input.
                    if change.and_then(Change::own_mode).is_some()
                        || found.kind != DIRECTORY && modes.contains(&found.mode)
                    {
                        (entry.mode, entry.mask) = (found.mode, u32::MAX);
                    }
                    Seen::Entry(entry)
                }
                Observation::Replaced { .. } | Observation::Special(..) => Seen::Same(seen.clone()),
            };
            part.seen.insert(self.places.encode(path.as_os_str()), seen);
        }
        Ok(part)
    }

    /// Adds the ties and the searches among the marks to a part, and returns the others.
    fn read_marks(&self, all: &Observations, part: &mut Part) -> Marks {
        let mut marks = Marks::default();
        for mark in all.keys().filter_map(|path| Mark::at(path)) {
            match mark {
                Mark::Tie(Tie::Times, ..) => marks.has_times = true,
                Mark::Tie(tie, scope, reason) => {
                    part.ties.entry((tie, scope)).or_insert(reason);
                }
                Mark::Loaded(file) => drop(marks.loaded.insert(file)),
                Mark::Read(file) => drop(marks.read.insert(file)),
                Mark::Wanted(path) => drop(marks.wanted.insert(path)),
                Mark::Python => part.ignores_caches = true,
                Mark::Word(path) => {
                    let real = path.canonicalize().unwrap_or_else(|_| path.clone());
                    if !all
                        .keys()
                        .any(|seen| [&path, &real].iter().any(|it| Path::new(seen).starts_with(it)))
                    {
                        part.tie(Tie::Path, format!("it got {} as text", self.shown(&path)));
                    }
                }
            }
        }
        for name in marks.wanted.iter().filter_map(|path| self.searched_name(path)) {
            let directory = self.search(name).1.map(|it| self.places.encode(it.as_os_str()));
            part.programs.extend(directory.map(|directory| (name.to_owned(), directory)));
        }
        let compiled = all
            .iter()
            .filter(|(_, seen)| matches!(seen, Observation::Entry { content: Some(_), .. }));
        marks.modules = compiled.filter_map(|(path, _)| source_of(path.as_ref())).collect();
        marks
    }

    /// Returns the name of the program for which a search in `PATH` looks at a path.
    fn searched_name<'p>(&self, path: &'p Path) -> Option<&'p OsStr> {
        path.file_name().filter(|_| self.places.programs.iter().any(|it| path.parent() == Some(it)))
    }

    /// Searches a program in `PATH`. Returns the paths that were tried in vain, and the directory that has it.
    fn search(&self, name: &OsStr) -> (Vec<PathBuf>, Option<PathBuf>) {
        let has_it =
            |file: &PathBuf| file.is_file() && rustix::fs::access(file, Access::EXEC_OK).is_ok();
        let tried =
            self.places.programs.iter().map(|it| it.join(name)).take_while(|it| !has_it(it));
        let tried = Vec::from_iter(tried);
        let found = self.places.programs.get(tried.len()).and_then(|it| it.canonicalize().ok());
        (tried, found)
    }

    fn export_absence(&self, path: &Path, seen: &Observation, marks: &Marks, part: &mut Part) {
        if let Some((parent, name)) = path.parent().zip(path.file_name())
            && parent != self.places.root()
            && self.places.root().starts_with(parent)
            && !marks.wanted.iter().any(|wanted| wanted != path && wanted.starts_with(path))
        {
            part.above.insert(name.to_owned());
        }
        // Another member may have `~/.local`, but not the file that was wanted there.
        let wanted = marks.wanted.range(path.to_owned()..).take_while(|it| it.starts_with(path));
        let mut wanted = Vec::from_iter(wanted.map(PathBuf::as_path));
        wanted.extend(wanted.is_empty().then_some(path));
        for path in wanted {
            let searched = self.searched_name(path);
            if searched.is_none_or(|name| !part.programs.contains_key(name)) {
                // A search skips a closed directory as it skips a missing one.
                let seen = if searched.is_some() { Observation::Absent } else { seen.clone() };
                part.seen.insert(self.places.encode(path.as_os_str()), Seen::Same(seen));
            }
        }
    }

    fn export_entry(
        &self,
        path: &Path,
        seen: &Observation,
        is_there: bool,
        (marks, names): (&Marks, &BTreeSet<&OsStr>),
        part: &mut Part,
    ) -> Result<Entry, String> {
        let &Observation::Entry { found, look, uses_times, content, .. } = seen else {
            unreachable!("the caller passes entries")
        };
        let (is_file, is_module) = (found.kind != DIRECTORY, marks.modules.contains(path));
        let (store, sharing) = (&self.team.store, &self.team.sharing);
        let content = content.or_else(|| is_module.then(|| store.digest(path)).flatten());
        let is_allowed = match content {
            Some(_) => sharing.check_content(path).is_ok(),
            None => !is_file || look == Look::Kind || sharing.check_metadata(path).is_ok(),
        };
        if !is_allowed {
            return Err("it used a private file, or one outside of the project".to_owned());
        }
        if look == Look::Content && content.is_none() {
            part.tie(Tie::User, format!("it may not read {}", self.shown(path)));
        }
        let is_loaded = marks.loaded.contains(path) && !marks.read.contains(path);
        let is_searched = is_file && is_there && content.is_some();
        let forms = [
            (path == LOADER_CACHE, Form::LoaderCache),
            (is_loaded, Form::Loaded),
            (true, Form::Settings),
        ];
        let mut forms = forms.into_iter().filter(|(applies, _)| *applies && is_searched);
        let relocated = forms.find_map(|(_, form)| Some((form, self.digest(path, form, names)?)));
        let is_of_project = path.starts_with(self.places.root()) && !is_package(path);
        if is_searched && is_of_project && relocated.is_none() && found.length <= SEARCHED_BYTES_MAX
        {
            // Another member would follow such a path to this project instead of its own.
            for tie in
                self.places.named_in(&files::read(path, SEARCHED_BYTES_MAX).unwrap_or_default())
            {
                part.tie(tie, format!("{} contains it", self.shown(path)));
            }
        }
        if is_searched && !seen.holds(path, store) {
            return Err(format!("{} has changed since", self.shown(path)));
        }
        let has_length = is_file && look == Look::Metadata && content.is_none();
        let has_time = uses_times && marks.has_times && !is_module && !is_loaded;
        Ok(Entry {
            kind: found.kind,
            mode: found.mode & OF_OWNER,
            mask: OF_OWNER,
            look: if content.is_some() { Look::Content } else { look },
            uses_times: uses_times && !is_module,
            length: (has_length && content::of_settings(path, self.places).is_none())
                .then_some(found.length),
            modified: has_time.then_some(found.modified),
            content: relocated.or(content.map(|digest| (Form::Whole, digest))),
        })
    }

    /// Returns the digest of a file in one of its forms. `names` are those of all observed files.
    fn digest(&self, file: &Path, form: Form, names: &BTreeSet<&OsStr>) -> Option<Digest> {
        match form {
            Form::Whole => self.team.store.digest(file),
            Form::Settings => content::of_settings(file, self.places),
            Form::Loaded => Loaded::of(file, self.places, &[]).map(|loaded| loaded.digest),
            Form::LoaderCache => content::of_loader_cache(file, |name| names.contains(name)),
        }
    }

    /// Returns the observations that the command would make here, if they are those of a part.
    pub(super) fn import(&self, part: &Part) -> Result<Observations, Refusal> {
        let differs =
            |path: &Path, how: &str| Refusal::Differs(format!("{} {how}", self.shown(path)));
        let paths = part
            .seen
            .keys()
            .map(|path| self.places.decode(path).map(PathBuf::from).filter(|it| it.is_absolute()));
        let paths = paths.collect::<Option<Vec<_>>>();
        let paths = paths.ok_or_else(|| {
            Refusal::Unshared("it used a virtual environment or a home".to_owned())
        })?;
        let names = BTreeSet::from_iter(paths.iter().filter_map(|path| path.file_name()));
        let mut own = Observations::new();
        for (name, directory) in &part.programs {
            let (tried, found) = self.search(name);
            if found.map(OsString::from) != self.places.decode(directory) {
                return Err(differs(name.as_ref(), "is another program in PATH"));
            }
            own.extend(tried.into_iter().map(|path| (path.clone().into(), Observation::of(&path))));
        }
        let above = self.places.root().ancestors().skip(1);
        for path in above.flat_map(|above| part.above.iter().map(move |name| above.join(name))) {
            match Observation::of(&path) {
                Observation::Absent => own.insert(path.into(), Observation::Absent),
                _ => return Err(differs(&path, "exists here")),
            };
        }
        // The files of the project differ most often.
        let mut all = Vec::from_iter(paths.iter().zip(part.seen.values()));
        all.sort_by_key(|(path, _)| system::owns(path) || is_package(path));
        for (path, seen) in all {
            let here = self.compare(path, seen, part.ignores_caches, &names);
            own.insert(path.into(), here.map_err(|how| differs(path, how))?);
        }
        Ok(own)
    }

    /// Returns this member's observation of a path if it corresponds to another one's, or else says how they differ.
    fn compare(
        &self,
        path: &Path,
        seen: &Seen,
        ignores_caches: bool,
        names: &BTreeSet<&OsStr>,
    ) -> Result<Observation, &'static str> {
        const DIFFERS: &str = "differs";
        let mut here = Observation::of(path);
        match (seen, &mut here) {
            (Seen::Same(Observation::Entry { .. }), _) => return Err(DIFFERS),
            // The home of another user may be closed.
            (Seen::Same(Observation::Absent), here) if *here == Observation::DENIED => {}
            (Seen::Same(same), _) if same.holds(path, &self.team.store) => return Ok(same.clone()),
            (Seen::Same(Observation::Absent), _) => return Err("exists here"),
            (_, Observation::Absent) => return Err("is missing here"),
            (Seen::Link(text), Observation::Link(own)) if self.places.encode(own) == *text => {}
            (Seen::Entry(entry), Observation::Entry { found, look, uses_times, content, .. }) => {
                if (found.kind, found.mode & entry.mask) != (entry.kind, entry.mode) {
                    return Err("has other permissions");
                }
                if entry.length.is_some_and(|length| length != found.length) {
                    return Err(DIFFERS);
                }
                if entry.modified.is_some_and(|time| time != found.modified) {
                    return Err("has another time, which a program uses");
                }
                (*look, *uses_times) = (entry.look, entry.uses_times);
                if let Some((form, digest)) = entry.content {
                    // Otherwise a member could learn whether it has guessed the content.
                    self.team.sharing.check_content(path).map_err(|_| "is private here")?;
                    *content = match found.kind {
                        DIRECTORY => Some(
                            listing_like(path, digest, ignores_caches)
                                .ok_or("has other entries")?,
                        ),
                        _ => self
                            .team
                            .store
                            .digest(path)
                            .filter(|_| self.digest(path, form, names) == Some(digest)),
                    };
                    content.ok_or(DIFFERS)?;
                }
            }
            _ => return Err(DIFFERS),
        }
        here.settle();
        Ok(here)
    }
}

/// Returns the digest of a directory's listing, if that corresponds to another one.
fn listing_like(directory: &Path, other: Digest, ignores_caches: bool) -> Option<Digest> {
    let mut entries = entries_of(directory).ok()?;
    if Names::agree(&entries, other) {
        return Some(other);
    }
    let own = digest_of(&entries);
    if entries.remove(OsStr::new(PYTHON_CACHE)).is_none() {
        entries.insert(PYTHON_CACHE.into(), DIRECTORY);
    }
    (ignores_caches && digest_of(&entries) == other).then_some(own)
}
