//! A build's view of the outputs that workers keep, and that its own store lacks.
//!
//! Goals: a thunk that reads such an output starts without it; a demand is answered, and a thunk
//! runs in the build's own process, only when their objects are in the store; everything that
//! waits is released exactly once, by arrival or by loss. Non-goal: knowing where the objects are.
//! The [lease machine](super::lease) does.
//!
//! ```text
//!            kept            wait               arrived
//!  unknown -------> absent --------> requested ---------> in the store
//!     ^                `----- lost ------'
//!     `---- its thunk runs again ----'
//! ```

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::limits;
use crate::name::ValueName;
use crate::sched::force::{DemandId, RunId};
use crate::wire::claim::KeptOutputs;

/// Way in which the outputs of a build's thunks reach this machine.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub enum OutputPolicy {
    /// A run ends when its outputs are in the store.
    #[default]
    Fetch,
    /// Behind a slow line, a run ends with its receipt, and its outputs follow in the background.
    Copy,
    /// Outputs stay on workers until a demand needs them.
    Keep,
}

/// Something that needs objects in the store.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Waiter {
    /// The answer to a demand.
    Demand(DemandId),
    /// A run in the build's own process.
    Run(RunId),
}

#[derive(Debug, Default)]
struct Absent {
    has_common_root: bool,
    /// The object has been requested if there are any.
    waiters: BTreeSet<Waiter>,
}

/// The absent outputs of one build.
#[derive(Debug, Default)]
pub struct AbsentOutputs {
    absent: BTreeMap<ValueName, Absent>,
    /// Absent objects of each waiter; never empty.
    waiting: BTreeMap<Waiter, BTreeSet<ValueName>>,
    lost: BTreeSet<ValueName>,
    losses: u32,
}

impl AbsentOutputs {
    /// Records outputs that a worker keeps.
    pub fn record_kept(&mut self, kept: KeptOutputs) {
        for (name, has_common_root) in kept {
            self.lost.remove(&name);
            self.absent.entry(name).or_default().has_common_root = has_common_root;
        }
    }

    /// Returns the absent objects.
    pub fn absent(&self) -> impl Iterator<Item = ValueName> {
        self.absent.keys().copied()
    }

    /// Returns true if an absent object contains the
    /// [common root](crate::relocation::COMMON_ROOT), and `None` if it is not absent.
    pub fn has_common_root(&self, name: ValueName) -> Option<bool> {
        self.absent.get(&name).map(|absent| absent.has_common_root)
    }

    /// Returns true if an object was lost, and no worker has made it again.
    pub fn is_lost(&self, name: ValueName) -> bool {
        self.lost.contains(&name)
    }

    /// Returns true after [`limits::KEPT_OUTPUT_LOSSES`] losses: the build should then fetch every output.
    pub fn has_lost_often(&self) -> bool {
        self.losses >= limits::KEPT_OUTPUT_LOSSES
    }

    /// Registers a waiter for those of the objects that are absent, and returns the ones to request.
    /// Returns `None` if none is absent.
    pub fn wait(
        &mut self,
        waiter: Waiter,
        names: impl IntoIterator<Item = ValueName>,
    ) -> Option<Vec<ValueName>> {
        let mut new = Vec::new();
        for name in names {
            let Some(absent) = self.absent.get_mut(&name) else { continue };
            new.extend(absent.waiters.is_empty().then_some(name));
            absent.waiters.insert(waiter);
            self.waiting.entry(waiter).or_default().insert(name);
        }
        self.check_invariants();
        self.waiting.contains_key(&waiter).then_some(new)
    }

    /// Records that objects are in the store, and returns the waiters that have everything now.
    pub fn record_arrival(&mut self, names: &[ValueName]) -> Vec<Waiter> {
        let mut released = Vec::new();
        for name in names {
            for waiter in self.absent.remove(name).into_iter().flat_map(|it| it.waiters) {
                let left = self.waiting.entry(waiter).or_default();
                left.remove(name);
                if left.is_empty() {
                    self.waiting.remove(&waiter);
                    released.push(waiter);
                }
            }
        }
        self.check_invariants();
        released
    }

