//! Performs the effects of the exchange of rosters, and handles the news from rosters and gossip.

use libp2p::gossipsub;
use mesh_protocol::overlay::roster;
use mesh_protocol::overlay::roster::RosterChanges;
use mesh_protocol::peer::PeerId;
use mesh_protocol::time::{Span, Time};
use mesh_protocol::wire::roster::{Roster, RosterNote};

use crate::roster_dialogues::RosterEvent;
use crate::swarm::event_loop::SwarmLoop;
use crate::swarm::gossip::Heard;
use crate::swarm::rosters::RosterResult;
use crate::swarm::routing::Routing;

/// Time that a node waits before it dials a member that has announced itself. That member is
/// dialling too, and they would get two connections.
const ANNOUNCED_PATIENCE: Span = Span::from_s(2);

impl SwarmLoop {
    pub(in crate::swarm) fn exchange(&mut self, input: roster::Input<'_>) {
        self.exchange_with(input, &Roster::default());
    }

    /// Passes an input to the exchange, with the statements that it may pass on.
    pub(super) fn exchange_with(&mut self, input: roster::Input<'_>, removals: &Roster) {
        for effect in self.rosters.handle(input) {
            match effect {
                roster::Effect::Introduce(peer) => {
                    self.update_card(false);
                    let note = self.gossip.introduction_for(&self.net, peer);
                    self.rosters.introduce(&mut self.net, peer, note);
                }
                roster::Effect::Pull(peer) => self.rosters.pull(&mut self.net, peer),
                roster::Effect::PassOn(peer) => {
                    self.rosters.send_roster(&mut self.net, peer, removals.clone())
                }
            }
        }
    }

    pub(super) fn update_card(&mut self, is_forced: bool) {
        let addresses = self.reach.own_addresses(&self.net);
        self.gossip.update_card(&mut self.net, addresses, is_forced);
    }

    /// Sends an offer to each connected volunteer, because gossip does not reach them.
    pub(super) fn offer_to_volunteers(&mut self, offer: Vec<u8>) {
        self.gossip.set_public_offer(offer);
        for peer in Vec::from_iter(self.net.peers().filter(|it| self.net.is_volunteer(*it))) {
            let note = self.gossip.introduction_for(&self.net, peer);
            self.rosters.send_roster(&mut self.net, peer, Roster { note, ..Roster::default() });
        }
    }

    pub(super) fn on_gossip(&mut self, event: gossipsub::Event) {
        match self.gossip.on_event(&mut self.net, event) {
            Some(Heard::Card(peer)) => {
                // After a crash, the address of a neighbour may be the only way back. Its roster would save it, but
                // has no news if gossip was faster.
                if self.net.is_connected(peer) {
                    self.directory.membership.save_in_background();
                }
                self.on_news_of(&[peer], self.net.now() + ANNOUNCED_PATIENCE)
            }
            Some(Heard::Revocation(revocation)) => {
                self.announce_removals(vec![*revocation], vec![])
            }
            None => (),
        }
    }

    pub(in crate::swarm) fn on_roster(&mut self, result: RosterResult) {
        match result {
            RosterResult::Event(RosterEvent::Changed(changes)) => self.on_roster_changes(changes),
            RosterResult::Event(RosterEvent::Total(peer, total)) => {
                self.exchange(roster::Input::Total(peer, total))
            }
            RosterResult::Event(RosterEvent::Release(peer, reply)) => {
                let _ = reply.send(self.agrees_to_release(peer));
            }
            RosterResult::Input(input) => self.exchange(input),
            RosterResult::Excluded(peer) => self.net.disconnect(peer),
            RosterResult::Release { peer, has_agreed } => {
                self.net.on_release_answered(peer, has_agreed)
            }
            RosterResult::Sent => (),
        }
    }

    fn on_roster_changes(&mut self, changes: RosterChanges) {
        let RosterChanges { members, revocations, farewells, convictions, note } = changes;
        note.into_iter().for_each(|(from, note)| self.on_note(from, note));
        self.announce_removals(revocations, farewells);
        if convictions > 0 {
            self.on_convictions();
        }
        self.on_news_of(&members, self.net.now());
    }

    fn on_note(&mut self, from: PeerId, note: RosterNote) {
        match note {
            RosterNote::Introduction(profile, offer) => {
                self.net.set_profile(from, profile);
                if let Some(offer) = offer {
                    self.gossip.on_offer(&mut self.net, from, offer);
                }
            }
            RosterNote::Dismissal => {
                let membership = self.net.membership();
                if membership.is_ephemeral()
                    && membership.ticket().is_some_and(|it| it.issuer == from)
                {
                    self.outlets.dismissed.send_replace(true);
                }
            }
        }
    }

    /// Handles members that are new, or have new addresses or cards. They are not dialled before `at`.
    fn on_news_of(&mut self, peers: &[PeerId], at: Time) {
        if peers.is_empty() {
            return;
        }
        self.exchange(roster::Input::News(peers));
        self.net.fill_view(at);
        for &peer in peers {
            // Drops its former addresses.
            Routing::remove_route(&mut self.net, peer);
            Routing::add_route(&mut self.net, peer);
            if !self.net.heard_of(peer, at) {
                self.absences.clear(peer);
            }
        }
    }
}
