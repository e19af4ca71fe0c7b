//! Choice of the keepers of one result.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use super::{Entry, Member};
use crate::disclosure::Readers;
use crate::limits;
use crate::name::ThunkName;
use crate::peer::PeerId;
use crate::records::{Position, Target};
use crate::thunk::Usage;
use crate::time::{Span, Time};
use crate::wire::copies::Room;
use crate::wire::records::RecordKey;

/// Returns false for a large result that is cheaper to make again than to move and keep. Its builder still serves it.
pub fn is_worth_copying(usage: Usage, bytes: u64) -> bool {
    let earned = usage.cpu_time.us().saturating_mul(limits::COPY_BYTES_PER_CPU_S / 1_000_000);
    // Without a run, the cost is unknown.
    usage.wall_time == Span::ZERO || bytes <= limits::COPY_SMALL_BYTES.max(earned)
}

/// Returns the members closest to a name, among which its keepers are, the closest first.
pub fn window(thunk: ThunkName, members: impl IntoIterator<Item = PeerId>) -> Vec<PeerId> {
    let place = place_of(thunk);
    let mut all = Vec::from_iter(members.into_iter().map(|it| (place_of_peer(it) ^ place, it)));
    all.sort_unstable();
    all.into_iter().take(limits::COPY_WINDOW).map(|(_, peer)| peer).collect()
}

/// Returns the first bits of the position of a name, which are enough to order distances.
pub(super) fn place_of(thunk: ThunkName) -> u64 {
    first_bits(Position::of_target(Target::of(&RecordKey::Reduction(thunk))))
}

pub(super) fn place_of_peer(peer: PeerId) -> u64 {
    first_bits(Position::of_peer(peer))
}

fn first_bits(position: Position) -> u64 {
    u64::from_be_bytes(std::array::from_fn(|at| position.0[at]))
}

impl Member {
    /// Returns true if the member is known to have a result, and stays.
    pub(super) fn keeps(&self, entry: &Entry) -> bool {
        self.candidate.terms.room != Room::None && entry.answer_of(self) == Some(true)
    }

    /// Returns true if the member may take a result, now or after its rest.
    fn may_take(&self, entry: &Entry) -> bool {
        self.candidate.terms.room != Room::None && entry.answer_of(self).is_none()
    }

    fn can_take(&self, entry: &Entry) -> bool {
        self.may_take(entry) && self.rest.is_none()
    }
}

/// The next step for one result.
pub(super) struct Choice {
    /// Members that get it now.
    pub(super) targets: Vec<PeerId>,
    /// See [`Entry::reach`].
    pub(super) reach: u64,
    /// True if further members get it later.
    pub(super) is_postponed: bool,
}

/// Returns the readers of a result, and the number of those at the beginning that are its window.
pub(super) fn readers<'m>(
    members: &'m BTreeMap<PeerId, Member>,
    place: u64,
    readers: &Readers,
) -> (Vec<&'m Member>, usize) {
    let is_reader = |it: &&Member| readers.admits(it.candidate.peer, &it.candidate.name);
    let mut all = Vec::from_iter(members.values().filter(is_reader));
    let count = all.len().min(limits::COPY_WINDOW);
    if all.len() > count {
        all.select_nth_unstable_by_key(count, |it| it.place ^ place);
    }
    (all, count)
}

impl Choice {
    /// Chooses the members that a result lacks.
    pub(super) fn for_staying(
        own: PeerId,
        members: &BTreeMap<PeerId, Member>,
        entry: &mut Entry,
        copies: usize,
        now: Time,
    ) -> Self {
        let (all, count) = readers(members, entry.place, &entry.readers);
        let (window, beyond) = all.split_at(count);
        let is_own = |it: &Member| it.candidate.peer == own;
        let has = |it: &Member| it.keeps(entry) || is_own(it) && it.may_take(entry);
        let distance = |it: &Member| it.place ^ entry.place;
        let mut chosen = window.to_vec();
        chosen.retain(|it| has(it) || it.can_take(entry));
        chosen.sort_by_key(|it| {
            let (stays_on, uptime) = it.candidate.terms.steadiness.rank();
            (Reverse((stays_on, has(it), !it.candidate.is_far, uptime)), distance(it))
        });
        chosen.truncate(copies);
        let rests = |it: &Member| !is_own(it) && it.may_take(entry) && it.rest.is_some();
        let mut is_postponed = chosen.len() < copies && window.iter().any(|it| rests(it));
        let mut reach = window.iter().map(|it| distance(it)).max().unwrap_or(0);
        if beyond.is_empty() {
            reach = u64::MAX;
        } else if !is_postponed && chosen.iter().all(|it| is_own(it)) {
            // Look-ups do not ask that member now, but it repairs the window later.
            let others = beyond.iter().filter(|it| it.keeps(entry) || it.can_take(entry));
            chosen
                .extend(others.filter(|it| !is_own(it)).min_by_key(|it| (!has(it), distance(it))));
            reach = u64::MAX;
        }
        for keeper in all.iter().filter(|it| it.candidate.terms.room == Room::All) {
            is_postponed |= rests(keeper);
            if chosen.iter().all(|it| it.stay != keeper.stay) {
                chosen.push(keeper);
            }
        }
        chosen.retain(|it| !is_own(it) && it.can_take(entry));
        let is_elsewhere = all.iter().any(|it| it.keeps(entry));
        if !chosen.iter().any(|it| it.candidate.is_far) {
            entry.far_from = None;
        } else if now < *entry.far_from.get_or_insert(now + limits::COPIES_FAR_DELAY) {
            let first = chosen.first().copied().filter(|_| !is_elsewhere);
            let wanted = chosen.len();
            chosen.retain(|it| !it.candidate.is_far);
            if chosen.is_empty() {
                chosen.extend(first);
            }
            is_postponed |= chosen.len() < wanted;
        }
        Self { targets: chosen.iter().map(|it| it.candidate.peer).collect(), reach, is_postponed }
    }

    /// Chooses one member for a result that no other has. That one spreads it.
    pub(super) fn for_leaving(
        own: PeerId,
        members: &BTreeMap<PeerId, Member>,
        entry: &Entry,
    ) -> Self {
        let (all, count) = readers(members, entry.place, &entry.readers);
        let is_elsewhere = all.iter().any(|it| it.keeps(entry));
        let open = all.iter().enumerate();
        let open = open.filter(|(_, it)| it.candidate.peer != own && it.can_take(entry));
        let best = open.min_by_key(|(at, it)| {
            let steadiness = Reverse(it.candidate.terms.steadiness.rank());
            (*at >= count, it.candidate.is_far, steadiness, it.place ^ entry.place)
        });
        let target = best.filter(|_| !is_elsewhere).map(|(_, it)| it.candidate.peer);
        Self { targets: Vec::from_iter(target), reach: u64::MAX, is_postponed: false }
    }
}
