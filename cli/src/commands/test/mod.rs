//! `mesh test`: runs test suites, and remembers the verdict of each test with its inputs.
//!
//! ```text
//!   suite ─list─▶ tests ─▶ same inputs as in the record? ─yes─────────────────────▶ report
//!                                     │ no                                            ▲
//!                                     ▼                                               │
//!                                  shards ─▶ pool ─▶ transcript ─▶ blame ─▶ record ───┘
//!                                     ▲                              │
//!                                     └──── the rest, and retries ───┘
//! ```

mod blame;
mod piece;
mod record;
mod report;
mod runner;
mod shards;
mod submitted;

use std::collections::{BTreeMap, BTreeSet};
use std::io::Read;
use std::time::Duration;

use mesh_recorder::{InputChecker, RecordOptions, RecordedCommand, RecordedEnd, Role};
use mesh_runner::{Finished, Need, Runner, Stage, Task};
use mesh_store::Store;

use self::blame::ShardEnd;
use self::piece::Piece;
use self::record::{LastRun, Record};
use self::report::{Report, TestResult};
pub(super) use self::runner::SKIPPED;
use self::runner::{Suite, Test, Verdict};
use self::shards::Shards;
use super::{counted, print_line, runtime};
use crate::args::TestArgs;
use crate::error::CliError;
use crate::exit;
use crate::ui::journal::Journal;
use crate::ui::stderr;

/// Maximum size of the output of one test that is kept. The middle of a longer one is left out.
const OUTPUT_BYTES_MAX: usize = 256 * 1024;

/// Number of tests that `--explain` names for each reason, unless it is `--verbose`.
const NAMES_SHOWN: usize = 5;

/// Exit status of a program that SIGPIPE has ended.
const BROKEN_PIPE: u8 = exit::SIGNALLED + 13;

/// Position of a suite, and positions of some of its tests; none for the listing.
type Shard = (usize, Vec<usize>);

/// A suite while its tests run.
struct SuiteRun {
    suite: Suite,
    record: Record,
    /// The record has to be written.
    has_changed: bool,
    /// The listing has failed, so that only the runner can tell which tests there are.
    is_unlisted: bool,
    shards: Shards,
    /// Tests that run in one command instead of in shards.
    piece: Option<Piece>,
    /// Tests that have run and will run again, by position.
    attempts: BTreeMap<usize, Attempts>,
}

/// Runs of one test in this call.
#[derive(Default)]
struct Attempts {
    runs: u32,
    failures: u32,
    /// Output of the last failure.
    output: String,
}

struct Run<'a, 'r> {
    args: &'a TestArgs,
    store: &'a Store,
    suites: Vec<SuiteRun>,
    pool: Runner<Shard>,
    journal: Journal,
    report: &'a mut Report<'r>,
    code: u8,
}

pub(crate) fn run(store: &Store, args: &TestArgs, stage: &mut Stage) -> Result<u8, CliError> {
    let mut report = Report::new(args)?;
    let end = match run_suites(store, args, stage, &mut report) {
        // The reader of the output is gone, perhaps at the first failure. Not all tests have passed.
        Err(error) if error.code() == exit::SUCCESS && !args.list => Ok(BROKEN_PIPE),
        end => end,
    };
    // For a job, `mesh result` writes the file.
    let is_submitted = matches!(stage, Stage::Submit(commands) if !commands.is_empty());
    let written = if is_submitted && end.is_ok() { Ok(()) } else { report.finish(&end) };
    end.and_then(|code| written.map(|()| code))
}

fn run_suites<'a>(
    store: &'a Store,
    args: &'a TestArgs,
    stage: &mut Stage,
    report: &'a mut Report<'_>,
) -> Result<u8, CliError> {
    let directory = std::env::current_dir().map_err(CliError::io("."))?;
    let rule = super::pool::rule_of(&args.pool)?;
    let suites = runner::suites(args, &directory)?.into_iter().map(|mut suite| {
        rule.prepare(&mut suite.listing.environment);
        let record = Record::of(store, &suite.listing)?;
        let (shards, attempts) = Default::default();
        Ok(SuiteRun {
            suite,
            record,
            has_changed: false,
            is_unlisted: false,
            shards,
            piece: None,
            attempts,
        })
    });
    let suites = suites.collect::<Result<_, CliError>>()?;
    runtime::start()?.block_on(async {
        let (options, journal) = super::pool::options(&directory, &args.pool)?;
        let pool = Runner::open(store, options).await?;
        let mut run = Run { args, store, suites, pool, journal, report, code: exit::SUCCESS };
        let ended = run.all(stage).await;
        // Verdicts are kept whatever has ended the run.
        run.suites.iter().filter(|it| it.has_changed).try_for_each(|it| it.record.write())?;
        run.journal.write_report(store, args.pool.report.as_deref())?;
        ended.map(|()| run.pool.signalled.unwrap_or(run.code))
    })
}

