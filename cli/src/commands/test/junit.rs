//! Results as JUnit XML, in the format of Jenkins and Maven Surefire.

use std::time::Duration;

use mesh_runner::test::{TestResult, Verdict};
use quick_junit::{NonSuccessKind, Report, TestCase, TestCaseStatus, TestRerun, TestSuite};

/// Name of the suite that stands for an error of the whole run.
const OWN_SUITE: &str = "mesh test";

/// Returns the report of results that are sorted by suite, and of an error of the whole run.
pub(super) fn report(results: &[TestResult], error: Option<&str>) -> Report {
    let mut report = Report::unnamed();
    if let Some(error) = error.map(allowed) {
        let mut status = TestCaseStatus::non_success(NonSuccessKind::Error);
        status.set_message(error.lines().next().unwrap_or_default()).set_description(&*error);
        report.add_test_suite(suite(OWN_SUITE, [TestCase::new("(whole run)", status)]));
    }
    for results in results.chunk_by(|one, next| one.suite == next.suite) {
        report.add_test_suite(suite(&allowed(&results[0].suite), results.iter().map(case)));
    }
    report.time = Some(report.test_suites.iter().filter_map(|suite| suite.time).sum());
    report
}

fn suite(name: &str, cases: impl IntoIterator<Item = TestCase>) -> TestSuite {
    let (mut suite, mut time) = (TestSuite::new(name), Duration::ZERO);
    for mut case in cases {
        time = time.saturating_add(*case.time.get_or_insert_default());
        case.set_classname(name);
        suite.add_test_case(case);
    }
    suite.set_time(time);
    suite
}

fn case(result: &TestResult) -> TestCase {
    let mut status = match result.verdict {
        Verdict::Passed => TestCaseStatus::success(),
        Verdict::Skipped => TestCaseStatus::skipped(),
        Verdict::Failed => TestCaseStatus::non_success(NonSuccessKind::Failure),
    };
    if result.verdict == Verdict::Failed {
        status.set_description(allowed(&result.output));
    } else if result.is_flaky() {
        let mut failure = TestRerun::new(NonSuccessKind::Failure);
        failure.set_description(allowed(&result.output));
        status.add_rerun(failure);
    }
    let mut case = TestCase::new(allowed(&result.name), status);
    case.set_time(Duration::try_from_secs_f64(result.seconds).unwrap_or_default())
        .add_property(("cached", if result.cached { "true" } else { "false" }))
        .add_property(("worker", result.worker.as_deref().unwrap_or("local")));
    case
}

/// Replaces the characters that XML 1.0 forbids and quick-junit keeps, and tabs, which it would drop.
fn allowed(text: &str) -> String {
    text.replace(['\u{fffe}', '\u{ffff}'], "\u{fffd}").replace('\t', " ")
}
