//! Runs test suites, and remembers the verdict of each test with its inputs.
//!
//! ```text
//!   suite ─list─▶ tests ─▶ same inputs as in the record? ─yes─────────────────────▶ events
//!                                     │ no                                            ▲
//!                                     ▼                                               │
//!                                  shards ─▶ pool ─▶ transcript ─▶ blame ─▶ record ───┘
//!                                     ▲                              │
//!                                     └──── the rest, and retries ───┘
//! ```

mod blame;
mod due;
mod error;
mod failures;
mod history;
mod kind;
mod migrate;
mod options;
mod output;
mod piece;
mod record;
mod remarks;
mod reports;
mod rerun;
mod seats;
mod shards;
mod starting;
mod submitted;
mod team;
mod traces;
mod withdrawals;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ffi::OsString;
use std::hash::{BuildHasher, RandomState};
use std::io::{Seek, Write};
use std::ops::ControlFlow;
use std::time::{Duration, Instant};

pub use mesh_events::{DueReason as Reason, TestResult};
use mesh_events::{Event, Events};
use mesh_node::driver::Place;
use mesh_recorder::{BuildError, ErrorKind, InputChecker, Outlines, RecordedEnd, Uncacheable};
use mesh_store::Store;

use self::blame::ShardEnd;
pub use self::error::TestError;
pub use self::history::forget;
use self::kind::{Case, SUCCESS, Suite, Test};
pub use self::kind::{SKIPPED, Verdict};
pub use self::options::TestOptions;
use self::output::{OUTPUT_BYTES_MAX, listing_of, output_of, shortened};
use self::piece::Piece;
use self::record::{LastRun, Record};
use self::remarks::Warnings;
use self::reports::PartWriter;
use self::rerun::Rerun;
use self::seats::Seats;
use self::shards::Shards;
use self::starting::{Shard, Waiting, Way};
use self::traces::WithheldVariables;
use crate::{Finished, Need, Runner, SessionOptions, Stage};

/// Prints the events of tests, after the session's receiver has had them. It may end the run, and then gets no more.
pub type TestPrinter<'a> = &'a mut dyn FnMut(Event) -> ControlFlow<()>;

/// A suite while its tests run.
struct SuiteRun {
    suite: Suite,
    record: Record,
    /// The listing has failed, so that only the runner can tell which tests there are.
    is_unlisted: bool,
    /// Its [reports] are merged from those of its shards.
    merges: bool,
    shards: Shards,
    /// Maximum number of its commands that run at the same time.
    limit: Option<usize>,
    /// Tests that run in one command instead of in shards.
    piece: Option<Piece>,
    /// Tests that have run and will run again, by position.
    attempts: BTreeMap<usize, Attempts>,
    withheld: WithheldVariables,
    /// Tests that run again although nothing has changed, and for which watching would only take time.
    unwatched: BTreeSet<usize>,
    /// Number of its tests that were reported as failed.
    failed: usize,
    warnings: Warnings,
}

/// Runs of one test in this call.
#[derive(Default)]
struct Attempts {
    runs: u32,
    failures: u32,
    /// Output of the last failure.
    output: String,
}

struct Run<'a> {
    options: &'a TestOptions,
    /// Other runners of the project, with their commands.
    left_out: Vec<(&'static str, &'static str)>,
    store: &'a Store,
    suites: Vec<SuiteRun>,
    outlines: Outlines,
    pool: Runner<Shard>,
    /// Number of commands that can run on this machine.
    jobs: usize,
    seats: Seats,
    waiting: VecDeque<Waiting>,
    /// A random number.
    id: u64,
    began: Instant,
    events: Emitter<'a>,
    code: u8,
}

struct Emitter<'a>(Events, TestPrinter<'a>);

impl Emitter<'_> {
    fn emit(&mut self, event: Event) -> Result<(), TestError> {
        self.0.emit(&event);
        self.1(event).continue_value().ok_or(TestError::Abandoned)
    }
}

/// Runs the tests in the directory of `places` whose verdicts are not known, and returns the exit status.
pub async fn execute(
    store: &Store,
    options: &TestOptions,
    places: SessionOptions,
    stage: &mut Stage,
    printer: TestPrinter<'_>,
) -> Result<u8, TestError> {
    build_and_execute(store, options, &[], places, stage, printer).await
}

