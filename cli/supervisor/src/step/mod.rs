//! One planned step of a build: a call of a tool that became a thunk.

pub(crate) mod prediction;
pub(crate) mod streams;

use std::sync::OnceLock;

use mesh_frontend::{Inode, PlannedOutput};
use mesh_protocol::name::{Digest, OutputRef, Tag, ThunkName};
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::slots::pace::Unfinished;
use crate::undo::StepNumber;
use prediction::Prediction;
use streams::{Destination, OutputRules};

/// Outcome of a step.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum StepEnd {
    /// Its placeholders have become files.
    Done,
    /// Its placeholders will never become files.
    Failed,
}

/// Identifies a call in all passes of the build.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct CallKey {
    /// Digest of its directory and its arguments.
    pub(crate) command: Digest,
    /// Number among the calls of a pass with that command, which may have different inputs.
    pub(crate) occurrence: u32,
}

/// A step that was planned in this pass.
#[derive(Debug)]
pub(crate) struct Step {
    pub(crate) name: ThunkName,
    pub(crate) call: CallKey,
    pub(crate) description: String,
    pub(crate) outputs: Vec<PlannedOutput>,
    /// Output to demand if the step leaves no files.
    pub(crate) printer: Option<OutputRef>,
    /// Rules for passing on what its tool prints.
    pub(crate) output_rules: OutputRules,
    /// Streams for what its tool prints.
    pub(crate) destination: Destination,
    /// Its number, if it was answered early.
    pub(crate) number: OnceLock<StepNumber>,
    /// Its dependency file, if the build may see that before the step has finished.
    pub(crate) prediction: OnceLock<Prediction>,
    unfinished: Mutex<Option<Unfinished>>,
    placeholders: Mutex<Vec<(Tag, Inode)>>,
    started: watch::Sender<bool>,
    end: watch::Sender<Option<StepEnd>>,
}

impl Step {
    pub(crate) fn new(
        name: ThunkName,
        call: CallKey,
        description: String,
        outputs: Vec<PlannedOutput>,
        output_rules: OutputRules,
        destination: Destination,
        unfinished: Unfinished,
    ) -> Self {
        Self {
            name,
            call,
            description,
            outputs,
            printer: None,
            output_rules,
            destination,
            number: OnceLock::new(),
            prediction: OnceLock::new(),
            unfinished: Mutex::new(Some(unfinished)),
            placeholders: Mutex::default(),
            started: watch::Sender::new(false),
            end: watch::Sender::new(None),
        }
    }

    /// Returns the reference to one of its outputs.
    pub(crate) fn output(&self, tag: &Tag) -> OutputRef {
        OutputRef { thunk: self.name, tag: tag.clone() }
    }

    /// Adds one of its placeholders.
    pub(crate) fn add_placeholder(&self, tag: Tag, inode: Inode) {
        let mut placeholders = self.placeholders.lock();
        placeholders.push((tag, inode));
    }

    /// Fills the placeholder for one output before the others, and forgets it: the build may remove the file, and another
    /// placeholder may then get its inode. Returns `None` if there is none any more.
    pub(crate) fn fill_with(
        &self,
        tag: &Tag,
        fill: impl FnOnce(Inode) -> Option<()>,
    ) -> Option<()> {
        let mut placeholders = self.placeholders.lock();
        let index = placeholders.iter().position(|(own, _)| own == tag)?;
        fill(placeholders[index].1)?;
        placeholders.remove(index);
        Some(())
    }

    /// Returns the placeholders for the output with this tag, and forgets them.
    pub(crate) fn take_placeholders(&self, tag: &Tag) -> Vec<Inode> {
        let mut placeholders = self.placeholders.lock();
        placeholders.extract_if(.., |(own, _)| own == tag).map(|(_, inode)| inode).collect()
    }

    /// Adds the placeholder that `create` writes for the output of `source`, unless that one is being filled.
    pub(crate) fn add_copy(
        &self,
        source: Inode,
        create: impl FnOnce() -> Option<Inode>,
    ) -> Option<()> {
        let mut placeholders = self.placeholders.lock();
        let (tag, _) = placeholders.iter().find(|(_, inode)| *inode == source)?.clone();
        placeholders.push((tag, create()?));
        Some(())
    }

    /// Returns true for the first caller, which then has to run the step.
    pub(crate) fn begin(&self) -> bool {
        self.started.send_if_modified(|started| !std::mem::replace(started, true))
    }

    /// Records the end of the step, and wakes everything that waits for it.
    pub(crate) fn finish(&self, end: StepEnd) {
        self.end.send_replace(Some(end));
        self.unfinished.lock().take();
    }

    /// Waits for the end of the step.
    pub(crate) async fn ended(&self) -> StepEnd {
        let mut end = self.end.subscribe();
        match end.wait_for(Option::is_some).await {
            Ok(end) => end.unwrap_or(StepEnd::Failed),
            Err(_) => StepEnd::Failed,
        }
    }
}
