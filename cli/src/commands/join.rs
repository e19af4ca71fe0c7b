//! `mesh join`

use std::io::{self, BufRead, IsTerminal, Read};
use std::path::{Path, PathBuf};
use std::time::Instant;

use mesh_node::control::{
    EndReason, Lifetime, NodeNotice, Reply, Request, RevokedBy, ServeOptions, ask, serve,
    with_home_locked,
};
use mesh_node::leasing::JobEvent;
use mesh_node::net::membership::{Membership, MembershipError, Validity, now_s};
use mesh_node::net::swarm::{JoinState, certificate_warning};
use mesh_node::node::NodeEvent;
use mesh_protocol::limits;
use mesh_protocol::sched::sharing::SharingLimit;
use mesh_protocol::time::Span;
use mesh_protocol::wire::admission::{Roles, Ticket, TicketError};
use tracing_subscriber::filter::Targets;

use super::detach::{self, Starter};
use super::ephemeral::{LifeReport, TemporaryHome};
use super::visit::{self, Visit};
use super::{input, job_home, resume, runtime};
use crate::args::{ANNOUNCED, IdleExit, JoinArgs, Metrics};
use crate::config::running::{Follower, node_rows};
use crate::config::{self, BuildFlags, Config, JoinSettings, Origin};
use crate::environment::TICKET_VARIABLE;
use crate::error::CliError;
use crate::logging::Log;
use crate::logging::node_log::NodeLog;
use crate::output::print_line;
use crate::text::{describe, one_line};
use crate::ui::NodeConsole;
use crate::{exit, home, logging, stderr};

