//! The network over libp2p: [`start`], and the handle on a running one.
//!
//! One task owns the swarm. It waits for the next event, and handles it. Everything else has a
//! [`SwarmHandle`] or a [`Network`], and sends commands to the task through a bounded channel.
//!
//! | part | job |
//! |---|---|
//! | `connections`, with `dialler` and `links` | the view, streams, dials and probes; all other parts send through it |
//! | `rosters`, `gossip` | news of members, and offers |
//! | `upkeep`, `joining`, `absences` | renewals, clocks and clones, tickets, members that are away |
//! | `reach` | this node's addresses, relays and hole punching |
//! | `routing` | the members closest to a key |
//!
//! The parts above `connections` do not know each other: `handlers` passes the events between them.

mod absences;
#[expect(unreachable_code, reason = "`NetworkBehaviour` passes on events of the type `!`")]
mod behaviour;
mod clock;
mod connections;
mod deputies;
mod details;
mod dial_error;
mod dialler;
mod event_loop;
mod gossip;
mod handlers;
mod joining;
mod links;
mod listeners;
mod reach;
#[expect(unreachable_code, reason = "`NetworkBehaviour` passes on events of the type `!`")]
mod relaying;
mod reports;
mod rosters;
mod routing;
mod trusted_only;
mod upkeep;

use std::collections::BTreeMap;
use std::num::NonZeroU8;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use libp2p::{Swarm, Transport as _};
use mesh_protocol::disclosure::Audience;
use mesh_protocol::limits;
use mesh_protocol::peer::PeerId;
use mesh_protocol::records::{Closest, Target};
use mesh_protocol::time::Span;
use mesh_protocol::wire::admission::{
    Certificate, Grant, MeshId, PeerRegistry as _, Refusal, Revocation, Roles, Secret, Ticket,
    TicketId,
};
use mesh_protocol::wire::roster::Profile;
use serde::{Deserialize, Serialize};
use thiserror::Error;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::JoinHandle;

use self::behaviour::Behaviour;
use self::connections::Connections;
pub use self::details::rough;
pub use self::details::{MemberDetails, MembershipDetails, Presence, certificate_warning};
use self::event_loop::{Command, Outlets, SwarmLoop};
use self::joining::Joining;
pub use self::listeners::{can_announce, check_address};
pub use self::reach::ReachReport;
use self::reach::ReachState;
pub use self::relaying::RelayLimits;
use super::admission_slots::AdmissionSlots;
use super::identity::{IdentityError, random};
pub use super::membership::RevokedBy;
use super::membership::{
    Member, Membership, MembershipError, SharedMembership, TicketInfo, Unsaved, now_s,
};
use super::refusals::Refusals;
use super::streams::OpenError;
use super::transport::ConnectionAdmission;
use super::{BoxStream, Network, NetworkError, NetworkEvent, OpenFuture, Service, Topic};

/// Maximum time for connected members to receive this node's farewell.
const FAREWELL_PATIENCE: Duration = Duration::from_secs(2);

/// Maximum time that a leaving node tries to connect to a member.
const CONNECT_PATIENCE: Duration = Duration::from_secs(3);

/// Maximum time that a new ticket waits for this node's first relay.
const RELAY_PATIENCE: Duration = Duration::from_secs(5);

/// Number of a member's addresses that are dialled at the same time. A silent one must not delay
/// the others.
const ADDRESSES_DIALLED: NonZeroU8 = NonZeroU8::new(32).expect("it is not zero");

/// Configuration of a node's network.
#[derive(Clone, Debug)]
pub struct SwarmConfig {
    /// Addresses to listen on: multiaddresses, TCP over IPv4 or IPv6.
    pub listen: Vec<String>,
    /// True to start even if an IPv6 address in `listen` is not available.
    pub is_ipv6_optional: bool,
    /// Limits of this node as a relay; `None` if it does not relay.
    pub relay: Option<RelayLimits>,
    /// Further addresses of this node, such as a forwarded port: multiaddresses.
    pub external: Vec<String>,
    /// True to find members on the local network, and be found there. Reveals the node's public key
    /// there.
    pub mdns: bool,
    /// Maximum duration of an admission, and of opening a stream.
    pub patience: Span,
    /// Backoff after the first failed attempt to reach a member. Each further failure doubles it.
    pub backoff_min: Span,
    /// Maximum backoff.
    pub backoff_max: Span,
    /// Size of the view: the number of idle connections that the node keeps. In a larger mesh, it
    /// connects to other members on demand.
    pub peers_wanted: usize,
    /// Interval of gossipsub's heartbeat.
    pub gossip_heartbeat: Span,
    /// Description of this node for the members that connect.
    pub profile: Option<Profile>,
}

