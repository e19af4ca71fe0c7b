//! Scanner for the directives of a source file. It does not preprocess.
//!
//! One pass over the bytes recognises comments, strings, raw strings, character constants and
//! continued lines, and reads every directive, whatever `#if` surrounds it. A text with unusual
//! bytes needs [further passes](mod@readings).

pub(crate) mod conditions;
pub(crate) mod crate_metadata;
pub(crate) mod fortran;
pub(crate) mod has_include_macros;
pub(crate) mod macros;
pub(crate) mod nasm;
pub(crate) mod outline;
pub(crate) mod precompiled;
pub(crate) mod readings;
pub(crate) mod tokens;

use std::cell::OnceCell;
use std::collections::{BTreeSet, HashSet};

use conditions::{Branches, Clause, Fact, Facts};
use mesh_protocol::name::ValueName;
use readings::readings;

/// Byte order mark of UTF-8, which compilers skip at the start of a file.
const BYTE_ORDER_MARK: &[u8] = "\u{feff}".as_bytes();

/// Operand of an include.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) enum Operand {
    /// `"name"`
    Quote(Box<str>),
    /// `<name>`
    Angle(Box<str>),
    /// A macro.
    Macro(Box<str>),
    /// Anything else, such as a macro call or a concatenation.
    Opaque,
}

/// Directive or operator that names a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum Directive {
    /// `#include`, `#import`.
    Include,
    /// `#include_next`.
    IncludeNext,
    /// `#embed`.
    Embed,
    /// `__has_include`, `__has_embed`, `__has_include_next`.
    Has,
}

/// One use of a [`Directive`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Include {
    pub(crate) directive: Directive,
    pub(crate) operand: Operand,
    /// The preprocessor reaches it only if all of these are true.
    pub(crate) condition: Vec<Clause>,
}

/// A file that an assembler directive reads.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) enum AsmFile {
    /// `.incbin "name"`: bytes.
    Binary(Box<str>),
    /// `.include "name"`: more assembler text.
    Text(Box<str>),
    /// A name that macros compose.
    Opaque,
}

/// Directives of one file that concern other files.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct Directives {
    pub(crate) includes: Vec<Include>,
    /// Effects of its definitions on the conditions of includes.
    pub(crate) facts: Facts,
    /// Files whose existence a definition tests. The search begins in the file that uses the macro.
    pub(crate) tested_files: Vec<Operand>,
    /// Macros that test the existence of their argument (see [`has_include_macros`]).
    pub(crate) has_include_macros: Vec<Box<str>>,
    pub(crate) assembler: Vec<AsmFile>,
    /// Files that `#line` names. The compiler shows their lines in messages.
    pub(crate) line_files: BTreeSet<Box<str>>,
    /// True if a `#line` may take the name of its file from a macro.
    pub(crate) has_computed_line: bool,
    /// `__DATE__` or `__TIME__`, if the file has one, or half of one, outside comments and strings.
    pub(crate) clock: Option<&'static str>,
    /// True if the file has `__DATE__`, `__TIME__`, or a part of them that `##` may complete.
    pub(crate) names_clock: bool,
    /// True if the file has `__TIMESTAMP__`, or half of it, outside comments and strings.
    pub(crate) timestamp: bool,
    /// True if the file uses `__FILE__`, or something with the same effect.
    pub(crate) names_file: bool,
    /// True if it uses such a name that can stand for the path of another file, as `__builtin_FILE` does.
    pub(crate) names_other_file: bool,
    /// True if the file uses `__PRETTY_FUNCTION__`, or something with the same effect.
    pub(crate) names_function: bool,
    /// True if the text contains ‘ or ’.
    pub(crate) has_typographic_quotes: bool,
    /// True for `#pragma once`: the compiler must be able to tell this file from others.
    pub(crate) once: bool,
    /// True if the same applies to other files, because of an `#import` or `_Pragma("once")`.
    pub(crate) once_elsewhere: bool,
    /// True if the operand of a `_Pragma` comes from a macro.
    pub(crate) computed_pragma: bool,
    /// True if such an operand may be `once`, because the file contains that word.
    pub(crate) names_once: bool,
    /// Name of the text after its byte order mark, if it has one.
    pub(crate) after_mark: Option<ValueName>,
}

