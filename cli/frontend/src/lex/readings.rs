//! The ways in which compilers read unusual bytes before they recognise tokens (C17, 5.1.1.2, phases 1 and 2).
//!
//! Some of these depend on the compiler or its options. The lexer reads all variants, and finds the directives of each.

use std::borrow::Cow;

use memchr::memmem;

/// Trigraphs that can change which directives a text has (C17, 5.2.1.1).
const TRIGRAPHS: [(&str, &str); 3] = [("??=", "#"), ("??/", "\\"), ("??'", "^")];

/// Returns the text itself, and the forms in which a compiler may find other tokens. Nearly all texts have none.
pub(crate) fn readings(bytes: &[u8]) -> Vec<Cow<'_, [u8]>> {
    let mut readings = vec![Cow::Borrowed(bytes)];
    let text = || String::from_utf8_lossy(bytes);
    let has_other_blanks = !bytes.is_ascii() && text().contains(is_other_blank);
    if has_other_blanks || has_unusual_line(bytes) {
        readings.push(regular(&text()).into());
    }
    if TRIGRAPHS.iter().any(|(trigraph, _)| memmem::find(bytes, trigraph.as_bytes()).is_some()) {
        let replace =
            |text: String, (trigraph, meaning): &(&str, &str)| text.replace(trigraph, meaning);
        readings.push(regular(&TRIGRAPHS.iter().fold(text().into_owned(), replace)).into());
    }
    readings
}

/// Returns the length of a backslash with blanks and a line end at the beginning of a text, or 0 if there is none.
pub(crate) fn continuation(text: &[u8]) -> usize {
    let Some(rest) = text.strip_prefix(b"\\") else { return 0 };
    let blanks =
        rest.iter().take_while(|it| matches!(it, b' ' | b'\t' | b'\r' | 0x0b | 0x0c)).count();
    if rest.get(blanks) == Some(&b'\n') { blanks + 2 } else { 0 }
}

/// Returns a text with its continued lines joined.
pub(super) fn without_continuations(bytes: &[u8]) -> Cow<'_, [u8]> {
    let (mut joined, mut copied) = (Vec::new(), 0);
    for at in memchr::memchr_iter(b'\\', bytes) {
        if let length @ 1.. = continuation(&bytes[at..]) {
            joined.extend_from_slice(&bytes[copied..at]);
            copied = at + length;
        }
    }
    if copied == 0 {
        return bytes.into();
    }
    joined.extend_from_slice(&bytes[copied..]);
    joined.into()
}

/// Returns true if there is a NUL, a line that ends with a carriage return alone, or one that continues within a token.
fn has_unusual_line(bytes: &[u8]) -> bool {
    let is_visible = |at: usize| bytes.get(at).is_some_and(|byte| !byte.is_ascii_whitespace());
    memchr::memchr3_iter(0, b'\r', b'\\', bytes).any(|at| match bytes[at..] {
        [b'\r', b'\n', ..] => false,
        [b'\\', ..] => {
            let length = continuation(&bytes[at..]);
            length > 0 && at > 0 && is_visible(at - 1) && is_visible(at + length)
        }
        _ => true,
    })
}

/// Returns true for the characters outside ASCII that clang takes for blanks.
fn is_other_blank(character: char) -> bool {
    !character.is_ascii() && (character.is_whitespace() || character == '\u{180e}')
}

/// Returns a text with ordinary blanks and line ends, and without continued lines.
fn regular(text: &str) -> Vec<u8> {
    let text = text.replace("\r\n", "\n").replace('\r', "\n");
    let text = text.replace(|it| it == '\0' || is_other_blank(it), " ");
    without_continuations(text.as_bytes()).into_owned()
}
