//! The facts of a membership that survive a restart.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::sponsors::Sponsor;
use super::{IssuedTicket, Member};
use crate::peer::PeerId;
use crate::wire::admission::{
    Certificate, Farewell, MeshId, Revocation, Ticket, TicketId, clean_name,
};

/// The facts of the file `membership`. Their encoding must not change.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct State {
    /// Id of the mesh.
    pub mesh: MeshId,
    /// Certificate of this node; `None` until the ticket is redeemed.
    pub own: Option<Certificate>,
    /// Ticket by which this node joined, or will join.
    pub ticket: Option<Ticket>,
    /// Name that this node requests.
    pub name: String,
    /// True if this node will leave soon for good.
    pub is_ephemeral: bool,
    /// The other members.
    pub members: BTreeMap<PeerId, Member>,
    /// Revocations, by former member.
    pub revocations: BTreeMap<PeerId, Revocation>,
    /// Farewells, by former member.
    pub farewells: BTreeMap<PeerId, Farewell>,
    /// Members that the owner removed from the list until they return, with the time of the removal.
    pub forgotten: BTreeMap<PeerId, u64>,
    /// Tickets that this node issued.
    pub issued: BTreeMap<TicketId, IssuedTicket>,
}

impl State {
    /// Returns the state of a node that is not yet a member of the mesh.
    pub fn new(mesh: MeshId, name: &str) -> Self {
        Self {
            mesh,
            own: None,
            ticket: None,
            name: clean_name(name),
            is_ephemeral: false,
            members: BTreeMap::new(),
            revocations: BTreeMap::new(),
            farewells: BTreeMap::new(),
            forgotten: BTreeMap::new(),
            issued: BTreeMap::new(),
        }
    }
}

/// The facts of the file `annex`. They must reach the disk before the [`State`] that goes with them.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Annex {
    pub(super) owner: (MeshId, PeerId),
    /// Certificate that this node received for its ticket, once a renewal has replaced it.
    pub(super) origin: Option<Certificate>,
    /// Sponsors of admissions, by member and time of the admission.
    pub(super) sponsors: BTreeMap<(PeerId, u64), Sponsor>,
    /// Members that are no longer listed, and are still dialled now and then.
    pub(super) absent: BTreeMap<PeerId, Member>,
    /// Members that wait for this admin to renew what a revoked one had signed.
    pub(super) stranded: BTreeMap<PeerId, Member>,
    /// Fingerprint of the place where this identity first ran.
    pub(super) place: Option<[u8; 32]>,
    /// Time of the last report that another machine uses this node's key.
    pub(super) cloned_s: Option<u64>,
    /// Time of a farewell that another machine signed with this node's key.
    pub(super) left_s: Option<u64>,
}

impl Annex {
    /// Returns true if this node knows that the admin has admitted the peer, which is not ephemeral.
    pub fn has_sponsor(&self, peer: PeerId, admin: PeerId) -> bool {
        self.sponsors.range((peer, 0)..=(peer, u64::MAX)).any(|(_, it)| it.admin == admin)
    }

    pub(super) fn new(mesh: MeshId, own: PeerId) -> Self {
        Self {
            owner: (mesh, own),
            origin: None,
            sponsors: BTreeMap::new(),
            absent: BTreeMap::new(),
            stranded: BTreeMap::new(),
            place: None,
            cloned_s: None,
            left_s: None,
        }
    }
}

/// Parts of a membership that differ from what was saved.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Changes {
    /// True for the [`State`] or the refusers.
    pub state: bool,
    /// True for the [`Annex`].
    pub annex: bool,
}
