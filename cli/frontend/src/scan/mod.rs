//! Include scanner: finds every file that a translation unit may read, and whether it uses its path or the time.
//!
//! The first of these ways that gives an answer counts:
//!
//! 1. The look-ups of an earlier scan have the same outcomes ([`finder`]). No file is read.
//! 2. The includes [are followed](mod@follow), and no file computes one or mentions a [built-in name](BuiltIns) that matters.
//! 3. The directives [are evaluated](evaluation).
//! 4. The compiler lists the files of computed includes, and each mention counts as a use.

mod built_ins;
mod definitions;
mod duplicates;
pub(crate) mod evaluation;
mod finder;
mod follow;
mod precompiled;
pub(crate) mod search;

use std::rc::Rc;
use std::sync::Arc;

use foldhash::HashSet;
use mesh_protocol::name::Digest;
use serde::{Deserialize, Serialize};

use crate::call::location::belongs_to_compiler;
use crate::context::Context;
use crate::lex::{Directives, SourceSyntax};
use crate::path_binding::PathMapping;
use crate::reason::{FrontendError, LocalReason, PlanResult};
use crate::toolchain::dialect::{Preprocessor, check_fixed_time};
use crate::view::{DirId, View, is_below};
pub(crate) use built_ins::BuiltIns;
use evaluation::{Watch, evaluate};
use finder::{Finder, Log};
use follow::{Method, follow};

/// Header of glibc that compilers include into every translation unit.
const PREINCLUDED: &str = "stdc-predef.h";

/// Number of scans that are kept of one unit: enough for two branches, and a few edits on one of them.
const SCANS_KEPT: usize = 6;

/// Search path for headers. It contains only existing directories, each once.
#[derive(Debug, Clone, Default)]
pub(crate) struct SearchPath {
    /// For `"…"` only, after the directory of the including file.
    pub(crate) quote: Vec<DirId>,
    /// For both forms.
    pub(crate) bracket: Vec<DirId>,
    /// For both forms, at an unknown position among the others.
    pub(crate) unordered: Vec<DirId>,
    /// For the assembler's own directives, after the working directory.
    pub(crate) assembler: Vec<DirId>,
    /// For `#embed`.
    pub(crate) embed: Vec<DirId>,
    /// Those of all these that the call names by a path with the root of the project.
    pub(crate) in_project: Vec<DirId>,
}

impl SearchPath {
    /// Adds directories whose position is unknown. A file in one of them ends no search.
    pub(crate) fn add_unordered(&mut self, directories: Vec<DirId>) {
        self.quote.retain(|id| !directories.contains(id));
        self.bracket.retain(|id| !directories.contains(id));
        self.unordered.extend(directories);
    }

    /// Returns the number of positions: those of `quote`, and then those of `bracket`.
    fn len(&self) -> usize {
        self.quote.len() + self.bracket.len()
    }

    fn at(&self, position: usize) -> DirId {
        *self.quote.get(position).unwrap_or_else(|| &self.bracket[position - self.quote.len()])
    }

    fn is_in_project(&self, position: usize) -> bool {
        self.in_project.contains(&self.at(position))
    }

    fn lists(&self) -> [&[DirId]; 6] {
        let Self { quote, bracket, unordered, assembler, embed, in_project } = self;
        [quote, bracket, unordered, assembler, embed, in_project]
    }
}

/// Question to the compiler about the source.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Query {
    /// The rule that `-M` prints.
    Dependencies,
    /// The preprocessed text.
    Text,
    /// The same with markers that name the files from which the lines come.
    MarkedText,
}

/// Function that runs the compiler.
pub(crate) type Ask<'f> = &'f dyn Fn(&Context<'_>, Query) -> PlanResult<String>;

/// The precompiled headers that a call of GCC accepts: `a.h.gch` instead of `a.h`.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Precompiled {
    pub(crate) is_cxx: bool,
    /// True if it warns about the others.
    pub(crate) warns: bool,
}

