//! Dependencies and changes of a command, as far as its system calls tell.
//!
//! Each call is reported before it is carried out, so the trace sees the old state of everything that changes.
//! A path that the command changed itself is its *own*: what it reads there later is no dependency. A call may
//! fail, so a path is only its own once something has really changed there.
//!
//! If anything is in doubt, the result is not remembered. This is always safe.

mod python;
mod sections;

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::{OsStr, OsString};
use std::fmt::Display;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::{fs, io};

use mesh_frontend::loader_of;
use mesh_watch::process::ancestors::{is_of_command, name_of, parent_of, process_of, program_of};
use mesh_watch::process::{interpreter, sockets};
use mesh_watch::walk::Walk;
use mesh_watch::{Change, Peer, Pid, SystemCall, read_arguments};

use self::python::Imports;
use super::chance::{self, Chance};
use super::elsewhere::Supplier;
use super::inputs::{SECTION_MARK, Section};
use super::names::Names;
use super::observation::{
    Contents, Entries, FILE, Look, Observation, Status, digest_of, entries_of,
};
use super::overlap::Claims;
use super::own::Own;
use super::paths::{absolute, is_mount_point, is_writable, process_at};
use super::replacing::Replaced;
use super::scripts::is_script_that_compares;
use super::system::{self, Effect, Habits, Times};
use crate::recorder::INTERRUPTED;
use crate::team::{self, Ties};

/// Beginning of the reason for a command that has connected to another program.
pub(crate) const CONNECTED: &str = "it made a connection";

/// The caller's own terminal.
const TERMINAL: &str = "/dev/tty";

/// A step on the way to other paths.
#[derive(Clone, Debug)]
enum Way {
    Directory,
    Link(PathBuf),
    /// Anything else, or nothing.
    End,
}

/// Habits of a program about which nothing is known.
const STRICT: Habits = Habits { times: Times::OfAll, replacer: None, is_shell: false };

/// Habits of the recorder itself, when a call is about a name and not about what is there.
const NONE: Habits = Habits { times: Times::Ignored, replacer: None, is_shell: false };

/// Collects what a command sees and changes.
pub(super) struct Trace {
    contents: Box<dyn Contents + Send>,
    /// The habits of all programs, if the user has set them.
    habits: Option<Habits>,
    /// By the bytes of their paths. Each name on each path is looked up here, and `Path` compares slowly.
    ways: BTreeMap<OsString, Way>,
    pub(super) seen: BTreeMap<PathBuf, Observation>,
    pub(super) own: BTreeMap<PathBuf, Own>,
    replaced: Replaced,
    /// Value of `TZ`.
    time_zone: Option<OsString>,
    programs: BTreeMap<Pid, Habits>,
    /// Device and inode of files that the caller of mesh opened, with the doubt that their use raises.
    pub(super) foreign: BTreeMap<(u64, u64), &'static str>,
    /// Processes of mktemp(1), with the paths that they have created.
    unique: BTreeMap<Pid, Option<PathBuf>>,
    /// Source of the files if the command runs in a sandbox, for another machine.
    pub(super) supplier: Option<Supplier>,
    /// Files that it opened to append to them, and had not written before.
    appended: BTreeSet<PathBuf>,
    pub(super) claims: Claims,
    /// Paths that the command tried to change, but may not in this sandbox.
    refused: BTreeSet<PathBuf>,
    /// Parts of the trace of a test; none for other commands.
    sections: Vec<Section>,
    pub(super) chance: Chance,
    /// Set if other members may reuse the result.
    pub(super) ties: Option<Ties>,
    imports: Imports,
    /// A system call may have failed only because it was watched.
    pub(super) is_disturbed: bool,
    /// Reason why the result cannot be remembered.
    pub(super) doubt: Option<String>,
}

impl Trace {
    pub(super) fn new(
        contents: Box<dyn Contents + Send>,
        compares_times: bool,
        time_zone: Option<OsString>,
    ) -> Self {
        Self {
            foreign: BTreeMap::new(),
            unique: BTreeMap::new(),
            contents,
            habits: compares_times.then_some(STRICT),
            ways: BTreeMap::new(),
            seen: BTreeMap::new(),
            own: BTreeMap::new(),
            replaced: Replaced::default(),
            time_zone,
            programs: BTreeMap::new(),
            supplier: None,
            appended: BTreeSet::new(),
            claims: Claims::new(),
            refused: BTreeSet::new(),
            sections: Vec::new(),
            chance: Chance::default(),
            ties: None,
            imports: Imports::default(),
            is_disturbed: false,
            doubt: None,
        }
    }

