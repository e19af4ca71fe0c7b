//! The essence of a C or C++ text: all that can reach the object of a compile without messages.
//!
//! That is its tokens with their lines and columns, and the indentation of the lines between them, which decides about
//! `-Wmisleading-indentation`. Ordinary comments are no part of it, nor are the lines of simple directives. A simple
//! definition is kept apart, because it counts only in units that can use its name. Where compilers or their dialects
//! may disagree about what is a comment, the whole text counts.

use std::hash::BuildHasher as _;
use std::ops::Range;

use memchr::memmem;
use mesh_protocol::name::{Digest, Hasher};
use serde::{Deserialize, Serialize};

use crate::lex::is_word_byte;
use crate::lex::readings::{continuation, readings};

/// Length of a line, in bytes, above which GCC may stop to count columns.
const LINE_BYTES_MAX: usize = 2000;

/// Directives that expand no macro, and so cannot learn their line.
const UNPLACED: &[&[u8]] = &[b"define", b"undef", b"ifdef", b"ifndef", b"else", b"endif"];

/// Identifiers about which the preprocessor may warn, even in a macro that nothing uses.
const NAMED_OPERATORS: &str =
    "and and_eq bitand bitor compl not not_eq or or_eq xor xor_eq defined";

/// Tokens of later standards, at which a lexer may warn.
const NEW_TOKENS: [&str; 2] = ["<=>", "^^"];

/// Parts of options and pragmas with which a compiler reads comments, blanks or unused macros.
const READING: &[&str] = &[
    "analyzer",
    "c90-c99-compat",
    "documentation",
    "everything",
    "fallthrough=1",
    "traditional",
    "whitespace",
];

/// Hash of an identifier or a number. A collision only makes a macro count.
pub(super) type Word = u64;

pub(super) fn word(text: &[u8]) -> Word {
    foldhash::fast::FixedState::default().hash_one(text)
}

/// Returns true if an option, or a pragma with it, makes a compiler read more than the essence.
pub(super) fn reads_all(option: &[u8]) -> bool {
    !option.starts_with(b"-Wno-")
        && READING.iter().any(|it| memmem::find(option, it.as_bytes()).is_some())
}

/// A definition that has no effect unless its name is used or defined again.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Definition {
    pub(super) name: Box<[u8]>,
    /// Words after the name.
    pub(super) words: Vec<Word>,
    /// Digest of its text and its position among the other tokens.
    pub(super) digest: Digest,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Essence {
    /// Digest of everything but the definitions.
    pub(super) digest: Digest,
    pub(super) definitions: Vec<Definition>,
    /// Words outside of these and of comments, each once. Those in strings count, because pragmas expand them.
    pub(super) words: Vec<Word>,
    /// True if it has tokens outside of directives.
    pub(super) has_code: bool,
    /// True if a pragma may have an option that [reads all](reads_all).
    pub(super) is_read: bool,
}

impl Essence {
    /// Without `is_own`, only the words of the result count, and they include those of all definitions.
    pub(super) fn of(text: &[u8], is_own: bool) -> Self {
        let readings = readings(text);
        let lines = (readings.len() == 1).then(|| lines(text)).flatten();
        let mut essence = match lines {
            Some(lines) => Self::of_lines(text, &lines, is_own),
            None => Self {
                digest: Digest::of(text),
                definitions: Vec::new(),
                words: readings.iter().flat_map(|it| words(it)).map(word).collect(),
                has_code: true,
                is_read: readings
                    .iter()
                    .any(|it| it.split(|it| *it == b'\n').any(has_reading_pragma)),
            },
        };
        essence.words.sort_unstable();
        essence.words.dedup();
        essence
    }

