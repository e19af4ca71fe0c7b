//! The command of `mesh xargs`, in which replacement strings stand for items. They are those of GNU parallel, or
//! with `-I` the one of xargs.

use std::collections::BTreeSet;
use std::ffi::{OsStr, OsString};
use std::ops::Range;
use std::os::unix::ffi::{OsStrExt, OsStringExt};

use mesh_recorder::{BuildError, ErrorKind};

use super::braces::{Braces, Meaning, describe_columns, perl_expression};
use super::refused;
use super::shell::{Shell, Surroundings};
use crate::item::Part;

/// Characters with a meaning for the shell. A command of one word that contains one is run by a shell.
const SHELL_CHARACTERS: &[u8] = b" \t\n|&;<>()$`\\\"'*?[#~%";

#[derive(Clone, PartialEq, Eq, Debug)]
enum Piece {
    Text(Vec<u8>),
    /// All items, or the one at this position. 1 is the first, and -1 the last.
    Item(Option<isize>, Part),
    /// Number of the command.
    Number,
    /// Number of its slot.
    Slot,
}

/// Numbers of a command. Both begin with 1.
#[derive(Clone, Copy, Default)]
pub(super) struct Numbers {
    /// Its place among all commands.
    pub(super) command: u64,
    /// The lowest number that no other command had when it started.
    pub(super) slot: u64,
}

/// Meaning of `x{}y` for the items `a` and `b`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Joining {
    /// The one word `xa by`.
    InWord,
    /// The words `xa` and `by`.
    Spread,
    /// The words `xay` and `xby`.
    Repeated,
}

/// The replacement strings that a command may have.
#[derive(Clone, Copy)]
pub(super) enum Syntax<'a> {
    /// Those of GNU parallel, for at most this number of items, and for columns with these names. Without any, the
    /// items follow at the end.
    Parallel(usize, &'a [OsString]),
    /// Only this text, which is not empty.
    Xargs(&'a str),
}

/// Program that starts a command.
#[derive(Clone)]
enum Starter {
    /// These words, if any, precede those of the command.
    Words(&'static [&'static str]),
    /// A shell with these words gets the command as one text.
    Shell(&'static [&'static str]),
    /// The items are the text, which decides about the shell.
    OfItems(Surroundings),
}

/// A command with replacement strings.
#[derive(Clone)]
pub(super) struct Template {
    starter: Starter,
    /// The words; for a shell, the parts of its text between blanks, and the blanks.
    words: Vec<Vec<Piece>>,
    joining: Joining,
    /// Messages about braces that may be meant in another way.
    pub(super) doubts: BTreeSet<String>,
}

