//! Tells the looks of Python's importer from those of a program.
//!
//! The importer lists each directory in which it searches, and takes the time of each source. Its result depends only on
//! the names of modules, and on the content of the sources. So the trace counts the listings of each directory and the
//! looks at the time of each file. If the importer explains all of them, the observation becomes narrower.
//!
//! | calls of the main thread | explained |
//! |---|---|
//! | three looks at a directory, and its listing | the listing, in the start, in the directory of the script, or once a module is imported from there |
//! | one or two looks at `m.py`, and then at `__pycache__` | those looks |
//! | looks at the script, before the interpreter opens it | those looks |
//!
//! The driver of pytest says more, by looking at marks below [`MARKS`]:
//!
//! | mark | meaning |
//! |---|---|
//! | `reporting` | this process and its copies report each time that Python code uses |
//! | `time/INODE` | it has used the time of that file |
//! | `setup/INODE`, `modules/INODE` | the next listing of that directory needs only these [`Names`] |

use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::fs;
use std::ops::RangeInclusive;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use mesh_watch::process::ancestors::process_of;
use mesh_watch::{Pid, SystemCall};

use super::{NONE, Trace};
use crate::chance::{is_installed, source_of};
use crate::names::{Names, Narrowing};
use crate::observation::{Entries, FILE, Look, Observation};
use crate::paths::absolute;
use crate::scripts::Language;
use crate::system::{Habits, PYTHON_CACHE, Times};
use crate::team::Ties;

/// Directory of the marks. Nothing is there.
const MARKS: &str = "/.mesh";

/// Habits of a look that uses the time of a file.
const TIMED: Habits = Habits { times: Times::OfNamed, ..NONE };

/// Number of looks at a directory before its first listing: those of two hooks, and that of the finder.
const FINDER_LOOKS: u32 = 3;

/// The looks that would make a result depend on more than Python needs.
#[derive(Default)]
pub(super) struct Imports {
    /// Number of the current section of the trace.
    pub(super) section: usize,
    /// Needs by place and section.
    needs: BTreeMap<(PathBuf, usize), Need>,
    /// Place of a counted look in the current call.
    latest: Option<PathBuf>,
    /// Entries of the directories with explained listings, at the time of the first one.
    listed: BTreeMap<PathBuf, Entries>,
    interpreters: BTreeMap<Pid, Interpreter>,
    announced: BTreeMap<Pid, Announcement>,
}

/// The looks at the time of a file, or at the names in a directory.
#[derive(Clone, Copy, Default)]
struct Need {
    /// Number of those that nothing has explained.
    unexplained: u32,
    /// The names that the others need.
    names: Option<Names>,
}

/// The purpose of the next listing of a thread.
#[derive(Clone, Copy)]
struct Announcement {
    inode: u64,
    names: Names,
    /// The thread has opened a file since.
    is_open: bool,
}

/// State of the main thread of Python.
#[derive(Default)]
struct Interpreter {
    /// Words of which one may name the script, until that is open.
    scripts: Vec<OsString>,
    /// Places of the counted looks until then.
    early: Vec<PathBuf>,
    /// Its options keep the directory of the script out of the search.
    is_isolated: bool,
    /// The first directory of the search.
    home: Option<PathBuf>,
    /// It has read a compiled module. The first one precedes all code of the user.
    has_started: bool,
    /// The latest looks, if they were at the same path, and the path of the call before them.
    looks: Looks,
    before: PathBuf,
    /// The finder seems to have opened the directory that is listed now.
    is_finding: bool,
    /// Number of the calls of such a listing, until an import confirms it; zero afterwards.
    found: BTreeMap<PathBuf, u32>,
}

#[derive(Default)]
struct Looks {
    path: PathBuf,
    count: u32,
    /// Their place, if they were counted.
    place: Option<PathBuf>,
}

impl Imports {
    /// Counts a look at the time of a file, or at the names in a directory.
    pub(super) fn count(&mut self, place: &Path) {
        let need = self.need(place);
        need.unexplained = need.unexplained.saturating_add(1);
        self.latest = Some(place.to_owned());
    }

