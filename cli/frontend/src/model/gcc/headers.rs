//! The headers of a call: its search path, the scan, and questions to the compiler where the scan cannot decide.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::path::Path;

use super::named_files::check_directories;
use super::{BUILD_TIME, CompilerKind, path_dependence, preprocessor, specs};
use crate::call::options::{Invocation, Language, Mode, STANDARD_INPUT, SYSROOT};
use crate::call::preprocessing::preprocessing;
use crate::context::{Context, HeaderDiscovery};
use crate::lex::{SourceSyntax, macros};
use crate::model::option_test;
use crate::path_binding::{PathBinding, PathDependence};
use crate::reason::{LocalReason, PlanResult};
use crate::scan::search::{self, Defaults, SearchLanguage};
use crate::scan::{self, Precompiled, Query, SearchPath, Unit};
use crate::toolchain::probe::ToolBinary;

/// Header whose compiled interface GCC 16 would import instead of any standard header.
const WHOLE_LIBRARY: &str = "bits/stdc++.h";

/// The program that reads the headers.
#[derive(Clone, Copy)]
pub(super) enum Reader<'r> {
    /// `has_specs` is true if specs give options to its preprocessor.
    Compiler { compiler: &'r ToolBinary, has_specs: bool },
    /// A program that searches these directories by default, and prints neither macros nor preprocessed text.
    Linter(&'r [String]),
}

/// Adds every header that the sources may read.
pub(super) fn add(
    context: &mut Context<'_>,
    reader: Reader<'_>,
    kind: CompilerKind,
    call: &Invocation,
    words: &[String],
) -> PlanResult<()> {
    // Such as the tables of a locale.
    let earlier = Vec::from_iter(context.view.regular_files.keys().cloned());
    let added = match reader {
        Reader::Compiler { compiler, has_specs: true } => {
            specs::preprocessor_options(context, compiler, call, words)?
        }
        _ => specs::Added::default(),
    };
    let mut given = String::new();
    for definition in call.defines.iter().chain(&added.defines) {
        check_clock(context, definition)?;
        given.push_str(&macros::directive_of_option(definition));
    }
    given.extend(context.call.input.as_deref());
    let mut named = call.sources.iter().map(|source| &source.path).chain(&call.forced);
    context.file_name_uses.has_moving_paths |= named.any(|path| context.is_moving(path));
    let mut searches = BTreeMap::new();
    for source in &call.sources {
        let (language, syntax, preprocessed) = match source.language {
            Language::C => (SearchLanguage::C, SourceSyntax::C, true),
            Language::Cxx => (SearchLanguage::Cxx, SourceSyntax::C, true),
            Language::AssemblerWithCpp => {
                (SearchLanguage::Assembler, SourceSyntax::PreprocessedAssembler, true)
            }
            Language::CPreprocessed | Language::CxxPreprocessed => {
                (SearchLanguage::C, SourceSyntax::C, false)
            }
            Language::Assembler => (SearchLanguage::Assembler, SourceSyntax::Assembler, false),
            Language::Fortran | Language::FortranWithCpp => continue,
        };
        let (search, predefined) = match searches.entry((language, preprocessed)) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(place) if preprocessed => {
                let Defaults { directories, macros } = match reader {
                    Reader::Compiler { compiler, .. } => {
                        search::defaults(&context.prober(), compiler, language, &call.search_flags)?
                    }
                    Reader::Linter(listed) => {
                        Defaults { directories: listed.to_vec(), macros: None }
                    }
                };
                check_directories(context, kind, call, &directories)?;
                check_directories(context, kind, call, &added.directories)?;
                let mut search = search_path(context, call, language, &directories);
                search.add_unordered(self::directories(context, &added.directories));
                place.insert((search, macros))
            }
            Entry::Vacant(place) => {
                let assembler = directories(context, &call.bracket);
                place.insert((SearchPath { assembler, ..Default::default() }, None))
            }
        };
        if let Some(header) = call.precompiled.as_ref().filter(|_| preprocessed) {
            let (header, _) = context.input(header)?;
            // The compiler lists the files in it, so it cannot stay a placeholder.
            context.view.read_parts(&header.real)?;
            context.depend_on_path(PathDependence::Bound(PathBinding::PrecompiledHeader));
        }
        let is_file = ![option_test::NOTHING, STANDARD_INPUT].contains(&source.path.as_str());
        let mut unit = Unit::new(search, Vec::from_iter(is_file.then_some(&*source.path)), syntax);
        (unit.given, unit.is_clang) = (&given, kind == CompilerKind::Clang);
        unit.asks_compiler = context.scanning == HeaderDiscovery::WithCompiler
            || unit.is_clang && call.precompiled.is_some() && preprocessed;
        if !unit.is_clang
            && syntax == SourceSyntax::C
            && call.mode != Mode::Preprocess
            && !call.precompiles
        {
            let warns = words.iter().any(|it| it.ends_with("invalid-pch") || it == "-H");
            unit.precompiled = Some(Precompiled { is_cxx: language == SearchLanguage::Cxx, warns });
        }
        if preprocessed {
            unit.is_preprocessed = true;
            unit.predefined = predefined.as_ref().filter(|_| !may_hide_macros(call, words));
            unit.looked_up = call.modules.option.as_ref().map(|_| WHOLE_LIBRARY);
            unit.forced = call.forced.iter().chain(&added.forced).map(String::as_str).collect();
            // Compilers read the files of `-imacros` first.
            unit.forced.sort_by_key(|name| call.replaceable.iter().any(|it| it == name));
            if let Reader::Compiler { compiler, .. } = reader {
                unit.watched |= path_dependence::deciding_names(context, kind, call, words);
                unit.preprocessor =
                    preprocessor::of(context, compiler, call, words, language, &unit);
            }
        }
        scan::add(context, &unit, &|context, query| match source.path.as_str() {
            option_test::NOTHING if call.forced.is_empty() => Ok(String::new()),
            STANDARD_INPUT => Err(LocalReason::ComputedInclude("standard input".to_owned()).into()),
            path if matches!(reader, Reader::Linter(_)) => {
                Err(LocalReason::ComputedInclude(path.to_owned()).into())
            }
            path => ask_compiler(context, words, call, path, query),
        })?;
    }
    let separate = context
        .view
        .regular_files
        .iter()
        .filter(|(path, it)| !it.groupable && !earlier.contains(path));
    context.separate_texts = separate.map(|(path, _)| path.clone()).collect();
    Ok(())
}

