//! The overlay of an idle mesh: each member runs the real [`View`] and [`Exchange`], in rounds of five seconds.
//!
//! The simulation shows whether views stay bounded and connected, what idle members send, and how
//! fast a revocation spreads. A dial or a release completes within its round. Traffic is counted
//! from the events, with the sizes of their packets on a real connection.

use std::cmp::Reverse;
use std::collections::{BTreeSet, BinaryHeap};

use mesh_protocol::limits;
use mesh_protocol::overlay::differences::{self, Fingerprint, Held};
use mesh_protocol::overlay::roster::{Effect, Exchange, Input, OwnRoster};
use mesh_protocol::overlay::view::View;
use mesh_protocol::peer::PeerId;
use mesh_protocol::random::Random;
use mesh_protocol::time::{Span, Time};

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
    exchanges: Vec<Exchange>,
    links: Vec<BTreeSet<usize>>,
    /// Part of the network in which each member is; `None` if it does not run.
    parts: Vec<Option<u8>>,
    now: Time,
    traffic: Traffic,
    random: Random,
}

/// Events since the beginning of a measurement.
#[derive(Default)]
struct Traffic {
    /// Share of the greetings that find the rosters different.
    differing: f64,
    connections: u64,
    greetings: u64,
    pulls: u64,
}

/// The roster that all members have. Ten thousand real ones would need tens of gigabytes.
struct CommonRoster;

impl OwnRoster for CommonRoster {
    fn total(&self) -> u64 {
        0
    }

    fn has_card(&self, _: PeerId) -> bool {
        true
    }

    fn is_volunteer(&self, _: PeerId) -> bool {
        false
    }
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
            exchanges: (0..members).map(|_| Exchange::default()).collect(),
            traffic: Traffic::default(),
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
            self.now = self.now + limits::HOUSEKEEPING;
            let running = self.running();
            running.iter().for_each(|member| self.trim(*member));
            running.iter().for_each(|member| self.dial(*member));
            running.iter().for_each(|member| self.exchange(*member, Input::Tick));
        }
    }

    /// Returns the highest number of connections of a member.
    pub fn most_connections(&self) -> usize {
        self.links.iter().map(BTreeSet::len).max().unwrap_or(0)
    }

    /// Runs for this time, and returns the bytes that a running member sends per second. Each one
    /// signs a new card at the interval `renewal`, which is shorter if it restarts.
    pub fn idle_traffic(&mut self, time: Span, renewal: Span) -> f64 {
        let running = self.running().len() as u64;
        let cards = running as f64 * time.s() as f64 / renewal.s() as f64;
        // Rosters differ while a card spreads, which is taken to last as long as a round.
        let differing = (cards * limits::HOUSEKEEPING.s() as f64 / time.s() as f64).min(1.0);
        self.traffic = Traffic { differing, ..Traffic::default() };
        self.run(time);
        let Traffic { connections, greetings, pulls, .. } = std::mem::take(&mut self.traffic);
        let probes = running * time.s() / limits::LINK_TURN.s();
        let bytes = connections * CONNECTION_BYTES
            + greetings * GREETING_BYTES
            + probes * PROBE_BYTES
            + pulls * self.pull_bytes();
        let per_member = bytes as f64 / running as f64 + cards * GOSSIP_BYTES as f64;
        per_member / time.s() as f64
    }

    /// Returns the times after which a revocation by this member reaches the others that it reaches
    /// at all, in order. A tenth of the messages is lost, and the retries of later rounds are left out.
    pub fn revocation(&mut self, by: usize) -> Vec<Span> {
        let mut arrivals = BinaryHeap::from([Reverse((Span::ZERO, by))]);
        let (mut informed, mut times) = (vec![false; self.peers.len()], Vec::new());
        while let Some(Reverse((after, member))) = arrivals.pop() {
            if std::mem::replace(&mut informed[member], true) {
                continue;
            }
            times.push(after);
            for to in self.receivers(member).into_iter().filter(|to| !informed[*to]) {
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

    fn effects(&mut self, at: usize, input: Input<'_>) -> Vec<Effect> {
        let mut effects = Vec::new();
        self.exchanges[at].handle(input, &CommonRoster, &mut effects);
        effects
    }

    fn exchange(&mut self, at: usize, input: Input<'_>) {
        let effects = self.effects(at, input);
        self.perform(at, effects);
    }

    fn perform(&mut self, at: usize, effects: Vec<Effect>) {
        for effect in effects {
            match effect {
                Effect::Introduce(to) => {
                    let Traffic { differing, greetings, .. } = self.traffic;
                    let differences = |greetings: u64| (greetings as f64 * differing) as u64;
                    let total =
                        CommonRoster.total() + differences(greetings + 1) - differences(greetings);
                    self.traffic.greetings += 1;
                    self.exchange(member(to), Input::Total(peer(at), total));
                }
                Effect::Pull(_) => {
                    self.traffic.pulls += 1;
                    self.exchange(at, Input::Pulled);
                }
                Effect::PassOn(_) => unreachable!("an idle mesh has no removals"),
            }
        }
    }

    /// Returns the members to which this one passes a new revocation.
    fn receivers(&mut self, at: usize) -> BTreeSet<usize> {
        let receiver = |effect| match effect {
            Effect::PassOn(to) => Some(member(to)),
            Effect::Introduce(_) | Effect::Pull(_) => None,
        };
        self.effects(at, Input::Removals).into_iter().filter_map(receiver).collect()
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
            self.traffic.connections += 1;
            for (here, there) in [(from, to), (to, from)] {
                self.links[here].insert(there);
                self.views[here].opened(peer(there), self.now);
            }
            // Both ends know of the connection before a message arrives.
            let first = self.effects(from, Input::Connected(peer(to)));
            self.exchange(to, Input::Connected(peer(from)));
            self.perform(from, first);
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
            self.exchange(here, Input::Disconnected(peer(there)));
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
