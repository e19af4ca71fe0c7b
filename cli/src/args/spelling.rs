//! Short forms of `mesh build`, and the right spelling of command lines that are nearly right.

use std::ffi::{OsStr, OsString};
use std::path::Path;

use clap::{Arg, Args as _, CommandFactory, Parser};
use mesh_frontend::is_executable;

use super::{Args, BuildArgs};

/// Build tools whose names are commands of mesh, like `make`.
pub(super) const BUILD_TOOLS: [&str; 4] = ["ninja", "cmake", "meson", "cargo"];

/// Long options of `mesh build` that make or another build tool has too.
const SHARED_OPTIONS: [&str; 4] = ["directory", "keep-going", "quiet", "trace"];

/// Splits a command line before the name of its command.
fn split(words: &[OsString]) -> (&[OsString], &[OsString]) {
    let length = match words.get(1).map(|word| word.as_encoded_bytes()) {
        Some(b"-C") => 3,
        Some([b'-', b'C', ..]) => 2,
        _ => 1,
    };
    words.split_at(length.min(words.len()))
}

fn is_build_tool(word: &OsStr) -> bool {
    word == "make" || BUILD_TOOLS.iter().any(|tool| word == *tool)
}

fn build_line(start: &[OsString], options: &[OsString], command: &[OsString]) -> Vec<OsString> {
    [start, &["build".into()], options, &["--".into()], command].concat()
}

/// Turns `mesh ninja …` into `mesh build -- ninja …`.
pub(crate) fn expanded(words: &[OsString]) -> Vec<OsString> {
    match split(words) {
        (start, command @ [tool, ..]) if BUILD_TOOLS.iter().any(|it| tool == it) => {
            build_line(start, &[], command)
        }
        _ => words.to_vec(),
    }
}

/// Returns a hint for a command line that mesh has refused, if it has a program in a wrong place.
pub(crate) fn for_refused(words: &[OsString]) -> Option<String> {
    let (start, rest) = split(words);
    let is_own = |word: &OsStr| word != "make" && Args::command().find_subcommand(word).is_some();
    let rest = rest.strip_prefix(&["build".into()]).unwrap_or(rest);
    let mut length = 0;
    while let Some(count) = option_at(&rest[length..]) {
        length += count;
    }
    let (options, mut command) = rest.split_at(length);
    for word in ["build", "--"] {
        command = command.strip_prefix(&[word.into()]).unwrap_or(command);
    }
    command.first().filter(|it| !is_own(it) && (is_build_tool(it) || is_program(it)))?;
    let line = text_of(&build_line(start, options, command))?;
    Some(format!("to run it as a build, write `{line}`"))
}

/// Returns a hint for a build tool that has failed, if it got options of mesh.
pub(crate) fn for_failed(words: &[OsString]) -> Option<String> {
    let (start, mut rest) = split(words);
    let tool = rest.first().filter(|tool| is_build_tool(tool))?;
    let is_shared = |name| SHARED_OPTIONS.contains(&name) || tool == "cargo" && name == "root";
    let (mut options, mut command) = (Vec::new(), Vec::new());
    while let Some(word) = rest.first().filter(|word| *word != "--") {
        let name = word.to_str().and_then(|word| word.strip_prefix("--")?.split('=').next());
        let option = name.filter(|name| !is_shared(*name)).and_then(|_| option_at(rest));
        let (list, count) = option.map_or((&mut command, 1), |count| (&mut options, count));
        list.extend_from_slice(&rest[..count]);
        rest = &rest[count..];
    }
    command.extend_from_slice(rest);
    let option = options.first()?.display();
    let line = text_of(&build_line(start, &options, &command))?;
    Some(format!("{} got {option}, which is an option of mesh; write `{line}`", tool.display()))
}

/// Returns the number of words of the option of `mesh build` with which these begin.
fn option_at(words: &[OsString]) -> Option<usize> {
    let word = words.first()?.to_str()?;
    let name = word.split('=').next()?;
    let is_named = |it: &&Arg| {
        it.get_long().is_some_and(|long| name == format!("--{long}"))
            || it.get_short().is_some_and(|short| name == format!("-{short}"))
    };
    let build = BuildArgs::augment_args(clap::Command::new("build"));
    let option = build.get_arguments().find(is_named)?;
    let value_follows =
        name == word && option.get_action().takes_values() && !option.is_require_equals_set();
    Some(words.len().min(1 + usize::from(value_follows)))
}

fn is_program(word: &OsStr) -> bool {
    let is_there = |path: &Path| path.metadata().is_ok_and(|found| is_executable(&found));
    if word.as_encoded_bytes().contains(&b'/') {
        return is_there(word.as_ref());
    }
    let path = std::env::var_os("PATH").unwrap_or_default();
    std::env::split_paths(&path).any(|directory| is_there(&directory.join(word)))
}

/// Returns a command line as text for a shell, if mesh would accept it.
fn text_of(words: &[OsString]) -> Option<String> {
    Args::try_parse_from(words).ok()?;
    let is_plain = |it: char| it.is_alphanumeric() || "-_=+.,/:@%".contains(it);
    let quoted = words.iter().skip(1).map(|word| match word.to_string_lossy() {
        word if !word.is_empty() && word.chars().all(is_plain) => word.into_owned(),
        word => format!("'{}'", word.replace('\'', r"'\''")),
    });
    Some(format!("mesh {}", Vec::from_iter(quoted).join(" ")))
}
