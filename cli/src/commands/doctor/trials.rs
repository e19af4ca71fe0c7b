//! Checks that run real commands of mesh, as a user would.
//!
//! They have the user's settings and a store of their own on the file system of the user's store. Nothing of
//! them stays, and no other member hears of them.

use std::ffi::OsStr;
use std::fs;
use std::path::PathBuf;
use std::process::{Command, Output, Stdio};

use mesh_node::doctor::{Check, Status};
use serde_json::Value;
use tempfile::TempDir;

use crate::config::CALL_VARIABLES;
use crate::error::CliError;
use crate::store::with_store;
use crate::{exit, home, programs};

/// Name of the check that shows whether an engine works.
pub(super) const THUNK: &str = "a thunk with limits";

const STORE_HINT: &str =
    "correct the settings, make room, or set MESH_HOME to a directory that you can write to";
const THUNK_HINT: &str = "the other checks show the cause; until then, this machine runs nothing for \
    others, and `mesh run -i`, `mesh force` and Python functions need another member";
const COMMAND_HINT: &str = "`mesh run`, `xargs` and `test` cache nothing; \
    see the check \"watching builds\", and set TMPDIR to a directory that you can write to";
const BUILD_HINT: &str = "builds would not be cached; let `cc` in PATH be GCC or clang itself, \
    and mend the other checks that are broken";

/// Details of a trial that has passed, or the reason for its failure.
type Outcome = Result<String, String>;

/// Runs all trials. A build is tried only with a compiler.
pub(super) fn run(has_cc: bool) -> Vec<Check> {
    let place = match write_to_store().and_then(|()| Place::create()) {
        Ok(place) => place,
        Err(error) => return vec![check("the store", Err(error.to_string()), STORE_HINT)],
    };
    let mut checks = vec![
        check("the store", Ok("takes new objects".to_owned()), STORE_HINT),
        check(THUNK, place.thunk(), THUNK_HINT),
        check("a remembered command", place.command(), COMMAND_HINT),
    ];
    if has_cc {
        let compiled = place.build("the compiler", &["-c", "main.c"], "main.o");
        let linked =
            compiled.and_then(|_| place.build("the linker", &["main.o", "-o", "main"], "main"));
        checks.push(check("a repeated build", linked, BUILD_HINT));
    }
    checks
}

fn check(name: &str, outcome: Outcome, hint: &'static str) -> Check {
    let name = name.to_owned();
    match outcome {
        Ok(detail) => Check { name, status: Status::Works, detail, hint: "" },
        Err(detail) => Check { name, status: Status::Broken, detail, hint },
    }
}

/// Writes a new object to the user's own store, and reads it back. The next collection removes it.
fn write_to_store() -> Result<(), CliError> {
    let content = format!("mesh doctor {:?}\n", std::time::SystemTime::now()).into_bytes();
    with_store(|store| {
        let digest = store.put_bytes(&content)?;
        store.flush()?;
        match store.read(digest, digest.length)? == content {
            true => Ok(()),
            false => Err(CliError::new(exit::IO, "an object has changed on the disk")),
        }
    })
}

/// A temporary home, and a project beside it.
struct Place {
    directory: TempDir,
    program: PathBuf,
}

impl Place {
    fn create() -> Result<Self, CliError> {
        let parent = home::directory()?;
        let parent = parent.canonicalize().map_err(CliError::io(&parent))?;
        let directory = tempfile::Builder::new().prefix("doctor-").tempdir_in(&parent);
        let directory = directory.map_err(CliError::io(&parent))?;
        let program = programs::own()?;
        let place = Self { directory, program };
        let settings = home::config_file()?;
        let fill = || {
            fs::create_dir(place.path("home"))?;
            fs::create_dir(place.path("project"))?;
            if settings.exists() {
                fs::copy(&settings, place.path("home/config.toml"))?;
            }
            fs::write(place.path("project/main.c"), "int main(void) { return 0; }\n")?;
            fs::write(place.path("project/a.c"), "int a;\n")
        };
        fill().map_err(CliError::io(place.directory.path()))?;
        Ok(place)
    }

    fn path(&self, inside: &str) -> PathBuf {
        self.directory.path().join(inside)
    }

    fn thunk(&self) -> Outcome {
        let limits = ["--memory", "256M", "--timeout", "300", "-i", "a.c"];
        let script = ["--", "/bin/sh", "-c", "read line < a.c; echo \"$line\""];
        let ran = self.mesh([&["run", "--local"], &limits[..], &script].concat())?;
        match ran.stdout == b"int a;\n" {
            true => Ok("runs".to_owned()),
            false => Err("its output is wrong".to_owned()),
        }
    }

    fn command(&self) -> Outcome {
        // Only a repeated result has the process id of the first run.
        let script = "read line < a.c; echo \"$line $$\"";
        let words = ["run", "--local", "--quiet=false", "--", "/bin/sh", "-c", script];
        let (first, second) = (self.mesh(words)?, self.mesh(words)?);
        match first.stdout == second.stdout {
            true => Ok("is reused".to_owned()),
            false => Err(last_message(&first)),
        }
    }

    fn build(&self, tool: &str, arguments: &[&str], output: &str) -> Outcome {
        let options = ["build", "--local", "--quiet=false", "--root", ".", "--report", "-"];
        let words = [&options[..], &["--", "cc"], arguments].concat();
        self.mesh(&words)?;
        fs::remove_file(self.path("project").join(output))
            .map_err(|error| format!("{output}: {error}"))?;
        let second = self.mesh(&words)?;
        let report: Value = serde_json::from_slice(&second.stdout).unwrap_or_default();
        match (report["reused"] == 1, report["watched_reused"] == 1) {
            (true, _) => Ok("is reused".to_owned()),
            (_, true) => Ok("is reused, on this machine only".to_owned()),
            _ => Err(report["local"][0]["reason"].as_str().map_or_else(
                || format!("mesh has not seen the call of {tool}"),
                |reason| format!("{tool} ran again: {reason}"),
            )),
        }
    }

    /// Runs a command of mesh that has to succeed.
    fn mesh(&self, words: impl IntoIterator<Item: AsRef<OsStr>>) -> Result<Output, String> {
        let mut command = Command::new(&self.program);
        command.args(words).current_dir(self.path("project")).env("MESH_HOME", self.path("home"));
        for name in CALL_VARIABLES {
            command.env_remove(name);
        }
        let output = command.stdin(Stdio::null()).output();
        let output = output.map_err(|error| format!("{}: {error}", self.program.display()))?;
        if output.status.success() { Ok(output) } else { Err(last_message(&output)) }
    }
}

/// Returns the last line of a command's standard error that is no hint, or else its status.
fn last_message(output: &Output) -> String {
    let text = String::from_utf8_lossy(&output.stderr);
    let last = text.lines().rfind(|line| !line.is_empty() && !line.starts_with("hint: "));
    let last =
        last.map(|line| line.trim_start_matches("mesh: ").trim_end_matches("; see `mesh doctor`"));
    last.map_or_else(|| output.status.to_string(), str::to_owned)
}
