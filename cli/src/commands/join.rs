//! `mesh join`

use std::path::{Path, PathBuf};

use mesh_node::control::{NodeNotice, RevokedBy, ServeOptions, serve};
use mesh_node::leasing::JobEvent;
use mesh_node::net::membership::{Membership, MembershipError};
use mesh_node::net::swarm::JoinState;
use mesh_node::node::NodeEvent;
use mesh_protocol::wire::admission::{Ticket, TicketError};

use tracing_subscriber::filter::Targets;

use super::detach::{self, Starter};
use super::{one_line, runtime};
use crate::args::{IdleExit, JoinArgs, Metrics};
use crate::config::{self, Config, JoinSettings, home};
use crate::error::CliError;
use crate::exit;
use crate::ui::logging::{self, Log};
use crate::ui::node_log::NodeLog;
use crate::ui::{NodeConsole, describe};

pub(crate) fn run(args: &JoinArgs) -> Result<(), CliError> {
    let ticket = args.ticket.as_deref().map(str::parse::<Ticket>).transpose();
    let ticket = ticket.map_err(|error: TicketError| {
        CliError::new(exit::DATA, error).hint("copy the whole line that `mesh invite` printed")
    })?;
    if args.ephemeral && ticket.is_none() {
        return Err(CliError::new(exit::USAGE, "an ephemeral node needs a ticket")
            .hint("mesh join --ephemeral TICKET, or set MESH_TICKET"));
    }
    let config = Config::of_home()?;
    let settings = JoinSettings::of(&config, args);
    let filter = logging::parse(&config::log_filter(&config))?;
    if args.detach {
        return detach::start(&home::directory()?, args.ephemeral);
    }
    let mut starter = Starter::new(args.detached);
    let (home, _removed) = place(args.ephemeral)?;
    let name = config::name(&config, args.name.as_ref()).value;
    let quota_bytes = config::quota(&config, None).value;
    let runtime = runtime::start()?;
    let prepare = |home: &Path| membership(home, ticket, (&name, args.ephemeral));
    let console = console(args.detached)?;
    let log = start_log(&filter, &console);
    let (mut is_joined, mut listens) = (false, false);
    let on_notice = |notice| {
        console.on_event(&notice);
        let is_shown =
            console.is_live() && matches!(notice, NodeNotice::Job(_, JobEvent::Started { .. }));
        if let Some(text) = text(&notice).filter(|_| !is_shown) {
            let line = format!("mesh: {text}");
            console.print_line(&line);
            starter.send(&line);
        }
        is_joined |= matches!(notice, NodeNotice::Join(JoinState::Joined));
        listens |= matches!(notice, NodeNotice::Listening(_));
        if is_joined && listens {
            starter.ready();
        }
    };
    if args.ephemeral {
        console.print_line(&format!("mesh: the state of this node is in {}", home.display()));
    }
    let ended = runtime.block_on(serve(options(&settings, home, quota_bytes), prepare, on_notice));
    drop(log);
    console.finish();
    Ok(ended?)
}

fn console(detached: bool) -> Result<NodeConsole, CliError> {
    if !detached {
        return Ok(NodeConsole::new());
    }
    let home = home::directory()?;
    let log = NodeLog::of_stderr(&home).map_err(CliError::io(NodeLog::path(&home)))?;
    Ok(NodeConsole::of_lines(Box::new(log)))
}

/// Starts the log, whose lines appear above the live block.
fn start_log(filter: &Targets, console: &NodeConsole) -> Log {
    let console = console.clone();
    logging::start(filter, move |line| console.print_line(line.trim_end_matches('\n')))
}

fn options(settings: &JoinSettings, home: PathBuf, quota_bytes: u64) -> ServeOptions {
    let idle_exit = match settings.idle_exit.value {
        IdleExit::Never => None,
        IdleExit::After(time) => Some(time),
    };
    let metrics = match settings.metrics.value {
        Metrics::Off => None,
        Metrics::At(address) => Some(address),
    };
    ServeOptions { home, quota_bytes, node: settings.node(), idle_exit, metrics }
}