    fn of_lines(text: &[u8], lines: &[Line], is_own: bool) -> Self {
        let (mut kept, mut definitions, mut found) = (Hasher::new(), Vec::new(), Vec::new());
        let is_code = |line: &Line| line.has_tokens() && !line.is_directive(text);
        let first = lines.iter().position(is_code).unwrap_or(lines.len());
        let among_code = first..lines.iter().rposition(is_code).map_or(0, |last| last + 1);
        let (mut number, mut position, mut follows_test) = (0_usize, 0_usize, false);
        let (mut tokens, mut is_read) = (Vec::new(), false);
        for (index, line) in lines.iter().enumerate() {
            let whole = &text[line.whole.clone()];
            line.write_tokens(text, &mut tokens);
            is_read |= has_reading_pragma(&tokens);
            if !is_own {
                found.extend(words(&tokens).map(word));
                continue;
            }
            if among_code.contains(&index) {
                kept.update(&[1 + u8::from(line.is_directive(text))]);
                whole.split(|it| *it == b'\n').for_each(|part| add(&mut kept, indentation(part)));
            }
            // clang compares the first definition with the name of the header's guard.
            let definition =
                simple_definition(&tokens).filter(|_| !follows_test && !line.has_odd_comment);
            if let Some((name, rest)) = definition {
                let digest = Digest::of(&[&position.to_le_bytes()[..], &tokens].concat());
                let words = words(rest).map(word).collect();
                definitions.push(Definition { name: name.into(), words, digest });
            } else if line.has_tokens() {
                let place = if is_unplaced(&tokens) { usize::MAX } else { number };
                kept.update(&[0]);
                kept.update(&place.to_le_bytes());
                add(&mut kept, &tokens);
                found.extend(words(&tokens).map(word));
                (position, follows_test) = (position + 1, is_test(&tokens));
            }
            number += memchr::memchr_iter(b'\n', whole).count();
        }
        kept.update(&[3, u8::from(text.is_empty() || text.ends_with(b"\n"))]);
        let has_code = !among_code.is_empty();
        Self { digest: kept.finish(), definitions, words: found, has_code, is_read }
    }
}

/// Hashes a part so that its end is known.
pub(super) fn add(hasher: &mut Hasher, part: &[u8]) {
    hasher.update(&part.len().to_le_bytes());
    hasher.update(part);
}

pub(super) fn words(text: &[u8]) -> impl Iterator<Item = &[u8]> {
    text.split(|it| !it.is_ascii_alphanumeric() && *it != b'_').filter(|it| !it.is_empty())
}

fn has_reading_pragma(line: &[u8]) -> bool {
    memmem::find(line, b"\"-W").is_some_and(|at| {
        reads_all(&line[at + 1..]) && words(&line[..at]).last().is_none_or(|it| it != b"ignored")
    })
}

/// Returns the blanks at the beginning of a line, or a mark if nothing follows them.
fn indentation(line: &[u8]) -> &[u8] {
    match line.trim_ascii_start().len() {
        0 => b"blank",
        rest => &line[..line.len() - rest],
    }
}

/// Splits a directive into its name and the rest.
fn directive(tokens: &[u8]) -> Option<(&[u8], &[u8])> {
    let rest = tokens.trim_ascii_start().strip_prefix(b"#")?.trim_ascii_start();
    Some(rest.split_at(rest.iter().take_while(|it| is_word_byte(**it)).count()))
}

fn is_unplaced(tokens: &[u8]) -> bool {
    directive(tokens).is_some_and(|(name, rest)| match (name, rest.trim_ascii()) {
        (b"include", [b'"', .., b'"'] | [b'<', .., b'>']) | (b"pragma", b"once") => true,
        _ => UNPLACED.contains(&name),
    })
}

fn is_test(tokens: &[u8]) -> bool {
    directive(tokens).is_some_and(|(name, _)| name == b"ifndef" || name == b"if")
}

/// Returns the name and the rest of a definition that every compiler accepts in silence.
fn simple_definition(tokens: &[u8]) -> Option<(&[u8], &[u8])> {
    let (_, rest) = directive(tokens).filter(|(name, _)| *name == b"define")?;
    let name = words(rest).next().filter(|name| rest.trim_ascii_start().starts_with(name))?;
    let is_ordinary = |it: &[u8]| {
        // C++ reserves each name with two underscores in a row.
        !it.starts_with(b"_")
            && memmem::find(it, b"__").is_none()
            && !NAMED_OPERATORS.split(' ').any(|known| known.as_bytes() == it)
    };
    let is_identifier =
        |it: &[u8]| words(it).next() == Some(it) && it[0].is_ascii_alphabetic() && is_ordinary(it);
    // Keywords have no capitals.
    (is_identifier(name) && name.iter().any(u8::is_ascii_uppercase)).then_some(())?;
    let after = &rest.trim_ascii_start()[name.len()..];
    let body = match after {
        [b'(', list @ ..] => {
            let (list, body) = list.split_at(memchr::memchr(b')', list)?);
            let all = Vec::from_iter(list.split(|it| *it == b',').map(<[u8]>::trim_ascii));
            let is_new = |(at, it): (usize, &&[u8])| is_identifier(it) && !all[..at].contains(it);
            (list.is_empty() || all.iter().enumerate().all(is_new)).then_some(&body[1..])?
        }
        [] | [b' ' | b'\t', ..] => after,
        _ => return None,
    };
    let parts = Vec::from_iter(body.split(|it| *it == b'"'));
    let is_plain = |(at, part): (usize, &&[u8])| {
        // A word beside a string is its prefix or its suffix.
        let is_apart = |end: Option<&u8>| end.is_none_or(|it| !is_word_byte(*it));
        let is_usual =
            |it: &u8| it.is_ascii_alphanumeric() || b" \t_()[]{},;.+-*/&|^~!=<>?".contains(it);
        match at % 2 {
            1 => part.iter().all(|it| (b' '..=b'~').contains(it) && *it != b'\\'),
            _ => {
                part.iter().all(is_usual)
                    && words(part).all(is_ordinary)
                    && NEW_TOKENS.iter().all(|it| memmem::find(part, it.as_bytes()).is_none())
                    && (at == 0 || is_apart(part.first()))
                    && (at + 1 == parts.len() || is_apart(part.last()))
            }
        }
    };
    let is_simple = parts.len() % 2 == 1 && parts.iter().enumerate().all(is_plain);
    (is_simple && !tokens.contains(&b'\n') && memmem::find(tokens, b"??").is_none())
        .then_some((name, after))
}

