//! Revocations, convictions and farewells: announces them, and disconnects the former members.

use mesh_protocol::codec::Message as _;
use mesh_protocol::membership::renewals;
use mesh_protocol::overlay::roster;
use mesh_protocol::peer::PeerId;
use mesh_protocol::wire::admission::{Farewell, Revocation};
use mesh_protocol::wire::roster::Roster;

use crate::Topic;
use crate::membership::now_s;
use crate::swarm::event_loop::{Command, SwarmLoop};
use crate::swarm::routing::Routing;

impl SwarmLoop {
    /// Handles a connection with a stranded member, or with one that was revoked during its admission.
    pub(super) fn on_excluded_connected(&mut self, peer: PeerId) {
        let revocation = self.net.membership().stranded_member(peer).map(|(_, it)| it.clone());
        let Some(revocation) = revocation else { return self.net.disconnect(peer) };
        self.net.dialler.schedule().forget(peer);
        self.rosters.rescue(&mut self.net, peer, revocation);
    }

    /// Announces a revocation that this node has signed.
    pub(super) fn on_own_revocation(&mut self, revocation: Revocation) {
        // Only its author gossips it: every further message would reach the whole mesh again.
        if let Ok(bytes) = revocation.encode() {
            self.on_command(Command::Publish(Topic::Revocations, bytes));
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
        self.exchange_with(roster::Input::Removals, &roster);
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
        self.outlets.exclusions.send_replace(());
        for Revocation { peer, .. } in revocations {
            tracing::info!("{peer} was revoked");
            self.stop_dialling(*peer);
        }
        for peer in self.net.connected_without_roles() {
            self.rosters.exclude(&mut self.net, peer, revocations);
            self.stop_dialling(peer);
            self.net.on_disconnected(peer);
            self.exchange(roster::Input::Disconnected(peer));
        }
        self.follow_revocations();
        self.renew(renewals::Input::Revocations);
    }

    /// Signs and announces the revocations that follow from that of an admin.
    pub(super) fn follow_revocations(&mut self) {
        let revocations = self.net.membership().follow_revocations(now_s());
        self.announce_removals(revocations, Vec::new());
    }

    /// Handles a member's claim that this node was revoked: disconnects those that may be revoked with it.
    pub(super) fn on_refused_as_revoked(&mut self, by: PeerId) {
        if self.net.membership().record_refusal(by) {
            self.directory.membership.save_in_background();
            self.report_own_revocation();
            self.net
                .connected_without_roles()
                .into_iter()
                .for_each(|peer| self.remove_member(peer));
        }
    }

    /// Reports to the owner if this node was revoked.
    pub(super) fn report_own_revocation(&self) {
        let by = self.net.membership().revoked_by();
        self.outlets.revoked_by.send_if_modified(|known| std::mem::replace(known, by) != by);
    }

    /// Disconnects a member, and does not dial it again.
    pub(super) fn remove_member(&mut self, peer: PeerId) {
        self.stop_dialling(peer);
        self.net.disconnect(peer);
    }

    fn stop_dialling(&mut self, peer: PeerId) {
        self.net.dialler.stop(peer);
        Routing::remove_route(&mut self.net, peer);
        self.net.drop_from_view(peer);
    }

    /// Disconnects the volunteers that new convictions exclude, and lets the neighbours pull the convictions.
    pub(super) fn on_convictions(&mut self) {
        self.net.connected_without_roles().into_iter().for_each(|peer| self.remove_member(peer));
        self.outlets.exclusions.send_replace(());
        self.exchange(roster::Input::Convictions);
    }
}
