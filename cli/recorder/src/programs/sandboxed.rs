//! Decides before its run whether a command in a sandbox, which nobody watches, is repeatable.
//!
//! Only the programs among its inputs can run there. If all are repeatable tools, the result depends on randomness or on the
//! time only if the command line or a script asks them for that. Any word may be an argument of any of them.

use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};

use mesh_protocol::thunk::{InputMode, Source, Thunk};
use mesh_protocol::tree::TreeEntry;
use mesh_store::Store;

use super::{randomness, scripts, table};
use crate::model::nondeterminism::Nondeterminism;
use crate::model::uncacheable::Uncacheable;

/// Returns the reason why the result of a thunk, whose inputs are files of this machine, must not be reused. The user has
/// named `more` repeatable programs.
pub fn check_sandboxed(store: &Store, thunk: &Thunk, more: &[String]) -> Result<(), Uncacheable> {
    let (files, function) = (files_of(store, thunk)?, &thunk.spec().function);
    // The interpreter of a script is among them.
    let programs = files.iter().filter(|(file, is_executable)| *is_executable && is_program(file));
    let programs = Vec::from_iter(programs.map(|(file, _)| file.as_path()));
    let directory = Path::new(function.working_directory.as_str());
    let script = function.arguments.iter().skip(1).find(|it| !it.starts_with('-'));
    let script = script.and_then(|it| directory.join(it).canonicalize().ok());
    let unknown = table::unknown_among(programs.iter().copied(), more);
    if !unknown.is_empty() {
        let is_named = |file: &PathBuf| more.iter().any(|name| table::is_called(file, name));
        // The user may have named the script instead of its interpreter.
        return script.filter(is_named).map(drop).ok_or(Uncacheable::Undeclared(unknown));
    }
    let names = programs.iter().filter_map(|it| it.file_name()?.to_str()).map(table::tool_of);
    let names = Vec::from_iter(names);
    let mut text = Vec::from_iter(
        function.arguments.iter().skip(1).chain(function.environment.values()).cloned(),
    );
    if names.contains(&"dash") || names.contains(&"make") {
        let is_script = |(file, is_executable): &&(PathBuf, bool)| {
            *is_executable
                || script.as_ref() == Some(file)
                || file.extension().is_some_and(|it| it == "sh" || it == "mk")
                || file.to_string_lossy().to_lowercase().ends_with("makefile")
        };
        let texts = files.iter().filter(is_script).map(|(file, _)| scripts::text_of(file));
        // A shell without arguments runs its standard input.
        let input = match &thunk.spec().stdin {
            Some(Source::Value(name))
                if function.arguments[1..].iter().all(|it| it.starts_with('-')) =>
            {
                Some(store.read(name.digest(), u64::MAX).map_err(failed)?)
            }
            _ => None,
        };
        text.extend(texts.chain(input).map(|it| String::from_utf8_lossy(&it).into_owned()));
    }
    sign_in(&names, &text).map_or(Ok(()), Err)
}

/// Returns true if these words, which begin with the path of a program, show that its result is repeatable.
pub fn is_repeatable_call(words: &[String], more: &[String]) -> bool {
    let Some(Ok(file)) = words.first().map(std::fs::canonicalize) else { return false };
    let name = file.file_name().unwrap_or_default().to_string_lossy();
    let name = table::tool_of(&name);
    // Their scripts are not among the words.
    !["dash", "make"].contains(&name)
        && table::is_repeatable(&file, more)
        && sign_in(&[name], &words[1..]).is_none()
}

/// Returns the first sign that some texts ask one of these tools for randomness, the time or the state of the machine.
fn sign_in(tools: &[&str], texts: &[String]) -> Option<Uncacheable> {
    let parts = texts
        .iter()
        .flat_map(|it| it.split(|it: char| it.is_whitespace() || ";|&<>'\"`".contains(it)));
    let words = Vec::from_iter(parts.filter(|it| !it.is_empty()).map(str::as_bytes));
    let is_source = |word: &&&[u8]| {
        let has = |name: &str| memchr::memmem::find(word, name.as_bytes()).is_some();
        has("/dev/random") || has("/dev/urandom") || randomness::names_kernel_file(word)
    };
    if let Some(word) = words.iter().find(is_source) {
        return Some(
            Nondeterminism::RandomFile(String::from_utf8_lossy(word).as_ref().into()).into(),
        );
    }
    tools.iter().find_map(|tool| {
        let name = (*tool).to_owned();
        match *tool {
            "mktemp" => Some(Uncacheable::VolatileProgram(name.into())),
            _ if randomness::asks_for_noise(tool, &words) => {
                Some(Nondeterminism::Noise(name.into()).into())
            }
            _ => randomness::compares_with_clock(tool, &words)
                .then_some(Uncacheable::RelativeDate(name.into())),
        }
    })
}

/// Returns the input files of a thunk, each with its executable bit.
fn files_of(store: &Store, thunk: &Thunk) -> Result<Vec<(PathBuf, bool)>, Uncacheable> {
    let (mut files, mut trees) = (Vec::new(), Vec::new());
    for (path, input) in &thunk.spec().inputs {
        let path = PathBuf::from(path.as_str());
        match (&input.source, input.mode) {
            (Source::Value(tree), InputMode::Tree) => trees.push((path, *tree)),
            (_, mode) => files.push((path, mode == InputMode::Executable)),
        }
    }
    while let Some((path, tree)) = trees.pop() {
        for (name, entry) in store.trees().read_tree(tree).map_err(failed)?.entries() {
            match entry {
                TreeEntry::Directory(inner) => trees.push((path.join(name), *inner)),
                TreeEntry::File { executable, .. } => files.push((path.join(name), *executable)),
                TreeEntry::Symlink(_) => {}
            }
        }
    }
    Ok(files)
}

/// Returns true for an executable file of machine code that is no shared library.
fn is_program(file: &Path) -> bool {
    let name = file.file_name().unwrap_or_default().to_string_lossy();
    let mut magic = [0; 4];
    !name.ends_with(".so")
        && !name.contains(".so.")
        && File::open(file).and_then(|mut it| it.read_exact(&mut magic)).is_ok()
        && magic == *b"\x7fELF"
}

fn failed(error: impl ToString) -> Uncacheable {
    Uncacheable::Failed(error.to_string().into())
}
