//! Chooses the addresses that a node announces, because a machine with containers has more than a
//! ticket or a roster can carry.

use std::collections::BTreeMap;
use std::net::IpAddr;

use crate::limits;

/// Beginnings of the names that container engines and hypervisors give their interfaces.
const VIRTUAL: [&str; 14] = [
    "br-", "cali", "cilium", "cni", "docker", "flannel", "incus", "kube", "lxc", "lxd", "podman",
    "vboxnet", "veth", "virbr",
];

/// An address on which a node listens.
#[derive(Clone, Debug)]
pub struct LocalAddress {
    /// The multiaddress.
    pub text: String,
    /// Its IP address.
    pub ip: IpAddr,
    /// Name of its interface.
    pub interface: String,
    /// True if the interface has a carrier.
    pub is_running: bool,
    /// True if a default route leads through the interface.
    pub is_default: bool,
}

impl LocalAddress {
    /// Returns true if other machines are unlikely to reach the address.
    fn is_doubtful(&self) -> bool {
        let is_virtual = VIRTUAL.iter().any(|name| self.interface.starts_with(name));
        let is_link_local = matches!(self.ip, IpAddr::V4(ip) if ip.is_link_local());
        !self.is_running || is_link_local || is_virtual && !self.is_default
    }

    /// Returns true for the address that a machine takes on a subnet of its own making.
    fn is_gateway(&self) -> bool {
        match self.ip {
            IpAddr::V4(ip) => ip.octets()[3] == 1,
            IpAddr::V6(ip) => ip.segments()[7] == 1,
        }
    }
}

/// Returns the addresses to announce: those that the owner named, those of interfaces, and those
/// of circuits. Interfaces get the room that the others leave, and loopback only if there is no
/// other interface.
pub fn choose(named: &[String], mut local: Vec<LocalAddress>, circuits: &[String]) -> Vec<String> {
    // A link-local address of IPv6 is useless without the name of the dialer's interface.
    local.retain(|it| !matches!(it.ip, IpAddr::V6(ip) if ip.is_unicast_link_local()));
    if local.iter().any(|it| !it.ip.is_loopback()) {
        local.retain(|it| !it.ip.is_loopback());
    }
    local.sort_by(|one, two| (one.ip, &one.text).cmp(&(two.ip, &two.text)));
    let mut counts: BTreeMap<(&str, bool), usize> = BTreeMap::new();
    let ranked = local.iter().map(|it| {
        // Each interface and family gets one address before any gets its second.
        let count = counts.entry((&it.interface, it.ip.is_ipv6())).or_default();
        *count += 1;
        let is_hardware = it.interface.starts_with(['e', 'w']);
        ((it.is_doubtful(), *count, !it.is_default, !is_hardware, it.is_gateway()), &it.text)
    });
    let mut ranked: Vec<_> = ranked.collect();
    ranked.sort_by_key(|(rank, _)| *rank);
    let local: Vec<&String> = ranked.into_iter().map(|(_, text)| text).collect();

    let (mut chosen, mut bytes) = (Vec::new(), 0);
    for text in named.iter().chain(circuits).chain(local) {
        let fits = bytes + text.len() <= limits::OWN_ADDRESSES_BYTES;
        if fits && chosen.len() < limits::ADDRESSES && !chosen.contains(text) {
            bytes += text.len();
            chosen.push(text.clone());
        }
    }
    chosen.sort_by_key(|text| circuits.contains(text));
    chosen
}

#[cfg(test)]
mod tests {
    use super::*;

    fn local(interface: &str, ip: &str) -> LocalAddress {
        let (text, interface) = (ip.to_owned(), interface.to_owned());
        LocalAddress {
            text,
            ip: ip.parse().unwrap(),
            interface,
            is_running: true,
            is_default: false,
        }
    }

    #[test]
    fn the_lan_comes_before_any_number_of_bridges() {
        let with_route = LocalAddress { is_default: true, ..local("br-lan", "192.168.1.1") };
        for lan in [local("eth0", "192.168.1.1"), local("br0", "192.168.1.7"), with_route] {
            for name in ["docker", "br-", "lab"] {
                let bridges = (0..20).map(|n| local(&format!("{name}{n}"), &format!("10.9.{n}.1")));
                let chosen = choose(&[], bridges.chain([lan.clone()]).collect(), &[]);
                assert_eq!((chosen.len(), &chosen[0]), (limits::ADDRESSES, &lan.text), "{name}");
            }
        }
    }

    #[test]
    fn names_and_circuits_keep_their_places_among_many_temporary_addresses() {
        let temporary = (2..20).map(|n| local("eth0", &format!("2001:db8::{n}")));
        let others = [("wg0", "10.1.0.2"), ("eth0", "fe80::2"), ("lo", "::1")];
        let all = temporary.chain(others.map(|(name, ip)| local(name, ip))).collect();
        let chosen = choose(&["name".to_owned()], all, &["circuit".to_owned()]);
        assert_eq!(chosen[..3], ["name", "10.1.0.2", "2001:db8::2"]);
        assert_eq!(chosen[limits::ADDRESSES - 1], "circuit");
    }

    #[test]
    fn loopback_is_announced_if_nothing_else_can_be_dialled() {
        let all = vec![local("lo", "::1"), local("eth0", "fe80::2"), local("lo", "127.0.0.1")];
        assert_eq!(choose(&[], all, &[]), ["127.0.0.1", "::1"]);
    }
}
