//! Audits: selects results of other peers to compute again on this machine, and judges the peers.
//!
//! Goals: a peer that returns false results is detected soon and excluded permanently; a peer that
//! returned true ones is audited less and less often (BOINC's adaptive replication); a program with
//! varying results discredits nobody. Non-goals: false results that were accepted before their
//! author was detected, and peers that return false results only when they are not audited. The
//! share of audits is the probability that each of those is detected.
//!
//! [`Audits`] is for trusted members, whose results count unless the owner asks for checks. [`Volunteers`] is for
//! strangers, whose results do not.
//!
//! ```text
//!  a peer:     New -- agrees, PROVEN times in a row --> Proven    audited at random, by the share
//!               |  each result is audited                |
//!               '------------ false result --------------'-----> Liar    permanently
//!
//!  a result:   run here --same--> Agrees
//!                 `--other--> run here again --as the first--> FalseResult
//!                                            `--other-------> Varies
//! ```

mod trial;
mod volunteers;
mod watched;
mod work;

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

pub use self::trial::{Trial, TrialStep};
pub use self::volunteers::{Ballot, Need, Reputations, Volunteers};
pub use self::watched::{Finding, Summary};
pub use self::work::{Answer, Work};
use crate::graph::Outputs;
use crate::limits;
use crate::peer::PeerId;
use crate::random::Random;

/// Result of an audit.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum AuditResult {
    /// This machine computes the same outputs.
    Agrees,
    /// This machine computes other outputs, the same ones each time.
    FalseResult,
    /// Each run computes other outputs.
    Varies,
}

/// Consequences of an audit.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Judgement {
    /// True if the result was false, so that its worker must get no more work.
    pub is_liar: bool,
    /// True if the [records](Audits::records) may have changed in a way that matters after a restart.
    pub must_save: bool,
}

impl Judgement {
    /// Returns the answer for the lease machine: whether the audited receipt counts.
    pub fn receipt(self) -> Result<(), String> {
        if self.is_liar {
            Err("running the thunk here gave other outputs".to_owned())
        } else {
            Ok(())
        }
    }
}

/// The one or two runs on this machine that audit the outputs of a thunk.
#[derive(Debug)]
pub struct AuditRuns {
    reported: Outputs,
    first: Option<Option<Outputs>>,
}

impl AuditRuns {
    /// Begins the audit of the outputs that a peer has reported.
    pub fn new(reported: Outputs) -> Self {
        Self { reported, first: None }
    }

    /// Records the outputs of a run; `None` is one that failed. Returns `None` if another run is needed.
    pub fn record(&mut self, outputs: Option<Outputs>) -> Option<AuditResult> {
        match &self.first {
            Some(first) => compare(&self.reported, first.as_ref(), Some(outputs.as_ref())),
            None => compare(&self.reported, self.first.insert(outputs).as_ref(), None),
        }
    }
}

/// Audit record of one peer.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
enum AuditRecord {
    /// Number of consecutive audits that agreed.
    Agreed(u32),
    Liar,
}

/// The facts about trusted members that survive a restart.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct AuditRecords(BTreeMap<PeerId, AuditRecord>);

/// State machine for audits. One per node.
#[derive(Debug)]
pub struct Audits {
    share_permille: u32,
    random: Random,
    peers: BTreeMap<PeerId, AuditRecord>,
}

impl Audits {
    /// Audits this share of the results of proven peers, in thousandths; 0 disables all audits. The
    /// seed must be secret, so that peers cannot predict their audits.
    pub fn new(share_permille: u32, seed: u64) -> Self {
        Self { share_permille, random: Random::new(seed), peers: BTreeMap::new() }
    }

    /// Continues with saved facts.
    pub fn with_records(self, AuditRecords(peers): AuditRecords) -> Self {
        Self { peers, ..self }
    }

    /// Returns the facts to save.
    pub fn records(&self) -> AuditRecords {
        AuditRecords(self.peers.clone())
    }

