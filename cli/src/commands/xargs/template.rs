//! The command of `mesh xargs`, in which replacement strings stand for items. They are those of GNU parallel.

use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::{OsStrExt, OsStringExt};

use crate::commands::pool::item::Part;

/// Characters with a meaning for the shell. A command of one word that contains one is run by a shell.
const SHELL_CHARACTERS: &[u8] = b" \t\n|&;<>()$`\\\"'*?[#~%";

#[derive(Clone, PartialEq, Eq, Debug)]
enum Piece {
    Text(Vec<u8>),
    /// All items, or the one at this position. 1 is the first, and -1 the last.
    Item(Option<isize>, Part),
    /// Number of the command.
    Number,
}

/// A command with replacement strings.
#[derive(Clone, Debug)]
pub(super) struct Template {
    words: Vec<Vec<Piece>>,
    /// The only word is the text of a shell.
    is_shell: bool,
}

impl Template {
    /// Parses a command. `replaced` is the text that stands for the whole item instead of `{}`. Without any
    /// replacement string, the items follow at the end.
    pub(super) fn new(command: &[OsString], replaced: Option<&str>) -> Self {
        let parse = |word: &OsString| pieces(word.as_bytes(), replaced);
        let mut words: Vec<Vec<Piece>> = command.iter().map(parse).collect();
        let is_shell = match command {
            [word] => word.as_bytes().iter().any(|byte| SHELL_CHARACTERS.contains(byte)),
            _ => false,
        };
        let has_items = words.iter().flatten().any(|piece| !matches!(piece, Piece::Text(_)));
        if !has_items {
            let items = Piece::Item(None, Part::Whole);
            match words.first_mut().filter(|_| is_shell) {
                Some(text) => text.extend([Piece::Text(b" ".to_vec()), items]),
                None => words.push(vec![items]),
            }
        }
        Self { words, is_shell }
    }

    /// Returns the words of the command for these items.
    pub(super) fn words(&self, items: &[OsString], number: u64) -> Vec<OsString> {
        let mut words: Vec<OsString> = Vec::new();
        for word in &self.words {
            match &word[..] {
                [Piece::Item(None, part)] if !self.is_shell => {
                    words.extend(items.iter().map(|item| part.of(item)));
                }
                pieces => {
                    let text = pieces.iter().flat_map(|piece| self.text(piece, items, number));
                    words.push(OsString::from_vec(text.collect()));
                }
            }
        }
        if self.is_shell {
            words.splice(0..0, ["sh".into(), "-c".into()]);
        }
        words
    }

    fn text(&self, piece: &Piece, items: &[OsString], number: u64) -> Vec<u8> {
        let (position, part) = match piece {
            Piece::Text(text) => return text.clone(),
            Piece::Number => return number.to_string().into_bytes(),
            Piece::Item(position, part) => (position, part),
        };
        let chosen = match position {
            None => items,
            Some(position) => {
                let before = if *position < 0 { items.len() } else { 0 };
                let at = before.checked_add_signed(position - isize::from(*position > 0));
                at.and_then(|at| items.get(at..=at)).unwrap_or_default()
            }
        };
        let texts: Vec<Vec<u8>> = chosen
            .iter()
            .map(|item| if self.is_shell { quoted(&part.of(item)) } else { part.of(item) })
            .map(OsString::into_vec)
            .collect();
        texts.join(&b' ')
    }
}

/// Splits a word at its replacement strings.
fn pieces(word: &[u8], replaced: Option<&str>) -> Vec<Piece> {
    let (mut pieces, mut text, mut rest) = (Vec::new(), Vec::new(), word);
    while let Some(first) = rest.first() {
        let found = match replaced.filter(|replaced| !replaced.is_empty()) {
            Some(replaced) if rest.starts_with(replaced.as_bytes()) => {
                Some((Piece::Item(None, Part::Whole), replaced.len()))
            }
            replaced => replacement(rest).filter(|(piece, _)| {
                replaced.is_none() || *piece != Piece::Item(None, Part::Whole)
            }),
        };
        match found {
            Some((piece, length)) => {
                if !text.is_empty() {
                    pieces.push(Piece::Text(std::mem::take(&mut text)));
                }
                pieces.push(piece);
                rest = &rest[length..];
            }
            None => {
                text.push(*first);
                rest = &rest[1..];
            }
        }
    }
    if !text.is_empty() || pieces.is_empty() {
        pieces.push(Piece::Text(text));
    }
    pieces
}

