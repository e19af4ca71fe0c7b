//! The task that attests the results of builds, and drives the replicator.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use libp2p::futures::future::join_all;
use mesh_protocol::disclosure::Readers;
use mesh_protocol::limits;
use mesh_protocol::peer::PeerId;
use mesh_protocol::records::copies::{Candidate, Effect, Input, Outcome, Replicator};
use mesh_protocol::time::{Span, Time};
use mesh_protocol::wire::admission::Roles;
use mesh_protocol::wire::copies::{Attestation, CopyId, CopyRequest, CopyResponse, Room, Terms};
use tokio::task::{JoinSet, spawn_blocking};
use tokio::time::Instant;

use super::{Copies, CopyCounts};
use crate::deadline::sleep_until;
use crate::leasing::Leasing;
use crate::net::swarm::MemberInfo;
use crate::records::{Records, RecordsState, Request};

/// Interval at which the task looks whether the node is busy, while results wait.
const LOOK_EVERY: Duration = Duration::from_millis(250);

/// Interval at which it looks whether members that seem far have had a shorter round trip.
const MEASURE_EVERY: Duration = Duration::from_secs(2);

/// Time in which a member has to say which results it has. It bounds the delay of `mesh stop` by a suspended member.
const CHECK_PATIENCE: Span = Span::from_s(4);

/// Time in which a member has to fetch a batch, and the rate that it has to reach beyond that, in bytes per second.
const OFFER_PATIENCE: (Span, u64) = (Span::from_s(30), 50_000);

/// Runs until it is dropped.
pub(crate) async fn serve(records: Records, leasing: Leasing) {
    let Some(copies) = records.shared.copies.get().cloned() else { return };
    let mut sender = Sender {
        machine: Replicator::new(records.shared.own, Time::ZERO),
        records,
        copies,
        leasing,
        start: Instant::now(),
        sends: JoinSet::new(),
        readers: BTreeSet::new(),
        attested: Instant::now(),
        are_members_stale: true,
        round_trips: BTreeMap::new(),
        measured: Instant::now(),
        is_leaving: false,
    };
    sender.records.shared.tell_lookups(Request::Keepers(Vec::new()));
    sender.restore().await;
    loop {
        let wake = sender.step().await;
        tokio::select! {
            () = sender.copies.has_news.notified() => {}
            Some(Ok(sent)) = sender.sends.join_next() => sender.on_sent(sent),
            () = sleep_until(wake) => {}
        }
    }
}

struct Sender {
    records: Records,
    copies: Arc<Copies>,
    leasing: Leasing,
    machine: Replicator,
    start: Instant,
    sends: JoinSet<Sent>,
    /// The different readers of all results.
    readers: BTreeSet<Arc<Readers>>,
    /// Last time at which no result waited to be attested.
    attested: Instant,
    are_members_stale: bool,
    /// Shortest round trip to each present member. A single one is also long if either machine is busy.
    round_trips: BTreeMap<PeerId, Span>,
    /// Last time at which they were updated.
    measured: Instant,
    is_leaving: bool,
}

/// Result of sending a batch.
struct Sent {
    peer: PeerId,
    /// Results that this node no longer has.
    gone: Vec<CopyId>,
    outcome: Outcome,
}

impl Sender {
    fn now(&self) -> Time {
        Time::ZERO + self.start.elapsed().into()
    }

    fn apply(&mut self, input: Input) {
        self.machine.handle(self.now(), input);
    }

    /// Queues the results of earlier runs of the node.
    async fn restore(&self) {
        let copies = Arc::clone(&self.copies);
        let _ = spawn_blocking(move || {
            let keys = copies.ledger.lock().keys();
            for copy in keys.into_iter().flat_map(|key| copies.ledger.lock().read(key)) {
                copies.news.lock().held.push((copy.id(), copy.bytes, copy.readers));
            }
        })
        .await;
    }

    /// Applies all news, starts the sends that are due, and returns the time of the next step.
    async fn step(&mut self) -> Option<Instant> {
        let is_leaving = self.copies.is_leaving.load(Ordering::Relaxed);
        let expects = !self.copies.news.lock().expected.is_empty();
        let has_work = expects || !self.machine.is_settled();
        let is_busy = has_work && !self.leasing.status().await.is_idle();
        let is_overdue = self.attested.elapsed() >= limits::COPIES_OVERDUE.into();
        if !expects {
            self.attested = Instant::now();
        }
        if is_leaving || expects && (!is_busy || is_overdue) {
            self.attest(is_leaving).await;
        }
        self.take_held();
        self.meet_members().await;
        self.apply(Input::Busy(is_busy));
        if is_leaving && !std::mem::replace(&mut self.is_leaving, true) {
            self.apply(Input::Leave);
        }
        // The first look at a busy node comes in the next step.
        if has_work || is_leaving || self.machine.is_settled() {
            let mut effects = Vec::new();
            self.machine.handle_timeout(self.now(), &mut effects);
            for effect in effects {
                let shared = Arc::clone(&self.records.shared);
                self.sends.spawn(send(shared, Arc::clone(&self.copies), effect));
            }
        }
        let is_settled = self.machine.is_settled();
        let alone = (is_leaving && is_settled).then(|| self.machine.alone());
        self.copies.counts.send_replace(CopyCounts {
            kept: 0,
            waiting: self.machine.waiting(),
            alone,
        });
        let is_watching = !is_settled || !self.copies.news.lock().expected.is_empty();
        let look = (is_watching && !is_leaving).then(|| Instant::now() + LOOK_EVERY);
        let due = self
            .machine
            .next_deadline()
            .and_then(|at| self.start.checked_add((at - Time::ZERO).into()));
        look.into_iter().chain(due).min()
    }

