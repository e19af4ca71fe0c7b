//! Membership: a node's certificate, the other members, revocations, farewells and tickets.
//!
//! Goals: a member that meets an admin now and then stays a member for years, whatever the absences and partitions in
//! between; a node that knows of a revocation never admits the revoked machine again; a wrong clock destroys nothing.
//! Non-goals: agreement (each node decides with the signed statements that it has received), and the return of a
//! machine whose certificate has expired, which needs a ticket.
//!
//! ```text
//!               ticket                 no admin for half a year                a year is over
//!  Joining ------------> Valid  ------------------------------->  Expiring  ------------------> Expired
//!                        | ^ ^                 renewal               |                             |
//!   the last renewer     | | +---------------------------------------+          ticket             |
//!   is revoked           v | renewal                       Valid <---------------------------------+
//!                        Void
//! ```
//!
//! [`Registry`] is the state machine. Its methods take the time of the wall clock, in seconds since 1970, and return
//! the statements to send. The driver writes [`State`] and [`Annex`] when [`Book::take_changes`] reports a change.

mod absent;
mod convictions;
mod deputies;
mod exclusion;
mod farewells;
#[cfg(test)]
pub(crate) mod fixtures;
mod holders;
mod members;
mod renewal;
pub mod renewals;
mod revocations;
mod sponsors;
mod state;
mod stranded;
#[cfg(test)]
mod tests;
mod tickets;
mod validity;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Deref, DerefMut};

use thiserror::Error;

pub use self::deputies::Deputies;
pub use self::exclusion::RevokedBy;
pub use self::holders::Holders;
pub use self::members::Member;
pub use self::renewal::RenewalTimer;
pub use self::state::{Annex, Changes, State};
pub use self::tickets::{IssuedTicket, TicketInfo};
pub use self::validity::Validity;
use crate::codec::CodecError;
use crate::limits;
use crate::peer::PeerId;
use crate::time::Span;
use crate::wire::admission::{
    Certificate, Cohort, Conviction, Grant, MeshId, PeerRegistry, Roles, Secret, Signature,
    SignedGrant, Ticket, TicketId, Verifier, clean_name,
};

/// A secret key, and the means to check the signatures of others. The node and the simulator have their own.
pub trait SigningKey: Verifier {
    /// Returns the public key.
    fn public(&self) -> [u8; 32];

    /// Signs a message.
    fn sign(&self, message: &[u8]) -> Signature;
}

/// Reason why a node cannot do what its owner asks.
#[derive(Debug, Error)]
pub enum Denied {
    /// Only admins may admit and revoke members.
    #[error("this node is not an admin")]
    NotAdmin,
    /// The number of machines for a ticket is out of range.
    #[error("the number of uses is out of range")]
    Uses,
    /// The node keeps its maximum number of tickets.
    #[error("too many tickets")]
    Tickets,
    /// This node did not issue the ticket.
    #[error("unknown ticket")]
    UnknownTicket,
    /// This node does not know the member.
    #[error("unknown member")]
    UnknownMember,
    /// This admin has signed its maximum number of revocations.
    #[error("too many revocations")]
    Revocations,
    /// The ticket is for this other mesh.
    #[error("the ticket is for mesh {0:?}")]
    OtherMesh(MeshId),
    /// A statement cannot be encoded.
    #[error(transparent)]
    Codec(#[from] CodecError),
}

/// A node's record of its mesh: the members, and the statements that end memberships. It has no key, and signs nothing.
#[derive(Clone, Debug)]
pub struct Book {
    own: PeerId,
    state: State,
    annex: Annex,
    changes: Changes,
    /// Convictions, by volunteer. They are saved whenever the annex is.
    convictions: BTreeMap<PeerId, Conviction>,
    /// Number of known revocations that each admin has signed.
    revocation_counts: BTreeMap<PeerId, usize>,
    /// True if [`Registry::follow_revocations`] may have work.
    has_consequences: bool,
}

impl Book {
    /// Returns the id of this node.
    pub fn own(&self) -> PeerId {
        self.own
    }

    /// Returns the id of the mesh.
    pub fn mesh(&self) -> MeshId {
        self.state.mesh
    }

    /// Returns the display name of this node.
    pub fn name(&self) -> &str {
        match &self.state.own {
            Some(own) => &own.member.grant.name,
            None => &self.state.name,
        }
    }

    /// Returns the certificate of this node; `None` until its ticket is redeemed.
    pub fn certificate(&self) -> Option<&Certificate> {
        self.state.own.as_ref()
    }

