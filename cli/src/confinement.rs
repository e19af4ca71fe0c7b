//! Work in places that forbid Unix sockets or the home of mesh, such as the sandboxes of coding agents.
//!
//! The decision precedes all work, so no command runs twice. A *plain* command runs on this machine, unwatched and
//! without the cache. Work that asks for a sandbox never runs plainly.

use std::ffi::OsString;
use std::fmt;
use std::io::{self, ErrorKind};
use std::os::unix::net::{UnixListener, UnixStream};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};

use mesh_store::files;
use mesh_watch::packet::{has_socket_pairs, is_forbidden};
use tempfile::TempDir;

use crate::args::{Command, PoolArgs, WorkArgs};
use crate::commands::actions::bazel;
use crate::config::{BuildFlags, BuildSettings};
use crate::environment::{self, TICKET_VARIABLE};
use crate::error::CliError;
use crate::views::summary_text;
use crate::{exit, home, programs, stderr};

/// Use that work makes of sockets with a path.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Sockets {
    /// It connects to the node.
    Client,
    /// It also answers the calls of compilers.
    Server,
}

/// Permissions that this process lacks. Formats as the advice to grant them.
pub(crate) struct Confinement {
    lacks_sockets: bool,
    /// The missing access to files.
    files: Option<String>,
}

impl Confinement {
    /// Tries what work needs. Other failures, such as a full disk, are left to the work itself.
    pub(crate) fn find(sockets: Sockets) -> Option<Self> {
        let lacks_sockets = !has_socket_pairs()
            // Without a policy, a file that is no socket refuses the connection.
            || UnixStream::connect("/dev/null").is_err_and(|it| is_forbidden(&it))
            || sockets == Sockets::Server && try_serving().is_err_and(|it| is_forbidden(&it));
        let files = missing_access();
        (lacks_sockets || files.is_some()).then_some(Self { lacks_sockets, files })
    }

    /// Returns the error for work that cannot run plainly.
    fn refusal(&self) -> CliError {
        let code = if self.files.is_some() { exit::IO } else { exit::UNAVAILABLE };
        CliError::new(code, format_args!("cannot run in a sandbox: {self}"))
    }

    /// Prepares this process for plain work. Returns its temporary home.
    pub(crate) fn go_plain(&self, flags: BuildFlags) -> Result<Option<TempDir>, CliError> {
        let create =
            |parent| tempfile::Builder::new().prefix("mesh-plain-").tempdir_in(parent).ok();
        let place = temporary_directories().find_map(create);
        // Within it, so that the home gets its usual private mode.
        let substitute = place.as_ref().map_or(Path::new("/proc/self"), TempDir::path).join("home");
        home::SUBSTITUTE.get_or_init(|| substitute);
        self.announce(flags, "without the cache and other machines").map(|()| place)
    }

    fn announce(&self, flags: BuildFlags, loss: &str) -> Result<(), CliError> {
        let settings = BuildSettings::here(flags)?;
        if !settings.quiet.value {
            stderr::note!("running {loss}; to use them, {self}");
        }
        Ok(())
    }
}

impl fmt::Display for Confinement {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let sockets = self.lacks_sockets.then_some("allow Unix sockets");
        f.write_str(&Vec::from_iter(sockets.into_iter().chain(self.files.as_deref())).join(" and "))
    }
}

/// Adapts a command to the permissions of this process. Returns the temporary home that must outlive the command.
/// If mesh has nothing left to do, this process becomes the user's command. It was started in `start`.
pub(crate) fn adapt(command: &mut Command, start: &Path) -> Result<Option<TempDir>, CliError> {
    let Some((sockets, flags)) = needs_of(command) else { return Ok(None) };
    let Some(confinement) = Confinement::find(sockets) else { return Ok(None) };
    if environment::is_set(TICKET_VARIABLE) {
        // No node can use the ticket here, and the user's command must not get it.
        let mut again = std::process::Command::new("/proc/self/exe");
        again.arg0("mesh").args(std::env::args_os().skip(1)).env_remove(TICKET_VARIABLE);
        return Err(CliError::io("/proc/self/exe")(again.current_dir(start).exec()));
    }
    if sockets == Sockets::Client && confinement.files.is_none() && has_socket_pairs() {
        // The cache and the sandboxes of this machine still work.
        if flags.local != Some(true) {
            confinement.announce(flags, "without other machines")?;
        }
        keep_here(command, false);
        return Ok(None);
    }
    if matches!(command, Command::Force(_))
        || matches!(command, Command::Run(it) if it.is_planned())
    {
        return Err(confinement.refusal());
    }
    let place = confinement.go_plain(flags)?;
    if let Command::Bazel(args) = command {
        drop(place);
        return bazel::exec(&args.words);
    }
    // Scripts read the summary line of a build. Without sockets, mesh could not forward signals while it waits.
    if sockets == Sockets::Server && !confinement.lacks_sockets && !summary_text::is_for_people() {
        keep_here(command, false);
        return Ok(place);
    }
    if let Some((program, arguments)) = sole_task(command) {
        drop(place);
        let error = std::process::Command::new(&program).args(arguments).exec();
        return Err(programs::not_started(&program, &error));
    }
    if sockets == Sockets::Client && place.as_ref().is_none_or(|it| forbids_moves(it.path())) {
        let text = "this command needs a temporary directory in which it may create and move files";
        return Err(CliError::new(exit::IO, text).hint("allow that, or name one with TMPDIR"));
    }
    keep_here(command, true);
    Ok(place)
}

