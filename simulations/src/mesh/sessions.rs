//! Sessions: each job has an [`Offloader`], which places its tasks before the lease machine sees them.
//!
//! A job of thunks is a session inside its node, like a submitted job: it offers every thunk, and none comes back. A job
//! of commands is a series like that of `mesh xargs`, which submits the next command when the machine has room for it.
//!
//! Not modelled: results that do not hold on the user's host, and the time in which a session learns the
//! cores of a worker.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use mesh_protocol::sched::burst::Backlog;
use mesh_protocol::sched::lease::SessionId;
use mesh_protocol::sched::offload::{
    Effect, Ending, Input, Need, OffloadPolicy, Offloader, OwnPart, Reach, Return, WorkId,
};
use mesh_protocol::time::Time;

use super::event::MeshEvent;
use super::tasks::TaskKind;
use super::world::MeshWorld;
use crate::platform::HostId;
use crate::workload::{JobId, TaskId};

/// Request of a session to its host.
pub(super) enum Step {
    /// Run a command without the node.
    Run(TaskId),
    /// Pass a task to the node.
    Offer(TaskId, SessionId),
    /// Take a command from the node.
    Withdraw(TaskId),
    /// Let the node run offered tasks on this number of cores.
    Lend(SessionId, u32),
}

type Steps = VecDeque<(JobId, Step)>;

/// Sessions of the unfinished jobs.
pub(super) struct Sessions {
    kind: TaskKind,
    open: BTreeMap<JobId, Session>,
    steps: Steps,
    /// Slots that each host has for the commands of others, and their sum.
    slots: Vec<u32>,
    slots_total: usize,
}

struct Session {
    job: JobId,
    home: HostId,
    kind: TaskKind,
    machine: Offloader,
    /// Ready commands for which the machine has had no room.
    unsubmitted: VecDeque<TaskId>,
    at_node: BTreeSet<WorkId>,
    lent: u32,
    timer: Option<Time>,
}

fn id_of(task: TaskId) -> WorkId {
    WorkId(task.0.into())
}

fn task_of(id: WorkId) -> TaskId {
    TaskId(id.0 as u32)
}

impl Sessions {
    pub(super) fn new(kind: TaskKind, hosts: usize) -> Self {
        Self {
            kind,
            open: BTreeMap::new(),
            steps: Steps::new(),
            slots: vec![0; hosts],
            slots_total: 0,
        }
    }

    pub(super) fn next_step(&mut self) -> Option<(JobId, Step)> {
        self.steps.pop_front()
    }

    /// Adds a ready task. The first one of a job opens its session.
    pub(super) fn submit(&mut self, world: &mut MeshWorld<'_>, task: TaskId) {
        let job = world.setup.graph.task(task).job;
        let is_first = !self.open.contains_key(&job);
        let session = self.open.entry(job).or_insert_with(|| Session::new(world, job, self.kind));
        if is_first && self.kind == TaskKind::Thunks {
            session.apply(world.time(), Input::Cores(world.cores(session.home)), &mut self.steps);
        }
        let input = match self.kind {
            TaskKind::Thunks => Input::Submit(id_of(task), Need::Thunk { has_devices: false }),
            TaskKind::Commands => {
                session.unsubmitted.push_back(task);
                Input::Last(false)
            }
        };
        self.apply(world, job, &[input]);
    }

    /// Returns true if a task was offered, and has neither ended nor come back.
    pub(super) fn is_at_node(&self, world: &MeshWorld<'_>, task: TaskId) -> bool {
        let session = self.open.get(&world.setup.graph.task(task).job);
        session.is_some_and(|it| it.at_node.contains(&id_of(task)))
    }

    /// Applies a report of the node about an offered task.
    pub(super) fn report(
        &mut self,
        world: &mut MeshWorld<'_>,
        task: TaskId,
        input: impl FnOnce(WorkId) -> Input,
    ) {
        let job = world.setup.graph.task(task).job;
        self.apply(world, job, &[input(id_of(task))]);
    }

    /// Records that a task has succeeded, on any host.
    pub(super) fn end(&mut self, world: &mut MeshWorld<'_>, task: TaskId) {
        let job = world.setup.graph.task(task).job;
        let record = &world.records[task.index()];
        let ending = Ending::Ran((record.finished - record.started).into());
        let id = id_of(task);
        match self.kind {
            TaskKind::Thunks => self.apply(world, job, &[Input::Settled(id)]),
            TaskKind::Commands => {
                self.apply(world, job, &[Input::Settled(id), Input::Ended(id, ending)])
            }
        }
    }

    /// Ends the session of a job that is done.
    pub(super) fn close(&mut self, job: JobId) {
        let Some(session) = self.open.remove(&job) else { return };
        debug_assert!(session.at_node.is_empty() && session.machine.running() == 0);
        debug_assert!(session.lent == 0 || self.kind == TaskKind::Thunks);
        self.steps.extend((session.lent > 0).then(|| (job, Step::Lend(session.id(), 0))));
    }

    pub(super) fn on_timer(&mut self, world: &mut MeshWorld<'_>, job: JobId) {
        let Some(session) = self.open.get_mut(&job) else { return };
        session.timer.take_if(|at| *at <= world.time());
        self.apply(world, job, &[Input::Tick]);
    }

