//! Expansion of macros (C17, 6.10.3), with `__VA_OPT__` and GNU's `, ## __VA_ARGS__`.

use std::borrow::Cow;
use std::sync::Arc;

use foldhash::{HashMap, HashMapExt as _, HashSet};

use super::{Evaluated, Stop};
use crate::lex::outline::{Condition, Definition, Expansion};
use crate::lex::tokens::{Kind, Symbol, Symbols, Token};
use crate::scan::BuiltIns;

/// Maximum depth of calls in the arguments of calls. Each level needs the stack of this thread.
const DEPTH_MAX: usize = 256;

/// Number of macros that a typical translation unit defines.
const USUAL_MACROS: usize = 4096;

/// Minimum work of an expansion that is kept, and the maximum of its tokens.
const KEPT_WORK_MIN: usize = 24;
const KEPT_TOKENS_MAX: usize = 1024;

/// Maximum number of expansions that are kept of one condition. Boost includes some files once for each value of a counter.
const KEPT_MAX: usize = 24;

/// Place of the tokens that are expanded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Place {
    /// An `#if`, where the operand of `defined` stays as it is. With clang, so do those of most tests for features.
    Condition {
        is_clang: bool,
    },
    Elsewhere,
}

/// The macros at one point of a translation unit.
pub(super) struct Macros<'s> {
    symbols: &'s Symbols,
    pub(super) defined: HashMap<Symbol, Arc<Definition>>,
    /// The built-in names that the last expansion has met.
    pub(super) met: BuiltIns,
    /// The built-in names that were operands of `#` or `##` in it.
    pub(super) consumed: BuiltIns,
    /// Macros whose expansions are being read.
    active: Vec<Symbol>,
    /// Names that the last expansion has looked up.
    consulted: Vec<Symbol>,
    depth: usize,
    /// Number of tokens and bytes that the expansion may still produce.
    budget: usize,
}

impl<'s> Macros<'s> {
    pub(super) fn new(symbols: &'s Symbols) -> Self {
        let defined = HashMap::with_capacity(USUAL_MACROS);
        Self {
            symbols,
            defined,
            met: BuiltIns::NONE,
            consumed: BuiltIns::NONE,
            active: Vec::new(),
            consulted: Vec::new(),
            depth: 0,
            budget: 0,
        }
    }

    /// Expands all macros, and subtracts the work from a budget.
    pub(super) fn expand(
        &mut self,
        tokens: &[Token],
        place: Place,
        budget: &mut usize,
    ) -> Evaluated<Vec<Token>> {
        self.active.clear();
        self.consulted.clear();
        self.consumed = BuiltIns::NONE;
        (self.met, self.depth, self.budget) = (BuiltIns::NONE, 0, *budget);
        let expanded = self.rescan(tokens, place);
        *budget = self.budget;
        expanded
    }

    /// The same for a directive. Its value is unknown if it has a built-in name.
    pub(super) fn expand_directive(
        &mut self,
        tokens: &[Token],
        place: Place,
        budget: &mut usize,
    ) -> Evaluated<Vec<Token>> {
        let expanded = self.expand(tokens, place, budget)?;
        if self.met == BuiltIns::NONE { Ok(expanded) } else { Err(Stop::Unclear) }
    }

    /// The same for a condition, which an earlier unit may have expanded with the same macros.
    pub(super) fn expand_condition(
        &mut self,
        condition: &Condition,
        is_clang: bool,
        budget: &mut usize,
    ) -> Evaluated<Vec<Token>> {
        let mut kept = condition.expansions.lock();
        let holds = |it: &&Expansion| {
            it.is_clang == is_clang
                && it.macros.iter().all(|(name, then)| self.defined.get(name) == then.as_ref())
        };
        if let Some(known) = kept.iter().find(holds) {
            return Ok(known.tokens.to_vec());
        }
        let before = *budget;
        let tokens =
            self.expand_directive(&condition.tokens, Place::Condition { is_clang }, budget)?;
        if before - *budget >= KEPT_WORK_MIN
            && tokens.len() <= KEPT_TOKENS_MAX
            && kept.len() < KEPT_MAX
        {
            self.consulted.sort_unstable();
            self.consulted.dedup();
            let macros = self.consulted.iter().map(|name| (*name, self.defined.get(name).cloned()));
            kept.push(Expansion { is_clang, macros: macros.collect(), tokens: tokens[..].into() });
        }
        Ok(tokens)
    }

