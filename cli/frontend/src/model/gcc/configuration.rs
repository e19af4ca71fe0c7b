//! Files from which a driver takes further options: the specs of GCC (GCC manual, "Spec Files") and the configuration files of
//! clang (Clang User's Manual, "Configuration files"). A driver reads some without being asked, and names them all with `-v`.
//! Its target and its sysroot select further files.

use std::path::{Path, PathBuf};

use super::{CompilerKind, specs};
use crate::call::options::{Invocation, Mode, SYSROOT};
use crate::context::Context;
use crate::model::response;
use crate::reason::{LocalReason, PlanResult};
use crate::scan::search::{self, SearchLanguage};
use crate::toolchain::probe::{ToolBinary, named_after};

/// Default sysroot of clang for machines without a system, relative to the directory of its file.
const RUNTIMES: &str = "../lib/clang-runtimes";

/// Maximum number of configuration files of one call. They may include each other.
const FILES_MAX: usize = 64;

/// Effect of these files on a call.
#[derive(Default)]
pub(super) struct Configured {
    /// Options that clang takes from them. They come before those of the call.
    pub(super) words: Vec<String>,
    /// True if specs may give options to the preprocessor.
    pub(super) has_specs: bool,
}

/// Adds these files, and makes the queries of the compiler depend on them.
pub(super) fn add(
    context: &mut Context<'_>,
    compiler: &mut ToolBinary,
    kind: CompilerKind,
    call: &Invocation,
) -> PlanResult<Configured> {
    let mut found = Configured::default();
    match kind {
        CompilerKind::Gcc => found.has_specs = specs::add(context, compiler, call)?,
        CompilerKind::Clang => add_options(context, compiler, call, &mut found.words)?,
    }
    Ok(found)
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
/// modelled, and those for machines without a system.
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
    let is_bare = is_one_of(&["none", "elf", "eabi", "wasm", "bpf", "avr", "msp430"])
        && !is_one_of(&["apple", "win"]);
    // For these links, clang looks for the libraries of GCC, or starts an optimiser afterwards.
    let has_helpers = || {
        let optimiser = || context.prober().line(clang, &["-print-prog-name=wasm-opt"]).ok()?;
        is_one_of(&["avr", "msp430"])
            || is_one_of(&["wasm"]) && optimiser().is_none_or(|path| path.contains('/'))
    };
    if !is_bare || call.mode == Mode::Link && has_helpers() {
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
    for word in options_in(&context.configuration(path)?, directory) {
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
    fn a_configuration_file_has_comments_and_long_lines() {
        let text = " # -no\n-isystem '<CFGDIR>/a b' -DA=\\\n1\n$-lm\n@more.cfg";
        let wanted = ["-isystem", "/etc/a b", "-DA=1", "@more.cfg"];
        assert_eq!(options_in(text, Path::new("/etc")), wanted);
    }
}
