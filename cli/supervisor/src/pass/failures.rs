//! Thunks that failed themselves, not because of other thunks, and the results of their tools.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use mesh_events::Event;
use mesh_protocol::name::ThunkName;
use mesh_protocol::sched::force::ThunkEvent;
use mesh_sandbox::{Exit, Outcome};
use parking_lot::Mutex;

use super::proof::FOUND_ERRORS;

/// Thunks that the driver reported as failed.
#[derive(Clone, Default)]
pub(crate) struct FailedRuns(Arc<Mutex<Failures>>);

#[derive(Default)]
struct Failures {
    failed: BTreeSet<ThunkName>,
    /// By a thunk whose inputs are all values: the thunks that turned out to be the same step.
    stands_for: BTreeMap<ThunkName, Vec<ThunkName>>,
}

impl FailedRuns {
    pub(crate) fn take(&self, event: &ThunkEvent) {
        let mut known = self.0.lock();
        match event {
            ThunkEvent::Substituted(thunk, by) => {
                known.stands_for.entry(*by).or_default().push(*thunk);
                if known.failed.contains(by) {
                    known.failed.insert(*thunk);
                }
            }
            ThunkEvent::Failed(name, _) => {
                let same = known.stands_for.remove(name).unwrap_or_default();
                known.failed.extend(same.into_iter().chain([*name]));
            }
            _ => {}
        }
    }

    pub(crate) fn contains(&self, name: &ThunkName) -> bool {
        self.0.lock().failed.contains(name)
    }
}

/// Runs of a build, in all its passes, that ended by themselves with the status of a compiler that
/// found errors. Failures on other members are not included, because they come without an outcome.
#[derive(Default)]
pub(crate) struct FoundErrors(Mutex<BTreeMap<ThunkName, Outcome>>);

impl FoundErrors {
    pub(super) fn take(&self, event: &Event) {
        if let Event::Ended(name, Ok(outcome)) = event
            && outcome.exit == Exit::Code(FOUND_ERRORS.into())
        {
            self.0.lock().insert(*name, outcome.clone());
        }
    }

    pub(super) fn outcome(&self, thunk: ThunkName) -> Option<Outcome> {
        self.0.lock().get(&thunk).cloned()
    }
}
