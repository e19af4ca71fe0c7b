//! Standing of volunteers: decides which of their results need a second run, and who has lied.
//!
//! Goals: no result counts on the word of volunteers that have earned no trust, however many agree; identities of one
//! ticket never confirm each other; only runs on trusted members convict. Non-goal: a proven volunteer can lie until
//! its next check.
//!
//! ```text
//!  a volunteer:  New -- confirmed PROVEN times --> Proven       checked at random, less and less often
//!                 ^  \                              /
//!                 |   `-- a trusted run differs ---'--> Disputed -- the program varies --> as before
//!                 |                                      |   |
//!                 '---------- the trial proves nothing --'   '-- false result --> Suspect --> Liar
//! ```
//!
//! A suspect becomes a liar when any volunteer has reproduced a result of that kind of thunks. Until then, the program
//! may depend on the machine, and the suspect only gets no more thunks of that kind.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::AuditResult;
use crate::codec::{self, Format};
use crate::limits;
use crate::peer::PeerId;
use crate::random::Random;
use crate::sched::estimate::Kind;
use crate::thunk::{Reduction, Thunk};
use crate::time::Time;
use crate::wire::admission::Cohort;

/// Hash of everything in a result that two correct runs have in common.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Answer(pub(super) [u8; 32]);

impl Answer {
    /// Returns the hash of the outputs and of both streams.
    pub fn of(reduction: &Reduction) -> Self {
        Self(hash(&(&reduction.outputs, reduction.stdout, reduction.stderr)))
    }
}

fn hash(value: &impl Serialize) -> [u8; 32] {
    const FORMAT: Format = Format { magic: *b"\x89MHASHD\x01", bytes_max: u64::MAX };
    // Maps, texts and names always have an encoding.
    blake3::hash(&codec::encode(FORMAT, value).unwrap_or_default()).into()
}

/// The program of a thunk, without its inputs.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Work {
    kind: Kind,
    command: u64,
}

impl Work {
    /// Returns the program of a thunk.
    pub fn of(thunk: &Thunk) -> Self {
        let function = &thunk.spec().function;
        let bytes = hash(&(function.executable.as_str(), &function.arguments));
        Self {
            kind: Kind::of(thunk),
            command: u64::from_le_bytes(std::array::from_fn(|at| bytes[at])),
        }
    }
}

/// A volunteer's result that has not been accepted.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Ballot {
    /// The volunteer.
    pub peer: PeerId,
    /// Its ticket.
    pub cohort: Cohort,
    /// Its result.
    pub answer: Answer,
    /// Time of its lease.
    pub leased: Time,
}

/// Run that a thunk needs next.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Need {
    /// A run on any member.
    #[default]
    Any,
    /// A run on a proven volunteer of another ticket, or on a trusted member.
    Replica,
    /// A run on a trusted member.
    Trusted,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Standing {
    cohort: Cohort,
    /// Number of confirmed results since the last doubt.
    agreed: u32,
    is_disputed: bool,
    /// Kinds in which a trial has found a false result.
    suspected: BTreeSet<Kind>,
    is_liar: bool,
}

#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
struct KindRecord {
    /// Number of results that a volunteer and a trusted member agreed on.
    confirmed: u32,
    /// Number of commands whose results vary.
    varying: u32,
}

impl KindRecord {
    fn varies(self) -> bool {
        self.varying.saturating_mul(limits::CONFIRMED_PER_VARYING) > self.confirmed
    }
}

/// The facts about volunteers that survive a restart.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Standings {
    peers: BTreeMap<PeerId, Standing>,
    kinds: BTreeMap<Kind, KindRecord>,
    varying: BTreeSet<u64>,
}

/// State machine for the standing of volunteers. One per requester.
#[derive(Debug)]
pub struct Volunteers {
    saved: Standings,
    /// Number of changes of `saved`.
    version: u64,
    spot_permille: u32,
    random: Random,
    /// Number of each volunteer's ballots that wait for another run.
    waiting: BTreeMap<PeerId, u32>,
}

impl Default for Volunteers {
    fn default() -> Self {
        Self::new(Standings::default(), 0, 0)
    }
}

