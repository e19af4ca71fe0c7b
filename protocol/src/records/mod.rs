//! Content routing: which members store a record, and few messages to publish and query them.
//!
//! Goals: new records reach the members closest to their keys in the background, at a bounded rate,
//! many records per message; a query is answered by the first member that knows, within a deadline.
//! Non-goals: the routing table (Kademlia's, which the driver has), and the content of records.
//!
//! ```text
//!   publish: Publish ─▶ due ─▶ FindClosest ─▶ placed ─▶ Send, one peer at a time ─▶ due again
//!   lookup:  Look ─▶ gathered ─▶ FindClosest ─▶ Ask, all closest at once ─▶ Done
//! ```
//!
//! **Sweeps.** Finding the closest peers of every single key would cost one walk through the mesh
//! per key. But the peers closest to one key are closest to its neighbours, too: an answer that
//! reaches as far as 2^h includes every peer within 2^h, so it places all keys within 2^h (see
//! [`Closest`]). A sweep therefore costs about one walk per neighbourhood, however many keys there
//! are.
//!
//! Keys and peers have the positions that libp2p's Kademlia gives them (SHA-256 of the key, and of
//! the peer id), so that its routing table can be queried.

pub mod copies;
pub mod lookup;
pub mod providers;
pub mod publish;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

use sha2::{Digest as _, Sha256};

use crate::limits;
use crate::name::{Digest, ThunkName};
use crate::peer::PeerId;
use crate::relocation::is_second_key;
use crate::wire::copies::CopyId;
use crate::wire::records::RecordKey;

/// Returns the name under which members publish their results of a watched command or a suite of tests. No thunk is
/// as short as it claims to be, so that it never takes part in a lease or an audit.
pub fn name_of_results(key: Digest) -> ThunkName {
    ThunkName(Digest { length: 1, ..key })
}

/// Returns true for a [`name_of_results`], of which each member has a reduction of its own.
pub fn is_name_of_results(name: ThunkName) -> bool {
    name.digest().length == 1
}

impl CopyId {
    /// Returns false for an entry that only accompanies results, such as a second key.
    pub fn is_of_step(&self) -> bool {
        !is_name_of_results(self.thunk) && !is_second_key(self.thunk)
    }
}

/// Key of a Kademlia query: the hash in a record's key.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Target(pub [u8; 32]);

impl Target {
    /// Returns the target of a record.
    pub fn of(key: &RecordKey) -> Self {
        Self(key.digest().sha256)
    }
}

/// A position in the key space.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Position([u8; 32]);

/// Exclusive or of two positions, as a big-endian number.
pub type Distance = [u8; 32];

impl Position {
    /// Returns the position of a target.
    pub fn of_target(target: Target) -> Self {
        Self(Sha256::digest(target.0).into())
    }

    /// Returns the position of a peer: the hash of its libp2p peer id, which is the key in a
    /// protobuf message in an identity multihash.
    pub fn of_peer(peer: PeerId) -> Self {
        const PREFIX: [u8; 6] = [0x00, 0x24, 0x08, 0x01, 0x12, 0x20];
        Self(Sha256::new_with_prefix(PREFIX).chain_update(peer.0).finalize().into())
    }

    /// Returns the distance, which is the same in both directions.
    pub fn distance(&self, other: &Self) -> Distance {
        std::array::from_fn(|at| self.0[at] ^ other.0[at])
    }
}

/// Answer to a query for the closest peers.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Closest {
    /// Target of the query.
    pub target: Target,
    /// Other members, in any order.
    pub peers: Vec<PeerId>,
    /// True if these are all members. Otherwise, they are the closest ones.
    pub are_all: bool,
}

/// Keys without known peers, sorted by position.
type Unplaced = BTreeSet<(Position, RecordKey)>;

fn unplaced(key: RecordKey) -> (Position, RecordKey) {
    (Position::of_target(Target::of(&key)), key)
}

impl Closest {
    /// Returns the members of a large mesh that are closest to a target, the closest first.
    pub fn among(target: Target, members: impl Iterator<Item = PeerId>) -> Self {
        let members: Vec<_> = members.map(|peer| (Position::of_peer(peer), peer)).collect();
        let peers = nearest(&Position::of_target(target), &members, limits::CLOSEST_KNOWN);
        Self { target, peers, are_all: false }
    }

    /// Returns the members that store the records of the target, the closest first.
    pub fn keepers(&self) -> Vec<PeerId> {
        let peers = Vec::from_iter(self.peers.iter().map(|peer| (Position::of_peer(*peer), *peer)));
        nearest(&Position::of_target(self.target), &peers, self.replicas())
    }

    /// Returns the number of members that store each record.
    fn replicas(&self) -> usize {
        if self.are_all { limits::RECORD_REPLICAS } else { limits::RECORD_REPLICAS_LARGE }
    }

    /// Removes the keys from `keys` whose closest peers are certainly among these, and returns them
    /// with those peers: at most [`Self::replicas`], the closest first.
    fn place(&self, keys: &mut Unplaced) -> Vec<(RecordKey, Vec<PeerId>)> {
        self.place_wide(keys, 0)
    }

    /// Like [`Self::place`], but with at least `window` peers for a reduction.
    fn place_wide(&self, keys: &mut Unplaced, window: usize) -> Vec<(RecordKey, Vec<PeerId>)> {
        let target = Position::of_target(self.target);
        let peers: Vec<(Position, PeerId)> =
            self.peers.iter().map(|peer| (Position::of_peer(*peer), *peer)).collect();
        let reach = peers.iter().map(|(at, _)| bits(&at.distance(&target))).max().unwrap_or(0);
        let within = |at: &Position| bits(&at.distance(&target)) < reach;
        let is_dense = peers.iter().filter(|(at, _)| within(at)).count() >= self.replicas();
        let are_all = self.are_all || self.peers.len() < limits::CLOSEST;
        let is_placed = |at: &Position| are_all || *at == target || (is_dense && within(at));
        let placed: Vec<_> = keys.iter().filter(|(at, _)| is_placed(at)).copied().collect();
        let place = |(at, key): (Position, RecordKey)| {
            keys.remove(&(at, key));
            let least = if matches!(key, RecordKey::Reduction(_)) { window } else { 0 };
            (key, nearest(&at, &peers, self.replicas().max(least)))
        };
        placed.into_iter().map(place).collect()
    }
}

fn nearest(at: &Position, peers: &[(Position, PeerId)], count: usize) -> Vec<PeerId> {
    let mut near: Vec<(Distance, PeerId)> = Vec::with_capacity(count + 1);
    for (position, peer) in peers {
        let found = (position.distance(at), *peer);
        let place = near.partition_point(|other| *other < found);
        if place < count {
            near.insert(place, found);
            near.truncate(count);
        }
    }
    near.into_iter().map(|(_, peer)| peer).collect()
}

/// Returns the number of bits of a distance, without leading zeros.
fn bits(distance: &Distance) -> u32 {
    let zeros = distance.iter().take_while(|byte| **byte == 0).count() as u32;
    let first = distance.get(zeros as usize).map_or(0, |byte| byte.leading_zeros());
    u8::BITS * (distance.len() as u32 - zeros) - first
}