/// Language of a text.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum SourceSyntax {
    /// C and related languages. Strings may contain assembler.
    C,
    /// Assembler with preprocessing (`.S`).
    PreprocessedAssembler,
    /// Assembler without preprocessing (`.s`). A `#` begins a comment.
    Assembler,
}

/// Reads the directives of `bytes`.
pub(crate) fn directives(bytes: &[u8], syntax: SourceSyntax) -> Directives {
    let (mut found, mut facts) = (Directives::default(), Vec::new());
    for bytes in readings(bytes) {
        let mut lexer = Lexer::new(&bytes, syntax, &mut found, &mut facts);
        lexer.run();
        if !lexer.branches.are_balanced() {
            lexer.facts.append(&mut lexer.branches.repeated);
            found.includes.iter_mut().for_each(|include| include.condition.clear());
        }
        // This pragma of clang gives the names of includes other meanings.
        if memchr::memmem::find(&bytes, b"include_alias").is_some() {
            let (directive, operand) = (Directive::Include, Operand::Opaque);
            found.includes.push(Include { directive, operand, condition: Vec::new() });
        }
    }
    found.has_typographic_quotes =
        ["‘", "’"].iter().any(|it| memchr::memmem::find(bytes, it.as_bytes()).is_some());
    found.after_mark = bytes.strip_prefix(BYTE_ORDER_MARK).map(ValueName::of);
    found.facts = Facts::new(facts);
    found
}

/// Joins the adjacent string literals of a preprocessed text, as the compiler does.
pub(crate) fn join_strings(text: &str) -> String {
    let mut joined = String::with_capacity(text.len());
    let mut quote = None;
    let mut rest = text;
    while let Some(character) = rest.chars().next() {
        let after = &rest[character.len_utf8()..];
        match (character, quote) {
            ('\\', Some(_)) => {
                let length = after.chars().next().map_or(0, char::len_utf8);
                joined.push('\\');
                joined.push_str(&after[..length]);
                rest = &after[length..];
                continue;
            }
            ('"', Some('"')) if after.trim_ascii_start().starts_with('"') => {
                rest = &after.trim_ascii_start()[1..];
                continue;
            }
            (character, Some(open)) if character == open => quote = None,
            ('"' | '\'', None) => quote = Some(character),
            _ => {}
        }
        joined.push(character);
        rest = after;
    }
    joined
}

/// Names that stand for the path of the source file.
const NAMING_FILE: &[&[u8]] =
    &[b"__FILE__", b"__BASE_FILE__", b"__builtin_FILE", b"__builtin_source_location"];

/// Names that stand for the time of the compile.
const NAMING_CLOCK: &[&[u8]] = &[b"__DATE__", b"__TIME__"];

/// Returns true for one of these names, and for a part of one that `##` may complete.
fn is_part_of(names: &[&[u8]], word: &[u8]) -> bool {
    word.len() > 2 && names.iter().any(|name| name.starts_with(word) || name.ends_with(word))
}

/// Returns true for a name that stands for the path of the source file, and for a part of one.
fn names_file(word: &[u8]) -> bool {
    // Many system headers call a parameter `__b`.
    is_part_of(NAMING_FILE, word) && word != b"__b"
}

/// Returns true for a name that stands for the signature of a function, and for the first half of one.
fn names_function(word: &[u8]) -> bool {
    word.starts_with(b"__PRETTY") || word.ends_with(b"__FUNCSIG__")
}

/// Returns true for `once`, and for a part of it that `##` may complete.
fn is_part_of_once(word: &[u8]) -> bool {
    matches!(word, b"once" | b"onc" | b"nce")
}

