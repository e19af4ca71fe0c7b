//! Stores of hosts. Like that of a node, a store above its quota evicts the least recently used
//! objects, and never those that a lease is fetching or running with.

use std::collections::{BTreeMap, HashMap};

use crate::workload::{Graph, ObjectId};

/// Objects that a host has fetched or made. They survive outages.
#[derive(Default)]
pub(super) struct Store {
    quota: Option<u64>,
    bytes: u64,
    /// Objects, with the number of their last use.
    objects: HashMap<ObjectId, u64>,
    /// The same by that number; empty without a quota.
    by_use: BTreeMap<u64, ObjectId>,
    uses: u64,
    /// Number of leases that use each object.
    pins: HashMap<ObjectId, u32>,
}

impl Store {
    pub(super) fn new(quota: Option<u64>) -> Self {
        Self { quota, ..Self::default() }
    }

    pub(super) fn contains(&self, object: ObjectId) -> bool {
        self.objects.contains_key(&object)
    }

    /// Adds an object, or marks it as used.
    pub(super) fn insert(&mut self, graph: &Graph, object: ObjectId) {
        self.uses += 1;
        match self.objects.insert(object, self.uses) {
            Some(used) => drop(self.by_use.remove(&used)),
            None => self.bytes = self.bytes.saturating_add(graph.object(object).bytes),
        }
        if self.quota.is_some() {
            self.by_use.insert(self.uses, object);
        }
    }

    /// Protects the inputs of a lease.
    pub(super) fn pin(&mut self, inputs: &[ObjectId]) {
        for input in inputs.iter().filter(|_| self.quota.is_some()) {
            *self.pins.entry(*input).or_default() += 1;
        }
    }

    /// Ends the protection of inputs, and marks them as used.
    pub(super) fn unpin(&mut self, graph: &Graph, inputs: &[ObjectId]) {
        for &input in inputs {
            let Some(pins) = self.pins.get_mut(&input) else { continue };
            *pins -= 1;
            if *pins == 0 {
                self.pins.remove(&input);
            }
            if self.contains(input) {
                self.insert(graph, input);
            }
        }
    }

    /// Ends the protection of all objects, because the host went down.
    pub(super) fn unpin_all(&mut self) {
        self.pins.clear();
    }

    /// Evicts objects until the store is within its quota, and returns their size.
    pub(super) fn collect(&mut self, graph: &Graph) -> u64 {
        let (before, quota) = (self.bytes, self.quota.unwrap_or(u64::MAX));
        let mut unused = self.by_use.extract_if(.., |_, object| !self.pins.contains_key(object));
        while self.bytes > quota
            && let Some((_, object)) = unused.next()
        {
            self.objects.remove(&object);
            self.bytes = self.bytes.saturating_sub(graph.object(object).bytes);
        }
        before - self.bytes
    }
}
