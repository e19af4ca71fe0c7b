//! The task for records: selects the next event, applies it to a state machine, and performs the
//! effects.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;

use mesh_protocol::limits;
use mesh_protocol::peer::PeerId;
use mesh_protocol::records::lookup::{self, Lookups, QuestionId};
use mesh_protocol::records::publish::{self, Publisher};
use mesh_protocol::records::{Closest, Target};
use mesh_protocol::time::{Span, Time};
use mesh_protocol::wire::copies::{Attestation, CopyRequest, CopyResponse};
use mesh_protocol::wire::records::{Record, RecordKey, RecordRequest, RecordResponse};
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::{Known, Neighbours, RecordsState, Request};
use crate::deadline::sleep_until;
use crate::net::membership::now_s;

/// Maximum time for a peer to store a batch.
const PUBLISH: Span = Span::from_s(30);

pub(super) struct RecordsLoop {
    shared: Arc<RecordsState>,
    start: Instant,
    publisher: Publisher,
    lookups: Lookups<Known>,
    waiting: BTreeMap<RecordKey, Vec<oneshot::Sender<Vec<Known>>>>,
    tasks: JoinSet<QueryResult>,
}

/// Result of a task.
enum QueryResult {
    PublishTo(Closest),
    QueryPeers(Closest),
    /// Keys that the store no longer has, and the number of keys that the peer has processed, if it
    /// answered.
    Sent(PeerId, Vec<RecordKey>, Option<u32>),
    Answered(QuestionId, Vec<(RecordKey, Known)>),
}

impl RecordsLoop {
    pub(super) fn new(shared: Arc<RecordsState>, seed: u64) -> Self {
        Self {
            shared,
            start: Instant::now(),
            publisher: Publisher::new(seed),
            lookups: Lookups::default(),
            waiting: BTreeMap::new(),
            tasks: JoinSet::new(),
        }
    }

    /// Runs until all handles are dropped.
    pub(super) async fn serve(mut self, mut requests: mpsc::Receiver<Request>) {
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

    fn now(&self) -> Time {
        Time::ZERO + self.start.elapsed().into()
    }

    fn next_deadline(&self) -> Option<Instant> {
        let deadlines = [self.publisher.next_deadline(), self.lookups.next_deadline()];
        let next = deadlines.into_iter().flatten().min()?;
        Some(self.start + (next - Time::ZERO).into())
    }

    fn on_due(&mut self) {
        let now = self.now();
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
            Request::LookUp(key, further, sender) => {
                let waiting = self.waiting.entry(key).or_default();
                waiting.retain(|sender| !sender.is_closed());
                waiting.push(sender);
                self.look_up(match further {
                    Some(peers) => lookup::Input::LookFurther(key, peers),
                    None => lookup::Input::Look(key),
                });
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
            QueryResult::Answered(question, found) => {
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
        self.publisher.handle(self.now(), input, &mut effects);
        self.perform_publish(effects);
    }

    fn look_up(&mut self, input: lookup::Input<Known>) {
        let mut effects = Vec::new();
        self.lookups.handle(self.now(), input, &mut effects);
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
                    let shared = Arc::clone(&self.shared);
                    self.tasks.spawn(send(shared, peer, keys));
                }
            }
        }
    }