pub(crate) fn run(args: &JoinArgs) -> Result<(), CliError> {
    let started = Instant::now();
    let is_job = is_job(args);
    if is_job && visit::has_empty_secret() {
        return Ok(());
    }
    let ticket = ticket(args)?;
    if args.ephemeral && ticket.is_none() {
        return Err(CliError::new(exit::USAGE, "an ephemeral node needs a ticket")
            .hint("mesh join --ephemeral TICKET, or set MESH_TICKET"));
    }
    if args.reach.announce.len() > ANNOUNCED {
        let message = format_args!("a node announces at most {ANNOUNCED} addresses");
        return Err(CliError::new(exit::USAGE, message).hint("use --announce less often"));
    }
    let config = Config::of_home()?.with_choices(args)?;
    let settings = JoinSettings::of(&config, args);
    settings.check_hours()?;
    let filter = config::log_filter(&config)?;
    if !args.detached {
        let store = config::store(&config, None).rows();
        config::warn_of_tiny_sizes(settings.rows().iter().chain(&store));
        if let Some(warning) = settings.warning_of_hours() {
            stderr::note!("{warning}");
        }
    }
    if let Some(ticket) = ticket.as_ref().filter(|_| !args.ephemeral && !args.detached)
        && redeem_in_running_node(ticket, args.name.clone())?
    {
        return Ok(());
    }
    if !args.ephemeral && !args.detached {
        warn_of_kept_name(args);
        if super::limits::change(args, &config, &settings)? {
            return Ok(());
        }
        print_choices(args, &settings);
    }
    if args.detach {
        let home = home::directory()?;
        // With slots or a name, it is a further worker.
        let is_worker =
            (args.slots.is_some() || args.name.is_some()) && !may_borrow_home(ticket.as_ref());
        if is_job
            && !is_worker
            && let Some(ticket) = visit::ticket(BuildFlags::default())?
        {
            return Visit::begin_until_stop(&ticket);
        }
        visit::clear_mark(&home);
        detach::start(&home, std::env::args_os().skip(1), &args.ticket, args.ephemeral)?;
        if !args.ephemeral
            && args.max_lifetime.is_none()
            && settings.idle_exit.value == IdleExit::Never
        {
            resume::arrange(&home);
        }
        return Ok(());
    }
    let mut starter = Starter::new(args.detached);
    let temporary = args.ephemeral.then(TemporaryHome::new).transpose();
    let temporary = temporary.map_err(CliError::io(std::env::temp_dir()))?;
    let apart = temporary.as_ref().filter(|_| !args.detached || !may_borrow_home(ticket.as_ref()));
    let home = apart.map_or_else(home::directory, |it| Ok(it.path().to_owned()))?;
    let stop = match (args.detached, apart) {
        (false, _) => "Ctrl-C".to_owned(),
        (true, None) => "`mesh stop`".to_owned(),
        (true, Some(_)) => format!("`kill {}`", std::process::id()),
    };
    let name = config::name(&config, args.name.as_ref());
    let serves_jobs = args.ephemeral && apart.is_none();
    let is_unnamed_job = serves_jobs && is_job && name.origin == Origin::Default;
    let name = if is_unnamed_job { visit::NAME.to_owned() } else { name.value };
    if let Some(ticket) = ticket.as_ref().filter(|_| serves_jobs) {
        job_home::note_ticket(&home, ticket).map_err(CliError::io(&home))?;
        visit::follow_commands(&home)?;
    }
    let quota_bytes = config::store(&config, None).quota_bytes.value;
    let runtime = runtime::start()?;
    let lifetime = args.ephemeral.then(|| args.max_lifetime.unwrap_or(limits::EPHEMERAL_LIFE));
    let prepare = |home: &Path| {
        let place = temporary.as_ref().map_or(home, TemporaryHome::path);
        membership(place, ticket, (&name, lifetime), args.name.as_deref())
    };
    let console = console(args.detached)?;
    let log = start_log(&filter, &console);
    let (mut is_joined, mut listens, mut is_revoked) = (false, false, false);
    if apart.is_some() {
        console.print_line(&format!("mesh: the state of this node is in {}", home.display()));
        starter.send("mesh: this node only works for others; builds on this machine do not use it");
    }
    let mut report = LifeReport::default();
    let (follower_sender, follower) = tokio::sync::oneshot::channel::<Follower>();
    let mut follower_sender = (!args.ephemeral).then_some(follower_sender);
    let log_console = console.clone();
    let follow = |node| async move {
        if let Ok(follower) = follower.await {
            follower
                .serve(node, move |text| log_console.print_line(&format!("mesh: {text}")))
                .await;
        }
    };
    let on_notice = |notice| {
        report.add(started, &notice);
        console.on_event(&notice);
        is_revoked |= matches!(notice, NodeNotice::Revoked(_));
        let is_hidden = match notice {
            NodeNotice::Job(_, JobEvent::Started { .. }) => console.is_live(),
            // The stored certificate counts as joined, whatever other members say.
            NodeNotice::Join(JoinState::Joined) => is_revoked && !is_joined,
            _ => false,
        };
        let mut lines =
            text(&notice, args.detached, &stop).filter(|_| !is_hidden).unwrap_or_default();
        // Only now, so that a flag with which the node cannot start does not spoil later starts.
        if matches!(notice, NodeNotice::Started(..))
            && let Some(sender) = follower_sender.take()
        {
            match follow_settings(args, &config, &settings, &home) {
                Ok(follower) => drop(sender.send(follower)),
                Err(warning) => lines.insert_str(0, &format!("warning: {warning}\n")),
            }
        }
        for text in lines.lines() {
            let line = format!("mesh: {text}");
            console.print_line(&line);
            starter.send(&line);
        }
        is_joined |= matches!(notice, NodeNotice::Join(JoinState::Joined));
        listens |= matches!(notice, NodeNotice::Listening(_));
        if is_joined && listens {
            starter.ready(&stop);
        }
    };
    let mut options = options(args, &settings, home.clone(), quota_bytes);
    options.node.only_works = apart.is_some();
    let ended = runtime.block_on(serve(options, describe, prepare, on_notice, follow));
    drop(log);
    console.finish();
    ended?;
    if args.json { print_line(serde_json::json!(report)) } else { Ok(()) }
}

/// Remembers the flags of a node that has started. From then on, its files have all its settings.
fn follow_settings(
    args: &JoinArgs,
    config: &Config,
    settings: &JoinSettings,
    home: &Path,
) -> Result<Follower, String> {
    config
        .remember(settings, home)
        .map_err(|error| format!("the next start forgets these options: {error}"))?;
    Follower::new(home, args, node_rows(config, settings))
        .map_err(|error| format!("only a restart changes the limits of this node: {error}"))
}

/// Returns true for the recipe of a job, whose ticket is that of the variable, and not of the command line.
pub(crate) fn is_job(args: &JoinArgs) -> bool {
    let is_from_variable =
        std::env::var(TICKET_VARIABLE).is_ok_and(|it| it == args.ticket.concat());
    args.ephemeral && (args.detach || args.detached) && is_from_variable
}

/// Returns true if an ephemeral node may serve the builds of the user's home, as a CI job expects.
fn may_borrow_home(ticket: Option<&Ticket>) -> bool {
    let is_vacant = |home: PathBuf| {
        with_home_locked(&home, || Membership::open(&home)).is_ok_and(|known| known.is_none())
    };
    ticket.is_some_and(|it| it.roles.include(Roles::SUBMITTER))
        && home::directory().is_ok_and(is_vacant)
}

