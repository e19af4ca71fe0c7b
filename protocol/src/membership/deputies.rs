//! Deputies: every admin admits the jobs of a ticket that another admin has issued.
//!
//! Goals: a ticket that is closed at one admin, or whose issuer is revoked, admits nobody at any that knows of it; a
//! deputy admits no lasting member. Non-goal: an exact count of the uses while the admins do not meet.
//!
//! Each admin keeps such a ticket among its own, with the issuer among those that have redeemed it. That marks it, since
//! a ticket for jobs makes no admin; and the revocation of the issuer closes it, as that of any member would.

use super::{IssuedTicket, Registry, SigningKey};
use crate::limits;
use crate::peer::PeerId;
use crate::wire::admission::{
    Cohort, PeerRegistry as _, Roles, SharedTicket, SharedTickets, Ticket, TicketId, UsesLeft,
};

impl IssuedTicket {
    /// Returns the admin that has issued it, if it is shared.
    pub(super) fn issuer(&self) -> Option<PeerId> {
        let admin = self.redeemed.values().find(|it| it.member.grant.roles.include(Roles::ADMIN));
        Some(admin.filter(|_| !self.roles.include(Roles::ADMIN))?.peer())
    }
}

/// The part of a registry that concerns the tickets which admins share.
pub struct Deputies<'a, K>(&'a mut Registry<K>);

impl<'a, K: SigningKey> Deputies<'a, K> {
    /// Returns that of this registry.
    pub fn of(registry: &'a mut Registry<K>) -> Self {
        Self(registry)
    }

    /// Returns the tickets of this node for its deputies; `None` if it has none.
    pub fn shared_tickets(&self, now_s: u64) -> Option<SharedTickets> {
        let all = self.0.book.state.issued.values();
        let own = all.filter(|it| it.issuer() == Some(self.0.own) && it.expires_s > now_s);
        let shared = own.map(|&IssuedTicket { secret, roles, uses_left, expires_s, .. }| {
            SharedTicket { secret, roles, uses_left, expires_s }
        });
        Some(SharedTickets(shared.collect())).filter(|it| !it.0.is_empty())
    }

    /// Becomes the deputy of another admin for its tickets. Returns `None` unless both are admins.
    pub fn deputise(
        &mut self,
        issuer: PeerId,
        tickets: &SharedTickets,
        now_s: u64,
    ) -> Option<UsesLeft> {
        self.0
            .roles(issuer, now_s)
            .filter(|it| it.include(Roles::ADMIN) && self.0.is_admin(now_s))?;
        let certificate = self.0.member(issuer)?.certificate.clone();
        self.0.book.state.issued.retain(|_, it| it.expires_s > now_s || it.issuer().is_none());
        let mut answer = Vec::new();
        for &SharedTicket { secret, roles, uses_left, expires_s } in &tickets.0 {
            let ticket = secret.id();
            let is_revoked = self.0.is_revoked(ticket.as_closing())
                || self.0.is_revoked(Cohort::of_ticket(ticket).as_peer());
            // The other half is for this node's own.
            let has_room = self.0.book.state.issued.len() < limits::TICKETS_KEPT / 2;
            if has_room
                && !self.0.book.state.issued.contains_key(&ticket)
                && expires_s > now_s
                && Ticket::is_for_jobs(roles, 2)
            {
                let redeemed = [(issuer, certificate.clone())].into();
                self.0
                    .state
                    .issued
                    .insert(ticket, IssuedTicket { secret, roles, uses_left, expires_s, redeemed });
                self.0.book.changes.state = true;
            }
            answer.extend(
                self.limit_uses(ticket, if is_revoked { 0 } else { uses_left })
                    .map(|it| (ticket, it)),
            );
        }
        Some(UsesLeft(answer))
    }

    /// Applies the answer of a deputy.
    pub fn on_uses_left(&mut self, UsesLeft(all): &UsesLeft) {
        all.iter().for_each(|(ticket, uses)| _ = self.limit_uses(*ticket, *uses));
    }

    /// Returns the uses that are left.
    fn limit_uses(&mut self, ticket: TicketId, uses: u32) -> Option<u32> {
        let issued = self.0.book.state.issued.get_mut(&ticket)?;
        self.0.book.changes.state |= uses < issued.uses_left;
        issued.uses_left = issued.uses_left.min(uses);
        Some(issued.uses_left)
    }

