//! Downloads: the transfer of one input to a worker, or of the outputs of one receipt to its requester.
//!
//! As in real nodes, small objects travel inside leases and receipts. Others cost a round trip, and a
//! host fetches [`limits::TRANSFER_STREAMS`] of them at once. An input comes from the worker that the
//! terms of its lease name, or else from the requester, its *origin*. An input of several tasks
//! travels in parts, and for each part the origin's [`Referrals`] may name a worker that forwards it.
//! The asker's [`Lines`] decide whether it accepts a forwarder.
//!
//! Not modelled: compression, parts from several sources at once, and time limits. A forwarder passes a
//! part on when it has all of it.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use mesh_protocol::limits;
use mesh_protocol::peer::PeerId;
use mesh_protocol::sched::claim::JobKey;
use mesh_protocol::sched::forwarding::{Delivery, ForwarderEnd, Lines, Referrals};
use mesh_protocol::wire::forwarding::Role;
use mesh_protocol::wire::transfer::WantedRange;

use super::checks::PendingReceipt;
use super::event_loop::{MeshEvent, MeshSim};
use super::member::{host_of, peer};
use super::tasks;
use crate::kernel::{EventId, SimDuration, SimTime};
use crate::network::FlowId;
use crate::platform::HostId;
use crate::simulation::TransferRecord;
use crate::workload::{ObjectId, TaskId};

/// Maximum number of parts of an object. Each costs a recomputation of the rates.
const PARTS_MAX: u64 = 32;

/// Identifies a download. Numbers are not reused.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct DownloadId(u64);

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
    lines: Lines,
    referrals: Referrals,
}

/// Downloads of all hosts.
#[derive(Default)]
pub(super) struct Downloads {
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
}

