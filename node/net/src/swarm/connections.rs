//! The connected members: opens streams to them, keeps the view filled, and reports to the node who comes and goes.
//! [`mesh_protocol::overlay::view`] decides. All other parts of the network send through this one.

use std::collections::{BTreeMap, VecDeque};

use libp2p::Swarm;
use libp2p::futures::StreamExt as _;
use libp2p::swarm::{ConnectionId, SwarmEvent};
use mesh_protocol::limits;
use mesh_protocol::overlay::roster::listed;
use mesh_protocol::overlay::view::View;
use mesh_protocol::peer::PeerId;
use mesh_protocol::time::{Span, Time};
use mesh_protocol::wire::admission::{MeshId, Roles};
use mesh_protocol::wire::roster::Profile;
use parking_lot::MutexGuard;
use tokio::sync::mpsc;

use super::SwarmConfig;
use super::behaviour::{Behaviour, BehaviourEvent};
use super::clock::Clock;
use super::dialler::Dialler;
use super::links::Links;
use crate::deadline::sleep_until;
use crate::directory::SharedDirectory;
use crate::identity::to_libp2p;
use crate::member_stream::{MemberStream, Usage, UsageGuard};
use crate::membership::{Membership, SharedMembership, now_s};
use crate::routes::RoutedStream;
use crate::streams::{Channel, OpenError, OpenRequest};
use crate::{NetworkEvent, Service};

/// Number of events queued for the node, beyond those in its channel, above which the loop reads no
/// more from the network.
const OUTBOX: usize = limits::NETWORK_EVENTS;

/// Number of queued events above which gossip is dropped, so that incoming streams have space.
const GOSSIP_WAITING: usize = limits::NETWORK_EVENTS / 2;

/// A connected member.
#[derive(Default)]
struct Connected {
    round_trip: Option<Span>,
    usage: Usage,
    profile: Option<Profile>,
}

/// The swarm, and the members that it connects.
pub(super) struct Connections {
    pub(super) swarm: Swarm<Behaviour>,
    pub(super) dialler: Dialler,
    membership: SharedMembership,
    mesh: MeshId,
    clock: Clock,
    connected: BTreeMap<PeerId, Connected>,
    links: Links,
    view: View,
    fits_view: bool,
    /// Requests for streams to peers that are not connected yet.
    waiting: BTreeMap<PeerId, Vec<OpenRequest>>,
    outbox: VecDeque<NetworkEvent>,
    events: mpsc::Sender<NetworkEvent>,
}

impl Connections {
    pub(super) fn new(
        swarm: Swarm<Behaviour>,
        membership: SharedMembership,
        events: mpsc::Sender<NetworkEvent>,
        config: &SwarmConfig,
        seed: u64,
    ) -> Self {
        let clock = Clock::start();
        let mesh = membership.lock().mesh();
        Self {
            swarm,
            dialler: Dialler::new(membership.clone(), config, seed),
            membership,
            mesh,
            clock,
            connected: BTreeMap::new(),
            links: Links::new(clock, seed),
            view: View::new(config.peers_wanted, Time::ZERO, seed),
            fits_view: true,
            waiting: BTreeMap::new(),
            outbox: VecDeque::new(),
            events,
        }
    }

    /// Waits for an event of the swarm. Returns `None` after other progress: a probe, an event sent to the node, or a
    /// deadline, its own or the caller's. Cancel-safe.
    pub(super) async fn next(
        &mut self,
        deadline: Option<Time>,
    ) -> Option<SwarmEvent<BehaviourEvent>> {
        let due = [
            deadline,
            self.dialler.schedule().next_deadline(),
            self.links.next_deadline(),
            self.view.next_deadline(),
        ];
        let due = due.into_iter().flatten().min().map(|due| self.clock.instant(due));
        tokio::select! {
            permit = self.events.reserve(), if !self.outbox.is_empty() => {
                match permit.ok().zip(self.outbox.pop_front()) {
                    Some((permit, event)) => permit.send(event),
                    // The node no longer receives events.
                    None => self.outbox.clear(),
                }
            }
            event = self.swarm.select_next_some(), if self.outbox.len() < OUTBOX => {
                return Some(event);
            }
            Some(probed) = self.links.next() => {
                self.links.on_probed(&mut self.swarm, probed, |peer, round_trip| {
                    self.connected.entry(peer).and_modify(|it| it.round_trip = Some(round_trip));
                });
            }
            () = sleep_until(due) => (),
        }
        None
    }

