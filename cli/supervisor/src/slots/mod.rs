//! Distributes the cores between thunks and the commands that the build runs itself.
//!
//! Goals: thunks and unmodelled commands together use no more cores than there are slots, but no
//! core is idle because the build waits. A command that waits for a thunk lends its slot. One thunk
//! may always run, so that no command waits forever.
//!
//! A command also lends its slot to its descendants, while one of them is a command or waits for a thunk. So any
//! program may start the tools: `cargo`, a script in Python, or `cmake -E cmake_link_script`.
//!
//! In a mesh, the thunk of a waiting call may run elsewhere. The build then gets a further token for
//! each such call, a *loan*, so that it keeps more cores busy than this machine has. It then has more
//! *jobs* (recipes) than slots, and its commands take turns by their jobs. They no longer wait for
//! thunks, because other members would wait, too, for the calls that follow them.
//!
//! Non-goals: shells, `make`, `mkdir` and similar programs are not counted, because they mostly wait
//! or end at once. Commands of one job do not wait for each other. They may be parts of one
//! pipeline, in which one would wait for the other forever.
//!
//! The machine receives events. It returns the number of slots for thunks, the number of jobserver
//! tokens to take, and the commands that may start. It never waits itself.
//!
//! ```text
//!   implicit slot:   commands (if one is active)   or   one thunk
//!   tokens in pipe:  taken by make for a command   or   by us for a thunk
//! ```

pub(crate) mod build_command;
mod idle_jobs;
pub(crate) mod jobserver;
pub(crate) mod pace;
mod parallel_tools;
pub(crate) mod slot_manager;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use mesh_watch::Pid;

/// Number of thunks that may always run, because a command may wait for one in ways that mesh does not see, for example
/// by reading a pipe. No command waits for a slot unless more are running.
const THUNK_SLOTS_MIN: u32 = 1;

/// Number of jobs of a command that sets no limit, unless the mesh can use more.
const UNLIMITED_JOBS: u32 = 256;

/// Maximum number of jobs that mesh chooses. Each call that waits is a process and a thread.
const JOBS_MAX: u32 = 1024;

/// Number of jobs that a build command may run through the jobserver.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Jobs {
    /// At most this number.
    Limited(u32),
    /// Any number, as with `make -j`.
    Unlimited,
    /// As many as the mesh can use.
    OfMesh,
    /// The same for a client that looks for tokens only when one of its jobs ends.
    OfMeshInAdvance,
}

/// Returns the number of jobs that keep all slots busy. Workers fetch the inputs of a few further thunks in advance.
pub(crate) fn jobs_for(own_slots: u32, remote_slots: u32) -> u32 {
    own_slots.saturating_add(remote_slots.saturating_add(remote_slots.div_ceil(4)).min(JOBS_MAX))
}

/// An unmodelled command that has not ended.
#[derive(Clone, Copy, Debug)]
struct Command {
    /// The nearest command among its ancestors.
    parent: Option<Pid>,
    /// Its job, if it takes turns with others.
    job: Option<Pid>,
}

/// The state machine of one build's slots.
#[derive(Debug)]
pub(crate) struct Slots {
    total: u32,
    /// The build takes a token for each command beside the first.
    has_clients: bool,
    commands: BTreeMap<Pid, Command>,
    /// Processes whose calls and opens wait for thunks, each with the nearest command among itself and its ancestors.
    waits: Vec<(Pid, Option<Pid>)>,
    /// Number of tokens that this process has taken.
    tokens: u32,
    /// Number of tokens in the pipe.
    free_tokens: u32,
    jobs: Jobs,
    /// Number of slots of other members.
    remote: u32,
    /// The build may have more jobs than slots.
    is_wide: bool,
    is_memory_scarce: bool,
    running: u32,
    wanted: u32,
    held: VecDeque<Pid>,
    /// The build command has ended, and thunks may use all slots.
    ended: bool,
}

impl Slots {
    /// Creates the machine for `total` slots. `has_clients`: the build command uses our jobserver.
    pub(crate) fn new(total: u32, has_clients: bool) -> Self {
        Self {
            total: total.max(1),
            has_clients,
            commands: BTreeMap::new(),
            waits: Vec::new(),
            tokens: 0,
            free_tokens: total.max(1) - 1,
            jobs: Jobs::Limited(0),
            remote: 0,
            is_wide: false,
            is_memory_scarce: false,
            running: 0,
            wanted: 0,
            held: VecDeque::new(),
            ended: false,
        }
    }

