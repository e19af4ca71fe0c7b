//! Model of the compiler drivers: gcc, g++, cc, c++, clang, clang++, gfortran.
//!
//! One call becomes one thunk, whether it preprocesses to a file, compiles, assembles, links, or
//! does all of it at once. The thunk runs the driver itself with the arguments of the call, so that
//! dependency files and diagnostics are the same.

mod configuration;
pub(crate) mod dependencies;
mod fortran;
mod headers;
mod linking;
mod linter;
mod modules;
mod named_files;
mod path_dependence;
mod preprocessor;
mod run_paths;
mod second_key;
mod specs;

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering;

use mesh_protocol::relocation::{CLANG_DEPENDENCIES, DEPENDENCIES, PREPROCESSED};
use rustix::fs::Access;

use super::environment::{ToolClass, environment, logical_directory};
use super::option_test::{self, OutputPlace};
use super::{check_probe, check_temporary, locale};
use crate::call::colours::{self, Colours};
use crate::call::location;
use crate::call::options::{self, Invocation, Language, Mode, STANDARD_INPUT};
use crate::call::outputs::{self, Expected};
use crate::context::{Context, Draft};
use crate::diagnostics::DiagnosticFormat;
use crate::link::intermediate_code;
use crate::overwrite::{OutputKind, OverwriteMode};
use crate::path_binding::{PathBinding, PathMapping};
use crate::plan::PlannedThunk;
use crate::reason::{LocalReason, PlanResult};
use crate::scan::search::{self, SearchLanguage};
use crate::tool::{is_program, places_in};
use crate::toolchain::closure;
use crate::toolchain::native::{self, SpelledOut};
use crate::toolchain::probe::ToolBinary;
use configuration::Configured;
use headers::Reader;
use linking::link;
pub(super) use linking::link_for;
pub(super) use linter::plan_lint;
pub(super) use modules::plan_scan;
use named_files::{add_read_files, use_header_beside};
use path_dependence::{Compile, Maps};

/// Path in the sandbox of the specs file that describes the processor of the requester.
const NATIVE_SPECS: &str = "/tmp/.mesh-native.specs";

/// Variable with the time that `__DATE__` and `__TIME__` give.
const BUILD_TIME: &str = "SOURCE_DATE_EPOCH";

/// Option with which a compiler finds its parts by its name, without following links.
const NOT_CANONICAL: &str = "-no-canonical-prefixes";

/// Launchers: programs that stand before the compiler in `PATH`, under its name.
const LAUNCHERS: &[&str] = &["ccache", "sccache", "distcc", "icecc", "colorgcc"];

pub(super) fn plan(
    context: Context<'_>,
    words: &[String],
    is_cxx: bool,
) -> PlanResult<PlannedThunk> {
    plan_with(context, words, is_cxx, false)
}

