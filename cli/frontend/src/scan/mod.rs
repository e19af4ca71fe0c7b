//! Include scanner: finds every file that a translation unit may read.
//!
//! It follows each `#include` of each reached file along the compiler's search path, unless no
//! reached definition can make [its condition](crate::lex::conditions) true. So it finds at least
//! the files that the preprocessor will read, with two exceptions:
//!
//! - An include whose name is computed by macros. All definitions found are candidates. If they do
//!   not resolve the name, the compiler's own `-M` lists the files.
//! - `__has_include` of such a name. The call runs locally.
//!
//! A macro with `__has_include` may be used in any file. Its operands, and the arguments of its
//! calls (see [`has_include_macros`]), are therefore looked up from every directory with a reached
//! file.

mod definitions;
pub(crate) mod search;

use std::os::unix::fs::MetadataExt as _;
use std::rc::Rc;
use std::sync::Arc;

use foldhash::{HashMap, HashSet, HashSetExt as _};
use mesh_protocol::name::ValueName;
use mesh_protocol::thunk::Source;

use crate::call::location::belongs_to_compiler;
use crate::context::{Context, HeaderDiscovery};
use crate::lex::has_include_macros::{self, Uses};
use crate::lex::macros::{self, MacroValue, Macros};
use crate::lex::{self, AsmFile, Directive, Directives, Include, Operand, SourceSyntax};
use crate::plan::FileSource;
use crate::reason::{FrontendError, LocalReason, PlanResult, check_process_file};
use crate::view::identity::Inode;
use crate::view::{DirId, ResolvedPath, View};
use definitions::Definitions;

/// Name of the text that is in no file.
const GIVEN: &str = "the command line or standard input";

/// Number of files that a typical translation unit reaches.
const USUAL_FILES: usize = 384;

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
}

impl SearchPath {
    /// Adds directories whose position is unknown. A file in one of them ends no search.
    pub(crate) fn add_unordered(&mut self, directories: Vec<DirId>) {
        self.quote.retain(|id| !directories.contains(id));
        self.bracket.retain(|id| !directories.contains(id));
        self.unordered.extend(directories);
    }
}

/// Include whose condition has not been found possible yet.
struct Postponed {
    /// Directory through which its text was reached.
    at: DirId,
    text: Arc<Directives>,
    /// Position among the includes of the text.
    index: usize,
    is_first_possible: bool,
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

/// Scan of one translation unit.
pub(crate) struct Scan<'s, 'a> {
    context: &'s mut Context<'a>,
    search: &'s SearchPath,
    /// Definitions of the command line, written as directives, and a source from standard input.
    given: &'s str,
    waiting: Vec<(DirId, Rc<str>, FileSource, SourceSyntax)>,
    reached: HashSet<(DirId, Rc<str>)>,
    /// Includes that were looked up already, by directive and, for `"…"`, by directory.
    looked_up: HashMap<(Option<DirId>, Directive), HashSet<Box<str>>>,
    definitions: Definitions,
    postponed: Vec<Postponed>,
    computed: Vec<(DirId, Directive, Operand)>,
    /// File with an assembler directive whose file name comes from a macro.
    computed_assembler: Option<String>,
    /// Files whose existence definitions test, and macros that test the existence of their
    /// argument.
    tested_files: HashSet<Operand>,
    has_include_macros: HashSet<Box<str>>,
    files: Vec<(Rc<str>, FileSource)>,
    clock_allowed: bool,
    /// Contents for which the compiler may take two files for one.
    merged: Merged,
    /// For contents with a byte order mark, the rest. That is all that GCC compares.
    after_mark: HashMap<ValueName, ValueName>,
    /// True if the compiler takes hard links for one file, and copies for two.
    is_by_inode: bool,
    /// True if the compiler lists the headers, in addition to the scan.
    is_compiler_asked: bool,
    /// True if the compiler uses precompiled headers.
    is_precompiled_used: bool,
    /// Real path and language of the source.
    main: Option<(Rc<str>, SourceSyntax)>,
    /// True while the includes of the source or of the command line are followed. Only the first of
    /// them can be a precompiled header.
    is_first_possible: bool,
    /// True if a file has a `_Pragma` whose operand comes from a macro. If a file also has the word
    /// `once`, the operand may be `once` for any file.
    computed_pragma: bool,
    names_once: bool,
}

/// Contents for which the compiler may take two files for one.
///
/// GCC identifies a file that is to be included only once with any other file of the same size,
/// time (in seconds) and content. clang always identifies files by their inodes. In a sandbox, files with the
/// same content have the same time. They have different inodes if they are separate inputs.
#[derive(Debug, Default)]
enum Merged {
    #[default]
    None,
    Of(HashSet<ValueName>),
    All,
}

impl Merged {
    fn add(&mut self, content: ValueName) {
        match self {
            Self::None => *self = Self::Of(HashSet::from_iter([content])),
            Self::Of(contents) => drop(contents.insert(content)),
            Self::All => {}
        }
    }

