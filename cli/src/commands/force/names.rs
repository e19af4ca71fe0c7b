//! `mesh force NAME|FILE…`: outputs of thunks, and placeholders.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use mesh_node::driver::OutputPolicy;
use mesh_protocol::name::{ObjectName, OutputRef, Tag, ThunkName, ValueName};
use mesh_protocol::thunk::OutputObject;
use mesh_store::{Store, StoreError};
use mesh_supervisor::placeholder;
use serde_json::{Map, Value, json};

use super::{ForceContext, ForceFailure};
use crate::commands::{explain, resolve};
use crate::error::CliError;
use crate::output::print_line;
use crate::{exit, history};

/// Meaning of one argument.
pub(crate) enum ForceTarget {
    Value(ValueName),
    Output(OutputRef),
    /// A placeholder, which the output replaces.
    Placeholder(PathBuf, OutputRef),
    /// An ordinary file, which is its own result.
    File(PathBuf),
}

impl ForceTarget {
    pub(crate) fn read(store: &Store, text: &str) -> Result<Self, CliError> {
        match text.parse::<ObjectName>() {
            Ok(ObjectName::Value(_)) => {
                let name = resolve::find_anywhere(store, text)?.name();
                match store.contains(name.digest()) {
                    true => Ok(Self::Value(name)),
                    false => Err(StoreError::Missing(name.digest()).into()),
                }
            }
            Ok(ObjectName::Thunk(thunk, tag)) => Ok(Self::Output(output(store, thunk, tag)?)),
            Err(error) => {
                let path = PathBuf::from(text);
                match placeholder::read(&path) {
                    Ok(Some(output)) => Ok(Self::Placeholder(path, output)),
                    Ok(None) => Ok(Self::File(path)),
                    Err(io) if io.kind() == ErrorKind::NotFound && !text.contains(['/', '.']) => {
                        Err(error.into())
                    }
                    Err(io) => Err(CliError::io(&path)(io)),
                }
            }
        }
    }

    /// Forces the argument and returns the name of its value.
    async fn force(&self, context: &ForceContext) -> Result<ValueName, ForceFailure> {
        match self {
            Self::Value(name) => Ok(*name),
            Self::Output(output) => Ok(value_of(&reduce(context, output).await?)?),
            Self::Placeholder(path, output) => {
                let object = reduce(context, output).await?;
                // The step may have taken long.
                if placeholder::read(path).map_err(CliError::io(path))?.as_ref() == Some(output) {
                    fill_placeholder(&context.store, path, output, &object)?;
                }
                Ok(object.object())
            }
            Self::File(path) => Ok(context.store.name_file(path).map_err(CliError::from)?.name),
        }
    }

    /// Returns the thunk that the argument refers to.
    fn thunk(&self) -> Option<ThunkName> {
        match self {
            Self::Output(output) | Self::Placeholder(_, output) => Some(output.thunk),
            Self::Value(_) | Self::File(_) => None,
        }
    }
}

/// Replaces the placeholder of an output with its value.
pub(crate) fn fill_placeholder(
    store: &Store,
    path: &Path,
    output: &OutputRef,
    object: &OutputObject,
) -> Result<(), CliError> {
    let file = explain::absolute(path)?;
    store.privacy().inquiry().mark(&file, &store.steps().owners_of_step(output.thunk, None));
    let around = mesh_recorder::root_of(file.parent().unwrap_or(&file));
    let root = history::root_of(&file).unwrap_or(&around);
    let (mut content, _) = placeholder::open_output(store, value_of(object)?, root.to_str())?;
    let executable = matches!(object, OutputObject::File { executable: true, .. });
    placeholder::fill_at(path, output.clone(), &mut content, executable).map_err(CliError::io(path))
}

/// Returns the output that an argument refers to. Fails before anything runs if the thunk does not declare
/// it.
fn output(store: &Store, name: ThunkName, tag: Option<Tag>) -> Result<OutputRef, CliError> {
    let loaded = resolve::thunk_anywhere(store, name);
    if let Ok(thunk) = &loaded {
        resolve::InputCheck::new(store.clone()).check(name, thunk)?;
    }
    let thunk = match loaded {
        Ok(thunk) => thunk,
        // The memo may have the result even if the thunk itself is missing.
        Err(error) => return tag.map(|tag| OutputRef { thunk: name, tag }).ok_or(error),
    };
    let outputs = &thunk.spec().outputs;
    let text = match tag.or_else(|| thunk.primary_output().cloned()) {
        Some(tag) if outputs.contains_key(&tag) => return Ok(OutputRef { thunk: name, tag }),
        Some(tag) => format!("{name} has no output #{tag}"),
        None => format!("{name} has several outputs"),
    };
    Err(CliError::new(exit::DATA, text).hint(resolve::tags_hint(name, outputs.keys())))
}

