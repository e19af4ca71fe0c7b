//! The description of a node at one moment. `mesh status`, its metrics and its reports to `mesh top` are views of it.

use mesh_protocol::sched::sharing::Rest;
use std::collections::BTreeMap;
use std::net::SocketAddr;

use mesh_protocol::peer::PeerId;
use mesh_protocol::sched::burst::Backlog;
use mesh_protocol::sched::policy_name::PolicyNames;
use mesh_protocol::sched::reliability::Fault;
use mesh_protocol::sched::sharing::SharingLimit;
use mesh_protocol::time::Span;
use mesh_protocol::wire::roster::Profile;
use serde::{Deserialize, Serialize};

use crate::leasing;
use crate::leasing::JobCounts;
use crate::net::swarm::RevokedBy;
use crate::node::Node;
use crate::transfer::Suspicion;

/// Status of a running node.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct NodeStatus {
    /// Id of the node.
    pub own: PeerId,
    /// Display name of the node.
    pub name: String,
    /// Address of its metrics, if it serves them.
    pub metrics: Option<SocketAddr>,
    /// Number of cores that mesh may use.
    pub slots: u32,
    /// Number of those that thunks from others may use now.
    pub given: u32,
    /// Reason why the owner's policy allows others none.
    pub held: Option<SharingLimit>,
    /// Details of that reason.
    pub rest: Option<Rest>,
    /// Source of the node's revocation, if it was revoked.
    pub revoked: Option<RevokedBy>,
    /// Number of cores busy with own builds.
    pub own_cores: u32,
    /// Number of cores busy with thunks from others.
    pub others_cores: u32,
    /// Policies by which its own thunks are leased.
    pub policies: PolicyNames,
    /// Number of builds of this machine.
    pub builds: u64,
    /// Number of their leases that run or wait, here and elsewhere.
    pub leases: u64,
    /// Number of thunks that they want to run.
    pub wanted: u64,
    /// Number of those that are ready and have no lease.
    pub waiting: u64,
    /// Their runs on this machine, and those on others.
    pub own_runs: [RunCounts; 2],
    /// Number of the node's claims on requesters, and of the leases that it holds from these.
    pub claims: (u64, u64),
    /// Its runs for others.
    pub served: JobCounts,
    /// Size of the objects that it has received from and sent to all peers, and of the latter on the wire, in bytes.
    pub traffic: [u64; 3],
    /// Unfinished work, including commands that are no thunks yet.
    pub backlog: Backlog,
    /// Description that the node advertises.
    pub profile: Profile,
    /// Counts of leases since the start of the node.
    pub counts: LeaseCounts,
    /// Number of the builds' memo look-ups in the mesh that wait for their turn.
    pub recalls_waiting: u64,
    /// Number of look-ups that were dropped because the queue was full.
    pub recalls_dropped: u64,
    /// Counts of records.
    pub records: RecordCounts,
    /// Peers with which the node has exchanged leases or objects.
    pub peers: Vec<PeerStatus>,
}

/// Counts of the runs of own thunks.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct RunCounts {
    /// Those that have succeeded.
    pub succeeded: u64,
    /// Those that have failed because of their machine.
    pub failed: u64,
}

/// Counts of the leases that a node granted.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct LeaseCounts {
    /// All leases.
    pub leased: u64,
    /// Speculative copies.
    pub speculated: u64,
    /// Leases moved from a queue to an idle slot.
    pub moved: u64,
    /// Thunks requeued after a loss or a failure of a machine.
    pub put_back: u64,
    /// Run time of copies that were not needed.
    pub wasted: Span,
}

/// Counts of a node's records: see `docs/internals/routing.md`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct RecordCounts {
    /// Records that it publishes.
    pub published: u64,
    /// Records that were dropped because there was no space.
    pub refused: u64,
    /// Records that it keeps for others.
    pub kept: u64,
}

/// Relations of a node with one peer.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct PeerStatus {
    /// Id of the peer.
    pub peer: Option<PeerId>,
    /// Its display name, if it is a member.
    pub name: Option<String>,
    /// Number of our leases that it holds, and of its cores that they use.
    pub works: Option<(u64, u32)>,
    /// Number of cores that it offers to us.
    pub slots: u32,
    /// Number of its leases that we hold, and of our cores that they use.
    pub served: Option<(u64, u32)>,
    /// Number of thunks that it reduced for us.
    pub succeeded: u64,
    /// Number of failures of its machine, and of leases lost with it.
    pub failed: u64,
    /// Total run time of those that succeeded.
    pub busy: Span,
    /// Its speed relative to others on the same kinds of thunks, in thousandths; 0 if unknown.
    pub speed_permille: u64,
    /// Size of the objects that it sent to us, in bytes.
    pub received_bytes: u64,
    /// Size of the objects that we sent to it, in bytes.
    pub sent_bytes: u64,
    /// Bytes on the wire for those: fewer if they were compressed for a slow connection.
    pub sent_wire_bytes: u64,
    /// Reason why it is suspected, if it is.
    pub suspicion: Option<String>,
}

