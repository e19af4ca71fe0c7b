//! Reduces the result of a command on another member to what a second run should repeat.

use std::ffi::OsString;
use std::path::Path;

use mesh_protocol::codec::{self, Format, Message};
use mesh_protocol::name::Digest;
use mesh_protocol::sched::audit::Summary;
use mesh_protocol::thunk::{Reduction, Source, Thunk};
use mesh_store::Store;
use serde::Serialize;

use super::layout::{RESULT, SETTINGS, Settings};
use crate::model::change::Change;
use crate::model::listing::DIRECTORY;
use crate::model::observation::Observation;
use crate::model::observed::Observed;
use crate::model::report::Report;
use crate::model::system;

/// Encoding of the parts of a summary. Only their digests are kept.
const PARTS: Format = Format { magic: *b"\x89MSUMRY\x01", bytes_max: u64::MAX };

/// Returns the summary of a result of a command's thunk.
pub fn summarize(store: &Store, thunk: &Thunk, reduction: &Reduction) -> Summary {
    let declared = thunk.spec().outputs.iter().find(|(_, it)| it.path.as_str() == RESULT);
    let report =
        declared.and_then(|(tag, _)| Report::read(store, reduction.outputs.get(tag)?).ok());
    let Some(report) = report.filter(|it| it.uncacheable.is_none()) else {
        return Summary::Unusable;
    };
    match is_test(store, thunk) {
        Some(true) => Summary::Test(report.status),
        Some(false) if report.sections.iter().all(|it| it.nondeterminism.is_none()) => {
            of_command(&report, reduction)
        }
        _ => Summary::Random,
    }
}

fn is_test(store: &Store, thunk: &Thunk) -> Option<bool> {
    let (_, input) = thunk.spec().inputs.iter().find(|(path, _)| path.as_str() == SETTINGS)?;
    let Source::Value(name) = &input.source else { return None };
    let bytes = store.read(name.digest(), Settings::FORMAT.bytes_max).ok()?;
    Some(Settings::decode(&bytes).ok()?.is_test)
}

fn of_command(report: &Report, reduction: &Reduction) -> Summary {
    // Other commands fill these caches, and add files to directories.
    let matters = |path: &OsString| !system::is_python_cache(Path::new(path));
    let Observed { seen, facts } = &report.observed;
    let seen = seen.iter().filter(|(path, _)| matters(path)).map(|(path, seen)| match seen {
        Observation::Entry { found, content, .. } if found.kind == DIRECTORY => {
            (path, Err(content))
        }
        seen => (path, Ok(seen)),
    });
    let changes = report.changes.iter().filter(|(path, _)| matters(path)).map(|(path, change)| {
        let link = if let Change::Link(text, _) = change { Some(text) } else { None };
        (path, *change == Change::Removed, link, change.content(), change.own_mode())
    });
    Summary::Command {
        inputs: digest(&(Vec::from_iter(seen), facts)),
        result: digest(&(reduction.stdout, reduction.stderr, Vec::from_iter(changes))),
    }
}

fn digest(parts: &impl Serialize) -> Digest {
    // They were decoded from a report, and so have an encoding.
    Digest::of(&codec::encode(PARTS, parts).unwrap_or_default())
}
