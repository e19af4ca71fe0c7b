//! Owner policy: measures the owner's use of this machine for [`mesh_protocol::sched::sharing`], and applies
//! its decisions. Keeps what has to survive a restart: a pause, and the [`credit`].

mod desktop;
mod monitor;
mod week;

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use mesh_node_net::in_place::in_place;
pub use mesh_node_work::credit::{self, OWNER_DIRECTORY as DIRECTORY};
use mesh_protocol::sched::sharing::{Owner, Rest, SharingLimit, SharingSettings, Treatment};
use mesh_protocol::time::{Span, Time};
use mesh_protocol::typed::hours::Hours;
use mesh_store::{Store, files};
use parking_lot::Mutex;
use tokio::sync::watch;

pub use self::monitor::Monitor;
pub use self::week::minute as minute_of_week;
use crate::leasing::{Leasing, Workstation};
use crate::net::identity::{Replace, remove_unfinished_in, write_private};
use crate::net::membership::now_s;
use crate::transfer::Room;

/// File that exists during a pause. It contains the end in seconds since 1970, if the pause has one.
pub const PAUSE_FILE: &str = "pause";

/// Time between measurements on a machine that has to notice its owner, or the end of its hours.
const MEASURE_EVERY: Duration = Duration::from_millis(500);

/// Time between measurements on other machines.
const MEASURE_RARELY: Duration = Duration::from_secs(2);

/// Choices of the owner besides the resources that the machine shares.
#[derive(Clone, Debug)]
pub struct OwnerOptions {
    /// Local times at which the machine is shared.
    pub hours: Hours,
    /// Time for which guests are frozen before they go back to their requesters.
    pub freeze_grace: Span,
    /// True to run guests at idle priority. They always do on a machine that shares only when idle.
    pub has_idle_guests: bool,
    /// True to give more slots to the members that have worked for this machine.
    pub shares_by_credit: bool,
}

impl Default for OwnerOptions {
    fn default() -> Self {
        Self {
            hours: Hours::always(),
            freeze_grace: mesh_protocol::limits::FREEZE_GRACE,
            has_idle_guests: false,
            shares_by_credit: false,
        }
    }
}

/// Sets the number of slots that this machine shares. Clones share one policy. Measurements end
/// when the last handle is dropped.
#[derive(Clone)]
pub struct SharingController(Arc<SharingState>);

struct SharingState {
    policy: Mutex<Policy>,
    /// Keeps decisions in order on their way to the leasing task.
    applying: tokio::sync::Mutex<()>,
    /// Last published reason for sharing nothing.
    limit: watch::Sender<Option<SharingLimit>>,
    began: Instant,
    pause_file: PathBuf,
    leasing: Leasing,
    store: Store,
    room: Arc<Room>,
}

struct Policy {
    owner: Owner,
    options: OwnerOptions,
    only_when_idle: bool,
    /// End of the pause, in seconds since 1970: 0 without one, and `u64::MAX` if it has no end.
    paused_until_s: u64,
    treatment: Treatment,
}

impl SharingController {
    /// Starts on the current tokio runtime, with the state that was saved in `home`.
    pub(crate) fn start(
        settings: SharingSettings,
        options: OwnerOptions,
        home: &Path,
        leasing: Leasing,
        store: Store,
        room: Arc<Room>,
    ) -> Self {
        let directory = home.join(DIRECTORY);
        // Such files are small, and the next start tries again.
        let _ = remove_unfinished_in(&directory);
        leasing.credit().open(home);
        let has_idle_guests = options.has_idle_guests || settings.only_when_idle;
        leasing.settle_on(Workstation { home: home.to_owned(), has_idle_guests });
        let pause_file = directory.join(PAUSE_FILE);
        let policy = Policy {
            owner: Owner::new(settings).with_grace(options.freeze_grace),
            options,
            only_when_idle: settings.only_when_idle,
            paused_until_s: read_pause(&pause_file),
            treatment: Treatment::Run,
        };
        let controller = Self(Arc::new(SharingState {
            policy: Mutex::new(policy),
            applying: tokio::sync::Mutex::default(),
            limit: watch::Sender::new(None),
            began: Instant::now(),
            pause_file,
            leasing,
            store,
            room,
        }));
        // Before a saved job asks for its slots.
        controller.decide();
        let watched = Arc::downgrade(&controller.0);
        tokio::spawn(async move {
            let mut monitor = None::<Monitor>;
            while let Some(controller) = watched.upgrade().map(Self) {
                let (only_when_idle, has_hours) = {
                    let policy = controller.0.policy.lock();
                    (policy.only_when_idle, policy.options.hours != Hours::always())
                };
                let is_watchful = only_when_idle || has_hours;
                monitor = only_when_idle.then(|| monitor.unwrap_or_default());
                controller.measure(monitor.as_mut());
                controller.apply().await;
                drop(controller);
                tokio::time::sleep(if is_watchful { MEASURE_EVERY } else { MEASURE_RARELY }).await;
            }
        });
        controller
    }