    /// Attests the expected results that exist. The others stay expected while a build runs.
    async fn attest(&mut self, is_leaving: bool) {
        self.attested = Instant::now();
        // In this order, because a build may begin at any time.
        let names = Vec::from_iter(self.copies.news.lock().expected.keys().copied());
        let may_follow = self.leasing.status().await.builds > 0;
        let (shared, copies) = (Arc::clone(&self.records.shared), Arc::clone(&self.copies));
        let _ = spawn_blocking(move || {
            let may_attest = copies.swarm.has_roles(shared.own, Roles::WORKER);
            for thunk in names {
                let readers = copies.news.lock().expected.get(&thunk).cloned().flatten();
                let readers = readers.filter(|_| may_attest);
                let is_done =
                    readers.is_some_and(|it| shared.attest(&copies, thunk, (*it).clone()));
                if is_done || !may_follow {
                    copies.news.lock().expected.remove(&thunk);
                }
            }
            if is_leaving && may_attest {
                let parting = std::mem::take(&mut copies.news.lock().parting);
                for (thunk, requester) in parting {
                    shared.attest(&copies, thunk, Readers::only(requester));
                }
            }
        })
        .await;
    }

    fn take_held(&mut self) {
        let held = {
            let mut news = self.copies.news.lock();
            // They must count as waiting while this step greets members.
            self.copies.counts.send_modify(|it| it.waiting += news.held.len());
            std::mem::take(&mut news.held)
        };
        for (id, bytes, readers) in held {
            let shared = self.readers.get(&readers).cloned().unwrap_or_else(|| Arc::new(readers));
            self.readers.insert(Arc::clone(&shared));
            self.apply(Input::Hold(id, bytes, shared));
        }
        self.readers.retain(|readers| Arc::strong_count(readers) > 1);
    }

    /// Greets the members that need it, and gives the machine those that are present.
    async fn meet_members(&mut self) {
        let (newcomers, has_changed, has_withdrawals) = {
            let news = &mut *self.copies.news.lock();
            let (changed, withdrawn) = (&mut news.have_members_changed, &mut news.has_withdrawals);
            (
                std::mem::take(&mut news.newcomers),
                std::mem::take(changed),
                std::mem::take(withdrawn),
            )
        };
        let has_far = self.round_trips.values().any(|time| *time >= limits::FAR_ROUND_TRIP);
        let may_be_near = has_far && self.measured.elapsed() >= MEASURE_EVERY;
        self.are_members_stale |= has_changed || may_be_near && !self.machine.is_settled();
        let places = self.are_members_stale && !self.machine.is_empty();
        if !places && !has_changed && !has_withdrawals {
            return;
        }
        let greeting = self.copies.greeting();
        let has_news = greeting.terms.room == Room::All || !greeting.withdrawn.is_empty();
        let own = greeting.terms;
        if places || has_news {
            let mut members = self.copies.swarm.peers().await;
            members.retain(|it| it.is_available() && it.roles != Roles::VOLUNTEER);
            let is_due = |it: &&MemberInfo| {
                let lacks_terms = may_keep(it) && !self.copies.terms.lock().contains_key(&it.peer);
                let lacks_news = has_withdrawals || has_news && newcomers.contains(&it.peer);
                it.is_connected && (places && lacks_terms || lacks_news)
            };
            let request = CopyRequest::Greet(greeting);
            join_all(members.iter().filter(is_due).map(|it| self.greet(it.peer, &request))).await;
            if places {
                self.are_members_stale = false;
                self.note_round_trips(&members);
                let present = self.candidates(members, own);
                self.apply(Input::Members(present));
            }
        }
        let terms = self.copies.terms.lock();
        let keep_all = terms.iter().filter(|(_, it)| it.room == Room::All).map(|(peer, _)| *peer);
        let keep_all = keep_all.take(limits::PROVIDERS).collect();
        self.records.shared.tell_lookups(Request::Keepers(keep_all));
    }

