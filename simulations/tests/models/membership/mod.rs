//! Years of a mesh's membership, with the state machines of [`mesh_protocol::membership`] and of the admission.
//!
//! Machines join, leave, are switched off for months, lose their clocks and are revoked; the founder is absent for up to
//! two and a half years; the network splits. Revoked machines ignore their revocation, and keep dialling and asking for
//! renewals. Revoked admins keep signing. A run checks that:
//!
//! - no member loses its certificate while it can reach, at least monthly, an admin that it has ever listed;
//! - no node admits a machine after it has learned that the machine is revoked, or the admin that it saw redeem the
//!   machine's last ticket;
//! - after twenty calm days, all members list each other, and neither they nor a newcomer admit a revoked machine.
//!
//! Time advances in steps of days. Addresses, gossip and the duration of messages are not modelled: in each step, a node
//! meets one listed member and one absent one. The machines of real nodes decide what they exchange, which admins they
//! dial, and when they ask for a renewal.

mod events;
mod meeting;
mod process;

use std::collections::{BTreeMap, BTreeSet};

use mesh_protocol::membership::{Registry, SigningKey, Validity};
use mesh_protocol::name::Digest;
use mesh_protocol::peer::PeerId;
use mesh_protocol::random::Random;
use mesh_protocol::wire::admission::{PeerRegistry as _, Roles, Signature, Verifier};

use self::process::Process;

const DAY_S: u64 = 24 * 60 * 60;
const START_S: u64 = 1_800_000_000;

/// Longest time between two chances to meet an admin that counts as monthly.
const MONTH_S: u64 = 31 * DAY_S;

/// Number of days without faults at the end of a run. Each is a step, so that news spread before they are outdated.
const CALM_DAYS: u64 = 20;

/// Size and duration of a run.
#[derive(Clone, Copy, Debug)]
pub struct Plan {
    /// Number of members that the mesh tries to have.
    pub members: usize,
    /// Duration of the faults, in days.
    pub days: u64,
    /// Duration of a step, in days.
    pub step_days: u64,
}

/// Result of a run.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Report {
    /// Broken promises, each with its day.
    pub violations: Vec<String>,
    /// Machines that joined.
    pub joins: u64,
    /// Machines that left.
    pub farewells: u64,
    /// Members and admins that were revoked.
    pub revocations: u64,
    /// Partitions of the network.
    pub partitions: u64,
    /// Renewed certificates.
    pub renewals: u64,
    /// Certificates that were replaced because the admin that had renewed them was revoked.
    pub rescues: u64,
    /// Renewals for excluded machines, by honest admins that did not know yet.
    pub unaware_renewals: u64,
    /// Members whose certificate expired because they met no admin, and that got a new ticket.
    pub repairs: u64,
    /// Connections that a node refused to an excluded machine.
    pub refusals: u64,
}

/// A key whose signature is a hash. Nobody in a simulation forges one.
#[derive(Clone, Debug)]
struct HashKey([u8; 32]);

impl Verifier for HashKey {
    fn verify(&self, key: &[u8; 32], message: &[u8], signature: &Signature) -> bool {
        Self(*key).sign(message) == *signature
    }
}

impl SigningKey for HashKey {
    fn public(&self) -> [u8; 32] {
        self.0
    }

    fn sign(&self, message: &[u8]) -> Signature {
        [Digest::of(message).sha256, self.0]
    }
}

/// A machine, and the truth about it.
struct Machine {
    registry: Registry<HashKey>,
    process: Process,
    is_admin: bool,
    /// Number of the machine that issued its ticket.
    sponsor: usize,
    /// Number of the admin that revoked it.
    revoked_by: Option<usize>,
    has_left: bool,
    off_until_s: u64,
    /// Error of its clock, and the time when that is corrected.
    clock: (i64, u64),
    side: bool,
    /// Last time at which it could reach an honest admin that it has ever listed.
    last_chance_s: u64,
    /// Time since which it has had such a chance monthly.
    monthly_since_s: u64,
    /// Machines whose revocation it has learned.
    heard: BTreeSet<usize>,
    /// Machines that it has listed with the certificate of their sponsor, and the times of these admissions.
    witnessed: BTreeMap<usize, BTreeSet<u64>>,
}

/// All machines. The founder is number 0.
struct World {
    plan: Plan,
    now_s: u64,
    random: Random,
    machines: Vec<Machine>,
    numbers: BTreeMap<PeerId, usize>,
    split_until_s: u64,
    report: Report,
}

/// Runs a simulation. The result depends on the plan and the seed alone.
pub fn run(plan: &Plan, seed: u64) -> Report {
    let mut world = World::new(*plan, seed);
    let step_days = plan.step_days.max(1);
    for _ in 0..plan.days / step_days {
        world.draw_events();
        world.step(step_days);
    }
    world.end_faults();
    (0..CALM_DAYS).for_each(|_| world.step(1));
    world.check_end();
    world.report
}

impl World {
    fn clock_s(&self, number: usize) -> u64 {
        let (error_s, until_s) = self.machines[number].clock;
        self.now_s.saturating_add_signed(if self.now_s < until_s { error_s } else { 0 })
    }

