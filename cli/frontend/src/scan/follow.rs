//! Follows the includes of a unit without regard to their order.
//!
//! It follows each `#include` of each reached file along the compiler's search path, unless no
//! reached definition can make [its condition](crate::lex::conditions) true. So it finds at least
//! the files that the preprocessor will read, unless macros compute a name. All definitions found are candidates for that.
//! [`Method`] says what happens if they do not resolve it.
//!
//! A macro with `__has_include` may be used in any file. Its operands, and the arguments of its
//! calls (see [`has_include_macros`]), are therefore looked up from every directory with a reached
//! file.

use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;

use foldhash::{HashSet, HashSetExt as _};
use mesh_protocol::thunk::Source;

use super::definitions::Definitions;
use super::duplicates::Contents;
use super::evaluation::Evaluation;
use super::finder::{Finder, Found, Role};
use super::{Ask, BuiltIns, Findings, PREINCLUDED, Query, Unit, dependencies_in, precompiled};
use crate::context::Context;
use crate::lex::has_include_macros::{self, Uses};
use crate::lex::macros::{self, MacroValue, Macros};
use crate::lex::{self, AsmFile, Directive, Directives, Include, Operand, SourceSyntax};
use crate::reason::{FrontendError, LocalReason, PlanResult};
use crate::view::{DirId, View};

/// Name of the text that is in no file.
const GIVEN: &str = "the command line or standard input";

/// Number of files that a typical translation unit reaches.
const USUAL_FILES: usize = 384;

/// Source of what the includes alone do not tell.
#[derive(Clone, Copy)]
pub(super) enum Method<'m> {
    /// None. The scan ends with [`LocalReason::ComputedInclude`] at a computed name, and at a mention of a watched one.
    Alone,
    /// An evaluation.
    Evaluated(&'m Evaluation),
    /// The compiler's own `-M`. That does not list the files of `__has_include`, so such a call runs locally.
    Compiler,
}

/// Include whose condition has not been found possible yet.
struct Postponed {
    /// Directory through which its text was reached.
    at: DirId,
    text: Arc<Directives>,
    /// Position among the includes of the text.
    index: usize,
}

/// Marks the files that a unit may read, and returns what else their texts show.
pub(super) fn follow(
    context: &Context<'_>,
    unit: &Unit<'_>,
    finder: &mut Finder<'_>,
    method: Method<'_>,
    ask: Ask<'_>,
) -> PlanResult<Findings> {
    let mut scan = Scan {
        context,
        view: &context.view,
        unit,
        finder,
        method,
        waiting: Vec::new(),
        reached: HashSet::with_capacity(USUAL_FILES),
        files: Vec::with_capacity(USUAL_FILES),
        definitions: Definitions::new(unit.predefined),
        postponed: Vec::new(),
        computed: Vec::new(),
        computed_assembler: None,
        tested_files: HashSet::default(),
        has_include_macros: HashSet::default(),
        contents: Contents::default(),
        findings: Findings::default(),
    };
    scan.start()?;
    scan.run(ask)?;
    Ok(Findings { duplicates: scan.contents.groups(unit.is_clang), ..scan.findings })
}

struct Scan<'s, 'a, 'f> {
    context: &'s Context<'a>,
    view: &'s View<'a>,
    unit: &'s Unit<'s>,
    finder: &'s mut Finder<'f>,
    method: Method<'s>,
    waiting: Vec<(Rc<Found>, SourceSyntax)>,
    reached: HashSet<(DirId, Rc<str>)>,
    files: Vec<Rc<Found>>,
    definitions: Definitions,
    postponed: Vec<Postponed>,
    computed: Vec<(DirId, Directive, Operand)>,
    /// File with an assembler directive whose file name comes from a macro.
    computed_assembler: Option<String>,
    /// Files whose existence definitions test, and macros that test the existence of their
    /// argument.
    tested_files: HashSet<Operand>,
    has_include_macros: HashSet<Box<str>>,
    contents: Contents,
    findings: Findings,
}

