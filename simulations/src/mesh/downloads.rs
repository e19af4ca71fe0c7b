//! Downloads: the transfer of one input to a worker, or of the outputs of one receipt to its requester.
//!
//! As in real nodes, small objects travel inside leases and receipts. Others cost a round trip, and a
//! host fetches [`limits::TRANSFER_STREAMS`] of them at once. An input comes from the worker that the
//! terms of its lease name, or else from the requester, its *origin*. An input of several tasks
//! travels in parts, and for each part the origin's [`Referrals`] may name a worker that forwards it.
//! The asker's [`NetworkLinks`] decide whether it accepts a forwarder.
//!
//! Not modelled: compression, parts from several sources at once, and time limits. A forwarder passes a
//! part on when it has all of it.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use mesh_protocol::limits;
use mesh_protocol::peer::PeerId;
use mesh_protocol::sched::claim::JobKey;
use mesh_protocol::sched::forwarding::{Delivery, ForwarderEnd, NetworkLinks, Referrals};
use mesh_protocol::wire::forwarding::Role;
use mesh_protocol::wire::transfer::WantedRange;

use super::event::{DownloadId, MeshEvent, PendingReceipt};
use super::member::{host_of, peer};
use super::tasks;
use super::world::MeshWorld;
use crate::kernel::{EventId, EventQueue, SimTime};
use crate::network::{FlowId, Flows, Topology};
use crate::platform::HostId;
use crate::simulation::TransferRecord;
use crate::workload::{ObjectId, TaskId};

/// Maximum number of parts of an object. Each costs a recomputation of the rates.
const PARTS_MAX: u64 = 32;
/// Number of flows with one bottleneck from which they share one event.
const CROWD_MIN: usize = 256;

/// Content of a download.
pub(super) enum Cargo {
    Input {
        object: ObjectId,
        /// Task for which the bytes count.
        task: TaskId,
        /// Worker to ask before the origin.
        holder: Option<HostId>,
        waiters: Vec<JobKey>,
    },
    Outputs(Box<PendingReceipt>),
}

/// Bytes that a host wants from another one.
pub(super) struct Order {
    pub(super) origin: HostId,
    pub(super) to: HostId,
    pub(super) bytes: u64,
    /// True if the bytes travel inside a lease or a receipt.
    pub(super) is_inline: bool,
    pub(super) cargo: Cargo,
}

struct Download {
    order: Order,
    since: SimTime,
    /// Number of parts, if forwarders may send them.
    parts: Option<u64>,
    received: u64,
    stage: Stage,
    failed_forwarders: BTreeSet<PeerId>,
    /// Downloads that wait for the current part.
    followers: Vec<DownloadId>,
}

#[derive(Clone, Copy)]
enum Stage {
    /// The host has no free stream.
    Queued,
    /// The download has a stream, but no sender: a forwarder is still receiving the part.
    Waiting,
    /// The request is on its way to this host, or the host is down and the asker has not detected it.
    Asking(HostId, EventId),
    /// This host has been sending since this time.
    Receiving(HostId, SimTime, FlowId),
}

/// Transfers of one host.
#[derive(Default)]
struct Endpoint {
    arriving: BTreeMap<ObjectId, DownloadId>,
    queued: VecDeque<DownloadId>,
    streams: usize,
    sending: BTreeSet<DownloadId>,
    links: NetworkLinks,
    referrals: Referrals,
}

/// Downloads of all hosts.
pub(super) struct Downloads {
    flows: Flows<DownloadId>,
    all: BTreeMap<DownloadId, Download>,
    endpoints: BTreeMap<HostId, Endpoint>,
    next: u64,
}

impl Download {
    /// Returns the number of the part that is due after `received` others. Each host begins with
    /// another part, so that the origin sends all of them early.
    fn part(&self, received: u64) -> u64 {
        (u64::from(self.order.to.0) + received) % self.parts.unwrap_or(1)
    }

    /// Returns the offset and the length of the current part.
    fn range(&self) -> (u64, u64) {
        let (parts, bytes) = (self.parts.unwrap_or(1), self.order.bytes);
        let size = bytes.div_ceil(parts).max(limits::TRANSFER_PART_BYTES);
        let start = self.part(self.received) * size;
        (start, size.min(bytes - start))
    }
}

