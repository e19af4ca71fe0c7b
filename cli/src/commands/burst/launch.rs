//! One running start command, and its workers as this machine's node and the platform see them.

use std::collections::BTreeMap;
use std::io::{self, Seek, Write};
use std::ops::Range;
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, ExitStatus};
use std::time::{Duration, Instant};

use mesh_node::control::{MemberInfo, Request};
use mesh_protocol::peer::PeerId;
use mesh_protocol::sched::burst::WorkerId;
use mesh_protocol::thunk::Isolation;
use mesh_protocol::wire::admission::TicketId;
use rustix::process::{Pid, Signal, kill_process_group};

use super::credentials::Credentials;
use super::inquiry::{Inquiry, Obstacle, Question, run_briefly};
use super::invocation::Response;
use super::order::Order;
use super::output::{END_BYTES, Output, printable, to_accept, with_error};
use super::target::{StartCommand, accepted_isolation};
use super::{kubernetes, slurm};
use crate::args::{BurstArgs, Target};
use crate::commands::invite;
use crate::environment::TICKET_VARIABLE;
use crate::error::CliError;
use crate::node::try_node;
use crate::{exit, stderr};

/// Time for a worker or a command to end, after it was asked to or has no reason to stay.
const PATIENCE: Duration = Duration::from_secs(10);

/// Time for which a refusal must last. A new namespace lacks its service account and its quota for a moment.
const REFUSAL_TIME: Duration = Duration::from_secs(2);

/// An event that the burst has to know.
pub(super) enum News {
    /// A worker has not joined yet, for this reason.
    Waiting(String),
    /// A worker has failed, for this reason.
    Failed(String),
    /// The platform cannot be asked, for this reason.
    Unknown(String),
    /// The platform is busy, and asks for this delay.
    Throttled(Duration, String),
    /// Slurm does not accept the usual request for memory.
    MemoryRefused,
}

#[derive(Default)]
pub(super) struct Worker {
    /// Its id, once it has joined.
    pub(super) peer: Option<PeerId>,
    pub(super) is_connected: bool,
    stopped: Option<Instant>,
    /// Its last known obstacle, and the time since which the platform refuses it.
    obstacle: Option<Obstacle>,
    refused: Option<Instant>,
    has_left: bool,
}

pub(super) struct Launch<'a> {
    args: &'a BurstArgs,
    name: String,
    ids: Range<WorkerId>,
    pub(super) place: usize,
    /// Workers that have not been reported as ended.
    pub(super) workers: BTreeMap<WorkerId, Worker>,
    ticket: TicketId,
    accepted: Isolation,
    program: String,
    /// True if the command requests memory although the user has not asked for it.
    has_usual_memory: bool,
    child: Child,
    /// Status of the command, and the time at which its end was noticed.
    ended: Option<(ExitStatus, Instant)>,
    output: Output,
    /// The array, once sbatch has named it.
    job: Option<slurm::Job>,
    inquiry: Inquiry,
    /// True once a worker has failed, or was turned away.
    pub(super) has_failed: bool,
    /// Time by which its workers must have joined.
    due: Instant,
    /// Time since which no worker is needed, and time at which the command was asked to end.
    unneeded: Option<Instant>,
    cancelled: Option<Instant>,
}

impl<'a> Launch<'a> {
    pub(super) fn start(
        args: &'a BurstArgs,
        name: String,
        ids: Range<WorkerId>,
        place: usize,
        requests_memory: bool,
        credentials: &Credentials,
    ) -> Result<Self, CliError> {
        let (count, timeout) = (ids.end - ids.start, args.target.start_timeout(args.max_lifetime));
        let accepted = accepted_isolation()?;
        let ticket = invite::worker_ticket(count as u32, timeout, args.address.as_ref())?;
        let text = ticket.to_string();
        let order = Order {
            name: &name,
            count,
            place,
            ticket: &text,
            credentials,
            requests_memory,
            accepted,
        };
        let (command, ticket) = (order.command(args), ticket.secret.id());
        let program = command.words[0].clone();
        let (child, output) = spawn(&command, &text).map_err(|error| {
            let _ = try_node(&Request::Withdraw(ticket));
            CliError::new(exit::UNAVAILABLE, format_args!("cannot run {program}: {error}"))
        })?;
        Ok(Self {
            args,
            name,
            workers: ids.clone().map(|worker| (worker, Worker::default())).collect(),
            ids,
            place,
            ticket,
            accepted,
            program,
            has_usual_memory: requests_memory
                && args.memory.is_none()
                && !slurm::has_memory_option(&args.options),
            child,
            ended: None,
            output,
            job: None,
            inquiry: Inquiry::new(),
            has_failed: false,
            due: Instant::now() + timeout.into(),
            unneeded: None,
            cancelled: None,
        })
    }

