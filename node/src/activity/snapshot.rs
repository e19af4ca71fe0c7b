//! Snapshots of the pool, as `mesh top --json` prints them.

use std::collections::{BTreeMap, BTreeSet};

use mesh_protocol::peer::PeerId;
use mesh_protocol::pool::{Marks, Occupancy, occupancies};
use mesh_protocol::sched::lease::{Stage, StepState};
use mesh_protocol::wire::activity::{Contribution, Report};
use mesh_protocol::wire::admission::Roles;
use serde::{Deserialize, Serialize};

use super::Describe;
use super::own_report::contribution;
use crate::net::swarm::MemberInfo;
use crate::node::{Node, cores};
use crate::watchers::followed::Followed;

/// Maximum number of members in a snapshot.
const MEMBERS_MAX: usize = 1000;

/// The pool at one moment, as one node sees it.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Pool {
    /// False while first reports of members are outstanding.
    pub complete: bool,
    /// This machine, then the available members by name, then the others.
    pub members: Vec<MemberRow>,
    /// Number of further members.
    pub omitted_members: usize,
    /// Members whose steps run or wait.
    pub requesters: Vec<RequesterRow>,
    /// Some of the steps that this machine wants or runs.
    pub steps: Vec<StepRow>,
    /// Time that this machine would have needed for the work of others.
    pub saved_ms: u64,
    /// Results of volunteers that were withdrawn, with the builds that have used them.
    pub warnings: Vec<String>,
}

/// One member.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct MemberRow {
    /// First 16 digits of its id.
    pub peer: String,
    /// Its display name.
    pub name: String,
    /// Its role; empty if this node does not know the member.
    pub role: String,
    /// `working`, `idle`, `resting`, `away`, or `unknown` if it is available and nothing reports on it.
    pub state: String,
    /// Reason why others may use none of its cores.
    pub reason: Option<String>,
    /// Number of cores that are busy or offered.
    pub slots: u32,
    /// Marks of requesters, each with the number of cores that it keeps busy.
    pub busy: Vec<(usize, u32)>,
    /// Number of its own steps that wait for a slot.
    pub waiting: u64,
    /// Rate at which it receives objects, in bytes per second.
    pub received_per_s: u64,
    /// Rate at which it sends objects, in bytes per second.
    pub sent_per_s: u64,
    /// Its contribution, if it has any.
    pub credit: Option<CreditRow>,
}

/// Core time that a member has exchanged.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct CreditRow {
    /// Its work for others.
    pub given_ms: u64,
    /// Recent average of that work in a day.
    pub given_daily_ms: u64,
    /// Work of others for it.
    pub used_ms: u64,
    /// True if it has sent no report, so that only its work with this machine counts.
    pub partial: bool,
}

/// A member that has work.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct RequesterRow {
    /// Number by which other rows refer to it; 0 is this machine.
    pub mark: usize,
    /// Its display name.
    pub name: String,
    /// Number of cores that it keeps busy in the pool.
    pub cores: u64,
    /// Number of its steps that wait for a slot.
    pub waiting: u64,
}

/// An unfinished step.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct StepRow {
    /// Its command, in short.
    pub text: String,
    /// Mark of its requester.
    pub mark: usize,
    /// `waits`, `leased`, `runs` or `returns`.
    pub stage: String,
    /// Name of the member that has its lease.
    pub member: Option<String>,
    /// Reason why it does not run.
    pub reason: Option<String>,
    /// Time in this stage.
    pub age_s: u64,
}

/// Facts from which the rows are made.
struct Facts<'a> {
    node: &'a Node,
    members: BTreeMap<PeerId, &'a MemberInfo>,
    reports: BTreeMap<PeerId, Report>,
    occupancies: BTreeMap<PeerId, Occupancy>,
    /// Work of each member with this machine.
    accounts: BTreeMap<PeerId, Contribution>,
    marks: BTreeMap<PeerId, usize>,
}

impl Pool {
    /// Takes a snapshot, and updates the members that the node follows.
    pub(super) async fn of(
        node: &Node,
        report: Report,
        (followed, marks): (&mut Followed, &mut Marks),
        describe: Describe,
    ) -> Self {
        let own = node.swarm().own();
        let (members, steps) = (node.swarm().peers().await, node.leasing().steps().await);
        let is_volunteer = node.swarm().roles(own) == Some(Roles::VOLUNTEER);
        followed.follow(if is_volunteer { &[] } else { &members }).await;
        let (complete, mut reports) = (followed.have_answered(), followed.reports());
        reports.insert(own, report);
        let occupancies = occupancies(&reports);
        let mut cores_by_requester: BTreeMap<PeerId, u64> = BTreeMap::new();
        for (requester, cores) in occupancies.values().flat_map(|it| &it.busy) {
            *cores_by_requester.entry(*requester).or_default() += u64::from(*cores);
        }
        let waiting = reports.iter().filter(|(_, it)| it.waiting > 0).map(|(peer, _)| *peer);
        for requester in waiting.chain(steps.iter().map(|(peer, _)| peer.unwrap_or(own))) {
            cores_by_requester.entry(requester).or_default();
        }
        let ledger = node.leasing().credit().ledger();
        let accounts = ledger.accounts().iter();
        let facts = Facts {
            node,
            members: members.iter().map(|it| (it.peer, it)).collect(),
            reports,
            occupancies,
            accounts: accounts
                .map(|(peer, it)| (*peer, contribution(&it.used, &it.given)))
                .collect(),
            marks: marks.assign(&Vec::from_iter(cores_by_requester.keys().copied())),
        };
        let mut requesters =
            Vec::from_iter(cores_by_requester.into_iter().map(|it| facts.requester(it)));
        requesters.sort_by_key(|it| it.mark);
        let (members, omitted_members) = facts.members();
        let steps =
            steps.iter().map(|(peer, step)| facts.step(peer.unwrap_or(own), step, describe));
        let commands = node.leasing().commands.current().into_iter().flat_map(|it| it.named);
        let steps = steps.chain(commands.map(|(text, age)| StepRow {
            text,
            mark: facts.mark(own),
            stage: "runs".to_owned(),
            member: Some(facts.name(own)),
            reason: None,
            age_s: age.s(),
        }));
        let saved_ms = ledger.total().saved(cores()).ms();
        let withdrawals = node.leasing().notices().await.withdrawals;
        let warnings = withdrawals.iter().map(ToString::to_string).collect();
        Self {
            complete,
            members,
            omitted_members,
            requesters,
            steps: steps.collect(),
            saved_ms,
            warnings,
        }
    }
}