    /// Returns false if no expansion of these tokens can have one of these names. Reads each definition only once.
    pub(super) fn may_reach(&self, tokens: &[Token], names: BuiltIns) -> bool {
        let (mut left, mut seen) = (vec![tokens], HashSet::default());
        while let Some(tokens) = left.pop() {
            for Token { symbol, kind, .. } in tokens {
                if matches!(*symbol, Symbol::PASTE | Symbol::PRAGMA)
                    || BuiltIns::of(*symbol).intersects(names)
                {
                    return true;
                }
                if *kind == Kind::Word
                    && let Some(definition) = self.defined.get(symbol)
                    && seen.insert(*symbol)
                {
                    left.push(&definition.body);
                }
            }
        }
        false
    }

    fn spend(&mut self, work: usize) -> Evaluated<()> {
        self.budget = self.budget.saturating_sub(work + 1);
        if self.budget == 0 || self.depth > DEPTH_MAX { Err(Stop::Unclear) } else { Ok(()) }
    }

    fn rescan(&mut self, tokens: &[Token], place: Place) -> Evaluated<Vec<Token>> {
        self.depth += 1;
        self.spend(tokens.len())?;
        let mut stack = Vec::with_capacity(tokens.len() + 16);
        stack.extend(tokens.iter().rev());
        let mut output = Vec::with_capacity(tokens.len());
        while let Some(token) = self.next(&mut stack) {
            if token.kind != Kind::Word {
                output.push(token);
                continue;
            }
            self.consulted.push(token.symbol);
            let Some(definition) = self.defined.get(&token.symbol).cloned() else {
                self.met |= BuiltIns::of(token.symbol);
                output.push(token);
                if self.shields_operand(token.symbol, place) {
                    let length = if self.is_at_call(&mut stack) { 2 } else { 1 };
                    output.extend(std::iter::from_fn(|| self.next(&mut stack)).take(length));
                }
                continue;
            };
            let arguments = match definition.parameters {
                None => Vec::new(),
                Some(count) if self.is_at_call(&mut stack) => {
                    self.arguments(&mut stack, count, definition.is_variadic)?
                }
                Some(_) => {
                    output.push(token);
                    continue;
                }
            };
            let mut replacement = self.substitute(&definition, &arguments)?;
            replacement.iter_mut().take(1).for_each(|first| first.is_spaced = token.is_spaced);
            self.active.push(token.symbol);
            stack.push(Token { kind: Kind::End, ..Token::EMPTY });
            stack.extend(replacement.iter().rev());
        }
        self.depth -= 1;
        Ok(output)
    }

    fn shields_operand(&self, name: Symbol, place: Place) -> bool {
        const TESTS: &[&[u8]] = &[b"__has_builtin", b"__has_feature", b"__has_extension", b"__is_"];
        let Place::Condition { is_clang } = place else { return false };
        name == Symbol::DEFINED || is_clang && self.symbols.begins_with_any(name, TESTS)
    }

    fn leave_finished(&mut self, stack: &mut Vec<Token>) {
        while stack.pop_if(|token| token.kind == Kind::End).is_some() {
            self.active.pop();
        }
    }

    fn next(&mut self, stack: &mut Vec<Token>) -> Option<Token> {
        self.leave_finished(stack);
        let token = stack.pop()?;
        let is_active = token.kind == Kind::Word && self.active.contains(&token.symbol);
        Some(if is_active { Token { kind: Kind::Painted, ..token } } else { token })
    }

    fn is_at_call(&mut self, stack: &mut Vec<Token>) -> bool {
        self.leave_finished(stack);
        stack.last().is_some_and(|token| token.symbol == Symbol::OPEN)
    }

    /// Reads the parentheses of a call.
    fn arguments(
        &mut self,
        stack: &mut Vec<Token>,
        count: usize,
        is_variadic: bool,
    ) -> Evaluated<Vec<Vec<Token>>> {
        stack.pop();
        let (mut arguments, mut current, mut depth) = (Vec::with_capacity(count), Vec::new(), 0);
        loop {
            let token = self.next(stack).ok_or(Stop::Incomplete)?;
            match token.symbol {
                Symbol::CLOSE if depth == 0 => break,
                Symbol::COMMA if depth == 0 && !(is_variadic && arguments.len() + 1 == count) => {
                    arguments.push(std::mem::take(&mut current));
                    continue;
                }
                Symbol::OPEN => depth += 1,
                Symbol::CLOSE => depth -= 1,
                _ => {}
            }
            current.push(token);
        }
        if count > 0 || !current.is_empty() {
            arguments.push(current);
        }
        if is_variadic && arguments.len() + 1 == count {
            arguments.push(Vec::new());
        }
        if arguments.len() == count { Ok(arguments) } else { Err(Stop::Unclear) }
    }