/// Returns `None` for a command that runs no work.
fn needs_of(command: &Command) -> Option<(Sockets, BuildFlags)> {
    let of_pool = |pool: &PoolArgs, quiet| BuildFlags { quiet: Some(quiet), ..(&pool.work).into() };
    Some(match command {
        Command::Make(_) => (Sockets::Server, BuildFlags::default()),
        Command::Build(args) => (Sockets::Server, args.into()),
        Command::Infer(args) => (Sockets::Server, args.into()),
        Command::Bazel(args) => (Sockets::Server, (&args.actions.work).into()),
        Command::Run(args) => (Sockets::Client, args.into()),
        Command::Force(args) => (Sockets::Client, args.into()),
        Command::Xargs(args) => (Sockets::Client, of_pool(&args.pool, args.quiet)),
        Command::Test(args) => (Sockets::Client, of_pool(&args.pool, args.quiet)),
        _ => return None,
    })
}

/// Adds `--local`. For plain work, also adds `--network`, with which commands are neither watched nor cached.
fn keep_here(command: &mut Command, is_plain: bool) {
    let (work, network, quiet) = match command {
        Command::Build(args) => (&mut args.work, None, Some(&mut args.quiet)),
        Command::Run(args) => (&mut args.work, Some(&mut args.network), Some(&mut args.quiet)),
        Command::Force(args) => (&mut args.work, None, None),
        Command::Xargs(args) => (&mut args.pool.work, Some(&mut args.pool.network), None),
        Command::Test(args) => (&mut args.pool.work, Some(&mut args.pool.network), None),
        _ => return,
    };
    work.local = Some(true);
    if is_plain {
        network.into_iter().for_each(|it| *it = true);
        // Their notes would give other reasons than the real one.
        quiet.into_iter().for_each(|it| *it = Some(true));
    }
}

/// Returns the user's program and its arguments, unless an option leaves mesh more to do than to start it.
fn sole_task(command: &Command) -> Option<(OsString, &[OsString])> {
    let writes = |work: &WorkArgs| work.report.is_some() || work.trace.is_some();
    let words = match command {
        Command::Make(args) => return Some(("make".into(), &args.arguments)),
        Command::Infer(args) => &args.command,
        Command::Build(args) if !writes(&args.work) && args.keep_going.is_none() => &args.command,
        Command::Run(args)
            if !writes(&args.work) && !args.env_only && args.declared == Default::default() =>
        {
            &args.command
        }
        _ => return None,
    };
    words.split_first().map(|(program, arguments)| (program.clone(), arguments))
}

fn temporary_directories() -> impl Iterator<Item = PathBuf> {
    [std::env::temp_dir(), "/tmp".into()].into_iter().chain(home::directory())
}

/// Accepts a connection where a build would.
fn try_serving() -> io::Result<()> {
    for parent in temporary_directories().filter(|it| tempfile::tempfile_in(it).is_ok()) {
        let listener = match tempfile::Builder::new().make_in(parent, |it| UnixListener::bind(it)) {
            // The path is too long for a socket.
            Err(error) if error.kind() == ErrorKind::InvalidInput => continue,
            bound => bound?,
        };
        let _caller = UnixStream::connect(listener.path())?;
        return listener.as_file().accept().map(drop);
    }
    Ok(())
}

/// Returns true under Landlock without `LANDLOCK_ACCESS_FS_REFER`, which Linux has since 5.19. No store works there.
fn forbids_moves(directory: &Path) -> bool {
    let try_moving = || {
        let inner = tempfile::tempdir_in(directory)?;
        std::fs::rename(&tempfile::NamedTempFile::new_in(directory)?, inner.path().join("moved"))
    };
    // Ordinary users need this flag for Landlock, so other processes save the trial.
    rustix::thread::no_new_privs() == Ok(true)
        && try_moving().is_err_and(|it| it.kind() == ErrorKind::CrossesDevices)
}

/// Returns the advice for a home or a configuration file that this process cannot use.
fn missing_access() -> Option<String> {
    use ErrorKind::{NotADirectory, NotFound, PermissionDenied, ReadOnlyFilesystem};
    let Ok(home) = home::directory() else { return Some("set HOME or MESH_HOME".to_owned()) };
    // access(2) does not know the rules of Landlock.
    let written =
        files::create_private_directory(&home).and_then(|()| tempfile::tempfile_in(&home));
    if let Err(PermissionDenied | ReadOnlyFilesystem | NotFound | NotADirectory) =
        written.map_err(|it| it.kind())
    {
        return Some(format!("allow writing to {}", home.display()));
    }
    if forbids_moves(&home) {
        return Some(format!("allow moving files within {}", home.display()));
    }
    let settings = home::config_file().ok()?;
    let is_denied = home::try_reading(&settings).is_err_and(|it| it.kind() == PermissionDenied);
    is_denied.then(|| format!("allow reading {}", settings.display()))
}
