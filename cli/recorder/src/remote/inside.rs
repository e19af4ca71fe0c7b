//! Runs a command in the sandbox of another member, and reports what it saw and changed.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::os::fd::AsRawFd;
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};
use std::sync::mpsc;
use std::time::SystemTime;

use mesh_protocol::codec::Message;
use mesh_protocol::name::{Digest, Hasher};
use mesh_protocol::thunk::Usage;
use mesh_watch::notify::metadata::{self, Original};
use mesh_watch::notify::proxy;
use mesh_watch::{
    Listener, MetadataChange, Notification, Pid, SpawnOptions, SystemCall, WatchedCalls,
};
use rustix::fs::Mode;
use rustix::process::{Resource, Signal, getrlimit, kill_process_group};
use rustix::time::{ClockId, clock_gettime};

use super::layout::{
    ACTION, BLOCK, NAME, OBJECTS, OWN, PROBED, REPORT, REQUESTER, RESULT, SETTINGS, Settings, VIEW,
};
use super::listing::Listings;
use super::pauses::Pauses;
use super::requester::Requester;
use super::supply::Supplier;
use super::view::View;
use crate::model::footprint::Use;
use crate::model::listing::{DIRECTORY, FILE};
use crate::model::observation::{Contents, Observation, Observations, Status};
use crate::model::observed::Section;
use crate::model::report::Report;
use crate::model::system;
use crate::model::uncacheable::{SandboxLimit, Uncacheable};
use crate::observe::changes::collect_changes;
use crate::observe::probe::Probe;
use crate::observe::supply::Supply;
use crate::observe::trace::Trace;
use crate::os::cpu_time::wait_with_cpu_time;
use crate::os::descriptors::pipe_from;

/// List of file systems, which no sandbox has. Without it, libselinux assumes that SELinux is enabled, and looks for
/// files that it ignores elsewhere.
const FILE_SYSTEMS: &str = "/proc/filesystems";

/// Runs as the recorder of a sandbox if this process was started as one.
pub fn run_if_asked() -> Option<ExitCode> {
    if Path::new(&std::env::args_os().next()?).file_name()? != NAME {
        return None;
    }
    Some(run().unwrap_or_else(|error| {
        let _ = writeln!(io::stderr(), "mesh: {error}");
        ExitCode::FAILURE
    }))
}

fn read<T: Message>(path: impl AsRef<Path>) -> io::Result<T> {
    T::decode(&fs::read(path)?).map_err(io::Error::other)
}

