//! Choices from a table of names.

use thiserror::Error;

/// Error of parsing the name of a policy.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
#[error("{name:?} is unknown; allowed: {allowed}")]
pub struct UnknownPolicy {
    name: String,
    allowed: String,
}

/// Returns the meaning of a name in a table.
pub fn find<T: Copy>(table: &[(&'static str, T)], name: &str) -> Result<T, UnknownPolicy> {
    let known = table.iter().find(|(known, _)| *known == name).map(|(_, meaning)| *meaning);
    known.ok_or_else(|| UnknownPolicy { name: name.to_owned(), allowed: allowed(table) })
}

/// Returns the names in a table, for people.
pub fn allowed<T>(table: &[(&'static str, T)]) -> String {
    table.iter().map(|(name, _)| *name).collect::<Vec<_>>().join(", ")
}
