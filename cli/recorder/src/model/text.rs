//! Texts of other members, and words in scripts.

use std::ffi::OsStr;
use std::fmt;

use serde::{Deserialize, Serialize};

/// Maximum length of the text of another member, in characters.
const CHARS_MAX: usize = 500;

/// A path, a name or a message for people. It is safe for a terminal, whichever member has chosen it.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[serde(from = "String")]
pub struct Text(String);

impl<T: AsRef<OsStr>> From<T> for Text {
    fn from(text: T) -> Self {
        Self(printable(&text.as_ref().to_string_lossy()))
    }
}

impl PartialEq<&str> for Text {
    fn eq(&self, other: &&str) -> bool {
        self.0 == *other
    }
}

impl fmt::Display for Text {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// Makes the text of another member safe for a terminal.
pub(crate) fn printable(text: &str) -> String {
    text.chars().filter(|it| !it.is_control()).take(CHARS_MAX).collect()
}

/// Returns true if a text has a word, other than as a part of a longer name.
pub(crate) fn has_word(text: &(impl AsRef<[u8]> + ?Sized), word: &str) -> bool {
    let is_of_name =
        |it: Option<&u8>| it.is_some_and(|it| it.is_ascii_alphanumeric() || *it == b'_');
    let (text, word) = (text.as_ref(), word.as_bytes());
    memchr::memmem::find_iter(text, word).any(|at| {
        !(is_of_name(word.first()) && is_of_name(text[..at].last())
            || is_of_name(word.last()) && is_of_name(text.get(at + word.len())))
    })
}
