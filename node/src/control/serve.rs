//! Runs a node: its network, and the socket for its owner's commands.

use std::fs::File;
use std::fs::TryLockError;
use std::io;
use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use mesh_node_net::in_place::in_place;
use mesh_protocol::codec;
use mesh_protocol::disclosure::Audience;
use mesh_protocol::limits;
use mesh_protocol::name::ValueName;
use mesh_protocol::sched::sharing::SharingLimit;
use mesh_protocol::time::Span;
use mesh_protocol::wire::admission::Roles;
use mesh_store::{Store, StoreOptions, files};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, UnixListener, UnixStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::task::JoinSet;

use super::EndReason;
use super::notice::{NodeNotice, ServeError};
use super::shutdown::{Lifetime, Shutdown};
use super::{
    Details, NodeStatus, PATIENCE, Peers, REPLY, REQUEST, Reply, Request, find, frame, session,
    subscription,
};
use crate::activity::{self, Describe};
use crate::leasing::JobEvent;
use crate::listener::accept_with_retry;
use crate::metrics::{self, Loopback};
use crate::net::identity::remove_unfinished;
use crate::net::membership::{Membership, MembershipError};
use crate::net::swarm::{JoinState, RevokedBy, SwarmHandle};
use crate::node::{Node, NodeError, NodeEvent, NodeOptions, StartedNode};
use crate::store_renewal;
use crate::transfer::Sources;

/// Maximum number of requests served at the same time.
const REQUESTS_MAX: usize = 16;

/// Maximum number of queued events about thunks from others. Further ones are dropped, because they
/// are only for people.
const JOB_EVENTS: usize = 1024;

/// Options of a running node.
#[derive(Clone, Debug)]
pub struct ServeOptions {
    /// Directory of its state.
    pub home: PathBuf,
    /// Quota of its store, in bytes.
    pub quota_bytes: u64,
    /// Resources that it shares, and its network.
    pub node: NodeOptions,
    /// Limits of its life.
    pub lifetime: Lifetime,
    /// Address of its metrics, if it serves them.
    pub metrics: Option<Loopback>,
}

/// Runs a node until a request on the socket, SIGINT or SIGTERM stops it. `prepare` returns the
/// membership; it is called when no other node is running in this home.
/// `describe` names thunks for users who watch the pool, and `task` runs beside the node until that ends.
pub async fn serve<F: Future<Output = ()> + Send + 'static>(
    options: ServeOptions,
    describe: Describe,
    prepare: impl FnOnce(&Path) -> Result<Option<Membership>, MembershipError>,
    mut notify: impl FnMut(NodeNotice),
    task: impl FnOnce(Node) -> F,
) -> Result<(), ServeError> {
    let ServeOptions { home, quota_bytes, node, lifetime, metrics } = options;
    let (stop, stopped) = mpsc::channel(1);
    let shutdown = Shutdown::new(stopped, lifetime)?;
    let _lock = lock(&home)?;
    let membership = prepare(&home)?.ok_or(ServeError::NoMember)?;
    let socket = super::socket(&home);
    let at = |source| ServeError::Io { path: socket.clone(), source };
    // This process has the lock, so the node that created the socket is gone.
    match std::fs::remove_file(&socket) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(at(error)),
        _ => (),
    }
    let quota_bytes = quota_bytes.min(node.caps.disk_bytes.unwrap_or(u64::MAX));
    let store = Store::open(StoreOptions::new(home.join("store")).quota_bytes(quota_bytes))?;
    let metrics = match metrics {
        Some(address) => Some(listen(address).await?),
        None => None,
    };
    let started =
        Node::start(membership, store.clone(), home.join(crate::submissions::DIRECTORY), node);
    let started = started.map_err(|error| match error {
        NodeError::Store(error) => ServeError::Store(error),
        other => other.into(),
    })?;
    let listener = UnixListener::bind(&socket).map_err(at)?;
    std::fs::set_permissions(&socket, PermissionsExt::from_mode(0o600)).map_err(at)?;
    let mut tasks = JoinSet::new();
    let at = metrics.as_ref().map(|(at, _)| *at);
    tasks.spawn(answer(listener, started.node.clone(), at, stop));
    tasks.spawn(activity::sample_on_demand(started.node.clone(), describe));
    tasks.spawn(task(started.node.clone()));
    tasks.spawn(store_renewal::serve(started.node.clone()));
    tasks.spawn(started.node.clone().keep_team_informed());
    if let Some((_, listener)) = metrics {
        tasks.spawn(metrics::serve(listener, started.node.clone()));
    }
    let credit = started.node.leasing().credit().clone();
    tasks.spawn(credit.clone().keep_saved());
    let ended = watch(started, shutdown, &mut notify).await;
    tasks.shutdown().await;
    credit.save();
    let _ = std::fs::remove_file(&socket);
    store.flush().and(store.close())?;
    ended
}

