//! Runs a command in the sandbox of another member, and reports what it saw and changed.

use std::ffi::OsString;
use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::os::fd::AsRawFd;
use std::os::unix::process::ExitStatusExt;
use std::path::Path;
use std::process::{Command, ExitCode};
use std::sync::{Arc, mpsc};
use std::time::SystemTime;

use mesh_protocol::codec;
use mesh_protocol::name::{Digest, Hasher};
use mesh_sandbox::notify::relay;
use rustix::fs::Mode;
use rustix::process::{Resource, getrlimit};

use super::installation::NAME;
use super::listing::Listings;
use super::view::{VIEW, View};
use super::{OWN, REPORT, REPORT_FORMAT, RESULT, Report, VIEWS};
use crate::recorder::END;
use crate::recorder::changes::{self, Change};
use crate::recorder::observation::Contents;
use crate::recorder::trace::Trace;
use crate::watch as watcher;
use crate::watch::{Listener, Notification, SpawnOptions, SystemCall, WatchedCalls};

/// List of file systems, which no sandbox has. Without it, libselinux assumes that SELinux is enabled, and looks for
/// files that it ignores elsewhere.
const FILE_SYSTEMS: &str = "/proc/filesystems";

/// Runs as the recorder of a sandbox if this process was started as one.
pub(crate) fn run_if_asked() -> Option<ExitCode> {
    let mut words = std::env::args_os();
    if Path::new(&words.next()?).file_name()? != NAME {
        return None;
    }
    let words: Vec<OsString> = words.collect();
    Some(run(&words).unwrap_or_else(|error| {
        let _ = writeln!(io::stderr(), "mesh: {error}");
        ExitCode::FAILURE
    }))
}

/// Runs a command. The first word is the umask.
fn run(words: &[OsString]) -> io::Result<ExitCode> {
    let [umask, program, arguments @ ..] = words else {
        return Err(io::Error::other("the command is missing"));
    };
    let umask = umask.to_str().and_then(|umask| u32::from_str_radix(umask, 8).ok());
    rustix::process::umask(Mode::from_raw_mode(umask.unwrap_or(0o022)));
    let relay = relay::take().map(Arc::new);
    let view = view();
    let is_test = view.test_run.is_some();
    view.set_times();
    let started = SystemTime::now();
    let (sender, traces) = mpsc::channel();
    let file_systems = file_systems()?;
    let serve = move |listener: Listener| {
        // The sandbox ends with this process, so nobody has to answer afterwards.
        let _ = sender.send(listen(&listener, view, &file_systems));
    };
    let open_files = getrlimit(Resource::Nofile);
    let (inherited, foreign) = (Vec::new(), Vec::new());
    let options = SpawnOptions { inherited, foreign, mounts: None, open_files };
    let mut command = Command::new(program);
    command.args(arguments).env_remove(relay::CALLS_VARIABLE).env_remove(relay::SOCKET_VARIABLE);
    if is_test {
        command.stderr(io::stdout());
    }
    let status = match relay {
        None => watcher::spawn(&mut command, WatchedCalls::AllInSandbox, options, serve)?.wait()?,
        Some(socket) => {
            let listener = Listener::of_relay(Arc::clone(&socket));
            std::thread::Builder::new().spawn(move || serve(listener))?;
            let status = watcher::spawn_unwatched(&mut command, options)?.wait()?;
            relay::finish(&socket)?;
            status
        }
    };
    if !status.success() && !is_test {
        // The command runs again on the requester's machine, so nobody needs the report.
        let code = status.code().unwrap_or_else(|| 128 + status.signal().unwrap_or_default());
        return Ok(u8::try_from(code).unwrap_or(u8::MAX).into());
    }
    let report = match traces.recv_timeout(END) {
        Ok(mut trace) if is_test => {
            let sections = trace.end_test(&std::env::current_dir()?);
            trace.doubt = sections.iter().find_map(|section| section.doubt.clone());
            Report { status: status.into_raw(), sections, ..report(trace, started) }
        }
        Ok(mut trace) => {
            trace.check();
            report(trace, started)
        }
        Err(_) => Report::of_doubt("it left programs running"),
    };
    let bytes = codec::encode(REPORT_FORMAT, &report).map_err(io::Error::other)?;
    fs::write(result().join(REPORT), bytes)?;
    Ok(ExitCode::SUCCESS)
}

/// Returns the answer to everybody who opens [`FILE_SYSTEMS`].
fn file_systems() -> io::Result<File> {
    // `TMPDIR` is that of the requester, and may not exist here.
    let mut file = tempfile::tempfile_in("/tmp")?;
    file.write_all(b"nodev\ttmpfs\n\text4\n")?;
    Ok(file)
}

