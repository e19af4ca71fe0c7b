//! The other members, as this node knows them.

use mesh_protocol::limits;
use mesh_protocol::peer::PeerId;
use mesh_protocol::time::Span;
use mesh_protocol::wire::admission::{Certificate, Grant, PeerRegistry as _, Roles};
use mesh_protocol::wire::roster::{Roster, RosterMember};
use serde::{Deserialize, Serialize};

use super::{CERTIFICATE_LIFE, Membership, MembershipError};

/// Time after which a member that nobody has met is forgotten: 30 days.
pub(super) const FORGOTTEN_AFTER: Span = Span::from_s(30 * 24 * 60 * 60);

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
    /// Returns true for an ephemeral worker. It dials the members itself, and stores no records, so that a hundred of
    /// them need no connections among each other.
    pub(in crate::net) fn is_guest(&self) -> bool {
        let grant = &self.certificate.member.grant;
        grant.is_ephemeral() && grant.roles == Roles::WORKER
    }
}

/// Returns true if no node has met the member for [`FORGOTTEN_AFTER`], or an ephemeral one for as long as its leases
/// last: it is then forgotten.
fn is_absent(grant: &Grant, seen_s: u64, now_s: u64) -> bool {
    let patience = if grant.is_ephemeral() { limits::CLAIM_TIMEOUT } else { FORGOTTEN_AFTER };
    seen_s.max(grant.issued_s).saturating_add(patience.s()) <= now_s
}

impl Membership {
    /// Returns all other known members that are not revoked.
    pub fn members(&self) -> impl Iterator<Item = (PeerId, &Member)> {
        self.file.members.iter().map(|(peer, member)| (*peer, member))
    }

    /// Returns a known member.
    pub fn member(&self, peer: PeerId) -> Option<&Member> {
        self.file.members.get(&peer)
    }

    /// Removes a member from the list until it returns.
    pub fn forget(&mut self, peer: PeerId, now_s: u64) -> Result<(), MembershipError> {
        self.file.members.remove(&peer).ok_or(MembershipError::UnknownMember)?;
        self.file.forgotten.insert(peer, now_s);
        self.is_dirty = true;
        Ok(())
    }

    /// Removes expired and absent members, and entries that have no effect any more. Returns the members.
    pub fn forget_absent(&mut self, now_s: u64) -> Vec<PeerId> {
        let before = self.file.members.len() + self.file.farewells.len();
        let absent = self.file.members.extract_if(.., |_, member| {
            let grant = &member.certificate.member.grant;
            grant.expires_s <= now_s || is_absent(grant, member.seen_s, now_s)
        });
        let absent = absent.map(|(peer, _)| peer).collect();
        self.file
            .farewells
            .retain(|_, farewell| farewell.at_s.saturating_add(CERTIFICATE_LIFE.s()) > now_s);
        // Members not seen since then are absent by now.
        self.file
            .forgotten
            .retain(|_, since_s| since_s.saturating_add(FORGOTTEN_AFTER.s()) > now_s);
        self.is_dirty |= before != self.file.members.len() + self.file.farewells.len();
        absent
    }

    /// Adds a member that has just shown its own certificate.
    pub(in crate::net) fn add_connected(&mut self, certificate: Certificate, now_s: u64) {
        self.file.forgotten.remove(&certificate.peer());
        self.learn_member(certificate, &[], (now_s, now_s));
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
        if peer == self.own() || !self.is_welcome(&certificate, seen_s, now_s) {
            return false;
        }
        self.file.forgotten.remove(&peer);
        if !self.file.members.contains_key(&peer) && !self.make_room() {
            return false;
        }
        let mut is_new = !self.file.members.contains_key(&peer);
        let new = Member { certificate: certificate.clone(), addresses: vec![], met_s: 0, seen_s };
        let member = self.file.members.entry(peer).or_insert(new);
        if member.seen_s.saturating_add(SEEN_STEP.s()) <= seen_s {
            member.seen_s = seen_s;
            self.is_dirty = true;
        }
        if member.certificate.member.grant.issued_s < certificate.member.grant.issued_s {
            member.certificate = certificate;
            is_new = true;
        }
        for address in addresses {
            if !member.addresses.contains(address) && member.addresses.len() < limits::ADDRESSES {
                member.addresses.push(address.clone());
                is_new = true;
            }
        }
        self.is_dirty |= is_new;
        is_new
    }

