//! A run that the force machine wants, and its leases.

use std::sync::Arc;

use super::claimant::{Claimant, ClaimantId};
use super::inputs;
use super::own_slots::SessionId;
use super::ready_queues::QueuePosition;
use crate::limits;
use crate::name::{ThunkName, ValueName};
use crate::peer::PeerId;
use crate::sched::estimate::Kind;
use crate::sched::force::{Failure, RunId};
use crate::sched::history::Step;
use crate::sched::kept_outputs::OutputPolicy;
use crate::sched::level::Level;
use crate::thunk::{OutputObject, Thunk};
use crate::time::{Span, Time};
use crate::wire::admission::Cohort;
use crate::wire::claim::{KeptOutputs, LeaseId, SignedReduction};
use crate::wire::offer::ResourceClass;

/// Wishes of a build for one run.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Wish {
    /// Way in which the outputs reach this machine.
    pub outputs: OutputPolicy,
    /// Worker that has the result from an earlier run. The thunk waits for it briefly.
    pub known_at: Option<PeerId>,
}

/// The files that a thunk reads, by their places when it became ready.
#[derive(Debug, Default)]
pub(super) struct InputPlaces {
    /// Outputs of other thunks that workers have, and their size.
    pub(super) products: Vec<ValueName>,
    pub(super) product_bytes: u64,
    /// The workers with most of them, and the size of those.
    pub(super) holders: Vec<(PeerId, u64)>,
    /// Size of the products that this machine lacks.
    pub(super) absent_bytes: u64,
    /// Size of the large files and own outputs that only this thunk needs, and no worker has.
    pub(super) upload_bytes: u64,
}

/// A failure that waits for another machine.
#[derive(Clone, Debug)]
pub(super) struct Unconfirmed {
    /// Machine where the run has failed; `None` is this one.
    pub(super) peer: Option<PeerId>,
    /// End of the run if no other machine tries it; `None` if the first machine has a result that reports the failure.
    pub(super) failure: Option<Failure>,
    /// False if the first machine may answer again, because there is no other one.
    pub(super) is_open: bool,
    /// True if a core that checks results may run it.
    pub(super) is_worth_check: bool,
}

/// A thunk that the force machine wants to run.
pub(super) struct Task {
    pub(super) run: RunId,
    pub(super) name: ThunkName,
    pub(super) thunk: Arc<Thunk>,
    pub(super) kind: Kind,
    /// Its kind without regard to its batch and session.
    pub(super) program: Kind,
    pub(super) step: Step,
    pub(super) level: Level,
    pub(super) queue_position: QueuePosition,
    pub(super) class: ResourceClass,
    pub(super) heavy: Vec<ValueName>,
    /// Trees for offers, which are made after each event. A link may have thousands of other inputs.
    pub(super) trees: Vec<ValueName>,
    pub(super) input_bytes: u64,
    pub(super) inputs: InputPlaces,
    pub(super) wish: Wish,
    pub(super) ready_at: Time,
    pub(super) leases: Vec<LeaseId>,
    pub(super) failures: u32,
    pub(super) losses: u32,
    /// Number of times that it was moved, or taken back from a busy worker.
    pub(super) restarts: u32,
    /// Time that its transfers were expected to take when this machine took it over because of them.
    pub(super) transfers_min: Span,
    /// Claimants whose trials of it have not ended in time, and the earliest time for another one.
    pub(super) tried: Vec<ClaimantId>,
    pub(super) next_trial: Time,
    /// Time that the last of those trials had.
    pub(super) trial_time: Span,
    /// True if its session does not repeat it after a failure.
    pub(super) is_final: bool,
    /// See [`Ready::is_command`](super::Ready::is_command).
    pub(super) is_command: bool,
    pub(super) unconfirmed: Option<Unconfirmed>,
    /// True while volunteers may get it.
    pub(super) is_public: bool,
    pub(super) session: Option<SessionId>,
}

