//! Dependencies and changes of a command, as far as its system calls tell.
//!
//! Each call is reported before it is carried out, so the trace sees the old state of everything that changes.
//!
//! If the effect of a call is unknown, the result is [uncacheable](Uncacheable). This is always safe.

use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::fs;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use mesh_frontend::loader_of;
use mesh_protocol::disclosure::Environment;
use mesh_watch::process::ancestors::{is_of_command, name_of, program_of};
use mesh_watch::process::{interpreter, sockets};
use mesh_watch::{Change, Peer, Pid, SystemCall, read_arguments};

use super::dates::DateFinder;
use super::dependencies::DependencyFinder;
use super::files::FileTrace;
use super::kernel::KernelFiles;
use super::nondeterminism::NondeterminismFinder;
use super::npm;
use super::overlap::Claims;
use super::probe::Probe;
use super::profiles::Profiles;
use super::python::Imports;
use super::supply::{NoSupplier, Supply};
use super::variables::VariableReaders;
use crate::formats::marks::{DriverMessage, Verdict, decode_fact, is_fact};
use crate::model::fact::Fact;
use crate::model::observation::{Access, Contents};
use crate::model::observed::Section;
use crate::model::system::{self, Effect};
use crate::model::uncacheable::{SandboxLimit, Uncacheable};
use crate::os::paths::absolute;
use crate::programs::profile::{Profile, Times};
use crate::programs::scripts::is_script_that_compares;
use crate::programs::{kinds, randomness};

/// The caller's own terminal.
const TERMINAL: &str = "/dev/tty";

/// Variable of the commands that run Python calls. These get the processor and the memory of their worker, as in a thunk.
const PYTHON_CALLS: &str = "MESH_PYTHON_CALLS";

/// Interprets the system calls of a command.
pub(crate) struct Trace<S = NoSupplier> {
    pub(crate) files: FileTrace<S>,
    pub(crate) claims: Claims,
    pub(crate) nondeterminism: NondeterminismFinder,
    /// Set if other members may reuse the result.
    dependencies: Option<DependencyFinder>,
    profiles: Profiles,
    imports: Imports,
    /// Set for a test.
    dates: Option<DateFinder>,
    variables: VariableReaders,
    /// Set if the command starts with the probe of Python.
    probe: Option<Probe>,

    /// Value of `TZ`.
    time_zone: Option<OsString>,
    /// Files that the caller of mesh opened.
    foreign: BTreeMap<(u64, u64), Uncacheable>,
    /// Processes of mktemp(1), with the paths that they have created.
    unique: BTreeMap<Pid, Option<PathBuf>>,
    is_test: bool,
    started: SystemTime,
    is_disturbed: bool,
    /// The result may depend on the files about the machine, and the sandbox lacks these.
    lacks_machine: bool,
    /// Set in a sandbox.
    kernel: Option<KernelFiles>,
}

/// Returns the name of the program that a thread runs. All tools of uutils are links to one program.
fn tool_of(thread: Pid) -> String {
    program_of(thread).filter(|it| it != "coreutils").unwrap_or_else(|| name_of(thread))
}

impl<S: Supply> Trace<S> {
    pub(crate) fn new(
        contents: Box<dyn Contents + Send>,
        supplier: Option<S>,
        environment: &Environment,
        compares_times: bool,
        is_test: bool,
    ) -> Self {
        let mut trace = Self {
            lacks_machine: supplier.is_some()
                && !environment.contains_key(OsStr::new(PYTHON_CALLS)),
            kernel: supplier.is_some().then(KernelFiles::default),
            files: FileTrace::new(contents, supplier),
            claims: Claims::new(),
            nondeterminism: NondeterminismFinder::default(),
            dependencies: DependencyFinder::of(environment, is_test),
            profiles: Profiles::new(compares_times),
            imports: Imports::default(),
            dates: is_test.then(DateFinder::default),
            variables: VariableReaders::default(),
            probe: None,
            time_zone: environment.get(OsStr::new("TZ")).cloned(),
            foreign: BTreeMap::new(),
            unique: BTreeMap::new(),
            is_test,
            started: SystemTime::now(),
            is_disturbed: false,
        };
        if is_test {
            trace.begin_section();
        }
        trace
    }

