//! The task for provider records and look-ups: selects the next event, applies it to a state machine, and performs the
//! effects.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;

use mesh_node_net::deadline::sleep_until;
use mesh_protocol::limits;
use mesh_protocol::peer::PeerId;
use mesh_protocol::records::lookup::{self, Lookups, QuestionId};
use mesh_protocol::records::publish::{self, Publisher};
use mesh_protocol::records::{Closest, Target};
use mesh_protocol::time::{Span, Time};
use mesh_protocol::wire::cache::{CacheRequest, CacheResponse};
use mesh_protocol::wire::records::RecordKey;
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::client::unfit;
use crate::{Answer, Request, State};

/// Maximum time for a peer to store a batch.
const PUBLISH: Span = Span::from_s(30);

pub(crate) struct Routing {
    state: Arc<State>,
    publisher: Publisher,
    lookups: Lookups<Answer>,
    waiting: BTreeMap<RecordKey, Vec<oneshot::Sender<Vec<Answer>>>>,
    tasks: JoinSet<QueryResult>,
}

/// Result of a task.
enum QueryResult {
    PublishTo(Closest),
    QueryPeers(Closest),
    /// Keys that the store no longer has, and the number of keys that the peer has processed, if it
    /// answered.
    Sent(PeerId, Vec<RecordKey>, Option<u32>),
    Answered(QuestionId, Vec<(RecordKey, Answer)>),
}

impl Routing {
    pub(crate) fn new(state: Arc<State>) -> Self {
        let publisher =
            Publisher::new(u64::from_le_bytes(std::array::from_fn(|at| state.own.0[at])));
        Self {
            state,
            publisher,
            lookups: Lookups::default(),
            waiting: BTreeMap::new(),
            tasks: JoinSet::new(),
        }
    }

    /// Runs until all handles are dropped.
    pub(crate) async fn serve(mut self, mut requests: mpsc::Receiver<Request>) {
        loop {
            let due = sleep_until(self.next_deadline());
            tokio::select! {
                request = requests.recv() => match request {
                    Some(request) => self.on_request(request),
                    None => return,
                },
                // Tasks do not panic. If one did, the machines would time out instead of waiting.
                Some(result) = self.tasks.join_next() => if let Ok(result) = result {
                    self.on_query_result(result);
                },
                () = due => self.on_due(),
            }
        }
    }

    fn next_deadline(&self) -> Option<Instant> {
        let deadlines = [self.publisher.next_deadline(), self.lookups.next_deadline()];
        let next = deadlines.into_iter().flatten().min()?;
        Some(self.state.started + (next - Time::ZERO).into())
    }

    fn on_due(&mut self) {
        let now = self.state.now();
        let (mut publish, mut lookups) = (Vec::new(), Vec::new());
        self.publisher.handle_timeout(now, &mut publish);
        self.lookups.handle_timeout(now, &mut lookups);
        self.perform_publish(publish);
        self.perform_lookups(lookups);
    }

    fn on_request(&mut self, request: Request) {
        match request {
            Request::Publish(keys) => {
                keys.into_iter().for_each(|key| self.publish(publish::Input::Publish(key)));
            }
            Request::AskedBy(peer) => self.look_up(lookup::Input::AskedBy(peer)),
            Request::Joined(others) => self.publish(publish::Input::Joined(others)),
            Request::Keepers(peers) => self.look_up(lookup::Input::Keepers(peers)),
            Request::LookUp(key, scope, sender) => {
                let waiting = self.waiting.entry(key).or_default();
                waiting.retain(|sender| !sender.is_closed());
                waiting.push(sender);
                self.look_up(lookup::Input::Look(key, scope));
            }
            Request::Counts(sender) => {
                // The caller may have stopped waiting.
                let _ = sender.send(self.publisher.counts());
            }
        }
    }

    fn on_query_result(&mut self, result: QueryResult) {
        match result {
            QueryResult::PublishTo(closest) => self.publish(publish::Input::Closest(closest)),
            QueryResult::QueryPeers(closest) => self.look_up(lookup::Input::Closest(closest)),
            QueryResult::Answered(question, mut found) => {
                let is_referral = |(key, it): &mut (_, Answer)| {
                    matches!(key, RecordKey::Reduction(_)) && it.result.is_none()
                };
                let referrals = found.extract_if(.., is_referral).map(|(key, it)| (key, it.holder));
                let referrals = referrals
                    .filter(|(_, it)| *it != self.state.own && !self.state.is_disconnected(*it));
                self.look_up(lookup::Input::Referred(question, referrals.collect()));
                self.look_up(lookup::Input::Answered(question, found));
            }
            QueryResult::Sent(peer, gone, kept) => {
                gone.into_iter().for_each(|key| self.publish(publish::Input::Unpublish(key)));
                self.publish(publish::Input::Sent(peer, kept));
            }
        }
    }

    fn publish(&mut self, input: publish::Input) {
        let mut effects = Vec::new();
        self.publisher.handle(self.state.now(), input, &mut effects);
        self.perform_publish(effects);
    }