struct Lexer<'a> {
    bytes: &'a [u8],
    at: usize,
    syntax: SourceSyntax,
    found: &'a mut Directives,
    facts: &'a mut Vec<Fact>,
    branches: Branches,
    /// True if a raw string has no end. Either this language has no raw strings, or the compiler
    /// stops here, so the end of further ones need not be searched.
    is_raw_unclosed: bool,
    /// Positions before which no `"` and no `>`, respectively, closes the name of a header.
    unclosed: [usize; 2],
}

impl<'a> Lexer<'a> {
    fn new(
        bytes: &'a [u8],
        syntax: SourceSyntax,
        found: &'a mut Directives,
        facts: &'a mut Vec<Fact>,
    ) -> Self {
        let branches = Branches::default();
        Self {
            bytes,
            at: 0,
            syntax,
            found,
            facts,
            branches,
            is_raw_unclosed: false,
            unclosed: [0; 2],
        }
    }

    fn run(&mut self) {
        if self.bytes.starts_with(BYTE_ORDER_MARK) {
            self.at = BYTE_ORDER_MARK.len();
        }
        let mut line_start = true;
        while let Some(&byte) = self.bytes.get(self.at) {
            match byte {
                b'\n' => {
                    self.at += 1;
                    line_start = true;
                }
                b' ' | b'\t' | b'\r' | 0x0b | 0x0c => self.at += 1,
                b'\\' if self.continuation() > 0 => self.at += self.continuation(),
                b'/' if self.comment() => {}
                b'#' if line_start && self.syntax != SourceSyntax::Assembler => {
                    self.at += 1;
                    self.directive();
                    line_start = false;
                }
                b'%' if line_start && self.bytes.get(self.at + 1) == Some(&b':') => {
                    self.at += 2;
                    self.directive();
                    line_start = false;
                }
                _ => {
                    self.token(byte);
                    line_start = false;
                }
            }
        }
    }

    fn continuation(&self) -> usize {
        readings::continuation(&self.bytes[self.at..])
    }

    /// Skips a comment at this position. Returns false if there is none.
    fn comment(&mut self) -> bool {
        match self.bytes.get(self.at + 1) {
            Some(b'*') => {
                let text = &self.bytes[self.at + 2..];
                let end = memchr::memchr_iter(b'/', text).find(|at| text[..*at].ends_with(b"*"));
                self.at += 2 + end.map_or(text.len(), |at| at + 1);
                true
            }
            Some(b'/') if self.syntax != SourceSyntax::Assembler => {
                while let Some(&byte) = self.bytes.get(self.at) {
                    match byte {
                        b'\n' => break,
                        b'\\' => self.at += self.continuation().max(1),
                        _ => self.at += 1,
                    }
                }
                true
            }
            _ => false,
        }
    }

    fn token(&mut self, byte: u8) {
        match byte {
            b'"' => self.string(),
            b'\'' => self.character(),
            b'_' | b'A'..=b'Z' | b'a'..=b'z' | b'$' | 0x80.. => self.identifier(),
            // Skip the whole number: the quote in 1'000 does not begin a character constant.
            b'0'..=b'9' => self.skip_number(),
            b'.' if self.syntax != SourceSyntax::C => self.assembler_directive(self.at),
            _ => self.at += 1,
        }
    }

    fn skip_number(&mut self) {
        while let Some(&byte) = self.bytes.get(self.at) {
            let next_is_word = self
                .bytes
                .get(self.at + 1)
                .is_some_and(|b| b.is_ascii_alphanumeric() || *b == b'_');
            match byte {
                b'0'..=b'9' | b'a'..=b'z' | b'A'..=b'Z' | b'_' | b'.' => self.at += 1,
                b'\'' if next_is_word && self.syntax == SourceSyntax::C => self.at += 1,
                _ => break,
            }
        }
    }

