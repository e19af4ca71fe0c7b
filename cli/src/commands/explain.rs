//! `mesh explain`: why a step ran, or would run.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsStr;
use std::fmt::Display;
use std::path::{Path, PathBuf};

use mesh_frontend::Call;
use mesh_protocol::codec::Message;
use mesh_protocol::limits;
use mesh_protocol::name::{ThunkName, ValueName};
use mesh_protocol::thunk::{InputMode, Source, Thunk};
use mesh_protocol::tree::{Tree, TreeEntry};
use mesh_store::Store;

use super::print_line;
use super::resolve::thunk;
use crate::args::ExplainArgs;
use crate::config::{BuildFlags, BuildSettings, Config};
use crate::error::CliError;
use crate::history::{History, Origin};
use crate::ui::summary::hint_for;
use crate::{exit, tool_call};

/// Maximum number of differences that are shown to people.
const SHOWN: usize = 20;

/// Maximum number of steps that are compared.
const COMPARED: usize = 100;

pub(crate) fn run(store: &Store, args: &ExplainArgs) -> Result<(), CliError> {
    match &args.file {
        Some(file) => explain_file(store, &absolute(file)?, args.json),
        None => explain_command(store, &args.command, args.json),
    }
}

fn explain_file(store: &Store, file: &Path, json: bool) -> Result<(), CliError> {
    let history = History::of(file)?.unwrap_or_default();
    let Some(origin) = history.outputs.get(file) else {
        return explain_local(&history, file, json);
    };
    let nearest = thunk(store, origin.thunk)
        .ok()
        .filter(|_| !origin.is_repeated)
        .and_then(|new| nearest(store, &history, file, (origin.thunk, &new)));
    if json {
        return print_line(serde_json::json!({
            "file": file, "thunk": origin.thunk, "reused": origin.reused,
            "previous": nearest.as_ref().map(|nearest| nearest.thunk),
            "path_bound": origin.path_bound, "at_s": origin.at_s,
            "differences": nearest.map(|nearest| nearest.differences),
        }));
    }
    let what = if origin.reused { "Its result was reused" } else { "The step ran" };
    match &nearest {
        Some(nearest) => nearest.print(what, file)?,
        None if origin.is_repeated => {
            print_line(format_args!(
                "{what} again with the same inputs: the memo had no result for them."
            ))?;
        }
        None if origin.reused => {
            print_line(format_args!("{what}: the memo had the result of the same step."))?;
        }
        None => {
            print_line(format_args!("{what}: no earlier build in this home has made the file."))?;
        }
    }
    print_path_dependence(origin.path_bound.as_deref())
}

fn print_path_dependence(reason: Option<&str>) -> Result<(), CliError> {
    let Some(reason) = reason else { return Ok(()) };
    let hint = hint_for(reason).map(|hint| format!(" ({hint})")).unwrap_or_default();
    print_line(format_args!(
        "Its result depends on the path of the project, because of {reason}{hint}."
    ))
}

