//! The event loop of the network: waits for an event, and handles it.

use libp2p::swarm::SwarmEvent;
use mesh_protocol::limits;
use mesh_protocol::membership::renewals;
use mesh_protocol::membership::renewals::Renewals;
use mesh_protocol::overlay::roster;
use mesh_protocol::peer::PeerId;
use mesh_protocol::records::{Closest, Target};
use mesh_protocol::wire::admission::{Farewell, Revocation, Ticket};
use tokio::sync::{mpsc, oneshot, watch};

use super::absences::Absences;
use super::behaviour::BehaviourEvent;
use super::connections::Connections;
use super::gossip::Gossip;
use super::joining::{Joining, RepairReply};
use super::reach::{ReachEvent, ReachState};
use super::rosters::{RosterResult, Rosters};
use super::routing::Routing;
use super::upkeep::{Upkeep, UpkeepResult};
use super::{MemberInfo, MembershipDetails, RevokedBy, SwarmConfig};
use crate::directory::SharedDirectory;
use crate::membership::SharedMembership;
use crate::streams::Reply;
use crate::{Service, Topic};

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
    Details(oneshot::Sender<MembershipDetails>),
    /// Redeem a ticket, under a new name if there is one.
    Redeem(Box<Ticket>, Option<String>, RepairReply),
    ClosestKnown(Target, oneshot::Sender<Closest>),
    Stop,
}

/// Facts that the loop publishes to its handles.
pub(super) struct Outlets {
    /// Source of this node's revocation.
    pub(super) revoked_by: watch::Sender<Option<RevokedBy>>,
    /// True once the issuer of its ticket has asked this node to end.
    pub(super) dismissed: watch::Sender<bool>,
    /// Problems of the membership, for people.
    pub(super) warnings: watch::Sender<Vec<String>>,
    /// Changes with each conviction and revocation.
    pub(super) exclusions: watch::Sender<()>,
}

/// The parts of the network. Each has its own state; the [handlers](super::handlers) pass events between them.
pub(super) struct SwarmLoop {
    pub(super) net: Connections,
    pub(super) directory: SharedDirectory,
    pub(super) rosters: Rosters,
    pub(super) renewals: Renewals,
    pub(super) joining: Joining,
    pub(super) gossip: Gossip,
    pub(super) routing: Routing,
    pub(super) reach: ReachState,
    pub(super) upkeep: Upkeep,
    pub(super) absences: Absences,
    pub(super) outlets: Outlets,
}

/// Next event of the loop.
enum LoopEvent {
    Swarm(Box<SwarmEvent<BehaviourEvent>>),
    Command(Command),
    Roster(RosterResult),
    Reach(ReachEvent),
    Upkeep(UpkeepResult),
    /// A deadline may have passed.
    Due,
    Housekeeping,
}

impl SwarmLoop {
    pub(super) fn new(
        net: Connections,
        reach: ReachState,
        membership: &SharedMembership,
        joining: Joining,
        outlets: Outlets,
        config: &SwarmConfig,
    ) -> Self {
        let directory = SharedDirectory::new(membership.clone());
        let renewals = Renewals::new(&membership.lock());
        Self {
            net,
            rosters: Rosters::new(directory.clone()),
            gossip: Gossip::new(directory.clone(), config.profile.clone()),
            directory,
            renewals,
            joining,
            routing: Routing::default(),
            reach,
            upkeep: Upkeep::new(membership),
            absences: Absences::default(),
            outlets,
        }
    }

    pub(super) async fn run(mut self, mut commands: mpsc::Receiver<Command>) {
        let mut housekeeping = tokio::time::interval(limits::HOUSEKEEPING.into());
        housekeeping.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        self.recall_volunteers();
        loop {
            let event = tokio::select! {
                event = self.net.next(self.reach.next_deadline()) => {
                    event.map(Box::new).map_or(LoopEvent::Due, LoopEvent::Swarm)
                }
                command = commands.recv() => match command {
                    None | Some(Command::Stop) => break,
                    Some(command) => LoopEvent::Command(command),
                },
                Some(result) = self.rosters.next() => LoopEvent::Roster(result),
                Some(event) = self.reach.next() => LoopEvent::Reach(event),
                Some(result) = self.upkeep.next() => LoopEvent::Upkeep(result),
                _ = housekeeping.tick() => LoopEvent::Housekeeping,
            };
            self.apply(event);
        }
        self.directory.membership.save_or_log();
    }

    /// Handles an event, and then whatever is due.
    fn apply(&mut self, event: LoopEvent) {
        match event {
            LoopEvent::Swarm(event) => self.on_swarm(*event),
            LoopEvent::Command(command) => self.on_command(command),
            LoopEvent::Roster(result) => self.on_roster(result),
            LoopEvent::Reach(event) => self.reach.on_reach(&mut self.net, event),
            LoopEvent::Upkeep(UpkeepResult::Greeted(peer, greetings)) => {
                self.upkeep.on_greeted(&mut self.net, peer, &greetings)
            }
            LoopEvent::Upkeep(UpkeepResult::Renewal(admin, answer)) => {
                self.renew(renewals::Input::Answer(admin, answer))
            }
            LoopEvent::Housekeeping => self.on_housekeeping(),
            LoopEvent::Upkeep(UpkeepResult::Done) | LoopEvent::Due => (),
        }
        self.dial_due();
        self.net.probe_due();
        self.reach.reach_due(&mut self.net);
        if self.reach.take_moved() {
            self.exchange(roster::Input::OwnCard);
        }
        self.trim_due();
    }
}
