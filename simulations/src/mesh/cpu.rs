//! CPU time that nodes use on machines shared by several hosts ([`crate::platform::CpuCosts`]).
//!
//! An event with a cost takes effect after its CPU time has passed, under processor sharing of the
//! machine's cores. A node handles its events one after the other, and so does a user's command.
//! Sandboxes are created and removed independently.

use std::collections::{BTreeMap, VecDeque};

use mesh_protocol::wire::claim::FromRequester;

use super::event::{MeshEvent, Message};
use super::streams::ClaimStream;
use super::world::MeshWorld;
use crate::kernel::{EventId, EventQueue, Processors, SimDuration};
use crate::platform::{CpuCosts, HostId, Platform, SharedMachine};

/// CPUs of the shared machines.
pub(super) struct SharedCpus {
    shared: Vec<SharedCpu>,
    /// Queue of each thread. The thread is working on the first entry.
    threads: BTreeMap<(HostId, Thread), VecDeque<(SimDuration, MeshEvent)>>,
}

struct SharedCpu {
    processors: Processors<CpuWork>,
    /// Event at which the next work item ends.
    timer: Option<EventId>,
}

/// Thread that handles its events one after the other.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Thread {
    /// Node of a host.
    Node,
    /// Command of the host's user.
    User,
}

enum CpuWork {
    /// First entry of a thread's queue.
    First(HostId, Thread),
    /// Event that belongs to no thread.
    Alone(MeshEvent),
}

/// Host that uses CPU time, the position of its machine, and the thread, if the work belongs to
/// one.
pub(super) struct CpuUser {
    host: HostId,
    machine: usize,
    thread: Option<Thread>,
}

impl SharedCpus {
    pub(super) fn new(platform: &Platform) -> Self {
        let shared = |machine: &SharedMachine| SharedCpu {
            processors: Processors::new(machine.cores),
            timer: None,
        };
        Self { shared: platform.machines.iter().map(shared).collect(), threads: BTreeMap::new() }
    }

    /// Delays an event by its CPU time.
    pub(super) fn use_cpu(
        &mut self,
        queue: &mut EventQueue<MeshEvent>,
        user: CpuUser,
        cost: SimDuration,
        event: MeshEvent,
    ) {
        let CpuUser { host, machine, thread } = user;
        let Some(thread) = thread else {
            return self.start(queue, machine, cost, CpuWork::Alone(event));
        };
        let waiting = self.threads.entry((host, thread)).or_default();
        waiting.push_back((cost, event));
        if waiting.len() == 1 {
            self.start(queue, machine, cost, CpuWork::First(host, thread));
        }
    }

    fn start(
        &mut self,
        queue: &mut EventQueue<MeshEvent>,
        machine: usize,
        cost: SimDuration,
        work: CpuWork,
    ) {
        let now = queue.now();
        self.shared[machine].processors.add(now, cost, work);
        self.schedule_next_end(queue, machine);
    }

    fn schedule_next_end(&mut self, queue: &mut EventQueue<MeshEvent>, machine: usize) {
        let shared = &mut self.shared[machine];
        let next = shared.processors.next_end();
        queue.replace(&mut shared.timer, next.map(|at| (at, MeshEvent::CpuTimeElapsed(machine))));
    }

    /// Ends the first work item of a machine, and returns its event.
    pub(super) fn complete(
        &mut self,
        queue: &mut EventQueue<MeshEvent>,
        machine: usize,
    ) -> Option<MeshEvent> {
        let now = queue.now();
        let shared = &mut self.shared[machine];
        shared.timer = None;
        let event = match shared.processors.complete(now)? {
            CpuWork::Alone(event) => Some(event),
            CpuWork::First(host, thread) => {
                let waiting = self.threads.entry((host, thread)).or_default();
                let done = waiting.pop_front();
                if let Some((cost, _)) = waiting.front() {
                    shared.processors.add(now, *cost, CpuWork::First(host, thread));
                }
                done.map(|(_, event)| event)
            }
        };
        self.schedule_next_end(queue, machine);
        event
    }
}

/// Returns the user and the CPU time of an event, or `None` if its host shares no machine.
pub(super) fn cost(
    world: &MeshWorld<'_>,
    streams: &[ClaimStream],
    event: &MeshEvent,
) -> Option<(CpuUser, SimDuration)> {
    if world.setup.platform.machines.is_empty() {
        return None;
    }
    let half = |cost: SimDuration| SimDuration::from_ns(cost.ns() / 2);
    let by = |host, thread, cost: &dyn Fn(CpuCosts) -> SimDuration| {
        let machine = world.group(host).machine?;
        let costs = world.setup.platform.machines[machine].costs;
        Some((CpuUser { host, machine, thread }, cost(costs)))
    };
    let home = |task| world.setup.home(world.setup.graph.task(task).job);
    match event {
        MeshEvent::OfferReceived(host, ..) => by(*host, Some(Thread::Node), &|costs| costs.message),
        MeshEvent::MessageReceived(index, end) => {
            let (host, ..) = streams[*index as usize].at(*end);
            by(host, Some(Thread::Node), &|costs| costs.message)
        }
        MeshEvent::SendMessage(index, to, message) => {
            let (host, ..) = streams[*index as usize].at(to.other());
            let is_lease = matches!(**message, Message::FromRequester(FromRequester::Lease(_)));
            by(host, Some(Thread::Node), &|costs| match is_lease {
                true => costs.message + half(costs.lease),
                false => costs.message,
            })
        }
        MeshEvent::OutputsFetched(_, receipt) => {
            by(receipt.home, Some(Thread::Node), &|costs| half(costs.lease))
        }
        MeshEvent::TaskSubmitted(task) => {
            by(home(*task), Some(Thread::User), &|costs| half(costs.submit))
        }
        MeshEvent::ResultReceived(host, _) => {
            by(*host, Some(Thread::User), &|costs| half(costs.submit))
        }
        MeshEvent::SandboxStarted(host, ..) => by(*host, None, &|costs| half(costs.sandbox)),
        MeshEvent::Executed(host, _, run) => {
            let member = world.members[host.index()].as_ref();
            let running = member.and_then(|member| member.running.get(run))?;
            if running.is_lie { None } else { by(*host, None, &|costs| half(costs.sandbox)) }
        }
        _ => None,
    }
}
