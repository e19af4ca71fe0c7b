//! Notices of a node for the command that has started it.

use std::io;
use std::path::PathBuf;

use mesh_protocol::sched::sharing::SharingLimit;
use mesh_protocol::wire::roster::Profile;
use mesh_store::StoreError;
use thiserror::Error;

use crate::leasing::JobEvent;
use crate::metrics::Loopback;
use crate::net::membership::{MembershipError, Unsaved};
use crate::net::swarm::{JoinState, RevokedBy};
use crate::node::{NodeError, NodeEvent};

/// Event of a running node, for people.
#[derive(Clone, Debug)]
pub enum NodeNotice {
    /// The node listens on these addresses.
    Listening(Vec<String>),
    /// Progress of joining the mesh.
    Join(JoinState),
    /// Event concerning another member.
    Node(NodeEvent),
    /// The node accepts no more thunks from others for this reason, or accepts them again.
    Held(Option<SharingLimit>),
    /// A thunk of the member with this display name started or ended here.
    Job(String, JobEvent),
    /// The node was revoked, according to this source.
    Revoked(RevokedBy),
    /// The node can run thunks. The texts describe devices that it ignores.
    Started(Profile, Vec<String>),
    /// The membership has a problem.
    Warning(String),
    /// The node has a reason to end.
    Ending(EndReason),
    /// The node finishes its running thunks from others before it ends.
    Draining,
    /// The node ends.
    Stopping,
}

/// Error of a running node, or of starting one.
#[derive(Debug, Error)]
pub enum ServeError {
    /// Another node is running in this home.
    #[error("a node is already running in this home")]
    Running,
    /// The home has neither a membership nor a ticket.
    #[error("this node is not a member of a mesh")]
    NoMember,
    /// The issuer refused the ticket.
    #[error("the ticket was refused: {0}")]
    Refused(mesh_protocol::wire::admission::Refusal),
    /// The issuer runs another version of the protocols.
    #[error("cannot join the node that issued the ticket: {0}")]
    Version(mesh_protocol::wire::admission::Refusal),
    /// The node reached the end of its life before it was admitted.
    #[error("cannot join the node that issued the ticket: {0}")]
    Unreachable(String),
    /// The node was admitted, but could not save its certificate.
    #[error(transparent)]
    Unsaved(Unsaved),
    /// The membership cannot be read or changed.
    #[error(transparent)]
    Membership(#[from] MembershipError),
    /// The node cannot start.
    #[error(transparent)]
    Start(#[from] NodeError),
    /// The store cannot be opened.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// Metrics cannot be served on this address.
    #[error("cannot serve metrics on {address}: {source}")]
    Metrics {
        /// The address.
        address: Loopback,
        /// Error of the system.
        source: io::Error,
    },
    /// The socket, or a file, cannot be used.
    #[error("{}: {source}", path.display())]
    Io {
        /// Path of the socket or file.
        path: PathBuf,
        /// Error of the system.
        source: io::Error,
    },
}

/// Reason why a node ends.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum EndReason {
    /// A signal or `mesh stop`.
    Stopped,
    /// It had no work for [its idle time](super::Lifetime::idle).
    Idle,
    /// [Its life](super::Lifetime::max) is nearly over.
    Lifetime,
    /// The issuer of its ticket no longer needs it.
    Dismissed,
    /// Its program is no longer installed, so that its owner could not stop it.
    Removed,
}
