//! Gives the tickets for jobs to the other admins, and takes theirs. A stream carries one message and its answer.

use std::io;
use std::sync::Arc;

use libp2p::futures::future::join_all;
use mesh_node_net::served_streams::ServedStreams;
use mesh_node_net::swarm::{MemberInfo, SwarmHandle};
use mesh_node_net::{BoxStream, Network, Service, frame};
use mesh_protocol::peer::PeerId;
use mesh_protocol::time::Span;
use mesh_protocol::wire::admission::{Roles, SharedTickets, Ticket, UsesLeft};
use tokio::sync::Notify;

/// Time in which an admin has to answer. It bounds the delay of `mesh invite` by a suspended one.
const PATIENCE: Span = Span::from_s(4);

/// The other admins of a node. Clones share their state.
#[derive(Clone)]
pub(crate) struct Deputies {
    swarm: SwarmHandle,
    network: Arc<dyn Network>,
    served: ServedStreams,
    arrival: Arc<Notify>,
}

impl Deputies {
    pub(crate) fn new(swarm: SwarmHandle, network: Arc<dyn Network>) -> Self {
        Self { swarm, network, served: ServedStreams::new(4, 64), arrival: Arc::default() }
    }

    /// Notes that a member has connected, which may have used a ticket.
    pub(crate) fn on_arrival(&self) {
        self.arrival.notify_one();
    }

    /// Shares the tickets after each arrival. Runs until it is dropped.
    pub(crate) async fn keep_informed(&self) {
        loop {
            self.arrival.notified().await;
            self.share().await;
        }
    }

    /// Gives a new ticket to the other admins if it may be for jobs, and adds their addresses to it.
    pub(crate) async fn add_to(&self, ticket: &mut Ticket) {
        if Ticket::is_for_jobs(ticket.roles, ticket.uses) {
            self.share().await.iter().for_each(|it| ticket.add_deputy(it.peer, &it.addresses));
        }
    }

    /// Returns the other admins, if there are tickets to share.
    async fn share(&self) -> Vec<MemberInfo> {
        let Some(tickets) = &self.swarm.shared_tickets() else { return Vec::new() };
        let mut admins = self.swarm.peers().await;
        admins.retain(|it| it.roles.include(Roles::ADMIN) && !it.is_ephemeral);
        let ask =
            |it: &MemberInfo| tokio::time::timeout(PATIENCE.into(), self.ask(it.peer, tickets));
        // One that does not answer gets them with the next arrival.
        let answers = join_all(admins.iter().filter(|it| it.is_available()).map(ask)).await;
        answers.iter().flatten().flatten().for_each(|it| self.swarm.on_uses_left(it));
        admins
    }

    async fn ask(&self, peer: PeerId, tickets: &SharedTickets) -> io::Result<UsesLeft> {
        let mut stream =
            self.network.open(peer, Service::Tickets).await.map_err(io::Error::other)?;
        frame::send_message(&mut stream, tickets, PATIENCE).await?;
        frame::read_message(&mut stream, PATIENCE).await?.ok_or(io::ErrorKind::UnexpectedEof.into())
    }

    /// Takes the tickets of another admin.
    pub(crate) fn serve(&self, issuer: PeerId, mut stream: BoxStream) {
        let Some(slot) = self.served.acquire(issuer) else { return };
        let swarm = self.swarm.clone();
        tokio::spawn(async move {
            // The second read waits until the issuer has the answer, which an earlier end could discard.
            while let Ok(Some(tickets)) = frame::read_message(&mut stream, PATIENCE).await
                && let Some(answer) = swarm.deputise(issuer, &tickets)
                && frame::send_message(&mut stream, &answer, PATIENCE).await.is_ok()
            {}
            drop(slot);
        });
    }
}
