//! The membership of this node on the disk. [`mesh_protocol::membership`] makes the decisions.
//!
//! ```text
//! MESH_HOME/identity/node.key       key of this node
//! MESH_HOME/identity/mesh.key       key of the mesh, on the machine that created it
//! MESH_HOME/identity/membership     certificate, members, revocations, farewells and tickets
//! MESH_HOME/identity/annex          sponsors and absent members
//! MESH_HOME/identity/refusers       members that refuse this node as revoked, if there are any
//! MESH_HOME/identity/verdicts       convictions of volunteers, if there are any
//! MESH_HOME/identity/standing       results of the checks of workers, if there were any
//! MESH_HOME/identity/membership.vN  copy of a membership of the earlier format N
//! ```

mod error;
mod file;
mod migrate;
mod shared;

use std::io;
use std::ops::{Deref, DerefMut};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::{SystemTime, UNIX_EPOCH};

use mesh_protocol::limits;
use mesh_protocol::membership::Registry;
pub use mesh_protocol::membership::{Member, RevokedBy, TicketInfo, Validity};
use mesh_protocol::name::Digest;
use mesh_protocol::peer::PeerId;
use mesh_protocol::time::Span;
use mesh_protocol::wire::admission::{
    Certificate, Farewell, PeerRegistry, Revocation, Roles, Secret, Signature, Ticket, TicketId,
    Verifier,
};

pub use self::error::{MembershipError, Unsaved};
pub use self::file::ReputationFile;
pub(super) use self::shared::SharedMembership;
use super::identity::{IdentityError, Key};
use crate::fault::{self, FaultPoint};

/// Membership of a node in one mesh: a [`Registry`] and its files. Methods change it in memory only;
/// [`Membership::commit`] writes a change to the disk first.
#[derive(Clone, Debug)]
pub struct Membership {
    path: PathBuf,
    registry: Registry<Key>,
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
    /// Creates a mesh, with this node as its first member and admin. If the home has the key of a mesh, the node
    /// becomes a founder of that mesh.
    pub fn found(home: &Path, name: &str, now_s: u64) -> Result<Self, MembershipError> {
        Self::refuse_second(home)?;
        let [node, mesh, path] = paths(home);
        let (node, mesh_key) = (Key::load_or_create(&node)?, Key::load_or_create(&mesh)?);
        let registry = Registry::found(node, mesh_key, name, now_s);
        Self::create(registry.map_err(MembershipError::denied(&path))?, path)
    }

    /// Prepares to join by a ticket. [`Registry::join_granted`] completes it. A node with a `lifetime` is
    /// ephemeral.
    pub fn invited(
        home: &Path,
        ticket: Ticket,
        name: &str,
        lifetime: Option<Span>,
    ) -> Result<Self, MembershipError> {
        Self::refuse_second(home)?;
        let [node, _, path] = paths(home);
        Self::create(Registry::invited(Key::load_or_create(&node)?, ticket, name, lifetime), path)
    }

    fn create(registry: Registry<Key>, path: PathBuf) -> Result<Self, MembershipError> {
        // Those of an earlier membership say nothing about this one.
        file::remove_companions(&path)?;
        let membership = Self { path, registry };
        membership.write()?;
        Ok(membership)
    }

    /// Reads the membership of this node; `None` if there is none.
    pub fn open(home: &Path) -> Result<Option<Self>, MembershipError> {
        let [node_path, mesh_key, path] = paths(home);
        let Some(state) = file::read_state(&path)? else { return Ok(None) };
        let (mesh_key, node) = (Key::load(&mesh_key)?, Key::load_or_create(&node_path)?);
        if state.own.as_ref().is_some_and(|own| own.peer().0 != node.public()) {
            return Err(MembershipError::WrongKey(node_path));
        }
        let (annex, refusers) = (file::read_annex(&path)?, file::read_refusers(&path)?);
        let registry = Registry::restore(node, mesh_key, state, annex, refusers);
        Ok(Some(Self { registry: registry.with_convictions(file::read_convictions(&path)?), path }))
    }

    /// Returns true if a home has the key of a mesh.
    pub fn has_key_file(home: &Path) -> bool {
        let [_, mesh_key, _] = paths(home);
        mesh_key.exists()
    }

    /// Removes the membership permanently, and the key of the mesh if it is here. The node keeps
    /// its own key. Returns false if there was no membership.
    pub fn leave(home: &Path) -> Result<bool, MembershipError> {
        let [_, mesh, main] = paths(home);
        let mut was_there = false;
        // The key first: if it were left alone, it would recreate the same mesh without its
        // revocations.
        for path in [mesh, main.clone()] {
            fault::at(FaultPoint::Aside).map_err(IdentityError::io("remove", &path))?;
            match std::fs::remove_file(&path) {
                Ok(()) => was_there = true,
                Err(error) if error.kind() == io::ErrorKind::NotFound => (),
                Err(error) => return Err(IdentityError::io("remove", &path)(error).into()),
            }
        }
        file::remove_companions(&main)?;
        Ok(was_there)
    }