    fn need(&mut self, place: &Path) -> &mut Need {
        self.needs.entry((place.to_owned(), self.section)).or_default()
    }

    fn explain(&mut self, place: &Path, looks: u32) {
        let need = self.need(place);
        need.unexplained = need.unexplained.saturating_sub(looks);
    }

    /// Returns what remains of an observation in some sections, if that may be less than all.
    fn narrowing(
        &self,
        place: &Path,
        seen: &Observation,
        sections: RangeInclusive<usize>,
    ) -> Option<Narrowing> {
        let Observation::Entry { found, uses_times, content, .. } = seen else { return None };
        if !uses_times && (found.kind == FILE || content.is_none()) {
            return None;
        }
        let key = |section: &usize| (place.to_owned(), *section);
        let needs =
            self.needs.range(key(sections.start())..=key(sections.end())).map(|(_, need)| need);
        let names = needs.clone().filter_map(|need| need.names).max();
        let digest = match names {
            Some(names) => Some(names.digest(self.listed.get(place)?)),
            None => None,
        };
        needs.into_iter().all(|need| need.unexplained == 0).then_some(Narrowing(digest))
    }

    /// Notes that a process executes a file with these arguments, through this interpreter if it is a script.
    pub(super) fn execute(
        &mut self,
        pid: Pid,
        file: &Path,
        interpreter: Option<&Path>,
        words: &[&[u8]],
    ) {
        let program = interpreter.unwrap_or(file).file_name().and_then(OsStr::to_str);
        if program.and_then(Language::of) != Some(Language::Python) {
            self.interpreters.remove(&pid);
            return;
        }
        let words = if interpreter.is_some() { &[file.as_os_str().as_bytes()] } else { words };
        let options = words.iter().map_while(|word| word.strip_prefix(b"-"));
        let letters = Vec::from_iter(options.flatten());
        let has = |any: &[u8]| letters.iter().any(|letter| any.contains(letter));
        let mut own = Interpreter { is_isolated: has(b"IP"), ..Interpreter::default() };
        if has(b"cm") || words.first().is_none_or(|word| *word == b"-") {
            own.home = fs::read_link(format!("/proc/{pid}/cwd")).ok().filter(|_| !own.is_isolated);
        } else {
            let names =
                words.iter().filter_map(|word| Path::new(OsStr::from_bytes(word)).file_name());
            own.scripts = names
                .take(1 + letters.len())
                .filter(|it| !it.as_bytes().starts_with(b"-"))
                .map(OsStr::to_owned)
                .collect();
        }
        self.interpreters.insert(pid, own);
    }
}

/// Returns true for a module of the user.
pub(super) fn is_source(path: &Path) -> bool {
    path.extension().is_some_and(|it| it == "py") && !is_installed(path)
}

/// Returns true for a module whose machine code may use times without a report.
fn is_native(file: &Path) -> bool {
    let name = file.file_name().unwrap_or_default().to_string_lossy();
    let is_standard = file.parent().is_some_and(|it| it.ends_with("lib-dynload"));
    name.ends_with(".so") && (!is_standard || name.starts_with("_ctypes."))
}

/// Returns true if a source has changed in the second in which it was compiled. Python may then run the old code.
fn may_be_stale(compiled: &Path, source: &Path) -> bool {
    let time = |path: &Path| fs::metadata(path).ok().map(|it| (it.mtime(), it.mtime_nsec()));
    time(compiled).zip(time(source)).is_some_and(|(old, new)| old.0 == new.0 && old < new)
}

