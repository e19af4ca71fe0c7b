//! Runs a command on another member, as a thunk.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use mesh_node::control::Answerer;
use mesh_node::driver::{Progress, Watcher};
use mesh_protocol::name::{OutputRef, ThunkName};
use mesh_protocol::peer::PeerId;
use mesh_protocol::sched::offload::{CommandId, Input, Return};
use mesh_recorder::{
    BuildError, OnlyHere, Prediction, RecordOptions, RecordedCommand, RecordedEnd, Recorder,
    RemoteCommand, RemotePlanner,
};
use mesh_store::Store;
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::dispatcher::DispatchOptions;
use crate::drivers::{Drivers, Opener};
use crate::event::{Event, Observer};
use crate::workers;

/// Number of digits of an id that stand for a member without a name.
const ID_DIGITS: usize = 16;

/// The mesh, as far as it runs commands.
pub(crate) struct Elsewhere {
    store: Store,
    home: PathBuf,
    pub(crate) drivers: Drivers,
    pub(crate) planner: RemotePlanner,
    observer: Observer,
    offers: Arc<Mutex<BTreeMap<ThunkName, Holders>>>,
    names: Mutex<BTreeMap<PeerId, String>>,
    /// A command has depended on chance, so that the others get thunks of their own at once.
    has_chance: AtomicBool,
}

/// The members that have to do with the thunk of an offered command.
struct Holders {
    id: CommandId,
    /// Those that have received it, and the one that started it last.
    leased: Vec<PeerId>,
    started: Option<PeerId>,
}

/// A command on its way to another member.
pub(crate) struct Offer<'a> {
    pub(crate) id: CommandId,
    pub(crate) command: &'a RecordedCommand,
    pub(crate) prediction: &'a Prediction,
    /// Notified if this machine wants the command back.
    pub(crate) withdrawal: &'a Notify,
}

/// End of a command with the name of its member, or the reason why it comes back.
pub(crate) type Outcome = Result<(RecordedEnd, String), (Return, OnlyHere)>;

impl Elsewhere {
    /// Connects to the node of this machine, if it runs. `tell` receives the starts and ends on workers.
    pub(crate) async fn open(
        store: &Store,
        options: &DispatchOptions,
        tell: impl Fn(Input) + Clone + Send + Sync + 'static,
    ) -> Option<Self> {
        let DispatchOptions { home, directory, shared, rule, prefer, observer, .. } = options;
        let offers = Arc::default();
        let watched = Arc::clone(&offers);
        let watcher = Box::new(move || watcher(Arc::clone(&watched), tell.clone()));
        let opener = Opener {
            store: store.clone(),
            home: home.clone(),
            prefer: *prefer,
            audience: rule.audience.clone(),
            watcher,
        };
        let drivers = Drivers::open(opener).await?;
        let planner =
            RemotePlanner::new(store.clone(), home, directory, shared, Arc::clone(rule)).ok()?;
        Some(Self {
            store: store.clone(),
            home: home.clone(),
            planner,
            drivers,
            observer: Arc::clone(observer),
            offers,
            names: Mutex::default(),
            has_chance: AtomicBool::new(false),
        })
    }

    /// Ends all commands that other members run.
    pub(crate) async fn stop(&self) {
        self.drivers.cancel("it was interrupted").await;
    }

