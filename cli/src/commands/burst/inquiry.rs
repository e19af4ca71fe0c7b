//! Asks a platform why workers have not joined, without blocking the burst.

use std::collections::BTreeMap;
use std::os::unix::process::CommandExt;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use super::output::Output;

/// Time before the first question. Each further interval is half as long again, because schedulers are shared.
const INTERVAL_MIN: Duration = Duration::from_secs(1);
const INTERVAL_MAX: Duration = Duration::from_secs(30);

/// Maximum time for a command that asks or cancels. kubectl has no limit of its own.
const COMMAND_TIME_MAX: Duration = Duration::from_secs(20);

/// Interval at which the end of such a command is checked.
const COMMAND_POLL: Duration = Duration::from_millis(10);

/// Maximum size of an answer, in bytes. A thousand pods have about 8 MB.
const ANSWER_BYTES_MAX: u64 = 64 << 20;

/// State of a worker on its platform, with the platform's reason.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Obstacle {
    /// It can start when resources become free.
    Waiting(String),
    /// It will not start unless the request or the platform changes.
    Refused(String),
    /// It has ended with an error.
    Failed(String),
}

impl Obstacle {
    pub(super) fn reason(&self) -> &str {
        let (Self::Waiting(reason) | Self::Refused(reason) | Self::Failed(reason)) = self;
        reason
    }
}

/// Obstacles by the index of the worker in its array.
pub(super) type Obstacles = BTreeMap<u64, Obstacle>;

/// A function that asks a platform. Its error says why the platform cannot be asked.
pub(super) type Question = Arc<dyn Fn() -> Result<Obstacles, String> + Send + Sync>;

/// Repeats a question in a thread, at growing intervals.
pub(super) struct Inquiry {
    running: Option<(JoinHandle<Result<Obstacles, String>>, Instant)>,
    interval: Duration,
    next: Instant,
    /// Time at which the last question with an answer was asked.
    answered: Option<Instant>,
}

impl Inquiry {
    pub(super) fn new() -> Self {
        let next = Instant::now() + INTERVAL_MIN;
        Self { running: None, interval: INTERVAL_MIN, next, answered: None }
    }

    /// Asks as soon as possible, and often again.
    pub(super) fn hurry(&mut self) {
        (self.next, self.interval) = (Instant::now(), INTERVAL_MIN);
    }

    /// Returns true if a question that was asked after this time has its answer.
    pub(super) fn has_answer_since(&self, time: Instant) -> bool {
        self.answered.is_some_and(|asked| asked >= time)
    }

    /// Asks if it is time. Returns an answer once.
    pub(super) fn poll(&mut self, question: Question) -> Option<Result<Obstacles, String>> {
        if let Some((thread, asked)) = self.running.take_if(|(thread, _)| thread.is_finished()) {
            self.answered = Some(asked);
            return thread.join().ok();
        }
        let now = Instant::now();
        if self.running.is_none() && now >= self.next {
            self.interval = (self.interval * 3 / 2).min(INTERVAL_MAX);
            self.next = now + self.interval;
            match std::thread::Builder::new().spawn(move || question()) {
                Ok(thread) => self.running = Some((thread, now)),
                Err(error) => {
                    self.answered = Some(now);
                    return Some(Err(format!("cannot start a thread: {error}")));
                }
            }
        }
        None
    }
}

/// Runs a short command of a platform. Returns its standard output, or the reason for its failure.
pub(super) fn run_briefly(words: &[String]) -> Result<String, String> {
    let [program, arguments @ ..] = words else { return Ok(String::new()) };
    let run = || {
        let (stdout, stderr) = (Output::new()?, Output::new()?);
        let mut command = Command::new(program);
        // These variables are filters, with which Slurm's programs would overlook the job.
        for (name, _) in std::env::vars_os() {
            if ["SQUEUE_", "SCANCEL_"].iter().any(|it| name.to_string_lossy().starts_with(it)) {
                command.env_remove(name);
            }
        }
        command.args(arguments).process_group(0).stdin(Stdio::null());
        let mut child = command.stdout(stdout.stream()?).stderr(stderr.stream()?).spawn()?;
        let deadline = Instant::now() + COMMAND_TIME_MAX;
        loop {
            match child.try_wait()? {
                Some(status) if status.success() => return Ok(Ok(stdout.head(ANSWER_BYTES_MAX))),
                Some(status) => return Ok(Err(stderr.failure_of(program, status))),
                None if Instant::now() < deadline => std::thread::sleep(COMMAND_POLL),
                None => break,
            }
        }
        child.kill()?;
        child.wait()?;
        std::io::Result::Ok(Err(format!(
            "{program} did not answer within {} s",
            COMMAND_TIME_MAX.as_secs()
        )))
    };
    run().unwrap_or_else(|error| Err(format!("cannot run {program}: {error}")))
}