/// A line as the preprocessor sees it: comments and backslashes continue it.
struct Line {
    whole: Range<usize>,
    /// End of its last token. An odd comment counts as one.
    end: usize,
    /// Its ordinary comments.
    comments: Vec<Range<usize>>,
    has_odd_comment: bool,
}

impl Line {
    fn has_tokens(&self) -> bool {
        self.end > self.whole.start
    }

    fn is_directive(&self, text: &[u8]) -> bool {
        text[self.whole.clone()].trim_ascii_start().starts_with(b"#")
    }

    /// Writes the line up to its last token, with comments that keep only their form.
    fn write_tokens(&self, text: &[u8], tokens: &mut Vec<u8>) {
        let start = self.whole.start;
        tokens.clear();
        tokens.extend_from_slice(&text[start..self.end]);
        for comment in self.comments.iter().filter(|it| it.end <= self.end) {
            let inside = &mut tokens[comment.start - start..comment.end - start];
            // Other characters have other widths.
            let narrow = inside.iter_mut().filter(|it| it.is_ascii_graphic());
            narrow.for_each(|byte| *byte = b'@');
        }
    }
}

/// Returns the lines of a text, or `None` if it is not certain where its comments are.
fn lines(text: &[u8]) -> Option<Vec<Line>> {
    let has_long_line = text.split(|it| *it == b'\n').any(|it| it.len() > LINE_BYTES_MAX);
    // A backslash could continue a line into the delimiter of a comment.
    let splits_delimiter = |at: usize| {
        let length = continuation(&text[at..]);
        length > 0
            && at > 0
            && b"/*".contains(&text[at - 1])
            && text.get(at + length).is_some_and(|it| b"/*".contains(it))
    };
    (!has_long_line && !memchr::memchr_iter(b'\\', text).any(splits_delimiter)).then_some(())?;
    let (mut lines, mut at) = (Vec::new(), 0);
    while at < text.len() {
        let line = line_at(text, at)?;
        at = line.whole.end;
        lines.push(line);
    }
    Some(lines)
}

fn line_at(text: &[u8], start: usize) -> Option<Line> {
    let mut line =
        Line { whole: start..start, end: start, comments: Vec::new(), has_odd_comment: false };
    let mut at = start;
    while let Some(byte) = text.get(at).filter(|it| **it != b'\n') {
        let (from, rest) = (at, &text[at..]);
        at += match rest {
            [b'/', b'*', inside @ ..] => memmem::find(inside, b"*/")? + 4,
            [b'/', b'/', ..] => length_of_line(rest),
            [b'\\', ..] => continuation(rest).max(1),
            [b'"', ..] if text[..at].ends_with(b"R") => return None,
            // Only some dialects separate digits so.
            [b'\'', ..] if at > 0 && text[at - 1].is_ascii_hexdigit() => doubtful(rest)?,
            [b'"' | b'\'', ..] => literal(rest, &text[start..at]).or_else(|| doubtful(rest))?,
            [b'<', ..] if may_name_header(&text[start..at], rest) => doubtful(rest)?,
            _ => rest.iter().take_while(|it| is_word_byte(**it)).count().max(1),
        };
        match rest {
            [b'/', b'*' | b'/', ..] if is_ordinary(&text[from..at]) => line.comments.push(from..at),
            [b'/', b'*' | b'/', ..] => (line.end, line.has_odd_comment) = (at, true),
            _ if matches!(byte, b' ' | b'\t' | b'\r') => {}
            _ => line.end = at,
        }
    }
    line.whole.end = text.len().min(at + 1);
    Some(line)
}

