//! Conditions without which the preprocessor cannot reach an include.
//!
//! Portable sources include many headers only for other systems or configurations. The scan skips such an include if no
//! text that it has reached can make the condition true. It ignores `#undef`, the order of definitions, and mostly the
//! branches that contain them. It takes every condition that it does not understand for true.

use std::hash::BuildHasher;
use std::sync::Arc;

use foldhash::quality::FixedState;

use super::Lexer;

/// Reserved names that compilers define only because of their kind, their target or the language. Any other reserved
/// name may depend on an option, as `__OPTIMIZE__` does.
const INDEPENDENT_OF_OPTIONS: &[&str] = &[
    "_AIX",
    "_LIBC",
    "_LIBCPP_USE_FROZEN_CXX03_HEADERS",
    "_MSC_VER",
    "_WIN32",
    "_WIN64",
    "__ANDROID__",
    "__APPLE__",
    "__CYGWIN__",
    "__FreeBSD__",
    "__INTEL_COMPILER",
    "__KERNEL__",
    "__MINGW32__",
    "__NetBSD__",
    "__OpenBSD__",
    "__aarch64__",
    "__arm__",
    "__clang__",
    "__cplusplus",
    "__sun",
];

/// Maximum number of clauses of a condition, and of terms in an expression.
const PARTS_MAX: usize = 8;

/// Statement that a macro is defined, or that it has a value other than `0`. It consists of a hash of the name
/// and one bit. Names with the same hash only make the scan follow more includes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Fact(u64);

impl Fact {
    fn new(name: &[u8], is_nonzero: bool) -> Self {
        Self(FixedState::default().hash_one(name) << 1 | u64::from(is_nonzero))
    }

    /// Returns the word and the bit of [`Facts::filter`] for this macro.
    fn place(self) -> (usize, u64) {
        ((self.0 >> 7) as usize % FILTER_WORDS, 1 << ((self.0 >> 1) % 64))
    }
}

const FILTER_WORDS: usize = 4;

/// The facts that the definitions of one text may make true.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct Facts {
    /// A Bloom filter of the names. Most searches end here.
    filter: [u64; FILTER_WORDS],
    sorted: Vec<Fact>,
}

impl Facts {
    pub(super) fn new(mut facts: Vec<Fact>) -> Self {
        let mut filter = [0; FILTER_WORDS];
        for (word, bit) in facts.iter().map(|fact| fact.place()) {
            filter[word] |= bit;
        }
        facts.sort_unstable();
        Self { filter, sorted: facts }
    }

    /// Returns true if one of the facts implies this one.
    pub(crate) fn imply(&self, fact: Fact) -> bool {
        let (word, bit) = fact.place();
        let next = || self.sorted.get(self.sorted.partition_point(|it| *it < fact));
        self.filter[word] & bit != 0 && next().is_some_and(|it| it.0 >> 1 == fact.0 >> 1)
    }
}

/// Facts of which one must be true. `#if 0` has none.
pub(crate) type Clause = Arc<[Fact]>;

/// The branches that surround a position in a text.
#[derive(Default)]
pub(super) struct Branches {
    clauses: Vec<Clause>,
    /// For each open branch, the number of clauses before it.
    starts: Vec<usize>,
    has_stray_directive: bool,
    /// Facts of definitions that are reached only if these facts are true already.
    pub(super) repeated: Vec<Fact>,
}

impl Branches {
    pub(super) fn open(&mut self, clauses: Vec<Clause>) {
        self.starts.push(self.clauses.len());
        self.clauses.extend(clauses);
    }

    pub(super) fn close(&mut self) {
        match self.starts.pop() {
            Some(start) => self.clauses.truncate(start),
            None => self.has_stray_directive = true,
        }
    }

    /// Returns clauses that must all be true here.
    pub(super) fn condition(&self) -> Vec<Clause> {
        self.clauses.iter().take(PARTS_MAX).cloned().collect()
    }

    fn require(&self, fact: Fact) -> bool {
        self.clauses.iter().any(|clause| **clause == [fact])
    }

    /// Returns false if the lexer may have missed a directive, so that the conditions are unreliable.
    pub(super) fn are_balanced(&self) -> bool {
        self.starts.is_empty() && !self.has_stray_directive
    }
}

/// Operand of `&&` or `||`.
#[derive(Clone, Copy, PartialEq)]
enum Term {
    Zero,
    Defined(Fact),
    /// A macro, which may expand to further operators.
    Value(Fact),
    /// A test with `defined` whose result is unknown.
    Unknown,
}

