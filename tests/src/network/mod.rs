//! A network of its own for a test, which can inject faults into it.
//!
//! ```text
//!   host 0            host 1            host 2          a namespace each
//!   eth0 10.77.0.1    eth0 10.77.0.2    eth0 10.77.0.3
//!     |                 |                 |             veth pairs
//!   --h0----------------h1----------------+-- br0 --+   the switch, in a namespace of its own
//!                                         h2-d2-(a2 ~~~ b2)
//! ```
//!
//! Loss and partitions are rules of nftables at the switch, rates are token buckets at both ends of a link,
//! and a delayed link (host 2 above) passes through `mesh-tests-delay`. All of them can change while
//! connections are open. The machine's own network is not affected.

mod namespace;
mod nat;
mod rules;

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::io::{BufRead, BufReader};
use std::net::Ipv4Addr;
use std::process::{Child, Command, Stdio};

use self::namespace::Namespace;
pub use self::nat::Ports;
use self::rules::{LinkFaults, delayed_port, port, render};
use crate::{program_beside_tests, skip};

/// Maximum number of hosts in a network: the last byte of an address identifies the host.
const HOSTS_MAX: usize = 250;

/// Hosts that are each linked to one switch.
#[derive(Debug)]
pub struct Network {
    hosts: Vec<Namespace>,
    addresses: Vec<Ipv4Addr>,
    /// Routers, by the first host behind them.
    routers: BTreeMap<usize, Namespace>,
    links: Vec<LinkFaults>,
    delays: Vec<Option<Delay>>,
    switch: Namespace,
}

/// Address of a host, and the command that enters its namespace.
#[derive(Clone, Debug)]
pub struct Host {
    enter: Vec<String>,
    address: Ipv4Addr,
}

/// The process that delays a link.
#[derive(Debug)]
struct Delay(Child);

impl Network {
    /// Creates a network of this many hosts without faults.
    ///
    /// Skips the test and returns `None` where network namespaces are not available.
    #[track_caller]
    pub fn new(hosts: usize) -> Option<Self> {
        assert!(hosts <= HOSTS_MAX, "{hosts} hosts are more than {HOSTS_MAX}");
        for tool in ["ip", "tc", "nft", "nsenter"] {
            if Command::new(tool).arg("-V").output().is_err() {
                skip::missing(format_args!("{tool} is not installed: run tests/prepare/setup"));
                return None;
            }
        }
        match Self::lay(hosts) {
            Ok(network) => Some(network),
            Err(reason) => {
                skip::unable(format_args!("no network namespaces: {reason}"));
                None
            }
        }
    }

    fn lay(count: usize) -> Result<Self, String> {
        let switch = Namespace::new()?;
        switch.order(IP, "link set lo up\nlink add br0 type bridge\nlink set br0 up\n")?;
        let mut hosts = Vec::new();
        for number in 0..count {
            let host = switch.another()?;
            let (port, pid, address) = (port(number), host.pid(), address(number));
            let pair = format!("link add {port} type veth peer name eth0 netns {pid}\n");
            switch.order(IP, &format!("{pair}link set {port} master br0 up\n"))?;
            let up = "link set lo up\nlink set eth0 up\n";
            host.order(IP, &format!("address add {address}/24 dev eth0\n{up}"))?;
            hosts.push(host);
        }
        let delays = (0..count).map(|_| None).collect();
        let (addresses, links) =
            ((0..count).map(address).collect(), vec![LinkFaults::default(); count]);
        let network = Self { hosts, addresses, routers: BTreeMap::new(), links, delays, switch };
        network.switch.order(NFT, &render(&network.links))?;
        Ok(network)
    }

    /// Returns one of the hosts.
    pub fn host(&self, number: usize) -> Host {
        Host { enter: self.hosts[number].enter_as_user(), address: self.addresses[number] }
    }

    /// Separates these hosts from the others. Hosts on the same side still reach each other.
    #[track_caller]
    pub fn partition(&mut self, one_side: &[usize]) {
        for (number, link) in self.links.iter_mut().enumerate() {
            link.side = u32::from(one_side.contains(&number));
        }
        self.apply();
    }

    /// Drops this percentage of a host's frames, in each direction.
    #[track_caller]
    pub fn lose(&mut self, host: usize, percent: u32) {
        self.links[host].lost_percent = percent;
        self.apply();
    }

    /// Unplugs a host: its interface has no carrier.
    #[track_caller]
    pub fn unplug(&mut self, host: usize) {
        self.switch(&format!("link set {} down\n", port(host)));
    }

    /// Plugs a host in again.
    #[track_caller]
    pub fn plug(&mut self, host: usize) {
        self.switch(&format!("link set {} up\n", port(host)));
    }