    fn runs(&self, number: usize) -> bool {
        let machine = &self.machines[number];
        !machine.has_left && machine.off_until_s <= self.now_s
    }

    fn can_reach(&self, from: usize, to: usize) -> bool {
        let is_split =
            self.now_s < self.split_until_s && self.machines[from].side != self.machines[to].side;
        from != to && self.runs(from) && self.runs(to) && !is_split
    }

    /// Returns true if neither the machine nor its sponsor is revoked.
    fn is_honest(&self, number: usize) -> bool {
        let machine = &self.machines[number];
        machine.revoked_by.is_none() && self.machines[machine.sponsor].revoked_by.is_none()
    }

    /// Returns true for an honest machine that runs with the right time.
    fn is_sound(&self, number: usize) -> bool {
        self.runs(number) && self.is_honest(number) && self.clock_s(number) == self.now_s
    }

    fn all(&self, is_so: impl Fn(usize) -> bool) -> Vec<usize> {
        (0..self.machines.len()).filter(|number| is_so(*number)).collect()
    }

    fn pick<T: Copy>(&mut self, some: &[T]) -> Option<T> {
        some.get(self.random.below(some.len() as u64) as usize).copied()
    }

    fn violate(&mut self, what: &str) {
        self.report.violations.push(format!("day {}: {what}", (self.now_s - START_S) / DAY_S));
    }

    fn step(&mut self, days: u64) {
        self.now_s += days * DAY_S;
        for number in self.all(|number| self.runs(number)) {
            self.act(number);
        }
        let admins = self.all(|number| self.machines[number].is_admin && self.is_sound(number));
        for number in self.all(|number| self.is_sound(number)) {
            let known = &self.machines[number].witnessed;
            if admins
                .iter()
                .any(|admin| known.contains_key(admin) && self.can_reach(number, *admin))
            {
                self.check_certificate(number);
            }
        }
    }

    /// Does what a node does periodically.
    fn act(&mut self, number: usize) {
        let (now_s, is_honest) = (self.clock_s(number), self.is_honest(number));
        let registry = &mut self.machines[number].registry;
        if !is_honest && registry.certificate().is_some_and(|own| own.expires_s() <= now_s) {
            return;
        }
        registry.forget_absent(now_s);
        registry.follow_revocations(now_s);
        let listed: Vec<PeerId> = registry.members().map(|(peer, _)| peer).collect();
        let absent: Vec<PeerId> = registry.absent().map(|(peer, _)| peer).collect();
        for peers in [listed, absent] {
            // A failed dial takes seconds, and a step days.
            let mut reachable: Vec<usize> = peers.iter().map(|peer| self.numbers[peer]).collect();
            reachable.retain(|other| self.can_reach(number, *other));
            while !reachable.is_empty() {
                let other =
                    reachable.swap_remove(self.random.below(reachable.len() as u64) as usize);
                if self.meet(number, other) || !self.is_honest(number) {
                    break;
                }
            }
        }
        self.keep_house(number);
    }

    /// Checks the certificate of a member that can reach an admin. One that has expired gets a new ticket.
    fn check_certificate(&mut self, number: usize) {
        let (now_s, machine) = (self.now_s, &mut self.machines[number]);
        if now_s - std::mem::replace(&mut machine.last_chance_s, now_s) > MONTH_S {
            machine.monthly_since_s = now_s;
        }
        let is_monthly = now_s - machine.monthly_since_s >= MONTH_S;
        match machine.registry.validity(now_s) {
            Validity::Expired(_) if !is_monthly => self.repair(number),
            validity @ (Validity::Expired(_) | Validity::Revoked | Validity::Left) => {
                self.violate(&format!("honest member {number} is lost: {validity:?}"));
            }
            _ => (),
        }
    }

    fn check_end(&mut self) {
        let newcomer = self.join(0, Roles::MEMBER);
        let honest = self.all(|number| self.runs(number) && self.is_honest(number));
        for &number in &honest {
            let registry = &self.machines[number].registry;
            registry.assert_invariants();
            let validity = registry.validity(self.now_s);
            let lacks = |other: &&usize| {
                Some(**other) != newcomer && registry.roles(self.id(**other), self.now_s).is_none()
            };
            let lacking: Vec<&usize> = honest.iter().filter(lacks).collect();
            if validity != Validity::Valid || !lacking.is_empty() {
                self.violate(&format!("member {number} is {validity:?}, and lacks {lacking:?}"));
            }
        }
        for number in self.all(|number| self.runs(number) && !self.is_honest(number)) {
            let machine = &self.machines[number];
            // The word of an admin that was revoked before it reached another one is void.
            let is_void = machine.revoked_by.is_some_and(|by| !self.is_honest(by))
                && self.is_honest(machine.sponsor)
                && !self.machines[0].registry.is_revoked(self.id(number));
            if !is_void && let Some(by) = honest.iter().find(|other| self.connect(number, **other))
            {
                self.violate(&format!("member {by} still admits the revoked machine {number}"));
            }
        }
    }
}