    /// Returns true if the member may be listed: it is not revoked, has not left, and was seen
    /// recently.
    fn is_welcome(&self, certificate: &Certificate, seen_s: u64, now_s: u64) -> bool {
        let peer = certificate.peer();
        let admin = certificate.admin.as_ref().map(|admin| admin.grant.peer);
        let is_revoked = self.is_revoked(peer) || admin.is_some_and(|admin| self.is_revoked(admin));
        let has_left =
            self.file.farewells.get(&peer).is_some_and(|farewell| farewell.ends(certificate));
        let is_forgotten = self.file.forgotten.get(&peer).is_some_and(|since_s| seen_s <= *since_s);
        let grant = &certificate.member.grant;
        !is_revoked && !has_left && !is_forgotten && !is_absent(grant, seen_s, now_s)
    }

    /// Removes a member that this node never met if the list is full. Returns false if there is no
    /// space.
    fn make_room(&mut self) -> bool {
        if self.file.members.len() < limits::MEMBERS_KEPT {
            return true;
        }
        let oldest = self.file.members.iter().min_by_key(|(_, member)| member.met_s);
        match oldest.map(|(peer, member)| (*peer, member.met_s)) {
            Some((peer, 0)) => self.file.members.remove(&peer).is_some(),
            _ => false,
        }
    }

    /// Replaces the addresses of a member with those that it announced itself.
    pub fn set_addresses(&mut self, peer: PeerId, addresses: &[String]) {
        let few = addresses.iter().take(limits::ADDRESSES);
        if let Some(member) = self.file.members.get_mut(&peer)
            && !addresses.is_empty()
            && !few.clone().eq(&member.addresses)
        {
            member.addresses = few.cloned().collect();
            self.is_dirty = true;
        }
    }

    /// Records a new connection with a member, and the address if this node dialled it.
    pub fn record_connection(&mut self, peer: PeerId, address: Option<String>, now_s: u64) {
        let Some(member) = self.file.members.get_mut(&peer) else { return };
        (member.met_s, member.seen_s) = (now_s, now_s);
        if let Some(address) = address {
            member.addresses.retain(|known| *known != address);
            member.addresses.insert(0, address);
            member.addresses.truncate(limits::ADDRESSES);
        }
        self.is_dirty = true;
    }

    /// Records that a member is still connected.
    pub fn record_seen(&mut self, peer: PeerId, now_s: u64) {
        let Some(member) = self.file.members.get_mut(&peer) else { return };
        member.seen_s = now_s;
        if member.met_s.saturating_add(SEEN_STEP.s()) <= now_s {
            member.met_s = now_s;
            self.is_dirty = true;
        }
    }

    /// Returns the roster for a member that connects, with this node first.
    pub fn roster(&self, own_addresses: Vec<String>, now_s: u64) -> Roster {
        let own = self.file.own.iter().map(|certificate| RosterMember {
            certificate: certificate.clone(),
            addresses: own_addresses.clone(),
            seen_s: now_s,
        });
        let others = self.file.members.values().filter(|member| !member.is_guest()).map(|member| {
            RosterMember {
                certificate: member.certificate.clone(),
                addresses: member.addresses.clone(),
                seen_s: member.seen_s,
            }
        });
        Roster {
            members: own.chain(others).collect(),
            revocations: self.file.revocations.values().cloned().collect(),
            farewells: self.file.farewells.values().cloned().collect(),
            note: None,
        }
    }
}