impl Trace {
    /// Follows a look at a mark. Returns false for any other path.
    pub(super) fn follow_mark(&mut self, pid: Pid, path: &Path) -> bool {
        let Some(mark) = path.strip_prefix(MARKS).ok().and_then(Path::to_str) else { return false };
        let (name, number) = mark.split_once('/').unwrap_or((mark, ""));
        match (name, number.parse::<u64>()) {
            ("reporting", _) => {
                self.imports.interpreters.remove(&pid);
                self.set_times(pid, Times::OfNamed, Times::Reported);
            }
            ("time", Ok(inode)) => self.use_time(inode),
            ("setup" | "modules", Ok(inode)) => {
                let names = if name == "setup" { Names::OfSetup } else { Names::OfModules };
                self.imports.announced.insert(pid, Announcement { inode, names, is_open: false });
            }
            _ => return false,
        }
        true
    }

    fn use_time(&mut self, inode: u64) {
        let is_it = |seen: &Observation| matches!(seen, Observation::Entry { found, .. } if (found.kind, found.identity().1) == (FILE, inode));
        let places =
            self.seen.iter().filter(|(_, seen)| is_it(seen)).map(|(place, _)| place.clone());
        for place in Vec::from_iter(places) {
            self.observe(&place, Look::Metadata, TIMED);
            self.ties.iter_mut().for_each(Ties::use_time);
        }
        self.imports.latest = None;
    }

    fn set_times(&mut self, pid: Pid, from: Times, to: Times) {
        let habits = self.habits(pid);
        if habits.times == from {
            let process = process_of(pid);
            self.programs.extend([pid, process].map(|it| (it, Habits { times: to, ..habits })));
        }
    }

    /// Explains the looks of a call that the trace has just recorded, if Python has made them for itself.
    pub(super) fn follow_python(&mut self, pid: Pid, call: &SystemCall) {
        let counted = self.imports.latest.take();
        match call {
            SystemCall::Open { path, .. } => {
                if let Some(announced) =
                    self.imports.announced.remove(&pid).filter(|it| !it.is_open)
                {
                    self.imports.announced.insert(pid, Announcement { is_open: true, ..announced });
                }
                if is_native(path) {
                    self.set_times(pid, Times::Reported, Times::OfData);
                }
                self.check_compiled(path);
            }
            SystemCall::List { .. } => {
                if let Some((place, announced)) =
                    counted.as_ref().zip(self.imports.announced.get(&pid))
                    && announced.is_open
                    && fs::metadata(place).is_ok_and(|found| found.ino() == announced.inode)
                {
                    self.explain_listing(place, 1, announced.names);
                }
            }
            _ => {}
        }
        // With --times, the user has asked for all of them.
        if let Some(mut own) =
            self.imports.interpreters.remove(&pid).filter(|_| self.habits.is_none())
        {
            self.follow_importer(&mut own, call, counted);
            self.imports.interpreters.insert(pid, own);
        }
    }

    /// Keeps the time of a source if its compiled form, which is being opened, may be older.
    fn check_compiled(&mut self, path: &Path) {
        let Some(source) = source_of(path).and_then(|it| absolute(&it)) else {
            return;
        };
        if is_source(&source)
            && may_be_stale(path, &source)
            && let Some(place) = self.resolve(&source, true)
        {
            self.observe(&place, Look::Metadata, TIMED);
        }
    }

