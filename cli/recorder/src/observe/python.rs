//! Tells the accesses of Python's importer from those of a program.
//!
//! The importer lists each directory in which it searches, and takes the time of each source. Its result depends only on
//! the names of modules, and on the content of the sources. So the trace counts the listings of each directory and the
//! accesses to the time of each file. If the importer explains all of them, the observation becomes narrower.
//!
//! | calls of the main thread | explained |
//! |---|---|
//! | three accesses to a directory, and its listing | the listing, in the start, in the directory of the script, or once a module is imported from there |
//! | one or two accesses to `m.py`, and then to `__pycache__` | those accesses |
//! | accesses to the script, before the interpreter opens it | those accesses |
//!
//! The driver of pytest says more, in [messages](crate::formats::marks::DriverMessage).

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::{OsStr, OsString};
use std::fs;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use mesh_watch::{Pid, SystemCall};

use super::files::FileTrace;
use super::profiles::Profiles;
use super::supply::Supply;
use crate::model::fact::Fact;
use crate::model::listing::Names;
use crate::model::observation::Access;
use crate::model::system::{PYTHON_CACHE, is_installed, is_source, source_of};
use crate::os::paths::absolute;
use crate::programs::profile::{Profile, Times};
use crate::programs::scripts::Language;

/// Number of accesses to a directory before its first listing: those of two hooks, and that of the finder.
const FINDER_ACCESSES: u32 = 3;

/// The Python processes of a command.
#[derive(Default)]
pub(super) struct Imports {
    interpreters: BTreeMap<Pid, Interpreter>,
    announced: BTreeMap<Pid, Announcement>,
    /// If there is a driver, its threads that open files for uses that it reports.
    loading: Option<BTreeSet<Pid>>,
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
    /// Places of the counted accesses until then.
    early: Vec<PathBuf>,
    /// Its options keep the directory of the script out of the search.
    is_isolated: bool,
    /// The first directory of the search.
    home: Option<PathBuf>,
    /// It has read a compiled module. The first one precedes all code of the user.
    has_started: bool,
    /// The latest accesses, if they were to the same path, and the path of the call before them.
    accesses: Accesses,
    before: PathBuf,
    /// The finder seems to have opened the directory that is listed now.
    is_finding: bool,
    /// Number of the calls of such a listing, until an import confirms it; zero afterwards.
    found: BTreeMap<PathBuf, u32>,
}

#[derive(Default)]
struct Accesses {
    path: PathBuf,
    count: u32,
    /// Their place, if they were counted.
    place: Option<PathBuf>,
}

impl Imports {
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

    /// Stops to follow the importer of a process, whose driver reports what it needs.
    pub(super) fn leave_to_driver(&mut self, pid: Pid) {
        self.interpreters.remove(&pid);
    }

    pub(super) fn set_loading(&mut self, thread: Pid, is_loading: bool) {
        let loading = self.loading.get_or_insert_default();
        _ = if is_loading { loading.insert(thread) } else { loading.remove(&thread) };
    }

    fn is_loading(&self, thread: Pid) -> bool {
        self.loading.as_ref().is_some_and(|it| it.contains(&thread))
    }

    /// Makes all text of a source count that a thread uses without an announcement.
    pub(super) fn inspect(&self, files: &mut FileTrace<impl Supply>, thread: Pid, place: &Path) {
        if self.loading.is_some() && !self.is_loading(thread) && is_source(place) && place.is_file()
        {
            files.add_fact(Fact::Inspected(place.into()));
        }
    }

    /// Notes that the next listing of a thread needs only these names, if it is that of the directory with this inode.
    pub(super) fn announce(&mut self, pid: Pid, inode: u64, names: Names) {
        self.announced.insert(pid, Announcement { inode, names, is_open: false });
    }

    /// Explains the accesses of a call that the trace has just recorded, if Python has made them for itself.
    pub(super) fn follow(
        &mut self,
        files: &mut FileTrace<impl Supply>,
        profiles: &mut Profiles,
        pid: Pid,
        call: &SystemCall,
    ) {
        let counted = files.needs().take_latest();
        match call {
            SystemCall::Open { path, .. } => {
                if let Some(announced) = self.announced.remove(&pid).filter(|it| !it.is_open) {
                    self.announced.insert(pid, Announcement { is_open: true, ..announced });
                }
                if is_native(path) && !self.is_loading(pid) {
                    profiles.set_times(pid, Times::Reported, Times::OfData);
                }
                check_compiled(files, path);
            }
            SystemCall::List { .. } => {
                if let Some((place, announced)) = counted.as_ref().zip(self.announced.get(&pid))
                    && announced.is_open
                    && fs::metadata(place).is_ok_and(|found| found.ino() == announced.inode)
                {
                    files.explain_listing(place, 1, announced.names);
                }
            }
            _ => {}
        }
        // With --times, the user has asked for all of them.
        if profiles.forced().is_none()
            && let Some(interpreter) = self.interpreters.get_mut(&pid)
        {
            interpreter.follow_importer(files, call, counted);
        }
    }
}

