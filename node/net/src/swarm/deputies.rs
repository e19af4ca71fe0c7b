//! The part of the membership that admins share with their deputies.

use mesh_protocol::membership::Deputies;
use mesh_protocol::peer::PeerId;
use mesh_protocol::wire::admission::{SharedTickets, UsesLeft};

use super::SwarmHandle;
use crate::membership::now_s;

impl SwarmHandle {
    /// Returns the tickets for jobs that this admin has issued, if any.
    pub fn shared_tickets(&self) -> Option<SharedTickets> {
        Deputies::of(&mut self.membership.lock()).shared_tickets(now_s())
    }

    /// Applies the answer of a deputy.
    pub fn on_uses_left(&self, answer: &UsesLeft) {
        Deputies::of(&mut self.membership.lock()).on_uses_left(answer);
        self.membership.save_in_background();
    }

    /// Returns `None` unless both nodes are admins.
    pub fn deputise(&self, issuer: PeerId, tickets: &SharedTickets) -> Option<UsesLeft> {
        let answer = Deputies::of(&mut self.membership.lock()).deputise(issuer, tickets, now_s());
        self.membership.save_in_background();
        answer
    }
}
