//! Standard libraries of interpreters, as a part of their closure.
//!
//! The interpreter itself prints the directories, so that it may be installed anywhere. Only its
//! own files belong to the closure. Separately installed packages are inputs of the command;
//! otherwise, the name of a thunk would depend on what else is installed.

use std::path::{Path, PathBuf};

use crate::context::Context;
use crate::context::directory::{self, DirectoryKind};
use crate::reason::{LocalReason, PlanResult};
use crate::toolchain::probe::QueryOutput;

/// Interpreter with a standard library.
struct Runtime {
    /// Name of its program, without a version.
    name: &'static str,
    /// Arguments that make it print the path of its own executable, then the directories of its
    /// standard library, one per line.
    query: &'static [&'static str],
}

/// Known interpreters. docs/reference/run.md has the same list.
const RUNTIMES: &[Runtime] = &[
    Runtime {
        name: "python",
        // Isolated and without `site`, so that PYTHONPATH and installed packages are ignored.
        query: &["-I", "-S", "-c", "import sys; print(sys.executable, *sys.path, sep='\\n')"],
    },
    Runtime {
        name: "perl",
        // Debian has a separate directory, `perl-base`, for the files that perl needs to start.
        query: &[
            "-MConfig",
            "-e",
            "print map {qq($_\\n)} $^X, @Config{qw(privlibexp archlibexp)}, grep m{/perl-base$}, @INC",
        ],
    },
];

impl Runtime {
    fn of(path: &str) -> Option<&'static Self> {
        let name = path.rsplit('/').next()?;
        let bare = name.trim_end_matches(|c: char| c.is_ascii_digit() || c == '.');
        RUNTIMES.iter().find(|runtime| runtime.name == bare)
    }

    /// Runs the interpreter and returns the lines that it prints.
    fn ask(&self, context: &Context<'_>, path: &str) -> PlanResult<Vec<String>> {
        let cwd = context.view.path_of(context.cwd);
        let program = Path::new(&*cwd).join(path);
        let output = context.prober().run_as_called(&program, self.query, Path::new(&*cwd))?;
        let QueryOutput { success: true, stdout, .. } = output else {
            let reason = format!("{path} does not print the directories of its standard library");
            return Err(LocalReason::Toolchain(reason).into());
        };
        Ok(stdout.lines().map(str::to_owned).collect())
    }
}

/// Returns the executable behind a script that stands in for an interpreter (pyenv, asdf). Returns
/// `None` for other programs, and if `path` is the interpreter itself.
pub(crate) fn real_interpreter(context: &Context<'_>, path: &str) -> PlanResult<Option<String>> {
    let Some(runtime) = Runtime::of(path) else { return Ok(None) };
    let resolved = context.resolve(path)?;
    if !crate::toolchain::closure::is_script(&resolved.real) {
        return Ok(None);
    }
    let executable = runtime.ask(context, path)?.into_iter().next();
    Ok(executable.filter(|found| found.starts_with('/') && found != path))
}

/// Adds the standard library of the interpreter at `path`. Does nothing for other programs.
pub(crate) fn add_inputs(context: &mut Context<'_>, path: &str) -> PlanResult<()> {
    let Some(runtime) = Runtime::of(path) else { return Ok(()) };
    if !context.runtimes.insert(PathBuf::from(path)) {
        return Ok(());
    }
    let lines = runtime.ask(context, path)?;
    for library in lines.iter().skip(1).filter(|line| line.starts_with('/')) {
        if Path::new(library).is_dir() {
            directory::add_inputs(context, library, DirectoryKind::Runtime)?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_interpreter_may_have_a_version_in_its_name() {
        for (path, name) in [
            ("python3", Some("python")),
            ("/usr/bin/python3.11", Some("python")),
            ("/opt/bin/perl5.36.0", Some("perl")),
            ("/usr/bin/python3-config", None),
            ("/bin/sh", None),
        ] {
            assert_eq!(Runtime::of(path).map(|runtime| runtime.name), name, "{path}");
        }
    }
}