impl Run<'_, '_> {
    async fn all(&mut self, stage: &mut Stage) -> Result<(), CliError> {
        self.list().await?;
        if self.pool.is_halted() {
            return Ok(());
        }
        let selected = self.select();
        if self.args.list {
            let names = self.suites.iter().zip(&selected);
            let mut names =
                names.flat_map(|(run, all)| all.iter().map(|at| &run.record.tests[*at].name));
            return names.try_for_each(print_line);
        }
        self.report.total = selected.iter().map(Vec::len).sum();
        let decides_itself = self
            .suites
            .iter()
            .any(|it| it.record.one_piece.is_some() && (it.is_unlisted || self.selects_all()));
        if self.report.total == 0 && self.args.shard.is_none() && !decides_itself {
            stderr::write_line("mesh: no test was selected; `mesh test --list` shows their names");
            self.code =
                self.suites.first().map_or(exit::SUCCESS, |it| it.suite.runner.empty_code());
        }
        let mut checker = InputChecker::new(self.store.clone());
        for (suite, positions) in selected.iter().enumerate() {
            match self.suites[suite].record.one_piece.clone() {
                Some(reason) if matches!(stage, Stage::Submit(_)) => {
                    let name = &self.suites[suite].suite.name;
                    let text = format!("cannot submit the tests of {name}: {reason}");
                    return Err(CliError::new(exit::DATA, text).hint(
                        "they only run here, in one piece: call mesh test without mesh submit",
                    ));
                }
                Some(reason) => self.queue_piece(suite, positions, &reason),
                None => self.queue(suite, positions, &mut checker, stage)?,
            }
        }
        (0..self.suites.len()).for_each(|suite| self.start_piece(suite));
        match stage {
            Stage::Submit(commands) => self.submit(commands).await?,
            Stage::Resume(commands, _) => commands.drain(..).try_for_each(|it| self.adopt(it))?,
            Stage::Whole => {}
        }
        if matches!(stage, Stage::Submit(commands) if !commands.is_empty()) {
            return Ok(());
        }
        self.run_shards().await?;
        self.report.close();
        if !self.args.quiet {
            self.journal.explain_returns();
        }
        Ok(())
    }

    /// Lists the tests of the suites whose lists may have changed.
    async fn list(&mut self) -> Result<(), CliError> {
        let mut checker = InputChecker::new(self.store.clone());
        for (at, SuiteRun { suite, record, .. }) in self.suites.iter().enumerate() {
            match record.listing.filter(|it| !self.args.no_memo && checker.change(it).is_none()) {
                Some(inputs) => self.pool.expect(|| inputs.footprint(self.store)),
                None => self.pool.submit(
                    task((at, Vec::new()), suite.listing.clone(), None, self.args),
                    Need::Here,
                ),
            }
        }
        while !self.pool.is_idle() {
            let finished = self.pool.next(true).await?.filter(|_| !self.pool.is_halted());
            let Some(Finished { task, end, time, .. }) = finished else { continue };
            let (run, mut end) = (&mut self.suites[task.tag.0], end?);
            let output = output_of(&mut end)?;
            run.record.one_piece = run.suite.runner.reason_for_one_piece(&output);
            let tests = match (end.code, run.suite.runner.without_list()) {
                (0, _) => run.suite.runner.tests(&output),
                (_, Some(whole)) => vec![whole],
                // The error belongs into the reports of the runner.
                (_, None) if run.record.one_piece.is_some() && !self.args.list => {
                    run.is_unlisted = true;
                    run.suite.runner.tests(&output)
                }
                (code, None) => {
                    self.report.details = shortened(runner::for_people(&output));
                    stderr::write(runner::for_people(&output));
                    let text =
                        format!("cannot list the tests of {}: {}", run.suite.name, end.status());
                    return Err(CliError::new(code, text));
                }
            };
            run.record.set_tests(tests);
            run.record.listing = end.inputs.pop().and_then(Result::ok).filter(|_| end.code == 0);
            (run.record.listing_time, run.has_changed) = (time, true);
        }
        Ok(())
    }