/// Listens on an address, and returns it with the port that the system chose.
async fn listen(address: Loopback) -> Result<(SocketAddr, TcpListener), ServeError> {
    let failed = |source| ServeError::Metrics { address, source };
    let listener = TcpListener::bind(address.address()).await.map_err(failed)?;
    Ok((listener.local_addr().map_err(failed)?, listener))
}

/// Locks the home for one node, until the result is dropped.
fn lock(home: &Path) -> Result<File, ServeError> {
    let path = home.join("node.lock");
    let at = |source| ServeError::Io { path: path.clone(), source };
    files::create_private_directory(home).map_err(at)?;
    let file = files::open_lock(&path).map_err(at)?;
    match file.try_lock() {
        Ok(()) => remove_unfinished(home).map(|()| file).map_err(at),
        Err(TryLockError::WouldBlock) => Err(ServeError::Running),
        Err(error) => Err(at(error.into())),
    }
}

/// Performs a change while no node is running in this home.
pub fn with_home_locked<T>(
    home: &Path,
    change: impl FnOnce() -> Result<T, MembershipError>,
) -> Result<T, ServeError> {
    let _lock = lock(home)?;
    Ok(change()?)
}

/// Next event of the node.
enum Next {
    Event(Option<NodeEvent>),
    Join(Option<JoinState>),
    Listening(Vec<String>),
    Job(JobEvent),
    Held(Option<SharingLimit>),
    Revoked(RevokedBy),
    Warnings,
    End(EndReason),
}