/// One translation unit, and how its compiler reads it.
pub(crate) struct Unit<'u> {
    pub(crate) search: &'u SearchPath,
    /// Only an assembler reads several files as one.
    pub(crate) sources: Vec<&'u str>,
    pub(crate) syntax: SourceSyntax,
    /// True if a preprocessor runs.
    pub(crate) is_preprocessed: bool,
    pub(crate) is_clang: bool,
    /// Definitions of the command line, written as directives, and a source from standard input.
    pub(crate) given: &'u str,
    /// Files of `-imacros` and `-include`.
    pub(crate) forced: Vec<&'u str>,
    /// Name of headers that the compiler looks up by itself, without including them.
    pub(crate) looked_up: Option<&'static str>,
    pub(crate) precompiled: Option<Precompiled>,
    /// Predefined macros, if all others come from the command line and the reached files.
    pub(crate) predefined: Option<&'u Arc<Directives>>,
    /// `None` if the directives cannot be evaluated.
    pub(crate) preprocessor: Option<Preprocessor>,
    /// Built-in names whose use matters to the call.
    pub(crate) watched: BuiltIns,
    /// True if the compiler lists the headers, in addition to the scan.
    pub(crate) asks_compiler: bool,
}

impl<'u> Unit<'u> {
    /// Returns a unit that needs no preprocessor.
    pub(crate) fn new(search: &'u SearchPath, sources: Vec<&'u str>, syntax: SourceSyntax) -> Self {
        Self {
            search,
            sources,
            syntax,
            is_preprocessed: false,
            is_clang: false,
            given: "",
            forced: Vec::new(),
            looked_up: None,
            precompiled: None,
            predefined: None,
            preprocessor: None,
            watched: BuiltIns::TIMES,
            asks_compiler: false,
        }
    }

    /// Returns the digest of everything that the scan depends on, besides its look-ups.
    fn key(&self, context: &Context<'_>) -> Digest {
        let Self {
            search,
            sources,
            syntax,
            is_preprocessed,
            is_clang,
            given,
            forced,
            looked_up,
            precompiled,
            predefined,
            preprocessor,
            watched,
            asks_compiler,
        } = self;
        let view = &context.view;
        let paths = search.lists().map(|it| Vec::from_iter(it.iter().map(|id| view.path_of(*id))));
        let places = (view.root(), view.path_of(context.cwd), paths, sources, forced, looked_up);
        let macros = (given, predefined.map(|it| &it.facts), preprocessor);
        let rules = (syntax, is_preprocessed, is_clang, precompiled, watched, asks_compiler);
        Digest::of(
            format!("{:?}", (places, macros, rules, context.mapping, view.installations()))
                .as_bytes(),
        )
    }
}

/// Results of a scan, besides the files.
#[derive(Debug, Default, Serialize, Deserialize)]
struct Findings {
    /// Built-in names that the unit may use.
    used: BuiltIns,
    /// True if it may also use `__FILE__` through `assert`.
    has_assert: bool,
    /// True if an evaluation has looked for such uses.
    knows_assertions: bool,
    /// True if a file mentions [`BuiltIns::OTHER_FILE`], be it one of the compiler.
    names_other_file: bool,
    /// True if it may use the time of the build, also through a name that `##` composes.
    names_clock: bool,
    /// The first file that mentions that time, and true if it does so by `__DATE__`.
    with_clock: Option<(String, bool)>,
    /// The first file that mentions `__TIMESTAMP__`.
    with_timestamp: Option<String>,
    has_typographic_quotes: bool,
    has_precompiled: bool,
    /// True if a `#line` may name a file by a relative path.
    has_relative_line: bool,
    /// True if the compiler has answered a [`Query`], for which it has made look-ups of its own.
    is_from_compiler: bool,
    /// See [`duplicates`].
    duplicates: Vec<Vec<String>>,
}

