//! Models of the tools. Each tool has its own file.

mod ar;
mod r#as;
mod configure_probe;
mod gcc;
mod ld;
mod nasm;
mod nm;
mod objcopy;
mod option_test;
mod ranlib;
mod rustc;
mod strip;
mod version;

use crate::call::environment::{ToolClass, environment};
use crate::call::response;
use crate::context::{Context, Draft};
use crate::plan::PlannedThunk;
use crate::reason::{LocalReason, PlanResult};
use crate::tool::Tool;
use crate::toolchain::probe::ToolBinary;
use configure_probe::{check_place, check_probe, check_temporary};

/// Option that enables colours in the thunk of a compile, if `strip_colour_unless_tty` is set.
pub(crate) const COLOUR: &str = "-fdiagnostics-color=always";

/// Plans a call of the tool.
pub(crate) fn plan(tool: Tool, context: Context<'_>) -> PlanResult<PlannedThunk> {
    check_place(&context)?;
    let words = context.call.arguments.get(1..).unwrap_or_default();
    if tool == Tool::Rustc {
        // Its response files have another format.
        return rustc::plan(context, words.to_vec());
    }
    let words = response::expand(&context, words)?;
    match tool {
        _ if version::is_asked(tool, &words) => version::plan(context, words),
        Tool::CompilerC => gcc::plan(context, words, false),
        Tool::CompilerCxx => gcc::plan(context, words, true),
        Tool::Archiver => ar::plan(context, words),
        Tool::Assembler => r#as::plan(context, words),
        Tool::Linker => ld::plan(context, words),
        Tool::Ranlib => ranlib::plan(context, words),
        Tool::Objcopy => objcopy::plan(context, words),
        Tool::Nm | Tool::Size => nm::plan(tool, context, words),
        Tool::Strip => strip::plan(context, words),
        Tool::Nasm | Tool::Yasm => nasm::plan(tool, context, words),
        Tool::Rustc => rustc::plan(context, words),
    }
}

/// Finishes the plan of a binary utility, which the thunk calls by the same name.
fn finish_utility(
    mut context: Context<'_>,
    words: Vec<String>,
    verb: &str,
    subject: &str,
) -> PlanResult<PlannedThunk> {
    let environment = environment(&mut context, ToolClass::Binutils, false)?;
    let name = context.call.arguments.first().cloned();
    let mut arguments = vec![name.ok_or(LocalReason::Unclear("call without a name"))?];
    arguments.extend(words);
    let description = format!("{verb} {subject}");
    context.finish(Draft {
        arguments,
        environment,
        strip_colour_unless_tty: false,
        diagnostics: None,
        description,
    })
}

/// Directories in which binutils search for plugins (`bfd/plugin.c`). GCC's plugin is added to the
/// closure, so that binutils can read objects for link-time optimisation.
const PLUGIN_DIRECTORIES: &[&str] =
    &["/usr/lib/bfd-plugins", "/usr/lib/x86_64-linux-gnu/bfd-plugins"];

fn require_plugins(context: &mut Context<'_>) {
    for directory in PLUGIN_DIRECTORIES {
        for name in ["liblto_plugin.so", "libdep.so"] {
            let path = std::path::Path::new(directory).join(name);
            if path.exists() {
                context.roots.insert(path);
            }
        }
    }
}

/// Removes `--plugin FILE`, with which `gcc-ar` and `gcc-ranlib` call binutils. The plugin belongs
/// to the toolchain.
fn take_plugin(context: &mut Context<'_>, words: &[String]) -> PlanResult<Vec<String>> {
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

/// Rejects a tool that writes times into its output by default, according to `--help` (`-D` is not
/// the default).
fn is_deterministic(context: &Context<'_>, marker: &str) -> PlanResult<()> {
    let tool = ToolBinary::at(&context.program)?;
    let output = context.prober().ask(&tool, &["--help"])?;
    let says = |text: &str| {
        let mut after = text.lines().skip_while(|line| !line.contains(marker)).take(2);
        after.any(|line| line.contains("(default)"))
    };
    if says(&output.stdout) || says(&output.stderr) {
        return Ok(());
    }
    Err(LocalReason::NotDeterministic(context.program.display().to_string()).into())
}
