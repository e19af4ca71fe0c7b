//! The members that could not be reached, and the search for absent ones.

use std::collections::BTreeMap;

use mesh_protocol::peer::PeerId;

use crate::membership::{Membership, now_s};

/// Number of absent members that a node without connections dials in each housekeeping interval.
const DIALS_WHEN_ALONE: usize = 8;

/// Records of the members that could not be reached.
#[derive(Default)]
pub(super) struct Absences {
    /// Time of the last failed dial of each member, in seconds since 1970, and its reason.
    failures: BTreeMap<PeerId, (u64, String)>,
    /// Number of dials of absent members so far.
    turn: usize,
    /// The same for stranded members.
    stranded_turn: usize,
}

impl Absences {
    /// Returns the reason of the last failed dial of a member, unless it was before `since_s`.
    pub(super) fn reason(&self, peer: PeerId, since_s: u64) -> Option<&str> {
        self.failures.get(&peer).filter(|(at_s, _)| *at_s >= since_s).map(|(_, why)| why.as_str())
    }

    pub(super) fn clear(&mut self, peer: PeerId) {
        self.failures.remove(&peer);
    }

    pub(super) fn record(&mut self, peer: PeerId, why: String) {
        self.failures.insert(peer, (now_s(), why));
    }

    /// Returns the absent members to dial, in turn: one in each round, or several at once while this node is alone.
    pub(super) fn due(
        &mut self,
        membership: &Membership,
        is_alone: bool,
        is_round: bool,
    ) -> Vec<PeerId> {
        let count = if is_alone { DIALS_WHEN_ALONE } else { usize::from(is_round) };
        self.failures.retain(|peer, _| membership.member(*peer).is_some());
        let absent = membership.absent().map(|(peer, _)| peer);
        // Stranded members are probably running.
        let stranded = in_turn(membership.stranded(), count.max(1), &mut self.stranded_turn);
        [in_turn(absent, count, &mut self.turn), stranded].concat()
    }
}

/// Returns the next members of a round, and advances its position.
fn in_turn(
    all: impl ExactSizeIterator<Item = PeerId> + Clone,
    count: usize,
    turn: &mut usize,
) -> Vec<PeerId> {
    let (first, count) = (*turn % all.len().max(1), count.min(all.len()));
    *turn = first + count;
    all.cycle().skip(first).take(count).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_member_has_its_turn_and_none_has_two_at_once() {
        let mut turn = 0;
        let mut next = |count| {
            let some = in_turn((0..3).map(|it| PeerId([it; 32])), count, &mut turn);
            Vec::from_iter(some.iter().map(|it| it.0[0]))
        };
        assert_eq!(
            [next(2), next(0), next(2), next(8)],
            [vec![0, 1], vec![], vec![2, 0], vec![1, 2, 0]]
        );
    }
}
