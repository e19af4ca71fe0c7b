//! Runs recorded commands on the cores of this machine and on other members, several at a time.

pub(super) mod build_tools;
mod deferring;
mod elsewhere;
mod experience;
pub(super) mod item;

use std::collections::VecDeque;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use mesh_protocol::disclosure::Rule;
use mesh_recorder::{
    BuildError, Footprint, OnlyHere, Prediction, RecordOptions, RecordedCommand, RecordedEnd,
    Recorder,
};
use mesh_store::Store;
use tokio::runtime::Handle;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::task::JoinSet;

use self::elsewhere::{Elsewhere, OtherMembers, has_changed};
use self::item::Items;
use crate::args::PoolArgs;
use crate::commands::counted;
use crate::config::{BuildSettings, Config, SendSettings, home};
use crate::error::CliError;
use crate::exit;
use crate::ui::stderr;

/// A command to run.
pub(super) struct Task<T> {
    /// Data by which the caller knows it.
    pub(super) tag: T,
    pub(super) command: RecordedCommand,
    pub(super) options: RecordOptions,
    /// Words in which it differs from the other commands, and which may name its files.
    pub(super) items: Items,
}

/// A command that has ended.
pub(super) struct Finished<T> {
    pub(super) task: Task<T>,
    pub(super) started: SystemTime,
    pub(super) time: Duration,
    pub(super) end: Result<RecordedEnd, BuildError>,
    /// Name of the other member that ran it.
    pub(super) member: Option<String>,
}

/// End of the work on one command.
enum Ended<T> {
    Here(Finished<T>),
    Elsewhere(Finished<T>),
    /// It has to run on this machine, for this reason; none if it was withdrawn.
    Returned(Task<T>, Option<OnlyHere>),
}

/// The commands that have not ended, and the places at which they run.
pub(super) struct Pool<T> {
    recorder: Recorder,
    others: Option<OtherMembers>,
    /// Maximum number of commands that run on this machine.
    jobs: usize,
    is_remote_only: bool,
    has_network: bool,
    works: JoinSet<Ended<T>>,
    /// Number of commands that run here, and of those that are offered to other members.
    here: usize,
    elsewhere: usize,
    /// Commands that wait for this machine.
    waiting: VecDeque<Task<T>>,
    /// No more commands start.
    is_halted: bool,
    is_stopped: bool,
    /// Number of commands in which a signal may have made a watched call fail.
    disturbed: u64,
    interrupted: Signal,
    terminated: Signal,
    /// Exit code for the signal that this process has received.
    pub(super) signalled: Option<u8>,
}

