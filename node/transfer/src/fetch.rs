//! Fetching objects into the store. Small ones are requested in batches.

use std::collections::{BTreeSet, VecDeque};

use mesh_protocol::limits;
use mesh_protocol::name::ValueName;
use mesh_protocol::peer::PeerId;
use mesh_protocol::wire::forwarding::Referral;
use mesh_protocol::wire::transfer::{Want, WantedRange};
use mesh_store::ReceiveResult;
use tokio::time::Instant;

use super::client::{AskError, ReceivedPart, Request, TimeLimit};
use super::in_flight::{Leads, PATIENCE};
use super::{FetchError, Route, TransferState, blocking};
use crate::LACKS;

impl FetchError {
    /// Returns true if the last source failed to answer, so that a later fetch may succeed.
    pub fn is_interruption(&self) -> bool {
        matches!(self, Self::Nowhere { last: Some(last), .. } if last != LACKS)
    }
}

/// Result of requesting a batch from one peer.
pub(super) enum BatchResult {
    /// The peer answered, and the objects that it sent are stored.
    Answered {
        /// True if it sent all objects.
        is_complete: bool,
        /// Objects that it referred to forwarders.
        referred: Vec<(ValueName, Referral)>,
    },
    /// The peer exceeded the brief time limit. The objects that arrived are stored.
    IsSlow,
    /// The peer sent false bytes, broke a rule, or its stream failed.
    Failed(String),
}

/// Content of an answer.
#[derive(Default)]
struct Collected {
    /// Objects that arrived completely.
    whole: Vec<(ValueName, Vec<u8>)>,
    referred: Vec<(ValueName, Referral)>,
}

impl TransferState {
    pub(super) async fn fetch(
        &self,
        names: BTreeSet<ValueName>,
        route: Route<'_>,
    ) -> Result<(), FetchError> {
        let mut names = self.missing(names).await?;
        let peers: BTreeSet<PeerId> = match route.referrer() {
            // Hints add nothing to the origin's referrals, and do not justify a second fetch.
            Some(origin) => [origin].into(),
            None => route.sources.origin.iter().chain(&route.sources.hints).copied().collect(),
        };
        let mut late = Vec::new();
        while let Some(largest) = names.iter().max_by_key(|name| name.digest().length) {
            if largest.digest().length > limits::TRANSFER_OBJECT_BYTES {
                return Err(FetchError::TooMuch(*largest, "larger than an object may be"));
            }
            let mut joined = self.in_flight.join(names.clone(), &peers, &late);
            // Another fetch may have ended since `missing` checked the store.
            let missing = self.missing(joined.leads.names().collect()).await?;
            let stored: Vec<ValueName> =
                joined.leads.names().filter(|name| !missing.contains(name)).collect();
            stored.into_iter().for_each(|name| joined.leads.complete(name));
            self.lead(joined.leads, route).await?;
            // Other fetches have deadlines. This one takes over those that fail or take too long.
            late.clear();
            let deadline = Instant::now() + PATIENCE.into();
            for follow in joined.follows {
                late.extend(follow.wait(deadline).await);
            }
            names = self.missing(names).await?;
        }
        Ok(())
    }

    async fn missing(&self, names: BTreeSet<ValueName>) -> Result<BTreeSet<ValueName>, FetchError> {
        if names.is_empty() {
            return Ok(names);
        }
        let store = self.store.clone();
        let find =
            move || names.into_iter().filter(|name| !store.contains(name.digest())).collect();
        blocking(find).await
    }

    async fn lead(&self, mut leads: Leads, route: Route<'_>) -> Result<(), FetchError> {
        let small = leads.split(|name| name.digest().length <= limits::TRANSFER_HELD_BYTES);
        tokio::try_join!(self.lead_small(small, route), self.lead_large(leads, route))?;
        Ok(())
    }

    async fn lead_large(&self, mut leads: Leads, route: Route<'_>) -> Result<(), FetchError> {
        let names: Vec<ValueName> = leads.names().collect();
        for name in names {
            self.fetch_large(name, route).await?;
            leads.complete(name);
        }
        Ok(())
    }

