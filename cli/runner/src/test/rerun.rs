//! Reasons why a test has to run again, whatever its inputs are.

use mesh_recorder::Text;
use mesh_recorder::{RecordedEnd, Uncacheable};
use serde::{Deserialize, Serialize};
use thiserror::Error;

/// Reason why the last verdict of a test cannot be reused.
#[derive(Clone, PartialEq, Eq, Debug, Error, Serialize, Deserialize)]
pub(super) enum Rerun {
    /// Its suite inherits something else than it did.
    #[error("the environment or the limits of the process have changed")]
    OtherSurroundings,
    /// It has another file, or other files are loaded with it.
    #[error("its definition or the files of its suite have changed")]
    OtherFiles,
    /// `mesh forget` has named one of its inputs.
    #[error("its verdict was forgotten")]
    Forgotten,
    /// It has both failed and passed.
    #[error("it has also failed with these inputs")]
    Flaky,
    /// It has run without some of the tests that it is tied to.
    #[error("the last run left out tests of the same file or group")]
    Partial,
    /// Its date is too long ago.
    #[error("its verdict is a day old")]
    Expired,
    /// Its runner has reported no verdict.
    #[error("the last run did not end regularly")]
    Unfinished,
    /// Its suite has reports of its own, and was not traced.
    #[error("the last run was in one piece")]
    OnePiece,
    /// It shares its inputs with a test that has failed.
    #[error("a test of the same command failed")]
    OtherFailure,
    /// The trace has no section for it.
    #[error("its inputs are not known")]
    UnknownInputs,
    /// It has run with variables that its suite lacks.
    #[error("it reads a variable that [team] withholds")]
    Withheld,
    /// The recorder has found this reason.
    #[error(transparent)]
    Uncacheable(Uncacheable),
    /// An old record has only this text.
    #[error("{0}")]
    #[serde(untagged)]
    Reported(Text),
}

impl Rerun {
    /// Returns the reason for a test whose command has no section for it.
    pub(super) fn without_section(end: &RecordedEnd) -> Self {
        end.uncacheable.clone().map_or(Self::UnknownInputs, Self::Uncacheable)
    }

    /// Returns true if the same test will have this reason again, which also keeps it on this machine.
    pub(super) fn is_lasting(&self) -> bool {
        use Uncacheable::*;
        matches!(
            self,
            Self::Uncacheable(
                Connection
                    | ConnectionTo(_)
                    | Lock
                    | Namespace
                    | UnmodelledCall(_)
                    | AffectedProcess
                    | InspectedProcess
                    | VolatileLookup(_)
                    | VolatileRead(_)
                    | VolatileChange(_)
            )
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_keeps_the_variant_of_a_reason_or_else_its_text() {
        for reason in [Rerun::Forgotten, Rerun::Uncacheable(Uncacheable::HardLink("/a".into()))] {
            let stored = serde_json::to_string(&reason).unwrap();
            assert_eq!(serde_json::from_str::<Rerun>(&stored).unwrap(), reason);
        }
        let old: Rerun = serde_json::from_str("\"its verdict was forgotten\"").unwrap();
        assert_eq!(old.to_string(), Rerun::Forgotten.to_string());
    }
}