impl MeshSim<'_> {
    /// Starts a download, or queues it.
    pub(super) fn download(&mut self, order: Order) {
        let id = DownloadId(self.downloads.next);
        self.downloads.next += 1;
        let (to, is_inline) = (order.to, order.is_inline);
        let mut parts = None;
        if let Cargo::Input { object, .. } = order.cargo {
            self.downloads.at(to).arriving.insert(object, id);
            let (path, _) = self.topology.path(&self.hosts, order.origin, to);
            let may_forward = !is_inline
                && !self.is_volunteer(to)
                && self.setup.graph.consumers(object).len() > 1
                && self.topology.bottleneck(&path).is_finite();
            parts = may_forward
                .then(|| order.bytes.div_ceil(limits::TRANSFER_PART_BYTES).min(PARTS_MAX));
        }
        let download = Download {
            order,
            since: self.queue.now(),
            parts,
            received: 0,
            stage: Stage::Queued,
            failed_forwarders: BTreeSet::new(),
            followers: Vec::new(),
        };
        self.downloads.all.insert(id, download);
        if is_inline {
            return self.next_part(id);
        }
        self.downloads.at(to).queued.push_back(id);
        self.start_queued(to);
    }

    fn start_queued(&mut self, host: HostId) {
        while self.downloads.at(host).streams < limits::TRANSFER_STREAMS
            && let Some(id) = self.downloads.at(host).queued.pop_front()
        {
            if self.downloads.all.contains_key(&id) {
                self.downloads.at(host).streams += 1;
                self.next_part(id);
            }
        }
    }

    /// Requests the current part from the best source, or waits for a forwarder that is receiving it.
    fn next_part(&mut self, id: DownloadId) {
        let Some(download) = self.downloads.all.get_mut(&id) else { return };
        download.stage = Stage::Waiting;
        let (origin, to, part) =
            (download.order.origin, download.order.to, download.part(download.received));
        let Cargo::Input { object, holder, .. } = download.order.cargo else {
            return self.ask(id, origin);
        };
        if let Some(holder) = holder.filter(|holder| self.can_send(*holder, object)) {
            return self.ask(id, holder);
        }
        while let Some(forwarder) = self.referral(id, object) {
            let theirs = self.downloads.arriving(forwarder, object).map(|(theirs, _)| theirs);
            if let Some(theirs) = theirs.and_then(|theirs| self.downloads.all.get_mut(&theirs)) {
                if (0..theirs.received).any(|received| theirs.part(received) == part) {
                    return self.ask(id, forwarder);
                }
                // Nobody waits for a forwarder that waits itself, so no cycle can form.
                let has_sender = matches!(theirs.stage, Stage::Asking(..) | Stage::Receiving(..));
                if has_sender && theirs.part(theirs.received) == part {
                    return theirs.followers.push(id);
                }
            } else if self.can_send(forwarder, object) {
                return self.ask(id, forwarder);
            }
            self.avoid_forwarder(id, forwarder);
            if self.members[forwarder.index()].is_none() {
                let now = self.time();
                self.downloads.at(to).lines.record_forwarder(
                    now,
                    peer(forwarder),
                    ForwarderEnd::Unreachable,
                );
            }
        }
        self.ask(id, origin);
    }

    fn can_send(&self, host: HostId, object: ObjectId) -> bool {
        self.members[host.index()].is_some() && self.has_object(host, object)
    }

    fn avoid_forwarder(&mut self, id: DownloadId, forwarder: HostId) {
        if let Some(download) = self.downloads.all.get_mut(&id) {
            download.failed_forwarders.insert(peer(forwarder));
        }
    }

    /// Returns the forwarder that the origin names for the current part.
    fn referral(&mut self, id: DownloadId, object: ObjectId) -> Option<HostId> {
        let now = self.time();
        let download = self.downloads.all.get(&id).filter(|download| download.parts.is_some())?;
        let (Order { origin, to, .. }, (start, length)) = (&download.order, download.range());
        let (origin, to) = (*origin, *to);
        let lines = &self.downloads.endpoints.get(&to)?.lines;
        let Role::Origin { avoid, .. } =
            lines.role_of(now, peer(origin), &download.failed_forwarders)?
        else {
            return None;
        };
        let range =
            WantedRange { name: tasks::value_name(self.setup.graph, object), start, length };
        let referrals = self.downloads.at(origin).referrals.route(
            now,
            peer(to),
            &[range],
            &avoid,
            Delivery::Asked,
        );
        Some(host_of(referrals.first()?.as_ref()?.relay))
    }

    fn round_trip(&self, one: HostId, other: HostId) -> SimDuration {
        let latency = |from, to| self.topology.path(&self.hosts, from, to).1;
        SimDuration::from_seconds(latency(one, other) + latency(other, one))
    }

    /// Requests the current part. Nodes keep several requests in flight, so only the first one waits
    /// for round trips: to the sender, and before that to the origin if it has referred the asker.
    fn ask(&mut self, id: DownloadId, from: HostId) {
        let Some(download) = self.downloads.all.get(&id) else { return };
        let Order { origin, to, is_inline, ref cargo, .. } = download.order;
        let is_holder = matches!(cargo, Cargo::Input { holder, .. } if *holder == Some(from));
        let at = match (is_inline, from == origin || is_holder) {
            (true, _) => download.since,
            (false, true) => download.since + self.round_trip(from, to),
            (false, false) => {
                download.since + self.round_trip(origin, to) + self.round_trip(from, to)
            }
        };
        // Only the worker of queued outputs can be down here.
        let event = match self.members[from.index()] {
            Some(_) => self.queue.schedule(at, MeshEvent::PartRequested(id)),
            None => self.queue.schedule(self.detected_at[from.index()], MeshEvent::SenderLost(id)),
        };
        self.downloads.at(from).sending.insert(id);
        self.set_stage(id, Stage::Asking(from, event));
    }

    fn set_stage(&mut self, id: DownloadId, stage: Stage) {
        if let Some(download) = self.downloads.all.get_mut(&id) {
            download.stage = stage;
        }
    }

    pub(super) fn on_part_requested(&mut self, id: DownloadId) {
        let Some(download) = self.downloads.all.get(&id) else { return };
        let Stage::Asking(from, _) = download.stage else { return };
        let (path, _) = self.topology.path(&self.hosts, from, download.order.to);
        let flow = self.links.start(self.queue.now(), path, download.range().1, id);
        self.set_stage(id, Stage::Receiving(from, self.queue.now(), flow));
    }

    /// Ends the request of a download, and returns its sender.
    fn end_request(&mut self, id: DownloadId) -> Option<HostId> {
        let from = match self.downloads.all.get(&id)?.stage {
            Stage::Queued | Stage::Waiting => return None,
            Stage::Asking(from, event) => {
                self.queue.cancel(event);
                from
            }
            Stage::Receiving(from, _, flow) => {
                self.links.stop(&mut self.queue, flow);
                from
            }
        };
        self.downloads.at(from).sending.remove(&id);
        self.set_stage(id, Stage::Waiting);
        Some(from)
    }

    pub(super) fn on_part_received(&mut self, id: DownloadId) {
        let Some(Stage::Receiving(from, since, _)) = self.downloads.all.get(&id).map(|it| it.stage)
        else {
            return;
        };
        self.end_request(id);
        let Some(download) = self.downloads.all.get_mut(&id) else { return };
        let (to, (_, bytes), is_inline) =
            (download.order.to, download.range(), download.order.is_inline);
        download.received += 1;
        let is_complete = download.received == download.parts.unwrap_or(1);
        let followers = std::mem::take(&mut download.followers);
        self.totals.bytes += bytes;
        let (started, finished) = (since, self.queue.now());
        self.history.add_transfer(TransferRecord { from, to, bytes, started, finished });
        if let Cargo::Input { task, .. } = download.order.cargo {
            self.records[task.index()].fetched += bytes;
        }
        if !is_inline {
            let first = self.round_trip(from, to);
            let whole = first + (self.queue.now() - since);
            self.downloads.at(to).lines.record_answer(
                peer(from),
                bytes,
                first.into(),
                whole.into(),
            );
        }
        followers.into_iter().for_each(|follower| self.ask(follower, to));
        if !is_complete {
            return self.next_part(id);
        }
        self.totals.transfers += 1;
        self.deliver_cargo(id);
    }

    fn deliver_cargo(&mut self, id: DownloadId) {
        match self.remove_download(id) {
            Some(Order { to, cargo: Cargo::Input { object, waiters, .. }, .. }) => {
                self.on_input_received(to, object, &waiters);
            }
            Some(Order { cargo: Cargo::Outputs(receipt), .. }) => {
                self.schedule_receipt(self.queue.now(), *receipt)
            }
            None => {}
        }
    }

    /// Looks for another sender of an input. Outputs have no other one, so their receipt fails.
    pub(super) fn on_sender_lost(&mut self, id: DownloadId) {
        let Some(from) = self.end_request(id) else { return };
        if let Some(Download { order: Order { cargo: Cargo::Outputs(_), .. }, .. }) =
            self.downloads.all.get(&id)
        {
            return self.deliver_cargo(id);
        }
        self.avoid_forwarder(id, from);
        self.next_part(id);
        self.release_followers(id);
    }

    /// Lets the downloads that wait for this one look for another source.
    fn release_followers(&mut self, id: DownloadId) {
        let Some(download) = self.downloads.all.get_mut(&id) else { return };
        let forwarder = download.order.to;
        for follower in std::mem::take(&mut download.followers) {
            self.avoid_forwarder(follower, forwarder);
            self.next_part(follower);
        }
    }

    /// Removes a download, complete or not, and frees its stream.
    pub(super) fn remove_download(&mut self, id: DownloadId) -> Option<Order> {
        self.end_request(id);
        self.release_followers(id);
        let Download { order, stage, .. } = self.downloads.all.remove(&id)?;
        let endpoint = self.downloads.at(order.to);
        if let Cargo::Input { object, .. } = order.cargo {
            endpoint.arriving.remove(&object);
        }
        endpoint.streams -= usize::from(!order.is_inline && !matches!(stage, Stage::Queued));
        self.start_queued(order.to);
        Some(order)
    }

    /// Drops the downloads of a host that went down, and stalls those that it was sending.
    pub(super) fn interrupt_downloads(&mut self, host: HostId) {
        let Some(endpoint) = self.downloads.endpoints.get_mut(&host) else { return };
        endpoint.queued.clear();
        endpoint.lines = Lines::default();
        for id in std::mem::take(&mut endpoint.arriving).into_values() {
            self.remove_download(id);
        }
        for id in self.downloads.at(host).sending.clone() {
            self.end_request(id);
            let lost =
                self.queue.schedule(self.detected_at[host.index()], MeshEvent::SenderLost(id));
            self.set_stage(id, Stage::Asking(host, lost));
        }
    }
}
