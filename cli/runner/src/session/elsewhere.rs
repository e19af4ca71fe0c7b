//! Turns an offered command into a thunk, and adopts its result. Commands that have ended show which files the next ones
//! will need.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Instant;

use mesh_events::{Event, Events, LeaseUpdate};
use mesh_node::control::{Answerer, BuildSession};
use mesh_node::driver::Board;
use mesh_protocol::name::{OutputRef, ThunkName};
use mesh_protocol::peer::PeerId;
use mesh_protocol::sched::burst::Backlog;
use mesh_protocol::sched::offload::{Input, Return, WorkId};
use mesh_recorder::{
    BuildError, Footprint, OnlyHere, Prediction, RecordOptions, RecordedCommand, RecordedEnd,
    Recorder, RemoteCommand, RemotePlanner,
};
use mesh_store::Store;
use parking_lot::Mutex;

use super::sandboxed::{self, Executed, Outcome, Sandboxes};
use crate::experience::Experience;
use crate::session::UPDATE_INTERVAL;
use crate::{Items, Session, SessionOptions, workers};

/// Number of digits of an id that stand for a member without a name.
const ID_DIGITS: usize = 16;

/// The mesh, as far as it runs commands.
pub(crate) struct Elsewhere {
    store: Store,
    options: SessionOptions,
    /// Made for the first offer, because it stores this program.
    planner: OnceLock<Result<RemotePlanner, OnlyHere>>,
    experience: Mutex<Experience>,
    offers: Arc<Mutex<BTreeMap<ThunkName, Holders>>>,
    names: Mutex<BTreeMap<PeerId, String>>,
    /// A command was nondeterministic, so that the others get thunks of their own at once.
    needs_own_runs: AtomicBool,
    report_backlog: Box<dyn Fn(Backlog) + Send + Sync>,
    updated: Mutex<Option<Instant>>,
}

/// The members that have to do with the thunk of an offered command.
#[derive(Default)]
struct Holders {
    /// Those that have received it.
    leased: Vec<PeerId>,
    maker: Maker,
}

/// Origin of the result of such a thunk.
#[derive(Clone, Copy, Default)]
enum Maker {
    #[default]
    Memo,
    /// A copy on this machine.
    Own,
    Member(PeerId),
}

/// A command on its way to another member.
pub(crate) struct Offer<'a> {
    pub(crate) session: &'a Session,
    pub(crate) id: WorkId,
    pub(crate) command: &'a RecordedCommand,
    pub(crate) items: &'a Items,
}

/// The sandboxes of the other members, for one offer.
struct Members<'a> {
    elsewhere: &'a Elsewhere,
    recorder: &'a Recorder,
    offer: &'a Offer<'a>,
    prediction: Prediction,
}

impl Sandboxes for Members<'_> {
    fn plan(&self, options: RecordOptions) -> Result<RemoteCommand, OnlyHere> {
        let (command, planning) = (self.offer.command, self.events().planning());
        let action = self.recorder.plan_action(command);
        drop(planning);
        action.unwrap_or_else(|| self.elsewhere.plan(command.clone(), &self.prediction, options))
    }

    async fn execute(&self, command: &mut RemoteCommand) -> Result<Executed, OnlyHere> {
        let (Self { elsewhere, offer, .. }, name) = (self, command.name);
        let find = || elsewhere.store.find_reduction(name).ok().flatten();
        let is_known = find().is_some();
        let maker = elsewhere.force((offer.session, offer.id), command).await?;
        let result = find().and_then(|it| command.result(&it)).ok_or(OnlyHere::ResultLost)?;
        Ok(Executed::Reported { result, is_known, member: elsewhere.name_of(maker) })
    }

    fn events(&self) -> &Events {
        &self.elsewhere.options.events
    }

    fn note_own_run(&self) {
        self.elsewhere.needs_own_runs.store(true, Ordering::Relaxed);
    }
}

/// An offer whose thunk stops if its caller gives up.
struct OpenOffer<'a> {
    elsewhere: &'a Elsewhere,
    session: &'a Session,
    name: ThunkName,
}

impl Drop for OpenOffer<'_> {
    fn drop(&mut self) {
        if self.elsewhere.offers.lock().remove(&self.name).is_some() {
            let (driver, name) = (self.session.driver().clone(), self.name);
            tokio::spawn(async move { driver.abandon(name).await });
        }
    }
}

impl Elsewhere {
    pub(crate) fn new(store: &Store, node: &BuildSession, options: &SessionOptions) -> Self {
        Self {
            store: store.clone(),
            options: options.clone(),
            planner: OnceLock::new(),
            experience: Mutex::new(Experience::new(options.directory.clone())),
            offers: Arc::default(),
            names: Mutex::default(),
            needs_own_runs: AtomicBool::new(false),
            report_backlog: Box::new(node.backlog_reporter()),
            updated: Mutex::new(None),
        }
    }

    /// Returns a receiver of the driver's events, which follows the thunks of commands.
    pub(crate) fn follower(&self) -> impl Fn(&Event) + Send + Sync + use<> {
        let offers = Arc::clone(&self.offers);
        move |event| match *event {
            Event::Sent(thunk, _, to) => {
                _ = offers.lock().entry(thunk).and_modify(|it| it.leased.push(to))
            }
            Event::Lease(LeaseUpdate::Ran { thunk, at, .. }) => {
                offers
                    .lock()
                    .entry(thunk)
                    .and_modify(|it| it.maker = at.map_or(Maker::Own, Maker::Member));
            }
            _ => {}
        }
    }