    /// Fetches small objects from one source after another. The origin is first, as it certainly
    /// has them.
    async fn lead_small(&self, mut leads: Leads, route: Route<'_>) -> Result<(), FetchError> {
        let empty = ValueName::of(b"");
        if leads.names().any(|name| name == empty) {
            let store = self.store.clone();
            blocking(move || store.put_bytes(b"")).await??;
            leads.complete(empty);
        }
        if let Some(origin) = route.referrer() {
            self.lead_forwarded(&mut leads, origin).await?;
        }
        let sources = route.sources;
        let peers = self.suspects.order(sources.origin.iter().chain(&sources.hints).copied());
        let first = if peers.len() > 1 { TimeLimit::Brief } else { TimeLimit::Patient };
        let mut peers: VecDeque<_> = peers.into_iter().map(|peer| (peer, first)).collect();
        let (mut asked, mut last) = (BTreeSet::new(), None);
        while let Some((peer, time_limit)) = peers.pop_front() {
            let mut open: BTreeSet<ValueName> = leads.names().collect();
            if open.is_empty() {
                break;
            }
            asked.insert(peer);
            let missing = open.len();
            while let Some(batch) = take_batch(&mut open) {
                match self.ask_batch(peer, Request::plain(time_limit), &batch, &mut leads).await? {
                    BatchResult::Answered { is_complete: true, .. } => {}
                    BatchResult::Answered { .. } => last = Some(LACKS.to_owned()),
                    BatchResult::IsSlow => {
                        peers.push_back((peer, TimeLimit::Patient));
                        break;
                    }
                    BatchResult::Failed(how) => {
                        last = Some(how);
                        // A stream may break although its peer is still there.
                        if leads.names().count() < missing && !self.suspects.is_liar(peer) {
                            peers.push_back((peer, time_limit));
                        }
                        break;
                    }
                }
            }
        }
        match leads.names().next() {
            Some(name) => Err(FetchError::Nowhere { name, asked: asked.len(), last }),
            None => Ok(()),
        }
    }

    pub(super) async fn ask_batch(
        &self,
        peer: PeerId,
        request: Request,
        batch: &[ValueName],
        leads: &mut Leads,
    ) -> Result<BatchResult, FetchError> {
        let time_limit = request.time_limit;
        let (Collected { whole: held, referred }, end) =
            self.collect_batch(peer, request, batch).await;
        if let TimeLimit::Forwarder(_) = time_limit {
            self.client.record_forwarder(peer, end.as_ref().err());
        }
        let store = self.store.clone();
        let check = move || {
            let (mut stored, mut lie) = (Vec::new(), None);
            for (name, bytes) in held {
                match store.put_named(name.digest(), &bytes)? {
                    ReceiveResult::Stored => stored.push(name),
                    ReceiveResult::Refused => lie = Some(name),
                }
            }
            Ok::<_, mesh_store::StoreError>((stored, lie))
        };
        let (stored, lie) = blocking(check).await??;
        for name in &stored {
            leads.complete(*name);
        }
        if let Some(name) = lie {
            let what = format!("it sent false bytes for {name}");
            self.suspects.lied(peer, what.clone());
            return Ok(BatchResult::Failed(what));
        }
        if let (Err(AskError::TooSlow), TimeLimit::Brief) = (&end, time_limit) {
            self.suspects.was_slow(peer);
            return Ok(BatchResult::IsSlow);
        }
        if let Err(error) = &end {
            self.blame(peer, error);
            return Ok(BatchResult::Failed(error.to_string()));
        }
        self.suspects.worked(peer);
        Ok(BatchResult::Answered { is_complete: stored.len() == batch.len(), referred })
    }

    /// Returns the content of an answer, and its end.
    async fn collect_batch(
        &self,
        peer: PeerId,
        request: Request,
        batch: &[ValueName],
    ) -> (Collected, Result<(), AskError>) {
        let mut collected = Collected::default();
        let items = batch.iter().copied().map(WantedRange::whole).collect();
        let collect = async {
            let mut answer = self.client.ask(peer, Want { items }, request).await?;
            let mut held = Vec::new();
            while let Some(part) = answer.next().await? {
                match part {
                    ReceivedPart::Bytes { item, bytes, last, .. } => {
                        held.extend(bytes);
                        if let (true, Some(name)) = (last, batch.get(item)) {
                            collected.whole.push((*name, std::mem::take(&mut held)));
                        }
                    }
                    ReceivedPart::Missing => held.clear(),
                    ReceivedPart::Referred { item, referral, .. } => {
                        held.clear();
                        collected.referred.extend(batch.get(item).map(|name| (*name, referral)));
                    }
                }
            }
            answer.end();
            Ok(())
        };
        let end = collect.await;
        (collected, end)
    }

    /// Records the failure of a peer.
    pub(super) fn blame(&self, peer: PeerId, error: &AskError) {
        match error {
            AskError::Rules(rule) => self.suspects.lied(peer, rule.to_string()),
            _ => self.suspects.failed(peer),
        }
    }
}

/// Removes and returns as many names as one request may contain.
pub(super) fn take_batch(open: &mut BTreeSet<ValueName>) -> Option<Vec<ValueName>> {
    let mut batch = Vec::new();
    let mut bytes = 0;
    while let Some(name) = open.first().copied() {
        bytes += name.digest().length;
        let full = bytes > limits::TRANSFER_BATCH_BYTES || batch.len() >= limits::TRANSFER_WANTS;
        if full && !batch.is_empty() {
            break;
        }
        open.pop_first();
        batch.push(name);
    }
    (!batch.is_empty()).then_some(batch)
}