impl Template {
    /// Parses a command. Fails if its meaning is not certain.
    pub(super) fn new(
        command: &[OsString],
        syntax: Syntax<'_>,
        joining: Joining,
        surroundings: Surroundings,
    ) -> Result<Self, BuildError> {
        let mut doubts = BTreeSet::new();
        if command.is_empty() {
            return Ok(Self {
                starter: Starter::OfItems(surroundings),
                words: Vec::new(),
                joining,
                doubts,
            });
        }
        let mut words = match syntax {
            Syntax::Parallel(width, names) => {
                parse_as_parallel(command, width, names, &mut doubts)?
            }
            Syntax::Xargs(replaced) => {
                command.iter().map(|word| parse_as_xargs(word.as_bytes(), replaced)).collect()
            }
        };
        let is_shell = match command {
            [word] => word.as_bytes().iter().any(|byte| SHELL_CHARACTERS.contains(byte)),
            _ => false,
        };
        let has_items = words.iter().flatten().any(|piece| !matches!(piece, Piece::Text(_)));
        if !has_items && matches!(syntax, Syntax::Parallel(1.., _)) {
            let items = Piece::Item(None, Part::Whole);
            match words.first_mut().filter(|_| is_shell) {
                Some(text) => text.extend([Piece::Text(b" ".to_vec()), items]),
                None => words.push(vec![items]),
            }
        }
        let starter = match &words[0][..] {
            pieces if is_shell => {
                // Items are quoted, so they have no say in the choice.
                let text = pieces.iter().flat_map(|piece| match piece {
                    Piece::Text(text) => &text[..],
                    _ => b"_",
                });
                let shell = Shell::of(&Vec::from_iter(text.copied()), &surroundings);
                words = split_at_blanks(pieces);
                Starter::Shell(shell.words())
            }
            [Piece::Text(name)] if surroundings.has_function(name) => {
                Starter::Words(&["bash", "-c", r#""$@""#, "bash"])
            }
            _ => Starter::Words(&[]),
        };
        if matches!(starter, Starter::Words(["bash", ..]) | Starter::Shell(["bash", ..]))
            && !surroundings.has_program("bash")
        {
            let hint = "install bash, or name a shell: sh -c 'TEXT' sh {}";
            return Err(refused(
                ErrorKind::NoCommand,
                "the command needs bash, which is not in PATH",
                hint,
            ));
        }
        Ok(Self { starter, words, joining, doubts })
    }

    pub(super) fn has_slots(&self) -> bool {
        self.words.iter().flatten().any(|piece| *piece == Piece::Slot)
    }

    /// Returns the bytes that the kernel needs for the arguments of the command for these items.
    pub(super) fn size(&self, items: &[OsString]) -> usize {
        let words = self.words(items, Numbers::default());
        words.iter().map(|word| word.len() + 1 + size_of::<usize>()).sum()
    }

    /// Returns the words of the command for these items. There is at least one.
    pub(super) fn words(&self, items: &[OsString], numbers: Numbers) -> Vec<OsString> {
        let expanded = self.words.iter().map(|word| self.expand(word, items, numbers));
        let (first, rest) = match &self.starter {
            Starter::Words(first) => (*first, expanded.flatten().collect()),
            Starter::Shell(shell) => {
                (*shell, vec![expanded.flat_map(|words| words.join(&b' ')).collect()])
            }
            Starter::OfItems(surroundings) => {
                let text = items.join(OsStr::new(" ")).into_vec();
                (Shell::of(&text, surroundings).words(), vec![text])
            }
        };
        let mut words = Vec::from_iter(first.iter().map(OsString::from));
        words.extend(rest.into_iter().map(OsString::from_vec));
        words.resize(words.len().max(1), OsString::new());
        words
    }

    /// Returns the words that one word of the template becomes.
    fn expand(&self, word: &[Piece], items: &[OsString], numbers: Numbers) -> Vec<Vec<u8>> {
        let is_all = |piece: &Piece| matches!(piece, Piece::Item(None, _));
        let joined = |meant: &[OsString]| -> Vec<u8> {
            word.iter()
                .flat_map(|piece| self.texts(piece, items, meant, numbers).join(&b' '))
                .collect()
        };
        match (word, self.joining) {
            ([piece], _) if is_all(piece) => self.texts(piece, items, items, numbers),
            ([piece], Joining::Repeated) => self.texts(piece, items, items, numbers),
            (_, Joining::Repeated) if items.len() > 1 && word.iter().any(is_all) => {
                items.chunks(1).map(joined).collect()
            }
            (_, Joining::Spread) => word.iter().fold(vec![Vec::new()], |mut words, piece| {
                let mut texts = self.texts(piece, items, items, numbers).into_iter();
                let last = words.len() - 1;
                words[last].extend(texts.next().unwrap_or_default());
                words.extend(texts);
                words
            }),
            _ => vec![joined(items)],
        }
    }

    /// Returns the texts of a piece. Positions refer to `items`, and `{}` stands for those that are `meant`.
    fn texts(
        &self,
        piece: &Piece,
        items: &[OsString],
        meant: &[OsString],
        numbers: Numbers,
    ) -> Vec<Vec<u8>> {
        let (chosen, part) = match piece {
            Piece::Text(text) => return vec![text.clone()],
            Piece::Number => return vec![numbers.command.to_string().into_bytes()],
            Piece::Slot => return vec![numbers.slot.to_string().into_bytes()],
            Piece::Item(None, part) => (meant, part),
            Piece::Item(Some(position), part) => {
                let before = if *position < 0 { items.len() } else { 0 };
                let at = before.checked_add_signed(position - isize::from(*position > 0));
                (at.and_then(|at| items.get(at..=at)).unwrap_or_default(), part)
            }
        };
        let is_shell = matches!(self.starter, Starter::Shell(_));
        let parts = chosen.iter().map(|item| part.of(item));
        parts.map(|text| if is_shell { quoted(&text) } else { text }.into_vec()).collect()
    }
}

/// Splits the text of a shell before and after each run of blanks.
fn split_at_blanks(pieces: &[Piece]) -> Vec<Vec<Piece>> {
    let split = pieces.iter().flat_map(|piece| match piece {
        Piece::Text(text) => {
            let runs =
                text.chunk_by(|one, next| one.is_ascii_whitespace() == next.is_ascii_whitespace());
            runs.map(|run| Piece::Text(run.to_vec())).collect()
        }
        other => vec![other.clone()],
    });
    let is_blank =
        |piece: &Piece| matches!(piece, Piece::Text(text) if text.trim_ascii().is_empty());
    Vec::from_iter(split)
        .chunk_by(|one, next| is_blank(one) == is_blank(next))
        .map(<[Piece]>::to_vec)
        .collect()
}

/// Splits a word at each occurrence of a text.
fn parse_as_xargs(word: &[u8], replaced: &str) -> Vec<Piece> {
    let found = memchr::memmem::find_iter(word, replaced);
    pieces(word, found.map(|at| (at..at + replaced.len(), Piece::Item(None, Part::Whole))))
}

/// Splits each word at the replacement strings of GNU parallel.
fn parse_as_parallel(
    command: &[OsString],
    width: usize,
    names: &[OsString],
    doubts: &mut BTreeSet<String>,
) -> Result<Vec<Vec<Piece>>, BuildError> {
    let refused = |text: &[u8], reason: &str| {
        let hint =
            "if it is text for the command, add -I TEXT, which replaces only TEXT, such as -I{}";
        refused(ErrorKind::Usage, format_args!("{} {reason}", String::from_utf8_lossy(text)), hint)
    };
    if let Some(text) = perl_expression(command.join(OsStr::new(" ")).as_bytes()) {
        return Err(refused(text, "is an expression in Perl, which mesh does not evaluate"));
    }
    let (mut words, mut misread) = (Vec::new(), None);
    for (nth, word) in command.iter().map(|word| word.as_bytes()).enumerate() {
        let follows_option =
            command[..nth].last().is_some_and(|it| matches!(it.as_bytes(), [b'-', .., b'c']));
        let has_parameters = follows_option && nth + 1 < command.len();
        let mut found = Vec::new();
        for braces in (0..word.len()).filter_map(|at| Braces::at(word, at)) {
            let place = braces.before.len()..word.len() - braces.after.len();
            let typed = String::from_utf8_lossy(&word[place.clone()]);
            match braces.meaning(width, names, has_parameters) {
                Meaning::Text => {}
                Meaning::Item(position, part) => found.push((place, Piece::Item(position, part))),
                Meaning::Number => found.push((place, Piece::Number)),
                Meaning::Slot => found.push((place, Piece::Slot)),
                Meaning::FirstColumn(position, part) => {
                    doubts.insert(format!("{typed} names several columns, and stands for the first; a number selects another"));
                    found.push((place, Piece::Item(Some(position), part)));
                }
                Meaning::NoColumn => {
                    let reason = format!("is no column: {}", describe_columns(names));
                    doubts.insert(format!("{typed} stays as it is, because it {reason}"));
                    if braces.is_in_header(names) {
                        misread.get_or_insert_with(|| refused(&word[place], &reason));
                    }
                }
                Meaning::Refused(reason) => return Err(refused(&word[place], reason)),
            }
        }
        words.push(pieces(word, found));
    }
    // A command that uses some column has understood the header. Its other braces may be those of jq or awk.
    let uses_column = words.iter().flatten().any(|piece| matches!(piece, Piece::Item(..)));
    misread.filter(|_| !uses_column).map_or(Ok(words), Err)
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
pub fn left_alone(command: &[OsString], replaced: &str) -> Option<&'static str> {
    let is_used = |text: &&str| command.iter().any(|word| word.to_string_lossy().contains(text));
    ["{.}", "{/}", "{//}", "{/.}", "{#}", "{%}"]
        .into_iter()
        .filter(|it| *it != replaced)
        .find(is_used)
}

/// Formats a command for a shell.
pub fn line_of(words: &[impl AsRef<OsStr>]) -> OsString {
    Vec::from_iter(words.iter().map(|word| quoted(word.as_ref()))).join(OsStr::new(" "))
}

/// Quotes a word for a shell, if necessary.
fn quoted(word: &OsStr) -> OsString {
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

    fn parse(command: &[&str], syntax: Syntax<'_>) -> Result<Template, BuildError> {
        let command: Vec<OsString> = command.iter().map(OsString::from).collect();
        Template::new(&command, syntax, Joining::InWord, Surroundings::default())
    }

    fn words(command: &[&str], items: &[&str]) -> String {
        let items: Vec<OsString> = items.iter().map(OsString::from).collect();
        let words = parse(command, Syntax::Parallel(3, &[]))
            .unwrap()
            .words(&items, Numbers { command: 7, slot: 2 });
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
            (&["echo", "{#}", "{%}"], &["a"], "echo|7|2"),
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
        assert_eq!(
            template.words(&["a.b".into()], Numbers::default()),
            ["echo", "a.ba.b", "{}", "{.}", "{a.b}"]
        );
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
        let all = "{1%} {1#} {##} {0#} {..} {/..} {+/} {2+.} {=s/a/b/=} {1=if(1){uc}=} {2} {-2.} a{4} \
                   [0-9]{1} ${1} {%.c}.o out/{#in/} {/a/b} {:-x} {:1:2} {^^a} {choose_k}";
        for text in all.split(' ') {
            assert!(parse(&["p", text], Syntax::Parallel(1, &[])).is_err(), "{text}");
        }
        assert!(parse(&["p", "{=", "uc", "=}"], Syntax::Parallel(1, &[])).is_err());
    }
}
