//! The builds that have used unconfirmed results, so that they can be named when a volunteer is discredited.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::path::PathBuf;
use std::time::SystemTime;

use mesh_node_net::membership::now_s;
use mesh_node_net::swarm::rough;
use mesh_protocol::limits;
use mesh_protocol::peer::PeerId;
use serde::{Deserialize, Serialize};

/// A build of a project that has opted in to volunteers.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct BuildStart {
    /// Time of its start, in seconds since 1970.
    pub at_s: u64,
    /// Directory of its project.
    pub project: PathBuf,
}

/// Notice that the unconfirmed results of a volunteer no longer count.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Withdrawal {
    /// Name of the volunteer.
    pub volunteer: String,
    /// Time of the withdrawal, in seconds since 1970.
    pub at_s: u64,
    /// First build of each project that has received such results. Later ones may have reused them.
    pub builds: BTreeSet<BuildStart>,
    /// Other projects whose builds may have found them in the memo.
    pub others: BTreeSet<PathBuf>,
    /// Time since which the memo no longer has them.
    pub removed: Option<SystemTime>,
}

/// Recent events that the user should know of.
#[derive(Default)]
pub struct Notices {
    /// Recent withdrawals.
    pub withdrawals: Vec<Withdrawal>,
    /// Withdrawals that follow unless a running trial excuses their volunteer.
    pub disputes: Vec<Withdrawal>,
    /// Warnings about volunteers that differ from trusted members without a conviction.
    pub differences: Vec<String>,
}

/// Formats a warning.
impl fmt::Display for Withdrawal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the unconfirmed results of the volunteer {} were withdrawn", self.volunteer)?;
        for BuildStart { at_s, project } in &self.builds {
            let age = rough(now_s().saturating_sub(*at_s));
            write!(f, "; builds in {} have used them, first {age} ago", project.display())?;
        }
        for project in &self.others {
            write!(f, "; builds in {} may have reused them", project.display())?;
        }
        f.write_str("; remove their outputs and build again")
    }
}

/// The users of one volunteer's unconfirmed results: see [`Withdrawal`].
#[derive(Clone, Default, Serialize, Deserialize)]
struct Users {
    volunteer: String,
    builds: BTreeSet<BuildStart>,
    others: BTreeSet<PathBuf>,
}

impl Users {
    fn withdrawal(self, at_s: u64) -> Withdrawal {
        let Self { volunteer, builds, others } = self;
        Withdrawal { volunteer, at_s, builds, others, removed: None }
    }

    fn has_received(&self, build: &BuildStart) -> bool {
        self.builds.iter().any(|it| it.project == build.project)
    }
}

/// Appends to a list of bounded length, and drops the oldest entry if necessary.
fn push_within<T>(list: &mut Vec<T>, entry: T) {
    list.drain(..(list.len() + 1).saturating_sub(limits::WITHDRAWALS_KEPT));
    list.push(entry);
}

/// The volunteers whose unconfirmed results count.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Ledger {
    users: BTreeMap<PeerId, Users>,
    withdrawals: Vec<Withdrawal>,
    /// Warnings, with their times in seconds since 1970.
    differences: Vec<(u64, String)>,
    /// True if the memo may have unconfirmed results of other volunteers, or results that depend on those.
    pub(super) is_memo_stale: bool,
}

impl Ledger {
    pub(super) fn volunteers(&self) -> impl Iterator<Item = PeerId> {
        self.users.keys().copied()
    }

    /// Records that a build has received an unconfirmed result. Returns true if that is new.
    pub(super) fn record(
        &mut self,
        volunteer: PeerId,
        name: impl FnOnce() -> String,
        build: &BuildStart,
    ) -> bool {
        if self.users.len() >= limits::SCORES_KEPT && !self.users.contains_key(&volunteer) {
            // Results that could not be withdrawn later must not stay.
            self.users.clear();
            self.is_memo_stale = true;
        }
        let users = self
            .users
            .entry(volunteer)
            .or_insert_with(|| Users { volunteer: name(), ..Users::default() });
        let is_new = users.builds.len() < limits::BUILDS_NAMED && !users.has_received(build);
        if is_new {
            users.others.remove(&build.project);
            users.builds.insert(build.clone());
        }
        is_new
    }

    /// Records that a build may have found any unconfirmed result in the memo. Returns true if that is new.
    pub(super) fn record_reuse(&mut self, build: &BuildStart) -> bool {
        let mut is_new = false;
        for users in self.users.values_mut() {
            is_new |= users.others.len() < limits::BUILDS_NAMED
                && !users.has_received(build)
                && users.others.insert(build.project.clone());
        }
        is_new
    }

    /// Withdraws the results of a volunteer. Returns `None` if no build has received any.
    pub(super) fn withdraw(&mut self, volunteer: PeerId, at_s: u64) -> Option<&Withdrawal> {
        let users = self.users.remove(&volunteer)?;
        self.is_memo_stale = true;
        push_within(&mut self.withdrawals, users.withdrawal(at_s));
        self.withdrawals.last()
    }

    /// Records that the memo has none of the results that were withdrawn so far.
    pub(super) fn record_removal(&mut self, now: SystemTime) {
        self.withdrawals.iter_mut().for_each(|it| it.removed = it.removed.or(Some(now)));
    }

    pub(super) fn record_difference(&mut self, warning: String, now_s: u64) {
        push_within(&mut self.differences, (now_s, warning));
    }

    pub(super) fn notices(&self, on_trial: &BTreeSet<PeerId>, now_s: u64) -> Notices {
        let is_recent = |at_s| now_s.saturating_sub(at_s) < limits::WITHDRAWAL_WARNING.s();
        let differences = self.differences.iter().filter(|(at_s, _)| is_recent(*at_s));
        let disputed = on_trial.iter().filter_map(|peer| self.users.get(peer)).cloned();
        Notices {
            disputes: disputed.map(|users| users.withdrawal(now_s)).collect(),
            withdrawals: self.withdrawals.iter().filter(|it| is_recent(it.at_s)).cloned().collect(),
            differences: differences.map(|(_, warning)| warning.clone()).collect(),
        }
    }
}
