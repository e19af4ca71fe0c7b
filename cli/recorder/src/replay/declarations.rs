//! Decides whether a result has a [`ReuseReason`].

use crate::model::fact::{Fact, Facts};
use crate::model::reuse_reason::ReuseReason;
use crate::model::uncacheable::Uncacheable;
use crate::programs::table;

/// The declarations of the user that apply to one call.
#[derive(Clone, Copy)]
pub(crate) struct Declarations<'a> {
    /// True if the whole command is declared.
    pub(crate) has_command: bool,
    /// Programs that the settings add to the table of repeatable tools.
    pub(crate) programs: &'a [String],
}

impl Declarations<'_> {
    /// Returns the reason for which this call may reuse a run with these facts, or the reason why it has none.
    pub(crate) fn reason(self, facts: &Facts) -> Result<ReuseReason, Uncacheable> {
        let ran = facts.iter().filter_map(|fact| match fact {
            Fact::Ran(file) => Some(file.as_path()),
            _ => None,
        });
        let unknown = table::unknown_among(ran, self.programs);
        match unknown.is_empty() && facts.contains(&Fact::Steady) {
            true if facts.contains(&Fact::Probed) => Ok(ReuseReason::Observed),
            true => Ok(ReuseReason::Tools),
            false if self.has_command => Ok(ReuseReason::Declared),
            false => Err(Uncacheable::Undeclared(unknown)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_known_programs_of_a_steady_run_need_no_declaration() {
        let reason = |facts: &[Fact], has_command| {
            let facts = facts.iter().cloned().collect();
            Declarations { has_command, programs: &["render".to_owned()] }.reason(&facts)
        };
        let [sort, render, other] =
            ["/usr/bin/sort", "/p/render", "/p/other"].map(|it| Fact::Ran(it.into()));
        assert_eq!(reason(&[sort.clone(), render, Fact::Steady], false), Ok(ReuseReason::Tools));
        assert_eq!(reason(&[Fact::Probed, Fact::Steady], false), Ok(ReuseReason::Observed));
        // An earlier declaration does not speak for this call.
        let declared = [other, Fact::Steady, Fact::Declared];
        assert_eq!(reason(&declared, false), Err(Uncacheable::Undeclared(vec!["other".into()])));
        assert_eq!(reason(&declared, true), Ok(ReuseReason::Declared));
        // As release 0.4.0 has stored it.
        assert!(reason(&[sort], false).is_err());
    }
}