    /// Records a call that a process is about to make.
    pub(super) fn call(&mut self, pid: Pid, call: &SystemCall) {
        match call {
            _ if self.sections.is_empty() => {}
            SystemCall::Stat(path) if path == SECTION_MARK => return self.begin_section(),
            SystemCall::Stat(path) if self.follow_mark(pid, path) => return,
            _ => {}
        }
        // Its changes concern other commands even if its own result is in doubt.
        self.claims.add_call(call);
        if self.doubt.is_some() {
            return;
        }
        self.chance.call(pid, call);
        match call {
            SystemCall::Open { path, flags } => self.open(pid, path, *flags),
            SystemCall::Execute { path, arguments } => self.execute(pid, path, *arguments),
            SystemCall::Stat(path) if team::is_mark(path) => {}
            SystemCall::Stat(path) => self.look(pid, path, Look::Metadata),
            SystemCall::List { path, .. } => self.look(pid, path, Look::Content),
            SystemCall::Change(change) => self.change(pid, change),
            SystemCall::Lock(path) => self.lock(path),
            SystemCall::Connect(peer) => self.connect(pid, peer),
            SystemCall::Affect(whom) => self.affect(*whom),
            SystemCall::Identify
            | SystemCall::Locate
            | SystemCall::Random(..)
            | SystemCall::Terminal(..) => {}
            SystemCall::Use(files) => files.iter().for_each(|file| self.use_open_file(file)),
            SystemCall::ChangeRoot => self.doubt("it changed its root directory or a namespace"),
            SystemCall::Final(what) => self.doubt(format_args!("it made {what}")),
        }
        self.follow_python(pid, call);
        for mark in self.ties.as_mut().map(|ties| ties.call(pid, call)).unwrap_or_default() {
            self.sections.last_mut().map(|section| section.paths.insert(mark.clone().into()));
            self.seen.insert(mark, Observation::Absent);
        }
        if let Some(created) = self.unique.get_mut(&pid) {
            match call {
                SystemCall::Open { path, flags } if flags & libc::O_CREAT as u64 != 0 => {
                    *created = absolute(path)
                }
                SystemCall::Change(Change::Make(path)) => *created = absolute(path),
                _ => {}
            }
        }
    }

    fn use_open_file(&mut self, file: &Path) {
        if let Some(reason) =
            fs::metadata(file).ok().and_then(|found| self.foreign.get(&(found.dev(), found.ino())))
        {
            self.doubt(*reason);
        }
    }

    /// Returns true if the command has set the permissions or times of a path.
    pub(super) fn has_set_attributes(&self, place: &Path) -> bool {
        self.own.get(place).is_some_and(|own| own.has_mode)
    }

    /// Returns the paths that the command could not change in its sandbox. It may change them elsewhere.
    pub(super) fn refused(&mut self) -> Vec<OsString> {
        let refused = std::mem::take(&mut self.refused).into_iter();
        refused.filter(|path| !self.is_own(path)).map(OsString::from).collect()
    }

    /// Checks at the end that nobody else has changed what the command saw.
    pub(super) fn check(&mut self) {
        self.narrow();
        // The name of a temporary file is of no use once the file is gone.
        if self.unique.values().any(|created| created.as_ref().is_none_or(|path| path.exists())) {
            self.doubt("the output of mktemp is a new one each time");
        }
        for path in std::mem::take(&mut self.appended) {
            if self.is_own(&path) && path.exists() {
                self.doubt(format_args!("it appended to {}, as others may", path.display()));
            }
        }
        for (path, mut seen) in std::mem::take(&mut self.seen) {
            if !self.is_own(&path) {
                let holds = match &seen {
                    // The command may have created entries.
                    Observation::Entry { content, .. } if path.is_dir() => {
                        content.is_none_or(|digest| {
                            self.entries_before(&path).is_some_and(|it| Names::agree(&it, digest))
                        })
                    }
                    seen => seen.holds(&path, &*self.contents),
                };
                if !holds {
                    self.doubt(format_args!("{} changed meanwhile", path.display()));
                }
            } else if let Some(own) = self.own.get_mut(&path) {
                seen = self.replaced.relax(&path, &seen, own).unwrap_or(seen);
            }
            seen.settle();
            self.seen.insert(path, seen);
        }
    }