/// `link_time` is true if the inputs are known to have intermediate code.
fn plan_with(
    mut context: Context<'_>,
    given: &[String],
    is_cxx: bool,
    link_time: bool,
) -> PlanResult<PlannedThunk> {
    let mut call = options::parse(given, is_cxx)?;
    if matches!(call.mode, Mode::Object | Mode::Link) {
        context.view.watch_build(context.cwd);
    }
    check_sources(&context, &call)?;
    if let Some(root) =
        context.view.root().filter(|_| context.maps_paths() && call.mode == Mode::Link)
        && let Some(words) = run_paths::neutral(given, root)
    {
        return plan_with(context, &words, is_cxx, link_time);
    }
    configuration::place_queries(&mut context, &call);
    skip_launchers(&mut context)?;
    context.move_installations();
    let mut compiler = ToolBinary::at(&context.program)?;
    let kind = CompilerKind::of(&context, &compiler)?;
    let Configured { words: configured, has_specs } =
        configuration::add(&mut context, &mut compiler, kind, &call)?;
    if !configured.is_empty() {
        call = options::parse(&with_configured(&configured, given), is_cxx)?;
    }
    if kind == CompilerKind::Clang {
        configuration::check_target(&mut context, &compiler, &call)?;
        use_header_beside(&context, &mut call)?;
    }
    call.link_time |= link_time;
    if call.link_time {
        context.caches.has_intermediate_code.store(true, Ordering::Relaxed);
    }
    kind.check(&call)?;
    if call.output.is_none() && given.iter().any(|word| word == "-emit-llvm") {
        return Err(LocalReason::Unclear("-emit-llvm without -o").into());
    }
    kind.check_temporary_directory(&context)?;
    let class = if call.mode == Mode::Link { ToolClass::Link } else { ToolClass::Compile };
    let mut environment = environment(&mut context, class, kind == CompilerKind::Gcc)?;
    // GCC otherwise begins with its real path.
    let name = match kind == CompilerKind::Clang || given.iter().any(|it| it == NOT_CANONICAL) {
        true => context.spelled_program(),
        false => context.program.to_string_lossy().into_owned(),
    };
    if !name.starts_with('/')
        || location::uses_directory(
            &call,
            &with_configured(&configured, given),
            context.maps_paths(),
        )
    {
        environment.extend(logical_directory(&mut context)?.map(|path| ("PWD".to_owned(), path)));
    }
    let SpelledOut { mut words, specs } =
        native::spell_out(&context.prober(), &compiler, given, &call)?;
    let maps = Maps::of(&context, &call);
    let is_changed = !call.native.is_empty()
        || words.len() != given.len()
        || context.mapping == PathMapping::All;
    if call.database.is_some() && is_changed {
        // It would contain the words that replace those of the call.
        return Err(LocalReason::Option("-MJ".to_owned()).into());
    }
    let place = option_test::place_output(&context, &call, &mut words)?;
    add_read_files(&mut context, &call)?;
    let repository = modules::add_mapper(&mut context, kind, &call)?;
    headers::add(
        &mut context,
        Reader::Compiler { compiler: &compiler, has_specs },
        kind,
        &call,
        &words,
    )?;
    repository.map_or(Ok(()), |it| modules::check_header_units(&context, &it))?;
    fortran::add_sources(&mut context, &compiler, &call, &words)?;
    let has_plain_quotes = kind == CompilerKind::Gcc
        && !call.has_fortran_source()
        && !context.has_typographic_quotes
        && words.iter().all(|word| word.is_ascii())
        && locale::use_utf_8(&mut context, &mut environment);
    toolchain(&mut context, &compiler, kind, &call)?;
    if call.mode == Mode::Link {
        // Linkers skip directories that they may not search.
        let inaccessible = context.view.inaccessible.clone();
        words.splice(..0, link(&mut context, &compiler, kind, &call)?.map(str::to_owned));
        context.view.inaccessible = inaccessible;
        words
            .extend(context.run_path_directories.drain(..).map(|it| run_paths::search_option(&it)));
        if !call.link_time && intermediate_code::is_in_view(&context)? {
            return plan_with(context, given, is_cxx, true);
        }
        if context.only_joins {
            // A linker only reads its libraries, and the store would need a second copy of an executable one.
            context.view.regular_files.values_mut().for_each(|it| it.file.executable = false);
        }
    }
    let mut all = outputs::expected(&call);
    all.retain(|output| kind.writes_output(&call, output));
    all.extend(outputs::saved(&call, kind == CompilerKind::Clang));
    for expected in all {
        let overwrite = kind.overwrite(&call, &expected);
        let tag = match expected.tag {
            DEPENDENCIES if kind == CompilerKind::Clang => CLANG_DEPENDENCIES,
            "out" if call.writes_text() => PREPROCESSED,
            tag => tag,
        };
        let kind = OutputKind { required: expected.required, executable: false, overwrite };
        match place {
            OutputPlace::Same => context.output(tag, &expected.path, kind)?,
            OutputPlace::Fixed(inside) => context.output_at(tag, &expected.path, inside, kind)?,
            OutputPlace::Nowhere => {}
        }
    }
    let all_words = with_configured(&configured, &words);
    let compile = Compile { compiler: &compiler, kind, call: &call, words: &all_words };
    let mut maps = compile.settle(&mut context, maps);
    let is_at_root = compile.name_root_as_directory(&context, &mut maps, &mut environment);
    compile.allow_second_key(&mut context, &configured, is_at_root);
    // Options of the call come later, and take precedence.
    words.splice(..0, maps);
    if call.listing.is_some() {
        // It cuts long lines, and so may have parts of a path.
        context.view.pin_if(true);
        context.use_of_names = Some(PathBinding::AssemblerListing);
    }
    // A driver that only assembles or links would warn that the option is unused.
    let diagnoses = call.sources.iter().any(|source| source.language != Language::Assembler);
    let records = call.records || kind == CompilerKind::Clang && call.precompiles;
    let chosen = (context.unifies_colours && call.mode == Mode::Object)
        .then(|| chosen_colours(&context, kind, &configured, &words))
        .flatten();
    let colour = diagnoses
        && !(call.colour && chosen.is_none() || records || call.link_time)
        && has_colours(&context, &compiler)?;
    let (wanted, options) = chosen.filter(|_| colour).unwrap_or((Colours::Auto, Vec::new()));
    options.iter().rev().for_each(|at| drop(words.remove(*at)));
    let mut arguments = vec![name];
    arguments.extend(colour.then(|| super::COLOUR.to_owned()));
    arguments.extend(words);
    if let Some(specs) = specs {
        context.generated_input(NATIVE_SPECS, specs.as_bytes())?;
        arguments.push(format!("-specs={NATIVE_SPECS}"));
    }
    let description = describe(&call);
    if class == ToolClass::Compile && !context.names_clock {
        drop_build_time(&mut environment);
    }
    let origin = call.precompiles.then(|| context.origin_writer()).flatten();
    let mut planned = context.finish(Draft {
        arguments,
        environment,
        strip_colour_unless_tty: colour && wanted != Colours::Always,
        diagnostics: kind.diagnostics(&call),
        description,
    })?;
    origin.and_then(|it| it.write(&planned));
    planned.has_plain_quotes = has_plain_quotes;
    planned.has_manual_links = kind == CompilerKind::Gcc;
    // The files appear in this order: the assembler or linker writes the main output last, and a
    // map after it.
    planned.outputs.sort_by_key(|output| match output.tag.as_str() {
        // clang's driver writes its database when it ends.
        tag if tag.starts_with("trace") || tag.starts_with("cdb") => 3,
        "listing" => 2,
        // clang writes the dependencies last.
        tag if tag.starts_with("map") || tag.starts_with(CLANG_DEPENDENCIES) => 2,
        DEPENDENCIES if call.precompiles => 2,
        tag if tag.starts_with("out") => 1,
        _ => 0,
    });
    Ok(planned)
}

