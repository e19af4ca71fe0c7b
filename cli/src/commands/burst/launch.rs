//! One running start command, and its workers as this machine's node sees them.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Seek, Write};
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

use mesh_node::control::{MemberInfo, Request};
use mesh_protocol::peer::PeerId;
use mesh_protocol::sched::burst::WorkerId;
use mesh_protocol::wire::admission::TicketId;
use rustix::process::{Pid, Signal, kill_process_group};

use super::target::{Order, StartCommand, TICKET_VARIABLE};
use crate::args::{BurstArgs, Target};
use crate::commands::function::{Failure, TOKEN_VARIABLE};
use crate::commands::{invite, one_line, try_node};
use crate::error::CliError;
use crate::exit;

/// Time for a worker or a command to end, after it was asked to or has no reason to stay.
const PATIENCE: Duration = Duration::from_secs(10);

/// Number of bytes at the end of a command's output in which its error is searched.
const TAIL_BYTES: u64 = 4096;

#[derive(Default)]
pub(super) struct Worker {
    /// Its id, once it has joined.
    pub(super) peer: Option<PeerId>,
    pub(super) is_connected: bool,
    stopped: Option<Instant>,
    has_left: bool,
}

pub(super) struct Launch {
    name: String,
    first: WorkerId,
    pub(super) place: usize,
    /// Workers that have not been reported as ended.
    pub(super) workers: BTreeMap<WorkerId, Worker>,
    ticket: TicketId,
    command: StartCommand,
    child: Child,
    status: Option<ExitStatus>,
    output: File,
    /// Time by which its workers must have joined.
    due: Instant,
    /// Time since which no worker is needed, and time at which the command was asked to end.
    unneeded: Option<Instant>,
    cancelled: Option<Instant>,
}

impl Launch {
    pub(super) fn start(
        args: &BurstArgs,
        name: String,
        workers: Range<WorkerId>,
        place: usize,
    ) -> Result<Self, CliError> {
        let (first, count) = (workers.start, workers.end - workers.start);
        let timeout = args.target.start_timeout(args.max_lifetime);
        let ticket = invite::worker_ticket(count as u32, timeout, args.address.as_ref())?;
        let (text, token) = (ticket.to_string(), std::env::var(TOKEN_VARIABLE).ok());
        let command = Order { name: &name, count, place, ticket: &text, token: token.as_deref() }
            .command(args);
        let ticket = ticket.secret.id();
        let (child, output) = spawn(&command, &text).map_err(|error| {
            let _ = try_node(&Request::Withdraw(ticket));
            CliError::new(
                exit::UNAVAILABLE,
                format_args!("cannot run {}: {error}", command.words[0]),
            )
        })?;
        let workers = workers.map(|worker| (worker, Worker::default())).collect();
        let (status, due, unneeded, cancelled) =
            (None, Instant::now() + timeout.into(), None, None);
        Ok(Self {
            name,
            first,
            place,
            workers,
            ticket,
            command,
            child,
            status,
            output,
            due,
            unneeded,
            cancelled,
        })
    }

    pub(super) fn stop(&mut self, worker: WorkerId) {
        self.workers.entry(worker).and_modify(|it| it.stopped = Some(Instant::now()));
    }

