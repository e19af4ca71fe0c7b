//! New certificates for this node: renewals by admins, and tickets that repair its membership.

use std::io;

use libp2p::swarm::DialError;
use mesh_protocol::membership::RenewalTimer;
use mesh_protocol::peer::PeerId;
use mesh_protocol::time::{Span, Time};
use mesh_protocol::wire::admission::{Certificate, Ticket};
use mesh_protocol::wire::upkeep::{UpkeepReply, UpkeepRequest};
use tokio::sync::oneshot;

use super::super::membership::{Membership, now_s};
use super::JoinState;
use super::dial_error::{away_reason, join_state};
use super::event_loop::SwarmLoop;
use super::upkeep::UpkeepResult;

/// Number of admins that one attempt dials.
const ADMINS_DIALLED: usize = 3;

/// Time after which a member gives up a ticket that it does not depend on.
const REPAIR_PATIENCE: Span = Span::from_s(15);

/// Receives false if the ticket had nothing new, or the reason why it was not redeemed.
pub(super) type RepairReply = oneshot::Sender<Result<bool, String>>;

/// State of the attempts to get a new certificate.
pub(super) struct Renewals {
    timer: RenewalTimer,
    is_asking: bool,
    /// Reason why the last attempt to renew failed.
    pub(super) failure: Option<String>,
    repair: Option<Repair>,
    /// Message about the ticket that this node has given up.
    pub(super) abandoned: Option<String>,
    /// Certificate that the other members have received.
    announced: Option<Certificate>,
}

/// A ticket that a member is redeeming.
struct Repair {
    since: Time,
    has_failed: bool,
    reply: Option<RepairReply>,
}

impl Renewals {
    pub(super) fn new(membership: &Membership) -> Self {
        let is_repair = membership.certificate().is_some() && membership.issuer().is_some();
        Self {
            timer: RenewalTimer::default(),
            is_asking: false,
            failure: None,
            repair: is_repair.then_some(Repair {
                since: Time::ZERO,
                has_failed: false,
                reply: None,
            }),
            abandoned: None,
            announced: membership.certificate().cloned(),
        }
    }
}

impl SwarmLoop {
    /// Returns the issuer of the ticket that this node is about to redeem.
    pub(super) fn issuer(&self) -> Option<PeerId> {
        self.parts.membership.lock().issuer()
    }

    /// Begins to redeem a ticket. Only a new connection can carry it.
    pub(super) fn redeem(&mut self, ticket: Ticket, name: Option<&str>, reply: RepairReply) {
        let (issuer, now) = (ticket.issuer, self.now());
        let is_new = self.parts.membership.lock().repair(ticket, name, now_s());
        if !matches!(is_new, Ok(true)) {
            return drop(reply.send(is_new.map_err(|error| error.to_string())));
        }
        self.upkeep.renewals.repair =
            Some(Repair { since: now, has_failed: false, reply: Some(reply) });
        match self.connected.contains_key(&issuer) {
            true => self.disconnect(issuer),
            false => self.reconnect.schedule_now(issuer, now),
        }
    }

    /// Handles a failed dial of the issuer.
    pub(super) fn on_issuer_failed(&mut self, error: &DialError) {
        let state = join_state(error);
        if let Some(repair) = &mut self.upkeep.renewals.repair {
            // The first dial may have begun before the ticket came.
            let is_final = std::mem::replace(&mut repair.has_failed, true);
            let why = match &state {
                JoinState::Refused(refusal) => format!("its issuer refused it: {refusal}"),
                JoinState::Unsaved(unsaved) => unsaved.to_string(),
                _ => format!("its issuer is away: {}", away_reason(error)),
            };
            if self.can_abandon_repair() {
                if is_final {
                    self.abandon_repair(why);
                }
                return;
            }
        }
        self.parts.joined.send_if_modified(|known| {
            let has_changed = *known != JoinState::Joined && *known != state;
            if has_changed {
                *known = state;
            }
            has_changed
        });
    }

    /// Returns true if a command waits for the result, or if the node is a member without the ticket.
    fn can_abandon_repair(&self) -> bool {
        let Some(repair) = &self.upkeep.renewals.repair else { return false };
        repair.reply.is_some() || self.parts.membership.lock().standing(now_s()).is_good()
    }

    fn abandon_repair(&mut self, why: String) {
        self.parts.membership.lock().abandon_repair();
        let message = format!("the ticket was not redeemed, because {why}");
        match self.upkeep.renewals.repair.take().and_then(|repair| repair.reply) {
            Some(reply) => drop(reply.send(Err(message))),
            None => {
                self.upkeep.renewals.abandoned =
                    Some(format!("{message}; the node keeps its certificate"));
                self.publish_warnings();
            }
        }
        self.report_joined();
    }

    /// Reports that this node is a member, unless it still has a ticket to redeem.
    fn report_joined(&mut self) {
        if self.issuer().is_some() {
            return;
        }
        if let Some(reply) = self.upkeep.renewals.repair.take().and_then(|repair| repair.reply) {
            let _ = reply.send(Ok(true));
        }
        let joined = JoinState::Joined;
        self.parts
            .joined
            .send_if_modified(|state| std::mem::replace(state, joined.clone()) != joined);
    }