    /// Applies other choices of the owner.
    pub(crate) async fn set(&self, settings: SharingSettings, options: OwnerOptions) {
        self.0.leasing.set_idle_guests(options.has_idle_guests || settings.only_when_idle).await;
        {
            let policy = &mut *self.0.policy.lock();
            policy.owner.update_settings(settings, options.freeze_grace);
            (policy.options, policy.only_when_idle) = (options, settings.only_when_idle);
        }
        self.apply().await;
        if !self.shares_by_credit() {
            self.0.leasing.set_weights(BTreeMap::new()).await;
        }
    }

    fn shares_by_credit(&self) -> bool {
        self.0.policy.lock().options.shares_by_credit
    }

    /// Pauses sharing for this time from now on; [`Span::MAX`] has no end. After an error, the change
    /// holds only until the node ends.
    pub async fn pause_for(&self, time: Span) -> io::Result<()> {
        let until_s = match time {
            Span::ZERO => 0,
            Span::MAX => u64::MAX,
            time => now_s() + time.s(),
        };
        self.0.policy.lock().paused_until_s = until_s;
        self.apply().await;
        in_place(|| write_pause(&self.0.pause_file, until_s))
    }

    /// Returns the number of cores that the machine shares now.
    pub(crate) fn shared_slots(&self) -> u32 {
        self.0.policy.lock().owner.shared_slots().0
    }

    /// Returns the reason why the machine shares nothing now, or `None` if it shares.
    pub fn reason(&self) -> Option<SharingLimit> {
        self.0.policy.lock().owner.shared_slots().1
    }

    /// Returns the reason with its details.
    pub fn rest(&self) -> Option<Rest> {
        let policy = self.0.policy.lock();
        let hours = &policy.options.hours;
        let reason = policy.owner.shared_slots().1?;
        let (activity, quiet) = policy.owner.waits_for(self.now());
        let (detail, until_s) = match reason {
            SharingLimit::Paused => (None, Some(policy.paused_until_s).filter(|it| *it < u64::MAX)),
            SharingLimit::OutsideHours => {
                let wait_s = 60 * u64::from(hours.wait_minutes(week::minute(now_s())));
                (Some(hours.to_string()), Some(now_s() / 60 * 60 + wait_s))
            }
            SharingLimit::InUse | SharingLimit::OnBattery | SharingLimit::LowMemory => {
                let activity = activity.filter(|_| reason == SharingLimit::InUse);
                (activity.map(|it| it.to_string()), quiet.map(|left| now_s() + left.s()))
            }
            SharingLimit::DiskFull if self.0.room.is_full() => {
                (Some("no room under --disk".to_owned()), None)
            }
            SharingLimit::DiskFull | SharingLimit::NoIsolation => (None, None),
        };
        Some(Rest { reason, detail, until_s, freezes: policy.treatment != Treatment::Run })
    }

    /// Waits until the reason differs from `known`, and returns it. Cancel-safe.
    pub async fn reason_other_than(&self, known: Option<SharingLimit>) -> Option<SharingLimit> {
        let mut limit = self.0.limit.subscribe();
        // `self` owns the sender, so the channel stays open.
        limit.wait_for(|reason| *reason != known).await.map_or(known, |reason| *reason)
    }

    fn measure(&self, monitor: Option<&mut Monitor>) {
        let load = monitor.and_then(|monitor| {
            monitor.set_urgent(self.0.leasing.has_guests());
            in_place(|| monitor.look())
        });
        let is_full = self.0.room.is_full() || in_place(|| self.0.store.space().is_disk_low());
        let mut policy = self.0.policy.lock();
        load.into_iter().for_each(|load| policy.owner.update_load(self.now(), load));
        // Not each time, because a collection lists the whole store.
        if policy.owner.update_disk(is_full) {
            self.0.store.space().collect_in_background();
        }
    }

    /// Passes the time to the policy, and returns its decisions.
    fn decide(&self) -> (u32, Option<SharingLimit>, Treatment) {
        let policy = &mut *self.0.policy.lock();
        let hours = &policy.options.hours;
        let is_within = *hours == Hours::always() || hours.wait_minutes(week::minute(now_s())) == 0;
        policy.owner.pause(now_s() < policy.paused_until_s);
        policy.owner.update_hours(is_within);
        policy.treatment = policy.owner.treat_guests(self.now());
        let (slots, reason) = policy.owner.shared_slots();
        (slots, reason, policy.treatment)
    }

    async fn apply(&self) {
        let (_applying, leasing) = (self.0.applying.lock().await, &self.0.leasing);
        let (slots, reason, treatment) = self.decide();
        leasing.set_shared_slots(slots).await;
        leasing.treat_guests(treatment).await;
        if self.shares_by_credit() {
            leasing.set_weights(leasing.credit().ledger().weights(now_s())).await;
        }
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

/// Returns the end of the saved pause. A file without a valid end pauses until `mesh resume`.
fn read_pause(path: &Path) -> u64 {
    match files::read(path, 64) {
        Ok(text) => String::from_utf8_lossy(&text).trim().parse().unwrap_or(u64::MAX),
        Err(_) if path.exists() => u64::MAX,
        Err(_) => 0,
    }
}

fn write_pause(path: &Path, until_s: u64) -> io::Result<()> {
    match until_s {
        0 if path.exists() => std::fs::remove_file(path),
        0 => Ok(()),
        u64::MAX => write_private(path, b"", Replace::Always),
        _ => write_private(path, format!("{until_s}\n").as_bytes(), Replace::Always),
    }
}
