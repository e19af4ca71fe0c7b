//! Settings of this machine, from a file, the environment and flags; each overrides the one before.
//!
//! ```text
//!   config.toml ──▶ Config (checked, with lines) ─┐
//!   environment ──────────────────────────────────┼──▶ JoinSettings, BuildSettings, …
//!   flags ────────────────────────────────────────┘    each with its origin
//! ```
//!
//! [`table`] has one entry for each setting. Its reader, its row in `mesh config check` and that in the reference follow.
//!
//! Non-goals: settings that belong to one call (a ticket, a target), and secrets.

pub(crate) mod advice;
mod effective;
mod file;
mod flags;
mod form;
mod migrate;
#[cfg(test)]
mod page;
mod project;
mod remembered;
pub(crate) mod restrictions;
pub(crate) mod running;
mod section;
mod send;
mod setting;
mod sources;
mod syntax;
mod table;
mod variables;

use std::sync::LazyLock;

use mesh_protocol::disclosure::Audience;

pub(crate) use effective::{log_filter, name, store, warn_of_tiny_sizes};
pub(crate) use file::Config;
pub(crate) use flags::BuildFlags;
pub(crate) use setting::{Origin, Row};
pub(crate) use sources::beside as sources_beside;
pub(crate) use table::{BuildSettings, JoinSettings, SendSettings};
pub(crate) use variables::{CALL_VARIABLES, ENGINE_VARIABLE, is_remote_only, must_rerun};

/// Returns the choice of workers by the project around the working directory. Commands that depend on it report an
/// invalid file themselves.
pub(crate) fn audience() -> &'static Audience {
    static AUDIENCE: LazyLock<Audience> = LazyLock::new(|| {
        Config::of_project().map_or_default(|config| SendSettings::of(&config).audience())
    });
    &AUDIENCE
}
