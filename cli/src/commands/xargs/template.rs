//! The command of `mesh xargs`, in which replacement strings stand for items. They are those of GNU parallel, or
//! with `-I` the one of xargs.

use std::ffi::{OsStr, OsString};
use std::ops::Range;
use std::os::unix::ffi::{OsStrExt, OsStringExt};

use mesh_runner::Part;

use super::braces::{Braces, Meaning, perl_expression};
use super::shell::{Shell, Surroundings};
use crate::error::CliError;
use crate::exit;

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

/// The replacement strings that a command may have.
#[derive(Clone, Copy)]
pub(super) enum Syntax<'a> {
    /// Those of GNU parallel, for at most this number of items. Without any, the items follow at the end.
    Parallel(usize),
    /// Only this text, which is not empty.
    Xargs(&'a str),
}

/// A command with replacement strings.
#[derive(Clone, Debug)]
pub(super) struct Template {
    /// Words that start a shell, if the command needs one.
    shell: &'static [&'static str],
    words: Vec<Vec<Piece>>,
    /// The only word is the text of a shell.
    is_shell: bool,
}

impl Template {
    /// Parses a command. Fails if its meaning is not certain.
    pub(super) fn new(
        command: &[OsString],
        syntax: Syntax<'_>,
        surroundings: &Surroundings,
    ) -> Result<Self, CliError> {
        let mut words = match syntax {
            Syntax::Parallel(width) => parse_as_parallel(command, width)?,
            Syntax::Xargs(replaced) => {
                command.iter().map(|word| parse_as_xargs(word.as_bytes(), replaced)).collect()
            }
        };
        let is_shell = match command {
            [word] => word.as_bytes().iter().any(|byte| SHELL_CHARACTERS.contains(byte)),
            _ => false,
        };
        let has_items = words.iter().flatten().any(|piece| !matches!(piece, Piece::Text(_)));
        if !has_items && matches!(syntax, Syntax::Parallel(_)) {
            let items = Piece::Item(None, Part::Whole);
            match words.first_mut().filter(|_| is_shell) {
                Some(text) => text.extend([Piece::Text(b" ".to_vec()), items]),
                None => words.push(vec![items]),
            }
        }
        let shell: &[&str] = match words.first().map(Vec::as_slice) {
            Some(pieces) if is_shell => {
                // Items are quoted, so they have no say in the choice.
                let text = pieces.iter().flat_map(|piece| match piece {
                    Piece::Text(text) => &text[..],
                    _ => b"_",
                });
                Shell::of(&Vec::from_iter(text.copied()), surroundings).words()
            }
            Some([Piece::Text(name)]) if surroundings.has_function(name) => {
                &["bash", "-c", r#""$@""#, "bash"]
            }
            _ => &[],
        };
        if shell.first() == Some(&"bash") && !surroundings.has_program("bash") {
            return Err(CliError::new(
                exit::NO_COMMAND,
                "the command needs bash, which is not in PATH",
            )
            .hint("install bash, or name a shell: sh -c 'TEXT' sh {}"));
        }
        Ok(Self { shell, words, is_shell })
    }

    /// Returns the words of the command for these items.
    pub(super) fn words(&self, items: &[OsString], number: u64) -> Vec<OsString> {
        let mut words = Vec::from_iter(self.shell.iter().map(OsString::from));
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

/// Splits a word at each occurrence of a text.
fn parse_as_xargs(word: &[u8], replaced: &str) -> Vec<Piece> {
    let found = memchr::memmem::find_iter(word, replaced);
    pieces(word, found.map(|at| (at..at + replaced.len(), Piece::Item(None, Part::Whole))))
}

/// Splits each word at the replacement strings of GNU parallel.
fn parse_as_parallel(command: &[OsString], width: usize) -> Result<Vec<Vec<Piece>>, CliError> {
    let refused = |text: &[u8], reason: &str| {
        CliError::new(exit::USAGE, format_args!("{} {reason}", String::from_utf8_lossy(text)))
            .hint("if it is text for the command, add -I{}, which replaces only {}")
    };
    if let Some(text) = perl_expression(command.join(OsStr::new(" ")).as_bytes()) {
        return Err(refused(text, "is an expression in Perl, which mesh does not evaluate"));
    }
    let mut words = Vec::new();
    for (nth, word) in command.iter().map(|word| word.as_bytes()).enumerate() {
        let follows_option =
            command[..nth].last().is_some_and(|it| matches!(it.as_bytes(), [b'-', .., b'c']));
        let has_parameters = follows_option && nth + 1 < command.len();
        let mut found = Vec::new();
        for braces in (0..word.len()).filter_map(|at| Braces::at(word, at)) {
            let place = braces.before.len()..word.len() - braces.after.len();
            match braces.meaning(width, has_parameters) {
                Meaning::Text => {}
                Meaning::Item(position, part) => found.push((place, Piece::Item(position, part))),
                Meaning::Number => found.push((place, Piece::Number)),
                Meaning::Refused(reason) => return Err(refused(&word[place], reason)),
            }
        }
        words.push(pieces(word, found));
    }
    Ok(words)
}

/// Returns the replacement strings of a word, which are in order and apart, with the text around them.
fn pieces(word: &[u8], found: impl IntoIterator<Item = (Range<usize>, Piece)>) -> Vec<Piece> {
    let (mut pieces, mut done) = (Vec::new(), 0);
    for (place, piece) in found {
        pieces.extend((done < place.start).then(|| Piece::Text(word[done..place.start].to_vec())));
        pieces.push(piece);
        done = place.end;
    }
    if done < word.len() || pieces.is_empty() {
        pieces.push(Piece::Text(word[done..].to_vec()));
    }
    pieces
}

/// Returns a replacement string of GNU parallel that `-I` leaves in a command, although its author may expect otherwise.
pub(super) fn left_alone(command: &[OsString], replaced: &str) -> Option<&'static str> {
    let is_used = |text: &&str| command.iter().any(|word| word.to_string_lossy().contains(text));
    ["{.}", "{/}", "{//}", "{/.}", "{#}"].into_iter().filter(|it| *it != replaced).find(is_used)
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

    fn parse(command: &[&str], syntax: Syntax<'_>) -> Result<Template, CliError> {
        let command: Vec<OsString> = command.iter().map(OsString::from).collect();
        Template::new(&command, syntax, &Surroundings::default())
    }

    fn words(command: &[&str], items: &[&str]) -> String {
        let items: Vec<OsString> = items.iter().map(OsString::from).collect();
        let words = parse(command, Syntax::Parallel(3)).unwrap().words(&items, 7);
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
    fn another_text_is_the_only_one_that_stands_for_the_item() {
        let template = parse(&["echo", "%%", "{}", "{.}", "{%}"], Syntax::Xargs("%")).unwrap();
        assert_eq!(template.words(&["a.b".into()], 1), ["echo", "a.ba.b", "{}", "{.}", "{a.b}"]);
    }

    #[test]
    fn braces_of_other_languages_are_text() {
        for text in [
            "{print $1}",
            "{n=1} END {print n}",
            "${x} ${x%.c} ${#x} ${1%.c} ${x:=}",
            "s/[0-9]{4}/Y/",
            r"\d{4}(ab){5}x{1,2}",
            "{in,out}",
            "x{,.old}",
            "{%s}",
            "/a/{/b/d}",
            "print('{:2} {host}')",
        ] {
            assert_eq!(words(&["p", text], &["a"]), format!("p|{text}|a"));
        }
        assert_eq!(words(&["sh", "-c", "p ${1} ${#}", "sh"], &["a"]), "sh|-c|p ${1} ${#}|sh|a");
    }

    #[test]
    fn uncertain_replacement_strings_are_refused() {
        let all = "{%} {1%} {1#} {##} {0#} {..} {/..} {+/} {2+.} {=s/a/b/=} {1=if(1){uc}=} {2} {-2.} a{4} \
                   [0-9]{1} ${1} {%.c}.o out/{#in/} {/a/b} {:-x} {:1:2} {^^a} {choose_k}";
        for text in all.split(' ') {
            assert!(parse(&["p", text], Syntax::Parallel(1)).is_err(), "{text}");
        }
        assert!(parse(&["p", "{=", "uc", "=}"], Syntax::Parallel(1)).is_err());
    }
}
