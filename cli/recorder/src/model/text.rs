//! Texts of other members, and words in scripts.

/// Maximum length of the text of another member, in characters.
const CHARS_MAX: usize = 500;

/// Makes the text of another member safe for a terminal.
pub(crate) fn printable(text: &str) -> String {
    text.chars().filter(|it| !it.is_control()).take(CHARS_MAX).collect()
}

/// Returns true if a text has a word, other than as a part of a longer name.
pub(crate) fn has_word(text: &str, word: &str) -> bool {
    let is_of_name = |it: char| it.is_ascii_alphanumeric() || it == '_';
    text.match_indices(word).any(|(at, _)| {
        !(word.starts_with(is_of_name) && text[..at].ends_with(is_of_name)
            || word.ends_with(is_of_name) && text[at + word.len()..].starts_with(is_of_name))
    })
}