    /// Counts the slots of a host that has become available or unavailable.
    pub(super) fn update_slots(
        &mut self,
        world: &mut MeshWorld<'_>,
        host: HostId,
        is_owner_active: bool,
    ) {
        if self.kind == TaskKind::Thunks {
            return;
        }
        let works = world.member(host).is_some() && !is_owner_active && !world.is_volunteer(host);
        let slots = if works { world.cores(host) } else { 0 };
        let before = std::mem::replace(&mut self.slots[host.index()], slots);
        self.slots_total = self.slots_total + slots as usize - before as usize;
        for job in self.open.keys().filter(|_| slots != before) {
            world.queue.schedule(world.queue.now(), MeshEvent::SessionTimer(*job));
        }
    }

    /// Returns the commands of a host's users that its node does not know.
    pub(super) fn backlogs(&self, home: HostId) -> impl Iterator<Item = Backlog> {
        let series =
            self.open.values().filter(move |it| it.home == home && it.kind == TaskKind::Commands);
        series.map(|it| it.machine.backlog(it.unsubmitted.len()))
    }

    fn apply(&mut self, world: &mut MeshWorld<'_>, job: JobId, inputs: &[Input]) {
        let Some(session) = self.open.get_mut(&job) else { return };
        let now = world.time();
        inputs.iter().for_each(|input| session.apply(now, *input, &mut self.steps));
        if self.kind == TaskKind::Commands {
            let total = self.slots_total - self.slots[session.home.index()] as usize;
            session.continue_series(now, total, &mut self.steps);
        }
        let deadline = session
            .machine
            .next_deadline()
            .into_iter()
            .chain(session.machine.recall_deadline())
            .min();
        if let Some(at) = deadline.filter(|at| session.timer.is_none_or(|timer| *at < timer)) {
            session.timer = Some(at);
            world.queue.schedule(at.into(), MeshEvent::SessionTimer(job));
        }
    }
}

impl Session {
    fn new(world: &MeshWorld<'_>, job: JobId, kind: TaskKind) -> Self {
        let graph = world.setup.graph;
        let home = world.setup.home(job);
        let group = world.group(home);
        let mut tasks = graph.jobs()[job.index()].tasks.clone().map(TaskId);
        // A user whose host is too small passes `--remote-only`.
        let fits = tasks.all(|task| graph.task(task).memory <= group.memory);
        let reach = if fits { Reach::Overflow } else { Reach::All };
        let policy = OffloadPolicy { jobs: group.cores as usize, reach, has_own_cores: false };
        let part = match kind {
            TaskKind::Thunks => OwnPart::CoresOfNode,
            TaskKind::Commands => OwnPart::Nothing,
        };
        Self {
            job,
            home,
            kind,
            machine: Offloader::new(policy).with_thunks(part),
            unsubmitted: VecDeque::new(),
            at_node: BTreeSet::new(),
            lent: 0,
            timer: None,
        }
    }

    fn id(&self) -> SessionId {
        SessionId(self.job.0.into())
    }

    /// Submits the commands for which there is room.
    fn continue_series(&mut self, now: Time, slots: usize, steps: &mut Steps) {
        self.apply(now, Input::Slots(slots), steps);
        while self.machine.has_room()
            && let Some(task) = self.unsubmitted.pop_front()
        {
            self.apply(now, Input::Submit(id_of(task), Need::Anywhere), steps);
        }
        self.apply(now, Input::Last(self.unsubmitted.is_empty()), steps);
    }

    /// Applies an input, and the answers to its effects.
    fn apply(&mut self, now: Time, input: Input, steps: &mut Steps) {
        if let Input::Settled(id) = input {
            self.at_node.remove(&id);
        }
        let mut effects = Vec::new();
        self.machine.handle(now, input, &mut effects);
        let mut answers = Vec::new();
        for effect in effects {
            match (effect, self.kind) {
                (Effect::Run(id), _) => steps.push_back((self.job, Step::Run(task_of(id)))),
                (Effect::Offer(id), kind) => {
                    let is_command = kind == TaskKind::Commands;
                    self.at_node.insert(id);
                    steps.push_back((self.job, Step::Offer(task_of(id), self.id())));
                    answers.extend(is_command.then_some(Input::Posted(id)));
                }
                (Effect::Withdraw(id) | Effect::Fail(id, _), TaskKind::Commands) => {
                    if self.at_node.remove(&id) {
                        steps.push_back((self.job, Step::Withdraw(task_of(id))));
                        answers.extend([Input::Settled(id), Input::Returned(id, Return::NoResult)]);
                    }
                }
                (Effect::Fail(id, _), TaskKind::Thunks) => answers.push(Input::Settled(id)),
                (Effect::Withdraw(_) | Effect::Recall(..) | Effect::Drop(_), _) => {
                    unreachable!("no thunk comes back, and no command is wide or halted")
                }
            }
        }
        let lent = self.machine.lent_cores();
        if std::mem::replace(&mut self.lent, lent) != lent {
            steps.push_back((self.job, Step::Lend(self.id(), lent)));
        }
        answers.into_iter().for_each(|answer| self.apply(now, answer, steps));
    }
}
