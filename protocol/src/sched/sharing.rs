//! Owner policy: the number of slots that others may use now, and the reason why not all.
//!
//! Goals: when the owner returns, the machine is free within seconds; a short burst of use does not
//! stop and restart work; people can see the reason. Non-goals: measuring the load (the node does),
//! and stopping running jobs (they have the priority that the owner chose, and end by themselves).
//!
//! ```text
//!            busy or on battery                        quiet for long
//!  (shared) --------------------> (not shared) -----------------------------> (shared)
//! ```

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::limits;
use crate::time::Time;

/// Resources that an owner wants to share.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SharingSettings {
    /// Number of cores that thunks may keep busy.
    pub slots: u32,
    /// True to share only while nobody else uses the machine and it is not on battery.
    pub only_when_idle: bool,
    /// False if no engine works on the machine.
    pub can_isolate: bool,
}

/// One measurement of the machine.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct MachineLoad {
    /// Load of other processes since the last measurement, in thousandths of a core.
    pub others_permille: u32,
    /// True if the machine runs on battery.
    pub on_battery: bool,
}

/// Reason why a machine shares fewer slots than its owner offered.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum SharingLimit {
    /// The owner paused sharing.
    Paused,
    /// A user works on the machine.
    InUse,
    /// The machine runs on battery.
    OnBattery,
    /// The disk that has to hold inputs and outputs is nearly full.
    DiskFull,
    /// The machine cannot separate thunks from its owner's files.
    NoIsolation,
}

/// Formats the reason for people.
impl fmt::Display for SharingLimit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Paused => "paused by its owner",
            Self::InUse => "in use by its owner",
            Self::OnBattery => "on battery",
            Self::DiskFull => "disk nearly full",
            Self::NoIsolation => "cannot isolate thunks",
        })
    }
}

/// State machine for one owner's machine.
#[derive(Debug)]
pub struct Owner {
    settings: SharingSettings,
    paused: bool,
    is_disk_full: bool,
    /// Limit by the owner's use of the machine.
    limit: Option<SharingLimit>,
    /// Start of the current quiet period.
    quiet_since: Option<Time>,
}

impl Owner {
    /// Returns a machine without measurements. If it shares only when idle, it shares nothing until
    /// it has been measured as quiet.
    pub fn new(settings: SharingSettings) -> Self {
        let limit = settings.only_when_idle.then_some(SharingLimit::InUse);
        Self { settings, paused: false, is_disk_full: false, limit, quiet_since: None }
    }

    /// Pauses sharing, or resumes it.
    pub fn pause(&mut self, paused: bool) {
        self.paused = paused;
    }

    /// Stops sharing while the disk is nearly full. Returns true if it has just become so.
    pub fn update_disk(&mut self, is_full: bool) -> bool {
        !std::mem::replace(&mut self.is_disk_full, is_full) && is_full
    }

    /// Applies a measurement.
    pub fn update_load(&mut self, now: Time, load: MachineLoad) {
        if !self.settings.only_when_idle {
            return;
        }
        // While the machine is shared, a little load does not count as the owner's return.
        let bound = match self.limit {
            Some(_) => limits::OWNER_QUIET_PERMILLE,
            None => limits::OWNER_BUSY_PERMILLE,
        };
        let limit = match load {
            MachineLoad { on_battery: true, .. } => Some(SharingLimit::OnBattery),
            MachineLoad { others_permille, .. } if others_permille > bound => {
                Some(SharingLimit::InUse)
            }
            MachineLoad { .. } => None,
        };
        if limit.is_some() {
            self.limit = limit;
            self.quiet_since = None;
            return;
        }
        let since = *self.quiet_since.get_or_insert(now);
        if now - since >= limits::OWNER_QUIET {
            self.limit = None;
        }
    }

