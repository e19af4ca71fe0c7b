//! Jobs as temporary members: with a ticket in `MESH_TICKET`, a machine that is no member joins, runs its commands, hands
//! over their results and leaves.
//!
//! All jobs of a [home](super::job_home) share one node. Each of their commands has a shared lock while it runs. The node ends when none is
//! left, unless `mesh join --ephemeral --detach` has asked it to stay until `mesh stop`. No command gets the ticket.

use std::ffi::OsString;
use std::fs::File;
use std::os::unix::fs::MetadataExt as _;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use mesh_node::cache::CopyCounts;
use mesh_node::control::{Reply, Request, ask, wait_for_end};
use mesh_node::net::membership::Membership;
use mesh_protocol::time::Span;
use mesh_protocol::wire::admission::{Roles, Ticket};
use rustix::process::{Signal, getpid, kill_process};

use super::job_home::is_of_no_member;
use super::{detach, stop};
use crate::args::{WorkArgs, spelling};
use crate::config::{self, BuildFlags, BuildSettings, Config, Origin};
use crate::environment::{self, TICKET_VARIABLE};
use crate::error::CliError;
use crate::node::members;
use crate::text::counted;
use crate::{exit, home, programs, stderr};

/// Default name of a job. The admin appends the id of the ticket.
pub(super) const NAME: &str = "ci@";

/// Option with which a process of mesh ends with this one.
const WITH_PARENT: &str = "--with-parent";

/// Files in the home: the lock of the running commands, that of the one which starts the node, and a mark that exists if
/// the node ends with the last command.
const COMMANDS: &str = "visit.lock";
const START: &str = "visit-start.lock";
const ENDS_WITH_LAST: &str = "visit.ending";

/// Time in which an admin has to admit the node.
const JOIN_PATIENCE: Duration = Duration::from_secs(10);

/// Time without a new connection after which the node has met the members that run, and the most that it waits for that.
const MEETING: (Duration, Duration) = (Duration::from_millis(300), Duration::from_secs(3));

/// Maximum time for handing over the results.
const HAND_OVER: Span = Span::from_s(5 * 60);

/// Time for which a job that ends waits for a member to take its results, if none is connected. A restart takes less.
const ABSENCE: Duration = Duration::from_secs(60);

/// Interval at which the node looks whether its last command was killed.
const LOOK_EVERY: Duration = Duration::from_millis(250);

/// Returns true if the variable is set and empty, as a secret is in the job of a fork. Says so.
pub(super) fn has_empty_secret() -> bool {
    let is_empty = std::env::var_os(TICKET_VARIABLE).is_some_and(|it| it.is_empty())
        && home::directory().is_ok_and(|it| is_of_no_member(&it));
    if is_empty {
        stderr::note!("{TICKET_VARIABLE} is empty, so this runs alone");
    }
    is_empty
}

/// Returns the ticket of this job; `None` if this is no job.
pub(super) fn ticket(flags: BuildFlags) -> Result<Option<Ticket>, CliError> {
    let Some(text) = environment::variable(TICKET_VARIABLE) else {
        return Ok(None);
    };
    let is_local = BuildSettings::here(flags)?.local.value;
    if is_local || Membership::open(&home::directory()?)?.is_some() {
        return Ok(None);
    }
    let ticket = Ticket::from_pasted(&text.to_string_lossy()).map_err(|error| {
        CliError::new(exit::DATA, format_args!("{TICKET_VARIABLE}: {error}"))
            .hint("copy the whole line that `mesh invite` printed")
    })?;
    // The ticket of a worker is meant for `mesh join`.
    Ok(Some(ticket).filter(|it| it.roles.include(Roles::SUBMITTER)))
}

/// Runs the command line of this process as a visit, and returns its exit code; `None` if it is no visit.
pub(crate) fn run(work: &WorkArgs, start: &Path) -> Result<Option<u8>, CliError> {
    let Some(ticket) = ticket(work.into())? else {
        has_empty_secret();
        return Ok(None);
    };
    let visit = Visit::begin(&ticket, start)?;
    let own = programs::own()?;
    let words = spelling::expanded(&Vec::from_iter(std::env::args_os()));
    let words = words.into_iter().skip(1).skip_while(|word| word == WITH_PARENT);
    let mut command = Command::new(&own);
    command.arg0("mesh").arg(WITH_PARENT).args(words).current_dir(start);
    let ended = command.env_remove(TICKET_VARIABLE).status().map_err(CliError::io(&own));
    visit.end();
    Ok(Some(mesh_recorder::child::code_of(ended?)))
}

