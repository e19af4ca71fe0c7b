//! Claim streams, which deliver messages in order and without loss.

use std::collections::VecDeque;

use mesh_protocol::peer::StreamId;
use mesh_protocol::sched::{claim, lease};
use mesh_protocol::wire::claim::{FromRequester, Open, Terms};

use super::event::{MeshEvent, Message, StreamEnd};
use super::heartbeats::Heartbeats;
use super::{ClaimProtocol, MeshSim};
use crate::platform::HostId;

/// Claim stream between a worker and a requester.
pub(super) struct ClaimStream {
    pub(super) worker: (HostId, u32, StreamId),
    requester: (HostId, u32, StreamId),
    open: [bool; 2],
    queue: [VecDeque<Message>; 2],
    /// Terms of the next lease, once the worker has them.
    pub(super) terms: Option<Terms>,
    /// `None` if the members send their heartbeats.
    pub(super) heartbeats: Option<Heartbeats>,
}

impl ClaimStream {
    /// Returns the host at an end, its incarnation, and its id of the stream.
    pub(super) fn at(&self, end: StreamEnd) -> (HostId, u32, StreamId) {
        match end {
            StreamEnd::Worker => self.worker,
            StreamEnd::Requester => self.requester,
        }
    }

    /// Closes the worker's end after an outage. The requester receives this after all messages that
    /// are already on their way.
    pub(super) fn break_off(&mut self) {
        self.open[StreamEnd::Worker as usize] = false;
        self.queue[StreamEnd::Requester as usize].push_back(Message::Closed);
    }
}

impl MeshSim<'_> {
    pub(super) fn open(&mut self, worker: HostId, stream: StreamId, requester: HostId, open: Open) {
        let Some(member) = self.world.member(requester) else {
            return self.claim(worker, claim::Input::Closed(stream));
        };
        let served = StreamId(member.next_served);
        member.next_served += 1;
        let mut heartbeats = Heartbeats::default();
        heartbeats.open(self.world.time(), StreamEnd::Worker);
        let index = ClaimStream {
            worker: (worker, self.world.incarnations[worker.index()], stream),
            requester: (requester, self.world.incarnations[requester.index()], served),
            open: [true; 2],
            queue: Default::default(),
            terms: None,
            heartbeats: self.simulation.is_quiet.then_some(heartbeats),
        };
        let number = match self.free_streams.pop() {
            Some(number) => {
                self.streams[number as usize] = index;
                number
            }
            None => {
                self.streams.push(index);
                (self.streams.len() - 1) as u32
            }
        };
        if let Some(member) = self.world.member(worker) {
            member.streams[StreamEnd::Worker as usize].insert(stream, number);
        }
        if let Some(member) = self.world.member(requester) {
            member.streams[StreamEnd::Requester as usize].insert(served, number);
        }
        if self.settings.claims == ClaimProtocol::Central {
            self.world.totals.summary.messages += 1;
            return self.receive(requester, served, StreamEnd::Requester, Message::Opened(open));
        }
        self.send(worker, stream, StreamEnd::Worker, Message::Opened(open));
    }

    /// Sends a message from the end of a stream at which a host is.
    pub(super) fn send(&mut self, host: HostId, stream: StreamId, by: StreamEnd, message: Message) {
        let Some(index) = self.world.stream(host, by, stream) else { return };
        let now = self.world.time();
        let heartbeats = self.streams[index as usize].heartbeats.as_mut();
        self.world.totals.summary.messages += 1 + heartbeats.map_or(0, |beats| beats.send(now, by));
        self.apply_after_cpu_time(MeshEvent::SendMessage(index, by.other(), Box::new(message)));
    }

    /// Sends a message, unless its sender went down in the meantime.
    pub(super) fn on_send(&mut self, index: u32, to: StreamEnd, message: Message) {
        let state = &mut self.streams[index as usize];
        let (host, incarnation, _) = state.at(to.other());
        if self.world.incarnations[host.index()] != incarnation {
            return;
        }
        state.queue[to as usize].push_back(message);
        let at = self.world.queue.now() + self.world.setup.platform.control_latency;
        self.world.queue.schedule(at, MeshEvent::MessageReceived(index, to));
    }

    /// Closes an end. The other end receives this after all earlier messages.
    pub(super) fn close(&mut self, host: HostId, stream: StreamId, by: StreamEnd) {
        let Some(index) = self.world.stream(host, by, stream) else { return };
        self.streams[index as usize].open[by as usize] = false;
        self.send(host, stream, by, Message::Closed);
        self.world.member(host).and_then(|member| member.streams[by as usize].remove(&stream));
        self.count_heartbeats(index, by);
    }

    /// Counts the heartbeats of an end that is closed now.
    pub(super) fn count_heartbeats(&mut self, index: u32, end: StreamEnd) {
        let now = self.world.time();
        let heartbeats = self.streams[index as usize].heartbeats.as_mut();
        self.world.totals.summary.messages += heartbeats.map_or(0, |beats| beats.close(now, end));
    }

    pub(super) fn on_message(&mut self, index: u32, end: StreamEnd) {
        let state = &mut self.streams[index as usize];
        let Some(message) = state.queue[end as usize].pop_front() else { return };
        let (host, incarnation, stream) = state.at(end);
        let is_there =
            state.open[end as usize] && self.world.incarnations[host.index()] == incarnation;
        let is_last = matches!(message, Message::Closed);
        if is_there {
            if let Message::FromRequester(FromRequester::Terms(terms)) = &message {
                state.terms = Some(terms.clone());
            }
            self.receive(host, stream, end, message);
        }
        if is_last {
            self.count_heartbeats(index, end);
            let state = &mut self.streams[index as usize];
            state.open[end as usize] = false;
            if state.open == [false; 2] && state.queue.iter().all(VecDeque::is_empty) {
                self.free_streams.push(index);
            }
        }
    }

    fn receive(&mut self, host: HostId, stream: StreamId, end: StreamEnd, message: Message) {
        match message {
            Message::Opened(open) => {
                let Some(index) = self.world.stream(host, end, stream) else { return };
                let now = self.world.time();
                let state = &mut self.streams[index as usize];
                state.heartbeats.iter_mut().for_each(|beats| beats.open(now, StreamEnd::Requester));
                let worker = state.worker.0;
                let input = self.membership.claim_input(&self.world, stream, worker, open);
                self.lease(host, input);
            }
            Message::FromWorker(message) => {
                self.lease(host, lease::Input::Received(stream, message))
            }
            Message::FromRequester(message) => {
                self.claim(host, claim::Input::Received(stream, message))
            }
            Message::Closed => {
                self.world.member(host).and_then(|it| it.streams[end as usize].remove(&stream));
                match end {
                    StreamEnd::Worker => self.claim(host, claim::Input::Closed(stream)),
                    StreamEnd::Requester => self.lease(host, lease::Input::Closed(stream)),
                }
            }
        }
    }
}