impl<T: Send + 'static> Pool<T> {
    /// Creates a pool for commands in the project around `directory`.
    pub(super) async fn open(
        store: &Store,
        directory: &Path,
        args: &PoolArgs,
    ) -> Result<Self, CliError> {
        let home = home::directory()?;
        let settings = BuildSettings::of(&Config::of_project()?, args.into());
        let (is_local, rule) = (settings.keeps_commands(args), Arc::new(rule_of(args)?));
        if is_local && args.is_remote_only() {
            stderr::write_line(
                "mesh: everything runs here, because of --local or the setting send.local",
            );
        }
        // With one job, each command may depend on the previous one.
        let others = match is_local || args.network || args.jobs == Some(1) {
            true => None,
            false => OtherMembers::open(store, &home, directory, args, rule).await,
        };
        let listen = |kind| signal(kind).map_err(CliError::io("listening to signals"));
        Ok(Self {
            recorder: Recorder::new(store.clone(), &home),
            others,
            jobs: args.jobs.unwrap_or_else(mesh_node::node::cores) as usize,
            is_remote_only: args.is_remote_only(),
            has_network: args.network,
            works: JoinSet::new(),
            here: 0,
            elsewhere: 0,
            waiting: VecDeque::new(),
            is_halted: false,
            is_stopped: false,
            disturbed: 0,
            interrupted: listen(SignalKind::interrupt())?,
            terminated: listen(SignalKind::terminate())?,
            signalled: None,
        })
    }

    /// Returns the number of commands that have started and not ended.
    pub(super) fn running(&self) -> usize {
        self.here + self.elsewhere
    }

    /// Returns the number of commands that can run at the same time, as far as it is known.
    pub(super) fn width(&self) -> usize {
        self.jobs + self.elsewhere
    }

    /// Returns true if another command can start somewhere.
    pub(super) fn has_room(&self) -> bool {
        let others = self.others.as_ref();
        let is_wanted = !self.is_remote_only || !others.is_some_and(OtherMembers::is_useful);
        let has_room = is_wanted && self.here < self.jobs
            || others.is_some_and(|others| others.has_room(self.elsewhere));
        has_room && !self.is_halted && self.waiting.len() < self.jobs
    }

    /// Tells this machine's node that `left` more commands will start, so that a burst can find workers for them.
    /// Calls `left` only when a report is due.
    pub(super) fn report_backlog(&mut self, left: impl FnOnce() -> usize) {
        if let Some(others) = &mut self.others {
            others.update(
                || if self.is_halted { 0 } else { left() },
                if self.is_remote_only { 0 } else { self.jobs },
            );
        }
    }

    /// Adds files that all commands may use. Calls `footprint` only if there are other members.
    pub(super) fn expect(&mut self, footprint: impl FnOnce() -> Footprint) {
        if let Some(others) = &mut self.others {
            others.experience.learn(&Items::new(), footprint());
        }
    }

    /// Starts a command: here if a core is free, and otherwise on another member.
    pub(super) fn start(&mut self, mut task: Task<T>) {
        task.options.is_one_of_many = true;
        task.options.has_footprint = self.others.is_some();
        let is_wanted = self.is_remote_only || self.here >= self.jobs;
        // The room that the caller has seen may be gone, which is no reason to run it here against the user's wish.
        let offered = if self.is_remote_only { 0 } else { self.elsewhere };
        let others = self.others.as_ref().filter(|it| is_wanted && it.has_room(offered));
        let offer = others.and_then(|others| {
            let last = self.recorder.last_footprint(&task.command, task.options);
            Some((others.elsewhere(), others.experience.predict(&task.items, last)?))
        });
        match offer {
            Some(offer) => {
                self.elsewhere += 1;
                self.spawn(task, Some(offer));
            }
            None => self.start_here(task),
        }
    }

    /// Starts a command on this machine, as soon as it has room.
    pub(super) fn start_here(&mut self, mut task: Task<T>) {
        task.options.is_one_of_many = true;
        task.options.has_footprint = self.others.is_some();
        task.options.has_network |= self.has_network;
        self.waiting.push_back(task);
        self.start_waiting();
    }

    fn start_waiting(&mut self) {
        while !self.is_halted
            && self.here < self.jobs
            && let Some(task) = self.waiting.pop_front()
        {
            self.here += 1;
            self.spawn(task, None);
        }
    }

    fn spawn(&mut self, task: Task<T>, offer: Option<(Elsewhere, Prediction)>) {
        let (recorder, runtime) = (self.recorder.clone(), Handle::current());
        self.works.spawn_blocking(move || runtime.block_on(run(&recorder, task, offer)));
    }

    /// Returns true if no command runs, and none will.
    pub(super) fn is_idle(&self) -> bool {
        self.works.is_empty() && (self.is_halted || self.waiting.is_empty())
    }

    /// Waits until a command has ended, or until there may be room for another one. With `is_last`, no more commands
    /// follow, so that free cores take back those that no member has started.
    pub(super) async fn next(&mut self, is_last: bool) -> Result<Option<Finished<T>>, CliError> {
        self.start_waiting();
        if let Some(others) = self.others.as_ref().filter(|_| is_last && !self.is_remote_only) {
            others.elsewhere().withdraw(self.jobs - self.here).await;
        }
        let signal = tokio::select! {
            biased;
            _ = self.interrupted.recv() => 2,
            _ = self.terminated.recv() => 15,
            ended = self.works.join_next() => {
                let ended = ended.transpose().map_err(|error| CliError::new(exit::INTERNAL, error))?;
                return Ok(ended.and_then(|ended| self.on_end(ended)));
            }
            () = has_changed(self.others.as_ref()) => return Ok(None),
        };
        // Processes on this machine get the signal from the recorder.
        self.signalled = Some(exit::SIGNALLED + signal);
        self.halt();
        self.stop_others().await;
        Ok(None)
    }

    fn on_end(&mut self, ended: Ended<T>) -> Option<Finished<T>> {
        let mut finished = match ended {
            Ended::Here(finished) => {
                self.here -= 1;
                finished
            }
            Ended::Elsewhere(finished) => {
                self.elsewhere -= 1;
                finished
            }
            Ended::Returned(task, reason) => {
                self.elsewhere -= 1;
                if let (Some(others), Some(reason)) =
                    (&mut self.others, reason.filter(|_| !self.is_halted))
                {
                    others.refuse(reason);
                }
                self.start_here(task);
                return None;
            }
        };
        if let (Some(others), Ok(end)) = (&mut self.others, &mut finished.end) {
            others.learn(&finished.task.items, end, finished.time, finished.member.is_some());
        }
        // A test that has failed in this way runs again.
        let is_disturbed = finished.end.as_ref().is_ok_and(|end| end.is_disturbed);
        self.disturbed += u64::from(is_disturbed && !finished.task.options.is_test);
        Some(finished)
    }

    /// Starts no more commands.
    pub(super) fn halt(&mut self) {
        self.is_halted = true;
    }

    /// Returns true if no more commands start.
    pub(super) fn is_halted(&self) -> bool {
        self.is_halted
    }

    /// Returns true if the commands that run were asked to end.
    pub(super) fn is_stopped(&self) -> bool {
        self.is_stopped || self.signalled.is_some()
    }

    /// Starts no more commands, and ends those that run.
    pub(super) async fn stop(&mut self) {
        (self.is_halted, self.is_stopped) = (true, true);
        self.recorder.stop_all();
        self.stop_others().await;
    }

    async fn stop_others(&self) {
        if let Some(others) = &self.others {
            others.elsewhere().stop().await;
        }
    }

    /// Writes the list of what other members have received, if the arguments ask for it.
    pub(super) fn write_report(&self, store: &Store, args: &PoolArgs) -> Result<(), CliError> {
        let sent = self.others.as_ref().map(OtherMembers::take_sent).unwrap_or_default();
        args.report.as_deref().map_or(Ok(()), |path| sent.write(store, path))
    }

    /// Prints the reasons why this machine ran commands that others were asked to run, and warns of signals.
    pub(super) fn explain_refusals(&self) {
        for line in self.others.iter().flat_map(OtherMembers::refusals) {
            stderr::write_line(format_args!("mesh: {line}"));
        }
        if self.disturbed > 0 {
            stderr::write_line(format_args!(
                "mesh: a signal may have interrupted a system call in {}; --network runs commands unwatched",
                counted(self.disturbed, "command")
            ));
        }
    }
}