async fn watch(
    started: StartedNode,
    mut shutdown: Shutdown,
    notify: &mut impl FnMut(NodeNotice),
) -> Result<(), ServeError> {
    let StartedNode { node, mut events, network, notes } = started;
    notify(NodeNotice::Started(node.profile().clone(), notes));
    let (job_sender, mut jobs) = mpsc::channel(JOB_EVENTS);
    node.leasing().watch_jobs(job_sender).await;
    let (mut listening, mut join) = (None::<Vec<String>>, None::<JoinState>);
    let (mut held, mut is_revoked) = (None, false);
    let mut ended = Ok(());
    let (mut warnings, mut warned) = (node.swarm().warnings(), Vec::new());
    loop {
        let (known_listening, known_join) = (listening.clone(), join.clone());
        let swarm = node.swarm();
        let next = tokio::select! {
            event = events.recv() => Next::Event(event),
            state = swarm.joined(|state| Some(state) != known_join.as_ref()) => Next::Join(state),
            addresses = swarm.listening_other_than(known_listening) => Next::Listening(addresses),
            Some(job) = jobs.recv() => Next::Job(job),
            reason = node.owner().reason_other_than(held) => Next::Held(reason),
            by = swarm.wait_for_revocation(), if !is_revoked => Next::Revoked(by),
            Ok(()) = warnings.changed() => Next::Warnings,
            reason = shutdown.wait(&node) => Next::End(reason),
        };
        // Before the event, because `mesh join --detach` prints nothing once the node has joined.
        let current = warnings.borrow_and_update().clone();
        current
            .iter()
            .filter(|it| !warned.contains(*it))
            .for_each(|it| notify(NodeNotice::Warning(it.clone())));
        warned = current;
        match next {
            Next::Warnings => (),
            Next::Event(None) | Next::Join(None) => break,
            Next::End(reason) => {
                if let Some(why) = why_not_joined(join).filter(|_| reason != EndReason::Stopped) {
                    ended = Err(ServeError::Unreachable(why));
                    break;
                }
                notify(NodeNotice::Ending(reason));
                shutdown.drain(&node, reason, notify).await;
                std::iter::from_fn(|| jobs.try_recv().ok())
                    .for_each(|job| notify(job_notice(&node, job)));
                break;
            }
            Next::Job(job) => {
                shutdown.record_work();
                notify(job_notice(&node, job));
            }
            Next::Held(reason) => {
                held = reason;
                notify(NodeNotice::Held(reason));
            }
            Next::Revoked(by) => {
                is_revoked = true;
                notify(NodeNotice::Revoked(by));
            }
            Next::Event(Some(event)) => notify(NodeNotice::Node(event)),
            Next::Listening(addresses) => {
                tracing::info!(?addresses, "listening");
                listening = Some(addresses.clone());
                notify(NodeNotice::Listening(addresses));
            }
            Next::Join(Some(state)) => {
                tracing::info!(?state, "joining");
                join = Some(state.clone());
                if state == JoinState::Joined {
                    shutdown.record_work();
                }
                // Other refusals may be temporary: an overloaded node closes the connection like
                // one that does not know this one.
                match state {
                    JoinState::Refused(refusal) if refusal.is_told() => {
                        ended = Err(ServeError::Refused(refusal));
                        break;
                    }
                    JoinState::Refused(refusal) if refusal.is_about_version() => {
                        ended = Err(ServeError::Version(refusal));
                        break;
                    }
                    JoinState::Unsaved(unsaved) => {
                        ended = Err(ServeError::Unsaved(unsaved));
                        break;
                    }
                    state => notify(NodeNotice::Join(state)),
                }
            }
        }
    }
    notify(NodeNotice::Stopping);
    node.disconnect().await;
    drop((node, events));
    // The network saves the membership. If it panicked, that was reported.
    let _ = network.await;
    ended
}

fn job_notice(node: &Node, job: JobEvent) -> NodeNotice {
    let (JobEvent::Started { peer, .. } | JobEvent::Ended { peer, .. }) = &job;
    NodeNotice::Job(node.swarm().name_of(*peer).unwrap_or_else(|| peer.to_string()), job)
}

fn why_not_joined(state: Option<JoinState>) -> Option<String> {
    match state {
        Some(JoinState::Joined) => None,
        Some(JoinState::Unreachable(why)) => Some(why),
        Some(JoinState::Refused(why)) => Some(why.to_string()),
        _ => Some("it did not answer".to_owned()),
    }
}

/// Answers requests, and serves builds.
async fn answer(
    listener: UnixListener,
    node: Node,
    metrics: Option<SocketAddr>,
    stop: mpsc::Sender<()>,
) {
    let permits = Arc::new(Semaphore::new(REQUESTS_MAX));
    let sessions = Arc::new(Semaphore::new(limits::SESSIONS));
    loop {
        let Ok(permit) = permits.clone().acquire_owned().await else { return };
        let stream = accept_with_retry(|| listener.accept()).await;
        let (node, stop, sessions) = (node.clone(), stop.clone(), sessions.clone());
        tokio::spawn(async move {
            let served = serve_connection(stream, &node, metrics, &stop, sessions);
            let Ok(build) = served.await else {
                return tracing::debug!("cannot answer a request on the socket");
            };
            drop(permit);
            if let Some((stream, audience, _session)) = build
                && let Err(error) = session::serve(stream, node.leasing(), audience).await
            {
                tracing::debug!(%error, "the session of a build failed");
            }
        });
    }
}