    fn perform_lookups(&mut self, effects: Vec<lookup::Effect<Known>>) {
        for effect in effects {
            match effect {
                lookup::Effect::FindClosest(target) => {
                    // A build cannot wait for a walk.
                    self.closest(target, false, QueryResult::QueryPeers);
                }
                lookup::Effect::Ask(question, peer, keys) => {
                    let shared = Arc::clone(&self.shared);
                    self.tasks.spawn(async move {
                        if shared.silent.lock().contains(&peer) {
                            return QueryResult::Answered(question, Vec::new());
                        }
                        QueryResult::Answered(question, ask(&shared, peer, keys).await)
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
        let neighbours = Arc::clone(&self.shared.neighbours);
        self.tasks.spawn(async move {
            let search = if walks { Neighbours::closest } else { Neighbours::closest_known };
            result(search(&*neighbours, target).await)
        });
    }
}

/// Creates the records for these keys, and sends them to a peer to store.
async fn send(shared: Arc<RecordsState>, peer: PeerId, keys: Vec<RecordKey>) -> QueryResult {
    let creator = Arc::clone(&shared);
    let made = tokio::task::spawn_blocking(move || {
        let made = |key: RecordKey| (key, creator.own_record(key));
        keys.into_iter().map(made).collect::<Vec<(RecordKey, Option<Record>)>>()
    });
    let Ok(made) = made.await else { return QueryResult::Sent(peer, Vec::new(), None) };
    let gone = made.iter().filter(|(_, record)| record.is_none()).map(|(key, _)| *key).collect();
    let positions: Vec<usize> = (0..made.len())
        .filter(|at| made.get(*at).is_some_and(|(_, made)| made.is_some()))
        .collect();
    let all = made.len();
    let records: Vec<Record> = made.into_iter().filter_map(|(_, record)| record).collect();
    if records.is_empty() {
        return QueryResult::Sent(peer, gone, Some(u32::try_from(all).unwrap_or(0)));
    }
    let answer = shared.client.ask(peer, &RecordRequest::Publish(records), PUBLISH).await;
    let kept = match answer {
        Ok(RecordResponse::Kept(kept)) => Some(kept as usize),
        Ok(RecordResponse::Found(_)) => None,
        Err(error) => {
            tracing::debug!(%peer, %error, "cannot publish records to a peer");
            None
        }
    };
    // Counts the keys before the first refused record, including those without a record.
    let kept = kept.map(|kept| positions.get(kept).copied().unwrap_or(all));
    QueryResult::Sent(peer, gone, kept.and_then(|kept| u32::try_from(kept).ok()))
}

/// Sends a query by the protocol that has copies, unless the peer refuses it.
async fn query(
    shared: &RecordsState,
    peer: PeerId,
    keys: BTreeSet<RecordKey>,
) -> io::Result<(Vec<Record>, Vec<Attestation>)> {
    let (patience, unfit) = (limits::LOOKUP_TIMEOUT, || io::Error::other("an unexpected answer"));
    if let Some(client) = shared.copies.get().map(|copies| copies.client())
        && !client.is_refused_by(peer)
    {
        match client.ask(peer, &CopyRequest::Ask(keys.clone()), patience).await {
            Ok(CopyResponse::Found(records, copies)) => return Ok((records, copies)),
            Ok(_) => return Err(unfit()),
            Err(_) if client.is_refused_by(peer) => {}
            Err(error) => return Err(error),
        }
    }
    match shared.client.ask(peer, &RecordRequest::Ask(keys), patience).await? {
        RecordResponse::Found(records) => Ok((records, Vec::new())),
        RecordResponse::Kept(_) => Err(unfit()),
    }
}

/// Counts a peer as silent for as long as queries to it time out. A suspended laptop stays connected for a while.
async fn wait_for_sign_of_life(shared: Arc<RecordsState>, peer: PeerId, key: RecordKey) {
    /// Number of queries after which a look-up tries again.
    const QUERIES: usize = 60;
    for _ in 0..QUERIES {
        let answer = query(&shared, peer, [key].into()).await;
        let has_timed_out = answer.is_err_and(|it| it.kind() == io::ErrorKind::TimedOut);
        if !has_timed_out || !shared.silent.lock().contains(&peer) {
            break;
        }
    }
    shared.silent.lock().remove(&peer);
}

/// Queries a peer, and returns the valid records, and the copies.
pub(super) async fn ask(
    shared: &Arc<RecordsState>,
    peer: PeerId,
    keys: BTreeSet<RecordKey>,
) -> Vec<(RecordKey, Known)> {
    let (records, copies) = match query(shared, peer, keys.clone()).await {
        Ok(found) => found,
        Err(error) => {
            tracing::debug!(%peer, %error, "a peer does not answer a query for records");
            if let Some(key) = keys.first().filter(|_| error.kind() == io::ErrorKind::TimedOut)
                && shared.silent.lock().insert(peer)
            {
                tokio::spawn(wait_for_sign_of_life(Arc::clone(shared), peer, *key));
            }
            return Vec::new();
        }
    };
    let registry = Arc::clone(&shared.registry);
    let checked = tokio::task::spawn_blocking(move || {
        let now_s = now_s();
        let valid = records.into_iter().filter(|record| {
            let error = record.verify(now_s, &*registry).err();
            if let Some(error) = error {
                tracing::debug!(%peer, %error, "ignoring an invalid record");
            }
            error.is_none() && keys.contains(&record.statement.key())
        });
        let copies = copies.into_iter().map(|copy| {
            (RecordKey::Reduction(copy.reduction.thunk), Known::Copy(peer, Arc::new(copy)))
        });
        let records = valid.map(|record| (record.statement.key(), Known::Record(record)));
        records.chain(copies.filter(|(key, _)| keys.contains(key))).collect()
    });
    checked.await.unwrap_or_default()
}
