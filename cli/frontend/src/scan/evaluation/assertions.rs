//! Tells the paths that a program can use from those that it only prints before it aborts.

use crate::lex::tokens::{Symbol, Symbols, Token};
use crate::scan::BuiltIns;

/// Functions that report a failed assertion: those of C libraries, libstdc++, glib and Qt.
const REPORTERS: &str = "__assert __assert2 __assert_fail __assert_func __assert_perror_fail \
    __glibcxx_assert_fail __replacement_assert g_assertion_message g_assertion_message_expr qt_assert qt_assert_x";

/// Returns the built-in names in expanded text. A whole argument of such a report counts only as [`BuiltIns::ASSERTION`].
pub(super) fn uses(tokens: &[Token], symbols: &Symbols) -> BuiltIns {
    let symbol = |at: usize| tokens.get(at).map_or(Symbol::NOTHING, |token| token.symbol);
    let has =
        |at: usize, wanted: &[Symbol]| wanted.iter().zip(at..).all(|(it, at)| symbol(at) == *it);
    let is_report = |open: usize, close: usize| match symbol(open.wrapping_sub(1)) {
        Symbol::FPRINTF => {
            // After `return` or a condition, `abort` need not follow.
            matches!(*symbols.text(symbol(open.wrapping_sub(2))), [b'{' | b';'])
                && has(open + 1, &[Symbol::STDERR, Symbol::COMMA])
                && has(close + 1, &[Symbol::SEMICOLON, Symbol::ABORT, Symbol::OPEN, Symbol::CLOSE])
        }
        name => REPORTERS.split(' ').any(|it| *it.as_bytes() == *symbols.text(name)),
    };
    let is_argument = |at: usize| {
        let before = if symbol(at.wrapping_sub(1)) == Symbol::EXTENSION { 2 } else { 1 };
        let after = if has(at + 1, &[Symbol::OPEN, Symbol::CLOSE]) { 3 } else { 1 };
        matches!(symbol(at.wrapping_sub(before)), Symbol::OPEN | Symbol::COMMA)
            && matches!(symbol(at + after), Symbol::CLOSE | Symbol::COMMA)
    };
    // Each open parenthesis has its position, and the names that are its arguments.
    let (mut used, mut calls) = (BuiltIns::NONE, Vec::new());
    for (at, token) in tokens.iter().enumerate() {
        let name = BuiltIns::of(token.symbol);
        match (token.symbol, calls.last_mut()) {
            (Symbol::OPEN, _) => calls.push((at, BuiltIns::NONE)),
            (Symbol::CLOSE, Some(&mut (open, names))) => {
                calls.pop();
                used |= match names != BuiltIns::NONE && is_report(open, at) {
                    true => BuiltIns::ASSERTION.only_if(names.intersects(BuiltIns::PATHS)),
                    false => names,
                };
            }
            (_, Some((_, names)))
                if name.without(BuiltIns::TIMES) != BuiltIns::NONE && is_argument(at) =>
            {
                *names |= name
            }
            _ => used |= name,
        }
    }
    calls.into_iter().fold(used, |used, (_, names)| used | names)
}