/// Returns the choice of colours and its options among the words, if the caller can tell it from the call's own arguments.
fn chosen_colours(
    context: &Context<'_>,
    kind: CompilerKind,
    configured: &[String],
    words: &[String],
) -> Option<(Colours, Vec<usize>)> {
    let choice = |words| colours::choice(words, kind == CompilerKind::Clang);
    let (chosen, visible) = (choice(words)?, choice(&context.call.arguments)?.0);
    (choice(configured)?.1.is_empty() && chosen.0 == visible).then_some(chosen)
}

/// Returns false for GCC before 4.9, which the SDKs of some microcontrollers still have.
fn has_colours(context: &Context<'_>, compiler: &ToolBinary) -> PlanResult<bool> {
    let version = context.prober().ask(compiler, &["--version"])?;
    let may_be_old = [") 3.", ") 4."].iter().any(|number| version.stdout.contains(number));
    let test = [super::COLOUR, "-E", "-xc", option_test::NOTHING];
    Ok(!may_be_old || context.prober().ask(compiler, &test)?.success)
}

/// Returns the words of a call after those from the configuration of its compiler, which mostly has none.
fn with_configured<'w>(configured: &[String], words: &'w [String]) -> Cow<'w, [String]> {
    if configured.is_empty() { words.into() } else { [configured, words].concat().into() }
}

fn describe(call: &Invocation) -> String {
    let sources: Vec<&str> = call.sources.iter().map(|source| source.path.as_str()).collect();
    match (call.mode, &call.output) {
        (Mode::Link, output) => format!("link {}", output.as_deref().unwrap_or("a.out")),
        (Mode::Preprocess, _) => format!("cpp {}", sources.join(" ")),
        _ if call.sources.iter().all(|source| source.language == Language::Cxx) => {
            format!("c++ {}", sources.join(" "))
        }
        _ if call.sources.iter().all(|source| source.language.is_fortran()) => {
            format!("fortran {}", sources.join(" "))
        }
        _ => format!("cc {}", sources.join(" ")),
    }
}

fn check_sources(context: &Context<'_>, call: &Invocation) -> PlanResult<()> {
    let objects = call.link_words.iter().filter(|word| !word.starts_with('-'));
    objects.map(String::as_str).try_for_each(check_probe)?;
    let is_readable = context.call.input.is_some() && call.sources.len() == 1 && !call.precompiles;
    call.sources.iter().try_for_each(|source| match source.path.as_str() {
        option_test::NOTHING => Ok(()),
        STANDARD_INPUT if is_readable && !source.language.is_fortran() => Ok(()),
        STANDARD_INPUT => Err(LocalReason::StandardInput.into()),
        path => check_temporary(context, path),
    })
}

