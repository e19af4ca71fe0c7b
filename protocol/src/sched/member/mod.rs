//! Member: a node's part in the mesh, as one state machine. It leases its own work to others
//! (leases, offers), and runs theirs (claims).
//!
//! Goals: the owner's work never waits for others' work; others' work starts only on cores that are
//! free, and keeps them until it ends or the [owner's policy](super::sharing) evicts it; no
//! member gets slots that the owner withholds. The driver - the node, the simulator or the test
//! cluster - decides nothing.
//!
//! ```text
//!   force --Ready--> +--------+ --Unleased--> +---------+ --Publish--> others
//!   workers <------> | leases |               | offerer |
//!                    +--------+               +---------+
//!           OwnSlots ^  | own_cores
//!                    |  v
//!                  ( balance )  slots, guest, own
//!                    ^  |
//!      running_cores |  v Slots
//!                    +--------+
//!   requesters <---> | claims |
//!                    +--------+
//! ```
//!
//! After any number of inputs, and before it waits, the driver calls [`Member::process_pending`].
//! It assigns the slots that became free, and publishes one offer for all changes.

mod led_jobs;

use self::led_jobs::{LedJobs, Usage};
use crate::limits;
use crate::sched::claim::turns::Turns;
use crate::sched::claim::{self, Claims};
use crate::sched::lease::{self, LeasePolicy, Leases};
use crate::sched::offer::{self, OfferDelays, Offerer};
pub use crate::sched::simulation::Simulation;
use crate::time::{Span, Time};
use crate::wire::claim::Capabilities;
use crate::wire::offer::{Offer, ResourceClass};

/// Division of a machine's cores.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct CoreLimits {
    /// Number of cores. Only the owner's work starts when all of them are busy, and it alone never exceeds them.
    pub slots: u32,
    /// Maximum number of those that run others' work.
    pub guest: u32,
    /// Maximum number of those that run the node's own work.
    pub own: u32,
}

impl CoreLimits {
    /// Shares all cores with everybody.
    pub fn of(slots: u32) -> Self {
        Self { slots, guest: slots, own: slots }
    }
}

/// Input of the state machine.
#[derive(Debug)]
pub enum Input {
    /// An input for the node's own work. The driver must not set its slots.
    Lease(lease::Input),
    /// An input for others' work. The driver must not set its slots.
    Claim(claim::Input),
    /// A member connected that has not received any offer.
    Joined,
    /// Sets the division of the cores.
    Share(CoreLimits),
    /// A thunk of this class will be ready soon, so it is offered already; `None` if no thunk is
    /// expected.
    Expect(Option<ResourceClass>),
}

/// Effect for the driver to perform.
#[derive(Debug, PartialEq)]
pub enum Effect {
    /// An effect for the node's own work.
    Lease(lease::Effect),
    /// An effect for others' work.
    Claim(claim::Effect),
    /// Publish an offer to all members.
    Publish(Offer),
}

/// Parameters of a member.
#[derive(Clone, Copy, Debug)]
pub struct Settings {
    /// Hardware of the machine.
    pub me: Capabilities,
    /// Seed of its random choices.
    pub seed: u64,
    /// Delays of its offers.
    pub delays: OfferDelays,
    /// Maximum random delay of a claim after an offer.
    pub claim_spread: Span,
}

impl Settings {
    /// Returns parameters with the delays that nodes use.
    pub fn of(me: Capabilities, seed: u64) -> Self {
        Self { me, seed, delays: OfferDelays::default(), claim_spread: limits::CLAIM_SPREAD }
    }
}

/// The half that leases work to others.
struct Requester {
    leases: Leases,
    offerer: Offerer,
    expected: Option<ResourceClass>,
}

