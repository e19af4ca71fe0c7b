//! Watched tools of a build on other members.

use std::fmt;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use mesh_protocol::disclosure::Rule;
use mesh_recorder::{RecordOptions, RecordedCommand, RecordedEnd, Recorder};
use mesh_store::Store;
use mesh_supervisor::{RemoteRun, RemoteTools};
use parking_lot::Mutex;
use tokio::runtime::Handle;

use super::elsewhere::OtherMembers;
use super::item::Items;
use crate::args::PoolArgs;
use crate::config::home;
use crate::ui::sent::SentLedger;

/// Offers calls to other members while another one has not ended. A single call is done sooner here.
pub(crate) struct BuildTools {
    args: PoolArgs,
    rule: Arc<Rule>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// Set by the first call; without a node, to nothing.
    others: Option<Option<OtherMembers>>,
    /// Number of calls that have not ended, and of those among them that are offered.
    calls: usize,
    offered: usize,
}

impl fmt::Debug for BuildTools {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.args.fmt(f)
    }
}

impl BuildTools {
    pub(crate) fn new(args: PoolArgs, rule: Arc<Rule>) -> Self {
        Self { args, rule, state: Mutex::default() }
    }

    /// Returns the list of what other members have received.
    pub(crate) fn take_sent(&self) -> SentLedger {
        self.state
            .lock()
            .others
            .iter()
            .flatten()
            .map(OtherMembers::take_sent)
            .next()
            .unwrap_or_default()
    }

    fn connect(&self, store: &Store) -> Option<OtherMembers> {
        let (home, directory) = (home::directory().ok()?, std::env::current_dir().ok()?);
        let rule = Arc::clone(&self.rule);
        Handle::current().block_on(OtherMembers::open(store, &home, &directory, &self.args, rule))
    }

    /// Returns lines that say how many calls other members ran, and why not more.
    pub(crate) fn summary(&self) -> Vec<String> {
        let state = self.state.lock();
        let Some(Some(others)) = &state.others else { return Vec::new() };
        let ran = format!(
            "other members ran {}",
            crate::commands::counted(others.accepted, "watched call")
        );
        (others.accepted > 0).then_some(ran).into_iter().chain(others.refusals()).collect()
    }
}

/// Counts an offered call until it is dropped.
struct Offer<'a>(&'a BuildTools);

impl Drop for Offer<'_> {
    fn drop(&mut self) {
        self.0.state.lock().offered -= 1;
    }
}

impl RemoteTools for BuildTools {
    fn place<'a>(
        &'a self,
        store: &Store,
        recorder: &'a Recorder,
        command: &'a RecordedCommand,
        options: RecordOptions,
    ) -> Option<RemoteRun<'a>> {
        let State { others, calls, offered } = &mut *self.state.lock();
        *calls += 1;
        let others = others.get_or_insert_with(|| self.connect(store)).as_mut()?;
        others.update(|| 0, 0);
        let is_wanted = match self.args.remote_only {
            true => others.is_useful(),
            false => *calls > *offered + 1 && others.has_room(*offered),
        };
        let last = is_wanted.then(|| recorder.last_footprint(command, options))?;
        let prediction = others.experience.predict(&items_of(command), last)?;
        *offered += 1;
        let (elsewhere, offer) = (others.elsewhere(), Offer(self));
        Some(Box::pin(async move {
            let ran = elsewhere.run(recorder, command.clone(), &prediction, options).await;
            drop(offer);
            let reason = match ran.ok()? {
                Ok((end, _)) => return Some(end),
                Err(reason) => reason?,
            };
            self.state.lock().others.as_mut()?.as_mut()?.refuse(reason);
            None
        }))
    }

    fn ended(
        &self,
        command: &RecordedCommand,
        end: Option<&mut RecordedEnd>,
        time_here: Option<Duration>,
    ) {
        let mut state = self.state.lock();
        state.calls -= 1;
        if let (Some(Some(others)), Some(end)) = (&mut state.others, end) {
            let time = time_here.unwrap_or(end.remote_time);
            others.learn(&items_of(command), end, time, time_here.is_none());
        }
    }
}

/// Returns the arguments that look like names of files.
fn items_of(command: &RecordedCommand) -> Items {
    let words =
        command.words.iter().skip(1).filter(|word| !word.as_encoded_bytes().starts_with(b"-"));
    words.filter(|word| Path::new(word).extension().is_some()).cloned().collect()
}
