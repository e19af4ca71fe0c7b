//! Commands of a pool on other members.
//!
//! Commands are offered to other members while this machine is busy. Those that have ended show which files the next
//! ones will use.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use mesh_node::control::{Answerer, BuildSession};
use mesh_node::driver::{Driver, Offload, Progress, Watcher};
use mesh_protocol::disclosure::Rule;
use mesh_protocol::name::{OutputRef, ThunkName};
use mesh_protocol::peer::PeerId;
use mesh_protocol::sched::burst::Backlog;
use mesh_protocol::sched::force::ForcePolicy;
use mesh_recorder::{
    BuildError, OnlyHere, Prediction, RecordOptions, RecordedCommand, RecordedEnd, Recorder,
    RemoteCommand, RemotePlanner,
};
use mesh_sandbox::{Engine, EngineError, RunFuture, SandboxJob};
use mesh_store::Store;
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::experience::Experience;
use super::item::Items;
use crate::args::PoolArgs;
use crate::commands::{counted, members, short};
use crate::ui::sent::SentLedger;

/// Time for which no command is offered after nobody has claimed one.
const PAUSE: Duration = Duration::from_secs(20);

/// Number of commands that are offered besides those that run, so that a worker always has a next one.
const AHEAD: usize = 2;

/// Number of commands that may come back before one has succeeded.
const REFUSALS_MAX: u64 = 4;

/// Number of different reasons for that which are printed.
const REASONS_MAX: usize = 8;

/// Mean time of a command that is worth the way to another member and back.
const TIME_MIN: Duration = Duration::from_millis(20);

/// Interval at which the backlog is reported, and at which a pool looks whether workers have joined.
const UPDATE_INTERVAL: Duration = Duration::from_millis(250);

/// Decides which commands other members run.
pub(super) struct OtherMembers {
    elsewhere: Elsewhere,
    pub(super) experience: Experience,
    /// Commands that other members ran, and those that came back.
    pub(super) accepted: u64,
    refused: u64,
    /// The first reasons why they came back, with their numbers.
    reasons: BTreeMap<String, u64>,
    /// Number and total time of the commands that ran here; with `is_forced`, of all.
    timed: (u32, Duration),
    is_forced: bool,
    has_workers: bool,
    opened: Instant,
    updated: Instant,
    report: Box<dyn Fn(Backlog) + Send>,
}

impl OtherMembers {
    /// Connects to the node of this machine. Returns nothing if it does not run.
    pub(super) async fn open(
        store: &Store,
        home: &Path,
        directory: &Path,
        args: &PoolArgs,
        rule: Arc<Rule>,
    ) -> Option<Self> {
        let session = BuildSession::open(home).await.ok()??;
        let report = Box::new(session.backlog_reporter());
        let planner = RemotePlanner::new(store.clone(), home, directory, &args.share, rule).ok()?;
        let elsewhere = Elsewhere::new(store, home, session, planner);
        elsewhere.workers.lock().sent = args.report.as_ref().map(|_| SentLedger::default());
        let experience = Experience::new(directory.to_owned());
        Some(Self {
            has_workers: elsewhere.find_workers(),
            opened: Instant::now(),
            updated: Instant::now(),
            report,
            elsewhere,
            experience,
            accepted: 0,
            refused: 0,
            reasons: BTreeMap::new(),
            timed: (0, Duration::ZERO),
            is_forced: args.is_remote_only(),
        })
    }

    pub(super) fn elsewhere(&self) -> Elsewhere {
        self.elsewhere.clone()
    }

    /// Returns the list of what other members have received.
    pub(super) fn take_sent(&self) -> SentLedger {
        self.elsewhere.workers.lock().sent.take().unwrap_or_default()
    }

    /// Returns true if other members run the commands, as far as anybody knows.
    pub(super) fn is_useful(&self) -> bool {
        self.has_room(0)
    }

    /// Returns true if another command may be offered while `offered` have not ended.
    pub(super) fn has_room(&self, offered: usize) -> bool {
        let running = self.elsewhere.workers.lock().running.len();
        (self.has_workers || self.is_forced)
            && self.is_worth_it()
            && !self.elsewhere.is_paused()
            && offered < 2 * running + AHEAD
    }

    /// Returns true if the commands are long enough for other members, and do not keep coming back.
    fn is_worth_it(&self) -> bool {
        (self.is_forced || self.run_time() > TIME_MIN)
            && self.experience.are_independent()
            && self.refused < REFUSALS_MAX + self.accepted
    }

    /// Returns the mean time of a command. Until one has ended, that is the time for which the first ones have run.
    fn run_time(&self) -> Duration {
        let (count, time) = self.timed;
        time.checked_div(count).unwrap_or_else(|| self.updated - self.opened)
    }

