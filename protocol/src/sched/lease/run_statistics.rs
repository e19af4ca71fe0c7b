//! Data for the policies of speculation and bursts: the state of all runs, and the progress of each one.

use super::{ActiveLease, Leases};
use crate::limits;
use crate::peer::PeerId;
use crate::sched::burst::Backlog;
use crate::sched::estimate::Kind;
use crate::sched::speculation::{Overview, RunProgress};
use crate::time::{Span, Time};

/// Number of thunks whose run times stand for those of a backlog.
const SAMPLE: usize = 256;

/// The current batch: thunks that became ready without a pause.
#[derive(Debug, Default)]
pub(super) struct ThunkBatch {
    pub(super) thunks: u64,
    /// Time when nothing was left to run.
    pub(super) empty: Time,
}

impl Leases {
    /// Returns the unfinished work, and the slots of all claimants.
    pub fn backlog(&self, now: Time) -> Backlog {
        // Until a thunk of a kind has ended, the longest run so far is all that is known.
        let started = self.granted.values().filter_map(|granted| granted.started).min();
        let unknown = (now - started.unwrap_or(now)).max(limits::LATE_RUN_TIME_MIN);
        let sample = self.tasks.values().take(SAMPLE).map(|task| {
            let times = self.run_times.get(Kind::of(&task.thunk));
            if times.runs == 0 { unknown } else { times.mean }
        });
        let members = self.claimants.values();
        Backlog {
            thunks: self.tasks.len() as u64,
            run_time: sample.sum::<Span>() / self.tasks.len().clamp(1, SAMPLE) as u64,
            slots: members.map(|claimant| claimant.window.slots).fold(0, u32::saturating_add),
        }
    }

    pub(super) fn overview(&self, now: Time) -> Overview {
        if !self.policy.speculation.compares_runs() {
            return Overview { batch_thunks: self.batch.thunks, ..Overview::default() };
        }
        let slots = self.claimants.values().map(|claimant| claimant.window.slots);
        let copies = self.tasks.values().filter(|task| task.leases.len() > 1).count();
        let runs = self.granted.values().filter(|granted| granted.started.is_some());
        let rates =
            runs.filter_map(|granted| Some(self.run_progress(now, granted)?.rate_permille()));
        let mut rates: Vec<u64> = rates.collect();
        // Finished thunks took their usual time. Beyond three times the number of running ones,
        // they do not change the first quartile.
        let ended = self.batch.thunks.saturating_sub(self.tasks.len() as u64) as usize;
        let ended = ended.min(3 * rates.len() + 1);
        rates.extend(std::iter::repeat_n(1000, ended));
        let peers = self.claimants.values().map(|claimant| self.speed_permille(claimant.peer));
        Overview {
            batch_thunks: self.batch.thunks,
            slots: slots.fold(0, u32::saturating_add),
            copies: u32::try_from(copies).unwrap_or(u32::MAX),
            slow_rate_permille: first_quartile(rates),
            slow_machine_permille: first_quartile(peers.collect()),
        }
    }

    pub(super) fn run_progress(&self, now: Time, granted: &ActiveLease) -> Option<RunProgress> {
        let speed_permille = match &granted.pending {
            _ if !self.policy.speculation.compares_runs() => 1000,
            Some((peer, _)) => self.speed_permille(Some(*peer)),
            None => self.speed_permille(self.claimants.get(&granted.claimant)?.peer),
        };
        let ran = granted.started.map(|started| now - started);
        Some(RunProgress { ran, run_times: self.run_times.get(granted.kind), speed_permille })
    }

    pub(super) fn speed_permille(&self, peer: Option<PeerId>) -> u64 {
        self.reputations.get(peer).map_or(1000, |reputation| reputation.speed_permille)
    }

    /// Counts a new thunk, in the current batch or as the first of the next one.
    pub(super) fn count_thunk(&mut self, now: Time) {
        if self.tasks.is_empty() && self.batch.empty + limits::BATCH_PAUSE <= now {
            self.batch.thunks = 0;
        }
        self.batch.thunks += 1;
    }
}

/// Returns the first quartile; 0 for an empty list.
fn first_quartile(mut values: Vec<u64>) -> u64 {
    let at = values.len() / 4;
    if values.is_empty() { 0 } else { *values.select_nth_unstable(at).1 }
}
