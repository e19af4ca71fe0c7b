//! `mesh explain`: why the steps of a build ran, or why one would run.

pub(super) mod causes;
mod fingerprints;
mod last_build;
mod packages;
mod sources;
mod team;
mod watched;

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsStr;
use std::fmt::Display;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use mesh_frontend::own_paths::neutral_root;
use mesh_frontend::{Call, Inode};
use mesh_protocol::name::{OutputRef, ThunkName, ValueName};
use mesh_protocol::thunk::{InputMode, OutputObject, Source, Thunk};
use mesh_protocol::tree::TreeEntry;
use mesh_recorder::{Assessment, Maker, Recorder};
use mesh_store::Store;

use self::team::Colleague;
pub(crate) use self::team::Misses;
use super::resolve::thunk;
use crate::args::ExplainArgs;
use crate::config::{BuildFlags, BuildSettings};
use crate::error::CliError;
use crate::history::{self, History, Origin};
use crate::journal::summary::{LocalCall, WatchedCall};
use crate::output::{directory_of, print_line};
use crate::text::{escaped, is_source};
use crate::{environment, exit, home, programs};

/// Maximum number of differences that are shown to people.
const SHOWN: usize = 20;

/// Maximum number of steps that are compared.
const COMPARED: usize = 100;

const CHANGED: &str = "has changed";

pub(crate) fn run(store: &Store, args: &ExplainArgs) -> Result<(), CliError> {
    match &args.file {
        Some(word) if last_build::is_target(word) => {
            last_build::explain_target(&word.to_string_lossy(), args.json)
        }
        Some(file) => explain_file(store, &absolute(file)?, args.json),
        None if args.command.is_empty() => last_build::explain(args.json),
        None => explain_command(store, &args.command, args.json),
    }
}

fn explain_file(store: &Store, file: &Path, json: bool) -> Result<(), CliError> {
    let knows = |history: &History| {
        let mut words = history.local.iter().flat_map(|call| &call.argv);
        history.outputs.contains_key(file) || words.any(|word| Path::new(word) == file)
    };
    let history = match History::of(file)?.unwrap_or_default() {
        own if knows(&own) || own.local.iter().any(|call| may_make(call, file)) => own,
        own => History::recent()?.find(knows).unwrap_or(own),
    };
    let recorder = Recorder::new(store.clone(), &home::directory()?);
    let repeatable = super::pool::repeatable_tools()?;
    let made = recorder
        .maker_of(file)
        .map(|maker| (recorder.assessment(&maker, file, &repeatable), maker));
    // Builds do not know that `mesh run` has replaced one of their files since.
    let is_replaced = |origin: &Origin| {
        made.as_ref().is_some_and(|(assessment, _)| assessment.has_made_content)
            && file.metadata().is_ok_and(|found| found.mtime() > origin.at_s.cast_signed())
    };
    if let Some(origin) = history.outputs.get(file).filter(|origin| !is_replaced(origin)) {
        return explain_step(store, &history, (file, origin), json);
    }
    if made.is_none()
        && let Some((output, origin)) = other_name(&history, file)
    {
        if !json {
            print_line(format_args!("It is another name of {}.", output.display()))?;
        }
        return explain_step(store, &history, (output, origin), json);
    }
    if made.is_none()
        && is_source(file)
        && let Some((history, output)) = sources::output_of(store, &history, file)?
    {
        if !json {
            print_line(format_args!("It was compiled into {}.", output.display()))?;
        }
        return explain_step(store, &history, (&output, &history.outputs[&output]), json);
    }
    explain_local(&history, file, made.as_ref(), json)
}

/// Returns the output of which a file is a hard link, as the programs of Cargo are.
fn other_name<'h>(history: &'h History, file: &Path) -> Option<(&'h Path, &'h Origin)> {
    let inode = file.metadata().ok().filter(|it| it.nlink() > 1).map(|it| Inode::of(&it))?;
    let mut outputs = history.outputs.iter().map(|(path, origin)| (path.as_path(), origin));
    outputs.find(|(path, _)| Inode::at(path) == Some(inode))
}

