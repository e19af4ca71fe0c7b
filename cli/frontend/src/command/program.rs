//! Start of a command: the program file, the interpreters of scripts, and everything that they
//! load.
//!
//! The planner resolves scripts like execve(2) does. The thunk's executable is the interpreter, and
//! its arguments are those that the kernel would pass, so that `$0` is the same as without mesh.

use std::fs::File;
use std::io::Read as _;
use std::path::{Path, PathBuf};

use super::{CommandError, runtime};
use crate::context::Context;
use crate::reason::{FrontendError, LocalReason, PlanResult};
use crate::tool::{is_executable, places_in};
use crate::view::{ResolvedPath, join};

/// Maximum number of scripts that interpret each other: Linux allows five (`fs/exec.c`).
const INTERPRETERS_MAX: usize = 5;

/// Number of bytes in which Linux looks for the first line of a script (`BINPRM_BUF_SIZE`).
const HEAD_BYTES: u64 = 256;

/// Format of a file, as recognised by execve(2).
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum ExecFormat {
    Binary,
    /// `#!interpreter argument`
    Script {
        interpreter: String,
        argument: Option<String>,
    },
    /// Text without `#!`. Shells and execvp(3) run it with `/bin/sh`.
    Text,
    Other,
}

impl ExecFormat {
    pub(crate) fn of(path: &str) -> std::io::Result<Self> {
        let mut head = Vec::new();
        File::open(path)?.take(HEAD_BYTES).read_to_end(&mut head)?;
        Ok(Self::parse(&head))
    }

    fn parse(head: &[u8]) -> Self {
        if head.starts_with(b"\x7fELF") {
            return Self::Binary;
        }
        let Some(line) = head.strip_prefix(b"#!") else {
            return if head.contains(&0) { Self::Other } else { Self::Text };
        };
        let line = line.split(|byte| *byte == b'\n').next().unwrap_or_default();
        let Ok(line) = std::str::from_utf8(line) else { return Self::Other };
        let line = line.trim_matches([' ', '\t']);
        let (interpreter, argument) = line.split_once([' ', '\t']).unwrap_or((line, ""));
        if interpreter.is_empty() {
            return Self::Other;
        }
        let argument = argument.trim_matches([' ', '\t']);
        let argument = (!argument.is_empty()).then(|| argument.to_owned());
        Self::Script { interpreter: interpreter.to_owned(), argument }
    }
}

/// Executable and arguments of a thunk.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Launch {
    /// Path of an ELF file. The last component may be a link; all links on the way are in the view.
    pub(crate) executable: PathBuf,
    pub(crate) arguments: Vec<String>,
}

/// Returns the path that a shell would pass to execve(2) for `name`.
pub(crate) fn find(context: &Context<'_>, name: &str) -> Result<String, CommandError> {
    if name.contains('/') {
        let path = Path::new(&*context.view.path_of(context.cwd)).join(name);
        check(name, &path)?;
        return Ok(name.to_owned());
    }
    if let Some(found) = context.find_program(name) {
        let text = found.to_str().map(str::to_owned);
        return text.ok_or_else(|| LocalReason::Path(found).into());
    }
    for place in places_in(&context.path, name.as_ref()) {
        if let Err(error @ CommandError::NotExecutable { .. }) = check(name, &place) {
            return Err(error);
        }
    }
    Err(CommandError::NotFound { name: name.to_owned(), problem: "command not found" })
}

fn check(name: &str, path: &Path) -> Result<(), CommandError> {
    let not = |problem| Err(CommandError::NotExecutable { name: name.to_owned(), problem });
    match std::fs::metadata(path) {
        Err(error) if error.kind() == std::io::ErrorKind::PermissionDenied => {
            not("permission denied")
        }
        Err(_) => {
            let problem = "no such file or directory";
            Err(CommandError::NotFound { name: name.to_owned(), problem })
        }
        Ok(found) if found.is_dir() => not("is a directory"),
        Ok(found) if !is_executable(&found) => not("permission denied"),
        Ok(_) => Ok(()),
    }
}

/// Adds everything that is needed to start the program at `path`. The first argument is the
/// program's own name.
pub(crate) fn launch(
    context: &mut Context<'_>,
    path: &str,
    arguments: &[String],
) -> Result<Launch, CommandError> {
    let (mut path, mut arguments) = (path.to_owned(), arguments.to_vec());
    for _ in 0..=INTERPRETERS_MAX {
        let resolved = add_inputs(context, &path)?;
        let format = ExecFormat::of(&resolved.real).map_err(|error| failed(&path, &error))?;
        if format != ExecFormat::Binary
            && let Some(real) = runtime::real_interpreter(context, &path)?
        {
            arguments[0].clone_from(&real);
            path = real;
            continue;
        }
        let (interpreter, argument) = match format {
            ExecFormat::Binary => {
                load(context, &path, &resolved)?;
                let name = path.rsplit('/').next().unwrap_or_default();
                let executable = join(&context.view.path_of(resolved.includer), name);
                return Ok(Launch { executable: PathBuf::from(&*executable), arguments });
            }
            ExecFormat::Script { interpreter, argument } => (interpreter, argument),
            ExecFormat::Text => ("/bin/sh".to_owned(), None),
            ExecFormat::Other => {
                let problem = "exec format error";
                return Err(CommandError::NotExecutable { name: path, problem });
            }
        };
        check(&path, Path::new(&interpreter)).map_err(|_| CommandError::NotExecutable {
            name: format!("{path}: {interpreter}"),
            problem: "bad interpreter",
        })?;
        add_env_interpreter(context, &interpreter, argument.as_deref())?;
        let called = [Some(interpreter.clone()), argument, Some(path)].into_iter().flatten();
        arguments.splice(..1, called);
        path = interpreter;
    }
    Err(CommandError::NotExecutable { name: path, problem: "too many levels of interpreters" })
}

