//! The cores and members that a user allows for thunks.

use std::sync::Arc;

use mesh_node::driver::Offload;
use mesh_protocol::peer::PeerId;
use mesh_protocol::sched::force::ForcePolicy;
use mesh_runner::ThunkOptions;
use mesh_sandbox::BestEngine;

/// Resources that the user allows for thunks.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ExecutionResources {
    /// Number of cores of this machine.
    pub slots: u32,
    /// Uses this machine's node, if it runs.
    pub mesh: bool,
    /// Share of the thunks that other members run.
    pub elsewhere: Offload,
    /// Member that gets thunks first, whenever it has a free slot.
    pub prefer: Option<PeerId>,
}

impl ExecutionResources {
    /// Returns the options of a session whose thunks use these resources, and `slots` cores at first.
    pub fn for_thunks(
        self,
        engine: Arc<BestEngine>,
        policy: ForcePolicy,
        slots: u32,
    ) -> ThunkOptions {
        ThunkOptions { engine, policy, slots, offload: self.mesh.then_some(self.elsewhere) }
    }
}