impl Volunteers {
    /// Continues with saved facts. Trusted members compute at least this share of results again, in thousandths. The
    /// seed must be secret, so that volunteers cannot predict their checks.
    pub fn new(mut saved: Standings, spot_permille: u32, seed: u64) -> Self {
        for standing in saved.peers.values_mut().filter(|it| it.is_disputed) {
            (standing.agreed, standing.is_disputed) = (0, false);
        }
        let spot_permille = spot_permille.max(limits::SPOT_CHECKS_PERMILLE);
        Self {
            saved,
            version: 0,
            spot_permille,
            random: Random::new(seed),
            waiting: BTreeMap::new(),
        }
    }

    /// Returns the facts to save, and a number that grows when they change.
    pub fn standings(&self) -> (&Standings, u64) {
        (&self.saved, self.version)
    }

    /// Returns the volunteers that have a standing.
    pub fn known(&self) -> impl Iterator<Item = PeerId> {
        self.saved.peers.keys().copied()
    }

    /// Returns the volunteers that this node has convicted, and that are not yet excluded.
    pub fn liars(&self) -> impl Iterator<Item = PeerId> {
        self.saved.peers.iter().filter(|(_, it)| it.is_liar).map(|(peer, _)| *peer)
    }

    /// Returns the standing of a volunteer against which nothing is pending.
    fn good(&self, peer: PeerId) -> Option<&Standing> {
        self.saved.peers.get(&peer).filter(|it| !it.is_disputed && !it.is_liar)
    }

    /// Returns true if most results of a volunteer are accepted without another run.
    pub fn is_proven(&self, peer: PeerId) -> bool {
        self.good(peer).is_some_and(|it| it.agreed >= limits::AUDITS_PROVEN)
    }

    /// Returns the number of cores that a volunteer's leases may have. A new one gets only as many thunks as it needs
    /// to be proven, because each of them runs twice.
    pub(crate) fn allowance(&self, peer: PeerId) -> u32 {
        let missing = match self.saved.peers.get(&peer) {
            Some(it) if it.is_disputed || it.is_liar => return 0,
            Some(it) if it.agreed >= limits::AUDITS_PROVEN => return u32::MAX,
            standing => limits::AUDITS_PROVEN - standing.map_or(0, |it| it.agreed),
        };
        missing.saturating_sub(self.waiting.get(&peer).copied().unwrap_or(0))
    }

    /// Returns true if a program is known not to be deterministic.
    pub(crate) fn varies(&self, work: Work) -> bool {
        self.saved.varying.contains(&work.command)
            || self.saved.kinds.get(&work.kind).is_some_and(|kind| kind.varies())
    }

    /// Returns true if a volunteer may run a thunk that has these ballots.
    pub(crate) fn may_run(
        &self,
        (peer, cohort): (PeerId, Cohort),
        work: Work,
        ballots: &[Ballot],
    ) -> bool {
        let is_suspect =
            self.saved.peers.get(&peer).is_some_and(|it| it.suspected.contains(&work.kind));
        let is_independent =
            |it: &Ballot| it.cohort != cohort && it.peer != peer && self.is_proven(peer);
        !is_suspect && ballots.iter().all(is_independent)
    }

    /// Records the last of a thunk's ballots, which waits from now on.
    pub(crate) fn cast(&mut self, ballot: &Ballot) {
        *self.waiting.entry(ballot.peer).or_default() += 1;
        let peers = &mut self.saved.peers;
        if peers.len() >= limits::SCORES_KEPT && !peers.contains_key(&ballot.peer) {
            // An evicted volunteer is new again. Strangers must not displace those that have earned trust.
            let least =
                peers.iter().min_by_key(|(_, it)| (it.is_liar || it.is_disputed, it.agreed));
            least.map(|(peer, _)| *peer).into_iter().for_each(|peer| drop(peers.remove(&peer)));
        }
        peers.entry(ballot.peer).or_insert_with(|| Standing {
            cohort: ballot.cohort,
            agreed: 0,
            is_disputed: false,
            suspected: BTreeSet::new(),
            is_liar: false,
        });
    }

    /// Records that ballots no longer wait.
    pub(crate) fn release(&mut self, ballots: &[Ballot]) {
        for Ballot { peer, .. } in ballots {
            let count = self.waiting.remove(peer).unwrap_or(0);
            debug_assert!(count > 0, "a ballot is released twice");
            self.waiting.extend((count > 1).then(|| (*peer, count - 1)));
        }
    }

    /// Returns the number of ballots that wait.
    pub(crate) fn waiting(&self) -> usize {
        self.waiting.values().map(|count| *count as usize).sum()
    }

