//! Outputs that stay on workers: the terms of a lease, copies to this machine, and losses.
//!
//! ```text
//!  worker                              requester
//!    | <--  Terms, Lease                  |   which outputs to keep, and who has the inputs
//!    | Kept, Receipt  -->                 |   the run ends without these outputs
//!    | <--  a transfer                    |   at once, on demand, or never: see `OutputPolicy`
//! ```

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::Effect;
use super::claimant::Claimant;
use super::inputs::SharedInputs;
use super::places::{Place, Places, Presence};
use super::task::{InputPlaces, Task};
use super::tuning::RIVALS;
use crate::limits;
use crate::name::{ThunkName, ValueName};
use crate::peer::PeerId;
use crate::sched::estimate::Kind;
use crate::sched::kept_outputs::OutputPolicy;
use crate::thunk::{InputMode, OutputObject, Reduction, Source, Thunk};
use crate::time::Time;
use crate::wire::claim::{KeptOutputs, LeaseId, SignedReduction, Terms};

/// Outputs to fetch from workers.
#[derive(Clone, Debug, PartialEq)]
pub struct OutputCopy {
    /// The outputs.
    pub names: Vec<ValueName>,
    /// Workers that have them; none if only the store of this machine may.
    pub holders: Vec<PeerId>,
    /// Thunk whose result is complete afterwards, if they are the outputs of one.
    pub thunk: Option<ThunkName>,
    /// Time when the copy began.
    pub since: Time,
}

/// Tracks which machines have the outputs of recent runs, and decides which outputs stay on workers.
#[derive(Default)]
pub(super) struct OutputHolders {
    places: Places,
    /// Connected members that keep outputs.
    keepers: Arc<BTreeSet<PeerId>>,
    /// Moving averages of the size of outputs.
    output_bytes: BTreeMap<Kind, u64>,
}

impl OutputHolders {
    /// Returns those of these values that only workers have, by their holders.
    pub(super) fn absent_among(
        &self,
        names: impl IntoIterator<Item = ValueName>,
    ) -> BTreeMap<Vec<PeerId>, BTreeSet<ValueName>> {
        let mut absent: BTreeMap<_, BTreeSet<_>> = BTreeMap::new();
        for name in names {
            if let Some(place) = self.places.get(&name).filter(|it| it.presence != Presence::Here) {
                absent.entry(place.holders.clone()).or_default().insert(name);
            }
        }
        absent
    }

    /// Returns the connected members that keep outputs when they are asked to.
    pub(super) fn keepers(&self) -> Arc<BTreeSet<PeerId>> {
        Arc::clone(&self.keepers)
    }

    /// Returns true if a thunk reads an output that a run has just made, so that no other member is
    /// likely to know its result.
    pub(super) fn reads_new_output(&self, now: Time, thunk: &Thunk) -> bool {
        let mut made = files(thunk).filter_map(|name| self.places.get(&name)?.made);
        made.any(|made| now < made + limits::OUTPUT_NEW)
    }

    pub(super) fn add_keeper(&mut self, peer: PeerId) {
        if !self.keepers.contains(&peer) {
            Arc::make_mut(&mut self.keepers).insert(peer);
        }
    }

    /// Returns the peer of a claimant that keeps outputs.
    fn keeper(&self, claimant: &Claimant) -> Option<PeerId> {
        claimant.peer.filter(|peer| claimant.is_trusted() && self.keepers.contains(peer))
    }

    pub(super) fn input_places(&self, thunk: &Thunk, shared: &SharedInputs) -> InputPlaces {
        let (mut inputs, mut held) = (InputPlaces::default(), BTreeMap::<PeerId, u64>::new());
        for name in files(thunk) {
            let bytes = name.digest().length;
            let is_large = || bytes >= limits::LOCALITY_BYTES_MIN && !shared.is_shared(&name);
            match self.places.get(&name) {
                Some(place) if !place.holders.is_empty() && bytes > 0 => {
                    inputs.products.push(name);
                    inputs.product_bytes = inputs.product_bytes.saturating_add(bytes);
                    for holder in &place.holders {
                        let sum = held.entry(*holder).or_default();
                        *sum = sum.saturating_add(bytes);
                    }
                    let absent = if place.presence == Presence::Here { 0 } else { bytes };
                    inputs.absent_bytes = inputs.absent_bytes.saturating_add(absent);
                }
                None if !is_large() => {}
                _ => inputs.upload_bytes = inputs.upload_bytes.saturating_add(bytes),
            }
        }
        inputs.holders = Vec::from_iter(held);
        inputs.holders.sort_by_key(|(_, bytes)| Reverse(*bytes));
        inputs.holders.truncate(RIVALS);
        inputs
    }

