//! Replicas of objects on hosts.

use foldhash::HashMap;

use super::TransferKey;
use crate::platform::HostId;
use crate::workload::ObjectId;

/// Replicas that the simulation created. The sources of users and the initial contents of caches
/// are not included.
#[derive(Debug)]
pub(super) struct Replicas {
    /// Hosts that are up and store each object.
    hosts: Vec<Vec<HostId>>,
    /// Objects that each host stores, whether it is up or down.
    stored: Vec<Vec<ObjectId>>,
    /// One [`bit`] for each host that stores each object. Policies ask for all inputs on all hosts, and in a large graph
    /// each lookup in `replicas` misses the processor's cache.
    masks: Vec<u64>,
    /// Only for lookups. Iterating over a hash map would make results depend on its order.
    replicas: HashMap<u64, Replica>,
}

/// State of an object's replica on a host.
#[derive(Clone, Copy, Debug)]
pub(super) enum Replica {
    /// Complete. The number is the host's position in `hosts`, valid while the host is up.
    Stored(u32),
    /// The transfer is in progress.
    Incoming(TransferKey),
}

impl Replicas {
    pub(super) fn new(objects: usize, hosts: usize) -> Self {
        Self {
            hosts: vec![Vec::new(); objects],
            stored: vec![Vec::new(); hosts],
            masks: vec![0; objects],
            replicas: HashMap::default(),
        }
    }

    /// Returns the state of a replica.
    pub(super) fn get(&self, host: HostId, object: ObjectId) -> Option<Replica> {
        self.replicas.get(&key(host, object)).copied()
    }

    /// Returns true if a host stores an object.
    pub(super) fn is_stored(&self, host: HostId, object: ObjectId) -> bool {
        let is_exact = self.stored.len() <= u64::BITS as usize;
        self.masks[object.index()] & bit(host) != 0
            && (is_exact || matches!(self.get(host, object), Some(Replica::Stored(_))))
    }

    /// Returns the hosts that are up and store an object.
    pub(super) fn hosts(&self, object: ObjectId) -> &[HostId] {
        &self.hosts[object.index()]
    }

    /// Records that a transfer brings the object to the host.
    pub(super) fn add_incoming(&mut self, host: HostId, object: ObjectId, transfer: TransferKey) {
        self.replicas.insert(key(host, object), Replica::Incoming(transfer));
    }

    /// Removes an incomplete replica.
    pub(super) fn remove_incoming(&mut self, host: HostId, object: ObjectId) {
        if let Some(Replica::Incoming(_)) = self.get(host, object) {
            self.replicas.remove(&key(host, object));
        }
    }

    /// Stores an object on a host that is up.
    pub(super) fn add(&mut self, host: HostId, object: ObjectId) {
        if self.is_stored(host, object) {
            return;
        }
        self.masks[object.index()] |= bit(host);
        self.stored[host.index()].push(object);
        self.add_host(host, object);
    }

    fn add_host(&mut self, host: HostId, object: ObjectId) {
        let hosts = &mut self.hosts[object.index()];
        self.replicas.insert(key(host, object), Replica::Stored(hosts.len() as u32));
        hosts.push(host);
    }

    /// Removes the host's replicas from the lists of sources.
    pub(super) fn host_down(&mut self, host: HostId) {
        for &object in &self.stored[host.index()] {
            let Some(Replica::Stored(at)) = self.replicas.get(&key(host, object)).copied() else {
                continue;
            };
            let hosts = &mut self.hosts[object.index()];
            hosts.swap_remove(at as usize);
            if let Some(&moved) = hosts.get(at as usize) {
                self.replicas.insert(key(moved, object), Replica::Stored(at));
            }
        }
    }

    /// Adds the host's replicas to the lists of sources again.
    pub(super) fn host_up(&mut self, host: HostId) {
        for at in 0..self.stored[host.index()].len() {
            let object = self.stored[host.index()][at];
            self.add_host(host, object);
        }
    }
}

/// Returns the bit of a host in a mask. Hosts share bits if there are more than 64.
fn bit(host: HostId) -> u64 {
    1 << (host.0 % u64::BITS)
}

fn key(host: HostId, object: ObjectId) -> u64 {
    (u64::from(host.0) << 32) | u64::from(object.0)
}