    /// Returns the number of slots shared now, and the reason if that is not all of them.
    pub fn shared_slots(&self) -> (u32, Option<SharingLimit>) {
        let full = || self.is_disk_full.then_some(SharingLimit::DiskFull);
        let unable = (!self.settings.can_isolate).then_some(SharingLimit::NoIsolation);
        let paused = self.paused.then_some(SharingLimit::Paused);
        let limit = unable.or(paused).or_else(full).or(self.limit);
        (if limit.is_some() { 0 } else { self.settings.slots }, limit)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::time::Span;

    const QUIET: MachineLoad = MachineLoad { others_permille: 20, on_battery: false };
    const BUSY: MachineLoad = MachineLoad { others_permille: 900, on_battery: false };

    fn at(seconds: u64) -> Time {
        Time::ZERO + Span::from_s(seconds)
    }

    fn when_idle_owner() -> Owner {
        Owner::new(SharingSettings { slots: 4, only_when_idle: true, can_isolate: true })
    }

    /// Returns an owner whose machine has been quiet for long enough to be shared.
    fn shared_owner() -> Owner {
        let mut owner = when_idle_owner();
        owner.update_load(at(0), QUIET);
        owner.update_load(at(limits::OWNER_QUIET.s()), QUIET);
        assert_eq!(owner.shared_slots(), (4, None));
        owner
    }

    #[test]
    fn without_only_when_idle_the_machine_is_always_shared() {
        let mut owner =
            Owner::new(SharingSettings { slots: 4, only_when_idle: false, can_isolate: true });
        owner.update_load(at(0), MachineLoad { on_battery: true, ..BUSY });
        assert_eq!(owner.shared_slots(), (4, None));
        owner.pause(true);
        assert_eq!(owner.shared_slots(), (0, Some(SharingLimit::Paused)));
        owner.pause(false);
        assert_eq!(owner.shared_slots(), (4, None));
        owner.update_disk(true);
        assert_eq!(owner.shared_slots(), (0, Some(SharingLimit::DiskFull)));
        owner.update_disk(false);
        assert_eq!(owner.shared_slots(), (4, None));
    }

    #[test]
    fn a_machine_is_shared_after_a_quiet_period() {
        let mut owner = when_idle_owner();
        assert_eq!(owner.shared_slots(), (0, Some(SharingLimit::InUse)));
        owner.update_load(at(0), QUIET);
        owner.update_load(at(40), QUIET);
        owner.update_load(at(50), BUSY);
        owner.update_load(at(70), QUIET);
        owner.update_load(at(100), QUIET);
        assert_eq!(owner.shared_slots(), (0, Some(SharingLimit::InUse)), "it was in use meanwhile");
        owner.update_load(at(130), QUIET);
        assert_eq!(owner.shared_slots(), (4, None));
    }

    #[test]
    fn sharing_stops_when_the_owner_returns() {
        let mut owner = shared_owner();
        owner.update_load(at(200), BUSY);
        assert_eq!(owner.shared_slots(), (0, Some(SharingLimit::InUse)));
        let mut owner = shared_owner();
        owner.update_load(at(200), MachineLoad { on_battery: true, ..QUIET });
        assert_eq!(owner.shared_slots(), (0, Some(SharingLimit::OnBattery)));
    }

    #[test]
    fn a_little_load_changes_nothing() {
        let little = (limits::OWNER_QUIET_PERMILLE + limits::OWNER_BUSY_PERMILLE) / 2;
        let little = MachineLoad { others_permille: little, on_battery: false };
        let mut owner = shared_owner();
        owner.update_load(at(200), little);
        assert_eq!(owner.shared_slots(), (4, None), "it stays shared");
        let mut owner = when_idle_owner();
        (0..100).for_each(|second| owner.update_load(at(second), little));
        assert_eq!(owner.shared_slots().0, 0, "it stays unshared");
    }

    #[test]
    fn a_machine_that_cannot_isolate_never_shares() {
        let settings = SharingSettings { slots: 4, only_when_idle: false, can_isolate: false };
        let mut owner = Owner::new(settings);
        for paused in [true, false] {
            owner.pause(paused);
            assert_eq!(owner.shared_slots(), (0, Some(SharingLimit::NoIsolation)));
        }
    }
}
