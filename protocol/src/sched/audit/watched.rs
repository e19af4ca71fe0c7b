//! Audits of watched commands and tests.
//!
//! Their reports contain times and describe the sandbox, so that no two runs are equal. An audit therefore compares
//! [summaries](Summary), and the command always gets the result of the run on this machine. That result is right even
//! if no comparison is possible.

use super::AuditResult;
use crate::name::Digest;

/// The part of a watched command's result that another run should repeat.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Summary {
    /// The result cannot be used, and the command will run without a sandbox.
    Unusable,
    /// The result depends on randomness or on the time.
    Random,
    /// A test has ended with this status. Its output usually has times.
    Test(i32),
    /// Any other command.
    Command {
        /// Hash of what it has seen. Files can change between two runs.
        inputs: Digest,
        /// Hash of its streams and changes.
        result: Digest,
    },
}

/// Consequence of the runs of a watched command for the member that ran it first.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Finding {
    /// The audit has this result.
    Audited(AuditResult),
    /// The results differ, but an honest member could have returned that one. It must prove itself again.
    Doubt,
    /// Another run on this machine is needed.
    Open,
}

impl Summary {
    /// Compares a member's result with those of one or two runs on this machine.
    pub fn compare(self, first: Self, second: Option<Self>) -> Finding {
        let has_same_inputs = |other: Self| match (first, other) {
            (Self::Command { inputs: one, .. }, Self::Command { inputs: two, .. }) => one == two,
            _ => false,
        };
        match (self, first, second) {
            (_, Self::Random, _) => Finding::Audited(AuditResult::Varies),
            (Self::Test(one), Self::Test(two), _) if one == two => {
                Finding::Audited(AuditResult::Agrees)
            }
            (Self::Command { result: one, .. }, Self::Command { result: two, .. }, _)
                if one == two =>
            {
                Finding::Audited(AuditResult::Agrees)
            }
            _ if !has_same_inputs(self) => Finding::Doubt,
            (.., None) => Finding::Open,
            (.., Some(second)) if second == first => Finding::Audited(AuditResult::FalseResult),
            (.., Some(second)) if has_same_inputs(second) => Finding::Audited(AuditResult::Varies),
            _ => Finding::Doubt,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn command(inputs: u8, result: u8) -> Summary {
        Summary::Command { inputs: Digest::of(&[inputs]), result: Digest::of(&[result]) }
    }

    #[test]
    fn only_a_repeatable_command_with_the_same_files_blames_a_member() {
        let others = [Summary::Unusable, Summary::Random, Summary::Test(0), Summary::Test(1)];
        let all =
            Vec::from_iter((0..6).map(|number| command(number / 3, number % 3)).chain(others));
        for (&reported, &first) in all.iter().flat_map(|one| all.iter().map(move |two| (one, two)))
        {
            let is_open = reported.compare(first, None) == Finding::Open;
            for &second in all.iter().filter(|_| is_open) {
                let finding = reported.compare(first, Some(second));
                assert!(
                    finding != Finding::Open && finding != Finding::Audited(AuditResult::Agrees)
                );
                assert_eq!(finding == Finding::Audited(AuditResult::FalseResult), second == first);
            }
        }
        let found = |reported: Summary, first| reported.compare(first, None);
        assert_eq!(found(command(0, 1), command(0, 0)), Finding::Open);
        assert_eq!(found(command(1, 1), command(0, 0)), Finding::Doubt, "a file has changed");
        assert_eq!(found(command(1, 0), command(0, 0)), Finding::Audited(AuditResult::Agrees));
        assert_eq!(found(Summary::Test(0), Summary::Test(1)), Finding::Doubt, "it may be flaky");
        assert_eq!(found(Summary::Random, command(0, 0)), Finding::Doubt, "an excuse is no proof");
        assert_eq!(found(Summary::Test(0), Summary::Unusable), Finding::Doubt);
        assert_eq!(found(Summary::Random, Summary::Random), Finding::Audited(AuditResult::Varies));
    }
}