/// State machine of a member. One per node.
pub struct Member {
    /// `None` if the node never has work of its own.
    requester: Option<Box<Requester>>,
    claims: Claims,
    core_limits: CoreLimits,
    /// Slots that the two halves received last.
    own_slots: u32,
    claim_slots: u32,
    /// Cores of others' work that the leases received last.
    claimed: u32,
    led_jobs: LedJobs,
    /// True if a core can run only one job at a time.
    has_exclusive_cores: bool,
}

impl Member {
    /// Returns a member without slots. Its offers are numbered from `first_offer` on, which must be
    /// higher than any number of an earlier run of this node: microseconds since 1970 suffice.
    pub fn new(settings: &Settings, policy: LeasePolicy, first_offer: u64) -> Self {
        let requester = Requester {
            leases: Leases::new(policy, settings.me),
            offerer: Offerer::new(first_offer).with_delays(settings.delays),
            expected: None,
        };
        Self { requester: Some(Box::new(requester)), ..Self::worker(settings) }
    }

    /// Returns a member that only runs others' work. Inputs for its own work are ignored.
    pub fn worker(settings: &Settings) -> Self {
        let claims = Claims::new(settings.me, settings.seed).with_spread(settings.claim_spread);
        Self {
            requester: None,
            claims,
            core_limits: CoreLimits::of(0),
            own_slots: 0,
            claim_slots: 0,
            claimed: 0,
            led_jobs: LedJobs::new(),
            has_exclusive_cores: false,
        }
    }

    /// Makes the own work wait for free cores too. For a simulated host, on which further jobs
    /// would slow no job down.
    pub fn with_exclusive_cores(self) -> Self {
        Self { has_exclusive_cores: true, ..self }
    }

    /// Prepares a new member for a simulator. Its random delays then do not depend on the number of
    /// heartbeats and offers that it receives.
    pub fn simulated(mut self, simulation: Simulation) -> Self {
        self.claims.simulate(simulation);
        if let Some(requester) = &mut self.requester {
            requester.leases.simulate(simulation);
        }
        self
    }

    /// Returns the leases of the node's own work; `None` if it never has any.
    pub fn leases(&self) -> Option<&Leases> {
        self.requester.as_ref().map(|requester| &requester.leases)
    }

    /// Returns the claims on others' work.
    pub fn claims(&self) -> &Claims {
        &self.claims
    }

    /// Returns the numbers of cores busy with the node's own work, and with others'.
    pub fn busy(&self) -> (u32, u32) {
        (self.leases().map_or(0, Leases::own_cores), self.claims.running_cores())
    }

    /// Changes the size of this machine. Requesters learn it with the next claim stream. The number of cores only grows,
    /// because waiting leases may need them; [`Input::Share`] limits their use.
    pub fn resize(&mut self, cores: u32, memory_mib: u64) {
        let own =
            self.requester.as_mut().and_then(|it| Some(&mut it.leases.own_mut()?.capabilities));
        for machine in own.into_iter().chain([self.claims.capabilities_mut()]) {
            (machine.cores, machine.memory_mib) = (machine.cores.max(cores), memory_mib);
        }
    }

    /// Changes the [measured speed](Capabilities::with_speed) of this machine. Requesters learn it with the next claim.
    pub fn set_speed(&mut self, permille: u32) {
        let machine = self.claims.capabilities_mut();
        *machine = machine.with_speed(permille);
        self.requester.iter_mut().for_each(|it| it.leases.set_speed(permille));
    }

    /// Applies one input and appends its effects.
    pub fn handle(&mut self, now: Time, input: Input, effects: &mut Vec<Effect>) {
        let before = self.busy();
        match input {
            Input::Lease(input) => self.lease(now, input, effects),
            Input::Claim(input) => self.claim(now, input, effects),
            Input::Joined => self.offer(now, offer::Input::Joined, effects),
            Input::Share(core_limits) => {
                self.core_limits = core_limits;
                self.balance(now, effects);
            }
            Input::Expect(class) => {
                if let Some(requester) = &mut self.requester {
                    requester.expected = class;
                }
            }
        }
        self.check_invariants(before);
    }