/// Explains the last step that has written a file.
fn explain_step(
    store: &Store,
    history: &History,
    (file, origin): (&Path, &Origin),
    json: bool,
) -> Result<(), CliError> {
    let mut nearest = thunk(store, origin.thunk)
        .ok()
        .filter(|_| !origin.is_repeated)
        .and_then(|new| nearest(store, history, file, (origin.thunk, &new)));
    // For `ranlib`, only the library has changed. The step that has made it knows why.
    if let Some(Nearest { differences: lines, .. }) = &mut nearest
        && let Some(at) = lines.iter().position(|it| *it == format!("{} {CHANGED}", file.display()))
        && let Some(maker) = history.maker_of(file).filter(|it| it.thunk != origin.thunk)
        && let Some(Ok(old)) = maker.previous.map(|it| thunk(store, it))
        && let Ok(new) = thunk(store, maker.thunk)
        && let causes @ [_, ..] = &differences(store, &old, &new)[..]
    {
        lines.splice(at..=at, causes.iter().cloned());
    }
    let colleague = history::root_of(file)
        .filter(|_| !origin.reused)
        .and_then(|root| team::compare(store, root, &thunk(store, origin.thunk).ok()?));
    if json {
        return print_line(serde_json::json!({
            "file": file.to_string_lossy(), "thunk": origin.thunk, "reused": origin.reused,
            "member": colleague.as_ref().map(json_of),
            "previous": nearest.as_ref().map(|nearest| nearest.thunk),
            "path_bound": origin.path_bound, "at_s": origin.at_s,
            "differences": nearest.map(|nearest| nearest.differences),
        }));
    }
    let what = if origin.reused { "Its result came from the cache" } else { "The step ran" };
    let rest = match origin {
        Origin { is_repeated: true, .. } => {
            " again with the same inputs: --no-cache was given, or the cache had no result for them"
        }
        Origin { reused: true, .. } => ": the same step has run before",
        _ => ": no earlier build on this machine has made the file",
    };
    nearest.map_or_else(|| print_line(format_args!("{what}{rest}.")), |it| it.print(what, file))?;
    let result = store.find_recorded(origin.thunk)?.filter(|_| origin.reused);
    if let Some(builder) = result.map_or(Ok(None), |it| store.copies().builder_of(&it))? {
        print_line(format_args!("It has come from the member {}.", escaped(&builder.name)))?;
    }
    colleague.iter().try_for_each(print_colleague)?;
    print_path_dependence(origin.path_bound.as_deref())
}

fn json_of(colleague: &Colleague) -> serde_json::Value {
    serde_json::json!({ "name": colleague.member, "differences": colleague.lines(), "packages": colleague.packages() })
}

fn print_colleague(colleague: &Colleague) -> Result<(), CliError> {
    let (member, lines) = (&colleague.member, colleague.lines());
    if lines.is_empty() {
        return print_line(format_args!("The step of {member} has the same arguments and inputs."));
    }
    print_line(format_args!("Differences from the step of {member}:"))?;
    print_some(&lines)?;
    let packages = colleague.packages();
    packages.iter().try_for_each(|it| {
        print_line(format_args!("Compare this package with that of {member}: {it}"))
    })
}

fn print_some(differences: &[String]) -> Result<(), CliError> {
    for line in differences.iter().take(SHOWN) {
        print_line(format_args!("  {line}"))?;
    }
    match differences.len().saturating_sub(SHOWN) {
        0 => Ok(()),
        more => print_line(format_args!("  and {more} more (see --json)")),
    }
}

fn print_path_dependence(reason: Option<&str>) -> Result<(), CliError> {
    let Some(reason) = reason else { return Ok(()) };
    let hint = mesh_frontend::PathRemedy::of_stored_reason(reason)
        .map_or_default(|hint| format!(" ({hint})"));
    print_line(format_args!(
        "Its result depends on the path of the project, because of {reason}{hint}."
    ))
}