    /// Delays a host's frames by this time, in each direction; 0 removes the delay.
    ///
    /// Skips the test and returns false where TAP devices are not available.
    #[track_caller]
    pub fn delay(&mut self, host: usize, milliseconds: u32) -> bool {
        let (port, bridge) = (port(host), format!("d{host}"));
        if self.delays[host].take().is_some() {
            self.switch(&format!("link set {port} master br0\nlink del {bridge}\n"));
        }
        if milliseconds == 0 {
            return true;
        }
        let (near, far) = (format!("a{host}"), delayed_port(host));
        match Delay::start(&self.switch, [&near, &far], milliseconds) {
            Ok(delay) => self.delays[host] = Some(delay),
            Err(reason) => {
                skip::unable(format_args!("links cannot be delayed: {reason}"));
                return false;
            }
        }
        let ends = format!("link set {near} master {bridge} up\nlink set {far} master br0 up\n");
        let make = format!("link add {bridge} type bridge\nlink set {bridge} up\n");
        self.switch(&format!("{make}{ends}link set {port} master {bridge}\n"));
        true
    }

    /// Limits a host's link to this rate, in each direction.
    #[track_caller]
    pub fn limit_rate(&mut self, host: usize, megabits: u32) {
        let bucket = format!("root tbf rate {megabits}mbit burst 64kb latency 100ms\n");
        let towards = format!("qdisc replace dev {} {bucket}", port(host));
        self.switch.order(TC, &towards).expect("a rate can be set");
        let from = format!("qdisc replace dev eth0 {bucket}");
        self.hosts[host].order(TC, &from).expect("a rate can be set");
    }

    /// Removes the limit of a host's rate.
    #[track_caller]
    pub fn lift_rate(&mut self, host: usize) {
        let towards = format!("qdisc del dev {} root\n", port(host));
        self.switch.order(TC, &towards).expect("the rate is limited");
        self.hosts[host].order(TC, "qdisc del dev eth0 root\n").expect("the rate is limited");
    }

    /// Gives a host an address in the same network that no host had at first, or its own again. Connections of the
    /// previous address fall silent. Only a node that listens on all addresses accepts new ones meanwhile.
    #[track_caller]
    pub fn move_host(&mut self, host: usize, is_away: bool) {
        let address = address(if is_away { HOSTS_MAX - host } else { host });
        self.configure(host, &format!("address flush dev eth0\naddress add {address}/24 dev eth0"));
    }

    /// Ends all faults. Limited rates remain.
    #[track_caller]
    pub fn heal(&mut self) {
        for host in 0..self.hosts.len() {
            self.plug(host);
            self.delay(host, 0);
        }
        self.links.fill(LinkFaults::default());
        self.apply();
    }

    #[track_caller]
    fn switch(&self, orders: &str) {
        self.switch.order(IP, orders).expect("the switch accepts commands of ip");
    }

    #[track_caller]
    fn apply(&self) {
        self.switch.order(NFT, &render(&self.links)).expect("the switch accepts rules of nft");
    }
}

const IP: &[&str] = &["ip", "-batch", "-"];
const TC: &[&str] = &["tc", "-batch", "-"];
const NFT: &[&str] = &["nft", "-f", "-"];

fn address(host: usize) -> Ipv4Addr {
    let last = u8::try_from(host + 1).expect("there are few hosts");
    Ipv4Addr::new(10, 77, 0, last)
}

fn entered(enter: &[String], program: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new(&enter[0]);
    command.args(&enter[1..]).arg(program);
    command
}

impl Host {
    /// Returns its address.
    pub fn address(&self) -> Ipv4Addr {
        self.address
    }

    /// Returns a command that runs a program on this host, in the process that the caller starts.
    pub fn command(&self, program: impl AsRef<OsStr>) -> Command {
        entered(&self.enter, program)
    }
}

impl Delay {
    fn start(switch: &Namespace, ends: [&str; 2], milliseconds: u32) -> Result<Self, String> {
        let mut command = switch.command(program_beside_tests("examples/mesh-tests-delay"));
        command.args(ends).arg(milliseconds.to_string());
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.spawn().map_err(|error| error.to_string())?;
        let mut line = String::new();
        let said = child.stdout.as_mut().expect("stdout is a pipe");
        BufReader::new(said).read_line(&mut line).expect("a pipe can be read");
        if line.trim() == "ready" {
            return Ok(Self(child));
        }
        let output = child.wait_with_output().expect("a child can be waited for");
        Err(String::from_utf8_lossy(&output.stderr).trim().to_owned())
    }
}

impl Drop for Delay {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}
