//! The other members, as this node knows them.

use serde::{Deserialize, Serialize};

use super::{Book, Denied, Registry, SigningKey};
use crate::limits;
use crate::peer::PeerId;
use crate::time::Span;
use crate::wire::admission::{Certificate, Grant};
use crate::wire::roster::{Roster, RosterMember};

/// Precision of the time when a member was last seen.
const SEEN_STEP: Span = Span::from_s(60 * 60);

/// Another member, as this node knows it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Member {
    /// Its verified certificate.
    pub certificate: Certificate,
    /// Its addresses, best first: multiaddresses without the peer id.
    pub addresses: Vec<String>,
    /// Time of the last connection with this node, in seconds since 1970; 0 if there was none.
    pub met_s: u64,
    /// Last time that any node met it, as far as this node knows, in seconds since 1970.
    pub seen_s: u64,
}

impl Member {
    /// Returns its display name.
    pub fn name(&self) -> &str {
        &self.certificate.member.grant.name
    }

    /// Returns true for an ephemeral worker or a volunteer.
    pub fn is_guest(&self) -> bool {
        self.certificate.member.grant.is_guest()
    }
}

/// Returns true if no node has met the member for [`limits::FORGOTTEN_AFTER`], or an ephemeral one for as long as its leases
/// last: it is then forgotten.
pub(super) fn is_absent(grant: &Grant, seen_s: u64, now_s: u64) -> bool {
    let patience =
        if grant.is_ephemeral() { limits::CLAIM_TIMEOUT } else { limits::FORGOTTEN_AFTER };
    seen_s.max(grant.issued_s).saturating_add(patience.s()) <= now_s
}

impl Book {
    /// Returns all other known members that are not revoked.
    pub fn members(&self) -> impl Iterator<Item = (PeerId, &Member)> {
        self.state.members.iter().map(|(peer, member)| (*peer, member))
    }

    /// Returns a known member.
    pub fn member(&self, peer: PeerId) -> Option<&Member> {
        self.state.members.get(&peer)
    }

    /// Removes a member from the list until it returns.
    pub fn forget(&mut self, peer: PeerId, now_s: u64) -> Result<(), Denied> {
        self.remove(peer).ok_or(Denied::UnknownMember)?;
        self.state.forgotten.insert(peer, now_s);
        self.changes.state = true;
        Ok(())
    }

    /// Removes a listed or absent member.
    pub(super) fn remove(&mut self, peer: PeerId) -> Option<Member> {
        let (listed, absent) = (self.state.members.remove(&peer), self.annex.absent.remove(&peer));
        self.changes.state |= listed.is_some();
        self.changes.annex |= absent.is_some();
        listed.or(absent)
    }

    /// Adds or updates a member whose certificate was verified, and which some node met at
    /// `seen_s`. Returns true if the member or one of its addresses is new.
    pub fn learn_member(
        &mut self,
        certificate: Certificate,
        addresses: &[String],
        (seen_s, now_s): (u64, u64),
    ) -> bool {
        let peer = certificate.peer();
        let seen_s = seen_s.min(now_s);
        if peer == self.own() {
            return false;
        }
        // A revoked admin must not be able to fill the table of sponsors.
        if certificate.signer().is_none_or(|signer| !self.is_revoked(signer)) {
            self.trace(&certificate);
        }
        if self.has_consequences
            && self.contact(peer).is_some_and(|it| self.excludes(&it.certificate))
        {
            self.remove(peer);
        }
        if !self.is_welcome(&certificate, seen_s, now_s) {
            return false;
        }
        self.state.forgotten.remove(&peer);
        if !self.state.members.contains_key(&peer) && !self.make_room() {
            return false;
        }
        let mut is_new = !self.state.members.contains_key(&peer);
        let returned = self.annex.absent.remove(&peer).map(|member| Member { seen_s, ..member });
        self.changes.annex |= returned.is_some();
        let new =
            || Member { certificate: certificate.clone(), addresses: vec![], met_s: 0, seen_s };
        let member = self.state.members.entry(peer).or_insert_with(|| returned.unwrap_or_else(new));
        if member.seen_s.saturating_add(SEEN_STEP.s()) <= seen_s {
            member.seen_s = seen_s;
            self.changes.state = true;
        }
        if certificate.replaces(&member.certificate, now_s) {
            member.certificate = certificate;
            is_new = true;
        }
        for address in addresses {
            if !member.addresses.contains(address) && member.addresses.len() < limits::ADDRESSES {
                member.addresses.push(address.clone());
                is_new = true;
            }
        }
        self.changes.state |= is_new;
        is_new
    }

