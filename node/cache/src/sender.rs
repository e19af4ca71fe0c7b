//! The task that attests the results of builds, and drives the replicator.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use libp2p::futures::future::join_all;
use mesh_node_net::deadline::sleep_until;
use mesh_node_net::in_place::in_place;
use mesh_node_net::swarm::MemberInfo;
use mesh_protocol::disclosure::Readers;
use mesh_protocol::limits;
use mesh_protocol::peer::PeerId;
use mesh_protocol::records::copies::{Candidate, Effect, Input, Outcome, Replicator};
use mesh_protocol::time::{Span, Time};
use mesh_protocol::wire::admission::Roles;
use mesh_protocol::wire::cache::{CacheRequest, CacheResponse};
use mesh_protocol::wire::copies::{Attestation, CopyId, Room, Terms};
use tokio::task::{JoinSet, spawn_blocking};
use tokio::time::Instant;

use crate::client::unfit;
use crate::copies::summary_of;
use crate::members::Workload;
use crate::sweeps::Sweeps;
use crate::{CHECK_PATIENCE, CopyCounts, Request, State, TeamCache};

/// Interval at which the task looks whether the node is busy, while results wait.
const LOOK_EVERY: Duration = Duration::from_millis(250);

/// Interval at which it looks whether members that seem far have had a shorter round trip.
const MEASURE_EVERY: Duration = Duration::from_secs(2);

/// Time in which a member has to fetch a batch, and the rate that it has to reach beyond that, in bytes per second.
const OFFER_PATIENCE: (Span, u64) = (Span::from_s(30), 50_000);

impl TeamCache {
    /// Attests the results of this node, and sends copies to their keepers while `work` leaves time. Runs until it is
    /// dropped.
    pub async fn replicate(&self, work: &dyn Workload) {
        let mut sender = Sender {
            state: Arc::clone(&self.state),
            work,
            machine: Replicator::new(self.state.own, Time::ZERO),
            sweeps: Sweeps::new(Arc::clone(&self.state)),
            sends: JoinSet::new(),
            readers: BTreeSet::new(),
            attested: Instant::now(),
            are_members_stale: true,
            round_trips: BTreeMap::new(),
            measured: Instant::now(),
            hand_over: HandOver::None,
        };
        sender.attest(false).await;
        loop {
            let wake = sender.step().await;
            tokio::select! {
                () = self.state.has_news.notified() => {}
                Some(Ok(sent)) = sender.sends.join_next() => sender.on_sent(sent),
                () = sleep_until(wake) => {}
            }
        }
    }
}

/// Progress of the last handover.
#[derive(Clone, Copy, PartialEq, Eq)]
enum HandOver {
    None,
    /// The new results travel.
    Sending,
    /// A sweep checks the others.
    Sweeping,
    /// No other member has taken this number of results.
    Over(usize),
}

struct Sender<'a> {
    state: Arc<State>,
    work: &'a dyn Workload,
    machine: Replicator,
    sweeps: Sweeps,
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
    hand_over: HandOver,
}

/// Result of sending a batch.
struct Sent {
    peer: PeerId,
    /// Results that this node no longer has.
    gone: Vec<CopyId>,
    outcome: Outcome,
}

