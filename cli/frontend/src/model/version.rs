//! Calls that only print the version of a tool. Some Makefiles ask for it in every directory.

use super::finish_utility;
use crate::context::Context;
use crate::link::ldargs::{self, LinkLine};
use crate::plan::PlannedThunk;
use crate::reason::{LocalReason, PlanResult};
use crate::tool::Tool;
use crate::toolchain::probe::ToolBinary;

/// Returns true if these arguments ask for something that the program file alone determines.
pub(super) fn is_asked(tool: Tool, words: &[String]) -> bool {
    match words {
        [word] if word == "--version" => !matches!(tool, Tool::Nasm | Tool::Yasm),
        [word] if word == "--help" => matches!(tool, Tool::Archiver | Tool::Nm),
        [word] if tool.is_compiler() => {
            ["-dumpversion", "-dumpfullversion", "-dumpmachine"].contains(&&**word)
        }
        _ => tool == Tool::Linker && tests_linker_options(words),
    }
}

/// Returns true for `ld -v` with options and without files, which tests whether it knows them.
fn tests_linker_options(words: &[String]) -> bool {
    let others: Vec<String> = words.iter().filter(|word| *word != "-v").cloned().collect();
    others.len() < words.len()
        && ldargs::parse(&others).is_ok_and(|line| line == LinkLine::default())
}

pub(super) fn plan(mut context: Context<'_>, words: Vec<String>) -> PlanResult<PlannedThunk> {
    super::gcc::skip_launchers(&mut context)?;
    let path = context.program.to_string_lossy().into_owned();
    if crate::toolchain::closure::is_script(&path) {
        return Err(LocalReason::Script(path).into());
    }
    // clang also prints the directory in which it was found.
    let version = context.prober().ask(&ToolBinary::at(&context.program)?, &["--version"])?;
    if !version.stdout.contains("Free Software Foundation") {
        return Err(LocalReason::Question(words.join(" ")).into());
    }
    finish_utility(context, words, "version", &path)
}
