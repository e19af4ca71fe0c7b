//! The builds that have used unconfirmed results, so that they can be named when a volunteer is discredited.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::path::PathBuf;

use mesh_protocol::limits;
use mesh_protocol::peer::PeerId;
use serde::{Deserialize, Serialize};

use crate::net::membership::now_s;
use crate::net::swarm::rough;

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
}

/// Formats a warning.
impl fmt::Display for Withdrawal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the unconfirmed results of the volunteer {} were withdrawn", self.volunteer)?;
        for BuildStart { at_s, project } in &self.builds {
            let age = rough(now_s().saturating_sub(*at_s));
            write!(f, "; builds in {} have used them, first {age} ago", project.display())?;
        }
        f.write_str("; remove their outputs and build again")
    }
}

/// The volunteers whose unconfirmed results count.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Ledger {
    /// Their names, and the builds that have received the results.
    users: BTreeMap<PeerId, (String, BTreeSet<BuildStart>)>,
    withdrawals: Vec<Withdrawal>,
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
        let (_, builds) = self.users.entry(volunteer).or_insert_with(|| (name(), BTreeSet::new()));
        let is_new = builds.len() < limits::BUILDS_NAMED
            && builds.iter().all(|it| it.project != build.project);
        is_new && builds.insert(build.clone())
    }

    /// Withdraws the results of a volunteer. Returns `None` if no build has received any.
    pub(super) fn withdraw(&mut self, volunteer: PeerId, now_s: u64) -> Option<&Withdrawal> {
        let (volunteer, builds) = self.users.remove(&volunteer)?;
        self.is_memo_stale = true;
        self.withdrawals = self.withdrawals(now_s);
        self.withdrawals
            .drain(..(self.withdrawals.len() + 1).saturating_sub(limits::WITHDRAWALS_KEPT));
        self.withdrawals.push(Withdrawal { volunteer, at_s: now_s, builds });
        self.withdrawals.last()
    }

    /// Returns the recent withdrawals.
    pub(super) fn withdrawals(&self, now_s: u64) -> Vec<Withdrawal> {
        let is_recent =
            |it: &&Withdrawal| now_s.saturating_sub(it.at_s) < limits::WITHDRAWAL_WARNING.s();
        self.withdrawals.iter().filter(is_recent).cloned().collect()
    }
}
