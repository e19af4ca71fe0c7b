//! Sends rosters to members, and handles theirs.

use std::time::Duration;

use mesh_protocol::peer::PeerId;
use mesh_protocol::wire::roster::{Roster, RosterNote};
use tokio::sync::oneshot;

use super::super::Topic;
use super::super::member_stream::MemberStream;
use super::super::membership::now_s;
use super::super::roster_exchange::{self, RosterChanges};
use super::super::streams::{Channel, OpenRequest};
use super::event_loop::{RosterResult, SwarmLoop};

/// Maximum number of rosters received from one member at the same time.
const ROSTERS_PER_PEER: usize = 8;

/// Maximum duration of sending or receiving a roster. On a connection that loses a fifth of its
/// packets, one takes half of it.
const ROSTER_PATIENCE: Duration = Duration::from_secs(30);

impl SwarmLoop {
    /// Sends a member the whole roster.
    pub(super) fn send_full_roster(&mut self, peer: PeerId) {
        let addresses = self.own_addresses();
        let roster = self.parts.membership.lock().roster(addresses, now_s());
        let note =
            self.profile.clone().map(|it| RosterNote::Introduction(it, self.last_offer.clone()));
        self.send_roster(peer, Roster { note, ..roster });
    }

    pub(super) fn send_roster(&mut self, peer: PeerId, roster: Roster) {
        let delivery = self.deliver_roster(peer, roster);
        self.roster_tasks.spawn(async move {
            match delivery.await {
                true => RosterResult::Sent,
                false => RosterResult::NotSent(peer),
            }
        });
    }

    /// Sends a member a roster. The future returns true if the member received it.
    pub(super) fn deliver_roster(
        &mut self,
        peer: PeerId,
        roster: Roster,
    ) -> impl Future<Output = bool> + use<> {
        let (reply, answer) = oneshot::channel();
        self.open(peer, OpenRequest { channel: Channel::Roster, user: None, reply });
        async move {
            if let Ok(Ok(stream)) = answer.await {
                let sent = roster_exchange::send_roster(stream, roster);
                if matches!(tokio::time::timeout(ROSTER_PATIENCE, sent).await, Ok(Ok(()))) {
                    return true;
                }
            }
            tracing::debug!("{peer} did not receive the roster of this node");
            false
        }
    }

    pub(super) fn receive_roster(&mut self, peer: PeerId, stream: MemberStream) {
        let count = self.incoming_rosters.entry(peer).or_default();
        if *count >= ROSTERS_PER_PEER {
            return;
        }
        *count += 1;
        let membership = self.parts.membership.clone();
        let changes = self.roster_changes_sender.clone();
        self.roster_tasks.spawn(async move {
            let received = roster_exchange::receive_roster(stream, peer, &membership, &changes);
            if !matches!(tokio::time::timeout(ROSTER_PATIENCE, received).await, Ok(Ok(()))) {
                tracing::debug!("the roster of {peer} was incomplete or malformed");
            }
            RosterResult::Received(peer)
        });
    }

    pub(super) fn on_roster_changes(&mut self, changes: RosterChanges) {
        changes.note.into_iter().for_each(|(from, note)| self.on_note(from, note));
        self.announce_removals(changes.revocations, changes.farewells);
        let now = self.now();
        for peer in &changes.members {
            self.add_route(*peer);
            let is_wanted = self.connected.len() < self.peers_wanted;
            if is_wanted && !self.connected.contains_key(peer) {
                self.reconnect.schedule_now(*peer, now);
            }
        }
    }

    fn on_note(&mut self, from: PeerId, note: RosterNote) {
        match note {
            RosterNote::Introduction(profile, offer) => {
                self.connected.entry(from).and_modify(|it| it.profile = Some(profile));
                if let Some(offer) = offer {
                    self.on_message(from, Topic::Offers, offer);
                }
            }
            RosterNote::Dismissal => {
                let membership = self.parts.membership.lock();
                if membership.is_ephemeral()
                    && membership.ticket().is_some_and(|it| it.issuer == from)
                {
                    self.parts.dismissed.send_replace(true);
                }
            }
        }
    }
}