    /// Returns the positions of the tests that the command line selects, for each suite.
    fn select(&self) -> Vec<Vec<usize>> {
        let (filter, (part, parts)) = (&self.args.filter, self.args.shard.unwrap_or((1, 1)));
        let is_wanted =
            |test: &Test| filter.is_empty() || filter.iter().any(|it| test.name.contains(it));
        let mut turns = (1..=parts).cycle();
        let select = |SuiteRun { record: Record { tests, .. }, .. }: &SuiteRun| {
            let wanted: Vec<usize> = (0..tests.len()).filter(|at| is_wanted(&tests[*at])).collect();
            let own = shards::units(tests, &wanted).filter(|_| turns.next() == Some(part));
            own.flatten().copied().collect()
        };
        self.suites.iter().map(select).collect()
    }

    /// Reports the tests whose verdicts are known, and queues the others.
    fn queue(
        &mut self,
        suite: usize,
        positions: &[usize],
        checker: &mut InputChecker,
        stage: &Stage,
    ) -> Result<(), CliError> {
        let is_complete = self.selects_all();
        let (args, run) = (self.args, &mut self.suites[suite]);
        let (record, tests) = (&run.record, &run.record.tests);
        // A test that is not part of a job has had its run when the job was submitted.
        let submitted = match stage {
            Stage::Resume(commands, _) => Some(BTreeSet::from_iter(
                commands.iter().flat_map(|it| &it.items).filter_map(|it| it.to_str()),
            )),
            _ => None,
        };
        let is_remembered = |test: &Test| {
            args.remember_failures
                || submitted.as_ref().is_some_and(|all| !all.contains(&*test.name))
        };
        // Alone, a test might pass only because another one has not changed the state of their module.
        let failed_files = record.files_with_failures(positions);
        let beside_failure = |test: &Test| {
            (!is_remembered(test) && failed_files.contains(test.file.as_ref()?))
                .then(|| "a test of the same file failed".to_owned())
        };
        let mut reason = |at: &usize| match args.no_memo || args.repeat.is_some() {
            true => Some("the command line asks for it".to_owned()),
            false => record
                .reason_to_run(&tests[*at], is_remembered(&tests[*at]), checker)
                .or_else(|| beside_failure(&tests[*at])),
        };
        let (mut known, mut due, mut reasons) =
            (Vec::new(), Vec::new(), BTreeMap::<_, Vec<_>>::new());
        for unit in shards::units(tests, positions) {
            match unit.iter().find_map(&mut reason) {
                Some(reason) => {
                    due.extend(unit);
                    reasons.entry(reason).or_default().extend(unit.iter().map(|at| &tests[*at]));
                }
                None => known.extend(unit),
            }
        }
        if args.explain {
            reasons.iter().for_each(|(reason, tests)| explain(&run.suite, reason, tests, args));
        }
        // Other members need what these tests used last time.
        let earlier = due
            .iter()
            .filter_map(|at: &usize| record.runs.get(&tests[*at].name)?.inputs.clone().ok());
        for inputs in earlier.collect::<BTreeSet<_>>() {
            self.pool.expect(|| inputs.footprint(self.store));
        }
        if !run.suite.runner.is_divisible() && !due.is_empty() {
            run.piece = Some(Piece::new(std::mem::take(&mut due), is_complete));
        }
        let start =
            run.suite.runner.runs_several().then(|| shards::start_of(tests, record.listing_time));
        run.shards =
            Shards::new(tests, &due, start, |test| Some(record.runs.get(&test.name)?.time));
        known.into_iter().try_for_each(|at| self.conclude(suite, at))
    }

    async fn run_shards(&mut self) -> Result<(), CliError> {
        let fails_fast =
            self.args.fail_fast || self.suites.iter().any(|run| run.suite.runner.fails_fast());
        loop {
            if fails_fast && self.code != exit::SUCCESS && !self.pool.is_halted() {
                self.pool.stop().await;
            }
            while self.pool.has_room()
                && let Some(task) = self.next_shard(self.pool.width())
            {
                self.pool.submit(task, Need::Anywhere);
            }
            if self.pool.is_idle() {
                return Ok(());
            }
            self.report.draw(self.pool.running());
            self.pool.report_backlog(|| {
                self.suites.iter().map(|run| run.shards.estimated_count()).sum()
            });
            let is_last = self.suites.iter().all(|run| run.shards.urgency().is_none());
            match self.pool.next(is_last).await? {
                // A test that was interrupted has not failed.
                Some(finished) if !self.pool.is_halted() => self.on_end(finished)?,
                _ => {}
            }
        }
    }