impl NodeStatus {
    /// Returns the status of a node.
    pub(crate) async fn of(node: &Node) -> Self {
        let status = node.leasing().status().await;
        let counts = LeaseCounts {
            leased: status.counts.leased,
            speculated: status.counts.speculated,
            moved: status.counts.moved,
            put_back: status.counts.requeued,
            wasted: status.counts.wasted,
        };
        let publication = node.cache().counts().await;
        let records = RecordCounts {
            published: publication.records as u64,
            refused: publication.refused,
            kept: node.cache().provider_records() as u64,
        };
        let mut own_runs = [RunCounts::default(); 2];
        for (peer, score) in &status.scores {
            let runs = &mut own_runs[usize::from(peer.is_some())];
            (runs.succeeded, runs.failed) =
                (runs.succeeded + score.succeeded, runs.failed + score.failed);
        }
        let mut peers = peers(node, &status);
        let sum = |of: fn(&PeerStatus) -> u64| peers.iter().map(of).sum();
        let traffic =
            [sum(|it| it.received_bytes), sum(|it| it.sent_bytes), sum(|it| it.sent_wire_bytes)];
        // Ephemeral workers that have gone would fill the list.
        peers.retain(|it| {
            it.name.is_some() || it.suspicion.is_some() || it.works.or(it.served).is_some()
        });
        Self {
            rest: node.owner().rest(),
            waiting: status.waiting,
            own_runs,
            claims: (status.jobs.1 as u64, status.jobs.0 as u64),
            served: status.ended,
            traffic,
            own: node.swarm().own(),
            name: node.swarm().name(),
            metrics: None,
            slots: status.slots.0,
            given: status.slots.1,
            held: node.owner().reason(),
            revoked: node.swarm().revoked(),
            own_cores: status.cores.0,
            others_cores: status.cores.1,
            policies: node.policies(),
            builds: status.builds as u64,
            leases: status.leases.0 as u64,
            wanted: status.leases.1 as u64,
            backlog: status.backlog,
            profile: node.profile().clone(),
            counts,
            recalls_waiting: status.recalls.waiting,
            recalls_dropped: status.recalls.dropped,
            records,
            peers,
        }
    }
}

fn peers(node: &Node, status: &leasing::LeasingStatus) -> Vec<PeerStatus> {
    let mut peers: BTreeMap<PeerId, PeerStatus> = BTreeMap::new();
    let mut of = |peer: PeerId, set: &dyn Fn(&mut PeerStatus)| set(peers.entry(peer).or_default());
    for (peer, leases, cores, slots) in &status.workers {
        of(*peer, &|known| (known.works, known.slots) = (Some((*leases as u64, *cores)), *slots));
    }
    for (peer, leases, cores) in &status.serving {
        of(*peer, &|known| known.served = Some((*leases as u64, *cores)));
    }
    for (peer, score) in &status.scores {
        let Some(peer) = peer else { continue };
        of(*peer, &|known| {
            (known.succeeded, known.failed) = (score.succeeded, score.failed);
            (known.busy, known.speed_permille) = (score.busy, score.speed_permille);
        });
    }
    for (peer, traffic) in node.transfers().traffic() {
        of(peer, &|known| {
            known.received_bytes = traffic.all_received_bytes();
            known.sent_bytes = traffic.all_sent_bytes();
            known.sent_wire_bytes = traffic.sent_wire_bytes + traffic.inline_sent_bytes;
        });
    }
    for (peer, fault) in &status.faults {
        of(*peer, &|known| known.suspicion = Some(fault_text(*fault)));
    }
    for (peer, suspicion) in node.transfers().suspicions() {
        of(peer, &|known| known.suspicion = Some(text(&suspicion)));
    }
    let named = peers.into_iter().map(|(peer, known)| PeerStatus {
        peer: Some(peer),
        name: node.swarm().name_of(peer),
        ..known
    });
    named.collect()
}

fn fault_text(Fault { steps, quarantine }: Fault) -> String {
    let steps = if steps == 1 { "a step".to_owned() } else { format!("{steps} steps") };
    let next = match quarantine {
        Span::ZERO => "it gets one at a time until one succeeds".to_owned(),
        quarantine => format!("it gets no work for {} s", quarantine.ms().div_ceil(1000)),
    };
    format!("it failed {steps} that other machines passed; {next}")
}

fn text(suspicion: &Suspicion) -> String {
    match suspicion {
        Suspicion::Failing(1) => "it failed to send an object".to_owned(),
        Suspicion::Failing(times) => format!("it failed to send objects {times} times in a row"),
        Suspicion::Lied(what) => format!("it lied: {what}"),
    }
}
