//! Single calls of compilers and binutils, outside of a build under mesh: `CC="mesh cc"`, `mesh /usr/bin/gcc -c
//! a.c`, `RUSTC_WRAPPER=mesh`, and links such as `gcc -> mesh`.
//!
//! A service in the background answers all calls of one project ([`CallService`]). The first call starts it, and
//! it ends when no more calls come. This process becomes the interposer, which sends the call to the service.

use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use mesh_frontend::{Frontends, Inode, Tool};
use mesh_protocol::name::Digest;
use mesh_recorder::flows::mark_unwatched;
use mesh_store::files;
use mesh_store::privacy::{Owners, Privacy};
use mesh_supervisor::{CallService, SOCKET_VARIABLE};

use crate::commands::build::warning_without_workers;
use crate::commands::job_home::{self, TICKET_VARIABLE};
use crate::commands::visit::Visit;
use crate::config::{BuildFlags, BuildSettings, CALL_VARIABLES, Config, home, is_remote_only};
use crate::confinement::{Confinement, Sockets};
use crate::error::CliError;
use crate::exit;
use crate::ui::stderr;

/// Variable that makes calls run the tools themselves.
const DISABLE: &str = "MESH_DISABLE";

/// Variable that a GCC driver sets for the programs that it runs.
const GCC_VARIABLE: &str = "COLLECT_GCC";

/// Directory of the services' sockets in the home.
const DIRECTORY: &str = "calls";

/// Name of the hidden command that runs a service.
pub(crate) const SERVE: &str = "serve-calls";

/// Size of `sun_path` (unix(7)), in bytes.
const SOCKET_PATH_BYTES: usize = 108;

/// Time without calls after which a service ends.
pub(crate) const IDLE: Duration = Duration::from_secs(60);

/// Maximum time for a service to start. The tool runs without mesh if it takes longer.
const STARTS_WITHIN: Duration = Duration::from_secs(10);

/// Runs a tool if this process was called as one, or with the name of one as its first argument. Returns the exit
/// code if the tool cannot be executed.
pub(crate) fn run_if_asked() -> Option<u8> {
    let mut words = std::env::args_os();
    let called = words.next().unwrap_or_default();
    let mut next = || words.next();
    let (directory, tool) = match if is_tool(&called) { called } else { next()? } {
        option if option == "-C" || option == "--directory" => (next(), next()?),
        tool => (None, tool),
    };
    if !is_tool(&tool) {
        return None;
    }
    if let Err(error) = job_home::enter() {
        error.print();
        return Some(error.code());
    }
    if let Some(Err(error)) = directory.as_ref().map(std::env::set_current_dir) {
        stderr::write_line(format_args!("mesh: {}: {error}", directory?.display()));
        return Some(exit::NOT_FOUND);
    }
    let is_off = std::env::var_os(DISABLE).is_some_and(|value| !value.is_empty());
    // A build under mesh interposes the tool itself, and a compiler starts its parts itself.
    let is_part =
        [SOCKET_VARIABLE, GCC_VARIABLE].iter().any(|name| std::env::var_os(name).is_some());
    let path = path_without_links(&tool);
    let service = if is_off || is_part { None } else { permitted_service(&tool) };
    let mut command = match service {
        Some((program, socket)) => {
            let mut command = Command::new(program);
            command.arg0(&tool).env(SOCKET_VARIABLE, socket);
            command
        }
        None => {
            if !is_part && !is_off {
                pass_owners();
            }
            let program = real_tool(&tool, &path).unwrap_or_else(|| tool.clone().into());
            let mut command = Command::new(&program);
            // A compiler finds its parts by its path.
            command.arg0(if tool.as_bytes().contains(&b'/') {
                program.into()
            } else {
                tool.clone()
            });
            command
        }
    };
    let error = command.args(words).env("PATH", path).exec();
    stderr::write_line(format_args!("mesh: {}: {error}", tool.display()));
    let is_missing = error.kind() == std::io::ErrorKind::NotFound;
    Some(if is_missing { exit::NO_COMMAND } else { exit::NOT_EXECUTABLE })
}

/// Passes the restrictions of a call that no service answers to its outputs.
fn pass_owners() {
    if let (Ok(home), Ok(directory)) = (home::directory(), std::env::current_dir()) {
        let mut inquiry = Privacy::of_store(&home.join("store")).inquiry();
        mark_unwatched(
            &mut inquiry,
            &directory,
            &Vec::from_iter(std::env::args_os()),
            Owners::default(),
        );
    }
}

