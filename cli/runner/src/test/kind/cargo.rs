//! The suites of a Cargo package.
//!
//! mesh calls `cargo test` as the user would, so that Cargo selects and builds the same targets. The programs that
//! Cargo then starts are stand-ins, which print a record: the program, its directory, its arguments (each after `=`)
//! and its variables, each with a zero byte, and another zero byte at the end.

use std::ffi::{OsStr, OsString};
use std::fs::{self, Permissions};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use mesh_recorder::{BuildError, ErrorKind};

use super::Suite;
use super::doctests::Doctests;
use super::libtest::{FAILED, Libtest};
use crate::test::{TestError, TestOptions};

/// Setting for the stand-in of the test programs (The Cargo Book, "Configuration").
const PRINT_ONLY: &str = r#"target.'cfg(all())'.runner = ['sh', '-c', 'printf "%s\0" "$0" "$PWD"; env -0; printf "\0"']"#;

/// Stand-in of rustdoc. Build scripts that call rustdoc get the real one.
const RUSTDOC: &str = r#"#!/bin/sh
for word; do
  if [ "$word" = --test ] && [ -z "${NUM_JOBS:+${OPT_LEVEL:-}}" ]; then
    printf '%s\0' "$MESH_RUSTDOC" "$PWD"; printf '=%s\0' "$@"; env -0; printf '\0'
    exit
  fi
done
exec "$MESH_RUSTDOC" "$@"
"#;

/// Variable that names the real rustdoc.
const REAL_RUSTDOC: &str = "MESH_RUSTDOC";

/// Builds the tests of a package, and returns a suite for each program and for the documentation of each library.
pub(super) fn suites(
    directory: &Path,
    home: &Path,
    options: &TestOptions,
    builder: &[OsString],
) -> Result<Vec<Suite>, TestError> {
    let home = std::path::absolute(home).map_err(BuildError::io(home))?;
    // Often, nothing in /tmp may be executed.
    let place = tempfile::tempdir_in(&home).map_err(BuildError::io(&home))?;
    let stand_in = place.path().join("rustdoc");
    fs::write(&stand_in, RUSTDOC)
        .and_then(|()| fs::set_permissions(&stand_in, Permissions::from_mode(0o700)))
        .map_err(BuildError::io(&stand_in))?;
    let real = ["RUSTDOC", "CARGO_BUILD_RUSTDOC"].into_iter().find_map(std::env::var_os);
    let real = real.unwrap_or_else(|| "rustdoc".into());
    let run = |before: &[OsString], stderr: Stdio| {
        let words = [before, &["cargo".into()]].concat();
        let mut command = Command::new(&words[0]);
        command.args(&words[1..]).args(["test", "--config", PRINT_ONLY]);
        command.args(options.quiet.then_some("--quiet")).args(&options.cargo);
        command.env("RUSTDOC", &stand_in).env(REAL_RUSTDOC, &real);
        command.current_dir(directory).stderr(stderr).output().map_err(BuildError::io("cargo"))
    };
    let mut built = run(builder, Stdio::inherit())?;
    if built.status.success() && !builder.is_empty() {
        // The records have the variables of the builder. This call finds nothing to build, and repeats the warnings.
        built = run(&[], Stdio::piped())?;
    }
    if !built.status.success() {
        let text = "Cargo cannot build the tests".to_owned();
        let output = String::from_utf8_lossy(&built.stderr).into_owned();
        return Err(TestError::Suite { code: FAILED, text, output });
    }
    let words: Vec<&[u8]> = built.stdout.split(|byte| *byte == 0).collect();
    let records = words.split(|word| word.is_empty()).filter(|words| !words.is_empty());
    let programs = records.clone().map(|words| Path::new(OsStr::from_bytes(words[0])));
    // The names and results of the tests come from these programs, also where mesh runs them without watching.
    programs.filter(|it| it.is_file()).for_each(mesh_store::privacy::absorb);
    let suites: Option<Vec<Suite>> =
        records.map(|words| suite_of(words, &options.arguments)).collect();
    suites.ok_or_else(|| {
        BuildError::new(ErrorKind::Usage, "Cargo has run the tests itself")
            .hint("remove the `runner` from its configuration, or name the test programs")
            .into()
    })
}

fn suite_of(words: &[&[u8]], arguments: &[OsString]) -> Option<Suite> {
    let text = |bytes| OsStr::from_bytes(bytes).to_owned();
    let [program, directory, rest @ ..] = words else { return None };
    let (program, directory) = (PathBuf::from(text(program)), PathBuf::from(text(directory)));
    let of_rustdoc = Vec::from_iter(rest.iter().map_while(|it| it.strip_prefix(b"=")).map(text));
    let variables = rest[of_rustdoc.len()..].iter().filter_map(|variable| {
        let at = variable.iter().position(|byte| *byte == b'=')?;
        Some((text(&variable[..at]), text(&variable[at + 1..])))
    });
    let mut suite = if of_rustdoc.is_empty() {
        // Text of a program that Cargo has run itself would precede the path. Cargo appends a hash.
        let name = program.file_name()?.to_str()?.rsplit_once('-').filter(|_| program.is_file())?.0;
        let name = PathBuf::from(name);
        Suite::new(&name, Libtest::new(program, arguments), &directory)
    } else {
        let name = of_rustdoc.iter().skip_while(|word| *word != "--crate-name").nth(1)?;
        let name = format!("{} (doc)", name.display());
        let is_plain = !program.as_os_str().as_bytes().contains(&b'\n');
        let runner = is_plain.then(|| Doctests::new(program, &of_rustdoc, arguments))?;
        Suite::new(name.as_ref(), runner, &directory)
    };
    let environment = &mut suite.listing.environment;
    *environment =
        variables.filter(|(name, _)| name != REAL_RUSTDOC && name != "RUSTDOC").collect();
    environment.extend(std::env::var_os("RUSTDOC").map(|own| ("RUSTDOC".into(), own)));
    Some(suite)
}
