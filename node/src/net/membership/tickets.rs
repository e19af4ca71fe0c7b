//! The tickets that this node issued.

use std::collections::BTreeMap;

use mesh_protocol::limits;
use mesh_protocol::peer::PeerId;
use mesh_protocol::time::Span;
use mesh_protocol::wire::admission::{Certificate, Refusal, Roles, Secret, Ticket, TicketId};
use serde::{Deserialize, Serialize};

use super::{CERTIFICATE_LIFE, Membership, MembershipError};

/// A ticket that can still admit machines.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct TicketInfo {
    /// Identifies the ticket.
    pub ticket: TicketId,
    /// Roles of the new members.
    pub roles: Roles,
    /// Number of machines that it can still admit.
    pub uses_left: u32,
    /// Expiry, in seconds since 1970.
    pub expires_s: u64,
    /// Names of the members that it has admitted.
    pub redeemed: Vec<String>,
}

/// A ticket that this node issued, and redeems.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct IssuedTicket {
    pub(super) secret: Secret,
    pub(super) roles: Roles,
    pub(super) uses_left: u32,
    pub(super) expires_s: u64,
    /// Certificates of the members that it admitted. They may lose the answer and ask again.
    pub(super) redeemed: BTreeMap<PeerId, Certificate>,
}

impl Membership {
    /// Creates a ticket with a new secret. Only admins can, and only the mesh's own key can make
    /// admins.
    pub fn invite(
        &mut self,
        secret: Secret,
        (roles, uses, life): (Roles, u32, Span),
        addresses: Vec<String>,
        now_s: u64,
    ) -> Result<Ticket, MembershipError> {
        if !self.may_sign(roles, now_s) {
            return Err(MembershipError::NotAdmin);
        }
        if !(1..=limits::TICKET_USES).contains(&uses) {
            return Err(MembershipError::Uses);
        }
        self.file.issued.retain(|_, issued| issued.expires_s > now_s);
        if self.file.issued.len() >= limits::TICKETS_KEPT {
            // They are kept only for members that lost their certificate on the way.
            self.file.issued.retain(|_, issued| issued.uses_left > 0);
        }
        if self.file.issued.len() >= limits::TICKETS_KEPT {
            return Err(MembershipError::Tickets);
        }
        let expires_s = now_s.saturating_add(life.s());
        let redeemed = BTreeMap::new();
        let issued = IssuedTicket { secret, roles, uses_left: uses, expires_s, redeemed };
        self.file.issued.insert(secret.id(), issued);
        let addresses = addresses.into_iter().take(limits::ADDRESSES).collect();
        let (mesh, issuer) = (self.file.mesh, self.own());
        Ok(Ticket { mesh, issuer, addresses, secret, roles, uses, expires_s })
    }

    /// Returns the tickets of this node that can still admit machines.
    pub fn tickets(&self, now_s: u64) -> Vec<TicketInfo> {
        let issued = self.file.issued.iter();
        let open = issued.filter(|(_, issued)| issued.uses_left > 0 && issued.expires_s > now_s);
        let tickets = open.map(|(ticket, issued)| TicketInfo {
            ticket: *ticket,
            roles: issued.roles,
            uses_left: issued.uses_left,
            expires_s: issued.expires_s,
            redeemed: issued.redeemed.values().map(|it| it.member.grant.name.clone()).collect(),
        });
        tickets.collect()
    }

    /// Invalidates a ticket. The members that it admitted stay.
    pub fn withdraw(&mut self, ticket: TicketId) -> Result<(), MembershipError> {
        let issued = self.file.issued.get_mut(&ticket).ok_or(MembershipError::UnknownTicket)?;
        issued.uses_left = 0;
        self.is_dirty = true;
        Ok(())
    }

    /// Admits a peer that has proved to know the secret of a ticket.
    pub fn redeem(
        &mut self,
        ticket: TicketId,
        peer: PeerId,
        (name, lifetime): (&str, Option<Span>),
        now_s: u64,
    ) -> Result<Certificate, Refusal> {
        let issued = self.file.issued.get(&ticket).ok_or(Refusal::UnknownTicket)?;
        let left = self.file.farewells.get(&peer);
        if let Some(certificate) = issued.redeemed.get(&peer)
            && left.is_none_or(|farewell| !farewell.ends(certificate))
        {
            return Ok(certificate.clone());
        }
        if issued.expires_s <= now_s {
            return Err(Refusal::TicketExpired);
        }
        let uses_left = issued.uses_left.checked_sub(1).ok_or(Refusal::TicketUsedUp)?;
        let life = lifetime
            .map_or(CERTIFICATE_LIFE, |it| (it + limits::CLOCK_SKEW).min(limits::EPHEMERAL_LIFE));
        let mut grant = self.grant(peer, issued.roles, name, now_s, life);
        // Must be later than the farewell, even within the same second.
        grant.issued_s = grant.issued_s.max(left.map_or(0, |farewell| farewell.at_s + 1));
        let certificate = self.certify(grant, now_s).map_err(|_| Refusal::NotGranted)?;
        if let Some(issued) = self.file.issued.get_mut(&ticket) {
            issued.uses_left = uses_left;
            issued.redeemed.insert(peer, certificate.clone());
        }
        Ok(certificate)
    }
}
