//! Dependency files that a recipe reads before their compile has finished, as those of Kbuild do.
//!
//! The preprocessor predicts the file, so that the build can continue. The compile has the last word: if it writes other
//! bytes, the pass is rolled back.

use std::sync::Arc;

use mesh_frontend::{Call, Inode};
use mesh_protocol::name::{OutputRef, Tag};
use mesh_protocol::relocation::CLANG_DEPENDENCIES;
use mesh_protocol::thunk::OutputObject;

use super::{ExecutionMode, Pass};
use crate::step::prediction::{Prediction, is_rule};
use crate::step::{Step, StepEnd};

impl Pass {
    /// Fills only the dependency file of a step that runs on use, so that its object may stay on a worker. ninja reads
    /// that file after each compile. Returns false if the whole step has to be delivered.
    pub(super) async fn fill_dependencies_alone(
        self: &Arc<Self>,
        step: &Arc<Step>,
        output: &OutputRef,
    ) -> bool {
        if self.mode != ExecutionMode::OnUse || !is_rule(&output.tag) || step.outputs.len() < 2 {
            return false;
        }
        let Ok(object) = self.session.submit(output.clone()).await else { return false };
        let (pass, step, tag) = (Arc::clone(self), Arc::clone(step), output.tag.clone());
        let fill = move || step.fill_with(&tag, |inode| pass.fill_early(inode, &object));
        matches!(tokio::task::spawn_blocking(fill).await, Ok(Some(())))
    }

    /// Keeps what a prediction needs, unless the build finds enough steps without one.
    pub(super) fn allow_prediction(&self, step: &Step, call: &Call) {
        if self.mode == ExecutionMode::Lazy
            && !self.slot_manager.fills_mesh
            && let Some(prediction) = Prediction::of(&step.outputs, call)
        {
            let _ = step.prediction.set(prediction);
        }
    }

    /// Waits until the placeholders of this output of a step are files.
    pub(super) async fn wait_for_output(self: &Arc<Self>, step: &Arc<Step>, tag: &Tag) -> StepEnd {
        let Some(prediction) = step.prediction.get().filter(|it| it.tag == *tag) else {
            return step.ended().await;
        };
        let mut call = prediction.call.lock().await;
        // The preprocessor runs on this machine, which is worth it only if the next step need not wait for a slot.
        tokio::select! {
            biased;
            end = step.ended() => return end,
            () = self.context.pace.has_free_slot(), if call.is_some() => {}
            () = std::future::ready(()), if call.is_none() => {}
        }
        if let Some(call) = call.take() {
            let (pass, step) = (Arc::clone(self), Arc::clone(step));
            let _ = tokio::task::spawn_blocking(move || pass.predict(&step, &call)).await;
        }
        if prediction.is_written() { StepEnd::Done } else { step.ended().await }
    }

    /// Fills the placeholder of the dependency file, unless the preprocessor fails or the step is faster.
    fn predict(&self, step: &Step, call: &Call) -> Option<()> {
        let prediction = step.prediction.get()?;
        let is_clang = prediction.tag.as_str() == CLANG_DEPENDENCIES;
        let predict = || self.context.frontends.predict_dependencies(call, is_clang, &self.files);
        let text = self.on_own_core(predict)?;
        let name = mesh_frontend::Files::put(&self.files, text.as_bytes()).ok()?;
        let object = OutputObject::File { name, executable: false };
        prediction.write(name, || {
            step.fill_with(&prediction.tag, |inode| self.fill_early(inode, &object))
        })
    }

    fn fill_early(&self, inode: Inode, object: &OutputObject) -> Option<()> {
        self.fill(inode, object).ok()?;
        self.state.lock().by_placeholder.remove(&inode);
        Some(())
    }
}
