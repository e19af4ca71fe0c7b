//! Lists unfinished thunks for users who watch the pool.

use mesh_protocol::peer::PeerId;
use mesh_protocol::sched::lease::{Stage, StepState};

use super::LeasingLoop;

/// Maximum number of listed leases, of waiting thunks, and of thunks of others. It bounds the time that a list takes
/// from scheduling.
const STEPS_MAX: usize = 32;

/// Unfinished thunks, each with its requester; `None` is this machine.
pub type Steps = Vec<(Option<PeerId>, StepState)>;

impl LeasingLoop {
    pub(super) fn steps(&self) -> Steps {
        let own = self.member.leases().into_iter().flat_map(|it| it.steps(self.now(), STEPS_MAX));
        let own = own.map(|step| (self.requester.runs.guest_of(step.name), step));
        let served = self.worker.running().take(STEPS_MAX).map(|job| {
            let (name, thunk, age) = (job.name, job.thunk.clone(), job.since.elapsed().into());
            (Some(job.peer), StepState { name, thunk, stage: Stage::Runs(None), age })
        });
        own.chain(served).collect()
    }
}