impl Default for SwarmConfig {
    fn default() -> Self {
        Self {
            listen: vec!["/ip4/0.0.0.0/tcp/0".to_owned()],
            is_ipv6_optional: false,
            relay: Some(RelayLimits::default()),
            external: vec![],
            mdns: true,
            patience: limits::ADMISSION_TIMEOUT,
            backoff_min: limits::BACKOFF_MIN,
            backoff_max: limits::BACKOFF_MAX,
            peers_wanted: limits::PEERS_WANTED,
            gossip_heartbeat: Span::from_s(1),
            profile: None,
        }
    }
}

/// Error of starting the network.
#[derive(Debug, Error)]
pub enum StartError {
    /// The text is not a multiaddress.
    #[error("{address:?} is not a multiaddress: {reason}; an example is /ip4/0.0.0.0/tcp/4001")]
    Address {
        /// The text.
        address: String,
        /// Reason why it is invalid.
        reason: String,
    },
    /// The node cannot listen on an address.
    #[error("cannot listen on {address}: {reason}")]
    Listen {
        /// The address.
        address: String,
        /// Reason for the failure.
        reason: String,
    },
    /// Gossipsub rejected its configuration.
    #[error("cannot start gossip: {0}")]
    Gossip(String),
    /// Kademlia rejected its protocol name.
    #[error("cannot start routing: {0}")]
    Routing(String),
    /// mDNS cannot be started.
    #[error("cannot search the local network for members: {0}; --no-mdns turns the search off")]
    Mdns(std::io::Error),
    /// The system returned no random numbers.
    #[error("cannot get random numbers: {0}")]
    Random(std::io::Error),
}

/// Progress of joining the mesh.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum JoinState {
    /// The node has a ticket, and no answer yet.
    Waiting,
    /// The node is a member.
    Joined,
    /// The issuer refused the node. It keeps trying, but that will hardly help.
    Refused(Refusal),
    /// The issuer cannot be reached. The node keeps trying.
    Unreachable(String),
    /// The issuer admitted the node, but the certificate cannot be saved.
    Unsaved(Unsaved),
}

/// Another member, as this node sees it.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct MemberInfo {
    /// Id of the member.
    pub peer: PeerId,
    /// Its display name.
    pub name: String,
    /// Its roles.
    pub roles: Roles,
    /// Its known addresses.
    pub addresses: Vec<String>,
    /// True if it is connected to this node.
    pub is_connected: bool,
    /// Last round-trip time.
    pub round_trip: Option<Span>,
    /// Time of the last connection with this node, in seconds since 1970; 0 if there was none.
    pub met_s: u64,
    /// Last time that any node met it, as far as this node knows, in seconds since 1970.
    pub seen_s: u64,
    /// True if it will soon leave for good.
    pub is_ephemeral: bool,
    /// Its description of itself, while it is connected, or outside the view and probably running.
    pub profile: Option<Profile>,
    /// Reason why its version cannot connect to this one.
    pub incompatibility: Option<Refusal>,
}

impl MemberInfo {
    /// Returns true if the member is available, and may run the thunks of a project.
    pub fn works_for(&self, audience: &Audience) -> bool {
        self.is_available()
            && self.roles.can_work()
            && audience.admits(self.peer, &self.name, self.roles == Roles::VOLUNTEER)
    }

    /// Returns true if the member is connected, or is outside the view and probably running.
    pub fn is_available(&self) -> bool {
        self.is_connected || self.profile.is_some()
    }

    /// Returns the information about a member that is not connected.
    pub fn disconnected(peer: PeerId, member: &Member) -> Self {
        let grant = &member.certificate.member.grant;
        Self {
            peer,
            name: grant.name.clone(),
            roles: grant.roles,
            addresses: member.addresses.clone(),
            is_connected: false,
            round_trip: None,
            met_s: member.met_s,
            seen_s: member.seen_s,
            is_ephemeral: grant.is_ephemeral(),
            profile: None,
            incompatibility: None,
        }
    }
}

/// Counts of connections in admission, and refused ones.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct AdmissionStats {
    /// Number of connections in admission.
    pub waiting: usize,
    /// Number of refused connections, by reason.
    pub refused: BTreeMap<Refusal, u64>,
    /// Number of lines about them in the log.
    pub logged: u64,
}

