//! The event loop of the network: waits for an event, and handles it.

use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};
use std::time::Duration;

use libp2p::futures::StreamExt;
use libp2p::kad::QueryId;
use libp2p::swarm::SwarmEvent;
use libp2p::{Multiaddr, Swarm};
use mesh_protocol::limits;
use mesh_protocol::overlay::reconnect::{Backoff, Reconnect};
use mesh_protocol::overlay::view::View;
use mesh_protocol::peer::PeerId;
use mesh_protocol::records::{Closest, Target};
use mesh_protocol::time::{Span, Time};
use mesh_protocol::wire::admission::{Farewell, MeshId, Refusal, Revocation};
use mesh_protocol::wire::roster::Profile;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::super::directory::Directory;
use super::super::member_stream::Usage;
use super::super::membership::{SharedMembership, now_s};
use super::super::roster_exchange::RosterEvent;
use super::super::streams::{OpenRequest, Reply};
use super::super::{NetworkEvent, Service, Topic};
use super::behaviour::{Behaviour, BehaviourEvent};
use super::links::{Links, Probed};
use super::reach::{ReachEvent, ReachState};
use super::rosters::Pulls;
use super::upkeep::{Upkeep, UpkeepCommand, UpkeepResult};
use super::{JoinState, MemberInfo, RevokedBy, SwarmConfig};
use crate::deadline::sleep_until;

/// Interval at which expired certificates, unsaved changes and missing members are handled.
const HOUSEKEEPING: Duration = Duration::from_secs(5);

/// Number of those intervals after which this node compares its roster with a neighbour's. Gossip
/// loses messages, and lost ones must arrive eventually.
const TICKS_PER_ROSTER: usize = (limits::VIEW_SHUFFLE.s() / HOUSEKEEPING.as_secs()) as usize;

/// Number of events queued for the node, beyond those in its channel, above which the loop reads no
/// more from the network.
const OUTBOX: usize = limits::NETWORK_EVENTS;

/// Command to the loop.
pub(super) enum Command {
    Open {
        peer: PeerId,
        service: Service,
        reply: Reply,
    },
    Publish(Topic, Vec<u8>),
    Revoked(Box<Revocation>),
    /// This node has signed a conviction.
    Convicted,
    /// Announce that this node leaves, and return the number of members that received it.
    Part(Box<Farewell>, oneshot::Sender<usize>),
    /// The owner removed this member from the list.
    Forgotten(PeerId),
    /// Ask this ephemeral member to end.
    Dismiss(PeerId),
    Peers(oneshot::Sender<Vec<MemberInfo>>),
    Closest(Target, oneshot::Sender<Closest>),
    Upkeep(UpkeepCommand),
    ClosestKnown(Target, oneshot::Sender<Closest>),
    Stop,
}

/// Parts from which the loop is built.
pub(super) struct Parts {
    pub(super) swarm: Swarm<Behaviour>,
    pub(super) membership: SharedMembership,
    pub(super) commands: mpsc::Receiver<Command>,
    pub(super) events: mpsc::Sender<NetworkEvent>,
    pub(super) joined: watch::Sender<JoinState>,
    pub(super) addresses: watch::Sender<Vec<String>>,
    /// Source of this node's revocation.
    pub(super) revoked_by: watch::Sender<Option<RevokedBy>>,
    /// True once the issuer of its ticket has asked this node to end.
    pub(super) dismissed: watch::Sender<bool>,
    /// Problems of the membership, for people.
    pub(super) warnings: watch::Sender<Vec<String>>,
    /// Changes with each conviction and revocation.
    pub(super) exclusions: watch::Sender<()>,
    pub(super) seed: u64,
    pub(super) mesh: MeshId,
}

/// A connected member.
#[derive(Default)]
pub(super) struct Connected {
    pub(super) round_trip: Option<Span>,
    pub(super) usage: Usage,
    pub(super) profile: Option<Profile>,
    /// False for a node of release 0.1.0, which would dial again at once; `None` before its first roster.
    pub(super) is_upgraded: Option<bool>,
}

