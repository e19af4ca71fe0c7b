//! Outages of all hosts, as events of an engine.

use super::{History, Setup};
use crate::kernel::{EventQueue, Purpose, RandomStream};
use crate::platform::{HostId, HostOutages, Outage, OutageKind};

/// Change of a host's availability.
#[derive(Clone, Copy, Debug)]
pub(crate) enum HostEvent {
    /// The host goes down.
    Down,
    /// The host comes back.
    Up,
    /// The owner of the host starts or stops using it.
    OwnerActive(bool),
}

/// Generators of the outages of each host, for an engine with events of type `E`.
pub(crate) struct Availability<'a, E> {
    /// For each host, one generator of each [`OutageKind`].
    hosts: Vec<[Option<HostOutages<'a>>; 2]>,
    event: fn(HostId, HostEvent) -> E,
}

impl<'a, E> Availability<'a, E> {
    /// Creates the generators. The hosts of users have no outages.
    pub(crate) fn new(
        setup: &Setup<'a>,
        is_home: &[bool],
        event: fn(HostId, HostEvent) -> E,
    ) -> Self {
        let members =
            setup.platform.groups.iter().flat_map(|it| (0..it.count).map(move |n| (it, n)));
        let hosts = members.zip(is_home).zip(0..).map(|(((group, within), is_home), host)| {
            [(&group.churn, Purpose::Churn), (&group.owner, Purpose::Owner)].map(
                |(churn, purpose)| {
                    let rng = RandomStream::new(setup.seed, purpose, host);
                    Some(HostOutages::new(churn.as_ref().filter(|_| !is_home)?, rng, within))
                },
            )
        });
        Self { hosts: hosts.collect(), event }
    }

    /// Schedules the first outage of every host, and the first use by its owner.
    pub(crate) fn start(&mut self, queue: &mut EventQueue<E>, history: &mut History) {
        for host in (0..self.hosts.len() as u32).map(HostId) {
            self.schedule(OutageKind::HostDown, host, queue, history);
            self.schedule(OutageKind::OwnerActive, host, queue, history);
        }
    }

    /// Schedules the start and the end of a host's next outage, if it has one, and records it.
    pub(crate) fn schedule(
        &mut self,
        kind: OutageKind,
        host: HostId,
        queue: &mut EventQueue<E>,
        history: &mut History,
    ) {
        let outages = self.hosts[host.index()][kind as usize].as_mut();
        let Some((started, finished)) = outages.and_then(|it| it.next(queue.now())) else { return };
        let [begin, end] = match kind {
            OutageKind::HostDown => [HostEvent::Down, HostEvent::Up],
            OutageKind::OwnerActive => [true, false].map(HostEvent::OwnerActive),
        };
        queue.schedule(started, (self.event)(host, begin));
        queue.schedule(finished, (self.event)(host, end));
        history.add_outage(Outage { host, kind, started, finished });
    }
}