    pub(super) fn stop(&mut self, worker: WorkerId) {
        self.workers.entry(worker).and_modify(|it| it.stopped = Some(Instant::now()));
    }

    /// Looks at the command, the platform and the members, and dismisses stopped workers. Returns the workers that
    /// have ended.
    pub(super) fn update(
        &mut self,
        members: &BTreeMap<&str, &MemberInfo>,
        news: &mut Vec<News>,
    ) -> Vec<WorkerId> {
        let known = news.len();
        self.watch_command(news);
        self.ask_platform(news);
        self.follow_workers(members, news);
        self.has_failed |=
            news[known..].iter().any(|it| matches!(it, News::Failed(_) | News::Throttled(..)));
        if self.workers.values().all(|worker| worker.has_left) {
            self.end_command();
        }
        // The place of a single worker is not free before its command has ended.
        let is_free = self.ended.is_some() || self.args.target.has_arrays();
        self.workers
            .extract_if(.., |_, worker| worker.has_left && is_free)
            .map(|(id, _)| id)
            .collect()
    }

    /// Notices the receipt and the end of the command.
    fn watch_command(&mut self, news: &mut Vec<News>) {
        if self.ended.is_some() {
            return;
        }
        let status = self.child.try_wait().ok().flatten();
        if self.args.target == Target::Slurm && self.job.is_none() {
            self.job = slurm::Job::of(&self.output.head(END_BYTES));
        }
        let Some(status) = status else { return };
        self.ended = Some((status, Instant::now()));
        if self.job.is_some() {
            // sbatch has only the highest status of the tasks.
            self.inquiry.hurry();
        } else if self.cancelled.is_none() {
            news.extend(self.outcome(status));
        }
    }

    /// Interprets the end of the command.
    fn outcome(&self, status: ExitStatus) -> Option<News> {
        match self.args.target {
            Target::Functions(_) => {
                if let Some(response) = Response::of(&self.output)
                    && let Some(reason) = response.error()
                {
                    return Some(match response.throttling() {
                        Some(delay) => News::Throttled(delay, printable(&reason)),
                        None => failed(&reason),
                    });
                }
            }
            Target::Slurm
                if self.has_usual_memory && slurm::refuses_memory(&self.output.tail()) =>
            {
                return Some(News::MemoryRefused);
            }
            _ => {}
        }
        (!status.success()).then(|| failed(&self.output.failure_of(&self.program, status)))
    }

    /// Returns the question for the workers, if the platform knows them.
    fn question(&self) -> Option<Question> {
        let count = self.ids.end - self.ids.start;
        match (&self.args.target, self.ended) {
            (Target::Kubernetes, Some((status, _))) if status.success() => {
                Some(kubernetes::question(&self.name, count, &self.args.options))
            }
            _ => self.job.as_ref().map(slurm::Job::question),
        }
    }

    /// Asks for the obstacles of the workers that are expected, but not connected.
    fn ask_platform(&mut self, news: &mut Vec<News>) {
        let is_missing = |worker: &Worker| !worker.is_connected && worker.stopped.is_none();
        let question = self.workers.values().any(is_missing).then(|| self.question()).flatten();
        let mut obstacles = match question.and_then(|question| self.inquiry.poll(question)) {
            Some(Ok(obstacles)) => obstacles,
            Some(Err(reason)) => return news.push(News::Unknown(printable(&reason))),
            None => return,
        };
        for (id, worker) in self.workers.iter_mut().filter(|(_, worker)| is_missing(worker)) {
            let obstacle = obstacles.remove(&(id - self.ids.start));
            let is_refused = matches!(obstacle, Some(Obstacle::Refused(_)));
            worker.refused = is_refused.then(|| worker.refused.unwrap_or_else(Instant::now));
            match &obstacle {
                Some(Obstacle::Failed(reason)) => {
                    worker.has_left = true;
                    news.push(failed(reason));
                }
                Some(other) if obstacle != worker.obstacle => {
                    news.push(News::Waiting(printable(other.reason())));
                }
                _ => {}
            }
            worker.obstacle = obstacle;
        }
    }

