//! Calls that only print the version of a tool. Some Makefiles ask for it in every directory.

use super::finish_utility;
use crate::context::Context;
use crate::plan::PlannedThunk;
use crate::reason::{LocalReason, PlanResult};
use crate::tool::Tool;
use crate::toolchain::probe::ToolBinary;

/// Returns true if these arguments ask for something that the program file alone determines.
pub(super) fn is_asked(tool: Tool, words: &[String]) -> bool {
    let [word] = words else { return false };
    match word.as_str() {
        "--version" => !matches!(tool, Tool::Nasm | Tool::Yasm),
        "-dumpversion" | "-dumpfullversion" | "-dumpmachine" => tool.is_compiler(),
        "-v" => tool == Tool::Linker,
        _ => false,
    }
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
        return Err(LocalReason::Question(words.concat()).into());
    }
    finish_utility(context, words, "version", &path)
}