/// Replaces a launcher found on `PATH` by the compiler behind it.
pub(super) fn skip_launchers(context: &mut Context<'_>) -> PlanResult<()> {
    let name = context.program.file_name().map_or_default(ToOwned::to_owned);
    if !is_launcher(&context.program) {
        return Ok(());
    }
    let behind =
        places_in(&context.path, name.as_ref()).find(|it| is_program(it) && !is_launcher(it));
    context.program = behind.ok_or_else(|| {
        LocalReason::Toolchain(format!("PATH has no compiler behind {}", context.program.display()))
    })?;
    Ok(())
}

fn is_launcher(program: &Path) -> bool {
    let real = program.canonicalize().unwrap_or_else(|_| PathBuf::from(program));
    let name = real.file_name().and_then(|name| name.to_str()).unwrap_or_default();
    LAUNCHERS.contains(&name)
}

/// Family of a compiler.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum CompilerKind {
    Gcc,
    Clang,
}

impl CompilerKind {
    fn of(context: &Context<'_>, compiler: &ToolBinary) -> PlanResult<Self> {
        let path = context.program.to_string_lossy().into_owned();
        if closure::is_script(&path) {
            return Err(LocalReason::Script(path).into());
        }
        let output = context.prober().ask(compiler, &["--version"])?;
        if output.stdout.contains("clang version") {
            Ok(Self::Clang)
        } else if output.stdout.contains("Free Software Foundation") {
            Ok(Self::Gcc)
        } else {
            let name = compiler.program.file_name().unwrap_or_default();
            Err(LocalReason::UnknownCompiler(name.display().to_string()).into())
        }
    }

    /// Rejects an unusable directory for temporary files if the compiler is clang. clang fails
    /// then, whereas GCC uses another directory.
    fn check_temporary_directory(self, context: &Context<'_>) -> PlanResult<()> {
        let variables = ["TMPDIR", "TMP", "TEMP", "TEMPDIR"];
        let mut given = variables.iter().filter_map(|name| Some((name, context.variable(name)?)));
        match given.next() {
            Some((name, directory))
                if self == Self::Clang
                    && rustix::fs::access(directory, Access::WRITE_OK | Access::EXEC_OK)
                        .is_err() =>
            {
                Err(LocalReason::Environment((*name).to_owned()).into())
            }
            _ => Ok(()),
        }
    }

    /// Rejects combinations of options whose outputs have unknown names.
    fn check(self, call: &Invocation) -> PlanResult<()> {
        let beside = call.coverage_notes || call.stack_usage || call.split_debug;
        if call.mode == Mode::Link && call.link_time && beside {
            return Err(LocalReason::Unclear("link-time optimisation with extra outputs").into());
        }
        // The default name of the output depends on the version.
        let makes_times = call.precompiles && !(call.omits_times && call.output.is_some());
        // Files have other times in a sandbox, and without validation clang loses `#pragma once`, `#undef` and `__COUNTER__`.
        // If the header has times despite the option, the step fails, and the real tool runs.
        let uses_times =
            call.precompiled.is_some() && !call.omits_times && !call.sources.is_empty();
        if self == Self::Clang && (makes_times || uses_times) {
            return Err(LocalReason::TimesInHeader.into());
        }
        if self == Self::Clang && call.has_fortran_source() {
            return Err(LocalReason::Unclear("clang passes Fortran to another compiler").into());
        }
        let is_single = call.mode != Mode::Link && call.sources.len() == 1;
        if call.saved_files.is_some() && !is_single && call.mode != Mode::Preprocess {
            return Err(LocalReason::Option("-save-temps".to_owned()).into());
        }
        if call.listing.is_some() && call.link_time && call.mode == Mode::Link {
            return Err(LocalReason::Unclear("link-time optimisation with a listing").into());
        }
        if call.time_trace && !(is_single && call.mode == Mode::Object) {
            return Err(LocalReason::Option("-ftime-trace".to_owned()).into());
        }
        let records = !call.sources.is_empty() && (call.records || call.database.is_some());
        if self == Self::Clang && call.mode == Mode::Link && call.link_time && records {
            // It would record the option that sandboxes need.
            return Err(
                LocalReason::Unclear("link-time optimisation with a recorded command").into()
            );
        }
        let is_named_otherwise = match call.mode {
            Mode::Link => {
                beside
                    || call.dependencies && call.dependency_file.is_none() && call.output.is_none()
            }
            Mode::Assembly => call.split_debug,
            _ => call.saved_files.is_some() && call.link_time,
        };
        if self == Self::Clang && is_named_otherwise && !call.sources.is_empty() {
            return Err(LocalReason::Unclear("clang names extra outputs in its own way").into());
        }
        Ok(())
    }