    fn next_shard(&mut self, width: usize) -> Option<Task<Shard>> {
        let (suite, run) =
            self.suites.iter_mut().enumerate().max_by_key(|(_, run)| run.shards.urgency())?;
        let shard = run.shards.take(width)?;
        Some(self.task_of((suite, shard)))
    }

    fn task_of(&self, shard: Shard) -> Task<Shard> {
        let run = &self.suites[shard.0];
        let words = run.suite.runner.run(&run.tests(&shard.1));
        let command = RecordedCommand { words, ..run.suite.listing.clone() };
        task(shard, command, self.args.timeout.map(Duration::from), self.args)
    }

    /// Runs tests again whose failure may be due to mesh, so that only the verdict of a plain run counts.
    fn start_unwatched(&mut self, mut task: Task<Shard>) {
        task.options.is_unwatched = true;
        self.pool.submit(task, Need::Here);
    }

    fn on_end(&mut self, finished: Finished<Shard>) -> Result<(), CliError> {
        let Finished { task, end, time, member, .. } = finished;
        let (suite, shard) = task.tag.clone();
        let (run, mut end) = (&mut self.suites[suite], end?);
        if run.piece.is_some() && end.is_disturbed && end.code != exit::SUCCESS {
            self.start_unwatched(task);
            return Ok(());
        }
        if let Some(piece) = run.piece.take() {
            return self.on_end_of_piece(suite, piece, end, time);
        }
        let mut blame = run.blame(&shard, &mut end)?;
        let has_failed = |verdict: Option<Verdict>| verdict.is_none_or(|it| it == Verdict::Failed);
        if end.is_disturbed && blame.ended.iter().any(|(_, case)| has_failed(case.verdict)) {
            self.start_unwatched(task);
            return Ok(());
        }
        // A test may have missed something in the sandbox that this machine has.
        let doubted = blame.ended.extract_if(.., |(at, case)| {
            member.is_some() && case.verdict == Some(Verdict::Skipped) && run.might_run_here(*at)
        });
        let mut doubted = Vec::from_iter(doubted.map(|(at, _)| at));
        if !doubted.is_empty() {
            doubted.sort_unstable();
            self.pool.submit(self.task_of((suite, doubted)), Need::Here);
        }
        let run = &mut self.suites[suite];
        run.shards.fixed.extend(blame.again);
        let mean = time.div_f64(blame.ended.len().max(1) as f64);
        let (mut ended, mut retried) = (Vec::new(), Vec::new());
        for (at, case) in blame.ended {
            let inputs = match end.inputs.get(case.section) {
                _ if case.verdict.is_none() => Err("the last run did not end regularly".to_owned()),
                Some(inputs) => inputs.clone(),
                None => {
                    Err(end.doubt.clone().unwrap_or_else(|| "its inputs are not known".to_owned()))
                }
            };
            let verdict = case.verdict.unwrap_or(Verdict::Failed);
            let output =
                if verdict == Verdict::Failed { shortened(case.output) } else { String::new() };
            let time = case.time.map_or(mean, |own| own.min(time));
            let Attempts { runs, failures, .. } =
                *run.add(at, LastRun { verdict, time, output, member: member.clone(), inputs });
            ended.push((at, runs));
            retried.extend((failures == runs && runs <= self.args.retries).then_some(at));
        }
        // Alone, a test might pass only because another one has not changed the state of their module.
        let file_of = |at: &usize| run.record.tests[*at].file.as_ref();
        let files = BTreeSet::from_iter(retried.iter().filter_map(file_of));
        let (mut again, mut concluded) = (Vec::new(), Vec::new());
        for (at, runs) in ended {
            let is_retried =
                retried.contains(&at) || file_of(&at).is_some_and(|it| files.contains(it));
            match is_retried || self.args.repeat.is_some_and(|count| runs < count) {
                true => again.push(at),
                false => concluded.push(at),
            }
        }
        run.shards.fixed.extend(Some(again).filter(|again| !again.is_empty()));
        concluded.into_iter().try_for_each(|at| self.conclude(suite, at))
    }

