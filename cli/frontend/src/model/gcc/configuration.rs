//! Files from which a driver takes further options: the specs of GCC (GCC manual, "Spec Files") and the configuration files of
//! clang (Clang User's Manual, "Configuration files"). A driver reads some without being asked, and names them all with `-v`.
//! Its target and its sysroot select further files.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use super::CompilerKind;
use crate::call::options::{self, Invocation, Mode, SYSROOT};
use crate::call::response;
use crate::context::Context;
use crate::reason::{FrontendError, LocalReason, PlanResult};
use crate::scan::search::{self, SearchLanguage};
use crate::toolchain::probe::ToolBinary;

/// Parts of the names of specs that concern only the linker. The driver shows their effect with `-###`.
const LINK_SPECS: &[&str] = &["link", "lib", "startfile", "endfile"];

/// Default sysroot of clang for machines without a system, relative to the directory of its file.
const RUNTIMES: &str = "../lib/clang-runtimes";

/// Maximum number of configuration files of one call. They may include each other.
const FILES_MAX: usize = 64;

/// Adds these files, and makes the queries of the compiler depend on them. Returns the options that clang takes from them, which
/// come before those of the call.
pub(super) fn add(
    context: &mut Context<'_>,
    compiler: &mut ToolBinary,
    kind: CompilerKind,
    call: &Invocation,
) -> PlanResult<Vec<String>> {
    let mut words = Vec::new();
    match kind {
        CompilerKind::Gcc => add_specs(context, compiler, call)?,
        CompilerKind::Clang => add_options(context, compiler, call, &mut words)?,
    }
    Ok(words)
}

/// Appends the options of all configuration files of clang to `words`.
fn add_options(
    context: &mut Context<'_>,
    clang: &mut ToolBinary,
    call: &Invocation,
    words: &mut Vec<String>,
) -> PlanResult<()> {
    let query = search::query(SearchLanguage::Cxx, &call.search_flags);
    let first = context.prober().ask(clang, &query)?;
    let kinds = [
        "InstalledDir: ",
        "System configuration file directory: ",
        "User configuration file directory: ",
    ];
    let named = kinds.into_iter().flat_map(|kind| named_after(kind, &first.stderr));
    let own = clang.program.canonicalize().unwrap_or_default().with_file_name("");
    // The time of a directory shows a new file in it.
    clang.depend_on(named.map(PathBuf::from).chain([own]));
    let printed = context.prober().ask(clang, &query)?;
    let mut files = Vec::new();
    for path in named_after("Configuration file: ", &printed.stderr) {
        read_options(context, path, words, &mut files)?;
    }
    clang.depend_on(files);
    Ok(())
}

/// Lets queries run in the directory of the call, if their answers depend on it.
pub(super) fn place_queries(context: &mut Context<'_>, call: &Invocation) {
    let libraries = context.variable("LIBRARY_PATH").filter(|_| call.mode == Mode::Link);
    let given = [call.search_value(SYSROOT), call.search_value(&["--gcc-toolchain"])];
    let mut all =
        given.into_iter().flatten().chain(libraries.into_iter().flat_map(|it| it.split(':')));
    context.asks_in_directory = all.any(|path| !path.starts_with('/'));
}

/// Rejects most targets of clang. For each system, its driver has other variables, files and helpers. Those for Linux are
/// modelled, and those of compiles for machines without a system.
pub(super) fn check_target(
    context: &mut Context<'_>,
    clang: &ToolBinary,
    call: &Invocation,
) -> PlanResult<()> {
    let version = context.prober().ask(clang, &["--version"])?;
    let default = || named_after("Target: ", &version.stdout).next();
    let target = call.search_value(&["-target", "--target"]).or_else(default).unwrap_or_default();
    let is_one_of = |systems: &[&str]| systems.iter().any(|system| target.contains(system));
    if is_one_of(&["linux"]) {
        return Ok(());
    }
    let is_bare =
        is_one_of(&["none", "elf", "eabi", "wasm", "bpf"]) && !is_one_of(&["apple", "win"]);
    if !is_bare || call.mode == Mode::Link {
        return Err(LocalReason::Option(format!("--target={target}")).into());
    }
    // This file selects the directories of headers.
    let runtimes = clang.program.canonicalize().unwrap_or_default().with_file_name(RUNTIMES);
    for directory in call.search_value(SYSROOT).into_iter().chain(runtimes.to_str()) {
        let found = context.view.resolve(context.cwd, &format!("{directory}/multilib.yaml"));
        if let Some(found) = found {
            context.view.add(&found, false)?;
        }
    }
    Ok(())
}

