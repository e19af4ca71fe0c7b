//! Crates that a call of rustc may load: those of its arguments, and those that these use in turn.
//!
//! The metadata of a crate name the crates that it uses together with the suffix of their files
//! (`-0123456789abcdef`), which Cargo makes different for each crate. Their format changes with each compiler,
//! so this module only searches them: it adds every file in the directories of the call if its suffix occurs there.
//!
//! A library that is also a `cdylib` or `dylib` has no suffix. It is recognised by the hash in the header of its metadata,
//! the only part that is parsed. A crate that is overlooked makes the sandbox fail, and the real tool runs.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use mesh_protocol::relocation::Installation;

use crate::call::rustc::Arguments;
use crate::context::Context;
use crate::context::words::Words;
use crate::lex::crate_metadata::{CrateHash, Suffix, has_string, hash_of, suffix_of, suffixes};
use crate::own_paths::{self, neutral_root};
use crate::plan::FileSource;
use crate::reason::{LocalReason, PlanResult};

/// Bytes by which other crates refer to a crate.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum CrateId {
    Suffix(Suffix),
    Hash(CrateHash),
}

impl CrateId {
    /// Returns `None` for other files than crates, and for those that another call is just replacing.
    fn of(context: &Context<'_>, path: &str) -> Option<Self> {
        let name = Path::new(path).file_stem()?.to_str()?.strip_prefix("lib")?;
        match (suffix_of(name), path.rsplit_once('.')?.1) {
            (Some(suffix), "rmeta" | "rlib" | "so") => Some(Self::Suffix(suffix)),
            (None, "rlib" | "so") => {
                let real = context.view.resolve(context.cwd, path)?.real;
                let (file, cache) =
                    (context.view.source(&real).ok()?, &context.caches.texts.crate_hashes);
                context.by_content(cache, &real, &file, (), hash_of).ok()?.map(Self::Hash)
            }
            _ => None,
        }
    }
}

/// Adds all crates that the call may load. Returns true if all libraries among them have mapped paths.
pub(crate) fn add(context: &mut Context<'_>, arguments: &Arguments) -> PlanResult<bool> {
    let (mut are_mapped, links) = (context.maps_paths(), arguments.bundles());
    let available = available(context, &arguments.crate_directories())?;
    let mut waiting = Vec::new();
    for path in &arguments.externs {
        context.input(path)?;
        match CrateId::of(context, path).filter(|id| available.contains_key(id)) {
            Some(id) => waiting.push(id),
            None => return Err(LocalReason::Unclear("a crate of an unknown kind").into()),
        }
    }
    let hashes = Vec::from_iter(available.keys().filter_map(|id| match id {
        CrateId::Hash(hash) => Some(*hash),
        CrateId::Suffix(_) => None,
    }));
    let words = Words::new(&hashes)?;
    let mut reached = BTreeSet::new();
    while let Some(id) = waiting.pop() {
        let Some(files) = available.get(&id).filter(|_| reached.insert(id)) else { continue };
        let with = |extension: &str| files.iter().find(|path| path.ends_with(extension));
        let (metadata, archive, macros) = (with(".rmeta"), with(".rlib"), with(".so"));
        if matches!(id, CrateId::Hash(_)) && macros.is_some() {
            return Err(LocalReason::Unclear("a crate of the type dylib").into());
        }
        // Only a link needs the code of a crate. The archive of another one may not exist yet.
        let needed = [metadata, archive.filter(|_| links || metadata.is_none()), macros];
        for path in needed.into_iter().flatten() {
            let (resolved, _) = context.input(path)?;
            if path.ends_with(".so") {
                // A macro library contains the crates that it uses.
                context.loads.insert(resolved.real.to_string().into());
            }
        }
        if let Some(path) = metadata.or(archive) {
            let file = context.view.source(path)?;
            are_mapped = are_mapped && is_mapped(context, path, &file)?;
            let named = context.by_content(
                &context.caches.texts.crate_suffixes,
                path,
                &file,
                (),
                suffixes,
            )?;
            waiting.extend(named.iter().copied().map(CrateId::Suffix));
            let found = words.occurring(context, path, &file)?;
            waiting.extend(found.iter().map(|&index| CrateId::Hash(hashes[index])));
        }
    }
    Ok(are_mapped)
}

/// Returns true if the metadata of a crate have a mapped path for its directory.
fn is_mapped(context: &Context<'_>, path: &str, file: &FileSource) -> PlanResult<bool> {
    let search = |bytes: &[u8]| {
        let own = own_paths::padded(context.view.root().unwrap_or_default());
        let packages = format!("{}/", Installation::Packages.mapped_path());
        [&own, neutral_root(), &packages].iter().any(|it| has_string(bytes, it))
    };
    Ok(*context.by_content(&context.caches.texts.mapped_crates, path, file, (), search)?)
}

/// Returns the files of all crates in these directories.
fn available(
    context: &Context<'_>,
    directories: &BTreeSet<&str>,
) -> PlanResult<BTreeMap<CrateId, Vec<String>>> {
    let mut available: BTreeMap<CrateId, Vec<String>> = BTreeMap::new();
    for directory in directories {
        let Some((id, _)) = context.view.directory(context.cwd, directory) else { continue };
        let directory = context.view.path_of(id);
        let failed = |error| LocalReason::of_io(&directory, &error);
        for entry in std::fs::read_dir(&*directory).map_err(failed)? {
            let Ok(name) = entry.map_err(failed)?.file_name().into_string() else { continue };
            let path = format!("{directory}/{name}");
            if let Some(id) = CrateId::of(context, &path) {
                available.entry(id).or_default().push(path);
            }
        }
    }
    available.values_mut().for_each(|files| files.sort());
    Ok(available)
}
