//! Turns: the order in which a worker serves its requesters.
//!
//! One number decides: a requester's *service*, the time that it has had here, over its weight. The least served
//! requester gets the next free slot. It also gets the *seat*, the right to a claim, of one that is a [`TURN`] ahead.
//! No running job is stopped for this.
//!
//! Service is time of the whole worker. Core time from many slots would take too long to make up after they shrink.
//!
//! The start of a job deducts its requester's service beyond [`HEAD_START`] from that of all. This is the virtual
//! time of start-time fair queueing (Goyal, Vin and Cheng, SIGCOMM 1996), with a bounded credit for those that were
//! absent. A small build therefore goes before a batch, and a second batch soon shares with the first.
//!
//! Non-goal: fairness across workers, each of which keeps its own books. A requester divides its share among its sessions.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::job::{JobState, Stage, Stream};
use super::{Claims, JobKey};
use crate::limits::{self, HEAD_START};
use crate::name::{ThunkName, ValueName};
use crate::peer::{PeerId, StreamId};
use crate::random::Random;
use crate::sched::offer::OfferTable;
use crate::thunk::Thunk;
use crate::time::{Span, Time};
use crate::wire::claim::Capabilities;

/// Service by which a requester must be ahead of another to lose its seat to it. Each change costs a
/// claim, and the inputs of the leases that go back.
pub(super) const TURN: Span = Span::from_s(5);

/// Time that a busy core counts for when a slot is free. A job may hold its core for hours, so a head start gives only
/// three quarters of a large worker.
const BUSY_CORE: Span = HEAD_START.saturating_mul(2);

/// Seat for a further requester, as the most service that this may have had.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Vacancy(Span);

impl Vacancy {
    const FREE: Self = Self(Span::MAX);

    pub(super) fn admits(self, service: Span) -> bool {
        service <= self.0
    }
}

/// The part of a worker's state from which follows whose turn it is.
pub(in crate::sched) struct Turns<'a> {
    me: &'a Capabilities,
    holds: &'a BTreeSet<ValueName>,
    offer_table: &'a OfferTable,
    weights: &'a BTreeMap<PeerId, u32>,
    streams: &'a BTreeMap<StreamId, Stream>,
    jobs: &'a BTreeMap<JobKey, JobState>,
    slots: u32,
    running_cores: u32,
    led: u32,
    is_draining: bool,
}

impl<'a> Turns<'a> {
    pub(in crate::sched) fn of(claims: &'a Claims) -> Self {
        let Claims { me, holds, offer_table, weights, streams, jobs, .. } = claims;
        let Claims { slots, running_cores, led, .. } = *claims;
        let is_draining = claims.drain.is_some();
        Self {
            me,
            holds,
            offer_table,
            weights,
            streams,
            jobs,
            slots,
            running_cores,
            led,
            is_draining,
        }
    }

    fn weight(&self, requester: PeerId) -> u32 {
        self.weights.get(&requester).map_or(1, |weight| (*weight).clamp(1, limits::CREDIT_WEIGHT))
    }

    /// Returns the service that the running jobs of a stream get in this time.
    fn cost(&self, stream: &Stream, time: Span) -> Span {
        let cores = self.slots.max(self.running_cores).max(1);
        time.saturating_mul(stream.running_cores.into()) / (cores * self.weight(stream.peer)).into()
    }

    /// Returns the place of a requester in the queue for a free slot; the lowest is first.
    fn rank(&self, stream: &Stream) -> Span {
        self.offer_table.served(stream.peer) + self.cost(stream, BUSY_CORE)
    }

    /// Returns the oldest queued job of the requester whose turn it is, with its cores.
    pub(super) fn next_queued(&self) -> Option<(JobKey, ThunkName, Arc<Thunk>, u32)> {
        let queued = self.jobs.iter().filter_map(|(job, state)| {
            let Stage::Queued { thunk, .. } = &state.stage else { return None };
            let stream = self.streams.get(&job.stream).filter(|it| !it.is_suspended)?;
            Some(((self.rank(stream), state.order), (*job, state.name, thunk)))
        });
        let (_, (job, name, thunk)) = queued.min_by_key(|(rank, _)| *rank)?;
        // A thunk that wants more cores than there are gets all of them, alone.
        Some((job, name, thunk.clone(), u32::from(thunk.spec().limits.cpus).min(self.slots)))
    }

    /// Returns the part of some slots that a requester gets among those with work.
    pub(super) fn share(&self, slots: u32, peer: PeerId, stream: Option<&Stream>) -> u32 {
        let leaving = stream.is_some_and(|stream| stream.leaving.is_some() || stream.is_suspended);
        let full = self.jobs.len() >= limits::CLAIM_LEASES;
        if slots == 0 || self.is_draining || leaving || full {
            return 0;
        }
        let active = self.streams.values().filter(|other| other.is_active() && other.peer != peer);
        let (own, others) = (self.weight(peer), active.map(|other| self.weight(other.peer)));
        slots.saturating_mul(own).div_ceil(own + others.sum::<u32>() + self.led.min(1)).max(1)
    }

