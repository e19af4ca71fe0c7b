//! Recognition of the small programs with which configure scripts, CMake and Meson test a compiler.
//! They run locally, because they finish sooner there, and their names are never used again.

use super::Context;
use crate::reason::{LocalReason, PlanResult};

/// Directories in which CMake (`try_compile`) and Meson (`cc.compiles`) build their probes. Their
/// subdirectories have names that are never used again.
const PROBE_DIRECTORIES: &[&str] = &["CMakeScratch", "CMakeTmp", "meson-private"];

/// Rejects a call from a directory for probes.
pub(super) fn check_place(context: &Context<'_>) -> PlanResult<()> {
    let cwd = &context.call.working_directory;
    let is_probe = |part: std::path::Component<'_>| {
        PROBE_DIRECTORIES.iter().any(|name| part.as_os_str() == *name)
    };
    match cwd.components().any(is_probe) {
        true => Err(LocalReason::Conftest.into()),
        false => Ok(()),
    }
}

/// Rejects a call that uses a file of autoconf's probes, or discards its output.
pub(super) fn check_probe(path: &str) -> PlanResult<()> {
    let name = path.rsplit('/').next().unwrap_or(path);
    if name.starts_with("conftest") || path == "/dev/null" {
        return Err(LocalReason::Conftest.into());
    }
    Ok(())
}

/// Returns the directories for temporary files, without trailing slashes.
pub(super) fn temporary_directories<'a>(
    context: &Context<'a>,
) -> impl Iterator<Item = &'a str> + use<'a> {
    let all = context.variable("TMPDIR").into_iter().chain(["/tmp", "/var/tmp"]);
    all.map(|path| path.trim_end_matches('/'))
}

/// Rejects a source in a temporary directory. It is a probe, or the assembler file of a compiler,
/// and its name is never used again.
pub(super) fn check_temporary(context: &Context<'_>, path: &str) -> PlanResult<()> {
    let cwd = context.view.path_of(context.cwd);
    let resolved = context.resolve(path)?;
    for directory in temporary_directories(context) {
        // Accept a project in a temporary directory: its calls come from the same subdirectory.
        let entry = |path: &str| {
            let rest = path.strip_prefix(directory)?.strip_prefix('/')?;
            Some(rest.split('/').next().unwrap_or_default().to_owned())
        };
        if let Some(own) = entry(&resolved.real)
            && entry(&cwd) != Some(own)
        {
            return Err(LocalReason::TemporarySource(path.to_owned()).into());
        }
    }
    Ok(())
}