/// Adds the dependencies of a file that the command may start or load: its libraries or, for a
/// script that is executable, its interpreter with its dependencies. The caller adds the file
/// itself.
pub(crate) fn add_dependencies(
    context: &mut Context<'_>,
    path: &str,
    executable: bool,
) -> PlanResult<()> {
    let resolved = context.resolve(path)?;
    if executable || crate::toolchain::closure::is_loadable(&resolved.real) {
        add_dependencies_at(context, path, 0)?;
    }
    Ok(())
}

fn add_dependencies_at(context: &mut Context<'_>, path: &str, depth: usize) -> PlanResult<()> {
    let Some(resolved) = context.view.resolve(context.cwd, path) else { return Ok(()) };
    if resolved.is_directory || depth > INTERPRETERS_MAX {
        return Ok(());
    }
    match ExecFormat::of(&resolved.real).map_err(|error| failed(path, &error))? {
        ExecFormat::Binary => load(context, path, &resolved),
        ExecFormat::Script { interpreter, argument } => {
            add_env_interpreter(context, &interpreter, argument.as_deref())?;
            add_interpreter(context, &interpreter, depth + 1)
        }
        ExecFormat::Text | ExecFormat::Other => Ok(()),
    }
}

fn add_interpreter(context: &mut Context<'_>, path: &str, depth: usize) -> PlanResult<()> {
    let path = runtime::real_interpreter(context, path)?.unwrap_or_else(|| path.to_owned());
    if context.view.resolve(context.cwd, &path).is_none() {
        return Ok(());
    }
    add_inputs(context, &path)?;
    add_dependencies_at(context, &path, depth)
}

/// Adds the interpreter that `env` will find, for scripts that begin with `#!/usr/bin/env python3`.
fn add_env_interpreter(
    context: &mut Context<'_>,
    interpreter: &str,
    argument: Option<&str>,
) -> PlanResult<()> {
    if !interpreter.ends_with("/env") {
        return Ok(());
    }
    let Some(name) = argument.and_then(env_command) else { return Ok(()) };
    let Some(found) = context.find_program(name) else { return Ok(()) };
    let found = found.to_str().ok_or_else(|| LocalReason::Path(found.clone()))?.to_owned();
    let real = runtime::real_interpreter(context, &found)?.unwrap_or(found);
    if let Some(directory) = Path::new(&real).parent() {
        context.add_to_path(directory);
    }
    add_interpreter(context, &real, 1)
}

/// Returns the command in the arguments of `env`, such as `python3`, `-S python3 -u` or
/// `-S A=b python3`.
fn env_command(argument: &str) -> Option<&str> {
    let mut words = argument.split([' ', '\t']);
    words.find(|word| !word.is_empty() && !word.starts_with('-') && !word.contains('='))
}

fn add_inputs(context: &mut Context<'_>, path: &str) -> PlanResult<ResolvedPath> {
    let (resolved, _) = context.input(path)?;
    Ok(resolved)
}

fn load(context: &mut Context<'_>, path: &str, resolved: &ResolvedPath) -> PlanResult<()> {
    context.loads.insert(PathBuf::from(&*resolved.real));
    runtime::add_inputs(context, path)
}

fn failed(path: &str, error: &std::io::Error) -> FrontendError {
    LocalReason::of_io(path, error).into()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn script(interpreter: &str, argument: Option<&str>) -> ExecFormat {
        let argument = argument.map(str::to_owned);
        ExecFormat::Script { interpreter: interpreter.to_owned(), argument }
    }

    #[test]
    fn the_first_line_names_the_interpreter() {
        for (head, wanted) in [
            (&b"\x7fELF\x02"[..], ExecFormat::Binary),
            (b"#!/bin/sh\nexit", script("/bin/sh", None)),
            (b"#! /bin/sh -e -u \n", script("/bin/sh", Some("-e -u"))),
            (b"#!\t/usr/bin/env\t-S  python3 -u", script("/usr/bin/env", Some("-S  python3 -u"))),
            (b"#!\n", ExecFormat::Other),
            (b"#!\xff\n", ExecFormat::Other),
            (b"echo hello\n", ExecFormat::Text),
            (b"", ExecFormat::Text),
            (b"MZ\0\0", ExecFormat::Other),
        ] {
            assert_eq!(ExecFormat::parse(head), wanted, "{head:?}");
        }
    }

    #[test]
    fn the_command_of_env_follows_options_and_variables() {
        assert_eq!(env_command("python3"), Some("python3"));
        assert_eq!(env_command("-S  python3 -u"), Some("python3"));
        assert_eq!(env_command("-S A=b perl"), Some("perl"));
        assert_eq!(env_command("-"), None);
    }
}
