//! Finds and publishes the encoded results of a team.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Instant, UNIX_EPOCH};

use mesh_protocol::disclosure::{Rule, TeamRule};
use mesh_protocol::limits;
use mesh_protocol::name::{Digest, ThunkName, ValueName};
use mesh_protocol::records::copies::is_worth_copying;
use mesh_protocol::thunk::{OutputObject, Reduction, Usage};
use mesh_protocol::tree::{Tree, TreeEntry};
use mesh_protocol::wire::copies::RunMark;
use mesh_store::privacy::Cleared;
use mesh_store::{BuildError, Store};
use parking_lot::Mutex;

use super::effort::Effort;
use super::exchange::{Exchange, Published};
use crate::model::unshared::Unshared;
use crate::trust::sharing::Sharing;

/// Tag of the tree with the outputs of the latest run.
const OUTPUTS: &str = "outputs";

/// The other members of a project.
#[derive(Debug)]
pub struct Team {
    pub(super) store: Store,
    pub(super) project: String,
    pub(super) root: PathBuf,
    pub(super) rule: Arc<Rule>,
    pub(super) sharing: Sharing,
    pub(super) exchange: Box<dyn Exchange>,
    /// False if the user has released private files, which must not reach members that have no use for them.
    copies_outputs: bool,
    pub(super) effort: Mutex<Effort>,
    /// Reasons why the results of others did not apply, by shared key, until the command has run.
    pub(super) refusals: Mutex<BTreeMap<ThunkName, Unshared>>,
}

impl Team {
    /// Returns the team of a rule, unless nothing is shared.
    pub(crate) fn of(store: &Store, rule: &Arc<Rule>, exchange: Box<dyn Exchange>) -> Option<Self> {
        let team = rule.team.as_ref().filter(|team| !team.is_local)?;
        Some(Self::new(store, (rule, team), &[], exchange))
    }

    /// `shared` is what the user has released.
    pub(super) fn new(
        store: &Store,
        (rule, team): (&Arc<Rule>, &TeamRule),
        shared: &[PathBuf],
        exchange: Box<dyn Exchange>,
    ) -> Self {
        Self {
            store: store.clone(),
            project: team.project.clone(),
            root: team.root.clone(),
            rule: Arc::clone(rule),
            sharing: Sharing::new(store, &team.root, shared, Arc::clone(rule)).for_results(),
            exchange,
            copies_outputs: shared.is_empty(),
            effort: Mutex::default(),
            refusals: Mutex::default(),
        }
    }

    /// Returns the results of other members, unless the user has forgotten them or look-ups have not paid.
    pub(super) fn find(&self, name: Cleared<ThunkName>) -> Vec<Published> {
        if !self.effort.lock().may_look_up() {
            return Vec::new();
        }
        let begun = Instant::now();
        let found = self.exchange.find(name);
        self.effort.lock().count(!found.is_empty(), begun.elapsed());
        match found.is_empty() || self.store.is_forgotten(*name).unwrap_or(true) {
            true => Vec::new(),
            false => found,
        }
    }

    /// Returns the [state](mesh_store::Trust::state) of the trust in its members.
    pub(crate) fn trust(&self) -> Digest {
        self.store.trust().state(&self.rule.audience)
    }

    /// Withdraws what has these marks from all members.
    pub fn withdraw(&self, marks: &[RunMark]) -> Result<(), BuildError> {
        Ok(self.exchange.withdraw(&self.store, marks)?)
    }

    /// Returns the time at which the results under a name were last withdrawn, in seconds since 1970.
    pub(crate) fn withdrawn_at(&self, name: ThunkName) -> Result<Option<u64>, BuildError> {
        Ok(self.store.copies().withdrawn_at(RunMark::named(name.digest()))?)
    }

    /// Returns the results that the memo has under a name, unless they were withdrawn.
    pub(super) fn recorded(&self, name: ThunkName) -> Result<Vec<Digest>, BuildError> {
        let withdrawn_s = self.withdrawn_at(name)?;
        let known =
            self.store.find_recorded(name)?.filter(|it| Some(it.finished_at_s) > withdrawn_s);
        let all =
            known.iter().flat_map(|it| &it.outputs).filter(|(tag, _)| tag.as_str() != OUTPUTS);
        Ok(all.map(|(_, it)| it.object().digest()).collect())
    }

    /// Makes a result the latest that this member shares under a name. Its tag begins with `kind`. The members that keep
    /// it also keep the outputs of its run, unless these are cheaper to make again.
    pub(super) fn publish(
        &self,
        name: Cleared<ThunkName>,
        kind: &str,
        result: &[u8],
        run: Option<(BTreeSet<Digest>, Usage)>,
    ) -> Result<(), BuildError> {
        let is_copied = |(outputs, usage): &(BTreeSet<Digest>, Usage)| {
            let bytes = outputs.iter().fold(0, |sum, it| it.length.saturating_add(sum));
            self.copies_outputs && is_worth_copying(*usage, bytes)
        };
        let tree = run.filter(is_copied).and_then(|(outputs, _)| {
            let file =
                |it: Digest| (it.hex(), TreeEntry::File { name: ValueName(it), executable: false });
            self.store
                .trees()
                .put_tree_value(&Tree::new(outputs.into_iter().map(file).collect()).ok()?)
                .ok()
        });
        self.record(*name, kind, result, (tree, Reduction::LOCAL))?;
        self.exchange.announce(&self.store, name);
        Ok(())
    }

    /// Makes a result the latest in the memo under a name, with the tree of its outputs.
    pub(super) fn record(
        &self,
        name: ThunkName,
        kind: &str,
        result: &[u8],
        (tree, executor): (Option<ValueName>, &str),
    ) -> Result<(), BuildError> {
        let (latest, empty) = (self.store.put_bytes(result)?, self.store.put_bytes(&[])?);
        let earlier = self.recorded(name)?.into_iter();
        let earlier = earlier.filter(|it| *it != latest && self.store.contains(*it));
        let all = std::iter::once(latest).chain(earlier).zip(0..limits::RESULTS_KEPT);
        let outputs = all.filter_map(|(object, rank)| {
            let output = OutputObject::File { name: ValueName(object), executable: false };
            Some((format!("{kind}{rank}").parse().ok()?, output))
        });
        let outputs = outputs.chain(OUTPUTS.parse().ok().zip(tree.map(OutputObject::Tree)));
        self.store.steps().own_results_of(name, &self.root);
        // It is later than a known withdrawal, whatever the clocks say.
        let earliest_s = self.withdrawn_at(name)?.map_or(0, |at_s| at_s + 1);
        self.store.record(&Reduction {
            thunk: name,
            outputs: outputs.collect(),
            stdout: ValueName(empty),
            stderr: ValueName(empty),
            usage: Usage::default(),
            executor: executor.to_owned(),
            finished_at_s: UNIX_EPOCH.elapsed().unwrap_or_default().as_secs().max(earliest_s),
        })?;
        Ok(())
    }
}
