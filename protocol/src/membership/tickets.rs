//! Tickets: those that this node issued, and the one that it redeems.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{Denied, Registry, SigningKey, life};
use crate::limits;
use crate::peer::PeerId;
use crate::time::Span;
use crate::wire::admission::{
    Certificate, Cohort, Credentials, Refusal, Roles, Secret, Ticket, TicketId, clean_name,
};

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
pub struct IssuedTicket {
    pub(super) secret: Secret,
    pub(super) roles: Roles,
    /// Number of machines that it can still admit.
    pub uses_left: u32,
    pub(super) expires_s: u64,
    /// Certificates of the members that it admitted. They may lose the answer and ask again.
    pub redeemed: BTreeMap<PeerId, Certificate>,
}

/// Number of the latest jobs of an unlimited ticket whose certificates it keeps.
const JOBS_KEPT: usize = 32;

impl IssuedTicket {
    fn forget_oldest_job(&mut self) {
        let issuer = self.issuer();
        let jobs = self.redeemed.values().filter(|it| Some(it.peer()) != issuer);
        let oldest = jobs.min_by_key(|it| it.member.grant.issued_s).map(Certificate::peer);
        if let Some(oldest) = oldest.filter(|_| self.redeemed.len() >= JOBS_KEPT) {
            self.redeemed.remove(&oldest);
        }
    }

    pub(super) fn is_open(&self, now_s: u64) -> bool {
        self.uses_left > 0 && self.expires_s > now_s
    }
}

impl<K: SigningKey> Registry<K> {
    /// Creates a ticket with a new secret. Only admins can, and only the mesh's own key can make
    /// admins.
    pub fn invite(
        &mut self,
        secret: Secret,
        (roles, uses, life): (Roles, u32, Span),
        addresses: Vec<String>,
        now_s: u64,
    ) -> Result<Ticket, Denied> {
        if !self.may_sign(roles, now_s) || self.revoked_by().is_some() && !self.has_mesh_key() {
            return Err(Denied::NotAdmin);
        }
        let is_unlimited = uses == Ticket::UNLIMITED && Ticket::is_for_jobs(roles, uses);
        if !(1..=limits::TICKET_USES).contains(&uses) && !is_unlimited {
            return Err(Denied::Uses);
        }
        if self.has_mesh_key() && self.certificate().is_some_and(|own| !own.is_current(now_s)) {
            // The clock was ahead when the mesh was created. No newcomer would accept this node.
            self.sign_own(now_s, now_s);
        }
        self.book.state.issued.retain(|_, issued| issued.expires_s > now_s);
        if self.book.state.issued.len() >= limits::TICKETS_KEPT {
            // They are kept only for members that lost their certificate on the way.
            self.book.state.issued.retain(|_, issued| issued.uses_left > 0);
        }
        if self.book.state.issued.len() >= limits::TICKETS_KEPT {
            return Err(Denied::Tickets);
        }
        let expires_s = now_s.saturating_add(life.s());
        let own = self.certificate().filter(|it| it.member.grant.roles.include(Roles::ADMIN));
        // It marks the ticket as one for deputies.
        let own = own.filter(|_| Ticket::is_for_jobs(roles, uses));
        let redeemed = own.map(|it| (it.peer(), it.clone())).into_iter().collect();
        let issued = IssuedTicket { secret, roles, uses_left: uses, expires_s, redeemed };
        self.book.state.issued.insert(secret.id(), issued);
        let addresses = addresses.into_iter().take(limits::ADDRESSES).collect();
        let (mesh, issuer) = (self.book.state.mesh, self.own());
        Ok(Ticket { mesh, issuer, addresses, secret, roles, uses, expires_s })
    }

    /// Returns the tickets of this node that can still admit machines.
    pub fn tickets(&self, now_s: u64) -> Vec<TicketInfo> {
        let issued = self.book.state.issued.iter();
        let open = issued.filter(|(_, issued)| issued.is_open(now_s));
        let tickets = open.map(|(ticket, issued)| TicketInfo {
            ticket: *ticket,
            roles: issued.roles,
            uses_left: issued.uses_left,
            expires_s: issued.expires_s,
            redeemed: issued
                .redeemed
                .values()
                .filter(|it| Some(it.peer()) != issued.issuer())
                .map(|it| it.member.grant.name.clone())
                .collect(),
        });
        tickets.collect()
    }

