//! A node's attempts to get a new certificate: renewals by admins, and tickets that repair its membership.
//!
//! Goals: a due certificate is renewed if any admin that may sign it can be reached; one request is open at a time; a
//! ticket that fails does not hold up a member that can do without it. Non-goal: the validity of certificates, which the
//! [`Registry`] decides.
//!
//! ```text
//!          due, and an admin is connected            certificate
//!   idle ----------------------------------> asking -------------> announced, idle
//!    | ^------------ backoff <--- failure -----'
//!    |  ticket                admitted
//!    `---------> repairing --------------> joined
//!                    `-- two failed dials, or no answer --> abandoned
//! ```

#[cfg(test)]
mod tests;

use thiserror::Error;

use super::{Registry, RenewalTimer, SigningKey};
use crate::limits;
use crate::peer::PeerId;
use crate::time::Time;
use crate::wire::admission::Certificate;
use crate::wire::upkeep::{Declined, RenewalRequest};

/// Reason why an admin has not renewed the certificate.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub enum Cause {
    /// The admin declined, or this node rejected its certificate.
    #[error(transparent)]
    Declined(Declined),
    /// The answer belongs to another request.
    #[error("it sent an invalid answer")]
    Invalid,
    /// The stream failed, as the driver describes.
    #[error("it did not answer: {0}")]
    Silent(String),
    /// The dial failed, as the driver describes.
    #[error("{0}")]
    Away(String),
}

/// Reason why the last attempt to renew failed.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub enum Failure {
    /// No known member may sign the certificate.
    #[error("this node knows no admin that can sign it")]
    NoAdmin,
    /// The attempt with the admin of this name failed.
    #[error("admin {0}: {1}")]
    Admin(String, Cause),
}

/// Reason why a member gives up a ticket.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Abandoned {
    /// The issuer has not answered within [`limits::REPAIR_PATIENCE`].
    Late,
    /// Two dials of the issuer have failed.
    Missed,
}

/// Input of [`Renewals`].
#[derive(Debug)]
pub enum Input {
    /// [`limits::HOUSEKEEPING`] has passed.
    Tick,
    /// A connection has opened. Its admission may have brought a certificate.
    Connected(PeerId),
    /// There are new revocations, which may have made the certificate void.
    Revocations,
    /// The answer to an [`Effect::Ask`].
    Answer(PeerId, Result<Box<Certificate>, Cause>),
    /// The dial of a member has failed, as the text describes.
    Missed(PeerId, String),
    /// [`Registry::repair`] has accepted a ticket, and the owner waits for the result.
    Ticket,
    /// The dial of the ticket's issuer has failed.
    IssuerMissed,
}

/// Effect of [`Renewals`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Effect {
    /// Send the request to a connected admin, and answer with [`Input::Answer`].
    Ask(PeerId, Box<RenewalRequest>),
    /// Dial an admin once.
    DialAdmin(PeerId),
    /// Dial the issuer now.
    DialIssuer(PeerId),
    /// Keep dialling the issuer, with backoff.
    SeekIssuer(PeerId),
    /// Close the connection to the issuer, because only a new one can carry the ticket.
    Disconnect(PeerId),
    /// Save the new certificate, and send it to the other members.
    Announce,
    /// Report that this node is a member, and has no ticket left to redeem.
    Joined,
    /// Report the failed dial of the issuer. The node depends on the ticket, and keeps trying.
    Stalled,
    /// Report that the ticket was given up.
    Abandoned(Abandoned),
}

/// The node at the time of an input.
pub struct Context<'a, K> {
    /// Its membership.
    pub registry: &'a mut Registry<K>,
    /// Returns true if it is connected to a member.
    pub is_connected: &'a dyn Fn(PeerId) -> bool,
    /// Time since the creation of the machine.
    pub now: Time,
    /// Time of the wall clock, in seconds since 1970.
    pub now_s: u64,
}

/// State machine for the certificate of one node.
#[derive(Debug)]
pub struct Renewals {
    timer: RenewalTimer,
    asked: Option<PeerId>,
    failure: Option<Failure>,
    repair: Option<Repair>,
    /// Certificate that the other members have received.
    announced: Option<Certificate>,
}

/// A ticket that a member is redeeming.
#[derive(Debug, Default)]
struct Repair {
    since: Time,
    has_failed: bool,
    is_awaited: bool,
}

impl Renewals {
    /// Returns the machine of a node that starts with this membership.
    pub fn new(registry: &Registry<impl SigningKey>) -> Self {
        let is_repair = registry.certificate().is_some() && registry.issuer().is_some();
        Self {
            timer: RenewalTimer::default(),
            asked: None,
            failure: None,
            repair: is_repair.then(Repair::default),
            announced: registry.certificate().cloned(),
        }
    }

    /// Returns the reason why a due certificate has not been renewed.
    pub fn failure(&self) -> Option<&Failure> {
        self.failure.as_ref()
    }