    /// Returns true if this compiler writes an output that compilers write in general.
    fn writes_output(self, call: &Invocation, output: &Expected) -> bool {
        // Without debug information, clang writes no `.dwo` file, except for assembler sources or
        // with an external assembler.
        let is_assembled = call.external_assembler || output.language.is_assembler();
        let splits = is_assembled || call.debug && !call.link_time;
        self == Self::Gcc || output.tag != "dwo" || splits
    }

    /// Returns the rules that distinguish a failed compile from a problem of the sandbox. They are
    /// known only for calls that write an object and a dependency file.
    fn diagnostics(self, call: &Invocation) -> Option<DiagnosticFormat> {
        let has_others = call.coverage_notes
            || call.stack_usage
            || call.split_debug
            || call.precompiles
            || call.time_trace
            || call.listing.is_some()
            || call.modules.option.is_some()
            || call.saved_files.is_some()
            || call.database.is_some();
        let is_one = match &call.sources[..] {
            [source] => matches!(source.language, Language::C | Language::Cxx),
            _ => false,
        };
        let is_known = is_one && call.mode == Mode::Object && !has_others;
        is_known.then_some(match self {
            Self::Gcc => DiagnosticFormat::Gcc,
            Self::Clang => DiagnosticFormat::Clang,
        })
    }

    /// Returns how an existing output is replaced. Does not apply to the program of a link.
    fn overwrite(self, call: &Invocation, output: &Expected) -> OverwriteMode {
        let is_object = output.tag == "out" && call.mode == Mode::Object;
        match (self, output.tag) {
            (Self::Gcc, "out") if is_object && !call.precompiles => {
                OverwriteMode::ReplaceUnlessEmpty
            }
            // objcopy writes it.
            (Self::Gcc, "dwo") => OverwriteMode::ReplaceUnlessEmpty,
            (Self::Clang, "out") if is_object && call.external_assembler => {
                OverwriteMode::ReplaceUnlessEmpty
            }
            (Self::Clang, "out") if is_object && output.language.is_assembler() => {
                OverwriteMode::InPlace
            }
            (Self::Clang, "out" | "trace") => OverwriteMode::Replace,
            (Self::Clang, tag) if tag.starts_with("temp") => OverwriteMode::Replace,
            _ => OverwriteMode::InPlace,
        }
    }
}

/// Removes the time of the build from the environment of a compile that does not use it. Each release
/// of a package has another time, and would otherwise share no results with the last one. Compilers
/// reject invalid times, so these stay.
fn drop_build_time(environment: &mut BTreeMap<String, String>) {
    let is_valid = |time: &String| {
        (1..=10).contains(&time.len()) && time.bytes().all(|byte| byte.is_ascii_digit())
    };
    if environment.get(BUILD_TIME).is_some_and(is_valid) {
        environment.remove(BUILD_TIME);
    }
}

/// Adds the programs that the driver starts.
fn toolchain(
    context: &mut Context<'_>,
    compiler: &ToolBinary,
    kind: CompilerKind,
    call: &Invocation,
) -> PlanResult<()> {
    if kind == CompilerKind::Clang {
        return clang_installation(context, compiler, call);
    }
    for source in &call.sources {
        match source.language {
            Language::Cxx | Language::CxxPreprocessed => {
                program(context, compiler, call, "cc1plus")?;
            }
            Language::C | Language::CPreprocessed | Language::AssemblerWithCpp => {
                program(context, compiler, call, "cc1")?;
            }
            Language::Fortran | Language::FortranWithCpp => {
                program(context, compiler, call, "f951")?;
            }
            Language::Assembler => {}
        }
    }
    let assembles = matches!(call.mode, Mode::Object | Mode::Link) && !call.sources.is_empty();
    if assembles {
        program(context, compiler, call, "as")?;
        if call.split_debug {
            program(context, compiler, call, "objcopy")?;
        }
    }
    // If the call only lists dependencies, the driver searches for the plugin as it would for a
    // link.
    if call.link_time && call.mode != Mode::Preprocess || call.prints() {
        // It is beside the driver's programs, which may not be with its other files.
        let beside = ask_place(context, compiler, call, "-print-prog-name=lto-wrapper")?;
        let plugin = beside.map(|it| Path::new(&it).with_file_name("liblto_plugin.so"));
        context.roots.extend(plugin.filter(|path| path.is_absolute() && path.exists()));
    }
    Ok(())
}

