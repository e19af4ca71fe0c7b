//! Opens the listeners of a node, and checks the addresses that its owner names.

use std::net::{IpAddr, SocketAddr};

use libp2p::multiaddr::Protocol;
use libp2p::{Multiaddr, Swarm};
use mesh_protocol::limits;
use rustix::io::Errno;
use rustix::net::{AddressFamily, SocketFlags, SocketType, sockopt};

use super::super::interfaces;
use super::super::multiaddrs::{ip_of, is_circuit, port_of};
use super::behaviour::Behaviour;
use super::dial_error::transport_reason;
use super::{StartError, SwarmConfig};

fn parse(address: &str) -> Result<Multiaddr, StartError> {
    address.parse().map_err(|error: libp2p::multiaddr::Error| StartError::Address {
        address: address.to_owned(),
        reason: error.to_string(),
    })
}

/// Checks the syntax of an address to listen on.
pub fn check_address(address: &str) -> Result<(), StartError> {
    parse(address).map(|_| ())
}

/// Returns true if other machines could dial the address: one host, and one TCP port.
pub fn can_announce(address: &str) -> bool {
    let Ok(parsed) = parse(address) else { return false };
    let is_host = match parsed.iter().next() {
        Some(Protocol::Dns(name) | Protocol::Dns4(name) | Protocol::Dns6(name)) => !name.is_empty(),
        _ => ip_of(&parsed).is_some_and(|ip| !ip.is_unspecified() && !ip.is_multicast()),
    };
    is_host
        && parsed.iter().count() == 2
        && port_of(&parsed).is_some_and(|port| port != 0)
        && address.len() <= limits::ADDRESS_BYTES
        && address.bytes().all(|byte| byte.is_ascii_graphic())
}

/// Opens all listeners. Returns the addresses of those that listen on all interfaces.
pub(super) fn listen(
    swarm: &mut Swarm<Behaviour>,
    config: &SwarmConfig,
) -> Result<Vec<IpAddr>, StartError> {
    let mut wildcards = Vec::new();
    for address in &config.listen {
        let parsed = parse(address)?;
        let ip = ip_of(&parsed);
        let is_optional = config.is_ipv6_optional && ip.is_some_and(|it| it.is_ipv6());
        match listen_on(swarm, parsed) {
            Ok(()) => wildcards.extend(ip.filter(IpAddr::is_unspecified)),
            Err(reason) if is_optional => tracing::warn!("cannot listen on {address}: {reason}"),
            Err(reason) => return Err(StartError::Listen { address: address.clone(), reason }),
        }
    }
    config.external.iter().try_for_each(|address| check_address(address))?;
    Ok(wildcards)
}

fn listen_on(swarm: &mut Swarm<Behaviour>, address: Multiaddr) -> Result<(), String> {
    if is_circuit(&address) {
        return Err("a node chooses its relays itself".to_owned());
    }
    if ip_of(&address).zip(port_of(&address)).is_some_and(|(ip, port)| is_in_use(ip, port)) {
        return Err("another program listens there".to_owned());
    }
    // libp2p asks netlink for the addresses behind a wildcard.
    let addresses =
        match ip_of(&address).filter(|it| it.is_unspecified() && !interfaces::can_be_watched()) {
            Some(wildcard) => {
                let with = |ip: IpAddr| address.replace(0, |_| Some(ip.into()));
                interfaces::addresses_like(wildcard).into_iter().filter_map(with).collect()
            }
            None => vec![address],
        };
    let listen = |address| swarm.listen_on(address).map(drop).map_err(|it| transport_reason(&it));
    addresses.into_iter().try_for_each(listen)
}

/// Returns true if another program listens on the address. libp2p shares ports (`SO_REUSEPORT`,
/// socket(7)), so each of two nodes of one user would get some of the other's connections.
fn is_in_use(ip: IpAddr, port: u16) -> bool {
    let bind = || {
        let family = if ip.is_ipv4() { AddressFamily::INET } else { AddressFamily::INET6 };
        let socket =
            rustix::net::socket_with(family, SocketType::STREAM, SocketFlags::CLOEXEC, None)?;
        sockopt::set_socket_reuseaddr(&socket, true)?;
        if ip.is_ipv6() {
            // The same port of IPv4 may be this node's own.
            sockopt::set_ipv6_v6only(&socket, true)?;
        }
        rustix::net::bind(&socket, &SocketAddr::new(ip, port))
    };
    port != 0 && bind() == Err(Errno::ADDRINUSE)
}
