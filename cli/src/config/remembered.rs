//! The file that remembers the flags with which an owner limits the guests of the machine.
//!
//! That file has the keys of the configuration file. Where both set a key, the one that was written later counts.
//! mesh never writes the configuration file itself: it belongs to the user, and release 0.1.0 refuses unknown keys.

use std::fs;
use std::path::{Path, PathBuf};

use mesh_node::net::identity::{Replace, write_private};

use super::file::Config;
use super::section::Keys;
use super::setting::{Origin, Remembered, Row};
use super::table::{JoinSettings, MachineKeys};
use super::{home, syntax};
use crate::args::JoinArgs;
use crate::error::CliError;

impl JoinSettings {
    /// Saves the owner's choices for later starts in this home, if a flag has made one.
    pub(crate) fn remember(&self, home: &Path) -> Result<(), CliError> {
        let is_choice = |row: &Row| match row.remembered {
            Remembered::Always => true,
            Remembered::IfLent => self.lent.value,
            Remembered::Never => false,
        };
        let is_chosen = |row: &Row| matches!(row.origin, Origin::Flag | Origin::Remembered);
        let chosen: Vec<Row> =
            self.rows().into_iter().filter(is_choice).filter(is_chosen).collect();
        if chosen.iter().all(|row| row.origin != Origin::Flag) {
            return Ok(());
        }
        let lines = chosen.iter().map(|row| format!("{} = {}\n", row.key, row.value));
        let text = format!("# Flags that `mesh join` remembers.\n{}", String::from_iter(lines));
        let path = path(home);
        write_private(&path, text.as_bytes(), Replace::Always).map_err(CliError::io(&path))
    }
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
            let chosen = syntax::read::<MachineKeys>(&path)?.join;
            self.keys.join.add_remembered(&chosen, Remembered::Always, is_later);
            if self.is_lent(args) {
                self.keys.join.add_remembered(&chosen, Remembered::IfLent, is_later);
            }
        }
        Ok(self)
    }

    /// Returns true if the owner lends this machine, which changes other defaults.
    pub(super) fn is_lent(&self, args: &JoinArgs) -> bool {
        args.owner
            .volunteer
            .unwrap_or_else(|| self.keys.join.lent.as_ref().is_some_and(|it| it.value))
    }
}