    /// Reports a test that does not run again.
    fn conclude(&mut self, suite: usize, at: usize) -> Result<(), CliError> {
        let run = &mut self.suites[suite];
        let name = run.record.tests[at].name.clone();
        let last = &run.record.runs[&name];
        let Attempts { runs, failures, output } = run.attempts.remove(&at).unwrap_or_default();
        let verdict = match last.verdict {
            _ if failures > 0 && self.args.repeat.is_some() => Verdict::Failed,
            // It has passed, and then failed beside a test that was retried.
            Verdict::Failed if failures < runs => Verdict::Passed,
            verdict => verdict,
        };
        if verdict == Verdict::Failed {
            self.code = run.suite.runner.failure_code();
        }
        self.report.add(TestResult {
            suite: run.suite.name.clone(),
            name,
            verdict,
            cached: runs == 0,
            runs,
            failures,
            seconds: last.time.as_secs_f64(),
            worker: last.member.clone(),
            output: if runs == 0 { last.output.clone() } else { output },
        })
    }
}

impl SuiteRun {
    fn tests(&self, positions: &[usize]) -> Vec<&Test> {
        positions.iter().map(|at| &self.record.tests[*at]).collect()
    }

    /// Returns true unless a test is known to be skipped on this machine.
    fn might_run_here(&self, at: usize) -> bool {
        let last = self.record.runs.get(&self.record.tests[at].name);
        self.suite.runner.skips_at_run_time()
            && !last.is_some_and(|it| it.verdict == Verdict::Skipped && it.member.is_none())
    }

    fn blame(&self, shard: &[usize], end: &mut RecordedEnd) -> Result<blame::Blame, CliError> {
        let (output, runner, is_timed_out) =
            (&output_of(end)?, &self.suite.runner, end.is_timed_out);
        let code = (end.signal.is_none() && !is_timed_out).then_some(end.code);
        let transcript = runner.transcript(&self.tests(shard), output, code);
        // If a command is one test, its status is the verdict.
        let has_failed = code.is_none_or(|code| code != 0 && runner.runs_several());
        let end = ShardEnd { failure: has_failed.then(|| end.status()), is_timed_out, output };
        Ok(blame::assign(&self.record.tests, shard, transcript, &end))
    }

    /// Records a run of a test, and returns all its runs.
    fn add(&mut self, at: usize, mut run: LastRun) -> &Attempts {
        let attempts = self.attempts.entry(at).or_default();
        attempts.runs += 1;
        if run.verdict == Verdict::Failed {
            attempts.failures += 1;
            attempts.output.clone_from(&run.output);
        }
        if (1..attempts.runs).contains(&attempts.failures) {
            run.inputs = Err("the last run was flaky".to_owned());
        }
        self.shards.measure(run.time);
        self.record.runs.insert(self.record.tests[at].name.clone(), run);
        self.has_changed = true;
        attempts
    }
}

fn task(
    tag: Shard,
    command: RecordedCommand,
    timeout: Option<Duration>,
    args: &TestArgs,
) -> Task<Shard> {
    let has_network = args.pool.network;
    let options =
        RecordOptions { role: Role::Test, has_network, timeout, ..RecordOptions::default() };
    Task { tag, command, options, items: Vec::new() }
}

fn output_of(end: &mut RecordedEnd) -> Result<String, CliError> {
    let mut bytes = Vec::new();
    if let Some([output, _]) = &mut end.output {
        output.read_to_end(&mut bytes).map_err(CliError::io("a temporary file"))?;
    }
    // A list of tests is the content of a file, as an editor has saved it.
    let text = mesh_protocol::typed::text::unmarked(&bytes);
    Ok(String::from_utf8_lossy(text.as_deref().unwrap_or(&bytes)).into_owned())
}

fn shortened(mut output: String) -> String {
    if output.len() > OUTPUT_BYTES_MAX {
        let half = OUTPUT_BYTES_MAX / 2;
        let middle =
            output.floor_char_boundary(half)..output.ceil_char_boundary(output.len() - half);
        let note = format!("\nmesh: {} left out\n", counted(middle.len(), "byte"));
        output.replace_range(middle, &note);
    }
    output
}

fn explain(suite: &Suite, reason: &str, tests: &[&Test], args: &TestArgs) {
    stderr::write_line(format_args!(
        "mesh: running {} of {}: {reason}",
        counted(tests.len(), "test"),
        suite.name
    ));
    let (shown, more) =
        tests.split_at(if args.verbose { tests.len() } else { tests.len().min(NAMES_SHOWN) });
    shown.iter().for_each(|test| stderr::write_line(format_args!("  {}", test.name)));
    if !more.is_empty() {
        stderr::write_line(format_args!("  and {} more", more.len()));
    }
}