    /// Removes the key of a node that has left, so that it joins as another machine.
    pub fn discard_key(home: &Path) -> Result<(), MembershipError> {
        let [node, ..] = paths(home);
        file::remove(&node)
    }

    /// Returns an error if this node is a member. A ticket that was never redeemed may be replaced.
    fn refuse_second(home: &Path) -> Result<(), MembershipError> {
        match Self::open(home)? {
            Some(there) if there.certificate().is_some() => {
                Err(MembershipError::Already(there.mesh()))
            }
            _ => Ok(()),
        }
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

    /// Performs [`Registry::invite`].
    pub fn invite(
        &mut self,
        secret: Secret,
        terms: (Roles, u32, Span),
        addresses: Vec<String>,
        now_s: u64,
    ) -> Result<Ticket, MembershipError> {
        self.registry
            .invite(secret, terms, addresses, now_s)
            .map_err(MembershipError::denied(&self.path))
    }

    /// Performs [`Registry::withdraw`].
    pub fn withdraw(&mut self, ticket: TicketId) -> Result<(), MembershipError> {
        self.registry.withdraw(ticket).map_err(MembershipError::denied(&self.path))
    }

    /// Performs [`Registry::revoke`].
    pub fn revoke(&mut self, peer: PeerId, now_s: u64) -> Result<Revocation, MembershipError> {
        self.registry.revoke(peer, now_s).map_err(MembershipError::denied(&self.path))
    }

    /// Performs [`Registry::convict`].
    pub fn convict(&mut self, peer: PeerId, now_s: u64) -> Result<(), MembershipError> {
        self.registry.convict(peer, now_s).map(drop).map_err(MembershipError::denied(&self.path))
    }

    /// Returns the file with the reputation of volunteers.
    pub fn reputation_file(&self) -> ReputationFile {
        ReputationFile::beside(&self.path)
    }

    /// Performs [`Book::forget`](mesh_protocol::membership::Book::forget).
    pub fn forget(&mut self, peer: PeerId, now_s: u64) -> Result<(), MembershipError> {
        self.registry.forget(peer, now_s).map_err(MembershipError::denied(&self.path))
    }

    /// Performs [`Registry::farewell`].
    pub fn farewell(&self, now_s: u64) -> Result<Farewell, MembershipError> {
        self.registry.farewell(now_s).map_err(MembershipError::denied(&self.path))
    }

    /// Performs [`Registry::repair`].
    pub fn repair(
        &mut self,
        ticket: Ticket,
        name: Option<&str>,
        now_s: u64,
    ) -> Result<bool, MembershipError> {
        self.registry.repair(ticket, name, now_s).map_err(MembershipError::denied(&self.path))
    }

    /// Returns a fingerprint of the machine and of the file with the node's key. A copy of the home has another one.
    pub fn place(&self) -> [u8; 32] {
        let machine = std::fs::read("/etc/machine-id").unwrap_or_default();
        let inode =
            std::fs::metadata(self.path.with_file_name("node.key")).map_or(0, |it| it.ino());
        Digest::of(&[&machine[..], &inode.to_le_bytes()].concat()).sha256
    }

    fn write(&self) -> Result<(), MembershipError> {
        if self.changes().annex {
            file::write_annex(&self.path, self.annex())?;
            file::write_convictions(&self.path, &Vec::from_iter(self.convictions()))?;
        }
        file::write_state(&self.path, self.state())
    }
}

impl Deref for Membership {
    type Target = Registry<Key>;

    fn deref(&self) -> &Registry<Key> {
        &self.registry
    }
}

impl DerefMut for Membership {
    fn deref_mut(&mut self) -> &mut Registry<Key> {
        &mut self.registry
    }
}

impl Verifier for Membership {
    fn verify(&self, key: &[u8; 32], message: &[u8], signature: &Signature) -> bool {
        self.registry.verify(key, message, signature)
    }
}

impl PeerRegistry for Membership {
    fn is_revoked(&self, peer: PeerId) -> bool {
        self.registry.is_revoked(peer)
    }

    fn excludes(&self, certificate: &Certificate) -> bool {
        self.registry.excludes(certificate)
    }

    fn awaits_renewal(&self, certificate: &Certificate) -> bool {
        self.registry.awaits_renewal(certificate)
    }

    fn secret(&self, ticket: TicketId) -> Option<Secret> {
        self.registry.secret(ticket)
    }
}

#[cfg(test)]
mod fault_tests;
#[cfg(test)]
mod tests;

/// Number of rosters with 4,096 members, as many revocations, and 1,024 farewells.
const ROSTERS_MAX: u64 = 1 + (4096 + 4096 + 1024) / limits::ROSTER_ENTRIES as u64;

/// Maximum size of the main file. It follows from that of its content, mostly members.
const FILE_BYTES: u64 = 2 * limits::ROSTER_BYTES * ROSTERS_MAX;