    /// Returns the service that a requester will have had after another turn.
    fn outlook(&self, stream: &Stream) -> Span {
        self.offer_table.served(stream.peer) + self.cost(stream, TURN)
    }

    /// Returns the seat of a stream, if any requester can be a turn behind it.
    fn seat_of(&self, stream: &Stream) -> Option<Vacancy> {
        self.outlook(stream).checked_sub(TURN).map(Vacancy)
    }

    /// Returns the seat for a further claim. A worker has one for each slot, up to [`limits::CLAIM_STREAMS`].
    pub(super) fn vacancy(&self) -> Option<Vacancy> {
        let without_cores = self.streams.values().filter(|it| it.running_cores == 0).count();
        if self.is_draining || without_cores >= 2 * limits::CLAIM_STREAMS {
            return None;
        }
        let is_idle = self.has_idle_slot();
        let mut seats = Vec::from_iter(self.streams.values().map(|stream| {
            if !stream.leases.is_empty() {
                return if is_idle { Some(Vacancy::FREE) } else { self.seat_of(stream) };
            }
            // A worker leaves a crowd, or a claim that has got nothing, in its own time: see `follow_offers`.
            let is_free =
                if stream.crowd > 0 { stream.leaving.is_some() } else { stream.has_leased };
            is_free.then_some(Vacancy::FREE)
        }));
        seats.sort_unstable();
        let last = (self.slots as usize).min(limits::CLAIM_STREAMS).checked_sub(1)?;
        seats.get(last).copied().unwrap_or(Some(Vacancy::FREE))
    }

    /// Returns the best requester for a seat, among those that are not served yet.
    pub(super) fn choose(
        &self,
        now: Time,
        vacancy: Vacancy,
        random: &mut Random,
    ) -> Option<PeerId> {
        let is_candidate = |peer| {
            vacancy.admits(self.offer_table.served(peer))
                && self.streams.values().all(|stream| stream.peer != peer)
        };
        self.offer_table.choose_among(now, self.me, self.holds, is_candidate, random)
    }

    /// Returns the next stream to suspend or to resume.
    fn next_change(&self) -> Option<StreamId> {
        let seated = || self.streams.iter().filter(|(_, it)| it.has_leased && it.is_active());
        let (count, most) = (seated().count(), seated().max_by_key(|(_, it)| self.outlook(it)));
        if let Some((id, stream)) = most.filter(|_| count > limits::CLAIM_STREAMS) {
            let others_fill_the_slots =
                self.jobs.len() - stream.leases.len() >= self.slots as usize;
            if others_fill_the_slots {
                return Some(*id);
            }
        }
        let suspended = self.streams.iter().filter(|(_, it)| it.is_suspended);
        let (id, least) = suspended.min_by_key(|(_, it)| self.outlook(it))?;
        let seat = most.and_then(|(_, stream)| self.seat_of(stream));
        let is_due = seat.is_some_and(|seat| seat.admits(self.outlook(least)));
        (is_due || count < limits::CLAIM_STREAMS || self.has_idle_slot()).then_some(*id)
    }

    /// Returns the number of cores for which the next job waits.
    pub(in crate::sched) fn next_cores(&self) -> Option<u32> {
        self.next_queued().map(|(.., cores)| cores)
    }

    /// Returns true if slots would be idle with all leases running.
    pub(super) fn has_idle_slot(&self) -> bool {
        (self.jobs.len() as u64) < u64::from(self.slots.saturating_sub(self.led))
    }
}

impl Claims {
    /// Adds the time of the running jobs to the service of their requesters. Only the start or the end of a job calls
    /// this, so that heartbeats change no decision.
    pub(super) fn charge(&mut self, now: Time) {
        let passed = now - std::mem::replace(&mut self.charged_at, now);
        for stream in self.streams.values().filter(|stream| stream.running_cores > 0) {
            let cost = Turns::of(self).cost(stream, passed);
            self.offer_table.serve(stream.peer, cost);
        }
    }

    /// Records that a job of this stream is about to start.
    pub(super) fn begin_turn(&mut self, now: Time, id: StreamId) {
        self.charge(now);
        let Some(stream) = self.streams.get(&id) else { return };
        let excess = self.offer_table.served(stream.peer) - HEAD_START;
        self.offer_table.forgive(excess);
    }

    /// Suspends the most served requesters beyond [`limits::CLAIM_STREAMS`], and resumes those whose turn has come.
    pub(super) fn rotate(&mut self) {
        while let Some(stream) =
            Turns::of(self).next_change().and_then(|id| self.streams.get_mut(&id))
        {
            stream.is_suspended = !stream.is_suspended;
            (stream.dry_since, stream.leaving) = (None, None);
        }
    }
}
