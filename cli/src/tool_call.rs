//! Single calls of compilers and binutils, outside of a build under mesh: `CC="mesh cc"`, `mesh /usr/bin/gcc -c
//! a.c`, `RUSTC_WRAPPER=mesh`, and links such as `gcc -> mesh`.
//!
//! A service in the background answers all calls of one project ([`call_service`]). The first call starts it, and
//! it ends when no more calls come. This process becomes the interposer, which sends the call to the service.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use mesh_frontend::{Frontends, Tool};
use mesh_recorder::flows::mark_unwatched;
use mesh_store::privacy::{Owners, Privacy};
use mesh_supervisor::SOCKET_VARIABLE;

use crate::commands::job_home;
use crate::commands::visit::Visit;
use crate::config::{BuildFlags, is_remote_only};
use crate::confinement::{Confinement, Sockets};
use crate::error::CliError;
use crate::node::members::warning_without_workers;
use crate::{call_service, environment, exit, home, programs, stderr};

/// Variable that makes calls run the tools themselves.
const DISABLE: &str = "MESH_DISABLE";

/// Variable that a GCC driver sets for the programs that it runs.
const GCC_VARIABLE: &str = "COLLECT_GCC";

/// Runs a tool if this process was called as one, or with the name of one as its first argument. Returns the
/// error if the tool cannot be executed.
pub(crate) fn run_if_asked() -> Option<CliError> {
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
        return Some(error);
    }
    if let Some(Err(error)) = directory.as_ref().map(std::env::set_current_dir) {
        let text = format!("{}: {error}", directory?.display());
        return Some(CliError::new(exit::NOT_FOUND, text));
    }
    let is_off = environment::is_set(DISABLE);
    // A build under mesh interposes the tool itself, and a compiler starts its parts itself.
    let is_part =
        [SOCKET_VARIABLE, GCC_VARIABLE].iter().any(|name| std::env::var_os(name).is_some());
    let path = programs::path_without_links(&tool);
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
            let program = programs::real_tool(&tool, &path).unwrap_or_else(|| tool.clone().into());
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
    Some(programs::not_started(&tool, &command.args(words).env("PATH", path).exec()))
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
    let (root, socket) = call_service::place(&home, &start)?;
    if UnixStream::connect(&socket).is_err() {
        if let Some(warning) = is_remote_only().then(warning_without_workers).flatten() {
            stderr::note!("{warning}");
        }
        // The service has its own share of the node before it answers.
        let _visit = Visit::begin_for_calls(&start);
        call_service::start(&root, &socket)?;
    }
    let program = mesh_supervisor::program_for_calls(&home).map_err(CliError::io(&home))?;
    Ok((program, socket))
}
