//! The network of a node, independent of its transport.
//!
//! Leasing, transfers and the team cache send to peers through [`Network`], and receive [`NetworkEvent`]s.
//! They know no transport. Every connection is admitted before the first event about it, so a
//! [`PeerId`] here is a member.

mod admission_slots;
mod connector;
pub mod deadline;
mod directory;
// Shared with the store, whose fault points fail only in its own tests.
#[path = "../../../store/src/fault/mod.rs"]
mod fault;
pub mod frame;
pub mod identity;
pub mod in_place;
mod interfaces;
pub mod kept_streams;
mod member_stream;
pub mod membership;
pub mod memory;
mod multiaddrs;
mod probing;
mod refusals;
mod roster_dialogues;
mod routes;
pub mod served_streams;
mod streams;
pub mod swarm;
mod transport;

use std::future::Future;
use std::pin::Pin;

use mesh_protocol::limits;
use mesh_protocol::peer::PeerId;
use thiserror::Error;
use tokio::io::{AsyncRead, AsyncWrite};

pub use self::transport::meter::Meter;
#[doc(hidden)]
pub use self::transport::names::look_up as look_up_host;

/// A stream between two members: ordered bytes in both directions, closed by either end.
pub trait ByteStream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> ByteStream for T {}

/// A boxed stream.
pub type BoxStream = Box<dyn ByteStream>;

/// Purpose of a stream. Each has its own protocol name, which contains the mesh id.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Service {
    /// Claims of a worker on a requester ([`mesh_protocol::wire::claim`]).
    Claim,
    /// Transfer of objects by name.
    Transfer,
    /// The team cache ([`mesh_protocol::wire::cache`]).
    Cache,
    /// Submitted jobs ([`mesh_protocol::wire::submission`]).
    Submissions,
    /// Queries of a running job to its requester.
    Queries,
    /// Variables of a submitted job, for its keepers.
    Variables,
    /// Forwarded transfers ([`mesh_protocol::wire::forwarding`]).
    Relay,
    /// Reports for users who watch the pool ([`mesh_protocol::wire::activity`]).
    Activity,
    /// The reputation of volunteers ([`mesh_protocol::wire::reputation`]).
    Reputation,
    /// Tickets that an admin shares with its deputies ([`mesh_protocol::wire::admission::SharedTickets`]).
    Tickets,
}

/// Topic of gossip: soft state that may be lost.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Topic {
    /// Offers of work ([`mesh_protocol::wire::offer`]).
    Offers,
    /// Revocations of members.
    Revocations,
    /// Offers of the work that volunteers may do. Only they receive these, as [`Topic::Offers`].
    PublicOffers,
}

impl Topic {
    /// Returns the maximum size of a message, in bytes. Longer ones are dropped.
    pub fn bytes_max(self) -> usize {
        match self {
            Self::Offers | Self::PublicOffers => limits::OFFER_BYTES as usize,
            Self::Revocations => limits::REVOCATION_BYTES as usize,
        }
    }
}

/// A network of members.
pub trait Network: Send + Sync {
    /// Returns the id of this node.
    fn own(&self) -> PeerId;

    /// Opens a stream to a member, and connects to it first if necessary.
    fn open(&self, peer: PeerId, service: Service) -> OpenFuture<'_>;

    /// Sends a message to all members, without a guarantee. It is dropped if the outbox is full.
    fn publish(&self, topic: Topic, message: Vec<u8>);
}

/// Future returned by [`Network::open`].
pub type OpenFuture<'a> =
    Pin<Box<dyn Future<Output = Result<BoxStream, NetworkError>> + Send + 'a>>;

/// An event of the network, received through a bounded channel. Events of one peer are in order.
pub enum NetworkEvent {
    /// A member opened a stream to us.
    Incoming {
        /// The member.
        peer: PeerId,
        /// Purpose of the stream.
        service: Service,
        /// The stream.
        stream: BoxStream,
    },
    /// A member sent a message to all.
    Gossip {
        /// Author of the message, whose signature was checked.
        from: PeerId,
        /// Topic of the message.
        topic: Topic,
        /// The message, no longer than its topic allows.
        message: Vec<u8>,
    },
    /// A member connected. An idle connection may later be closed and opened again without an event.
    Connected(PeerId),
    /// The last connection to a member broke, or could not be opened again.
    Disconnected(PeerId),
    /// The way to a connected member changed. Without this event, it is direct.
    Route {
        /// The member.
        peer: PeerId,
        /// True if all connections to it pass through relays.
        is_relayed: bool,
    },
}

/// Error of opening a stream.
#[derive(Debug, Error)]
pub enum NetworkError {
    /// The peer cannot be reached.
    #[error("{0} cannot be reached")]
    Unreachable(PeerId),
    /// The peer does not provide this service.
    #[error("{0} does not provide the service {1:?}")]
    Refused(PeerId, Service),
    /// The peer did not answer in time.
    #[error("{0} did not answer in time")]
    TimedOut(PeerId),
    /// The network is being shut down.
    #[error("the network of this node was shut down")]
    Closed,
}