/// Returns the number of bytes before the first line end that has no backslash.
fn length_of_line(text: &[u8]) -> usize {
    let is_continued = |end: usize| {
        memchr::memrchr(b'\\', &text[..end])
            .is_some_and(|at| at + continuation(&text[at..]) == end + 1)
    };
    memchr::memchr_iter(b'\n', text).find(|end| !is_continued(*end)).unwrap_or(text.len())
}

/// Returns the length of a rest of a line that compilers may split in different ways, if it ends there in all of them.
fn doubtful(text: &[u8]) -> Option<usize> {
    let rest = &text[..length_of_line(text)];
    [&b"/*"[..], b"R\""].iter().all(|it| memmem::find(rest, it).is_none()).then_some(rest.len())
}

/// Returns the length of a closed string or character constant. `before` is the beginning of its line.
fn literal(text: &[u8], before: &[u8]) -> Option<usize> {
    let mut at = 1;
    loop {
        match text.get(at)? {
            b'\n' => return None,
            // The name of a header has no escapes.
            b'\\' if may_have_header(before) || continuation(&text[at..]) > 0 => return None,
            b'\\' if continuation(&text[at + 1..]) > 0 => return None,
            b'\\' => at += 2,
            byte if *byte == text[0] => return Some(at + 1),
            _ => at += 1,
        }
    }
}

fn may_have_header(before: &[u8]) -> bool {
    ["include", "import", "embed", "dependency"]
        .iter()
        .any(|it| memmem::find(before, it.as_bytes()).is_some())
}

/// Returns true if `<` may begin the name of a header that looks like a comment or a literal.
fn may_name_header(before: &[u8], rest: &[u8]) -> bool {
    let name = || rest.split(|it| matches!(it, b'>' | b'\n')).next().unwrap_or_default();
    let is_odd = |it: &[u8]| matches!(it, b"//" | b"/*" | [_, b'"' | b'\'']);
    // A macro may stand for `__has_include`.
    let is_condition = || directive(before).is_some_and(|(it, _)| it.ends_with(b"if"));
    name().windows(2).any(is_odd) && (is_condition() || may_have_header(before))
}