    /// Returns true if this node will leave soon for good.
    pub fn is_ephemeral(&self) -> bool {
        self.state.is_ephemeral
    }

    /// Returns the facts of the file `membership`.
    pub fn state(&self) -> &State {
        &self.state
    }

    /// Returns the further facts.
    pub fn annex(&self) -> &Annex {
        &self.annex
    }

    /// Returns the parts that have changed since [`Self::take_changes`].
    pub fn changes(&self) -> Changes {
        self.changes
    }

    /// Returns the parts that have changed, which count as saved from now on.
    pub fn take_changes(&mut self) -> Changes {
        std::mem::take(&mut self.changes)
    }

    /// Marks parts as changed again, because they could not be saved.
    pub fn return_changes(&mut self, changes: Changes) {
        self.changes.state |= changes.state;
        self.changes.annex |= changes.annex;
    }

    /// Panics if an invariant is broken. The cost is linear in the number of members.
    pub fn assert_invariants(&self) {
        let (listed, absent) = (&self.state.members, &self.annex.absent);
        assert!(listed.len() <= limits::MEMBERS_KEPT && absent.len() <= limits::ABSENT_KEPT);
        assert!(self.annex.sponsors.len() <= limits::SPONSORS_KEPT);
        assert!(absent.keys().all(|peer| !listed.contains_key(peer)), "listed and absent");
        for (peer, member) in listed.iter().chain(absent) {
            assert!(*peer == member.certificate.peer() && *peer != self.own);
            assert!(!self.excludes(&member.certificate), "{peer:?} is excluded, but known");
            assert!(!self.state.has_left(&member.certificate), "{peer:?} has left, but is known");
        }
        let by_admins = self.state.revocations.values().filter(|it| it.admin.is_some()).count();
        assert_eq!(self.revocation_counts.values().sum::<usize>(), by_admins);
    }

    /// Returns true if there is a revocation of a peer.
    pub fn is_revoked(&self, peer: PeerId) -> bool {
        self.state.revocations.contains_key(&peer)
    }

    /// Returns true if a revocation or a conviction ends a certificate.
    pub fn excludes(&self, certificate: &Certificate) -> bool {
        let chain = certificate.admin.iter().chain([&certificate.member]);
        let tickets = chain.filter_map(|it| it.grant.known_ticket().map(Cohort::as_peer));
        let peers = [Some(certificate.peer()), certificate.signer(), self.sponsor(certificate)];
        peers.into_iter().flatten().chain(tickets).any(|peer| self.is_revoked(peer))
            || self.has_conviction(certificate)
    }
}

/// Membership of one node in one mesh: its [`Book`], and the keys with which it joins, admits, renews and revokes.
#[derive(Clone, Debug)]
pub struct Registry<K> {
    book: Book,
    node: K,
    mesh_key: Option<K>,
    /// Members that have refused this node as revoked.
    refusers: BTreeSet<PeerId>,
    /// Maximum life of an ephemeral node, which is never restarted.
    lifetime: Option<Span>,
    /// Ticket that this member is about to redeem, with the name that it requests.
    repair: Option<(Ticket, String)>,
}

impl<K> Deref for Registry<K> {
    type Target = Book;

    fn deref(&self) -> &Book {
        &self.book
    }
}

impl<K> DerefMut for Registry<K> {
    fn deref_mut(&mut self) -> &mut Book {
        &mut self.book
    }
}

impl<K: SigningKey> Registry<K> {
    /// Creates the mesh of a key, with this node as its first member and admin.
    pub fn found(node: K, mesh_key: K, name: &str, now_s: u64) -> Result<Self, Denied> {
        let state = State::new(MeshId(mesh_key.public()), name);
        let mut new = Self::restore(node, Some(mesh_key), state, None, BTreeSet::new());
        let grant = new.grant(new.own, Roles::ADMIN, name, now_s, limits::FOUNDER_LIFE);
        new.state.own = Some(new.certify(grant, now_s)?);
        Ok(new)
    }

    /// Prepares to join by a ticket. A node with a `lifetime` is ephemeral.
    pub fn invited(node: K, ticket: Ticket, name: &str, lifetime: Option<Span>) -> Self {
        let new = State::new(ticket.mesh, name);
        let state = State { ticket: Some(ticket), is_ephemeral: lifetime.is_some(), ..new };
        Self { lifetime, ..Self::restore(node, None, state, None, BTreeSet::new()) }
    }