/// Handle on a running network. The network ends when all handles and all [`Network`]s of it are
/// dropped.
#[derive(Clone)]
pub struct SwarmHandle {
    membership: SharedMembership,
    admission_slots: AdmissionSlots,
    refusals: Refusals,
    commands: mpsc::Sender<Command>,
    addresses: watch::Receiver<Vec<String>>,
    reach: watch::Receiver<ReachReport>,
    joined: watch::Receiver<JoinState>,
    revoked_by: watch::Receiver<Option<RevokedBy>>,
    dismissed: watch::Receiver<bool>,
    warnings: watch::Receiver<Vec<String>>,
    exclusions: watch::Receiver<()>,
}

/// Result of [`start`].
pub struct Started {
    /// For streams and gossip.
    pub network: Arc<dyn Network>,
    /// Events of the network.
    pub events: mpsc::Receiver<NetworkEvent>,
    /// For commands and queries.
    pub handle: SwarmHandle,
    /// Task that ends with the network.
    pub task: JoinHandle<()>,
}

/// Starts the network of a member, or of a node with a ticket. Must be called in a tokio runtime.
pub fn start(membership: Membership, config: SwarmConfig) -> Result<Started, StartError> {
    let own = membership.own();
    let keypair = membership.key().keypair();
    let is_member = membership.certificate().is_some() && membership.issuer().is_none();
    let (warnings, warnings_seen) = watch::channel(details::warnings_at_start(&membership));
    let membership = SharedMembership::new(membership);
    let (admission_slots, refusals) = (AdmissionSlots::default(), Refusals::default());
    let (inviters, inviter_requests) = mpsc::channel(limits::ADMISSIONS);
    let admission = ConnectionAdmission {
        inviters,
        membership: membership.clone(),
        slots: admission_slots.clone(),
        refusals: refusals.clone(),
        patience: config.patience,
    };
    let peer = keypair.public().to_peer_id();
    let seed = u64::from_le_bytes(random().map_err(StartError::Random)?);
    let (reach, connector, circuits) =
        ReachState::new((peer, seed), admission, inviter_requests, &config);
    let reach_seen = reach.report();
    let behaviour = Behaviour::new(&keypair, &membership, &config, circuits)?;
    let settings = libp2p::swarm::Config::with_tokio_executor()
        .with_idle_connection_timeout(Duration::from_secs(60 * 60))
        .with_dial_concurrency_factor(ADDRESSES_DIALLED)
        .with_max_negotiating_inbound_streams(limits::OPENS_WAITING);
    let mut swarm = Swarm::new(connector.boxed(), behaviour, peer, settings);
    let reach = reach.with_wildcards(listeners::listen(&mut swarm, &config)?);
    let (command_sender, commands) = mpsc::channel(limits::NETWORK_COMMANDS);
    let (event_sender, events) = mpsc::channel(limits::NETWORK_EVENTS);
    let state = if is_member { JoinState::Joined } else { JoinState::Waiting };
    let (joined, joined_seen) = watch::channel(state);
    let addresses_seen = reach.addresses();
    let (revoked_by, revoked_seen) = watch::channel(membership.lock().revoked_by());
    let (dismissed, dismissed_seen) = watch::channel(false);
    let (exclusions, exclusions_seen) = watch::channel(());
    let net = Connections::new(swarm, membership.clone(), event_sender, &config, seed);
    let outlets = Outlets { revoked_by, dismissed, warnings, exclusions };
    let event_loop =
        SwarmLoop::new(net, reach, &membership, Joining::new(joined), outlets, &config);
    let task = tokio::spawn(event_loop.run(commands));
    let patience = config.patience;
    let network = Arc::new(SwarmNetwork { own, commands: command_sender.clone(), patience });
    let handle = SwarmHandle {
        membership,
        admission_slots,
        refusals,
        commands: command_sender,
        addresses: addresses_seen,
        reach: reach_seen,
        joined: joined_seen,
        revoked_by: revoked_seen,
        dismissed: dismissed_seen,
        warnings: warnings_seen,
        exclusions: exclusions_seen,
    };
    Ok(Started { network, events, handle, task })
}