/// Predicts what a build would do with a call, and compares it with earlier steps.
fn explain_command(store: &Store, words: &[String], json: bool) -> Result<(), CliError> {
    let name = words.first().map_or("", String::as_str);
    let directory = std::env::current_dir().map_err(CliError::io("."))?;
    let (program, path) = tool_call::find_tool(OsStr::new(name));
    let Some(program) = program.and_then(|it| mesh_frontend::plain_path(&directory.join(it)))
    else {
        return Err(CliError::new(exit::NOT_FOUND, format_args!("{name}: not found in PATH")));
    };
    let variables = std::env::vars_os()
        .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)));
    let mut environment: BTreeMap<String, String> = variables.collect();
    environment.insert("PATH".to_owned(), path.to_string_lossy().into_owned());
    let settings = BuildSettings::of(&Config::of_home()?, BuildFlags::default());
    let root = settings.root.value.unwrap_or_else(|| mesh_supervisor::root_of(&directory));
    let arguments = words.to_vec();
    let call = Call { program, arguments, working_directory: directory, environment, input: None };
    let step = match mesh_supervisor::predict(store, &root, settings.map_paths.value, &call)? {
        Ok(step) => step,
        Err(mesh_supervisor::Unmodelled { reason, is_watched }) => {
            let is_named = |name: &String| {
                call.program.ends_with(name) || is_watched && name == mesh_supervisor::KNOWN_TOOLS
            };
            let (outcome, words) = match settings.watch.value.iter().any(is_named) {
                true => ("watched", "be watched"),
                false => ("local", "run without mesh"),
            };
            return match json {
                true => print_line(serde_json::json!({"outcome": outcome, "reason": reason})),
                false => print_line(format_args!("The call would {words}: {reason}.")),
            };
        }
    };
    let made = step.planned.outputs.first().map(|output| output.path.clone()).unwrap_or_default();
    let history = History::of(&made)?.unwrap_or_default();
    let has_run = history
        .outputs
        .get(&made)
        .is_some_and(|origin| origin.thunk == step.name || origin.previous == Some(step.name));
    let nearest = match step.is_known || has_run {
        true => None,
        false => nearest(store, &history, &made, (step.name, &step.planned.thunk)),
    };
    if json {
        return print_line(serde_json::json!({
            "outcome": if step.is_known { "reuse" } else { "run" },
            "thunk": step.name,
            "previous": nearest.as_ref().map(|nearest| nearest.thunk),
            "path_bound": step.path_bound,
            "differences": nearest.map(|nearest| nearest.differences),
        }));
    }
    match &nearest {
        _ if step.is_known => {
            print_line("The memo has the result, so the call would run nothing.")?
        }
        _ if has_run => print_line("The call would run: the memo no longer has its result.")?,
        Some(nearest) => nearest.print("The call would run", &made)?,
        None => print_line("The call would run: no earlier build in this home has made its file.")?,
    }
    print_path_dependence(step.path_bound.as_deref())
}

/// The earlier step that differs least from another one.
struct Nearest {
    /// File that it has made.
    file: PathBuf,
    thunk: ThunkName,
    differences: Vec<String>,
}

impl Nearest {
    fn print(&self, what: &str, file: &Path) -> Result<(), CliError> {
        match self.file == file {
            true => print_line(format_args!(
                "{what}. Differences from the previous step for this file:"
            ))?,
            false => print_line(format_args!(
                "{what}. Differences from the step for {}:",
                self.file.display()
            ))?,
        }
        for line in self.differences.iter().take(SHOWN) {
            print_line(format_args!("  {line}"))?;
        }
        match self.differences.len().saturating_sub(SHOWN) {
            0 => Ok(()),
            more => print_line(format_args!("  and {more} more (see --json)")),
        }
    }
}

/// Returns the earlier step for the same file, or else for another file with the same name, that differs least.
fn nearest(
    store: &Store,
    history: &History,
    file: &Path,
    (name, new): (ThunkName, &Thunk),
) -> Option<Nearest> {
    let steps = |file: &Path, origin: &Origin| {
        let file = file.to_owned();
        [Some(origin.thunk), origin.previous]
            .into_iter()
            .flatten()
            .filter(|thunk| *thunk != name)
            .map(|thunk| (file.clone(), thunk))
            .collect::<Vec<_>>()
    };
    let mut known: Vec<(PathBuf, ThunkName)> =
        history.outputs.get(file).into_iter().flat_map(|origin| steps(file, origin)).collect();
    if known.is_empty() {
        let others = history
            .outputs
            .iter()
            .filter(|(other, _)| other.as_path() != file && other.file_name() == file.file_name());
        known = others.flat_map(|(other, origin)| steps(other, origin)).take(COMPARED).collect();
    }
    let compared = known.into_iter().filter_map(|(file, name)| {
        let old = thunk(store, name).ok()?;
        Some(Nearest { file, thunk: name, differences: differences(store, &old, new) })
    });
    compared.min_by_key(|nearest| nearest.differences.len())
}