fn run() -> io::Result<ExitCode> {
    let Settings {
        words, user, umask, compares_times, is_test, is_joined, has_input, nonce, ..
    } = read(SETTINGS)?;
    let [program, arguments @ ..] = &words[..] else {
        return Err(io::Error::other("the command is missing"));
    };
    let (environment, pipes) = read::<Requester>(REQUESTER)?.connect()?;
    rustix::process::umask(Mode::from_raw_mode(umask));
    let proxy = proxy::take();
    let mut view = View::default();
    for directory in OBJECTS {
        view.complete(read(Path::new(directory).join(VIEW))?);
    }
    let supplier = Some(Supplier::new(view, user, pipes));
    let mut trace = Trace::new(Box::new(Results), supplier, &environment, compares_times, is_test);
    // The files of the requester are not here yet, so it has decided.
    let is_probed = std::env::var_os(PROBED).is_some();
    let is_action = std::env::var_os(ACTION).is_some();
    trace.files.is_of_action = is_action;
    let probe = is_probed.then(|| Probe::install(OWN.as_ref()).ok()).flatten();
    trace.set_probe(probe.clone());
    let started = SystemTime::now();
    let (sender, traces) = mpsc::channel();
    let file_systems = file_with("nodev\ttmpfs\n\text4\n")?;
    let serve = move |listener: Listener| {
        listen(&listener, &mut trace, (is_test, nonce.is_some()), &file_systems);
        if let Err(reason) = trace.files.require_cacheable() {
            // The command has to run again in any case. The sandbox ends with this process.
            std::process::exit(write_report(&trace, Err(reason)).is_err().into());
        }
        let _ = sender.send(trace);
    };
    let open_files = getrlimit(Resource::Nofile);
    let (inherited, foreign) = (Vec::new(), Vec::new());
    let options = SpawnOptions { inherited, foreign, mounts: None, open_files };
    let mut command = Command::new(program);
    command.args(arguments).env_clear().envs(&environment);
    probe.iter().for_each(|it| it.add_to(&mut command, &environment));
    if is_test || is_joined {
        command.stderr(io::stdout());
    }
    // A byte that disappears shows that the command needs its input.
    let (input, mut writer) = io::pipe()?;
    writer.write_all(b"\n")?;
    drop(writer);
    if has_input {
        command.stdin(input.try_clone()?);
    } else if fs::exists(BLOCK)? {
        command.stdin(pipe_from(File::open(BLOCK)?)?);
    }
    let pauses = (is_test || is_action).then(Pauses::watch).transpose()?;
    if is_action {
        command.process_group(0);
    }
    let wait = |child| {
        let group = rustix::process::Pid::from_child(&child);
        // What an action leaves running is no part of its result. The group may be empty.
        wait_with_cpu_time(child)
            .inspect(|_| _ = is_action.then(|| kill_process_group(group, Signal::KILL)))
    };
    let ((status, cpu_time), channel) = match proxy {
        None => {
            let (sender, channel) = mpsc::channel();
            let serve = move |listener: Listener| {
                let _ = sender.send(listener.channel());
                serve(listener);
            };
            let child =
                mesh_watch::spawn(&mut command, WatchedCalls::AllInSandbox, options, serve)?;
            (wait(child)?, channel.try_recv().ok())
        }
        Some(socket) => {
            let listener = Listener::of_proxy(socket.try_clone()?)?;
            std::thread::Builder::new().spawn(move || serve(listener))?;
            let end = wait(mesh_watch::spawn_unwatched(&mut command, options)?)?;
            proxy::finish(&socket)?;
            (end, None)
        }
    };
    let wall_time = started.elapsed().unwrap_or_default().into();
    let usage = Usage { wall_time, cpu_time, ..Usage::default() };
    if rustix::io::ioctl_fionread(input)? == 0 {
        return Err(io::Error::other("it reads its standard input"));
    }
    // A test may have failed at a time limit of its own while the worker had frozen it.
    let keeps_failure = pauses.is_some_and(|pauses| !pauses.end());
    if !status.success() && !keeps_failure {
        // The command runs again on the requester's machine, so nobody needs the report.
        let code = status.code().unwrap_or_else(|| 128 + status.signal().unwrap_or_default());
        return Ok(u8::try_from(code).unwrap_or(u8::MAX).into());
    }
    if !status.success() {
        File::create(Path::new(RESULT).join(mesh_sandbox::query::FAILURE_MARK))?;
    }
    let trace = match channel {
        Some(channel) => channel.finish(&traces),
        // The engine closes a proxy after the last process. A job in a container cannot list processes.
        None => traces.recv_timeout(mesh_watch::PATIENCE).ok(),
    };
    let mut trace = trace.ok_or_else(|| io::Error::other(Uncacheable::LeftRunning))?;
    let mut sections = Vec::new();
    if is_test {
        sections = trace.end_test(&std::env::current_dir()?, environment.get(OsStr::new("TMPDIR")));
        if let Some(reason) = sections.iter().find_map(|section| section.uncacheable.clone()) {
            trace.files.forbid_reuse(reason);
        }
    } else {
        trace.end();
        if trace.nondeterminism.is_in_doubt() && nonce.is_none() {
            trace.files.forbid_reuse(SandboxLimit::NeedsOwnRun);
        }
        let nondeterminism = trace.nondeterminism.finish();
        sections.push(Section { nondeterminism, ..Section::default() });
    }
    let report = report(&mut trace, started).map(|it| Report {
        status: status.into_raw(),
        sections,
        usage,
        ..it
    });
    write_report(&trace, report).map(|()| ExitCode::SUCCESS)
}

