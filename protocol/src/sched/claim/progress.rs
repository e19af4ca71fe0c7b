//! Reports to requesters: the slots that the owner uses, the jobs that starve, and the orphans.
//!
//! A starved worker does not drop its jobs itself. Only their requester knows whether another machine could run them.

use std::collections::BTreeSet;

use super::job::Stage;
use super::turns::Turns;
use super::{Claims, Effect, JobKey};
use crate::peer::StreamId;
use crate::time::Time;
use crate::wire::claim::{FromWorker, Progress};

/// Number of running jobs that one free core keeps from starving. They take longer, but none of their work is lost.
const JOBS_PER_CORE: u32 = 2;

impl Claims {
    pub(super) fn on_report(
        &mut self,
        now: Time,
        id: StreamId,
        resumes: bool,
        effects: &mut Vec<Effect>,
    ) {
        let Some(stream) = self.streams.get_mut(&id) else { return };
        stream.resumes = resumes;
        let progress = self.progress(now, id, &self.starved());
        self.report(now, id, progress, effects);
    }

    /// Sends a report to every requester that has asked for them, if more than the run times of orphans has changed.
    pub(super) fn send_progress(&mut self, now: Time, effects: &mut Vec<Effect>) {
        let starved = self.starved();
        let changed = self.streams.iter().filter_map(|(id, stream)| {
            let (known, new) = (stream.reported.as_ref()?, self.progress(now, *id, &starved));
            let is_same = (known.reserve, &known.starved) == (new.reserve, &new.starved)
                && known.orphans.keys().eq(new.orphans.keys());
            (!is_same).then_some((*id, new))
        });
        for (id, progress) in Vec::from_iter(changed) {
            self.report(now, id, progress, effects);
        }
    }

    fn report(&mut self, now: Time, id: StreamId, progress: Progress, effects: &mut Vec<Effect>) {
        let Some(stream) = self.streams.get_mut(&id) else { return };
        stream.widest = stream.widest.max(stream.window.slots.saturating_add(progress.reserve));
        stream.reported = Some(progress.clone());
        self.send(now, id, FromWorker::Progress(progress), effects);
    }

    fn progress(&self, now: Time, id: StreamId, starved: &BTreeSet<JobKey>) -> Progress {
        let Some(stream) = self.streams.get(&id) else { return Progress::default() };
        Progress {
            reserve: Turns::of(self).share(
                self.slots.saturating_sub(self.free),
                stream.peer,
                Some(stream),
            ),
            starved: starved.iter().filter(|job| job.stream == id).map(|job| job.lease).collect(),
            orphans: if stream.resumes { self.orphans.run_times(now) } else { Default::default() },
        }
    }

    /// Returns the running jobs beyond those that the free cores can share: the youngest ones, which lose least if they go
    /// elsewhere.
    fn starved(&self) -> BTreeSet<JobKey> {
        let fed = self.free.saturating_mul(JOBS_PER_CORE);
        if self.running_cores <= fed {
            return BTreeSet::new();
        }
        let running = self.jobs.iter().filter_map(|(job, state)| match state.stage {
            Stage::Running { since, cores } => Some((since, *job, cores)),
            Stage::Fetching | Stage::Queued { .. } => None,
        });
        let mut left = fed.saturating_sub(self.orphans.cores());
        let starved = BTreeSet::from_iter(running).into_iter().filter(|(_, _, cores)| {
            let is_starved = left == 0;
            left = left.saturating_sub(*cores);
            is_starved
        });
        starved.map(|(_, job, _)| job).collect()
    }
}
