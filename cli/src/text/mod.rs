//! Formats values for messages, and keeps the names and texts of users from controlling the terminal.

mod description;

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fmt::{Display, Write as _};

use crate::environment;

pub(crate) use self::description::{command_line, describe, is_source, printable, with_file_names};

/// Writes control characters as escapes, except for line breaks and tabs. The escapes are those of JSON, which therefore
/// keeps its meaning.
pub(crate) fn inert(text: impl Display) -> String {
    let mut written = String::new();
    for letter in text.to_string().chars() {
        if is_control(letter) && !matches!(letter, '\n' | '\t') {
            let _ = write!(written, "\\u{:04x}", u32::from(letter));
        } else {
            written.push(letter);
        }
    }
    written
}

/// Returns true for a control character, and for one that reverses the text after it.
fn is_control(letter: char) -> bool {
    letter.is_control() || matches!(letter, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// Replaces control characters, so that the output of others' programs cannot control the terminal.
pub(crate) fn one_line(text: &str) -> String {
    text.chars().map(|c| if is_control(c) { ' ' } else { c }).collect()
}

/// Writes control characters as escapes, so that a text from a list cannot control the terminal.
pub(crate) fn escaped(text: &str) -> String {
    let visible =
        |c: char| if c.is_control() { c.escape_debug().collect() } else { String::from(c) };
    text.chars().map(visible).collect()
}

/// Formats a count with its noun: `1 seed`, `2 seeds`.
pub(crate) fn counted(number: impl Display, noun: &str) -> String {
    let number = number.to_string();
    let ending = if number == "1" { "" } else { "s" };
    format!("{number} {noun}{ending}")
}

/// Formats a size, such as `1.5 GiB`.
pub(crate) fn size(bytes: u64) -> String {
    const UNITS: [&str; 5] = ["B", "KiB", "MiB", "GiB", "TiB"];
    let mut amount = bytes as f64;
    let mut unit = 0;
    while amount >= 1024.0 && unit + 1 < UNITS.len() {
        amount /= 1024.0;
        unit += 1;
    }
    if unit == 0 { format!("{bytes} B") } else { format!("{amount:.1} {}", UNITS[unit]) }
}

/// Formats the time until a moment in seconds since 1970, such as `3 h`.
pub(crate) fn time_until(moment_s: u64) -> String {
    match moment_s.saturating_sub(environment::now().as_secs()) / 60 {
        minutes @ 0..120 => format!("{minutes} min"),
        minutes @ 120..2880 => format!("{} h", minutes / 60),
        minutes => format!("{} d", minutes / (24 * 60)),
    }
}

/// Formats a time roughly: `19 s`, `12 min`.
pub(crate) fn duration(ms: u64) -> String {
    match ms / 1000 {
        seconds @ ..120 => format!("{seconds} s"),
        seconds @ ..7200 => format!("{} min", seconds / 60),
        seconds => format!("{} h", seconds / 3600),
    }
}

/// Formats a saving as `12m31s` or `-4s`. It has no space, so that the elapsed time stays the only number before ` s` in
/// a summary line.
pub(crate) fn saving_text(saved_ms: i64) -> String {
    let sign = if saved_ms <= -1000 { "-" } else { "" };
    match saved_ms.unsigned_abs() / 1000 {
        seconds @ ..60 => format!("{sign}{seconds}s"),
        seconds @ ..3600 => format!("{sign}{}m{:02}s", seconds / 60, seconds % 60),
        seconds => format!("{sign}{}h{:02}m", seconds / 3600, seconds / 60 % 60),
    }
}

/// Formats a command for a shell.
pub(crate) fn line_of(words: &[impl AsRef<OsStr>]) -> String {
    mesh_runner::xargs::line_of(words).to_string_lossy().into_owned()
}

/// Names of members, by the texts of their ids.
pub(crate) type Names = BTreeMap<String, String>;

/// Returns the name for a member that a record knows by its id or by its name.
pub(crate) fn name_in(names: &Names, member: &str) -> String {
    let is_id = member.len() == 64 && member.bytes().all(|it| it.is_ascii_hexdigit());
    names.get(member).map_or(if is_id { &member[..16] } else { member }, String::as_str).to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn controls_become_text_and_json_keeps_its_meaning() {
        let name = "é\x1b[2J\r\u{9b}\u{202e}\t\n";
        assert_eq!(inert(name), "é\\u001b[2J\\u000d\\u009b\\u202e\t\n");
        assert_eq!(serde_json::from_str::<String>(&inert(serde_json::json!(name))).unwrap(), name);
    }
}
