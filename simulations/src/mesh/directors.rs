//! External policies in the protocol. Each requester has its own process of the program, which learns
//! the tasks of that requester and the workers that have claimed from it, and places every ready task.
//!
//! The lease machine keeps the verification of volunteers: it places their replicas and checks, and limits the room of
//! new ones. A session keeps the choice of the commands that run on its own host.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use mesh_protocol::sched::force::RunId;
use mesh_protocol::sched::lease::{self, Room};
use mesh_protocol::time::Span;

use super::MeshSim;
use super::event::MeshEvent;
use super::member::{SimMember, host_of, peer};
use super::node_limits::leasable_memory;
use super::tasks::TaskKind;
use super::world::MeshWorld;
use crate::kernel::{EventId, SimTime};
use crate::limits::PROGRAMS_MAX;
use crate::platform::HostId;
use crate::policy::external::message::{Assignment, FreeHost};
use crate::policy::external::{Invocation, Session, describe_task};
use crate::simulation::{RunError, Setup};
use crate::workload::TaskId;

const POLICY: &str = "external";

/// Time without a lease after which a program that waits for nothing counts as stuck. Offers are
/// repeated forever, so the events do not run out.
const STUCK_AFTER: Span = Span::from_s(600);

/// Program of one requester.
struct Director {
    session: Session,
    /// Claimants with room after the last answer; `None` if the program has news or asked for a call.
    seen: Option<Vec<Room>>,
    wake: Option<EventId>,
}

/// Programs of all requesters; none with a policy of real nodes.
#[derive(Default)]
pub(super) struct Directors {
    all: BTreeMap<HostId, Director>,
    /// Requesters that had an event in this instant.
    touched: BTreeSet<HostId>,
    estimates: Vec<f64>,
    /// Last time at which a task became ready or was done.
    progress: SimTime,
}

impl Directors {
    pub(super) fn new(
        setup: &Setup<'_>,
        homes: &[HostId],
        invocation: Option<&Invocation>,
    ) -> Result<Self, RunError> {
        let Some(invocation) = invocation else { return Ok(Self::default()) };
        if homes.len() > PROGRAMS_MAX {
            let reason = format!(
                "users submit from {} hosts, each of which needs a process; at most {PROGRAMS_MAX}",
                homes.len()
            );
            return Err(RunError::Policy { policy: POLICY, at: SimTime::ZERO, reason });
        }
        let director =
            || Director { session: Session::new(invocation.clone(), true), seen: None, wake: None };
        Ok(Self {
            all: homes.iter().map(|home| (*home, director())).collect(),
            estimates: setup.estimates.of(setup.graph, setup.seed),
            ..Self::default()
        })
    }

    pub(super) fn touch(&mut self, host: HostId) {
        if self.all.contains_key(&host) {
            self.touched.insert(host);
        }
    }

    /// Returns the program of a requester, which gets a message at the end of the instant.
    fn inform(&mut self, home: HostId) -> Option<&mut Director> {
        self.touch(home);
        let director = self.all.get_mut(&home)?;
        director.seen = None;
        Some(director)
    }

    pub(super) fn report_known(&mut self, setup: &Setup<'_>, task: TaskId) {
        let Some(&work) = self.estimates.get(task.index()) else { return };
        let home = setup.home(setup.graph.task(task).job);
        if let Some(director) = self.inform(home) {
            director.session.updates.known.push(describe_task(setup.graph, task, work, home));
        }
    }

    /// Reports that a command is no longer ready, because its session has taken it back.
    pub(super) fn withdraw(&mut self, home: HostId, task: TaskId) {
        if let Some(director) = self.inform(home) {
            director.session.withdraw(task);
        }
    }

    pub(super) fn report_done(&mut self, now: SimTime, home: HostId, task: TaskId, host: HostId) {
        self.progress = now;
        if let Some(director) = self.inform(home) {
            director.session.updates.done.push(Assignment { task: task.0, host: host.0 });
        }
    }

    pub(super) fn report_outage(&mut self, host: HostId) {
        self.all.values_mut().for_each(|director| director.session.updates.gone.push(host.0));
    }

    pub(super) fn wake(&mut self, now: SimTime, home: HostId) {
        self.progress = now;
        if let Some(director) = self.inform(home) {
            director.wake = None;
        }
    }

    /// Reports a task as ready if it waits for a lease.
    pub(super) fn offer(&mut self, world: &MeshWorld<'_>, home: HostId, task: TaskId) {
        if world.leases(home).is_some_and(|it| it.is_queued(RunId(task.0.into())))
            && let Some(director) = self.inform(home)
        {
            director.session.offer(task);
            self.progress = world.queue.now();
        }
    }

