//! The fixed environment of a project whose members share the results of watched commands.

use std::ffi::OsStr;
use std::path::PathBuf;

use super::{Environment, Names};

/// Variables with directories that differ between members. Commands get them, and their values are no part of a shared
/// key: the files that a command finds there are compared instead.
pub const LOCATING_VARIABLES: [&str; 4] = ["CARGO_HOME", "HOME", "PATH", "RUSTUP_HOME"];

/// Variable with the root of the project. Only a command with a fixed environment has it.
pub const ROOT_VARIABLE: &str = "MESH_PROJECT_ROOT";

/// Variable that a test runner may set to the value that it has already.
const HASH_SEED: &str = "PYTHONHASHSEED";

/// Values of variables that the project neither sets nor passes. Without `SHELL`, bash looks the user up.
const DEFAULTS: [(&str, &str); 3] = [("LANG", "C.UTF-8"), ("SHELL", "/bin/sh"), ("TZ", "UTC")];

/// Section `[team]` of a project's settings.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct TeamRule {
    /// Name that separates the results of the project from those of others.
    pub project: String,
    /// Root directory of the project, without links.
    pub root: PathBuf,
    /// Inherited variables that commands get.
    pub passed: Names,
    /// Variables that the project sets.
    pub set: Environment,
    /// True if no result is published or fetched.
    pub is_local: bool,
}

impl TeamRule {
    /// Returns true if commands get a variable with this name, in one way or another.
    pub(super) fn provides(&self, name: &OsStr) -> bool {
        self.passes(name) || self.set.contains_key(name) || DEFAULTS.iter().any(|it| name == it.0)
    }

    fn passes(&self, name: &OsStr) -> bool {
        LOCATING_VARIABLES.iter().chain([&HASH_SEED]).any(|it| name == *it)
            || self.passed.contains(&name.to_string_lossy())
    }

    /// Makes an environment the fixed one. It keeps the variables that `is_wanted` selects.
    pub(super) fn fix(
        &self,
        environment: &mut Environment,
        is_wanted: impl Fn(&OsStr, &OsStr) -> bool,
    ) {
        // Each shell sets `PWD` anew.
        environment
            .retain(|name, value| name != "PWD" && (self.passes(name) || is_wanted(name, value)));
        let defaults = DEFAULTS.map(|(name, value)| (name.into(), value.into()));
        for (name, value) in self.set.clone().into_iter().chain(defaults) {
            environment.entry(name).or_insert(value);
        }
        environment.insert(ROOT_VARIABLE.into(), self.root.clone().into());
    }
}
