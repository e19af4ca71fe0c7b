//! Performs the effects of [`renewals`].

use mesh_protocol::membership::renewals::{self, Context, Effect};
use mesh_protocol::wire::admission::Ticket;

use crate::membership::now_s;
use crate::swarm::event_loop::SwarmLoop;
use crate::swarm::joining::RepairReply;

impl SwarmLoop {
    /// Begins to redeem a ticket.
    pub(super) fn redeem(&mut self, ticket: Ticket, name: Option<&str>, reply: RepairReply) {
        let is_new = self.net.membership().repair(ticket, name, now_s());
        if !matches!(is_new, Ok(true)) {
            return drop(reply.send(is_new.map_err(|error| error.to_string())));
        }
        self.joining.on_ticket(reply);
        self.renew(renewals::Input::Ticket);
    }

    pub(in crate::swarm) fn renew(&mut self, input: renewals::Input) {
        let now = self.net.now();
        let mut effects = Vec::new();
        self.directory.locked(|registry, _| {
            let is_connected = &|peer| self.net.is_connected(peer);
            let mut context = Context { registry, is_connected, now, now_s: now_s() };
            self.renewals.handle(&mut context, input, &mut effects);
        });
        for effect in effects {
            match effect {
                Effect::Ask(admin, request) => {
                    self.upkeep.ask_for_renewal(&mut self.net, admin, request)
                }
                Effect::DialAdmin(admin) => self.dial_once(admin),
                Effect::DialIssuer(issuer) => self.net.dialler.schedule().schedule_now(issuer, now),
                Effect::SeekIssuer(issuer) => self.net.dialler.schedule().schedule(issuer, now),
                Effect::Disconnect(issuer) => self.net.disconnect(issuer),
                Effect::Announce => {
                    tracing::info!("this node has a new certificate");
                    self.directory.membership.save_in_background();
                    self.report_own_revocation();
                    self.reach.publish_addresses(&mut self.net);
                }
                Effect::Joined => self.joining.report_joined(),
                Effect::Stalled => self.joining.report_stalled(),
                Effect::Abandoned(why) => {
                    self.joining.report_abandoned(why);
                    self.publish_warnings();
                }
            }
        }
    }
}