/// State of the network.
pub(super) struct SwarmLoop {
    pub(super) parts: Parts,
    pub(super) connected: BTreeMap<PeerId, Connected>,
    pub(super) links: Links,
    pub(super) reach: ReachState,
    pub(super) upkeep: Upkeep,
    pub(super) reconnect: Reconnect,
    pub(super) view: View,
    /// True if this node can stay connected to all members.
    pub(super) fits_view: bool,
    pub(super) directory: Directory,
    /// True if this node has a card that it has not gossiped yet.
    pub(super) is_unannounced: bool,
    pub(super) pulls: Pulls,
    /// True if a roster has brought changes that are not on the disk.
    pub(super) has_unsaved_news: bool,
    /// True if a roster has brought news of a member without a card.
    pub(super) has_silent_news: bool,
    /// Requests for streams to peers that are not connected yet.
    pub(super) waiting: BTreeMap<PeerId, Vec<OpenRequest>>,
    /// Addresses of peers on the local network.
    pub(super) neighbours: BTreeMap<PeerId, Vec<Multiaddr>>,
    pub(super) outbox: VecDeque<NetworkEvent>,
    /// Rosters that are being sent or received.
    pub(super) roster_tasks: JoinSet<RosterResult>,
    /// Number of rosters that are being received from each member.
    pub(super) incoming_rosters: BTreeMap<PeerId, usize>,
    /// Members that did not receive a roster, and will be sent another one.
    pub(super) roster_retries: BTreeSet<PeerId>,
    pub(super) roster_events_sender: mpsc::Sender<RosterEvent>,
    /// Running queries for the closest members, with the callers that wait for them.
    pub(super) queries: HashMap<QueryId, (Target, oneshot::Sender<Closest>)>,
    pub(super) external: Vec<String>,
    pub(super) profile: Option<Profile>,
    pub(super) last_offer: Option<Vec<u8>>,
    pub(super) last_public_offer: Option<Vec<u8>>,
    /// True if the volunteers have not been told of a change of the roster.
    pub(super) has_news_for_volunteers: bool,
    /// Members whose last connection failed because of their version.
    pub(super) incompatible: BTreeMap<PeerId, Refusal>,
    roster_events: mpsc::Receiver<RosterEvent>,
    started: Instant,
    ticks: usize,
}

/// Result of sending or receiving a roster.
pub(super) enum RosterResult {
    /// A roster of this member was received, completely or in part.
    Received(PeerId),
    Sent,
    /// This member did not receive the roster.
    NotSent(PeerId),
    /// This former member has received the revocation that excludes it, or has had time to.
    Excluded(PeerId),
    /// A pull has ended.
    Pulled,
    /// A request to release a connection has ended.
    Release {
        peer: PeerId,
        has_agreed: bool,
    },
}

/// Next event of the loop.
enum LoopEvent {
    Swarm(Box<SwarmEvent<BehaviourEvent>>),
    Command(Option<Command>),
    Roster(RosterEvent),
    /// One event was sent to the node.
    EventSent,
    /// The node no longer receives events.
    ReceiverClosed,
    RosterTaskEnded(Option<RosterResult>),
    Probed(Probed),
    Reach(ReachEvent),
    Upkeep(UpkeepResult),
    Due,
    Housekeeping,
}

impl SwarmLoop {
    pub(super) fn new(parts: Parts, reach: ReachState, config: &SwarmConfig) -> Self {
        let backoff = Backoff { min: config.backoff_min, max: config.backoff_max };
        let (roster_events_sender, roster_events) = mpsc::channel(limits::DIALS);
        Self {
            connected: BTreeMap::new(),
            links: Links::new(parts.seed),
            reach,
            upkeep: Upkeep::new(&parts.membership),
            reconnect: Reconnect::new(backoff, parts.seed),
            view: View::new(config.peers_wanted, Time::ZERO, parts.seed),
            fits_view: true,
            directory: Directory::new(parts.membership.clone()),
            is_unannounced: false,
            pulls: Pulls::default(),
            has_unsaved_news: false,
            has_silent_news: false,
            waiting: BTreeMap::new(),
            neighbours: BTreeMap::new(),
            outbox: VecDeque::new(),
            roster_tasks: JoinSet::new(),
            incoming_rosters: BTreeMap::new(),
            roster_retries: BTreeSet::new(),
            queries: HashMap::new(),
            roster_events_sender,
            roster_events,
            external: config.external.clone(),
            profile: config.profile.clone(),
            last_offer: None,
            last_public_offer: None,
            has_news_for_volunteers: false,
            incompatible: BTreeMap::new(),
            started: Instant::now(),
            ticks: 0,
            parts,
        }
    }

    pub(super) async fn run(mut self) {
        let mut housekeeping = tokio::time::interval(HOUSEKEEPING);
        housekeeping.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        self.recall_volunteers();
        loop {
            let event = self.wait(&mut housekeeping).await;
            if !self.apply(event) {
                break;
            }
            self.dial_due();
            self.probe_due();
            self.reach_due();
            self.trim_due();
        }
        self.save();
    }