    fn contains(&self, content: &ValueName) -> bool {
        match self {
            Self::None => false,
            Self::Of(contents) => contents.contains(content),
            Self::All => true,
        }
    }
}

impl<'s, 'a> Scan<'s, 'a> {
    pub(crate) fn new(
        context: &'s mut Context<'a>,
        search: &'s SearchPath,
        given: &'s str,
    ) -> Self {
        let context_asks = context.scanning == HeaderDiscovery::WithCompiler;
        let clock_allowed = context.variable("SOURCE_DATE_EPOCH").is_some();
        Self {
            context,
            search,
            given,
            waiting: Vec::new(),
            reached: HashSet::with_capacity(USUAL_FILES),
            looked_up: HashMap::default(),
            definitions: Definitions::default(),
            postponed: Vec::new(),
            computed: Vec::new(),
            computed_assembler: None,
            tested_files: HashSet::default(),
            has_include_macros: HashSet::default(),
            files: Vec::with_capacity(USUAL_FILES),
            clock_allowed,
            merged: Merged::None,
            after_mark: HashMap::default(),
            is_by_inode: false,
            is_compiler_asked: context_asks,
            is_precompiled_used: false,
            main: None,
            is_first_possible: false,
            computed_pragma: false,
            names_once: false,
        }
    }

    /// Selects a compiler that uses precompiled headers: `a.h.gch` instead of `a.h`.
    pub(crate) fn with_precompiled(mut self) -> Self {
        self.is_precompiled_used = true;
        self
    }

    /// Skips includes whose conditions need other macros than these, those of the command line, and those of the reached
    /// files.
    pub(crate) fn with_predefined(mut self, macros: &Arc<Directives>) -> Self {
        self.definitions.add(macros);
        self.definitions.are_complete = true;
        self
    }

    /// Selects a compiler that identifies files by their inodes.
    pub(crate) fn by_inode(mut self) -> Self {
        self.is_by_inode = true;
        self
    }

    /// Requires that the compiler itself lists the headers.
    pub(crate) fn with_compiler(mut self) -> Self {
        self.is_compiler_asked = true;
        self
    }

    /// Adds the source file.
    pub(crate) fn source(&mut self, path: &str, syntax: SourceSyntax) -> PlanResult<()> {
        let (resolved, file) = self.context.input(path)?;
        self.context.has_source_beside_root |= self.context.view.is_beside_root(&resolved.real);
        self.main = Some((Rc::clone(&resolved.real), syntax));
        self.enqueue(&resolved, file, syntax);
        Ok(())
    }

    /// Adds a file of `-include` or `-imacros`. Searches the working directory, then the path for
    /// `"…"`.
    pub(crate) fn forced(&mut self, name: &str) -> PlanResult<()> {
        let cwd = self.context.cwd;
        self.is_first_possible = true;
        self.search(cwd, Directive::Include, &Operand::Quote(name.into()))
    }

    /// Adds a file that the compiler includes by itself, if it exists.
    pub(crate) fn preincluded(&mut self, name: &str) -> PlanResult<()> {
        let cwd = self.context.cwd;
        self.include(cwd, Directive::Include, &Operand::Angle(name.into()))
    }

    /// Adds the headers with a name that the compiler looks up by itself, without including them.
    pub(crate) fn looked_up(&mut self, name: &str) -> PlanResult<()> {
        let search = self.search;
        for directory in search.unordered.iter().chain(&search.bracket) {
            if let Some(resolved) = self.look(*directory, name) {
                self.context.view.add(&resolved, true)?;
            }
        }
        Ok(())
    }