    /// Looks for workers from time to time, and reports the commands that they could take from `slots` own cores.
    pub(super) fn update(&mut self, left: impl FnOnce() -> usize, slots: usize) {
        if self.updated.elapsed() < UPDATE_INTERVAL {
            return;
        }
        (self.updated, self.has_workers) = (Instant::now(), self.elsewhere.find_workers());
        let thunks = if self.is_worth_it() { left() as u64 } else { 0 };
        (self.report)(Backlog { thunks, run_time: self.run_time().into(), slots: slots as u32 });
    }

    /// Learns from a command that has ended.
    pub(super) fn learn(
        &mut self,
        items: &Items,
        end: &mut RecordedEnd,
        time: Duration,
        is_remote: bool,
    ) {
        let of_tests = end.inputs.iter().flatten().map(|it| it.footprint(&self.elsewhere.store));
        for footprint in end.footprint.take().into_iter().chain(of_tests) {
            self.experience.learn(items, footprint);
        }
        if end.is_reused {
            return;
        }
        self.accepted += u64::from(is_remote);
        if !is_remote || self.is_forced {
            self.timed = (self.timed.0 + 1, self.timed.1 + time);
        }
    }

    /// Counts a command that came back.
    pub(super) fn refuse(&mut self, reason: OnlyHere) {
        self.refused += 1;
        self.note(reason);
    }

    /// Returns a line for each reason why commands came back.
    pub(super) fn refusals(&self) -> impl Iterator<Item = String> {
        self.reasons.iter().map(|(reason, count)| {
            let hint = if reason.contains("a connection") {
                "; other members have no network (see --network)"
            } else {
                ""
            };
            format!("{} had to run here: {reason}{hint}", counted(*count, "command"))
        })
    }

    /// Records a reason for the end of the run.
    pub(super) fn note(&mut self, reason: OnlyHere) {
        if self.reasons.len() < REASONS_MAX || self.reasons.contains_key(&reason.0) {
            *self.reasons.entry(reason.0).or_default() += 1;
        }
    }
}

/// Completes when another command may have room.
pub(super) async fn has_changed(others: Option<&OtherMembers>) {
    match others {
        Some(others) => {
            drop(tokio::time::timeout(UPDATE_INTERVAL, others.elsewhere.started.notified()).await)
        }
        None => std::future::pending().await,
    }
}

/// The mesh, as far as it runs commands. Clones share it.
#[derive(Clone)]
pub(super) struct Elsewhere {
    store: Store,
    home: PathBuf,
    driver: Driver,
    pub(super) planner: RemotePlanner,
    workers: Arc<Mutex<Workers>>,
    /// Notified when a worker starts a command.
    started: Arc<Notify>,
}

/// State of the members that run commands.
#[derive(Default)]
struct Workers {
    running: BTreeSet<ThunkName>,
    /// Commands that have not ended, running or not.
    offered: BTreeSet<ThunkName>,
    /// Offered commands that this machine runs instead.
    withdrawn: BTreeSet<ThunkName>,
    /// The member that last started each command, and the names of all members.
    places: BTreeMap<ThunkName, PeerId>,
    names: BTreeMap<PeerId, String>,
    /// Members that have received each offered command.
    leased: BTreeMap<ThunkName, Vec<PeerId>>,
    /// Set if a report has to list what they receive.
    sent: Option<SentLedger>,
    /// Reasons why commands came back.
    failures: BTreeMap<ThunkName, Arc<str>>,
    /// Time at which they are asked again, because nobody claimed a command.
    paused_until: Option<Instant>,
    /// A command has depended on chance, so that the others get thunks of their own at once.
    has_chance: bool,
}

impl Elsewhere {
    fn new(store: &Store, home: &Path, session: BuildSession, planner: RemotePlanner) -> Self {
        let (workers, started) = (Arc::default(), Arc::default());
        // A command that nobody else runs is recorded on this machine, without a sandbox.
        let policy =
            ForcePolicy { machine_attempts: 1, keep_going: true, ..ForcePolicy::default() };
        let (engine, watcher) =
            (Arc::new(NoEngine), watcher(Arc::clone(&workers), Arc::clone(&started)));
        let driver = Driver::start_in_session(
            store.clone(),
            session,
            engine,
            Offload::All,
            policy,
            1,
            watcher,
        );
        Self { store: store.clone(), home: home.to_owned(), driver, planner, workers, started }
    }

    /// Returns true if any worker is connected. A new one ends a pause.
    fn find_workers(&self) -> bool {
        let connected = members::connected_workers().unwrap_or_default();
        let mut workers = self.workers.lock();
        for member in &connected {
            if workers.names.insert(member.peer, member.name.clone()).is_none() {
                workers.paused_until = None;
            }
        }
        !connected.is_empty()
    }

    /// Ends all commands that other members run.
    pub(super) async fn stop(&self) {
        self.driver.cancel("it was interrupted").await;
    }

    fn is_paused(&self) -> bool {
        self.workers.lock().paused_until.is_some_and(|until| until > Instant::now())
    }