    /// Invalidates a ticket. The members that it admitted stay.
    pub fn withdraw(&mut self, ticket: TicketId) -> Result<(), Denied> {
        let issued = self.book.state.issued.get_mut(&ticket).ok_or(Denied::UnknownTicket)?;
        issued.uses_left = 0;
        self.book.changes.state = true;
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
        let issued = self.book.state.issued.get(&ticket).ok_or(Refusal::UnknownTicket)?;
        let is_volunteer = issued.roles == Roles::VOLUNTEER;
        if is_volunteer && self.is_convicted(peer) {
            return Err(Refusal::Revoked);
        }
        let left = self.book.state.farewells.get(&peer);
        if let Some(certificate) = issued.redeemed.get(&peer)
            && !self.book.state.has_left(certificate)
            && certificate.is_current(now_s)
        {
            return Ok(certificate.clone());
        }
        if issued.expires_s <= now_s {
            return Err(Refusal::TicketExpired);
        }
        let uses_left = issued.uses_left.checked_sub(1).ok_or(Refusal::TicketUsedUp)?;
        let is_unlimited = issued.uses_left == Ticket::UNLIMITED;
        if lifetime.is_none() && (is_unlimited || issued.issuer().is_some_and(|it| it != self.own))
        {
            return Err(Refusal::NotGranted);
        }
        let life = lifetime
            .map_or(life(issued.roles), |it| (it + limits::CLOCK_SKEW).min(limits::EPHEMERAL_LIFE));
        let shows_ticket = is_volunteer || Cohort::is_requested(name);
        let name = if shows_ticket { Cohort::name(ticket, name) } else { name.to_owned() };
        let mut grant = self.grant(peer, issued.roles, &name, now_s, life);
        grant.ticket = Some(Cohort::of_ticket(ticket));
        // Must be later than the farewell, even within the same second.
        grant.issued_s = grant.issued_s.max(left.map_or(0, |farewell| farewell.at_s + 1));
        // Must also be later than an earlier admission, which it replaces, unless a wrong clock dated that.
        let horizon_s = now_s.saturating_add(limits::CLOCK_SKEW.s());
        let sponsored = self
            .book
            .annex
            .sponsors
            .range((peer, 0)..(peer, horizon_s))
            .map(|((_, at_s), _)| *at_s);
        let known = self.contact(peer).map(|member| member.certificate.member.grant.issued_s);
        let earlier_s = sponsored.chain(known).filter(|at_s| *at_s < horizon_s).max();
        grant.issued_s = grant.issued_s.max(earlier_s.map_or(0, |at_s| at_s + 1));
        let certificate = self.certify(grant, now_s).map_err(|_| Refusal::NotGranted)?;
        if let Some(issued) = self.book.state.issued.get_mut(&ticket) {
            match is_unlimited {
                true => issued.forget_oldest_job(),
                false => issued.uses_left = uses_left,
            }
            issued.redeemed.insert(peer, certificate.clone());
        }
        Ok(certificate)
    }

    /// Returns the ticket that this node is about to redeem, or else the one by which it joined.
    pub fn ticket(&self) -> Option<&Ticket> {
        self.repair.as_ref().map(|(ticket, _)| ticket).or(self.book.state.ticket.as_ref())
    }

    /// Returns the issuer of the ticket that this node is about to redeem.
    pub fn issuer(&self) -> Option<PeerId> {
        let is_pending = self.repair.is_some() || self.certificate().is_none();
        self.ticket().filter(|_| is_pending).map(|ticket| ticket.issuer)
    }

    /// Prepares this member to redeem another ticket, under a new name if one is given. Returns false if the ticket
    /// has nothing new, as when a container is restarted with the same one.
    pub fn repair(
        &mut self,
        ticket: Ticket,
        name: Option<&str>,
        now_s: u64,
    ) -> Result<bool, Denied> {
        if ticket.mesh != self.mesh() {
            return Err(Denied::OtherMesh(ticket.mesh));
        }
        let is_known = self.book.state.ticket.as_ref() == Some(&ticket)
            && self.validity(now_s).is_good()
            && self.revoked_by().is_none();
        if is_known || ticket.issuer == self.own {
            return Ok(false);
        }
        let name = clean_name(name.unwrap_or(self.name()));
        self.repair = Some((ticket, name));
        Ok(true)
    }

    /// Gives up the ticket of [`Registry::repair`]. Its addresses stay, because they may be the only right ones.
    pub fn abandon_repair(&mut self) {
        let Some((ticket, _)) = self.repair.take() else { return };
        let listed = self.book.state.members.get_mut(&ticket.issuer);
        if let Some(issuer) = listed.or(self.book.annex.absent.get_mut(&ticket.issuer)) {
            issuer.addresses.retain(|known| !ticket.addresses.contains(known));
            issuer.addresses.splice(..0, ticket.addresses);
            issuer.addresses.truncate(limits::ADDRESSES);
            (self.book.changes.state, self.book.changes.annex) = (true, true);
        }
    }

    /// Returns what this node shows to a listener; `None` if it has nothing. Only its issuer may see a ticket.
    pub fn credentials(&self, listener: PeerId, now_s: u64) -> Option<Credentials> {
        if self.issuer() == Some(listener) && !self.has_mesh_key() {
            let name = self.repair.as_ref().map_or(self.name(), |(_, name)| name).to_owned();
            let secret = self.ticket()?.secret;
            return Some(Credentials::Ticket { secret, name, lifetime: self.lifetime });
        }
        if self.needs_other_signer(now_s) && self.is_renewer(listener, now_s) {
            return self.renewal_request(now_s).map(|it| Credentials::Renewal(Box::new(it)));
        }
        self.certificate().map(|own| Credentials::Certificate(Box::new(own.clone())))
    }

    /// Applies the verified certificate with which a listener has answered [`Registry::credentials`].
    pub fn accept_grant(&mut self, listener: PeerId, granted: Certificate, now_s: u64) {
        if self.issuer() != Some(listener) {
            // An admin that sees no reason to renew returns the same certificate.
            let _ = self.accept_renewal(granted, now_s);
            return;
        }
        if let Some((ticket, _)) = self.repair.take() {
            self.book.state.ticket = Some(ticket);
            self.book.changes.state = true;
        }
        // A ticket that was redeemed long ago returns the certificate of that time.
        let is_stale = self.certificate().is_some_and(|own| own.replaces(&granted, now_s));
        if !(is_stale && self.validity(now_s).is_good()) {
            self.join_granted(granted);
        }
    }

    /// Stores the certificate that this node received for its ticket.
    pub fn join_granted(&mut self, certificate: Certificate) {
        self.book.state.own = Some(certificate);
        self.refusers.clear();
        self.book.changes.state = true;
    }
}
