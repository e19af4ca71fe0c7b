//! Owner policy: the number of slots that others may use now, the reason why not all, and the
//! treatment of the guests that run.
//!
//! Goals: when the owner returns, guests stop at once; a short burst of use loses no work; short
//! background load is no sign of the owner; a requester waits for a frozen guest no longer than the grace period; people can see the reason.
//! Non-goal: measuring the machine (the node does).
//!
//! ```text
//!           a sign of the owner              frozen for the grace period, in all
//!  (shared) -------------------> (frozen) ----------------------------------> (evicted)
//!      ^                           |  ^                                           |
//!      |             none for 10 s v  | another sign                              |
//!      '---- quiet for 60 s ---- (guests finish, no new ones) <-------------------'
//! ```

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::limits;
use crate::time::{Span, Time};

/// Time for which load has to last before it is a sign of the owner. Mail clients, indexers and timers need less, and
/// guests give way to them by their priority.
const LASTING_LOAD: Span = Span::from_s(10);

/// Quiet time that cancels one unit of busy time. Load with pauses counts if it takes more than a quarter of the time.
const QUIET_PER_BUSY: u64 = 3;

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
    /// True if the machine is short of memory.
    pub lacks_memory: bool,
    /// Sign of a person at the machine since the last measurement.
    pub activity: Option<Activity>,
}

/// Sign that the owner uses the machine.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Activity {
    /// Processes of the owner are busy.
    Load,
    /// A terminal has received input.
    Terminal,
    /// The desktop does not report that it is idle.
    Desktop,
}

/// Formats the sign for people.
impl fmt::Display for Activity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Load => "busy processes",
            Self::Terminal => "input on a terminal",
            Self::Desktop => "an active desktop",
        })
    }
}

/// Treatment of the guests that run.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Treatment {
    /// They run.
    Run,
    /// Their processes are stopped.
    Freeze,
    /// They are stopped, and go back to their requesters.
    Evict,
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
    /// The time is outside the hours that the owner chose.
    OutsideHours,
    /// The machine is short of memory.
    LowMemory,
}

/// Formats the reason for people.
/// State of a machine that accepts no thunks from others.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Rest {
    /// The reason.
    pub reason: SharingLimit,
    /// The sign of the owner, or the hours.
    pub detail: Option<String>,
    /// Time at which the reason ends unless something happens, in seconds since 1970.
    pub until_s: Option<u64>,
    /// True if running thunks of others are frozen.
    pub freezes: bool,
}

impl fmt::Display for SharingLimit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Paused => "paused by its owner",
            Self::InUse => "in use by its owner",
            Self::OnBattery => "on battery",
            Self::DiskFull => "disk nearly full",
            Self::NoIsolation => "cannot isolate thunks",
            Self::OutsideHours => "outside its hours",
            Self::LowMemory => "short of memory",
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
    /// Time of the last measurement.
    measured_at: Option<Time>,
    /// Recent time with load, up to [`LASTING_LOAD`].
    busy: Span,
    /// True from when load has lasted until it has been cancelled.
    has_lasted: bool,
    /// Sign that last caused [`SharingLimit::InUse`].
    activity: Option<Activity>,
    is_outside_hours: bool,
    /// Time until which the last sign of the owner freezes guests.
    thaws_at: Time,
    grace: Span,
    /// Time for which guests have been frozen since the machine last accepted any.
    frozen: Span,
    /// Time of the last call of [`Owner::treat_guests`], if that froze them.
    frozen_at: Option<Time>,
}

impl Owner {
    /// Returns a machine without measurements. If it shares only when idle, it shares nothing until
    /// it has been measured as quiet.
    pub fn new(settings: SharingSettings) -> Self {
        let limit = settings.only_when_idle.then_some(SharingLimit::InUse);
        Self {
            settings,
            paused: false,
            is_disk_full: false,
            limit,
            quiet_since: None,
            measured_at: None,
            busy: Span::ZERO,
            has_lasted: false,
            activity: None,
            is_outside_hours: false,
            thaws_at: Time::ZERO,
            grace: limits::FREEZE_GRACE,
            frozen: Span::ZERO,
            frozen_at: None,
        }
    }