    /// Returns true if a worker has failed with a task, perhaps because it cannot reach the holders
    /// of its inputs, and this machine is still fetching those.
    pub(super) fn awaits_copies(&self, task: &Task) -> bool {
        let is_copying = |name| self.places.presence(name) == Presence::Copying;
        task.failures > 0 && task.inputs.products.iter().any(is_copying)
    }

    /// Returns the expected size of the outputs that this machine would fetch from a worker. Archives
    /// and links are about as large as their inputs.
    pub(super) fn returned_bytes(&self, task: &Task) -> u64 {
        if task.wish.outputs == OutputPolicy::Keep {
            return 0;
        }
        self.output_bytes.get(&task.program).copied().unwrap_or(task.inputs.product_bytes)
    }

    /// Returns the terms for a lease of a task, unless they are those of a plain lease.
    pub(super) fn terms(&self, lease: LeaseId, task: &Task, claimant: &Claimant) -> Option<Terms> {
        let peer = self.keeper(claimant)?;
        let link = claimant.link;
        let keep_above = match task.wish.outputs {
            OutputPolicy::Keep => Some(0),
            OutputPolicy::Copy if link.is_slow() => Some(limits::KEPT_BYTES_MIN),
            OutputPolicy::Copy if !link.is_known() => Some(limits::TRANSFER_PIECE_BYTES.into()),
            OutputPolicy::Copy | OutputPolicy::Fetch => None,
        };
        let mut places: BTreeMap<PeerId, BTreeSet<ValueName>> = BTreeMap::new();
        for name in task.inputs.products.iter().take(limits::TERMS_PLACES) {
            let Some(place) = self.places.get(name) else { continue };
            // On a fast link, the lease itself is the shortest way.
            let is_detour = place.presence == Presence::Here && link.is_known() && !link.is_slow();
            let holder = place.holders.iter().find(|it| **it == peer).or(place.holders.first());
            if let Some(holder) = holder.filter(|holder| **holder == peer || !is_detour) {
                places.entry(*holder).or_default().insert(*name);
            }
        }
        (keep_above.is_some() || !places.is_empty()).then_some(Terms { lease, keep_above, places })
    }

    /// Returns those of the kept outputs of a receipt for which its run does not wait.
    pub(super) fn accept_kept(
        &self,
        task: &Task,
        claimant: &Claimant,
        (reduction, kept): (&Reduction, &KeptOutputs),
        can_run_here: bool,
    ) -> KeptOutputs {
        let files = reduction.outputs.values().filter_map(|output| match output {
            OutputObject::File { name, .. } => Some((*name, *kept.get(name)?)),
            OutputObject::Tree(_) | OutputObject::Thunk(_) => None,
        });
        let is_printed = |name: &ValueName| [reduction.stdout, reduction.stderr].contains(name);
        let kept: KeptOutputs = files.filter(|(name, _)| !is_printed(name)).collect();
        let is_accepted = match task.wish.outputs {
            _ if self.keeper(claimant).is_none() => false,
            OutputPolicy::Fetch => false,
            OutputPolicy::Keep => true,
            // A run that has ended occupies no window, and this machine cannot overtake it.
            OutputPolicy::Copy => {
                let is_quick = claimant.link.cost(0, total_bytes(kept.keys())) <= limits::COPY_TIME;
                self.places.copying_bytes() <= limits::COPY_BACKLOG_BYTES
                    && (is_quick || !can_run_here)
            }
        };
        if is_accepted { kept } else { KeptOutputs::new() }
    }

    /// Records the places of a worker's outputs, and returns the size of those that were fetched. A volunteer is no
    /// `holder`, because other workers never fetch from one.
    pub(super) fn record_outputs(
        &mut self,
        now: Time,
        task: &Task,
        holder: Option<PeerId>,
        (signed, kept): (&SignedReduction, &KeptOutputs),
        effects: &mut Vec<Effect>,
    ) -> u64 {
        if let Some(peer) = holder {
            task.inputs.products.iter().for_each(|name| self.places.add_reader(name, peer));
        }
        let files = file_names(signed.reduction.outputs.values());
        for name in &files {
            let presence = if kept.contains_key(name) { Presence::Absent } else { Presence::Here };
            let made = (!signed.remembered).then_some(now);
            self.places.insert(*name, Place { holders: Vec::from_iter(holder), presence, made });
        }
        self.record_output_bytes(task.program, total_bytes(&files));
        if !kept.is_empty() {
            effects.push(Effect::Kept(task.name, kept.clone()));
        }
        if task.wish.outputs == OutputPolicy::Copy {
            self.copy(now, kept.keys().copied(), Some(task.name), effects);
        }
        total_bytes(files.iter().filter(|name| !kept.contains_key(name)))
    }