    /// Continues with saved facts. An annex of another membership is ignored.
    pub fn restore(
        node: K,
        mesh_key: Option<K>,
        state: State,
        annex: Option<Annex>,
        refusers: BTreeSet<PeerId>,
    ) -> Self {
        let own = PeerId(node.public());
        let annex = annex.filter(|annex| annex.owner == (state.mesh, own));
        let mut revocation_counts = BTreeMap::new();
        for admin in state.revocations.values().filter_map(|revocation| revocation.signer()) {
            *revocation_counts.entry(admin).or_default() += 1;
        }
        let mesh_key = mesh_key.filter(|key| key.public() == state.mesh.0);
        let mut annex = annex.unwrap_or_else(|| Annex::new(state.mesh, own));
        // A crash between the two files may have changed one without the other.
        annex.absent.retain(|peer, _| !state.members.contains_key(peer));
        let (changes, convictions) = Default::default();
        let mut book = Book {
            own,
            state,
            annex,
            changes,
            convictions,
            revocation_counts,
            has_consequences: true,
        };
        book.remove_excluded();
        Self { book, node, mesh_key, refusers, lifetime: None, repair: None }
    }

    /// Returns the key of this node.
    pub fn key(&self) -> &K {
        &self.node
    }

    /// Returns true if the key of the mesh is on this machine.
    pub fn has_mesh_key(&self) -> bool {
        self.mesh_key.is_some()
    }

    /// Returns the current roles of a member; `None` if the peer is not a member, or if this node avoids it.
    pub fn roles(&self, peer: PeerId, now_s: u64) -> Option<Roles> {
        let certificate = match peer == self.own {
            true => self.state.own.as_ref()?,
            false => &self.state.members.get(&peer)?.certificate,
        };
        (certificate.expires_s() > now_s && !self.is_revoked(peer) && !self.avoids(peer))
            .then_some(certificate.member.grant.roles)
    }

    /// Others reject what an admin signs outside the validity of its own grant.
    fn is_admin(&self, now_s: u64) -> bool {
        let is_admin = |own: &Certificate| {
            own.member.grant.roles.include(Roles::ADMIN) && own.is_current(now_s)
        };
        self.has_mesh_key()
            || (self.certificate().is_some_and(is_admin) && !self.is_revoked(self.own))
    }

    /// Returns true if this node may grant these roles. Only the key of the mesh makes admins.
    fn may_sign(&self, roles: Roles, now_s: u64) -> bool {
        self.has_mesh_key() || (self.is_admin(now_s) && !roles.include(Roles::ADMIN))
    }

    /// Returns the key with which this admin signs, and the grant that proves its right unless it is that of the mesh.
    fn authority(&self) -> (&K, Option<SignedGrant>) {
        match &self.mesh_key {
            Some(key) => (key, None),
            None => (&self.node, self.certificate().map(|own| own.member.clone())),
        }
    }

    fn grant(&self, peer: PeerId, roles: Roles, name: &str, now_s: u64, life: Span) -> Grant {
        let expires_s = now_s.saturating_add(life.s());
        let name = clean_name(name);
        Grant { mesh: self.state.mesh, peer, roles, name, issued_s: now_s, expires_s, ticket: None }
    }

    fn certify(&self, grant: Grant, now_s: u64) -> Result<Certificate, Denied> {
        if !self.may_sign(grant.roles, now_s) {
            return Err(Denied::NotAdmin);
        }
        let (key, admin) = self.authority();
        let signature = key.sign(&grant.signed_bytes()?);
        Ok(Certificate { member: SignedGrant { grant, signature }, admin })
    }
}

/// Returns the validity of a new certificate with these roles.
fn life(roles: Roles) -> Span {
    if roles.include(Roles::ADMIN) { limits::ADMIN_LIFE } else { limits::CERTIFICATE_LIFE }
}

impl<K: SigningKey> Verifier for Registry<K> {
    fn verify(&self, key: &[u8; 32], message: &[u8], signature: &Signature) -> bool {
        self.node.verify(key, message, signature)
    }
}

impl<K: SigningKey> PeerRegistry for Registry<K> {
    fn is_revoked(&self, peer: PeerId) -> bool {
        self.book.is_revoked(peer)
    }

    fn excludes(&self, certificate: &Certificate) -> bool {
        self.book.excludes(certificate)
    }

    fn awaits_renewal(&self, certificate: &Certificate) -> bool {
        let peer = certificate.peer();
        let is_known = self.annex.stranded.contains_key(&peer) || self.contact(peer).is_some();
        is_known && self.can_rescue(certificate)
    }

    fn secret(&self, ticket: TicketId) -> Option<Secret> {
        self.state.issued.get(&ticket).map(|issued| issued.secret)
    }
}
