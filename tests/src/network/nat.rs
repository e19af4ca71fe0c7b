//! Routers that translate addresses, and firewalls.
//!
//! ```text
//!   host 1            host 2
//!   eth0 10.78.1.2    eth0 10.78.1.3
//!   --l1----------------l2-- lan 10.78.1.254 --+   the router, in a namespace of its own
//!                           eth0 10.77.0.2         the former link and address of host 1
//! ```

use std::net::Ipv4Addr;

use super::{IP, NFT, Network, address};

/// The way in which a router chooses the outer port of a connection.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Ports {
    /// It keeps the inner port, so that holes can be punched.
    Kept,
    /// It draws a port for each connection.
    Random,
}

/// Drops new connections that arrive at `eth0`.
const FIREWALL: &str = "table inet wall {
  chain input { type filter hook input priority 0; iifname eth0 meta l4proto tcp ct state != established drop; }
  chain forward { type filter hook forward priority 0; ct status dnat accept; iifname eth0 ct state new drop; }
}\n";

impl Network {
    /// Moves hosts to a LAN behind a router, which gets the link and the address of the first one. Must be
    /// called before [`Network::host`].
    #[track_caller]
    pub fn put_behind_nat(&mut self, hosts: &[usize], ports: Ports) {
        let (first, outer) = (hosts[0], address(hosts[0]));
        let router = self.switch.another().expect("a further namespace can be created");
        self.configure(first, &format!("link set eth0 netns {}", router.pid()));
        let mut orders = format!(
            "address add {outer}/24 dev eth0\nlink set eth0 up\nlink add lan up type bridge\n\
             address add 10.78.{first}.254/24 dev lan\n"
        );
        for &host in hosts {
            if host != first {
                self.configure(
                    host,
                    "link set eth0 down\naddress flush eth0\nlink set eth0 name spare",
                );
            }
            let pid = self.hosts[host].pid();
            orders +=
                &format!("link add l{host} up master lan type veth peer name eth0 netns {pid}\n");
        }
        router.order(IP, &orders).expect("the router accepts commands of ip");
        for &host in hosts {
            let inner = Ipv4Addr::new(10, 78, first as u8, address(host).octets()[3]);
            self.addresses[host] = inner;
            let route = format!("route add default via 10.78.{first}.254");
            self.configure(
                host,
                &format!("address add {inner}/24 dev eth0\nlink set eth0 up\n{route}"),
            );
        }
        router.order(&["sh"], "echo 1 >/proc/sys/net/ipv4/ip_forward").expect("it can forward");
        let random = if ports == Ports::Random { "fully-random" } else { "" };
        let nat = format!(
            "table ip nat {{
  chain in {{ type nat hook prerouting priority -100; }}
  chain out {{ type nat hook postrouting priority 100; oifname eth0 masquerade {random}; }}
}}\n"
        );
        router.order(NFT, &(nat + FIREWALL)).expect("the router accepts rules of nft");
        self.routers.insert(first, router);
    }

    /// Forwards a port of a router to its first host. Returns the outer address as a multiaddress.
    #[track_caller]
    pub fn forward_port(&self, host: usize, outer: u16, inner: u16) -> String {
        let to = self.addresses[host];
        let rule =
            format!("add rule ip nat in iifname eth0 tcp dport {outer} dnat to {to}:{inner}\n");
        self.routers[&host].order(NFT, &rule).expect("the router accepts rules of nft");
        format!("/ip4/{}/tcp/{outer}", address(host))
    }

    /// Drops the connections that others open to a host, without translating its own.
    #[track_caller]
    pub fn put_behind_firewall(&self, host: usize) {
        self.hosts[host].order(NFT, FIREWALL).expect("the host accepts rules of nft");
    }

    /// Runs commands of `ip` on a host, one in each line.
    #[track_caller]
    pub fn configure(&self, host: usize, orders: &str) {
        self.hosts[host]
            .order(IP, &format!("{orders}\n"))
            .expect("the host accepts commands of ip");
    }

    /// Returns the number of bytes that a host has received.
    #[track_caller]
    pub fn received_bytes(&self, host: usize) -> u64 {
        let path = format!("/proc/{}/net/dev", self.hosts[host].pid());
        let table = std::fs::read_to_string(path).expect("the host exists");
        let counts = table.lines().find_map(|line| line.trim_start().strip_prefix("eth0:"));
        let bytes = counts.and_then(|counts| counts.split_whitespace().next()?.parse().ok());
        bytes.expect("the host has a link")
    }
}
