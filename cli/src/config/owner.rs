//! Settings with which an owner limits the guests of the machine, and the file that remembers their flags.
//!
//! That file has the keys of the configuration file. Where both set a key, the one that was written later counts.
//! mesh never writes the configuration file itself: it belongs to the user, and release 0.1.0 refuses unknown keys.

use std::fs;
use std::path::{Path, PathBuf};

use mesh_node::net::identity::{Replace, write_private};
use mesh_node::owner::OwnerOptions;
use mesh_node::transfer::CapOptions;
use mesh_protocol::limits;
use mesh_protocol::time::Span;
use mesh_protocol::typed::hours::Hours;
use serde_json::json;

use super::file::{Config, JoinKeys};
use super::home;
use super::setting::{Origin, Row, Setting};
use super::syntax::{self, Key};
use crate::args::{Cap, GuestPriority, JoinArgs};
use crate::error::CliError;

/// Keys whose flags only a lent machine remembers. For other members, they hold for one call.
const OF_LENT_MACHINES: [&str; 5] =
    ["join.slots", "join.memory", "join.files", "join.only-when-idle", "join.relay"];

/// Those settings of `mesh join`.
#[derive(Clone, Debug)]
pub(crate) struct OwnerSettings {
    pub(super) is_lent: Setting<bool>,
    hours: Setting<Hours>,
    freeze_grace: Setting<Span>,
    guest_priority: Setting<GuestPriority>,
    download_rate: Setting<Cap>,
    upload_rate: Setting<Cap>,
    disk: Setting<Cap>,
    fair_share: Setting<bool>,
}

impl OwnerSettings {
    pub(super) fn of(keys: &JoinKeys, join: &JoinArgs, slots: u32) -> Self {
        let args = &join.owner;
        // Such a machine has no user to give way to, and guests that start together finish sooner at normal priority.
        let is_dedicated = join.ephemeral || slots > mesh_node::node::cores();
        Self {
            is_lent: is_lent(keys, join),
            hours: Setting::pick(args.hours.clone(), &keys.hours, Hours::always),
            freeze_grace: Setting::pick(args.freeze_grace, &keys.freeze_grace, || {
                limits::FREEZE_GRACE
            }),
            guest_priority: Setting::pick(args.guest_priority, &keys.guest_priority, || {
                if is_dedicated { GuestPriority::Normal } else { GuestPriority::Idle }
            }),
            download_rate: Setting::pick(args.download_rate, &keys.download_rate, Cap::default),
            upload_rate: Setting::pick(args.upload_rate, &keys.upload_rate, Cap::default),
            disk: Setting::pick(args.disk, &keys.disk, Cap::default),
            fair_share: Setting::pick(args.fair_share, &keys.fair_share, || false),
        }
    }

    pub(super) fn options(&self) -> OwnerOptions {
        OwnerOptions {
            hours: self.hours.value.clone(),
            freeze_grace: self.freeze_grace.value,
            has_idle_guests: self.guest_priority.value == GuestPriority::Idle,
            shares_by_credit: self.fair_share.value,
        }
    }

    pub(super) fn caps(&self) -> CapOptions {
        CapOptions {
            download_bytes_per_s: self.download_rate.value.0,
            upload_bytes_per_s: self.upload_rate.value.0,
            disk_bytes: self.disk.value.0,
        }
    }

    pub(super) fn rows(&self) -> [Row; 8] {
        let cap = |Cap(cap): &Cap, unit| {
            json!(cap.map_or("unlimited".to_owned(), |number| format!("{number} {unit}")))
        };
        [
            self.is_lent.row("join.volunteer", |it| json!(it)),
            self.hours.row("join.hours", |hours| json!(hours.to_string())),
            self.freeze_grace.row("join.freeze-grace", |time| json!(format!("{}s", time.s()))),
            self.guest_priority.row("join.guest-priority", |it| json!(it.to_string())),
            self.download_rate.row("join.download-rate", |rate| cap(rate, "B/s")),
            self.upload_rate.row("join.upload-rate", |rate| cap(rate, "B/s")),
            self.disk.row("join.disk", |size| cap(size, "B")),
            self.fair_share.row("join.fair-share", |it| json!(it)),
        ]
    }

    /// Saves the choices among all `rows` of `mesh join` for later starts, if a flag has made one.
    pub(super) fn remember(&self, home: &Path, rows: Vec<Row>) -> Result<(), CliError> {
        let own = self.rows().map(|row| row.key);
        let is_choice = |row: &Row| {
            own.contains(&row.key) || self.is_lent.value && OF_LENT_MACHINES.contains(&row.key)
        };
        let is_chosen = |row: &Row| matches!(row.origin, Origin::Flag | Origin::Remembered);
        let chosen: Vec<Row> = rows.into_iter().filter(is_choice).filter(is_chosen).collect();
        if chosen.iter().all(|row| row.origin != Origin::Flag) {
            return Ok(());
        }
        let lines = chosen.iter().map(|row| format!("{} = {}\n", row.key, row.value));
        let text = format!("# Flags that `mesh join` remembers.\n{}", String::from_iter(lines));
        let path = path(home);
        write_private(&path, text.as_bytes(), Replace::Always).map_err(CliError::io(&path))
    }
}

fn is_lent(keys: &JoinKeys, join: &JoinArgs) -> Setting<bool> {
    Setting::pick(join.owner.volunteer, &keys.volunteer, || false)
}

fn path(home: &Path) -> PathBuf {
    home.join(mesh_node::owner::DIRECTORY).join("choices.toml")
}

impl Config {
    /// Adds the flags that earlier calls of `mesh join` have left.
    pub(crate) fn with_choices(mut self, args: &JoinArgs) -> Result<Self, CliError> {
        let path = home::directory().ok().filter(|_| !args.ephemeral).map(|home| path(&home));
        if let Some(path) = path.filter(|path| path.exists()) {
            let modified = |path: &Path| fs::metadata(path).and_then(|it| it.modified()).ok();
            let is_later = modified(&path) >= self.path.as_deref().and_then(modified);
            let (keys, chosen) = (&mut self.join, syntax::read::<Self>(&path)?.join);
            add(&mut keys.volunteer, chosen.volunteer, is_later);
            add(&mut keys.hours, chosen.hours, is_later);
            add(&mut keys.freeze_grace, chosen.freeze_grace, is_later);
            add(&mut keys.guest_priority, chosen.guest_priority, is_later);
            add(&mut keys.download_rate, chosen.download_rate, is_later);
            add(&mut keys.upload_rate, chosen.upload_rate, is_later);
            add(&mut keys.disk, chosen.disk, is_later);
            add(&mut keys.fair_share, chosen.fair_share, is_later);
            if is_lent(keys, args).value {
                add(&mut keys.slots, chosen.slots, is_later);
                add(&mut keys.memory_bytes, chosen.memory_bytes, is_later);
                add(&mut keys.files_bytes, chosen.files_bytes, is_later);
                add(&mut keys.only_when_idle, chosen.only_when_idle, is_later);
                add(&mut keys.relay, chosen.relay, is_later);
            }
        }
        Ok(self)
    }
}

fn add<T>(key: &mut Key<T>, chosen: Key<T>, is_later: bool) {
    if let Some(Setting { value, .. }) = chosen.filter(|_| is_later || key.is_none()) {
        *key = Some(Setting { value, origin: Origin::Remembered });
    }
}
