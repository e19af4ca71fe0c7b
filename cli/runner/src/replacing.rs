//! Withdraws the earlier results of a step that its user has run again, if the new run contradicts them.
//!
//! Equal results stay, so that a whole build without the cache costs the team nothing.

use std::collections::BTreeMap;
use std::path::PathBuf;

use mesh_events::Event;
use mesh_node::control::{Request, ask, withdraw};
use mesh_protocol::name::ThunkName;
use mesh_protocol::sched::force::{FailureClass, ThunkEvent};
use mesh_protocol::thunk::Reduction;
use mesh_protocol::wire::copies::RunMark;
use mesh_store::{Store, StoreError};
use parking_lot::Mutex;

/// The steps of a session that run because their results were revoked, each with that result if this machine had one.
struct Reruns {
    store: Store,
    home: PathBuf,
    running: Mutex<BTreeMap<ThunkName, Option<Reduction>>>,
}

/// Returns the receiver of a session's events that does so.
pub(crate) fn follower(store: Store, home: PathBuf) -> impl Fn(&Event) + Send + Sync {
    let reruns = Reruns { store, home, running: Mutex::default() };
    move |event| {
        let done = match event {
            Event::Ready(thunk) => reruns.on_start(*thunk),
            Event::Graph(ThunkEvent::Executed(thunk)) => reruns.on_end(*thunk),
            Event::Graph(ThunkEvent::Failed(thunk, it)) if it.class == FailureClass::Program => {
                reruns.on_end(*thunk)
            }
            _ => Ok(()),
        };
        if let Err(error) = done {
            tracing::warn!(%error, "cannot withdraw the earlier result of a step");
        }
    }
}

impl Reruns {
    fn on_start(&self, thunk: ThunkName) -> Result<(), StoreError> {
        if self.store.is_forgotten(thunk)? {
            self.running.lock().insert(thunk, self.store.copies().revoked_result(thunk)?);
        }
        Ok(())
    }

    fn on_end(&self, thunk: ThunkName) -> Result<(), StoreError> {
        let Some(old) = self.running.lock().remove(&thunk) else { return Ok(()) };
        let new = self.store.find_recorded(thunk)?;
        let refuted = old.as_ref().filter(|old| new.as_ref().is_none_or(|it| !it.agrees_with(old)));
        if let Some(run) = refuted.and_then(RunMark::of) {
            withdraw(&self.home, &self.store, &[run])?;
        }
        // Other members must not learn the name of a private step.
        if let Some(cleared) = new.or(old).and_then(|it| self.store.steps().readers_of(&it)) {
            // Without a node, nobody can be asked.
            let _ = ask(&self.home, &Request::WithdrawOtherResults(cleared.with(thunk)));
        }
        Ok(())
    }
}
