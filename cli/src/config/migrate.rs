//! Reads the settings that earlier releases have stored.

/// Converts the file of remembered flags. Keys that the release before did not know stood behind `#+ `.
pub(super) fn choices(text: &str) -> String {
    text.lines().flat_map(|line| [line.trim_prefix("#+ "), "\n"]).collect()
}
