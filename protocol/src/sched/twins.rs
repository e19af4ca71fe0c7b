//! Twins: runs of one thunk that several builds have handed to their node, as worktrees of one project do.
//!
//! All twins wait in the queue, each at the place that its own build gives it, so that a small build never waits for the
//! queue of a large one. The first to get a lease *leads*, and the others *follow*:
//!
//! ```text
//!   add ─▶ queued ─ leased ─▶ leads ─ removed ─▶
//!            │ another one leads
//!            ▼
//!          follows ─ the leader is removed ─▶ Resume
//! ```
//!
//! Non-goal: passing results on. A follower that resumes finds the result in the memo, or else is added again. It
//! then runs on its own: a step that fails would otherwise keep each build waiting for all those before it.

use std::collections::{BTreeMap, BTreeSet};

use super::force::RunId;
use crate::name::ThunkName;

/// Request of [`Twins`].
#[derive(Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Effect<T> {
    /// Take a run out of the queue, or stop it. It follows now.
    Withdraw(RunId),
    /// A run no longer follows, and never will again.
    Resume(RunId, T),
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Place {
    Queued,
    Leased,
    Following,
}

/// The runs of one node by their thunks. `T` is what a run needs to resume.
pub struct Twins<T> {
    groups: BTreeMap<ThunkName, BTreeMap<RunId, (Place, T)>>,
    /// Thunks that have got or lost a lease, and have other runs.
    changed: BTreeSet<ThunkName>,
    resumed: BTreeSet<RunId>,
}

impl<T> Default for Twins<T> {
    fn default() -> Self {
        Self { groups: BTreeMap::new(), changed: BTreeSet::new(), resumed: BTreeSet::new() }
    }
}

impl<T> Twins<T> {
    /// Adds a run. Returns true if it follows, and false if it has to be queued.
    pub fn add(&mut self, name: ThunkName, run: RunId, request: T) -> bool {
        if self.resumed.contains(&run) {
            return false;
        }
        let group = self.groups.entry(name).or_default();
        let follows = group.values().any(|(place, _)| *place == Place::Leased);
        let place = if follows { Place::Following } else { Place::Queued };
        let earlier = group.insert(run, (place, request));
        debug_assert!(earlier.is_none(), "a run is added once");
        follows
    }

    /// Records a lease. Those of unknown runs change nothing.
    pub fn on_leased(&mut self, name: ThunkName, run: RunId) {
        let Some(group) = self.groups.get_mut(&name) else { return };
        if let Some((place @ Place::Queued, _)) = group.get_mut(&run) {
            *place = Place::Leased;
            self.changed.extend((group.len() > 1).then_some(name));
        }
    }

    /// Forgets a run that has ended, or that its build has stopped.
    pub fn remove(&mut self, name: ThunkName, run: RunId) {
        self.resumed.remove(&run);
        let Some(group) = self.groups.get_mut(&name) else { return };
        let removed = group.remove(&run);
        if group.is_empty() {
            self.groups.remove(&name);
        } else if matches!(removed, Some((Place::Leased, _))) {
            self.changed.insert(name);
        }
    }

    /// Returns the effects of all changes since the last call.
    pub fn take_effects(&mut self) -> Vec<Effect<T>> {
        let mut effects = Vec::new();
        for name in std::mem::take(&mut self.changed) {
            let Some(mut group) = self.groups.remove(&name) else { continue };
            // One round may have given leases to several.
            let leader = group.iter().find(|(_, it)| it.0 == Place::Leased).map(|(run, _)| *run);
            if let Some(leader) = leader {
                for (run, (place, _)) in group.iter_mut().filter(|(run, _)| **run != leader) {
                    if std::mem::replace(place, Place::Following) != Place::Following {
                        effects.push(Effect::Withdraw(*run));
                    }
                }
            } else {
                let followers = group.extract_if(.., |_, (place, _)| *place == Place::Following);
                for (run, (_, request)) in followers {
                    self.resumed.insert(run);
                    effects.push(Effect::Resume(run, request));
                }
            }
            self.groups.extend((!group.is_empty()).then_some((name, group)));
        }
        effects
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::name::Digest;
    use crate::random::Random;

    #[test]
    fn a_thunk_has_one_lease_and_only_that_keeps_its_twins_out_of_the_queue() {
        let name = |run: RunId| ThunkName(Digest::of(&[run.0 as u8 % 3]));
        for seed in 0..200 {
            let (mut random, mut twins) = (Random::new(seed), Twins::default());
            let mut places = BTreeMap::new();
            let add = |twins: &mut Twins<()>, run| match twins.add(name(run), run, ()) {
                true => Place::Following,
                false => Place::Queued,
            };
            for _ in 0..100 {
                for _ in 0..=random.below(4) {
                    let run = RunId(random.below(12));
                    match (places.get(&run), random.below(2)) {
                        (None, _) => _ = places.insert(run, add(&mut twins, run)),
                        (Some(Place::Queued), 0) => {
                            twins.on_leased(name(run), run);
                            places.insert(run, Place::Leased);
                        }
                        _ => {
                            twins.remove(name(run), run);
                            places.remove(&run);
                        }
                    }
                }
                for effect in twins.take_effects() {
                    match effect {
                        Effect::Withdraw(run) => _ = places.insert(run, Place::Following),
                        Effect::Resume(run, ()) => {
                            assert!(!twins.add(name(run), run, ()), "seed {seed}");
                            twins.on_leased(name(run), run);
                            twins.remove(name(run), run);
                            places.remove(&run);
                        }
                    }
                }
                for thunk in (0..3).map(|it| name(RunId(it))) {
                    let of_thunk = places.iter().filter(|(run, _)| name(**run) == thunk);
                    let count = |place| of_thunk.clone().filter(|(_, it)| **it == place).count();
                    let counts = [Place::Queued, Place::Leased, Place::Following].map(count);
                    assert!(matches!(counts, [_, 0, 0] | [0, 1, _]), "seed {seed}: {counts:?}");
                }
            }
            places.keys().for_each(|run| twins.remove(name(*run), *run));
            assert!(twins.groups.is_empty() && twins.resumed.is_empty(), "seed {seed}");
        }
    }
}
