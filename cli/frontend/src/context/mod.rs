//! State that all models need while they plan one call.

mod absolute_includes;
pub(crate) mod directory;
mod embedded;
mod installations;
pub(crate) mod layout;
pub(crate) mod precompiled;
pub(crate) mod second_key;
mod secrets;
pub(crate) mod sysroot;
pub(crate) mod texts;
pub(crate) mod words;

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use layout::{ThunkInputs, abs};
use mesh_protocol::disclosure::Rule;
use mesh_protocol::name::{Tag, ValueName};
use mesh_protocol::path::AbsPath;
use mesh_protocol::thunk::{Function, Limits, Output, Platform, Source, Thunk, ThunkSpec};
use second_key::KeyParts;
use second_key::unit::Essences;

use crate::call::location::FileNameUses;
use crate::diagnostics::DiagnosticFormat;
use crate::disk_cache::DiskCache;
use crate::lex::tokens::Symbols;
use crate::overwrite::{self, OutputKind, OverwriteMode};
use crate::path_binding::{PathBinding, PathDependence, PathMapping};
use crate::plan::{Call, FileSource, Files, PlannedOutput, PlannedThunk, Settings};
use crate::reason::{LocalReason, PlanResult, check_process_file, is_of_sandbox};
use crate::tool::{is_program, path_without, places_in};
use crate::toolchain::closure::{Closure, Closures, Roots};
use crate::toolchain::debug_format::DebugFormats;
use crate::toolchain::dialect::Dialects;
use crate::toolchain::prefix::Prefixes;
use crate::toolchain::probe::{Prober, QueryCache, Trials};
use crate::turns::Turns;
use crate::view::listing::{DirectoryCache, EntryKind};
use crate::view::trees::TreeStore;
use crate::view::{self, DirId, ResolvedPath, View, ViewFile, is_below};

/// Directories in which the tools of a thunk find each other.
const SANDBOX_PATH: &[&str] = &["/usr/bin", "/bin"];

/// Output of a thunk that writes no file. This path never exists.
const NO_OUTPUT: &str = "/tmp/.mesh-no-output";
const NO_OUTPUT_TAG: &str = "none";

/// Caches shared by all plans.
#[derive(Debug, Default)]
pub(crate) struct Caches {
    pub(crate) directories: DirectoryCache,
    pub(crate) queries: QueryCache,
    pub(crate) closures: Closures,
    pub(crate) trees: TreeStore,
    sysroots: sysroot::SysrootCache,
    pub(crate) expansions: Turns,
    prefixes: Prefixes,
    inherited_secrets: secrets::Inherited,
    pub(crate) texts: texts::Texts,
    pub(crate) essences: Essences,
    pub(crate) symbols: Symbols,
    pub(crate) dialects: Dialects,
    pub(crate) debug_formats: DebugFormats,
    /// True once a call had `-flto`.
    pub(crate) has_intermediate_code: AtomicBool,
}

/// Method to find the headers of a source.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum HeaderDiscovery {
    /// The scanner, with the compiler as a fallback for includes that the scanner cannot resolve.
    Alone,
    /// The scanner and the compiler.
    WithCompiler,
}