/// Names the options that count although the command line lacks them, and those that it has but that do not last.
fn print_choices(args: &JoinArgs, settings: &JoinSettings) {
    if let Some(remembered) = settings.remembered() {
        stderr::note!("remembered (--forget drops them): {remembered}");
    }
    if args.idle_exit_of_one_start().is_some() {
        stderr::note!("--idle-exit holds for this start only; the setting join.idle-exit lasts");
    }
    if args.max_lifetime.is_some() {
        stderr::note!("--max-lifetime holds for this start only");
    }
}

fn warn_of_kept_name(args: &JoinArgs) {
    if let Some(wanted) = args.name.as_ref().filter(|_| args.ticket.is_empty())
        && let Some(known) = home::directory().ok().and_then(|it| Membership::open(&it).ok()?)
        && let Some(name) = known.certificate().map(|it| &it.member.grant.name)
        && name != wanted
    {
        stderr::note!(
            "warning: this machine keeps the name {name:?}; --name changes it only with a ticket"
        );
    }
}

fn ticket(args: &JoinArgs) -> Result<Option<Ticket>, CliError> {
    let ticket = match args.ticket.join(" ").as_str() {
        _ if args.ticket.is_empty() => return Ok(None),
        "-" if args.detach => {
            return Err(CliError::new(exit::USAGE, "a detached node has no standard input")
                .hint("set MESH_TICKET"));
        }
        "-" => read_ticket().map_err(CliError::io("standard input"))?,
        value @ ("true" | "false") => {
            return Err(CliError::new(exit::DATA, format_args!("{value} is no ticket")).hint(
                format!("a switch takes its value after =, as in --only-when-idle={value}"),
            ));
        }
        text => Ticket::from_pasted(text),
    };
    ticket.map(Some).map_err(|error| {
        CliError::new(exit::DATA, error).hint("copy the whole line that `mesh invite` printed")
    })
}