/// Connects briefly to announce that this node leaves permanently, to all members that it can reach
/// within a few seconds. They inform the others. Returns the number of members that received the
/// farewell.
pub async fn say_farewell(membership: Membership) -> Result<usize, StartError> {
    if membership.certificate().is_none() || membership.members().next().is_none() {
        return Ok(0);
    }
    let config = SwarmConfig { listen: vec![], ..SwarmConfig::default() };
    let Started { mut events, handle, task, network: _network } = start(membership, config)?;
    let connects = async {
        while let Some(event) = events.recv().await {
            if matches!(event, NetworkEvent::Connected(_)) {
                return;
            }
        }
    };
    let has_connected = tokio::time::timeout(CONNECT_PATIENCE, connects).await.is_ok();
    let informed = if has_connected { handle.part().await.unwrap_or(0) } else { 0 };
    handle.stop().await;
    // The task ends by itself. If it panicked, nothing more can be announced.
    let _ = task.await;
    Ok(informed)
}

impl SwarmHandle {
    /// Returns the id of this node.
    pub fn own(&self) -> PeerId {
        self.membership.lock().own()
    }

    /// Returns the id of the mesh.
    pub fn mesh(&self) -> MeshId {
        self.membership.lock().mesh()
    }

    /// Returns the roles of a member, or of this node; `None` if the peer is not a member.
    pub fn roles(&self, peer: PeerId) -> Option<Roles> {
        self.membership.lock().roles(peer, now_s())
    }

    /// Returns true if the peer is a member with at least these roles.
    pub fn has_roles(&self, peer: PeerId, roles: Roles) -> bool {
        self.roles(peer).is_some_and(|its| its.include(roles))
    }

    /// Returns the display name of a member.
    pub fn name_of(&self, peer: PeerId) -> Option<String> {
        let membership = self.membership.lock();
        membership.member(peer).map(|member| member.certificate.member.grant.name.clone())
    }

    /// Waits until the state satisfies `until`, and returns it; `None` if the network ends first.
    pub async fn joined(&self, mut until: impl FnMut(&JoinState) -> bool) -> Option<JoinState> {
        let mut joined = self.joined.clone();
        joined.wait_for(|state| until(state)).await.ok().map(|state| state.clone())
    }

    /// Waits until the node listens, and returns its addresses; none if the network ends first.
    pub async fn listening(&self) -> Vec<String> {
        let mut addresses = self.addresses.clone();
        let some = addresses.wait_for(|addresses| !addresses.is_empty()).await;
        some.map_or_default(|addresses| addresses.clone())
    }

    /// Waits until the addresses differ from the known ones, and returns them.
    pub async fn listening_other_than(&self, known: Option<Vec<String>>) -> Vec<String> {
        let mut addresses = self.addresses.clone();
        let other = |now: &Vec<String>| known.as_ref() != Some(now) && !now.is_empty();
        match addresses.wait_for(other).await.map(|addresses| addresses.clone()) {
            Ok(addresses) => addresses,
            // The network ends, which the caller learns in another way.
            Err(_) => std::future::pending().await,
        }
    }

    /// Returns the addresses of this node.
    pub fn addresses(&self) -> Vec<String> {
        self.addresses.borrow().clone()
    }

    /// Returns the display name of this node.
    pub fn name(&self) -> String {
        self.membership.lock().name().to_owned()
    }

    /// Creates a ticket with the current addresses of this node.
    pub async fn invite(
        &self,
        roles: Roles,
        uses: u32,
        life: Span,
    ) -> Result<Ticket, MembershipError> {
        // Behind NAT, a ticket without a relay would be useless.
        let mut reach = self.reach.clone();
        let decided = async { reach.wait_for(|it| !it.is_undecided).await.is_ok() };
        let _ = tokio::time::timeout(RELAY_PATIENCE, decided).await;
        let addresses = self.addresses.borrow().clone();
        let random = IdentityError::io("read", Path::new("/dev/random"));
        let secret = Secret(super::identity::random().map_err(random)?);
        let now_s = now_s();
        let invite = move |membership: &mut Membership| {
            membership.invite(secret, (roles, uses, life), addresses.clone(), now_s)
        };
        self.membership.commit(invite).await
    }

    /// Returns the tickets that can still admit machines.
    pub fn tickets(&self) -> Vec<TicketInfo> {
        self.membership.lock().tickets(now_s())
    }

    /// Invalidates a ticket.
    pub async fn withdraw(&self, ticket: TicketId) -> Result<(), MembershipError> {
        let has_deputies =
            mesh_protocol::membership::Deputies::of(&mut self.membership.lock()).exist_for(ticket);
        if has_deputies {
            self.revoke(ticket.as_closing()).await?;
        }
        self.membership.commit(move |membership| membership.withdraw(ticket)).await
    }