    /// Returns the body of a macro with its arguments, after `#` and `##`.
    fn substitute(
        &mut self,
        definition: &Definition,
        arguments: &[Vec<Token>],
    ) -> Evaluated<Vec<Token>> {
        let body = self.select_optional(definition, arguments)?;
        let mut output: Vec<Token> = Vec::with_capacity(body.len());
        let mut expanded = vec![None; arguments.len()];
        let (mut rest, mut pastes) = (body.iter().peekable(), false);
        while let Some(token) = rest.next() {
            let next = rest.peek().map_or(Token::EMPTY, |next| **next);
            let string;
            let part: &[Token] = match (token.symbol, token.kind, next.kind) {
                (Symbol::PASTE, ..) => {
                    pastes = true;
                    continue;
                }
                (Symbol::HASH, _, Kind::Parameter(position)) => {
                    rest.next();
                    string = [self.stringify(&arguments[usize::from(position)])?];
                    &string
                }
                (_, Kind::Parameter(position), _) if pastes || next.symbol == Symbol::PASTE => {
                    let argument = &arguments[usize::from(position)];
                    let is_rest =
                        definition.is_variadic && usize::from(position) + 1 == arguments.len();
                    if pastes
                        && is_rest
                        && output.last().is_some_and(|it| it.symbol == Symbol::COMMA)
                    {
                        output.pop_if(|_| argument.is_empty());
                        pastes = false;
                    }
                    argument
                }
                (_, Kind::Parameter(position), _) => match &mut expanded[usize::from(position)] {
                    Some(known) => known as &Vec<Token>,
                    place => place
                        .insert(self.rescan(&arguments[usize::from(position)], Place::Elsewhere)?),
                },
                _ => std::slice::from_ref(token),
            };
            self.spend(part.len())?;
            let (first, others) = part.split_first().unwrap_or((&Token::EMPTY, &[]));
            let first = match output.pop_if(|_| pastes) {
                Some(left) => self.paste(left, *first)?,
                None => Token { is_spaced: token.is_spaced, ..*first },
            };
            output.push(first);
            output.extend_from_slice(others);
            pastes = false;
        }
        output.retain(|token| token.symbol != Symbol::NOTHING);
        Ok(output)
    }

    /// Returns the body of a macro, with each `__VA_OPT__(…)` replaced by its content or by nothing.
    fn select_optional<'d>(
        &mut self,
        definition: &'d Definition,
        arguments: &[Vec<Token>],
    ) -> Evaluated<Cow<'d, [Token]>> {
        let find = |tokens: &[Token]| tokens.iter().position(|it| it.symbol == Symbol::VA_OPT);
        let mut rest = &*definition.body;
        let Some(last) =
            arguments.last().filter(|_| definition.is_variadic && find(rest).is_some())
        else {
            return Ok(rest.into());
        };
        let (is_wanted, mut body) = (!self.rescan(last, Place::Elsewhere)?.is_empty(), Vec::new());
        while let Some(at) = find(rest) {
            let (content, after) = parenthesised(&rest[at + 1..]).ok_or(Stop::Unclear)?;
            body.extend_from_slice(&rest[..at]);
            body.extend_from_slice(if is_wanted && !content.is_empty() {
                content
            } else {
                &[Token::EMPTY]
            });
            rest = after;
        }
        body.extend_from_slice(rest);
        Ok(body.into())
    }

    fn paste(&mut self, left: Token, right: Token) -> Evaluated<Token> {
        match (left.symbol, right.symbol) {
            (_, Symbol::NOTHING) => Ok(left),
            (Symbol::NOTHING, _) => Ok(Token { is_spaced: left.is_spaced, ..right }),
            _ => {
                self.consumed |= BuiltIns::among(&[left, right]);
                let text = self.symbols.spelling(&[left, Token { is_spaced: false, ..right }]);
                self.spend(text.len())?;
                Ok(self.symbols.table().token(&text, left.is_spaced))
            }
        }
    }

    fn stringify(&mut self, tokens: &[Token]) -> Evaluated<Token> {
        self.spend(tokens.iter().map(|token| self.symbols.text(token.symbol).len()).sum())?;
        self.consumed |= BuiltIns::among(tokens);
        let mut text = vec![b'"'];
        for byte in self.symbols.spelling(tokens) {
            text.extend(matches!(byte, b'"' | b'\\').then_some(b'\\'));
            text.push(byte);
        }
        text.push(b'"');
        Ok(self.symbols.table().token(&text, false))
    }
}

/// Splits tokens that begin with parentheses into the content of these and the rest.
pub(super) fn parenthesised(tokens: &[Token]) -> Option<(&[Token], &[Token])> {
    tokens.first().filter(|token| token.symbol == Symbol::OPEN)?;
    let mut depth = 0;
    let end = tokens.iter().position(|token| {
        depth += i32::from(token.symbol == Symbol::OPEN) - i32::from(token.symbol == Symbol::CLOSE);
        depth == 0
    })?;
    Some((&tokens[1..end], &tokens[end + 1..]))
}