/// State of the planning of one call.
pub(crate) struct Context<'a> {
    pub(crate) caches: &'a Caches,
    pub(crate) call: &'a Call,
    /// See [`Settings::home`].
    pub(crate) home: Option<&'a Path>,
    pub(crate) scanning: HeaderDiscovery,
    /// Program that the thunk runs: that of the call, or the compiler behind a launcher such as
    /// ccache.
    pub(crate) program: PathBuf,
    pub(crate) view: View<'a>,
    /// Real path of the working directory.
    pub(crate) cwd: DirId,
    /// `PATH` without the directories of the interposer.
    pub(crate) path: String,
    /// True if queries run in the working directory. Otherwise, all directories share their answers.
    pub(crate) asks_in_directory: bool,
    /// Programs and files that the closure must contain with their dependencies.
    pub(crate) roots: BTreeSet<PathBuf>,
    /// Programs and libraries that are in the view already. The closure must contain their
    /// dependencies.
    pub(crate) loads: BTreeSet<PathBuf>,
    /// Directories of the `LD_LIBRARY_PATH` that is passed to the program.
    pub(crate) library_directories: Vec<String>,
    /// True if a linker finds a library through the `LD_LIBRARY_PATH` of the call.
    pub(crate) needs_library_path: bool,
    /// Real paths of system include directories.
    pub(crate) system_directories: Vec<Rc<str>>,
    /// Real paths of the files from which a compiler takes options.
    pub(crate) configuration_files: BTreeSet<Rc<str>>,
    /// Interpreters whose standard library has been added.
    pub(crate) runtimes: BTreeSet<PathBuf>,
    outputs: BTreeMap<Tag, (Output, PlannedOutput)>,
    /// Outputs that are directories, and exist when the tool starts.
    output_directories: BTreeSet<AbsPath>,
    /// Directories of `PATH` outside [`SANDBOX_PATH`] that contain a required tool.
    extra_path: Vec<String>,
    /// Use of the sources' names in the files found by the scanner.
    pub(crate) file_name_uses: FileNameUses,
    /// True if a file found by the scanner contains ‘ or ’.
    pub(crate) has_typographic_quotes: bool,
    /// True if a source or header may use the time of the build.
    pub(crate) names_clock: bool,
    /// True if a file has changed between its hashing and its reading.
    pub(crate) has_read_changed_file: Cell<bool>,
    /// Directories of headers that the call names by a path with the root of the project.
    pub(crate) absolute_directories: Vec<DirId>,
    /// True if the compiler finds a file or a directory of headers by a path that begins in the working directory.
    pub(crate) has_relative_paths: bool,
    /// The inputs outside of trees that a preprocessor may read.
    pub(crate) separate_texts: Vec<Rc<str>>,
    /// True if the tool sorts its output by the rules of the locale.
    pub(crate) sorts: bool,
    /// Reason why the output depends on the paths by which the call names its files, although it may not contain them.
    pub(crate) use_of_names: Option<PathBinding>,
    /// Dependence of the output on the path of the project.
    path_dependence: PathDependence,
    /// True if a source is beside the root of the project.
    pub(crate) has_source_beside_root: bool,
    /// Directories of the project in which a link finds libraries through the run path of another one. The library in the
    /// sandbox may have the neutral path, so that the linker needs an option.
    pub(crate) run_path_directories: Vec<String>,
    /// Mapping of this step.
    pub(crate) mapping: PathMapping,
    /// See [`Settings::unifies_colours`].
    pub(crate) unifies_colours: bool,
    /// True if files of the build may differ from their stored contents by [their root](crate::own_paths).
    has_own_paths: bool,
    rule: &'a Rule,
    /// True if the general libraries that the tool loads do not shape its output.
    pub(crate) ignores_libraries: bool,
    /// True for a link that compiles and compresses nothing, and writes one file.
    pub(crate) only_joins: bool,
    /// Contents of inputs, each with the one that it has in the relocated thunk.
    moved_texts: Vec<(ValueName, ValueName)>,
    pub(crate) key_parts: Rc<RefCell<KeyParts>>,
}

/// Decisions of a model about the thunk.
pub(crate) struct Draft {
    pub(crate) arguments: Vec<String>,
    pub(crate) environment: BTreeMap<String, String>,
    pub(crate) strip_colour_unless_tty: bool,
    pub(crate) diagnostics: Option<DiagnosticFormat>,
    pub(crate) description: String,
}