    /// Completes the processing of earlier inputs: assigns slots that became free, and offers
    /// thunks that nobody has leased. Returns the number of thunks that further own slots would run.
    pub fn process_pending(&mut self, now: Time, effects: &mut Vec<Effect>) -> u32 {
        let before = self.busy();
        self.balance(now, effects);
        self.check_invariants(before);
        let Some(requester) = &mut self.requester else { return 0 };
        requester.offerer.set_workers(requester.leases.workers());
        let (mut ready, trees) = requester.leases.unleased_thunks();
        let unleased = ready.values().fold(0, |sum: u32, count| sum.saturating_add(*count));
        let wanted = unleased.max(requester.leases.in_transfer());
        if let Some(class) = requester.expected {
            ready.entry(class).or_insert(1);
        }
        self.offer(now, offer::Input::UnleasedThunks(ready, trees), effects);
        wanted
    }

    /// Returns the time when [`Member::handle_timeout`] must be called.
    pub fn next_deadline(&self) -> Option<Time> {
        let own = self
            .requester
            .as_ref()
            .map(|requester| [requester.leases.next_deadline(), requester.offerer.next_deadline()]);
        own.into_iter().flatten().chain([self.claims.next_deadline()]).flatten().min()
    }

    /// Performs all actions that are due.
    pub fn handle_timeout(&mut self, now: Time, effects: &mut Vec<Effect>) {
        let due = |deadline: Option<Time>| deadline.is_some_and(|deadline| deadline <= now);
        let before = self.busy();
        if let Some(requester) = &mut self.requester
            && due(requester.leases.next_deadline())
        {
            let mut inner = Vec::new();
            requester.leases.handle_timeout(now, &mut inner);
            effects.extend(inner.into_iter().map(Effect::Lease));
            self.balance(now, effects);
        }
        if due(self.claims.next_deadline()) {
            let mut inner = Vec::new();
            self.claims.handle_timeout(now, &mut inner);
            effects.extend(inner.into_iter().map(Effect::Claim));
            self.balance(now, effects);
        }
        if let Some(requester) = &mut self.requester
            && due(requester.offerer.next_deadline())
        {
            let mut inner = Vec::new();
            requester.offerer.handle_timeout(now, &mut inner);
            publish(inner, effects);
        }
        self.check_invariants(before);
    }

    fn lease(&mut self, now: Time, input: lease::Input, effects: &mut Vec<Effect>) {
        let Some(requester) = &mut self.requester else { return };
        let mut inner = Vec::new();
        requester.leases.handle(now, input, &mut inner);
        effects.extend(inner.into_iter().map(Effect::Lease));
        // Before the other half can start anything.
        let (slots, led) = (self.slots_of_claims(), self.led_cores());
        if slots < self.claim_slots || led > self.claims.led {
            self.update_claims(now, slots.min(self.claim_slots), led.max(self.claims.led), effects);
        }
    }

    fn claim(&mut self, now: Time, input: claim::Input, effects: &mut Vec<Effect>) {
        let mut inner = Vec::new();
        self.claims.handle(now, input, &mut inner);
        effects.extend(inner.into_iter().map(Effect::Claim));
        // Likewise, before the other half can start anything on the cores that this one has taken.
        if self.claims.running_cores() > self.claimed {
            self.update_claimed(now, effects);
        }
    }

    fn update_claims(&mut self, now: Time, slots: u32, led: u32, effects: &mut Vec<Effect>) {
        (self.claim_slots, self.claims.led) = (slots, led);
        self.claim(now, claim::Input::Slots(slots), effects);
    }

    fn update_claimed(&mut self, now: Time, effects: &mut Vec<Effect>) {
        self.claimed = self.kept_from_led_jobs();
        let input = match self.has_exclusive_cores {
            true => {
                self.own_slots = self.slots_of_leases();
                lease::Input::OwnSlots(self.own_slots)
            }
            false => lease::Input::Claimed(self.claimed),
        };
        self.lease(now, input, effects);
    }

