//! Publication: which records are sent to which peer, and when.
//!
//! Goals: one message to a peer has all new records for it; reductions are sent before provider
//! records; records per second and concurrent messages are bounded; a record that too few peers stored is
//! retried with growing delays; a stored record is published again before it expires. Non-goals:
//! checking that the node still has a key (the driver does, when it sends), and detecting departures: a
//! peer that does not answer is skipped until the next round.

use std::collections::{BTreeMap, BTreeSet};

use super::{Closest, Target, Unplaced, unplaced};
use crate::limits;
use crate::peer::PeerId;
use crate::random::Random;
use crate::time::{Span, Time};
use crate::wire::records::RecordKey;

/// Number of failures after which the delay stops growing: 10 s doubled that often exceed an hour.
const FAILURES_MAX: u32 = 9;

/// Number of copies of a record that may be missing without another attempt.
const COPIES_SPARE: usize = 2;

/// Maximum delay after failures.
const RETRY_MAX: Span = Span::from_s(60 * 60);

/// Input of the state machine.
#[derive(Debug)]
pub enum Input {
    /// Publish this record from now on, until [`Input::Unpublish`].
    Publish(RecordKey),
    /// Stop publishing this record.
    Unpublish(RecordKey),
    /// The answer to [`Effect::FindClosest`], without peers if none could be found.
    Closest(Closest),
    /// The result of [`Effect::Send`]: the number of records of the batch, from the first one, that
    /// the peer stored; `None` if the peer did not answer.
    Sent(PeerId, Option<u32>),
    /// A member joined, and there are now this many others.
    Joined(usize),
}

/// Effect for the driver to perform. Each one must be answered.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Effect {
    /// Find the peers closest to this target.
    FindClosest(Target),
    /// Ask a peer to store these records, in this order.
    Send(PeerId, Vec<RecordKey>),
}

/// Counters for status and reports.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct PublishCounters {
    /// Records that are published, or will be.
    pub records: usize,
    /// Messages sent.
    pub messages: u64,
    /// Records in those messages.
    pub sent: u64,
    /// Walks through the mesh.
    pub walks: u64,
    /// Records refused because the limit was reached.
    pub refused: u64,
}

#[derive(Debug)]
struct PublishedRecord {
    due: Time,
    failures: u32,
    /// Number of peers that stored the record in the last round.
    copies: u32,
}

/// One round: the destinations of its records, and their progress.
#[derive(Debug, Default)]
struct Sweep {
    keys: BTreeMap<RecordKey, u32>,
    unplaced: Unplaced,
    asked: Option<Target>,
    /// Number of peers that store each record.
    replicas: usize,
    /// True if too few peers have stored one of its records in the last round.
    is_retry: bool,
    outbox: BTreeMap<PeerId, BTreeSet<RecordKey>>,
    sending: BTreeMap<PeerId, Vec<RecordKey>>,
}

/// State machine for publication. One per node.
#[derive(Debug)]
pub struct Publisher {
    records: BTreeMap<RecordKey, PublishedRecord>,
    /// Due records by kind, then by time. Records in the current sweep are not included.
    due: BTreeSet<(bool, Time, RecordKey)>,
    sweep: Option<Sweep>,
    /// Start of the last sweep.
    swept: Option<Time>,
    /// Time when the rate limit allows the next message.
    send_at: Time,
    random: Random,
    counts: PublishCounters,
}

fn is_provider(key: &RecordKey) -> bool {
    matches!(key, RecordKey::Provider(_))
}

impl Publisher {
    /// Returns a machine without records. Different seeds keep nodes from acting in step.
    pub fn new(seed: u64) -> Self {
        Self {
            records: BTreeMap::new(),
            due: BTreeSet::new(),
            sweep: None,
            swept: None,
            send_at: Time::ZERO,
            random: Random::new(seed),
            counts: PublishCounters::default(),
        }
    }

    /// Returns the counters.
    pub fn counts(&self) -> PublishCounters {
        PublishCounters { records: self.records.len(), ..self.counts }
    }

    /// Returns true if this record is published.
    pub fn has(&self, key: &RecordKey) -> bool {
        self.records.contains_key(key)
    }

