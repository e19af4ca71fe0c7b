//! Reasons why a test has to run again, whatever its inputs are.

use std::fmt::{self, Display};

use mesh_recorder::{RecordedEnd, Uncacheable};
use serde::{Deserialize, Serialize};

/// Reason why the last verdict of a test cannot be reused. A record stores its text.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) enum Rerun {
    /// Its suite inherits something else than it did.
    #[serde(rename = "the environment or the limits of the process have changed")]
    OtherSurroundings,
    /// It has another file, or other files are loaded with it.
    #[serde(rename = "its definition or the files of its suite have changed")]
    OtherFiles,
    /// `mesh forget` has named one of its inputs.
    #[serde(rename = "its verdict was forgotten")]
    Forgotten,
    /// It has both failed and passed.
    #[serde(rename = "it has also failed with these inputs")]
    Flaky,
    /// It has run without some of the tests that it is tied to.
    #[serde(rename = "the last run left out tests of the same file or group")]
    Partial,
    /// Its date is too long ago.
    #[serde(rename = "its verdict is a day old")]
    Expired,
    /// Its runner has reported no verdict.
    #[serde(rename = "the last run did not end regularly")]
    Unfinished,
    /// Its suite has reports of its own, and was not traced.
    #[serde(rename = "the last run was in one piece")]
    OnePiece,
    /// It shares its inputs with a test that has failed.
    #[serde(rename = "a test of the same command failed")]
    OtherFailure,
    /// The trace has no section for it.
    #[serde(rename = "its inputs are not known")]
    UnknownInputs,
    /// It has run with variables that its suite lacks.
    #[serde(rename = "it reads a variable that [team] withholds")]
    Withheld,
    /// The recorder has found this reason.
    #[serde(untagged)]
    Uncacheable(Uncacheable),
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

impl Display for Rerun {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_has_the_released_texts() {
        for (text, reason) in [
            ("the environment or the limits of the process have changed", Rerun::OtherSurroundings),
            ("its verdict was forgotten", Rerun::Forgotten),
            ("it made a lock on a file", Rerun::Uncacheable(Uncacheable::Lock)),
            ("the moon", Rerun::Uncacheable(Uncacheable::Reported("the moon".to_owned()))),
        ] {
            assert_eq!(serde_json::from_str::<Rerun>(&format!("{text:?}")).unwrap(), reason);
            assert_eq!(serde_json::to_value(&reason).unwrap(), text);
            assert_eq!(reason.to_string(), text);
        }
    }
}
