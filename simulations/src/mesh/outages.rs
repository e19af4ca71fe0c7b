//! Starts and outages of hosts, and the times at which their owners use them.

use mesh_protocol::sched::{lease, member, offer};
use mesh_protocol::wire::claim::Capabilities;

use super::MeshSim;
use super::event::{MeshEvent, StreamEnd};
use super::member::SimMember;
use super::tasks::{MIB, PLATFORM};
use crate::kernel::{Purpose, RandomStream, SimTime};
use crate::platform::{HostId, OutageKind};

/// Standard deviation of the logarithm by which the benchmark of a node misses its speed on the tasks.
const BENCHMARK_ERROR: f64 = 0.1;

impl MeshSim<'_> {
    /// Starts a host with new state machines. Objects on its disk remain.
    pub(super) fn start_host(&mut self, host: HostId) {
        if self.membership.is_excluded(host) {
            return;
        }
        let group = self.world.group(host);
        let settings = (self.settings, self.world.is_home[host.index()]);
        let mut random =
            RandomStream::new(self.world.setup.seed, Purpose::Policy, u64::from(host.0));
        let seed = random.next_u64();
        let measured = self.world.hosts.speed(host) * libm::exp(BENCHMARK_ERROR * random.normal());
        let me = Capabilities::new(PLATFORM, group.cores, group.memory / MIB);
        let me =
            if self.settings.lacks_speeds { me } else { me.with_speed((measured * 1000.0) as u32) };
        let has_volunteers = self.membership.audience.is_some();
        let member = SimMember::new(
            self.world.time(),
            me,
            settings,
            (seed, group.cores),
            (self.simulation, has_volunteers),
        );
        let (owner_active, inputs) = (
            self.owner_active[host.index()],
            self.membership.verification_inputs(&self.world, host, self.settings.check_permille),
        );
        self.world.members[host.index()] = Some(Box::new(member));
        self.sessions.update_slots(&mut self.world, host, owner_active);
        self.drive(host, |member, now, actions| {
            member.set_owner_active(now, owner_active, actions);
            member.lease(now, lease::Input::Members(1), actions);
            inputs.into_iter().for_each(|input| member.lease(now, input, actions));
        });
        if self.world.queue.fired() > 0 {
            // Requesters repeat their offers for a new member.
            let is_volunteer = self.world.is_volunteer(host);
            self.offers.note_start(host, is_volunteer);
            for at in 0..self.world.homes.len() {
                self.drive(self.world.homes[at], |member, now, actions| match is_volunteer {
                    true => member.offer_to_volunteers(now, offer::Input::Joined, actions),
                    false => member.handle(now, member::Input::Joined, actions),
                });
            }
        }
    }

    pub(super) fn on_owner_active(&mut self, host: HostId, owner_active: bool) {
        self.owner_active[host.index()] = owner_active;
        self.sessions.update_slots(&mut self.world, host, owner_active);
        self.drive(host, |member, now, actions| {
            member.set_owner_active(now, owner_active, actions)
        });
        if !owner_active {
            self.world.schedule_outage(OutageKind::OwnerActive, host);
        }
    }

    /// Takes a host down without notice, like a power failure. Its streams break when others detect
    /// the outage.
    pub(super) fn on_host_down(&mut self, host: HostId) {
        let Some(member) = self.world.members[host.index()].take() else { return };
        self.world.totals.count_departure(self.world.queue.now());
        self.world.incarnations[host.index()] += 1;
        for running in member.running.values() {
            if let Some(event) = running.event {
                self.world.queue.cancel(event);
            }
            self.world.totals.count_lost_time((self.world.queue.now() - running.since).seconds());
            self.world.totals.summary.aborted += 1;
        }
        let (now, platform) = (self.world.time(), self.world.setup.platform);
        let detected_at = self.world.queue.now() + platform.detection_delay;
        self.world.detected_at[host.index()] = detected_at;
        for &index in member.streams[StreamEnd::Worker as usize].values() {
            let stream = &mut self.streams[index as usize];
            let (home, _, served) = stream.at(StreamEnd::Requester);
            let timeout =
                stream.heartbeats.map(|beats| beats.timeout(now, platform.control_latency.into()));
            stream.break_off();
            self.count_heartbeats(index, StreamEnd::Worker);
            self.world
                .queue
                .schedule(detected_at, MeshEvent::MessageReceived(index, StreamEnd::Requester));
            if let Some(at) = timeout.filter(|at| SimTime::from(*at) <= detected_at) {
                // By then the requester has the claim, which may still be on its way.
                let event = MeshEvent::WorkerSilent(home, served, at);
                self.world.queue.schedule(self.world.queue.now() + platform.control_latency, event);
            }
        }
        self.world.stores[host.index()].unpin_all();
        self.downloads.interrupt(&mut self.world, host);
        self.world.queue.schedule(detected_at, MeshEvent::OutageDetected(host));
    }
}
