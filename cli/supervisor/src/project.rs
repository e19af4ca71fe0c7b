//! Relocation of a build's project to the directory that is the same for everyone.

use std::path::Path;
use std::sync::Arc;

use mesh_frontend::{PathBinding, PathDependence, PlannedThunk};
use mesh_protocol::relocation::Relocation;

/// Returns the relocation of a project. Returns `None` if its path has unusual characters.
pub(crate) fn relocation(root: &Path) -> Option<Arc<Relocation>> {
    Relocation::of(root.to_str()?.parse().ok()?).map(Arc::new)
}

/// Returns the relocation for a call whose result may be independent of the project's path.
pub(crate) fn relocation_of(
    relocation: Option<&Arc<Relocation>>,
    planned: &PlannedThunk,
) -> Option<Arc<Relocation>> {
    let relocation = (**relocation?).clone().with_installations(planned.installations.clone());
    Some(Arc::new(match planned.path_dependence {
        PathDependence::Bound(_) => return None,
        PathDependence::No => relocation,
        PathDependence::DebugInformation => relocation.accepting_in_objects(),
    }))
}

/// Returns the reason why other copies of the project cannot use the result of a call.
pub(crate) fn path_bound(has_relocation: bool, planned: &PlannedThunk) -> Option<String> {
    match has_relocation {
        true => planned.path_obstacle().map(PathBinding::to_string),
        false => Some(PathBinding::UnusualRoot.to_string()),
    }
}