/// Returns the directory for the node's state and, for an ephemeral node, the guard that removes it.
fn place(ephemeral: bool) -> Result<(PathBuf, Option<tempfile::TempDir>), CliError> {
    if !ephemeral {
        return Ok((home::directory()?, None));
    }
    let temporary = tempfile::Builder::new().prefix("mesh-node-").tempdir();
    let temporary = temporary.map_err(CliError::io(std::env::temp_dir()))?;
    Ok((temporary.path().to_owned(), Some(temporary)))
}

/// Returns the existing membership, or a new one from the ticket. Ignores a ticket of the mesh that this
/// machine is already a member of, so that a container can be restarted with the same ticket.
fn membership(
    home: &Path,
    ticket: Option<Ticket>,
    (name, is_ephemeral): (&str, bool),
) -> Result<Option<Membership>, MembershipError> {
    let known = Membership::open(home)?;
    match (known, ticket) {
        (known, None) => Ok(known),
        (Some(known), Some(ticket))
            if known.certificate().is_some() && known.mesh() == ticket.mesh =>
        {
            Ok(Some(known))
        }
        (_, Some(ticket)) => Membership::invited(home, ticket, name, is_ephemeral).map(Some),
    }
}

/// Returns the message for an event, or `None` if it needs none.
fn text(notice: &NodeNotice) -> Option<String> {
    let text = match notice {
        NodeNotice::Listening(addresses) => format!("listening on {}", addresses.join(", ")),
        NodeNotice::Join(JoinState::Waiting) => "redeeming the ticket".to_owned(),
        NodeNotice::Join(JoinState::Joined) => {
            "member of the mesh; Ctrl-C stops the node".to_owned()
        }
        NodeNotice::Join(JoinState::Unreachable(why)) => {
            format!("the node that issued the ticket cannot be reached ({why}); trying again")
        }
        NodeNotice::Join(JoinState::Unsaved(why)) => why.to_string(),
        NodeNotice::Join(JoinState::Refused(why)) => {
            format!("the node that issued the ticket refused it: {why}; trying again")
        }
        NodeNotice::Node(NodeEvent::Connected(peer, name)) => format!("{name} connected ({peer})"),
        NodeNotice::Node(NodeEvent::Disconnected(peer)) => format!("{peer} disconnected"),
        NodeNotice::Node(NodeEvent::Declined(peer, service)) => {
            format!("{peer} requested {service:?}, which this node does not provide")
        }
        NodeNotice::Revoked(RevokedBy::Signed) => {
            "this node was revoked; `mesh status` shows how to rejoin".to_owned()
        }
        NodeNotice::Revoked(RevokedBy::Word(peer)) => {
            format!("this node was revoked, according to {peer}; `mesh status` shows how to rejoin")
        }
        NodeNotice::Held(Some(reason)) => format!("accepts no thunks from others: {reason}"),
        NodeNotice::Held(None) => "accepts thunks from others again".to_owned(),
        NodeNotice::Job(peer, JobEvent::Started { name, thunk, .. }) => {
            format!("running for {peer}: {}", describe(*name, thunk))
        }
        NodeNotice::Job(peer, JobEvent::Ended { name, failure: Some(reason), .. }) => {
            format!("no result of {name:?} for {peer}: {}", one_line(reason))
        }
        NodeNotice::Job(_, JobEvent::Ended { failure: None, .. }) => return None,
        NodeNotice::Idle => "nothing to do for as long as --idle-exit allows".to_owned(),
        NodeNotice::Draining => {
            "finishing thunks from others; press Ctrl-C again to stop at once".to_owned()
        }
        NodeNotice::Stopping => "stopping".to_owned(),
    };
    Some(text)
}
