//! Placement by the time of transfers. These rules apply whatever the
//! [policy](crate::sched::placement) is:
//!
//! - A thunk that reads outputs of others starts on the free worker that has most of them, unless
//!   this machine is free and moves fewer bytes.
//! - A worker behind a slow line gets no thunk whose transfers take longer than this machine needs
//!   for all ready thunks.
//! - A line through a relay counts as slow, and free slots behind direct lines are filled first.
//! - An idle slot of this machine takes over a lease that waits for a transfer.
//!
//! Each rule that withholds a thunk from a free slot does so for a bounded time.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::outputs::total_bytes;
use super::places::Presence;
use super::{Claimant, ClaimantId, Leases, Task};
use crate::limits;
use crate::name::ValueName;
use crate::peer::PeerId;
use crate::sched::custody::OutputPolicy;
use crate::sched::estimate::Kind;

use crate::thunk::{InputMode, Source, Thunk};
use crate::time::{Span, Time};
use crate::wire::claim::LeaseId;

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
    /// Outputs of other thunks that workers have.
    pub(super) products: Vec<ValueName>,
    /// Size of the products that this machine lacks.
    pub(super) absent_bytes: u64,
    /// Size of the large files and own outputs that only this thunk needs, and no worker has.
    pub(super) upload_bytes: u64,
}

impl Leases {
    /// Returns true if a thunk reads an output that a run has just made, so that no other member is
    /// likely to know its result.
    pub fn reads_new_output(&self, now: Time, thunk: &Thunk) -> bool {
        let mut made = files(thunk).filter_map(|name| self.places.get(&name)?.made);
        made.any(|made| now < made + limits::OUTPUT_NEW)
    }

    pub(super) fn input_places(&self, thunk: &Thunk) -> InputPlaces {
        let mut inputs = InputPlaces::default();
        for name in files(thunk) {
            let bytes = name.digest().length;
            let is_large =
                || bytes >= limits::LOCALITY_BYTES_MIN && !self.shared_inputs.is_shared(&name);
            match self.places.get(&name) {
                Some(place) if !place.holders.is_empty() && bytes > 0 => {
                    inputs.products.push(name);
                    let absent = if place.presence == Presence::Here { 0 } else { bytes };
                    inputs.absent_bytes = inputs.absent_bytes.saturating_add(absent);
                }
                None if !is_large() => {}
                _ => inputs.upload_bytes = inputs.upload_bytes.saturating_add(bytes),
            }
        }
        inputs
    }

    pub(super) fn on_relayed(&mut self, peer: PeerId, is_relayed: bool) {
        match is_relayed {
            true => self.relayed.insert(peer),
            false => self.relayed.remove(&peer),
        };
        let claimant = self.claimants.of_peer(peer).and_then(|id| self.claimants.get_mut(&id));
        if let Some(claimant) = claimant {
            claimant.line.is_relayed = is_relayed;
        }
    }

    /// Returns the workers that have inputs of a task, the one with the most bytes first; none if
    /// the task is better off on a free slot of this machine.
    pub(super) fn holders_of_inputs(&self, now: Time, task: &Task) -> Vec<ClaimantId> {
        let is_own_free =
            self.claimants.get(&ClaimantId::Own).is_some_and(Claimant::has_free_cores)
                && self.sessions.has_room(task.session, 1);
        let remote_bytes = task.inputs.upload_bytes.saturating_add(self.returned_bytes(task));
        let is_better_here = task.inputs.absent_bytes
            <= remote_bytes.saturating_add(limits::LOCALITY_BYTES_MIN)
            && !self.stays_on_workers(now, task);
        if is_own_free && is_better_here {
            return Vec::new();
        }
        let mut held: BTreeMap<PeerId, u64> = BTreeMap::new();
        for name in &task.inputs.products {
            for holder in self.places.get(name).into_iter().flat_map(|place| &place.holders) {
                let bytes = held.entry(*holder).or_default();
                *bytes = bytes.saturating_add(name.digest().length);
            }
        }
        let claimants = held.into_iter().filter_map(|(peer, bytes)| {
            Some((std::cmp::Reverse(bytes), self.claimants.of_peer(peer)?))
        });
        claimants.collect::<BTreeSet<_>>().into_iter().map(|(_, id)| id).collect()
    }

    /// Returns true if a task should wait for another claimant than this one.
    pub(super) fn is_withheld(&self, now: Time, task: &Task, claimant: &Claimant) -> bool {
        if let Some(peer) = task.wish.known_at {
            if claimant.peer == Some(peer) {
                return false;
            }
            let last = self.claimants.of_peer(peer).and_then(|id| self.claimants.get(&id));
            let since = last.map_or(task.ready_at, |it| it.last_granted.max(task.ready_at));
            if task.leases.is_empty() && now < since + limits::HOLDER_WAIT {
                return true;
            }
        }
        match claimant.peer {
            None => self.stays_on_workers(now, task),
            Some(_) => self.awaits_copies(task) || self.is_too_far(now, task, claimant),
        }
    }

