//! Texts that come from other members.

/// Maximum length of such a text, in characters.
const CHARS_MAX: usize = 500;

/// Makes the text of another member safe for a terminal.
pub(crate) fn printable(text: &str) -> String {
    text.chars().filter(|it| !it.is_control()).take(CHARS_MAX).collect()
}