/// Reads lines until they have a whole ticket, because the writer may keep standard input open. At a
/// terminal, an empty line ends the input too.
fn read_ticket() -> io::Result<Result<Ticket, TicketError>> {
    let is_terminal = io::stdin().is_terminal();
    let mut stdin = input::text(io::stdin().take(limits::TICKET_PASTED_BYTES + 1));
    let mut text = Vec::new();
    loop {
        let before = text.len();
        let length = stdin.read_until(b'\n', &mut text)?;
        let is_end = length == 0 || is_terminal && text[before..].trim_ascii().is_empty();
        match Ticket::from_pasted(&String::from_utf8_lossy(&text)) {
            Err(TicketError::Prefix | TicketError::Checksum) if !is_end => {}
            ticket => return Ok(ticket),
        }
    }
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

fn options(
    args: &JoinArgs,
    settings: &JoinSettings,
    home: PathBuf,
    quota_bytes: u64,
) -> ServeOptions {
    let idle = match settings.idle_exit.value {
        IdleExit::Never => None,
        IdleExit::After(time) => Some(time.into()),
    };
    let metrics = match settings.metrics.value {
        Metrics::Off => None,
        Metrics::At(address) => Some(address),
    };
    let lifetime = Lifetime { idle, max: args.max_lifetime, grace: settings.grace.value };
    ServeOptions { home, quota_bytes, node: settings.node(), lifetime, metrics }
}

/// Passes a ticket to this machine's node. Returns false if none runs, or if it has no use for the ticket.
fn redeem_in_running_node(ticket: &Ticket, name: Option<String>) -> Result<bool, CliError> {
    let request = Request::Redeem(Box::new(ticket.clone()), name);
    let Ok(Some(Reply::Redeemed(redeemed))) = ask(&home::directory()?, &request) else {
        return Ok(false);
    };
    let is_new = redeemed.map_err(|why| CliError::new(exit::FOUND_WRONG, why))?;
    if is_new {
        stderr::note!("the running node has used the ticket; it keeps its other options");
    }
    Ok(is_new)
}

/// Returns the existing membership, which will redeem the ticket, or a new one from the ticket. A member keeps its name
/// unless the command line has a `new_name`.
fn membership(
    home: &Path,
    ticket: Option<Ticket>,
    (name, lifetime): (&str, Option<Span>),
    new_name: Option<&str>,
) -> Result<Option<Membership>, MembershipError> {
    let now_s = now_s();
    let mut known = match (Membership::open(home)?, &ticket) {
        (Some(known), _) if known.certificate().is_some() => known,
        (known, None) => return Ok(known),
        (_, Some(ticket)) => {
            return Membership::invited(home, ticket.clone(), name, lifetime).map(Some);
        }
    };
    let is_repaired = ticket.map_or(Ok(false), |ticket| known.repair(ticket, new_name, now_s))?;
    known.renew_own(now_s);
    match known.validity(now_s) {
        validity @ Validity::Expired(_) if !is_repaired => Err(MembershipError::Expired(
            certificate_warning(validity, None, now_s).unwrap_or_default(),
        )),
        _ => Ok(Some(known)),
    }
}

/// Returns the message for an event, or `None` if it needs none.
fn text(notice: &NodeNotice, is_detached: bool, stop: &str) -> Option<String> {
    // A detached node outlives the command that waits for it, even if Ctrl-C ends that.
    let again = if is_detached { &format!("trying again until {stop}") } else { "trying again" };
    let text = match notice {
        NodeNotice::Listening(addresses) => format!("listening on {}", addresses.join(", ")),
        NodeNotice::Join(JoinState::Waiting) => "redeeming the ticket".to_owned(),
        NodeNotice::Join(JoinState::Joined) => format!("member of the mesh; {stop} stops the node"),
        NodeNotice::Join(JoinState::Unreachable(why)) => {
            format!("the node that issued the ticket cannot be reached ({why}); {again}")
        }
        NodeNotice::Join(JoinState::Unsaved(why)) => why.to_string(),
        NodeNotice::Join(JoinState::Refused(why)) => {
            format!("the node that issued the ticket refused it: {why}; {again}")
        }
        NodeNotice::Node(NodeEvent::Connected(peer, name)) => format!("{name} connected ({peer})"),
        NodeNotice::Node(NodeEvent::Disconnected(peer)) => format!("{peer} disconnected"),
        NodeNotice::Node(NodeEvent::Route(_, name, true)) => {
            format!("{name} is reached through a relay")
        }
        NodeNotice::Node(NodeEvent::Route(_, name, false)) => format!("{name} is reached directly"),
        NodeNotice::Node(NodeEvent::Declined(peer, service)) => {
            format!("{peer} requested {service:?}, which this node does not provide")
        }
        NodeNotice::Revoked(RevokedBy::Signed) => {
            "this node was revoked; `mesh status` shows how to rejoin".to_owned()
        }
        NodeNotice::Revoked(RevokedBy::Word(peer)) => {
            format!("this node was revoked, according to {peer}; `mesh status` shows how to rejoin")
        }
        NodeNotice::Warning(warning) => format!("warning: {warning}"),
        // The notes of the start have the cause.
        NodeNotice::Held(Some(SharingLimit::NoIsolation)) => return None,
        NodeNotice::Held(Some(reason)) => format!("accepts no steps from others: {reason}"),
        NodeNotice::Held(None) => "accepts steps from others again".to_owned(),
        NodeNotice::Job(peer, JobEvent::Started { name, thunk, .. }) => {
            format!("running for {peer}: {}", describe(*name, thunk))
        }
        NodeNotice::Job(peer, JobEvent::Ended { name, failure: Some(reason), .. }) => {
            format!("no result of {name:?} for {peer}: {}", one_line(reason))
        }
        NodeNotice::Job(_, JobEvent::Ended { failure: None, .. }) => return None,
        NodeNotice::Started(profile, notes) => {
            let devices = profile
                .devices
                .iter()
                .map(|(name, count)| format!("offering {count} of the device {name}"));
            Vec::from_iter(notes.iter().cloned().chain(devices)).join("\n")
        }
        NodeNotice::Ending(EndReason::Stopped) => return None,
        NodeNotice::Ending(EndReason::Lifetime) => "--max-lifetime is nearly over".to_owned(),
        NodeNotice::Ending(EndReason::Dismissed) => {
            "the member that issued the ticket no longer needs this node".to_owned()
        }
        NodeNotice::Ending(EndReason::Removed) => "the program of this node was removed".to_owned(),
        NodeNotice::Ending(EndReason::Idle) => {
            "nothing to do for as long as --idle-exit allows".to_owned()
        }
        NodeNotice::Draining => {
            "finishing steps from others; press Ctrl-C again to stop at once".to_owned()
        }
        NodeNotice::Stopping => "stopping".to_owned(),
    };
    Some(text)
}
