//! Reachability: decides if a node needs relays, and at which members it keeps reservations.
//!
//! A node may be reachable from its LAN and not from outside, so it asks the members that it has
//! dialled to dial it back. One that cannot shows that the node is *hidden*, and is a suitable
//! relay: it is outside, and accepts connections.
//!
//! Goals: a hidden node has [`limits::RESERVATIONS`] reservations whenever that many relays accept
//! it; a node that all members can dial has none. Non-goal: the nearest relay. Relays are drawn by
//! lot, which spreads the load.
//!
//! ```text
//!  check:        due --Check--> running --Checked--> due after REACH_RECHECK
//!  reservation:  none --Reserve--> requested --Reserved--> held --Release--> none
//!                requested, held --Lost--> none, with a backoff
//! ```

pub mod addresses;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use crate::limits;
use crate::peer::PeerId;
use crate::random::Random;
use crate::time::{Span, Time};

/// First interval of the searches and inquiries. Rosters arrive within it.
const FIRST_PAUSE: Span = Span::from_s(2);

/// Origin of a direct connection.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Approach {
    /// The member dialled this node, or both punched a hole. It may accept no connections.
    Accepted,
    /// This node dialled the member, which is on one of its own subnets.
    Near,
    /// This node dialled the member through a router.
    Far,
}

/// Result of a check.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Finding {
    /// True if this node needs a relay for the member, or for others that the member reaches.
    pub needs_relay: bool,
    /// True if the member's owner lets it relay.
    pub relays: bool,
    /// True if the member needs relays itself.
    pub is_hidden: bool,
}

/// Input of the state machine.
#[derive(Clone, Copy, Debug)]
pub enum Input {
    /// A direct connection to a member was established.
    Connected(PeerId, Approach),
    /// The last direct connection to a member was closed, and with it a reservation.
    Disconnected(PeerId),
    /// The answer to [`Effect::Check`]; `None` if the member gave none.
    Checked(PeerId, Option<Finding>),
    /// A member beyond this node's subnets could not be dialled.
    Missed(PeerId),
    /// The answer to [`Effect::Inquire`] of a witness that is on two networks, such as IPv4 and IPv6.
    Bridges {
        /// Member that relays, and reaches the missed one.
        witness: PeerId,
        /// Member that this node cannot reach.
        missed: PeerId,
    },
    /// The addresses of this node have changed.
    Moved,
    /// The relay accepted the reservation.
    Reserved(PeerId),
    /// The relay refused the reservation, or it has ended.
    Lost(PeerId),
}

/// Effect for the driver to perform.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Effect {
    /// Ask the member to dial this node. Answer with [`Input::Checked`].
    Check(PeerId),
    /// Ask a member to dial one that this node could not reach.
    Inquire {
        /// Member that is asked.
        witness: PeerId,
        /// Member that is dialled.
        missed: PeerId,
    },
    /// Request a reservation. Answer with [`Input::Reserved`] or [`Input::Lost`].
    Reserve(PeerId),
    /// End a reservation that is held.
    Release(PeerId),
    /// Connect to one more member that may accept connections.
    Search {
        /// True if only members beyond this node's subnets are of interest.
        is_far_only: bool,
    },
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Reservation {
    None,
    Requested,
    Held,
}

/// Pauses that double up to a maximum.
#[derive(Clone, Copy, Debug)]
struct Pace {
    next: Time,
    pause: Span,
}

impl Pace {
    fn starting(next: Time, pause: Span) -> Self {
        Self { next, pause }
    }

    fn advance(&mut self, now: Time) {
        self.next = now + self.pause;
        self.pause = self.pause.saturating_mul(2).min(limits::REACH_BACKOFF_MAX);
    }
}

/// A member with a direct connection.
#[derive(Debug)]
struct Contact {
    approach: Approach,
    /// Time of the next check; `None` while one runs.
    check_at: Option<Time>,
    finding: Option<Finding>,
    /// Member that this one reaches, and this node does not.
    bridges_to: Option<PeerId>,
    reservation: Reservation,
    /// Backoff after failed checks and lost reservations.
    retry: Pace,
    lot: u64,
}

impl Contact {
    fn is_bridge(&self) -> bool {
        self.bridges_to.is_some()
    }

    fn shows_need(&self) -> bool {
        self.is_bridge() || self.finding.is_some_and(|it| it.needs_relay)
    }

    fn is_candidate(&self) -> bool {
        self.is_bridge() || self.finding.is_some_and(|it| it.needs_relay && it.relays)
    }
}

/// State machine of one node.
#[derive(Debug)]
pub struct Reach {
    contacts: BTreeMap<PeerId, Contact>,
    search: Pace,
    inquiry: Pace,
    /// Time of the last event. Backoffs that ended before it need no timer.
    now: Time,
    random: Random,
}