async fn reduce(context: &ForceContext, output: &OutputRef) -> Result<OutputObject, ForceFailure> {
    let answer = context.submit(output.clone()).await;
    answer.map_err(|error| context.failure(&error))
}

fn value_of(object: &OutputObject) -> Result<ValueName, CliError> {
    match object {
        OutputObject::File { name, .. } | OutputObject::Tree(name) => Ok(*name),
        OutputObject::Thunk(thunk) => {
            Err(CliError::new(exit::INTERNAL, format_args!("{thunk} is not a value")))
        }
    }
}

/// Forces all arguments in parallel, and prints the results in the order of the arguments.
pub(super) async fn run(
    context: &ForceContext,
    words: &[String],
    is_json: bool,
) -> Result<(), CliError> {
    if words.iter().any(|word| word == "-") {
        return Err(CliError::new(
            exit::USAGE,
            "- must be the only argument: it reads thunks as JSON lines",
        ));
    }
    let targets = words.iter().map(|text| ForceTarget::read(&context.store, text));
    let targets = targets.collect::<Result<Vec<_>, _>>()?;
    if targets.iter().any(|target| matches!(target, ForceTarget::Placeholder(..))) {
        context.session.driver().set_output_policy(OutputPolicy::Keep).await;
    }
    let placeholders = targets.iter().filter_map(|target| match target {
        ForceTarget::Placeholder(path, _) => path.canonicalize().ok(),
        _ => None,
    });
    for (thunk, relocation) in history::relocatable(&placeholders.collect::<Vec<_>>())? {
        context.session.driver().relocate(thunk, relocation).await;
    }
    let mut demands = Vec::new();
    for target in targets {
        let context = context.clone();
        demands.push(tokio::spawn(async move {
            let outcome = target.force(&context).await;
            (target, outcome)
        }));
    }
    let mut failed: Vec<CliError> = Vec::new();
    for (word, demand) in words.iter().zip(demands) {
        let (target, outcome) =
            demand.await.map_err(|error| CliError::new(exit::INTERNAL, error))?;
        if is_json {
            let result = result(context, word, &target, &outcome);
            context.console.with_block_hidden(|| print_line(Value::Object(result)))?;
        } else if let Ok(name) = &outcome {
            context.console.with_block_hidden(|| print_line(name))?;
            if let Some(thunk) = target.thunk() {
                print_log_hint(context, thunk);
            }
        }
        failed.extend(outcome.err().map(CliError::from));
    }
    match failed.len() {
        0 => Ok(()),
        1 => Err(failed.remove(0)),
        count => {
            for error in &failed {
                context.console.print(format!("mesh: {error}\n").as_bytes());
            }
            let code = failed.iter().map(CliError::code).min().unwrap_or(exit::FOUND_WRONG);
            let text = format!("{count} of {} names could not be forced", words.len());
            Err(CliError::new(code, text))
        }
    }
}

fn result(
    context: &ForceContext,
    word: &str,
    target: &ForceTarget,
    outcome: &Result<ValueName, ForceFailure>,
) -> Map<String, Value> {
    let mut result = Map::from_iter([("name".to_owned(), json!(word))]);
    result.extend(target.thunk().map(|thunk| ("thunk".to_owned(), json!(thunk))));
    match outcome {
        Ok(name) => {
            result.insert("value".to_owned(), json!(name));
            let keys = target.thunk().map(|thunk| context.remembered(thunk));
            match keys {
                Some(Ok(keys)) => result.extend(keys),
                Some(Err(error)) => context.console.note(error),
                None => {}
            }
        }
        Err(failure) => {
            failure.clone().report(&mut result);
        }
    }
    result
}

/// Prints how to read a thunk's standard output, because that of `mesh force` has only names of values.
fn print_log_hint(context: &ForceContext, thunk: ThunkName) {
    let Ok(Some(reduction)) = context.store.find_reduction(thunk) else { return };
    if reduction.stdout.digest().length > 0 {
        context.console.note(format_args!(
            "{thunk:?} wrote to standard output; to print it: mesh log {thunk}"
        ));
    }
}
