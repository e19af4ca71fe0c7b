//! Models of the tools. Each tool has its own file, and so has each part of a call that several tools share.

mod ar;
mod r#as;
mod configure_probe;
mod environment;
mod family;
pub(crate) mod gcc;
mod ld;
pub(crate) mod locale;
mod nasm;
mod nm;
mod objcopy;
mod option_test;
mod plugins;
mod ranlib;
mod response;
mod rustc;
mod strip;
mod version;

use crate::call::location::compresses;
use crate::context::{Context, Draft};
use crate::plan::PlannedThunk;
use crate::reason::{LocalReason, PlanResult};
use crate::tool::{Tool, is_linter};
use crate::toolchain::probe::ToolBinary;
use configure_probe::{check_place, check_probe, check_temporary};
use environment::{ToolClass, environment};
pub(crate) use rustc::installation_maps;
pub use rustc::{JOBSERVER, width_argument};

/// Option that enables colours in the thunk of a compile, if `strip_colour_unless_tty` is set.
pub(crate) const COLOUR: &str = "-fdiagnostics-color=always";

/// Plans a call of the tool.
pub(crate) fn plan(tool: Tool, mut context: Context<'_>) -> PlanResult<PlannedThunk> {
    check_place(&context)?;
    let words = context.call.arguments.get(1..).unwrap_or_default();
    if tool == Tool::Rustc {
        // Its response files have another format.
        return rustc::plan(context, words.to_vec());
    }
    let words = response::expand(&context, words)?;
    // No build could write its own root into compressed data, and other tools than compilers get it from their inputs.
    if let Some(option) = words.iter().find(|word| context.maps_paths() && compresses(word)) {
        match words.iter().any(|word| word == "-c") {
            true => context.keep_paths(),
            false => return Err(LocalReason::Option(option.clone()).into()),
        }
    }
    context.move_installations();
    match tool {
        _ if version::is_asked(tool, &words) => version::plan(context, words),
        Tool::CompilerC => gcc::plan(context, &words, false),
        Tool::CompilerCxx => gcc::plan(context, &words, true),
        Tool::ModuleScanner if is_linter(&context.program) => gcc::plan_lint(context, &words),
        Tool::ModuleScanner => gcc::plan_scan(context, &words),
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

/// Rejects a tool that writes times into archives. `given` is true for its option `D`, and false for `U`. Otherwise, its
/// `--help` has the default in the description that begins with `marker`.
fn check_deterministic(context: &Context<'_>, given: Option<bool>, marker: &str) -> PlanResult<()> {
    let name = context.program.file_name().unwrap_or_default().display();
    let output = match given {
        Some(true) => return Ok(()),
        Some(false) => return Err(LocalReason::NotDeterministic(format!("{name} -U")).into()),
        None => context.prober().ask(&ToolBinary::at(&context.program)?, &["--help"])?,
    };
    match [&output.stdout, &output.stderr].iter().any(|help| is_default(help, marker)) {
        true => Ok(()),
        false => Err(LocalReason::NotDeterministic(name.to_string()).into()),
    }
}

fn is_default(help: &str, marker: &str) -> bool {
    let mut lines = help.lines().map(str::trim).skip_while(|line| !line.starts_with(marker));
    let first = lines.next().into_iter();
    let mut description = first.chain(lines.take_while(|line| !line.starts_with(['-', '['])));
    description.any(|line| line.contains("(default)"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_default_of_the_next_option_does_not_count() {
        assert!(is_default("  [D] - zero (default)\n  [U] - actual\n", "[D]"));
        assert!(!is_default("  [D] - zero\n  [U] - actual (default)\n", "[D]"));
        assert!(is_default("  -D --enable\n     Produce (default)\n  -U --disable\n", "-D"));
        assert!(!is_default("  -D --enable\n     Produce\n  -U --disable\n  (default)\n", "-D"));
    }
}
