//! Errors in scenario files.

use std::fmt;

/// Place where a value was written.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Origin {
    /// Line of the file, from 1.
    Line(usize),
    /// `--set` on the command line.
    Override,
}

/// Error in a scenario file or in an override.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ConfigError {
    file: String,
    pub(super) origin: Option<Origin>,
    /// Path of the key, such as `platform.hosts.0.cores`; empty for syntax errors.
    key: String,
    problem: String,
    /// Allowed values; empty if the problem implies them.
    allowed: String,
}

impl fmt::Display for ConfigError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.origin {
            Some(Origin::Line(line)) => write!(f, "{}:{line}: ", self.file)?,
            Some(Origin::Override) => write!(f, "--set: ")?,
            None => write!(f, "{}: ", self.file)?,
        }
        if !self.key.is_empty() {
            write!(f, "{}: ", self.key)?;
        }
        f.write_str(&self.problem)?;
        if !self.allowed.is_empty() {
            write!(f, "; allowed: {}", self.allowed)?;
        }
        Ok(())
    }
}

impl std::error::Error for ConfigError {}

impl ConfigError {
    /// Creates an error about a whole file: the scenario, or a file that it names.
    pub fn file(file: impl fmt::Display, problem: impl fmt::Display) -> Self {
        let (key, allowed) = Default::default();
        Self { file: file.to_string(), origin: None, key, problem: problem.to_string(), allowed }
    }

    /// Adds the place of the error, and the allowed values.
    pub(super) fn at(self, origin: Origin, key: &str, allowed: impl fmt::Display) -> Self {
        Self { origin: Some(origin), key: key.to_owned(), allowed: allowed.to_string(), ..self }
    }

    /// Puts a key, or a position in an array, before the path of the key.
    pub(super) fn below(self, step: impl fmt::Display) -> Self {
        let dot = if self.key.is_empty() { "" } else { "." };
        Self { key: format!("{step}{dot}{}", self.key), ..self }
    }
}
