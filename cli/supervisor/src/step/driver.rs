//! Drivers that run thunks through this machine's node, or in this process alone.

use std::path::Path;
use std::sync::Arc;

use mesh_node::control::BuildSession;
use mesh_node::driver::{Driver, Offload, Watcher};
use mesh_protocol::disclosure::Audience;
use mesh_protocol::peer::PeerId;
use mesh_protocol::sched::force::ForcePolicy;
use mesh_sandbox::BestEngine;
use mesh_store::Store;

use crate::output::console::Console;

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

/// Everything that a new driver needs.
pub struct DriverOptions<'a> {
    /// Store of the thunks and their results.
    pub store: &'a Store,
    /// Engine of this process.
    pub engine: Arc<BestEngine>,
    /// Directory of this user's state.
    pub home: &'a Path,
    /// Receives the reason if the node cannot be used.
    pub console: &'a dyn Console,
    /// Resources for the thunks.
    pub resources: ExecutionResources,
    /// Members that may run them.
    pub audience: Audience,
}

impl DriverOptions<'_> {
    /// Starts a driver that keeps `slots` cores of this machine busy.
    pub async fn driver(self, policy: ForcePolicy, slots: u32, watcher: Watcher) -> Driver {
        let Self { store, engine, home, console, resources, audience } = self;
        store.accept_unconfirmed(audience.accepts_unconfirmed());
        let (policy, elsewhere) = match engine.working() {
            Some(_) => (policy, resources.elsewhere),
            // The node has tried other members already.
            None => (ForcePolicy { machine_attempts: 1, ..policy }, Offload::Only),
        };
        let session =
            if resources.mesh { BuildSession::open_for(home, &audience).await } else { Ok(None) };
        match session {
            Ok(Some(mut session)) => {
                if let Some(peer) = resources.prefer {
                    session = session.preferring(peer);
                }
                // The driver itself runs thunks here again that failed elsewhere.
                let store = store.clone();
                Driver::start_in_session(store, session, engine, elsewhere, policy, slots, watcher)
            }
            Ok(None) if !resources.mesh => {
                Driver::start_private(store.clone(), engine, policy, slots, watcher)
            }
            Ok(None) => Driver::start(store.clone(), engine, policy, slots, watcher),
            Err(error) => {
                console.note(&format_args!("this machine's node cannot be used: {error}"));
                Driver::start(store.clone(), engine, policy, slots, watcher)
            }
        }
    }
}