/// Answers one request. Returns the connection if it continues as the session of a build.
async fn serve_connection(
    mut stream: UnixStream,
    node: &Node,
    metrics: Option<SocketAddr>,
    stop: &mpsc::Sender<()>,
    sessions: Arc<Semaphore>,
) -> io::Result<Option<(UnixStream, Option<Audience>, OwnedSemaphorePermit)>> {
    let body =
        within(PATIENCE, mesh_node_net::frame::read(&mut stream, REQUEST.bytes_max, PATIENCE))
            .await?;
    let Some(body) = body else { return Ok(None) };
    let request = match codec::decode(REQUEST, &body) {
        Ok(request) => request,
        Err(error) => {
            // A command of another version recognises ours by this reply.
            let reply = frame(REPLY, &Reply::Failed(error.to_string()))?;
            within(PATIENCE, stream.write_all(&reply)).await?;
            return Ok(None);
        }
    };
    if let Request::Answer(thunk) = request {
        let queries = node.leasing().queries.clone();
        tokio::spawn(queries.serve_command(thunk, stream, frame(REPLY, &Reply::Done)?));
        return Ok(None);
    }
    if request == Request::Watch {
        let snapshots = node.watchers().subscribe();
        let refusal = || Reply::Failed("too many commands watch this node already".to_owned());
        let reply = snapshots.as_ref().map_or_else(refusal, |_| Reply::Done);
        within(PATIENCE, stream.write_all(&frame(REPLY, &reply)?)).await?;
        if let Some(snapshots) = snapshots {
            tokio::spawn(subscription::serve(stream, snapshots));
        }
        return Ok(None);
    }
    let patience = request.patience();
    let is_last = request == Request::Stop;
    let (is_build, audience) = match &request {
        Request::Build(audience) => {
            let is_choosy = audience.chooses_builders() || audience.has_volunteers;
            (true, is_choosy.then(|| (**audience).clone()))
        }
        _ => (false, None),
    };
    let session = is_build.then(|| sessions.try_acquire_owned().ok()).flatten();
    let reply = match (is_build, &session) {
        (true, None) => Reply::Failed("this node serves as many builds as it can".to_owned()),
        // A transfer has no time limit, and so ends with its command.
        _ if patience == Span::MAX => tokio::select! {
            reply = reply(request, node, metrics) => reply,
            _ = stream.read_u8() => return Ok(None),
        },
        _ => within(patience, async { Ok(reply(request, node, metrics).await) }).await?,
    };
    let bytes = frame(REPLY, &reply)?;
    within(PATIENCE, stream.write_all(&bytes)).await?;
    if is_last {
        // If the channel is full, the node is stopping already.
        let _ = stop.try_send(());
    }
    Ok(session.map(|session| (stream, audience, session)))
}

async fn within<T>(patience: Span, act: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    tokio::time::timeout(patience.into(), act).await.unwrap_or(Err(io::ErrorKind::TimedOut.into()))
}