/// Returns the description of the requester's files.
fn view() -> View {
    let mut view = View::default();
    for name in VIEWS {
        let bytes = fs::read(Path::new(OWN).join(name)).unwrap_or_default();
        view.extend(codec::decode(VIEW, &bytes).unwrap_or_default());
    }
    view
}

/// Answers a look at the metadata of a path as the requester's machine would.
fn answer_look(
    listener: &Listener,
    notification: &Notification,
    path: &Path,
    view: &View,
    trace: &mut Trace,
) -> io::Result<()> {
    let Ok(place) = path.canonicalize() else { return listener.allow(notification) };
    let is_own = trace.is_own(&place) || trace.has_set_attributes(&place);
    if watcher::writes_asked(&notification.raw) && !is_own {
        return match view.files.get(place.as_os_str()) {
            Some(file) if file.is_writable => listener.reply_with_value(notification, 0),
            Some(_) => listener.reply_with_value(notification, -i64::from(libc::EACCES)),
            None => {
                // Perhaps the requester may write there.
                trace.refuse(&place);
                listener.allow(notification)
            }
        };
    }
    listener.reply_with_metadata(notification, path, &view.change(&place, is_own))
}

/// Answers system calls until no process is left.
fn listen(listener: &Listener, mut view: View, file_systems: &File) -> Trace {
    let mut trace = Trace::in_sandbox(Box::new(Results));
    if view.test_run.is_some() {
        trace.begin_section();
    }
    let mut listings = Listings::new(std::mem::take(&mut view.order));
    while let Ok(Some(notification)) = listener.next(|_| true) {
        let pid = notification.pid;
        if matches!(notification.call, SystemCall::Open { .. }) {
            listings.on_open(pid);
        }
        let is_list = |path: &Path| path == Path::new(FILE_SYSTEMS);
        // The caller may have died.
        let _ = match &notification.call {
            SystemCall::List { descriptor, buffer: Some((address, size)), .. } => {
                trace.call(pid, &notification.call);
                match listings.next(pid, *descriptor, *size) {
                    Some(entries) => listener.reply_with_entries(&notification, *address, &entries),
                    None => listener.allow(&notification),
                }
            }
            SystemCall::Open { path, .. } if is_list(path) => {
                // Opened again, because each reader has a position of its own.
                match File::open(format!("/proc/self/fd/{}", file_systems.as_raw_fd())) {
                    Ok(file) => listener.reply_with_file(&notification, &file),
                    Err(_) => listener.allow(&notification),
                }
            }
            SystemCall::Stat(path) => {
                // A look at an open file tells nothing new.
                if path.parent() != Some(Path::new(&format!("/proc/{pid}/fd"))) {
                    trace.call(pid, &notification.call);
                }
                answer_look(listener, &notification, path, &view, &mut trace)
            }
            SystemCall::Identify => match notification.raw.identity(view.user) {
                Some(answer) => listener.reply_with_value(&notification, answer),
                None => listener.allow(&notification),
            },
            call => {
                trace.call(pid, call);
                listener.allow(&notification)
            }
        };
    }
    // Tests list their temporary directories, whose order differs between file systems in any case.
    if let Some(directory) = listings.unknown.filter(|_| view.test_run.is_none()) {
        trace.doubt(format_args!("it listed {}, whose order is unknown", directory.display()));
    }
    trace
}

fn result() -> std::path::PathBuf {
    Path::new(OWN).join(RESULT)
}

fn report(mut trace: Trace, started: SystemTime) -> Report {
    if let Some(doubt) = trace.doubt {
        return Report::of_doubt(doubt);
    }
    let refused = trace.refused();
    match changes::collect(&trace, &Results, started) {
        Ok(changes) if changes.values().any(Change::has_owner) => {
            Report::of_doubt("it changed an owner")
        }
        Ok(changes) => Report {
            seen: trace.seen.into_iter().map(|(path, seen)| (path.into(), seen)).collect(),
            changes,
            refused,
            ..Report::default()
        },
        Err(doubt) => Report::of_doubt(doubt),
    }
}

/// Directory of the changed files, which the thunk returns.
struct Results;

impl Contents for Results {
    /// Returns the same for all files, because the requester knows what is in them.
    fn digest(&self, _: &Path) -> Option<Digest> {
        Some(Digest::of(b""))
    }

    fn keep(&self, file: &Path) -> Result<Digest, String> {
        let copy = || -> io::Result<Digest> {
            let (mut from, mut hasher) = (File::open(file)?, Hasher::new());
            let mut to = tempfile::NamedTempFile::new_in(result())?;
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
            to.persist(result().join(digest.to_string())).map_err(|error| error.error)?;
            Ok(digest)
        };
        copy().map_err(|error| error.to_string())
    }
}