    fn offer(&mut self, now: Time, input: offer::Input, effects: &mut Vec<Effect>) {
        let Some(requester) = &mut self.requester else { return };
        let mut inner = Vec::new();
        requester.offerer.handle(now, input, &mut inner);
        publish(inner, effects);
    }

    /// Assigns all slots to the own work, and to others' work those that the own work does not use.
    fn balance(&mut self, now: Time, effects: &mut Vec<Effect>) {
        loop {
            let (led, claimed) = (self.led_cores(), self.claims.running_cores());
            let requesters =
                self.claims.serving().filter(|(_, leases, _)| *leases > 0).count() as u32;
            self.led_jobs.record(now, Usage { led, claimed, requesters, slots: self.claim_slots });
            let slots = self.slots_of_leases();
            if slots != self.own_slots && self.requester.is_some() {
                self.own_slots = slots;
                self.lease(now, lease::Input::OwnSlots(slots), effects);
                continue;
            }
            if self.claimed != self.kept_from_led_jobs() {
                self.update_claimed(now, effects);
                continue;
            }
            let (slots, led) = (self.slots_of_claims(), self.kept_from_claims());
            if (slots, led) == (self.claim_slots, self.claims.led) {
                return;
            }
            self.update_claims(now, slots, led, effects);
        }
    }

    fn slots_of_leases(&self) -> u32 {
        let taken = if self.has_exclusive_cores { self.claims.running_cores() } else { 0 };
        self.core_limits.slots.saturating_sub(taken).min(self.core_limits.own)
    }

    /// Returns the slots that the owner leaves. The claims share them with the led jobs.
    fn slots_of_claims(&self) -> u32 {
        let owners = self.busy().0 - self.led_cores();
        self.core_limits.slots.saturating_sub(owners).min(self.core_limits.guest)
    }

    fn led_cores(&self) -> u32 {
        self.leases().map_or(0, Leases::guest_cores)
    }

    fn leads_jobs(&self) -> bool {
        self.leases().is_some_and(Leases::has_guests)
    }

    /// Returns the cores of the led jobs, and the next one that becomes free if it is their turn.
    fn kept_from_claims(&self) -> u32 {
        let is_full = self.led_cores() + self.claims.running_cores() >= self.slots_of_claims();
        self.led_cores() + u32::from(is_full && self.leads_jobs() && self.led_jobs.have_turn())
    }

    /// Returns the cores of the claims, and those that their next job needs if it is their turn.
    fn kept_from_led_jobs(&self) -> u32 {
        let has_turn = self.leads_jobs() && !self.led_jobs.have_turn();
        let next = has_turn.then(|| Turns::of(&self.claims).next_cores()).flatten();
        let not_lent = self.own_slots.saturating_sub(self.slots_of_claims());
        self.claims.running_cores() + next.map_or(0, |cores| cores + not_lent)
    }

    /// Checks that no job started beyond its slots. Jobs that ran when the slots were reduced
    /// continue.
    fn check_invariants(&self, (own, others): (u32, u32)) {
        let ((own_now, others_now), limits) = (self.busy(), self.core_limits);
        debug_assert!(
            own_now - self.led_cores() <= own.max(limits.slots),
            "{own_now} cores are busy for the owner"
        );
        let free = limits.slots.saturating_sub(own.min(own_now)).min(limits.guest);
        debug_assert!(others_now <= others.max(free), "{others_now} cores are busy for others");
    }
}

fn publish(inner: Vec<offer::Effect>, effects: &mut Vec<Effect>) {
    effects.extend(inner.into_iter().map(|offer::Effect::Publish(offer)| Effect::Publish(offer)));
}

#[cfg(test)]
mod tests;