    /// Returns true if the current round repeats records, so that the peers which seem closest
    /// may be absent.
    pub fn is_retrying(&self) -> bool {
        self.sweep.as_ref().is_some_and(|sweep| sweep.is_retry)
    }

    /// Applies one input and appends its effects.
    pub fn handle(&mut self, now: Time, input: Input, effects: &mut Vec<Effect>) {
        match input {
            Input::Publish(key) => self.on_publish(now, key),
            Input::Unpublish(key) => self.on_unpublish(key),
            Input::Closest(closest) => self.on_closest(&closest),
            Input::Sent(peer, stored) => self.on_sent(peer, stored),
            Input::Joined(others) => self.on_joined(now, others),
        }
        self.advance(now, effects);
    }

    /// Returns the time when [`Self::handle_timeout`] must be called.
    pub fn next_deadline(&self) -> Option<Time> {
        match &self.sweep {
            Some(sweep) => sweep.can_send().then_some(self.send_at),
            None => self.first_due().map(|(_, due, _)| due),
        }
    }

    /// Performs all actions that are due.
    pub fn handle_timeout(&mut self, now: Time, effects: &mut Vec<Effect>) {
        self.advance(now, effects);
    }

    fn on_publish(&mut self, now: Time, key: RecordKey) {
        if self.records.contains_key(&key) {
            return;
        }
        if self.records.len() >= limits::RECORDS_PUBLISHED {
            self.counts.refused += 1;
            return;
        }
        let gathered = now + limits::RECORDS_GATHER;
        let round = self.swept.map(|swept| swept + limits::RECORDS_ROUND);
        let due = round.map_or(gathered, |round| round.max(gathered));
        self.records.insert(key, PublishedRecord { due, failures: 0, copies: 0 });
        self.due.insert((is_provider(&key), due, key));
    }

    fn on_unpublish(&mut self, key: RecordKey) {
        if let Some(record) = self.records.remove(&key) {
            self.due.remove(&(is_provider(&key), record.due, key));
        }
    }

    fn on_closest(&mut self, closest: &Closest) {
        let Some(sweep) = &mut self.sweep else { return };
        if sweep.asked != Some(closest.target) {
            return;
        }
        (sweep.asked, sweep.replicas) = (None, closest.replicas());
        if closest.peers.is_empty() {
            // There are no peers now, so all records are retried later.
            sweep.unplaced.clear();
        }
        for (key, peers) in closest.place(&mut sweep.unplaced) {
            for peer in peers {
                sweep.outbox.entry(peer).or_default().insert(key);
            }
        }
    }

    fn on_sent(&mut self, peer: PeerId, stored: Option<u32>) {
        let Some(sweep) = &mut self.sweep else { return };
        let Some(keys) = sweep.sending.remove(&peer) else { return };
        let count = stored.unwrap_or(0) as usize;
        for key in keys.iter().take(count) {
            *sweep.keys.entry(*key).or_default() += 1;
        }
        if count < keys.len() {
            // The peer is gone, or its store is full.
            sweep.outbox.remove(&peer);
        }
    }

    /// Schedules records again that have fewer copies than possible.
    fn on_joined(&mut self, now: Time, others: usize) {
        let wanted = others.min(limits::RECORD_REPLICAS) as u32;
        let due = now + limits::RECORDS_GATHER;
        for (key, record) in &mut self.records {
            let entry = (is_provider(key), record.due, *key);
            if record.copies < wanted && record.due > due && self.due.remove(&entry) {
                (record.due, record.failures) = (due, 0);
                self.due.insert((entry.0, due, *key));
            }
        }
    }

    fn advance(&mut self, now: Time, effects: &mut Vec<Effect>) {
        if self.sweep.as_ref().is_some_and(Sweep::is_over) {
            self.end_sweep(now);
        }
        if self.sweep.is_none() && self.first_due().is_some_and(|(_, due, _)| due <= now) {
            self.begin_sweep(now);
        }
        let Some(sweep) = &mut self.sweep else { return };
        if let (None, Some((_, key))) = (sweep.asked, sweep.unplaced.first()) {
            let target = Target::of(key);
            sweep.asked = Some(target);
            self.counts.walks += 1;
            return effects.push(Effect::FindClosest(target));
        }
        while now >= self.send_at
            && sweep.can_send()
            && let Some((peer, keys)) = sweep.next_batch()
        {
            self.counts.messages += 1;
            self.counts.sent += keys.len() as u64;
            let rate =
                limits::RECORDS_PER_SECOND * sweep.replicas as u64 / limits::RECORD_REPLICAS as u64;
            let cost = Span::from_s(keys.len() as u64) / rate;
            self.send_at = self.send_at.max(now) + cost.max(limits::RECORDS_PAUSE);
            effects.push(Effect::Send(peer, keys));
        }
    }

