//! The value of an `#if` whose macros have been expanded (C17, 6.10.1).

use super::expansion::parenthesised;
use super::{Evaluated, Stop};
use crate::lex::tokens::{Symbol, Symbols, Token};

/// Maximum depth of an expression.
const DEPTH_MAX: usize = 256;

/// Part of an expression whose value depends on the macros, the files or the compiler.
#[derive(Debug, Clone, Copy)]
pub(super) enum Term<'t> {
    Defined(Symbol),
    /// An operator such as `__has_include`, with its operand.
    Call(Symbol, &'t [Token]),
    /// An identifier that is no macro.
    Word(Symbol),
}

/// Evaluates a condition. Calls `value_of` only for the terms that count.
pub(super) fn is_true(
    tokens: &[Token],
    symbols: &Symbols,
    value_of: &mut dyn FnMut(Term<'_>) -> Evaluated<i64>,
) -> Evaluated<bool> {
    let mut parser = Parser { rest: tokens, symbols, value_of, depth: 0 };
    let value = parser.expression(0, true)?;
    if parser.rest.is_empty() { Ok(value.bits != 0) } else { Err(Stop::Unclear) }
}

/// An `intmax_t` or a `uintmax_t`.
#[derive(Debug, Clone, Copy)]
struct Value {
    bits: i64,
    is_unsigned: bool,
}

impl Value {
    fn signed(bits: impl Into<i64>) -> Self {
        Self { bits: bits.into(), is_unsigned: false }
    }
}

struct Parser<'p> {
    rest: &'p [Token],
    symbols: &'p Symbols,
    value_of: &'p mut dyn FnMut(Term<'_>) -> Evaluated<i64>,
    depth: usize,
}

/// Precedence of the operators with one operand.
const UNARY: u8 = 11;

fn precedence(operator: Symbol) -> Option<u8> {
    Some(match operator {
        Symbol::QUESTION => 0,
        Symbol::OR | Symbol::WORD_OR => 1,
        Symbol::AND | Symbol::WORD_AND => 2,
        Symbol::BIT_OR => 3,
        Symbol::BIT_XOR => 4,
        Symbol::BIT_AND => 5,
        Symbol::EQUAL | Symbol::UNEQUAL => 6,
        Symbol::LESS | Symbol::GREATER | Symbol::AT_MOST | Symbol::AT_LEAST => 7,
        Symbol::LEFT | Symbol::RIGHT => 8,
        Symbol::PLUS | Symbol::MINUS => 9,
        Symbol::TIMES | Symbol::DIVIDED | Symbol::MODULO => 10,
        _ => return None,
    })
}