    /// Removes a member from the list until it returns.
    pub async fn forget(&self, peer: PeerId) -> Result<(), MembershipError> {
        let now_s = now_s();
        self.membership.commit(move |membership| membership.forget(peer, now_s)).await?;
        let _ = self.commands.send(Command::Forgotten(peer)).await;
        Ok(())
    }

    /// Returns true if this node will leave soon for good.
    pub fn is_ephemeral(&self) -> bool {
        self.membership.lock().is_ephemeral()
    }

    /// Announces to all connected members that this node leaves permanently. Returns the number of
    /// members that received it.
    pub async fn part(&self) -> Result<usize, MembershipError> {
        let farewell = self.membership.lock().farewell(now_s())?;
        let (reply, answer) = oneshot::channel();
        let _ = self.commands.send(Command::Part(Box::new(farewell), reply)).await;
        let answer = tokio::time::timeout(FAREWELL_PATIENCE, answer).await;
        Ok(answer.ok().and_then(Result::ok).unwrap_or(0))
    }

    /// Returns the source of this node's revocation, if it was revoked.
    pub fn revoked(&self) -> Option<RevokedBy> {
        self.membership.lock().revoked_by()
    }

    /// Waits for a notice that this node was revoked. Cancel-safe.
    pub async fn wait_for_revocation(&self) -> RevokedBy {
        let mut revoked_by = self.revoked_by.clone();
        match revoked_by.wait_for(Option::is_some).await.map(|by| *by) {
            Ok(Some(by)) => by,
            // The network ends, which the caller learns in another way.
            _ => std::future::pending().await,
        }
    }

    /// Asks an ephemeral member that this node has admitted to end.
    pub async fn dismiss(&self, peer: PeerId) {
        let _ = self.commands.send(Command::Dismiss(peer)).await;
    }

    /// Waits until the issuer of its ticket asks this ephemeral node to end. Cancel-safe.
    pub async fn wait_for_dismissal(&self) {
        if self.dismissed.clone().wait_for(|it| *it).await.is_err() {
            // The network ends, which the caller learns in another way.
            std::future::pending().await
        }
    }

    /// Revokes a member, and announces it to the mesh.
    pub async fn revoke(&self, peer: PeerId) -> Result<Revocation, MembershipError> {
        let now_s = now_s();
        let revocation =
            self.membership.commit(move |membership| membership.revoke(peer, now_s)).await?;
        let _ = self.commands.send(Command::Revoked(Box::new(revocation.clone()))).await;
        Ok(revocation)
    }

    /// Returns the name and the roles of another member; `None` if the peer is not a member.
    pub fn grant_of(&self, peer: PeerId) -> Option<Grant> {
        let membership = self.membership.lock();
        membership.roles(peer, now_s())?;
        Some(membership.member(peer)?.certificate.member.grant.clone())
    }

    /// Signs a conviction of a volunteer, and announces it to the mesh.
    pub async fn convict(&self, peer: PeerId) -> Result<(), MembershipError> {
        let now_s = now_s();
        self.membership.commit(move |membership| membership.convict(peer, now_s)).await?;
        let _ = self.commands.send(Command::Convicted).await;
        Ok(())
    }

    /// Returns true if a conviction or a revocation excludes this volunteer.
    pub fn is_excluded(&self, volunteer: PeerId) -> bool {
        let membership = self.membership.lock();
        membership.is_convicted(volunteer) || membership.is_revoked(volunteer)
    }

    /// Returns the revoked members and tickets.
    pub fn revoked_peers(&self) -> std::collections::BTreeSet<PeerId> {
        self.membership.lock().revocations().map(|it| it.peer).collect()
    }

    /// Returns the certificate of this node.
    pub fn certificate(&self) -> Option<Certificate> {
        self.membership.lock().certificate().cloned()
    }

    /// Returns true if a revocation ends this certificate, or that of its admin.
    pub fn excludes(&self, certificate: &Certificate) -> bool {
        self.membership.lock().excludes(certificate)
    }

    /// Returns a channel that changes with each conviction and revocation.
    pub fn exclusions(&self) -> watch::Receiver<()> {
        self.exclusions.clone()
    }

