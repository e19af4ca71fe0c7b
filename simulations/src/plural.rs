//! Counts with words that agree.

use std::fmt::Display;

/// Formats a count with its noun: `1 seed`, `2 seeds`.
pub(crate) fn counted(count: impl Display, noun: &str) -> String {
    counted_as(count, noun, &format!("{noun}s"))
}

/// Formats a count with the singular or the plural of a phrase.
pub(crate) fn counted_as(count: impl Display, one: &str, many: &str) -> String {
    let count = count.to_string();
    format!("{count} {}", if count == "1" { one } else { many })
}