    /// Records that no member has these objects. Returns those that were absent, and their waiters,
    /// which no longer wait for anything.
    pub fn record_loss(&mut self, names: &[ValueName]) -> (BTreeSet<ValueName>, BTreeSet<Waiter>) {
        let (mut lost, mut failed) = (BTreeSet::new(), BTreeSet::new());
        for (name, absent) in names.iter().filter_map(|name| self.absent.remove_entry(name)) {
            lost.insert(name);
            failed.extend(absent.waiters);
        }
        for waiter in &failed {
            for name in self.waiting.remove(waiter).unwrap_or_default() {
                self.absent.entry(name).and_modify(|it| it.waiters.retain(|it| it != waiter));
            }
        }
        self.losses += u32::from(!lost.is_empty());
        self.lost.extend(&lost);
        self.check_invariants();
        (lost, failed)
    }

    /// Checks that the two indexes agree, in builds with assertions and for few objects.
    fn check_invariants(&self) {
        const CHECKED_MAX: usize = 64;
        if cfg!(debug_assertions) && self.absent.len() <= CHECKED_MAX {
            let by_name = self.absent.iter().flat_map(|(name, absent)| {
                absent.waiters.iter().map(move |waiter| (*waiter, *name))
            });
            let by_waiter = self
                .waiting
                .iter()
                .flat_map(|(waiter, names)| names.iter().map(move |name| (*waiter, *name)));
            debug_assert!(by_name.collect::<BTreeSet<_>>().into_iter().eq(by_waiter));
            debug_assert!(self.waiting.values().all(|names| !names.is_empty()));
            debug_assert!(self.absent.keys().all(|name| !self.lost.contains(name)));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::random::Random;

    #[test]
    fn each_waiter_is_released_once_and_only_with_all_its_objects() {
        for seed in 0..300 {
            let mut random = Random::new(seed);
            let mut outputs = AbsentOutputs::default();
            let (mut absent, mut waiting) = (BTreeSet::new(), BTreeMap::new());
            for step in 0..100 {
                let names: Vec<ValueName> = (0..=random.below(3))
                    .map(|_| ValueName::of(&random.below(12).to_le_bytes()))
                    .collect();
                match random.below(6) {
                    0 | 1 => {
                        absent.extend(names.iter().copied());
                        outputs.record_kept(names.iter().map(|name| (*name, false)).collect());
                    }
                    2 | 3 => {
                        let waiter = Waiter::Demand(DemandId(step));
                        let needed: BTreeSet<_> =
                            names.iter().copied().filter(|name| absent.contains(name)).collect();
                        assert_eq!(outputs.wait(waiter, names).is_some(), !needed.is_empty());
                        waiting.extend((!needed.is_empty()).then_some((waiter, needed)));
                    }
                    4 => {
                        absent.retain(|name| !names.contains(name));
                        waiting.values_mut().for_each(|it| it.retain(|name| !names.contains(name)));
                        for waiter in outputs.record_arrival(&names) {
                            assert_eq!(waiting.remove(&waiter), Some(BTreeSet::new()), "{seed}");
                        }
                    }
                    _ => {
                        let (lost, failed) = outputs.record_loss(&names);
                        assert!(lost.iter().all(|name| absent.remove(name)), "{seed}");
                        for waiter in failed {
                            assert!(!waiting.remove(&waiter).unwrap().is_disjoint(&lost), "{seed}");
                        }
                    }
                }
                assert!(outputs.absent().eq(absent.iter().copied()), "{seed}");
                assert!(
                    waiting.values().all(|it| !it.is_empty() && it.is_subset(&absent)),
                    "{seed}"
                );
            }
        }
    }
}
