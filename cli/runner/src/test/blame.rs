//! Decides what the end of a shard means for each of its tests.
//!
//! | end of the shard | consequence |
//! |---|---|
//! | in a test | that test fails, and those after it run again |
//! | the same, by the time limit | if it was not the first, it runs again, too: others may have used some of its time |
//! | a failure that no test explains | both halves run again, until one [unit](units) is left, whose tests fail |
//! | before the first test | all tests fail |

use std::collections::BTreeMap;

use super::kind::{Case, Test, Transcript, Verdict, for_people};
use super::shards::units;

/// End of the command of a shard.
pub(super) struct ShardEnd<'a> {
    /// Description of its end, unless that is a success.
    pub(super) failure: Option<String>,
    /// It has reached a time limit that is meant for one test.
    pub(super) is_timed_out: bool,
    pub(super) output: &'a str,
}

/// Consequences for the tests of a shard, which are named by their positions in the suite.
#[derive(PartialEq, Debug, Default)]
pub(super) struct Blame {
    /// Tests with a verdict. Those without one have failed by the end of their program.
    pub(super) ended: Vec<(usize, Case)>,
    /// Halves of this shard that have to run.
    pub(super) halves: Vec<Vec<usize>>,
    /// Tests that have not had their run. They are fewer than those of this shard.
    pub(super) left: Vec<usize>,
}

pub(super) fn assign(
    tests: &[Test],
    shard: &[usize],
    transcript: Transcript,
    end: &ShardEnd<'_>,
) -> Blame {
    let mut left: BTreeMap<&str, usize> =
        shard.iter().map(|at| (tests[*at].name.as_str(), *at)).collect();
    let own = transcript
        .cases
        .into_iter()
        .filter_map(|case| Some((left.remove(case.name.as_str())?, case)));
    let mut ended: Vec<(usize, Case)> = own.collect();
    let mut left: Vec<usize> = left.into_values().collect();
    let how = end.failure.as_deref().unwrap_or("exit status 0");
    let is_explained =
        ended.iter().any(|(_, case)| matches!(case.verdict, None | Some(Verdict::Failed)));
    let is_stray = transcript.has_stray_failure || end.failure.is_some() && !is_explained;
    let is_one_file = shard.iter().all(|at| tests[*at].file == tests[shard[0]].file);
    if is_stray || ended.is_empty() {
        let units = Vec::from_iter(units(tests, shard));
        if units.len() > 1 && !(ended.is_empty() && is_one_file) {
            let (first, second) = units.split_at(units.len() / 2);
            return Blame { halves: vec![first.concat(), second.concat()], ..Blame::default() };
        }
        let when = if ended.is_empty() { "before the test began" } else { "outside of the test" };
        let output = noted(for_people(end.output), &format!("{how} {when}"));
        let section = ended.last().map_or(0, |(_, case)| case.section);
        let case = Case { output, section, ..Case::default() };
        let ended = shard.iter().map(|at| (*at, case.clone()));
        return Blame { ended: ended.collect(), ..Blame::default() };
    }
    if end.is_timed_out {
        left.extend(ended.extract_if(1.., |(_, case)| case.verdict.is_none()).map(|(at, _)| at));
    }
    for (_, case) in ended.iter_mut().filter(|(_, case)| case.verdict.is_none()) {
        case.output = noted(std::mem::take(&mut case.output), &format!("{how} during the test"));
    }
    left.sort_unstable();
    Blame { ended, halves: Vec::new(), left }
}

pub(super) fn noted(output: String, note: &str) -> String {
    let line_break = if output.is_empty() || output.ends_with('\n') { "" } else { "\n" };
    format!("{output}{line_break}mesh: {note}\n")
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        /// The transcript may come from a dishonest member.
        #[test]
        fn no_test_is_lost_no_failure_is_hidden_and_the_run_ends(
            count in 1..6_usize,
            cases in prop::collection::vec(("[0-6]", 0..4_usize), 0..8),
            (has_failed, is_timed_out, has_stray_failure) in any::<(bool, bool, bool)>(),
        ) {
            let shard = Vec::from_iter(0..count);
            let tests: Vec<Test> = shard.iter().map(|at| Test::named(at.to_string())).collect();
            let verdicts = [Verdict::Passed, Verdict::Skipped, Verdict::Failed];
            let cases = cases.into_iter().map(|(name, at)| Case { name, verdict: verdicts.get(at).copied(), ..Case::default() });
            let end = ShardEnd { failure: has_failed.then(String::new), is_timed_out, output: "" };
            let blame = assign(&tests, &shard, Transcript { cases: cases.collect(), has_stray_failure }, &end);
            let mut all = [blame.halves.concat(), blame.left.clone(), blame.ended.iter().map(|(at, _)| *at).collect()].concat();
            all.sort_unstable();
            prop_assert_eq!(all, shard);
            prop_assert!(blame.left.len() < count && blame.halves.iter().all(|half| (1..count).contains(&half.len())));
            let is_green = blame.ended.iter().all(|(_, case)| case.verdict.is_some_and(|it| it != Verdict::Failed));
            prop_assert!(!(has_failed && is_green && blame.halves.is_empty() && blame.left.is_empty()));
        }
    }
}