impl Reach {
    /// Returns the machine of a node without connections.
    pub fn new(seed: u64) -> Self {
        Self {
            contacts: BTreeMap::new(),
            search: Pace::starting(Time::ZERO + FIRST_PAUSE, FIRST_PAUSE),
            inquiry: Pace::starting(Time::ZERO, FIRST_PAUSE),
            now: Time::ZERO,
            random: Random::new(seed),
        }
    }

    /// Returns true if some members cannot dial this node.
    pub fn is_hidden(&self) -> bool {
        self.contacts.values().any(Contact::shows_need)
    }

    /// Returns true if a member has answered a check, or has dialled this node.
    pub fn is_known(&self) -> bool {
        self.contacts.values().any(|it| it.finding.is_some() || it.approach == Approach::Accepted)
    }

    /// Returns true while the node has no relay, and an answer that is under way may give it one.
    pub fn is_undecided(&self) -> bool {
        let is_open = |it: &Contact| it.check_at.is_none() || it.reservation != Reservation::None;
        self.relays().next().is_none() && self.contacts.values().any(is_open)
    }

    /// Returns the relays at which this node has a reservation.
    pub fn relays(&self) -> impl Iterator<Item = PeerId> {
        let held = self.contacts.iter().filter(|(_, it)| it.reservation == Reservation::Held);
        held.map(|(peer, _)| *peer)
    }

    /// Returns true if a check or a reservation needs the connection to this member.
    pub fn needs(&self, peer: PeerId) -> bool {
        let contact = self.contacts.get(&peer);
        contact.is_some_and(|it| it.reservation != Reservation::None || it.check_at.is_none())
    }

    /// Applies one input and appends its effects.
    pub fn handle(&mut self, now: Time, input: Input, effects: &mut Vec<Effect>) {
        match input {
            Input::Connected(peer, approach) => self.on_connected(now, peer, approach),
            Input::Disconnected(peer) => {
                if self.contacts.remove(&peer).is_some_and(|it| it.reservation != Reservation::None)
                {
                    self.search = Pace::starting(now, FIRST_PAUSE);
                    self.inquiry = Pace::starting(now, FIRST_PAUSE);
                }
            }
            Input::Checked(peer, finding) => self.on_checked(now, peer, finding),
            Input::Missed(missed) => self.inquire(now, missed, effects),
            Input::Bridges { witness, missed } => {
                let missed = Some(missed).filter(|it| !self.contacts.contains_key(it));
                self.contacts.entry(witness).and_modify(|it| it.bridges_to = missed);
            }
            Input::Moved => {
                for contact in self.contacts.values_mut() {
                    contact.check_at = contact.check_at.map(|_| now);
                }
            }
            Input::Reserved(peer) => {
                let contact = self.contacts.get_mut(&peer);
                if let Some(contact) = contact.filter(|it| it.reservation == Reservation::Requested)
                {
                    contact.reservation = Reservation::Held;
                    contact.retry = Pace::starting(now, limits::BACKOFF_MIN);
                }
            }
            Input::Lost(peer) => {
                if let Some(contact) = self.contacts.get_mut(&peer) {
                    contact.reservation = Reservation::None;
                    contact.retry.advance(now);
                }
            }
        }
        self.handle_timeout(now, effects);
    }

    /// Returns the time when [`Reach::handle_timeout`] must be called.
    pub fn next_deadline(&self) -> Option<Time> {
        let check = self.next_check().map(|(at, _)| at);
        let retries = self.contacts.values().filter(|it| it.is_candidate()).map(|it| it.retry.next);
        let search = self.wanted_search().map(|_| self.search.next);
        retries.filter(|at| *at > self.now).chain(check).chain(search).min()
    }

    /// Starts the checks, reservations and searches that are due.
    pub fn handle_timeout(&mut self, now: Time, effects: &mut Vec<Effect>) {
        self.now = now;
        while let Some((_, peer)) = self.next_check().filter(|(at, _)| *at <= now) {
            self.contacts.entry(peer).and_modify(|it| it.check_at = None);
            effects.push(Effect::Check(peer));
        }
        self.choose_relays(now, effects);
        if let Some(search) = self.wanted_search().filter(|_| self.search.next <= now) {
            self.search.advance(now);
            effects.push(search);
        }
        debug_assert!(self.running_checks() <= limits::REACH_CHECKS, "checks are bounded");
        debug_assert!(self.is_hidden() || self.relays().next().is_none(), "no needless relay");
        debug_assert!(self.next_deadline().is_none_or(|at| at > now), "nothing is overdue");
    }

