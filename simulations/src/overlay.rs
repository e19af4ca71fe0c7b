//! The overlay of an idle mesh: each member runs the real [`View`], in rounds of five seconds.
//!
//! The simulation shows whether views stay bounded and connected, what idle members send, and how
//! fast a revocation spreads. A dial or a release completes within its round. Traffic is counted
//! from the events, with the sizes of their packets on a real connection.

use std::cmp::Reverse;
use std::collections::{BTreeSet, BinaryHeap};

use mesh_protocol::limits;
use mesh_protocol::overlay::differences::{self, Fingerprint, Held};
use mesh_protocol::overlay::view::View;
use mesh_protocol::peer::PeerId;
use mesh_protocol::random::Random;
use mesh_protocol::time::{Span, Time};

/// Interval at which a node tends its view.
const ROUND: Span = Span::from_s(5);

/// Bytes of both ends, with the headers of TCP and IP, to open a connection with its streams of
/// gossip and probes, and later to release and close it.
const CONNECTION_BYTES: u64 = 11_000;
/// Bytes of both ends for a stream with a card and the total of a roster.
const GREETING_BYTES: u64 = 1_400;
/// Bytes of a probe, its answer and an acknowledgement.
const PROBE_BYTES: u64 = 260;
/// Bytes that one node sends for a message of gossip: five copies of a card, and its id to ten
/// neighbours at each of three heartbeats.
const GOSSIP_BYTES: u64 = 5 * 700 + 30 * 250;
/// Bytes of a pull that brings one card, without the sums and fingerprints.
const PULL_BYTES: u64 = 1_800;

/// Range of the one-way latency between two members.
const LATENCY: (Span, Span) = (Span::from_ms(10), Span::from_ms(150));

/// Members, of which some run, and their connections.
pub struct Overlay {
    peers: Vec<PeerId>,
    views: Vec<View>,
    links: Vec<BTreeSet<usize>>,
    /// Part of the network in which each member is; `None` if it does not run.
    parts: Vec<Option<u8>>,
    now: Time,
    connections: u64,
    random: Random,
}

fn peer(member: usize) -> PeerId {
    let number = (member as u64).to_le_bytes();
    PeerId(std::array::from_fn(|at| number[at % number.len()]))
}

fn member(peer: PeerId) -> usize {
    u64::from_le_bytes(std::array::from_fn(|at| peer.0[at])) as usize
}

impl Overlay {
    /// Returns running members that know each other, and have no connections yet.
    pub fn new(members: usize, view: usize, seed: u64) -> Self {
        let mut random = Random::new(seed);
        Self {
            peers: (0..members).map(peer).collect(),
            views: (0..members).map(|_| View::new(view, Time::ZERO, random.bits())).collect(),
            links: vec![BTreeSet::new(); members],
            parts: vec![Some(0); members],
            now: Time::ZERO,
            connections: 0,
            random,
        }
    }

    /// Moves each member to a part of the network, or stops it. Connections between parts break.
    pub fn divide(&mut self, part_of: impl Fn(usize) -> Option<u8>) {
        self.parts = (0..self.peers.len()).map(part_of).collect();
        for from in 0..self.peers.len() {
            let links = self.links[from].iter().copied();
            let broken: Vec<usize> = links.filter(|to| !self.can_reach(from, *to)).collect();
            broken.into_iter().for_each(|to| self.close(from, to));
        }
    }

    /// Lets this much time pass.
    pub fn run(&mut self, time: Span) {
        let end = self.now + time;
        while self.now < end {
            self.now = self.now + ROUND;
            let running = self.running();
            running.iter().for_each(|member| self.trim(*member));
            running.iter().for_each(|member| self.dial(*member));
        }
    }

    /// Returns the highest number of connections of a member.
    pub fn most_connections(&self) -> usize {
        self.links.iter().map(BTreeSet::len).max().unwrap_or(0)
    }

