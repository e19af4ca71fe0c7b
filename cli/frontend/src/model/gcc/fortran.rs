//! Sources in Fortran: the files that they include, and the module files that they read and write.

use std::collections::BTreeSet;

use super::headers::{ask_compiler, directories};
use crate::call::options::{Invocation, Language, Mode, SourceFile};
use crate::context::Context;
use crate::lex::fortran::FortranFiles;
use crate::overwrite::{OutputKind, OverwriteMode};
use crate::path_binding::{PathBinding, PathDependence};
use crate::reason::{LocalReason, PlanResult};
use crate::scan::Query;
use crate::toolchain::probe::{self, ToolBinary};
use crate::view::{DirId, ResolvedPath};

/// Length of a line in the fixed form, unless an option sets another one.
const COLUMNS: usize = 72;

const MODULE: OutputKind =
    OutputKind { required: false, executable: false, overwrite: OverwriteMode::ReplaceIfChanged };

/// Adds the Fortran sources of a call, with everything that they name.
pub(super) fn add_sources(
    context: &mut Context<'_>,
    compiler: &ToolBinary,
    call: &Invocation,
    words: &[String],
) -> PlanResult<()> {
    let sources: Vec<_> = call.sources.iter().filter(|it| it.language.is_fortran()).collect();
    if sources.is_empty() {
        return Ok(());
    }
    // The first writes only module files, and the others write files with names of their own.
    let is_unknown = |word: &&String| {
        ["-fsyntax-only", "-save-temps", "--save-temps", "-M"].iter().any(|it| word.starts_with(it))
    };
    if let Some(option) = words.iter().find(is_unknown) {
        return Err(LocalReason::Option(format!("{option} with Fortran")).into());
    }
    if context.view.relocation().is_some_and(|it| sources.iter().any(|s| it.is_in(&s.path))) {
        // Messages about errors at run time contain it.
        context.depend_on_path(PathDependence::Bound(PathBinding::FortranSource));
    }
    let mut search = search_path(context, compiler, call)?;
    let (mut files, columns) = (FortranFiles::default(), columns(words));
    for source in sources {
        let (resolved, _) = context.input(&source.path)?;
        search.push(resolved.includer);
        match call.fortran_cpp.unwrap_or(source.language == Language::FortranWithCpp) {
            true => files.add(preprocess(context, call, words, source)?.as_bytes(), columns),
            false => {
                let text = context.view.read(&resolved.real)?;
                if let Some(directory) = original_directory(&text) {
                    context.view.note_content_path(directory);
                    search.extend(context.directory(directory));
                }
                files.add(&text, columns);
            }
        }
    }
    let mut followed = BTreeSet::new();
    while let Some(name) = files.included.difference(&followed).next().cloned() {
        context.view.note_content_path(&name);
        for found in find_all(context, &search, &name) {
            context.view.add(&found, false)?;
            files.add(&context.view.read(&found.real)?, columns);
        }
        followed.insert(name);
    }
    match call.mode {
        Mode::Preprocess => Ok(()),
        // Thunks have further options, such as that for colours.
        _ if files.records_options => {
            Err(LocalReason::Unclear("its Fortran source uses compiler_options").into())
        }
        _ => add_modules(context, call, &search, &files),
    }
}

/// Returns the directory of the file from which a source was preprocessed. With `-fpreprocessed`, the compiler searches it.
fn original_directory(source: &[u8]) -> Option<&str> {
    let marker = source.strip_prefix(b"# ")?.split(|byte| *byte == b'\n').next()?;
    let name = std::str::from_utf8(marker).ok()?.split('"').nth(1)?;
    Some(name.rsplit_once('/')?.0)
}

fn add_modules(
    context: &mut Context<'_>,
    call: &Invocation,
    search: &[DirId],
    files: &FortranFiles,
) -> PlanResult<()> {
    let directory = call.module_directory.as_deref().unwrap_or(".");
    for name in &files.written {
        context.output("module", &format!("{directory}/{name}"), MODULE)?;
    }
    for name in &files.read {
        for found in find_all(context, search, name) {
            if !files.written.contains(name) {
                context.view.add(&found, false)?;
            } else if !context.is_output(&found.real) {
                let reason = "it writes a Fortran module that also exists in another directory";
                return Err(LocalReason::Unclear(reason).into());
            }
        }
    }
    Ok(())
}

/// Returns the directories in which the compiler looks for files, in any order, and adds the file
/// that it includes by itself.
fn search_path(
    context: &mut Context<'_>,
    compiler: &ToolBinary,
    call: &Invocation,
) -> PlanResult<Vec<DirId>> {
    let flags = call.search_flags.iter().map(String::as_str);
    let arguments: Vec<&str> = flags.chain(["-###", "-c", "-x", "f95", "/dev/null"]).collect();
    let printed = context.prober().ask(compiler, &arguments)?;
    let mut own = printed.stderr.lines().flat_map(probe::words);
    let mut search = [&call.bracket[..], &call.system, &call.quote, &call.after].concat();
    search.extend(call.module_directory.clone());
    while let Some(word) = own.next() {
        if word == "-fintrinsic-modules-path" {
            search.extend(own.next());
        } else if let Some(file) = word.strip_prefix("-fpre-include=") {
            context.input(file)?;
        }
    }
    Ok([vec![context.cwd], directories(context, &search)].concat())
}

/// Returns all files of this name. The compiler selects one of them.
fn find_all(context: &Context<'_>, search: &[DirId], name: &str) -> Vec<ResolvedPath> {
    let found = search.iter().filter_map(|directory| context.view.resolve(*directory, name));
    found.filter(|found| !found.is_directory).collect()
}

/// Returns the preprocessed source, because macros may name modules. Adds the files in it.
fn preprocess(
    context: &mut Context<'_>,
    call: &Invocation,
    words: &[String],
    source: &SourceFile,
) -> PlanResult<String> {
    let text = ask_compiler(context, words, call, &source.path, Query::MarkedText)?;
    let markers = text.lines().filter_map(marked_file);
    for name in markers.chain([source.path.as_str()]).collect::<BTreeSet<_>>() {
        for found in find_all(context, &[context.cwd], name) {
            context.view.note_content_path(name);
            context.view.add(&found, false)?;
            let bytes = context.view.read(&found.real)?;
            let has = |word: &str| memchr::memmem::find(&bytes, word.as_bytes()).is_some();
            if has("__DATE__") || has("__TIME") || has("__has_include") {
                let reason = "its Fortran source uses the time, or __has_include";
                return Err(LocalReason::Unclear(reason).into());
            }
        }
    }
    Ok(text)
}

fn columns(words: &[String]) -> usize {
    match words.iter().rev().find_map(|word| word.strip_prefix("-ffixed-line-length-")) {
        None => COLUMNS,
        // `none` and `0` remove the limit.
        Some(value) => value.parse().ok().filter(|columns| *columns > 0).unwrap_or(usize::MAX),
    }
}

/// Returns the file of a line marker, such as `# 1 "a.h" 1 3` (manual of GNU cpp, "Preprocessor Output").
fn marked_file(line: &str) -> Option<&str> {
    let (number, rest) = line.strip_prefix("# ")?.split_once(" \"")?;
    let (file, flags) = rest.split_once('"')?;
    let is_numeric = |text: &str| text.bytes().all(|byte| byte == b' ' || byte.is_ascii_digit());
    (is_numeric(number) && is_numeric(flags)).then_some(file)
}
