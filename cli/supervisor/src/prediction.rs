//! Predicts what a build would do with one call, without running the tool.

use std::path::Path;

use mesh_frontend::{Call, Frontends, PathMapping, Plan, PlannedThunk, Settings, StoreFiles};
use mesh_node::driver::{find_result, has_result_by_key};
use mesh_protocol::name::ThunkName;
use mesh_recorder::{BuildError, ErrorKind};
use mesh_store::Store;

use crate::{known_tools as known, project};

/// A call that would become a thunk.
#[derive(Debug)]
pub struct PredictedStep {
    /// Name of the thunk.
    pub name: ThunkName,
    /// The thunk, with the files that it would write.
    pub planned: PlannedThunk,
    /// True if the memo has the result.
    pub is_known: bool,
    /// Name under which other members would have it.
    pub shared_name: ThunkName,
    /// Reason why other copies of the project could not use the result.
    pub path_bound: Option<String>,
}

/// A call that would not become a thunk.
#[derive(Debug)]
pub struct Unmodelled {
    /// Reason for that.
    pub reason: String,
    /// True if builds watch it by default.
    pub is_watched: bool,
}

/// Predicts a call for the project with this root.
pub fn predict_with(
    store: &Store,
    root: &Path,
    mapping: PathMapping,
    call: &Call,
) -> Result<Result<PredictedStep, Unmodelled>, BuildError> {
    let relocation = project::relocation(root);
    let settings = Settings {
        relocation: relocation.clone(),
        mapping,
        unifies_colours: true,
        ..Settings::default()
    };
    let frontends = Frontends::new(settings);
    let files = StoreFiles::new(store.clone()).with_mapped_root(mapping.is_on().then_some(root));
    let (plan, parts) = frontends.plan_keyed(call, &files);
    let planned = match plan {
        Plan::Thunk(planned) => *planned,
        Plan::Local(reason) => {
            let is_watched = known::is_known(&call.program) && known::is_steady(call, &reason);
            return Ok(Err(Unmodelled { reason: reason.to_string(), is_watched }));
        }
        Plan::NeedsContent(_) => {
            return Ok(Err(Unmodelled {
                reason: "it needs the content of a placeholder".to_owned(),
                is_watched: false,
            }));
        }
    };
    let encoded = planned.thunk.encode();
    let (name, _) = encoded.map_err(|error| BuildError::new(ErrorKind::Internal, error))?;
    let variant = project::relocation_of(relocation.as_ref(), &planned);
    let known = find_result(store, variant.as_deref(), name, &planned.thunk)?;
    let path_bound = project::path_bound(relocation.is_some(), &planned);
    let relocated = variant.and_then(|it| it.thunk(&planned.thunk));
    let shared_name = relocated.as_ref().and_then(|it| it.encode().ok()).map_or(name, |it| it.0);
    let is_found = |key| {
        has_result_by_key(store, key, shared_name, relocated.as_ref().unwrap_or(&planned.thunk))
    };
    let is_known = known.is_some()
        || !store.is_forgotten(name)?
            && frontends.second_key(&planned.thunk, &parts, &files).is_some_and(is_found);
    Ok(Ok(PredictedStep { name, planned, is_known, shared_name, path_bound }))
}