impl Findings {
    /// Counts each built-in name in a text as used. `root` is that of the project.
    fn add_mentions(&mut self, real: &str, text: &Directives, root: Option<&str>) {
        self.has_typographic_quotes |= text.has_typographic_quotes;
        self.names_clock |= text.names_clock;
        self.has_relative_line |=
            text.has_computed_line || text.line_files.iter().any(|it| !it.starts_with('/'));
        self.names_other_file |= text.names_other_file;
        if let Some(name) = text.clock {
            self.used |= BuiltIns::CLOCK;
            self.with_clock.get_or_insert_with(|| (real.to_owned(), name == "__DATE__"));
        }
        if text.timestamp {
            self.used |= BuiltIns::TIMESTAMP;
            self.with_timestamp.get_or_insert_with(|| real.to_owned());
        }
        // A toolchain may have it in its sysroot.
        if real.ends_with("/usr/include/assert.h") && root.is_none_or(|it| !is_below(real, it)) {
            self.has_assert = true;
        } else if text.names_other_file {
            // A default argument has the place of the caller, and its signature.
            self.used |= BuiltIns::PATHS | BuiltIns::FUNCTION;
        } else if (text.names_file || text.names_function) && !belongs_to_compiler(real, root) {
            // The headers of a compiler use these names only in their own functions.
            self.used |= BuiltIns::FILE.only_if(text.names_file);
            self.used |= BuiltIns::FUNCTION.only_if(text.names_function);
        }
    }

    fn apply(self, context: &mut Context<'_>, is_clang: bool) -> PlanResult<()> {
        let uses = |names| self.used.intersects(names);
        if let Some(file) = self.with_timestamp.filter(|_| uses(BuiltIns::TIMESTAMP)) {
            return Err(LocalReason::Timestamp(file).into());
        }
        if let Some((file, is_date)) = self.with_clock.filter(|_| uses(BuiltIns::CLOCK)) {
            let macro_name = if is_date { "__DATE__" } else { "__TIME__" };
            context.variable("SOURCE_DATE_EPOCH").ok_or(LocalReason::Clock { macro_name, file })?;
            check_fixed_time(&context.trials())?;
        }
        context.names_clock |= self.names_clock;
        context.has_relative_paths |= self.has_relative_line;
        context.has_typographic_quotes |= self.has_typographic_quotes;
        context.file_name_uses.is_named |= uses(BuiltIns::PATHS);
        context.file_name_uses.is_in_types |= uses(BuiltIns::FUNCTION);
        context.file_name_uses.has_assert |= self.has_assert && !self.knows_assertions;
        context.file_name_uses.includes_assert |= self.has_assert;
        context.file_name_uses.is_asserted |= uses(BuiltIns::ASSERTION);
        self.duplicates.iter().try_for_each(|it| duplicates::check(&mut context.view, it, is_clang))
    }
}

/// Adds every file that a unit may read.
pub(crate) fn add(context: &mut Context<'_>, unit: &Unit<'_>, ask: Ask<'_>) -> PlanResult<()> {
    for path in &unit.sources {
        context.has_source_beside_root |= context.view.is_beside_root(&context.resolve(path)?.real);
    }
    let (key, mut finder) = (unit.key(context), Finder::new(unit.search, context.cwd));
    let mut earlier = context.disk_cache().get::<Vec<(Log, Findings)>>(key).unwrap_or_default();
    let known = earlier.iter().position(|(log, _)| {
        finder.restart();
        finder.repeat(&context.view, log)
    });
    let findings = match known {
        Some(at) => earlier.swap_remove(at).1,
        None => {
            let findings = scan(context, unit, &mut finder, ask)?;
            if !findings.is_from_compiler && !context.has_read_changed_file.get() {
                let log = finder.log();
                let earlier = earlier.iter().map(|(log, findings)| (log, findings));
                let kept = [(&log, &findings)].into_iter().chain(earlier).take(SCANS_KEPT);
                context.disk_cache().put(key, &Vec::from_iter(kept));
            }
            findings
        }
    };
    finder.finish(context, unit)?;
    findings.apply(context, unit.is_clang)
}

