//! Measures the cores that the owner's processes leave to guests at idle priority.

use std::time::Duration;

use mesh_sandbox::proc;
use rustix::time::{ClockId, clock_gettime};
use tokio::time::Instant;

/// Time between two measurements while the machine works for others: 25 ticks of `/proc/stat`.
const MEASURE_EVERY: Duration = Duration::from_millis(250);

/// Time between two measurements otherwise. The first claim needs a recent one.
const MEASURE_RARELY: Duration = Duration::from_secs(1);

/// Part of a core that guests need at least. With less, the core counts as busy.
const SPARE_MIN: f64 = 0.15;

/// Use of the processor at normal priority, in cores.
#[derive(Clone, Copy, PartialEq, Debug)]
struct Load {
    all: f64,
    /// The part of the node.
    own: f64,
}

/// Counters of the kernel at one time.
struct Sample {
    at: Instant,
    cores: Vec<proc::CoreTicks>,
    /// Processor time of the node, which it spends on the transfers of guests.
    own: Duration,
}

pub(super) struct CoreMeter(Sample);

impl Sample {
    fn take() -> Self {
        let own = Duration::try_from(clock_gettime(ClockId::ProcessCPUTime)).unwrap_or_default();
        Self { at: Instant::now(), cores: proc::CoreTicks::read_allowed(), own }
    }

    fn load_since(&self, before: &Self) -> Load {
        let own = self.own.saturating_sub(before.own).div_duration_f64(self.at - before.at);
        let load = self.cores.iter().zip(&before.cores).map(|(now, then)| {
            let [user, nice, system, all] = [
                (now.user, then.user),
                (now.nice, then.nice),
                (now.system, then.system),
                (now.all, then.all),
            ]
            .map(|(now, then)| now.saturating_sub(then) as f64);
            // The kernel counts its time for guests together with that for the owner.
            let part = if nice == 0.0 { 1.0 } else { user / (user + nice) };
            (user + system * part) / all.max(1.0)
        });
        Load { all: load.sum(), own }
    }
}

impl CoreMeter {
    pub(super) fn new() -> Self {
        Self(Sample::take())
    }

    pub(super) fn next_measurement(&self, has_guests: bool) -> Instant {
        self.0.at + if has_guests { MEASURE_EVERY } else { MEASURE_RARELY }
    }

    /// Returns the number of a machine's slots whose cores were free since the last call.
    pub(super) fn measure(&mut self, slots: u32) -> u32 {
        let before = std::mem::replace(&mut self.0, Sample::take());
        let load = match proc::supplied_load() {
            Some(cores) => Load { all: cores.into(), own: 0.0 },
            None => self.0.load_since(&before),
        };
        free_slots(slots, self.0.cores.len() as u32, load)
    }
}

/// Counts a core as busy if it is nearly full, and mostly with other processes than the node. If there are more slots than
/// cores, each core stands for several.
fn free_slots(slots: u32, cores: u32, Load { all, own }: Load) -> u32 {
    let busy = (all + SPARE_MIN).floor().min((all - own).round());
    match cores.saturating_sub(busy as u32) {
        free if free == cores => u32::MAX,
        free => free.saturating_mul(slots.max(cores)) / cores,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_load_is_that_of_normal_priority() {
        let start = Instant::now();
        let sample = |ms, own_ms, text| Sample {
            at: start + Duration::from_millis(ms),
            cores: proc::CoreTicks::parse(text),
            own: Duration::from_millis(own_ms),
        };
        let before = sample(0, 0, "cpu0 0 0 0 0\ncpu1 0 0 0 0\n");
        let load = |own_ms, text| sample(1000, own_ms, text).load_since(&before).all;
        assert_eq!(load(0, "cpu0 60 0 40 0\ncpu1 0 0 0 100\n"), 1.0);
        assert_eq!(load(0, "cpu0 0 40 60 0\ncpu1 0 100 0 0\n"), 0.0, "guests that call the kernel");
        assert_eq!(load(0, "cpu0 0 0 100 0\ncpu1 25 25 50 0\n"), 1.5);
        assert_eq!(sample(1000, 750, "").load_since(&before).own, 0.75);
    }

    #[test]
    fn a_core_is_free_unless_the_owner_leaves_almost_nothing_of_it() {
        let free = |slots, cores, all, own| free_slots(slots, cores, Load { all, own });
        assert_eq!(free(8, 8, 0.8, 0.0), u32::MAX);
        assert_eq!(free(8, 8, 2.9, 0.0), 5);
        assert_eq!(free(2, 8, 2.9, 0.0), 5, "the owner uses other cores than the slots");
        assert_eq!(free(8, 2, 1.0, 0.0), 4);
        assert_eq!(free(1, 1, 1.0, 0.3), 0);
        assert_eq!(free(1, 1, 1.0, 0.7), u32::MAX, "the node fetches inputs");
        assert_eq!(free(4, 0, 0.0, 0.0), u32::MAX, "the kernel shows no cores");
    }
}
