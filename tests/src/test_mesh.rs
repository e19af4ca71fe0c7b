//! A mesh of several nodes, identified by number.

use serde_json::Value;

use crate::node::PATIENCE;
use crate::{MeshHome, Network, NodeProcess, Usage};

/// Nodes of one mesh, which the first one created. Each has a home, and runs unless a test stopped it.
pub struct TestMesh {
    homes: Vec<MeshHome>,
    nodes: Vec<Option<NodeProcess>>,
    arguments: Vec<String>,
    /// Dropped last.
    network: Option<Network>,
}

/// State of one member as another reports it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PeerView {
    /// Name of the member: `n0`, `n1`, …
    pub name: String,
    /// Whether there is a connection to it.
    pub connected: bool,
    /// The whole entry of `mesh peers --json`.
    pub json: Value,
}

impl TestMesh {
    /// Starts this many nodes on loopback and waits until all are connected.
    #[track_caller]
    pub fn on_loopback(count: usize) -> Self {
        Self::of((0..count).map(|_| MeshHome::new()).collect(), &[])
    }

    /// Starts a node on loopback with these arguments for each home, and waits until all are connected.
    #[track_caller]
    pub fn of(homes: Vec<MeshHome>, arguments: &[&str]) -> Self {
        let mut members = Self::unconnected(homes, arguments);
        members.wait_until_all_connected();
        members
    }

    /// Like [`Self::of`], but only waits until all are admitted.
    #[track_caller]
    pub fn unconnected(homes: Vec<MeshHome>, arguments: &[&str]) -> Self {
        let count = homes.len();
        let mut members = Self::empty(homes, None);
        members.pass(arguments);
        members.found();
        (1..count).for_each(|number| members.admit(number));
        members
    }

    /// Prepares a node on each host of a network and starts none.
    pub fn on(network: Network, count: usize) -> Self {
        let homes = (0..count).map(|number| MeshHome::at(network.host(number))).collect();
        Self::empty(homes, Some(network))
    }

    /// Starts a node on each host of a new network and waits until all are connected. Returns `None` where
    /// network namespaces are not available.
    #[track_caller]
    pub fn networked(count: usize) -> Option<Self> {
        let mut members = Self::on(Network::new(count)?, count);
        members.found();
        (1..count).for_each(|number| members.admit(number));
        members.wait_until_all_connected();
        Some(members)
    }

    fn empty(homes: Vec<MeshHome>, network: Option<Network>) -> Self {
        let nodes = homes.iter().map(|_| None).collect();
        Self { homes, nodes, arguments: Vec::new(), network }
    }

    /// Sets the arguments for all nodes that are started from now on.
    pub fn pass(&mut self, arguments: &[&str]) {
        self.arguments = arguments.iter().map(|&argument| argument.to_owned()).collect();
    }

    /// Gives a node that has not started a root directory without any other program.
    pub fn empty_root_of(&mut self, number: usize) {
        self.homes[number].has_empty_root = true;
    }

    /// Creates the mesh and starts its first node.
    #[track_caller]
    pub fn found(&mut self) {
        self.homes[0].ok(["init", "--name", &name(0)]);
        self.start(0);
    }

    /// Admits a node with a ticket from the first one.
    #[track_caller]
    pub fn admit(&mut self, number: usize) {
        let ticket = self.homes[0].ok(["invite", "--role", "member"]);
        let own_name = name(number);
        let mut node = self.join(number, &[&ticket, "--name", &own_name]);
        node.wait_for_line("n0 connected");
        self.nodes[number] = Some(node);
    }

    /// Starts a member that is not running.
    #[track_caller]
    pub fn start(&mut self, number: usize) {
        assert!(self.nodes[number].is_none(), "node {number} is already running");
        let mut node = self.join(number, &[]);
        node.wait_for_line("listening on");
        self.nodes[number] = Some(node);
    }

    fn join(&self, number: usize, arguments: &[&str]) -> NodeProcess {
        let own = self.arguments.iter().map(String::as_str);
        let arguments: Vec<&str> = own.chain(arguments.iter().copied()).collect();
        NodeProcess::join(&self.homes[number], &arguments)
    }

    /// Admits one more node on loopback.
    #[track_caller]
    pub fn admit_another(&mut self) {
        assert!(self.network.is_none(), "a network has a fixed number of hosts");
        self.homes.push(MeshHome::new());
        self.nodes.push(None);
        self.admit(self.count() - 1);
    }