    /// Follows all includes. `ask_compiler` runs the compiler.
    pub(crate) fn run(
        mut self,
        ask_compiler: impl Fn(&Context<'a>, Query) -> PlanResult<String>,
    ) -> PlanResult<()> {
        let given = Arc::new(lex::directives(self.given.as_bytes(), SourceSyntax::C));
        let cwd = self.context.cwd;
        let mut is_asked = self.is_compiler_asked;
        self.apply_directives(cwd, GIVEN, &given)?;
        loop {
            while let Some((directory, real, file, syntax)) = self.waiting.pop() {
                self.follow(directory, &real, &file, syntax)?;
                self.files.push((real, file));
            }
            self.follow_postponed()?;
            if self.waiting.is_empty() {
                self.add_tested_files()?;
            }
            if !self.waiting.is_empty() {
                continue;
            }
            let is_settled = match self.computed.is_empty() {
                true if !is_asked && self.computed_assembler.is_none() => {
                    return self.check_duplicates();
                }
                true if !is_asked => {
                    let text = ask_compiler(self.context, Query::Text)?;
                    self.preprocessed(&text)?;
                    continue;
                }
                true => false,
                false => self.resolve_computed()?,
            };
            if !is_settled {
                is_asked = false;
                let rule = ask_compiler(self.context, Query::Dependencies)?;
                for path in dependencies_in(&rule).into_iter().filter(|path| path != "/dev/null") {
                    let resolved = self.context.resolve(&path)?;
                    let file = self.context.view.add(&resolved, true)?;
                    self.enqueue(&resolved, file, SourceSyntax::C);
                }
                self.computed.clear();
            }
        }
    }

    /// Rejects a pair of files that the compiler may take for one only in a sandbox, or only here.
    fn check_duplicates(&mut self) -> PlanResult<()> {
        let mut known: HashMap<ValueName, Vec<&Rc<str>>> = HashMap::default();
        for (real, file) in &self.files {
            let Source::Value(content) = file.source else { continue };
            let content = *self.after_mark.get(&content).unwrap_or(&content);
            if !self.is_by_inode && !self.merged.contains(&content) {
                continue;
            }
            let others = known.entry(content).or_default();
            for other in others.iter().filter(|other| **other != real) {
                let second = |path: &str| std::fs::metadata(path).ok().map(|it| it.mtime());
                let is_as_in_sandbox = match self.is_by_inode {
                    true => Inode::at(&***other) != Inode::at(&**real),
                    false => second(other) == second(real),
                };
                if !is_as_in_sandbox {
                    let reason = LocalReason::DuplicateContent(other.to_string(), real.to_string());
                    return Err(reason.into());
                }
                // In a tree, they would be hard links.
                for path in [other, real].into_iter().filter(|_| self.is_by_inode) {
                    self.context.view.keep_separate(path);
                }
            }
            others.push(real);
        }
        Ok(())
    }

    fn enqueue(&mut self, resolved: &ResolvedPath, file: FileSource, syntax: SourceSyntax) {
        if self.reached.insert((resolved.includer, Rc::clone(&resolved.real))) {
            self.waiting.push((resolved.includer, Rc::clone(&resolved.real), file, syntax));
        }
    }

    fn follow(
        &mut self,
        at: DirId,
        real: &Rc<str>,
        file: &FileSource,
        syntax: SourceSyntax,
    ) -> PlanResult<()> {
        let directives = self.context.directives(real, file, syntax)?;
        if let Source::Value(content) = file.source {
            self.after_mark.extend(directives.after_mark.map(|rest| (content, rest)));
            if directives.once {
                self.merged.add(directives.after_mark.unwrap_or(content));
            }
        }
        self.context.has_typographic_quotes |= directives.has_typographic_quotes;
        let (uses, relocation) = (&mut self.context.file_name_uses, self.context.view.relocation());
        match &**real {
            // A toolchain may have it in its sysroot.
            real if real.ends_with("/usr/include/assert.h")
                && relocation.is_none_or(|it| !it.is_in(real)) =>
            {
                uses.has_assert = true;
            }
            // Its own headers use `__FILE__` only in their own functions.
            real if directives.names_file || directives.names_function => {
                let is_foreign = relocation.is_some_and(|it| !belongs_to_compiler(real, it));
                uses.is_named |= is_foreign && directives.names_file;
                uses.is_in_types |= is_foreign && directives.names_function;
            }
            _ => {}
        }
        if syntax == SourceSyntax::Assembler && directives.assembler.contains(&AsmFile::Opaque) {
            return Err(LocalReason::ComputedInclude(real.to_string()).into());
        }
        self.apply_directives(at, real, &directives)
    }

    /// Follows the directives of a text that was reached through the directory `at`.
    fn apply_directives(
        &mut self,
        at: DirId,
        real: &str,
        directives: &Arc<Directives>,
    ) -> PlanResult<()> {
        if directives.timestamp {
            return Err(LocalReason::Timestamp(real.to_owned()).into());
        }
        if let Some(macro_name) = directives.clock.filter(|_| !self.clock_allowed) {
            return Err(LocalReason::Clock { macro_name, file: real.to_owned() }.into());
        }
        self.context.names_clock |= directives.names_clock;
        self.computed_pragma |= directives.computed_pragma;
        self.names_once |= directives.names_once;
        if directives.once_elsewhere || (self.computed_pragma && self.names_once) {
            self.merged = Merged::All;
        }
        self.is_first_possible = match &self.main {
            Some((main, _)) => **main == *real,
            None => real == GIVEN,
        };
        self.tested_files.extend(directives.tested_files.iter().cloned());
        self.has_include_macros.extend(directives.has_include_macros.iter().cloned());
        self.definitions.add(directives);
        for (index, include) in directives.includes.iter().enumerate() {
            if include.condition.is_empty() {
                self.follow_include(at, include)?;
            } else {
                let (text, is_first_possible) = (Arc::clone(directives), self.is_first_possible);
                self.postponed.push(Postponed { at, text, index, is_first_possible });
            }
        }
        for file in &directives.assembler {
            self.assembler_file(real, file)?;
        }
        for name in &directives.line_files {
            let view = &mut self.context.view;
            view.note_content_path(name);
            let found = view.resolve(self.context.cwd, name).filter(|found| !found.is_directory);
            if let Some(found) = found {
                view.add(&found, true)?;
            }
        }
        Ok(())
    }

    fn follow_include(&mut self, at: DirId, include: &Include) -> PlanResult<()> {
        match &include.operand {
            Operand::Macro(_) | Operand::Opaque => {
                self.computed.push((at, include.directive, include.operand.clone()));
                Ok(())
            }
            operand => self.include(at, include.directive, operand),
        }
    }

    /// Follows the includes whose conditions have become possible.
    fn follow_postponed(&mut self) -> PlanResult<()> {
        for postponed in std::mem::take(&mut self.postponed) {
            let include = &postponed.text.includes[postponed.index];
            if self.definitions.allow(&include.condition) {
                self.is_first_possible = postponed.is_first_possible;
                self.follow_include(postponed.at, include)?;
            } else {
                self.postponed.push(postponed);
            }
        }
        Ok(())
    }

    /// Looks up the files that assembler directives name after the macros have been expanded.
    fn preprocessed(&mut self, text: &str) -> PlanResult<()> {
        let Some(file) = self.computed_assembler.take() else { return Ok(()) };
        let is_c = self.main.as_ref().is_none_or(|(_, syntax)| *syntax == SourceSyntax::C);
        let directives = match is_c {
            true => lex::directives(lex::join_strings(text).as_bytes(), SourceSyntax::C),
            false => lex::directives(text.as_bytes(), SourceSyntax::Assembler),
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
            let mut uses = vec![Arc::new(has_include_macros::uses(self.given.as_bytes()))];
            for (real, file) in &self.files {
                uses.push(self.context.uses(real, file)?);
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
        let directories: HashSet<DirId> = self.reached.iter().map(|(at, _)| *at).collect();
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
        LocalReason::ComputedInclude(self.context.view.path_of(at).to_string()).into()
    }

    /// Returns all definitions of the files reached so far.
    fn tables(&self) -> PlanResult<Vec<Arc<Macros>>> {
        let mut tables = vec![Arc::new(macros::macros(self.given.as_bytes()))];
        for (real, file) in &self.files {
            tables.push(self.context.macros(real, file)?);
        }
        Ok(tables)
    }

    /// Follows an include of a file.
    fn include(&mut self, at: DirId, directive: Directive, operand: &Operand) -> PlanResult<()> {
        if let Operand::Quote(name) | Operand::Angle(name) = operand {
            self.context.view.note_content_path(name);
        }
        self.search(at, directive, operand)
    }

    fn search(&mut self, at: DirId, directive: Directive, operand: &Operand) -> PlanResult<()> {
        let (name, from) = match operand {
            Operand::Quote(name) => (name, Some(at)),
            Operand::Angle(name) => (name, None),
            Operand::Macro(_) | Operand::Opaque => return Ok(()),
        };
        if self.is_first_possible && self.is_precompiled_used && directive == Directive::Include {
            self.precompiled(from, name)?;
        }
        let looked_up = self.looked_up.entry((from, directive)).or_default();
        if looked_up.contains(name) || name.is_empty() {
            return Ok(());
        }
        looked_up.insert(name.clone());
        check_process_file(name)?;
        let search = self.search;
        // `__has_embed` is not distinguished from `__has_include`.
        for directory in search.embed.iter().filter(|_| directive == Directive::Has) {
            if let Some(resolved) = self.look(*directory, name) {
                self.context.view.add(&resolved, false)?;
            }
        }
        let embed = if directive == Directive::Embed { &search.embed[..] } else { &[] };
        let quote = if from.is_some() { &search.quote[..] } else { &[] };
        let list = from.iter().chain(embed).chain(quote).chain(&search.bracket);
        for (position, directory) in search.unordered.iter().chain(list).enumerate() {
            let Some(resolved) = self.look(*directory, name) else { continue };
            let is_text = directive != Directive::Embed;
            let file = self.context.view.add(&resolved, is_text)?;
            if is_text {
                self.enqueue(&resolved, file, SourceSyntax::C);
            }
            // The including file may itself come from any directory of the path, so all later files
            // of this name are added.
            if directive != Directive::IncludeNext && position >= search.unordered.len() {
                break;
            }
        }
        Ok(())
    }

    /// Looks up a file in one directory of the path.
    fn look(&self, directory: DirId, name: &str) -> Option<ResolvedPath> {
        let view = &self.context.view;
        let first = name.split_once('/').map_or(name, |(first, _)| first);
        if !matches!(first, "" | "." | "..") && view.kind(directory, first).is_none() {
            return None;
        }
        view.resolve(directory, name).filter(|resolved| !resolved.is_directory)
    }

    /// Adds the precompiled version of a header. The directory need not contain the header itself.
    /// The compiler decides whether it uses that version.
    fn precompiled(&mut self, from: Option<DirId>, name: &str) -> PlanResult<()> {
        let gch = format!("{name}.gch");
        let view = &self.context.view;
        let quote = if from.is_some() { &self.search.quote[..] } else { &[] };
        let mut found = Vec::new();
        let unordered = &self.search.unordered;
        let list = from.iter().chain(quote).chain(&self.search.bracket);
        for (position, directory) in unordered.iter().chain(list).enumerate() {
            if name.contains('/') || view.has_gch(*directory, name) {
                found.extend(view.resolve(*directory, &gch));
            }
            if position >= unordered.len() && self.look(*directory, name).is_some() {
                break;
            }
        }
        found.into_iter().try_for_each(|resolved| self.add_precompiled(&resolved))
    }

    fn add_precompiled(&mut self, resolved: &ResolvedPath) -> PlanResult<()> {
        if resolved.is_directory {
            // The compiler uses the first valid file in it, in the order of the file system.
            return Err(LocalReason::PrecompiledHeader(resolved.real.to_string()).into());
        }
        let file = self.context.view.add(resolved, false)?;
        // Its sources may have changed, or be gone.
        self.definitions.are_complete = false;
        for name in self.context.file_names(&resolved.real, &file)?.iter() {
            let view = &mut self.context.view;
            let found = view.resolve(self.context.cwd, name).filter(|found| !found.is_directory);
            let Some(found) = found else { continue };
            view.note_content_path(name);
            let file = view.source(&found.real)?;
            if !View::is_placeholder(&file) {
                view.add(&found, true)?;
                self.enqueue(&found, file, SourceSyntax::C);
            }
        }
        Ok(())
    }

    fn assembler_file(&mut self, real: &str, file: &AsmFile) -> PlanResult<()> {
        let (name, is_text) = match file {
            AsmFile::Binary(name) => (name, false),
            AsmFile::Text(name) => (name, true),
            AsmFile::Opaque => {
                self.computed_assembler = Some(real.to_owned());
                return Ok(());
            }
        };
        self.context.view.note_content_path(name);
        let directories = std::iter::once(&self.context.cwd).chain(&self.search.assembler);
        let view = &self.context.view;
        let found = directories
            .filter_map(|directory| view.resolve(*directory, name))
            .find(|resolved| !resolved.is_directory);
        if let Some(resolved) = found {
            let file = self.context.view.add(&resolved, false)?;
            if is_text {
                self.enqueue(&resolved, file, SourceSyntax::Assembler);
            }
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
mod tests {
    use super::*;

    #[test]
    fn the_dependencies_of_a_rule_are_unescaped() {
        let rule = "x.o: a.c b\\ c.h \\\n d$$e.h f\\#g.h\n";
        assert_eq!(dependencies_in(rule), ["a.c", "b c.h", "d$e.h", "f#g.h"]);
        assert!(dependencies_in("").is_empty());
    }
}