    /// Returns true if the member may be listed: it is not revoked, has not left, and was seen
    /// recently.
    fn is_welcome(&self, certificate: &Certificate, seen_s: u64, now_s: u64) -> bool {
        let peer = certificate.peer();
        let is_forgotten =
            self.state.forgotten.get(&peer).is_some_and(|since_s| seen_s <= *since_s);
        let grant = &certificate.member.grant;
        !self.excludes(certificate)
            && !self.state.has_left(certificate)
            && !is_forgotten
            && !is_absent(grant, seen_s, now_s)
    }

    /// Removes a member that this node never met if the list is full. Returns false if there is no
    /// space.
    fn make_room(&mut self) -> bool {
        if self.state.members.len() < limits::MEMBERS_KEPT {
            return true;
        }
        let oldest = self.state.members.iter().min_by_key(|(_, member)| member.met_s);
        match oldest.map(|(peer, member)| (*peer, member.met_s)) {
            Some((peer, 0)) => self.state.members.remove(&peer).is_some(),
            _ => false,
        }
    }

    /// Replaces the addresses of a member with those that it announced itself.
    pub fn set_addresses(&mut self, peer: PeerId, addresses: &[String]) {
        let few = addresses.iter().take(limits::ADDRESSES);
        if let Some(member) = self.state.members.get_mut(&peer)
            && !addresses.is_empty()
            && !few.clone().eq(&member.addresses)
        {
            member.addresses = few.cloned().collect();
            self.changes.state = true;
        }
    }

    /// Records a new connection with a member, and the address if this node dialled it.
    pub fn record_connection(&mut self, peer: PeerId, address: Option<String>, now_s: u64) {
        let Some(member) = self.state.members.get_mut(&peer) else { return };
        (member.met_s, member.seen_s) = (now_s, now_s);
        if let Some(address) = address {
            member.addresses.retain(|known| *known != address);
            member.addresses.insert(0, address);
            member.addresses.truncate(limits::ADDRESSES);
        }
        self.changes.state = true;
    }

    /// Records that a member is still connected.
    pub fn record_seen(&mut self, peer: PeerId, now_s: u64) {
        let Some(member) = self.state.members.get_mut(&peer) else { return };
        member.seen_s = now_s;
        if member.met_s.saturating_add(SEEN_STEP.s()) <= now_s {
            member.met_s = now_s;
            self.changes.state = true;
        }
    }

    /// Returns the roster for a member that connects, with this node first.
    pub fn roster(&self, own_addresses: Vec<String>, now_s: u64) -> Roster {
        let own = self.state.own.iter().map(|certificate| RosterMember {
            certificate: certificate.clone(),
            addresses: own_addresses.clone(),
            seen_s: now_s,
        });
        let others =
            self.state.members.values().filter(|member| !member.is_guest()).map(|member| {
                RosterMember {
                    certificate: member.certificate.clone(),
                    addresses: member.addresses.clone(),
                    seen_s: member.seen_s,
                }
            });
        Roster {
            members: own.chain(others).collect(),
            revocations: self.state.revocations.values().cloned().collect(),
            farewells: self.state.farewells.values().cloned().collect(),
            note: None,
        }
    }
}

impl<K: SigningKey> Registry<K> {
    /// Adds a member that has just shown its own certificate.
    pub fn add_connected(&mut self, certificate: Certificate, now_s: u64) {
        self.state.forgotten.remove(&certificate.peer());
        if self.has_mesh_key() {
            // The founder needs only the address in a ticket.
            self.repair.take_if(|(ticket, _)| ticket.issuer == certificate.peer());
        }
        // This node may have missed the renewal by the admin that is now revoked.
        if self.can_rescue(&certificate)
            && let Some(member) = self.remove(certificate.peer())
        {
            return self.strand(Member { certificate, ..member });
        }
        self.learn_member(certificate, &[], (now_s, now_s));
    }
}
