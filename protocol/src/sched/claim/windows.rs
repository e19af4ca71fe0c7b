//! Division of a worker's slots: the next jobs to start, and the window of each requester.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::job::{JobState, Stage, Stream};
use super::turns::Turns;
use super::{Claims, Effect};
use crate::limits;
use crate::peer::{PeerId, StreamId};
use crate::time::Time;
use crate::wire::claim::{FromWorker, Open, Window};

impl Claims {
    /// Starts fetched jobs while slots are free.
    pub(super) fn start_queued(&mut self, now: Time, effects: &mut Vec<Effect>) {
        while let Some((job, name, thunk, cores)) = Turns::of(self).next_queued() {
            if cores == 0 || self.running_cores + self.led + cores > self.slots {
                return;
            }
            self.begin_turn(now, job.stream);
            let Some(state) = self.jobs.get_mut(&job) else { return };
            state.stage = Stage::Running { since: now, cores };
            self.running_cores += cores;
            if let Some(stream) = self.streams.get_mut(&job.stream) {
                stream.running_cores += cores;
            }
            self.send(now, job.stream, FromWorker::Started(job.lease), effects);
            effects.push(Effect::Run { job, name, thunk, cores });
        }
    }

    /// Prepares jobs that have waited for long, the oldest first, but never more than can start at
    /// once.
    pub(super) fn prepare_queued(&mut self, now: Time, effects: &mut Vec<Effect>) {
        let due = |state: &JobState| state.prepare_at().is_some_and(|at| at <= now);
        while self.prepared() < self.slots as usize {
            let waiting = self.jobs.iter_mut().filter(|(_, state)| due(state));
            let Some((job, state)) = waiting.min_by_key(|(_, state)| state.order) else { return };
            let Stage::Queued { thunk, is_prepared } = &mut state.stage else { return };
            *is_prepared = true;
            effects.push(Effect::Prepare(*job, state.name, Arc::clone(thunk)));
        }
    }

    /// Returns the time to prepare the next job.
    pub(super) fn next_prepare(&self) -> Option<Time> {
        let has_room = self.prepared() < self.slots as usize;
        self.jobs.values().filter(|_| has_room).filter_map(JobState::prepare_at).min()
    }

    fn prepared(&self) -> usize {
        let is_prepared =
            |state: &&JobState| matches!(state.stage, Stage::Queued { is_prepared: true, .. });
        self.jobs.values().filter(is_prepared).count()
    }

    /// Sends every requester its new window, if it has changed.
    pub(super) fn send_windows(&mut self, now: Time, effects: &mut Vec<Effect>) {
        let changed: Vec<(StreamId, Window)> = self
            .streams
            .iter()
            .map(|(id, stream)| (*id, self.window(stream.peer, Some(stream))))
            .filter(|(id, window)| self.streams[id].window != *window)
            .collect();
        for (id, window) in changed {
            if let Some(stream) = self.streams.get_mut(&id) {
                stream.window = window;
                stream.widest = stream.widest.max(window.cores());
            }
            self.send(now, id, FromWorker::Window(window), effects);
        }
    }

    /// Returns the number of slots for leases whose cores are free.
    pub(super) fn free_slots(&self) -> u32 {
        self.slots.min(self.free).saturating_sub(self.orphans.cores())
    }

    /// Returns a share of the free slots, and some prefetch, so that the next job is fetched when a slot becomes free.
    /// `None` stands for an additional requester.
    fn window(&self, peer: PeerId, stream: Option<&Stream>) -> Window {
        let slots = Turns::of(self).share(self.free_slots(), peer, stream);
        // A prefetched job would start on a core of the owner.
        let prefetch = if slots == 0 || self.free < self.slots { 0 } else { slots / 4 + 1 };
        // A requester without a core waits for the end of another's job. With a slot less, it prefers idle workers, and
        // moves the lease to one. Only a trusted member gets leases without a slot.
        let is_full = self.running_cores + self.led >= self.slots.min(self.free);
        let must_wait = is_full && stream.is_some_and(|it| it.resumes && it.running_cores == 0);
        let waiting = slots.min(must_wait.into());
        Window { slots: slots - waiting, prefetch: prefetch + waiting }
    }

    /// Marks the streams without leases and slots as dry, because their requesters do not report that they have no work.
    pub(super) fn assume_dry(&mut self, now: Time) {
        let silent = self.streams.iter().filter(|(_, it)| {
            it.leases.is_empty()
                && it.dry_since.is_none()
                && self.window(it.peer, Some(it)).slots == 0
        });
        for id in Vec::from_iter(silent.map(|(id, _)| *id)) {
            self.streams.entry(id).and_modify(|stream| stream.dry_since = Some(now));
        }
    }

    /// Keeps a stream without work open while its requester offers some or has a crowd, and no other offer is worth a try.
    /// Offers also name work that this machine cannot get yet, such as runs that wait for their workers.
    pub(super) fn follow_offers(&mut self, now: Time) {
        // A driver that places all runs sees only the first new volunteers, so these have to make way for the others.
        let is_directed = self.simulation.is_some_and(|it| it.is_directed);
        if is_directed || self.streams.values().all(Stream::is_active) {
            return;
        }
        let (attached, has_slots) = (self.attached(), self.free_slots() > 0);
        let is_idle = Turns::of(self).has_idle_slot();
        for stream in self.streams.values_mut() {
            let offered = self.offer_table.offered_until(now, &self.me, stream.peer);
            let until = if is_idle { offered.max(stream.stays_until()) } else { offered };
            let rival = self.offer_table.first_rival(now, &self.me, &attached, stream.crowd);
            let until = until.min(rival);
            stream.offered_until =
                if has_slots && until > now { until } else { stream.offered_until.min(now) };
        }
    }

    /// Schedules the search for another requester, if there is a seat for one.
    pub(super) fn plan_claim(&mut self, now: Time) {
        let idle = Turns::of(self).has_idle_slot();
        let soon = if idle { now + self.claim_spread } else { now + limits::CLAIM_SHARE };
        let planned = self.next_claim.is_some_and(|claim| now < claim && claim <= soon);
        if planned {
            return;
        }
        let Some(vacancy) = Turns::of(self).vacancy() else { return };
        let share = self.last_claim.map_or(now, |last| last + limits::CLAIM_SHARE);
        let at = if idle { now } else { share.max(now) };
        let mut random = self.random.clone();
        let spread = at + random.span_below(self.claim_spread);
        // In a simulation only claims advance the generator, so that omitted events change no delay.
        if self.simulation.is_none() {
            self.random = random;
        }
        self.next_claim = match Turns::of(self).choose(now, vacancy, &mut self.random.clone()) {
            Some(_) => Some(spread),
            None => self.offer_table.next_chance(now),
        };
    }

    fn attached(&self) -> BTreeSet<PeerId> {
        self.streams.values().map(|stream| stream.peer).collect()
    }

    /// Opens a claim stream to the best requester that is not served yet.
    pub(super) fn claim(&mut self, now: Time, effects: &mut Vec<Effect>) {
        let Some(vacancy) = Turns::of(self).vacancy() else { return };
        let mut random = self.random.clone();
        let chosen = Turns::of(self).choose(now, vacancy, &mut random);
        self.random = random;
        let Some(peer) = chosen else { return };
        let id = StreamId(self.next_stream);
        self.next_stream += 1;
        self.last_claim = Some(now);
        let window = self.window(peer, None);
        let holds = self.offer_table.held_of(&peer, &self.holds);
        self.streams.insert(id, Stream::new(now, peer, window));
        effects.push(Effect::Open(id, peer, Open { capabilities: self.me, window, holds }));
    }
}
