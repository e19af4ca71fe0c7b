//! Removes secrets from commands before they are logged or shown.

use mesh_protocol::disclosure::{declares_credential, is_harmless};

use crate::environment;
use crate::text::one_line;

/// Minimum size of a value that is looked for in text. Shorter ones occur by chance.
const VALUE_BYTES_MIN: usize = 8;

/// Maximum length of a text.
const TEXT_CHARS: usize = 200;

/// The secrets of an environment: names and values.
pub(crate) struct Redaction(Vec<(String, String)>);

impl Redaction {
    pub(crate) fn of_environment() -> Self {
        Self::of(environment::texts())
    }

    pub(super) fn of(variables: impl Iterator<Item = (String, String)>) -> Self {
        let is_secret = |(name, value): &(String, String)| {
            let is_path = || std::env::split_paths(value).all(|it| it.exists());
            value.len() >= VALUE_BYTES_MIN && !is_harmless(name, value) && !is_path()
        };
        Self(variables.filter(is_secret).collect())
    }

    /// Returns a text as one short line, without these values and those of words such as `TOKEN=…`.
    pub(crate) fn apply(&self, text: &str) -> String {
        let mut line = String::new();
        for word in one_line(text).split(' ').take(TEXT_CHARS) {
            match word.split_once('=').filter(|(name, value)| declares_credential(name, value)) {
                Some((name, _)) => line.extend([name, "=… "]),
                None => line.extend([word, " "]),
            }
        }
        for (name, value) in &self.0 {
            line = line.replace(&one_line(value), &format!("${name}"));
        }
        line.trim_end().chars().take(TEXT_CHARS).collect()
    }
}
