//! `mesh join --detach`: starts the same command in a session of its own.
//!
//! Until the new process has joined the mesh, it writes its messages both to its log and to the process that
//! started it, which prints them and then exits.

use std::ffi::OsString;
use std::fs::File;
use std::io::{self, BufRead, BufReader, Read, Seek, SeekFrom, Write};
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::{Duration, Instant};

use mesh_node::control::with_home_locked;
use mesh_protocol::wire::admission::Ticket;
use mesh_store::files;
use rustix::process::{Pid, Signal, kill_process};

use crate::environment::TICKET_VARIABLE;
use crate::error::CliError;
use crate::logging::node_log::NodeLog;
use crate::logging::timestamp;
use crate::{exit, programs, stderr};

/// Line by which the new process reports that it has joined. Its message for the user follows on the same line.
const READY: &str = "ready ";

/// Time in which a member's node has to start.
pub(super) const RESUME_PATIENCE: Duration = Duration::from_secs(10);

/// Starts the process for the words of a `mesh join --detach`, and waits until it has joined or ended. Its log is in
/// `home`, even if it is ephemeral and has its state elsewhere. `ticket` has the words of its ticket.
pub(crate) fn start(
    home: &Path,
    words: impl IntoIterator<Item = OsString>,
    ticket: &[String],
    ephemeral: bool,
) -> Result<(), CliError> {
    if !ephemeral {
        // Fails if a node runs, before its log is touched.
        with_home_locked(home, || Ok(()))?;
    }
    let (mut words, mut wait) = (Vec::from_iter(words), Wait::default());
    // Every user can read the words of a process for as long as it runs.
    if let Some(at) = ticket.first().and_then(|first| words.iter().rposition(|it| **it == **first))
    {
        let is_in_variable = std::env::var(TICKET_VARIABLE).is_ok_and(|it| it == ticket.concat());
        wait.input = (!is_in_variable).then(|| ticket.join(" "));
        // Options may stand between its pieces.
        let (mut rest, mut pieces) = (words.split_off(at), ticket.iter().peekable());
        rest.retain(|word| pieces.next_if(|piece| **word == ***piece).is_none());
        words.extend(wait.input.as_ref().map(|_| "-".into()).into_iter().chain(rest));
    }
    launch(home, words, Path::new("."), wait, &mut |line| stderr::write_line(line))
}

/// Like [`start`], in this directory and without messages. Ends the process if it has not joined in time.
pub(super) fn start_quietly(
    home: &Path,
    words: impl IntoIterator<Item = OsString>,
    directory: &Path,
    patience: Duration,
) -> Result<(), CliError> {
    let wait = Wait { deadline: Some(Instant::now() + patience), ..Wait::default() };
    launch(home, words, directory, wait, &mut |_| {})
}

/// Like [`start_quietly`], with a ticket for each of its admins in turn.
pub(super) fn start_with_ticket(
    home: &Path,
    words: &[OsString],
    directory: &Path,
    (ticket, patience): (&Ticket, Duration),
    is_shown: bool,
) -> Result<(), CliError> {
    let mut all = ticket.at_each_admin().into_iter().peekable();
    let mut show = |line: &str| {
        if is_shown {
            stderr::write_line(line)
        }
    };
    loop {
        let (ticket, has_next) = (all.next(), all.peek().is_some());
        let wait = Wait {
            deadline: Some(Instant::now() + patience),
            ticket,
            tries_once: has_next,
            input: None,
        };
        match launch(home, words.iter().cloned(), directory, wait, &mut show) {
            Err(error) if has_next && error.code() == exit::UNAVAILABLE => {}
            ended => return ended,
        }
    }
}

/// The terms on which a new process has to join.
#[derive(Default)]
struct Wait {
    deadline: Option<Instant>,
    /// In place of that in the environment.
    ticket: Option<Ticket>,
    /// True if the first failed attempt ends it.
    tries_once: bool,
    /// Its standard input.
    input: Option<String>,
}

