//! Recognises the start of a tool that has no mount over its file.
//!
//! CMake calls clang, and the compilers of an SDK in the user's directories, by their paths. These cannot be
//! [bound](super::binding), and are not known before the build runs. Such a start is
//! [redirected](crate::watch::Listener::redirect) to an interposer [for that tool](super::interposer::for_tool).

use std::path::{Path, PathBuf};

use mesh_frontend::{Inode, Tool};

use super::binding::{below, is_program, real_path};
use super::interposer;
use crate::process::ancestors::program_of;
use crate::slots::Pid;

/// Names of tools that a project may well give to a program of its own.
const AMBIGUOUS: &[&str] = &["ar", "as", "c++", "cc", "f77", "f95", "ld", "nm", "size", "strip"];

/// Programs beside which these names mean the tools.
const COMPANIONS: &[&str] = &["gcc", "objcopy"];

/// Returns the real path of the tool that a process is about to execute at `path`, if its call is a step of the build.
pub(crate) fn tool_at(path: &Path, caller: Pid) -> Option<PathBuf> {
    real_tool(path).filter(|file| is_seen_by(caller, file) && !is_part_of_call(caller))
}

/// Returns the real path of a file, if it is a tool itself, and not a script or a launcher.
pub(super) fn real_tool(path: &Path) -> Option<PathBuf> {
    let file = tool_name(path).and_then(|_| real_path(path))?;
    let has_companion = || COMPANIONS.iter().any(|name| file.with_file_name(name).exists());
    let is_meant = !AMBIGUOUS.contains(&tool_name(&file)?) || has_companion();
    (is_meant && is_program(&file)).then_some(file)
}

/// Returns the name of a file, if it is that of a tool. Cargo has [its own way](super::launcher) for rustc.
fn tool_name(file: &Path) -> Option<&str> {
    let name = file.file_name()?.to_str()?;
    Tool::of(name).is_some_and(|tool| tool != Tool::Rustc).then_some(name)
}

/// Returns true if the caller has our root directory, and finds this file at its path.
fn is_seen_by(caller: Pid, file: &Path) -> bool {
    let root = PathBuf::from(format!("/proc/{caller}/root"));
    [Path::new("/"), file].into_iter().all(|path| Inode::at(path) == Inode::at(below(&root, path)))
}

/// Returns true if the caller is an interposer that becomes its tool, or a compiler that starts one of its parts.
fn is_part_of_call(caller: Pid) -> bool {
    let program = PathBuf::from(format!("/proc/{caller}/exe"));
    program_of(caller).is_some_and(|name| name == "collect2" || Tool::of(&name).is_some())
        || program.metadata().is_ok_and(|found| interposer::is_any(&program, &found))
}
