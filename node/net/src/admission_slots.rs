//! Limits the number of connections in admission.
//!
//! Whether a peer is admitted is decided by [`mesh_protocol::wire::admission`].

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv6Addr};

use libp2p::Multiaddr;
use libp2p::multiaddr::Protocol;
use mesh_protocol::limits;
use tokio::sync::{oneshot, watch};

use super::identity::from_libp2p;
use super::refusals::RefusedPeer;

/// Connections in admission.
#[derive(Clone)]
pub(super) struct AdmissionSlots(watch::Sender<SlotTable>);

#[derive(Debug, Default)]
pub(super) struct SlotTable {
    next: u64,
    /// Slots in the order of arrival.
    occupied: BTreeMap<u64, OccupiedSlot>,
}

#[derive(Debug)]
struct OccupiedSlot {
    from: RefusedPeer,
    /// Dropped when a newer connection gets the slot.
    _keep: oneshot::Sender<()>,
}

/// Slot of one connection, until it is dropped.
pub(super) struct AdmissionSlot {
    slots: AdmissionSlots,
    number: u64,
    eviction: oneshot::Receiver<()>,
}

impl Default for AdmissionSlots {
    fn default() -> Self {
        Self(watch::Sender::new(SlotTable::default()))
    }
}

impl AdmissionSlots {
    /// Returns a slot. If all are occupied, or all that one address may have, the oldest connection
    /// from the address with the most slots is evicted. So it is silent peers that are evicted.
    pub(super) fn acquire(&self, from: RefusedPeer) -> AdmissionSlot {
        let (keep, eviction) = oneshot::channel();
        let mut number = 0;
        self.0.send_modify(|table| {
            table.make_room(from);
            number = table.next;
            table.next += 1;
            table.occupied.insert(number, OccupiedSlot { from, _keep: keep });
        });
        AdmissionSlot { slots: self.clone(), number, eviction }
    }

    /// Returns the number of connections in admission.
    pub(super) fn count(&self) -> usize {
        self.0.borrow().occupied.len()
    }

    /// Waits until that many connections are in admission.
    pub(super) async fn reach(&self, count: usize) {
        // This cannot fail, because `self` has the sender.
        let _ = self.0.subscribe().wait_for(|table| table.occupied.len() == count).await;
    }
}

impl SlotTable {
    fn make_room(&mut self, from: RefusedPeer) {
        let mut origins: BTreeMap<RefusedPeer, usize> = BTreeMap::new();
        for slot in self.occupied.values() {
            *origins.entry(slot.from).or_default() += 1;
        }
        let here = origins.get(&from).copied().unwrap_or(0);
        let crowded = if here >= limits::ADMISSIONS_PER_ADDRESS {
            Some(from)
        } else if self.occupied.len() >= limits::ADMISSIONS {
            let most = origins.values().max().copied();
            let of_most = |slot: &&OccupiedSlot| origins.get(&slot.from).copied() == most;
            self.occupied.values().find(of_most).map(|slot| slot.from)
        } else {
            None
        };
        let oldest = self.occupied.iter().find(|(_, slot)| Some(slot.from) == crowded);
        if let Some(number) = oldest.map(|(number, _)| *number) {
            self.occupied.remove(&number);
        }
        debug_assert!(self.occupied.len() < limits::ADMISSIONS, "one slot is free");
    }
}

impl AdmissionSlot {
    /// Waits until a newer connection gets the slot.
    pub(super) async fn evicted(&mut self) {
        let _ = (&mut self.eviction).await;
    }
}

impl Drop for AdmissionSlot {
    fn drop(&mut self) {
        self.slots.0.send_if_modified(|table| table.occupied.remove(&self.number).is_some());
    }
}

/// Returns the origin by which a connection is counted. For IPv6 that is its /64 network, because one
/// machine has more addresses there than there are slots. For a circuit, it is the peer that the
/// relay names.
pub(super) fn origin(address: &Multiaddr) -> RefusedPeer {
    let origin = address.iter().find_map(|part| match part {
        Protocol::Ip4(ip) => Some(RefusedPeer::Origin(IpAddr::V4(ip))),
        Protocol::Ip6(ip) => Some(RefusedPeer::Origin(match ip.to_ipv4_mapped() {
            Some(ip) => IpAddr::V4(ip),
            None => IpAddr::V6(Ipv6Addr::from_bits(ip.to_bits() >> 64 << 64)),
        })),
        Protocol::P2p(peer) => from_libp2p(&peer).map(RefusedPeer::Peer),
        _ => None,
    });
    origin.unwrap_or(RefusedPeer::Origin(IpAddr::V6(Ipv6Addr::UNSPECIFIED)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn silent_connections_lose_their_slots_to_new_ones() {
        let slots = AdmissionSlots::default();
        let ip = |last: u8| RefusedPeer::Origin(IpAddr::from([10, 0, 0, last]));
        let is_evicted = |slot: &mut AdmissionSlot| {
            !matches!(slot.eviction.try_recv(), Err(oneshot::error::TryRecvError::Empty))
        };
        // One address gets no more than its share, and its own oldest connections are evicted.
        let mut crowd: Vec<AdmissionSlot> =
            (0..2 * limits::ADMISSIONS_PER_ADDRESS).map(|_| slots.acquire(ip(1))).collect();
        assert_eq!(slots.count(), limits::ADMISSIONS_PER_ADDRESS);
        let evicted = crowd.iter_mut().filter_map(|slot| is_evicted(slot).then_some(()));
        assert_eq!(evicted.count(), limits::ADMISSIONS_PER_ADDRESS);
        assert!(
            is_evicted(&mut crowd[0]) && !is_evicted(&mut crowd[limits::ADMISSIONS_PER_ADDRESS])
        );
        // Five addresses occupy all slots. A newcomer gets one, and keeps it.
        let mut others: Vec<AdmissionSlot> = (0..5 * limits::ADMISSIONS_PER_ADDRESS)
            .map(|n| slots.acquire(ip(2 + n as u8 % 5)))
            .collect();
        assert_eq!(slots.count(), limits::ADMISSIONS);
        let mut newcomer = slots.acquire(ip(200));
        assert_eq!(slots.count(), limits::ADMISSIONS);
        for n in 0..4 * limits::ADMISSIONS {
            others.push(slots.acquire(ip(2 + n as u8 % 5)));
        }
        assert!(!is_evicted(&mut newcomer));
        drop((crowd, others, newcomer));
        assert_eq!(slots.count(), 0);
    }

    #[test]
    fn addresses_of_one_ipv6_network_have_one_origin() {
        let of = |text: &str| origin(&text.parse().unwrap());
        assert_eq!(of("/ip6/2001:db8::1/tcp/1"), of("/ip6/2001:db8::2:3/tcp/9"));
        assert_ne!(of("/ip6/2001:db8::1/tcp/1"), of("/ip6/2001:db8:0:1::1/tcp/1"));
        assert_eq!(of("/ip6/::ffff:10.0.0.1/tcp/1"), of("/ip4/10.0.0.1/tcp/2"));
    }

    #[test]
    fn each_member_behind_a_relay_is_an_origin() {
        let key = libp2p::identity::Keypair::generate_ed25519;
        let [one, two] = [key(), key()].map(|key| Protocol::P2p(key.public().to_peer_id()).into());
        assert_ne!(origin(&one), origin(&two));
    }
}
