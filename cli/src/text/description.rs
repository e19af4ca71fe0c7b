//! Short texts for thunks and commands.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use mesh_frontend::Frontends;
use mesh_protocol::name::ThunkName;
use mesh_protocol::thunk::Thunk;
use mesh_recorder::command_of;

use super::one_line;

/// Maximum length of a description, which is more than the width of a terminal.
const DESCRIPTION_CHARS: usize = 400;

/// Number of lines above which a word would hide the rest of its command.
const SCRIPT_LINES: usize = 20;

/// Returns the default description of a thunk: its command line, or `cc src/a.c` for a tool with a model, because
/// its options would hide the file.
pub(crate) fn describe(name: ThunkName, thunk: &Thunk) -> String {
    if let Some(short) = describe_tool(thunk) {
        return printable(&short);
    }
    let line = command_line(command_of(thunk).iter());
    if line.trim().is_empty() { format!("{name:?}") } else { line }
}

/// Returns the beginning of a command as one line. A long script among its words appears as `(script)`.
pub(crate) fn command_line(words: impl Iterator<Item = impl AsRef<str>>) -> String {
    let (mut line, mut words) = (String::new(), words.peekable());
    while let Some(word) = words.next().filter(|_| line.len() <= DESCRIPTION_CHARS) {
        let short = String::from_iter(word.as_ref().chars().take(DESCRIPTION_CHARS));
        // A single word may be a description, such as the label of an action.
        let is_alone = line.is_empty() && words.peek().is_none();
        line.extend((!line.is_empty()).then_some(' '));
        if word.as_ref().lines().nth(SCRIPT_LINES).is_some() {
            line += "(script)";
        } else if is_alone || !short.is_empty() && !short.contains(char::is_whitespace) {
            line += &short;
        } else {
            // An escaped quote inside a secret would hide that from the redaction.
            line.extend(["'", &short, "'"]);
        }
    }
    printable(&line)
}

/// Returns a tool with the one file that it reads, or else the first one that it writes.
fn describe_tool(thunk: &Thunk) -> Option<String> {
    let spec = thunk.spec();
    let tool = spec.function.arguments.first()?.rsplit('/').next()?;
    if !Frontends::is_modelled(tool) {
        return None;
    }
    let directory = Path::new(spec.function.working_directory.as_str());
    let inputs: BTreeSet<PathBuf> = spec.inputs.keys().map(|path| path.as_str().into()).collect();
    let words = spec.function.arguments.iter().skip(1).map(String::as_str);
    let mut read = words.filter(|word| {
        !word.starts_with('-') && inputs.contains(&directory.join(word.trim_start_matches("./")))
    });
    let subject = match (read.next(), read.next()) {
        (Some(only), None) => only.to_owned(),
        _ => {
            let written = Path::new(spec.outputs.values().next()?.path.as_str());
            written.trim_prefix(directory).to_string_lossy().into_owned()
        }
    };
    Some(format!("{tool} {subject}"))
}

/// Shortens text and replaces control characters, so that it fits on a line and cannot control the terminal.
pub(crate) fn printable(text: &str) -> String {
    one_line(&String::from_iter(text.chars().take(DESCRIPTION_CHARS)))
}

/// Leaves out the directories of the paths in a text, the longest first, until it has at most `room` bytes.
pub(crate) fn with_file_names(text: &str, room: usize) -> String {
    const OMITTED: &str = "...";
    let directory = |word: &str| {
        let start = word.len() - word.trim_start_matches(['(', '"', '\'']).len();
        start..word.trim_end_matches('/').rfind('/').unwrap_or(start)
    };
    let mut words = Vec::from_iter(text.split(' ').map(str::to_owned));
    let mut paths = Vec::from_iter(words.iter_mut().filter(|it| !it.starts_with('-')));
    paths.sort_by_key(|it| Reverse(directory(it).len()));
    let mut length = text.len();
    for path in paths {
        let part = directory(path);
        if length > room && part.len() > OMITTED.len() {
            length -= part.len() - OMITTED.len();
            path.replace_range(part, OMITTED);
        }
    }
    words.join(" ")
}

/// Returns true for the name of a source or a header.
pub(crate) fn is_source(path: &Path) -> bool {
    const SUFFIXES: &str =
        "asm c c++ cc cpp cppm cu cxx f f03 f08 f90 f95 for h hh hpp hxx inc inl ixx m mm rs s";
    path.extension()
        .is_some_and(|found| SUFFIXES.split(' ').any(|it| found.eq_ignore_ascii_case(it)))
}