    /// Takes back offered commands that nobody has started, because this machine has room for them.
    pub(super) async fn withdraw(&self, count: usize) {
        let names: Vec<ThunkName> = {
            let mut workers = self.workers.lock();
            let idle = workers.offered.difference(&workers.running);
            let names: Vec<_> = idle
                .filter(|name| !workers.withdrawn.contains(name))
                .take(count)
                .copied()
                .collect();
            workers.withdrawn.extend(&names);
            names
        };
        for name in names {
            self.driver.withdraw(name).await;
        }
    }

    /// Runs a command on another member, and makes its changes here. Returns its end and the name of the member, or
    /// why this machine has to run it; no reason if it was withdrawn.
    pub(super) async fn run(
        &self,
        recorder: &Recorder,
        command: RecordedCommand,
        prediction: &Prediction,
        mut options: RecordOptions,
    ) -> Result<Result<(RecordedEnd, String), Option<OnlyHere>>, BuildError> {
        options.is_new |= self.workers.lock().has_chance;
        loop {
            let mut planned = match self.planner.plan(command.clone(), prediction, options) {
                Ok(planned) => planned,
                Err(reason) => return Ok(Err(Some(reason))),
            };
            let is_known = self.store.find_reduction(planned.name)?.is_some();
            let member = match self.force(&mut planned).await {
                Ok(member) => member,
                Err(reason) => return Ok(Err(reason)),
            };
            let Some(result) =
                self.store.find_reduction(planned.name)?.and_then(|it| planned.result(&it))
            else {
                return Ok(Err(Some(OnlyHere("its result disappeared from the store".to_owned()))));
            };
            let is_of_others = recorder.has_other_answers(&planned, &result);
            match recorder.adopt(&planned, &result, is_known || is_of_others)? {
                // The memo has the result for other files.
                Err(_) if is_of_others && !options.is_new => options.is_new = true,
                Err(reason) if reason.needs_own_run() && !options.is_new => {
                    (options.is_new, self.workers.lock().has_chance) = (true, true);
                }
                adopted => return Ok(adopted.map(|end| (end, member)).map_err(Some)),
            }
        }
    }

    /// Forces the thunk of a command, and answers its queries meanwhile. Returns the name of the member.
    async fn force(&self, command: &mut RemoteCommand) -> Result<String, Option<OnlyHere>> {
        let answerer = Answerer::register(&self.home, command.name).await;
        let answerer = answerer.map_err(|error| OnlyHere(error.to_string()))?;
        let output = OutputRef { thunk: command.name, tag: command.tag.clone() };
        self.driver.add(command.name, Arc::clone(&command.thunk)).await;
        self.workers.lock().offered.insert(command.name);
        let answer = tokio::select! {
            answer = self.driver.demand(output) => answer.map_err(|error| error.reason),
            Err(error) = answerer.serve(|query| command.answer(query)) => Err(error.to_string().into()),
        };
        let mut workers = self.workers.lock();
        workers.offered.remove(&command.name);
        for member in workers.leased.remove(&command.name).into_iter().flatten() {
            workers.sent.iter_mut().for_each(|sent| sent.add_command(member, command));
        }
        let member = match workers.places.remove(&command.name) {
            Some(peer) => workers.names.get(&peer).cloned().unwrap_or_else(|| short(peer)),
            None => "another member".to_owned(),
        };
        answer.map(|_| member).map_err(|reason| {
            let reason = workers.failures.remove(&command.name).unwrap_or(reason);
            let is_withdrawn = workers.withdrawn.remove(&command.name);
            command
                .refusal
                .clone()
                .or_else(|| (!is_withdrawn).then(|| OnlyHere(reason.to_string())))
        })
    }
}

/// Returns a watcher that knows which commands run.
fn watcher(workers: Arc<Mutex<Workers>>, started: Arc<Notify>) -> Watcher {
    Box::new(move |progress| {
        let mut workers = workers.lock();
        match progress {
            Progress::Started(name, _, at) => {
                workers.places.extend(at.map(|at| (name, at)));
                workers.running.insert(name);
                started.notify_one();
            }
            Progress::Sent(name, _, to) => workers.leased.entry(name).or_default().push(to),
            Progress::Ended(name, _) => drop(workers.running.remove(&name)),
            Progress::FellBack(name, reason) => {
                if workers.running.is_empty() {
                    workers.paused_until = Some(Instant::now() + PAUSE);
                }
                workers.failures.insert(name, reason);
            }
            _ => {}
        }
    })
}

/// An engine that runs nothing, so that a command that nobody else runs fails at once.
struct NoEngine;

impl Engine for NoEngine {
    fn run(&self, _: SandboxJob) -> RunFuture<'_> {
        Box::pin(async { Err(EngineError::Unsupported("no other member ran it".to_owned())) })
    }
}