    /// Runs for this time, and returns the bytes that a running member sends per second. Each one
    /// signs a new card at the interval `renewal`, which is shorter if it restarts.
    pub fn idle_traffic(&mut self, time: Span, renewal: Span) -> f64 {
        let (before, running) = (self.connections, self.running().len() as u64);
        self.run(time);
        let connections = self.connections - before;
        let greetings = 2 * connections + running * time.s() / limits::VIEW_SHUFFLE.s();
        let probes = running * time.s() / limits::LINK_TURN.s();
        let cards = running as f64 * time.s() as f64 / renewal.s() as f64;
        // Rosters differ while a card spreads, which is taken to last as long as a round.
        let differing = (cards * ROUND.s() as f64 / time.s() as f64).min(1.0);
        let fixed =
            connections * CONNECTION_BYTES + greetings * GREETING_BYTES + probes * PROBE_BYTES;
        let pulls = greetings as f64 * differing * self.pull_bytes() as f64;
        let per_member = (fixed as f64 + pulls) / running as f64 + cards * GOSSIP_BYTES as f64;
        per_member / time.s() as f64
    }

    /// Returns the times after which a revocation by this member reaches the others that it reaches
    /// at all, in order. Each passes it on to its neighbours, and a tenth of those messages is lost.
    pub fn revocation(&mut self, by: usize) -> Vec<Span> {
        let mut arrivals = BinaryHeap::from([Reverse((Span::ZERO, by))]);
        let (mut informed, mut times) = (vec![false; self.peers.len()], Vec::new());
        while let Some(Reverse((after, member))) = arrivals.pop() {
            if std::mem::replace(&mut informed[member], true) {
                continue;
            }
            times.push(after);
            for &to in self.links[member].iter().filter(|to| !informed[**to]) {
                // A round trip negotiates the stream.
                let way = LATENCY.0 + self.random.span_below(LATENCY.1 - LATENCY.0);
                if !self.random.permille(100) {
                    arrivals.push(Reverse((after + way.saturating_mul(3), to)));
                }
            }
        }
        times
    }

    /// Returns true if a path of connections leads from each running member to each other one.
    pub fn is_connected(&self) -> bool {
        let running = self.running();
        let mut open = Vec::from_iter(running.first().copied());
        let mut reached: BTreeSet<usize> = open.iter().copied().collect();
        while let Some(member) = open.pop() {
            open.extend(self.links[member].iter().filter(|to| reached.insert(**to)));
        }
        reached.len() == running.len()
    }

    fn running(&self) -> Vec<usize> {
        (0..self.peers.len()).filter(|member| self.parts[*member].is_some()).collect()
    }

    fn can_reach(&self, from: usize, to: usize) -> bool {
        self.parts[from].is_some() && self.parts[from] == self.parts[to]
    }

    fn dial(&mut self, from: usize) {
        // The others are a slice of one list, with this member at its end.
        let last = self.peers.len() - 1;
        self.peers.swap(from, last);
        let wanted = self.views[from].wanted(&self.peers[..last], 0, self.now);
        self.peers.swap(from, last);
        for to in wanted.into_iter().map(member) {
            if !self.can_reach(from, to) {
                self.views[from].failed(peer(to), self.now);
                continue;
            }
            self.connections += 1;
            for (here, there) in [(from, to), (to, from)] {
                self.links[here].insert(there);
                self.views[here].opened(peer(there), self.now);
            }
        }
    }

    fn trim(&mut self, from: usize) {
        if self.views[from].next_deadline().is_none() {
            return;
        }
        for to in self.views[from].surplus(self.now).into_iter().map(member) {
            let has_agreed = self.views[to].agree(peer(from), false, self.now);
            if self.views[from].answered(peer(to), has_agreed, self.now) {
                self.close(from, to);
            }
        }
    }

    fn close(&mut self, one: usize, other: usize) {
        for (here, there) in [(one, other), (other, one)] {
            self.links[here].remove(&there);
            self.views[here].closed(peer(there));
        }
    }

    /// Returns the bytes of a pull between rosters that differ in one card.
    fn pull_bytes(&mut self) -> u64 {
        let prints: Vec<Fingerprint> =
            (0..=self.peers.len()).map(|_| Fingerprint(self.random.bits())).collect();
        let sums = differences::buckets(&prints[1..]);
        let held = Held::new(&prints[..self.peers.len()], &sums);
        PULL_BYTES + 9 * (sums.len() + held.prints.len()) as u64 + held.differs.len() as u64
    }
}
