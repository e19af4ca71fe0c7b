//! A connection between two machines: their admission.

use std::collections::VecDeque;

use mesh_protocol::limits;
use mesh_protocol::time::Time;
use mesh_protocol::wire::admission::{Admission, AdmissionContext, Input, Output, Refusal};

use super::World;

impl World {
    /// Connects two machines, which then exchange their rosters. Returns false if one refuses the other.
    pub(super) fn meet(&mut self, dialer: usize, listener: usize) -> bool {
        if !self.connect(dialer, listener) {
            return false;
        }
        self.converse([dialer, listener]);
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
            let certificate = self.machines[other].registry.certificate();
            let admitted_s = certificate.map(|it| it.member.grant.issued_s);
            let machine = &mut self.machines[at];
            machine.registry.record_connection(peer, None, now_s);
            machine.registry.record_acceptance(peer);
            // An earlier admission says nothing about a later one: a ticket of another admin is the way to return.
            let is_witness = machine
                .witnessed
                .get(&other)
                .zip(admitted_s)
                .is_some_and(|(all, last)| all.contains(&last));
            let knows =
                machine.heard.contains(&other) || machine.heard.contains(&sponsor) && is_witness;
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
}

#[cfg(test)]
mod tests {
    use mesh_protocol::wire::admission::Roles;

    use super::super::Plan;
    use super::*;

    /// Few seeds meet this case, and each change of the simulation changes which.
    #[test]
    fn a_dialer_that_refuses_the_machine_of_a_revoked_admin_does_not_blame_itself() {
        let mut world = World::new(Plan { members: 4, days: 0, step_days: 1 }, 1);
        let admin = world.join(0, Roles::ADMIN).unwrap();
        let listener = world.join(admin, Roles::MEMBER).unwrap();
        let revoked = world.id(admin);
        world.machines[0].registry.revoke(revoked, world.now_s).unwrap();
        let dialer = world.join(0, Roles::MEMBER).unwrap();
        assert_eq!(world.admit([dialer, listener]), Err(Refusal::RevokedAdmin));
    }
}