    fn word(&mut self) -> &'a [u8] {
        let rest = &self.bytes[self.at..];
        let length = rest.iter().take_while(|byte| is_word_byte(**byte)).count();
        self.at += length;
        &rest[..length]
    }

    fn identifier(&mut self) {
        let word = self.word();
        // Most words have no meaning here.
        if !matches!(word, [b'_', ..] | [.., b'_' | b'R'] | b"source_location")
            && !is_part_of_once(word)
        {
            return;
        }
        let is_pragma = word == b"_Pragma";
        let is_raw = matches!(word, b"R" | b"u8R" | b"uR" | b"UR" | b"LR");
        let (names_once, names_clock) = (is_part_of_once(word), is_part_of(NAMING_CLOCK, word));
        self.found.names_file |= names_file(word);
        self.found.names_other_file |= NAMING_FILE[1..].contains(&word);
        self.found.names_function |= names_function(word);
        self.found.names_once |= names_once;
        self.found.names_clock |= names_clock;
        // Of two parts that `##` joins, one has at least half of the name.
        let may_become =
            |name: &&str| 2 * word.len() >= name.len() && is_part_of(&[name.as_bytes()], word);
        self.found.clock =
            ["__DATE__", "__TIME__"].into_iter().find(may_become).or(self.found.clock);
        self.found.timestamp |= may_become(&"__TIMESTAMP__");
        if is_raw && self.syntax == SourceSyntax::C && self.bytes.get(self.at) == Some(&b'"') {
            self.raw_string();
        }
        if is_pragma {
            self.pragma_operator();
        }
    }

    /// Skips `R"delimiter( … )delimiter"`. C before C23 and C++ before C++11 have no raw strings: a
    /// macro `R` may stand before an ordinary string there. Text that does not match this pattern
    /// is treated as an ordinary string.
    fn raw_string(&mut self) {
        if self.is_raw_unclosed {
            return;
        }
        let open = self.at + 1;
        let delimiter_length = self.bytes[open..]
            .iter()
            .take(17)
            .take_while(|b| !matches!(b, b'(' | b')' | b'\\' | b'"' | b' ' | b'\n'))
            .count();
        if self.bytes.get(open + delimiter_length) != Some(&b'(') {
            return;
        }
        let mut close = vec![b')'];
        close.extend_from_slice(&self.bytes[open..open + delimiter_length]);
        close.push(b'"');
        let body = open + delimiter_length + 1;
        let length = memchr::memmem::find(&self.bytes[body..], &close);
        let Some(length) = length else {
            self.is_raw_unclosed = true;
            return;
        };
        self.string_content(body, body + length);
        self.at = body + length + close.len();
    }

    /// Moves to the quote that ends a literal. Returns false if the line or the file ends first.
    fn seek_quote(&mut self, quote: u8) -> bool {
        while let Some(&byte) = self.bytes.get(self.at) {
            match byte {
                _ if byte == quote => return true,
                b'\\' => self.at += self.continuation().max(2),
                // Assembler strings may contain line ends; C strings may not.
                b'\n' => return false,
                _ => self.at += 1,
            }
        }
        self.at = self.at.min(self.bytes.len());
        false
    }

    fn string(&mut self) {
        let start = self.at + 1;
        self.at = start;
        if self.seek_quote(b'"') {
            self.string_content(start, self.at);
            self.at += 1;
        }
    }

    fn character(&mut self) {
        // In assembler, a character has only an opening quote: `'a`.
        if self.syntax != SourceSyntax::C {
            self.at = (self.at + 1).min(self.bytes.len());
            return;
        }
        self.at += 1;
        if self.seek_quote(b'\'') {
            self.at += 1;
        }
    }

    /// Reads the content of a string, which may be the operand of `_Pragma` or `asm`.
    fn string_content(&mut self, start: usize, end: usize) {
        let text = &self.bytes[start..end];
        self.found.names_once |= text.trim_ascii() == b"once";
        let is_reserved_name = |word: &[u8]| word.starts_with(b"__") && names_file(word);
        self.found.names_file |= text.split(|byte| !is_word_byte(*byte)).any(is_reserved_name);
        self.assembler_in(start, end);
    }

    /// Searches a string for `.incbin` and `.include`, because it may be inline assembler.
    fn assembler_in(&mut self, start: usize, end: usize) {
        if self.syntax != SourceSyntax::C {
            return;
        }
        let mut from = start;
        while let Some(offset) = memchr::memmem::find(&self.bytes[from..end], b".inc") {
            let begin = from + offset;
            self.assembler_file(begin, end);
            from = begin + 4;
        }
    }

    fn assembler_directive(&mut self, begin: usize) {
        self.assembler_file(begin, self.bytes.len());
        self.at += 1;
        self.word();
    }

    fn assembler_file(&mut self, begin: usize, end: usize) {
        let text = &self.bytes[begin..end];
        let is =
            |name: &[u8]| text.get(..name.len()).is_some_and(|it| it.eq_ignore_ascii_case(name));
        let (make, word): (fn(Box<str>) -> AsmFile, _) = if is(b".incbin") {
            (AsmFile::Binary, 7)
        } else if is(b".include") {
            (AsmFile::Text, 8)
        } else {
            return;
        };
        if text.get(word).copied().is_some_and(is_word_byte) {
            return;
        }
        if text.len() == word && self.is_whole_operand(end) {
            return;
        }
        let rest = text[word..].trim_ascii_start();
        // In a C string, the quotes are escaped.
        let rest = rest.trim_prefix(b"\\");
        let name = rest.strip_prefix(b"\"").and_then(|rest| {
            let length = rest.iter().position(|b| matches!(b, b'"' | b'\\' | b'\n'))?;
            std::str::from_utf8(&rest[..length]).ok()
        });
        let file = name.filter(|name| !name.is_empty()).map_or(AsmFile::Opaque, |n| make(n.into()));
        self.found.assembler.push(file);
    }

    /// Returns true if no other string can follow the one that ends at this quote. A directive
    /// without the name of a file, as in `strcmp(word, ".include")`, is then no assembler.
    fn is_whole_operand(&self, quote: usize) -> bool {
        let rest = self.bytes[quote..].strip_prefix(b"\"").unwrap_or_default();
        let next = rest.iter().find(|byte| !matches!(byte, b' ' | b'\t'));
        matches!(next, Some(b',' | b')' | b';' | b']' | b'}'))
    }

    /// Reads a directive after its `#`. The main loop continues with the rest of the line.
    fn directive(&mut self) {
        self.blanks();
        let name = self.word();
        if matches!(name, b"elif" | b"elifdef" | b"elifndef" | b"else" | b"endif") {
            self.branches.close();
        }
        let directive = match name {
            b"include" => Directive::Include,
            b"import" => {
                self.found.once_elsewhere = true;
                Directive::Include
            }
            b"include_next" => Directive::IncludeNext,
            b"embed" => Directive::Embed,
            b"if" | b"elif" => {
                let clauses = self.clauses_of_expression();
                self.branches.open(clauses);
                // libstdc++ only tests whether such a function exists.
                let names_other_file = self.found.names_other_file;
                self.conditional(None);
                self.found.names_other_file = names_other_file;
                return;
            }
            b"ifdef" => {
                let clauses = self.clauses_of_name();
                return self.branches.open(clauses);
            }
            b"ifndef" | b"elifdef" | b"elifndef" | b"else" => {
                return self.branches.open(Vec::new());
            }
            b"define" => return self.definition(),
            b"pragma" => return self.pragma(),
            // Free text follows, in which an apostrophe does not begin a character constant.
            b"error" | b"warning" | b"ident" => return self.rest_of_line(),
            b"line" => {
                self.blanks();
                self.found.has_computed_line |= !self.word().iter().all(u8::is_ascii_digit);
                return self.line_file();
            }
            // The preprocessor writes `# 1 "x.h"`.
            number if !number.is_empty() && number.iter().all(u8::is_ascii_digit) => {
                return self.line_file();
            }
            _ => return,
        };
        let (operand, condition) = (self.operand(), self.branches.condition());
        self.found.includes.push(Include { directive, operand, condition });
    }

    /// Records a test for a file. It has no condition, because a compiler would not fail if the file were missed.
    fn has(&mut self, operand: Operand) {
        let condition = Vec::new();
        self.found.includes.push(Include { directive: Directive::Has, operand, condition });
    }

    /// Reads the file of a `#line`, after the number.
    fn line_file(&mut self) {
        self.blanks();
        self.found.has_computed_line |=
            !matches!(self.bytes.get(self.at), Some(b'"' | b'\n' | b'\r') | None);
        if self.bytes.get(self.at) == Some(&b'"')
            && let Operand::Quote(name) = self.operand()
            && !name.starts_with('<')
        {
            self.found.line_files.insert(name);
        }
        self.rest_of_line();
    }

    fn pragma(&mut self) {
        self.blanks();
        let start = self.at;
        match self.word() {
            b"once" => self.found.once = true,
            _ => self.at = start,
        }
    }

    /// Reads the operand of `_Pragma`.
    fn pragma_operator(&mut self) {
        let start = self.at;
        self.blanks();
        if self.bytes.get(self.at) == Some(&b'(') {
            self.at += 1;
            self.blanks();
        }
        let rest = &self.bytes[self.at..];
        let literal = rest.strip_prefix(b"\"").and_then(|rest| rest.split(|b| *b == b'"').next());
        match literal {
            Some(words) => self.found.once_elsewhere |= words.trim_ascii() == b"once",
            None => self.found.computed_pragma = true,
        }
        self.at = start;
    }

    fn rest_of_line(&mut self) {
        while let Some(&byte) = self.bytes.get(self.at) {
            match byte {
                b'\n' => return,
                b'\\' => self.at += self.continuation().max(1),
                b'/' if self.comment() => {}
                _ => self.at += 1,
            }
        }
    }

    fn blanks(&mut self) {
        while let Some(&byte) = self.bytes.get(self.at) {
            match byte {
                b' ' | b'\t' | b'\r' | 0x0b | 0x0c => self.at += 1,
                b'\\' if self.continuation() > 0 => self.at += self.continuation(),
                b'/' if self.bytes.get(self.at + 1) == Some(&b'*') => {
                    self.comment();
                }
                _ => return,
            }
        }
    }

    /// Reads `"name"`, `<name>` or a macro.
    fn operand(&mut self) -> Operand {
        self.blanks();
        let (close, kind) = match self.bytes.get(self.at) {
            Some(b'"') => (b'"', 0),
            Some(b'<') => (b'>', 1),
            Some(&byte) if is_word_byte(byte) => return self.macro_operand(),
            _ => return Operand::Opaque,
        };
        let start = self.at + 1;
        let rest = &self.bytes[start..];
        if start < self.unclosed[kind] {
            return Operand::Opaque;
        }
        let length = rest.iter().position(|b| *b == close || *b == b'\n').unwrap_or(rest.len());
        if rest.get(length) != Some(&close) {
            self.unclosed[kind] = start + length;
            return Operand::Opaque;
        }
        self.at = start + length + 1;
        match std::str::from_utf8(&rest[..length]) {
            Ok(name) if close == b'"' => Operand::Quote(name.into()),
            Ok(name) => Operand::Angle(name.into()),
            Err(_) => Operand::Opaque,
        }
    }

    fn macro_operand(&mut self) -> Operand {
        let start = self.at;
        self.word();
        let end = self.at;
        self.blanks();
        if self.bytes.get(self.at) == Some(&b'(') {
            return Operand::Opaque;
        }
        String::from_utf8(self.bytes[start..end].to_vec())
            .map_or(Operand::Opaque, |name| Operand::Macro(name.into()))
    }

    fn definition(&mut self) {
        self.blanks();
        let name = self.word();
        self.note_definition(name);
        let start = self.at;
        if self.bytes.get(self.at) == Some(&b'(') {
            while !matches!(self.bytes.get(self.at), None | Some(b')' | b'\n')) {
                self.at += 1;
            }
        }
        let parameters = &self.bytes[start..self.at];
        self.conditional(Some(&Defined { name, parameters, words: OnceCell::new() }));
    }

    /// Scans the rest of an `#if` or a definition for `__has_include` and the macros of the clock.
    fn conditional(&mut self, defined: Option<&Defined<'_>>) {
        while let Some(&byte) = self.bytes.get(self.at) {
            match byte {
                b'\n' => return,
                b'\\' if self.continuation() > 0 => self.at += self.continuation(),
                b'/' if self.comment() => {}
                b'_' => self.has_operator(defined),
                _ if byte.is_ascii_whitespace() => self.at += 1,
                _ => self.token(byte),
            }
        }
    }

    fn has_operator(&mut self, defined: Option<&Defined<'_>>) {
        const OPERATORS: [&[u8]; 3] = [b"__has_include", b"__has_include_next", b"__has_embed"];
        let start = self.at;
        let word = self.word();
        if !OPERATORS.contains(&word) {
            // `##` may complete it. Definitions do not count, because libstdc++ composes other names from `__has_`.
            let is_part =
                word.starts_with(b"__ha") && OPERATORS.iter().any(|it| it.starts_with(word));
            if is_part && defined.is_none() {
                self.has(Operand::Opaque);
            }
            self.at = start;
            return self.identifier();
        }
        self.blanks();
        if self.bytes.get(self.at) != Some(&b'(') {
            // The macro is an alias of the operator.
            self.found.has_include_macros.extend(defined.map(Defined::name));
            return;
        }
        self.at += 1;
        let operand = self.operand();
        match defined {
            Some(defined) => self.record_tested_file(defined, operand),
            None => self.has(operand),
        }
    }

    /// Records a file whose existence a definition tests. In a definition, the words of a name in
    /// `<…>` may be macros or parameters.
    fn record_tested_file(&mut self, defined: &Defined<'_>, operand: Operand) {
        let stands_for_itself = |word: &str| {
            let is_macro = word.contains(|c: char| c.is_ascii_uppercase());
            !is_macro && !defined.has_parameter(word)
        };
        let words = |name: &str| name.split(|c: char| !is_word_char(c)).all(stands_for_itself);
        match &operand {
            Operand::Macro(_) => self.found.has_include_macros.push(defined.name()),
            Operand::Angle(name) if !words(name) => return self.has(Operand::Opaque),
            Operand::Opaque => return self.has(operand),
            Operand::Angle(_) | Operand::Quote(_) => {}
        }
        self.found.tested_files.push(operand);
    }
}