    /// Returns true if a run on this machine would fetch outputs that should stay on workers, and
    /// one of those can run the task or may still claim it.
    fn stays_on_workers(&self, now: Time, task: &Task) -> bool {
        if task.wish.outputs != OutputPolicy::Keep || task.inputs.absent_bytes == 0 {
            return false;
        }
        let avoided = self.avoid.get(&task.name);
        let could = |it: &Claimant| {
            it.peer.is_some()
                && avoided.is_none_or(|peers| !peers.contains(&it.peer))
                && self.could_run(now, task, it)
        };
        now < task.ready_at + limits::HOLDER_WAIT || self.claimants.values().any(could)
    }

    /// Returns true if a worker has failed with a task, perhaps because it cannot reach the holders
    /// of its inputs, and this machine is still fetching those.
    fn awaits_copies(&self, task: &Task) -> bool {
        let is_copying = |name| self.places.presence(name) == Presence::Copying;
        task.failures > 0 && task.inputs.products.iter().any(is_copying)
    }

    /// Returns true if this machine runs all ready thunks in less time than the transfers of this
    /// one would take.
    fn is_too_far(&self, now: Time, task: &Task, worker: &Claimant) -> bool {
        let Some(own) = self.claimants.get(&ClaimantId::Own) else { return false };
        if !worker.line.is_slow()
            || self.own_slots(task) == 0
            || task.inputs.absent_bytes > 0
            || self.preference.includes(worker.peer)
            || !task.class.fits(&own.capabilities)
        {
            return false;
        }
        let times = self.run_times.get(Kind::of(&task.thunk));
        let rounds = (self.ready_queues.len() as u64).div_ceil(self.own_slots(task).into());
        let transfers = worker.line.cost(task.inputs.upload_bytes, self.returned_bytes(task));
        // The estimate is wrong if this machine is busy with something that takes much longer.
        let is_moving = now < own.last_granted.max(task.ready_at) + transfers;
        rounds > 0 && times.runs > 0 && is_moving && times.mean.saturating_mul(rounds) < transfers
    }

    /// Returns the expected size of the outputs that this machine would fetch from a worker. Archives
    /// and links are about as large as their inputs.
    fn returned_bytes(&self, task: &Task) -> u64 {
        if task.wish.outputs == OutputPolicy::Keep {
            return 0;
        }
        let known = self.output_bytes.get(&Kind::of(&task.thunk)).copied();
        known.unwrap_or_else(|| total_bytes(&task.inputs.products))
    }

    /// Returns the leases that an idle slot of this machine should take over, the newest first:
    /// those that wait for inputs, and those whose large outputs take long to arrive.
    pub(super) fn leases_in_transfer(&self, now: Time) -> [VecDeque<LeaseId>; 2] {
        let [mut fetching, mut returning] = [VecDeque::new(), VecDeque::new()];
        for (lease, granted) in self.granted.iter().rev() {
            let Some(task) = self.tasks.get(&granted.run) else { continue };
            let peer = self.claimants.get(&granted.claimant).and_then(|it| it.peer);
            let is_bound = task.inputs.absent_bytes > 0
                || task.wish.known_at.is_some()
                || self.own_slots(task) == 0;
            if is_bound || task.leases.len() > 1 || self.preference.includes(peer) {
                continue;
            }
            match &granted.pending {
                None if granted.started.is_none() && granted.at + limits::LEASE_STALE <= now => {
                    fetching.push_back(*lease);
                }
                Some((_, signed)) => {
                    let values: Vec<ValueName> = signed.reduction.values().collect();
                    let waited = granted.ended.map_or(Span::ZERO, |ended| now - ended);
                    if total_bytes(&values) > limits::TRANSFER_PIECE_BYTES.into()
                        && waited >= limits::LATE_RUN_TIME_MIN
                    {
                        returning.push_back(*lease);
                    }
                }
                None => {}
            }
        }
        [fetching, returning]
    }
}

fn files(thunk: &Thunk) -> impl Iterator<Item = ValueName> {
    let spec = thunk.spec();
    let files = spec.inputs.values().filter(|input| input.mode != InputMode::Tree);
    files.map(|input| &input.source).chain(&spec.stdin).filter_map(|source| match source {
        Source::Value(name) => Some(*name),
        Source::Output(_) => None,
    })
}
