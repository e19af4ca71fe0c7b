//! Reports to the owner how the redemption of a ticket proceeds.

use libp2p::swarm::DialError;
use mesh_protocol::membership::renewals;
use tokio::sync::{oneshot, watch};

use super::JoinState;
use super::dial_error::{away_reason, join_state};

/// Receives false if the ticket had nothing new, or the reason why it was not redeemed.
pub(super) type RepairReply = oneshot::Sender<Result<bool, String>>;

/// Progress of joining, and those that wait for it.
pub(super) struct Joining {
    state: watch::Sender<JoinState>,
    reply: Option<RepairReply>,
    /// State that the last failed dial of the issuer stands for.
    stalled: JoinState,
    /// The same as the reason for giving up a ticket.
    missed: String,
    warning: Option<String>,
}

impl Joining {
    pub(super) fn new(state: watch::Sender<JoinState>) -> Self {
        Self {
            state,
            reply: None,
            stalled: JoinState::Waiting,
            missed: String::new(),
            warning: None,
        }
    }

    /// Returns the message about a ticket that was given up while no command waited.
    pub(super) fn warning(&self) -> Option<String> {
        self.warning.clone()
    }

    /// Registers the command that waits for the latest ticket.
    pub(super) fn on_ticket(&mut self, reply: RepairReply) {
        self.reply = Some(reply);
    }

    pub(super) fn on_issuer_missed(&mut self, error: &DialError) {
        self.stalled = join_state(error);
        self.missed = match &self.stalled {
            JoinState::Refused(refusal) => format!("its issuer refused it: {refusal}"),
            JoinState::Unsaved(unsaved) => unsaved.to_string(),
            _ => format!("its issuer is away: {}", away_reason(error)),
        };
    }

    pub(super) fn report_stalled(&self) {
        self.state.send_if_modified(|known| {
            *known != JoinState::Joined
                && std::mem::replace(known, self.stalled.clone()) != self.stalled
        });
    }

    pub(super) fn report_abandoned(&mut self, why: renewals::Abandoned) {
        let why = match why {
            renewals::Abandoned::Late => "its issuer did not answer",
            renewals::Abandoned::Missed => &self.missed,
        };
        let message = format!("the ticket was not redeemed, because {why}");
        match self.reply.take() {
            Some(reply) => drop(reply.send(Err(message))),
            None => self.warning = Some(format!("{message}; the node keeps its certificate")),
        }
    }

    pub(super) fn report_joined(&mut self) {
        if let Some(reply) = self.reply.take() {
            let _ = reply.send(Ok(true));
        }
        self.state.send_if_modified(|known| {
            std::mem::replace(known, JoinState::Joined) != JoinState::Joined
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_dial_shows_only_until_the_node_has_joined() {
        let (state, seen) = watch::channel(JoinState::Waiting);
        let mut joining = Joining::new(state);
        joining.on_issuer_missed(&DialError::NoAddresses);
        joining.report_stalled();
        std::assert_matches!(*seen.borrow(), JoinState::Unreachable(_));
        joining.report_joined();
        joining.report_stalled();
        assert_eq!(*seen.borrow(), JoinState::Joined);
    }

    #[test]
    fn an_abandoned_ticket_is_a_warning_unless_a_command_waits() {
        let mut joining = Joining::new(watch::Sender::new(JoinState::Joined));
        let (reply, mut answer) = oneshot::channel();
        joining.on_ticket(reply);
        joining.report_abandoned(renewals::Abandoned::Late);
        assert!(answer.try_recv().unwrap().is_err() && joining.warning().is_none());
        joining.report_abandoned(renewals::Abandoned::Late);
        assert!(joining.warning().is_some());
    }
}