/// Writes a report, or the reason why the result may be another one on the requester's machine.
fn write_report(trace: &Trace<Supplier>, report: Result<Report, Uncacheable>) -> io::Result<()> {
    let mut report =
        report.unwrap_or_else(|reason| Report { uncacheable: Some(reason), ..Report::default() });
    report.queries = trace.files.supplier().map_or(0, |supplier| supplier.queries);
    fs::write(Path::new(RESULT).join(REPORT), report.encode().map_err(io::Error::other)?)
}

/// Returns a file without a name, which stands for one of the kernel.
fn file_with(text: &str) -> io::Result<File> {
    let mut file = tempfile::tempfile_in(RESULT)?;
    file.write_all(text.as_bytes()).map(|()| file)
}

/// Answers a call that opens a file of the kernel.
fn reply_with(
    listener: &Listener,
    notification: &Notification,
    file: Option<&File>,
) -> io::Result<()> {
    // Opened again, because each reader has a position of its own.
    match file.and_then(|it| File::open(format!("/proc/self/fd/{}", it.as_raw_fd())).ok()) {
        Some(file) => listener.reply_with_file(notification, &file),
        None => listener.allow(notification),
    }
}

/// Returns the file that a call accesses, without links on the way.
fn place_of(
    notification: &Notification,
    path: &Path,
    trace: &mut Trace<Supplier>,
) -> io::Result<PathBuf> {
    // The requester describes files by such paths, which saves a system call for each directory.
    let is_plain = |place: &PathBuf| {
        let entry = trace.files.supplier().and_then(|supplier| supplier.entry(place));
        entry.is_some_and(|entry| entry.target.is_none()) && !trace.files.is_own(place)
    };
    let named = if notification.is_about_open_file() {
        path.read_link().ok()
    } else {
        Some(path.to_owned())
    };
    if let Some(place) = named.filter(is_plain) {
        return Ok(place);
    }
    let is_link = notification.is_about_link() && path.is_symlink();
    match (is_link, path.parent(), path.file_name()) {
        (true, Some(parent), Some(name)) => parent.canonicalize().map(|parent| parent.join(name)),
        _ => path.canonicalize(),
    }
}

/// Answers an access to the metadata of a path as the requester's machine would.
fn answer_access(
    listener: &Listener,
    notification: &Notification,
    path: &Path,
    trace: &mut Trace<Supplier>,
) -> io::Result<()> {
    let Ok(place) = place_of(notification, path, trace) else {
        return listener.allow(notification);
    };
    let is_own = trace.files.is_own(&place) || trace.files.has_set_attributes(&place);
    let Some(supplier) = trace.files.supplier() else { return listener.allow(notification) };
    let entry = supplier.entry(&place).filter(|_| !is_own);
    // A mounted file is read-only here.
    if let Some(entry) =
        entry.filter(|it| it.status.kind == FILE && metadata::writes_asked(&notification.raw))
    {
        let answer = if entry.allows(libc::S_IWUSR) { 0 } else { -libc::EACCES };
        return listener.reply_with_value(notification, answer.into());
    }
    let change = match entry {
        Some(entry) => MetadataChange {
            owner: entry.status.owner,
            original: Some(original(&place, entry.status)),
        },
        None => MetadataChange { owner: supplier.user(), ..MetadataChange::default() },
    };
    listener.reply_with_metadata(notification, path, &change)
}

/// Returns the metadata of a file that the command has not changed, or of a directory in which it may have.
fn original(
    place: &Path,
    Status { kind, mode, links, length, modified, changed, .. }: Status,
) -> Original {
    let unchanged = Original { mode, links, length, modified, changed };
    match (kind == DIRECTORY).then(|| Status::at(place)).flatten() {
        // For a directory, 1 means that the number of its subdirectories is unknown.
        Some(now) if now.modified != modified => {
            Original { links: 1, modified: now.modified, changed: now.modified, ..unchanged }
        }
        _ => unchanged,
    }
}

