//! Model of clang-tidy for one source whose options follow `--`, as CMake calls it.
//!
//! It contains a driver of clang, but does not start the compiler that its command names. So the linter itself is asked for
//! its search path and its configuration.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use super::CompilerKind;
use super::headers::{self, Reader};
use super::named_files::{add_read_files, use_header_beside};
use crate::call::options::{self, Invocation, Language, Modules};
use crate::context::{Context, Draft};
use crate::model::environment::{ToolClass, environment, logical_directory};
use crate::path_binding::{PathBinding, PathDependence};
use crate::plan::PlannedThunk;
use crate::reason::{LocalReason, PlanResult};
use crate::scan::search::{self, SearchLanguage};
use crate::toolchain::probe::ToolBinary;
use crate::view::is_below;

/// Name of the configuration, which applies to the files in and below its directory.
const CONFIGURATION: &str = ".clang-tidy";

/// Options that neither read nor write a file, without and with a value.
const SWITCHES: &[&str] = &["allow-no-checks", "quiet", "system-headers", "use-color"];
const SETTINGS: &[&str] = &[
    "checks",
    "config",
    "exclude-header-filter",
    "header-filter",
    "line-filter",
    "warnings-as-errors",
];

/// Ends of the names of the settings that are patterns for whole paths.
const PATTERNS: &[&str] = &["HeaderFilterRegex", "IgnoreHeaders", "IgnoredFilesList"];

/// Checks whose messages are derived from the path of a file, and from the name of the user.
const CHECK_OF_PATH: &str = "llvm-header-guard";
const CHECK_OF_USER: &str = "google-readability-todo";

const UNUSUAL: LocalReason =
    LocalReason::Unclear("clang-tidy for anything but one source with its options after --");

/// The arguments of a call.
#[derive(Default)]
struct Lint<'w> {
    source: &'w str,
    /// Options that select checks and messages.
    settings: Vec<&'w str>,
    configuration: Option<&'w str>,
    has_line_filter: bool,
    /// Arguments for the driver, and its name for C++ or C.
    compile: Vec<String>,
    is_cxx: bool,
}

impl<'w> Lint<'w> {
    fn parse(words: &'w [String]) -> PlanResult<Self> {
        let at = words.iter().position(|word| word == "--").ok_or(UNUSUAL)?;
        let (mut lint, mut after) = (Self::default(), Vec::new());
        let mut own = words[..at].iter().map(String::as_str);
        while let Some(word) = own.next() {
            let Some(option) = word.strip_prefix("--").or_else(|| word.strip_prefix('-')) else {
                std::mem::replace(&mut lint.source, word).is_empty().ok_or(UNUSUAL)?;
                continue;
            };
            let (name, joined) =
                option.split_once('=').map_or((option, None), |it| (it.0, Some(it.1)));
            let separate =
                (joined.is_none() && !SWITCHES.contains(&name)).then(|| own.next()).flatten();
            match (name, joined.or(separate)) {
                ("extra-arg-before", Some(value)) => lint.compile.push(value.to_owned()),
                ("extra-arg", Some(value)) => after.push(value.to_owned()),
                ("config-file", Some(path)) => lint.configuration = Some(path),
                _ if SWITCHES.contains(&name) || SETTINGS.contains(&name) => {
                    lint.has_line_filter |= name == "line-filter";
                    lint.settings.extend([word].into_iter().chain(separate));
                }
                _ => return Err(LocalReason::Option(word.to_owned()).into()),
            }
        }
        // It drops the name of the compiler, and the source, which it then appends.
        let command = words[at + 1..].iter().skip_while(|word| !word.starts_with('-'));
        lint.compile.extend(command.filter(|word| *word != lint.source).cloned().chain(after));
        lint.is_cxx = lint
            .compile
            .iter()
            .rfind(|it| it.starts_with("--driver-mode="))
            .is_some_and(|it| it.ends_with("=g++"));
        lint.compile
            .retain(|word| !["--driver-mode=gcc", "--driver-mode=g++"].contains(&word.as_str()));
        lint.compile.extend(["-c", lint.source].map(str::to_owned));
        Ok(lint)
    }
}

pub(in crate::model) fn plan_lint(
    mut context: Context<'_>,
    words: &[String],
) -> PlanResult<PlannedThunk> {
    let lint = Lint::parse(words)?;
    let mut call = options::parse(&lint.compile, lint.is_cxx)?;
    use_header_beside(&context, &mut call)?;
    let language = language_of(&call).ok_or(UNUSUAL)?;
    super::check_sources(&context, &call)?;
    // Its filters see the paths of a toolchain, too.
    context.view.pin_if(true);
    let name = context.spelled_program();
    let mut linter = ToolBinary::at(&context.program)?;
    let mut environment = environment(&mut context, ToolClass::Compile, false)?;
    environment.extend(logical_directory(&mut context)?.map(|path| ("PWD".to_owned(), path)));
    super::configuration::place_queries(&mut context, &call);
    let directories = search_path(&mut context, &linter, &call, language)?;
    add_read_files(&mut context, &call)?;
    let reader = Reader::Linter(&directories);
    headers::add(&mut context, reader, CompilerKind::Clang, &call, &lint.compile)?;
    let files = add_configurations(&mut context, lint.configuration)?;
    let is_outside = |path: &Path| context.view.root().is_none_or(|root| !path.starts_with(root));
    // The search for them would begin elsewhere in another place of the project.
    let is_found_by_place = files.iter().any(|it| is_outside(it));
    linter.depend_on(files);
    let [settings, checks] =
        ["--dump-config", "--list-checks"].map(|it| ask(&context, &linter, &lint, it));
    let (settings, checks) = (settings?, checks?);
    if settings.lines().any(|line| line.starts_with("ExtraArgs")) {
        return Err(LocalReason::Unclear("ExtraArgs in the configuration of clang-tidy").into());
    }
    let has_check = |name| checks.lines().any(|line| line.trim() == name);
    if has_check(CHECK_OF_USER) {
        let variables = ["USER", "USERNAME"].iter();
        let given = variables.filter_map(|name| context.call.environment.get_key_value(*name));
        environment.extend(given.map(|(name, value)| (name.clone(), value.clone())));
    }
    // Unlike an object, its result does not show whether the code has computed with a path.
    let uses = context.file_name_uses;
    if is_found_by_place
        || uses.has_moving_paths && (uses.is_named || uses.is_in_types)
        || lint.has_line_filter
        || has_check(CHECK_OF_PATH)
        || filters_by_path(&context, &call, &settings, &lint)
    {
        context.depend_on_path(PathDependence::Bound(PathBinding::Linter));
    }
    super::drop_build_time(&mut environment);
    context.finish(Draft {
        arguments: [&[name], words].concat(),
        environment,
        strip_colour_unless_tty: false,
        diagnostics: None,
        description: format!("lint {}", lint.source),
    })
}