    /// Sets the files that the caller of mesh opened, by device and inode, each with the consequence of its use.
    pub(super) fn inherit(&mut self, files: BTreeMap<(u64, u64), Uncacheable>) {
        self.foreign = files;
    }

    /// Sets the probe with which the command starts. Its files are no inputs.
    pub(crate) fn set_probe(&mut self, probe: Option<Probe>) {
        self.probe = probe;
    }

    /// Returns true if it also needs the calls that ask for the user and the working directory.
    pub(super) fn finds_dependencies(&self) -> bool {
        self.dependencies.is_some()
    }

    /// Returns true if a system call may have failed only because it was watched.
    pub(crate) fn is_disturbed(&self) -> bool {
        self.is_disturbed
    }

    /// Records a call that a process is about to make.
    pub(crate) fn call(&mut self, pid: Pid, call: &SystemCall) {
        if self.is_test
            && let SystemCall::Stat(path) = call
            && let Some(message) = DriverMessage::decode(path)
        {
            return self.receive(pid, message);
        }
        if self.probe.as_ref().is_some_and(|probe| probe.explains(call)) {
            return;
        }
        if let SystemCall::Stat(path) = call
            && let Some(verdict) = Verdict::decode(path)
        {
            return self.nondeterminism.conclude(pid, verdict);
        }
        // A sandbox would lose the logs.
        let is_here = self.files.supplier().is_none();
        if npm::checks_address(pid, call) || is_here && npm::keeps_logs(pid, call) {
            return;
        }
        // Its changes concern other commands even if its own result is uncacheable.
        self.claims.add_call(call);
        if !self.files.is_cacheable() {
            return;
        }

        match call {
            SystemCall::Open { path, flags } => self.open(pid, path, *flags),
            SystemCall::Execute { path, arguments } => self.execute(pid, path, *arguments),
            SystemCall::Stat(path) if is_fact(path.as_ref()) => match decode_fact(path.as_ref()) {
                Some(Fact::Code(file, uses)) => self.files.use_code(&file, uses),
                Some(
                    fact @ (Fact::Variable(_)
                    | Fact::VariablesSeen
                    | Fact::AnyVariable
                    | Fact::Followed
                    | Fact::Date(_)
                    | Fact::Inspected(_)),
                ) => self.files.add_fact(fact),
                _ => {}
            },
            SystemCall::Random(bytes, _) if !self.is_test => self.nondeterminism.draw(pid, *bytes),
            SystemCall::Stat(path) => self.access(pid, path, Access::Metadata),
            SystemCall::List { path, .. } => self.access(pid, path, Access::Content),
            SystemCall::Change(change) => self.change(pid, change),
            SystemCall::Lock(path) => self.files.lock(path),
            SystemCall::Connect(peer) => self.connect(pid, peer),
            SystemCall::Affect(whom) => self.affect(*whom),
            SystemCall::Identify
            | SystemCall::Locate
            | SystemCall::Random(..)
            | SystemCall::Terminal(..) => {}
            SystemCall::Use(files) => files.iter().for_each(|file| self.use_open_file(file)),
            SystemCall::ChangeRoot => self.files.forbid_reuse(Uncacheable::Namespace),
            SystemCall::Final(what) => {
                self.files.forbid_reuse(Uncacheable::UnmodelledCall(what.to_string().into()))
            }
        }
        self.imports.follow(&mut self.files, &mut self.profiles, pid, call);
        if let Some(finder) = &mut self.dependencies {
            finder.call(pid, call).into_iter().for_each(|fact| self.files.add_fact(fact));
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

    fn receive(&mut self, pid: Pid, message: DriverMessage) {
        match message {
            DriverMessage::Section => self.begin_section(),
            DriverMessage::Reporting => {
                self.imports.leave_to_driver(pid);
                self.profiles.set_times(pid, Times::OfNamed, Times::Reported);
            }
            DriverMessage::Loading(is_loading) => self.imports.set_loading(pid, is_loading),
            DriverMessage::Time(inode) => {
                if self.files.use_time(inode)
                    && let Some(finder) = &mut self.dependencies
                {
                    finder.use_time();
                }
            }
            DriverMessage::Listing(inode, names) => self.imports.announce(pid, inode, names),
        }
    }

    fn begin_section(&mut self) {
        self.files.end_section();
        self.files.begin_section();
    }

    /// Ends the trace of a command that runs no tests.
    pub(crate) fn end(&mut self) {
        self.nondeterminism.take_facts().into_iter().for_each(|fact| self.files.add_fact(fact));
        self.check_unique_names();
        self.check_kernel_files();
        self.files.check();
    }

    /// Ends the trace of a test that ran in `directory`, and returns its sections.
    pub(crate) fn end_test(&mut self, directory: &Path, tmpdir: Option<&OsString>) -> Vec<Section> {
        self.check_kernel_files();
        self.files.end_section();
        self.files.end_test(directory, tmpdir)
    }

    fn check_kernel_files(&mut self) {
        if let Some(file) =
            self.kernel.as_mut().and_then(|it| it.lacking(self.files.with_content()))
        {
            self.files.forbid_reuse(SandboxLimit::MachineFile(file.into()));
        }
    }

    fn check_unique_names(&mut self) {
        // The name of a temporary file is of no use once the file is gone.
        if self.unique.values().any(|created| created.as_ref().is_none_or(|path| path.exists())) {
            self.files.forbid_reuse(Uncacheable::VolatileProgram("mktemp".into()));
        }
    }

    fn use_open_file(&mut self, file: &Path) {
        if let Some(reason) =
            fs::metadata(file).ok().and_then(|found| self.foreign.get(&(found.dev(), found.ino())))
        {
            self.files.forbid_reuse(reason.clone());
        }
    }

    /// Notes whether a signal may have made a call fail.
    pub(crate) fn note_interruption(&mut self, is_possible: bool) {
        if is_possible {
            self.is_disturbed = true;
            self.files.forbid_reuse(Uncacheable::Interrupted);
        }
    }

    fn access(&mut self, pid: Pid, path: &Path, access: Access) {
        let Some(path) = absolute(path) else { return };
        let is_link = fs::symlink_metadata(&path).is_ok_and(|found| found.is_symlink());
        if is_link {
            // The caller may look at the link itself.
            self.files.resolve(&path, false);
        }
        let Some(place) = self.files.resolve(&path, true) else { return };
        self.kernel.iter_mut().for_each(|it| it.look_at(&place));
        if system::effect_of(&place) == Effect::Seen {
            let profile = self.profiles.of(pid);
            self.use_time(pid, &place, profile);
            // The content stands for the time by which Python accepts a compiled module.
            let is_source =
                profile.times.are_reported() && system::is_source(&place) && place.is_file();
            self.files.observe(&place, if is_source { Access::Content } else { access }, profile);
            if !is_source {
                self.imports.inspect(&mut self.files, pid, &place);
            }
        } else if system::may_be_absent(&place)
            || access == Access::Content && place == *system::SHARED_MEMORY
        {
            self.files.forbid_reuse(Uncacheable::VolatileLookup(place.into()));
        }
    }

    /// Notes the use of a time that is no input, because the command itself has given it to a file.
    fn use_time(&mut self, pid: Pid, place: &Path, profile: Profile) {
        // Some file systems keep only every other second.
        let is_new = |time: SystemTime| time + Duration::from_secs(2) >= self.started;
        if profile.times >= Times::OfFiles
            && self.files.is_own(place)
            && fs::symlink_metadata(place).and_then(|it| it.modified()).is_ok_and(is_new)
        {
            self.nondeterminism.use_new_time(pid);
        }
    }

    fn open(&mut self, pid: Pid, path: &Path, flags: u64) {
        let has = |flag: i32| flags & flag as u64 == flag as u64;
        if has(libc::O_PATH) {
            return self.access(pid, path, Access::Metadata);
        }
        // The file gets no name.
        if has(libc::O_TMPFILE) {
            return self.access(pid, path, Access::Kind);
        }
        // `/dev/fd/N` gives another descriptor for the same file.
        if path.starts_with("/proc") {
            self.use_open_file(path);
        }
        let spelled = path;
        let Some(path) = absolute(path) else { return };
        if path.starts_with("/proc") && path.ends_with("environ") {
            self.files.add_fact(Fact::Variable("*".to_owned()));
        }
        let is_new_only = has(libc::O_CREAT) && has(libc::O_EXCL);
        let follows = !has(libc::O_NOFOLLOW) && !is_new_only;
        let Some(place) = self.files.resolve(&path, follows) else { return };
        // Runtimes give their threads other names.
        let is_setting = kinds::is_runtime_setting(&place, || tool_of(pid));
        self.kernel.iter_mut().filter(|_| !is_setting).for_each(|it| it.look_at(&place));
        let effect = if is_setting { Effect::None } else { system::effect_of(&place) };
        match effect {
            Effect::None
                if self.lacks_machine && !is_setting && system::is_about_machine(&place) =>
            {
                return self.files.forbid_reuse(SandboxLimit::MachineFile(place.into()));
            }
            Effect::None if self.is_test => return,
            Effect::None => {
                return self.nondeterminism.open_device(pid, &place, spelled == place, is_setting);
            }
            // bash only looks whether it has a terminal.
            Effect::Volatile if place == Path::new(TERMINAL) && has(libc::O_NONBLOCK) => return,
            // The compiler of a doctest asks for its width before it prints a message.
            Effect::Volatile
                if self.is_test
                    && place == Path::new(TERMINAL)
                    && program_of(pid).is_some_and(|it| ["rustc", "rustdoc"].contains(&&*it)) =>
            {
                return;
            }
            Effect::Volatile => {
                return self.files.forbid_reuse(Uncacheable::VolatileRead(place.into()));
            }
            Effect::Seen => {}
        }
        let profile = self.profiles.of(pid);
        if system::is_time_zone(&path, self.time_zone.as_deref())
            && kinds::is_compiler_proper(&name_of(pid))
        {
            self.files.forbid_reuse(Uncacheable::CompilerDate);
        }
        if has(libc::O_APPEND) && !has(libc::O_TRUNC) && !is_new_only {
            self.files.append(&place);
        }
        let writes = flags & libc::O_ACCMODE as u64 != libc::O_RDONLY as u64;
        if !writes {
            self.use_time(pid, &place, profile);
        }
        let truncates = has(libc::O_TRUNC) && !is_new_only;
        // Otherwise the program would use the content, if there were any.
        let replacer = profile.replacer.filter(|_| is_new_only || truncates);
        let profile = Profile { replacer, ..profile };
        match fs::symlink_metadata(&place).map(|found| found.file_type()) {
            Err(_) if !has(libc::O_CREAT) => {
                self.files.observe(&place, Access::Kind, Profile::NONE)
            }
            Err(_) if truncates => self.files.overwrite(place, false, profile),
            Err(_) => {
                self.files.observe(&place, Access::Kind, profile);
                self.files.claim(place, is_new_only);
            }
            Ok(kind) if kind.is_file() && is_new_only => {
                self.files.observe(&place, Access::Kind, profile)
            }
            Ok(kind) if kind.is_file() && truncates => self.files.overwrite(place, false, profile),
            Ok(kind) if kind.is_file() && writes => {
                self.files.observe(&place, Access::Content, profile);
                self.files.claim(place, false);
            }
            Ok(kind) if kind.is_file() => {
                self.files.observe(&place, Access::Content, profile);
                // Python reads the compiled form of a module, and only looks at its source.
                let source = system::source_of(&place)
                    .filter(|it| !system::is_installed(it))
                    .and_then(|it| self.files.read_for(pid, &it));
                self.imports.inspect(&mut self.files, pid, source.as_deref().unwrap_or(&place));
                if let Some(dates) = &self.dates
                    && let Some(fact) = dates.read(pid, source.as_deref().unwrap_or(&place))
                {
                    self.files.add_fact(fact);
                }
                if profile.is_shell && is_script_that_compares(&place) {
                    self.profiles.set(pid, Profile { times: Times::OfAll, ..profile });
                }
            }
            Ok(kind) if kind.is_dir() || kind.is_symlink() => {
                self.files.observe(&place, Access::Kind, profile);
            }
            Ok(_) if self.files.is_own(&place) => {}
            Ok(_) => self.files.forbid_reuse(Uncacheable::SpecialInput(place.into())),
        }
    }

    fn execute(&mut self, pid: Pid, path: &Path, arguments: u64) {
        let Some(path) = absolute(path) else { return };
        let name = path.file_name().and_then(OsStr::to_str).unwrap_or_default().to_owned();
        let Some(program) = self.files.resolve(&path, true) else { return };
        self.files.observe(&program, Access::Content, Profile::NONE);
        if !program.is_file() {
            return;
        }
        let arguments = read_arguments(pid, arguments);
        let words: Vec<&[u8]> = arguments.iter().skip(1).map(|word| word.as_bytes()).collect();
        // The parts of a compiler count as one program.
        let first = self.profiles.of(pid).replacer.unwrap_or(pid);
        let mut profile = Profile::of(&name, &words, first);
        let named = interpreter::named_by(&program);
        if !self.is_test {
            self.nondeterminism.execute(pid, (&path, &program), named.as_deref(), &words);
        }
        self.kernel.iter_mut().for_each(|it| it.execute(&name, &words));
        self.imports.execute(pid, &path, named.as_deref(), &words);
        let read = |path: &Path| self.files.read_for(pid, path);
        for fact in self.variables.execute((&program, named.as_deref()), &words, read) {
            self.files.add_fact(fact);
        }
        if let Some(dates) = &mut self.dates
            && let Some(fact) = dates.execute(pid, &program, named.as_deref(), &words)
        {
            self.files.add_fact(fact);
        }
        let mut file = program;
        for _ in 0..interpreter::DEPTH_MAX {
            let script = interpreter::named_by(&file);
            if script.is_some() && is_script_that_compares(&file) {
                profile.times = Times::OfAll;
            }
            profile.is_shell |= script
                .as_deref()
                .and_then(Path::file_name)
                .and_then(OsStr::to_str)
                .is_some_and(kinds::is_shell);
            let next = script.or_else(|| loader_of(&file));
            let Some(place) = next.and_then(|next| self.files.read_for(pid, &next)) else { break };
            file = place;
        }
        // The program does not open its standard input itself.
        let input = PathBuf::from(format!("/proc/{pid}/fd/0"));
        if profile.is_shell && is_script_that_compares(&input) {
            profile.times = Times::OfAll;
        }
        let strictest = self.profiles.forced().unwrap_or(profile);
        if strictest.times >= Times::OfFiles
            && input.is_file()
            && let Some(place) = absolute(&input).filter(|it| it.is_file())
        {
            self.files.observe(&place, Access::Metadata, strictest);
        }
        if let Some(place) = absolute(&input).filter(|_| profile.times >= Times::OfFiles) {
            self.use_time(pid, &place, profile);
        }
        self.profiles.set(pid, profile);
        let reads_inode_details = kinds::reads_inode_details(&name, arguments.get(1))
            || profile.times == Times::OfAll && ["find", "ls"].contains(&&*name);
        if self.files.supplier().is_some() && reads_inode_details {
            self.files.forbid_reuse(SandboxLimit::InodeDetails(name.clone().into()));
        }
        if self.files.supplier().is_some() && kinds::describes_machine(&name) {
            self.files.forbid_reuse(SandboxLimit::MachineProgram(name.clone().into()));
        }
        if name == "mktemp" {
            self.unique.insert(pid, None);
        }
        if kinds::is_volatile(&name) && !(self.is_test && kinds::is_random(&name)) {
            self.files.forbid_reuse(Uncacheable::VolatileProgram(name.into()));
        } else if randomness::compares_with_clock(&name, &words) {
            self.files.forbid_reuse(Uncacheable::RelativeDate(name.into()));
        }
    }

    fn change(&mut self, pid: Pid, change: &Change) {
        let profile = self.profiles.of(pid);
        match change {
            // If something is in the way, the call fails.
            Change::Make(path) | Change::Remove(path) => {
                let Some(place) = self.files.place(path, false, profile) else { return };
                self.files.observe(&place, Access::Kind, profile);
                // CMake and `mkdir -p` try to make each directory of a path, also one that nobody may change.
                if !(matches!(change, Change::Make(_)) && self.files.is_lasting_directory(&place)) {
                    self.files.claim(place, true);
                }
            }
            Change::RemoveDirectory(path) => {
                let Some(place) = self.files.place(path, false, profile) else { return };
                self.files.observe(&place, Access::Content, profile);
                self.files.supply(&place, S::populate);
                self.files.claim(place, true);
            }
            Change::Move(from, to) => self.files.move_entry(from, to, profile, false),
            Change::MoveWithFlags(from, to) => self.files.move_entry(from, to, profile, true),
            Change::Link(from, to) => {
                // With `AT_SYMLINK_FOLLOW`, the new name is one of the file behind a link.
                if from.is_symlink() && from.parent() != Some(format!("/proc/{pid}/fd").as_ref()) {
                    self.access(pid, from, Access::Content);
                }
                let (Some(from), Some(to)) =
                    (self.files.place(from, false, profile), self.files.place(to, false, profile))
                else {
                    return;
                };
                self.files.observe(&from, Access::Content, profile);
                self.files.observe(&to, Access::Kind, profile);
                self.files.claim(from, false);
                self.files.claim(to, true);
            }
            Change::Truncate(path) => {
                let Some(place) = self.files.place(path, true, profile) else { return };
                self.files.observe(&place, Access::Content, profile);
                self.files.claim(place, false);
            }
            Change::Attributes(path, follows) | Change::Owner(path, follows) => {
                let Some(place) = self.files.place(path, *follows, profile) else { return };
                let is_file = fs::symlink_metadata(&place).is_ok_and(|found| found.is_file());
                self.files.observe(
                    &place,
                    if is_file { Access::Content } else { Access::Kind },
                    profile,
                );
                self.files.set_attributes(&place, matches!(change, Change::Owner(..)));
            }
        }
    }

    fn connect(&mut self, pid: Pid, peer: &Peer) {
        let processes = self.profiles.threads().chain([pid]);
        let path = match peer {
            Peer::Path(path) => path,
            Peer::Loopback(port) if sockets::is_served_by(pid, *port, processes) => return,
            Peer::Loopback(_) | Peer::Other => {
                return self.files.forbid_reuse(Uncacheable::Connection);
            }
        };
        let Some(place) = self.files.place(path, true, Profile::NONE) else { return };
        if !place.exists() {
            self.files.observe(&place, Access::Kind, Profile::NONE);
        } else if !peer.is_name_service() && !self.files.is_own(&place) {
            self.files.forbid_reuse(Uncacheable::ConnectionTo(place.display().to_string().into()));
        }
    }

    fn affect(&mut self, whom: i32) {
        if whom != 0 && !is_of_command(whom.unsigned_abs()) {
            self.files.forbid_reuse(Uncacheable::AffectedProcess);
        }
    }
}
