//! The interface of release 0.2.0, as an adapter to [`execute`].

use std::ops::ControlFlow;

use mesh_events::Event;
use mesh_store::Store;

use super::{Reason, TestError, TestOptions, TestResult, execute};
use crate::{DispatchOptions, Stage};

/// Something that has happened in a run of tests.
#[derive(Debug)]
pub enum TestEvent<'a> {
    /// The name of a selected test. The options ask only for these.
    Listed(&'a str),
    /// This many more tests will get a result, unless they are cancelled.
    Expected(usize),
    /// The options select no test.
    NoneSelected,
    /// Some tests have to run.
    Due {
        /// Name of their suite.
        suite: &'a str,
        /// The reason that they have in common.
        reason: &'a Reason,
        /// Their names.
        tests: &'a [&'a str],
    },
    /// One command on this machine runs the selected tests of a suite.
    InOnePiece {
        /// Name of the suite.
        suite: &'a str,
        /// All its tests are selected.
        is_complete: bool,
        /// The explanation of its kind.
        reason: &'a str,
    },
    /// Reports that such a command has printed for people.
    Summary {
        /// The reports.
        text: &'a str,
        /// They are also in the output of a result that follows.
        is_in_result: bool,
    },
    /// This many commands run.
    Running(usize),
    /// A test does not run again.
    Concluded(TestResult),
    /// Other members do not get the verdicts of a suite, although the project has a team.
    Unshared {
        /// Name of the suite.
        suite: &'a str,
        /// The reason.
        reason: &'a str,
    },
    /// No more results follow.
    Ended,
}

/// Receives the events of a run. It may end the run, and then gets no more.
pub type TestObserver<'a> = &'a mut dyn FnMut(TestEvent<'_>) -> ControlFlow<()>;

/// Like [`execute`], with an observer as the printer.
pub async fn run(
    store: &Store,
    options: &TestOptions,
    places: DispatchOptions,
    stage: &mut Stage,
    observer: TestObserver<'_>,
) -> Result<u8, TestError> {
    execute(store, options, places.into(), stage, &mut |event| observe(&event, observer)).await
}

fn observe(event: &Event, observer: TestObserver<'_>) -> ControlFlow<()> {
    let names;
    observer(match event {
        Event::TestListed(name) => TestEvent::Listed(name),
        Event::TestsExpected(count) => TestEvent::Expected(*count),
        Event::NoTestSelected => TestEvent::NoneSelected,
        Event::TestsDue { suite, reason, tests } => {
            names = Vec::from_iter(tests.iter().map(String::as_str));
            TestEvent::Due { suite, reason, tests: &names }
        }
        Event::SuiteInOnePiece { suite, is_complete, text } => {
            TestEvent::InOnePiece { suite, is_complete: *is_complete, reason: text }
        }
        Event::SuiteSummary { text, is_in_result } => {
            TestEvent::Summary { text, is_in_result: *is_in_result }
        }
        Event::ShardsRunning(count) => TestEvent::Running(*count),
        Event::TestConcluded(result) => TestEvent::Concluded(result.clone()),
        Event::SuiteUnshared { suite, text } => TestEvent::Unshared { suite, reason: text },
        Event::TestsEnded => TestEvent::Ended,
        _ => return ControlFlow::Continue(()),
    })
}
