//! Volunteers, and the verdicts that exclude them. A node never drops a verdict.

use super::{Denied, Registry, SigningKey};
use crate::limits;
use crate::peer::PeerId;
use crate::wire::admission::{Certificate, PeerRegistry as _, Roles, TicketId, Verdict};

impl<K: SigningKey> Registry<K> {
    /// Returns true if the peer, which may be this node, has the certificate of a volunteer.
    pub fn is_volunteer(&self, peer: PeerId) -> bool {
        let certificate = match peer == self.own {
            true => self.certificate(),
            false => self.contact(peer).map(|member| &member.certificate),
        };
        certificate.is_some_and(|it| it.member.grant.roles == Roles::VOLUNTEER)
    }

    /// Signs and applies a verdict against a volunteer.
    pub fn convict(&mut self, peer: PeerId, now_s: u64) -> Result<Verdict, Denied> {
        let judge = self.certificate().ok_or(Denied::UnknownMember)?.clone();
        let mut verdict = Verdict { peer, judge, at_s: now_s, signature: [[0; 32]; 2] };
        verdict.signature = self.node.sign(&verdict.signed_bytes()?);
        match self.learn_verdict(&verdict) || self.is_convicted(peer) {
            true => Ok(verdict),
            false => Err(Denied::Revocations),
        }
    }

    /// Returns all known verdicts.
    pub fn verdicts(&self) -> impl Iterator<Item = &Verdict> {
        self.verdicts.values()
    }

    /// Continues with saved verdicts.
    pub fn with_verdicts(mut self, verdicts: Vec<Verdict>) -> Self {
        self.verdicts = verdicts.into_iter().map(|it| (it.peer, it)).collect();
        self.remove_excluded();
        self
    }

    /// Returns true if there is a verdict against the peer.
    pub fn is_convicted(&self, peer: PeerId) -> bool {
        self.verdicts.contains_key(&peer)
    }

    /// Returns the open tickets of this node with volunteers that were convicted recently, and the names of those.
    pub fn abused_tickets(&self, now_s: u64) -> Vec<(TicketId, Vec<&str>)> {
        let is_recent =
            |it: &&Verdict| now_s.saturating_sub(it.at_s) < limits::WITHDRAWAL_WARNING.s();
        let open = self
            .state
            .issued
            .iter()
            .filter(|(_, it)| it.roles == Roles::VOLUNTEER && it.is_open(now_s));
        let all = open.map(|(ticket, issued)| {
            let liars =
                self.verdicts().filter(is_recent).filter_map(|it| issued.redeemed.get(&it.peer));
            (*ticket, Vec::from_iter(liars.map(|it| it.member.grant.name.as_str())))
        });
        all.filter(|(_, names)| !names.is_empty()).collect()
    }

    /// Returns true if a verdict applies to the holder of this certificate.
    pub(super) fn has_verdict(&self, certificate: &Certificate) -> bool {
        certificate.member.grant.roles == Roles::VOLUNTEER && self.is_convicted(certificate.peer())
    }

    /// Applies a verified verdict. Returns true if it is new.
    pub fn learn_verdict(&mut self, verdict: &Verdict) -> bool {
        let Verdict { peer, judge, .. } = verdict;
        // Each judge has its own allowance, so that none can fill the list against the others.
        let of_judge = || self.verdicts().filter(|it| it.judge.peer() == judge.peer()).count();
        if self.is_convicted(*peer)
            || self.excludes(judge)
            || self.verdicts.len() >= limits::VERDICTS_KEPT
            || of_judge() >= limits::VERDICTS_PER_JUDGE
        {
            return false;
        }
        self.verdicts.insert(*peer, verdict.clone());
        self.remove_excluded();
        (self.changes.state, self.changes.annex) = (true, true);
        true
    }
}