/// Returns `None` unless the call reads one source of C or C++, and only its headers.
fn language_of(call: &Invocation) -> Option<SearchLanguage> {
    let is_usual = call.native.is_empty()
        && call.precompiled.is_none()
        && call.database.is_none()
        && call.link_words.iter().all(|word| word.starts_with('-'))
        && call.modules == Modules::default();
    match &call.sources[..] {
        [source] if is_usual && source.language == Language::C => Some(SearchLanguage::C),
        [source] if is_usual && source.language == Language::Cxx => Some(SearchLanguage::Cxx),
        _ => None,
    }
}

/// Returns the directories that the linter searches by default, and adds the files by which it finds them.
fn search_path(
    context: &mut Context<'_>,
    linter: &ToolBinary,
    call: &Invocation,
    language: SearchLanguage,
) -> PlanResult<Vec<String>> {
    // It refuses to run without a check.
    let mut query = vec!["--config={Checks: '-*,misc-unused-alias-decls'}", "/dev/null", "--"];
    query.extend(call.search_flags.iter().map(String::as_str));
    query.extend(["-v", "-x", language.option()]);
    let messages = &context.prober().ask(linter, &query)?.stderr;
    let is_for_linux = |line: &str| line.starts_with("Target: ") && line.contains("linux");
    if messages.contains("Configuration file: ") || !messages.lines().any(is_for_linux) {
        return Err(
            LocalReason::Unclear("clang-tidy with another target or configured options").into()
        );
    }
    super::add_selected_gcc(context, messages)?;
    Ok(search::defaults_by(&context.prober(), linter, &query)?.directories)
}

/// Adds the configurations for all files of the view, and returns their paths. Some checks read those of headers.
fn add_configurations(context: &mut Context<'_>, named: Option<&str>) -> PlanResult<Vec<PathBuf>> {
    let (view, cwd) = (&context.view, context.view.path_of(context.cwd));
    let paths = view.regular_files.keys().chain(view.links.keys()).chain(&view.directories);
    let places =
        BTreeSet::from_iter(paths.chain([&cwd]).flat_map(|it| Path::new(&**it).ancestors()));
    let all = places.into_iter().map(|place| place.join(CONFIGURATION));
    let mut files = Vec::from_iter(all.filter(|file| file.is_file()));
    for file in &files {
        context.input(&file.to_string_lossy())?;
    }
    if let Some(path) = named {
        files.push(PathBuf::from(&*context.input(path)?.0.real));
    }
    Ok(files)
}

/// Returns what the linter prints with an option for the sources in the directory of this one.
fn ask(
    context: &Context<'_>,
    linter: &ToolBinary,
    lint: &Lint<'_>,
    option: &str,
) -> PlanResult<String> {
    let directory = &context.call.working_directory;
    let source = directory.join(lint.source).with_file_name("any.c").display().to_string();
    let file =
        lint.configuration.map(|it| format!("--config-file={}", directory.join(it).display()));
    let mut query = lint.settings.clone();
    query.extend(file.as_deref().into_iter().chain([option, &source, "--"]));
    let output = context.prober().ask(linter, &query)?;
    match output.success && output.stderr.is_empty() {
        true => Ok(output.stdout.clone()),
        false => Err(LocalReason::Unclear("clang-tidy rejects its configuration").into()),
    }
}

/// Returns true if the path of the project can decide which messages appear, or their order.
fn filters_by_path(
    context: &Context<'_>,
    call: &Invocation,
    settings: &str,
    lint: &Lint<'_>,
) -> bool {
    let values = settings.lines().filter_map(|line| line.split_once(':'));
    let patterns = values.filter(|(name, _)| PATTERNS.iter().any(|it| name.ends_with(it)));
    let patterns = Vec::from_iter(
        patterns.map(|(_, it)| it.trim().trim_matches('\'')).filter(|it| !it.is_empty()),
    );
    let is_outside = |path: &String| {
        let found = context.view.resolve(context.cwd, path).zip(context.view.root());
        found.is_some_and(|(found, root)| &*found.real != root && !is_below(&found.real, root))
    };
    // Messages are sorted by their paths.
    let reports_outside =
        settings.lines().any(|it| it.starts_with("SystemHeaders:") && it.ends_with("true"))
            || lint.settings.iter().any(|it| it.contains("system-headers"))
            || context.variable("CPATH").is_some()
            || [&call.quote, &call.bracket, &call.forced].into_iter().flatten().any(is_outside);
    patterns.iter().any(|it| *it != ".*" || reports_outside)
}