    /// Returns the peers that have returned a false result, if anything is audited.
    pub fn liars(&self) -> Vec<PeerId> {
        let liars = self.peers.iter().filter(|(_, it)| self.is_on() && **it == AuditRecord::Liar);
        liars.map(|(peer, _)| *peer).collect()
    }

    /// Returns true if anything is audited.
    pub fn is_on(&self) -> bool {
        self.share_permille > 0
    }

    /// Returns true if the next result of this peer must be audited.
    pub fn wants(&mut self, peer: PeerId) -> bool {
        self.is_on()
            && match self.peers.get(&peer) {
                Some(AuditRecord::Agreed(times)) if *times >= limits::AUDITS_PROVEN => {
                    self.random.permille(self.share_permille.into())
                }
                _ => true,
            }
    }

    /// Returns true if a receipt must be audited. The lease machine verifies those of volunteers itself.
    pub fn selects(&mut self, peer: PeerId, is_volunteer: bool) -> bool {
        !is_volunteer && self.wants(peer)
    }

    /// Records the finding of an audit of this peer, and returns its consequences.
    pub fn judge(&mut self, peer: PeerId, finding: Finding) -> Judgement {
        let was_proven =
            matches!(self.peers.get(&peer), Some(AuditRecord::Agreed(limits::AUDITS_PROVEN..)));
        match finding {
            Finding::Audited(result) => self.record(peer, result),
            Finding::Doubt | Finding::Open => self.doubt(peer),
        }
        Judgement {
            is_liar: finding == Finding::Audited(AuditResult::FalseResult),
            must_save: !was_proven || finding != Finding::Audited(AuditResult::Agrees),
        }
    }

    /// Records the result of an audit of this peer.
    pub fn record(&mut self, peer: PeerId, result: AuditResult) {
        if self.peers.len() >= limits::SCORES_KEPT && !self.peers.contains_key(&peer) {
            // An evicted peer is new again, and audited. Liars are never evicted.
            let honest = self.peers.iter().find(|(_, record)| **record != AuditRecord::Liar);
            let Some(forgotten) = honest.map(|(peer, _)| *peer) else { return };
            self.peers.remove(&forgotten);
        }
        let record = self.peers.entry(peer).or_insert(AuditRecord::Agreed(0));
        match (*record, result) {
            (AuditRecord::Agreed(times), AuditResult::Agrees) => {
                *record = AuditRecord::Agreed(times.saturating_add(1));
            }
            (_, AuditResult::FalseResult) => *record = AuditRecord::Liar,
            (AuditRecord::Liar, _) | (_, AuditResult::Varies) => {}
        }
    }

    /// Audits every result of a peer again, as if it were new.
    pub fn doubt(&mut self, peer: PeerId) {
        if let Some(AuditRecord::Agreed(times)) = self.peers.get_mut(&peer) {
            *times = 0;
        }
    }

    /// Returns the peers whose results are mostly accepted without an audit.
    pub fn proven(&self) -> BTreeSet<PeerId> {
        let proven = self.peers.iter().filter(
            |(_, s)| matches!(s, AuditRecord::Agreed(times) if *times >= limits::AUDITS_PROVEN),
        );
        proven.map(|(peer, _)| *peer).collect()
    }
}

