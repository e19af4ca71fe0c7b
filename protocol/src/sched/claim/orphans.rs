//! Orphans: long jobs that continue although their claim streams have broken.
//!
//! A job is known by its thunk, so that one mechanism serves an outage, a suspended requester, a new address and the new
//! leader of a submitted job. The result of an orphan that ends is in the worker's memo, from which the next lease is
//! answered.

use std::collections::BTreeMap;

use super::job::{JobState, Stage};
use super::{Claims, Effect, JobKey};
use crate::limits;
use crate::name::ThunkName;
use crate::thunk::Platform;
use crate::time::{Span, Time};
use crate::wire::claim::{FromWorker, ThunkHint};
use crate::wire::offer::{Offer, ResourceClass};

/// Orphans by the keys under which the driver knows them.
#[derive(Default)]
pub(super) struct Orphans(BTreeMap<JobKey, Orphan>);

struct Orphan {
    name: ThunkName,
    started: Time,
    /// Time when it ended successfully.
    ended: Option<Time>,
    cores: u32,
    /// Time at which it is stopped, or forgotten.
    until: Time,
}

impl Orphans {
    fn unfinished(&self) -> impl Iterator<Item = (&JobKey, &Orphan)> {
        self.0.iter().filter(|(_, orphan)| orphan.ended.is_none())
    }

    /// Returns an offer as it applies to this worker: its awaited thunks are work if they may be these orphans.
    pub(super) fn resolve(&self, mut offer: Offer, platform: Platform) -> Offer {
        let awaited = offer.ready.remove(&ResourceClass::AWAITED).filter(|_| !self.0.is_empty());
        let fitting = ResourceClass { platform, memory_mib_log2: None, ..ResourceClass::AWAITED };
        offer.ready.extend(awaited.map(|count| (fitting, count)));
        offer
    }

    pub(super) fn running(&self) -> usize {
        self.unfinished().count()
    }

    pub(super) fn cores(&self) -> u32 {
        self.unfinished().map(|(_, orphan)| orphan.cores).sum()
    }

    pub(super) fn next_deadline(&self) -> Option<Time> {
        self.0.values().map(|orphan| orphan.until).min()
    }

    /// Returns the run time of each.
    pub(super) fn run_times(&self, now: Time) -> BTreeMap<ThunkHint, Span> {
        let time = |it: &Orphan| (ThunkHint::of(it.name), it.ended.unwrap_or(now) - it.started);
        self.0.values().map(time).collect()
    }

    /// Records the end of a job if it is an orphan, and returns its cores.
    pub(super) fn end(&mut self, now: Time, key: JobKey, is_success: bool) -> Option<u32> {
        let orphan = self.0.get_mut(&key).filter(|orphan| orphan.ended.is_none())?;
        let cores = orphan.cores;
        orphan.ended = Some(now);
        if !is_success {
            self.0.remove(&key);
        }
        Some(cores)
    }

    /// Forgets an orphan that has reduced this thunk. Returns false if there is none.
    pub(super) fn take_ended(&mut self, name: ThunkName) -> bool {
        self.0.extract_if(.., |_, it| it.name == name && it.ended.is_some()).count() > 0
    }
}

impl Claims {
    /// Turns the job of a broken stream into an orphan. Returns false if it is not worth it.
    pub(super) fn orphan(&mut self, now: Time, job: JobKey) -> bool {
        let Some(stream) = self.streams.get(&job.stream).filter(|it| it.resumes) else {
            return false;
        };
        // A stream that ends between two heartbeats was closed, most likely by the end of the requester's node.
        let is_closed = now < stream.last_received + limits::CLOSED_WITHIN;
        let Some(&JobState { name, key, stage: Stage::Running { since, cores }, .. }) =
            self.jobs.get(&job)
        else {
            return false;
        };
        let has_room = self.drain.is_none() && self.orphans.0.len() < limits::CLAIM_LEASES;
        if !has_room || now - since < limits::RESUME_RUN_TIME {
            return false;
        }
        self.remove_job(now, job);
        self.running_cores += cores;
        let until = now
            + if is_closed { limits::SUCCESSOR_WAIT } else { limits::RESUME_WAIT.max(now - since) };
        self.orphans.0.insert(key, Orphan { name, started: since, ended: None, cores, until });
        true
    }

    /// Continues a running orphan under a new lease. Returns false if the thunk has none.
    pub(super) fn adopt(
        &mut self,
        now: Time,
        job: JobKey,
        name: ThunkName,
        effects: &mut Vec<Effect>,
    ) -> bool {
        let found = self.orphans.unfinished().find(|(_, orphan)| orphan.name == name);
        let has_room = self.jobs.len() < limits::CLAIM_LEASES;
        let Some((&key, &Orphan { started, cores, .. })) = found.filter(|_| has_room) else {
            return false;
        };
        self.charge(now);
        let Some(stream) = self.streams.get_mut(&job.stream) else { return false };
        self.orphans.0.remove(&key);
        stream.leases.insert(job.lease);
        stream.running_cores += cores;
        let (stage, fetched) = (Stage::Running { since: started, cores }, Some(started));
        self.jobs.insert(job, JobState { name, key, order: 0, arrived: started, fetched, stage });
        self.send(now, job.stream, FromWorker::Started(job.lease), effects);
        true
    }

    /// Returns the current lease of the job that the driver knows by this key.
    pub(super) fn lease_of(&self, key: JobKey) -> Option<JobKey> {
        let adopted = || self.jobs.iter().find(|(_, state)| state.key == key).map(|(job, _)| *job);
        self.jobs.contains_key(&key).then_some(key).or_else(adopted)
    }

    /// Stops the orphans whose time is over at `now`.
    pub(super) fn drop_orphans(&mut self, now: Time, effects: &mut Vec<Effect>) {
        for (key, orphan) in self.orphans.0.extract_if(.., |_, orphan| orphan.until <= now) {
            if orphan.ended.is_none() {
                self.running_cores -= orphan.cores;
                effects.push(Effect::Stop(key));
            }
        }
    }
}