/// Parses the replacement string at the beginning of a text, and returns its length.
fn replacement(text: &[u8]) -> Option<(Piece, usize)> {
    let inner = text.strip_prefix(b"{")?;
    let end = inner.iter().position(|byte| *byte == b'}')?;
    let inner = &inner[..end];
    let digits = inner.iter().take_while(|byte| matches!(byte, b'0'..=b'9' | b'-')).count();
    let position: Option<isize> = match digits {
        0 => None,
        _ => Some(std::str::from_utf8(&inner[..digits]).ok()?.parse().ok().filter(|at| *at != 0)?),
    };
    let part = match &inner[digits..] {
        b"" => Part::Whole,
        b"." => Part::WithoutExtension,
        b"/" => Part::Name,
        b"//" => Part::Directory,
        b"/." => Part::NameWithoutExtension,
        b"#" if position.is_none() => return Some((Piece::Number, end + 2)),
        _ => return None,
    };
    Some((Piece::Item(position, part), end + 2))
}

/// Quotes a word for a shell, if necessary.
pub(super) fn quoted(word: &OsStr) -> OsString {
    let is_plain = |byte: &u8| byte.is_ascii_alphanumeric() || b"-_./=:,+@%".contains(byte);
    if !word.is_empty() && word.as_bytes().iter().all(is_plain) {
        return word.to_owned();
    }
    let mut text = vec![b'\''];
    for byte in word.as_bytes() {
        match byte {
            b'\'' => text.extend_from_slice(b"'\\''"),
            byte => text.push(*byte),
        }
    }
    text.push(b'\'');
    OsString::from_vec(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn words(command: &[&str], items: &[&str]) -> String {
        let command: Vec<OsString> = command.iter().map(OsString::from).collect();
        let items: Vec<OsString> = items.iter().map(OsString::from).collect();
        let words = Template::new(&command, None).words(&items, 7);
        words.iter().map(|word| word.to_str().unwrap()).collect::<Vec<_>>().join("|")
    }

    #[test]
    fn replacement_strings_have_the_meaning_of_gnu_parallel() {
        for (command, items, expected) in [
            (&["sort"][..], &["a b"][..], "sort|a b"),
            (&["cp", "{}", "{.}.old"], &["d/x.c"], "cp|d/x.c|d/x.old"),
            (&["echo", "{/}", "{//}", "{/.}", "{#}"], &["d/x.c"], "echo|x.c|d|x|7"),
            (&["echo", "{2}-{1/.}"], &["a/b.c", "e"], "echo|e-b"),
            (&["rm"], &["a", "b"], "rm|a|b"),
            (&["echo", "{#}"], &["a"], "echo|7"),
            (&["echo", "<{}>", "{x}", "{0}"], &["a", "b"], "echo|<a b>|{x}|{0}"),
            (&["sort {} | uniq"], &["it's"], "sh|-c|sort 'it'\\''s' | uniq"),
            (&["wc -l"], &["a b"], "sh|-c|wc -l 'a b'"),
            (&["echo", "{//}"], &["x", "/", "/a", "a//b", "a/b/", ""], "echo|.|/|/|a|a|."),
            (&["echo", "{.}"], &["a.b/", ".rc", "a.", "d.e/f", ".."], "echo|a.b/||a|d.e/f|."),
            (&["echo", "{/}"], &["a.b/", "/", "a/.."], "echo|||.."),
            (&["echo", "{-1}", "{-2/}", "{-3}", "{-}"], &["a/x", "b"], "echo|b|x||{-}"),
        ] {
            assert_eq!(words(command, items), expected, "{command:?}");
        }
    }

    #[test]
    fn another_text_may_stand_for_the_item() {
        let command: Vec<OsString> =
            ["echo", "%", "{}", "{.}"].iter().map(OsString::from).collect();
        let words = Template::new(&command, Some("%")).words(&["a.b".into()], 1);
        assert_eq!(words, ["echo", "a.b", "{}", "a"]);
    }
}
