//! Relocation of a build's project to the directory that is the same for everyone.

use std::path::Path;
use std::sync::Arc;

use mesh_frontend::{PathDependence, PlannedThunk};
use mesh_protocol::relocation::Relocation;

/// Reason for a step that runs in the common root, but names a source by a path that other copies do not have.
pub const BESIDE_ROOT: &str = "a source beside the root";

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
        PathDependence::Yes(_) => return None,
        PathDependence::No => relocation,
        PathDependence::DebugInformation => relocation.accepting_in_objects(),
    }))
}

/// Returns the reason why a call has to run at the path of its project.
pub(crate) fn path_dependence(has_relocation: bool, planned: &PlannedThunk) -> Option<String> {
    match planned.path_dependence {
        _ if !has_relocation => Some("unusual characters in the path".to_owned()),
        PathDependence::No | PathDependence::DebugInformation => None,
        PathDependence::Yes(ref reason) => Some(reason.clone()),
    }
}

/// Returns the reason why other copies of the project cannot use a result, although [`path_dependence`] has found none.
pub(crate) fn other_obstacle(planned: &PlannedThunk) -> Option<String> {
    planned.has_source_beside_root.then(|| BESIDE_ROOT.to_owned())
}
