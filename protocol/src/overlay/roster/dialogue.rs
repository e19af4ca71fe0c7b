//! One end of a roster stream. [`crate::wire::card`] shows the order of its messages.

use thiserror::Error;

use super::{Intake, RosterAccess, RosterChanges};
use crate::overlay::differences::{self, Held};
use crate::peer::PeerId;
use crate::wire::admission::Verifier;
use crate::wire::card::RosterMessage;

/// State machine for the messages of one stream.
#[derive(Debug)]
pub struct Dialogue {
    peer: PeerId,
    expected: Expected,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Expected {
    Entries,
    Buckets,
    Held,
}

/// Result of a message.
#[derive(Debug)]
pub enum Step {
    /// Its entries have been applied.
    Changed(RosterChanges),
    /// The member's roster has this total.
    Total(u64),
    /// The member asks to release the connection. The answer ends the stream.
    Release,
    /// Send this message, and receive the next one.
    Reply(RosterMessage),
    /// Send these messages, and end the stream.
    Finish(Vec<RosterMessage>),
}

/// A message, or the end of the stream, at a point that does not allow it.
#[derive(Debug, Error)]
#[error("a message out of turn")]
pub struct OutOfTurn;

impl Dialogue {
    /// Begins to serve a stream that a member has opened.
    pub fn serve(peer: PeerId) -> Self {
        Self { peer, expected: Expected::Entries }
    }

    /// Begins to fetch the entries that this node lacks, and returns the first message too.
    pub fn pull(peer: PeerId) -> (Self, RosterMessage) {
        (Self { peer, expected: Expected::Buckets }, RosterMessage::Pull)
    }

    /// Handles the next message of the member.
    pub fn handle(
        &mut self,
        now_s: u64,
        message: RosterMessage,
        mut roster: impl RosterAccess,
        verifier: &dyn Verifier,
    ) -> Result<Step, OutOfTurn> {
        let intake = |roster| Intake::new(roster, verifier, self.peer, now_s);
        Ok(match (std::mem::replace(&mut self.expected, Expected::Entries), message) {
            (Expected::Entries, RosterMessage::Entries(all)) => {
                Step::Changed(intake(roster).entries(all))
            }
            (Expected::Entries, RosterMessage::Cards(all)) => {
                Step::Changed(intake(roster).cards(all))
            }
            (Expected::Entries, RosterMessage::Convictions(all)) => {
                Step::Changed(intake(roster).convictions(&all))
            }
            (Expected::Entries, RosterMessage::Total(total)) => Step::Total(total),
            (Expected::Entries, RosterMessage::Release) => Step::Release,
            (Expected::Entries, RosterMessage::Pull) => {
                self.expected = Expected::Held;
                let prints = roster.with(|registry, it| it.prints(registry));
                Step::Reply(RosterMessage::Buckets(differences::buckets(&prints)))
            }
            (Expected::Buckets, RosterMessage::Buckets(sums)) => {
                let prints = roster.with(|registry, it| it.prints(registry));
                Step::Reply(RosterMessage::Held(Held::new(&prints, &sums)))
            }
            (Expected::Held, RosterMessage::Held(held)) => {
                Step::Finish(roster.with(|registry, it| it.missing(registry, &held, now_s)))
            }
            _ => return Err(OutOfTurn),
        })
    }

    /// Handles the end of the stream.
    pub fn end(self) -> Result<(), OutOfTurn> {
        (self.expected == Expected::Entries).ok_or(OutOfTurn)
    }
}
