//! The service that answers the [single calls](crate::tool_call) of one project: its socket, its start and its lock.

use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use mesh_frontend::Inode;
use mesh_protocol::name::Digest;
use mesh_supervisor::CallService;

use crate::config::{BuildFlags, BuildSettings, CALL_VARIABLES, Config};
use crate::environment::TICKET_VARIABLE;
use crate::error::CliError;
use crate::{exit, home, programs};

/// Directory of the services' sockets in the home.
const DIRECTORY: &str = "calls";

/// Name of the hidden command that runs a service.
const SERVE: &str = "serve-calls";

/// Size of `sun_path` (unix(7)), in bytes.
const SOCKET_PATH_BYTES: usize = 108;

/// Time without calls after which a service ends.
pub(crate) const IDLE: Duration = Duration::from_secs(60);

/// Maximum time for a service to start. The tool runs without mesh if it takes longer.
const STARTS_WITHIN: Duration = Duration::from_secs(10);

/// Returns the directory whose service answers the calls from `start`, and the socket of that service.
pub(crate) fn place(home: &Path, start: &Path) -> Result<(PathBuf, PathBuf), CliError> {
    let (root, settings) = scope_of(start)?;
    let socket = socket_of(home, &root, &settings);
    if socket.as_os_str().len() >= SOCKET_PATH_BYTES {
        return Err(CliError::new(exit::USAGE, "the path of MESH_HOME is too long for a socket"));
    }
    Ok((root, socket))
}

/// Returns the outermost directory of its project that has the settings of `start`, and these.
fn scope_of(start: &Path) -> Result<(PathBuf, String), CliError> {
    let (root, settings) = (mesh_recorder::root_of(start), send_settings(start)?);
    let inner = Vec::from_iter(start.ancestors().take_while(|it| it.starts_with(&root)));
    let has_them = |it: &&Path| *it == start || send_settings(it).is_ok_and(|it| it == settings);
    let scope = inner.into_iter().rev().find(has_them).unwrap_or(start);
    Ok((scope.to_owned(), settings))
}

/// Describes the settings for what leaves this machine from a directory, and for its paths. A change of them applies to the next call.
fn send_settings(directory: &Path) -> Result<String, CliError> {
    let config = Config::of_home()?.with_project(directory)?;
    let BuildSettings { local, send, map_paths, .. } =
        BuildSettings::of(&config, BuildFlags::default());
    Ok(format!("{local:?}{send:?}{:?}", map_paths.value))
}

fn socket_of(home: &Path, root: &Path, send_settings: &str) -> PathBuf {
    /// Length of the name, in letters. The path of a socket must be short.
    const NAME: usize = 16;
    // Calls with other settings need a service of their own.
    let settings = CALL_VARIABLES.map(|name| std::env::var_os(name).unwrap_or_default());
    let mut key = root.as_os_str().as_encoded_bytes().to_vec();
    for value in settings {
        key.push(0);
        key.extend(value.as_encoded_bytes());
    }
    key.extend(send_settings.bytes());
    key.extend(std::env::var_os(TICKET_VARIABLE).unwrap_or_default().as_encoded_bytes());
    // So do callers that see other files, or have other rights.
    let (user, group) = (rustix::process::geteuid(), rustix::process::getegid());
    let view = ["/proc/self/ns/mnt", "/"].map(Inode::at);
    key.extend(format!("{:?}", (view, user, group, rustix::process::getgroups())).bytes());
    let mut name = Digest::of(&key).hex();
    name.truncate(NAME);
    home.join(DIRECTORY).join(name)
}

/// Starts a service, and waits until it accepts calls.
pub(crate) fn start(root: &Path, socket: &Path) -> Result<(), CliError> {
    const PAUSE: Duration = Duration::from_millis(5);
    let own = programs::own()?;
    let mut service = Command::new(&own);
    service.arg0("mesh").arg(SERVE).arg(root).current_dir("/").process_group(0);
    service.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
    mesh_watch::inherit_only_streams(&mut service).spawn().map_err(CliError::io(&own))?;
    let begin = Instant::now();
    while UnixStream::connect(socket).is_err() {
        if begin.elapsed() > STARTS_WITHIN {
            return Err(CliError::new(
                exit::UNAVAILABLE,
                "the service for single calls does not start",
            ));
        }
        std::thread::sleep(PAUSE);
    }
    Ok(())
}

/// Returns the service for a project, and the lock that the process must keep. Returns `None` if another process
/// serves the project already.
pub(crate) fn claim(root: &Path) -> Result<Option<(CallService, std::fs::File)>, CliError> {
    let home = home::directory()?;
    let socket = socket_of(&home, root, &send_settings(root)?);
    let lock = home::open_lock(&socket.with_extension("lock"))?;
    Ok(lock.try_lock().is_ok().then_some((CallService { socket, idle: IDLE }, lock)))
}
