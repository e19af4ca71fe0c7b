//! Events that a run draws: machines that come and go, revocations, and faults.

use std::collections::{BTreeMap, BTreeSet};

use mesh_protocol::membership::Registry;
use mesh_protocol::name::Digest;
use mesh_protocol::random::Random;
use mesh_protocol::time::Span;
use mesh_protocol::wire::admission::{Roles, Secret, Ticket};

use super::{DAY_S, HashKey, Machine, Plan, Process, Report, START_S, World};

/// Number of honest admins that the mesh tries to have, with the founder.
const ADMINS: usize = 4;

fn key(number: u64) -> HashKey {
    HashKey(Digest::of(&number.to_le_bytes()).sha256)
}

impl World {
    pub(super) fn new(plan: Plan, seed: u64) -> Self {
        let mut world = Self {
            plan,
            now_s: START_S,
            random: Random::new(seed),
            machines: Vec::new(),
            numbers: BTreeMap::new(),
            split_until_s: 0,
            report: Report::default(),
        };
        match Registry::found(key(0), key(u64::MAX), "founder", START_S) {
            Ok(founder) => world.add(founder, true, 0),
            Err(denied) => unreachable!("the key of a mesh may sign: {denied}"),
        }
        world
    }

    fn add(&mut self, registry: Registry<HashKey>, is_admin: bool, sponsor: usize) {
        self.numbers.insert(registry.own(), self.machines.len());
        self.machines.push(Machine {
            process: Process::new(&registry),
            registry,
            is_admin,
            sponsor,
            revoked_by: None,
            has_left: false,
            off_until_s: 0,
            clock: (0, 0),
            side: self.machines.get(sponsor).is_some_and(|sponsor| sponsor.side),
            last_chance_s: self.now_s,
            monthly_since_s: self.now_s,
            heard: BTreeSet::new(),
            witnessed: BTreeMap::new(),
        });
    }

    /// Returns true about once in this number of days.
    fn once_in(&mut self, days: u64) -> bool {
        self.random.below(days) < self.plan.step_days
    }

    /// Returns a time within this number of days from now.
    fn within(&mut self, days: u64) -> u64 {
        self.now_s + self.random.below(days * DAY_S)
    }

    pub(super) fn draw_events(&mut self) {
        self.draw_joins();
        self.draw_removals();
        for number in self.all(|number| self.runs(number)) {
            if self.once_in(if number == 0 { 600 } else { 400 }) {
                self.machines[number].off_until_s =
                    self.within(if number == 0 { 900 } else { 400 });
                self.restart(number);
            } else if self.once_in(1000) {
                let error_s =
                    self.random.below(2000 * DAY_S).cast_signed() - (1000 * DAY_S).cast_signed();
                self.machines[number].clock = (error_s, self.within(20));
            }
        }
        if self.split_until_s <= self.now_s && self.once_in(200) {
            self.split_until_s = self.within(240);
            self.report.partitions += 1;
            for machine in &mut self.machines {
                machine.side = self.random.permille(500);
            }
        }
    }

    fn draw_joins(&mut self) {
        let honest = self.all(|number| !self.machines[number].has_left && self.is_honest(number));
        let admins = honest.iter().filter(|number| self.machines[**number].is_admin).count();
        if admins < ADMINS && self.is_sound(0) {
            self.join(0, Roles::ADMIN);
        }
        for _ in 0..self.plan.members.saturating_sub(honest.len()).div_ceil(4) {
            // Revoked admins go on admitting machines.
            let may = |it: usize| {
                self.machines[it].is_admin && self.runs(it) && self.clock_s(it) == self.now_s
            };
            let issuers = self.all(may);
            if let Some(issuer) = self.pick(&issuers) {
                self.join(issuer, Roles::MEMBER);
            }
        }
    }

    fn draw_removals(&mut self) {
        let sound = self.all(|number| self.is_sound(number));
        let (admins, members): (Vec<_>, Vec<_>) =
            sound.into_iter().partition(|it| self.machines[*it].is_admin);
        if self.once_in(120)
            && let Some((admin, member)) = self.pick(&admins).zip(self.pick(&members))
        {
            self.revoke(admin, member);
        }
        if admins.first() == Some(&0)
            && self.once_in(250)
            && let Some(admin) = self.pick(&admins[1..])
        {
            self.revoke(0, admin);
        }
        if self.once_in(120)
            && let Some(member) = self.pick(&members).filter(|member| self.is_honest(*member))
        {
            self.leave(member);
        }
    }

    fn revoke(&mut self, admin: usize, number: usize) {
        let peer = self.machines[number].registry.own();
        if self.machines[admin].registry.revoke(peer, self.now_s).is_ok() {
            self.machines[admin].registry.follow_revocations(self.now_s);
            self.machines[admin].heard.insert(number);
            self.machines[number].revoked_by = Some(admin);
            self.report.revocations += 1;
        }
    }

    fn leave(&mut self, number: usize) {
        let others = self.all(|other| self.can_reach(number, other));
        if let Ok(farewell) = self.machines[number].registry.farewell(self.now_s)
            && let Some(other) = self.pick(&others)
        {
            self.machines[other].registry.learn_farewell(&farewell);
        }
        self.machines[number].has_left = true;
        self.report.farewells += 1;
    }

    /// Keeps only what a node saves.
    fn restart(&mut self, number: usize) {
        let old = &self.machines[number].registry;
        let mesh_key = old.has_mesh_key().then(|| key(u64::MAX));
        let (state, annex) = (old.state().clone(), old.annex().clone());
        let restored = Registry::restore(
            old.key().clone(),
            mesh_key,
            state,
            Some(annex),
            old.refusers().clone(),
        );
        restored.assert_invariants();
        self.machines[number].process = Process::new(&restored);
        self.machines[number].registry = restored;
    }

    fn ticket(&mut self, issuer: usize, roles: Roles) -> Option<Ticket> {
        let (secret, terms) = (Secret(key(self.random.bits()).0), (roles, 1, Span::from_s(DAY_S)));
        self.machines[issuer].registry.invite(secret, terms, Vec::new(), self.now_s).ok()
    }

    /// Admits a new machine, and returns its number.
    pub(super) fn join(&mut self, issuer: usize, roles: Roles) -> Option<usize> {
        let (number, ticket) = (self.machines.len(), self.ticket(issuer, roles)?);
        let registry = Registry::invited(key(number as u64), ticket, "machine", None);
        self.add(registry, roles == Roles::ADMIN, issuer);
        self.report.joins += 1;
        if !self.meet(number, issuer) {
            self.violate(&format!("machine {number} cannot join"));
        }
        Some(number)
    }

    /// Gives a new ticket to a member whose certificate has expired. It waits for its sponsor, because the checks
    /// assume one sponsor for each machine.
    pub(super) fn repair(&mut self, number: usize) {
        let sponsor = self.machines[number].sponsor;
        self.machines[number].monthly_since_s = self.now_s;
        let is_there = self.is_sound(sponsor) && self.can_reach(number, sponsor);
        let Some(ticket) = is_there.then(|| self.ticket(sponsor, Roles::MEMBER)).flatten() else {
            return;
        };
        self.report.repairs += 1;
        let is_taken = self.machines[number].registry.repair(ticket, None, self.now_s);
        if !matches!(is_taken, Ok(true)) || !self.redeem(number) {
            self.violate(&format!("a new ticket does not repair member {number}"));
        }
    }

    pub(super) fn end_faults(&mut self) {
        self.split_until_s = 0;
        for machine in &mut self.machines {
            (machine.off_until_s, machine.clock) = (0, (0, 0));
        }
    }
}