/// Predicts what a build would do with a call, and compares it with earlier steps.
fn explain_command(store: &Store, words: &[String], json: bool) -> Result<(), CliError> {
    let name = words.first().map_or("", String::as_str);
    let directory = std::env::current_dir().map_err(CliError::io("."))?;
    let (program, path) = programs::find_tool(OsStr::new(name));
    let Some(program) = program.and_then(|it| mesh_frontend::plain_path(&directory.join(it)))
    else {
        return Err(CliError::new(exit::NOT_FOUND, format_args!("{name}: not found in PATH")));
    };
    let mut environment = BTreeMap::from_iter(environment::texts());
    environment.insert("PATH".to_owned(), path.to_string_lossy().into_owned());
    let settings = BuildSettings::here(BuildFlags::default())?;
    let root = settings.root_for(&directory).unwrap_or_else(|| mesh_recorder::root_of(&directory));
    let arguments = words.to_vec();
    let call = Call { program, arguments, working_directory: directory, environment, input: None };
    let step = match mesh_supervisor::predict_with(store, &root, settings.map_paths.value, &call)? {
        Ok(step) => step,
        Err(mesh_supervisor::Unmodelled { reason, is_watched }) => {
            let is_named = |name: &String| {
                call.program.ends_with(name) || is_watched && name == mesh_supervisor::KNOWN_TOOLS
            };
            let (outcome, words) = match settings.watch.value.iter().any(is_named) {
                true => ("watched", "run while mesh records its files, unless it is cached"),
                false => ("local", "not be cacheable"),
            };
            return match json {
                true => print_line(serde_json::json!({"outcome": outcome, "reason": reason})),
                false => print_line(format_args!("The call would {words}: {reason}.")),
            };
        }
    };
    let made = step.planned.outputs.first().map_or_default(|output| output.path.clone());
    let history = History::of(&made)?.unwrap_or_default();
    let has_run = history
        .outputs
        .get(&made)
        .is_some_and(|origin| origin.thunk == step.name || origin.previous == Some(step.name));
    let nearest = match step.is_known || has_run {
        true => None,
        false => nearest(store, &history, &made, (step.name, &step.planned.thunk)),
    };
    settings.send.obey();
    let cleared = store
        .steps()
        .check_step(step.name, Some(&step.planned.thunk))
        .ok()
        .filter(|_| !settings.local.value);
    let may_leave = cleared.is_some();
    let asks = !step.is_known && may_leave && !store.is_forgotten(step.name)?;
    let colleague = asks.then(|| team::compare(store, &root, &step.planned.thunk)).flatten();
    let may_count = asks && !colleague.as_ref().is_some_and(Colleague::is_unlisted);
    let holder =
        cleared.filter(|_| may_count).and_then(|it| team::holder_of(it.with(step.shared_name)));
    let colleague = colleague.filter(|_| holder.is_none());
    if json {
        return print_line(serde_json::json!({
            "outcome": if step.is_known || holder.is_some() { "reuse" } else { "run" },
            "holder": holder,
            "member": colleague.as_ref().map(json_of),
            "thunk": step.name,
            "previous": nearest.as_ref().map(|nearest| nearest.thunk),
            "path_bound": step.path_bound,
            "differences": nearest.map(|nearest| nearest.differences),
        }));
    }
    if let Some(holder) = holder {
        return print_line(format_args!(
            "The member {holder} has the result, so the call would run nothing."
        ));
    }
    match &nearest {
        _ if step.is_known => {
            print_line("The cache has the result, so the call would run nothing.")?
        }
        _ if has_run => print_line("The call would run: the cache no longer has its result.")?,
        Some(nearest) => nearest.print("The call would run", &made)?,
        None => {
            print_line("The call would run: no earlier build on this machine has made its file.")?
        }
    }
    colleague.iter().try_for_each(print_colleague)?;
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
        if self.differences.is_empty() {
            return print_line(format_args!(
                "{what}. Its arguments and the bytes of its inputs are those of the previous step."
            ));
        }
        let step = match self.file == file {
            true => "the previous step for this file".to_owned(),
            false => format!("the step for {}", self.file.display()),
        };
        print_line(format_args!("{what}. Differences from {step}:"))?;
        print_some(&self.differences)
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
    let last = history.outputs.get(file);
    // A step that has not run yet may be the like of any that writes the file.
    let maker = history.maker_of(file).filter(|_| last.is_some_and(|it| it.thunk != name));
    let mut known: Vec<(PathBuf, ThunkName)> =
        last.into_iter().chain(maker).flat_map(|origin| steps(file, origin)).collect();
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

/// Explains a file that no thunk has made, if a watched call has written it, or a local or watched call names it.
fn explain_local(
    history: &History,
    file: &Path,
    made: Option<&(Assessment, Maker)>,
    json: bool,
) -> Result<(), CliError> {
    let describe = |call: &LocalCall, words: &str| {
        print_line(format_args!("The step {words}: {}.", call.reason))?;
        print_line(format_args!("  {}", call.argv.join(" ")))
    };
    let describe_watched = |it: &WatchedCall| {
        describe(
            &it.call,
            if it.reused {
                "came from the cache; mesh records its files"
            } else {
                "ran while mesh recorded its files for the cache"
            },
        )
    };
    let writer = history.watched.iter().find(|it| it.outputs.iter().any(|path| path == file));
    let local = history.local.iter().find(|call| may_make(call, file)).filter(|_| writer.is_none());
    let watched = || {
        history
            .watched
            .iter()
            .find(|it| (it.outputs.is_empty() || is_source(file)) && may_make(&it.call, file))
    };
    if let Some((assessment, maker)) = made.filter(|(it, _)| it.has_made_content || local.is_none())
    {
        let writer = writer.filter(|it| {
            it.call.argv.iter().skip(1).map(OsStr::new).eq(maker.words.iter().skip(1))
        });
        if json {
            let mut all = serde_json::json!({"file": file.to_string_lossy(), "command": watched::json_of(maker, assessment)});
            writer.into_iter().for_each(|it| all["watched"] = serde_json::json!(it));
            return print_line(all);
        }
        writer.map_or_else(|| watched::print_command(maker), describe_watched)?;
        return watched::print_reasons(maker, assessment, file);
    }
    match (local, writer.or_else(watched)) {
        (Some(call), _) if json => {
            print_line(serde_json::json!({"file": file.to_string_lossy(), "local": call}))
        }
        (Some(call), _) => describe(call, "was not cacheable"),
        (_, Some(it)) if json => {
            print_line(serde_json::json!({"file": file.to_string_lossy(), "watched": it}))
        }
        (_, Some(it)) => describe_watched(it),
        (None, None) => {
            let text = format!("no build on this machine has made or compiled {}", file.display());
            Err(CliError::new(exit::NOT_FOUND, text)
                .hint("name a source or an output with its directory; `mesh explain` alone explains the last build"))
        }
    }
}

/// Returns true if a call names a file, or a source after which a compiler without `-o` would name it.
fn may_make(call: &LocalCall, file: &Path) -> bool {
    let has = |option: &str| call.argv.iter().any(|word| word.starts_with(option));
    let is_derived = !has("-o")
        && [("-c", "o"), ("-S", "s")]
            .iter()
            .any(|(option, suffix)| has(option) && file.extension() == Some(suffix.as_ref()));
    call.argv.iter().skip(1).map(Path::new).any(|word| {
        word.file_name() == file.file_name() || is_derived && word.file_stem() == file.file_stem()
    })
}

/// Returns the path of a file, with a directory that exists and has no symbolic links.
pub(super) fn absolute(file: &Path) -> Result<PathBuf, CliError> {
    let directory = directory_of(file);
    let real = directory.canonicalize().map_err(CliError::io(directory))?;
    Ok(real.join(file.file_name().unwrap_or_default()))
}

/// Returns the arguments of a step: those of its call, and those that `map-paths` has appended.
fn arguments(thunk: &Thunk) -> (BTreeSet<&String>, BTreeSet<&String>) {
    const MAPS: [&str; 3] = ["-fdebug-prefix-map=", "-fmacro-prefix-map=", "--remap-path-prefix="];
    let words = &thunk.spec().function.arguments;
    let is_mapped = words.iter().any(|word| word.ends_with(neutral_root()));
    words.iter().partition(|word| !(is_mapped && MAPS.iter().any(|it| word.starts_with(it))))
}

/// Returns one line for each difference between two thunks.
pub(super) fn differences(store: &Store, old: &Thunk, new: &Thunk) -> Vec<String> {
    let mut lines = Vec::new();
    let (before, after) = (&old.spec().function, &new.spec().function);
    let [(had, had_maps), (has, has_maps)] = [old, new].map(arguments);
    if had_maps.is_empty() != has_maps.is_empty() {
        let when = if has_maps.is_empty() { "no longer" } else { "now" };
        lines.push(format!("map-paths {when} applies to it"));
    }
    lines.extend(has.difference(&had).map(|word| format!("new argument: {word}")));
    lines.extend(had.difference(&has).map(|word| format!("argument removed: {word}")));
    if lines.is_empty() && had_maps != has_maps {
        lines.push("the arguments map other paths".to_owned());
    }
    if lines.is_empty() && before.arguments != after.arguments {
        lines.push("the arguments have another order".to_owned());
    }
    compare(&mut lines, "variable", &before.environment, &after.environment, |_, _| CHANGED);
    if before.working_directory != after.working_directory {
        lines.push(format!("another directory: {}", after.working_directory.as_str()));
    }
    let (old, new) = (Inputs::of(store, old), Inputs::of(store, new));
    let lost = BTreeSet::from_iter(old.lost.iter().chain(&new.lost));
    let is_known = |path: &String| !lost.iter().any(|it| Path::new(path).starts_with(it));
    let known = |inputs: &Inputs| {
        let files = inputs.files.iter().filter(|(path, _)| is_known(path));
        BTreeMap::from_iter(files.map(|(path, content)| (path.clone(), content.clone())))
    };
    compare(&mut lines, "", &known(&old), &known(&new), |old, new| match (old, new) {
        (Content::Known(_), Content::Known(_)) => CHANGED,
        _ => "comes from another step, and the memo no longer has its bytes",
    });
    lines.extend(lost.iter().map(|it| format!("the store no longer lists the inputs below {it}")));
    lines
}

fn compare<T: PartialEq>(
    lines: &mut Vec<String>,
    kind: &str,
    old: &BTreeMap<String, T>,
    new: &BTreeMap<String, T>,
    describe: impl Fn(&T, &T) -> &'static str,
) {
    let line =
        |name: &str, what: &dyn Display| format!("{kind} {name} {what}").trim_start().to_owned();
    for (name, value) in new {
        match old.get(name) {
            None => lines.push(line(name, &"is new")),
            Some(other) if other != value => lines.push(line(name, &describe(other, value))),
            Some(_) => {}
        }
    }
    let gone = old.keys().filter(|name| !new.contains_key(*name));
    lines.extend(gone.map(|name| line(name, &"is no longer used")));
}

/// Content of an input.
#[derive(Clone, PartialEq, Eq)]
enum Content {
    /// Name of its bytes, or the target of a link.
    Known(String),
    /// Output of a step without a result in the memo.
    Unknown(OutputRef),
}

/// All files that a thunk may read.
#[derive(Default)]
struct Inputs {
    files: BTreeMap<String, Content>,
    /// Directories whose trees the store no longer has.
    lost: Vec<String>,
}

impl Inputs {
    fn of(store: &Store, thunk: &Thunk) -> Self {
        let mut inputs = Self::default();
        for (path, input) in &thunk.spec().inputs {
            let content = match (&input.source, input.mode) {
                (Source::Value(tree), InputMode::Tree) => {
                    inputs.add_tree(store, *tree, path.as_str().trim_end_matches('/'));
                    continue;
                }
                (Source::Value(name), _) => Content::Known(name.to_string()),
                // The input was a placeholder. Different steps may have made the same bytes.
                (Source::Output(output), _) => {
                    let result = store.find_reduction(output.thunk).ok().flatten();
                    match result.as_ref().and_then(|it| it.outputs.get(&output.tag)) {
                        Some(OutputObject::File { name, .. }) => Content::Known(name.to_string()),
                        _ => Content::Unknown(output.clone()),
                    }
                }
            };
            inputs.files.insert(path.to_string(), content);
        }
        for (path, target) in &thunk.spec().symlinks {
            inputs.files.insert(path.to_string(), Content::Known(target.clone()));
        }
        inputs
    }

    fn add_tree(&mut self, store: &Store, name: ValueName, path: &str) {
        let Ok(tree) = store.trees().read_tree(name) else {
            return self.lost.push(format!("{path}/"));
        };
        for (entry, content) in tree.entries() {
            let path = format!("{path}/{entry}");
            let content = match content {
                TreeEntry::File { name, .. } => name.to_string(),
                TreeEntry::Symlink(target) => target.clone(),
                TreeEntry::Directory(below) => {
                    self.add_tree(store, *below, &path);
                    continue;
                }
            };
            self.files.insert(path, Content::Known(content));
        }
    }
}