    /// Notes a reason why the result cannot be remembered.
    pub(super) fn doubt(&mut self, reason: impl Display) {
        self.doubt.get_or_insert_with(|| reason.to_string());
    }

    /// Notes whether a signal may have made a call fail.
    pub(super) fn note_interruption(&mut self, is_possible: bool) {
        if is_possible {
            self.is_disturbed = true;
            self.doubt(INTERRUPTED);
        }
    }

    fn look(&mut self, pid: Pid, path: &Path, look: Look) {
        let Some(path) = absolute(path) else { return };
        let is_link = fs::symlink_metadata(&path).is_ok_and(|found| found.is_symlink());
        if is_link {
            // The caller may look at the link itself.
            self.resolve(&path, false);
        }
        let Some(place) = self.resolve(&path, true) else { return };
        if system::effect_of(&place) == Effect::Seen {
            let habits = self.habits(pid);
            // The content stands for the time by which Python accepts a compiled module.
            let is_source =
                habits.times.are_reported() && python::is_source(&place) && place.is_file();
            self.observe(&place, if is_source { Look::Content } else { look }, habits);
        } else if system::may_be_absent(&place)
            || look == Look::Content && place == *system::SHARED_MEMORY
        {
            self.doubt(format_args!("it looked for {}", place.display()));
        }
    }

    fn open(&mut self, pid: Pid, path: &Path, flags: u64) {
        let has = |flag: i32| flags & flag as u64 == flag as u64;
        if has(libc::O_PATH) {
            return self.look(pid, path, Look::Metadata);
        }
        // The file gets no name.
        if has(libc::O_TMPFILE) {
            return self.look(pid, path, Look::Kind);
        }
        // `/dev/fd/N` gives another descriptor for the same file.
        if path.starts_with("/proc") {
            self.use_open_file(path);
        }
        let Some(path) = absolute(path) else { return };
        let is_new_only = has(libc::O_CREAT) && has(libc::O_EXCL);
        let follows = !has(libc::O_NOFOLLOW) && !is_new_only;
        let Some(place) = self.resolve(&path, follows) else { return };
        match system::effect_of(&place) {
            // Runtimes give their threads other names.
            _ if system::is_runtime_setting(&place, || program_of(pid).unwrap_or_default()) => {
                return;
            }
            Effect::None if self.supplier.is_some() && system::is_about_machine(&place) => {
                return self.doubt(format_args!("it read {}", place.display()));
            }
            Effect::None => return self.chance.open_device(pid, &place),
            // bash only looks whether it has a terminal.
            Effect::Fleeting if place == Path::new(TERMINAL) && has(libc::O_NONBLOCK) => return,
            Effect::Fleeting => {
                return self.doubt(format_args!("it read {}, which changes", place.display()));
            }
            Effect::Seen => {}
        }
        let habits = self.habits(pid);
        if system::is_time_zone(&path, self.time_zone.as_deref())
            && system::is_compiler_proper(&name_of(pid))
        {
            self.doubt("the compiler may write a date");
        }
        if has(libc::O_APPEND) && !has(libc::O_TRUNC) && !is_new_only && !self.is_own(&place) {
            self.appended.insert(place.clone());
        }
        let writes = flags & libc::O_ACCMODE as u64 != libc::O_RDONLY as u64;
        let truncates = has(libc::O_TRUNC) && !is_new_only;
        // Otherwise the program would use the content, if there were any.
        let replacer = habits.replacer.filter(|_| is_new_only || truncates);
        let habits = Habits { replacer, ..habits };
        match fs::symlink_metadata(&place).map(|found| found.file_type()) {
            Err(_) if !has(libc::O_CREAT) => self.observe(&place, Look::Kind, NONE),
            Err(_) if truncates => self.overwrite(place, false, habits),
            Err(_) => {
                self.observe(&place, Look::Kind, habits);
                self.claim(place, is_new_only);
            }
            Ok(kind) if kind.is_file() && is_new_only => self.observe(&place, Look::Kind, habits),
            Ok(kind) if kind.is_file() && truncates => self.overwrite(place, false, habits),
            Ok(kind) if kind.is_file() && writes => {
                self.observe(&place, Look::Content, habits);
                self.claim(place, false);
            }
            Ok(kind) if kind.is_file() => {
                self.observe(&place, Look::Content, habits);
                // Python reads the compiled form of a module, and only looks at its source.
                let source = self.chance.source_of(&place).and_then(|it| self.read_for(pid, &it));
                self.chance.read(pid, source.as_deref().unwrap_or(&place));
                if habits.is_shell && is_script_that_compares(&place) {
                    self.programs.insert(pid, Habits { times: Times::OfAll, ..habits });
                }
            }
            Ok(kind) if kind.is_dir() || kind.is_symlink() => {
                self.observe(&place, Look::Kind, habits);
            }
            Ok(_) if self.is_own(&place) => {}
            Ok(_) => self.doubt(format_args!("it opened {}", place.display())),
        }
    }