impl<'a> Context<'a> {
    pub(crate) fn new(
        settings: &'a Settings,
        caches: &'a Caches,
        call: &'a Call,
        files: &'a dyn Files,
    ) -> PlanResult<Self> {
        let mut view = View::new(files, &caches.directories);
        if let Some(relocation) = &settings.relocation {
            view.relocate(relocation);
        }
        let missing = || LocalReason::Missing(call.working_directory.display().to_string());
        let text = call.working_directory.to_str();
        let text = text.ok_or_else(|| LocalReason::Path(call.working_directory.clone()))?;
        let (cwd, resolved) = view.directory(View::ROOT, text).ok_or_else(missing)?;
        view.add_traversed(&resolved);
        let path = call.environment.get("PATH").map_or("/usr/bin:/bin", String::as_str);
        Ok(Self {
            caches,
            call,
            home: settings.home.as_deref(),
            scanning: HeaderDiscovery::Alone,
            program: call.program.clone(),
            view,
            cwd,
            path: path_without(path, &settings.hidden_directories),
            asks_in_directory: false,
            roots: BTreeSet::new(),
            loads: BTreeSet::new(),
            library_directories: Vec::new(),
            needs_library_path: false,
            system_directories: Vec::new(),
            configuration_files: BTreeSet::new(),
            runtimes: BTreeSet::new(),
            outputs: BTreeMap::new(),
            output_directories: BTreeSet::new(),
            extra_path: Vec::new(),
            file_name_uses: FileNameUses::default(),
            has_typographic_quotes: false,
            names_clock: false,
            has_read_changed_file: Cell::new(false),
            absolute_directories: Vec::new(),
            has_relative_paths: false,
            separate_texts: Vec::new(),
            sorts: false,
            use_of_names: None,
            path_dependence: PathDependence::No,
            has_source_beside_root: false,
            run_path_directories: Vec::new(),
            mapping: settings.mapping,
            unifies_colours: settings.unifies_colours,
            has_own_paths: settings.mapping.is_on(),
            rule: &settings.rule,
            ignores_libraries: false,
            only_joins: false,
            moved_texts: Vec::new(),
            key_parts: Rc::default(),
        })
    }

    /// Returns true if the user accepts other paths in debug information.
    pub(crate) fn maps_paths(&self) -> bool {
        self.mapping.is_on()
    }

    /// Lets the output have the real paths, as without `map-paths`.
    pub(crate) fn keep_paths(&mut self) {
        self.mapping = PathMapping::Off;
    }

    /// Records that the output depends on the path of the project, or may do so.
    pub(crate) fn depend_on_path(&mut self, dependence: PathDependence) {
        if !matches!(self.path_dependence, PathDependence::Bound(_)) {
            self.path_dependence = dependence;
        }
    }