    /// Returns the first address on which a node listens.
    #[track_caller]
    pub fn address(&self, number: usize) -> String {
        self.peers(number)["listening"][0].as_str().expect("the node listens").to_owned()
    }

    /// Returns the output of `mesh peers --json`.
    #[track_caller]
    fn peers(&self, number: usize) -> Value {
        let peers = self.homes[number].ok(["peers", "--json"]);
        serde_json::from_str(&peers).expect("peers are JSON")
    }

    /// Returns the number of nodes.
    pub fn count(&self) -> usize {
        self.homes.len()
    }

    /// Returns the home of a node.
    pub fn home(&self, number: usize) -> &MeshHome {
        &self.homes[number]
    }

    /// Returns a running node.
    #[track_caller]
    pub fn node(&mut self, number: usize) -> &mut NodeProcess {
        self.nodes[number].as_mut().unwrap_or_else(|| panic!("node {number} is not running"))
    }

    /// Returns the resources that a running node has used so far.
    #[track_caller]
    pub fn usage(&self, number: usize) -> Usage {
        self.nodes[number]
            .as_ref()
            .unwrap_or_else(|| panic!("node {number} is not running"))
            .usage()
    }

    /// Returns whether a node was started and not taken away. It may have exited by itself.
    pub fn runs(&self, number: usize) -> bool {
        self.nodes[number].is_some()
    }

    /// Removes a running node, so that the caller can stop it.
    #[track_caller]
    pub fn take(&mut self, number: usize) -> NodeProcess {
        self.nodes[number].take().unwrap_or_else(|| panic!("node {number} is not running"))
    }

    /// Returns the network of the nodes.
    ///
    /// # Panics
    /// If they are on loopback.
    pub fn network(&mut self) -> &mut Network {
        self.network.as_mut().expect("they are on a network of their own")
    }

    /// Returns the other members as a node reports them, sorted by name.
    #[track_caller]
    pub fn seen_by(&self, number: usize) -> Vec<PeerView> {
        let peers = self.peers(number);
        let view = |json: &Value| PeerView {
            name: json["name"].as_str().expect("a member has a name").to_owned(),
            connected: json["connected"].as_bool().expect("a member has a connection state"),
            json: json.clone(),
        };
        let members = peers["members"].as_array().expect("members are listed");
        let mut members: Vec<PeerView> = members.iter().map(view).collect();
        members.sort_by(|one, two| one.name.cmp(&two.name));
        members
    }

    /// Returns the numbers of the nodes to which a node is connected.
    #[track_caller]
    pub fn connected_to(&self, number: usize) -> Vec<usize> {
        let peers = self.seen_by(number).into_iter().filter(|peer| peer.connected);
        let mut numbers: Vec<usize> = peers.filter_map(|peer| number_of(&peer.name)).collect();
        numbers.sort_unstable();
        numbers
    }

    /// Waits until a node is connected to exactly these.
    #[track_caller]
    pub fn wait_until_connected(&mut self, number: usize, to: &[usize]) {
        let what = format!("node {number} to be connected to {to:?}");
        self.wait_until(number, &what, |members| members.connected_to(number) == to);
    }

    /// Waits until the condition is true. Checks it now and after each line that the node prints.
    #[track_caller]
    pub fn wait_until(&mut self, number: usize, what: &str, is_so: impl Fn(&Self) -> bool) {
        let mut node = self.take(number);
        node.wait_until(what, || is_so(self));
        self.nodes[number] = Some(node);
    }

    /// Waits until all running nodes are connected to each other.
    #[track_caller]
    pub fn wait_until_all_connected(&mut self) {
        let running: Vec<usize> = (0..self.count()).filter(|number| self.runs(*number)).collect();
        for &number in &running {
            let others: Vec<usize> = running.iter().copied().filter(|&n| n != number).collect();
            self.wait_until_connected(number, &others);
        }
    }
}

/// Returns the name of a node.
pub fn name(number: usize) -> String {
    format!("n{number}")
}

fn number_of(name: &str) -> Option<usize> {
    name.strip_prefix('n')?.parse().ok()
}

/// Checks the condition repeatedly until it is true.
///
/// # Panics
/// After [`PATIENCE`].
#[track_caller]
pub fn wait_until(what: &str, mut is_so: impl FnMut() -> bool) {
    let started = std::time::Instant::now();
    while !is_so() {
        assert!(started.elapsed() < PATIENCE, "waited for {what} without success");
        // A core that spins is missing to the processes that are awaited.
        std::thread::sleep(std::time::Duration::from_millis(2));
    }
}
