//! Revocations and farewells: announces them, and disconnects the former members.

use std::time::Duration;

use libp2p::gossipsub::MessageAcceptance;
use mesh_protocol::codec::Message as _;
use mesh_protocol::peer::PeerId;
use mesh_protocol::wire::admission::{Farewell, Revocation};
use mesh_protocol::wire::roster::Roster;
use tokio::sync::oneshot;

use super::super::Topic;
use super::super::identity::Ed25519;
use super::super::membership::now_s;
use super::event_loop::{RosterResult, SwarmLoop};

/// Maximum time for a former member to receive its revocation. Its connection is closed afterwards.
const EXCLUSION_PATIENCE: Duration = Duration::from_secs(1);

/// Time for a stranded member to have its certificate renewed. It then needs a new connection.
const RENEWAL_PATIENCE: Duration = Duration::from_secs(4);

impl SwarmLoop {
    /// Handles a connection with a stranded member, or with one that was revoked during its admission.
    pub(super) fn on_excluded_connected(&mut self, peer: PeerId) {
        let revocation =
            self.parts.membership.lock().stranded_member(peer).map(|(_, it)| it.clone());
        let Some(revocation) = revocation else { return self.disconnect(peer) };
        self.reconnect.forget(peer);
        let roster = Roster { revocations: vec![revocation], ..Roster::default() };
        let delivery = self.deliver_roster(peer, roster);
        self.roster_tasks.spawn(async move {
            let end = tokio::time::Instant::now() + RENEWAL_PATIENCE;
            let _ = tokio::time::timeout_at(end, delivery).await;
            tokio::time::sleep_until(end).await;
            RosterResult::Excluded(peer)
        });
    }

    pub(super) fn on_revocation(&mut self, bytes: &[u8]) -> MessageAcceptance {
        let Ok(revocation) = Revocation::decode(bytes) else { return MessageAcceptance::Reject };
        if revocation.verify(self.parts.mesh, now_s(), &Ed25519).is_err() {
            return MessageAcceptance::Reject;
        }
        if self.parts.membership.lock().learn_revocation(&revocation) {
            self.announce_removals(vec![revocation], vec![]);
        }
        MessageAcceptance::Accept
    }

    /// Announces a revocation that this node has signed.
    pub(super) fn on_own_revocation(&mut self, revocation: Revocation) {
        // Only its author gossips it: every further message would reach the whole mesh again.
        if let Ok(bytes) = revocation.encode() {
            self.publish(Topic::Revocations, bytes);
        }
        self.announce_removals(vec![revocation], vec![]);
    }

    /// Passes new revocations and farewells on to the connected members, and disconnects the former
    /// members. A former member receives its own before it is disconnected.
    pub(super) fn announce_removals(
        &mut self,
        revocations: Vec<Revocation>,
        farewells: Vec<Farewell>,
    ) {
        if revocations.is_empty() && farewells.is_empty() {
            return;
        }
        self.on_revoked(&revocations);
        let roster = Roster { revocations, farewells, ..Roster::default() };
        let connected: Vec<PeerId> = self.connected.keys().copied().collect();
        connected.into_iter().for_each(|peer| self.send_roster(peer, roster.clone()));
        for Farewell { peer, .. } in &roster.farewells {
            tracing::info!("{peer} has left the mesh");
            self.remove_member(*peer);
        }
    }

    /// Disconnects revoked members and the machines that they admitted. For the node they are gone at once, but their
    /// connections last until they have the revocations: a machine that had not would keep working with its admin.
    fn on_revoked(&mut self, revocations: &[Revocation]) {
        if revocations.is_empty() {
            return;
        }
        self.report_own_revocation();
        self.parts.exclusions.send_replace(());
        for Revocation { peer, .. } in revocations {
            tracing::info!("{peer} was revoked");
            self.stop_dialling(*peer);
        }
        for peer in self.connected_without_roles() {
            let roster = Roster { revocations: revocations.to_vec(), ..Roster::default() };
            let delivery = self.deliver_roster(peer, roster);
            self.roster_tasks.spawn(async move {
                // A machine that misses it is refused as revoked when it dials again.
                let _ = tokio::time::timeout(EXCLUSION_PATIENCE, delivery).await;
                RosterResult::Excluded(peer)
            });
            self.stop_dialling(peer);
            self.on_disconnected(peer);
        }
        self.follow_revocations();
        self.ask_connected_renewer();
    }

    /// Signs and announces the revocations that follow from that of an admin.
    pub(super) fn follow_revocations(&mut self) {
        let revocations = self.parts.membership.lock().follow_revocations(now_s());
        self.announce_removals(revocations, Vec::new());
    }

    /// Handles a member's claim that this node was revoked: disconnects those that may be revoked with it.
    pub(super) fn on_refused_as_revoked(&mut self, by: PeerId) {
        if self.parts.membership.lock().record_refusal(by) {
            self.save_in_background();
            self.report_own_revocation();
            self.connected_without_roles().into_iter().for_each(|peer| self.remove_member(peer));
        }
    }

    /// Reports to the owner if this node was revoked.
    pub(super) fn report_own_revocation(&self) {
        let by = self.parts.membership.lock().revoked_by();
        self.parts.revoked_by.send_if_modified(|known| std::mem::replace(known, by) != by);
    }

    pub(super) fn connected_without_roles(&self) -> Vec<PeerId> {
        let (membership, now_s) = (self.parts.membership.lock(), now_s());
        let connected = self.connected.keys().copied();
        connected.filter(|peer| membership.roles(*peer, now_s).is_none()).collect()
    }

    /// Disconnects a member, and does not dial it again.
    pub(super) fn remove_member(&mut self, peer: PeerId) {
        self.stop_dialling(peer);
        self.disconnect(peer);
    }

    fn stop_dialling(&mut self, peer: PeerId) {
        self.incompatible.remove(&peer);
        self.reconnect.forget(peer);
        self.remove_route(peer);
        self.drop_from_view(peer);
    }

    /// Announces to all connected members that this node leaves, and replies with the number of
    /// members that received it.
    pub(super) fn part(&mut self, farewell: Farewell, reply: oneshot::Sender<usize>) {
        let roster = Roster { farewells: vec![farewell], ..Roster::default() };
        let connected: Vec<PeerId> = self.connected.keys().copied().collect();
        let deliveries: Vec<_> =
            connected.into_iter().map(|peer| self.deliver_roster(peer, roster.clone())).collect();
        tokio::spawn(async move {
            let delivered = libp2p::futures::future::join_all(deliveries).await;
            // The caller may have stopped waiting.
            let _ = reply.send(delivered.into_iter().filter(|delivered| *delivered).count());
        });
    }
}