/// Macro whose definition is being read.
struct Defined<'a> {
    name: &'a [u8],
    /// Text of the parameters with the opening parenthesis, or empty if there are none.
    parameters: &'a [u8],
    /// The same as a set of words, created at first use.
    words: OnceCell<HashSet<Box<str>>>,
}

impl Defined<'_> {
    fn name(&self) -> Box<str> {
        String::from_utf8_lossy(self.name).into()
    }

    fn has_parameter(&self, word: &str) -> bool {
        let split = || {
            let parameters = String::from_utf8_lossy(self.parameters);
            parameters.split(|c: char| !is_word_char(c)).map(Into::into).collect()
        };
        !word.is_empty() && self.words.get_or_init(split).contains(word)
    }
}

/// Returns true for characters of identifiers and numbers.
pub(crate) fn is_word_char(c: char) -> bool {
    c.is_alphanumeric() || c == '_' || c == '$'
}

pub(crate) fn is_word_byte(byte: u8) -> bool {
    // A table needs no branches.
    static TABLE: [bool; 256] = {
        let (mut table, mut at) = ([false; 256], 0);
        while at < table.len() {
            table[at] =
                matches!(at as u8, b'0'..=b'9' | b'A'..=b'Z' | b'a'..=b'z' | b'_' | b'$' | 0x80..);
            at += 1;
        }
        table
    };
    TABLE[usize::from(byte)]
}

#[cfg(test)]
mod tests;
