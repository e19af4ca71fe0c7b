//! Fetching small objects through forwarders: the origin sends those that it has not sent to anybody
//! yet, and names the members that have the others.

use std::collections::{BTreeMap, BTreeSet};

use mesh_protocol::limits;
use mesh_protocol::name::ValueName;
use mesh_protocol::peer::PeerId;
use mesh_protocol::wire::forwarding::{Referral, Role};

use super::client::{Request, TimeLimit};
use super::fetch::{BatchResult, take_batch};
use super::in_flight::Leads;
use super::peer_futures::PeerFutures;
use super::{FetchError, TransferState};

/// Objects to request from one forwarder.
#[derive(Default)]
struct Referred {
    names: Vec<ValueName>,
    is_announced: bool,
}

impl TransferState {
    /// Fetches what the origin and its forwarders provide. The other objects remain in `leads`.
    pub(super) async fn lead_forwarded(
        &self,
        leads: &mut Leads,
        origin: PeerId,
    ) -> Result<(), FetchError> {
        let mut open: BTreeSet<ValueName> = leads.names().collect();
        let mut failed = BTreeSet::new();
        while self.suspects.is_good(origin)
            && let Some(role) = self.client.role_of(origin, &failed)
            && let Some(batch) = take_batch(&mut open)
        {
            let request = Request { role: Some(role), time_limit: TimeLimit::Patient };
            let BatchResult::Answered { referred, .. } =
                self.ask_batch(origin, request, &batch, leads).await?
            else {
                break;
            };
            let mut asked = PeerFutures::default();
            for (forwarder, referred) in by_forwarder(referred) {
                let names: BTreeSet<&ValueName> = referred.names.iter().collect();
                let mut leads = leads.split(|name| names.contains(&name));
                asked.push(Box::pin(async move {
                    let end = self.ask_forwarder(origin, forwarder, &referred, &mut leads).await;
                    (forwarder, end.map(|()| leads))
                }));
            }
            while let Some((forwarder, left)) = asked.next().await {
                let left = left?;
                if left.names().next().is_some() && failed.insert(forwarder) {
                    open.extend(left.names());
                }
                leads.merge(left);
            }
        }
        Ok(())
    }

    async fn ask_forwarder(
        &self,
        origin: PeerId,
        forwarder: PeerId,
        referred: &Referred,
        leads: &mut Leads,
    ) -> Result<(), FetchError> {
        if self.suspects.is_liar(forwarder) {
            return Ok(());
        }
        let bytes = referred.names.iter().map(|name| name.digest().length).sum();
        let request = self.forwarder_request(origin, bytes, referred.is_announced);
        self.ask_batch(forwarder, request, &referred.names, leads).await.map(drop)
    }

    /// Returns the request for bytes that `origin` has referred to a forwarder.
    pub(super) fn forwarder_request(
        &self,
        origin: PeerId,
        bytes: u64,
        is_announced: bool,
    ) -> Request {
        let grace = limits::FORWARDING_ANNOUNCED.saturating_mul(is_announced.into());
        let time_limit = TimeLimit::Forwarder(self.client.patience(origin, bytes) + grace);
        Request { role: Some(Role::Relay { is_announced }), time_limit }
    }
}

fn by_forwarder(referrals: Vec<(ValueName, Referral)>) -> BTreeMap<PeerId, Referred> {
    let mut all: BTreeMap<PeerId, Referred> = BTreeMap::new();
    for (name, referral) in referrals {
        let referred = all.entry(referral.relay).or_default();
        referred.names.push(name);
        referred.is_announced |= referral.is_announced;
    }
    all
}
