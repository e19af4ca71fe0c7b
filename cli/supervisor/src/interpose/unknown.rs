//! Notices compilers that have no model, so that the user learns why a build gains nothing.
//!
//! A compiler is a program whose arguments name a source, and that creates an object itself or through a child.

use std::path::{Path, PathBuf};

use mesh_frontend::{LocalReason, Tool};
use mesh_watch::process::ancestors::{ancestors, process_of};
use mesh_watch::process::programs::needs_no_slot;
use mesh_watch::{Pid, SystemCall};

/// Endings of the names of objects. Compilers that are built on LLVM rename a temporary file.
const OBJECTS: &[&str] = &[".o", ".o.tmp", ".obj", ".rel"];

/// Extensions of sources, in lower case.
const SOURCES: &[&str] = &[
    "adb", "c", "c++", "cc", "cpp", "cu", "cxx", "d", "f", "f90", "go", "hip", "hs", "ispc", "m",
    "ml", "mm", "pas", "swift", "zig",
];

/// Programs that write objects which others have compiled.
const CARRIERS: &[&str] = &["ccache", "cmake", "distcc", "git", "icecc", "rsync", "sccache", "tar"];

/// Number of processes that belong to a compile: a driver, the compiler proper and an assembler.
const DEPTH_MAX: usize = 3;

/// Detector of such compilers.
#[derive(Debug, Default)]
pub(crate) struct UnknownCompilers {
    /// The last one, which may open further objects.
    last: Option<Pid>,
}

impl UnknownCompilers {
    /// Returns a compiler, its arguments and the reason for the report, if this system call reveals a new call of one.
    pub(crate) fn notice(
        &mut self,
        pid: Pid,
        call: &SystemCall,
    ) -> Option<(Pid, Vec<String>, LocalReason)> {
        let SystemCall::Open { path, flags } = call else { return None };
        (flags & libc::O_CREAT as u64 != 0).then_some(())?;
        path.to_str().filter(|path| OBJECTS.iter().any(|end| path.ends_with(end)))?;
        let (compiler, words) = compiler_of(process_of(pid))?;
        let name = words.first()?.rsplit('/').next()?.to_owned();
        (self.last.replace(compiler) != Some(compiler)).then_some((
            compiler,
            words,
            LocalReason::UnknownCompiler(name),
        ))
    }
}

/// Returns the nearest process that names a source, unless the writer is part of a call that has been counted.
fn compiler_of(writer: Pid) -> Option<(Pid, Vec<String>)> {
    let mut found = None;
    for pid in [writer].into_iter().chain(ancestors(writer)).take(DEPTH_MAX) {
        let program = PathBuf::from(format!("/proc/{pid}/exe")).read_link().ok()?;
        let name = program.file_name()?.to_str()?;
        if CARRIERS.contains(&name) || needs_no_slot(name, Vec::new) || pid == std::process::id() {
            break;
        }
        let line = std::fs::read_to_string(format!("/proc/{pid}/cmdline")).ok()?;
        let words = Vec::from_iter(line.split_terminator('\0').map(str::to_owned));
        match Tool::at(&program) {
            Some(Tool::Assembler) => {}
            Some(_) => return None,
            None if words.iter().any(|it| is_source(it)) => found = found.or(Some((pid, words))),
            None => {}
        }
    }
    found
}

fn is_source(word: &str) -> bool {
    let extension = Path::new(word).extension().filter(|_| !word.starts_with('-'));
    extension.is_some_and(|found| SOURCES.iter().any(|it| found.eq_ignore_ascii_case(it)))
}