/// Adds a program that the driver starts. The driver searches its own directories, then `PATH`.
fn program(
    context: &mut Context<'_>,
    compiler: &ToolBinary,
    call: &Invocation,
    name: &str,
) -> PlanResult<PathBuf> {
    let found = ask_place(context, compiler, call, &format!("-print-prog-name={name}"))?;
    require_found(context, found.as_deref().unwrap_or(name))
}

/// Adds a program that the driver has named. It may have found it in `PATH`, under a name with its target.
fn require_found(context: &mut Context<'_>, name: &str) -> PlanResult<PathBuf> {
    let found = context.require_program(name)?;
    let is_in_path = |place: &&Path| context.path.split(':').any(|it| Path::new(it) == *place);
    if let Some(directory) = found.parent().filter(is_in_path) {
        context.add_to_path(directory);
    }
    Ok(found)
}

/// Adds a file of the compiler's own directory, if it exists.
fn gcc_file(
    context: &mut Context<'_>,
    compiler: &ToolBinary,
    call: &Invocation,
    name: &str,
) -> PlanResult<()> {
    let found = ask_place(context, compiler, call, &format!("-print-file-name={name}"))?;
    if let Some(path) = found.filter(|path| path.starts_with('/') && Path::new(path).exists()) {
        context.roots.insert(path.into());
    }
    Ok(())
}

/// Asks the driver where it finds a program or file.
fn ask_place(
    context: &Context<'_>,
    compiler: &ToolBinary,
    call: &Invocation,
    option: &str,
) -> PlanResult<Option<String>> {
    // Options for the machine do not matter, and may be invalid.
    let flags = call.search_flags.iter().map(String::as_str).filter(|it| !it.starts_with("-m"));
    context.prober().line(compiler, &flags.chain([option]).collect::<Vec<_>>())
}

/// Adds the files by which clang finds a GCC installation. clang uses its headers and start files,
/// and must select the same installation in the sandbox.
fn clang_installation(
    context: &mut Context<'_>,
    compiler: &ToolBinary,
    call: &Invocation,
) -> PlanResult<()> {
    let arguments = search::query(SearchLanguage::Cxx, &call.search_flags);
    let output = context.prober().ask(compiler, &arguments)?;
    add_selected_gcc(context, &output.stderr)?;
    if call.link_flags.iter().any(|flag| flag.starts_with("-fsanitize")) {
        // Lists of functions that the sanitizers ignore. clang uses those that exist.
        let directory = ask_place(context, compiler, call, "-print-resource-dir")?;
        let lists = directory.and_then(|it| std::fs::read_dir(Path::new(&it).join("share")).ok());
        context.roots.extend(lists.into_iter().flatten().flatten().map(|entry| entry.path()));
    }
    let mut languages = call.sources.iter().map(|source| source.language);
    let is_assembly = languages.any(|language| language == Language::Assembler);
    if call.external_assembler || call.split_debug || is_assembly {
        // Old versions start these even without `-fno-integrated-as`.
        for name in ["as", "objcopy"] {
            program(context, compiler, call, name)?;
        }
    }
    Ok(())
}

/// Adds the files that mark the installation of GCC which clang has named in its messages for `-v`.
fn add_selected_gcc(context: &mut Context<'_>, messages: &str) -> PlanResult<()> {
    let selected = messages.lines().find_map(|l| l.strip_prefix("Selected GCC installation: "));
    if let Some(directory) = selected {
        for name in ["crtbegin.o", "32/crtbegin.o", "x32/crtbegin.o"] {
            let path = format!("{directory}/{name}");
            let Some(found) = context.view.resolve(context.cwd, &path) else { continue };
            match path.starts_with('/') {
                true => drop(context.roots.insert(path.into())),
                false => drop(context.view.add(&found, false)?),
            }
        }
    }
    Ok(())
}