    pub(crate) fn update(&self, board: &Board, left: impl FnOnce() -> usize) {
        let mut updated = self.updated.lock();
        if updated.is_some_and(|at| at.elapsed() < UPDATE_INTERVAL) {
            return;
        }
        *updated = Some(Instant::now());
        board.apply(Input::Slots(workers::width(&self.options.home)));
        let left = left();
        (self.report_backlog)(board.query(|machine| machine.backlog(left)));
    }

    /// Adds the files that the command for these items has used.
    pub(crate) fn learn_from(&self, board: &Board, items: &Items, end: &RecordedEnd) {
        let of_tests = end.sections.iter().flatten().map(|it| it.apart()[1].footprint(&self.store));
        for footprint in end.footprint.iter().cloned().chain(of_tests) {
            self.learn(board, items, footprint);
        }
    }

    /// Adds such files, or those that all commands may use if there are no items.
    pub(crate) fn learn(&self, board: &Board, items: &Items, footprint: Footprint) {
        let mut experience = self.experience.lock();
        experience.learn(items, footprint);
        if !experience.are_independent() {
            board.apply(Input::KeepHere);
        }
    }

    /// Returns true if the files of a command are known.
    pub(crate) fn has_learned(&self) -> bool {
        !self.experience.lock().is_empty()
    }

    /// Predicts the files of a command.
    pub(crate) fn predict(
        &self,
        recorder: &Recorder,
        (command, options): (&RecordedCommand, RecordOptions),
        items: &Items,
    ) -> Result<Prediction, OnlyHere> {
        let last = recorder.last_footprint(command, options);
        self.experience.lock().predict(items, last).ok_or(OnlyHere::SharedOutput)
    }

    /// Stores the thunk of a command.
    pub(crate) fn plan(
        &self,
        command: RecordedCommand,
        prediction: &Prediction,
        options: RecordOptions,
    ) -> Result<RemoteCommand, OnlyHere> {
        let SessionOptions { home, directory, shared, rule, events, .. } = &self.options;
        let _planning = events.planning();
        let new =
            || RemotePlanner::new(self.store.clone(), home, directory, shared, Arc::clone(rule));
        self.planner
            .get_or_init(new)
            .as_ref()
            .map_err(Clone::clone)?
            .plan(command, prediction, options)
    }

    /// Runs a command as a thunk, and makes its changes here.
    pub(crate) async fn run(
        &self,
        recorder: &Recorder,
        offer: &Offer<'_>,
        mut options: RecordOptions,
    ) -> Result<Outcome, BuildError> {
        let is_action = offer.command.action.is_some();
        let prediction = match is_action {
            // The planner of actions learns for each kind.
            true => Ok(Prediction::default()),
            false => self.predict(recorder, (offer.command, options), offer.items),
        };
        let members = match prediction {
            Ok(prediction) => Members { elsewhere: self, recorder, offer, prediction },
            Err(reason) => return Ok(Err((Return::Refused, reason))),
        };
        options.is_new |= self.needs_own_runs.load(Ordering::Relaxed);
        sandboxed::run(&members, recorder, (options, is_action)).await
    }

    /// Forces the thunk of a command, and answers its queries meanwhile.
    async fn force(
        &self,
        (session, id): (&Session, WorkId),
        command: &mut RemoteCommand,
    ) -> Result<Maker, OnlyHere> {
        let name = command.name;
        let answerer = Answerer::register(&self.options.home, name).await;
        let answerer = answerer.map_err(|error| OnlyHere::NoResult(error.to_string()))?;
        let output = OutputRef { thunk: name, tag: command.tag.clone() };
        self.offers.lock().insert(name, Holders::default());
        let _open = OpenOffer { elsewhere: self, session, name };
        let offered =
            session.driver().offer(command.cleared.with(id), Arc::clone(&command.thunk), output);
        let answer = tokio::select! {
            biased;
            answer = offered => answer.map_err(|error| error.reason.to_string()),
            Err(error) = answerer.serve(|query| command.answer(query)) => Err(error.to_string()),
        };
        let Holders { leased, maker } = self.offers.lock().remove(&name).unwrap_or_default();
        // The node reports no run for a failure that it has tried to confirm.
        let maker = match (maker, &leased[..]) {
            (Maker::Memo, [first, rest @ ..]) if rest.iter().all(|it| it == first) => {
                Maker::Member(*first)
            }
            _ => maker,
        };
        leased.into_iter().for_each(|member| session.reporter.sent(member, command));
        answer
            .map(|_| maker)
            .map_err(|text| command.refusal.clone().unwrap_or(OnlyHere::NoResult(text)))
    }

    fn name_of(&self, maker: Maker) -> Option<String> {
        let member = match maker {
            Maker::Memo => return Some("another member".to_owned()),
            Maker::Own => return None,
            Maker::Member(member) => member,
        };
        let mut names = self.names.lock();
        if !names.contains_key(&member) {
            names.extend(workers::names(&self.options.home));
        }
        let short = || member.to_string().chars().take(ID_DIGITS).collect();
        Some(names.entry(member).or_insert_with(short).clone())
    }
}