/// An active lease.
pub(super) struct ActiveLease {
    pub(super) id: LeaseId,
    pub(super) run: RunId,
    /// Time that it gets, if it is the trial of a late run.
    pub(super) trial: Option<Span>,
    pub(super) claimant: ClaimantId,
    pub(super) cores: u32,
    /// Ticket of the claimant, if it is a volunteer.
    pub(super) cohort: Option<Cohort>,
    pub(super) at: Time,
    /// Run time that was expected then.
    pub(super) expected: Span,
    pub(super) started: Option<Time>,
    /// Time since which the worker has no core for it.
    pub(super) starved_since: Option<Time>,
    /// Total time for which it has starved before.
    pub(super) starved: Span,
    /// True if it has starved or was resumed, so that its times say nothing about its machine or link.
    pub(super) is_disturbed: bool,
    /// Time of its program, as its result states it; zero if unknown.
    pub(super) wall_time: Span,
    /// True if its result describes a failure, as that of a failed test does.
    pub(super) reports_failure: bool,
    /// Last time that the worker listed the lease.
    pub(super) listed: Time,
    /// Worker and reduction, while the result is pending.
    pub(super) pending: Option<(PeerId, SignedReduction)>,
    /// Time at which the receipt would have arrived without a round trip and without outputs.
    pub(super) ended: Option<Time>,
    /// Outputs that the worker keeps.
    pub(super) kept: KeptOutputs,
}

impl ActiveLease {
    pub(super) fn new(now: Time, id: LeaseId, run: RunId, to: &Claimant, cores: u32) -> Self {
        Self {
            id,
            run,
            trial: None,
            claimant: to.id,
            cores,
            cohort: to.cohort,
            at: now,
            expected: Span::ZERO,
            started: to.is_own().then_some(now),
            starved_since: None,
            starved: Span::ZERO,
            is_disturbed: false,
            wall_time: Span::ZERO,
            reports_failure: false,
            listed: now,
            pending: None,
            ended: None,
            kept: KeptOutputs::new(),
        }
    }

    /// Returns the time at which it had begun to starve, if it has.
    pub(super) fn end_starvation(&mut self, now: Time) -> Option<Time> {
        let since = self.starved_since.take()?;
        self.starved += now - since;
        Some(since)
    }

    /// Returns the time since its start.
    pub(super) fn ran(&self, now: Time) -> Span {
        now - self.started.unwrap_or(now)
    }

    /// Returns the time from its start until it has ended or begun to starve.
    pub(super) fn progress(&self, now: Time) -> Span {
        self.ran(self.ended.or(self.starved_since).unwrap_or(now))
    }
}

impl Task {
    /// Returns a task without wishes, session, or position in a queue.
    pub(super) fn new(
        now: Time,
        run: RunId,
        name: ThunkName,
        thunk: Arc<Thunk>,
        level: Level,
    ) -> Self {
        let kind = Kind::of(&thunk);
        Self {
            run,
            name,
            kind,
            program: kind,
            step: Step::of(&thunk, kind),
            level,
            queue_position: (0, 0, run),
            class: ResourceClass::of(&thunk.spec().limits),
            heavy: inputs::heavy_inputs(&thunk),
            trees: inputs::trees(&thunk).take(limits::OFFER_TREES).collect(),
            input_bytes: inputs::input_bytes(&thunk),
            inputs: InputPlaces::default(),
            wish: Wish::default(),
            ready_at: now,
            leases: Vec::new(),
            failures: 0,
            losses: 0,
            restarts: 0,
            transfers_min: Span::ZERO,
            tried: Vec::new(),
            next_trial: now,
            trial_time: Span::ZERO,
            is_final: !thunk.spec().limits.devices.is_empty(),
            is_command: false,
            unconfirmed: None,
            is_public: false,
            session: None,
            thunk,
        }
    }

    /// Returns true if the machine of a claimant is able to run it.
    pub(super) fn fits(&self, claimant: &Claimant) -> bool {
        self.class.fits(&claimant.capabilities)
            && (claimant.capabilities.runs_commands || !self.is_command)
    }

    /// Returns true if the receipt is for this thunk, with all required outputs and no undeclared ones.
    pub(super) fn is_answered_by(&self, signed: &SignedReduction) -> bool {
        let (declared, reduction) = (&self.thunk.spec().outputs, &signed.reduction);
        let left = reduction.outputs.iter().all(|(tag, object)| {
            let dynamic = declared.get(tag).map(|output| output.dynamic);
            let has_objects =
                tag.owner().and_then(|owner| declared.get(&owner)).is_some_and(|it| it.dynamic);
            has_objects
                || dynamic
                    .is_some_and(|dynamic| dynamic || !matches!(object, OutputObject::Thunk(_)))
        });
        let required = declared.iter().filter(|(_, output)| output.required);
        reduction.thunk == self.name
            && left
            && required.into_iter().all(|(tag, _)| reduction.outputs.contains_key(tag))
    }
}