fn is_tool(word: &OsStr) -> bool {
    let name = Path::new(word).file_name().and_then(|name| name.to_str());
    name.is_some_and(Frontends::is_modelled)
}

/// Returns true if this path leads to mesh itself.
fn is_mesh(path: &Path) -> bool {
    Inode::at(path).is_some_and(|found| Some(found) == Inode::at("/proc/self/exe"))
}

/// Returns `PATH` without the directories in which this tool is a link to mesh. Compilers search `PATH` for
/// themselves and for their parts.
fn path_without_links(tool: &OsStr) -> OsString {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let name = Path::new(tool).file_name().unwrap_or_default();
    let others = std::env::split_paths(&path).filter(|directory| !is_mesh(&directory.join(name)));
    std::env::join_paths(others).unwrap_or(path)
}

/// Returns the tool that a name or path means, and `PATH` without links to mesh with its name.
pub(crate) fn find_tool(tool: &OsStr) -> (Option<PathBuf>, OsString) {
    let path = path_without_links(tool);
    (real_tool(tool, &path), path)
}

/// Returns the tool that a name or path means.
fn real_tool(tool: &OsStr, path: &OsStr) -> Option<PathBuf> {
    let given = Path::new(tool);
    if tool.as_bytes().contains(&b'/') && !is_mesh(given) {
        return Some(given.to_owned());
    }
    let name = given.file_name()?;
    let candidates = std::env::split_paths(path).map(|directory| directory.join(name));
    candidates.into_iter().find(|candidate| {
        std::fs::metadata(candidate).is_ok_and(|found| mesh_frontend::is_executable(&found))
    })
}

/// Returns the [`service`], or `None` if the tool runs plainly.
fn permitted_service(tool: &OsStr) -> Option<(PathBuf, PathBuf)> {
    let Some(confinement) = Confinement::find(Sockets::Server) else {
        return service(tool).ok();
    };
    // Scripts parse the answers to questions, configure takes text in its file for a failure, and Cargo repeats it in
    // later builds.
    let is_shown = std::env::args_os().any(|word| word == "-c" || word == "-o")
        && !Path::new("/proc/self/fd/2").is_file();
    let flags = BuildFlags { quiet: (!is_shown).then_some(true), ..BuildFlags::default() };
    // Invalid settings stop no single call.
    let _ = confinement.go_plain(flags);
    None
}

/// Returns the interposer and the socket of the service for the project of the working directory. Starts the
/// service if it does not run.
fn service(tool: &OsStr) -> Result<(PathBuf, PathBuf), CliError> {
    let home = home::directory()?;
    let start = match Tool::suggested_by(tool.as_ref()) == Some(Tool::Rustc) {
        // Cargo runs in the project, and rustc in the directory of each package.
        true => std::fs::read_link(format!("/proc/{}/cwd", std::os::unix::process::parent_id())),
        false => std::env::current_dir(),
    };
    let start = start.map_err(CliError::io("."))?;
    let (root, settings) = scope_of(&start)?;
    let socket = socket_of(&home, &root, &settings);
    if socket.as_os_str().len() >= SOCKET_PATH_BYTES {
        return Err(CliError::new(exit::USAGE, "the path of MESH_HOME is too long for a socket"));
    }
    if UnixStream::connect(&socket).is_err() {
        if let Some(warning) = is_remote_only().then(warning_without_workers).flatten() {
            stderr::write_line(format_args!("mesh: {warning}"));
        }
        // The service has its own share of the node before it answers.
        let _visit = Visit::begin_for_calls(&start);
        start_service(&root, &socket)?;
    }
    let program = mesh_supervisor::program_for_calls(&home).map_err(CliError::io(&home))?;
    Ok((program, socket))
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

fn start_service(root: &Path, socket: &Path) -> Result<(), CliError> {
    const PAUSE: Duration = Duration::from_millis(5);
    let own = std::env::current_exe().map_err(CliError::io("/proc/self/exe"))?;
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
    let directory = home.join(DIRECTORY);
    files::create_private_directory(&directory).map_err(CliError::io(&directory))?;
    let socket = socket_of(&home, root, &send_settings(root)?);
    let path = socket.with_extension("lock");
    let lock = files::open_lock(&path).map_err(CliError::io(&path))?;
    let locked = rustix::fs::flock(&lock, rustix::fs::FlockOperation::NonBlockingLockExclusive);
    Ok(locked.is_ok().then_some((CallService { socket, idle: IDLE }, lock)))
}
