//! Absent members: no longer listed, but remembered with their addresses.
//!
//! A node cannot tell the absence of others from its own, from a partition, or from a jump of its clock. If it forgot
//! them, two parts of a mesh would never meet again.

use super::members::is_absent;
use super::{Book, Member};
use crate::limits;
use crate::peer::PeerId;
use crate::wire::admission::Roles;

fn is_gone(member: &Member, now_s: u64) -> bool {
    let certificate = &member.certificate;
    certificate.expires_s() <= now_s || is_absent(&certificate.member.grant, member.seen_s, now_s)
}

impl Book {
    /// Returns the members that are no longer listed, and that this node should dial now and then.
    pub fn absent(&self) -> impl ExactSizeIterator<Item = (PeerId, &Member)> + Clone {
        self.annex.absent.iter().map(|(peer, member)| (*peer, member))
    }

    /// Returns a listed or absent member.
    pub fn contact(&self, peer: PeerId) -> Option<&Member> {
        self.member(peer).or_else(|| self.annex.absent.get(&peer))
    }

    /// Removes expired and absent members from the list, and returns them. Drops entries that have no effect any more.
    pub fn forget_absent(&mut self, now_s: u64) -> Vec<PeerId> {
        // The clock may be wrong, and the list must still explain why nobody is connected.
        if self.certificate().is_some_and(|own| !own.is_current(now_s)) {
            return Vec::new();
        }
        let room = limits::MEMBERS_KEPT.saturating_sub(self.state.members.len());
        let back = self.annex.absent.extract_if(.., |_, member| !is_gone(member, now_s));
        let back: Vec<_> = back.take(room).collect();
        let has_returns = !back.is_empty();
        self.state.members.extend(back);
        let gone = self.state.members.extract_if(.., |_, member| {
            member.seen_s = member.seen_s.min(now_s);
            is_gone(member, now_s)
        });
        let gone: Vec<_> = gone.collect();
        let peers: Vec<PeerId> = gone.iter().map(|(peer, _)| *peer).collect();
        let before = self.annex.absent.len();
        let stays = |(_, it): &(PeerId, Member)| !it.certificate.member.grant.is_ephemeral();
        self.annex.absent.extend(gone.into_iter().filter(stays));
        self.changes.annex |= has_returns || before != self.annex.absent.len();
        self.changes.state |= has_returns || !peers.is_empty();
        self.drop_outdated(now_s);
        self.drop_unstranded(now_s);
        if cfg!(debug_assertions) && !peers.is_empty() {
            self.assert_invariants();
        }
        peers
    }

    fn drop_outdated(&mut self, now_s: u64) {
        let (state, annex) = (&mut self.state, &mut self.annex);
        let before = (state.farewells.len(), annex.absent.len() + annex.sponsors.len());
        let is_recent = |since_s: u64| since_s.saturating_add(limits::CERTIFICATE_LIFE.s()) > now_s;
        state.farewells.retain(|_, farewell| is_recent(farewell.at_s));
        // Members not seen since then are absent by now.
        let patience_s = limits::FORGOTTEN_AFTER.s();
        state.forgotten.retain(|_, since_s| since_s.saturating_add(patience_s) > now_s);
        // A current certificate of one year shows that the clock is not years ahead.
        let is_short = |it: &Member| !it.certificate.member.grant.roles.include(Roles::ADMIN);
        if state.members.values().any(is_short) {
            annex.absent.retain(|_, member| is_recent(member.certificate.expires_s()));
            // A machine may have had renewals that this node has not seen, so sponsors go only for space.
            if annex.sponsors.len() > limits::SPONSORS_KEPT / 2 {
                annex.sponsors.retain(|_, sponsor| is_recent(sponsor.expires_s));
            }
        }
        if annex.absent.len() > limits::ABSENT_KEPT {
            let worth =
                |(peer, it): (&PeerId, &Member)| (!is_short(it), it.met_s, it.seen_s, *peer);
            let mut all: Vec<_> = annex.absent.iter().map(worth).collect();
            all.sort_unstable();
            for (.., peer) in &all[..all.len() - limits::ABSENT_KEPT] {
                annex.absent.remove(peer);
            }
        }
        self.changes.state |= before.0 != state.farewells.len();
        self.changes.annex |= before.1 != annex.absent.len() + annex.sponsors.len();
    }
}
