//! Owner policy: measures the owner's use of this machine for [`mesh_protocol::sched::sharing`], and applies
//! its decisions.

use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use mesh_protocol::sched::sharing::{MachineLoad, Owner, SharingLimit, SharingSettings};
use mesh_protocol::time::{Span, Time};
use mesh_store::Store;
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::in_place::in_place;
use crate::leasing::Leasing;

/// Time between measurements.
const MEASURE_EVERY: Duration = Duration::from_secs(2);

/// Sets the number of slots that this machine shares. Clones share one policy. Measurements end
/// when the last handle is dropped.
#[derive(Clone)]
pub struct SharingController(Arc<SharingState>);

struct SharingState {
    owner: Mutex<Owner>,
    /// Last published reason for sharing nothing.
    limit: watch::Sender<Option<SharingLimit>>,
    began: Instant,
    leasing: Leasing,
    store: Store,
}

impl SharingController {
    /// Starts on the current tokio runtime.
    pub(crate) fn start(settings: SharingSettings, leasing: Leasing, store: Store) -> Self {
        let owner = Mutex::new(Owner::new(settings));
        let limit = watch::Sender::new(None);
        let began = Instant::now();
        let controller = Self(Arc::new(SharingState { owner, limit, began, leasing, store }));
        let watched = Arc::downgrade(&controller.0);
        tokio::spawn(async move {
            let mut monitor = Monitor::new();
            while let Some(shared) = watched.upgrade() {
                let controller = Self(shared);
                if settings.only_when_idle
                    && let Some(load) = monitor.look()
                {
                    let now = controller.now();
                    controller.0.owner.lock().update_load(now, load);
                }
                controller.look_at_disk();
                controller.apply().await;
                drop(controller);
                tokio::time::sleep(MEASURE_EVERY).await;
            }
        });
        controller
    }

    /// Pauses sharing, or resumes it.
    pub async fn pause(&self, paused: bool) {
        self.0.owner.lock().pause(paused);
        self.apply().await;
    }

    /// Returns the number of cores that the machine shares now.
    pub(crate) fn shared_slots(&self) -> u32 {
        self.0.owner.lock().shared_slots().0
    }

    /// Returns the reason why the machine shares nothing now, or `None` if it shares.
    pub fn reason(&self) -> Option<SharingLimit> {
        self.0.owner.lock().shared_slots().1
    }

    /// Waits until the reason differs from `known`, and returns it. Cancel-safe.
    pub async fn reason_other_than(&self, known: Option<SharingLimit>) -> Option<SharingLimit> {
        let mut limit = self.0.limit.subscribe();
        // `self` owns the sender, so the channel stays open.
        limit.wait_for(|reason| *reason != known).await.map_or(known, |reason| *reason)
    }

    fn look_at_disk(&self) {
        let is_full = in_place(|| self.0.store.is_disk_low());
        // Not each time, because a collection lists the whole store.
        if self.0.owner.lock().update_disk(is_full) {
            self.0.store.collect_in_background();
        }
    }

    async fn apply(&self) {
        let (slots, reason) = self.0.owner.lock().shared_slots();
        self.0.leasing.set_shared_slots(slots).await;
        if self.0.limit.send_if_modified(|limit| std::mem::replace(limit, reason) != reason) {
            match reason {
                Some(reason) => tracing::info!(%reason, "sharing paused"),
                None => tracing::info!(slots, "sharing resumed"),
            }
        }
    }

    fn now(&self) -> Time {
        Time::ZERO + self.0.began.elapsed().into()
    }
}

/// Processor time of processes with normal priority, in clock ticks. On a machine that shares only
/// when idle, thunks run at lower priority (`nice`), and so do not count.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Ticks(u64);

/// Measures the load of the machine.
#[derive(Debug)]
pub struct Monitor {
    last: Option<(Instant, Ticks)>,
    ticks_per_second: u64,
}

impl Monitor {
    /// Returns a monitor without measurements.
    pub fn new() -> Self {
        Self { last: None, ticks_per_second: rustix::param::clock_ticks_per_second().max(1) }
    }

    /// Returns the load since the last measurement; `None` for the first one, and if `/proc/stat`
    /// cannot be read.
    pub fn look(&mut self) -> Option<MachineLoad> {
        let now = Instant::now();
        let ticks = ticks(&fs::read_to_string("/proc/stat").ok()?)?;
        let (before, then) = self.last.replace((now, ticks))?;
        let spent = Span::from_s(ticks.0.saturating_sub(then.0)) / self.ticks_per_second;
        let passed = now.duration_since(before).into();
        let others_permille = u32::try_from(spent.permille_of(passed)).unwrap_or(u32::MAX);
        Some(MachineLoad {
            others_permille,
            on_battery: is_on_battery(Path::new("/sys/class/power_supply")),
        })
    }
}

impl Default for Monitor {
    fn default() -> Self {
        Self::new()
    }
}

/// Parses `user` in the line `cpu` (proc_stat(5)): time of processes with normal priority in user
/// mode. Their time in the kernel is left out, because it is counted together with that of thunks.
fn ticks(stat: &str) -> Option<Ticks> {
    let line = stat.lines().find_map(|line| line.strip_prefix("cpu "))?;
    Some(Ticks(line.split_ascii_whitespace().next()?.parse().ok()?))
}

/// Returns true if a battery is discharging (Documentation/ABI/testing/sysfs-class-power).
fn is_on_battery(supplies: &Path) -> bool {
    let Ok(entries) = fs::read_dir(supplies) else { return false };
    let has_value = |path: &Path, file: &str, value: &str| {
        fs::read_to_string(path.join(file)).is_ok_and(|text| text.trim() == value)
    };
    entries.flatten().any(|entry| {
        let path = entry.path();
        // The batteries of mice and pens have the scope `Device`.
        let is_peripheral = has_value(&path, "scope", "Device");
        has_value(&path, "type", "Battery")
            && !is_peripheral
            && has_value(&path, "status", "Discharging")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn normal_user_time_counts_and_nice_time_does_not() {
        let stat = "cpu  100 999 50 4000 1 0 0 0 0 0\ncpu0 60 999 50 4000 1 0 0 0 0 0\n";
        assert_eq!(ticks(stat), Some(Ticks(100)));
        assert_eq!(ticks("cpu0 60\n"), None);
        assert_eq!(ticks("cpu  x\n"), None);
    }

    #[test]
    fn the_second_measurement_returns_a_load() {
        let mut monitor = Monitor::new();
        assert_eq!(monitor.look(), None);
        assert!(monitor.look().is_some());
    }

    #[test]
    fn a_discharging_battery_counts_unless_it_is_a_mouses() {
        let directory = tempfile::tempdir().unwrap();
        assert!(!is_on_battery(&directory.path().join("missing")));
        let supply = |name: &str, files: &[(&str, &str)]| {
            let supply = directory.path().join(name);
            fs::create_dir_all(&supply).unwrap();
            for (file, text) in files {
                fs::write(supply.join(file), text).unwrap();
            }
        };
        supply("AC", &[("type", "Mains\n"), ("online", "0\n")]);
        supply("hid", &[("type", "Battery\n"), ("scope", "Device\n"), ("status", "Discharging\n")]);
        supply("BAT0", &[("type", "Battery\n"), ("status", "Full\n")]);
        assert!(!is_on_battery(directory.path()));
        supply("BAT0", &[("status", "Discharging\n")]);
        assert!(is_on_battery(directory.path()));
    }
}