fn launch(
    home: &Path,
    words: impl IntoIterator<Item = OsString>,
    directory: &Path,
    Wait { mut deadline, ticket, tries_once, input }: Wait,
    show: &mut dyn FnMut(&str),
) -> Result<(), CliError> {
    files::create_private_directory(home).map_err(CliError::io(home))?;
    let log = NodeLog::path(home);
    let file = NodeLog::open(home).map_err(CliError::io(&log))?.into_file();
    let before = file.metadata().map_err(CliError::io(&log))?.len();
    let own = programs::own()?;
    let instead = |word: OsString| if word == "--detach" { "--detached".into() } else { word };
    let mut command = Command::new(&own);
    command.envs(ticket.map(|it| (TICKET_VARIABLE, it.to_string())));
    // After `sudo -u`, the user may not even enter the directory in which the command runs.
    if directory != Path::new(".") {
        command.current_dir(directory);
    }
    let mut child = mesh_watch::inherit_only_streams(&mut command)
        .args(words.into_iter().map(instead))
        .stdin(if input.is_some() { Stdio::piped() } else { Stdio::null() })
        .stdout(Stdio::piped())
        .stderr(file)
        .spawn()
        .map_err(CliError::io(&own))?;
    if let Some((mut stdin, input)) = child.stdin.take().zip(input) {
        // A process that has ended has left its reason in the log.
        let _ = stdin.write_all(input.as_bytes());
    }
    let (sender, lines) = mpsc::sync_channel(0);
    let stdout = child.stdout.take().map(BufReader::new);
    // Ends with the last line, so that this process has one thread again.
    let read = move || {
        for line in stdout.into_iter().flat_map(BufRead::lines).map_while(Result::ok) {
            let is_last = line.starts_with(READY);
            if sender.send(line).is_err() || is_last {
                return;
            }
        }
    };
    std::thread::Builder::new().spawn(read).map_err(CliError::io("starting a thread"))?;
    let mut last = "it has not answered".to_owned();
    loop {
        let left =
            deadline.map_or(Duration::MAX, |it| it.saturating_duration_since(Instant::now()));
        match lines.recv_timeout(left) {
            Ok(line) if line.starts_with(READY) => {
                show(&line[READY.len()..]);
                return Ok(());
            }
            Ok(line) => {
                show(&line);
                if let Some((reason, _)) =
                    line.trim_start_matches("mesh: ").split_once("; trying again")
                {
                    last = reason.to_owned();
                    deadline = if tries_once { Some(Instant::now()) } else { deadline };
                }
            }
            Err(RecvTimeoutError::Disconnected) => break,
            Err(RecvTimeoutError::Timeout) => {
                // It may have ended meanwhile. Unlike SIGKILL, this lets it remove its temporary files.
                let _ = kill_process(Pid::from_child(&child), Signal::TERM);
                child.wait().map_err(CliError::io(&own))?;
                return Err(CliError::new(exit::UNAVAILABLE, last));
            }
        }
    }
    let status = child.wait().map_err(CliError::io(&own))?;
    let code = status.code().and_then(|code| u8::try_from(code).ok()).unwrap_or(exit::INTERNAL);
    let messages = read_from(&log, before).unwrap_or_default();
    let last = messages.lines().map(timestamp::strip).rfind(|line| line.starts_with("mesh: "));
    let hint = messages
        .lines()
        .map(timestamp::strip)
        .next_back()
        .and_then(|line| line.strip_prefix("hint: "));
    if code == exit::FULL {
        // The log is on the same disk, so that the reason may be missing.
        let disk_full = format!("no space left on the disk of {}", home.display());
        let last = last.map(|last| last.trim_start_matches("mesh: "));
        return Err(CliError::full(last.unwrap_or(&disk_full)));
    }
    let last = last.unwrap_or("mesh: the node ended without a message");
    let hint = hint.map_or_else(|| format!("{} contains its messages", log.display()), Into::into);
    Err(CliError::new(code, last.trim_start_matches("mesh: ")).hint(hint))
}

fn read_from(log: &Path, at: u64) -> io::Result<String> {
    let mut file = files::open(log, File::options().read(true))?;
    file.seek(SeekFrom::Start(at))?;
    let mut bytes = Vec::new();
    file.read_to_end(&mut bytes)?;
    Ok(String::from_utf8_lossy_owned(bytes))
}

/// Connection to the process that started this one with `--detach`, if one did.
pub(crate) struct Starter {
    waits: bool,
}

impl Starter {
    /// Moves a detached node to a session of its own, away from the terminal.
    pub(crate) fn new(detached: bool) -> Self {
        if detached {
            // Fails only for the leader of a session, which already has its own.
            let _ = mesh_watch::process::create_session();
        }
        Self { waits: detached }
    }

    /// Sends a line. Ignores errors, because the starter may have ended.
    pub(crate) fn send(&self, line: &str) {
        if self.waits {
            let _ = writeln!(io::stdout(), "{line}");
        }
    }

    /// Lets the starter end. `stop` is the command that ends this node.
    pub(crate) fn ready(&mut self, stop: &str) {
        let own = std::process::id();
        self.send(&format!(
            "{READY}mesh: the node continues in the background as process {own}; {stop} stops it"
        ));
        self.waits = false;
    }
}
