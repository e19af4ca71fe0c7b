//! Membership: trusted members and volunteers, and members that leave or are excluded.
//!
//! The lease machine decides which results of volunteers get a replica or a trusted run. If these
//! disagree, the requester holds a [`Trial`] on its own host, beside its other tasks. A conviction reaches
//! all users after the control latency, and ends the volunteer's membership. All liars return the same
//! false result, so they collude.
//!
//! Not modelled: builds that run again because a result which they have used was withdrawn.

use std::collections::BTreeSet;
use std::sync::Arc;

use mesh_protocol::disclosure::Audience;
use mesh_protocol::peer::{PeerId, StreamId};
use mesh_protocol::sched::audit::{Standings, Trial, TrialStep, Volunteers};
use mesh_protocol::sched::lease::{self, Dispute, Verification};
use mesh_protocol::time::{Span, Time};
use mesh_protocol::wire::admission::{Cohort, Grant, MeshId, Roles, TicketId};
use mesh_protocol::wire::claim::Open;

use super::event_loop::{MeshEvent, MeshSim};
use super::member::{host_of, peer};
use super::tasks;
use crate::kernel::{Purpose, RandomStream};
use crate::platform::HostId;
use crate::simulation::Setup;
use crate::workload::{ObjectId, ObjectOrigin};

/// Roles of the hosts.
pub(super) struct Membership {
    /// Audience of all tasks, if there are volunteers.
    pub(super) audience: Option<Arc<Audience>>,
    excluded: BTreeSet<HostId>,
    /// True if tasks read the bytes that others make, so that requesters track who has them.
    has_products: bool,
}

/// Trial of a volunteer.
pub(super) struct Hearing {
    home: HostId,
    dispute: Box<Dispute>,
    trial: Trial,
}

impl Membership {
    pub(super) fn new(setup: &Setup<'_>, confirms_all: bool) -> Self {
        let has_volunteers = setup.platform.groups.iter().any(|group| group.tickets.is_some());
        // Tasks count as steps of a build, whose outputs are the same on every machine.
        let audience = Audience {
            has_volunteers,
            confirms_all,
            directories: Some(vec!["/".into()]),
            ..Audience::default()
        };
        let mut objects = setup.graph.objects().iter().zip((0..).map(ObjectId));
        let has_products = objects.any(|(object, id)| {
            matches!(object.origin, ObjectOrigin::Product(_))
                && object.bytes > 0
                && !setup.graph.consumers(id).is_empty()
        });
        Self {
            audience: has_volunteers.then(|| Arc::new(audience)),
            excluded: BTreeSet::new(),
            has_products,
        }
    }

    pub(super) fn is_excluded(&self, host: HostId) -> bool {
        self.excluded.contains(&host)
    }
}

impl MeshSim<'_> {
    /// Returns the ticket with which a volunteer has joined. The hosts of a group use its tickets in turn.
    fn ticket(&self, host: HostId) -> Option<TicketId> {
        let tickets = self
            .hosts
            .group(self.setup.platform, host)
            .tickets
            .filter(|_| !self.is_home[host.index()])?;
        let number = (self.hosts.group_index(host) as u128) << 32 | u128::from(host.0 % tickets);
        Some(TicketId(number.to_le_bytes()))
    }

    pub(super) fn is_volunteer(&self, host: HostId) -> bool {
        self.ticket(host).is_some()
    }

    /// Returns the inputs that prepare a requester for volunteers.
    pub(super) fn verification_inputs(&self, host: HostId) -> Vec<lease::Input> {
        if self.membership.audience.is_none() || !self.is_home[host.index()] {
            return Vec::new();
        }
        let seed = RandomStream::of_pair(self.setup.seed, Purpose::Audit, 1, host.0).next_u64();
        let volunteers = Volunteers::new(Standings::default(), self.policies.check_permille, seed);
        let cores = self.hosts.group(self.setup.platform, host).cores;
        vec![lease::Input::Volunteers(Box::new(volunteers)), lease::Input::CheckSlots(cores)]
    }

    /// Returns the input that reports a claim, with the role of its worker.
    pub(super) fn claim_input(
        &self,
        stream: StreamId,
        worker: HostId,
        mut open: Open,
    ) -> lease::Input {
        open.holds.insert(self.keeper_mark);
        let Some(ticket) = self.ticket(worker) else {
            return lease::Input::Opened(stream, peer(worker), open);
        };
        let grant = Grant {
            mesh: MeshId([0; 32]),
            peer: peer(worker),
            roles: Roles::VOLUNTEER,
            name: Cohort::name(ticket, "volunteer"),
            issued_s: 0,
            expires_s: u64::MAX,
        };
        lease::Input::OpenedBy(stream, Box::new(grant), open)
    }

    pub(super) fn on_verification(&mut self, home: HostId, verification: Verification) {
        match verification {
            Verification::Doubted(_) => self.totals.replicated += 1,
            Verification::Dispute(dispute) => {
                self.totals.lies_found += 1;
                let trial = Trial::new(
                    dispute.expected,
                    dispute.ballot.leased - Time::ZERO,
                    self.time() - Time::ZERO,
                );
                self.run_trial(Box::new(Hearing { home, dispute, trial }), Span::ZERO);
            }
            Verification::Convicted(liar) => {
                let at = self.queue.now() + self.setup.platform.control_latency;
                self.queue.schedule(at, MeshEvent::Excluded(liar));
            }
            _ => {}
        }
    }

    fn run_trial(&mut self, hearing: Box<Hearing>, pause: Span) {
        let took = self.draw_duration(tasks::task_of(hearing.dispute.name), hearing.home);
        self.queue
            .schedule(self.queue.now() + pause.into() + took, MeshEvent::TrialRan(hearing, took));
    }

    pub(super) fn on_trial_ran(&mut self, mut hearing: Box<Hearing>) {
        match hearing.trial.record(Some(hearing.dispute.expected), self.time() - Time::ZERO) {
            TrialStep::Run(pause) => self.run_trial(hearing, pause),
            TrialStep::End(result) => {
                let input = lease::Input::Decided(
                    hearing.dispute.ballot.peer,
                    hearing.dispute.work,
                    result,
                );
                self.drive(hearing.home, |member, now, actions| member.lease(now, input, actions));
            }
        }
    }

    pub(super) fn on_excluded(&mut self, liar: PeerId) {
        if !self.membership.excluded.insert(host_of(liar)) {
            return;
        }
        self.totals.liars_found += 1;
        self.totals.liars_found_at += self.queue.now().seconds();
        for home in self.homes.clone() {
            self.drive(home, |member, now, actions| {
                member.lease(now, lease::Input::Excluded(liar), actions)
            });
        }
        self.on_host_down(host_of(liar));
    }

    /// Notifies the requesters of an outage. They forget the objects of a host that is still down.
    pub(super) fn on_outage_detected(&mut self, host: HostId) {
        self.directors.report_outage(host);
        if self.members[host.index()].is_some() {
            return;
        }
        for home in self.homes.clone() {
            self.downloads.forget(home, host);
            if self.membership.has_products {
                self.drive(home, |member, now, actions| {
                    member.lease(now, lease::Input::Left(peer(host)), actions)
                });
            }
        }
    }
}
