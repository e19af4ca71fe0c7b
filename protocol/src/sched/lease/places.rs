//! Places of the outputs that runs have made lately: the workers that have them, and their state on
//! this machine.

use std::collections::{BTreeMap, VecDeque};

use crate::limits;
use crate::name::ValueName;
use crate::peer::PeerId;
use crate::time::Time;

/// State of an output on this machine.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Presence {
    /// Only workers have it.
    Absent,
    /// It is being fetched.
    Copying,
    /// It is in the store.
    Here,
}

#[derive(Clone, Debug)]
pub(super) struct Place {
    /// Workers that have the output: the one that made it, and the last one that read it.
    pub(super) holders: Vec<PeerId>,
    pub(super) presence: Presence,
    /// Time when a run made it; `None` if a worker remembered it.
    pub(super) made: Option<Time>,
}

/// The places of at most [`limits::PLACES_KEPT`] outputs. An absent output that is evicted counts
/// as lost when it is needed.
#[derive(Debug, Default)]
pub(super) struct Places {
    places: BTreeMap<ValueName, Place>,
    /// The keys of `places`, the oldest first.
    order: VecDeque<ValueName>,
    copying_bytes: u64,
}

impl Places {
    pub(super) fn get(&self, name: &ValueName) -> Option<&Place> {
        self.places.get(name)
    }

    /// Returns the state of any value. Those without a place are sources, which are in the store.
    pub(super) fn presence(&self, name: &ValueName) -> Presence {
        self.places.get(name).map_or(Presence::Here, |place| place.presence)
    }

    /// Returns the total size of the outputs that are being fetched.
    pub(super) fn copying_bytes(&self) -> u64 {
        self.copying_bytes
    }

    /// Records an output of a run. A copy in progress continues.
    pub(super) fn insert(&mut self, name: ValueName, mut place: Place) {
        debug_assert_ne!(place.presence, Presence::Copying);
        if self.presence(&name) == Presence::Copying {
            place.presence = Presence::Copying;
        }
        if self.places.insert(name, place).is_none() {
            self.order.push_back(name);
        }
        if self.order.len() > limits::PLACES_KEPT
            && let Some(oldest) = self.order.pop_front()
        {
            self.set_presence(oldest, Presence::Absent);
            self.places.remove(&oldest);
        }
    }

    pub(super) fn set_presence(&mut self, name: ValueName, presence: Presence) {
        let Some(place) = self.places.get_mut(&name) else { return };
        // A worker can report any length.
        let bytes = name.digest().length.min(limits::TRANSFER_OBJECT_BYTES);
        if std::mem::replace(&mut place.presence, presence) == Presence::Copying {
            self.copying_bytes -= bytes;
        }
        if presence == Presence::Copying {
            self.copying_bytes += bytes;
        }
    }

    /// Records that a worker has read an output.
    pub(super) fn add_reader(&mut self, name: &ValueName, peer: PeerId) {
        if let Some(place) = self.places.get_mut(name).filter(|it| !it.holders.contains(&peer)) {
            place.holders.truncate(1);
            place.holders.push(peer);
        }
    }

    /// Records that no worker has an output.
    pub(super) fn lose(&mut self, name: ValueName) {
        self.set_presence(name, Presence::Absent);
        self.places.entry(name).and_modify(|place| place.holders.clear());
    }

    /// Removes a holder, and returns the absent outputs that only it had.
    pub(super) fn remove_holder(&mut self, peer: PeerId) -> Vec<ValueName> {
        let mut lost = Vec::new();
        for (name, place) in &mut self.places {
            if place.holders == [peer] && place.presence == Presence::Absent {
                lost.push(*name);
            }
            place.holders.retain(|holder| *holder != peer);
        }
        lost
    }

    pub(super) fn check_invariants(&self) {
        let copying = self.places.iter().filter(|(_, place)| place.presence == Presence::Copying);
        let bytes =
            copying.map(|(name, _)| name.digest().length.min(limits::TRANSFER_OBJECT_BYTES));
        debug_assert_eq!(bytes.sum::<u64>(), self.copying_bytes);
        debug_assert_eq!(self.order.len(), self.places.len());
    }

    pub(super) fn len(&self) -> usize {
        self.places.len()
    }
}