    /// Queues an event for the node.
    pub(super) fn emit(&mut self, event: NetworkEvent) {
        if self.outbox.len() < GOSSIP_WAITING || !matches!(event, NetworkEvent::Gossip { .. }) {
            self.outbox.push_back(event);
        }
    }

    pub(super) fn now(&self) -> Time {
        self.clock.now()
    }

    pub(super) fn mesh(&self) -> MeshId {
        self.mesh
    }

    pub(super) fn membership(&self) -> MutexGuard<'_, Membership> {
        self.membership.lock()
    }

    pub(super) fn view(&self) -> &View {
        &self.view
    }

    /// Returns true if this node can stay connected to all members.
    pub(super) fn fits_view(&self) -> bool {
        self.fits_view
    }

    pub(super) fn is_connected(&self, peer: PeerId) -> bool {
        self.connected.contains_key(&peer)
    }

    /// Returns the connected members.
    pub(super) fn peers(&self) -> impl Iterator<Item = PeerId> {
        self.connected.keys().copied()
    }

    pub(super) fn links_of(&self, peer: PeerId) -> Vec<ConnectionId> {
        self.links.of(peer)
    }

    pub(super) fn round_trip(&self, peer: PeerId) -> Option<Span> {
        self.connected.get(&peer)?.round_trip
    }

    /// Keeps the connection to a member from being released, until the result is dropped.
    pub(super) fn hold(&self, peer: PeerId) -> Option<UsageGuard> {
        self.connected.get(&peer).map(|it| it.usage.user())
    }

    pub(super) fn set_profile(&mut self, peer: PeerId, profile: Profile) {
        self.connected.entry(peer).and_modify(|it| it.profile = Some(profile));
    }

    /// Records the first connection to a member. Returns true if the member was not present.
    pub(super) fn on_first_opened(&mut self, peer: PeerId) -> bool {
        self.connected.insert(peer, Connected::default());
        let is_new = self.view.opened(peer, self.now());
        if is_new {
            self.outbox.push_back(NetworkEvent::Connected(peer));
        }
        is_new
    }

    pub(super) fn on_link_up(&mut self, connection: ConnectionId, peer: PeerId) {
        self.links.on_link_up(&mut self.swarm, connection, peer);
    }

    /// Handles the end of a connection, which may be the last one of a member.
    pub(super) fn on_link_down(&mut self, connection: ConnectionId, last_of: Option<PeerId>) {
        self.links.on_link_down(&mut self.swarm, connection);
        if let Some(peer) = last_of {
            self.on_last_closed(peer);
        }
    }

    /// Marks the connections to a peer as used.
    pub(super) fn on_used(&mut self, peer: PeerId) {
        self.view.used(peer, self.now());
        self.links.on_used(&mut self.swarm, peer);
    }

    pub(super) fn on_probe_stream(&mut self, over: ConnectionId, stream: RoutedStream) {
        self.links.on_probe_stream(over, stream);
    }

    /// Sends all probes that are due.
    pub(super) fn probe_due(&mut self) {
        let is_used = |peer| self.connected.get(&peer).is_some_and(|it| it.usage.is_used());
        self.links.probe_due(&mut self.swarm, is_used);
    }

    /// Passes a stream that a member has opened to the node, if its roles allow the service.
    pub(super) fn accept(&mut self, peer: PeerId, service: Service, stream: RoutedStream) {
        // Only workers may claim. A dropped stream is reset.
        let may =
            self.roles(peer).is_some_and(|roles| service != Service::Claim || roles.can_work());
        if may && self.may_open(peer, self.own(), service) {
            let stream = Box::new(MemberStream::new(stream, self.hold(peer)));
            self.on_used(peer);
            self.outbox.push_back(NetworkEvent::Incoming { peer, service, stream });
        }
    }

    pub(super) fn own(&self) -> PeerId {
        self.membership.lock().own()
    }

    pub(super) fn roles(&self, peer: PeerId) -> Option<Roles> {
        self.membership.lock().roles(peer, now_s())
    }

    /// Returns the issuer of the ticket that this node is about to redeem.
    pub(super) fn issuer(&self) -> Option<PeerId> {
        self.membership.lock().issuer()
    }

    pub(super) fn is_volunteer(&self, peer: PeerId) -> bool {
        self.membership.lock().is_volunteer(peer)
    }

    /// Returns true if one member may open a stream to another. A volunteer claims thunks, fetches their inputs and
    /// serves their outputs. Every other service is closed to it, in both directions.
    pub(super) fn may_open(&self, from: PeerId, to: PeerId, service: Service) -> bool {
        match (self.is_volunteer(from), self.is_volunteer(to)) {
            (false, false) => true,
            (true, false) => matches!(service, Service::Claim | Service::Transfer),
            (false, true) => service == Service::Transfer,
            (true, true) => false,
        }
    }

    pub(super) fn connected_without_roles(&self) -> Vec<PeerId> {
        let (membership, now_s) = (self.membership.lock(), now_s());
        let connected = self.connected.keys().copied();
        connected.filter(|peer| membership.roles(*peer, now_s).is_none()).collect()
    }

    pub(super) fn open(&mut self, peer: PeerId, mut request: OpenRequest) {
        let connected = to_libp2p(peer).zip(self.connected.get(&peer));
        let is_held = request.channel.is_use() && self.view.holds_streams(peer);
        if let Some((name, connected)) = connected.filter(|_| !is_held) {
            if request.channel.is_use() {
                request.user = Some(connected.usage.user());
                self.on_used(peer);
            }
            return self.swarm.behaviour_mut().streams.open(name, None, request);
        }
        // A stranded member has a connection, but is not among the connected ones.
        let stranded = to_libp2p(peer).filter(|name| self.swarm.is_connected(name));
        if let Some(name) = stranded.filter(|_| request.channel == Channel::Roster) {
            return self.swarm.behaviour_mut().streams.open(name, None, request);
        }
        let waiting: usize = self.waiting.values().map(Vec::len).sum();
        let may = self.membership.lock().roles(peer, now_s()).is_some();
        if !may || waiting >= limits::OPENS_WAITING {
            let _ = request.reply.send(Err(OpenError::Gone));
            return;
        }
        self.waiting.entry(peer).or_default().push(request);
        self.dialler.schedule().schedule_needed(peer, self.clock.now());
    }

    /// Handles the requests for streams to a peer again, after its connection has changed.
    pub(super) fn open_waiting(&mut self, peer: PeerId) {
        for request in self.waiting.remove(&peer).unwrap_or_default() {
            self.open(peer, request);
        }
    }

    pub(super) fn disconnect(&mut self, peer: PeerId) {
        if let Some(name) = to_libp2p(peer) {
            // The connection may be closed already.
            let _ = self.swarm.disconnect_peer_id(name);
        }
    }

    /// Returns the other members that this node may dial on its own, and that store records.
    pub(super) fn others(&self) -> Vec<PeerId> {
        let (membership, now_s) = (self.membership.lock(), now_s());
        let others = listed(&membership).map(|(peer, _)| peer);
        others.filter(|peer| membership.roles(*peer, now_s).is_some()).collect()
    }

    /// Schedules the connections that the view lacks.
    pub(super) fn fill_view(&mut self, at: Time) {
        let (others, now) = (self.others(), self.now());
        self.fits_view = self.view.fits(others.len());
        let wanted = self.view.wanted(&others, self.dialler.schedule().pending(), now);
        wanted
            .into_iter()
            .chain(self.issuer())
            .for_each(|peer| self.dialler.schedule().schedule(peer, at));
    }

    /// Handles the end of the last connection to a member.
    fn on_last_closed(&mut self, peer: PeerId) {
        if !self.view.holds_streams(peer) {
            return self.on_disconnected(peer);
        }
        self.view.closed(peer);
        self.connected.remove(&peer);
        self.open_waiting(peer);
        self.fill_view(self.now());
    }

    /// Reports that a member is gone, and dials it again if it is still one.
    pub(super) fn on_disconnected(&mut self, peer: PeerId) {
        self.view.closed(peer);
        if self.connected.remove(&peer).is_some() {
            self.outbox.push_back(NetworkEvent::Disconnected(peer));
        }
        if self.roles(peer).is_some() {
            self.dialler.schedule().schedule(peer, self.clock.now());
        } else {
            self.view.forget(peer);
        }
        self.open_waiting(peer);
    }

    /// Handles a failed attempt to reach a peer.
    pub(super) fn on_unreachable(&mut self, peer: PeerId) {
        for request in self.waiting.remove(&peer).unwrap_or_default() {
            let _ = request.reply.send(Err(OpenError::Gone));
        }
        if self.roles(peer).is_none() {
            return;
        }
        let now = self.now();
        if self.view.failed(peer, now) {
            self.outbox.push_back(NetworkEvent::Disconnected(peer));
        }
        // A large mesh has too many absent members to keep dialling them, and others take their place.
        if !self.fits_view && self.issuer() != Some(peer) {
            self.dialler.schedule().forget(peer);
            if self.view.is_alone() {
                self.fill_view(now);
            }
        }
    }

    /// Removes a former member from the view.
    pub(super) fn drop_from_view(&mut self, peer: PeerId) {
        if self.view.forget(peer) {
            self.outbox.push_back(NetworkEvent::Disconnected(peer));
        }
    }

    /// Ends releases that the other end has not completed, and drops members that have lapsed.
    pub(super) fn tend_view(&mut self) {
        let now = self.now();
        self.view.overdue(now).into_iter().for_each(|peer| self.disconnect(peer));
        let lapsed: Vec<PeerId> =
            self.view.resting().filter(|it| self.roles(*it).is_none()).collect();
        lapsed.into_iter().for_each(|peer| self.drop_from_view(peer));
        self.fill_view(now);
    }

    pub(super) fn on_release_answered(&mut self, peer: PeerId, has_agreed: bool) {
        if self.view.answered(peer, has_agreed, self.now()) {
            self.disconnect(peer);
        } else {
            self.open_waiting(peer);
        }
    }

    /// Returns the description of a member that is connected, or probably running.
    pub(super) fn profile_of(&self, peer: PeerId, directory: &SharedDirectory) -> Option<Profile> {
        if let Some(connected) = self.connected.get(&peer) {
            return connected.profile.clone();
        }
        let is_unknown =
            !self.fits_view && !self.view.is_alone() && !self.view.is_down(peer, self.now());
        directory.profile(peer).filter(|_| is_unknown || self.view.is_present(peer))
    }

    /// Records a sign of life from a member. Returns true if it will be dialled, which is not before `at`.
    pub(super) fn heard_of(&mut self, peer: PeerId, at: Time) -> bool {
        self.dialler.dial_news(&mut self.swarm, peer);
        let was_lost = self.view.heard_of(peer);
        let is_wanted = (was_lost || self.fits_view) && !self.view.is_present(peer);
        if is_wanted {
            self.dialler.schedule().schedule_now(peer, at);
        }
        is_wanted
    }

    /// Returns the idle members that exceed the view, and must be asked for a release now.
    pub(super) fn surplus(&mut self, is_pinned: impl Fn(PeerId) -> bool) -> Vec<PeerId> {
        let now = self.now();
        if self.view.next_deadline().is_none_or(|due| now < due) {
            return Vec::new();
        }
        for peer in Vec::from_iter(self.peers().filter(|it| self.needs(*it) || is_pinned(*it))) {
            self.view.used(peer, now);
        }
        self.view.surplus(now)
    }

    pub(super) fn agrees_to_release(&mut self, peer: PeerId, is_pinned: bool) -> bool {
        self.view.agree(peer, is_pinned || self.needs(peer), self.now())
    }

    /// Returns true if the connection to a member must stay.
    fn needs(&self, peer: PeerId) -> bool {
        let Some(connected) = self.connected.get(&peer) else { return false };
        // Members forget an ephemeral node within seconds of its last connection.
        let is_ephemeral = {
            let membership = self.membership.lock();
            let theirs = membership.member(peer).map(|it| &it.certificate.member.grant);
            membership.is_ephemeral() || theirs.is_some_and(|it| it.is_ephemeral())
        };
        // Offers reach a volunteer only over its connections.
        let has_volunteer = self.is_volunteer(peer) || self.is_volunteer(self.own());
        connected.usage.is_used() || is_ephemeral || has_volunteer
    }
}