    fn look_up(&mut self, input: lookup::Input<Answer>) {
        let mut effects = Vec::new();
        self.lookups.handle(self.state.now(), input, &mut effects);
        self.perform_lookups(effects);
    }

    fn perform_publish(&mut self, effects: Vec<publish::Effect>) {
        for effect in effects {
            match effect {
                publish::Effect::FindClosest(target) => {
                    // A walk opens twenty connections, so the roster is tried first.
                    self.closest(target, self.publisher.is_retrying(), QueryResult::PublishTo);
                }
                publish::Effect::Send(peer, keys) => {
                    let state = Arc::clone(&self.state);
                    self.tasks.spawn(send(state, peer, keys));
                }
            }
        }
    }

    fn perform_lookups(&mut self, effects: Vec<lookup::Effect<Answer>>) {
        for effect in effects {
            match effect {
                lookup::Effect::FindClosest(target) => {
                    // A build cannot wait for a walk.
                    self.closest(target, false, QueryResult::QueryPeers);
                }
                lookup::Effect::Ask(question, peer, keys) => {
                    let state = Arc::clone(&self.state);
                    self.tasks.spawn(async move {
                        if state.silent.lock().contains(&peer) {
                            return QueryResult::Answered(question, Vec::new());
                        }
                        QueryResult::Answered(question, ask(&state, peer, keys).await)
                    });
                }
                lookup::Effect::Done(key, found) => {
                    for sender in self.waiting.remove(&key).unwrap_or_default() {
                        let _ = sender.send(found.clone());
                    }
                }
            }
        }
    }

    fn closest(&mut self, target: Target, walks: bool, result: fn(Closest) -> QueryResult) {
        let members = Arc::clone(&self.state.members);
        self.tasks.spawn(async move { result(members.closest(target, walks).await) });
    }
}

/// Asks a peer to store provider records for those of these keys that this node still has.
async fn send(state: Arc<State>, peer: PeerId, keys: Vec<RecordKey>) -> QueryResult {
    let (provider, count) = (Arc::clone(&state), keys.len());
    let sort = move || keys.into_iter().enumerate().partition(|(_, key)| provider.provides(*key));
    let Ok::<(Vec<_>, Vec<_>), _>((provided, gone)) = tokio::task::spawn_blocking(sort).await
    else {
        return QueryResult::Sent(peer, Vec::new(), None);
    };
    let request = CacheRequest::Provide(provided.iter().map(|(_, key)| key.marker()).collect());
    let stored = match provided.is_empty() {
        true => Ok(CacheResponse::Provided(0)),
        false => state.client.ask(peer, &request, PUBLISH).await,
    };
    let processed = match stored {
        // The keys before the first refused record, including those without a record.
        Ok(CacheResponse::Provided(stored)) => {
            Some(provided.get(stored as usize).map_or(count, |(at, _)| *at) as u32)
        }
        other => {
            tracing::debug!(%peer, error = %other.err().unwrap_or_else(unfit), "cannot publish records to a peer");
            None
        }
    };
    QueryResult::Sent(peer, gone.into_iter().map(|(_, key)| key).collect(), processed)
}

/// Counts a peer as silent for as long as queries to it time out. A suspended laptop stays connected for a while.
async fn wait_for_sign_of_life(state: Arc<State>, peer: PeerId, request: CacheRequest) {
    /// Number of queries after which a look-up tries again.
    const QUERIES: usize = 60;
    for _ in 0..QUERIES {
        let answer = state.client.ask(peer, &request, limits::LOOKUP_TIMEOUT).await;
        let has_timed_out = answer.is_err_and(|it| it.kind() == io::ErrorKind::TimedOut);
        if !has_timed_out || !state.silent.lock().contains(&peer) {
            break;
        }
    }
    state.silent.lock().remove(&peer);
}

/// Queries a peer. An answer without a result names a provider.
pub(crate) async fn ask(
    state: &Arc<State>,
    peer: PeerId,
    keys: BTreeSet<RecordKey>,
) -> Vec<(RecordKey, Answer)> {
    let (results, providers) = match state
        .client
        .ask(peer, &CacheRequest::Ask(keys.clone()), limits::LOOKUP_TIMEOUT)
        .await
    {
        Ok(CacheResponse::Found { results, providers }) => (results, providers),
        other => {
            let error = other.err().unwrap_or_else(unfit);
            tracing::debug!(%peer, %error, "a peer does not answer a look-up");
            if error.kind() == io::ErrorKind::TimedOut && state.silent.lock().insert(peer) {
                let request = CacheRequest::Ask(keys.into_iter().take(1).collect());
                tokio::spawn(wait_for_sign_of_life(Arc::clone(state), peer, request));
            }
            return Vec::new();
        }
    };
    let results = results.into_iter().map(|it| {
        (
            RecordKey::Reduction(it.reduction.thunk),
            Answer { holder: peer, result: Some(Arc::new(it)) },
        )
    });
    let providers = providers.into_iter().filter(|(_, it)| state.members.is_trusted(*it));
    let providers = providers.map(|(key, holder)| (key, Answer { holder, result: None }));
    results.chain(providers).filter(|(key, _)| keys.contains(key)).collect()
}
