//! Plugins with which binutils read objects for link-time optimisation (`bfd/plugin.c`).

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use mesh_protocol::name::ThunkName;
use mesh_protocol::thunk::{InputMode, Source};

use crate::context::Context;
use crate::link::intermediate_code::has_bitcode;
use crate::reason::{FrontendError, LocalReason, PlanResult};
use crate::tool::Tool;

/// Directories in which binutils search for plugins, relative to that of their own file.
const DIRECTORIES: &[&str] =
    &["../lib/bfd-plugins", "../lib/x86_64-linux-gnu/bfd-plugins", "../lib64/bfd-plugins"];

/// Plugins that every thunk of these tools gets. That of LLVM needs a hundred megabytes of libraries.
const SMALL: &[&str] = &["liblto_plugin.so", "libdep.so"];

/// Adds the small plugins to the toolchain. Returns the others.
pub(super) fn require_plugins(context: &mut Context<'_>) -> Vec<PathBuf> {
    let real = context.program.canonicalize().unwrap_or_default();
    let directories = DIRECTORIES.iter().map(|directory| real.with_file_name(directory));
    let entries = directories.flat_map(std::fs::read_dir).flatten().flatten();
    let (small, others): (Vec<PathBuf>, Vec<PathBuf>) = entries
        .map(|entry| entry.path())
        .filter(|path| path.exists())
        .partition(|path| SMALL.iter().any(|name| path.ends_with(name)));
    context.roots.extend(small);
    others
}

/// The same for a tool that reads the symbols of the files in the view. Adds all plugins if a file has bitcode.
pub(super) fn require_plugins_for_symbols(context: &mut Context<'_>) -> PlanResult<()> {
    let names_plugin = |word: &String| word.starts_with("--plugin");
    let others = require_plugins(context);
    if others.is_empty() || context.call.arguments.iter().any(names_plugin) {
        return Ok(());
    }
    let mut unknown = Vec::new();
    for (real, input) in &context.view.regular_files {
        match &input.file.source {
            Source::Value(_) if has_bitcode(real) => {
                context.roots.extend(others);
                return Ok(());
            }
            Source::Output(output) if may_write_bitcode(context, output.thunk) => {
                unknown.push(Path::new(&**real).to_owned());
            }
            Source::Value(_) | Source::Output(_) => {}
        }
    }
    if unknown.is_empty() { Ok(()) } else { Err(FrontendError::NeedsContent(unknown)) }
}

/// Returns false if a pending step neither makes bitcode nor passes some on, as an archiver does.
fn may_write_bitcode(context: &Context<'_>, step: ThunkName) -> bool {
    let (mut left, mut seen) = (vec![step], BTreeSet::new());
    while let Some(step) = left.pop() {
        let Some(thunk) = context.view.files.thunk(step) else { return true };
        let words = &thunk.spec().function.arguments;
        if words
            .iter()
            .any(|word| ["-flto", "-emit-llvm", "--plugin"].iter().any(|it| word.starts_with(it)))
        {
            return true;
        }
        let program = thunk.spec().function.executable.as_str().rsplit('/').next();
        if program.and_then(Tool::of).is_some_and(Tool::is_compiler) {
            continue;
        }
        for (path, input) in thunk.spec().inputs.iter().filter(|(_, it)| it.mode != InputMode::Tree)
        {
            let is_there =
                || context.view.source(path.as_str()).is_ok_and(|it| it.source == input.source);
            match &input.source {
                Source::Output(output) => {
                    left.extend(seen.insert(output.thunk).then_some(output.thunk))
                }
                Source::Value(_) if !is_there() || has_bitcode(path.as_str()) => return true,
                Source::Value(_) => {}
            }
        }
    }
    false
}

/// Returns the arguments without `--plugin FILE`, with which `gcc-ar` and `gcc-ranlib` call binutils. Adds the plugin to the
/// toolchain.
pub(super) fn take_plugin(context: &mut Context<'_>, words: &[String]) -> PlanResult<Vec<String>> {
    let mut rest = Vec::new();
    let mut words = words.iter();
    while let Some(word) = words.next() {
        let plugin = match word.strip_prefix("--plugin") {
            Some("") => words.next().map(String::as_str),
            Some(joined) => joined.strip_prefix('='),
            None => None,
        };
        match plugin {
            Some(plugin) if plugin.starts_with('/') => {
                context.roots.insert(plugin.into());
            }
            Some(_) => return Err(LocalReason::Option("--plugin".to_owned()).into()),
            None => rest.push(word.clone()),
        }
    }
    Ok(rest)
}