    /// Continues with a new connection: its admission may have brought a certificate, or its admin may renew one.
    pub(super) fn tend_certificate_with(&mut self, peer: PeerId) {
        if self.issuer() == Some(peer) {
            // The connection began before the ticket came.
            return self.disconnect(peer);
        }
        self.announce_certificate();
        self.report_joined();
        if self.parts.membership.lock().is_renewer(peer, now_s()) {
            self.ask_for_renewal(peer);
        }
    }

    /// Makes the next attempt to get a certificate, if one is due.
    pub(super) fn tend_certificate(&mut self) {
        let (now, now_s) = (self.now(), now_s());
        let is_late = |repair: &Repair| repair.since + REPAIR_PATIENCE <= now;
        if self.upkeep.renewals.repair.as_ref().is_some_and(is_late) && self.can_abandon_repair() {
            self.abandon_repair("its issuer did not answer".to_owned());
        }
        if let Some(issuer) = self.issuer() {
            self.reconnect.schedule(issuer, now);
        }
        self.parts.membership.lock().renew_own(now_s);
        self.announce_certificate();
        if self.parts.membership.lock().renewal_request(now_s).is_none() {
            self.upkeep.renewals.failure = None;
            return;
        }
        let Some(attempt) = self.upkeep.renewals.timer.poll(now_s) else { return };
        let admins = self.parts.membership.lock().renewers(now_s);
        if admins.is_empty() {
            self.upkeep.renewals.failure =
                Some("this node knows no admin that can sign it".to_owned());
        }
        let (near, far): (Vec<_>, Vec<_>) =
            admins.into_iter().partition(|it| self.connected.contains_key(it));
        // Each admin in turn.
        let turn = attempt as usize;
        if let Some(admin) = near.get(turn % near.len().max(1)) {
            self.ask_for_renewal(*admin);
        }
        // The first attempt usually succeeds with a connected admin.
        if near.is_empty() || attempt > 0 {
            let first = turn * ADMINS_DIALLED % far.len().max(1);
            let some = far.iter().cycle().skip(first).take(ADMINS_DIALLED.min(far.len()));
            some.for_each(|admin| self.dial_once(*admin));
        }
    }

    /// Asks a connected admin for a renewal at once, if one is due.
    pub(super) fn ask_connected_renewer(&mut self) {
        let admins = self.parts.membership.lock().renewers(now_s());
        if let Some(admin) = admins.into_iter().find(|it| self.connected.contains_key(it)) {
            self.ask_for_renewal(admin);
        }
    }

    fn ask_for_renewal(&mut self, admin: PeerId) {
        let request = self.parts.membership.lock().renewal_request(now_s());
        let Some(request) = request.filter(|_| !self.upkeep.renewals.is_asking) else { return };
        self.upkeep.renewals.is_asking = true;
        let reply = self.ask_over(admin, None, UpkeepRequest::Renew(Box::new(request)));
        self.upkeep.tasks.spawn(async move { UpkeepResult::Renewal(admin, reply.await) });
    }

    pub(super) fn on_renewal(&mut self, admin: PeerId, reply: io::Result<UpkeepReply>) {
        self.upkeep.renewals.is_asking = false;
        let accepted = match reply {
            Ok(UpkeepReply::Renewed(renewed)) => {
                let accepted = self.parts.membership.lock().accept_renewal(*renewed, now_s());
                accepted.map_err(|declined| declined.to_string())
            }
            Ok(UpkeepReply::Declined(declined)) => Err(declined.to_string()),
            Ok(UpkeepReply::Greeting(_)) => Err("it sent an invalid answer".to_owned()),
            Err(error) if error.kind() == io::ErrorKind::Unsupported => {
                Err("it runs mesh 0.1.0, which renews no certificates; upgrade mesh there"
                    .to_owned())
            }
            Err(error) => Err(format!("it did not answer: {error}")),
        };
        match accepted {
            Ok(()) => self.announce_certificate(),
            Err(why) => self.on_renewal_failed(admin, &why),
        }
    }

    /// Records why an admin has not renewed this node's certificate.
    pub(super) fn on_renewal_failed(&mut self, admin: PeerId, why: &str) {
        let (membership, now_s) = (self.parts.membership.lock(), now_s());
        if membership.is_renewer(admin, now_s) && membership.renewal_request(now_s).is_some() {
            let name = membership.contact(admin).map(|it| it.name()).unwrap_or_default();
            self.upkeep.renewals.failure = Some(format!("admin {name}: {why}"));
        }
    }

    /// Saves a new certificate, and sends it to the other members.
    fn announce_certificate(&mut self) {
        let own = self.parts.membership.lock().certificate().cloned();
        let renewals = &mut self.upkeep.renewals;
        if own == renewals.announced {
            return;
        }
        (renewals.timer, renewals.failure) = (RenewalTimer::default(), None);
        if std::mem::replace(&mut renewals.announced, own).is_some() {
            tracing::info!("this node has a new certificate");
            self.save_in_background();
            self.report_own_revocation();
            self.on_addresses();
        }
    }
}