/// Like [`execute`]. The command that builds the tests follows the words of `builder`, if there are any.
pub async fn build_and_execute(
    store: &Store,
    options: &TestOptions,
    builder: &[OsString],
    places: SessionOptions,
    stage: &mut Stage,
    printer: TestPrinter<'_>,
) -> Result<u8, TestError> {
    let selection = kind::Selection::of(options)?;
    let left_out = selection.left_out(options);
    let suites =
        kind::suites(&selection, options, builder, &places)?.into_iter().map(|mut suite| {
            places.rule.prepare(&mut suite.listing.environment);
            let withheld = WithheldVariables::of(&places.rule, &suite.listing.environment);
            let record = Record::of(store, &places.home, &suite.listing)?;
            let (shards, attempts) = Default::default();
            Ok(SuiteRun {
                suite,
                record,
                is_unlisted: false,
                merges: false,
                shards,
                limit: None,
                piece: None,
                attempts,
                withheld,
                unwatched: BTreeSet::new(),
                failed: 0,
                warnings: Warnings::default(),
            })
        });
    let suites = suites.collect::<Result<Vec<_>, BuildError>>()?;
    let outlines = suites.iter().find_map(|run| run.suite.outlines()).unwrap_or_default();
    let jobs = places.policy.jobs;
    let events = Emitter(places.events.clone(), printer);
    let pool = Runner::open(store, places).await?;
    let mut run = Run {
        options,
        store,
        suites,
        left_out,
        outlines,
        pool,
        jobs,
        seats: Seats::default(),
        waiting: VecDeque::new(),
        id: RandomState::new().hash_one(()),
        began: Instant::now(),
        events,
        code: SUCCESS,
    };
    let ended = run.all(stage).await;
    // Verdicts are kept whatever has ended the run.
    run.keep_verdicts()?;
    ended.map(|()| run.pool.signalled.unwrap_or(run.code))
}

