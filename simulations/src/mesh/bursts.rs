//! Hosts that run only when the first user's burst starts them: [`mesh_protocol::sched::burst`] in virtual time.

use std::collections::BTreeMap;

use mesh_protocol::sched::burst::{
    Backlog, Burst, BurstPolicy, Effect, Input, POLL_INTERVAL, WorkerId,
};
use mesh_protocol::sched::claim;
use mesh_protocol::time::Span;

use super::MeshSim;
use super::event::MeshEvent;
use super::member::host_of;
use super::store::Store;
use crate::kernel::{Purpose, RandomStream, SimDuration, SimTime};
use crate::platform::{HostId, OnDemand, Platform};

pub(super) struct SimBurst {
    machine: Burst,
    limits: OnDemand,
    free: Vec<HostId>,
    workers: BTreeMap<HostId, SimWorker>,
}

struct SimWorker {
    id: WorkerId,
    /// End of its cold start.
    up_at: SimTime,
    last_work: SimTime,
    is_stopped: bool,
}

impl SimBurst {
    /// Returns the burst of the group that has one.
    pub(super) fn of(platform: &Platform) -> Option<Self> {
        let at = platform.groups.iter().position(|group| group.burst.is_some())?;
        let first = platform.first_host(at);
        let (group, limits) = (&platform.groups[at], platform.groups[at].burst?);
        let machine = Burst::new(BurstPolicy {
            workers_max: group.count,
            slots: group.cores,
            start_time: SimDuration::from_seconds(limits.cold_start.mean()).into(),
            idle_time: limits.idle.into(),
            is_priced: limits.is_priced,
            core_time_max: limits.budget.map(Span::from),
            budget_period: None,
        });
        Some(Self {
            machine,
            limits,
            free: (first..first + group.count).map(HostId).collect(),
            workers: BTreeMap::new(),
        })
    }
}

impl MeshSim<'_> {
    /// Does what `mesh burst` does at each poll, and what its workers do by themselves.
    pub(super) fn poll_burst(&mut self) {
        let (now, time) = (self.world.queue.now(), self.world.time());
        let Some(mut burst) = self.burst.take() else { return };
        let mut inputs = self.start_and_end_hosts(&mut burst);
        if let Some(leases) = self.world.homes.first().and_then(|home| self.world.leases(*home)) {
            let mut backlog = leases.backlog(time);
            for (peer, held, _, slots) in leases.claimants() {
                let Some(worker) = burst.workers.get_mut(&host_of(peer)) else { continue };
                backlog.slots = backlog.slots.saturating_sub(slots);
                if leases.scores().get(Some(peer)).is_some_and(|it| it.succeeded > 0) {
                    inputs.push(Input::Delivered(worker.id));
                }
                if held > 0 {
                    worker.last_work = now;
                    inputs.push(Input::Working(worker.id));
                }
            }
            let commands = self.sessions.backlogs(self.world.homes[0]);
            inputs.push(Input::Backlog(commands.fold(backlog, Backlog::and)));
        }
        let mut effects = Vec::new();
        inputs.into_iter().for_each(|input| burst.machine.handle(time, input, &mut effects));
        for effect in effects {
            match effect {
                Effect::Start(workers) => {
                    for (id, host) in workers.zip(std::iter::from_fn(|| burst.free.pop())) {
                        let mut random =
                            RandomStream::new(self.world.setup.seed, Purpose::ColdStart, id);
                        let up_at = now
                            + SimDuration::from_seconds(
                                burst.limits.cold_start.sample(&mut random),
                            );
                        burst.workers.insert(
                            host,
                            SimWorker { id, up_at, last_work: up_at, is_stopped: false },
                        );
                    }
                }
                Effect::Stop(id) => {
                    burst.workers.values_mut().for_each(|it| it.is_stopped |= it.id == id)
                }
            }
        }
        self.world.totals.summary.burst_core_s =
            SimDuration::from(burst.machine.core_time()).seconds();
        if burst.machine.end().is_none() {
            self.world.queue.schedule(now + POLL_INTERVAL.into(), MeshEvent::BurstPoll);
        }
        self.burst = Some(burst);
    }

    fn start_and_end_hosts(&mut self, burst: &mut SimBurst) -> Vec<Input> {
        let (now, OnDemand { idle, lifetime, .. }) = (self.world.queue.now(), burst.limits);
        let is_over = |it: &SimWorker| {
            it.is_stopped || now >= it.last_work + idle || now >= it.up_at + lifetime
        };
        let mut ended = Vec::new();
        for (host, worker) in burst.workers.extract_if(.., |_, it| is_over(it)) {
            self.drive(host, |member, now, actions| {
                member.claim(now, claim::Input::Drain(Span::ZERO), actions);
                member.on_timer(now, actions);
            });
            self.on_host_down(host);
            self.world.stores[host.index()] = Store::new(self.world.group(host).store);
            burst.free.push(host);
            ended.push(Input::Ended(worker.id));
        }
        for (host, worker) in &burst.workers {
            if worker.up_at <= now && self.world.members[host.index()].is_none() {
                self.start_host(*host);
            }
        }
        ended
    }
}