    fn follow_workers(&mut self, members: &BTreeMap<&str, &MemberInfo>, news: &mut Vec<News>) {
        let target = &self.args.target;
        let is_over = self.ended.is_some_and(|(status, at)| {
            let is_unexplained = self.job.is_some() && !self.inquiry.has_answer_since(at);
            !(is_unexplained || status.success() && target.may_detach())
        });
        // A platform could still start a refused worker. That ends only with the whole array.
        let is_refused = self.workers.values().all(|worker| {
            worker.refused.is_some_and(|since| self.inquiry.has_answer_since(since + REFUSAL_TIME))
        });
        let is_late = Instant::now() > self.due;
        let mut reasons = Vec::new();
        for (id, worker) in self.workers.iter_mut().filter(|(_, worker)| !worker.has_left) {
            let member = members.get(&*format!("{}-{}", self.name, id - self.ids.start));
            let was_connected = worker.is_connected;
            worker.is_connected = member.is_some_and(|it| it.is_connected);
            worker.peer = member.map(|it| it.peer).or(worker.peer);
            let isolation = member.and_then(|it| Some(it.profile.as_ref()?.isolation));
            if let Some(weak) =
                isolation.filter(|it| *it < self.accepted && worker.stopped.is_none())
            {
                worker.stopped = Some(Instant::now());
                news.push(failed(&format!(
                    "its platform allows only the isolation `{weak}`; {}",
                    to_accept(weak)
                )));
            }
            if worker.is_connected {
                (worker.obstacle, worker.refused) = (None, None);
            } else if was_connected && member.is_some() {
                self.inquiry.hurry();
            }
            worker.has_left = match (worker.peer, worker.stopped) {
                (Some(peer), Some(since)) if worker.is_connected => {
                    // After an error, the worker ends when it is idle.
                    let _ = try_node(&Request::Dismiss(peer));
                    since.elapsed() > PATIENCE
                }
                (Some(_), _) => member.is_none() || is_over && !worker.is_connected,
                (None, stopped) => is_over || is_late || is_refused || stopped.is_some(),
            };
            if worker.has_left && worker.peer.is_none() && worker.stopped.is_none() {
                reasons.push(worker.obstacle.take());
            }
        }
        news.extend(reasons.into_iter().filter_map(|obstacle| match (obstacle, self.ended) {
            (Some(obstacle), _) if !is_over => Some(failed(obstacle.reason())),
            (_, Some((status, _))) if is_over => {
                // The end of any other command has been reported.
                self.job.as_ref().and_then(|_| self.outcome(status))
            }
            _ => {
                let timeout = target.start_timeout(self.args.max_lifetime);
                let event =
                    format!("it did not join within {timeout} after {} began", self.program);
                Some(failed(&with_error(event, &self.output.tail())))
            }
        }));
    }

    /// Ends a command without workers. One whose worker has joined gets time to clean up after it, and sbatch gets
    /// time to name its job.
    fn end_command(&mut self) {
        let needs_time = match &self.args.target {
            Target::Slurm => self.job.is_none(),
            // The Job could be created after its deletion.
            Target::Kubernetes => true,
            _ => self.workers.values().any(|it| it.peer.is_some()),
        };
        if needs_time && self.unneeded.get_or_insert_with(Instant::now).elapsed() < PATIENCE {
            return;
        }
        match self.cancelled {
            None if self.ended.is_none() => {
                self.cancelled = Some(Instant::now());
                self.signal(Signal::TERM);
            }
            Some(since) if since.elapsed() > PATIENCE => self.signal(Signal::KILL),
            _ => {}
        }
    }

    fn signal(&self, signal: Signal) {
        if self.ended.is_none() {
            let _ = kill_process_group(Pid::from_child(&self.child), signal);
        }
    }

    pub(super) fn has_ended(&self) -> bool {
        self.workers.is_empty() && self.ended.is_some()
    }

    /// Returns the command that removes workers which have not started yet.
    fn cancellation(&self) -> Option<Vec<String>> {
        let job = self.job.clone().or_else(|| slurm::Job::of(&self.output.head(END_BYTES)));
        match (&self.args.target, job) {
            (Target::Kubernetes, _) => Some(kubernetes::cancel(&self.name, &self.args.options)),
            (Target::Slurm, Some(job)) => Some(job.cancel()),
            (Target::Slurm, None) => {
                Some(vec!["scancel".to_owned(), format!("--name={}", self.name)])
            }
            _ => None,
        }
    }
}

/// Leaves nothing that could still join.
impl Drop for Launch<'_> {
    fn drop(&mut self) {
        self.signal(Signal::TERM);
        // After an error, there is no node that could admit anybody.
        let _ = try_node(&Request::Withdraw(self.ticket));
        if let Some(Err(reason)) = self.cancellation().map(|words| run_briefly(&words))
            && self.question().is_some()
        {
            let (name, reason) = (&self.name, printable(&reason));
            stderr::note!("cannot cancel {name}: {reason}");
        }
    }
}

fn failed(reason: &str) -> News {
    News::Failed(printable(reason))
}

/// Starts a command out of the reach of Ctrl-C, and returns it with its output.
fn spawn(start: &StartCommand, ticket: &str) -> io::Result<(Child, Output)> {
    let (mut input, output) = (tempfile::tempfile()?, Output::new()?);
    let mut command = Command::new(&start.words[0]);
    match &start.input {
        Some(text) => input.write_all(text.as_bytes()).and_then(|()| input.rewind())?,
        None => drop(command.env(TICKET_VARIABLE, ticket)),
    }
    command.args(&start.words[1..]).process_group(0);
    Ok((command.stdin(input).stdout(output.stream()?).stderr(output.stream()?).spawn()?, output))
}