impl Interpreter {
    fn follow_importer(
        &mut self,
        files: &mut FileTrace<impl Supply>,
        call: &SystemCall,
        counted: Option<PathBuf>,
    ) {
        let (SystemCall::Stat(path)
        | SystemCall::Open { path, .. }
        | SystemCall::List { path, .. }) = call
        else {
            self.accesses = Accesses::default();
            return;
        };
        let directory = self.accesses.path.parent();
        if directory.is_some_and(|it| path.starts_with(it.join(PYTHON_CACHE))) {
            self.has_started = true;
            self.explain_import(files);
        }
        match call {
            SystemCall::Stat(_) => {
                self.early.extend(counted.clone().filter(|_| !self.scripts.is_empty()));
                if self.accesses.path == *path {
                    self.accesses.count += 1;
                } else {
                    let accesses = Accesses { path: path.clone(), count: 1, place: counted };
                    self.before = std::mem::replace(&mut self.accesses, accesses).path;
                }
                return;
            }
            SystemCall::Open { flags, .. } => {
                self.is_finding =
                    self.accesses.path == *path && self.accesses.count >= FINDER_ACCESSES;
                // Python code sets this flag in each open, and fopen(3) does not.
                if flags & libc::O_CLOEXEC as u64 == 0
                    && self.scripts.iter().any(|it| path.ends_with(it))
                {
                    self.explain_script(files, path);
                }
                // A finder lists a directory once.
                let place = || absolute(path)?.canonicalize().ok();
                self.is_finding =
                    self.is_finding && place().is_some_and(|it| !self.found.contains_key(&it));
            }
            _ => {
                if let Some(place) =
                    counted.filter(|it| self.is_finding && !is_installed(&it.join("")))
                {
                    let is_certain = !self.has_started || self.home.as_ref() == Some(&place);
                    *self.found.entry(place.clone()).or_default() += u32::from(!is_certain);
                    if is_certain {
                        files.explain_listing(&place, 1, Names::OfModules);
                    }
                }
            }
        }
        let is_listing = matches!(call, SystemCall::List { .. }) || self.is_finding;
        let path =
            if is_listing { std::mem::take(&mut self.accesses.path) } else { PathBuf::new() };
        self.accesses = Accesses { path, ..Accesses::default() };
    }

    fn explain_script(&mut self, files: &mut FileTrace<impl Supply>, path: &Path) {
        let (place, early) =
            (path.canonicalize().unwrap_or_default(), std::mem::take(&mut self.early));
        files.needs().explain(&place, early.iter().filter(|it| **it == place).count() as u32);
        self.home = place.parent().filter(|_| !self.is_isolated).map(Path::to_owned);
        self.scripts.clear();
    }

    /// Explains the accesses to a source before an access to its cache: that of the loader, and that of the finder before it.
    fn explain_import(&mut self, files: &mut FileTrace<impl Supply>) {
        let Some(place) = self.accesses.place.take().filter(|it| is_source(it)) else { return };
        let Some(directory) = self.accesses.path.parent() else { return };
        let is_package = self.accesses.path.ends_with("__init__.py");
        // The finder has just looked at its directory, or for a package in machine code.
        let (searched, is_after_search) = match is_package {
            true => (directory.parent(), self.before == directory.join("__init__.so")),
            false => (
                Some(directory),
                self.before == directory || self.before == self.accesses.path.with_extension(""),
            ),
        };
        let searched = searched.and_then(|it| it.canonicalize().ok());
        let listing = searched.filter(|_| is_after_search && self.accesses.count == 2);
        let listing = listing.and_then(|it| Some((std::mem::take(self.found.get_mut(&it)?), it)));
        files.needs().explain(&place, 1 + u32::from(listing.is_some()));
        if let Some((calls, directory)) = listing.filter(|(calls, _)| *calls > 0) {
            files.explain_listing(&directory, calls, Names::OfModules);
        }
        files.observe(&place, Access::Content, Profile::NONE);
    }
}

/// Keeps the time of a source if its compiled form, which is being opened, may be older.
fn check_compiled(files: &mut FileTrace<impl Supply>, path: &Path) {
    let Some(source) = source_of(path).and_then(|it| absolute(&it)) else {
        return;
    };
    if is_source(&source)
        && may_be_stale(path, &source)
        && let Some(place) = files.resolve(&source, true)
    {
        files.observe(&place, Access::Metadata, Profile::TIMED);
    }
}

/// Returns true for a module whose machine code may use times without a report.
fn is_native(file: &Path) -> bool {
    let name = file.file_name().unwrap_or_default().to_string_lossy();
    let is_standard = file.parent().is_some_and(|it| it.ends_with("lib-dynload"));
    // The driver may have loaded the machine code of ctypes for itself.
    file.parent().is_some_and(|it| it.ends_with("ctypes") || it.ends_with("ctypes/__pycache__"))
        || name.ends_with(".so") && (!is_standard || name.starts_with("_ctypes."))
}

/// Returns true if a source has changed in the second in which it was compiled. Python may then run the old code.
fn may_be_stale(compiled: &Path, source: &Path) -> bool {
    let time = |path: &Path| fs::metadata(path).ok().map(|it| (it.mtime(), it.mtime_nsec()));
    time(compiled).zip(time(source)).is_some_and(|(old, new)| old.0 == new.0 && old < new)
}