impl Run<'_> {
    fn checker(&self) -> InputChecker {
        InputChecker::with_outlines(self.store.clone(), self.outlines.clone())
    }

    async fn all(&mut self, stage: &mut Stage) -> Result<(), TestError> {
        self.list().await?;
        if self.pool.is_halted() {
            return Ok(());
        }
        let selected = self.select();
        if self.options.list {
            let names = self.suites.iter().zip(&selected);
            let mut names =
                names.flat_map(|(run, all)| all.iter().map(|at| &run.record.tests[*at].name));
            return names.try_for_each(|name| self.events.emit(Event::TestListed(name.clone())));
        }
        let total = selected.iter().map(Vec::len).sum();
        self.events.emit(Event::TestsExpected(total))?;
        let decides_itself = self
            .suites
            .iter()
            .any(|it| it.record.one_piece.is_some() && (it.is_unlisted || self.selects_all()));
        if total == 0 && self.options.shard.is_none() && !decides_itself {
            self.events.emit(Event::NoTestSelected)?;
            self.code = self.suites.first().map_or(SUCCESS, |it| it.suite.kind.empty_code());
        }
        let mut checker = self.checker();
        if !self.options.no_cache
            && self.options.repeat.is_none()
            && !matches!(stage, Stage::Resume(..))
        {
            self.recall_verdicts(&selected, &mut checker);
        }
        for (suite, positions) in selected.iter().enumerate() {
            self.suites[suite].record.find_suspects(positions, self.store, &mut checker);
            self.suites[suite].set_limit();
            self.suites[suite].merges = self.can_merge(&self.suites[suite], stage);
            match self.suites[suite].one_piece().cloned() {
                Some(reason) if matches!(stage, Stage::Submit(_)) => {
                    let name = &self.suites[suite].suite.name;
                    let text = format!("cannot submit the tests of {name}: {reason}");
                    let hint =
                        "they only run here, in one piece: call mesh test without mesh submit";
                    return Err(BuildError::new(ErrorKind::Data, text).hint(hint).into());
                }
                Some(reason) => self.queue_piece(suite, positions, &reason)?,
                None => {
                    self.remark(suite, "the collection", self.suites[suite].record.remarks)?;
                    self.queue(suite, positions, &mut checker, stage)?;
                }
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
        self.run_shards(true).await?;
        for suite in 0..self.suites.len() {
            self.show_warnings(suite)?;
            self.merge_reports(suite).await?;
        }
        self.note_traces()?;
        for (suite, command) in std::mem::take(&mut self.left_out) {
            let text = format!("its tests are left out; to run them: {command}");
            self.events.emit(Event::SuiteNote { suite: suite.to_owned(), text })?;
        }
        self.events.emit(Event::TestsEnded)
    }

    /// Lists the tests of the suites whose lists may have changed.
    async fn list(&mut self) -> Result<(), TestError> {
        let mut checker = self.checker();
        for (at, run) in self.suites.iter_mut().enumerate() {
            let SuiteRun { record, withheld, .. } = run;
            let known =
                (!self.options.no_cache).then(|| record.recall_listing(&mut checker)).flatten();
            let known =
                known.filter(|_| record.remarks.is_none_or(|it| self.store.contains(it.digest())));
            match known.filter(|inputs| !withheld.are_missed(self.store, inputs)) {
                Some(inputs) => self.pool.expect(|| inputs.footprint(self.store)),
                None => self.pool.submit(
                    run.task(
                        Shard::new(at, Vec::new()),
                        run.suite.listing.words.clone(),
                        self.options,
                    ),
                    Need::Here,
                ),
            }
        }
        while !self.pool.is_idle() {
            let finished = self.pool.next(true).await?.filter(|_| !self.pool.is_halted());
            let Some(Finished { task, end, time, .. }) = finished else { continue };
            let (run, mut end) = (&mut self.suites[task.tag.suite], end?);
            if !task.tag.has_withheld && run.withheld.are_missed_by(self.store, &end) {
                let again = Shard { has_withheld: true, ..task.tag };
                self.pool.submit(
                    run.task(again, run.suite.listing.words.clone(), self.options),
                    Need::Here,
                );
                continue;
            }
            let output = listing_of(&mut end, &*run.suite.kind)?;
            run.record.remarks = run.suite.kind.remarks(&output).put(self.store)?;
            run.record.one_piece = run.suite.kind.reason_for_one_piece(&output);
            run.record.is_mergeable = run.suite.kind.is_mergeable(&output);
            run.record.failures_max = run.suite.kind.failures_max(&output);
            let mut tests = match (end.code, run.suite.kind.without_list()) {
                (0, _) => run.suite.kind.tests(&output),
                (_, Some(whole)) => vec![whole],
                // The error belongs into the reports of the runner.
                (_, None) if run.record.one_piece.is_some() && !self.options.list => {
                    run.is_unlisted = true;
                    run.suite.kind.tests(&output)
                }
                (code, None) => {
                    let output = shortened(kind::for_people(&output));
                    let text =
                        format!("cannot list the tests of {}: {}", run.suite.name, end.status());
                    return Err(TestError::Suite { code, text, output });
                }
            };
            // With one thread, a test of a program may rely on those before it.
            let is_serial = run.suite.kind.limit(&run.suite.listing.environment) == Some(1);
            tests.iter_mut().for_each(|test| test.is_tied |= is_serial && test.file.is_none());
            run.record.set_tests(tests);
            run.record.listing = end
                .sections
                .pop()
                .and_then(Result::ok)
                .filter(|_| end.code == 0 && !task.tag.has_withheld);
            run.record.listing_time = time;
        }
        Ok(())
    }

    /// Returns the positions of the tests that the command line selects, for each suite.
    fn select(&self) -> Vec<Vec<usize>> {
        let (filter, (part, parts)) = (&self.options.filter, self.options.shard.unwrap_or((1, 1)));
        let is_wanted =
            |test: &Test| filter.is_empty() || filter.iter().any(|it| test.name.contains(it));
        let mut turns = (1..=parts).cycle();
        let select = |SuiteRun { record: Record { tests, .. }, .. }: &SuiteRun| {
            let wanted: Vec<usize> = (0..tests.len()).filter(|at| is_wanted(&tests[*at])).collect();
            let wanted = starting::with_needs(tests, &wanted);
            let own = shards::units(tests, &wanted).filter(|_| turns.next() == Some(part));
            own.flatten().copied().collect()
        };
        self.suites.iter().map(select).collect()
    }

    /// Returns true if the first failure ends the run.
    fn fails_fast(&self) -> bool {
        self.options.fail_fast || self.suites.iter().any(|run| run.suite.kind.fails_fast())
    }

    /// Runs the shards that wait. With `makes_more`, runs all other tests, too.
    async fn run_shards(&mut self, makes_more: bool) -> Result<(), TestError> {
        loop {
            let is_over = self.fails_fast() && self.code != SUCCESS
                || self.suites.iter().any(SuiteRun::has_enough_failures);
            if is_over && !self.pool.is_halted() {
                self.pool.stop().await;
            }
            self.start_shards(makes_more);
            if self.pool.is_idle() {
                return Ok(());
            }
            self.events.emit(Event::ShardsRunning(self.pool.running()))?;
            self.pool.report_backlog(|| {
                self.suites.iter().map(|run| run.shards.estimated_count()).sum()
            });
            let is_last = self.waiting.is_empty()
                && self.suites.iter().all(|run| run.shards.urgency().is_none());
            // A test that was interrupted has not failed.
            if let Some((finished, place)) =
                self.pool.next_placed(is_last).await?.filter(|_| !self.pool.is_halted())
            {
                self.seats.leave(finished.task.tag.seat.number);
                self.on_end(finished, place)?;
            }
        }
    }

    fn on_end(&mut self, finished: Finished<Shard>, place: Place) -> Result<(), TestError> {
        let Finished { task, end, time, member, .. } = finished;
        let suite = task.tag.suite;
        let (run, mut end) = (&mut self.suites[suite], end.or_else(end_without_start)?);
        if run.piece.is_some()
            && end.code != SUCCESS
            && let Some(way) = Way::to_confirm(&end, place)
        {
            self.enqueue(task.tag, way);
            return Ok(());
        }
        if run.piece.is_some()
            && !task.tag.has_withheld
            && run.withheld.are_missed_by(self.store, &end)
        {
            self.enqueue(Shard { has_withheld: true, ..task.tag }, Way::Here);
            return Ok(());
        }
        if let Some(piece) = run.piece.take() {
            end.sections.retain(|_| !task.tag.has_withheld);
            return self.on_end_of_piece(suite, piece, end, time, member);
        }
        let output = output_of(&mut end, &*run.suite.kind)?;
        self.on_end_of_shard(task.tag, (&end, &output), time, (place, member.as_ref()))
    }

    fn on_end_of_shard(
        &mut self,
        shard: Shard,
        (end, output): (&RecordedEnd, &str),
        time: Duration,
        (place, member): (Place, Option<&String>),
    ) -> Result<(), TestError> {
        let (suite, run) = (shard.suite, &mut self.suites[shard.suite]);
        run.shards.end(&shard.tests);
        if !shard.has_withheld && run.withheld.are_missed_by(self.store, end) {
            self.enqueue(Shard { has_withheld: true, ..shard }, Way::Here);
            return Ok(());
        }
        let mut blame = run.blame(&shard.tests, end, output);
        let has_failed = |verdict: Option<Verdict>| verdict.is_none_or(|it| it == Verdict::Failed);
        if blame.ended.iter().any(|(_, case)| has_failed(case.verdict))
            && let Some(way) = Way::to_confirm(end, place)
        {
            // The whole shard runs, because a test may fail only after another one.
            self.enqueue(shard, way);
            return Ok(());
        }
        // A test may have missed something in the sandbox that this machine has.
        let is_doubted = |(at, case): &&(usize, Case)| {
            place == Place::Elsewhere
                && case.verdict == Some(Verdict::Skipped)
                && run.might_run_here(*at)
        };
        let doubted = blame.ended.iter().filter(is_doubted).map(|(at, _)| *at);
        let doubted = run.with_tied(&shard.tests, &doubted.collect());
        if !doubted.is_empty() {
            blame.ended.retain(|(at, _)| !doubted.contains(at));
            blame.left.retain(|at| !doubted.contains(at));
            self.enqueue(Shard::new(suite, Vec::from_iter(doubted)), Way::Here);
        }
        let selects_all = self.selects_all();
        let run = &mut self.suites[suite];
        let units = shards::units(&run.record.tests, &shard.tests);
        let partial = units.filter(|unit| !shards::is_whole(&run.record.tests, unit));
        let partial = BTreeSet::from_iter(partial.flatten().copied());
        blame.ended.iter().for_each(|(at, _)| _ = run.unwatched.remove(at));
        run.shards.fixed.extend(blame.halves);
        let mean = time.div_f64(blame.ended.len().max(1) as f64);
        let (mut ended, mut again, mut parts) =
            (Vec::new(), BTreeSet::new(), PartWriter::default());
        for (at, case) in blame.ended {
            let before = run.record.runs.get(&run.record.tests[at].name);
            let same = before.filter(|it| shard.repeats && Some(it.verdict) == case.verdict);
            let seen = match end.sections.get(case.section) {
                _ if let Some(before) = before.filter(|_| shard.repeats) => before.inputs.clone(),
                _ if shard.has_withheld => Err(Rerun::Withheld),
                Some(inputs) => inputs.clone().map_err(Rerun::Uncacheable),
                None => Err(Rerun::without_section(end)),
            };
            let is_late = self.options.timeout.is_some_and(|limit| case.time >= Some(limit));
            let inputs = match case.verdict {
                None => Err(Rerun::Unfinished),
                Some(Verdict::Failed) if is_late => Err(Rerun::Unfinished),
                Some(_) if partial.contains(&at) => Err(Rerun::Partial),
                Some(_) if shard.repeats && same.is_none() => Err(Rerun::Flaky),
                Some(_) => seen.clone(),
            };
            let has_lasting_reason = same.is_some_and(|it| it.has_lasting_reason)
                || inputs.as_ref().is_err_and(Rerun::is_lasting);
            let verdict = case.verdict.unwrap_or(Verdict::Failed);
            // The tests after a crash lack the state of those before it.
            if verdict == Verdict::Failed && !(selects_all && partial.contains(&at)) {
                run.record.note_failure(at, seen.ok());
            }
            let output =
                if verdict == Verdict::Failed { shortened(case.output) } else { String::new() };
            let time = case.time.map_or(mean, |own| own.min(time));
            let part = case.part.map(|part| parts.put(self.store, part)).transpose()?;
            let last = LastRun {
                verdict,
                time,
                output,
                member: member.cloned(),
                part,
                date: shard.date.unwrap_or(run.record.date),
                remarks: case.remarks.put(self.store)?,
                inputs,
                has_lasting_reason,
                session: Default::default(),
            };
            let Attempts { runs, failures, .. } = *run.add(at, last);
            ended.push(at);
            let is_retried = failures == runs && runs <= self.options.retries;
            if is_retried || self.options.repeat.is_some_and(|count| runs < count) {
                again.insert(at);
            }
        }
        // Alone, a test might pass only because another one has not changed the state of their module.
        let again = run.with_tied(&shard.tests, &again);
        ended.retain(|at| !again.contains(at));
        blame.left.retain(|at| !again.contains(at));
        run.shards.put_back(&run.record.tests, &blame.left);
        run.shards.fixed.extend((!again.is_empty()).then(|| Vec::from_iter(again)));
        ended.into_iter().try_for_each(|at| self.conclude(suite, at))
    }

    /// Reports a test that does not run again.
    fn conclude(&mut self, suite: usize, at: usize) -> Result<(), TestError> {
        // The runner would have stopped before this test.
        if self.suites[suite].has_enough_failures() {
            return Ok(());
        }
        let name = self.suites[suite].record.tests[at].name.clone();
        self.remark(suite, &name, self.suites[suite].record.runs[&name].remarks)?;
        let run = &mut self.suites[suite];
        let last = &run.record.runs[&name];
        let Attempts { runs, failures, output } = run.attempts.remove(&at).unwrap_or_default();
        let verdict = match last.verdict {
            _ if failures > 0 && self.options.repeat.is_some() => Verdict::Failed,
            // It has passed, and then failed beside a test that was retried.
            Verdict::Failed if failures < runs => Verdict::Passed,
            verdict => verdict,
        };
        if verdict == Verdict::Failed {
            (self.code, run.failed) = (run.suite.kind.failure_code(), run.failed + 1);
        }
        self.events.emit(Event::TestConcluded(TestResult {
            suite: run.suite.name.clone(),
            name,
            verdict,
            cached: runs == 0,
            runs,
            failures,
            seconds: last.time.as_secs_f64(),
            worker: last.member.clone(),
            output: if runs == 0 { last.output.clone() } else { output },
        }))
    }
}

impl SuiteRun {
    fn tests(&self, positions: &[usize]) -> Vec<&Test> {
        positions.iter().map(|at| &self.record.tests[*at]).collect()
    }

    /// Returns some tests of a shard, and those in it that they are tied to.
    fn with_tied(&self, shard: &[usize], some: &BTreeSet<usize>) -> BTreeSet<usize> {
        let units = shards::units(&self.record.tests, shard);
        units.filter(|unit| unit.iter().any(|at| some.contains(at))).flatten().copied().collect()
    }

    fn has_enough_failures(&self) -> bool {
        self.record.failures_max.is_some_and(|count| self.failed >= count)
    }

    fn set_limit(&mut self) {
        let tests = &self.record.tests;
        let is_of_all = |lock: &String| tests.iter().all(|test| test.locks.contains(lock));
        let is_serial = tests.first().is_some_and(|test| test.locks.iter().any(is_of_all));
        self.limit = if is_serial {
            Some(1)
        } else {
            self.suite.kind.limit(&self.suite.listing.environment)
        };
    }

    /// Returns true unless a test is known to be skipped on this machine.
    fn might_run_here(&self, at: usize) -> bool {
        let last = self.record.runs.get(&self.record.tests[at].name);
        self.suite.kind.skips_at_run_time()
            && !self.record.tests[at].is_marked
            && !last.is_some_and(|it| it.verdict == Verdict::Skipped && it.member.is_none())
    }

    fn blame(&self, shard: &[usize], end: &RecordedEnd, output: &str) -> blame::Blame {
        let (runner, is_timed_out) = (&self.suite.kind, end.is_timed_out);
        let code = (end.signal.is_none() && !is_timed_out).then_some(end.code);
        let transcript = runner.transcript(&self.tests(shard), output, code);
        // If a command is one test, its status is the verdict.
        let has_failed = code.is_none_or(|code| code != 0 && runner.runs_several());
        let is_timed_out = is_timed_out && !runner.limits_time();
        let end = ShardEnd { failure: has_failed.then(|| end.status()), is_timed_out, output };
        blame::assign(&self.record.tests, shard, transcript, &end)
    }

    /// Records a run of a test, and returns all its runs.
    fn add(&mut self, at: usize, mut run: LastRun) -> &Attempts {
        let attempts = self.attempts.entry(at).or_default();
        attempts.runs += 1;
        if run.verdict == Verdict::Failed {
            attempts.failures += 1;
            attempts.output.clone_from(&run.output);
        }
        if run.verdict == Verdict::Failed && attempts.failures < attempts.runs {
            run.inputs = Err(Rerun::Flaky);
        }
        self.shards.measure(run.time);
        self.record.add(self.record.tests[at].name.clone(), run);
        attempts
    }
}

/// Returns the end that a shell would report for a command that cannot be started, so that only its tests fail.
fn end_without_start(error: BuildError) -> Result<RecordedEnd, BuildError> {
    let code = match error.kind() {
        ErrorKind::NotExecutable => 126,
        ErrorKind::NoCommand => 127,
        _ => return Err(error),
    };
    let mut output = [(); 2].map(|()| tempfile::spooled_tempfile(OUTPUT_BYTES_MAX));
    let written = writeln!(output[0], "mesh: {error}").and_then(|()| output[0].rewind());
    written.map_err(BuildError::io("a temporary file"))?;
    let uncacheable = Some(Uncacheable::NotStarted);
    Ok(RecordedEnd { code, output: Some(output), uncacheable, ..RecordedEnd::default() })
}
