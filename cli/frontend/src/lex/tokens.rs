//! Tokens of the preprocessor (C17, 6.4), with their texts as numbers.

use std::sync::Arc;

use foldhash::HashMap;
use parking_lot::{RwLock, RwLockWriteGuard};

use super::is_word_byte;

/// Number of a text in [`Symbols`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Symbol(u32);

macro_rules! known_symbols {
    ($($name:ident $text:literal)*) => {
        #[allow(non_camel_case_types, clippy::upper_case_acronyms)] // The variants only number the constants.
        enum Position { $($name),* }
        impl Symbol { $(pub(crate) const $name: Self = Self(Position::$name as u32);)* }
        const KNOWN: &[&str] = &[$($text),*];
    };
}

known_symbols! {
    NOTHING "" OPEN "(" CLOSE ")" COMMA "," HASH "#" PASTE "##" ELLIPSIS "..." QUESTION "?" COLON ":"
    OR "||" AND "&&" BIT_OR "|" BIT_XOR "^" BIT_AND "&" EQUAL "==" UNEQUAL "!=" LESS "<" GREATER ">"
    AT_MOST "<=" AT_LEAST ">=" LEFT "<<" RIGHT ">>" PLUS "+" MINUS "-" TIMES "*" DIVIDED "/" MODULO "%"
    NOT "!" COMPLEMENT "~" WORD_OR "or" WORD_AND "and" WORD_NOT "not" TRUE "true" DEFINED "defined"
    ANY_STRING "\"…\"" VA_ARGS "__VA_ARGS__" VA_OPT "__VA_OPT__" PRAGMA "_Pragma"
    HAS_INCLUDE "__has_include" HAS_INCLUDE_NEXT "__has_include_next"
    FILE "__FILE__" BASE_FILE "__BASE_FILE__" BUILTIN_FILE "__builtin_FILE"
    SOURCE_LOCATION "__builtin_source_location" PRETTY_FUNCTION "__PRETTY_FUNCTION__"
    EXTENSION "__extension__" FPRINTF "fprintf" STDERR "stderr" ABORT "abort" SEMICOLON ";"
    DATE "__DATE__" TIME "__TIME__" TIMESTAMP "__TIMESTAMP__"
    LINE "__LINE__" COUNTER "__COUNTER__" INCLUDE_LEVEL "__INCLUDE_LEVEL__" FILE_NAME "__FILE_NAME__"
}

/// Role of a token.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    /// An identifier.
    Word,
    /// The name of a macro within its own expansion. It is never expanded (C17, 6.10.3.4).
    Painted,
    /// The parameter of a macro at this position.
    Parameter(u16),
    /// The end of the expansion of a macro.
    End,
    /// A number, a literal, a punctuator, or the name of a header.
    Other,
}

/// One token.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Token {
    pub(crate) symbol: Symbol,
    pub(crate) kind: Kind,
    /// True if blanks precede it.
    pub(crate) is_spaced: bool,
}

impl Token {
    /// Stands for an empty argument while tokens are pasted.
    pub(crate) const EMPTY: Self =
        Self { symbol: Symbol::NOTHING, kind: Kind::Other, is_spaced: false };

    pub(crate) fn is_word(self) -> bool {
        matches!(self.kind, Kind::Word | Kind::Painted)
    }
}

/// Texts of all tokens that the plans of a build have read.
#[derive(Debug)]
pub(crate) struct Symbols(RwLock<Table>);

/// Content of [`Symbols`].
#[derive(Debug, Default)]
pub(crate) struct Table {
    texts: Vec<Arc<[u8]>>,
    numbers: HashMap<Arc<[u8]>, Symbol>,
}

impl Default for Symbols {
    fn default() -> Self {
        let mut table = Table::default();
        for text in KNOWN {
            table.token(text.as_bytes(), false);
        }
        Self(RwLock::new(table))
    }
}

impl Symbols {
    /// Locks the table, so that tokens can be added.
    pub(crate) fn table(&self) -> RwLockWriteGuard<'_, Table> {
        self.0.write()
    }

    pub(crate) fn text(&self, symbol: Symbol) -> Arc<[u8]> {
        Arc::clone(&self.0.read().texts[symbol.0 as usize])
    }

    pub(crate) fn begins_with_any(&self, symbol: Symbol, beginnings: &[&[u8]]) -> bool {
        let text = &self.0.read().texts[symbol.0 as usize];
        beginnings.iter().any(|it| text.starts_with(it))
    }

    /// Returns the text of tokens, with one space for the blanks between two of them.
    pub(crate) fn spelling(&self, tokens: &[Token]) -> Vec<u8> {
        let (table, mut text) = (self.0.read(), Vec::new());
        for token in tokens {
            text.extend((token.is_spaced && !text.is_empty()).then_some(b' '));
            text.extend_from_slice(&table.texts[token.symbol.0 as usize]);
        }
        text
    }
}

impl Table {
    /// Returns the token with this text.
    pub(crate) fn token(&mut self, text: &[u8], is_spaced: bool) -> Token {
        let symbol = self.numbers.get(text).copied().unwrap_or_else(|| {
            let (symbol, text) = (Symbol(self.texts.len() as u32), Arc::<[u8]>::from(text));
            self.texts.push(Arc::clone(&text));
            self.numbers.insert(text, symbol);
            symbol
        });
        let is_word = text.first().is_some_and(|it| is_word_byte(*it) && !it.is_ascii_digit())
            && !text.ends_with(b"\"");
        Token { symbol, kind: if is_word { Kind::Word } else { Kind::Other }, is_spaced }
    }
}