/// Returns true if macros may come from elsewhere than the scan assumes, or directives may have another syntax.
fn may_hide_macros(call: &Invocation, words: &[String]) -> bool {
    const OPTIONS: &[&str] = &["-B", "-Xclang", "-fms", "-traditional"];
    call.precompiled.is_some()
        || !call.specs.is_empty()
        || words.iter().any(|word| OPTIONS.iter().any(|option| word.starts_with(option)))
}

fn check_clock(context: &Context<'_>, definition: &str) -> PlanResult<()> {
    let file = || format!("-D{definition}");
    // Chromium defines these macros itself.
    let value = definition.split_once('=').map_or("", |(_, value)| value);
    if value.contains("__TIMESTAMP__") {
        return Err(LocalReason::Timestamp(file()).into());
    }
    let clock = ["__DATE__", "__TIME__"].into_iter().find(|name| value.contains(name));
    match clock {
        Some(macro_name) if context.variable(BUILD_TIME).is_none() => {
            Err(LocalReason::Clock { macro_name, file: file() }.into())
        }
        _ => Ok(()),
    }
}

pub(super) fn directories(context: &mut Context<'_>, list: &[String]) -> Vec<crate::view::DirId> {
    let find = |path: &String| {
        let (found, is_absolute) = (context.directory(path), context.is_moving(path));
        context.file_name_uses.has_moving_paths |= is_absolute;
        context.has_relative_paths |= found.is_some() && !path.starts_with('/');
        context.absolute_directories.extend(found.filter(|_| is_absolute));
        found
    };
    list.iter().filter_map(find).collect()
}

