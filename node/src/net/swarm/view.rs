//! Keeps the view: dials members while there are too few connections, and releases idle ones while
//! there are too many. [`mesh_protocol::overlay::view`] decides.

use mesh_protocol::peer::PeerId;
use mesh_protocol::time::Time;
use mesh_protocol::wire::roster::Profile;

use super::super::NetworkEvent;
use super::super::directory::listed;
use super::super::membership::now_s;
use super::event_loop::{RosterResult, SwarmLoop};
use super::rosters::in_time;

impl SwarmLoop {
    /// Returns the other members that this node may dial on its own, and that store records.
    pub(super) fn others(&self) -> Vec<PeerId> {
        let (membership, now_s) = (self.parts.membership.lock(), now_s());
        let others = listed(&membership).map(|(peer, _)| peer);
        others.filter(|peer| membership.roles(*peer, now_s).is_some()).collect()
    }

    /// Schedules the connections that the view lacks.
    pub(super) fn fill_view(&mut self, at: Time) {
        let (others, now) = (self.others(), self.now());
        self.fits_view = self.view.fits(others.len());
        let wanted = self.view.wanted(&others, self.reconnect.pending(), now);
        wanted.into_iter().chain(self.issuer()).for_each(|peer| self.reconnect.schedule(peer, at));
    }

    /// Handles members that are new, or have new addresses or cards. They are not dialled before `at`.
    pub(super) fn on_news_of(&mut self, peers: &[PeerId], at: Time) {
        if peers.is_empty() {
            return;
        }
        self.has_news_for_volunteers |= peers.iter().any(|peer| !self.is_volunteer(*peer));
        self.fill_view(at);
        for &peer in peers {
            // Drops its former addresses.
            self.remove_route(peer);
            self.add_route(peer);
            self.dial_news(peer);
            let was_lost = self.view.heard_of(peer);
            if (was_lost || self.fits_view) && !self.view.is_present(peer) {
                self.reconnect.schedule_now(peer, at);
            } else {
                self.upkeep.absences.clear(peer);
            }
        }
    }

    /// Handles the end of the last connection to a member.
    pub(super) fn on_last_closed(&mut self, peer: PeerId) {
        if !self.view.holds_streams(peer) {
            return self.on_disconnected(peer);
        }
        self.view.closed(peer);
        self.connected.remove(&peer);
        self.open_waiting(peer);
        self.fill_view(self.now());
    }

    /// Reports that a member is gone, and dials it again if it is still one.
    pub(super) fn on_disconnected(&mut self, peer: PeerId) {
        self.view.closed(peer);
        if self.connected.remove(&peer).is_some() {
            self.outbox.push_back(NetworkEvent::Disconnected(peer));
        }
        if self.roles(peer).is_some() {
            self.reconnect.schedule(peer, self.now());
        } else {
            self.view.forget(peer);
        }
        self.open_waiting(peer);
    }

    /// Handles a failed attempt to reach a peer.
    pub(super) fn on_unreachable(&mut self, peer: PeerId) {
        if self.roles(peer).is_none() {
            return;
        }
        let now = self.now();
        if self.view.failed(peer, now) {
            self.outbox.push_back(NetworkEvent::Disconnected(peer));
        }
        // A large mesh has too many absent members to keep dialling them, and others take their place.
        if !self.fits_view && self.issuer() != Some(peer) {
            self.reconnect.forget(peer);
            if self.view.is_alone() {
                self.fill_view(now);
            }
        }
    }

    /// Removes a former member from the view.
    pub(super) fn drop_from_view(&mut self, peer: PeerId) {
        if self.view.forget(peer) {
            self.outbox.push_back(NetworkEvent::Disconnected(peer));
        }
    }

    /// Ends releases that the other end has not completed, and drops members that have lapsed.
    pub(super) fn tend_view(&mut self) {
        let now = self.now();
        self.view.overdue(now).into_iter().for_each(|peer| self.disconnect(peer));
        let lapsed: Vec<PeerId> =
            self.view.resting().filter(|it| self.roles(*it).is_none()).collect();
        lapsed.into_iter().for_each(|peer| self.drop_from_view(peer));
        self.fill_view(now);
    }

    /// Asks for the release of the idle connections that exceed the view.
    pub(super) fn trim_due(&mut self) {
        let now = self.now();
        if self.view.next_deadline().is_none_or(|due| now < due) {
            return;
        }
        let needed: Vec<PeerId> =
            self.connected.keys().copied().filter(|it| self.needs(*it)).collect();
        needed.into_iter().for_each(|peer| self.view.used(peer, now));
        for peer in self.view.surplus(now) {
            let opened = self.open_dialogue(peer);
            self.roster_tasks.spawn(async move {
                let answer = in_time(async { opened.await?.release().await }).await;
                RosterResult::Release { peer, has_agreed: answer == Some(true) }
            });
        }
    }

    pub(super) fn agrees_to_release(&mut self, peer: PeerId) -> bool {
        let (is_needed, now) = (self.needs(peer), self.now());
        self.view.agree(peer, is_needed, now)
    }

    pub(super) fn on_release_answered(&mut self, peer: PeerId, has_agreed: bool) {
        match self.view.answered(peer, has_agreed, self.now()) {
            true => self.disconnect(peer),
            false => self.open_waiting(peer),
        }
    }

    /// Returns true if the connection to a member must stay.
    fn needs(&self, peer: PeerId) -> bool {
        let Some(connected) = self.connected.get(&peer) else { return false };
        // Members forget an ephemeral node within seconds of its last connection.
        let is_ephemeral = {
            let membership = self.parts.membership.lock();
            let theirs = membership.member(peer).map(|it| &it.certificate.member.grant);
            membership.is_ephemeral() || theirs.is_some_and(|it| it.is_ephemeral())
        };
        connected.usage.is_used()
            || connected.is_upgraded != Some(true)
            || is_ephemeral
// Offers reach a volunteer only over its connections.
|| self.is_volunteer(peer) || self.is_volunteer(self.own())
            || self.is_pinned(peer)
    }

    /// Returns the description of a member that is connected, or probably running.
    pub(super) fn profile_of(&self, peer: PeerId) -> Option<Profile> {
        if let Some(connected) = self.connected.get(&peer) {
            return connected.profile.clone();
        }
        let is_unknown =
            !self.fits_view && !self.view.is_alone() && !self.view.is_down(peer, self.now());
        self.directory.profile(peer).filter(|_| is_unknown || self.view.is_present(peer))
    }
}
