//! Evaluation of the directives of a translation unit, in the order and with the macros of the real compile.
//!
//! It finds the files that the compiler reads, also through computed includes, and the [built-in names](BuiltIns) that it
//! expands. It is far cheaper than a preprocessor: a build reads each header once, as an [outline](crate::lex::outline),
//! and text is expanded only where such a name would matter.
//!
//! A value that [only the compiler knows](Dialect) is guessed, so that one round collects many questions. Only a round
//! without a guess counts.
//!
//! **Non-goals:** output, and errors. The evaluation ends without a result at anything that it does not understand.

mod assertions;
mod expansion;
mod expression;

use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;

use foldhash::{HashMap, HashSet};
use mesh_protocol::name::ValueName;
use mesh_protocol::thunk::Source;

use super::finder::{Finder, Found};
use super::{BuiltIns, PREINCLUDED, Unit};
use crate::call::location::belongs_to_compiler;
use crate::context::Context;
use crate::lex::outline::{Definition, Line, Test, outline};
use crate::lex::tokens::{Symbol, Symbols, Token};
use crate::reason::{FrontendError, PlanResult};
use crate::toolchain::dialect::{Dialect, Preprocessor};
use crate::view::DirId;
use expansion::{Macros, Place};
use expression::Term;

/// Maximum number of rounds. Each answer of the compiler may lead to further questions.
const ROUNDS_MAX: usize = 12;

/// Maximum depth of includes, as in GCC and clang.
const DEPTH_MAX: usize = 200;

/// Maximum work for the directives of a unit, in lines and tokens. It bounds both time and memory.
const DIRECTIVES_BUDGET: usize = 16 << 20;

/// The same for its text. Beyond it, every watched name counts as expanded.
const TEXT_BUDGET: usize = 4 << 20;

/// Names whose expansions an evaluation looks for.
#[derive(Debug, Clone, Copy)]
pub(super) struct Watch {
    /// In the files whose paths, as the compiler spells them, contain the root of the project.
    pub(super) in_project: BuiltIns,
    pub(super) everywhere: BuiltIns,
}

/// Result of an evaluation.
#[derive(Default)]
pub(super) struct Evaluation {
    /// Files that the compiler reads, or whose existence it tests. They may repeat.
    pub(super) files: Vec<Rc<Found>>,
    /// Computed includes of the source itself, for `"…"` with the directory in which the search begins.
    pub(super) computed: Vec<(Option<DirId>, Rc<str>)>,
    /// Watched names that the compiler may expand.
    pub(super) expanded: BuiltIns,
}

/// Reason why a round ends early.
enum Stop {
    Unclear,
    /// The tokens end within the arguments of a macro.
    Incomplete,
    Failed(Box<FrontendError>),
}

impl From<FrontendError> for Stop {
    fn from(error: FrontendError) -> Self {
        Self::Failed(Box::new(error))
    }
}

type Evaluated<T> = Result<T, Stop>;

/// Evaluates a unit. Returns `None` if only the compiler can do that.
pub(super) fn evaluate(
    context: &Context<'_>,
    unit: &Unit<'_>,
    finder: &mut Finder<'_>,
    watch: Watch,
) -> PlanResult<Option<Evaluation>> {
    let Some(preprocessor) = &unit.preprocessor else { return Ok(None) };
    let (known, symbols) = (&context.caches.dialects, &context.caches.symbols);
    let Some(dialect) = Dialect::of(known, symbols, &context.trials(), preprocessor) else {
        return Ok(None);
    };
    for _ in 0..ROUNDS_MAX {
        let symbols = &context.caches.symbols;
        let mut round = Round {
            context,
            unit,
            finder,
            dialect: &dialect,
            symbols,
            watch,
            macros: Macros::new(symbols),
            in_definitions: BuiltIns::NONE,
            pushed: HashMap::default(),
            once: HashSet::default(),
            guessed: BTreeSet::new(),
            directives_budget: DIRECTIVES_BUDGET,
            text_budget: TEXT_BUDGET,
            result: Evaluation::default(),
        };
        let end = round.run(preprocessor);
        if round.guessed.is_empty() {
            return match end {
                Ok(()) => Ok(Some(round.result)),
                Err(Stop::Unclear | Stop::Incomplete) => Ok(None),
                Err(Stop::Failed(error)) => Err(*error),
            };
        }
        if dialect.learn(&context.trials(), preprocessor, round.guessed).is_none() {
            break;
        }
    }
    Ok(None)
}

/// A file that is being read, or the command line.
struct Frame {
    file: Option<Rc<Found>>,
    /// Directory in which the search for `"…"` begins.
    directory: DirId,
    /// True if its path, as the compiler spells it, contains the root of the project.
    is_in_project: bool,
    depth: usize,
}