    /// Runs a command on another member, and makes its changes here.
    pub(crate) async fn run(
        &self,
        recorder: &Recorder,
        offer: &Offer<'_>,
        mut options: RecordOptions,
    ) -> Result<Outcome, BuildError> {
        options.is_new |= self.has_chance.load(Ordering::Relaxed);
        loop {
            let mut planned =
                match self.planner.plan(offer.command.clone(), offer.prediction, options) {
                    Ok(planned) => planned,
                    Err(reason) => return Ok(Err((Return::Refused, reason))),
                };
            let is_known = self.store.find_reduction(planned.name)?.is_some();
            let member = match self.force(offer, &mut planned).await {
                Ok(member) => member,
                Err(reason) => return Ok(Err((Return::NoResult, reason))),
            };
            let Some(result) =
                self.store.find_reduction(planned.name)?.and_then(|it| planned.result(&it))
            else {
                let reason = OnlyHere::Other("its result disappeared from the store".to_owned());
                return Ok(Err((Return::Refused, reason)));
            };
            let is_of_others = recorder.has_other_answers(&planned, &result);
            match recorder.adopt(&planned, &result, is_known || is_of_others)? {
                Ok(end) => return Ok(Ok((end, self.name_of(member)))),
                // The memo has the result for other files.
                Err(_) if is_of_others && !options.is_new => options.is_new = true,
                Err(OnlyHere::NeedsOwnRun) if !options.is_new => {
                    options.is_new = true;
                    self.has_chance.store(true, Ordering::Relaxed);
                }
                Err(reason) => return Ok(Err((Return::Refused, reason))),
            }
        }
    }

    /// Forces the thunk of a command, and answers its queries meanwhile. Returns the member that ran it, if one has.
    async fn force(
        &self,
        offer: &Offer<'_>,
        command: &mut RemoteCommand,
    ) -> Result<Option<PeerId>, OnlyHere> {
        let name = command.name;
        let answerer = Answerer::register(&self.home, name).await;
        let answerer = answerer.map_err(|error| OnlyHere::Other(error.to_string()))?;
        let output = OutputRef { thunk: name, tag: command.tag.clone() };
        self.offers
            .lock()
            .insert(name, Holders { id: offer.id, leased: Vec::new(), started: None });
        let session = self.drivers.session_for(&command.thunk).await;
        session.driver.add(name, Arc::clone(&command.thunk)).await;
        let withdraw = async {
            loop {
                offer.withdrawal.notified().await;
                session.driver.withdraw(name).await;
            }
        };
        let answer = tokio::select! {
            // A withdrawal has no effect before the demand.
            biased;
            answer = session.driver.demand(output) => answer.map_err(|error| error.reason.to_string()),
            Err(error) = answerer.serve(|query| command.answer(query)) => Err(error.to_string()),
            never = withdraw => never,
        };
        let holders = self.offers.lock().remove(&name);
        for member in holders.iter().flat_map(|it| &it.leased) {
            (self.observer)(Event::Sent(*member, command));
        }
        let reason = |text| command.refusal.clone().unwrap_or(OnlyHere::Other(text));
        answer.map(|_| holders.and_then(|it| it.started)).map_err(reason)
    }

    fn name_of(&self, member: Option<PeerId>) -> String {
        let Some(member) = member else { return "another member".to_owned() };
        let mut names = self.names.lock();
        if !names.contains_key(&member) {
            names.extend(workers::names(&self.home));
        }
        names
            .entry(member)
            .or_insert_with(|| member.to_string().chars().take(ID_DIGITS).collect())
            .clone()
    }
}

fn watcher(
    offers: Arc<Mutex<BTreeMap<ThunkName, Holders>>>,
    tell: impl Fn(Input) + Send + 'static,
) -> Watcher {
    Box::new(move |progress| {
        // A command whose result is on its way still counts as running: withdrawn, it would run again.
        let (Progress::Started(name, ..)
        | Progress::Sent(name, ..)
        | Progress::Ended(name, Err(_))) = progress
        else {
            return;
        };
        let mut offers = offers.lock();
        let Some(holders) = offers.get_mut(&name) else { return };
        match progress {
            Progress::Started(_, _, at) => {
                holders.started = at;
                tell(Input::Started(holders.id));
            }
            Progress::Sent(_, _, to) => {
                holders.leased.push(to);
                tell(Input::Sent(holders.id));
            }
            _ => tell(Input::Stopped(holders.id)),
        }
    })
}