fn named_after<'t>(beginning: &'t str, text: &'t str) -> impl Iterator<Item = &'t str> {
    text.lines().filter_map(move |line| line.strip_prefix(beginning))
}

/// Adds a file, and returns its text.
fn read(context: &mut Context<'_>, path: &str) -> PlanResult<String> {
    let (resolved, _) = context.input(path)?;
    Ok(String::from_utf8_lossy(&context.view.read(&resolved.real)?).into_owned())
}

fn unmodelled_specs(path: &str) -> FrontendError {
    LocalReason::Option(format!("-specs={path}")).into()
}

/// Rejects specs with which a compile may use other files.
fn add_specs(
    context: &mut Context<'_>,
    compiler: &mut ToolBinary,
    call: &Invocation,
) -> PlanResult<()> {
    // The driver must not get a placeholder.
    for path in call.specs.iter().filter(|path| path.starts_with('/')) {
        read(context, path)?;
    }
    let query = |last| Vec::from_iter(call.search_flags.iter().map(String::as_str).chain([last]));
    let searched = context.prober().ask(compiler, &query("-print-search-dirs"))?;
    let mut names = BTreeSet::from_iter(call.specs.iter().cloned().chain(["specs".to_owned()]));
    let mut new_names = Vec::from_iter(names.iter().cloned());
    let mut files = BTreeSet::new();
    // Each file that is read may include further ones.
    while !new_names.is_empty() {
        for name in std::mem::take(&mut new_names) {
            if !call.specs.contains(&name) {
                context.view.note_fixed_path(&name, "specs that include an absolute path");
            }
            compiler.depend_on(specs_named(context, call, &searched.stdout, &name)?);
        }
        let printed = context.prober().ask(compiler, &query("-v"))?;
        let paths = named_after("Reading specs from ", &printed.stderr);
        for path in paths.filter(|path| files.insert(path.to_string())) {
            let text = read_specs(context, compiler, call, path)?;
            new_names.extend(included_in(&text).filter(|name| names.insert(name.clone())));
        }
    }
    Ok(())
}

/// Returns the existing files that GCC may read for a name of specs. `searched` is the output of `-print-search-dirs`.
fn specs_named(
    context: &Context<'_>,
    call: &Invocation,
    searched: &str,
    name: &str,
) -> PlanResult<Vec<PathBuf>> {
    if name.starts_with('/') {
        return Ok(vec![name.into()]);
    }
    let directories = named_after("libraries: =", searched).flat_map(|all| all.split(':'));
    let of_target = named_after("install: ", searched).map(|it| format!("{it}../{name}"));
    // The driver completes the value of `-B` with a slash only if that directory exists.
    let given = call.tool_flags.iter().filter_map(|flag| flag.strip_prefix("-B"));
    let places = directories.map(|it| format!("{it}{name}")).chain(of_target);
    let places = places.chain(given.map(|it| format!("{it}/{name}")));
    // The query need not run in the directory of the call, and only links get this variable.
    let libraries = context.variable("LIBRARY_PATH").filter(|_| call.mode != Mode::Link);
    let is_hidden = |path: &Path| {
        path.is_relative()
            || libraries.is_some_and(|all| all.split(':').any(|it| path.starts_with(it)))
    };
    let found =
        Vec::from_iter(places.filter(|path| context.call.working_directory.join(path).exists()));
    match found.iter().find(|path| is_hidden(path.as_ref())) {
        Some(path) => Err(unmodelled_specs(path)),
        None => Ok(found.into_iter().map(PathBuf::from).collect()),
    }
}

