//! Settings of this machine, from a file, the environment and flags; each overrides the one before.
//!
//! ```text
//!   config.toml ──▶ Config (checked, with lines) ─┐
//!   environment ──────────────────────────────────┼──▶ JoinSettings, BuildSettings, …
//!   flags ────────────────────────────────────────┘    each with its origin
//! ```
//!
//! Non-goals: settings that belong to one call (a ticket, a target), and secrets.

mod effective;
mod file;
pub(crate) mod home;
mod owner;
mod reach;
mod send;
mod setting;
mod syntax;
mod team;
mod workers;

use std::sync::LazyLock;

use mesh_protocol::disclosure::Audience;

pub(crate) use effective::{
    BuildFlags, BuildSettings, CALL_VARIABLES, JoinSettings, is_remote_only, log_filter,
    must_rerun, name, quota, warn_of_tiny_sizes,
};
pub(crate) use file::{Config, ENGINE_VARIABLE};
pub(crate) use send::SendSettings;
pub(crate) use setting::{Origin, Row, Setting};

/// Returns the choice of workers by the project around the working directory. Commands that depend on it report an
/// invalid file themselves.
pub(crate) fn audience() -> &'static Audience {
    static AUDIENCE: LazyLock<Audience> = LazyLock::new(|| {
        Config::of_project().map(|config| SendSettings::of(&config).audience()).unwrap_or_default()
    });
    &AUDIENCE
}
