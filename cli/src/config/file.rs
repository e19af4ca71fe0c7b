//! Reads the files of settings.

use std::io;
use std::path::{Path, PathBuf};

use super::project::{self, Project};
use super::setting::Values;
use super::syntax;
use super::table::MachineKeys;
use super::variables::{self, ENGINE_VARIABLE, PRIORITY};
use crate::args::{ENGINES, GuestPriority};
use crate::error::CliError;
use crate::home;

/// Content of the configuration file, and of the file of a project.
#[derive(Clone, Default, Debug)]
pub(crate) struct Config {
    /// Path of the configuration file; `None` if it does not exist.
    pub(crate) path: Option<PathBuf>,
    pub(super) keys: MachineKeys,
    pub(super) project: Project,
    /// Flags of earlier calls of `mesh join` that still count.
    pub(super) remembered: Values,
    /// Values of the configuration file that flags of `mesh join` can override.
    pub(super) written: Values,
}

impl Config {
    /// Reads the configuration file of this home. Without a file, all keys are unset.
    pub(crate) fn of_home() -> Result<Self, CliError> {
        // An ephemeral node needs no home. Other commands report that they have none when they use it.
        let path = home::config_file().unwrap_or_default();
        match std::fs::metadata(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                Self::default().with_variables()
            }
            _ => Self::read(&path),
        }
    }

    /// Reads the configuration of this home, and that of the project around the working directory.
    pub(crate) fn of_project() -> Result<Self, CliError> {
        Self::of_home()?.with_project(&std::env::current_dir().unwrap_or_default())
    }

    /// Adds the settings of the project around a directory, and the variable that overrides them.
    pub(crate) fn with_project(mut self, directory: &Path) -> Result<Self, CliError> {
        if let Some(file) = project::find(directory) {
            self.project = Project::read(&file)?;
            self.keys.send.add_project(self.project.send.clone());
            self.keys.build.add_project(self.project.build.clone());
        }
        self = self.restricted_by(directory);
        self.keys.send.env = variables::exact_list()?.or(self.keys.send.env);
        Ok(self)
    }

    /// Returns true if a project has added its settings.
    pub(crate) fn has_project(&self) -> bool {
        !self.project.root.is_empty()
    }

    /// Reads the configuration file at `path`.
    pub(crate) fn read(path: &Path) -> Result<Self, CliError> {
        let mut keys: MachineKeys = syntax::read(path)?;
        keys.send.resolve_paths(path);
        Self { path: Some(path.to_owned()), keys, ..Self::default() }.with_variables()
    }

    /// Applies the variables that can be invalid.
    fn with_variables(mut self) -> Result<Self, CliError> {
        self.keys.engine = variables::choice(ENGINE_VARIABLE, &ENGINES)?.or(self.keys.engine);
        let priority = variables::choice(PRIORITY, &GuestPriority::ALL)?;
        self.keys.join.guest_priority = priority.or(self.keys.join.guest_priority);
        Ok(self)
    }
}

#[cfg(test)]
mod tests {
    use mesh_tests::Fuzz;

    use super::*;
    use crate::config::setting::{Origin, Setting};

    #[test]
    fn damaged_files() {
        Fuzz::new("config").memory(512).run(|bytes| {
            let Ok(text) = std::str::from_utf8(bytes) else { return false };
            syntax::parse::<MachineKeys>(text, Path::new("config.toml")).is_ok()
        });
    }

    fn parse(text: &str) -> Result<MachineKeys, String> {
        syntax::parse(text, Path::new("c")).map_err(|error| error.to_string())
    }

    #[test]
    fn each_form_of_a_table_keeps_the_lines_of_its_keys() {
        for text in ["\njoin.slots = 0x10", "\njoin = { slots = 16 }", "[join]\r\n'slots' = 1_6"] {
            let slots = parse(text).unwrap().join.slots;
            assert_eq!(slots, Some(Setting { value: 16, origin: Origin::File(2) }), "{text}");
        }
    }

    #[test]
    fn errors_name_the_line_and_the_key() {
        for (text, error) in [
            ("\njoin = []", "c:2: join: invalid type: sequence, expected a table"),
            ("\n[[join]]", "c:2: join: invalid type: sequence, expected a table"),
            ("\n[stor]", "c:2: stor: unknown key; allowed: name, log, engine, huge-pages, join, "),
            ("[store]\n\"a\\r\" = 1", "c:2: store.a\\r: unknown key; allowed: quota"),
            ("\npath = 'x'", "c:2: path: unknown key"),
            ("\nname = 2020-01-01", "c:2: name: a date; allowed: 1 to 64 bytes"),
            ("[build]\nwatch = [\n1]", "c:2: build.watch: an integer in the array; allowed: "),
            ("[build]\nwatch = [\n99999999999999999999]", "c:2: build.watch: "),
            ("[build]\nslots = -1", "c:2: build.slots: -1 is out of range"),
        ] {
            let found = parse(text).unwrap_err();
            assert!(found.starts_with(error), "{found}");
        }
    }
}
