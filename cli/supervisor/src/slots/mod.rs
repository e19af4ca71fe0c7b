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
//! each such call, a *loan*, so that it keeps more cores busy than this machine has.
//!
//! Non-goals: shells, `make` and similar programs are not counted, because they mostly wait.
//! Commands that start while another runs do not wait for a slot. They may be parts of one
//! pipeline, in which the other would wait for them forever.
//!
//! The machine receives events. It returns the number of slots for thunks, the number of jobserver
//! tokens to take, and the commands that may start. It never waits itself.
//!
//! ```text
//!   implicit slot:   commands (if one is active)   or   one thunk
//!   tokens in pipe:  taken by make for a command   or   by us for a thunk
//! ```

pub(crate) mod build_command;
pub(crate) mod jobserver;
pub(crate) mod slot_manager;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// Id of a process of the build.
pub(crate) type Pid = u32;

/// Number of thunks that may always run, because a command may wait for one in ways that mesh does not see, for example
/// by reading a pipe. No command waits for a slot unless more are running.
const THUNK_SLOTS_MIN: u32 = 1;

/// The state machine of one build's slots.
#[derive(Debug)]
pub(crate) struct Slots {
    total: u32,
    /// The build takes a token for each command beside the first.
    has_clients: bool,
    /// Unmodelled commands that have not ended, each with the nearest command among its ancestors.
    commands: BTreeMap<Pid, Option<Pid>>,
    /// Processes whose calls and opens wait for thunks, each with the nearest command among itself and its ancestors.
    waits: Vec<(Pid, Option<Pid>)>,
    /// Number of tokens that this process has taken.
    tokens: u32,
    /// Number of tokens in the pipe.
    free_tokens: u32,
    /// Maximum number of loans.
    loans_max: u32,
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
            loans_max: 0,
            running: 0,
            wanted: 0,
            held: VecDeque::new(),
            ended: false,
        }
    }

    /// Allows loans until the build runs this number of jobs.
    pub(crate) fn with_jobs(self, jobs: u32) -> Self {
        Self { loans_max: jobs.saturating_sub(self.total), ..self }
    }

    /// Returns the number of tokens that should exist in addition to those of the slots.
    pub(crate) fn loans_wanted(&self) -> u32 {
        self.waiting().min(self.loans_max)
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
    pub(crate) fn command(&mut self, pid: Pid, ancestors: impl IntoIterator<Item = Pid>) {
        self.commands.insert(pid, self.first_command(ancestors));
        self.held.push_back(pid);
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
        let others = self.commands.len() - self.held.len();
        // Other members would wait, too, for the calls that follow the command.
        let has_room = self.running <= self.thunk_slots() || self.loans_wanted() > 0;
        if others > 0 || has_room { self.held.pop_front() } else { None }
    }

    /// Returns true if an unmodelled command runs and does not wait for a thunk.
    pub(crate) fn is_busy(&self) -> bool {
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
        let idle: BTreeSet<&Pid> = for_thunks.chain(self.commands.values()).flatten().collect();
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
mod tests {
    use super::*;

    #[test]
    fn a_serial_build_leaves_all_slots_to_thunks_until_it_runs_a_command() {
        let mut slots = Slots::new(2, false);
        slots.load(2, 5);
        assert_eq!(slots.thunk_slots(), 2);
        slots.command(10, []);
        assert_eq!(slots.thunk_slots(), 1);
        assert_eq!(slots.release(), None, "two thunks still run");
        assert!(!slots.is_busy());
        slots.load(1, 5);
        assert_eq!(slots.release(), Some(10));
        assert!(slots.is_busy());
        slots.command(11, []);
        assert_eq!(slots.release(), Some(11), "it may be the other end of a pipe");
        assert_eq!(slots.thunk_slots(), 1, "a command may wait for a thunk unseen");
        slots.begin_wait(10, []);
        slots.begin_wait(11, []);
        assert_eq!(slots.thunk_slots(), 2);
        slots.end_wait(10);
        assert_eq!(slots.thunk_slots(), 1);
        slots.remove_command(10);
        slots.remove_command(11);
        assert_eq!(slots.thunk_slots(), 2);
    }

    #[test]
    fn a_command_lends_its_slot_to_its_descendants() {
        let mut slots = Slots::new(4, false);
        slots.command(10, [1]);
        assert_eq!((slots.release(), slots.thunk_slots()), (Some(10), 3));
        slots.command(12, [11, 10, 1]);
        assert_eq!((slots.release(), slots.thunk_slots()), (Some(12), 3), "only the second works");
        slots.begin_wait(13, [12, 11, 10, 1]);
        slots.begin_wait(14, [12, 11, 10, 1]);
        assert_eq!((slots.thunk_slots(), slots.is_busy()), (4, false));
        slots.end_wait(13);
        assert_eq!(slots.thunk_slots(), 4);
        slots.end_wait(14);
        slots.begin_wait(20, [1]);
        assert_eq!((slots.thunk_slots(), slots.is_busy()), (3, true), "the call is of another job");
        slots.remove_command(12);
        assert_eq!(slots.thunk_slots(), 3);
    }

    #[test]
    fn a_parallel_build_shares_its_tokens() {
        let mut slots = Slots::new(4, true);
        assert_eq!((slots.thunk_slots(), slots.tokens_wanted()), (1, 0));
        slots.load(1, 9);
        assert_eq!(slots.tokens_wanted(), 3);
        slots.tokens(2, 0);
        assert_eq!(slots.thunk_slots(), 3, "make has one");
        slots.begin_wait(7, []);
        assert_eq!(slots.thunk_slots(), 4, "and waits for a thunk with it");
        slots.end_wait(7);
        slots.tokens(2, 1);
        slots.load(1, 0);
        assert_eq!(slots.tokens_wanted(), 0, "what is not used goes back");
    }

    #[test]
    fn a_command_that_reads_from_a_waiting_call_does_not_keep_its_slot() {
        let mut slots = Slots::new(2, true);
        slots.tokens(0, 0);
        slots.begin_wait(1, []);
        slots.command(2, []);
        assert_eq!(slots.thunk_slots(), 1, "one job compiles, and the other runs a command");
        slots.begin_wait(3, []);
        assert_eq!(slots.thunk_slots(), 2);
    }

    #[test]
    fn waiting_calls_get_loans_up_to_the_number_of_jobs() {
        let mut slots = Slots::new(2, true).with_jobs(5);
        slots.load(2, 3);
        for (pid, loans) in (1..).zip([1, 2, 3, 3, 3]) {
            slots.begin_wait(pid, []);
            assert_eq!(
                (slots.loans_wanted(), slots.tokens_wanted(), slots.thunk_slots()),
                (loans, 0, 2)
            );
        }
        slots.command(9, []);
        assert_eq!((slots.release(), slots.thunk_slots()), (Some(9), 1));
        (1..=5).for_each(|pid| slots.end_wait(pid));
        assert_eq!(slots.loans_wanted(), 0);
    }

    #[test]
    fn one_slot_serves_a_waiting_command() {
        let mut slots = Slots::new(1, true);
        slots.command(3, []);
        assert_eq!(slots.release(), Some(3));
        assert_eq!(slots.thunk_slots(), 1);
        slots.begin_wait(3, []);
        assert_eq!(slots.thunk_slots(), 1);
        slots.end_wait(3);
        slots.end();
        assert_eq!(slots.thunk_slots(), 1);
    }
}