    fn first_due(&self) -> Option<(bool, Time, RecordKey)> {
        let first = |provider| self.due_of_kind(provider).next().copied();
        [first(false), first(true)].into_iter().flatten().min_by_key(|(_, due, _)| *due)
    }

    fn due_of_kind(&self, provider: bool) -> impl Iterator<Item = &(bool, Time, RecordKey)> {
        let from = (provider, Time::ZERO, RecordKey::Reduction(LOWEST));
        self.due.range(from..).take_while(move |(kind, _, _)| *kind == provider)
    }

    fn begin_sweep(&mut self, now: Time) {
        let mut sweep = Sweep::default();
        // Records that are due soon need no round of their own.
        let until = now + limits::RECORDS_GATHER;
        let of_kind = |provider| self.due_of_kind(provider).take_while(|(_, due, _)| *due <= until);
        let due = of_kind(false).chain(of_kind(true)).take(limits::RECORDS_SWEEP);
        for entry in due.copied().collect::<Vec<_>>() {
            self.due.remove(&entry);
            sweep.keys.insert(entry.2, 0);
            sweep.is_retry |= self.records.get(&entry.2).is_some_and(|it| it.failures > 0);
            sweep.unplaced.insert(unplaced(entry.2));
        }
        self.sweep = Some(sweep);
        self.swept = Some(now);
    }

    fn end_sweep(&mut self, now: Time) {
        let Sweep { keys, replicas, .. } = self.sweep.take().unwrap_or_default();
        let needed = replicas.saturating_sub(COPIES_SPARE).max(1);
        for (key, stored) in keys {
            let Some(record) = self.records.get_mut(&key) else { continue };
            record.copies = stored;
            record.failures =
                if stored as usize >= needed { 0 } else { (record.failures + 1).min(FAILURES_MAX) };
            let wait = match record.failures {
                0 => limits::RECORD_REPUBLISH,
                failures => {
                    limits::RECORDS_RETRY.saturating_mul(1 << (failures - 1)).min(RETRY_MAX)
                }
            };
            // The random part, up to an eighth, separates records that were published together.
            record.due = now + (wait - self.random.span_below(wait / 8));
            self.due.insert((is_provider(&key), record.due, key));
        }
    }
}

/// Lowest key of all.
const LOWEST: crate::name::ThunkName =
    crate::name::ThunkName(crate::name::Digest { sha256: [0; 32], length: 0 });

impl Sweep {
    fn is_over(&self) -> bool {
        let placed = self.unplaced.is_empty() && self.asked.is_none();
        placed && self.outbox.is_empty() && self.sending.is_empty()
    }

    /// Returns true if everything is placed, so that messages are as full as possible, and a peer
    /// is free.
    fn can_send(&self) -> bool {
        let placed = self.unplaced.is_empty() && self.asked.is_none();
        placed && self.sending.len() < limits::RECORDS_SENDING && self.next_peer().is_some()
    }

    fn next_peer(&self) -> Option<PeerId> {
        self.outbox.keys().find(|peer| !self.sending.contains_key(peer)).copied()
    }

    fn next_batch(&mut self) -> Option<(PeerId, Vec<RecordKey>)> {
        let peer = self.next_peer()?;
        let outbox = self.outbox.get_mut(&peer)?;
        let keys: Vec<RecordKey> =
            std::iter::from_fn(|| outbox.pop_first()).take(limits::RECORDS_BATCH).collect();
        if outbox.is_empty() {
            self.outbox.remove(&peer);
        }
        self.sending.insert(peer, keys.clone());
        Some((peer, keys))
    }
}