impl Parser<'_> {
    fn next(&mut self) -> Evaluated<Token> {
        self.rest.split_off_first().copied().ok_or(Stop::Unclear)
    }

    /// Reads an expression, and the token that must follow it.
    fn up_to(&mut self, end: Symbol, counts: bool) -> Evaluated<Value> {
        let value = self.expression(0, counts)?;
        if self.next()?.symbol == end { Ok(value) } else { Err(Stop::Unclear) }
    }

    /// Reads operators of at least this precedence. `counts` is false where `&&`, `||` or `?` skips the evaluation.
    fn expression(&mut self, least: u8, counts: bool) -> Evaluated<Value> {
        self.depth += 1;
        if self.depth > DEPTH_MAX {
            return Err(Stop::Unclear);
        }
        let mut left = self.operand(counts)?;
        while let Some(level) =
            self.rest.first().and_then(|it| precedence(it.symbol)).filter(|level| *level >= least)
        {
            let is_true = left.bits != 0;
            left = match self.next()?.symbol {
                Symbol::QUESTION => {
                    let yes = self.up_to(Symbol::COLON, counts && is_true)?;
                    let no = self.expression(0, counts && !is_true)?;
                    let bits = if is_true { yes.bits } else { no.bits };
                    Value { bits, is_unsigned: yes.is_unsigned || no.is_unsigned }
                }
                Symbol::OR | Symbol::WORD_OR => Value::signed(
                    self.expression(level + 1, counts && !is_true)?.bits != 0 || is_true,
                ),
                Symbol::AND | Symbol::WORD_AND => Value::signed(
                    self.expression(level + 1, counts && is_true)?.bits != 0 && is_true,
                ),
                operator => {
                    let value = apply(operator, left, self.expression(level + 1, counts)?);
                    value.or((!counts).then_some(left)).ok_or(Stop::Unclear)?
                }
            };
        }
        self.depth -= 1;
        Ok(left)
    }

    fn operand(&mut self, counts: bool) -> Evaluated<Value> {
        let token = self.next()?;
        let mut unary = |apply: fn(Value) -> Value| self.expression(UNARY, counts).map(apply);
        match token.symbol {
            Symbol::NOT | Symbol::WORD_NOT => unary(|it| Value::signed(it.bits == 0)),
            Symbol::PLUS => unary(|it| it),
            Symbol::MINUS => unary(|it| Value { bits: it.bits.wrapping_neg(), ..it }),
            Symbol::COMPLEMENT => unary(|it| Value { bits: !it.bits, ..it }),
            Symbol::OPEN => self.up_to(Symbol::CLOSE, counts),
            name if token.is_word() => self.term(name, counts),
            other => constant(&self.symbols.text(other)).ok_or(Stop::Unclear),
        }
    }

    fn term(&mut self, name: Symbol, counts: bool) -> Evaluated<Value> {
        let operand = parenthesised(self.rest).map(|(operand, rest)| {
            self.rest = rest;
            operand
        });
        let term = match (name, operand) {
            (Symbol::DEFINED, None) => Term::Defined(self.next()?.symbol),
            (Symbol::DEFINED, Some([tested])) => Term::Defined(tested.symbol),
            (_, Some(operand)) => Term::Call(name, operand),
            (_, None) => Term::Word(name),
        };
        Ok(Value::signed(if counts { (self.value_of)(term)? } else { 0 }))
    }
}

/// Returns `None` if the standard does not define the result.
fn apply(operator: Symbol, left: Value, right: Value) -> Option<Value> {
    let is_shift = matches!(operator, Symbol::LEFT | Symbol::RIGHT);
    let is_unsigned = left.is_unsigned || right.is_unsigned && !is_shift;
    let widen = |it: Value| if is_unsigned { i128::from(it.bits as u64) } else { it.bits.into() };
    let (left, right) = (widen(left), widen(right));
    let truth = |it: bool| Some(Value::signed(it));
    let wide = match operator {
        Symbol::EQUAL => return truth(left == right),
        Symbol::UNEQUAL => return truth(left != right),
        Symbol::LESS => return truth(left < right),
        Symbol::GREATER => return truth(left > right),
        Symbol::AT_MOST => return truth(left <= right),
        Symbol::AT_LEAST => return truth(left >= right),
        _ if is_shift && !(0..64).contains(&right) => return None,
        Symbol::LEFT => left << right,
        Symbol::RIGHT => left >> right,
        Symbol::BIT_OR => left | right,
        Symbol::BIT_XOR => left ^ right,
        Symbol::BIT_AND => left & right,
        Symbol::PLUS => left + right,
        Symbol::MINUS => left - right,
        Symbol::TIMES => left.wrapping_mul(right),
        Symbol::DIVIDED => left.checked_div(right)?,
        _ => left.checked_rem(right)?,
    };
    Some(Value { bits: wide as i64, is_unsigned })
}

/// Parses an integer, or a character of ASCII without an escape.
fn constant(text: &[u8]) -> Option<Value> {
    let (radix, rest) = match text {
        [b'\'', character @ b' '..=b'~', b'\''] => return Some(Value::signed(*character)),
        [b'0', b'x' | b'X', rest @ ..] => (16, rest),
        [b'0', b'b' | b'B', rest @ ..] => (2, rest),
        [b'0', ..] => (8, text),
        [b'1'..=b'9', ..] => (10, text),
        _ => return None,
    };
    let (digits, suffix) = rest.split_at(rest.iter().rposition(|it| !b"uUlL".contains(it))? + 1);
    let value = digits.iter().filter(|it| **it != b'\'').try_fold(0_u64, |value, digit| {
        value.checked_mul(radix.into())?.checked_add(char::from(*digit).to_digit(radix)?.into())
    })?;
    let bits = value as i64;
    Some(Value { bits, is_unsigned: bits < 0 || suffix.iter().any(|it| b"uU".contains(it)) })
}
