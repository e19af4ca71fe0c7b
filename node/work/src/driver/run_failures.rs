//! Failed runs, which the memo does not record.

use std::collections::BTreeMap;
use std::sync::Arc;

use mesh_events::Event;
use mesh_protocol::name::ThunkName;
use mesh_protocol::sched::force::{ForceError, ThunkEvent};
use mesh_sandbox::Outcome;
use parking_lot::Mutex;

/// The failed runs of one driver, by thunk; clones share them.
#[derive(Clone, Default)]
pub struct RunFailures(Arc<Mutex<FailureTables>>);

#[derive(Default)]
struct FailureTables {
    failed: BTreeMap<ThunkName, Outcome>,
    /// For a thunk that names outputs of others, the thunk that names their values instead.
    stands_for: BTreeMap<ThunkName, ThunkName>,
}

impl RunFailures {
    /// Records an event of the driver.
    pub fn add(&self, event: &Event) {
        match event {
            Event::Graph(ThunkEvent::Substituted(thunk, by)) => {
                self.0.lock().stands_for.insert(*thunk, *by);
            }
            Event::Ended(name, Ok(outcome)) if !outcome.is_success() => {
                self.0.lock().failed.insert(*name, outcome.clone());
            }
            _ => {}
        }
    }

    /// Returns how the last failed run of a thunk ended.
    pub fn last_failure(&self, name: ThunkName) -> Option<Outcome> {
        let tables = self.0.lock();
        let by = tables.stands_for.get(&name).copied().unwrap_or(name);
        tables.failed.get(&by).cloned()
    }

    /// Returns the thunk that is to blame for an error, and how its run ended, if it ran.
    pub fn to_blame(&self, error: &ForceError) -> Option<(ThunkName, Outcome)> {
        let blamed = *error.path.last()?;
        Some((blamed, self.last_failure(blamed)?))
    }
}
