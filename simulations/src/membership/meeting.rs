//! A connection between two machines: admission, rosters and renewal.

use std::collections::VecDeque;

use mesh_protocol::limits;
use mesh_protocol::time::Time;
use mesh_protocol::wire::admission::{Admission, AdmissionContext, Input, Output, Refusal, Roles};

use super::World;

impl World {
    /// Connects two machines, which then exchange their rosters. Returns false if one refuses the other.
    pub(super) fn meet(&mut self, dialer: usize, listener: usize) -> bool {
        if !self.connect(dialer, listener) {
            return false;
        }
        self.send_roster(dialer, listener);
        self.send_roster(listener, dialer);
        true
    }

    /// Returns true if both ends admit each other.
    pub(super) fn connect(&mut self, dialer: usize, listener: usize) -> bool {
        let (dialer_id, listener_id) =
            (self.machines[dialer].registry.own(), self.machines[listener].registry.own());
        let admitted = match self.machines[listener].registry.avoids(dialer_id) {
            true => Err(Refusal::Closed),
            false => self.admit([dialer, listener]),
        };
        if admitted == Err(Refusal::Revoked) {
            // A dishonest machine ignores what it hears about itself.
            match self.is_honest(dialer) {
                true if self.machines[dialer].registry.contact(listener_id).is_some() => {
                    self.machines[dialer].registry.record_refusal(listener_id);
                }
                true => (),
                false => self.report.refusals += 1,
            }
        }
        let ends = [(dialer, listener, listener_id), (listener, dialer, dialer_id)];
        let is_listed = |(at, _, peer): &(usize, usize, _)| {
            self.machines[*at].registry.roles(*peer, self.clock_s(*at)).is_some()
        };
        if admitted.is_err() || !ends.iter().all(is_listed) {
            return false;
        }
        for (at, other, peer) in ends {
            let (now_s, sponsor) = (self.clock_s(at), self.machines[other].sponsor);
            let machine = &mut self.machines[at];
            machine.registry.record_connection(peer, None, now_s);
            machine.registry.record_acceptance(peer);
            let knows = machine.heard.contains(&other)
                || machine.heard.contains(&sponsor) && machine.witnessed.contains(&other);
            if knows && self.is_honest(at) {
                self.violate(&format!("member {at} admits the revoked machine {other} again"));
            }
        }
        true
    }

    /// Runs the admission between a dialer and a listener. Returns the dialer's result.
    fn admit(&mut self, ends: [usize; 2]) -> Result<(), Refusal> {
        let [dialer, listener] = ends.map(|number| &self.machines[number].registry);
        let (mesh, ids) = (dialer.mesh(), [dialer.own(), listener.own()]);
        let contexts = [0, 1].map(|end| AdmissionContext {
            mesh,
            own: ids[end],
            other: ids[1 - end],
            now_s: self.clock_s(ends[end]),
            timeout: limits::ADMISSION_TIMEOUT,
        });
        let credentials = dialer.credentials(ids[1], contexts[0].now_s).ok_or(Refusal::Closed)?;
        let own = Box::new(listener.certificate().ok_or(Refusal::Closed)?.clone());
        let mut out = Vec::new();
        let mut admissions = [
            Admission::dial(Time::ZERO, contexts[0], credentials),
            Admission::listen(Time::ZERO, contexts[1], own, [0; 32], &mut out),
        ];
        let mut outputs: VecDeque<(usize, Output)> =
            out.drain(..).map(|output| (1, output)).collect();
        let mut result = Err(Refusal::Closed);
        while let Some((end, output)) = outputs.pop_front() {
            let AdmissionContext { other, now_s, .. } = contexts[end];
            let registry = &mut self.machines[ends[end]].registry;
            let (to, input) = match &output {
                Output::Send(bytes) => (1 - end, Input::Message(bytes)),
                Output::Redeem { ticket, name, lifetime } => {
                    let granted = registry.redeem(*ticket, other, (name, *lifetime), now_s);
                    (end, Input::Granted(granted.map(Box::new)))
                }
                Output::Renew(request) => {
                    let granted = registry.readmit(other, request, now_s);
                    self.report.rescues +=
                        u64::from(granted.as_ref().is_ok_and(|it| *it != request.certificate));
                    (end, Input::Granted(granted.map(Box::new).map_err(Refusal::from)))
                }
                Output::Admitted { certificate, granted } => {
                    registry.add_connected((**certificate).clone(), now_s);
                    if let Some(granted) = granted {
                        registry.accept_grant(other, (**granted).clone(), now_s);
                    }
                    result = if end == 0 { Ok(()) } else { result };
                    continue;
                }
                Output::Refused(refusal) => {
                    result = if end == 0 { Err(*refusal) } else { result };
                    continue;
                }
            };
            admissions[to].handle(Time::ZERO, input, &self.machines[ends[to]].registry, &mut out);
            outputs.extend(out.drain(..).map(|output| (to, output)));
        }
        result
    }

    fn send_roster(&mut self, from: usize, to: usize) {
        let roster = self.machines[from].registry.roster(Vec::new(), self.clock_s(from));
        let (now_s, is_honest) = (self.clock_s(to), self.is_honest(to));
        let machine = &mut self.machines[to];
        let (registry, mesh) =
            (&mut machine.registry, roster.members[0].certificate.member.grant.mesh);
        for revocation in roster.revocations.iter().filter(|_| is_honest) {
            if !registry.has_revocation(revocation.peer)
                && revocation.verify(mesh, now_s, registry).is_ok()
                && registry.learn_revocation(revocation)
            {
                machine.heard.insert(self.numbers[&revocation.peer]);
            }
        }
        registry.follow_revocations(now_s);
        for farewell in &roster.farewells {
            if !registry.has_heard(farewell) && farewell.verify(mesh, now_s, registry).is_ok() {
                registry.learn_farewell(farewell);
            }
        }
        for member in roster.members {
            let (peer, certificate, seen_s) =
                (member.certificate.peer(), member.certificate, member.seen_s);
            let is_known =
                registry.member(peer).is_some_and(|known| known.certificate == certificate);
            if is_known || certificate.verify(mesh, peer, now_s, registry).is_ok() {
                let grant = &certificate.member.grant;
                let is_first = grant.roles == Roles::ADMIN
                    || grant.expires_s - grant.issued_s <= limits::CERTIFICATE_LIFE.s();
                registry.learn_member(certificate, &[], (seen_s, now_s));
                if is_first && registry.member(peer).is_some() {
                    machine.witnessed.insert(self.numbers[&peer]);
                }
            }
        }
    }

    /// Dials the admins in turn while a renewal is due.
    pub(super) fn seek_renewal(&mut self, number: usize) {
        let now_s = self.clock_s(number);
        let request = |world: &Self| world.machines[number].registry.renewal_request(now_s);
        if request(self).is_none() {
            return;
        }
        for admin in self.machines[number].registry.renewers(now_s) {
            let (admin, own) = (self.numbers[&admin], self.machines[number].registry.own());
            if !self.can_reach(number, admin) || !self.meet(number, admin) {
                continue;
            }
            let (Some(request), its_now_s) = (request(self), self.clock_s(admin)) else { return };
            if let Ok(renewed) = self.machines[admin].registry.renew(own, &request, its_now_s)
                && self.machines[number].registry.accept_renewal(renewed, now_s).is_ok()
            {
                self.report.renewals += 1;
                self.report.unaware_renewals +=
                    u64::from(!self.is_honest(number) && self.is_honest(admin));
                return;
            }
        }
    }
}