    /// Records that a file is created, or loses its content: with `is_entry`, because another file takes its name.
    fn overwrite(&mut self, place: PathBuf, is_entry: bool, habits: Habits) {
        let is_first_use = !self.seen.contains_key(&place);
        self.observe(&place, Look::Kind, habits);
        if is_first_use {
            self.replaced.add(&place, habits.replacer);
        }
        self.claim(place, is_entry);
    }

    fn execute(&mut self, pid: Pid, path: &Path, arguments: u64) {
        let Some(path) = absolute(path) else { return };
        let name = path.file_name().and_then(OsStr::to_str).unwrap_or_default().to_owned();
        let Some(program) = self.resolve(&path, true) else { return };
        self.observe(&program, Look::Content, NONE);
        if !program.is_file() {
            return;
        }
        let arguments = read_arguments(pid, arguments);
        let words: Vec<&[u8]> = arguments.iter().skip(1).map(|word| word.as_bytes()).collect();
        // The parts of a compiler count as one program.
        let first = self.habits(pid).replacer.unwrap_or(pid);
        let mut habits = Habits::of(&name, &words, first);
        let named = interpreter::named_by(&program);
        self.chance.execute(pid, &path, named.as_deref(), &words);
        self.imports.execute(pid, &path, named.as_deref(), &words);
        let mut file = program;
        for _ in 0..interpreter::DEPTH_MAX {
            let script = interpreter::named_by(&file);
            if script.is_some() && is_script_that_compares(&file) {
                habits.times = Times::OfAll;
            }
            habits.is_shell |= script
                .as_deref()
                .and_then(Path::file_name)
                .and_then(OsStr::to_str)
                .is_some_and(system::is_shell);
            let next = script.or_else(|| loader_of(&file));
            let Some(place) = next.and_then(|next| self.read_for(pid, &next)) else { break };
            file = place;
        }
        // The program does not open its standard input itself.
        let input = PathBuf::from(format!("/proc/{pid}/fd/0"));
        if habits.is_shell && is_script_that_compares(&input) {
            habits.times = Times::OfAll;
        }
        let strictest = self.habits.unwrap_or(habits);
        if strictest.times >= Times::OfFiles
            && input.is_file()
            && let Some(place) = absolute(&input).filter(|it| it.is_file())
        {
            self.observe(&place, Look::Metadata, strictest);
        }
        self.programs.insert(pid, habits);
        let looks_closely = system::looks_closely(&name, arguments.get(1))
            || habits.times == Times::OfAll && ["find", "ls"].contains(&&*name);
        if self.supplier.is_some() && looks_closely {
            self.doubt(format_args!("{name} looks closely at files"));
        }
        if self.supplier.is_some() && system::describes_machine(&name) {
            self.doubt(format_args!("{name} describes the machine"));
        }
        if name == "mktemp" {
            self.unique.insert(pid, None);
        }
        if system::is_fleeting(&name) {
            self.doubt(format_args!("the output of {name} is a new one each time"));
        } else if chance::compares_with_clock(&name, &words) {
            self.doubt(format_args!("the result of {name} depends on the current time"));
        }
    }

    /// Records that a process will read a file, and returns its place.
    fn read_for(&mut self, pid: Pid, path: &Path) -> Option<PathBuf> {
        let place =
            self.resolve(&absolute(&Path::new(&format!("/proc/{pid}/cwd")).join(path))?, true)?;
        (system::effect_of(&place) == Effect::Seen)
            .then(|| self.observe(&place, Look::Content, NONE))?;
        Some(place)
    }