impl Downloads {
    pub(super) fn new(topology: &Topology) -> Self {
        Self {
            flows: Flows::new(topology, Some(CROWD_MIN)),
            all: BTreeMap::new(),
            endpoints: BTreeMap::new(),
            next: 0,
        }
    }

    /// Updates the rates at the end of an instant.
    pub(super) fn update_rates(&mut self, queue: &mut EventQueue<MeshEvent>) {
        self.flows.update(queue, MeshEvent::PartReceived);
    }

    pub(super) fn len(&self) -> usize {
        self.all.len()
    }

    fn at(&mut self, host: HostId) -> &mut Endpoint {
        self.endpoints.entry(host).or_default()
    }

    /// Returns the download of an object to a host, with the leases that wait for it.
    pub(super) fn arriving(
        &mut self,
        to: HostId,
        object: ObjectId,
    ) -> Option<(DownloadId, &mut Vec<JobKey>)> {
        let id = *self.endpoints.get(&to)?.arriving.get(&object)?;
        match &mut self.all.get_mut(&id)?.order.cargo {
            Cargo::Input { waiters, .. } => Some((id, waiters)),
            Cargo::Outputs(_) => None,
        }
    }

    /// Stops an origin from referring askers to a host that is gone.
    pub(super) fn forget(&mut self, origin: HostId, gone: HostId) {
        self.at(origin).referrals.forget(peer(gone));
    }

    /// Starts a download, or queues it.
    pub(super) fn start(&mut self, world: &mut MeshWorld<'_>, order: Order) {
        let id = DownloadId(self.next);
        self.next += 1;
        let (to, is_inline) = (order.to, order.is_inline);
        let mut parts = None;
        if let Cargo::Input { object, .. } = order.cargo {
            self.at(to).arriving.insert(object, id);
            let (path, _) = world.topology.path(&world.hosts, order.origin, to);
            let may_forward = !is_inline
                && !world.is_volunteer(to)
                && world.setup.graph.consumers(object).len() > 1
                && world.topology.bottleneck(&path).is_finite();
            parts = may_forward
                .then(|| order.bytes.div_ceil(limits::TRANSFER_PART_BYTES).min(PARTS_MAX));
        }
        let download = Download {
            order,
            since: world.queue.now(),
            parts,
            received: 0,
            stage: Stage::Queued,
            failed_forwarders: BTreeSet::new(),
            followers: Vec::new(),
        };
        self.all.insert(id, download);
        if is_inline {
            return self.next_part(world, id);
        }
        self.at(to).queued.push_back(id);
        self.start_queued(world, to);
    }

    fn start_queued(&mut self, world: &mut MeshWorld<'_>, host: HostId) {
        while self.at(host).streams < limits::TRANSFER_STREAMS
            && let Some(id) = self.at(host).queued.pop_front()
        {
            if self.all.contains_key(&id) {
                self.at(host).streams += 1;
                self.next_part(world, id);
            }
        }
    }

    /// Requests the current part from the best source, or waits for a forwarder that is receiving it.
    fn next_part(&mut self, world: &mut MeshWorld<'_>, id: DownloadId) {
        let Some(download) = self.all.get_mut(&id) else { return };
        download.stage = Stage::Waiting;
        let (origin, to, part) =
            (download.order.origin, download.order.to, download.part(download.received));
        let Cargo::Input { object, holder, .. } = download.order.cargo else {
            return self.ask(world, id, origin);
        };
        if let Some(holder) = holder.filter(|holder| world.can_send(*holder, object)) {
            return self.ask(world, id, holder);
        }
        while let Some(forwarder) = self.referral(world, id, object) {
            let theirs = self.arriving(forwarder, object).map(|(theirs, _)| theirs);
            // Between nodes, a time limit ends a cycle. One needs an origin that has forgotten the asker.
            let is_cycle = theirs.is_some_and(|theirs| self.follows(theirs, id));
            if let Some(theirs) = theirs.and_then(|theirs| self.all.get_mut(&theirs)) {
                if (0..theirs.received).any(|received| theirs.part(received) == part) {
                    return self.ask(world, id, forwarder);
                }
                let has_begun = !matches!(theirs.stage, Stage::Queued);
                if has_begun && !is_cycle && theirs.part(theirs.received) == part {
                    return theirs.followers.push(id);
                }
            } else if world.can_send(forwarder, object) {
                return self.ask(world, id, forwarder);
            }
            self.avoid_forwarder(id, forwarder);
            if world.members[forwarder.index()].is_none() {
                let now = world.time();
                self.at(to).links.record_forwarder(now, peer(forwarder), ForwarderEnd::Unreachable);
            }
        }
        self.ask(world, id, origin);
    }

