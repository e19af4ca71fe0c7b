//! Weeks of a team's laptops without a server: how often a build finds a result that a colleague has built.
//!
//! Each laptop runs the node's own [`Replicator`] and [`Repair`]. It is on for about nine hours of a working day, and its lid closes
//! without a handover. Its user builds the latest state of one project about every two hours, and commits after every
//! second build. The model leaves out the time of transfers and the size of stores.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use mesh_protocol::name::{Digest, ThunkName};
use mesh_protocol::peer::PeerId;
use mesh_protocol::random::Random;
use mesh_protocol::records::copies::{
    Candidate, Checked, Effect, Input, Outcome, Repair, Replicator, window,
};
use mesh_protocol::time::{Span, Time};
use mesh_protocol::wire::copies::{CopyId, Room, Terms};
use mesh_protocol::wire::summaries::{Summary, day_of};

/// Length of one step of the simulation.
const TICK: Span = Span::from_s(10 * 60);
const TICKS_PER_HOUR: u64 = 6;

/// Number of the steps of the project.
const STEPS: u64 = 1000;

/// Size of the outputs of a step, in bytes.
const RESULT_BYTES: u64 = 100_000;

/// A team and the length of its simulation.
#[derive(Clone, Copy, Debug)]
pub struct Team {
    /// Number of laptops.
    pub laptops: usize,
    /// Number of days, beginning with a Monday.
    pub days: u64,
    /// Hours over which the beginnings of the working days are spread, at most 14.
    pub spread_h: u64,
    /// Number of present members that should have each result, at most six. With 0, members copy nothing.
    pub copies: usize,
}

/// Counts of a simulation.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Hits {
    /// Steps that a build needed, and that only colleagues had built.
    pub possible: u64,
    /// Those of them whose results it found.
    pub found: u64,
    /// Steps that ran.
    pub runs: u64,
    /// Copies that travelled.
    pub copied: u64,
}

struct Laptop {
    peer: PeerId,
    replicator: Replicator,
    repair: Repair,
    summary: Summary,
    /// Ticks of the current day in which it is on.
    hours: std::ops::Range<u64>,
    is_on: bool,
    /// Results of its own builds.
    memo: BTreeSet<ThunkName>,
    /// Results that it has attested or copied.
    ledger: BTreeMap<ThunkName, BTreeSet<CopyId>>,
}

struct World {
    team: Team,
    now: Time,
    random: Random,
    laptops: Vec<Laptop>,
    /// Name of each step in the latest state of the project.
    project: Vec<ThunkName>,
    built: BTreeSet<ThunkName>,
    hits: Hits,
}

impl Team {
    /// Runs the simulation.
    pub fn run(self, seed: u64) -> Hits {
        let mut random = Random::new(seed);
        let project = (0..STEPS).map(|_| ThunkName::of(&random.bits().to_le_bytes())).collect();
        let laptop = |_| {
            let peer = PeerId(Digest::of(&random.bits().to_le_bytes()).sha256);
            let (replicator, (memo, ledger)) =
                (Replicator::new(peer, Time::ZERO).with_copies(self.copies), Default::default());
            let (repair, summary) =
                (Repair::new(Checked::default(), Time::ZERO), Summary::default());
            Laptop { peer, replicator, repair, summary, hours: 0..0, is_on: false, memo, ledger }
        };
        let laptops = (0..self.laptops).map(laptop).collect();
        let (built, hits) = Default::default();
        let mut world =
            World { team: self, now: Time::ZERO, random, laptops, project, built, hits };
        for day in 0..self.days {
            world.plan_day(day % 7 < 5);
            (0..24 * TICKS_PER_HOUR).for_each(|tick| world.tick(tick));
        }
        world.hits
    }
}

impl World {
    fn plan_day(&mut self, is_working_day: bool) {
        for laptop in &mut self.laptops {
            let start = self.random.below(self.team.spread_h.min(14) * TICKS_PER_HOUR + 1);
            let hours = if is_working_day { 8 } else { 1 };
            let length = hours * TICKS_PER_HOUR + self.random.below(2 * TICKS_PER_HOUR);
            let works = self.random.permille(if is_working_day { 850 } else { 30 });
            laptop.hours = if works { start..start + length } else { 0..0 };
        }
    }

    fn tick(&mut self, tick: u64) {
        let mut has_changed = false;
        for laptop in &mut self.laptops {
            let is_on = laptop.hours.contains(&tick);
            has_changed |= std::mem::replace(&mut laptop.is_on, is_on) != is_on;
        }
        let on = Vec::from_iter((0..self.laptops.len()).filter(|at| self.laptops[*at].is_on));
        if has_changed {
            let terms = Terms::of(Room::Share);
            let peers = on.iter().map(|at| self.laptops[*at].peer);
            let present =
                peers.map(|peer| Candidate { peer, name: String::new(), terms, is_far: false });
            let present = Vec::from_iter(present);
            for at in &on {
                let Laptop { peer, replicator, repair, .. } = &mut self.laptops[*at];
                replicator.handle(self.now, Input::Members(present.clone()));
                let others = present.iter().filter(|it| it.peer != *peer);
                repair.on_members(self.now, others.map(|it| (it.peer, it.terms)), |_| true);
            }
        }
        for at in &on {
            if self.random.below(2 * TICKS_PER_HOUR) == 0 {
                self.build(*at, &on);
                if self.random.permille(500) {
                    self.commit();
                    self.build(*at, &on);
                }
            }
        }
        self.replicate(&on, self.now + TICK);
    }