    /// Returns the habits of a thread's program. A process has the program of its parent until it executes
    /// another one.
    fn habits(&mut self, thread: Pid) -> Habits {
        if let Some(habits) = self.habits.or_else(|| self.programs.get(&thread).copied()) {
            return habits;
        }
        let mut pid = thread;
        let habits = loop {
            let process = process_of(pid);
            let next = if process == pid { parent_of(pid) } else { Some(process) };
            let Some(next) = next.filter(|next| *next > 1) else { break STRICT };
            pid = next;
            if let Some(habits) = self.programs.get(&pid) {
                break *habits;
            }
        };
        self.programs.insert(thread, habits);
        habits
    }

    fn change(&mut self, pid: Pid, change: &Change) {
        let habits = self.habits(pid);
        match change {
            // If something is in the way, the call fails.
            Change::Make(path) | Change::Remove(path) => {
                let Some(place) = self.place(path, false, habits) else { return };
                self.observe(&place, Look::Kind, habits);
                self.claim(place, true);
            }
            Change::RemoveDirectory(path) => {
                let Some(place) = self.place(path, false, habits) else { return };
                self.observe(&place, Look::Content, habits);
                self.supply(&place, Supplier::populate);
                self.claim(place, true);
            }
            Change::Move(from, to) => self.move_entry(from, to, habits, false),
            Change::MoveWithFlags(from, to) => self.move_entry(from, to, habits, true),
            Change::Link(from, to) => {
                // With `AT_SYMLINK_FOLLOW`, the new name is one of the file behind a link.
                if from.is_symlink() && from.parent() != Some(format!("/proc/{pid}/fd").as_ref()) {
                    self.look(pid, from, Look::Content);
                }
                let (Some(from), Some(to)) =
                    (self.place(from, false, habits), self.place(to, false, habits))
                else {
                    return;
                };
                self.observe(&from, Look::Content, habits);
                self.observe(&to, Look::Kind, habits);
                self.claim(from, false);
                self.claim(to, true);
            }
            Change::Truncate(path) => {
                let Some(place) = self.place(path, true, habits) else { return };
                self.observe(&place, Look::Content, habits);
                self.claim(place, false);
            }
            Change::Attributes(path, follows) | Change::Owner(path, follows) => {
                let Some(place) = self.place(path, *follows, habits) else { return };
                let is_file = fs::symlink_metadata(&place).is_ok_and(|found| found.is_file());
                self.observe(&place, if is_file { Look::Content } else { Look::Kind }, habits);
                self.claim(place.clone(), false);
                if let Some(own) = self.own.get_mut(&place) {
                    own.has_mode = true;
                    own.has_owner |= matches!(change, Change::Owner(..));
                }
            }
        }
    }

    fn move_entry(&mut self, from: &Path, to: &Path, habits: Habits, has_flags: bool) {
        let (Some(from), Some(to)) =
            (self.place(from, false, habits), self.place(to, false, habits))
        else {
            return;
        };
        let is_directory = fs::symlink_metadata(&from).is_ok_and(|found| found.is_dir());
        if is_directory && !self.is_own(&from) {
            return self.doubt(format_args!("it moved the directory {}", from.display()));
        }
        self.observe(&from, Look::Content, habits);
        if has_flags || is_directory {
            self.observe(&to, Look::Content, habits);
            self.supply(&to, Supplier::populate);
        }
        self.claim(from, true);
        self.overwrite(to.clone(), true, habits);
        self.own.entry(to).and_modify(|own| own.is_moved |= is_directory);
    }

    /// Returns the place of a change, if it can be repeated.
    fn place(&mut self, path: &Path, follows: bool, habits: Habits) -> Option<PathBuf> {
        let place = self.resolve(&absolute(path)?, follows)?;
        self.replaced.confirm(&place, habits.replacer);
        match system::effect_of(&place) {
            Effect::Seen => Some(place),
            Effect::None => None,
            Effect::Fleeting => {
                self.doubt(format_args!("it changed {}", place.display()));
                None
            }
        }
    }

