//! Model of the linker, for direct calls.

use std::path::Path;

use super::plugins::require_plugins;
use super::{check_probe, finish_utility};
use crate::call::location;
use crate::context::Context;
use crate::link::intermediate_code;
use crate::link::ldargs::{self, LinkLine};
use crate::link::libraries::{Libraries, LibrarySearch};
use crate::overwrite::{OutputKind, OverwriteMode};
use crate::path_binding::PathBinding;
use crate::plan::PlannedThunk;
use crate::reason::{LocalReason, PlanResult};
use crate::toolchain::probe::ToolBinary;

/// Option with which ThinLTO does not count the cores in `/proc/cpuinfo`. Sandboxes lack that file, of which LLVM would
/// complain. The number of threads does not change the output.
pub(super) const ALL_JOBS: &str = "-Wl,-plugin-opt=jobs=all";

pub(super) fn plan(mut context: Context<'_>, mut words: Vec<String>) -> PlanResult<PlannedThunk> {
    let line = ldargs::parse(&words)?;
    if line.items.is_empty() {
        return Err(LocalReason::Unclear("no input files").into());
    }
    let linker = ToolBinary::at(&context.program)?;
    let search = library_search(&context, &linker, &words)?;
    let output = line.output.clone().unwrap_or_else(|| "a.out".to_owned());
    check_probe(&output)?;
    for name in ["LD_RUN_PATH", "LD_LIBRARY_PATH", "LIBRARY_PATH", "LLD_REPRODUCE", "LLD_VERSION"] {
        if context.variable(name).is_some() {
            return Err(LocalReason::Environment(name.to_owned()).into());
        }
    }
    require_plugins(&mut context);
    // Its default directories are relative to that path.
    context.spelled_program();
    collect(&mut context, &line, &search)?;
    // Linkers skip directories that they may not search.
    context.view.inaccessible.take();
    let overwrite = overwrite_mode(&context.program);
    if overwrite == OverwriteMode::Replace && intermediate_code::is_in_view(&context)? {
        context.use_of_names = Some(PathBinding::LinkTimeOptimisation);
        if !words.iter().any(|word| word.contains("jobs=")) {
            words.push(ALL_JOBS.trim_start_matches("-Wl,").to_owned());
        }
    }
    let kind = OutputKind { required: true, executable: !line.relocatable, overwrite };
    context.output("out", &output, kind)?;
    finish_utility(context, words, "ld", &output)
}

/// Adds everything that a link reads, and declares its additional outputs.
pub(super) fn collect(
    context: &mut Context<'_>,
    line: &LinkLine,
    search: &LibrarySearch,
) -> PlanResult<()> {
    let installations = context.view.installations();
    context.view.pin_if(line.run_path.iter().any(|path| installations.are_in(path)));
    if search.is_for_windows {
        // The address of a library is a hash of its path.
        context.use_of_names = Some(PathBinding::WindowsLink);
    }
    if let Some(script) = &search.script {
        let beside = std::fs::read_dir(script.with_file_name("")).into_iter().flatten().flatten();
        let paths = beside.map(|entry| entry.path());
        context.roots.extend(paths.filter(|path| path.file_stem() == script.file_stem()));
    }
    for input in &line.inputs {
        context.input(input)?;
    }
    for (tag, path) in &line.outputs {
        let is_object = *tag == "implib";
        let overwrite =
            if is_object { OverwriteMode::ReplaceUnlessEmpty } else { OverwriteMode::InPlace };
        context.output(tag, path, OutputKind::file(overwrite))?;
    }
    let mut libraries = Libraries::new(context, line, search);
    for script in &line.scripts {
        libraries.script_file(script, ".")?;
    }
    libraries.collect()
}

/// Returns how this linker replaces an existing program.
pub(super) fn overwrite_mode(linker: &Path) -> OverwriteMode {
    let real = linker.canonicalize().unwrap_or_else(|_| linker.to_owned());
    let name = real.file_name().unwrap_or_default().to_string_lossy();
    // `ld.lld` is a link to `lld`, and `ld` may be a link to `ld.lld`.
    if name.contains("lld") {
        OverwriteMode::Replace
    } else if name.contains("mold") {
        OverwriteMode::InPlace
    } else {
        OverwriteMode::ReplaceUnlessEmpty
    }
}

/// Returns true unless this linker is known to leave debug information uncompressed with these arguments.
pub(super) fn compresses(context: &Context<'_>, linker: &ToolBinary, words: &[String]) -> bool {
    // GNU ld can be built to do so by default, which its help then states.
    let is_default = |line: &str| line.trim_start().starts_with("Default: z");
    let help = || context.prober().ask(linker, &["--help"]).ok().filter(|it| it.success);
    words.iter().any(|word| location::compresses(word))
        || help().is_none_or(|it| it.stdout.lines().any(is_default))
}

/// Returns the rules by which this linker finds libraries with these arguments.
pub(super) fn library_search(
    context: &Context<'_>,
    linker: &ToolBinary,
    words: &[String],
) -> PlanResult<LibrarySearch> {
    let emulation = words.iter().enumerate().rev().find_map(|(at, word)| {
        match word.strip_prefix("-m").filter(|name| !name.contains(['-', '=']))? {
            "" => words.get(at + 1).map(String::as_str),
            joined => Some(joined),
        }
    });
    let query = emulation.into_iter().flat_map(|name| ["-m", name]).chain(["--verbose"]);
    let output = context.prober().ask(linker, &Vec::from_iter(query))?;
    let built_in = output.stdout.split("SEARCH_DIR(\"").skip(1);
    let directories = built_in.filter_map(|rest| rest.split('"').next().map(str::to_owned));
    let mut directories: Vec<String> = directories.collect();
    // Only GNU ld has a script. The others do not read the libraries that libraries need.
    let follows_needed = !directories.is_empty();
    if !follows_needed {
        directories = ["/lib", "/usr/lib"].map(str::to_owned).to_vec();
    }
    let script = output.stdout.lines().find_map(|line| line.strip_prefix("opened script file "));
    Ok(LibrarySearch {
        directories,
        follows_needed,
        is_for_windows: output.stdout.contains("OUTPUT_FORMAT(pe"),
        script: script.filter(|path| path.starts_with('/')).map(Into::into),
    })
}