/// Explains a file that no thunk has made, if a local or watched call names it.
fn explain_local(history: &History, file: &Path, json: bool) -> Result<(), CliError> {
    let name = file.file_name().unwrap_or_default().to_string_lossy();
    let names_file = |word: &String| Path::new(word).file_name().is_some_and(|it| it == &*name);
    let local = history.local.iter().map(|call| (call, "local", "ran without mesh"));
    let mut calls =
        local.chain(history.watched.iter().map(|call| (call, "watched", "was watched")));
    let Some((call, key, words)) = calls.find(|(call, ..)| call.argv.iter().any(names_file)) else {
        let text = format!("no build in this home has made {}", file.display());
        return Err(CliError::new(exit::NOT_FOUND, text)
            .hint("name a file that a compiler, linker or archiver has written under mesh"));
    };
    if json {
        return print_line(serde_json::json!({"file": file, key: call}));
    }
    print_line(format_args!("The call {words}: {}.", call.reason))?;
    print_line(format_args!("  {}", call.argv.join(" ")))
}

/// Returns the path of a file, with a directory that exists and has no symbolic links.
pub(super) fn absolute(file: &Path) -> Result<PathBuf, CliError> {
    let directory = file.parent().filter(|parent| !parent.as_os_str().is_empty());
    let directory = directory.unwrap_or(Path::new("."));
    let real = directory.canonicalize().map_err(CliError::io(directory))?;
    Ok(real.join(file.file_name().unwrap_or_default()))
}

/// Returns one line for each difference between two thunks.
fn differences(store: &Store, old: &Thunk, new: &Thunk) -> Vec<String> {
    let mut lines = Vec::new();
    let (before, after) = (&old.spec().function, &new.spec().function);
    let words = |words: &[String]| words.iter().cloned().collect::<BTreeSet<_>>();
    let (had, has) = (words(&before.arguments), words(&after.arguments));
    lines.extend(has.difference(&had).map(|word| format!("new argument: {word}")));
    lines.extend(had.difference(&has).map(|word| format!("argument removed: {word}")));
    if lines.is_empty() && before.arguments != after.arguments {
        lines.push("the arguments have another order".to_owned());
    }
    compare(&mut lines, "variable", &before.environment, &after.environment);
    if before.working_directory != after.working_directory {
        lines.push(format!("another directory: {}", after.working_directory.as_str()));
    }
    compare(&mut lines, "", &files_of(store, old), &files_of(store, new));
    lines
}

fn compare<T: PartialEq>(
    lines: &mut Vec<String>,
    kind: &str,
    old: &BTreeMap<String, T>,
    new: &BTreeMap<String, T>,
) {
    let line =
        |name: &str, what: &dyn Display| format!("{kind} {name} {what}").trim_start().to_owned();
    for (name, value) in new {
        match old.get(name) {
            None => lines.push(line(name, &"is new")),
            Some(other) if other != value => lines.push(line(name, &"has changed")),
            Some(_) => {}
        }
    }
    let gone = old.keys().filter(|name| !new.contains_key(*name));
    lines.extend(gone.map(|name| line(name, &"is no longer used")));
}

/// Returns all files that a thunk may read, with a text that identifies their contents.
fn files_of(store: &Store, thunk: &Thunk) -> BTreeMap<String, String> {
    let mut files = BTreeMap::new();
    for (path, input) in &thunk.spec().inputs {
        match (&input.source, input.mode) {
            (Source::Value(tree), InputMode::Tree) => {
                add_tree(store, *tree, path.as_str().trim_end_matches('/'), &mut files);
            }
            (Source::Value(name), _) => drop(files.insert(path.to_string(), name.to_string())),
            (Source::Output(output), _) => {
                files.insert(path.to_string(), output.to_string());
            }
        }
    }
    for (path, target) in &thunk.spec().symlinks {
        files.insert(path.to_string(), target.clone());
    }
    files
}

fn add_tree(store: &Store, name: ValueName, path: &str, files: &mut BTreeMap<String, String>) {
    let bytes = store.read(name.digest(), limits::TREE_BYTES).unwrap_or_default();
    let Ok(tree) = Tree::decode(&bytes) else { return };
    for (entry, content) in tree.entries() {
        let path = format!("{path}/{entry}");
        match content {
            TreeEntry::File { name, .. } => drop(files.insert(path, name.to_string())),
            TreeEntry::Symlink(target) => drop(files.insert(path, target.clone())),
            TreeEntry::Directory(below) => add_tree(store, *below, &path, files),
        }
    }
}