    async fn wait(&mut self, housekeeping: &mut tokio::time::Interval) -> LoopEvent {
        let due =
            [self.reconnect.next_deadline(), self.links.next_deadline(), self.view.next_deadline()];
        let due = due.into_iter().flatten().chain(self.reach.next_deadline()).min();
        let due = due.map(|due| self.started + (due - Time::ZERO).into());
        let has_room = self.outbox.len() < OUTBOX;
        let parts = &mut self.parts;
        tokio::select! {
            permit = parts.events.reserve(), if !self.outbox.is_empty() => match permit {
                Ok(permit) => {
                    if let Some(event) = self.outbox.pop_front() {
                        permit.send(event);
                    }
                    LoopEvent::EventSent
                }
                Err(_) => LoopEvent::ReceiverClosed,
            },
            event = parts.swarm.select_next_some(), if has_room => LoopEvent::Swarm(Box::new(event)),
            command = parts.commands.recv() => LoopEvent::Command(command),
            Some(event) = self.roster_events.recv() => LoopEvent::Roster(event),
            Some(result) = self.roster_tasks.join_next() => {
                LoopEvent::RosterTaskEnded(result.ok())
            }
            Some(probed) = self.links.next() => LoopEvent::Probed(probed),
            Some(event) = self.reach.next() => LoopEvent::Reach(event),
            Some(Ok(result)) = self.upkeep.tasks.join_next() => LoopEvent::Upkeep(result),
            () = sleep_until(due) => LoopEvent::Due,
            _ = housekeeping.tick() => LoopEvent::Housekeeping,
        }
    }

    /// Handles an event. Returns false if the loop must end.
    fn apply(&mut self, event: LoopEvent) -> bool {
        match event {
            LoopEvent::Swarm(event) => self.on_swarm(*event),
            LoopEvent::Command(None | Some(Command::Stop)) => return false,
            LoopEvent::Command(Some(command)) => self.on_command(command),
            LoopEvent::Roster(event) => self.on_roster_event(event),
            LoopEvent::ReceiverClosed => self.outbox.clear(),
            LoopEvent::RosterTaskEnded(result) => {
                result.into_iter().for_each(|it| self.on_roster_result(it))
            }
            LoopEvent::Probed(probed) => self.on_probed(probed),
            LoopEvent::Reach(event) => self.on_reach(event),
            LoopEvent::Upkeep(result) => self.on_upkeep_result(result),
            LoopEvent::Housekeeping => {
                self.on_housekeeping();
                self.on_upkeep_due();
            }
            LoopEvent::EventSent | LoopEvent::Due => (),
        }
        true
    }

    fn on_roster_result(&mut self, result: RosterResult) {
        match result {
            RosterResult::Received(from) => {
                if let Some(count) = self.incoming_rosters.get_mut(&from) {
                    *count -= 1;
                }
                self.incoming_rosters.retain(|_, count| *count > 0);
            }
            RosterResult::NotSent(peer) => drop(self.roster_retries.insert(peer)),
            RosterResult::Excluded(peer) => self.disconnect(peer),
            RosterResult::Pulled => self.on_pulled(),
            RosterResult::Release { peer, has_agreed } => {
                self.on_release_answered(peer, has_agreed)
            }
            RosterResult::Sent => (),
        }
        if std::mem::take(&mut self.has_unsaved_news) {
            self.save_in_background();
        }
    }

    pub(super) fn now(&self) -> Time {
        Time::ZERO + self.started.elapsed().into()
    }

    fn on_housekeeping(&mut self) {
        let now_s = now_s();
        let (absent, lapsed) = {
            let mut membership = self.parts.membership.lock();
            self.connected.keys().for_each(|peer| membership.record_seen(*peer, now_s));
            let absent = membership.forget_absent(now_s);
            let is_no_member = |peer: &PeerId| membership.roles(*peer, now_s).is_none();
            let lapsed: Vec<PeerId> = self.connected.keys().copied().filter(is_no_member).collect();
            (absent, lapsed)
        };
        absent.into_iter().for_each(|peer| self.remove_member(peer));
        lapsed.into_iter().for_each(|peer| self.disconnect(peer));
        self.directory.forget_former();
        self.update_card(false);
        self.tend_view();
        self.spread_silent_news();
        self.tend_volunteers();
        for peer in std::mem::take(&mut self.roster_retries) {
            if self.connected.contains_key(&peer) {
                self.introduce(peer);
            }
        }
        self.watch_relays();
        self.ticks += 1;
        if self.ticks.is_multiple_of(TICKS_PER_ROSTER) && !self.connected.is_empty() {
            // Each member in turn.
            let turn = self.ticks / TICKS_PER_ROSTER % self.connected.len();
            let peer = self.connected.keys().nth(turn).copied();
            peer.into_iter().for_each(|peer| self.introduce(peer));
        }
        self.save_in_background();
    }

    /// Writes the membership if it has changed. Not awaited: a crash at this moment loses only what
    /// other members report again.
    pub(super) fn save_in_background(&self) {
        let membership = self.parts.membership.clone();
        drop(tokio::task::spawn_blocking(move || log_failure(membership.save())));
    }

    fn save(&mut self) {
        log_failure(self.parts.membership.save());
    }

    pub(super) fn own(&self) -> PeerId {
        self.parts.membership.lock().own()
    }
}

fn log_failure(saved: Result<(), super::super::membership::MembershipError>) {
    if let Err(error) = saved {
        tracing::error!("cannot save the membership: {error}");
    }
}
