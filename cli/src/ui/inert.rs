//! Keeps the names and texts of users from controlling the terminal when they appear in a line of mesh.

use std::fmt::{Display, Write as _};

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
pub(crate) fn is_control(letter: char) -> bool {
    letter.is_control() || matches!(letter, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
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
