//! Texts by which the file of a program shows that it is a tool.
//!
//! A project may have a program of its own with the name of a tool, and some SDKs have wrappers. Running these to ask
//! them would have effects.

use std::fs::File;
use std::io::Read as _;
use std::path::Path;

use memchr::memmem;

use super::Tool;

/// Text in all programs of GNU. It suffices only if the name leaves little doubt.
pub(super) const GNU: &str = "Free Software Foundation";

/// Text in the help of the programs of binutils.
const BINUTILS: &str = "%s: supported targets:";

/// Maximum length of a signature, and the number of bytes that are searched at once.
const SIGNATURE_BYTES_MAX: usize = 32;
const PIECE_BYTES: u64 = 256 * 1024;

/// Returns texts of which each implementation of a tool contains one.
pub(super) fn of(tool: Tool) -> &'static [&'static str] {
    match tool {
        Tool::CompilerC | Tool::CompilerCxx => &["Using built-in specs.", "CCC_OVERRIDE_OPTIONS"],
        Tool::Archiver | Tool::Ranlib => &[BINUTILS, "LLVM Archiver"],
        Tool::Assembler => &["GNU assembler version"],
        Tool::Linker => &[BINUTILS, "LLD_REPRODUCE"],
        Tool::Objcopy | Tool::Strip => &[BINUTILS, "Alias for --strip-debug"],
        Tool::Nm => &[BINUTILS, "LLVM symbol table dumper"],
        Tool::Size => &[BINUTILS, "LLVM object size dumper"],
        Tool::Nasm => &["NASMENV"],
        Tool::Yasm => &["Libyasm"],
        Tool::ModuleScanner => &["clang-scan-deps", "clang-tidy options"],
        Tool::Rustc => &["librustc_driver"],
    }
}

/// Returns true if a program in ELF format contains one of these texts.
pub(super) fn is_in(program: &Path, texts: &[&str]) -> bool {
    let Ok(mut file) = File::open(program) else { return false };
    let mut bytes = vec![0; 4];
    if file.read_exact(&mut bytes).is_err() || bytes != b"\x7fELF" {
        return false;
    }
    while (&file).take(PIECE_BYTES).read_to_end(&mut bytes).is_ok_and(|count| count > 0) {
        if texts.iter().any(|text| memmem::find(&bytes, text.as_bytes()).is_some()) {
            return true;
        }
        bytes.drain(..bytes.len().saturating_sub(SIGNATURE_BYTES_MAX));
    }
    false
}