/// Returns false for a comment that a compiler may warn about, or that may silence a warning.
fn is_ordinary(comment: &[u8]) -> bool {
    let Ok(text) = std::str::from_utf8(&comment[1..]) else { return false };
    let is_control = |it: char| {
        it.is_control() && !matches!(it, '\t' | '\n' | '\r')
            || matches!(it, '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
    };
    let lower = text.to_ascii_lowercase();
    !(text.contains(is_control)
        || text[1..].contains("/*")
        || text.contains("??")
        || lower.contains("fall") && lower.contains("thr")
        || memchr::memchr_iter(b'\\', comment).any(|at| continuation(&comment[at..]) > 0))
}

#[cfg(test)]
mod tests {
    use mesh_tests::Fuzz;

    use super::*;

    fn digest(text: &str) -> Digest {
        Essence::of(text.as_bytes(), true).digest
    }

    #[test]
    fn ordinary_comments_and_the_lines_of_definitions_are_left_out() {
        for (one, other) in [
            ("/* © 2026 */\nint a; // one\n", "// © 2027, and later\nint a;\n/* end */\n"),
            ("int /* a */ b;\n", "int /* c */ b;\n"),
            ("int a;\n  /* one\n   * two */\nint b;\n", "int a;\n  /* three\n   * 4 */\nint b;\n"),
            ("#define A 1\n#define _B 2\n", "/* new */\n#define C \"x\"\n\n#define _B 2 // two\n"),
            ("#include <a/b.h> // one\n", "\n#include <a/b.h> /* two */\n"),
        ] {
            assert_eq!(digest(one), digest(other), "{one}");
        }
    }

    #[test]
    fn positions_and_all_that_only_looks_like_a_comment_count() {
        for (one, other) in [
            ("int a;\n", "\nint a;\n"),
            ("int /* a */ b;\n", "int /* cd */ b;\n"),
            ("#if __LINE__ == 1\n#endif\n", "\n#if __LINE__ == 1\n#endif\n"),
            ("if (a) b;\n// c\n  d;\n", "if (a) b;\n  // c\n  d;\n"),
            ("a; // fall through\n", "a; // next\n"),
            ("a; /* /* */\n", "a; /* b */\n"),
            ("a; // \u{202e}\n", "a; // b\n"),
            ("a; // b \\\nc;\n", "a; // b\nc;\n"),
            ("f(\"/* a */\");\n", "f(\"/* b */\");\n"),
            ("f(R\"(\n// a\n)\");\n", "f(R\"(\n// b\n)\");\n"),
            ("f(1'0, '//', a);\n", "f(1'0, '//', b);\n"),
            ("#include <a//b.h>\n", "#include <a//c.h>\n"),
            ("#error don't /* a\nb */\n", "#error don't /* a\nc */\n"),
            ("/* a *\\\n/ b; /* */\n", "/* a *\\\n/ c; /* */\n"),
            ("// a ??/\nb;\n", "// a\nb;\n"),
            ("a;\n", "a;"),
            ("#ifndef A\n#define B\n#endif\n", "#ifndef A\n#define C\n#endif\n"),
        ] {
            assert_ne!(digest(one), digest(other), "{one}");
        }
    }

    #[test]
    fn only_definitions_that_cannot_cause_a_message_are_kept_apart() {
        let is_apart = |rest: &str| {
            !Essence::of(format!("#define {rest}\n").as_bytes(), true).definitions.is_empty()
        };
        for rest in ["A", "lib_EXPORTS 1", "A \"1.2\" \"/x\"", "A(x, y) ((x) + B(y))", "A() 1"] {
            assert!(is_apart(rest), "{rest}");
        }
        let others = "_A|A__B|A(x__y)|A ^^|int|A+1|A(x, x) x|A(...)|A(x) #y|A ##|A 'b|A \"b|A \"b\"c|A and|A __VA_ARGS__|A $|(A)|A(";
        assert_eq!(others.split('|').find(|it| is_apart(it)), None);
    }

    /// Any warning can be an error, so that a definition may be left out only if no option has one for it.
    #[test]
    fn no_compiler_warns_of_random_definitions_that_are_kept_apart() {
        const NAMES: &str = "A Ab aB A_B A__B A_ A__ _A E1 SIGA NULL NAN EOF TRUE I __A";
        const TOKENS: &str = "( ) , x y (x) (x,y) () 1 0b1 1LL 0x1p+3 1e 1_a \"a\" u8 L R class \
            constexpr _Bool a__b and xor defined import module < > <=> = ^ . ... -> * / & | ? ; [ ] { } ~ !";
        let mut random = mesh_tests::Random::new();
        let [names, tokens] = [NAMES, TOKENS].map(|it| Vec::from_iter(it.split_whitespace()));
        let mut header = String::new();
        for number in 0..20_000 {
            let mut line = format!("#define {}", random.choose(&names));
            // Each name is defined once.
            line.insert_str(line.find(char::is_uppercase).unwrap() + 1, &format!("n{number}n"));
            for _ in 0..*random.choose(&[0, 1, 2, 3, 5, 8]) {
                line += *random.choose(&["", " "]);
                line += *random.choose(&tokens);
            }
            line.push('\n');
            if !Essence::of(line.as_bytes(), true).definitions.is_empty() {
                header += &line;
            }
        }
        assert!(header.lines().count() > 2000);
        let directory = tempfile::tempdir().unwrap();
        std::fs::write(directory.path().join("a.h"), header).unwrap();
        std::fs::write(directory.path().join("a.c"), "#include \"a.h\"\ntypedef int a;\n").unwrap();
        let gcc = "-Wall -Wextra -Wpedantic -Wunused-macros -Wundef -Wlong-long -Wvariadic-macros";
        for (compiler, options) in [("gcc", gcc), ("clang", "-Weverything")] {
            if !mesh_tests::skip::has_program(compiler) {
                continue;
            }
            for language in ["c -std=c99", "c -std=c2x", "c++ -std=c++11", "c++ -std=c++20"] {
                let words = format!("-fsyntax-only {options} -x {language} a.c");
                let mut command = std::process::Command::new(compiler);
                let said = command.args(words.split(' ')).current_dir(&directory).output().unwrap();
                assert_eq!(String::from_utf8_lossy(&said.stderr), "", "{compiler} {words}");
            }
        }
    }

    #[test]
    fn damaged_texts() {
        Fuzz::new("source").memory(256).run(|bytes| Essence::of(bytes, true).has_code);
    }
}