    /// Allows loans until the build runs this number of jobs.
    pub(crate) fn with_jobs(self, jobs: Jobs) -> Self {
        let slots = Self { jobs, ..self };
        Self { is_wide: slots.loans_max() > 0, ..slots }
    }

    /// Updates the number of slots of other members.
    pub(crate) fn set_remote(&mut self, slots: u32) {
        self.remote = slots;
        // Jobs that were started for a worker remain when it leaves.
        self.is_wide |= slots > 0;
    }

    /// Returns true if commands take turns by their jobs.
    pub(crate) fn is_wide(&self) -> bool {
        self.is_wide
    }

    /// Returns the number of thunks that keep all machines busy, and the number of them that the build starts by itself.
    pub(crate) fn parallelism(&self) -> (u32, u32) {
        (jobs_for(self.total, self.remote), if self.has_clients { self.total } else { 1 })
    }

    /// Returns true if loans keep the workers busy even if every job waits for its thunk.
    pub(crate) fn fills_mesh(&self) -> bool {
        self.loans_max() > 0 && self.loans_max().saturating_add(self.total) >= self.remote
    }

    /// Records whether the memory suffices for further commands.
    pub(crate) fn set_memory_scarce(&mut self, is_scarce: bool) {
        self.is_memory_scarce = is_scarce;
    }

    fn loans_max(&self) -> u32 {
        let of_mesh = jobs_for(self.total, self.remote);
        let jobs = match self.jobs {
            Jobs::Limited(jobs) => jobs,
            Jobs::OfMesh | Jobs::OfMeshInAdvance if self.remote > 0 => of_mesh,
            // Without workers, waiting thunks let `mesh burst` start some.
            _ => of_mesh.max(UNLIMITED_JOBS),
        };
        jobs.saturating_sub(self.total)
    }

    /// Returns the number of tokens that should exist in addition to those of the slots.
    pub(crate) fn loans_wanted(&self) -> u32 {
        match self.jobs == Jobs::OfMeshInAdvance && self.remote > 0 {
            true => self.loans_max(),
            false => self.waiting().min(self.loans_max()),
        }
    }

    /// Returns true if thunks get their slots by tokens.
    fn counts_tokens(&self) -> bool {
        self.has_clients && self.loans_wanted() == 0
    }

    /// Updates the number of running thunks, and of ready ones that wait for a slot.
    pub(crate) fn load(&mut self, running: u32, wanted: u32) {
        (self.running, self.wanted) = (running, wanted);
    }

    /// Adds an unmodelled command that is about to start. It may start when [`Slots::release`]
    /// returns it. Its `ancestors` begin with its parent.
    pub(crate) fn command(
        &mut self,
        pid: Pid,
        job: Option<Pid>,
        ancestors: impl IntoIterator<Item = Pid>,
    ) {
        // A command that becomes another one keeps its turn.
        let job = job.filter(|_| self.commands.get(&pid).is_none_or(|known| known.job.is_some()));
        let has_started = self
            .commands
            .insert(pid, Command { parent: self.first_command(ancestors), job })
            .is_some();
        if has_started { self.held.push_front(pid) } else { self.held.push_back(pid) }
    }

    /// Returns the commands that occupy slots, each after its job.
    pub(crate) fn working(&self) -> impl Iterator<Item = (Pid, Pid)> {
        let started = self.active_commands().filter(|pid| !self.held.contains(pid));
        started.filter_map(|pid| Some((self.commands[&pid].job?, pid)))
    }

    /// Lets other jobs use the slot of this one, because its commands do not.
    pub(crate) fn excuse(&mut self, job: Pid) {
        self.commands.values_mut().filter(|it| it.job == Some(job)).for_each(|it| it.job = None);
    }

    /// Returns true if a command waits for its turn.
    pub(crate) fn has_held(&self) -> bool {
        !self.held.is_empty()
    }

    /// Removes a command that has ended, or that became a program that is not counted.
    pub(crate) fn remove_command(&mut self, pid: Pid) {
        self.commands.remove(&pid);
        self.held.retain(|held| *held != pid);
    }