/// One command's share of the node.
pub(crate) struct Visit {
    home: PathBuf,
    lock: File,
    /// True if a node ran at its beginning.
    has_node: bool,
}

impl Visit {
    /// Keeps the node from ending, if one runs.
    fn attend() -> Result<Self, CliError> {
        let home = home::directory()?;
        let lock = home::open_lock(&home.join(COMMANDS))?;
        // It waits for a node that is ending.
        lock.lock_shared().map_err(CliError::io(home.join(COMMANDS)))?;
        Ok(Self { has_node: is_running(&home), home, lock })
    }

    /// Starts the node unless it runs. Without one, the command still runs.
    fn begin(ticket: &Ticket, start: &Path) -> Result<Self, CliError> {
        let name = config::name(&Config::of_project()?, None);
        let name = if name.origin == Origin::Default { NAME.to_owned() } else { name.value + "@" };
        let words = ["join", "--ephemeral", "--detach", "--slots=0", "--idle-exit=never"];
        let words = words.map(OsString::from).into_iter().chain([format!("--name={name}").into()]);
        let mut visit = Self::attend()?;
        let joined = visit.join(ticket, &Vec::from_iter(words), start, false);
        joined.unwrap_or_else(|error| warn_of_failure(&error));
        Ok(visit)
    }

    /// Begins the visit of the single calls of a job, if this is one.
    pub(crate) fn begin_for_calls(start: &Path) -> Option<Self> {
        has_empty_secret();
        let begun = ticket(BuildFlags::default())
            .and_then(|it| it.map(|it| Self::begin(&it, start)).transpose());
        begun.inspect_err(warn_of_failure).ok()?
    }

    /// Continues that visit in the service which answers the calls.
    pub(super) fn attend_for_calls() -> Option<Self> {
        ticket(BuildFlags::default()).ok()?.and_then(|_| Self::attend().ok())
    }

    /// Starts the node for several commands with this command line of `mesh join`.
    pub(super) fn begin_until_stop(ticket: &Ticket) -> Result<(), CliError> {
        let words = Vec::from_iter(std::env::args_os().skip(1));
        match Self::attend()?.join(ticket, &words, Path::new("."), true) {
            Err(error) if error.code() == exit::UNAVAILABLE => warn_of_failure(&error),
            other => other?,
        }
        Ok(())
    }

    fn join(
        &mut self,
        ticket: &Ticket,
        words: &[OsString],
        start: &Path,
        stays: bool,
    ) -> Result<(), CliError> {
        let (home, turn) = (&self.home, home::open_lock(&self.home.join(START))?);
        // Commands that start together must not wait for an absent admin one after another.
        let has_waited = turn.try_lock().is_err();
        turn.lock().map_err(CliError::io(home.join(START)))?;
        self.has_node = is_running(home);
        if stays {
            // It is usually missing.
            let _ = std::fs::remove_file(home.join(ENDS_WITH_LAST));
        }
        match (self.has_node, has_waited) {
            (true, _) if stays => {
                stderr::note!("this job shares the node of another one")
            }
            (true, _) => {}
            (false, true) => {
                return Err(CliError::new(exit::UNAVAILABLE, "another job has just failed to"));
            }
            (false, false) => {
                if !stays {
                    home::open_lock(&home.join(ENDS_WITH_LAST))?;
                }
                detach::start_with_ticket(home, words, start, (ticket, JOIN_PATIENCE), stays)?;
                self.has_node = true;
                meet_members();
            }
        }
        Ok(())
    }

    /// Hands over the results, and ends the node if this was its last command.
    pub(super) fn end(self) {
        if self.has_node {
            hand_over(&self.home, self.home.join(ENDS_WITH_LAST).exists());
        }
        self.release();
    }

    /// Returns false if other commands keep the node.
    fn release(self) -> bool {
        let Self { home, lock, .. } = self;
        let _ = lock.unlock();
        if !home.join(ENDS_WITH_LAST).exists() {
            return false;
        }
        // After a failure, the node ends by itself.
        if lock.try_lock().is_ok() {
            let _ = stop::end(&home);
        } else if lock.try_lock_shared().is_ok() {
            return false;
        }
        let _ = wait_for_end(&home);
        true
    }
}

