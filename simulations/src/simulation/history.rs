//! Transfers and outages of a simulation, for its tables and its Gantt chart.

use crate::kernel::SimTime;
use crate::limits::HISTORY_MAX;
use crate::platform::{HostId, Outage};

/// Completed transfer of an object, or of a part of it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct TransferRecord {
    /// Sender.
    pub from: HostId,
    /// Receiver.
    pub to: HostId,
    /// Size.
    pub bytes: u64,
    /// Time at which it began.
    pub started: SimTime,
    /// Time at which its last byte arrived.
    pub finished: SimTime,
}

/// First [`HISTORY_MAX`] transfers and outages of a simulation.
#[derive(Default, Debug)]
pub struct History {
    /// Transfers, in the order of their ends.
    pub transfers: Vec<TransferRecord>,
    /// Outages, in the order of their starts. None lasts beyond the simulation.
    pub outages: Vec<Outage>,
    /// True if there were more transfers or outages.
    pub is_partial: bool,
}

impl History {
    pub(crate) fn add_transfer(&mut self, transfer: TransferRecord) {
        self.is_partial |= !push(&mut self.transfers, transfer);
    }

    pub(super) fn add_outage(&mut self, outage: Outage) {
        self.is_partial |= !push(&mut self.outages, outage);
    }

    /// Removes what follows the end of the simulation: outages are drawn before they begin.
    pub(super) fn until(mut self, end: SimTime) -> Self {
        self.outages.retain(|outage| outage.started < end);
        self.outages.iter_mut().for_each(|outage| outage.finished = outage.finished.min(end));
        self.outages.sort_by_key(|outage| (outage.started, outage.host));
        self
    }
}

fn push<T>(list: &mut Vec<T>, item: T) -> bool {
    let has_room = list.len() < HISTORY_MAX;
    list.extend(has_room.then_some(item));
    has_room
}