fn search_path(
    context: &mut Context<'_>,
    call: &Invocation,
    language: SearchLanguage,
    defaults: &[String],
) -> SearchPath {
    let list = |value: Option<&str>| -> Vec<String> {
        let parts = value.into_iter().flat_map(|value| value.split(':'));
        parts.map(|part| if part.is_empty() { "." } else { part }.to_owned()).collect()
    };
    let by_language = match language {
        SearchLanguage::Cxx => "CPLUS_INCLUDE_PATH",
        SearchLanguage::C | SearchLanguage::Assembler => "C_INCLUDE_PATH",
    };
    let sysroot = call.search_value(SYSROOT).unwrap_or_default();
    let rooted = |list: &[String]| -> Vec<String> {
        let below = |path: &String| {
            let rest = path.strip_prefix('=').or_else(|| path.strip_prefix("$SYSROOT"));
            rest.map_or_else(|| path.clone(), |rest| format!("{sysroot}{rest}"))
        };
        list.iter().map(below).collect()
    };
    let quote = directories(context, &rooted(&call.quote));
    let assembler = directories(context, &call.bracket);
    let mut user = directories(context, &rooted(&call.bracket));
    user.extend(directories(context, &list(context.variable("CPATH"))));
    let mut system = directories(context, &rooted(&call.system));
    system.extend(directories(context, &list(context.variable(by_language))));
    let default_ids = directories(context, defaults);
    for id in &default_ids {
        let path = context.view.path_of(*id);
        if !context.system_directories.contains(&path) {
            context.system_directories.push(path);
        }
    }
    system.extend(default_ids);
    system.extend(directories(context, &rooted(&call.after)));
    let embed = directories(context, &call.embed);
    let bracket = scan::without_repeats(&context.view, user, system);
    let in_project = context.absolute_directories.clone();
    SearchPath { quote, bracket, unordered: Vec::new(), assembler, embed, in_project }
}

/// Runs the compiler to preprocess one source or to list its dependencies.
pub(super) fn ask_compiler(
    context: &Context<'_>,
    words: &[String],
    call: &Invocation,
    source: &str,
    query: Query,
) -> PlanResult<String> {
    let mut arguments = preprocessing(words, call, Some(source));
    match (query, &call.precompiled) {
        (Query::Dependencies, None) => arguments.push("-M"),
        (Query::Text, _) => arguments.extend(["-E", "-P"]),
        (Query::MarkedText, _) => arguments.push("-E"),
        // Only a compile validates the precompiled header.
        (Query::Dependencies, Some(_)) => {
            arguments.retain(|word| *word != source);
            let language = if is_cxx_source(call, source) { "c++" } else { "c" };
            arguments.extend(["-fsyntax-only", "-w", "-MD", "-MF", "-", "-x", language]);
            arguments.push(option_test::NOTHING);
        }
    }
    let cwd = context.view.path_of(context.cwd);
    let output = context.prober().run_as_called(&context.program, &arguments, Path::new(&*cwd))?;
    if let Some(header) = call.precompiled.as_ref().filter(|_| !output.success) {
        return Err(LocalReason::PrecompiledHeader(header.clone()).into());
    }
    // After an `#error`, GCC lists all dependencies; after a fatal error, none.
    let is_whole = output.success
        || query == Query::Dependencies && context.scanning == HeaderDiscovery::WithCompiler;
    if !is_whole || output.stdout.is_empty() {
        return Err(LocalReason::ComputedInclude(source.to_owned()).into());
    }
    Ok(output.stdout)
}

fn is_cxx_source(call: &Invocation, path: &str) -> bool {
    call.sources.iter().any(|source| source.path == path && source.language == Language::Cxx)
}
