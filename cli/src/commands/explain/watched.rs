//! `mesh explain` for a file that a watched command has made.

use std::path::{Path, PathBuf};

use mesh_recorder::{Assessment, Maker, ReuseReason, Source};
use serde_json::{Value, json};

use super::print_some;
use crate::error::CliError;
use crate::output::print_line;

/// Returns the value of the key `command`.
pub(super) fn json_of(maker: &Maker, assessment: &Assessment) -> Value {
    json!({
        "argv": Vec::from_iter(maker.words.iter().map(|word| word.to_string_lossy())),
        "directory": maker.directory.to_string_lossy(),
        "reused": !matches!(maker.source, Source::Ran(_)),
        "member": if let Source::Team(member) = &maker.source { Some(member) } else { None },
        "unshared": if let Source::Ran(reason) = &maker.source { reason.as_ref() } else { None },
        "differences": assessment.differences.as_deref().map(texts),
        "current": assessment.is_current,
        "ground": assessment.reason.map(ReuseReason::name),
        "changed": texts(&assessment.changed),
    })
}

/// Prints the command, and the origin of its result.
pub(super) fn print_command(maker: &Maker) -> Result<(), CliError> {
    let what = match maker.source {
        Source::Ran(_) => "The command ran",
        Source::Memo | Source::Team(_) => "The result of the command came from the cache",
    };
    print_line(format_args!("{what}, in {}:", maker.directory.display()))?;
    print_line(format_args!("  {}", maker.words.join(" ".as_ref()).display()))
}

/// Prints why the command ran, and what its next call would do.
pub(super) fn print_reasons(
    maker: &Maker,
    assessment: &Assessment,
    file: &Path,
) -> Result<(), CliError> {
    match (&maker.source, &assessment.differences) {
        (Source::Team(member), _) => print_line(format_args!("The result is that of {member}."))?,
        (Source::Ran(_), Some(paths)) if !paths.is_empty() => {
            print_paths("These inputs differ from its previous run:", paths)?;
        }
        _ => {}
    }
    if let Source::Ran(Some(reason)) = &maker.source {
        print_line(format_args!("In the team, {reason}."))?;
    }
    if let Some(reason) = assessment.reason {
        print_line(format_args!(
            "The next call would use the cached result. The reason is that {reason}."
        ))
    } else if assessment.has_same_inputs {
        print_line(
            "The next call would run: mesh does not know that its programs are repeatable, and it has no --repeatable.",
        )
    } else if assessment.changed.is_empty() {
        print_line(format_args!(
            "The next call would run: the cache no longer has {}.",
            file.display()
        ))
    } else {
        print_paths(
            "The next call would run, because these inputs have changed:",
            &assessment.changed,
        )
    }
}

fn print_paths(heading: &str, paths: &[PathBuf]) -> Result<(), CliError> {
    print_line(heading)?;
    print_some(&texts(paths))
}

fn texts(paths: &[PathBuf]) -> Vec<String> {
    paths.iter().map(|it| it.display().to_string()).collect()
}