async fn reply(request: Request, node: &Node, metrics: Option<SocketAddr>) -> Reply {
    let failed = |error: MembershipError| match error.is_full() {
        true => Reply::Full(error.to_string()),
        false => Reply::Failed(error.to_string()),
    };
    let handle = node.swarm();
    match request {
        Request::Peers => Reply::Peers(peers(handle).await),
        Request::Width(audience) => width(node, &audience).await,
        Request::Details => Reply::Details(Box::new(membership_details(node).await)),
        Request::Credit => Reply::Credit(node.leasing().credit().ledger()),
        Request::Pause(time) => match node.owner().pause_for(time).await {
            Ok(()) => Reply::Done,
            Err(error) => {
                Reply::Full(format!("the change ends with the node: cannot save it: {error}"))
            }
        },
        Request::Redeem(ticket, name) => Reply::Redeemed(handle.redeem(*ticket, name).await),
        Request::Status => {
            Reply::Status(Box::new(NodeStatus { metrics, ..NodeStatus::of(node).await }))
        }
        Request::Invite { roles, uses, life_s } => {
            let mut ticket = handle.invite(roles, uses, Span::from_s(life_s)).await;
            if let Ok(ticket) = &mut ticket {
                node.deputies().add_to(ticket).await;
            }
            ticket.map_or_else(failed, |ticket| Reply::Ticket(ticket.to_string()))
        }
        Request::Revoke(peer) => handle.revoke(peer).await.map_or_else(failed, |_| Reply::Done),
        Request::Tickets => Reply::Tickets(handle.tickets()),
        Request::Withdraw(ticket) => {
            handle.withdraw(ticket).await.map_or_else(failed, |()| Reply::Done)
        }
        Request::Forget(peer) => handle.forget(peer).await.map_or_else(failed, |()| Reply::Done),
        Request::Find(name) => Reply::Whereabouts(find::find(node, name).await),
        Request::FindStep(name, audience) => {
            Reply::Whereabouts(find::step(node, *name, *audience).await)
        }
        Request::Bring(name) => match find::fetch_to_store(node, name).await {
            Ok(()) => Reply::Done,
            Err(reason) => Reply::Failed(reason),
        },
        Request::FindResults(name, readers) => {
            let proven = node.leasing().trusted().await;
            Reply::Results(node.cache().find_results(*name, &readers, proven).await)
        }
        Request::FetchFrom(hints, names) => {
            let names = names.into_iter().map(ValueName).collect();
            let sources = Sources { origin: None, hints };
            match node.transfers().fetch(names, &sources).await {
                Ok(()) => Reply::Done,
                Err(error) => Reply::Failed(error.to_string()),
            }
        }
        Request::ShareResults(name, readers) => {
            node.cache().expect(*name, readers);
            Reply::Done
        }
        Request::WithdrawResults(runs) => match in_place(|| node.cache().withdraw(&runs)) {
            Ok(()) if !node.swarm().has_roles(node.swarm().own(), Roles::WORKER) => {
                Reply::Failed("the role of this machine lets it remove none".to_owned())
            }
            Ok(()) => Reply::Done,
            Err(error) => Reply::Failed(error.to_string()),
        },
        Request::WithdrawOtherResults(thunk) => {
            tokio::spawn(node.cache().clone().withdraw_others(*thunk));
            Reply::Done
        }
        Request::Running(commands) => {
            node.leasing().commands.record(commands);
            Reply::Done
        }
        Request::HandOver(time) => Reply::HandedOver(node.hand_over(time).await),
        Request::Stored(names) => {
            node.cache().publish_put(names).await;
            Reply::Done
        }
        Request::Submit(id) => match node.submissions().submit(*id).await {
            Ok(refusals) => Reply::Submitted(refusals),
            Err(error) => Reply::Failed(error.to_string()),
        },
        Request::Uploads(id) => Reply::Uploads(node.submissions().uploads(id)),
        Request::Submissions => Reply::Submissions(node.submissions().list()),
        Request::RemoveSubmission(id) => {
            node.submissions().remove(id).await;
            Reply::Done
        }
        Request::Dismiss(peer) => {
            handle.dismiss(peer).await;
            Reply::Done
        }
        Request::CacheUse => Reply::CacheUse(node.cache().cache_use().await),
        Request::Answer(_) | Request::Build(..) | Request::Watch | Request::Stop => Reply::Done,
    }
}

/// Returns the slots of the workers that a project admits.
async fn width(node: &Node, audience: &Audience) -> Reply {
    let (mut known, peers) =
        (node.leasing().status().await.worker_cores, peers(node.swarm()).await);
    let connected = peers.members.iter().filter(|it| it.is_connected && it.works_for(audience));
    let new = Vec::from_iter(connected.filter(|it| !known.contains_key(&it.peer)).cloned());
    for (peer, slots) in node.watchers().slots_of(new).await {
        known.entry(peer).or_insert(slots);
    }
    Reply::Width(peers.width(&known, audience))
}

async fn membership_details(node: &Node) -> Details {
    let mut membership = node.swarm().details().await;
    let crate::leasing::Notices { withdrawals, disputes, differences } =
        node.leasing().notices().await;
    membership.warnings.extend(withdrawals.iter().map(ToString::to_string).chain(differences));
    let checks_results = node.leasing().trusted().await.is_some();
    Details {
        membership,
        withdrawals,
        disputes,
        checks_results,
        copies: node.cache().copy_counts(),
    }
}

async fn peers(handle: &SwarmHandle) -> Peers {
    Peers {
        mesh: handle.mesh(),
        own: handle.own(),
        name: handle.name(),
        listening: handle.addresses(),
        members: handle.peers().await,
    }
}
