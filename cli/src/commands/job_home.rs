//! The home of a job on a runner that other jobs use too.
//!
//! A ticket decides what the builds of a job may read, and whose results they are. A home therefore belongs to the first ticket that
//! uses it. A job with another ticket, or with an empty secret, moves on to a home of its own within that one.

use std::io::{self, Write as _};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;
use std::time::Duration;

use mesh_node::net::membership::Membership;
use mesh_protocol::wire::admission::Ticket;
use mesh_store::files;

use crate::environment::TICKET_VARIABLE;
use crate::error::{CliError, tolerating};
use crate::home;

/// File in a home with the id of the ticket to which it belongs.
const TICKET: &str = "visit.ticket";
const TICKET_BYTES_MAX: u64 = 64;

/// The id that stands for an empty secret.
const NO_TICKET: &str = "none";

/// Directory of the homes of further tickets.
const OTHERS: &str = "tickets";

/// Time after its last job at which such a home is removed. No node of a job lives longer.
const KEPT_FOR: Duration = Duration::from_secs(mesh_protocol::limits::EPHEMERAL_LIFE.s());

/// Directory in which this process was started, if it is part of a job.
static START: OnceLock<PathBuf> = OnceLock::new();

fn id_of(ticket: &Ticket) -> String {
    ticket.secret.id().to_string()
}

pub(super) fn is_of_no_member(home: &Path) -> bool {
    Membership::open(home).is_ok_and(|it| it.is_none())
}

/// Notes the ticket of the node that starts in a home.
pub(super) fn note_ticket(home: &Path, ticket: &Ticket) -> io::Result<()> {
    std::fs::write(home.join(TICKET), id_of(ticket))
}

/// Returns the id of the ticket to which a home belongs. That is `own` if it had none.
fn claim(home: &Path, own: &str) -> io::Result<String> {
    let path = home.join(TICKET);
    if !path.exists() {
        files::create_private_directory(home)?;
        let mut file = tempfile::NamedTempFile::new_in(home)?;
        file.write_all(own.as_bytes())?;
        // Another job may have been faster.
        let _ = file.persist_noclobber(&path);
    }
    files::read(&path, TICKET_BYTES_MAX).map(String::from_utf8_lossy_owned)
}

/// Notes that a job uses one of the homes in a directory, and removes those that no job has used for long.
fn use_only_recent(directory: &Path, own: &str) -> io::Result<()> {
    std::fs::File::open(directory.join(own))?.set_modified(std::time::SystemTime::now())?;
    for entry in std::fs::read_dir(directory)?.flatten() {
        if entry.metadata()?.modified()?.elapsed().is_ok_and(|age| age > KEPT_FOR) {
            std::fs::remove_dir_all(entry.path())?;
        }
    }
    Ok(())
}

/// Starts this command again in another home, unless this one is right for its job. Must precede all its work.
pub(crate) fn enter() -> Result<(), CliError> {
    let (Some(text), Ok(first)) = (std::env::var_os(TICKET_VARIABLE), home::directory()) else {
        return Ok(());
    };
    let own = match Ticket::from_pasted(&text.to_string_lossy()) {
        Ok(ticket) => id_of(&ticket),
        Err(_) if text.is_empty() => NO_TICKET.to_owned(),
        // The command reports it.
        Err(_) => return Ok(()),
    };
    let start = START.get_or_init(|| std::env::current_dir().unwrap_or_default());
    // A home that cannot be written gets no results.
    if !is_of_no_member(&first) || claim(&first, &own).ok().is_none_or(|owner| owner == own) {
        return Ok(());
    }
    let chosen = first.join(OTHERS).join(&own);
    files::create_private_directory(&chosen).map_err(CliError::io(&chosen))?;
    // The next job tries again.
    let _ = use_only_recent(&first.join(OTHERS), &own);
    let (settings, link) = (home::config_file()?, chosen.join("config.toml"));
    let settings = std::path::absolute(&settings).map_err(CliError::io(&settings))?;
    let linked = std::os::unix::fs::symlink(settings, &link);
    tolerating(io::ErrorKind::AlreadyExists, linked).map_err(CliError::io(&link))?;
    let mut words = std::env::args_os();
    let mut again = Command::new("/proc/self/exe");
    again.arg0(words.next().unwrap_or_default()).args(words).current_dir(start);
    Err(CliError::io("/proc/self/exe")(again.env("MESH_HOME", chosen).exec()))
}