impl Lexer<'_> {
    /// Returns the clauses of an `#if` or `#elif`. Does not advance.
    pub(super) fn clauses_of_expression(&mut self) -> Vec<Clause> {
        self.peek(Self::expression).unwrap_or_default()
    }

    /// Returns the clauses of an `#ifdef`. Does not advance.
    pub(super) fn clauses_of_name(&mut self) -> Vec<Clause> {
        match self.peek(|it| it.defined().filter(|_| it.is_at_line_end())) {
            Some(Term::Defined(fact)) => vec![Arc::new([fact])],
            _ => Vec::new(),
        }
    }

    /// Records what a definition makes true. Does not advance.
    ///
    /// A header that undefines a macro and defines it again, all within an `#ifdef` for it, makes nothing true. Linux
    /// guards the computed includes of its trace points in this way.
    pub(super) fn note_definition(&mut self, name: &[u8]) {
        match self.fact_of_definition(name) {
            Some(fact) if self.branches.require(fact) => self.branches.repeated.push(fact),
            fact => self.facts.extend(fact),
        }
    }

    /// Returns `None` if no condition can depend on the definition.
    fn fact_of_definition(&mut self, name: &[u8]) -> Option<Fact> {
        // Depending on the language and the options, the name ends at a `$`.
        let (whole, name) = (name, name.split(|byte| !is_basic(*byte)).next()?);
        // An empty macro is an error in the expressions that have clauses.
        let is_false =
            |it: &mut Self| it.is_at_line_end() || it.accept(b"0") && it.is_at_line_end();
        is_ordinary(name).then(|| Fact::new(name, name != whole || !self.peek(is_false)))
    }

    fn peek<T>(&mut self, read: impl FnOnce(&mut Self) -> T) -> T {
        let start = self.at;
        let found = read(self);
        self.at = start;
        found
    }

    /// Reads terms that are joined only by `||`, or only by `&&`.
    fn expression(&mut self) -> Option<Vec<Clause>> {
        let mut terms = vec![self.term()?];
        let is_conjunction = self.peek(|it| it.accept(b"&&"));
        while terms.len() < PARTS_MAX && self.accept(if is_conjunction { b"&&" } else { b"||" }) {
            terms.push(self.term()?);
        }
        if !self.is_at_line_end() {
            return None;
        }
        let mut clauses = Vec::new();
        let mut alternatives = Vec::new();
        for term in terms {
            match (term, is_conjunction) {
                (Term::Zero, true) => clauses.push(Clause::default()),
                (Term::Defined(fact), true) => clauses.push(Arc::new([fact])),
                (Term::Defined(fact) | Term::Value(fact), false) => alternatives.push(fact),
                (Term::Unknown, true) | (Term::Zero, false) => {}
                (Term::Value(_), true) | (Term::Unknown, false) => return None,
            }
        }
        Some(if is_conjunction { clauses } else { vec![alternatives.into()] })
    }

    fn term(&mut self) -> Option<Term> {
        let is_negated = self.accept(b"!");
        self.blanks();
        let term = match self.word() {
            b"defined" if self.accept(b"(") => self.defined().filter(|_| self.accept(b")"))?,
            b"defined" => self.defined()?,
            _ if is_negated => return None,
            b"0" => Term::Zero,
            name => Term::Value(is_ordinary(name).then(|| Fact::new(name, true))?),
        };
        Some(if is_negated { Term::Unknown } else { term })
    }

    /// Reads the name after `defined` or `#ifdef`.
    fn defined(&mut self) -> Option<Term> {
        self.blanks();
        match self.word() {
            b"" => None,
            name if is_ordinary(name) => Some(Term::Defined(Fact::new(name, false))),
            _ => Some(Term::Unknown),
        }
    }

    pub(super) fn accept(&mut self, text: &[u8]) -> bool {
        self.blanks();
        let is_there = self.bytes[self.at..].starts_with(text);
        self.at += if is_there { text.len() } else { 0 };
        is_there
    }

    pub(super) fn is_at_line_end(&mut self) -> bool {
        self.blanks();
        matches!(self.bytes[self.at..], [] | [b'\n', ..] | [b'/', b'/', ..])
    }
}

/// Returns true if only a definition or the list of predefined macros can give this name a meaning. Names in lower case
/// may be keywords, such as `true`.
fn is_ordinary(name: &[u8]) -> bool {
    match name.first() {
        Some(b'_') => INDEPENDENT_OF_OPTIONS.iter().any(|it| it.as_bytes() == name),
        Some(first) => first.is_ascii_uppercase() && name.iter().copied().all(is_basic),
        None => false,
    }
}