    /// Returns a prober that asks tools about themselves in the environment of this call.
    pub(crate) fn prober(&self) -> Prober<'_> {
        Prober {
            cache: &self.caches.queries,
            disk_cache: self.disk_cache(),
            environment: &self.call.environment,
            path: &self.path,
            directory: match self.asks_in_directory {
                true => &self.call.working_directory,
                false => Path::new("/"),
            },
        }
    }

    /// Returns a runner for trials of the program.
    pub(crate) fn trials(&self) -> Trials<'_> {
        Trials {
            prober: self.prober(),
            program: &self.program,
            directory: &self.call.working_directory,
        }
    }

    /// Returns the value of a variable, unless it is empty.
    pub(crate) fn variable(&self, name: &str) -> Option<&'a str> {
        self.call.environment.get(name).map(String::as_str).filter(|value| !value.is_empty())
    }

    /// Resolves a path of the command line.
    pub(crate) fn resolve(&self, text: &str) -> PlanResult<ResolvedPath> {
        check_process_file(text)?;
        self.view
            .resolve(self.cwd, text)
            .ok_or_else(|| LocalReason::Missing(text.to_owned()).into())
    }

    /// Adds a file of the command line to the view.
    pub(crate) fn input(&mut self, text: &str) -> PlanResult<(ResolvedPath, FileSource)> {
        let resolved = self.resolve(text)?;
        if resolved.is_directory {
            return Err(LocalReason::Missing(text.to_owned()).into());
        }
        let file = self.view.add(&resolved, false)?;
        Ok((resolved, file))
    }

    /// Adds a file from which a compiler takes options, and returns its text.
    pub(crate) fn configuration(&mut self, path: &str) -> PlanResult<String> {
        let (resolved, _) = self.input(path)?;
        self.configuration_files.insert(resolved.real.clone());
        Ok(String::from_utf8_lossy(&self.view.read(&resolved.real)?).into_owned())
    }

    /// Adds a file that exists only in the sandbox.
    pub(crate) fn generated_input(&mut self, path: &str, bytes: &[u8]) -> PlanResult<()> {
        let name = self.view.files.put(bytes).map_err(|error| LocalReason::of_io(path, &error))?;
        let file = FileSource { source: Source::Value(name), executable: false };
        self.view.regular_files.insert(path.into(), ViewFile { file, groupable: false });
        Ok(())
    }

    /// Adds a directory of the command line to the view, if it exists.
    pub(crate) fn directory(&mut self, text: &str) -> Option<DirId> {
        let (id, resolved) = self.view.directory(self.cwd, text)?;
        self.view.add_traversed(&resolved);
        Some(id)
    }

    /// Declares a file that the tool writes.
    pub(crate) fn output(&mut self, tag: &str, text: &str, kind: OutputKind) -> PlanResult<()> {
        let special = || LocalReason::SpecialOutput(text.to_owned());
        let (directory, name) = match text.rsplit_once('/') {
            Some(("", name)) => ("/", name),
            Some((directory, name)) => (directory, name),
            None => (".", text),
        };
        if matches!(name, "" | "." | "..") {
            return Err(special().into());
        }
        let Some(id) = self.directory(directory) else {
            // The directory will be created if the user has declared this output.
            let path = abs(&self.view.path_of(self.cwd))?.join(text);
            let is_declared = path.is_ok_and(|path| self.is_output(path.as_str()));
            let reason = || LocalReason::NoOutputDirectory(text.to_owned()).into();
            return is_declared.ok_or_else(reason);
        };
        if !matches!(self.view.kind(id, name), None | Some(EntryKind::File)) {
            return Err(special().into());
        }
        let directory = self.view.path_of(id);
        let path = view::join(&directory, name);
        overwrite::check(&path, kind)?;
        self.declare(tag, &path, kind)
    }

    /// Declares a file that the tool writes to another path in its sandbox. The directory of the file
    /// is not part of the sandbox.
    pub(crate) fn output_at(
        &mut self,
        tag: &str,
        text: &str,
        inside: &str,
        kind: OutputKind,
    ) -> PlanResult<()> {
        let (directory, name) = text.rsplit_once('/').unwrap_or((".", text));
        let directory = self.view.resolve(self.cwd, directory).filter(|it| it.is_directory);
        let directory = directory.ok_or_else(|| LocalReason::NoOutputDirectory(text.to_owned()))?;
        let path = view::join(&directory.real, name);
        if std::fs::symlink_metadata(&*path).is_ok_and(|found| !found.is_file()) {
            return Err(LocalReason::SpecialOutput(text.to_owned()).into());
        }
        overwrite::check(&path, kind)?;
        self.declare_at(tag, &path, inside, kind)
    }

    /// Declares an output at a real path. Does nothing if there is one already.
    pub(crate) fn declare(&mut self, tag: &str, path: &str, kind: OutputKind) -> PlanResult<()> {
        self.declare_at(tag, path, path, kind)
    }

    fn declare_at(
        &mut self,
        tag: &str,
        path: &str,
        inside: &str,
        kind: OutputKind,
    ) -> PlanResult<()> {
        let output = Output { path: abs(inside)?, required: kind.required, dynamic: false };
        if self.outputs.values().any(|(known, _)| known.path == output.path) {
            return Ok(());
        }
        let tag = self.free_tag(tag)?;
        let planned = PlannedOutput {
            tag: tag.clone(),
            path: path.into(),
            required: kind.required,
            executable: kind.executable,
            overwrite: kind.overwrite,
        };
        self.outputs.insert(tag, (output, planned));
        Ok(())
    }

    /// Declares an output directory, which exists and is empty when the tool starts.
    pub(crate) fn declare_directory(&mut self, tag: &str, path: &str) -> PlanResult<()> {
        self.declare(tag, path, OutputKind::file(OverwriteMode::Replace))?;
        self.output_directories.insert(abs(path)?);
        Ok(())
    }

    /// Returns true if this real path is an output, or is inside one.
    pub(crate) fn is_output(&self, path: &str) -> bool {
        let mut outputs = self.outputs.values().map(|(output, _)| output.path.as_str());
        outputs.any(|output| path == output || is_below(path, output))
    }

    /// Returns the first free tag of `d`, `d.2`, `d.3`…
    fn free_tag(&self, wanted: &str) -> PlanResult<Tag> {
        let parse = |text: &str| {
            text.parse::<Tag>().map_err(|error| LocalReason::Failed(error.to_string()))
        };
        let mut tag = parse(wanted)?;
        let mut number = 2;
        while self.outputs.contains_key(&tag) {
            tag = parse(&format!("{wanted}.{number}"))?;
            number += 1;
        }
        Ok(tag)
    }

    /// Finds a program like the tool does when it starts it by name, and adds it to the closure.
    pub(crate) fn require_program(&mut self, name: &str) -> PlanResult<PathBuf> {
        let found = self.find_program(name);
        let found = found.ok_or_else(|| LocalReason::Toolchain(format!("{name} not found")))?;
        if let Some(directory) = found.parent()
            && !name.contains('/')
        {
            self.add_to_path(directory);
        }
        self.roots.insert(found.clone());
        Ok(found)
    }

    /// Adds a directory to the `PATH` of the thunk.
    pub(crate) fn add_to_path(&mut self, directory: &Path) {
        if let Some(directory) = directory.to_str()
            && !SANDBOX_PATH.contains(&directory)
            && !self.extra_path.iter().any(|known| known == directory)
        {
            self.extra_path.push(directory.to_owned());
        }
    }

    /// Finds a program on `PATH`, without the interposer.
    pub(crate) fn find_program(&self, name: &str) -> Option<PathBuf> {
        if name.contains('/') {
            return Some(self.call.working_directory.join(name)).filter(|path| is_program(path));
        }
        places_in(&self.path, name.as_ref()).find(|path| is_program(path))
    }

    /// Returns the path of the program as the call or its `PATH` spells it, and adds what that path traverses. Some tools
    /// find their parts by appending to this text.
    pub(crate) fn spelled_program(&mut self) -> String {
        let plain = self.program.to_string_lossy().into_owned();
        let called = self.call.arguments.first().map_or("", String::as_str);
        let in_path = |place: &str| match place {
            "" => format!("./{called}"),
            place => format!("{}/{called}", place.trim_suffix('/')),
        };
        let spellings = match called.contains('/') {
            true => vec![called.to_owned()],
            false => self.path.split(':').map(in_path).collect(),
        };
        let spelled = spellings.into_iter().find(|text| self.call.spells_program(text));
        // The program of the call may be a launcher.
        let spelled = spelled.filter(|text| *text != plain && self.program == self.call.program);
        let found = spelled.and_then(|text| Some((self.view.resolve(self.cwd, &text)?, text)));
        let Some((resolved, text)) = found else { return plain };
        self.view.add_traversed(&resolved);
        text
    }

    /// Returns the findings that earlier builds have kept.
    pub(crate) fn disk_cache(&self) -> DiskCache<'a> {
        DiskCache(self.home)
    }

    /// Returns the finished thunk of a modelled tool.
    pub(crate) fn finish(mut self, draft: Draft) -> PlanResult<PlannedThunk> {
        if let Some(file) = self.view.preload_file.get() {
            return Err(LocalReason::FileOfSandbox(file).into());
        }
        if let Some(path) = self.view.inaccessible.get() {
            return Err(LocalReason::Inaccessible(path.to_string()).into());
        }
        if !self.run_path_directories.is_empty() {
            return Err(
                LocalReason::Unclear("a library that only a mapped run path leads to").into()
            );
        }
        secrets::check(&self, &draft)?;
        self.roots.insert(self.program.clone());
        let closure = self.closure()?;
        check_library_path(&self, &closure)?;
        if self.ignores_libraries {
            let is_read = |(path, _): &(&str, _)| self.view.regular_files.contains_key(*path);
            let read = closure.general_libraries().filter(is_read).map(|(_, content)| content);
            self.key_parts.borrow_mut().toolchain = Some((Arc::clone(&closure), read.collect()));
        }
        let (rule, own) = (self.rule, &self.call.environment);
        // A newer tool may have options that write further files. Its real run must then make them.
        let planned = self.assemble(draft, &closure, true)?;
        check_places(&planned)?;
        let variables = planned.thunk.spec().function.environment.iter();
        let mut passed = variables.filter(|(name, value)| own.get(*name) == Some(value));
        passed
            .try_for_each(|(name, it)| rule.check_read(name, it))
            .map_err(LocalReason::Withheld)?;
        Ok(planned)
    }

    /// Returns the closure of all required programs and files.
    pub(crate) fn closure(&self) -> PlanResult<Arc<Closure>> {
        let caches = self.caches;
        let preferred = &self.library_directories;
        let roots = Roots {
            files: &self.roots,
            loads: &self.loads,
            preferred,
            installations: self.view.installations(),
            prefixes: &caches.prefixes,
        };
        caches.closures.of(roots, self.view.files, &caches.directories, &caches.trees)
    }

    /// Builds the thunk from everything that has been collected. See [`Limits::only_outputs`].
    pub(crate) fn assemble(
        self,
        draft: Draft,
        closure: &Closure,
        only_outputs: bool,
    ) -> PlanResult<PlannedThunk> {
        let failed = |error: &dyn std::fmt::Display| LocalReason::Failed(error.to_string());
        let mut environment = draft.environment;
        let path = self.extra_path.iter().map(String::as_str).chain(SANDBOX_PATH.iter().copied());
        let path = path.collect::<Vec<_>>().join(":");
        environment.entry("PATH".to_owned()).or_insert(path);
        if let Some(path) = self.variable("LD_LIBRARY_PATH").filter(|_| self.needs_library_path) {
            environment.insert("LD_LIBRARY_PATH".to_owned(), path.to_owned());
        }
        add_library_path(&mut environment, closure);
        let path_dependence = self.path_dependence(closure, &draft.arguments, &environment);
        if let Some(unit) = &mut self.key_parts.borrow_mut().unit {
            // Only for a step that is relocated is it known where the path of its directory can show.
            unit.build.take_if(|_| path_dependence != PathDependence::No);
        }
        let mut installations = self.movable_installations(closure).unwrap_or_default();
        self.moved_texts.iter().for_each(|(own, moved)| installations.replace(*own, *moved));
        let caches = self.caches;
        let ThunkInputs { inputs, symlinks, mut directories } =
            layout::place(&self.view, closure, &self.system_directories, &caches.trees)?;
        let program = self.program.to_str();
        let program = program.ok_or_else(|| LocalReason::Path(self.program.clone()))?;
        let platform = Platform::host().ok_or(LocalReason::Unclear("unsupported platform"))?;
        let (outputs, planned): (Vec<_>, Vec<_>) = self.outputs.into_values().unzip();
        let tags = planned.iter().map(|p: &PlannedOutput| p.tag.clone());
        let mut outputs: BTreeMap<Tag, Output> = tags.zip(outputs).collect();
        if outputs.is_empty() {
            // Only its standard output is needed, but a thunk must have an output.
            let output = Output { path: abs(NO_OUTPUT)?, required: false, dynamic: false };
            outputs.insert(NO_OUTPUT_TAG.parse().map_err(|error| failed(&error))?, output);
        }
        let trees = |path: &AbsPath| inputs.contains_key(path);
        directories.extend(self.output_directories.into_iter().filter(|path| !trees(path)));
        let stdin = self.call.input.as_ref().map(|text| self.view.files.put(text.as_bytes()));
        let stdin = stdin.transpose().map_err(|error| LocalReason::of_io("its input", &error))?;
        let spec = ThunkSpec {
            function: Function {
                executable: abs(program)?,
                arguments: draft.arguments,
                environment,
                working_directory: abs(&self.view.path_of(self.cwd))?,
            },
            inputs,
            symlinks,
            directories,
            outputs,
            stdin: stdin.map(Source::Value),
            limits: Limits { only_outputs, ..Limits::for_platform(platform) },
        };
        Ok(PlannedThunk {
            thunk: Thunk::try_from(spec).map_err(|error| LocalReason::Thunk(error.to_string()))?,
            outputs: planned,
            strip_colour_unless_tty: draft.strip_colour_unless_tty,
            has_plain_quotes: false,
            has_manual_links: false,
            diagnostics: draft.diagnostics,
            description: draft.description,
            path_dependence,
            installations,
            omitted_width: None,
            has_source_beside_root: self.has_source_beside_root,
        })
    }

    /// Returns how the result depends on the path of the project.
    fn path_dependence(
        &self,
        closure: &Closure,
        arguments: &[String],
        environment: &BTreeMap<String, String>,
    ) -> PathDependence {
        let Some(relocation) = self.view.relocation() else {
            return PathDependence::Bound(
                self.view.obstacle().cloned().unwrap_or(PathBinding::UnusualRoot),
            );
        };
        let root = relocation.root().as_str();
        if closure.contains_directory(root) || closure.contains(root) {
            return PathDependence::Bound(PathBinding::ToolInProject);
        }
        let names_root =
            arguments.iter().chain(environment.values()).any(|it| relocation.is_in(it));
        match names_root
            .then(|| self.use_of_names.clone().or_else(|| s_records(arguments)))
            .flatten()
        {
            Some(reason) => PathDependence::Bound(reason),
            None => self.path_dependence.clone(),
        }
    }
}