    /// Accepts a lock in a directory that the command has created, which no other program knows.
    fn lock(&mut self, path: &Path) {
        let place = absolute(path).unwrap_or_default();
        let is_new = |above: &Path| self.own.get(above).is_some_and(|own| own.before.is_none());
        if !place.ancestors().skip(1).any(is_new) {
            self.doubt("it made a lock on a file");
        }
    }

    fn connect(&mut self, pid: Pid, peer: &Peer) {
        let processes = self.programs.keys().copied().chain([pid]);
        let path = match peer {
            Peer::Path(path) => path,
            Peer::Loopback(port) if sockets::is_served_by(pid, *port, processes) => return,
            Peer::Loopback(_) | Peer::Other => return self.doubt(CONNECTED),
        };
        let Some(place) = self.place(path, true, NONE) else { return };
        if !place.exists() {
            self.observe(&place, Look::Kind, NONE);
        } else if !peer.is_name_service() && !self.is_own(&place) {
            self.doubt(format_args!("{CONNECTED} to {}", place.display()));
        }
    }

    fn affect(&mut self, whom: i32) {
        if whom != 0 && !is_of_command(whom.unsigned_abs()) {
            self.doubt("it affected another process, or looked whether it runs");
        }
    }

    /// Follows a path to its end. Records the links on the way, and the step at which it ends too early.
    fn resolve(&mut self, path: &Path, follows: bool) -> Option<PathBuf> {
        let mut walk = Walk::new(path);
        self.supply(walk.here(), |supplier, root| supplier.place(root, walk.rest()));
        while walk.advance() {
            if system::effect_of(walk.here()) != Effect::Seen {
                let place = walk.into_path();
                // The usual spellings arrive as paths of their process.
                if system::is_open_file(&place) {
                    self.doubt(format_args!("it reached {} indirectly", place.display()));
                }
                if process_at(&place).is_some_and(|process| !is_of_command(process)) {
                    self.doubt("it looked at another process");
                }
                return Some(place);
            }
            if self.supplier.is_some() && !self.ways.contains_key(walk.here().as_os_str()) {
                self.supply(walk.here(), |supplier, next| supplier.place(next, walk.rest()));
            }
            if walk.is_last() && !follows {
                break;
            }
            match self.way(walk.here()) {
                Way::Link(text) => walk.follow(&text).ok()?,
                Way::End if !walk.is_last() => {
                    self.observe(walk.here(), Look::Kind, NONE);
                    return None;
                }
                Way::Directory | Way::End => {}
            }
        }
        Some(walk.into_path())
    }

    /// Lets the supplier act on a place, if there is one and the command has not changed the place.
    fn supply<T>(
        &mut self,
        place: &Path,
        act: impl FnOnce(&mut Supplier, &Path) -> io::Result<T>,
    ) -> Option<T> {
        if self.supplier.is_none() || self.doubt.is_some() || self.is_own(place) {
            return None;
        }
        let done = act(self.supplier.as_mut()?, place);
        done.map_err(|error| {
            self.doubt(format_args!("{} did not arrive: {error}", place.display()))
        })
        .ok()
    }

    /// Gives a file of a sandbox its content, which is no change by the command.
    fn fill(&mut self, place: &Path) {
        let is_filled = self.supply(place, Supplier::fill) == Some(true);
        let Some(now) = is_filled.then(|| Status::at(place)).flatten() else { return };
        if let Some(Observation::Entry { found, .. }) = self.seen.get_mut(place) {
            *found = now;
        }
        if let Some(own) = self.own.get_mut(place) {
            own.before = Some(now);
        }
    }

    fn way(&mut self, place: &Path) -> Way {
        if let Some(way) = self.ways.get(place.as_os_str()) {
            return way.clone();
        }
        let kind = fs::symlink_metadata(place).map(|found| found.file_type());
        let way = match kind {
            Ok(kind) if kind.is_dir() => Way::Directory,
            Ok(kind) if kind.is_symlink() => {
                self.observe(place, Look::Kind, NONE);
                fs::read_link(place).map_or(Way::End, Way::Link)
            }
            _ => return Way::End,
        };
        self.ways.insert(place.into(), way.clone());
        way
    }