    /// Handles an input.
    pub fn handle(
        &mut self,
        node: &mut Context<'_, impl SigningKey>,
        input: Input,
        effects: &mut Vec<Effect>,
    ) {
        match input {
            Input::Tick => self.on_tick(node, effects),
            // The connection began before the ticket came.
            Input::Connected(peer) if node.registry.issuer() == Some(peer) => {
                effects.push(Effect::Disconnect(peer))
            }
            Input::Connected(peer) => {
                self.announce(node, effects);
                self.report_joined(node, effects);
                if node.registry.is_renewer(peer, node.now_s) {
                    self.ask(node, peer, effects);
                }
            }
            Input::Revocations => {
                let admins = node.registry.renewers(node.now_s);
                if let Some(admin) = admins.into_iter().find(|it| (node.is_connected)(*it)) {
                    self.ask(node, admin, effects);
                }
            }
            Input::Answer(admin, answer) => {
                debug_assert_eq!(self.asked, Some(admin), "an answer without a request");
                self.asked = None;
                let accepted = answer.and_then(|it| {
                    node.registry.accept_renewal(*it, node.now_s).map_err(Cause::Declined)
                });
                match accepted {
                    Ok(()) => self.announce(node, effects),
                    Err(cause) => self.record_failure(node, admin, cause),
                }
            }
            Input::Missed(peer, why) => self.record_failure(node, peer, Cause::Away(why)),
            Input::Ticket => {
                self.repair = Some(Repair { since: node.now, has_failed: false, is_awaited: true });
                match node.registry.issuer() {
                    Some(issuer) if (node.is_connected)(issuer) => {
                        effects.push(Effect::Disconnect(issuer))
                    }
                    Some(issuer) => effects.push(Effect::DialIssuer(issuer)),
                    // An admission that was under way has redeemed it already.
                    None => self.report_joined(node, effects),
                }
            }
            Input::IssuerMissed => {
                // The first dial may have begun before the ticket came.
                let is_final = self
                    .repair
                    .as_mut()
                    .is_some_and(|it| std::mem::replace(&mut it.has_failed, true));
                if !self.can_abandon(node) {
                    effects.push(Effect::Stalled);
                } else if is_final {
                    self.abandon(node, Abandoned::Missed, effects);
                }
            }
        }
        debug_assert!(
            self.asked.is_none() || node.registry.certificate().is_some(),
            "only a member asks"
        );
    }

    fn on_tick(&mut self, node: &mut Context<'_, impl SigningKey>, effects: &mut Vec<Effect>) {
        let is_late = |repair: &Repair| repair.since + limits::REPAIR_PATIENCE <= node.now;
        if self.repair.as_ref().is_some_and(is_late) && self.can_abandon(node) {
            self.abandon(node, Abandoned::Late, effects);
        }
        effects.extend(node.registry.issuer().map(Effect::SeekIssuer));
        node.registry.renew_own(node.now_s);
        self.announce(node, effects);
        if node.registry.renewal_request(node.now_s).is_none() {
            self.failure = None;
        } else if let Some(attempt) = self.timer.poll(node.now_s) {
            self.attempt(node, attempt as usize, effects);
        }
    }

    /// Asks one connected admin and dials some others, each in turn.
    fn attempt(
        &mut self,
        node: &Context<'_, impl SigningKey>,
        turn: usize,
        effects: &mut Vec<Effect>,
    ) {
        let admins = node.registry.renewers(node.now_s);
        if admins.is_empty() {
            self.failure = Some(Failure::NoAdmin);
        }
        let (near, far): (Vec<_>, Vec<_>) =
            admins.into_iter().partition(|it| (node.is_connected)(*it));
        if let Some(admin) = near.get(turn % near.len().max(1)) {
            self.ask(node, *admin, effects);
        }
        // The first attempt usually succeeds with a connected admin.
        if near.is_empty() || turn > 0 {
            let first = turn * limits::ADMINS_DIALLED % far.len().max(1);
            let some = far.iter().cycle().skip(first).take(limits::ADMINS_DIALLED.min(far.len()));
            effects.extend(some.copied().map(Effect::DialAdmin));
        }
    }

    fn ask(
        &mut self,
        node: &Context<'_, impl SigningKey>,
        admin: PeerId,
        effects: &mut Vec<Effect>,
    ) {
        if self.asked.is_none()
            && let Some(request) = node.registry.renewal_request(node.now_s)
        {
            self.asked = Some(admin);
            effects.push(Effect::Ask(admin, Box::new(request)));
        }
    }

    fn record_failure(&mut self, node: &Context<'_, impl SigningKey>, admin: PeerId, cause: Cause) {
        let registry = &node.registry;
        if registry.is_renewer(admin, node.now_s) && registry.renewal_request(node.now_s).is_some()
        {
            let name = registry.contact(admin).map_or_default(|it| it.name());
            self.failure = Some(Failure::Admin(name.to_owned(), cause));
        }
    }

    fn announce(&mut self, node: &Context<'_, impl SigningKey>, effects: &mut Vec<Effect>) {
        let own = node.registry.certificate();
        if own == self.announced.as_ref() {
            return;
        }
        self.timer = RenewalTimer::default();
        self.failure = None;
        // The admission has saved the first certificate, and no member has an older one.
        if std::mem::replace(&mut self.announced, own.cloned()).is_some() {
            effects.push(Effect::Announce);
        }
    }

    /// Returns true if the owner waits for the result, or if the node is a member without the ticket.
    fn can_abandon(&self, node: &Context<'_, impl SigningKey>) -> bool {
        self.repair
            .as_ref()
            .is_some_and(|it| it.is_awaited || node.registry.validity(node.now_s).is_good())
    }

    fn abandon(
        &mut self,
        node: &mut Context<'_, impl SigningKey>,
        why: Abandoned,
        effects: &mut Vec<Effect>,
    ) {
        node.registry.abandon_repair();
        self.repair = None;
        effects.push(Effect::Abandoned(why));
        self.report_joined(node, effects);
    }

    fn report_joined(&mut self, node: &Context<'_, impl SigningKey>, effects: &mut Vec<Effect>) {
        if node.registry.issuer().is_none() {
            self.repair = None;
            effects.push(Effect::Joined);
        }
    }
}
