//! The roster that the event loop shares with the tasks of its streams.

use std::sync::Arc;

use mesh_protocol::membership::Registry;
use mesh_protocol::overlay::roster::{Directory, Intake, RosterAccess};
use mesh_protocol::peer::PeerId;
use mesh_protocol::wire::card::Card;
use mesh_protocol::wire::roster::Profile;
use parking_lot::Mutex;

use super::identity::{Ed25519, Key};
use super::membership::{SharedMembership, now_s};

/// The membership and the cards; clones share them. The membership is locked first.
#[derive(Clone)]
pub(super) struct SharedDirectory {
    pub(super) membership: SharedMembership,
    cards: Arc<Mutex<Directory>>,
}

impl SharedDirectory {
    pub(super) fn new(membership: SharedMembership) -> Self {
        Self { membership, cards: Arc::default() }
    }

    /// Calls a function with both parts of the roster locked.
    pub(super) fn locked<T>(&self, act: impl FnOnce(&mut Registry<Key>, &mut Directory) -> T) -> T {
        let mut membership = self.membership.lock();
        act(&mut membership, &mut self.cards.lock())
    }

    /// Returns a receiver for the entries that a member sends now.
    pub(super) fn intake(&self, from: PeerId) -> Intake<'static, &Self> {
        Intake::new(self, &Ed25519, from, now_s())
    }

    /// Returns the card of this node; `None` if it is no member yet.
    pub(super) fn own_card(&self) -> Option<Card> {
        self.cards.lock().own_card(now_s())
    }

    /// Returns the description on a member's card.
    pub(super) fn profile(&self, peer: PeerId) -> Option<Profile> {
        self.cards.lock().face(peer)?.profile.clone()
    }
}

impl RosterAccess for &SharedDirectory {
    type Key = Key;

    fn with<T>(&mut self, act: impl FnOnce(&mut Registry<Key>, &mut Directory) -> T) -> T {
        self.locked(act)
    }
}
