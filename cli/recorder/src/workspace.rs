//! The side of a [`Recorder`](crate::Recorder) that only actions need: they leave their outputs in the store.

use std::path::PathBuf;
use std::sync::Arc;

use mesh_store::Store;
use mesh_store::privacy::Owners;

use crate::model::action::{Action, ActionEnd};
use crate::model::only_here::OnlyHere;
use crate::model::uncacheable::Uncacheable;
use crate::remote::action::ActionPlanner;
use crate::remote::command::{RemoteCommand, RemoteResult};
use crate::replay::end::RecordedEnd;
use crate::team::ActionCache;
use crate::trust::chosen_names::chosen_names;

/// The directory from which a client of Remote Execution takes its inputs.
#[derive(Debug)]
pub struct Workspace {
    /// The store of this machine.
    pub store: Store,
    /// Its path.
    pub directory: PathBuf,
    /// The planner of its actions, or the reason why they have no sandbox.
    pub planner: Arc<Result<ActionPlanner, OnlyHere>>,
    /// Their results.
    pub cache: ActionCache,
}

impl Workspace {
    pub(crate) fn planner(&self) -> Result<&ActionPlanner, OnlyHere> {
        (*self.planner).as_ref().map_err(Clone::clone)
    }

    /// Keeps the result of an action's thunk, unless the action would have another one on this machine.
    pub(crate) fn adopt(
        &self,
        action: &Action,
        command: &mut RemoteCommand,
        result: &RemoteResult,
    ) -> Result<RecordedEnd, OnlyHere> {
        let end = self.planner()?.conclude(action, command, result)?;
        match end.leaving_link().filter(|_| !command.stays_here) {
            Some(path) => Err(OnlyHere::of_text(&format!(
                "its output {path:?} is a link that leads out of its files"
            ))),
            None => Ok(self.keep(action, end, None)),
        }
    }

    /// Remembers an end of an action. `unwatched` is the reason why it has run without a sandbox, if it has.
    pub fn keep(
        &self,
        action: &Action,
        mut end: ActionEnd,
        unwatched: Option<&OnlyHere>,
    ) -> RecordedEnd {
        self.mark(action, &end, unwatched.is_some());
        self.note_products(&end);
        end.names.clone_from(&action.outputs);
        let reason = self.cache.add(action, &end).err().map(|it| it.to_string());
        let reason = reason.or_else(|| unwatched.map(OnlyHere::to_string));
        RecordedEnd { uncacheable: reason.map(|it| Uncacheable::Reported(it.into())), ..end.into() }
    }

    /// Tells the outputs of an action from those that a client makes by itself.
    pub fn note_products(&self, end: &ActionEnd) {
        end.objects().for_each(|it| self.store.privacy().note_product(it, &self.directory));
    }

    /// Keeps the outputs of a plain run on this machine, because nobody has seen what it read. The same content from a
    /// sandbox is free.
    fn mark(&self, action: &Action, end: &ActionEnd, is_plain: bool) {
        let (privacy, private) = (self.store.privacy(), Owners::unknown());
        let names = chosen_names(&self.store, &self.directory, action, end);
        if is_plain {
            let new = self
                .planner()
                .map_or_else(|_| end.objects().collect(), |it| it.new_objects(action, end));
            new.into_iter().chain(names).for_each(|it| privacy.mark_object(it, &private));
        } else {
            let marked = end.objects().chain(names).filter(|it| privacy.of_object(*it) == private);
            marked.for_each(|it| privacy.mark_object(it, &Owners::default()));
        }
    }
}