    /// Sets the time for which guests are frozen before they are evicted.
    pub fn with_grace(self, grace: Span) -> Self {
        Self { grace, ..self }
    }

    /// Applies other settings. The owner counts as present when `only_when_idle` begins, as at the start.
    pub fn update_settings(&mut self, settings: SharingSettings, grace: Span) {
        if settings.only_when_idle != self.settings.only_when_idle {
            let Self { paused, is_disk_full, is_outside_hours, .. } = *self;
            *self = Self { paused, is_disk_full, is_outside_hours, ..Self::new(settings) };
        }
        (self.settings, self.grace) = (settings, grace);
    }

    /// Stops sharing while the time is outside the owner's hours.
    pub fn update_hours(&mut self, is_within: bool) {
        self.is_outside_hours = !is_within;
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
        let has_lasted = self.count_load(now, load.others_permille > bound);
        let limit_above = |bound| {
            let is_busy = has_lasted && load.others_permille > bound;
            let activity = load.activity.or(is_busy.then_some(Activity::Load));
            let limit = (load.on_battery.then_some(SharingLimit::OnBattery))
                .or(load.lacks_memory.then_some(SharingLimit::LowMemory))
                .or(activity.and(Some(SharingLimit::InUse)));
            (limit, activity)
        };
        if limit_above(limits::OWNER_BUSY_PERMILLE).0.is_some() {
            self.thaws_at = now + limits::OWNER_THAW;
        }
        let (limit, activity) = limit_above(bound);
        if limit.is_some() {
            (self.limit, self.activity) = (limit, activity);
            self.quiet_since = None;
            return;
        }
        let since = *self.quiet_since.get_or_insert(now);
        if now - since >= limits::OWNER_QUIET {
            self.limit = None;
        }
    }

    /// Adds the time since the last measurement to the busy time, or cancels some. Returns true if load has lasted.
    fn count_load(&mut self, now: Time, is_busy: bool) -> bool {
        let passed = self.measured_at.replace(now).map_or(Span::ZERO, |at| now - at);
        self.busy = match is_busy {
            true => (self.busy + passed).min(LASTING_LOAD),
            false => self.busy.checked_sub(passed / QUIET_PER_BUSY).unwrap_or(Span::ZERO),
        };
        self.has_lasted = self.busy == LASTING_LOAD || self.has_lasted && self.busy > Span::ZERO;
        self.has_lasted
    }

    /// Returns the treatment of guests from now on. Must be called after each change, and regularly.
    pub fn treat_guests(&mut self, now: Time) -> Treatment {
        self.frozen += self.frozen_at.take().map_or(Span::ZERO, |at| now - at);
        let is_shared = self.shared_slots().1.is_none();
        if is_shared {
            self.frozen = Span::ZERO;
        }
        // On a machine that is always shared, a pause lets running thunks finish.
        let is_paused = self.paused && self.settings.only_when_idle;
        if !(is_paused || self.is_outside_hours || now < self.thaws_at) {
            return Treatment::Run;
        }
        debug_assert!(!is_shared, "a machine that freezes its guests accepts no more");
        self.frozen_at = Some(now);
        if self.frozen < self.grace { Treatment::Freeze } else { Treatment::Evict }
    }

    /// Returns the last sign of the owner if the machine is in use, and the quiet time that is still
    /// required if it is quiet now.
    pub fn waits_for(&self, now: Time) -> (Option<Activity>, Option<Span>) {
        let left = |since: Time| limits::OWNER_QUIET.checked_sub(now - since);
        (self.activity, self.quiet_since.and_then(left))
    }

