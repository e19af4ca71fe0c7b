//! The time at the start of each line of a log, in the form that `tracing` writes: RFC 3339, in UTC.

use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::time::{FormatTime, SystemTime};

/// Form of a timestamp and its space. Each zero stands for a digit.
const FORM: &str = "0000-00-00T00:00:00.000000Z ";

/// Puts the current time before each line that has no timestamp yet.
pub(super) fn add(text: &str) -> String {
    let mut now = String::new();
    // Writing to a string cannot fail.
    let _ = SystemTime.format_time(&mut Writer::new(&mut now));
    let stamped =
        |line: &str| if has_timestamp(line) { line.to_owned() } else { format!("{now} {line}") };
    text.split_inclusive('\n').map(stamped).collect()
}

/// Returns a line without its timestamp.
pub(crate) fn strip(line: &str) -> &str {
    if has_timestamp(line) { &line[FORM.len()..] } else { line }
}

fn has_timestamp(line: &str) -> bool {
    let form = line.bytes().map(|byte| if byte.is_ascii_digit() { b'0' } else { byte });
    form.take(FORM.len()).eq(FORM.bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_line_gets_one_timestamp() {
        let text = add("mesh: one\nhint: two\n");
        assert!(text.lines().all(has_timestamp), "{text}");
        assert_eq!(Vec::from_iter(text.lines().map(strip)), ["mesh: one", "hint: two"]);
        assert_eq!(add(&text), text);
        assert_eq!(strip("2026-03-01 was a Sunday"), "2026-03-01 was a Sunday");
    }
}
