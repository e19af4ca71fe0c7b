//! The network interfaces of this machine.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use std::time::{Duration, Instant};

use if_addrs::{IfAddr, Interface};
use libp2p::Multiaddr;
use mesh_protocol::reach::addresses::LocalAddress;
use parking_lot::Mutex;
use rustix::net::netlink::SocketAddrNetlink;
use rustix::net::{AddressFamily, SocketFlags, SocketType, bind, socket_with};

use super::multiaddrs::ip_of;

/// Age at which the list is read again. Every dial needs it.
const FRESH: Duration = Duration::from_secs(2);

/// Cache of the interfaces; clones share it.
#[derive(Clone, Default)]
pub(super) struct Interfaces(Arc<Mutex<Option<Arc<Snapshot>>>>);

/// The interfaces at one time.
pub(super) struct Snapshot {
    taken: Instant,
    all: Vec<Interface>,
    with_default_route: BTreeSet<String>,
}

impl Interfaces {
    pub(super) fn current(&self) -> Arc<Snapshot> {
        let mut known = self.0.lock();
        known.take_if(|it| it.taken.elapsed() > FRESH);
        Arc::clone(known.get_or_insert_with(|| Arc::new(Snapshot::take())))
    }

    /// Discards the cache, because an address has changed.
    pub(super) fn forget(&self) {
        *self.0.lock() = None;
    }
}

/// Returns true if the kernel reports changes of addresses (rtnetlink(7)). gVisor and some functions refuse that.
pub(super) fn can_be_watched() -> bool {
    let groups = (libc::RTMGRP_IPV4_IFADDR | libc::RTMGRP_IPV6_IFADDR) as u32;
    let socket = socket_with(AddressFamily::NETLINK, SocketType::RAW, SocketFlags::CLOEXEC, None);
    socket.and_then(|socket| bind(socket, &SocketAddrNetlink::new(0, groups))).is_ok()
}

/// Returns the addresses that a wildcard stands for now. Where a sandbox hides them, that is the loopback.
pub(super) fn addresses_like(wildcard: IpAddr) -> BTreeSet<IpAddr> {
    let all =
        if_addrs::get_if_addrs().unwrap_or_default().into_iter().filter(|it| !it.is_link_local());
    let all = all.map(|it| it.ip()).chain([Ipv4Addr::LOCALHOST.into()]);
    all.filter(|it| it.is_ipv4() == wildcard.is_ipv4()).collect()
}

impl Snapshot {
    /// Reads the interfaces. Where a sandbox hides them, all addresses count as equally good.
    fn take() -> Self {
        let table = |name| std::fs::read_to_string(format!("/proc/net/{name}")).unwrap_or_default();
        Self {
            taken: Instant::now(),
            all: if_addrs::get_if_addrs().unwrap_or_default(),
            with_default_route: default_routes(&table("route"), &table("ipv6_route")),
        }
    }

    /// Returns true if the address belongs to this machine.
    pub(super) fn has(&self, ip: IpAddr) -> bool {
        self.all.iter().any(|it| it.ip() == ip)
    }

    /// Returns true if other machines may reach an address of the same family as this one.
    pub(super) fn has_outer(&self, family: IpAddr) -> bool {
        let outer = self.all.iter().filter(|it| !it.is_loopback() && !it.is_link_local());
        outer.map(Interface::ip).any(|ip| ip.is_ipv4() == family.is_ipv4())
    }

    /// Returns true if the address is on a subnet of this machine. A host name is not.
    pub(super) fn is_near(&self, address: &Multiaddr) -> bool {
        let Some(ip) = ip_of(address) else { return false };
        let is_on = |interface: &Interface| match (&interface.addr, ip) {
            (IfAddr::V4(own), IpAddr::V4(ip)) => own.ip & own.netmask == ip & own.netmask,
            (IfAddr::V6(own), IpAddr::V6(ip)) => own.ip & own.netmask == ip & own.netmask,
            _ => false,
        };
        ip.is_loopback() || self.all.iter().any(is_on)
    }

    /// Returns the facts by which an address of a listener is ranked.
    pub(super) fn describe(&self, address: &Multiaddr) -> Option<LocalAddress> {
        let ip = ip_of(address)?;
        let interface = self.all.iter().find(|it| it.ip() == ip);
        Some(LocalAddress {
            text: address.to_string(),
            ip,
            interface: interface.map_or_default(|it| it.name.clone()),
            is_running: interface.is_none_or(Interface::is_oper_up),
            is_default: interface.is_some_and(|it| self.with_default_route.contains(&it.name)),
        })
    }
}

/// Returns the interfaces with a default route, from the kernel's tables: see proc_net(5).
fn default_routes(ipv4: &str, ipv6: &str) -> BTreeSet<String> {
    let interface = |line: &str| match line.split_whitespace().collect::<Vec<_>>()[..] {
        [name, "00000000", _, _, _, _, _, "00000000", _, _, _] => Some(name.to_owned()),
        // The kernel lists its rejection of all other destinations as a route of loopback.
        [_, "00", _, _, _, _, _, _, _, name] if name != "lo" => Some(name.to_owned()),
        _ => None,
    };
    ipv4.lines().chain(ipv6.lines()).filter_map(interface).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn default_routes_of_both_families_are_found() {
        let ipv4 = "Iface Destination Gateway Flags RefCnt Use Metric Mask MTU Window IRTT\n\
                    eth0 00000000 010200C0 0003 0 0 0 00000000 0 0 0\n\
                    docker0 000011AC 00000000 0001 0 0 0 0000FFFF 0 0 0\n";
        let ipv6 = "0 00 0 00 fe80 400 1 0 3 wlan0\nfd00 40 0 00 0 100 1 0 1 br0\n\
                    0 00 0 00 0 ffffffff 1 0 200200 lo\n";
        assert_eq!(Vec::from_iter(default_routes(ipv4, ipv6)), ["eth0", "wlan0"]);
    }
}