impl Scan<'_, '_, '_> {
    /// Returns true if all headers are known. A precompiled header may have other macros than an evaluation has seen.
    fn is_exact(&self) -> bool {
        matches!(self.method, Method::Evaluated(_)) && !self.findings.has_precompiled
    }

    /// Adds the files that the call names.
    fn start(&mut self) -> PlanResult<()> {
        let (unit, cwd) = (self.unit, self.context.cwd);
        let given = Arc::new(lex::directives(unit.given.as_bytes(), SourceSyntax::C));
        for path in &unit.sources {
            let found = self.finder.required(self.view, path)?;
            self.enqueue(&found, Role::Separate, unit.syntax);
            let text = self.context.directives(&found.resolved.real, &found.file, unit.syntax)?;
            self.add_precompiled_of(found.resolved.includer, &text)?;
        }
        self.add_precompiled_of(cwd, &given)?;
        for name in &unit.forced {
            self.add_precompiled(Some(cwd), name)?;
            self.search(Some(cwd), Directive::Include, name)?;
        }
        if unit.is_preprocessed {
            self.search(None, Directive::Include, PREINCLUDED)?;
        }
        if let Some(name) = unit.looked_up {
            for found in self.candidates(None, Directive::IncludeNext, name)? {
                found.use_as(Role::Header);
            }
        }
        if let Method::Evaluated(Evaluation { files, computed, .. }) = self.method {
            computed.iter().try_for_each(|(from, name)| self.add_precompiled(*from, name))?;
            files.iter().for_each(|found| self.enqueue(found, Role::Header, SourceSyntax::C));
        }
        self.contents.add(&given, None);
        self.apply_directives(cwd, GIVEN, &given)
    }

    fn run(&mut self, ask: Ask<'_>) -> PlanResult<()> {
        let mut is_asked = self.unit.asks_compiler;
        loop {
            while let Some((found, syntax)) = self.waiting.pop() {
                self.read(&found, syntax)?;
                self.files.push(found);
            }
            self.follow_postponed()?;
            if self.waiting.is_empty() {
                self.add_tested_files()?;
            }
            if !self.waiting.is_empty() {
                continue;
            }
            if !self.computed.is_empty() && !self.resolve_computed()? {
                is_asked |=
                    matches!(self.method, Method::Compiler) && !self.findings.is_from_compiler;
                self.computed.clear();
            }
            if !self.waiting.is_empty() {
                continue;
            }
            if std::mem::take(&mut is_asked) {
                let listed = dependencies_in(&ask(self.context, Query::Dependencies)?);
                for path in listed.iter().filter(|path| *path != "/dev/null") {
                    let found = self.finder.required(self.view, path)?;
                    self.enqueue(&found, Role::Header, SourceSyntax::C);
                    if !self.unit.asks_compiler {
                        self.add_precompiled(Some(self.context.cwd), path)?;
                    }
                }
            } else if let Some(file) = self.computed_assembler.take() {
                self.preprocessed(file, &ask(self.context, Query::Text)?)?;
            } else {
                return Ok(());
            }
            self.findings.is_from_compiler = true;
        }
    }

    fn enqueue(&mut self, found: &Rc<Found>, role: Role, syntax: SourceSyntax) {
        found.use_as(role);
        if self.reached.insert((found.resolved.includer, Rc::clone(&found.resolved.real))) {
            self.waiting.push((Rc::clone(found), syntax));
        }
    }

    fn read(&mut self, found: &Found, syntax: SourceSyntax) -> PlanResult<()> {
        let real = &found.resolved.real;
        let directives = self.context.directives(real, &found.file, syntax)?;
        if let Source::Value(content) = found.file.source {
            self.contents.add(&directives, Some((content, real)));
        }
        if syntax == SourceSyntax::Assembler && directives.assembler.contains(&AsmFile::Opaque) {
            return Err(LocalReason::ComputedInclude(real.to_string()).into());
        }
        self.apply_directives(found.resolved.includer, real, &directives)
    }

    /// Follows the directives of a text that was reached through the directory `at`.
    fn apply_directives(
        &mut self,
        at: DirId,
        real: &str,
        text: &Arc<Directives>,
    ) -> PlanResult<()> {
        self.findings.add_mentions(real, text, self.view.root());
        let mentioned = self.findings.used | BuiltIns::ASSERTION.only_if(self.findings.has_assert);
        if matches!(self.method, Method::Alone) && mentioned.intersects(self.unit.watched) {
            return Err(self.computed_at(at));
        }
        if self.is_exact() {
            // A compiler would not fail if a tested file were missing, so these do not rely on the evaluation.
            for include in text.includes.iter().filter(|it| it.directive == Directive::Has) {
                self.include(at, include.directive, &include.operand)?;
            }
        } else {
            self.follow_includes(at, text)?;
        }
        for file in &text.assembler {
            self.assembler_file(real, file)?;
        }
        for name in &text.line_files {
            self.finder.note_content_path(self.view, name);
            let found = self.finder.in_directory(self.view, self.context.cwd, name)?;
            found.inspect(|found| found.use_as(Role::Header));
        }
        Ok(())
    }

    fn follow_includes(&mut self, at: DirId, text: &Arc<Directives>) -> PlanResult<()> {
        self.tested_files.extend(text.tested_files.iter().cloned());
        self.has_include_macros.extend(text.has_include_macros.iter().cloned());
        self.definitions.add(text);
        for (index, include) in text.includes.iter().enumerate() {
            match include.condition.is_empty() {
                true => self.follow_include(at, include)?,
                false => self.postponed.push(Postponed { at, text: Arc::clone(text), index }),
            }
        }
        Ok(())
    }

    fn follow_include(&mut self, at: DirId, include: &Include) -> PlanResult<()> {
        match &include.operand {
            Operand::Quote(_) | Operand::Angle(_) => {
                self.include(at, include.directive, &include.operand)
            }
            _ if matches!(self.method, Method::Alone) => Err(self.computed_at(at)),
            computed => {
                self.computed.push((at, include.directive, computed.clone()));
                Ok(())
            }
        }
    }

    /// Follows the includes whose conditions have become possible.
    fn follow_postponed(&mut self) -> PlanResult<()> {
        for postponed in std::mem::take(&mut self.postponed) {
            let include = &postponed.text.includes[postponed.index];
            if self.definitions.allow(&include.condition) {
                self.follow_include(postponed.at, include)?;
            } else {
                self.postponed.push(postponed);
            }
        }
        Ok(())
    }

    /// Looks up the files that the assembler directives of `file` name after the macros have been expanded.
    fn preprocessed(&mut self, file: String, text: &str) -> PlanResult<()> {
        let directives = match self.unit.syntax {
            SourceSyntax::C => lex::directives(lex::join_strings(text).as_bytes(), SourceSyntax::C),
            _ => lex::directives(text.as_bytes(), SourceSyntax::Assembler),
        };
        for found in &directives.assembler {
            self.assembler_file(&file, found)?;
        }
        match self.computed_assembler.take() {
            Some(_) => Err(LocalReason::ComputedInclude(file).into()),
            None => Ok(()),
        }
    }

    /// Looks up the files whose existence macros test, from each directory with a reached file.
    fn add_tested_files(&mut self) -> PlanResult<()> {
        let mut tested: Vec<Operand> = self.tested_files.iter().cloned().collect();
        if !self.has_include_macros.is_empty() {
            if matches!(self.method, Method::Alone) {
                return Err(self.computed_at(self.context.cwd));
            }
            let mut uses = vec![Arc::new(has_include_macros::uses(self.unit.given.as_bytes()))];
            for found in &self.files {
                uses.push(self.context.uses(&found.resolved.real, &found.file)?);
            }
            let uses: Vec<&Uses> = uses.iter().map(Arc::as_ref).collect();
            match has_include_macros::arguments(&uses, &self.has_include_macros) {
                Some(more) => tested.extend(more),
                None => return Err(self.computed_at(self.context.cwd)),
            }
        }
        if tested.is_empty() {
            return Ok(());
        }
        let directories: BTreeSet<DirId> = self.reached.iter().map(|(at, _)| *at).collect();
        for operand in self.named(&tested)? {
            for at in &directories {
                self.include(*at, Directive::Has, &operand)?;
            }
        }
        Ok(())
    }

    /// Returns the files that these operands stand for. Ignores a parameter of a macro, because the
    /// arguments of its calls are looked up too.
    fn named(&self, tested: &[Operand]) -> PlanResult<Vec<Operand>> {
        let is_literal =
            |operand: &Operand| matches!(operand, Operand::Quote(_) | Operand::Angle(_));
        if tested.iter().all(is_literal) {
            return Ok(tested.to_vec());
        }
        let tables = self.tables()?;
        let all: Vec<&Macros> = tables.iter().map(Arc::as_ref).collect();
        let mut named = Vec::new();
        for operand in tested {
            match operand {
                Operand::Quote(_) | Operand::Angle(_) => named.push(operand.clone()),
                Operand::Opaque => return Err(self.computed_at(self.context.cwd)),
                Operand::Macro(name) => match macros::macro_value(&all, name) {
                    MacroValue::Headers(headers) => named.extend(headers),
                    MacroValue::Undefined => {}
                    MacroValue::Unclear => return Err(self.computed_at(self.context.cwd)),
                },
            }
        }
        Ok(named)
    }

    fn computed_at(&self, at: DirId) -> FrontendError {
        LocalReason::ComputedInclude(self.view.path_of(at).to_string()).into()
    }

    /// Returns all definitions of the files reached so far.
    fn tables(&self) -> PlanResult<Vec<Arc<Macros>>> {
        let mut tables = vec![Arc::new(macros::macros(self.unit.given.as_bytes()))];
        for found in &self.files {
            tables.push(self.context.macros(&found.resolved.real, &found.file)?);
        }
        Ok(tables)
    }

    /// Follows an include of a file.
    fn include(&mut self, at: DirId, directive: Directive, operand: &Operand) -> PlanResult<()> {
        let Some((from, name)) = literal(at, operand) else { return Ok(()) };
        self.finder.note_content_path(self.view, name);
        self.search(from, directive, name)
    }

    fn search(&mut self, from: Option<DirId>, directive: Directive, name: &str) -> PlanResult<()> {
        // `__has_embed` is not distinguished from `__has_include`.
        if matches!(directive, Directive::Has | Directive::Embed) {
            for directory in &self.unit.search.embed {
                let found = self.finder.in_directory(self.view, *directory, name)?;
                found.inspect(|found| found.use_as(Role::Separate));
            }
        }
        for found in self.candidates(from, directive, name)? {
            match directive {
                Directive::Embed => found.use_as(Role::Separate),
                _ => self.enqueue(&found, Role::Header, SourceSyntax::C),
            }
        }
        Ok(())
    }

    /// Returns the files that the compiler may find for a name.
    fn candidates(
        &mut self,
        from: Option<DirId>,
        directive: Directive,
        name: &str,
    ) -> PlanResult<Vec<Rc<Found>>> {
        let mut found = Vec::from_iter(self.finder.header(self.view, from, name)?);
        // The including file may itself come from any directory of the path, so all later files count.
        while let Some(last) = found.last().filter(|_| directive == Directive::IncludeNext)
            && let Some(next) =
                self.finder.in_path(self.view, last.position.map_or(0, |it| it + 1), name)?
        {
            found.push(next);
        }
        for directory in &self.unit.search.unordered {
            found.extend(self.finder.in_directory(self.view, *directory, name)?);
        }
        Ok(found)
    }

    /// Adds the precompiled headers for the includes of a source. Only its first include can use one, but conditions
    /// decide which that is.
    fn add_precompiled_of(&mut self, at: DirId, source: &Directives) -> PlanResult<()> {
        let includes = source.includes.iter().filter(|it| it.directive == Directive::Include);
        let mut names = includes.filter_map(|include| literal(at, &include.operand));
        names.try_for_each(|(from, name)| self.add_precompiled(from, name))
    }

    fn add_precompiled(&mut self, from: Option<DirId>, name: &str) -> PlanResult<()> {
        for header in precompiled::search(self.view, self.unit, self.finder, from, name)? {
            header.use_as(Role::Precompiled);
            self.findings.has_precompiled = true;
            // Its sources may have changed, or be gone.
            self.definitions.are_complete = false;
            for name in self.context.file_names(&header.resolved.real, &header.file)?.iter() {
                let Some(found) = self.finder.in_directory(self.view, self.context.cwd, name)?
                else {
                    continue;
                };
                self.finder.note_precompiled_path(self.view, name);
                if !View::is_placeholder(&found.file) {
                    self.enqueue(&found, Role::Header, SourceSyntax::C);
                }
            }
        }
        Ok(())
    }

    fn assembler_file(&mut self, real: &str, file: &AsmFile) -> PlanResult<()> {
        let (AsmFile::Binary(name) | AsmFile::Text(name)) = file else {
            self.computed_assembler = Some(real.to_owned());
            return Ok(());
        };
        self.finder.note_content_path(self.view, name);
        for directory in [&self.context.cwd].into_iter().chain(&self.unit.search.assembler) {
            match (self.finder.in_directory(self.view, *directory, name)?, file) {
                (None, _) => continue,
                (Some(found), AsmFile::Text(_)) => {
                    self.enqueue(&found, Role::Separate, SourceSyntax::Assembler)
                }
                (Some(found), _) => found.use_as(Role::Separate),
            }
            break;
        }
        Ok(())
    }

    /// Looks up the computed includes that macros resolve. Returns false if one remains.
    fn resolve_computed(&mut self) -> PlanResult<bool> {
        let tables = self.tables()?;
        let all: Vec<&Macros> = tables.iter().map(Arc::as_ref).collect();
        let mut settled = true;
        let computed = std::mem::take(&mut self.computed);
        for &(at, directive, ref operand) in &computed {
            let value = match operand {
                Operand::Macro(name) => macros::macro_value(&all, name),
                _ => MacroValue::Unclear,
            };
            match value {
                MacroValue::Headers(headers) => {
                    for header in headers {
                        literal(at, &header)
                            .map_or(Ok(()), |(from, name)| self.add_precompiled(from, name))?;
                        self.include(at, directive, &header)?;
                    }
                }
                MacroValue::Undefined => {}
                MacroValue::Unclear if matches!(directive, Directive::Has | Directive::Embed) => {
                    return Err(self.computed_at(at));
                }
                MacroValue::Unclear => settled = false,
            }
        }
        // A header that was just found may have further definitions of these macros.
        if !self.waiting.is_empty() {
            self.computed = computed;
        }
        Ok(settled)
    }
}

/// Returns the name in an operand, and for `"…"` the directory in which its search begins.
fn literal(at: DirId, operand: &Operand) -> Option<(Option<DirId>, &str)> {
    match operand {
        Operand::Quote(name) => Some((Some(at), name)),
        Operand::Angle(name) => Some((None, name)),
        Operand::Macro(_) | Operand::Opaque => None,
    }
}
