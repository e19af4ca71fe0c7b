//! Recognises the start of a tool that has no mount over its file.
//!
//! CMake calls clang, and the compilers of an SDK in the user's directories, by their paths. These cannot be
//! [bound](super::binding), and are not known before the build runs. An ordinary user has no mounts at all. Such a start is
//! [redirected](mesh_watch::Listener::redirect) to an interposer [for that tool](super::interposer::for_tool).

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use mesh_frontend::{Inode, Tool};
use mesh_watch::Pid;
use mesh_watch::process::ancestors::program_of;

use super::binding::{SYSTEM, below, is_program, real_path};
use super::interposer;

/// File of LLVM's linkers, which select their mode by the name of a link to it.
const LLD: &str = "lld";

/// Programs that are known to be tools or not, by their names, inodes and change times.
#[derive(Debug, Default)]
pub(crate) struct ToolFiles(BTreeMap<(Option<OsString>, Inode, i64, i64), bool>);

impl ToolFiles {
    /// Returns the real path of the tool that a process is about to execute at `path`, if its call is a step of the build.
    pub(crate) fn started_at(&mut self, path: &Path, caller: Pid) -> Option<PathBuf> {
        if Tool::suggested_by(path) == Some(Tool::Rustc) {
            // The model knows only the calls of Cargo. One that gets a launcher starts rustc through the interposer.
            let file =
                real_path(path).filter(|_| program_of(caller).is_some_and(|it| it == "cargo"))?;
            return (is_seen_by(caller, &file) && self.is_tool(path, &file)).then_some(file);
        }
        let file = real_program(path).filter(|file| is_seen_by(caller, file))?;
        (self.is_tool(path, &file) && !self.is_part_of_call(caller)).then_some(file)
    }

    /// Returns true if a process starts this generator as a step of the build.
    pub(crate) fn starts_generator(&mut self, file: &Path, caller: Pid) -> bool {
        is_seen_by(caller, file) && !self.is_part_of_call(caller)
    }

    /// Returns true if `file` is the tool that the name of `path` suggests.
    fn is_tool(&mut self, path: &Path, file: &Path) -> bool {
        // The system has no other programs with these names.
        let is_usual = file.file_name().and_then(|name| Tool::of(name.to_str()?)).is_some();
        is_usual && file.parent() == Some(SYSTEM.as_ref())
            || file.metadata().is_ok_and(|found| {
                let name = path.file_name().map(ToOwned::to_owned);
                let version = (name, Inode::of(&found), found.ctime(), found.ctime_nsec());
                *self.0.entry(version).or_insert_with(|| Tool::confirmed(path, file).is_some())
            })
    }

    /// Returns true if the caller is an interposer that becomes its tool, or a compiler that starts one of its parts.
    fn is_part_of_call(&mut self, caller: Pid) -> bool {
        let link = PathBuf::from(format!("/proc/{caller}/exe"));
        let file = link.read_link().unwrap_or_default();
        link.metadata().is_ok_and(|found| interposer::is_any(&link, &found))
            || file.ends_with("collect2")
            || has_name_of_tool(&file)
                && self.is_tool(
                    &file,
                    if file.parent() == Some(SYSTEM.as_ref()) { &file } else { &link },
                )
    }
}

/// Returns the real path of a program that has the name of a tool, and is neither a script nor a link to a launcher.
pub(super) fn real_program(path: &Path) -> Option<PathBuf> {
    let file = has_name_of_tool(path).then(|| real_path(path))??;
    ((has_name_of_tool(&file) || file.ends_with(LLD)) && is_program(&file)).then_some(file)
}

/// Leaves out rustc, whose links are steps unless Cargo has called it.
fn has_name_of_tool(file: &Path) -> bool {
    Tool::suggested_by(file).is_some_and(|tool| tool != Tool::Rustc)
}

/// Returns true if the caller has our root directory, and finds this file at its path.
fn is_seen_by(caller: Pid, file: &Path) -> bool {
    let root = PathBuf::from(format!("/proc/{caller}/root"));
    [Path::new("/"), file].into_iter().all(|path| Inode::at(path) == Inode::at(below(&root, path)))
}