    async fn greet(&self, peer: PeerId, request: &CopyRequest) {
        let copies = &self.copies;
        match copies.client.ask(peer, request, limits::LOOKUP_TIMEOUT).await {
            Ok(CopyResponse::Greeting(greeting)) => {
                let (copies, store) = (Arc::clone(copies), self.records.shared.store.clone());
                let _ = spawn_blocking(move || copies.on_greeting(&store, peer, greeting)).await;
            }
            _ => {
                let room = if copies.client.is_refused_by(peer) { Room::None } else { Room::Share };
                copies.terms.lock().entry(peer).or_insert(Terms::of(room));
            }
        }
    }

    fn note_round_trips(&mut self, members: &[MemberInfo]) {
        let shortest = members.iter().filter_map(|it| {
            let known = self.round_trips.get(&it.peer).copied();
            Some((it.peer, it.round_trip.into_iter().chain(known).min()?))
        });
        (self.round_trips, self.measured) = (shortest.collect(), Instant::now());
    }

    /// Returns the members that look-ups ask, and this node.
    fn candidates(&self, members: Vec<MemberInfo>, own: Terms) -> Vec<Candidate> {
        let known: BTreeMap<PeerId, Terms> = self.copies.terms.lock().clone();
        let is_asked = |it: &MemberInfo| !it.is_ephemeral || it.roles != Roles::WORKER;
        let others = members.into_iter().filter(is_asked).map(|it| Candidate {
            peer: it.peer,
            terms: match may_keep(&it) {
                true => known.get(&it.peer).copied().unwrap_or(Terms::of(Room::Share)),
                false => Terms::of(Room::None),
            },
            is_far: self.round_trips.get(&it.peer).is_some_and(|it| *it >= limits::FAR_ROUND_TRIP),
            name: it.name,
        });
        let swarm = &self.copies.swarm;
        let own = Candidate { peer: swarm.own(), name: swarm.name(), terms: own, is_far: false };
        others.chain([own]).collect()
    }

    fn on_sent(&mut self, Sent { peer, gone, outcome }: Sent) {
        gone.into_iter().for_each(|id| self.apply(Input::Drop(id)));
        self.apply(Input::Sent(peer, outcome));
    }
}

/// Returns true if the certificate of a member lets it keep copies.
fn may_keep(member: &MemberInfo) -> bool {
    !member.is_ephemeral && member.roles.include(Roles::WORKER)
}

async fn send(shared: Arc<RecordsState>, copies: Arc<Copies>, effect: Effect) -> Sent {
    let Effect::Send { peer, mut ids, is_urgent } = effect;
    let (reader, wanted) = (Arc::clone(&copies), ids.clone());
    let read = spawn_blocking(move || {
        let find =
            |id: CopyId| reader.find(&shared.store, id.thunk).into_iter().find(|it| it.id() == id);
        Vec::from_iter(wanted.into_iter().filter_map(find))
    });
    let Ok(all) = read.await else { return Sent { peer, gone: vec![], outcome: Outcome::Failed } };
    ids.retain(|id| all.iter().all(|copy| copy.id() != *id));
    let outcome = offer(&copies, peer, all, is_urgent).await.unwrap_or_else(|error| {
        tracing::debug!(%peer, %error, "cannot hand results to a member");
        Outcome::Failed
    });
    Sent { peer, gone: ids, outcome }
}

/// Offers a member those of the results that it lacks.
async fn offer(
    copies: &Copies,
    peer: PeerId,
    mut all: Vec<Attestation>,
    is_urgent: bool,
) -> io::Result<Outcome> {
    let mut kept = BTreeSet::new();
    for is_check in [true, false] {
        let ids = Vec::from_iter(all.iter().map(Attestation::id));
        if ids.is_empty() {
            break;
        }
        let bytes = all.iter().fold(0, |sum, copy| copy.bytes.saturating_add(sum));
        let (request, patience) = match is_check {
            true => (CopyRequest::Check(ids.clone()), CHECK_PATIENCE),
            false => (
                CopyRequest::Offer(std::mem::take(&mut all), is_urgent),
                OFFER_PATIENCE.0 + Span::from_s(bytes / OFFER_PATIENCE.1),
            ),
        };
        match copies.client.ask(peer, &request, patience).await? {
            CopyResponse::Kept(answers) if answers.len() == ids.len() => {
                kept.extend(ids.into_iter().zip(answers).filter(|(_, has)| *has).map(|(id, _)| id));
            }
            CopyResponse::Later if !is_urgent => return Ok(Outcome::Later),
            _ => return Err(io::Error::other("its answer does not fit the request")),
        }
        all.retain(|copy| !kept.contains(&copy.id()));
    }
    Ok(Outcome::Kept(kept))
}