    /// Changes a few steps, or with a header many.
    fn commit(&mut self) {
        let most = if self.random.permille(100) { 100 } else { 5 };
        for _ in 0..=self.random.below(most) {
            let step = self.random.below(STEPS) as usize;
            self.project[step] = ThunkName::of(&self.random.bits().to_le_bytes());
        }
    }

    fn build(&mut self, own: usize, on: &[usize]) {
        let needed = self.project.iter().filter(|it| !self.laptops[own].memo.contains(it));
        for thunk in Vec::from_iter(needed.copied()) {
            let others = on.iter().filter(|at| **at != own).map(|at| &self.laptops[*at]);
            let mut asked = window(thunk, others.clone().map(|it| it.peer));
            asked.push(self.laptops[own].peer);
            let mut keepers = self.laptops.iter().filter(|it| asked.contains(&it.peer));
            // Records lead to every present member whose own builds have used the result.
            let is_found = others.clone().any(|it| it.memo.contains(&thunk))
                || keepers.any(|it| it.ledger.contains_key(&thunk));
            self.hits.possible += u64::from(!self.built.insert(thunk));
            self.hits.found += u64::from(is_found);
            self.hits.runs += u64::from(!is_found);
            let laptop = &mut self.laptops[own];
            laptop.memo.insert(thunk);
            if !is_found && self.team.copies > 0 {
                let made_s = (self.now - Time::ZERO).s();
                laptop.hold(self.now, CopyId { made_s, thunk, builder: laptop.peer });
            }
        }
    }

    fn replicate(&mut self, on: &[usize], until: Time) {
        loop {
            let due = |at: &usize| {
                let Laptop { replicator, repair, .. } = &self.laptops[*at];
                Some((
                    replicator.next_deadline().into_iter().chain(repair.next_deadline()).min()?,
                    *at,
                ))
            };
            let Some((at, own)) = on.iter().filter_map(due).min().filter(|it| it.0 < until) else {
                break;
            };
            self.now = self.now.max(at);
            if self.laptops[own].repair.next_deadline().is_some_and(|at| at <= self.now) {
                self.sweep(own);
            }
            let mut effects = Vec::new();
            self.laptops[own].replicator.handle_timeout(self.now, &mut effects);
            for Effect::Send { peer, ids, .. } in effects {
                for keeper in self.laptops.iter_mut().filter(|it| it.peer == peer) {
                    let new = ids.iter().filter(|id| keeper.hold(self.now, **id));
                    self.hits.copied += new.count() as u64;
                }
                let outcome = Outcome::Kept(ids.into_iter().collect());
                self.laptops[own].replicator.handle(self.now, Input::Sent(peer, outcome));
            }
            let Laptop { replicator, repair, .. } = &mut self.laptops[own];
            replicator.release();
            if replicator.is_settled() {
                repair.finish();
            }
        }
        self.now = until;
    }

    /// Compares the summaries, and gives the replicator the results of the days that need it.
    fn sweep(&mut self, own: usize) {
        let others =
            self.laptops.iter().filter(|it| it.is_on).map(|it| (it.peer, it.summary.clone()));
        let (others, now) = (others.collect(), self.now);
        let Laptop { repair, summary, ledger, .. } = &mut self.laptops[own];
        let days = repair.begin(now, summary, &others, false);
        let due = ledger.values().flatten().filter(|id| days.contains(&day_of(id.made_s)));
        for id in Vec::from_iter(due.copied()) {
            let mut keepers =
                self.laptops[own].replicator.possible_keepers(id.thunk, &Default::default());
            let has = |it: &Laptop| it.ledger.get(&id.thunk).is_some_and(|all| all.contains(&id));
            keepers.retain(|peer| self.laptops.iter().any(|it| it.peer == *peer && has(it)));
            let replicator = &mut self.laptops[own].replicator;
            replicator.hold_stored(now, id, RESULT_BYTES, Arc::default());
            keepers.into_iter().for_each(|keeper| replicator.on_kept(id, keeper));
        }
    }
}

impl Laptop {
    /// Returns true if the result is new here.
    fn hold(&mut self, now: Time, id: CopyId) -> bool {
        let is_new = self.ledger.entry(id.thunk).or_default().insert(id);
        if is_new {
            self.summary.count(day_of(id.made_s), id.fingerprint(), true, true);
            self.replicator.handle(now, Input::Hold(id, RESULT_BYTES, Arc::default()));
        }
        is_new
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn copies_let_laptops_find_nearly_all_results() {
        let team = Team { laptops: 8, days: 3, spread_h: 3, copies: 3 };
        let (with, without) = (team.run(1), Team { copies: 0, ..team }.run(1));
        assert_eq!((with.possible, without.copied), (without.possible, 0));
        assert!(with.found * 100 >= with.possible * 99, "{with:?}");
        assert!(with.runs < without.runs, "{with:?}, {without:?}");
        assert!(Team { copies: 2, ..team }.run(1).copied < with.copied);
        assert_eq!(with, team.run(1));
    }
}
