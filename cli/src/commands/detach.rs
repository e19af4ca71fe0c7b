//! `mesh join --detach`: starts the same command in a session of its own.
//!
//! Until the new process has joined the mesh, it writes its messages both to its log and to the process that
//! started it, which prints them and then exits.

use std::ffi::OsString;
use std::fs::File;
use std::io::{self, BufRead, BufReader, Read, Seek, SeekFrom, Write};
use std::path::Path;
use std::process::{Command, Stdio};

use mesh_node::control::with_home_locked;
use mesh_store::files;

use crate::error::CliError;
use crate::exit;
use crate::ui::node_log::NodeLog;
use crate::ui::{stderr, timestamp};

/// Line by which the new process reports that it has joined.
const READY: &str = "ready";

/// Starts the process for the words of a `mesh join --detach`, and waits until it has joined or ended. Its log is in
/// `home`, even if it is ephemeral and has its state elsewhere.
pub(crate) fn start(
    home: &Path,
    words: impl IntoIterator<Item = OsString>,
    ephemeral: bool,
) -> Result<(), CliError> {
    files::create_private_directory(home).map_err(CliError::io(home))?;
    if !ephemeral {
        // Fails if a node runs, before its log is touched.
        with_home_locked(home, || Ok(()))?;
    }
    let log = NodeLog::path(home);
    let file = NodeLog::open(home).map_err(CliError::io(&log))?.into_file();
    let before = file.metadata().map_err(CliError::io(&log))?.len();
    let own = std::env::current_exe().map_err(CliError::io("/proc/self/exe"))?;
    let instead = |word: OsString| if word == "--detach" { "--detached".into() } else { word };
    let mut child = mesh_watch::inherit_only_streams(&mut Command::new(&own))
        .args(words.into_iter().map(instead))
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(file)
        .spawn()
        .map_err(CliError::io(&own))?;
    let mut is_ready = false;
    if let Some(stdout) = child.stdout.take() {
        for line in BufReader::new(stdout).lines().map_while(Result::ok) {
            is_ready = line == READY;
            if is_ready {
                break;
            }
            stderr::write_line(line);
        }
    }
    if is_ready {
        stderr::write_line(format_args!(
            "mesh: the node continues in the background as process {}; `mesh stop` stops it",
            child.id()
        ));
        return Ok(());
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
    Ok(String::from_utf8_lossy(&bytes).into_owned())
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
            let _ = rustix::process::setsid();
        }
        Self { waits: detached }
    }

    /// Sends a line. Ignores errors, because the starter may have ended.
    pub(crate) fn send(&self, line: &str) {
        if self.waits {
            let _ = writeln!(io::stdout(), "{line}");
        }
    }

    pub(crate) fn ready(&mut self) {
        self.send(READY);
        self.waits = false;
    }
}
