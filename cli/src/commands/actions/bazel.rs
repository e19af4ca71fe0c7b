//! `mesh bazel`: serves one call of Bazel.

use std::ffi::OsString;
use std::io;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;

use mesh_recorder::child::{Signals, code_of, run_to_end};
use mesh_store::Store;
use tokio::net::UnixListener;

use super::Server;
use crate::args::BazelArgs;
use crate::error::CliError;
use crate::exit;

/// Commands of Bazel that run actions.
const BUILDING: [&str; 4] = ["build", "test", "run", "coverage"];

/// Its other commands, after which a word is no command.
const OTHERS: &str = "analyze-profile aquery canonicalize-flags clean config cquery dump fetch help info license \
                      mobile-install mod print_action query shutdown sync vendor version";

/// Returns the position of the command if it runs actions. Options before it may have a separate value.
fn position_of_command(words: &[OsString]) -> Option<usize> {
    let is_command = |word: &OsString| OTHERS.split(' ').chain(BUILDING).any(|it| word == it);
    let is_value = |at: usize| {
        let before = at.checked_sub(1).map(|it| words[it].to_string_lossy());
        before.is_some_and(|it| {
            ["--output_base", "--output_user_root", "--install_base", "--bazelrc"].contains(&&*it)
        })
    };
    let at = (0..words.len()).find(|at| is_command(&words[*at]) && !is_value(*at))?;
    BUILDING.iter().any(|it| words[at] == *it).then_some(at)
}

/// Returns the options for a server. Those that the user has typed come later, and take precedence.
pub(super) fn options(socket: &Path, (here, elsewhere): (usize, usize)) -> Vec<OsString> {
    let mut options = vec![
        // With a socket as its executor, Bazel would send that path as the name of the host, which HTTP/2 forbids.
        OsString::from_iter(["--remote_proxy=unix:".as_ref(), socket.as_os_str()]),
        "--remote_executor=grpc://localhost".into(),
        // The inputs have to be where the actions run.
        "--remote_cache=".into(),
        "--noremote_upload_local_results".into(),
        // That cache knows nothing about the files that an action has not declared.
        "--disk_cache=".into(),
        // Bazel 7 would keep the outputs of a build without mesh, of which nobody knows what they were made from.
        "--remote_default_exec_properties=mesh=1".into(),
        // Bazel 7 would fail if the store has had to remove an output since an earlier build.
        "--experimental_remote_cache_eviction_retries=5".into(),
    ];
    // A quarter more covers the time in which Bazel uploads and downloads.
    options.extend(
        (elsewhere > 0).then(|| format!("--jobs={}", (here + elsewhere) * 5 / 4 + 1).into()),
    );
    options
}

/// Starts `bazel`, or else `bazelisk`.
fn start<T>(
    words: &[OsString],
    mut begin: impl FnMut(&mut Command) -> io::Result<T>,
) -> Result<T, CliError> {
    let mut tried =
        ["bazel", "bazelisk"].into_iter().map(|program| begin(Command::new(program).args(words)));
    let found = tried.find(|it| !it.as_ref().is_err_and(|it| it.kind() == io::ErrorKind::NotFound));
    found
        .ok_or_else(|| CliError::new(exit::NO_COMMAND, "bazel: command not found"))?
        .map_err(CliError::io("bazel"))
}

/// Replaces this process by Bazel.
pub(crate) fn exec<T>(words: &[OsString]) -> Result<T, CliError> {
    start(words, |command| Err(command.exec()))
}

pub(crate) fn run(store: &Store, args: &BazelArgs) -> Result<u8, CliError> {
    let Some(at) = position_of_command(&args.words) else {
        return exec(&args.words);
    };
    // The path of a socket is short, which that of the home need not be.
    let directory = mesh_store::files::private_temporary("mesh-bazel-").tempdir_in("/tmp");
    let directory = directory.map_err(CliError::io("/tmp"))?;
    let socket = directory.path().join("socket");
    let server = Server::start(store, &args.actions, Some(&args.words))?;
    let (before, after) = args.words.split_at(at + 1);
    let words = [before, &options(&socket, server.slots), after].concat();
    let code = server.runtime.block_on(async {
        let listener = UnixListener::bind(&socket).map_err(CliError::io(&socket))?;
        let signals = Signals::listen()?;
        tokio::select! {
            Err(error) = server.executor.serve(listener) => Err(CliError::io(&socket)(error)),
            // After a signal, Bazel needs its server until it has cancelled its actions.
            status = run_to_end(start(&words, Command::spawn)?, signals) => Ok(code_of(status?)),
        }
    });
    server.finish(store, code.as_ref().map_or_else(CliError::code, |code| *code))?;
    code
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_commands_that_run_actions_get_a_server() {
        for (line, wanted) in [
            ("build //...", Some(0)),
            ("--batch --output_base build test //:t", Some(3)),
            ("run //:tool -- query", Some(0)),
            ("help build", None),
            ("--version", None),
        ] {
            let words = Vec::from_iter(line.split(' ').map(OsString::from));
            assert_eq!(position_of_command(&words), wanted, "{line}");
        }
    }
}