impl Sender<'_> {
    fn apply(&mut self, input: Input) {
        self.machine.handle(self.state.now(), input);
    }

    /// Applies all news, starts the sends that are due, and returns the time of the next step.
    async fn step(&mut self) -> Option<Instant> {
        let begins_hand_over = std::mem::take(&mut self.state.news.lock().wants_hand_over);
        let is_leaving = self.state.is_leaving.load(Ordering::Relaxed);
        let expects = !self.state.news.lock().expected.is_empty();
        let has_work = expects || !self.machine.is_settled();
        let is_busy = has_work && !self.work.load().await.is_idle;
        let is_overdue = self.attested.elapsed() >= limits::COPIES_OVERDUE.into();
        if !expects {
            self.attested = Instant::now();
        }
        if begins_hand_over || expects && (!is_busy || is_overdue) {
            self.attest(is_leaving).await;
        }
        self.take_held();
        self.meet_members().await;
        self.apply(Input::Busy(is_busy));
        if begins_hand_over {
            self.hand_over = HandOver::Sending;
            self.apply(Input::Leave);
        }
        // The first look at a busy node comes in the next step.
        if has_work || is_leaving || self.machine.is_settled() {
            let mut effects = Vec::new();
            self.machine.handle_timeout(self.state.now(), &mut effects);
            for effect in effects {
                self.sends.spawn(send(Arc::clone(&self.state), effect));
            }
        }
        let goes_on = self.repair().await;
        let news = self.state.news.lock();
        let alone = match self.hand_over {
            HandOver::Over(alone) if !news.wants_hand_over => Some(alone),
            _ => None,
        };
        let waiting = self.machine.waiting() + self.sweeps.waiting();
        self.state.counts.send_replace(CopyCounts { kept: 0, waiting, alone });
        let is_watching = !self.machine.is_settled() || !news.expected.is_empty();
        let look = (is_watching && !is_leaving).then(|| Instant::now() + LOOK_EVERY);
        let compare = self.sweeps.machine.next_deadline().filter(|_| !is_leaving);
        let due = [self.machine.next_deadline(), compare].into_iter().flatten();
        let due = due.filter_map(|at| self.state.started.checked_add((at - Time::ZERO).into()));
        due.chain(look).chain(goes_on.then(Instant::now)).min()
    }

    /// Takes the next step of a sweep, or begins one that is due. Returns true if another step can follow at once.
    async fn repair(&mut self) -> bool {
        self.sweeps.on_alone(self.machine.release());
        let (now, is_settled) = (self.state.now(), self.machine.is_settled());
        let is_due = || {
            self.sweeps.machine.next_deadline().is_some_and(|at| at <= now)
                || is_settled && std::mem::take(&mut self.state.news.lock().has_overflowed)
        };
        match self.hand_over {
            HandOver::Sending if !is_settled => return false,
            HandOver::Sending if self.sweeps.machine.keepers().next().is_none() => {
                let store = &self.state.store;
                self.hand_over = HandOver::Over(in_place(|| summary_of(store)).steps() as usize);
                return false;
            }
            HandOver::Sending => {
                self.hand_over = HandOver::Sweeping;
                self.sweeps.begin(now, true).await;
            }
            HandOver::Over(_) => return false,
            _ if self.sweeps.has_pages() && self.machine.has_room() => {
                self.sweeps.feed(now, &mut self.machine).await;
            }
            _ if self.sweeps.is_running() && !is_settled => return false,
            _ if self.sweeps.is_running() => {
                let is_leaving = self.hand_over == HandOver::Sweeping;
                let Some(alone) = self.sweeps.finish(is_leaving).await else { return false };
                if is_leaving {
                    self.hand_over = HandOver::Over(alone);
                }
            }
            HandOver::None if is_due() => {
                self.attest(false).await;
                self.sweeps.begin(now, false).await;
            }
            _ => return false,
        }
        true
    }

    /// Attests the expected results that exist, and those of builds without a node. The others stay expected while a
    /// build runs.
    async fn attest(&mut self, is_leaving: bool) {
        self.attested = Instant::now();
        // In this order, because a build may begin at any time.
        let names = Vec::from_iter(self.state.news.lock().expected.keys().copied());
        let (may_follow, state) = (self.work.load().await.has_builds, Arc::clone(&self.state));
        let _ = spawn_blocking(move || {
            names.into_iter().for_each(|name| state.attest_expected(name, may_follow));
            let attest = |thunk, readers| _ = state.attest(thunk, readers, false);
            if state.members.is_worker(state.own)
                && !state.members.is_ephemeral()
                && let Err(error) = state.store.copies().take_unattested(attest)
            {
                tracing::warn!(%error, "cannot attest the results of builds without a node");
            }
            if is_leaving {
                let parting = std::mem::take(&mut state.news.lock().parting);
                for (thunk, requester) in parting {
                    state.attest(thunk, Readers::only(requester), true);
                }
            }
        })
        .await;
    }

    fn take_held(&mut self) {
        let held = {
            let mut news = self.state.news.lock();
            // The replicator would drop them.
            if news.held.len() + self.machine.waiting() > limits::COPIES_KEPT {
                (news.held, news.has_overflowed) = (Vec::new(), true);
            }
            // They must count as waiting while this step greets members.
            self.state.counts.send_modify(|it| it.waiting += news.held.len());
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
            let news = &mut *self.state.news.lock();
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
        let places = self.are_members_stale && self.state.has_any.load(Ordering::Relaxed);
        if !places && !has_changed && !has_withdrawals {
            return;
        }
        let greeting = self.state.greeting();
        let has_news = greeting.terms.room == Room::All || !greeting.withdrawn.is_empty();
        let own = greeting.terms;
        if places || has_news {
            let mut members = self.state.members.peers().await;
            members.retain(|it| it.is_available() && it.roles != Roles::VOLUNTEER);
            let is_due = |it: &&MemberInfo| {
                let lacks_terms = may_keep(it) && !self.state.terms.lock().contains_key(&it.peer);
                let lacks_news = has_withdrawals || has_news && newcomers.contains(&it.peer);
                it.is_connected && (places && lacks_terms || lacks_news)
            };
            let request = CacheRequest::Greet(greeting);
            join_all(members.iter().filter(is_due).map(|it| self.greet(it.peer, &request))).await;
            if places {
                self.are_members_stale = false;
                self.note_round_trips(&members);
                let present = self.candidates(members, own);
                let (state, now) = (&self.state, self.state.now());
                let others = present.iter().filter(|it| it.peer != state.own);
                let may_return = |peer| state.members.grant_of(peer).is_some();
                self.sweeps.machine.on_members(
                    now,
                    others.map(|it| (it.peer, it.terms)),
                    may_return,
                );
                self.apply(Input::Members(present));
            }
        }
        let terms = self.state.terms.lock();
        let keep_all = terms.iter().filter(|(_, it)| it.room == Room::All).map(|(peer, _)| *peer);
        let keep_all = keep_all.take(limits::PROVIDERS).collect();
        self.state.tell_routing(Request::Keepers(keep_all));
    }

    async fn greet(&self, peer: PeerId, request: &CacheRequest) {
        let state = Arc::clone(&self.state);
        match state.client.ask(peer, request, limits::LOOKUP_TIMEOUT).await {
            Ok(CacheResponse::Greeting(greeting)) => {
                _ = spawn_blocking(move || state.on_greeting(peer, greeting)).await
            }
            _ => _ = state.terms.lock().entry(peer).or_insert(Terms::of(Room::Share)),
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
        let known: BTreeMap<PeerId, Terms> = self.state.terms.lock().clone();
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
        let state = &self.state;
        let own = Candidate { peer: state.own, name: state.own_name(), terms: own, is_far: false };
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

async fn send(state: Arc<State>, effect: Effect) -> Sent {
    let Effect::Send { peer, mut ids, is_urgent } = effect;
    let (reader, wanted) = (Arc::clone(&state), ids.clone());
    let read = spawn_blocking(move || {
        let find = |id: CopyId| reader.copies_of(id.thunk).into_iter().find(|it| it.id() == id);
        Vec::from_iter(wanted.into_iter().filter_map(find))
    });
    let Ok(all) = read.await else { return Sent { peer, gone: vec![], outcome: Outcome::Failed } };
    ids.retain(|id| all.iter().all(|copy| copy.id() != *id));
    let outcome = offer(&state, peer, all, is_urgent).await.unwrap_or_else(|error| {
        tracing::debug!(%peer, %error, "cannot hand results to a member");
        Outcome::Failed
    });
    Sent { peer, gone: ids, outcome }
}

/// Offers a member those of the results that it lacks.
async fn offer(
    state: &State,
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
            true => (CacheRequest::Check(ids.clone()), CHECK_PATIENCE),
            false => (
                CacheRequest::Offer(std::mem::take(&mut all), is_urgent),
                OFFER_PATIENCE.0 + Span::from_s(bytes / OFFER_PATIENCE.1),
            ),
        };
        match state.client.ask(peer, &request, patience).await? {
            CacheResponse::Kept(answers) if answers.len() == ids.len() => {
                kept.extend(ids.into_iter().zip(answers).filter(|(_, has)| *has).map(|(id, _)| id));
            }
            CacheResponse::Later if !is_urgent => return Ok(Outcome::Later),
            _ => return Err(unfit()),
        }
        all.retain(|copy| !kept.contains(&copy.id()));
    }
    Ok(Outcome::Kept(kept))
}