    fn follow_importer(
        &mut self,
        own: &mut Interpreter,
        call: &SystemCall,
        counted: Option<PathBuf>,
    ) {
        let (SystemCall::Stat(path)
        | SystemCall::Open { path, .. }
        | SystemCall::List { path, .. }) = call
        else {
            own.looks = Looks::default();
            return;
        };
        let directory = own.looks.path.parent();
        if directory.is_some_and(|it| path.starts_with(it.join(PYTHON_CACHE))) {
            own.has_started = true;
            self.explain_import(own);
        }
        match call {
            SystemCall::Stat(_) => {
                own.early.extend(counted.clone().filter(|_| !own.scripts.is_empty()));
                if own.looks.path == *path {
                    own.looks.count += 1;
                } else {
                    let looks = Looks { path: path.clone(), count: 1, place: counted };
                    own.before = std::mem::replace(&mut own.looks, looks).path;
                }
                return;
            }
            SystemCall::Open { flags, .. } => {
                own.is_finding = own.looks.path == *path && own.looks.count >= FINDER_LOOKS;
                // Python code sets this flag in each open, and fopen(3) does not.
                if flags & libc::O_CLOEXEC as u64 == 0
                    && own.scripts.iter().any(|it| path.ends_with(it))
                {
                    self.explain_script(own, path);
                }
                // A finder lists a directory once.
                let place = || absolute(path)?.canonicalize().ok();
                own.is_finding =
                    own.is_finding && place().is_some_and(|it| !own.found.contains_key(&it));
            }
            _ => {
                if let Some(place) =
                    counted.filter(|it| own.is_finding && !is_installed(&it.join("")))
                {
                    let is_certain = !own.has_started || own.home.as_ref() == Some(&place);
                    *own.found.entry(place.clone()).or_default() += u32::from(!is_certain);
                    if is_certain {
                        self.explain_listing(&place, 1, Names::OfModules);
                    }
                }
            }
        }
        let is_listing = matches!(call, SystemCall::List { .. }) || own.is_finding;
        let path = if is_listing { std::mem::take(&mut own.looks.path) } else { PathBuf::new() };
        own.looks = Looks { path, ..Looks::default() };
    }

    fn explain_script(&mut self, own: &mut Interpreter, path: &Path) {
        let (place, early) =
            (path.canonicalize().unwrap_or_default(), std::mem::take(&mut own.early));
        self.imports.explain(&place, early.iter().filter(|it| **it == place).count() as u32);
        own.home = place.parent().filter(|_| !own.is_isolated).map(Path::to_owned);
        own.scripts.clear();
    }

    /// Explains the looks at a source before a look at its cache: that of the loader, and that of the finder before it.
    fn explain_import(&mut self, own: &mut Interpreter) {
        let Some(place) = own.looks.place.take().filter(|it| is_source(it)) else { return };
        let Some(directory) = own.looks.path.parent() else { return };
        let is_package = own.looks.path.ends_with("__init__.py");
        // The finder has just looked at its directory, or for a package in machine code.
        let (searched, is_after_search) = match is_package {
            true => (directory.parent(), own.before == directory.join("__init__.so")),
            false => (
                Some(directory),
                own.before == directory || own.before == own.looks.path.with_extension(""),
            ),
        };
        let searched = searched.and_then(|it| it.canonicalize().ok());
        let listing = searched.filter(|_| is_after_search && own.looks.count == 2);
        let listing = listing.and_then(|it| Some((std::mem::take(own.found.get_mut(&it)?), it)));
        self.imports.explain(&place, 1 + u32::from(listing.is_some()));
        if let Some((calls, directory)) = listing.filter(|(calls, _)| *calls > 0) {
            self.explain_listing(&directory, calls, Names::OfModules);
        }
        self.observe(&place, Look::Content, NONE);
    }

    fn explain_listing(&mut self, place: &Path, calls: u32, names: Names) {
        self.imports.explain(place, calls);
        let need = self.imports.need(place);
        need.names = need.names.max(Some(names));
        if !self.imports.listed.contains_key(place) {
            let entries = self.entries_before(place);
            self.imports.listed.extend(entries.map(|entries| (place.to_owned(), entries)));
        }
    }

    /// Narrows the observations whose looks are all explained.
    pub(super) fn narrow(&mut self) {
        let imports = std::mem::take(&mut self.imports);
        for (place, seen) in &mut self.seen {
            imports
                .narrowing(place, seen, 0..=imports.section)
                .iter()
                .for_each(|it| it.apply(seen));
        }
    }

    /// Notes in each section what only other sections need.
    pub(super) fn narrow_sections(&mut self) {
        for (at, section) in self.sections.iter_mut().enumerate() {
            let notes = section.paths.iter().map(Path::new).filter_map(|place| {
                Some(self.imports.narrowing(place, self.seen.get(place)?, at..=at)?.note(place))
            });
            section.paths.extend(Vec::from_iter(notes));
        }
    }
}