fn scan(
    context: &Context<'_>,
    unit: &Unit<'_>,
    finder: &mut Finder<'_>,
    ask: Ask<'_>,
) -> PlanResult<Findings> {
    if unit.preprocessor.is_some() {
        finder.restart();
        // Only an evaluation finds a name that `##` composes from short parts.
        if context.mapping != PathMapping::Debug || !unit.watched.intersects(BuiltIns::PATHS) {
            match follow(context, unit, finder, Method::Alone, ask) {
                Err(FrontendError::Local(LocalReason::ComputedInclude(_))) => finder.restart(),
                other => return other,
            }
        }
        if let Some(findings) = scan_by_evaluation(context, unit, finder, ask)? {
            return Ok(findings);
        }
    }
    finder.restart();
    follow(context, unit, finder, Method::Compiler, ask)
}

fn scan_by_evaluation(
    context: &Context<'_>,
    unit: &Unit<'_>,
    finder: &mut Finder<'_>,
    ask: Ask<'_>,
) -> PlanResult<Option<Findings>> {
    let paths = unit.watched & (BuiltIns::PATHS | BuiltIns::ASSERTION);
    let watch = Watch { in_project: paths, everywhere: BuiltIns::NONE };
    let Some(first) = evaluate(context, unit, finder, watch)? else { return Ok(None) };
    let mut findings = follow(context, unit, finder, Method::Evaluated(&first), ask)?;
    if findings.has_precompiled {
        return Ok(Some(findings));
    }
    findings.knows_assertions = paths.intersects(BuiltIns::ASSERTION);
    findings.used =
        findings.used.without(paths) | BuiltIns::OTHER_FILE.only_if(findings.names_other_file);
    // The other names count in the text of any file. That is much more, so only a mention makes it worth reading.
    let open = unit.watched.without(paths.only_if(first.expanded.intersects(BuiltIns::PATHS)));
    let watch = Watch { in_project: BuiltIns::NONE, everywhere: findings.used & open };
    if watch.everywhere != BuiltIns::NONE
        && let Some(second) = evaluate(context, unit, finder, watch)?
    {
        let unused = watch.everywhere.without(second.expanded);
        findings.used = findings.used.without(unused);
        findings.names_clock &= !unused.intersects(BuiltIns::CLOCK);
    }
    findings.used |= first.expanded;
    Ok(Some(findings))
}

/// Returns the dependencies in a rule that `-M` printed.
pub(crate) fn dependencies_in(rule: &str) -> Vec<String> {
    let Some((_, list)) = rule.split_once(": ") else { return Vec::new() };
    let mut files = Vec::new();
    let mut file = String::new();
    let mut characters = list.chars().peekable();
    while let Some(character) = characters.next() {
        match (character, characters.peek()) {
            ('\\', Some(' ' | '#')) | ('$', Some('$')) => file.extend(characters.next()),
            ('\\', Some('\n')) => {}
            (' ' | '\n' | '\t', _) => files.push(std::mem::take(&mut file)),
            (other, _) => file.push(other),
        }
    }
    files.push(file);
    files.retain(|file| !file.is_empty());
    files
}

/// Joins the directories of a search path without duplicates. An `-I` that repeats a system
/// directory has no effect (GCC manual, "Directory Options").
pub(crate) fn without_repeats(view: &View<'_>, user: Vec<DirId>, system: Vec<DirId>) -> Vec<DirId> {
    let is_system: HashSet<Rc<str>> = system.iter().map(|id| view.path_of(*id)).collect();
    let user = user.into_iter().filter(|id| !is_system.contains(&view.path_of(*id)));
    let mut seen = HashSet::default();
    user.chain(system.iter().copied()).filter(|id| seen.insert(*id)).collect()
}

#[cfg(test)]
mod tests;