    /// Returns the details of this node and of all members that it knows.
    pub async fn details(&self) -> MembershipDetails {
        let (reply, answer) = oneshot::channel();
        let _ = self.commands.send(Command::Details(reply)).await;
        answer.await.unwrap_or_default()
    }

    /// Returns a receiver of the current problems of the membership, for people.
    pub fn warnings(&self) -> watch::Receiver<Vec<String>> {
        self.warnings.clone()
    }

    /// Redeems another ticket of this mesh, under a new name if there is one. Returns false if the ticket has nothing
    /// new, or the reason why it was not redeemed.
    pub async fn redeem(&self, ticket: Ticket, name: Option<String>) -> Result<bool, String> {
        let (reply, answer) = oneshot::channel();
        let command = Command::Redeem(Box::new(ticket), name, reply);
        let _ = self.commands.send(command).await;
        answer
            .await
            .unwrap_or_else(|_| Err("the node has stopped, or received another ticket".to_owned()))
    }

    /// Returns all other known members.
    pub async fn peers(&self) -> Vec<MemberInfo> {
        let (reply, answer) = oneshot::channel();
        let _ = self.commands.send(Command::Peers(reply)).await;
        answer.await.unwrap_or_default()
    }

    /// Returns the reachable members closest to a key: all of them if the mesh fits into the view,
    /// else the closest after a walk of Kademlia.
    pub async fn closest(&self, target: Target) -> Closest {
        self.search(target, Command::Closest).await
    }

    /// Like [`Self::closest`], but answers from the roster at once. Some of the members may be absent.
    pub async fn closest_known(&self, target: Target) -> Closest {
        self.search(target, Command::ClosestKnown).await
    }

    async fn search(
        &self,
        target: Target,
        command: fn(Target, oneshot::Sender<Closest>) -> Command,
    ) -> Closest {
        let (reply, answer) = oneshot::channel();
        let _ = self.commands.send(command(target, reply)).await;
        answer.await.unwrap_or(Closest { target, peers: Vec::new(), are_all: true })
    }

    /// Returns the counts of connections in admission, and refused ones.
    pub fn admission_stats(&self) -> AdmissionStats {
        let (refused, logged) = self.refusals.counts();
        AdmissionStats { waiting: self.admission_slots.count(), refused, logged }
    }

    /// Waits until that many connections were refused for this reason.
    pub async fn refused(&self, refusal: Refusal, count: u64) {
        self.refusals.reach(refusal, count).await;
    }

    /// Waits until that many connections are in admission.
    pub async fn waiting(&self, count: usize) {
        self.admission_slots.reach(count).await;
    }

    /// Ends the network: closes all connections and saves the membership.
    pub async fn stop(&self) {
        let _ = self.commands.send(Command::Stop).await;
    }
}

/// Implementation of [`Network`].
struct SwarmNetwork {
    own: PeerId,
    commands: mpsc::Sender<Command>,
    patience: Span,
}

impl SwarmNetwork {
    async fn open_stream(&self, peer: PeerId, service: Service) -> Result<BoxStream, NetworkError> {
        let (reply, answer) = oneshot::channel();
        let command = Command::Open { peer, service, reply };
        self.commands.send(command).await.map_err(|_| NetworkError::Closed)?;
        // Dialling, admission and negotiation have their own deadlines. This one is for their sum.
        let answer = tokio::time::timeout(self.patience.saturating_mul(3).into(), answer).await;
        match answer.map_err(|_| NetworkError::TimedOut(peer))? {
            Ok(Ok(stream)) => Ok(Box::new(stream)),
            Ok(Err(OpenError::TimedOut)) => Err(NetworkError::TimedOut(peer)),
            Ok(Err(OpenError::Refused)) => Err(NetworkError::Refused(peer, service)),
            Ok(Err(OpenError::Gone)) => Err(NetworkError::Unreachable(peer)),
            Err(_) if self.commands.is_closed() => Err(NetworkError::Closed),
            Err(_) => Err(NetworkError::Unreachable(peer)),
        }
    }
}

impl Network for SwarmNetwork {
    fn own(&self) -> PeerId {
        self.own
    }

    fn open(&self, peer: PeerId, service: Service) -> OpenFuture<'_> {
        Box::pin(self.open_stream(peer, service))
    }

    fn publish(&self, topic: Topic, message: Vec<u8>) {
        if message.len() <= topic.bytes_max() {
            // Gossip may be lost if the channel is full.
            let _ = self.commands.try_send(Command::Publish(topic, message));
        }
    }
}