    fn observe(&mut self, place: &Path, look: Look, habits: Habits) {
        if let Some(section) = self.sections.last_mut() {
            section.paths.insert(place.into());
        }
        if self.is_own(place) {
            return;
        }
        if look == Look::Content {
            self.fill(place);
        }
        let known = self.seen.remove(place);
        match known {
            None if habits.replacer.is_some() => self.replaced.add(place, habits.replacer),
            _ => self.replaced.confirm(place, habits.replacer),
        }
        let mut seen = known.unwrap_or_else(|| Observation::of(place));
        if let Observation::Entry { found, look: closest, uses_times, content, .. } = &mut seen {
            let is_file = place.is_file();
            *closest = look.max(*closest);
            let uses_time = match habits.times {
                Times::Ignored => false,
                Times::Reported => look == Look::Metadata && is_file && chance::is_installed(place),
                Times::OfData | Times::OfNamed => look == Look::Metadata && is_file,
                Times::OfFiles => look >= Look::Metadata && is_file,
                Times::OfAll => look >= Look::Metadata,
            };
            *uses_times |= uses_time;
            if uses_time || look == Look::Content && !is_file {
                self.imports.count(place);
            }
            if look == Look::Content && content.is_none() {
                // If this process cannot read it, the command cannot either.
                *content = match is_file {
                    true => self.contents.digest(place),
                    false => self.entries_before(place).map(|it| digest_of(&it)),
                };
                let has_changed = match Status::at(place) {
                    // Another name of a file of the system does not matter.
                    Some(now) if system::owns(place) => now.modified != found.modified,
                    now => now != Some(*found),
                };
                if is_file && has_changed {
                    self.doubt(format_args!("{} changed meanwhile", place.display()));
                }
            }
        }
        self.seen.insert(place.to_owned(), seen);
    }

    /// Returns what a directory held before the command changed it.
    fn entries_before(&self, directory: &Path) -> Option<Entries> {
        if let Some(supplier) = &self.supplier {
            return supplier.entries(directory);
        }
        let mut entries = entries_of(directory).ok()?;
        let below =
            self.own.range(directory.to_owned()..).skip_while(|(path, _)| *path == directory);
        for (path, own) in below.take_while(|(path, _)| path.starts_with(directory)) {
            let Some(name) = path.file_name().filter(|_| path.parent() == Some(directory)) else {
                continue;
            };
            match own.before {
                None => entries.remove(name),
                Some(before) => entries.insert(name.to_owned(), before.kind),
            };
        }
        Some(entries)
    }

    /// Returns true if the command has changed what is at a path.
    pub(super) fn is_own(&mut self, place: &Path) -> bool {
        if self.own.is_empty() {
            return false;
        }
        if self.own.get_mut(place).is_some_and(|own| own.has_changed(place)) {
            return true;
        }
        place.ancestors().skip(1).any(|above| {
            let own = self.own.get_mut(above).filter(|own| own.is_entry);
            own.is_some_and(|own| own.has_changed(above))
        })
    }

    /// Records that the command may change a path next.
    fn claim(&mut self, place: PathBuf, is_entry: bool) {
        let first = PathBuf::from_iter(&place).into_os_string();
        let later = self.ways.range(first.clone()..).map(|(path, _)| path);
        let similar =
            later.take_while(|path| path.as_encoded_bytes().starts_with(first.as_encoded_bytes()));
        let stale =
            Vec::from_iter(similar.filter(|path| Path::new(path).starts_with(&place)).cloned());
        for path in stale {
            self.ways.remove(&path);
        }
        if let Some((user, _)) = self.supplier.as_ref().map(|supplier| supplier.user)
            && (is_entry && is_mount_point(&place) || !is_writable(&place, is_entry))
        {
            if user == 0 && self.is_own(&place) {
                self.doubt(format_args!("it needs the rights of root for {}", place.display()));
            }
            self.refused.insert(place.clone());
        }
        let before = Status::at(&place);
        // The other names keep the change, even if this one is gone in the end.
        if !is_entry && before.is_some_and(|it| it.kind == FILE && it.links > 1) {
            self.doubt(format_args!("{} has several names", place.display()));
        }
        if let Some(own) = self.own.get_mut(&place) {
            own.is_entry |= is_entry;
            return;
        }
        if let Some(parent) = place.parent() {
            // Without it, or without the permission to write there, the call would fail.
            self.observe(parent, Look::Kind, NONE);
        }
        self.own.insert(place, Own::of(before, is_entry));
    }
}