/// Rejects a step whose files cannot be at their paths in a sandbox, or whose outputs cannot be placeholders.
fn check_places(planned: &PlannedThunk) -> PlanResult<()> {
    let spec = planned.thunk.spec();
    let inputs = spec.inputs.keys().chain(spec.symlinks.keys()).chain(&spec.directories);
    let inputs = [&spec.function.working_directory].into_iter().chain(inputs);
    let outputs = planned.outputs.iter().map(|output| output.path.as_path());
    let mut paths = inputs.map(|path| Path::new(path.as_str())).chain(outputs);
    match paths.any(is_of_sandbox) {
        true => Err(LocalReason::DirectoryOfSandbox.into()),
        false => Ok(()),
    }
}

/// Recognises the format of S-records, which objcopy, strip and linkers can write. They begin with the path of their file
/// in hexadecimal, which no search of the output finds.
fn s_records(arguments: &[String]) -> Option<PathBinding> {
    let mut parts = arguments.iter().flat_map(|word| word.split(['=', ',']));
    parts
        .any(|it| matches!(it.trim_start_matches("-O"), "srec" | "symbolsrec"))
        .then_some(PathBinding::SRecords)
}

/// Appends the directories of libraries that the loader does not find by default to
/// `LD_LIBRARY_PATH`.
fn add_library_path(environment: &mut BTreeMap<String, String>, closure: &Closure) {
    if closure.library_path.is_empty() {
        return;
    }
    let path = environment.entry("LD_LIBRARY_PATH".to_owned()).or_default();
    if !path.is_empty() {
        path.push(':');
    }
    path.push_str(&closure.library_path.join(":"));
}

/// Rejects an `LD_LIBRARY_PATH` that replaces a library of the toolchain. Otherwise, only a linker
/// may need the variable.
fn check_library_path(context: &Context<'_>, closure: &Closure) -> PlanResult<()> {
    let Some(path) = context.variable("LD_LIBRARY_PATH") else { return Ok(()) };
    for directory in path.split([':', ';']).filter(|directory| !directory.is_empty()) {
        let cwd = context.view.path_of(context.cwd);
        let directory = Path::new(&*cwd).join(directory);
        let replaces = |name: &String| {
            let library = directory.join(name);
            library.exists() && !library.to_str().is_some_and(|path| closure.contains(path))
        };
        if closure.library_names.iter().any(replaces) {
            return Err(LocalReason::Environment("LD_LIBRARY_PATH".to_owned()).into());
        }
    }
    Ok(())
}
