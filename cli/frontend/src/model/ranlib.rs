//! Model of the archive indexer, which changes an archive in place.

use super::ar::existing_archive;
use super::family::Family;
use super::plugins::take_plugin;
use super::{check_deterministic, finish_utility};
use crate::context::Context;
use crate::overwrite::OutputKind;
use crate::plan::PlannedThunk;
use crate::reason::{LocalReason, PlanResult};

pub(super) fn plan(mut context: Context<'_>, words: Vec<String>) -> PlanResult<PlannedThunk> {
    let mut archives = Vec::new();
    let mut deterministic = None;
    for word in &take_plugin(&mut context, &words)? {
        match word.as_str() {
            "-D" => deterministic = Some(true),
            "-U" => deterministic = Some(false),
            // `-t` only updates the time of the archive's symbol table.
            word if word.starts_with('-') => {
                return Err(LocalReason::Option(word.to_owned()).into());
            }
            _ => archives.push(word.clone()),
        }
    }
    check_deterministic(&context, deterministic, "-D")?;
    if archives.is_empty() {
        return Err(LocalReason::Unclear("ranlib without an archive").into());
    }
    let family = Family::of(&context)?;
    for archive in &archives {
        if !existing_archive(&mut context, archive)? {
            return Err(LocalReason::Missing(archive.clone()).into());
        }
        let overwrite = family.indexing(&context, archive);
        context.output("out", archive, OutputKind::file(overwrite))?;
    }
    family.read_symbols(&mut context)?;
    let subject = archives.join(" ");
    finish_utility(context, words, "ranlib", &subject)
}
