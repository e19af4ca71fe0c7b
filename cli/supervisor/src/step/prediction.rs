//! The state of a dependency file that [the preprocessor predicts](crate::pass::dependencies).

use mesh_frontend::{Call, PlannedOutput};
use mesh_protocol::name::{Tag, ValueName};
use mesh_protocol::relocation::{CLANG_DEPENDENCIES, DEPENDENCIES};
use mesh_protocol::thunk::OutputObject;
use parking_lot::Mutex;

/// The dependency file of a compile that was answered early.
#[derive(Debug)]
pub(crate) struct Prediction {
    pub(crate) tag: Tag,
    /// The call, until the first reader takes it. Further readers wait for this lock.
    pub(crate) call: tokio::sync::Mutex<Option<Call>>,
    state: Mutex<State>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum State {
    Open,
    /// The placeholder has received this content.
    Written(ValueName),
    /// The step has finished.
    Closed,
}

impl Prediction {
    /// Returns the prediction for a step that writes only an object and a dependency file.
    pub(crate) fn of(outputs: &[PlannedOutput], call: &Call) -> Option<Self> {
        let tag =
            outputs.iter().find(|it| is_rule(&it.tag)).filter(|_| outputs.len() == 2)?.tag.clone();
        Some(Self { tag, call: Some(call.clone()).into(), state: Mutex::new(State::Open) })
    }

    /// Calls `write`, which fills the placeholder with this content, unless the step has finished.
    pub(crate) fn write(
        &self,
        content: ValueName,
        write: impl FnOnce() -> Option<()>,
    ) -> Option<()> {
        let mut state = self.state.lock();
        if *state == State::Open {
            write()?;
            *state = State::Written(content);
        }
        Some(())
    }

    pub(crate) fn is_written(&self) -> bool {
        matches!(*self.state.lock(), State::Written(_))
    }

    /// Ends the time for predictions. Returns false if the build has seen another file than the compiler's.
    pub(crate) fn agrees_with(&self, outputs: &[(PlannedOutput, OutputObject)]) -> bool {
        let mut state = self.state.lock();
        let State::Written(predicted) = std::mem::replace(&mut *state, State::Closed) else {
            return true;
        };
        outputs.iter().any(|(output, object)| {
            output.tag == self.tag
                && matches!(object, OutputObject::File { name, .. } if *name == predicted)
        })
    }
}

/// Returns true for the tag of a dependency file.
pub(crate) fn is_rule(tag: &Tag) -> bool {
    [DEPENDENCIES, CLANG_DEPENDENCIES].contains(&tag.as_str())
}