/// Compares a peer's outputs with those of one or two runs on this machine; `None` is a run that
/// failed. Returns `None` if another run is needed.
pub fn compare(
    reported: &Outputs,
    first: Option<&Outputs>,
    second: Option<Option<&Outputs>>,
) -> Option<AuditResult> {
    match second {
        _ if first == Some(reported) || second == Some(Some(reported)) => Some(AuditResult::Agrees),
        None => None,
        Some(second) if second == first => Some(AuditResult::FalseResult),
        Some(_) => Some(AuditResult::Varies),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::name::ValueName;
    use crate::thunk::OutputObject;

    const PEER: PeerId = PeerId([1; 32]);

    fn outputs(bytes: &[u8]) -> Outputs {
        let file = OutputObject::File { name: ValueName::of(bytes), executable: false };
        Arc::new(BTreeMap::from([("out".parse().unwrap(), file)]))
    }

    #[test]
    fn an_audit_needs_one_or_two_runs() {
        let [a, b, c] = [b"a", b"b", b"c"].map(|bytes| outputs(bytes));
        assert_eq!(compare(&a, Some(&a), None), Some(AuditResult::Agrees));
        assert_eq!(compare(&a, Some(&b), None), None);
        assert_eq!(compare(&a, None, None), None, "it failed here");
        assert_eq!(compare(&a, Some(&b), Some(Some(&a))), Some(AuditResult::Agrees));
        assert_eq!(compare(&a, Some(&b), Some(Some(&b))), Some(AuditResult::FalseResult));
        assert_eq!(compare(&a, None, Some(None)), Some(AuditResult::FalseResult));
        assert_eq!(compare(&a, Some(&b), Some(Some(&c))), Some(AuditResult::Varies));
        assert_eq!(compare(&a, None, Some(Some(&c))), Some(AuditResult::Varies));
    }

    #[test]
    fn only_two_equal_runs_that_differ_from_a_receipt_reject_it() {
        for (second, is_liar) in [(b"a", false), (b"b", true), (b"c", false)] {
            let mut audits = Audits::new(1000, 1);
            assert!(audits.selects(PEER, false) && !audits.selects(PEER, true));
            let mut runs = AuditRuns::new(outputs(b"a"));
            assert_eq!(runs.record(Some(outputs(b"b"))), None);
            let result = runs.record(Some(outputs(second))).unwrap();
            let judgement = audits.judge(PEER, Finding::Audited(result));
            assert_eq!(judgement, Judgement { is_liar, must_save: true });
            assert_eq!(judgement.receipt().is_err(), is_liar);
            assert_eq!(audits.liars() == [PEER], is_liar);
        }
    }

    #[test]
    fn proven_peers_are_audited_at_random() {
        let mut audits = Audits::new(100, 7);
        for _ in 0..limits::AUDITS_PROVEN {
            assert!(audits.wants(PEER) && audits.proven().is_empty());
            audits.record(PEER, AuditResult::Agrees);
            audits.record(PEER, AuditResult::Varies);
        }
        assert_eq!(audits.proven(), BTreeSet::from([PEER]));
        let checked = (0..10_000).filter(|_| audits.wants(PEER)).count();
        assert!((800..1200).contains(&checked), "{checked} of 10,000");
        audits.doubt(PEER);
        assert!(audits.proven().is_empty() && audits.liars().is_empty());
        audits.record(PEER, AuditResult::FalseResult);
        audits.record(PEER, AuditResult::Agrees);
        assert!(audits.proven().is_empty() && audits.wants(PEER));
    }

    #[test]
    fn a_share_of_zero_audits_nothing_and_of_one_audits_everything() {
        let (mut none, mut all) = (Audits::new(0, 1), Audits::new(1000, 1));
        for _ in 0..100 {
            assert!(!none.wants(PEER) && all.wants(PEER));
            all.record(PEER, AuditResult::Agrees);
        }
    }

    #[test]
    fn liars_are_never_evicted_and_memory_is_bounded() {
        let mut audits = Audits::new(1000, 1);
        audits.record(PEER, AuditResult::FalseResult);
        for number in 0..2 * limits::SCORES_KEPT as u64 {
            let mut bytes = [2; 32];
            bytes[..8].copy_from_slice(&number.to_le_bytes());
            audits.record(PeerId(bytes), AuditResult::Agrees);
        }
        assert!(audits.peers.len() <= limits::SCORES_KEPT);
        assert_eq!(audits.peers.get(&PEER), Some(&AuditRecord::Liar));
    }
}