    /// Returns true if another admin may have a ticket of this node. Its [closing](TicketId::as_closing) then has to be
    /// revoked, which all members pass on.
    pub fn exist_for(&self, ticket: TicketId) -> bool {
        let mut others = self.0.members().chain(self.0.absent());
        self.0.book.state.issued.get(&ticket).is_some_and(|it| it.issuer().is_some())
            && others.any(|(_, it)| it.certificate.member.grant.roles.include(Roles::ADMIN))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::membership::fixtures::{Node, admit, day, founder};
    use crate::time::Span;
    use crate::wire::admission::{Refusal, Secret};

    const JOB: (&str, Option<Span>) = ("ci@", Some(Span::from_s(3600)));

    /// Returns an admin with a ticket, and its deputy.
    fn admins(uses: u32) -> (Node, Node, TicketId) {
        let mut issuer = founder();
        let mut deputy = admit(&mut issuer, 1, Roles::ADMIN);
        let terms = (Roles::MEMBER, uses, Span::from_s(86_400 * 90));
        let ticket = issuer.invite(Secret([9; 32]), terms, vec![], day(1)).unwrap().secret.id();
        meet(&mut issuer, &mut deputy);
        (issuer, deputy, ticket)
    }

    fn meet(issuer: &mut Node, deputy: &mut Node) {
        let tickets = Deputies::of(issuer).shared_tickets(day(1)).unwrap();
        let answer = Deputies::of(deputy).deputise(issuer.own(), &tickets, day(1)).unwrap();
        Deputies::of(issuer).on_uses_left(&answer);
    }

    fn job(admin: &mut Node, ticket: TicketId, number: u16) -> Result<(), Refusal> {
        let peer = PeerId(crate::name::Digest::of(&number.to_le_bytes()).sha256);
        admin.redeem(ticket, peer, JOB, day(2)).map(drop)
    }

    #[test]
    fn a_deputy_admits_only_jobs_and_shares_the_count() {
        let (mut issuer, mut deputy, ticket) = admins(2);
        let lasting = deputy.redeem(ticket, PeerId([7; 32]), ("desk", None), day(2));
        assert_eq!(
            (lasting.err(), job(&mut deputy, ticket, 1)),
            (Some(Refusal::NotGranted), Ok(()))
        );
        meet(&mut issuer, &mut deputy);
        assert_eq!(job(&mut issuer, ticket, 2), Ok(()));
        meet(&mut issuer, &mut deputy);
        assert_eq!(job(&mut deputy, ticket, 3), Err(Refusal::TicketUsedUp));
    }

    #[test]
    fn a_revocation_closes_the_ticket_at_a_deputy() {
        for kind in 0..3 {
            let (mut issuer, mut deputy, ticket) = admins(9);
            let peer =
                [ticket.as_closing(), Cohort::of_ticket(ticket).as_peer(), issuer.own()][kind];
            deputy.learn_revocation(&issuer.revoke(peer, day(1)).unwrap());
            assert_eq!(job(&mut deputy, ticket, 1), Err(Refusal::TicketUsedUp), "{kind}");
        }
    }

    #[test]
    fn an_unlimited_ticket_admits_any_number_of_jobs_in_bounded_space() {
        let (_, mut deputy, ticket) = admins(Ticket::UNLIMITED);
        (0..5000).for_each(|number| job(&mut deputy, ticket, number).unwrap());
        let issued = &deputy.state().issued[&ticket];
        assert!(issued.redeemed.len() < 100 && issued.issuer().is_some());
    }

    #[test]
    fn a_ticket_leads_to_each_admin() {
        let mut issuer = founder();
        let terms = (Roles::MEMBER, 2, Span::from_s(60));
        let mut ticket = issuer.invite(Secret([9; 32]), terms, vec!["/a".into()], day(1)).unwrap();
        ticket.add_deputy(PeerId([0xab; 32]), &["/b".into(), "/c/d".into()]);
        ticket.set_address("/e".into());
        let all = ticket.to_string().parse::<Ticket>().unwrap().at_each_admin();
        let all = Vec::from_iter(all.iter().map(|it| (it.issuer, it.addresses.join(" "))));
        assert_eq!(all, [(issuer.own(), "/e".into()), (PeerId([0xab; 32]), "/b /c/d".into())]);
    }
}
