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
use mesh_protocol::sched::audit::{Reputations, Trial, TrialStep, Volunteers};
use mesh_protocol::sched::lease::{self, Verification};
use mesh_protocol::time::{Span, Time};
use mesh_protocol::wire::admission::{Cohort, Grant, MeshId, Roles};
use mesh_protocol::wire::claim::Open;

use super::MeshSim;
use super::event::{Hearing, MeshEvent};
use super::member::{host_of, peer};
use super::tasks;
use super::world::MeshWorld;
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

impl Hearing {
    /// Schedules the next execution.
    fn run(self: Box<Self>, world: &mut MeshWorld<'_>, pause: Span) {
        let took = world.draw_duration(tasks::task_of(self.dispute.name), self.home);
        world
            .queue
            .schedule(world.queue.now() + pause.into() + took, MeshEvent::TrialRan(self, took));
    }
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

    /// Returns the inputs that prepare a requester for volunteers.
    pub(super) fn verification_inputs(
        &self,
        world: &MeshWorld<'_>,
        host: HostId,
        check_permille: u32,
    ) -> Vec<lease::Input> {
        if self.audience.is_none() || !world.is_home[host.index()] {
            return Vec::new();
        }
        let seed = RandomStream::of_pair(world.setup.seed, Purpose::Audit, 1, host.0).next_u64();
        let volunteers = Volunteers::new(Reputations::default(), check_permille, seed);
        let cores = world.group(host).cores;
        vec![lease::Input::Volunteers(Box::new(volunteers)), lease::Input::CheckSlots(cores)]
    }

    /// Returns the input that reports a claim, with the role of its worker.
    pub(super) fn claim_input(
        &self,
        world: &MeshWorld<'_>,
        stream: StreamId,
        worker: HostId,
        open: Open,
    ) -> lease::Input {
        let Some(ticket) = world.ticket(worker) else {
            return lease::Input::Opened(stream, peer(worker), open);
        };
        let grant = Grant {
            mesh: MeshId([0; 32]),
            peer: peer(worker),
            roles: Roles::VOLUNTEER,
            name: Cohort::name(ticket, "volunteer"),
            issued_s: 0,
            expires_s: u64::MAX,
            ticket: None,
        };
        lease::Input::OpenedBy(stream, Box::new(grant), open)
    }
}

impl MeshSim<'_> {
    pub(super) fn on_verification(&mut self, home: HostId, verification: Verification) {
        match verification {
            Verification::Doubted(_) => self.world.totals.summary.replicated += 1,
            Verification::Dispute(dispute) => {
                self.world.totals.summary.lies_found += 1;
                let trial = Trial::new(
                    dispute.expected,
                    dispute.ballot.leased - Time::ZERO,
                    self.world.time() - Time::ZERO,
                );
                Box::new(Hearing { home, dispute, trial }).run(&mut self.world, Span::ZERO);
            }
            Verification::Convicted(liar) => {
                let at = self.world.queue.now() + self.world.setup.platform.control_latency;
                self.world.queue.schedule(at, MeshEvent::Excluded(liar));
            }
            _ => {}
        }
    }

    pub(super) fn on_trial_ran(&mut self, mut hearing: Box<Hearing>) {
        match hearing.trial.record(Some(hearing.dispute.expected), self.world.time() - Time::ZERO) {
            TrialStep::Run(pause) => hearing.run(&mut self.world, pause),
            TrialStep::End(result) => {
                let input = lease::Input::Decided(
                    hearing.dispute.ballot.peer,
                    hearing.dispute.work,
                    result,
                );
                self.lease(hearing.home, input);
            }
        }
    }

    pub(super) fn on_excluded(&mut self, liar: PeerId) {
        if !self.membership.excluded.insert(host_of(liar)) {
            return;
        }
        self.world.totals.count_liar(self.world.queue.now());
        for home in self.world.homes.clone() {
            self.lease(home, lease::Input::Excluded(liar));
        }
        self.on_host_down(host_of(liar));
    }

    /// Notifies the requesters of an outage. They forget the objects of a host that is still down.
    pub(super) fn on_outage_detected(&mut self, host: HostId) {
        self.directors.report_outage(host);
        self.sessions.update_slots(&mut self.world, host, self.owner_active[host.index()]);
        if self.world.members[host.index()].is_some() {
            return;
        }
        for home in self.world.homes.clone() {
            self.downloads.forget(home, host);
            if self.membership.has_products {
                self.lease(home, lease::Input::Left(peer(host)));
            }
        }
    }
}
