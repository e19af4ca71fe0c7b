//! Gives the tickets for jobs to the other admins, and takes theirs.

use std::io;

use libp2p::futures::future::join_all;
use mesh_protocol::codec::Message as _;
use mesh_protocol::peer::PeerId;
use mesh_protocol::wire::admission::{Roles, SharedTickets, Ticket, UsesLeft};

use super::{CHECK_PATIENCE, Copies};
use crate::net::swarm::MemberInfo;
use crate::records::Records;

impl Copies {
    /// Shares the tickets whenever a member has connected, which may have used one. Runs until it is dropped.
    pub(super) async fn keep_deputies_informed(&self) {
        loop {
            self.has_arrival.notified().await;
            self.share_tickets().await;
        }
    }

    /// Returns the other admins, if there are tickets to share.
    async fn share_tickets(&self) -> Vec<MemberInfo> {
        let Some(tickets) = &self.swarm.shared_tickets() else { return Vec::new() };
        let mut admins = self.swarm.peers().await;
        admins.retain(|it| it.roles.include(Roles::ADMIN) && !it.is_ephemeral);
        let ask = |it: &MemberInfo| self.client.ask::<UsesLeft>(it.peer, tickets, CHECK_PATIENCE);
        // One that does not answer gets them with the next arrival.
        let answers = join_all(admins.iter().filter(|it| it.is_available()).map(ask)).await;
        answers.iter().flatten().for_each(|it| self.swarm.on_uses_left(it));
        admins
    }

    /// Returns the encoded answer to the tickets of another admin.
    pub(super) fn deputise(&self, issuer: PeerId, bytes: &[u8]) -> io::Result<Vec<u8>> {
        let tickets = SharedTickets::decode(bytes).map_err(io::Error::other)?;
        let answer = self.swarm.deputise(issuer, &tickets);
        answer
            .ok_or(io::Error::other("only admins share tickets"))?
            .encode()
            .map_err(io::Error::other)
    }
}

impl Records {
    /// Gives a new ticket to the other admins if it may be for jobs, and adds their addresses to it.
    pub(crate) async fn share_ticket(&self, ticket: &mut Ticket) {
        if let Some(copies) =
            self.shared.copies.get().filter(|_| Ticket::is_for_jobs(ticket.roles, ticket.uses))
        {
            copies
                .share_tickets()
                .await
                .iter()
                .for_each(|it| ticket.add_deputy(it.peer, &it.addresses));
        }
    }
}