/// Returns true if a call gives a file of the user to the user, as programs do that copy the metadata of their input.
fn keeps_owner(
    trace: &mut Trace<Supplier>,
    pid: Pid,
    path: &Path,
    (user, group): (u32, u32),
) -> bool {
    trace.call(pid, &SystemCall::Stat(path.to_owned()));
    let (Some(supplier), Ok(_)) = (trace.files.supplier(), path.symlink_metadata()) else {
        return false;
    };
    let link = || Some(path.parent()?.canonicalize().ok()?.join(path.file_name()?));
    let places = [path.canonicalize().ok(), link()];
    let mut entries = places.iter().flatten().filter_map(|place| supplier.entry(place));
    [supplier.user().0, u32::MAX].contains(&user)
        && [supplier.user().1, u32::MAX].contains(&group)
        && entries.all(|entry| entry.status.owner == supplier.user())
}

/// Returns the use that a call makes of its path, so that one query is enough for it.
fn intent_of(call: &SystemCall) -> Use {
    let SystemCall::Open { path, flags } = call else {
        return if matches!(call, SystemCall::Execute { .. }) { Use::Read } else { Use::Exists };
    };
    let has = |any: i32| flags & any as u64 != 0;
    match path.parent() {
        Some(parent) if has(libc::O_EXCL) && parent == Path::new("/tmp") => Use::Written,
        _ if has(libc::O_EXCL | libc::O_TRUNC | libc::O_PATH) => Use::Exists,
        _ => Use::Read,
    }
}

/// Answers system calls until no process is left, or until the result is uncacheable. With `is_unique`, no other call of the
/// command can get this result from a memo.
fn listen(
    listener: &Listener,
    trace: &mut Trace<Supplier>,
    (is_test, is_unique): (bool, bool),
    file_systems: &File,
) {
    let mut listings = Listings::default();
    let last_descriptor = getrlimit(Resource::Nofile).current.map_or(0, |limit| limit - 1);
    while let Ok(Some(notification)) = listener.next(|_| true) {
        let Notification { pid, ref call, .. } = notification;
        if let Some(supplier) = trace.files.supplier_mut() {
            supplier.intent = intent_of(call);
        }
        match call {
            // An access to an open file tells nothing new.
            _ if notification.is_about_open_file() => {}
            SystemCall::List { buffer: None, .. } => {
                trace.files.forbid_reuse(SandboxLimit::OldListingCall)
            }
            SystemCall::Change(mesh_watch::Change::Owner(path, follows)) => {
                match metadata::owner_asked(&notification.raw) {
                    Some(owner) if keeps_owner(trace, pid, path, owner) => {
                        let _ = listener.reply_with_value(&notification, 0);
                        continue;
                    }
                    // A list that says more than the permissions stays on the file, and is noticed in the end.
                    None if metadata::is_about_access_list(&notification.raw) => {
                        trace.call(
                            pid,
                            &SystemCall::Change(mesh_watch::Change::Attributes(
                                path.clone(),
                                *follows,
                            )),
                        );
                    }
                    _ => trace.files.forbid_reuse(SandboxLimit::Owner),
                }
            }
            call => trace.call(pid, call),
        }
        // The kernel hands out the lowest free number, so the call may fail where the requester's limit allows it.
        if matches!(call, SystemCall::Open { .. })
            && Path::new(&format!("/proc/{pid}/fd/{last_descriptor}")).is_symlink()
        {
            trace.files.forbid_reuse(SandboxLimit::OpenFiles);
        }
        trace.note_interruption(listener.take_interruption());
        if let Some(program) = trace.nondeterminism.key_maker().filter(|_| !is_test) {
            trace.files.forbid_reuse(SandboxLimit::SecretKey(program.into()));
        } else if trace.nondeterminism.is_in_doubt() && !is_unique {
            trace.files.forbid_reuse(SandboxLimit::NeedsOwnRun);
        }
        let Some(supplier) = trace.files.supplier().filter(|_| trace.files.is_cacheable()) else {
            return;
        };
        // The caller may have died.
        let _ = match call {
            SystemCall::List { descriptor, buffer: Some((address, size)), .. } => {
                match listings.next(supplier, pid, *descriptor, *size) {
                    Some(entries) => listener.reply_with_entries(&notification, *address, &entries),
                    None => listener.allow(&notification),
                }
            }
            SystemCall::Open { path, .. } if path == FILE_SYSTEMS => {
                reply_with(listener, &notification, Some(file_systems))
            }
            // Only an action gets this far.
            SystemCall::Open { path, .. } if path == system::UPTIME => {
                let seconds = clock_gettime(ClockId::Boottime).tv_sec;
                reply_with(
                    listener,
                    &notification,
                    file_with(&format!("{seconds}.00 0.00\n")).ok().as_ref(),
                )
            }
            SystemCall::Open { .. } => {
                listings.on_open(pid);
                listener.allow(&notification)
            }
            SystemCall::Stat(path) => answer_access(listener, &notification, path, trace),
            SystemCall::Identify => match notification.raw.identity(supplier.user()) {
                Some(answer) => listener.reply_with_value(&notification, answer),
                None => listener.allow(&notification),
            },
            _ => listener.allow(&notification),
        };
        // Tests list their temporary directories, whose order differs between file systems in any case.
        if let Some(directory) = listings.unknown.take().filter(|_| !is_test) {
            trace.files.forbid_reuse(SandboxLimit::UnknownOrder(directory.into()));
        }
    }
    trace.note_interruption(listener.take_interruption());
}

