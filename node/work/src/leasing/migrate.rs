//! Removes the stored results of workers with mapped paths of release 0.3.0.
//!
//! They map only the functions of glibc, and only some of those about users, so any other program than a compiler or
//! one of the binutils may succeed with a wrong result there.

use std::path::Path;

use mesh_node_cache::TeamCache;
use mesh_protocol::limits;
use mesh_protocol::peer::PeerId;
use mesh_protocol::thunk::Thunk;
use mesh_protocol::wire::copies::RunMark;
use mesh_sandbox::query::has_queries;
use mesh_store::{Store, StoreError};

/// Programs that reach files only through glibc. rustc is not among them, because it runs the macros of a project.
const TOOLS: [&str; 9] = ["ar", "c++", "cc", "clang", "clang++", "g++", "gcc", "ranlib", "strip"];

/// File in a home that has no doubtful results of such workers.
const SWEPT: &str = "mapped-results-swept";

/// Returns true for a step of one of the [`TOOLS`], which may have a target and a version in its name.
fn can_run(thunk: &Thunk) -> bool {
    let program = thunk.spec().function.executable.as_str();
    let tool = program.rsplit(['/', '-']).find(|it| it.parse::<f32>().is_err());
    thunk.spec().limits.only_outputs && tool.is_some_and(|it| TOOLS.contains(&it))
}

/// Revokes, once for a home, the results that such a worker may have spoilt. A result does not name its engine, so
/// these are those of all other members. Blocks.
pub fn sweep(home: &Path, own: PeerId, store: &Store, cache: &TeamCache) -> Result<(), StoreError> {
    if home.join(SWEPT).exists() {
        return Ok(());
    }
    let mut doubtful = Vec::new();
    store.for_each_reduction(&mut |it| {
        let is_safe = it.worker().is_none_or(|peer| peer == own)
            || store.read_thunk(it.thunk).is_ok_and(|it| can_run(&it) || has_queries(&it));
        doubtful.extend((!is_safe).then(|| (it.thunk, RunMark::of(&it))));
    })?;
    let runs = doubtful.iter().filter_map(|(_, run)| *run).take(limits::WITHDRAWN_KEPT);
    cache.withdraw(&Vec::from_iter(runs))?;
    doubtful.iter().try_for_each(|(thunk, _)| store.forget(*thunk))?;
    store.flush()?;
    // Without it, the next start does the same.
    let _ = std::fs::write(home.join(SWEPT), "");
    Ok(())
}