    /// Returns true if a download waits for `leader`, directly or through others.
    fn follows(&self, id: DownloadId, leader: DownloadId) -> bool {
        let followers = self.all.get(&leader).map_or(&[][..], |it| &it.followers);
        followers.iter().any(|follower| *follower == id || self.follows(id, *follower))
    }

    fn avoid_forwarder(&mut self, id: DownloadId, forwarder: HostId) {
        if let Some(download) = self.all.get_mut(&id) {
            download.failed_forwarders.insert(peer(forwarder));
        }
    }

    /// Returns the forwarder that the origin names for the current part.
    fn referral(
        &mut self,
        world: &MeshWorld<'_>,
        id: DownloadId,
        object: ObjectId,
    ) -> Option<HostId> {
        let now = world.time();
        let download = self.all.get(&id).filter(|download| download.parts.is_some())?;
        let (Order { origin, to, .. }, (start, length)) = (&download.order, download.range());
        let (origin, to) = (*origin, *to);
        let links = &self.endpoints.get(&to)?.links;
        let Role::Origin { avoid, .. } =
            links.role_of(now, peer(origin), &download.failed_forwarders)?
        else {
            return None;
        };
        let range =
            WantedRange { name: tasks::value_name(world.setup.graph, object), start, length };
        let referrals =
            self.at(origin).referrals.route(now, peer(to), &[range], &avoid, Delivery::Asked);
        Some(host_of(referrals.first()?.as_ref()?.relay))
    }

    /// Requests the current part. Nodes keep several requests in flight, so only the first one waits
    /// for round trips: to the sender, and before that to the origin if it has referred the asker.
    fn ask(&mut self, world: &mut MeshWorld<'_>, id: DownloadId, from: HostId) {
        let Some(download) = self.all.get(&id) else { return };
        let Order { origin, to, is_inline, ref cargo, .. } = download.order;
        let is_holder = matches!(cargo, Cargo::Input { holder, .. } if *holder == Some(from));
        let at = match (is_inline, from == origin || is_holder) {
            (true, _) => download.since,
            (false, true) => download.since + world.round_trip(from, to),
            (false, false) => {
                download.since + world.round_trip(origin, to) + world.round_trip(from, to)
            }
        };
        // Only the worker of queued outputs can be down here.
        let event = match world.members[from.index()] {
            Some(_) => world.queue.schedule(at, MeshEvent::PartRequested(id)),
            None => {
                world.queue.schedule(world.detected_at[from.index()], MeshEvent::SenderLost(id))
            }
        };
        self.at(from).sending.insert(id);
        self.set_stage(id, Stage::Asking(from, event));
    }

    fn set_stage(&mut self, id: DownloadId, stage: Stage) {
        if let Some(download) = self.all.get_mut(&id) {
            download.stage = stage;
        }
    }

    pub(super) fn on_part_requested(&mut self, world: &MeshWorld<'_>, id: DownloadId) {
        let Some(download) = self.all.get(&id) else { return };
        let Stage::Asking(from, _) = download.stage else { return };
        let (path, _) = world.topology.path(&world.hosts, from, download.order.to);
        let flow = self.flows.start(world.queue.now(), path, download.range().1, id);
        self.set_stage(id, Stage::Receiving(from, world.queue.now(), flow));
    }

    /// Ends the request of a download, and returns its sender.
    fn end_request(&mut self, world: &mut MeshWorld<'_>, id: DownloadId) -> Option<HostId> {
        let from = match self.all.get(&id)?.stage {
            Stage::Queued | Stage::Waiting => return None,
            Stage::Asking(from, event) => {
                world.queue.cancel(event);
                from
            }
            Stage::Receiving(from, _, flow) => {
                self.flows.stop(&mut world.queue, flow);
                from
            }
        };
        self.at(from).sending.remove(&id);
        self.set_stage(id, Stage::Waiting);
        Some(from)
    }