/// Performs `mesh stop` for a job. Returns false if the home has no node of jobs, and this is no job.
pub(super) fn stop(home: &Path) -> Result<bool, CliError> {
    if !is_of_no_member(home) {
        return Ok(false);
    }
    if !is_running(home) {
        // It has run alone, or another job has ended the node.
        return Ok(has_empty_secret() || std::env::var_os(TICKET_VARIABLE).is_some());
    }
    let visit = Visit::attend()?;
    hand_over(home, true);
    home::open_lock(&home.join(ENDS_WITH_LAST))?;
    if !visit.release() {
        stderr::note!("the node ends with the last command that uses it");
    }
    Ok(true)
}

/// Ends this node when it should end with its last command, and that is gone.
pub(super) fn follow_commands(home: &Path) -> Result<(), CliError> {
    let (lock, mark) = (home::open_lock(&home.join(COMMANDS))?, home.join(ENDS_WITH_LAST));
    let follow = move || {
        // Once a runner has removed the home, no `mesh stop` can reach this node.
        let is_homeless = || lock.metadata().is_ok_and(|it| it.nlink() == 0);
        while !((mark.exists() || is_homeless()) && lock.try_lock().is_ok()) {
            std::thread::sleep(LOOK_EVERY);
        }
        // The lock lasts as long as this process, so that a new command waits and then starts a node of its own.
        std::mem::forget(lock);
        let _ = kill_process(getpid(), Signal::TERM);
    };
    std::thread::Builder::new().spawn(follow).map(drop).map_err(CliError::io("starting a thread"))
}

/// Lets the next node of a home run until it is stopped.
pub(super) fn clear_mark(home: &Path) {
    if !is_running(home) {
        // It is usually missing.
        let _ = std::fs::remove_file(home.join(ENDS_WITH_LAST));
    }
}

fn is_running(home: &Path) -> bool {
    // Trying its lock could keep a node from starting.
    !matches!(ask(home, &Request::Peers), Ok(None))
}

fn warn_of_failure(error: &CliError) {
    stderr::note!("warning: cannot join with {TICKET_VARIABLE}, so this runs alone: {error}");
}

fn meet_members() {
    let (begun, mut since, mut met) = (Instant::now(), Instant::now(), 0);
    while since.elapsed() < MEETING.0 && begun.elapsed() < MEETING.1 {
        std::thread::sleep(MEETING.0 / 10);
        let all = members::peers().map_or_default(|it| it.members);
        let connected = all.iter().filter(|it| it.is_connected).count();
        if std::mem::replace(&mut met, connected) < connected {
            since = Instant::now();
        }
    }
}

/// Returns true if a member that may keep results is connected.
fn has_keeper() -> bool {
    let members = members::peers().map_or_default(|it| it.members);
    members.iter().any(|it| it.is_connected && !it.is_ephemeral && it.roles.include(Roles::WORKER))
}

/// With `is_last`, no later command of the job tries again.
fn hand_over(home: &Path, is_last: bool) {
    let attempt = || match ask(home, &Request::HandOver(HAND_OVER)) {
        Ok(Some(Reply::HandedOver(counts))) => Some(counts),
        _ => None,
    };
    let mut counts = attempt();
    if is_last && counts.is_some_and(|it| it.alone.is_some_and(|it| it > 0)) && !has_keeper() {
        let seconds = ABSENCE.as_secs();
        stderr::note!("waiting up to {seconds} s for a member to return");
        let begun = Instant::now();
        while begun.elapsed() < ABSENCE && is_running(home) && !has_keeper() {
            std::thread::sleep(LOOK_EVERY);
        }
        counts = attempt();
    }
    match counts {
        Some(CopyCounts { kept: 0, alone: Some(_), .. }) => {}
        Some(CopyCounts { kept, alone: Some(0), .. }) => {
            stderr::note!("handed over {}", counted(kept, "result"));
        }
        Some(CopyCounts { alone, waiting, .. }) => stderr::note!(
            "warning: no member has taken {}",
            counted(alone.unwrap_or(waiting), "result")
        ),
        None => stderr::note!("warning: the node has ended before it handed over its results"),
    }
}
