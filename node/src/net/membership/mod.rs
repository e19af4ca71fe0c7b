//! Membership: a node's certificate, the other members, revocations and farewells, and the tickets
//! that the node issued. All of it is in one file, which is replaced as a whole.
//!
//! All nodes forget a member that nobody has met for a month. If it returns, it shows its
//! certificate and is known again.
//!
//! ```text
//! MESH_HOME/identity/node.key     key of this node
//! MESH_HOME/identity/mesh.key     key of the mesh, on the machine that created it
//! MESH_HOME/identity/refusers     members that refuse this node as revoked, if there are any
//! MESH_HOME/identity/membership   everything else
//! ```

mod error;
mod exclusion;
mod farewells;
mod file;
mod members;
mod revocations;
mod shared;
mod tickets;
mod version_1;

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::time::{SystemTime, UNIX_EPOCH};

use mesh_protocol::peer::PeerId;
use mesh_protocol::time::Span;
use mesh_protocol::wire::admission::{
    Certificate, Grant, MeshId, PeerRegistry, Roles, Secret, Signature, SignedGrant, Ticket,
    TicketId, Verifier, clean_name,
};

pub use self::error::{MembershipError, Unsaved};
pub use self::exclusion::RevokedBy;
use self::file::MembershipFile;
pub use self::members::Member;
pub(super) use self::shared::SharedMembership;
pub use self::tickets::TicketInfo;
use super::identity::{Ed25519, IdentityError, Key};
use crate::fault::{self, FaultPoint};

/// Validity of a certificate: a year.
const CERTIFICATE_LIFE: Span = Span::from_s(365 * 24 * 60 * 60);

/// Validity of the certificate of a mesh's founder: practically unlimited.
const FOUNDER_CERTIFICATE_LIFE: Span = CERTIFICATE_LIFE.saturating_mul(100);

/// Membership of a node in one mesh. Methods change it in memory only; [`Membership::commit`]
/// writes a change to the disk first.
#[derive(Clone, Debug)]
pub struct Membership {
    path: PathBuf,
    node: Key,
    mesh_key: Option<Key>,
    file: MembershipFile,
    /// Members that have refused this node as revoked.
    refusers: BTreeSet<PeerId>,
    is_dirty: bool,
    /// Maximum life of an ephemeral node, which is never restarted.
    lifetime: Option<Span>,
}

/// Returns the time of this machine's clock, in seconds since 1970.
pub fn now_s() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs()
}

fn paths(home: &Path) -> [PathBuf; 3] {
    let directory = home.join("identity");
    ["node.key", "mesh.key", "membership"].map(|name| directory.join(name))
}

impl Membership {
    /// Creates a mesh, with this node as its first member and admin.
    pub fn found(home: &Path, name: &str, now_s: u64) -> Result<Self, MembershipError> {
        Self::refuse_second(home)?;
        let [node, mesh, path] = paths(home);
        let (node, mesh_key) = (Key::load_or_create(&node)?, Key::load_or_create(&mesh)?);
        let mesh = MeshId(mesh_key.public());
        let mut membership = Self::new(path, node, Some(mesh_key), mesh, name);
        let own = membership.own();
        let grant = membership.grant(own, Roles::ADMIN, name, now_s, FOUNDER_CERTIFICATE_LIFE);
        membership.file.own = Some(membership.certify(grant, now_s)?);
        membership.write_refusers()?;
        membership.write()?;
        Ok(membership)
    }

    /// Prepares to join by a ticket. [`Membership::join_granted`] completes it. A node with a `lifetime` is
    /// ephemeral.
    pub fn invited(
        home: &Path,
        ticket: Ticket,
        name: &str,
        lifetime: Option<Span>,
    ) -> Result<Self, MembershipError> {
        Self::refuse_second(home)?;
        let [node, _, path] = paths(home);
        let mut membership = Self::new(path, Key::load_or_create(&node)?, None, ticket.mesh, name);
        membership.file.ticket = Some(ticket);
        membership.file.is_ephemeral = lifetime.is_some();
        membership.lifetime = lifetime;
        // Those of an earlier membership say nothing about this one.
        membership.write_refusers()?;
        membership.write()?;
        Ok(membership)
    }

    /// Reads the membership of this node; `None` if there is none.
    pub fn open(home: &Path) -> Result<Option<Self>, MembershipError> {
        let [node, mesh_key, path] = paths(home);
        let Some(file) = MembershipFile::read(&path)? else { return Ok(None) };
        let key = Key::load(&mesh_key)?.filter(|key| key.public() == file.mesh.0);
        let certified = file.own.as_ref().map(|own| own.member.grant.peer);
        let (node_path, node) = (node.clone(), Key::load_or_create(&node)?);
        if certified.is_some_and(|peer| peer.0 != node.public()) {
            return Err(MembershipError::WrongKey(node_path));
        }
        let refusers = exclusion::read_refusers(&path)?;
        Ok(Some(Self {
            path,
            node,
            mesh_key: key,
            file,
            refusers,
            is_dirty: false,
            lifetime: None,
        }))
    }

    /// Removes the membership permanently, and the key of the mesh if it is here. The node keeps
    /// its own key. Returns false if there was no membership.
    pub fn leave(home: &Path) -> Result<bool, MembershipError> {
        let [_, mesh, path] = paths(home);
        let mut was_there = false;
        // The key first: if it were left alone, it would recreate the same mesh without its
        // revocations.
        for path in [mesh, path] {
            fault::at(FaultPoint::Aside).map_err(IdentityError::io("remove", &path))?;
            match std::fs::remove_file(&path) {
                Ok(()) => was_there = true,
                Err(error) if error.kind() == io::ErrorKind::NotFound => (),
                Err(error) => return Err(IdentityError::io("remove", &path)(error).into()),
            }
        }
        Ok(was_there)
    }