/// Adds a file of specs, and returns its text.
fn read_specs(
    context: &mut Context<'_>,
    compiler: &ToolBinary,
    call: &Invocation,
    path: &str,
) -> PlanResult<String> {
    if !path.starts_with('/') {
        return Err(unmodelled_specs(path));
    }
    let text = read(context, path)?;
    if !call.sources.is_empty() || call.link_time {
        let built_in = context.prober().ask(compiler, &["-dumpspecs"])?;
        let is_plain = |line: &str| !line.contains("%:if-exists") && options::are_plain_specs(line);
        if !lines_for_compiles(&text, &built_in.stdout).all(is_plain) {
            return Err(unmodelled_specs(path));
        }
    }
    Ok(text)
}

/// Returns the names after `%include` and `%include_noerr`.
fn included_in(text: &str) -> impl Iterator<Item = String> {
    named_after("%include", text)
        .filter_map(|rest| Some(rest.split_once('<')?.1.split_once('>')?.0.to_owned()))
}

/// Returns the lines of specs that may change a compile. Those of an installation are mostly a copy of the built-in ones.
fn lines_for_compiles<'t>(text: &'t str, built_in: &'t str) -> impl Iterator<Item = &'t str> {
    let built_in = BTreeSet::from_iter(built_in.lines().map(str::trim_end));
    let mut is_for_linker = false;
    text.lines().map(str::trim_end).filter(move |line| {
        if line.is_empty() || line.starts_with('*') {
            is_for_linker = LINK_SPECS.iter().any(|part| line.contains(part));
        }
        let is_skipped = line.starts_with('#') || line.starts_with("%include");
        !is_for_linker && !is_skipped && !built_in.contains(line)
    })
}

/// Appends the options of a configuration file to `words`, and the files that it has read to `files`.
fn read_options(
    context: &mut Context<'_>,
    path: &str,
    words: &mut Vec<String>,
    files: &mut Vec<PathBuf>,
) -> PlanResult<()> {
    let unmodelled = || LocalReason::Option(format!("--config={path}"));
    files.push(context.call.working_directory.join(path));
    let directory =
        Path::new(path).parent().filter(|_| files.len() <= FILES_MAX).ok_or_else(unmodelled)?;
    for word in options_in(&read(context, path)?, directory) {
        match word.strip_prefix('@') {
            Some(name) => {
                read_options(context, &directory.join(name).to_string_lossy(), words, files)?;
            }
            // Only the words of a call can be spelled out for other machines.
            None if word.ends_with("=native") => return Err(unmodelled().into()),
            None => words.push(word),
        }
    }
    Ok(())
}

/// Splits the text of a configuration file. Leaves out the options with `$`, which only go to the linker.
fn options_in(text: &str, directory: &Path) -> Vec<String> {
    let text = text.replace("\\\n", "");
    let lines = text.lines().filter(|line| !line.trim_start().starts_with('#'));
    let words = lines.flat_map(response::split).filter(|word| !word.starts_with('$'));
    words.map(|word| word.replace("<CFGDIR>", &directory.to_string_lossy())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_new_specs_for_compiles_are_checked() {
        let built_in = "*cpp:\n%{MD:-MD %b.d}\n\n*link:\n-m elf\n";
        let text =
            "%include <more>\n*cpp:\n%{MD:-MD %b.d}\n\n*link:\n-rpath /x\n\n.c:\n-include y\n";
        assert_eq!(Vec::from_iter(lines_for_compiles(text, built_in)), [".c:", "-include y"]);
    }

    #[test]
    fn a_configuration_file_has_comments_and_long_lines() {
        let text = " # -no\n-isystem '<CFGDIR>/a b' -DA=\\\n1\n$-lm\n@more.cfg";
        let wanted = ["-isystem", "/etc/a b", "-DA=1", "@more.cfg"];
        assert_eq!(options_in(text, Path::new("/etc")), wanted);
    }
}