    /// Looks at the command and the members, and dismisses stopped workers. Returns the workers that have ended.
    pub(super) fn update(
        &mut self,
        target: &Target,
        members: &BTreeMap<&str, &MemberInfo>,
    ) -> Vec<WorkerId> {
        self.status = self.child.try_wait().ok().flatten();
        let is_over = self.status.is_some_and(|status| !(status.success() && target.may_detach()));
        let is_late = Instant::now() > self.due;
        for (id, worker) in &mut self.workers {
            let member = members.get(&*format!("{}-{}", self.name, id - self.first));
            worker.is_connected = member.is_some_and(|it| it.is_connected);
            worker.peer = member.map(|it| it.peer).or(worker.peer);
            worker.has_left |= match (worker.peer, worker.stopped) {
                (Some(peer), Some(since)) if worker.is_connected => {
                    // After an error, the worker ends when it is idle.
                    let _ = try_node(&Request::Dismiss(peer));
                    since.elapsed() > PATIENCE
                }
                (Some(_), _) => member.is_none() || is_over && !worker.is_connected,
                (None, stopped) => is_over || is_late || stopped.is_some(),
            };
        }
        if self.workers.values().all(|worker| worker.has_left) {
            self.end_command(target);
        }
        // The place of a single worker is not free before its command has ended.
        let is_free = self.status.is_some() || target.has_arrays();
        self.workers
            .extract_if(.., |_, worker| worker.has_left && is_free)
            .map(|(id, _)| id)
            .collect()
    }

    /// Ends a command without workers. One whose worker has joined gets time to clean up after it.
    fn end_command(&mut self, target: &Target) {
        let cleans_up = !target.has_arrays() && self.workers.values().any(|it| it.peer.is_some());
        if cleans_up && self.unneeded.get_or_insert_with(Instant::now).elapsed() < PATIENCE {
            return;
        }
        match self.cancelled {
            None if self.status.is_none() => {
                self.cancelled = Some(Instant::now());
                self.signal(Signal::TERM);
            }
            Some(since) if since.elapsed() > PATIENCE => self.signal(Signal::KILL),
            _ => {}
        }
    }

    fn signal(&self, signal: Signal) {
        if self.status.is_none() {
            let _ = kill_process_group(Pid::from_child(&self.child), signal);
        }
    }

    pub(super) fn has_ended(&self) -> bool {
        self.workers.is_empty() && self.status.is_some()
    }

    /// Returns the reason why the command has failed by itself, if it has.
    pub(super) fn failure(&self) -> Option<String> {
        let status = self.status.filter(|_| self.cancelled.is_none())?;
        let mut tail = vec![0; TAIL_BYTES as usize];
        let length = self
            .output
            .read_at(&mut tail, self.output.metadata().ok()?.len().saturating_sub(TAIL_BYTES))
            .ok()?;
        let tail = String::from_utf8_lossy(&tail[..length]);
        // Lambda reports the error of a function with status 200.
        let of_function = tail.lines().find_map(|line| serde_json::from_str::<Failure>(line).ok());
        let last =
            tail.lines().rfind(|line| !line.trim().is_empty() && !line.starts_with("hint: "));
        let reason = match (of_function, last) {
            (Some(failure), _) => failure.error_message,
            _ if status.success() => return None,
            (None, Some(last)) => format!("{} ended with {status}: {last}", self.command.words[0]),
            (None, None) => format!("{} ended with {status}", self.command.words[0]),
        };
        Some(one_line(&reason))
    }
}

/// Leaves nothing that could still join. Errors mean that there is nothing.
impl Drop for Launch {
    fn drop(&mut self) {
        self.signal(Signal::TERM);
        let _ = try_node(&Request::Withdraw(self.ticket));
        if let Some([program, arguments @ ..]) = self.command.cancel.as_deref() {
            let _ = Command::new(program)
                .args(arguments)
                .stdin(Stdio::null())
                .process_group(0)
                .output();
        }
    }
}

/// Starts a command out of the reach of Ctrl-C, and returns it with the file of its output.
fn spawn(start: &StartCommand, ticket: &str) -> io::Result<(Child, File)> {
    let (mut input, output) = (tempfile::tempfile()?, tempfile::tempfile()?);
    let mut command = Command::new(&start.words[0]);
    match &start.input {
        Some(text) => input.write_all(text.as_bytes()).and_then(|()| input.rewind())?,
        None => drop(command.env(TICKET_VARIABLE, ticket)),
    }
    command.args(&start.words[1..]).process_group(0);
    Ok((
        command.stdin(input).stdout(output.try_clone()?).stderr(output.try_clone()?).spawn()?,
        output,
    ))
}
