//! One command as a temporary member: with a ticket in `MESH_TICKET`, a machine that is no member joins, runs the command,
//! hands over its results and leaves.
//!
//! This process only starts the node and the command, which end with it. The command does not get the ticket.

use std::ffi::OsString;
use std::os::unix::process::{CommandExt as _, ExitStatusExt as _};
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use mesh_node::control::{Reply, Request, ask, with_home_locked};
use mesh_node::net::membership::Membership;
use mesh_node::records::CopyCounts;
use mesh_protocol::time::Span;
use mesh_protocol::wire::admission::{Roles, Ticket};

use super::{counted, detach, members, stop};
use crate::args::{WorkArgs, spelling};
use crate::config::{self, BuildSettings, Config, Origin, home};
use crate::error::CliError;
use crate::exit;
use crate::ui::stderr;

/// Variable with a ticket.
pub(crate) const TICKET_VARIABLE: &str = "MESH_TICKET";

/// Option with which a process of mesh ends with this one.
const WITH_PARENT: &str = "--with-parent";

/// Time in which the issuer of the ticket has to admit the node.
const JOIN_PATIENCE: Duration = Duration::from_secs(10);

/// Time without a new connection after which the node has met the members that run, and the most that it waits for that.
const MEETING: (Duration, Duration) = (Duration::from_millis(300), Duration::from_secs(3));

/// Maximum time for handing over the results.
const HAND_OVER: Span = Span::from_s(5 * 60);

/// Runs the command line of this process as a visit, and returns its exit code; `None` if it is no visit.
pub(crate) fn run(work: &WorkArgs, start: &Path) -> Result<Option<u8>, CliError> {
    let Some(text) = std::env::var_os(TICKET_VARIABLE).filter(|it| !it.is_empty()) else {
        return Ok(None);
    };
    let (home, config) = (home::directory()?, Config::of_project()?);
    if BuildSettings::of(&config, work.into()).local.value || Membership::open(&home)?.is_some() {
        return Ok(None);
    }
    let ticket = Ticket::from_pasted(&text.to_string_lossy()).map_err(|error| {
        CliError::new(exit::DATA, format_args!("{TICKET_VARIABLE}: {error}"))
            .hint("copy the whole line that `mesh invite` printed")
    })?;
    // The ticket of a worker is meant for `mesh join`.
    if !ticket.roles.include(Roles::SUBMITTER) {
        return Ok(None);
    }
    // Another command may be visiting already.
    let is_free = with_home_locked(&home, || Ok(())).is_ok();
    let has_joined = is_free && join(&home, &config, start);
    let own = std::env::current_exe().map_err(CliError::io("/proc/self/exe"))?;
    let words = spelling::expanded(&Vec::from_iter(std::env::args_os()));
    let words = words.into_iter().skip(1).skip_while(|word| word == WITH_PARENT);
    let mut command = Command::new(&own);
    command.arg0("mesh").arg(WITH_PARENT).args(words).current_dir(start);
    let ended = command.env_remove(TICKET_VARIABLE).status().map_err(CliError::io(&own));
    if has_joined {
        leave(&home);
    }
    let ended = ended?;
    let code = ended.code().or(ended.signal().map(|number| i32::from(exit::SIGNALLED) + number));
    Ok(Some(code.and_then(|code| u8::try_from(code).ok()).unwrap_or(exit::INTERNAL)))
}

/// Starts the node. Without one, the command still runs.
fn join(home: &Path, config: &Config, start: &Path) -> bool {
    let name = config::name(config, None);
    // The issuer appends the id of the ticket.
    let name = if name.origin == Origin::Default { "ci" } else { &name.value };
    let words = [WITH_PARENT, "join", "--ephemeral", "--detach", "--slots=0", "--idle-exit=never"];
    let words = words.map(OsString::from).into_iter().chain([format!("--name={name}@").into()]);
    if let Err(error) = detach::start_quietly(home, words, start, JOIN_PATIENCE) {
        stderr::write_line(format_args!(
            "mesh: warning: cannot join with {TICKET_VARIABLE}, so this runs alone: {}",
            error.text()
        ));
        return false;
    }
    let (begun, mut since, mut met) = (Instant::now(), Instant::now(), 0);
    while since.elapsed() < MEETING.0 && begun.elapsed() < MEETING.1 {
        std::thread::sleep(MEETING.0 / 10);
        let all = members::peers().map(|it| it.members).unwrap_or_default();
        let connected = all.iter().filter(|it| it.is_connected).count();
        if std::mem::replace(&mut met, connected) < connected {
            since = Instant::now();
        }
    }
    true
}

fn leave(home: &Path) {
    let counts = match ask(home, &Request::HandOver(HAND_OVER)) {
        Ok(Some(Reply::Details(json))) => serde_json::from_str(&json).ok(),
        _ => None,
    };
    match counts {
        Some(CopyCounts { kept: 0, alone: Some(_), .. }) => {}
        Some(CopyCounts { kept, alone: Some(0), .. }) => {
            stderr::write_line(format_args!("mesh: handed over {}", counted(kept, "result")));
        }
        Some(CopyCounts { alone, waiting, .. }) => stderr::write_line(format_args!(
            "mesh: warning: no member has taken {}",
            counted(alone.unwrap_or(waiting), "result")
        )),
        None => stderr::write_line(
            "mesh: warning: the node has ended before it handed over its results",
        ),
    }
    // Otherwise, it ends with this process.
    let _ = stop::end(home);
}