    pub(super) fn on_part_received(&mut self, world: &mut MeshWorld<'_>, id: DownloadId) {
        let Some(Stage::Receiving(from, since, _)) = self.all.get(&id).map(|it| it.stage) else {
            return;
        };
        self.end_request(world, id);
        let Some(download) = self.all.get_mut(&id) else { return };
        let (to, (_, bytes), is_inline) =
            (download.order.to, download.range(), download.order.is_inline);
        download.received += 1;
        let is_complete = download.received == download.parts.unwrap_or(1);
        let followers = std::mem::take(&mut download.followers);
        world.totals.summary.bytes_moved += bytes;
        let (started, finished) = (since, world.queue.now());
        world.history.add_transfer(TransferRecord { from, to, bytes, started, finished });
        if let Cargo::Input { task, .. } = download.order.cargo {
            world.records[task.index()].fetched += bytes;
        }
        if !is_inline {
            let first = world.round_trip(from, to);
            let whole = first + (world.queue.now() - since);
            self.at(to).links.record_answer(peer(from), bytes, first.into(), whole.into());
        }
        followers.into_iter().for_each(|follower| self.ask(world, follower, to));
        if !is_complete {
            return self.next_part(world, id);
        }
        world.totals.summary.transfers += 1;
        self.deliver_cargo(world, id);
    }

    fn deliver_cargo(&mut self, world: &mut MeshWorld<'_>, id: DownloadId) {
        match self.remove(world, id) {
            Some(Order { to, cargo: Cargo::Input { object, waiters, .. }, .. }) => {
                world.on_input_received(to, object, &waiters);
            }
            Some(Order { cargo: Cargo::Outputs(receipt), .. }) => {
                world.schedule_receipt(world.queue.now(), *receipt)
            }
            None => {}
        }
    }

    /// Looks for another sender of an input. Outputs have no other one, so their receipt fails.
    pub(super) fn on_sender_lost(&mut self, world: &mut MeshWorld<'_>, id: DownloadId) {
        let Some(from) = self.end_request(world, id) else { return };
        if let Some(Download { order: Order { cargo: Cargo::Outputs(_), .. }, .. }) =
            self.all.get(&id)
        {
            return self.deliver_cargo(world, id);
        }
        self.avoid_forwarder(id, from);
        self.next_part(world, id);
        self.release_followers(world, id);
    }

    /// Lets the downloads that wait for this one look for another source.
    fn release_followers(&mut self, world: &mut MeshWorld<'_>, id: DownloadId) {
        let Some(download) = self.all.get_mut(&id) else { return };
        let forwarder = download.order.to;
        for follower in std::mem::take(&mut download.followers) {
            self.avoid_forwarder(follower, forwarder);
            self.next_part(world, follower);
        }
    }

    /// Removes a download, complete or not, and frees its stream.
    pub(super) fn remove(&mut self, world: &mut MeshWorld<'_>, id: DownloadId) -> Option<Order> {
        self.end_request(world, id);
        self.release_followers(world, id);
        let Download { order, stage, .. } = self.all.remove(&id)?;
        let endpoint = self.at(order.to);
        if let Cargo::Input { object, .. } = order.cargo {
            endpoint.arriving.remove(&object);
        }
        endpoint.streams -= usize::from(!order.is_inline && !matches!(stage, Stage::Queued));
        self.start_queued(world, order.to);
        Some(order)
    }

    /// Drops the downloads of a host that went down, and stalls those that it was sending.
    pub(super) fn interrupt(&mut self, world: &mut MeshWorld<'_>, host: HostId) {
        let Some(endpoint) = self.endpoints.get_mut(&host) else { return };
        endpoint.queued.clear();
        endpoint.links = NetworkLinks::default();
        for id in std::mem::take(&mut endpoint.arriving).into_values() {
            self.remove(world, id);
        }
        for id in self.at(host).sending.clone() {
            self.end_request(world, id);
            let lost =
                world.queue.schedule(world.detected_at[host.index()], MeshEvent::SenderLost(id));
            self.set_stage(id, Stage::Asking(host, lost));
        }
    }
}