/// Returns the rule for the variables of a pool's commands. The caller prepares each environment with it.
pub(super) fn rule_of(args: &PoolArgs) -> Result<Rule, CliError> {
    SendSettings::of(&Config::of_project()?).rule(&args.variables)
}

/// Ends the commands that an error leaves behind. The runtime would wait for them.
impl<T> Drop for Pool<T> {
    fn drop(&mut self) {
        self.recorder.stop_all();
    }
}

async fn run<T>(
    recorder: &Recorder,
    task: Task<T>,
    offer: Option<(Elsewhere, Prediction)>,
) -> Ended<T> {
    let (started, begin) = (SystemTime::now(), Instant::now());
    let finished =
        |task, end, member| Finished { task, started, time: begin.elapsed(), end, member };
    let (command, options) = (task.command.clone(), task.options);
    let Some((elsewhere, prediction)) = offer else {
        let end = recorder.run(command, options).await;
        return Ended::Here(finished(task, end, None));
    };
    if let Some(known) = recorder.repeat(&command, options).transpose() {
        return Ended::Elsewhere(finished(task, known, None));
    }
    match elsewhere.run(recorder, command, &prediction, options).await {
        Ok(Ok((end, member))) => Ended::Elsewhere(finished(task, Ok(end), Some(member))),
        Ok(Err(reason)) => Ended::Returned(task, reason),
        Err(error) => Ended::Elsewhere(finished(task, Err(error), None)),
    }
}