    /// Returns an error if this node is a member. A ticket that was never redeemed may be replaced.
    fn refuse_second(home: &Path) -> Result<(), MembershipError> {
        match Self::open(home)? {
            Some(there) if there.file.own.is_some() => {
                Err(MembershipError::Already(there.file.mesh))
            }
            _ => Ok(()),
        }
    }

    fn new(path: PathBuf, node: Key, mesh_key: Option<Key>, mesh: MeshId, name: &str) -> Self {
        let file = MembershipFile::new(mesh, name);
        Self {
            path,
            node,
            mesh_key,
            file,
            refusers: BTreeSet::new(),
            is_dirty: false,
            lifetime: None,
        }
    }

    /// Returns the id of this node.
    pub fn own(&self) -> PeerId {
        PeerId(self.node.public())
    }

    /// Returns the key of this node.
    pub fn key(&self) -> &Key {
        &self.node
    }

    /// Returns the id of the mesh.
    pub fn mesh(&self) -> MeshId {
        self.file.mesh
    }

    /// Returns true if the key of the mesh is on this machine.
    pub fn has_mesh_key(&self) -> bool {
        self.mesh_key.is_some()
    }

    /// Returns the display name of this node.
    pub fn name(&self) -> &str {
        match &self.file.own {
            Some(own) => &own.member.grant.name,
            None => &self.file.name,
        }
    }

    /// Returns the certificate of this node; `None` until its ticket is redeemed.
    pub fn certificate(&self) -> Option<&Certificate> {
        self.file.own.as_ref()
    }

    /// Returns the ticket by which this node joined, or will join.
    pub fn ticket(&self) -> Option<&Ticket> {
        self.file.ticket.as_ref()
    }

    /// Returns true if this node will leave soon for good.
    pub fn is_ephemeral(&self) -> bool {
        self.file.is_ephemeral
    }

    /// Returns the maximum life of an ephemeral node.
    pub(super) fn lifetime(&self) -> Option<Span> {
        self.lifetime
    }

    /// Returns the current roles of a member; `None` if the peer is not a member, or if this node avoids it.
    pub fn roles(&self, peer: PeerId, now_s: u64) -> Option<Roles> {
        let grant = match peer == self.own() {
            true => &self.file.own.as_ref()?.member.grant,
            false => &self.file.members.get(&peer)?.certificate.member.grant,
        };
        (grant.expires_s > now_s && !self.is_revoked(peer) && !self.avoids(peer))
            .then_some(grant.roles)
    }

    /// Applies a change that others will rely on: first on the disk, then in memory. If writing
    /// fails, the change has no effect.
    pub fn commit<T, E: From<MembershipError>>(
        &mut self,
        change: impl Fn(&mut Self) -> Result<T, E>,
    ) -> Result<T, E> {
        let mut changed = self.clone();
        let made = change(&mut changed)?;
        changed.write()?;
        *self = changed;
        Ok(made)
    }

    /// Stores the certificate that this node received for its ticket.
    pub fn join_granted(&mut self, certificate: Certificate) {
        self.file.own = Some(certificate);
    }

    fn write(&self) -> Result<(), MembershipError> {
        self.file.write(&self.path)
    }

    fn is_admin(&self, now_s: u64) -> bool {
        let own = self.roles(self.own(), now_s);
        self.mesh_key.is_some() || own.is_some_and(|own| own.include(Roles::ADMIN))
    }

    /// Returns true if this node may grant these roles. Only the key of the mesh makes admins.
    fn may_sign(&self, roles: Roles, now_s: u64) -> bool {
        self.mesh_key.is_some() || (self.is_admin(now_s) && !roles.include(Roles::ADMIN))
    }

    fn grant(&self, peer: PeerId, roles: Roles, name: &str, now_s: u64, life: Span) -> Grant {
        let expires_s = now_s.saturating_add(life.s());
        let name = clean_name(name);
        Grant { mesh: self.file.mesh, peer, roles, name, issued_s: now_s, expires_s }
    }

    fn certify(&self, grant: Grant, now_s: u64) -> Result<Certificate, MembershipError> {
        if !self.may_sign(grant.roles, now_s) {
            return Err(MembershipError::NotAdmin);
        }
        let bytes = grant.signed_bytes().map_err(MembershipError::damaged(&self.path))?;
        let (signer, admin) = match &self.mesh_key {
            Some(key) => (key, None),
            None => (&self.node, self.file.own.as_ref().map(|own| own.member.clone())),
        };
        Ok(Certificate { member: SignedGrant { grant, signature: signer.sign(&bytes) }, admin })
    }
}

impl Verifier for Membership {
    fn verify(&self, key: &[u8; 32], message: &[u8], signature: &Signature) -> bool {
        Ed25519.verify(key, message, signature)
    }
}

impl PeerRegistry for Membership {
    fn is_revoked(&self, peer: PeerId) -> bool {
        self.file.revocations.contains_key(&peer)
    }

    fn secret(&self, ticket: TicketId) -> Option<Secret> {
        self.file.issued.get(&ticket).map(|issued| issued.secret)
    }
}

#[cfg(test)]
mod fault_tests;
#[cfg(test)]
mod tests;