    /// Records that this process waits for a thunk.
    pub(crate) fn begin_wait(&mut self, pid: Pid, ancestors: impl IntoIterator<Item = Pid>) {
        self.waits.push((pid, self.first_command([pid].into_iter().chain(ancestors))));
    }

    /// Records that this process no longer waits.
    pub(crate) fn end_wait(&mut self, pid: Pid) {
        if let Some(position) = self.waits.iter().position(|(process, _)| *process == pid) {
            self.waits.swap_remove(position);
        }
    }

    /// Records that the build command has ended.
    pub(crate) fn end(&mut self) {
        self.ended = true;
    }

    /// Updates the number of tokens that were taken, and of those in the pipe.
    pub(crate) fn tokens(&mut self, held: u32, free: u32) {
        (self.tokens, self.free_tokens) = (held, free);
    }

    /// Returns the number of tokens to take.
    pub(crate) fn tokens_wanted(&self) -> u32 {
        if self.ended || !self.counts_tokens() {
            return 0;
        }
        let beside = self.lent();
        (self.running + self.wanted).saturating_sub(beside).min(self.total - 1)
    }

    /// Returns the number of slots that thunks may use.
    pub(crate) fn thunk_slots(&self) -> u32 {
        if self.ended {
            return self.total;
        }
        let slots = if self.counts_tokens() {
            self.tokens + self.lent()
        } else {
            self.total.saturating_sub(self.active())
        };
        slots.max(THUNK_SLOTS_MIN)
    }

    /// Returns the next command that may start.
    pub(crate) fn release(&mut self) -> Option<Pid> {
        if self.held.is_empty() {
            return None;
        }
        if !self.is_wide {
            let has_others = self.commands.len() > self.held.len();
            let has_room = self.running <= self.thunk_slots();
            return if has_others || has_room { self.held.pop_front() } else { None };
        }
        let working: BTreeSet<Pid> = self.working().map(|(job, _)| job).collect();
        let room = if self.is_memory_scarce { 1 } else { self.total as usize };
        let may_start = |pid: &Pid| {
            let job = self.commands[pid].job;
            working.len() < room || job.is_none_or(|job| working.contains(&job))
        };
        self.held.remove(self.held.iter().position(may_start)?)
    }

    /// Returns true if the build does more than wait for thunks.
    pub(crate) fn is_working(&self) -> bool {
        self.waits.is_empty() || self.is_busy()
    }

    /// Returns true if an unmodelled command runs and does not wait for a thunk.
    fn is_busy(&self) -> bool {
        self.active_commands().any(|pid| !self.held.contains(&pid))
    }

    /// Returns the first of these processes that is a command. Ancestors are costly to find, and most builds have no
    /// command most of the time.
    fn first_command(&self, processes: impl IntoIterator<Item = Pid>) -> Option<Pid> {
        if self.commands.is_empty() {
            return None;
        }
        processes.into_iter().find(|pid| self.commands.contains_key(pid))
    }

    /// Returns the commands that wait neither for a thunk nor for another command.
    fn active_commands(&self) -> impl Iterator<Item = Pid> {
        let for_thunks = self.waits.iter().map(|(_, command)| command);
        let for_commands = self.commands.values().map(|command| &command.parent);
        let idle: BTreeSet<&Pid> = for_thunks.chain(for_commands).flatten().collect();
        self.commands.keys().copied().filter(move |pid| !idle.contains(pid))
    }

    /// Returns the number of calls and opens that wait for thunks.
    fn waiting(&self) -> u32 {
        u32::try_from(self.waits.len()).unwrap_or(u32::MAX)
    }

    fn active(&self) -> u32 {
        u32::try_from(self.active_commands().count()).unwrap_or(u32::MAX)
    }

    /// Returns the number of slots that the build has and does not use: that of each job that waits,
    /// and the implicit one while no command is active. In `nm a.o | awk …`, awk only looks active.
    fn lent(&self) -> u32 {
        let theirs = (self.total - 1).saturating_sub(self.tokens + self.free_tokens) + 1;
        (self.waiting() + u32::from(self.active() == 0)).min(theirs)
    }
}

#[cfg(test)]
mod tests;
