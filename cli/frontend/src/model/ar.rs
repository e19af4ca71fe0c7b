//! Model of the archiver.

use std::fs::File;

use object::read::ReadCache;

use super::family::Family;
use super::plugins::take_plugin;
use super::{check_deterministic, check_probe, finish_utility};
use crate::call::archiver::{Arguments, has_times, parse};
use crate::context::Context;
use crate::link::thin_archive;
use crate::overwrite::OutputKind;
use crate::path_binding::PathBinding;
use crate::plan::PlannedThunk;
use crate::reason::{LocalReason, PlanResult};

pub(super) fn plan(mut context: Context<'_>, words: Vec<String>) -> PlanResult<PlannedThunk> {
    let arguments = parse(&take_plugin(&mut context, &words)?)?;
    check_deterministic(&context, arguments.deterministic, "[D]")?;
    if arguments.cuts_paths() {
        context.use_of_names = Some(PathBinding::TruncatedNames);
    }
    if arguments.prints() {
        let (resolved, file) = context.input(&arguments.archive)?;
        thin_archive::add_members(&mut context, &resolved, &file)?;
        return finish_utility(context, words, "ar", &arguments.archive);
    }
    if arguments.rearranges()
        && !arguments
            .names_member_of(&context.view.read_parts(&context.resolve(&arguments.archive)?.real)?)
    {
        return Err(LocalReason::Unclear("ar has nothing to delete or move").into());
    }
    for member in arguments.files() {
        check_probe(member)?;
        let (resolved, file) = context.input(member)?;
        thin_archive::add_members(&mut context, &resolved, &file)?;
    }
    if arguments.is_thin() && context.resolve(&arguments.archive).is_ok() {
        return Err(LocalReason::ThinArchive(arguments.archive).into());
    }
    let family = Family::of(&context)?;
    if family == Family::Llvm
        && arguments.updates()
        && let Ok(archive) = context.resolve(&arguments.archive)
        && has_times(&context.view.read_parts(&archive.real)?)
    {
        return Err(LocalReason::NotDeterministic("an earlier ar".to_owned()).into());
    }
    if !is_made_anew(&context, &arguments) {
        existing_archive(&mut context, &arguments.archive)?;
    }
    family.read_symbols(&mut context)?;
    let overwrite = match arguments.only_indexes() {
        true => family.indexing(&context, &arguments.archive),
        false => family.archiving(),
    };
    context.output("out", &arguments.archive, OutputKind::file(overwrite))?;
    finish_utility(context, words, "ar", &arguments.archive)
}

/// Does not store the old archive. A placeholder is no archive, and the caller reports errors.
fn is_made_anew(context: &Context<'_>, arguments: &Arguments) -> bool {
    let Ok(resolved) = context.resolve(&arguments.archive) else { return false };
    File::open(&*resolved.real).is_ok_and(|file| arguments.makes_anew(&ReadCache::new(file)))
}

/// Adds an existing archive as an input. Returns false if there is none. Rejects a thin archive,
/// because a change of it depends on the names of its members.
pub(super) fn existing_archive(context: &mut Context<'_>, archive: &str) -> PlanResult<bool> {
    if context.resolve(archive).is_err() {
        return Ok(false);
    }
    let (resolved, file) = context.input(archive)?;
    match thin_archive::members(context, &resolved.real, &file)? {
        Some(members) if !members.is_empty() => {
            Err(LocalReason::ThinArchive(archive.to_owned()).into())
        }
        _ => Ok(true),
    }
}