impl Facts<'_> {
    fn name(&self, peer: PeerId) -> String {
        match self.members.get(&peer) {
            Some(member) => member.name.clone(),
            None if peer == self.node.swarm().own() => self.node.swarm().name(),
            None => peer.short(),
        }
    }

    fn mark(&self, requester: PeerId) -> usize {
        self.marks.get(&requester).copied().unwrap_or_default()
    }

    fn requester(&self, (peer, cores): (PeerId, u64)) -> RequesterRow {
        let waiting = self.reports.get(&peer).map_or(0, |it| it.waiting);
        RequesterRow { mark: self.mark(peer), name: self.name(peer), cores, waiting }
    }

    /// Returns the rows of the members, and the number of those that are left out.
    fn members(&self) -> (Vec<MemberRow>, usize) {
        let own = self.node.swarm().own();
        let all = BTreeSet::from_iter(self.members.keys().chain(self.occupancies.keys()).copied());
        let mut all = Vec::from_iter(all);
        all.sort_by_cached_key(|peer| {
            // Shorter names first among equal stems, so that `n2` precedes `n10`.
            let name = self.name(*peer);
            let stem = name.trim_end_matches(|it: char| it.is_ascii_digit()).to_owned();
            (
                *peer != own,
                self.is_away(*peer),
                !self.members.contains_key(peer),
                stem,
                name.len(),
                name,
            )
        });
        let rows = all.iter().take(MEMBERS_MAX).map(|peer| self.member(*peer));
        (rows.collect(), all.len().saturating_sub(MEMBERS_MAX))
    }

    fn is_away(&self, peer: PeerId) -> bool {
        !self.occupancies.contains_key(&peer)
            && self.members.get(&peer).is_none_or(|it| !it.is_available())
    }

    fn member(&self, peer: PeerId) -> MemberRow {
        let (report, occupancy) = (self.reports.get(&peer), self.occupancies.get(&peer));
        let roles =
            self.members.get(&peer).map(|it| it.roles).or_else(|| self.node.swarm().roles(peer));
        let reason = report.and_then(|it| it.rest.clone());
        let state = match occupancy {
            None if self.is_away(peer) => "away",
            None => "unknown",
            Some(_) if reason.is_some() => "resting",
            Some(it) if it.busy.is_empty() => "idle",
            Some(_) => "working",
        };
        let busy = occupancy.into_iter().flat_map(|it| &it.busy);
        let mut busy =
            Vec::from_iter(busy.map(|(requester, cores)| (self.mark(*requester), *cores)));
        busy.sort_unstable();
        let credit = report.map(|it| &it.credit).or_else(|| self.accounts.get(&peer));
        let credit = credit.filter(|it| **it != Contribution::default()).map(|it| CreditRow {
            given_ms: it.given.ms(),
            given_daily_ms: it.given_daily.ms(),
            used_ms: it.used.ms(),
            partial: report.is_none(),
        });
        MemberRow {
            peer: peer.short(),
            name: self.name(peer),
            role: roles.map_or_default(|it| it.to_string()),
            state: state.to_owned(),
            reason,
            slots: occupancy.map_or(0, |it| it.slots),
            busy,
            waiting: report.map_or(0, |it| it.waiting),
            received_per_s: report.map_or(0, |it| it.received_per_s),
            sent_per_s: report.map_or(0, |it| it.sent_per_s),
            credit,
        }
    }

    fn step(&self, requester: PeerId, step: &StepState, describe: Describe) -> StepRow {
        let name = |at: Option<PeerId>| Some(self.name(at.unwrap_or(self.node.swarm().own())));
        let (stage, member, reason) = match step.stage {
            Stage::Waits(reason) => ("waits", None, Some(reason.to_string())),
            Stage::Leased(at) => {
                ("leased", name(at), Some("fetches inputs, or is queued there".to_owned()))
            }
            Stage::Runs(at) => ("runs", name(at), None),
            Stage::Returns(at) => ("returns", name(at), Some("sends its outputs".to_owned())),
        };
        let (text, mark) = (describe(step.name, &step.thunk), self.mark(requester));
        StepRow { text, mark, stage: stage.to_owned(), member, reason, age_s: step.age.s() }
    }
}