    /// Records the outputs of a run on this machine.
    pub(super) fn record_own_outputs<'a>(
        &mut self,
        now: Time,
        kind: Kind,
        outputs: impl Iterator<Item = &'a OutputObject>,
    ) {
        let files = file_names(outputs);
        for name in &files {
            let place = Place { holders: Vec::new(), presence: Presence::Here, made: Some(now) };
            self.places.insert(*name, place);
        }
        self.record_output_bytes(kind, total_bytes(&files));
    }

    fn record_output_bytes(&mut self, kind: Kind, bytes: u64) {
        if let Some(known) = self.output_bytes.get_mut(&kind) {
            *known = *known - *known / 4 + bytes / 4;
        } else if self.output_bytes.len() < limits::KINDS_KEPT {
            self.output_bytes.insert(kind, bytes);
        }
    }

    /// Fetches values from their holders, except those that are on their way.
    pub(super) fn copy(
        &mut self,
        now: Time,
        names: impl IntoIterator<Item = ValueName>,
        thunk: Option<ThunkName>,
        effects: &mut Vec<Effect>,
    ) {
        let mut by_holders: BTreeMap<Vec<PeerId>, Vec<ValueName>> = BTreeMap::new();
        for name in names {
            let place = self.places.get(&name);
            if place.is_none_or(|place| place.presence != Presence::Copying) {
                let holders = place.map_or_default(|place| place.holders.clone());
                by_holders.entry(holders).or_default().push(name);
                self.places.set_presence(name, Presence::Copying);
            }
        }
        let copies = by_holders
            .into_iter()
            .map(|(holders, names)| Effect::Copy(OutputCopy { names, holders, thunk, since: now }));
        effects.extend(copies);
    }

    /// Fetches the absent inputs of a task. Returns false if there are none.
    pub(super) fn copy_inputs(
        &mut self,
        now: Time,
        task: &Task,
        effects: &mut Vec<Effect>,
    ) -> bool {
        let products = task.inputs.products.iter();
        let absent: Vec<ValueName> =
            products.copied().filter(|name| self.places.presence(name) != Presence::Here).collect();
        let has_absent = !absent.is_empty();
        self.copy(now, absent, None, effects);
        has_absent
    }

    /// Ends a copy, and returns the size of the outputs that have arrived.
    pub(super) fn on_copied(
        &mut self,
        copy: &OutputCopy,
        missing: &BTreeSet<ValueName>,
        effects: &mut Vec<Effect>,
    ) -> u64 {
        let (lost, arrived): (Vec<_>, Vec<_>) =
            copy.names.iter().copied().partition(|name| missing.contains(name));
        arrived.iter().for_each(|name| self.places.set_presence(*name, Presence::Here));
        lost.iter().for_each(|name| self.places.lose(*name));
        let bytes = total_bytes(&arrived);
        if !arrived.is_empty() {
            effects.push(Effect::Arrived(arrived));
        }
        if !lost.is_empty() {
            // Until its next claim, the outputs of such a worker are fetched with their receipts.
            Arc::make_mut(&mut self.keepers).retain(|peer| !copy.holders.contains(peer));
            effects.push(Effect::Lost(lost));
        }
        bytes
    }

    /// Forgets a member that has disconnected, and reports the outputs that only it had.
    pub(super) fn on_left(&mut self, peer: PeerId, effects: &mut Vec<Effect>) {
        Arc::make_mut(&mut self.keepers).remove(&peer);
        let lost = self.places.remove_holder(peer);
        if !lost.is_empty() {
            effects.push(Effect::Lost(lost));
        }
    }

    /// Returns the number of outputs whose places are known.
    pub(super) fn outputs(&self) -> usize {
        self.places.len()
    }

    pub(super) fn check_invariants(&self) {
        self.places.check_invariants();
    }
}

fn files(thunk: &Thunk) -> impl Iterator<Item = ValueName> {
    let spec = thunk.spec();
    let files = spec.inputs.values().filter(|input| input.mode != InputMode::Tree);
    files.map(|input| &input.source).chain(&spec.stdin).filter_map(|source| match source {
        Source::Value(name) => Some(*name),
        Source::Output(_) => None,
    })
}

fn file_names<'a>(outputs: impl Iterator<Item = &'a OutputObject>) -> Vec<ValueName> {
    let files = outputs.filter(|output| matches!(output, OutputObject::File { .. }));
    files.map(OutputObject::object).collect()
}

pub(super) fn total_bytes<'a>(names: impl IntoIterator<Item = &'a ValueName>) -> u64 {
    names.into_iter().map(|name| name.digest().length).fold(0, u64::saturating_add)
}