    /// Returns the number of slots shared now, and the reason if that is not all of them.
    pub fn shared_slots(&self) -> (u32, Option<SharingLimit>) {
        let full = || self.is_disk_full.then_some(SharingLimit::DiskFull);
        let unable = (!self.settings.can_isolate).then_some(SharingLimit::NoIsolation);
        let paused = self.paused.then_some(SharingLimit::Paused);
        let outside = self.is_outside_hours.then_some(SharingLimit::OutsideHours);
        let limit = unable.or(paused).or(outside).or_else(full).or(self.limit);
        (if limit.is_some() { 0 } else { self.settings.slots }, limit)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::random::Random;

    const QUIET: MachineLoad =
        MachineLoad { others_permille: 20, on_battery: false, lacks_memory: false, activity: None };
    const BUSY: MachineLoad = MachineLoad { others_permille: 900, ..QUIET };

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
        assert_eq!(owner.treat_guests(at(1)), Treatment::Run);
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
    fn each_sign_freezes_guests_and_then_evicts_them() {
        for (load, reason) in [
            (BUSY, SharingLimit::InUse),
            (MachineLoad { activity: Some(Activity::Terminal), ..QUIET }, SharingLimit::InUse),
            (MachineLoad { activity: Some(Activity::Desktop), ..QUIET }, SharingLimit::InUse),
            (MachineLoad { on_battery: true, ..QUIET }, SharingLimit::OnBattery),
            (MachineLoad { lacks_memory: true, ..QUIET }, SharingLimit::LowMemory),
        ] {
            let mut owner = shared_owner();
            let treatments = [200, 229, 230].map(|second| {
                owner.update_load(at(second), load);
                owner.treat_guests(at(second))
            });
            assert_eq!(treatments, [Treatment::Freeze, Treatment::Freeze, Treatment::Evict]);
            assert_eq!(owner.shared_slots(), (0, Some(reason)));
        }
    }

    #[test]
    fn guests_finish_after_a_short_burst() {
        let mut owner = shared_owner();
        owner.update_load(at(200), BUSY);
        assert_eq!(owner.treat_guests(at(200)), Treatment::Freeze);
        owner.update_load(at(210), QUIET);
        assert_eq!(owner.treat_guests(at(210)), Treatment::Run);
        assert_eq!(owner.treat_guests(at(260)), Treatment::Run);
        assert_eq!(owner.waits_for(at(260)), (Some(Activity::Load), Some(Span::from_s(10))));
    }

    #[test]
    fn no_guest_is_frozen_for_longer_than_the_grace_period() {
        for seed in 0..200 {
            let (mut random, mut owner) = (Random::new(seed), shared_owner());
            let mut frozen_s = 0;
            for second in 100..1000 {
                let mut is_rare = || random.bits().is_multiple_of(40);
                owner.update_load(at(second), if is_rare() { BUSY } else { QUIET });
                if is_rare() {
                    owner.pause(second % 4 == 0);
                }
                if is_rare() {
                    owner.update_hours(second % 4 > 0);
                }
                match owner.treat_guests(at(second)) {
                    Treatment::Freeze => frozen_s += 1,
                    Treatment::Run if owner.shared_slots().0 > 0 => frozen_s = 0,
                    Treatment::Run | Treatment::Evict => {}
                }
                assert!(frozen_s <= limits::FREEZE_GRACE.s(), "seed {seed}");
            }
        }
    }

    /// Returns the seconds of ten minutes in which a machine is shared, if it is busy for the first seconds of each period.
    fn shared_seconds(mut owner: Owner, busy_s: u64, period_s: u64) -> usize {
        let is_shared = |second: &u64| {
            let now = at(60 + second);
            owner.update_load(now, if second % period_s < busy_s { BUSY } else { QUIET });
            owner.treat_guests(now) == Treatment::Run && owner.shared_slots().0 > 0
        };
        (0..600).filter(is_shared).count()
    }

    #[test]
    fn short_load_is_not_the_owner_and_lasting_load_is() {
        for (busy_s, period_s) in [(1, 5), (4, 30), (9, 45)] {
            assert_eq!(shared_seconds(shared_owner(), busy_s, period_s), 600);
            assert_eq!(shared_seconds(when_idle_owner(), busy_s, period_s), 540);
        }
        assert_eq!(shared_seconds(shared_owner(), 1, 1), 10);
        assert!(shared_seconds(shared_owner(), 5, 10) < 30, "edits and compiles in turn");
    }

    #[test]
    fn a_little_load_changes_nothing() {
        let little = (limits::OWNER_QUIET_PERMILLE + limits::OWNER_BUSY_PERMILLE) / 2;
        let little = MachineLoad { others_permille: little, ..QUIET };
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
