//! The programs that the kernel starts to run other files.

use std::ffi::OsStr;
use std::fs::File;
use std::io::Read;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

/// Maximum depth of interpreters in the kernel (`fs/exec.c`).
pub const DEPTH_MAX: usize = 5;

/// Returns the program that the first line of a script names (execve(2), "Interpreter scripts").
pub fn named_by(script: &Path) -> Option<PathBuf> {
    const LINE_MAX: u64 = 256;
    let mut line = Vec::new();
    File::open(script).ok()?.take(LINE_MAX).read_to_end(&mut line).ok()?;
    let line = line.strip_prefix(b"#!")?.split(|byte| *byte == b'\n').next()?;
    let name = line.split(|byte| b" \t".contains(byte)).find(|word| !word.is_empty())?;
    Some(OsStr::from_bytes(name).into())
}
