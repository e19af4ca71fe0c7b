//! Decides when a node introduces itself to a neighbour, and from which ones it pulls.

use std::collections::{BTreeMap, BTreeSet};

use crate::limits;
use crate::peer::PeerId;

/// Number of ticks after which a node compares its roster with a neighbour's. Gossip loses messages, and lost ones must
/// arrive eventually.
const TICKS_PER_TURN: usize = (limits::VIEW_SHUFFLE.s() / limits::HOUSEKEEPING.s()) as usize;

/// Facts of this node's roster on which the exchange depends.
pub trait OwnRoster {
    /// Returns the sum of all fingerprints. The cost may be linear in the number of members.
    fn total(&self) -> u64;

    /// Returns true if the member has a card, and so announces itself.
    fn has_card(&self, peer: PeerId) -> bool;

    /// Returns true if the member is a volunteer, and so receives no gossip.
    fn is_volunteer(&self, peer: PeerId) -> bool;
}

/// Input of an [`Exchange`].
#[derive(Clone, Copy, Debug)]
pub enum Input<'a> {
    /// The first connection to a member has opened.
    Connected(PeerId),
    /// A further one has opened. The others may be left from before the member restarted.
    Reconnected(PeerId),
    /// A member is no neighbour any more.
    Disconnected(PeerId),
    /// A member has sent the total of its roster.
    Total(PeerId, u64),
    /// An [`Effect::Pull`] has ended, with or without success.
    Pulled,
    /// A stream that [`Exchange::accept`] allowed has ended.
    Served(PeerId),
    /// A member did not receive what this node sent.
    Undelivered(PeerId),
    /// These members are new, or have new addresses or cards.
    News(&'a [PeerId]),
    /// There are new revocations or farewells.
    Removals,
    /// There are new convictions.
    Convictions,
    /// The addresses or the certificate of this node have changed.
    OwnCard,
    /// [`limits::HOUSEKEEPING`] has passed.
    Tick,
}

/// Effect of an [`Exchange`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Effect {
    /// Send the member this node's [introduction](super::Directory::introduction).
    Introduce(PeerId),
    /// [Pull](super::Dialogue::pull) from the member, and answer with [`Input::Pulled`].
    Pull(PeerId),
    /// Send the member the statements that caused this [`Input::Removals`].
    PassOn(PeerId),
}

/// State machine for the rosters that one node sends and pulls.
#[derive(Debug, Default)]
pub struct Exchange {
    /// Connected members. True once one has opened a stream, and so knows this node.
    neighbours: BTreeMap<PeerId, bool>,
    /// Totals of the neighbours whose rosters may have entries that this node lacks.
    totals: BTreeMap<PeerId, u64>,
    pulls: usize,
    /// Number of streams that are being served for each member.
    served: BTreeMap<PeerId, usize>,
    retries: BTreeSet<PeerId>,
    /// True if there is news that no gossip spreads.
    has_silent_news: bool,
    has_news_for_volunteers: bool,
    ticks: usize,
}

impl Exchange {
    /// Handles an input.
    pub fn handle(&mut self, input: Input<'_>, roster: &impl OwnRoster, effects: &mut Vec<Effect>) {
        match input {
            Input::Connected(peer) => {
                self.neighbours.insert(peer, false);
                effects.push(Effect::Introduce(peer));
            }
            Input::Reconnected(peer) => effects.push(Effect::Introduce(peer)),
            Input::Disconnected(peer) => {
                self.neighbours.remove(&peer);
                self.totals.remove(&peer);
            }
            // Whatever a volunteer knows, it has from trusted members.
            Input::Total(peer, _)
                if roster.is_volunteer(peer) || !self.neighbours.contains_key(&peer) => {}
            Input::Total(peer, total) => drop(self.totals.insert(peer, total)),
            Input::Pulled => {
                debug_assert!(self.pulls > 0, "only a pull that began can end");
                self.pulls = self.pulls.saturating_sub(1);
            }
            Input::Served(peer) => {
                debug_assert!(self.served.contains_key(&peer), "the stream was not accepted");
                if let Some(count @ 2..) = self.served.remove(&peer) {
                    self.served.insert(peer, count - 1);
                }
            }
            Input::Undelivered(peer) => drop(self.retries.insert(peer)),
            Input::News(peers) => {
                self.has_silent_news |= peers.iter().any(|peer| !roster.has_card(*peer));
                self.has_news_for_volunteers |=
                    peers.iter().any(|peer| !roster.is_volunteer(*peer));
            }
            Input::Removals => effects.extend(self.neighbours.keys().copied().map(Effect::PassOn)),
            Input::Convictions => {
                self.has_silent_news = false;
                effects.extend(self.introduced().map(Effect::Introduce));
            }
            Input::OwnCard => {
                effects.extend(self.neighbours.keys().copied().map(Effect::Introduce))
            }
            Input::Tick => self.on_tick(roster, effects),
        }
        self.pull_due(roster, effects);
        debug_assert!(self.pulls <= limits::ROSTER_PULLS);
        debug_assert!(
            self.totals.is_empty() || self.pulls == limits::ROSTER_PULLS,
            "a pull waits without need"
        );
        debug_assert!(self.totals.keys().all(|peer| self.neighbours.contains_key(peer)));
    }

    /// Returns true if this node serves a new stream of a member. [`Input::Served`] must follow then.
    pub fn accept(&mut self, peer: PeerId) -> bool {
        let count = self.served.entry(peer).or_default();
        if *count >= limits::ROSTERS_PER_PEER {
            return false;
        }
        *count += 1;
        self.neighbours.entry(peer).and_modify(|it| *it = true);
        true
    }

    /// Returns true if a neighbour has introduced itself.
    pub fn is_introduced(&self, peer: PeerId) -> bool {
        self.neighbours.get(&peer) == Some(&true)
    }

    fn introduced(&self) -> impl Iterator<Item = PeerId> {
        self.neighbours.iter().filter(|(_, is_introduced)| **is_introduced).map(|(peer, _)| *peer)
    }

    fn on_tick(&mut self, roster: &impl OwnRoster, effects: &mut Vec<Effect>) {
        let mut due = std::mem::take(&mut self.retries);
        due.retain(|peer| self.neighbours.contains_key(peer));
        if std::mem::take(&mut self.has_silent_news) {
            due.extend(self.introduced());
        }
        if std::mem::take(&mut self.has_news_for_volunteers) {
            due.extend(self.neighbours.keys().filter(|peer| roster.is_volunteer(**peer)));
        }
        self.ticks += 1;
        if self.ticks.is_multiple_of(TICKS_PER_TURN) {
            let turn = self.ticks / TICKS_PER_TURN % self.neighbours.len().max(1);
            due.extend(self.neighbours.keys().nth(turn));
        }
        effects.extend(due.into_iter().map(Effect::Introduce));
    }

    /// Pulls from the neighbours whose totals still differ from this node's.
    fn pull_due(&mut self, roster: &impl OwnRoster, effects: &mut Vec<Effect>) {
        if self.totals.is_empty() || self.pulls >= limits::ROSTER_PULLS {
            return;
        }
        let own = roster.total();
        self.totals.retain(|_, total| *total != own);
        while self.pulls < limits::ROSTER_PULLS
            && let Some((peer, _)) = self.totals.pop_first()
        {
            self.pulls += 1;
            effects.push(Effect::Pull(peer));
        }
    }
}