    /// Returns true if no task runs, and nothing can happen that the programs might wait for.
    fn is_stuck(&self, world: &MeshWorld<'_>) -> bool {
        let Setup { platform, graph, .. } = world.setup;
        let is_idle = |(home, director): (&HostId, &Director)| {
            let member = world.members[home.index()].as_deref();
            director.wake.is_none()
                && member.is_none_or(|member| member.running.is_empty())
                && member.and_then(SimMember::leases).is_none_or(|leases| leases.load().0 == 0)
        };
        world.queue.now() > self.progress + STUCK_AFTER.into()
            && graph.jobs().last().is_none_or(|job| job.arrival < world.queue.now())
            && self.all.iter().all(is_idle)
            && platform
                .groups
                .iter()
                .all(|it| it.churn.is_none() && it.owner.is_none() && it.burst.is_none())
    }
}

/// Returns the claimants of a requester that accept a lease, within the scenario's `ahead`.
fn open_rooms(world: &MeshWorld<'_>, kind: TaskKind, home: HostId) -> Vec<Room> {
    let leases = world.leases(home);
    let rooms = leases.into_iter().flat_map(|leases| leases.rooms(world.time()));
    let rooms = rooms.filter(|room| room.peer.is_some() || kind == TaskKind::Thunks);
    let rooms = rooms.map(|room| Room {
        queue: world.setup.ahead.saturating_sub(room.queued).min(room.queue),
        ..room
    });
    rooms.filter(|room| room.slots + room.queue > 0).collect()
}

impl MeshSim<'_> {
    /// Asks the programs of the requesters for which something has changed in this instant.
    pub(super) fn direct(&mut self) -> Result<(), RunError> {
        for home in std::mem::take(&mut self.directors.touched) {
            let Some(director) =
                self.directors.all.get(&home).filter(|it| !it.session.open.is_empty())
            else {
                continue;
            };
            let rooms = open_rooms(&self.world, self.settings.task_kind, home);
            if !rooms.is_empty() && director.seen.as_ref() != Some(&rooms) {
                self.ask_director(home, &rooms)?;
            }
            let rooms = open_rooms(&self.world, self.settings.task_kind, home);
            if let Some(director) = self.directors.all.get_mut(&home) {
                // The lease machine may have refused a placement.
                director.seen = director.session.updates.ready.is_empty().then_some(rooms);
            }
            if self.directors.is_stuck(&self.world) {
                return Err(RunError::Stuck { policy: POLICY, left: self.tasks.tasks_left });
            }
        }
        Ok(())
    }

    fn ask_director(&mut self, home: HostId, rooms: &[Room]) -> Result<(), RunError> {
        let (setup, at) = (self.world.setup, self.world.queue.now());
        let free = rooms.iter().map(|room| {
            let host = room.peer.map_or(home, host_of);
            let memory = leasable_memory(self.world.group(host));
            FreeHost { host: host.0, idle: room.slots, room: room.slots + room.queue, memory }
        });
        let mut free = Vec::from_iter(free);
        free.sort_by_key(|it| (Reverse(it.idle > 0), self.world.hosts.rank(HostId(it.host))));
        let mut left =
            BTreeMap::from_iter(free.iter().map(|it| (HostId(it.host), (it.room, it.memory))));
        let Some(director) = self.directors.all.get_mut(&home) else { return Ok(()) };
        let answer = director.session.ask((&setup, &self.world.hosts), at, free);
        let (placements, wake) =
            answer.map_err(|reason| RunError::Policy { policy: POLICY, at, reason })?;
        self.world
            .queue
            .replace(&mut director.wake, wake.map(|at| (at, MeshEvent::PolicyWake(home))));
        for Assignment { task, host } in placements {
            let (task, host) = (TaskId(task), HostId(host));
            let invalid =
                |reason| Err(RunError::Placement { policy: POLICY, at, task, host, reason });
            if !self
                .directors
                .all
                .get_mut(&home)
                .is_some_and(|director| director.session.open.remove(&task))
            {
                return invalid("the task is not ready");
            }
            match left.get_mut(&host) {
                None | Some((0, _)) => return invalid("the host has no room"),
                Some((_, memory)) if *memory < setup.graph.task(task).memory => {
                    return invalid("the host has too little memory");
                }
                Some((room, _)) => *room -= 1,
            }
            self.lease(
                home,
                lease::Input::Place(RunId(task.0.into()), (host != home).then(|| peer(host))),
            );
            self.directors.offer(&self.world, home, task);
        }
        Ok(())
    }
}