/// Identity of a file for `#pragma once`. The scan rejects [duplicates](super::duplicates) for which it is too simple.
#[derive(PartialEq, Eq, Hash)]
enum Identity {
    Content(ValueName),
    Path(Rc<str>),
}

/// One walk through a unit.
struct Round<'r, 'a, 'f> {
    context: &'r Context<'a>,
    unit: &'r Unit<'r>,
    finder: &'r mut Finder<'f>,
    dialect: &'r Dialect,
    symbols: &'r Symbols,
    watch: Watch,
    macros: Macros<'r>,
    /// Built-in names in the definitions so far, if any are watched everywhere.
    in_definitions: BuiltIns,
    pushed: HashMap<Symbol, Vec<Option<Arc<Definition>>>>,
    once: HashSet<Identity>,
    guessed: BTreeSet<String>,
    directives_budget: usize,
    text_budget: usize,
    result: Evaluation,
}

impl Round<'_, '_, '_> {
    fn run(&mut self, preprocessor: &Preprocessor) -> Evaluated<()> {
        let (unit, directory) = (self.unit, self.context.cwd);
        let call = Frame { file: None, directory, is_in_project: false, depth: 0 };
        self.lines(&self.dialect.predefined, &call)?;
        self.lines(&outline(preprocessor.definitions.as_bytes(), self.symbols, false), &call)?;
        let is_standard = !preprocessor.options.iter().any(|option| option == "-nostdinc");
        if !unit.is_clang
            && is_standard
            && self.dialect.is_hosted()
            && let Some(header) = self.search(PREINCLUDED, false, false, &call)?
        {
            self.file(&header)?;
        }
        for name in unit.forced.iter().chain(&unit.sources) {
            let file = self.search(name, true, false, &call)?.ok_or(Stop::Unclear)?;
            self.file(&file)?;
        }
        Ok(())
    }

    fn identity(&self, found: &Found) -> Identity {
        match found.file.source {
            Source::Value(name) if !self.unit.is_clang => Identity::Content(name),
            _ => Identity::Path(Rc::clone(&found.resolved.real)),
        }
    }

    /// Returns the names that are still looked for in the text of a file.
    fn watched_in(&self, frame: &Frame) -> BuiltIns {
        let watched = self.watch.everywhere | self.watch.in_project.only_if(frame.is_in_project);
        // One use of the path binds the compile to it.
        let paths = BuiltIns::PATHS | BuiltIns::ASSERTION;
        let bound = paths.only_if(self.result.expanded.intersects(BuiltIns::PATHS));
        watched.without(self.result.expanded | bound)
    }

    fn file(&mut self, frame: &Frame) -> Evaluated<()> {
        let found =
            frame.file.as_ref().filter(|_| frame.depth <= DEPTH_MAX).ok_or(Stop::Unclear)?;
        if !self.once.is_empty() && self.once.contains(&self.identity(found)) {
            return Ok(());
        }
        let with_text = self.watched_in(frame) != BuiltIns::NONE;
        let is_shared = frame.depth > 1 || !self.unit.sources.contains(&&*found.name);
        let lines =
            self.context.outline(&found.resolved.real, &found.file, with_text, is_shared)?;
        self.lines(&lines, frame)
    }

    fn lines(&mut self, lines: &[Line], frame: &Frame) -> Evaluated<()> {
        let (mut at, mut is_searching, mut unfinished) = (0, false, Vec::new());
        while let Some(line) = lines.get(at) {
            self.directives_budget = self.directives_budget.checked_sub(1).ok_or(Stop::Unclear)?;
            at += 1;
            match line {
                Line::Branch { test, is_first, next } if *is_first || is_searching => {
                    is_searching = !self.test(test, frame)?;
                    at = if is_searching { *next } else { at };
                }
                Line::Branch { next, .. } => at = *next,
                Line::End => is_searching = false,
                Line::Define(name, definition) => {
                    if self.watch.everywhere != BuiltIns::NONE {
                        self.in_definitions |= BuiltIns::among(&definition.body);
                    }
                    self.macros.defined.insert(*name, Arc::clone(definition));
                }
                Line::Undefine(name) => drop(self.macros.defined.remove(name)),
                Line::Include { is_next, operand } => self.include(operand, *is_next, frame)?,
                Line::Once => self.once.extend(frame.file.as_ref().map(|it| self.identity(it))),
                Line::PushMacro(name) => {
                    let definition = self.macros.defined.get(name).cloned();
                    self.pushed.entry(*name).or_default().push(definition);
                }
                Line::PopMacro(name) => match self.pushed.get_mut(name).and_then(Vec::pop) {
                    Some(Some(definition)) => drop(self.macros.defined.insert(*name, definition)),
                    Some(None) => drop(self.macros.defined.remove(name)),
                    None => {}
                },
                Line::Text(tokens) => self.text(tokens, &mut unfinished, frame),
                // The headers of a compiler restore the options that they change.
                Line::Options if self.is_of_compiler(frame) => {}
                Line::Options | Line::Unclear => return Err(Stop::Unclear),
            }
        }
        self.result.expanded |= self.watched_in(frame).only_if(!unfinished.is_empty());
        Ok(())
    }

    fn is_of_compiler(&self, frame: &Frame) -> bool {
        let root = self.context.view.root();
        frame.file.as_ref().is_some_and(|it| belongs_to_compiler(&it.resolved.real, root))
    }

    /// Notes the watched names in the expansion of text. The arguments of a macro may continue after a directive: the text
    /// then waits in `unfinished`.
    fn text(&mut self, tokens: &[Token], unfinished: &mut Vec<Token>, frame: &Frame) {
        let watched = self.watched_in(frame);
        // Libraries such as Boost paste millions of tokens, but compose no built-in name from parts.
        let is_library = !frame.is_in_project
            && frame.file.as_ref().is_some_and(|it| it.resolved.real.starts_with("/usr/"));
        let may_expand = || match is_library && !self.in_definitions.intersects(watched) {
            true => BuiltIns::among(tokens).intersects(watched),
            false => self.macros.may_reach(tokens, watched),
        };
        if watched == BuiltIns::NONE || unfinished.is_empty() && !may_expand() {
            return;
        }
        unfinished.extend_from_slice(tokens);
        match self.built_ins(unfinished) {
            Ok(met) => self.result.expanded |= met & watched,
            Err(Stop::Incomplete) => return self.result.expanded |= self.macros.met & watched,
            Err(_) => self.result.expanded |= watched,
        }
        unfinished.clear();
    }

    /// Returns the built-in names in the expansion of text, and in the operands of `_Pragma` there.
    fn built_ins(&mut self, tokens: &[Token]) -> Evaluated<BuiltIns> {
        let expanded = self.macros.expand(tokens, Place::Elsewhere, &mut self.text_budget)?;
        let mut met =
            assertions::uses(&expanded, self.symbols) | (self.macros.met & self.macros.consumed);
        for call in expanded.windows(3).filter(|call| call[0].symbol == Symbol::PRAGMA) {
            let string = self.symbols.text(call[2].symbol);
            let words = string.strip_prefix(b"\"").filter(|_| call[2].symbol != Symbol::ANY_STRING);
            // Without quotation marks, the words of inner strings count too.
            let words = words.ok_or(Stop::Unclear)?.iter().filter(|it| !b"\\\"".contains(it));
            let directive = Vec::from_iter(b"#pragma ".iter().chain(words).copied());
            let [Line::Text(words)] = &*outline(&directive, self.symbols, true) else {
                return Err(Stop::Unclear);
            };
            let expanded = self.macros.expand(words, Place::Elsewhere, &mut self.text_budget);
            expanded.map_err(|_| Stop::Unclear)?;
            met |= self.macros.met;
        }
        Ok(met)
    }

    fn include(&mut self, operand: &[Token], is_next: bool, frame: &Frame) -> Evaluated<()> {
        let header = match operand.first().is_some_and(|token| token.is_word()) {
            true => {
                let operand = self.macros.expand_directive(
                    operand,
                    Place::Elsewhere,
                    &mut self.directives_budget,
                )?;
                let header = self.header(&operand, is_next, frame)?;
                if let Some(Frame { file: Some(found), depth: 2, .. }) = &header {
                    let is_quoted = self.symbols.spelling(&operand).starts_with(b"\"");
                    self.result
                        .computed
                        .push((is_quoted.then_some(frame.directory), Rc::clone(&found.name)));
                }
                header
            }
            false => self.header(operand, is_next, frame)?,
        };
        self.file(&header.ok_or(Stop::Unclear)?)
    }

    /// Searches the header that tokens name.
    fn header(
        &mut self,
        tokens: &[Token],
        is_next: bool,
        from: &Frame,
    ) -> Evaluated<Option<Frame>> {
        let text = self.symbols.spelling(tokens);
        let ([open @ b'"', name @ .., b'"'] | [open @ b'<', name @ .., b'>']) = &text[..] else {
            return Err(Stop::Unclear);
        };
        let name = std::str::from_utf8(name).map_err(|_| Stop::Unclear)?;
        self.finder.note_content_path(&self.context.view, name);
        self.search(name, *open == b'"', is_next, from)
    }

    fn search(
        &mut self,
        name: &str,
        is_quoted: bool,
        is_next: bool,
        from: &Frame,
    ) -> Evaluated<Option<Frame>> {
        let (view, search) = (&self.context.view, self.unit.search);
        let found = match from.file.as_ref().and_then(|file| file.position) {
            _ if !is_next => self.finder.header(view, is_quoted.then_some(from.directory), name)?,
            Some(position) => self.finder.in_path(view, position + 1, name)?,
            // After a file that is not from the search path, GCC begins at its start. Versions of clang differ.
            None if !self.unit.is_clang && from.depth > 1 => self.finder.in_path(view, 0, name)?,
            None => return Err(Stop::Unclear),
        };
        Ok(found.map(|found| {
            let is_in_project = match found.position {
                _ if name.starts_with('/') => self.context.is_moving(name),
                Some(position) => search.is_in_project(position),
                None => from.is_in_project,
            };
            self.result.files.push(Rc::clone(&found));
            let (directory, depth) = (found.resolved.includer, from.depth + 1);
            Frame { file: Some(found), directory, is_in_project, depth }
        }))
    }

    fn test(&mut self, test: &Test, frame: &Frame) -> Evaluated<bool> {
        match test {
            Test::Else => Ok(true),
            Test::Defined(name) => Ok(self.is_defined(*name)),
            Test::Undefined(name) => Ok(!self.is_defined(*name)),
            Test::Expression(condition) => {
                let budget = &mut self.directives_budget;
                let tokens = self.macros.expand_condition(condition, self.unit.is_clang, budget)?;
                match expression::is_true(&tokens, self.symbols, &mut |term| {
                    self.value_of(term, frame)
                }) {
                    Err(Stop::Unclear) => self.ask_about_constants(&tokens),
                    value => value,
                }
            }
        }
    }

    /// Lets the compiler evaluate a condition without names, such as glibc's `L'\0' - 1 > 0`.
    fn ask_about_constants(&mut self, tokens: &[Token]) -> Evaluated<bool> {
        const TOKENS_MAX: usize = 256;
        let mut text = Vec::new();
        for (position, token) in tokens.iter().enumerate() {
            let is_character = |next: &Token| self.symbols.text(next.symbol).starts_with(b"'");
            if position > TOKENS_MAX
                || token.is_word() && !tokens.get(position + 1).is_some_and(is_character)
            {
                return Err(Stop::Unclear);
            }
            text.extend_from_slice(&self.symbols.text(token.symbol));
            text.extend((!token.is_word()).then_some(b' '));
        }
        Ok(self.ask(String::from_utf8(text).map_err(|_| Stop::Unclear)?, 0) != 0)
    }

    fn value_of(&mut self, term: Term<'_>, frame: &Frame) -> Evaluated<i64> {
        Ok(match term {
            Term::Defined(name) => self.is_defined(name).into(),
            Term::Call(name @ (Symbol::HAS_INCLUDE | Symbol::HAS_INCLUDE_NEXT), operand) => {
                self.header(operand, name == Symbol::HAS_INCLUDE_NEXT, frame)?.is_some().into()
            }
            Term::Call(name, operand) => {
                // The value of `__has_embed` depends on files.
                let name = self.unlisted(name).filter(|name| name != "__has_embed");
                let name = name.ok_or(Stop::Unclear)?;
                let operand = self.symbols.spelling(operand);
                let is_likely = name.ends_with("builtin") || name.ends_with("attribute");
                self.ask(format!("{name}({})", String::from_utf8_lossy(&operand)), is_likely.into())
            }
            Term::Word(Symbol::LINE | Symbol::COUNTER | Symbol::INCLUDE_LEVEL) => {
                return Err(Stop::Unclear);
            }
            Term::Word(Symbol::TRUE) => self.ask("true".to_owned(), 1),
            Term::Word(name) => self.unlisted(name).map_or(0, |name| self.ask(name, 0)),
        })
    }

    fn is_defined(&mut self, name: Symbol) -> bool {
        self.macros.defined.contains_key(&name)
            || self.unlisted(name).is_some_and(|name| self.ask(format!("defined {name}"), 1) != 0)
    }

    /// Returns the text of a name that may be built into the compiler, although `-dM` does not list it.
    fn unlisted(&self, name: Symbol) -> Option<String> {
        const BEGINNINGS: &[&[u8]] = &[b"__has_", b"__is_", b"__building_", b"__FLT_EVAL_METHOD__"];
        const CHANGING: &[Symbol] = &[
            Symbol::LINE,
            Symbol::COUNTER,
            Symbol::INCLUDE_LEVEL,
            Symbol::FILE_NAME,
            Symbol::PRAGMA,
        ];
        let may_be_built_in = self.symbols.begins_with_any(name, BEGINNINGS)
            || CHANGING.contains(&name)
            || BuiltIns::of(name) != BuiltIns::NONE;
        may_be_built_in.then(|| String::from_utf8_lossy(&self.symbols.text(name)).into_owned())
    }

    fn ask(&mut self, expression: String, guess: i64) -> i64 {
        self.dialect.value(&expression).unwrap_or_else(|| {
            self.guessed.insert(expression);
            guess
        })
    }
}
