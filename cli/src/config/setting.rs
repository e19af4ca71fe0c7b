//! A value with its origin.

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
            Self::Project(line) => write!(f, "line {line} of {}", super::send::PROJECT_FILE),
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

impl<T> Setting<T> {
    /// Returns the value of the flag, else that of the file, else the default.
    pub(super) fn pick(
        flag: Option<T>,
        file: &Option<Setting<T>>,
        default: impl FnOnce() -> T,
    ) -> Self
    where
        T: Clone,
    {
        match (flag, file) {
            (Some(value), _) => Self { value, origin: Origin::Flag },
            (None, Some(file)) => file.clone(),
            (None, None) => Self { value: default(), origin: Origin::Default },
        }
    }

    /// Returns the setting as it could be written in the file.
    pub(crate) fn row(&self, key: &'static str, write: impl FnOnce(&T) -> Value) -> Row {
        Row { key, value: write(&self.value), origin: self.origin }
    }
}

/// A setting for display.
#[derive(Clone, PartialEq, Debug)]
pub(crate) struct Row {
    pub(crate) key: &'static str,
    /// A string, a number, a boolean or an array of strings, which are the same in JSON and TOML.
    pub(crate) value: Value,
    pub(crate) origin: Origin,
}