    /// Returns the run that a thunk needs after these ballots; `None` if the last one is accepted.
    pub(crate) fn weigh(&mut self, work: Work, ballots: &[Ballot]) -> Option<Need> {
        let kind = self.saved.kinds.get(&work.kind).copied().unwrap_or_default();
        let Some((last, earlier)) = ballots.split_last() else { return Some(Need::Any) };
        let is_clear = kind.confirmed >= limits::KIND_PROVEN
            && self.may_run((last.peer, last.cohort), work, earlier)
            && ballots.iter().all(|it| self.good(it.peer).is_some() && it.answer == last.answer);
        if !is_clear || self.random.permille(self.spot_permille.into()) {
            return Some(Need::Trusted);
        }
        if let Some(first) = earlier.first() {
            self.credit(first.peer);
            return None;
        }
        let agreed = self.good(last.peer).map_or(0, |it| it.agreed);
        let is_replicated = agreed < limits::AUDITS_PROVEN
            || self.random.permille((1000 / agreed).max(limits::REPLICAS_PERMILLE).into());
        is_replicated.then_some(Need::Replica)
    }

    fn credit(&mut self, peer: PeerId) {
        self.change(peer, |it| it.agreed = it.agreed.saturating_add(1));
    }

    fn change(&mut self, peer: PeerId, change: impl FnOnce(&mut Standing)) {
        self.saved.peers.entry(peer).and_modify(change);
        self.version += 1;
    }

    fn kind_mut(&mut self, kind: Kind) -> &mut KindRecord {
        let kinds = &mut self.saved.kinds;
        if kinds.len() >= limits::KINDS_KEPT && !kinds.contains_key(&kind) {
            kinds.pop_first();
        }
        self.version += 1;
        kinds.entry(kind).or_default()
    }

    /// Compares a ballot with the result of a trusted member. Returns true if a trial must follow.
    pub(crate) fn compare(&mut self, work: Work, ballot: &Ballot, trusted: Answer) -> bool {
        if ballot.answer == trusted {
            self.credit(ballot.peer);
            let kind = self.kind_mut(work.kind);
            kind.confirmed = kind.confirmed.saturating_add(1);
            return false;
        }
        // One trial for each volunteer is enough, and bounds the work that a liar causes.
        let is_new = self.good(ballot.peer).is_some();
        self.change(ballot.peer, |it| it.is_disputed |= is_new);
        is_new
    }

    /// Makes a volunteer earn its trust again.
    pub(crate) fn demote(&mut self, peer: PeerId) {
        self.change(peer, |it| it.agreed = 0);
    }

    /// Records the end of a trial; `None` if it has proved nothing.
    pub(crate) fn decide(&mut self, peer: PeerId, work: Work, result: Option<AuditResult>) {
        self.change(peer, |it| it.is_disputed = false);
        match result {
            Some(AuditResult::Agrees) => {}
            None => self.demote(peer),
            Some(AuditResult::FalseResult) => self.change(peer, |it| {
                it.agreed = 0;
                it.suspected.insert(work.kind);
            }),
            Some(AuditResult::Varies) => {
                if self.saved.varying.len() >= limits::VARYING_KEPT {
                    self.saved.varying.pop_first();
                }
                let is_new = self.saved.varying.insert(work.command);
                let kind = self.kind_mut(work.kind);
                kind.varying = kind.varying.saturating_add(is_new.into());
            }
        }
    }

    /// Convicts the suspects of a kind that is known to be reproducible, and returns them.
    pub(crate) fn convict(&mut self, Work { kind, .. }: Work) -> Vec<PeerId> {
        if !self.saved.kinds.get(&kind).is_some_and(|it| it.confirmed > 0 && !it.varies()) {
            return Vec::new();
        }
        let suspects =
            self.saved.peers.iter().filter(|(_, it)| !it.is_liar && it.suspected.contains(&kind));
        let liars: Vec<PeerId> = suspects.map(|(peer, _)| *peer).collect();
        liars.iter().for_each(|peer| self.change(*peer, |it| it.is_liar = true));
        liars
    }

    /// Forgets a volunteer that the mesh has excluded. The others of its ticket may be the same person, and earn
    /// their trust again.
    pub(crate) fn exclude(&mut self, peer: PeerId) {
        let Some(Standing { cohort, .. }) = self.saved.peers.remove(&peer) else { return };
        self.saved.peers.values_mut().filter(|it| it.cohort == cohort).for_each(|it| it.agreed = 0);
        self.version += 1;
    }
}
