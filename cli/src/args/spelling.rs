//! Short forms of `mesh build` and `mesh test`, and the right spelling of command lines that are nearly right.

use std::ffi::{OsStr, OsString};

use clap::{Arg, Args as _};

use super::{BuildArgs, TestArgs};
use crate::{exit, programs};

/// Build tools whose names are commands of mesh, like `make`.
const BUILD_TOOLS: [&str; 4] = ["ninja", "cmake", "meson", "cargo"];

/// Long options of `mesh build` that make or another build tool has too.
const SHARED_OPTIONS: [&str; 4] = ["directory", "keep-going", "quiet", "trace"];

/// Common options of Cargo, pytest and CTest that take no value, so that a path may follow.
const RUNNER_SWITCHES: &str = "--workspace --all --release --lib --bins --tests --doc --all-targets \
    --all-features --no-default-features --locked --offline --no-fail-fast -s --output-on-failure";

/// Splits a command line before the name of its command.
pub(crate) fn split(words: &[OsString]) -> (&[OsString], &[OsString]) {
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

/// Returns the commands for the help that never reach the parser.
pub(super) fn short_forms() -> impl Iterator<Item = clap::Command> {
    let of_builds = BUILD_TOOLS.map(|tool| {
        clap::Command::new(tool)
            .about(format!("Run {tool}, with cached and distributed compiles and links"))
            .after_help(format!(
                "This is short for `mesh build -- {tool} …`, so all options go to {tool}. For options of \
                 mesh, write `mesh build [OPTIONS] -- {tool} …`; `mesh help build` lists them."
            ))
    });
    let compiler = clap::Command::new("cc")
        .aliases(["c++", "gcc", "g++", "clang", "clang++", "rustc"])
        .about(
            "Run one compile through mesh, as with ccache; also c++, gcc, clang, rustc and others",
        )
        .after_help(
            "Examples:
  make CC='mesh cc' CXX='mesh c++'
  cmake -DCMAKE_C_COMPILER_LAUNCHER=mesh -DCMAKE_CXX_COMPILER_LAUNCHER=mesh .
  RUSTC_WRAPPER=mesh cargo build",
        );
    of_builds.into_iter().chain([compiler]).map(|command| {
        let arguments = Arg::new("ARGUMENTS").help("Arguments for the tool").num_args(0..);
        command.display_order(0).disable_help_flag(true).arg(arguments.allow_hyphen_values(true))
    })
}

/// Turns `mesh ninja …` into `mesh build -- ninja …`, and marks the options of `mesh test` that are for its runner.
pub(crate) fn expanded(words: &[OsString]) -> Vec<OsString> {
    match split(words) {
        (start, command @ [tool, ..]) if BUILD_TOOLS.iter().any(|it| tool == it) => {
            build_line(start, &[], command)
        }
        (start, [name, rest @ ..]) if name == "test" => {
            [start, &["test".into()], &marked_for_runner(rest)].concat()
        }
        _ => words.to_vec(),
    }
}

/// Marks each option that `mesh test` does not have, and the word after it, which may be its value.
fn marked_for_runner(mut rest: &[OsString]) -> Vec<OsString> {
    let mut test = TestArgs::augment_args(clap::Command::new("test"));
    test.build();
    let mut marked = Vec::new();
    while let Some(word) = rest.first().filter(|word| *word != "--") {
        let own = if is_option(word) { option_at(&test, rest) } else { Some(1) };
        let text = word.to_string_lossy();
        let is_whole = text.contains('=') || RUNNER_SWITCHES.split(' ').any(|it| it == text);
        let has_value = !is_whole && rest.get(1).is_some_and(|next| !is_option(next));
        let (taken, later) = rest.split_at(own.unwrap_or(1 + usize::from(has_value)));
        let mark = OsStr::new(if own.is_some() { "" } else { "--for-runner=" });
        marked.extend(taken.iter().map(|word| OsString::from_iter([mark, word])));
        rest = later;
    }
    [&marked, rest].concat()
}

fn is_option(word: &OsStr) -> bool {
    matches!(word.as_encoded_bytes(), [b'-', _, ..])
}

/// Returns a hint for a command line that only lacks `--` before a program, or has its options before its command.
pub(crate) fn for_misplaced(words: &[OsString]) -> Option<String> {
    let (start, rest) = split(words);
    let definition = super::definition();
    let line = if is_option(rest.first()?) {
        let at = rest.iter().position(|word| definition.find_subcommand(word).is_some())?;
        Some(&rest[at]).filter(|name| !is_build_tool(name))?;
        text_of(&[start, &rest[at..=at], &rest[..at], &rest[at + 1..]].concat())
    } else {
        let mut places =
            (1..rest.len()).filter(|at| is_build_tool(&rest[*at]) || programs::exists(&rest[*at]));
        places.find_map(|at| text_of(&[start, &rest[..at], &["--".into()], &rest[at..]].concat()))
    };
    Some(format!("write `{}`", line?))
}

/// Returns a hint for a command line that has a program in place of a command, or the program's options before it.
pub(crate) fn for_program(words: &[OsString]) -> Option<String> {
    let (start, rest) = split(words);
    let mut rest = rest.trim_prefix(&["build".into()]);
    let (mut options, mut of_tool) = (Vec::new(), Vec::new());
    let has_tool = rest.iter().take_while(|word| *word != "--").any(|word| is_build_tool(word));
    let precedes = |word: &OsStr| is_option(word) || word.as_encoded_bytes().contains(&b'=');
    while let Some(word) = rest.first().filter(|word| precedes(word) && *word != "--") {
        let has_number = rest.get(1).is_some_and(|it| it.to_string_lossy().parse::<u32>().is_ok());
        let (list, count) = match build_option_at(rest) {
            Some(count) => (&mut options, count),
            None if has_tool || word == "--jobs" || word.as_encoded_bytes().starts_with(b"-j") => {
                (&mut of_tool, 1 + usize::from(has_number))
            }
            None => return None,
        };
        list.extend_from_slice(&rest[..count]);
        rest = &rest[count..];
    }
    for word in ["build", "--"] {
        rest = rest.trim_prefix(&[word.into()]);
    }
    let (program, command) = (rest.first()?, [rest, &of_tool].concat());
    let build = text_of(&build_line(start, &options, &command))?;
    if is_build_tool(program) {
        return Some(format!("to run it as a build, write `{build}`"));
    }
    if program == "pytest" || program == "ctest" {
        return Some(format!(
            "write `{}`",
            text_of(&[start, &["test".into()], &options, &command].concat())?
        ));
    }
    Some(program)
        .filter(|it| programs::exists(it) && super::definition().find_subcommand(it).is_none())?;
    let run = text_of(&[start, &["run".into()], &options, &["--".into()], &command].concat());
    let run = run.map(|line| format!("; to cache the result of the whole command, `{line}`"));
    Some(format!("to run it as a build, write `{build}`{}", run.unwrap_or_default()))
}

/// Returns a hint for a build tool that has failed, if it got options of mesh.
pub(crate) fn for_failed(words: &[OsString]) -> Option<String> {
    let (start, mut rest) = split(words);
    let tool = rest.first().filter(|tool| is_build_tool(tool))?;
    let is_shared = |name| SHARED_OPTIONS.contains(&name) || tool == "cargo" && name == "root";
    let (mut options, mut command) = (Vec::new(), Vec::new());
    while let Some(word) = rest.first().filter(|word| *word != "--") {
        let name = word.to_str().and_then(|word| word.strip_prefix("--")?.split('=').next());
        let option = name.filter(|name| !is_shared(*name)).and_then(|_| build_option_at(rest));
        let (list, count) = option.map_or((&mut command, 1), |count| (&mut options, count));
        list.extend_from_slice(&rest[..count]);
        rest = &rest[count..];
    }
    command.extend_from_slice(rest);
    let option = options.first()?.display();
    let line = text_of(&build_line(start, &options, &command))?;
    Some(format!("{} got {option}, which is an option of mesh; write `{line}`", tool.display()))
}

/// Returns a hint for a command that mesh has taken for the name of an object, or a line of a shell for that of a program.
pub(crate) fn for_error(words: &[OsString], code: u8) -> Option<String> {
    match (code, split(words).1) {
        (exit::DATA, [name, program, ..]) if name == "submit" && programs::exists(program) => Some(
            "write `mesh submit -i IN -o OUT -- CMD`; for a build, `mesh infer -- make && mesh submit .`".to_owned(),
        ),
        (exit::NO_COMMAND, [.., mark, line]) if mark == "--" && line.as_encoded_bytes().contains(&b' ') => {
            let shell = ["sh".into(), "-c".into(), line.clone()];
            Some(format!("write `{}`", text_of(&[&words[..words.len() - 1], &shell].concat())?))
        }
        _ => None,
    }
}

fn build_option_at(words: &[OsString]) -> Option<usize> {
    option_at(&BuildArgs::augment_args(clap::Command::new("build")), words)
}

/// Returns the number of words of the option with which these begin, if the command has it.
fn option_at(command: &clap::Command, words: &[OsString]) -> Option<usize> {
    let word = words.first()?.to_string_lossy();
    let count = |option: &Arg, is_at_end: bool| {
        let has_value = option.get_action().takes_values() && !option.is_require_equals_set();
        words.len().min(1 + usize::from(is_at_end && has_value))
    };
    if let Some(long) = word.strip_prefix("--") {
        let name = long.split('=').next()?;
        let is_named = |it: &&Arg| {
            it.get_all_aliases().into_iter().flatten().chain(it.get_long()).any(|it| it == name)
        };
        return Some(count(command.get_arguments().find(is_named)?, name == long));
    }
    let mut letters = word.strip_prefix('-')?.chars();
    loop {
        let letter = letters.next()?;
        let is_named = |it: &&Arg| {
            it.get_all_short_aliases()
                .into_iter()
                .flatten()
                .chain(it.get_short())
                .any(|it| it == letter)
        };
        let option = command.get_arguments().find(is_named)?;
        if letters.as_str().is_empty() || option.get_action().takes_values() {
            return Some(count(option, letters.as_str().is_empty()));
        }
    }
}

/// Returns a command line as text for a shell, if mesh would accept it.
fn text_of(words: &[OsString]) -> Option<String> {
    super::parse(words).ok()?;
    let is_plain = |it: char| it.is_alphanumeric() || "-_=+.,/:@%".contains(it);
    let quoted = words.iter().skip(1).map(|word| match word.to_string_lossy() {
        word if !word.is_empty() && word.chars().all(is_plain) => word.into_owned(),
        word => format!("'{}'", word.replace('\'', r"'\''")),
    });
    Some(format!("mesh {}", Vec::from_iter(quoted).join(" ")))
}