    fn on_connected(&mut self, now: Time, peer: PeerId, approach: Approach) {
        // A member behind NAT is missed too, until it has announced its circuits.
        for contact in self.contacts.values_mut() {
            contact.bridges_to.take_if(|missed| *missed == peer);
        }
        let contact = self.contacts.entry(peer).or_insert(Contact {
            approach,
            check_at: Some(now),
            finding: None,
            bridges_to: None,
            reservation: Reservation::None,
            retry: Pace::starting(now, limits::BACKOFF_MIN),
            lot: self.random.bits(),
        });
        if approach != Approach::Accepted {
            contact.approach = approach;
        }
    }

    fn on_checked(&mut self, now: Time, peer: PeerId, finding: Option<Finding>) {
        let Some(contact) = self.contacts.get_mut(&peer) else { return };
        contact.check_at = Some(now + limits::REACH_RECHECK);
        match finding {
            Some(_) => contact.finding = finding,
            // Nothing else would find a relay soon if the only candidate was busy.
            None if contact.finding.is_none() => {
                contact.retry.advance(now);
                contact.check_at = Some(contact.retry.next);
            }
            None => (),
        }
    }

    fn running_checks(&self) -> usize {
        self.contacts.values().filter(|it| it.check_at.is_none()).count()
    }

    /// Returns the next member to ask. One neighbour that can dial this node speaks for the LAN.
    fn next_check(&self) -> Option<(Time, PeerId)> {
        if self.running_checks() >= limits::REACH_CHECKS {
            return None;
        }
        let speaks = |it: &Contact| {
            it.approach == Approach::Near && it.finding.is_some_and(|it| !it.needs_relay)
        };
        let is_lan_known = self.contacts.values().any(speaks);
        let asked = self.contacts.iter().filter(|(_, it)| match it.approach {
            Approach::Accepted => false,
            Approach::Near => !is_lan_known || it.finding.is_some(),
            Approach::Far => true,
        });
        asked.filter_map(|(peer, it)| Some((it.check_at?, *peer))).min()
    }

    /// Reserves at the best candidates. A worse relay is released only when they have accepted.
    fn choose_relays(&mut self, now: Time, effects: &mut Vec<Effect>) {
        let mut best: Vec<(&PeerId, &mut Contact)> = self.contacts.iter_mut().collect();
        let is_usable = |it: &Contact| {
            it.is_candidate() && (it.reservation != Reservation::None || it.retry.next <= now)
        };
        best.retain(|(_, it)| is_usable(it) || it.reservation == Reservation::Held);
        best.sort_by_key(|(_, it)| {
            let is_hidden = !it.is_bridge() && it.finding.is_some_and(|it| it.is_hidden);
            (
                !is_usable(it),
                is_hidden,
                !it.is_bridge(),
                it.reservation == Reservation::None,
                it.lot,
            )
        });
        let count = best.iter().filter(|(_, it)| is_usable(it)).count().min(limits::RESERVATIONS);
        let (chosen, others) = best.split_at_mut(count);
        let is_complete = chosen.iter().all(|(_, it)| it.reservation == Reservation::Held);
        for (peer, contact) in chosen {
            if contact.reservation == Reservation::None {
                contact.reservation = Reservation::Requested;
                effects.push(Effect::Reserve(**peer));
            }
        }
        for (peer, contact) in others {
            if is_complete && contact.reservation == Reservation::Held {
                contact.reservation = Reservation::None;
                effects.push(Effect::Release(**peer));
            }
        }
    }

    /// Returns a search if the node lacks relays, or has met no member beyond its subnets.
    fn wanted_search(&self) -> Option<Effect> {
        if self.is_hidden() {
            let relays = self.contacts.values().filter(|it| it.reservation != Reservation::None);
            return (relays.count() < limits::RESERVATIONS)
                .then_some(Effect::Search { is_far_only: false });
        }
        let has_far = self.contacts.values().any(|it| it.approach == Approach::Far);
        (!has_far).then_some(Effect::Search { is_far_only: true })
    }

    /// Asks a few members, drawn by lot, if they reach one that this node missed.
    fn inquire(&mut self, now: Time, missed: PeerId, effects: &mut Vec<Effect>) {
        let others = self.contacts.iter().filter(|(peer, it)| **peer != missed && !it.is_bridge());
        let mut witnesses: Vec<PeerId> = others.map(|(peer, _)| *peer).collect();
        if now < self.inquiry.next || witnesses.is_empty() {
            return;
        }
        self.inquiry.advance(now);
        for _ in 0..witnesses.len().min(limits::REACH_CHECKS) {
            let drawn = self.random.below(witnesses.len() as u64) as usize;
            effects.push(Effect::Inquire { witness: witnesses.swap_remove(drawn), missed });
        }
    }
}