fn is_basic(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || byte == b'_'
}

#[cfg(test)]
mod tests {
    use super::{Clause, Fact};
    use crate::lex::{SourceSyntax, directives};

    /// Returns true if the scan follows an include of the text.
    fn is_followed(text: &str) -> bool {
        let found = directives(text.as_bytes(), SourceSyntax::C);
        let is_possible = |clause: &Clause| clause.iter().any(|fact| found.facts.imply(*fact));
        found.includes.iter().any(|include| include.condition.iter().all(is_possible))
    }

    fn is_possible(condition: &str) -> bool {
        let definitions =
            "#define ONE 1\n#define ZERO 0 /* no */\n#define EMPTY\n#define TEN 0 + 10\n";
        is_followed(&format!("{definitions}#{condition}\n#include <a.h>\n#endif\n"))
    }

    #[test]
    fn a_condition_is_false_if_no_definition_can_make_it_true() {
        for condition in [
            "if 0",
            "if ZERO",
            "if NONE /* x */",
            "ifdef NONE",
            "ifdef _WIN32",
            "if defined NONE || defined ( _MSC_VER ) || \\\n ZERO",
            "if defined(ONE) && !defined(__x) && defined(NONE)",
            "if ONE\n#elif ZERO",
        ] {
            assert!(!is_possible(condition), "{condition}");
        }
    }

    #[test]
    fn all_other_conditions_may_be_true() {
        for condition in [
            "if 1",
            "if 01",
            "if ONE",
            "if TEN",
            "if true",
            "if !NONE",
            "if NONE + 1",
            "if NONE(1)",
            "if NONE == 0",
            "if ZERO || ONE",
            "if 0 && ONE",
            "if defined NONE && defined ONE || defined ONE",
            "if defined NONE || !defined OTHER",
            "ifdef ZERO",
            "ifdef EMPTY",
            "ifdef ON\\\nE",
            "ifdef __OPTIMIZE__",
            "ifndef NONE",
            "if 0\n#else",
            "if 0\n#elif ONE",
            "if 0\n#elifndef NONE",
        ] {
            assert!(is_possible(condition), "{condition}");
        }
    }

    #[test]
    fn a_condition_applies_until_its_end() {
        assert!(!is_followed("#if 0\n#if 1\n#else\n#include <a.h>\n#endif\n#endif\n"));
        assert!(!is_followed("#if 0\n#ifndef A\n#endif\n#include <a.h>\n#endif\n"));
        assert!(is_followed("#if 0\n#if 0\n#endif\n#endif\n#include <a.h>\n"));
    }

    #[test]
    fn a_definition_does_not_make_its_own_condition_true() {
        let guarded = "#ifdef A\n#undef A\n#include <a.h>\n#define A\n#endif\n";
        assert!(!is_followed(guarded));
        for text in [
            &format!("{guarded}#define A\n"),
            "#define A 0\n#ifdef A\n#define A 1\n#endif\n#if A\n#include <a.h>\n#endif\n",
            "#if defined A || defined B\n#define A\n#endif\n#ifdef A\n#include <a.h>\n#endif\n",
            "#ifdef A\n#else\n#define A\n#endif\n#ifdef A\n#include <a.h>\n#endif\n",
        ] {
            assert!(is_followed(text), "{text}");
        }
        let unbalanced = directives(b"#ifdef A\n#define A\n", SourceSyntax::C);
        assert!(unbalanced.facts.imply(Fact::new(b"A", false)));
    }

    #[test]
    fn definitions_are_found_in_every_spelling() {
        for definition in [
            "#define FO\\\nO",
            "#def\\ \r\nine FOO",
            "#define ??/\nFOO",
            "??=define FOO",
            "int a;\r#define FOO",
            "#define\0FOO",
            "#define FOO$1",
            "#define\u{a0}FOO",
            "/* *\\\n/ #define FOO",
        ] {
            let text = format!("{definition}\n#ifdef FOO\n#include <a.h>\n#endif\n");
            assert!(is_followed(&text), "{definition:?}");
        }
    }

    #[test]
    fn branches_end_in_every_spelling() {
        assert!(is_followed("#if 0\n#en\\\ndif\n#include <a.h>\n"));
        assert!(is_followed("#if 0\n#include <a.h>\n"));
        assert!(is_followed("#if 0\n#el\\\nse\n#include <a.h>\n#endif\n"));
        assert!(is_followed("#if 0\n??=else\n#include <a.h>\n#endif\n"));
    }
}
