//! Outputs that stay on workers: the terms of a lease, copies to this machine, and losses.
//!
//! ```text
//!  worker                              requester
//!    | <--  Terms, Lease                  |   which outputs to keep, and who has the inputs
//!    | Kept, Receipt  -->                 |   the run ends without these outputs
//!    | <--  a transfer                    |   at once, on demand, or never: see `OutputPolicy`
//! ```

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::places::{Place, Presence};
use super::{ActiveLease, Claimant, ClaimantId, Effect, Leases, Task};
use crate::limits;
use crate::name::{ThunkName, ValueName};
use crate::peer::PeerId;
use crate::sched::custody::OutputPolicy;
use crate::sched::estimate::Kind;
use crate::sched::force::RunId;
use crate::thunk::{OutputObject, Reduction};
use crate::time::{Span, Time};
use crate::wire::claim::{KeptOutputs, LeaseId, Terms};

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

impl Leases {
    /// Returns the outputs of a pending lease that need not be fetched before its run ends.
    pub fn kept_outputs(&self, lease: LeaseId) -> Option<&KeptOutputs> {
        self.granted.get(&lease).map(|granted| &granted.kept)
    }

    /// Returns those of these values that only workers have, by their holders.
    pub fn absent_among(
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
    pub fn keepers(&self) -> Arc<BTreeSet<PeerId>> {
        Arc::clone(&self.keepers)
    }

    fn is_keeper(&self, peer: PeerId) -> bool {
        self.keepers.contains(&peer)
    }

    /// Returns the terms for a lease of a task, unless they are those of a plain lease.
    pub(super) fn terms(&self, lease: LeaseId, task: &Task, claimant: &Claimant) -> Option<Terms> {
        let (peer, line) = (
            claimant.peer.filter(|peer| claimant.cohort.is_none() && self.is_keeper(*peer))?,
            claimant.line,
        );
        let keep_above = match task.wish.outputs {
            OutputPolicy::Keep => Some(0),
            OutputPolicy::Copy if line.is_slow() => Some(limits::KEPT_BYTES_MIN),
            OutputPolicy::Copy if !line.is_known() => Some(limits::TRANSFER_PIECE_BYTES.into()),
            OutputPolicy::Copy | OutputPolicy::Fetch => None,
        };
        let mut places: BTreeMap<PeerId, BTreeSet<ValueName>> = BTreeMap::new();
        for name in task.inputs.products.iter().take(limits::TERMS_PLACES) {
            let Some(place) = self.places.get(name) else { continue };
            // On a fast line, the lease itself is the shortest way.
            let is_detour = place.presence == Presence::Here && line.is_known() && !line.is_slow();
            let holder = place.holders.iter().find(|it| **it == peer).or(place.holders.first());
            if let Some(holder) = holder.filter(|holder| **holder == peer || !is_detour) {
                places.entry(*holder).or_default().insert(*name);
            }
        }
        (keep_above.is_some() || !places.is_empty()).then_some(Terms { lease, keep_above, places })
    }

    pub(super) fn on_kept(&mut self, claimant_id: ClaimantId, lease: LeaseId, kept: KeptOutputs) {
        let is_open = |it: &&mut ActiveLease| it.claimant == claimant_id && it.pending.is_none();
        if let Some(granted) = self.granted.get_mut(&lease).filter(is_open)
            && self
                .tasks
                .get(&granted.run)
                .is_some_and(|it| kept.len() <= it.thunk.spec().outputs.len())
        {
            granted.kept = kept;
        }
    }

    /// Returns those of the kept outputs of a receipt for which its run does not wait.
    pub(super) fn accept_kept(&self, granted: &ActiveLease, reduction: &Reduction) -> KeptOutputs {
        let task = self.tasks.get(&granted.run);
        let (Some(task), Some(claimant)) = (task, self.claimants.get(&granted.claimant)) else {
            return KeptOutputs::new();
        };
        let files = reduction.outputs.values().filter_map(|output| match output {
            OutputObject::File { name, .. } => Some((*name, *granted.kept.get(name)?)),
            OutputObject::Tree(_) | OutputObject::Thunk(_) => None,
        });
        let is_printed = |name: &ValueName| [reduction.stdout, reduction.stderr].contains(name);
        let kept: KeptOutputs = files.filter(|(name, _)| !is_printed(name)).collect();
        let is_accepted = match task.wish.outputs {
            _ if granted.cohort.is_some() => false,
            _ if !claimant.peer.is_some_and(|peer| self.is_keeper(peer)) => false,
            OutputPolicy::Fetch => false,
            OutputPolicy::Keep => true,
            // A run that has ended occupies no window, and this machine cannot overtake it.
            OutputPolicy::Copy => {
                let is_quick = claimant.line.cost(0, total_bytes(kept.keys())) <= limits::COPY_TIME;
                self.places.copying_bytes() <= limits::COPY_BACKLOG_BYTES
                    && (is_quick || self.own_slots(task) == 0)
            }
        };
        if is_accepted { kept } else { KeptOutputs::new() }
    }

    /// Records the places of a worker's outputs, and the speed of its line.
    pub(super) fn record_outputs(
        &mut self,
        now: Time,
        (peer, granted): (PeerId, &ActiveLease),
        (reduction, is_remembered): (&Reduction, bool),
        effects: &mut Vec<Effect>,
    ) {
        let Some(task) = self.tasks.get(&granted.run) else { return };
        let (kind, policy) = (granted.kind, task.wish.outputs);
        // Other workers never fetch from a volunteer.
        let holder = granted.cohort.is_none().then_some(peer);
        if let Some(peer) = holder {
            task.inputs.products.iter().for_each(|name| self.places.add_reader(name, peer));
        }
        let files = file_names(reduction.outputs.values());
        for name in &files {
            let is_kept = granted.kept.contains_key(name);
            let presence = if is_kept { Presence::Absent } else { Presence::Here };
            let made = (!is_remembered).then_some(now);
            self.places.insert(*name, Place { holders: Vec::from_iter(holder), presence, made });
        }
        self.record_output_bytes(kind, total_bytes(&files));
        if let (Some(claimant), Some(ended)) =
            (self.claimants.get_mut(&granted.claimant), granted.ended)
        {
            let fetched = files.iter().filter(|name| !granted.kept.contains_key(name));
            claimant.line.record_download(total_bytes(fetched), now - ended);
        }
        if granted.kept.is_empty() {
            return;
        }
        effects.push(Effect::Kept(reduction.thunk, granted.kept.clone()));
        if policy == OutputPolicy::Copy {
            self.copy(now, granted.kept.keys().copied(), Some(reduction.thunk), effects);
        }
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
                let holders = place.map(|place| place.holders.clone()).unwrap_or_default();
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
    pub(super) fn copy_inputs(&mut self, now: Time, run: RunId, effects: &mut Vec<Effect>) -> bool {
        let products = self.tasks.get(&run).into_iter().flat_map(|task| &task.inputs.products);
        let absent: Vec<ValueName> =
            products.copied().filter(|name| self.places.presence(name) != Presence::Here).collect();
        let has_absent = !absent.is_empty();
        self.copy(now, absent, None, effects);
        has_absent
    }

    pub(super) fn on_copied(
        &mut self,
        now: Time,
        copy: OutputCopy,
        missing: &BTreeSet<ValueName>,
        effects: &mut Vec<Effect>,
    ) {
        let (lost, arrived): (Vec<_>, Vec<_>) =
            copy.names.into_iter().partition(|name| missing.contains(name));
        arrived.iter().for_each(|name| self.places.set_presence(*name, Presence::Here));
        lost.iter().for_each(|name| self.places.lose(*name));
        let holder = copy.holders.first().and_then(|peer| self.claimants.of_peer(*peer));
        if let Some(claimant) = holder.and_then(|id| self.claimants.get_mut(&id)) {
            let took: Span = now - copy.since;
            claimant.line.record_download(total_bytes(&arrived), took);
        }
        if !arrived.is_empty() {
            effects.push(Effect::Arrived(arrived));
        }
        if !lost.is_empty() {
            // Until its next claim, the outputs of such a worker are fetched with their receipts.
            Arc::make_mut(&mut self.keepers).retain(|peer| !copy.holders.contains(peer));
            effects.push(Effect::Lost(lost));
        }
    }

    pub(super) fn on_left(&mut self, peer: PeerId, effects: &mut Vec<Effect>) {
        Arc::make_mut(&mut self.keepers).remove(&peer);
        self.relayed.remove(&peer);
        let lost = self.places.remove_holder(peer);
        if !lost.is_empty() {
            effects.push(Effect::Lost(lost));
        }
    }
}

fn file_names<'a>(outputs: impl Iterator<Item = &'a OutputObject>) -> Vec<ValueName> {
    let files = outputs.filter(|output| matches!(output, OutputObject::File { .. }));
    files.map(OutputObject::object).collect()
}

pub(super) fn total_bytes<'a>(names: impl IntoIterator<Item = &'a ValueName>) -> u64 {
    names.into_iter().map(|name| name.digest().length).fold(0, u64::saturating_add)
}