fn report(trace: &mut Trace<Supplier>, started: SystemTime) -> Result<Report, Uncacheable> {
    let refused = trace.files.refused();
    trace.files.require_cacheable()?;
    let supplier = trace.files.supplier().ok_or(Uncacheable::Untraced)?;
    let mut observed = trace.files.observed();
    translate(&mut observed.seen, supplier)?;
    let changes = collect_changes(trace.files.own(), &observed.seen, &Results, started)?;
    for path in changes.keys().map(Path::new).filter(|path| !system::is_python_cache(path)) {
        let before = trace.files.own().get(path).and_then(|own| own.before);
        if let (Some(copy), Some(entry)) = (before, supplier.entry(path))
            && let real = entry.status
            && ((copy.mode, supplier.user()) != (real.mode, real.owner)
                || real.kind == FILE && real.links > 1)
        {
            return Err(SandboxLimit::UnusualFile(path.into()).into());
        }
    }
    Ok(Report { observed, changes, refused, ..Report::default() })
}

/// Turns observations of the sandbox into those of the files that it imitates.
fn translate(seen: &mut Observations, supplier: &Supplier) -> Result<(), SandboxLimit> {
    seen.retain(|path, _| !Path::new(path).starts_with(OWN));
    let mut files = BTreeSet::new();
    for (path, seen) in seen {
        let path = Path::new(path);
        let Observation::Entry { found, is_stable, content, .. } = seen else { continue };
        let entry = supplier.entry(path).ok_or_else(|| SandboxLimit::OwnFile(path.into()))?;
        (*found, *is_stable) = (entry.status, false);
        if found.kind == FILE {
            *content = content.and_then(|_| supplier.content(path));
        }
        if found.kind == FILE && !system::owns(path) && !files.insert(found.identity()) {
            return Err(SandboxLimit::SeveralNames(path.into()));
        }
    }
    Ok(())
}

/// Directory of the changed files, which the thunk returns.
struct Results;

impl Contents for Results {
    /// Returns the same for all files, because the view knows what is in them.
    fn digest(&self, _: &Path) -> Option<Digest> {
        Some(Digest::of(b""))
    }

    fn keep(&self, file: &Path) -> Result<Digest, String> {
        let copy = || -> io::Result<Digest> {
            let (mut from, mut hasher) = (File::open(file)?, Hasher::new());
            let mut to = tempfile::NamedTempFile::new_in(RESULT)?;
            let mut buffer = vec![0; 64 << 10];
            loop {
                let read = from.read(&mut buffer)?;
                if read == 0 {
                    break;
                }
                hasher.update(&buffer[..read]);
                to.write_all(&buffer[..read])?;
            }
            let digest = hasher.finish();
            to.persist(Path::new(RESULT).join(digest.to_string())).map_err(|error| error.error)?;
            Ok(digest)
        };
        copy().map_err(|error| error.to_string())
    }
}
