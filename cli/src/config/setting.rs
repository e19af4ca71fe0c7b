//! A value with its origin.

use std::collections::BTreeMap;
use std::fmt;

use serde_json::Value;

/// Origin of a value.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Origin {
    /// The default.
    Default,
    /// This line of the configuration file.
    File(usize),
    /// This line of the project's file.
    Project(usize),
    /// A flag of an earlier `mesh join`.
    Remembered,
    /// This environment variable.
    Environment(&'static str),
    /// A flag on the command line.
    Flag,
}

impl Origin {
    /// Returns the word for JSON output.
    pub(crate) fn word(self) -> &'static str {
        match self {
            Self::Default => "default",
            Self::File(_) => "file",
            Self::Project(_) => "project",
            Self::Remembered => "remembered",
            Self::Environment(_) => "environment",
            Self::Flag => "flag",
        }
    }
}

/// Formats the origin for people.
impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::File(line) => write!(f, "line {line}"),
            Self::Project(line) => {
                write!(f, "line {line} of {}", mesh_store::privacy::PROJECT_FILE)
            }
            Self::Environment(variable) => f.write_str(variable),
            Self::Default | Self::Remembered | Self::Flag => f.write_str(self.word()),
        }
    }
}

/// A value with its origin.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Setting<T> {
    pub(crate) value: T,
    pub(crate) origin: Origin,
}

/// Value of an optional key.
pub(super) type Key<T> = Option<Setting<T>>;

impl<T: Clone> Setting<T> {
    /// Returns the value of a flag or variable, else that of the file, else the default.
    pub(super) fn pick(given: Key<T>, file: &Key<T>, default: impl FnOnce() -> T) -> Self {
        given
            .or_else(|| file.clone())
            .unwrap_or_else(|| Self { value: default(), origin: Origin::Default })
    }

    /// Returns the value unless it comes from the default.
    pub(super) fn chosen(&self) -> Option<T> {
        (self.origin != Origin::Default).then(|| self.value.clone())
    }

    /// Marks a value of a file as one of the project's file.
    pub(super) fn of_project(mut self) -> Self {
        if let Origin::File(line) = self.origin {
            self.origin = Origin::Project(line);
        }
        self
    }
}

/// Returns the value of a flag, if it is given.
pub(super) fn flag<T>(value: Option<T>) -> Key<T> {
    value.map(|value| Setting { value, origin: Origin::Flag })
}

/// The same for a flag that begins with `--no-`.
pub(super) fn negated_flag(is_off: Option<bool>) -> Key<bool> {
    flag(is_off.map(|is_off| !is_off))
}

/// The same for a flag that can be repeated.
pub(super) fn list_flag(values: &[String]) -> Key<Vec<String>> {
    flag((!values.is_empty()).then(|| values.to_vec()))
}

/// A setting for display.
#[derive(Clone, PartialEq, Debug)]
pub(crate) struct Row {
    pub(crate) key: &'static str,
    /// A string, a number, a boolean or an array of strings, which are the same in JSON and TOML.
    pub(crate) value: Value,
    pub(crate) origin: Origin,
    pub(super) is_size: bool,
}

/// Returns the entries of a list, if it is set.
pub(super) fn list(key: &Key<Vec<String>>) -> Option<Vec<String>> {
    key.as_ref().map(|it| it.value.clone())
}

/// Values by their keys.
pub(super) type Values = BTreeMap<&'static str, Value>;
