//! Recognition of the tools that have a model, by their names and their files.

mod signature;

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs::Metadata;
use std::path::{Component, Path, PathBuf};

use crate::identity::Inode;

/// A tool that has a model.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Tool {
    /// A compiler driver for C or Fortran.
    CompilerC,
    /// A compiler driver for C++.
    CompilerCxx,
    /// The archiver.
    Archiver,
    /// The assembler.
    Assembler,
    /// The linker.
    Linker,
    /// The archive indexer.
    Ranlib,
    /// The copier of object files.
    Objcopy,
    /// The lister of symbols.
    Nm,
    /// The lister of the sizes of sections.
    Size,
    /// The symbol remover.
    Strip,
    /// The assembler NASM.
    Nasm,
    /// The assembler Yasm.
    Yasm,
    /// The Rust compiler, or the driver of clippy, which contains it. Cargo calls them by their paths.
    Rustc,
    /// `clang-scan-deps`, which lists the C++ modules that a source provides and needs, or [clang-tidy](is_linter). Both
    /// take the command of a compile.
    ModuleScanner,
}

const LINTER: &str = "clang-tidy";

/// Names of the tools, without target and version.
const NAMES: &[(&str, Tool)] = &[
    ("gcc", Tool::CompilerC),
    ("cc", Tool::CompilerC),
    ("clang", Tool::CompilerC),
    ("gfortran", Tool::CompilerC),
    ("f95", Tool::CompilerC),
    ("f77", Tool::CompilerC),
    ("g++", Tool::CompilerCxx),
    ("c++", Tool::CompilerCxx),
    ("clang++", Tool::CompilerCxx),
    ("clang-scan-deps", Tool::ModuleScanner),
    (LINTER, Tool::ModuleScanner),
    ("ar", Tool::Archiver),
    ("as", Tool::Assembler),
    ("ld", Tool::Linker),
    ("ld.bfd", Tool::Linker),
    ("ld.gold", Tool::Linker),
    ("ld.lld", Tool::Linker),
    ("ranlib", Tool::Ranlib),
    ("objcopy", Tool::Objcopy),
    ("nm", Tool::Nm),
    ("size", Tool::Size),
    ("strip", Tool::Strip),
    ("nasm", Tool::Nasm),
    ("yasm", Tool::Yasm),
    ("rustc", Tool::Rustc),
    ("clippy-driver", Tool::Rustc),
];

impl Tool {
    /// Returns the tool with this name, for example `gcc`, `g++-12`, `llvm-ar` or `aarch64-linux-gnu-gcc-12.2`.
    pub fn of(name: &str) -> Option<Self> {
        let (prefix, tool) = split(name)?;
        // `llvm-as` reads another language than an assembler.
        let is_of_llvm = prefix == "llvm" && tool != Self::Assembler;
        (prefix.is_empty() || is_of_llvm || is_target(prefix)).then_some(tool)
    }

    /// Returns the tool at this path. Its name may begin with any target, if its file confirms that it is this tool.
    pub fn at(path: &Path) -> Option<Self> {
        Self::of(path.file_name()?.to_str()?).or_else(|| Self::confirmed(path, path))
    }

    /// Returns the tool that the name of a file suggests, whatever its target is. `test-size` suggests one too.
    pub fn suggested_by(path: &Path) -> Option<Self> {
        split(path.file_name()?.to_str()?).map(|(_, tool)| tool)
    }

    /// Returns the tool that `path` suggests, if the content of `file` is that of such a tool.
    pub fn confirmed(path: &Path, file: &Path) -> Option<Self> {
        let tool = Self::suggested_by(path)?;
        let mut texts = signature::of(tool).to_vec();
        texts.extend(Self::of(path.file_name()?.to_str()?).map(|_| signature::GNU));
        signature::is_in(file, &texts).then_some(tool)
    }

    /// Returns true for a compiler driver.
    pub fn is_compiler(self) -> bool {
        matches!(self, Self::CompilerC | Self::CompilerCxx)
    }
}

/// Returns true if a program has the name of clang-tidy.
pub fn is_linter(program: &Path) -> bool {
    let name = program.file_name().and_then(|name| name.to_str());
    name.is_some_and(|name| strip_version(name) == LINTER)
}

/// Splits a name into its prefix, which may be empty, and its tool.
fn split(name: &str) -> Option<(&str, Tool)> {
    // Debian's compilers for MinGW end with their model of threads.
    let name = name.strip_suffix("-win32").or(name.strip_suffix("-posix")).unwrap_or(name);
    let unversioned = strip_version(name);
    let exact = |wanted: &str| NAMES.iter().find(|(known, _)| *known == wanted);
    if let Some((_, tool)) = exact(unversioned) {
        return Some(("", *tool));
    }
    let (prefix, tool) = NAMES.iter().find_map(|(bare, tool)| {
        Some((unversioned.strip_suffix(bare)?.strip_suffix('-')?, *tool))
    })?;
    // `gcc-ar` starts `ar`, and that call becomes the thunk.
    let is_wrapper = prefix.split('-').any(|word| exact(word).is_some());
    (!prefix.is_empty() && !is_wrapper).then_some((prefix, tool))
}

/// Removes a version: `gcc-12` and `gcc-12.2.0` become `gcc`.
fn strip_version(name: &str) -> &str {
    match name.rsplit_once('-') {
        Some((bare, version))
            if version.starts_with(|c: char| c.is_ascii_digit())
                && version.bytes().all(|b| b.is_ascii_digit() || b == b'.') =>
        {
            bare
        }
        _ => name,
    }
}

/// Returns true for a target such as `x86_64-linux-gnu`, `arm-none-eabi` or `x86_64-w64-mingw32`:
/// two to four words, of which the first is a machine. A few common targets have one word.
fn is_target(text: &str) -> bool {
    const MACHINES: &[&str] = &[
        "x86_64",
        "i386",
        "i486",
        "i586",
        "i686",
        "aarch64",
        "arm",
        "armv",
        "riscv",
        "powerpc",
        "ppc",
        "mips",
        "s390",
        "sparc",
        "m68k",
        "loongarch",
        "alpha",
        "hppa",
        "sh4",
        "avr",
        "msp430",
        "xtensa",
        "wasm",
        "bpf",
        "ia64",
        "or1k",
        "nios2",
        "microblaze",
    ];
    let words = text.split('-').count();
    ["avr", "bpf", "msp430", "pru"].contains(&text)
        || (2..=4).contains(&words) && MACHINES.iter().any(|machine| text.starts_with(machine))
}

/// Returns the paths of all modelled tools in these directories, in the order of the directories.
/// rustc is not among them: a link with its name would hide rustup from Cargo.
pub fn tools_in(directories: &[PathBuf]) -> Vec<PathBuf> {
    // /bin and /usr/bin are mostly the same directory, and a large one.
    let mut listed: BTreeMap<Inode, Vec<OsString>> = BTreeMap::new();
    let mut tools = Vec::new();
    for (at, directory) in directories.iter().enumerate() {
        let found = directory.metadata().ok().filter(|_| !directories[..at].contains(directory));
        let Some(found) = found else { continue };
        let names = listed.entry(Inode::of(&found)).or_insert_with(|| {
            let entries = std::fs::read_dir(directory).into_iter().flatten().flatten();
            let is_tool = |name: &OsString| {
                name.to_str().and_then(Tool::of).is_some_and(|tool| tool != Tool::Rustc)
                    && is_program(&directory.join(name))
            };
            entries.map(|entry| entry.file_name()).filter(is_tool).collect()
        });
        tools.extend(names.iter().map(|name| directory.join(name)));
    }
    tools
}

/// Returns the first of these tools for each name.
pub fn first_by_name(tools: &[PathBuf]) -> BTreeMap<&str, &Path> {
    let mut first = BTreeMap::new();
    for tool in tools {
        if let Some(name) = tool.file_name().and_then(|name| name.to_str()) {
            first.entry(name).or_insert(tool.as_path());
        }
    }
    first
}

/// Returns the names of [`tools_in`], sorted and without duplicates.
pub fn tool_names_in(directories: &[PathBuf]) -> Vec<String> {
    first_by_name(&tools_in(directories)).into_keys().map(str::to_owned).collect()
}

/// Returns the absolute path of a tool without `.` and `..`, which thunks do not allow. Keeps its name, by which it may
/// select its mode.
pub fn plain_path(tool: &Path) -> Option<PathBuf> {
    match tool.components().any(|part| part == Component::ParentDir) {
        true => Some(tool.parent()?.canonicalize().ok()?.join(tool.file_name()?)),
        false => Some(tool.components().collect()),
    }
}

/// Returns the paths that a program may have in the absolute directories of a value of `PATH`.
pub(crate) fn places_in(path: &str, name: &Path) -> impl Iterator<Item = PathBuf> {
    path.split(':').filter(|it| it.starts_with('/')).map(move |it| Path::new(it).join(name))
}

/// Removes directories from the value of `PATH`.
pub fn path_without(path: &str, directories: &[PathBuf]) -> String {
    let is_kept = |place: &&str| directories.iter().all(|it| it != Path::new(place));
    path.split(':').filter(is_kept).collect::<Vec<_>>().join(":")
}

/// Returns true if `path` is a regular file with an execute bit.
pub(crate) fn is_program(path: &Path) -> bool {
    std::fs::metadata(path).is_ok_and(|found| is_executable(&found))
}

/// Returns true for a regular file with an execute bit.
pub fn is_executable(found: &Metadata) -> bool {
    use std::os::unix::fs::PermissionsExt as _;
    found.is_file() && found.permissions().mode() & 0o111 != 0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_may_have_a_target_and_a_version() {
        for (name, tool) in [
            ("gcc", Tool::CompilerC),
            ("cc", Tool::CompilerC),
            ("gcc-12", Tool::CompilerC),
            ("clang-14", Tool::CompilerC),
            ("clang++-14", Tool::CompilerCxx),
            ("x86_64-linux-gnu-g++-12", Tool::CompilerCxx),
            ("aarch64-linux-gnu-gcc-12.2.0", Tool::CompilerC),
            ("x86_64-conda-linux-gnu-clang-scan-deps-23", Tool::ModuleScanner),
            ("clang-tidy-14", Tool::ModuleScanner),
            ("avr-gcc-5.4.0", Tool::CompilerC),
            ("llvm-ranlib-14", Tool::Ranlib),
            ("ld.lld-14", Tool::Linker),
            ("arm-none-eabi-ar", Tool::Archiver),
            ("x86_64-w64-mingw32-gcc-12-win32", Tool::CompilerC),
            ("x86_64-linux-gnu-ld.bfd", Tool::Linker),
        ] {
            assert_eq!(Tool::of(name), Some(tool), "{name}");
        }
    }

    #[test]
    fn other_programs_have_no_model() {
        for name in [
            "gcc-ar",
            "gcc-nm-12",
            "x86_64-linux-gnu-gcc-ar",
            "x86_64-linux-gnu-gcc-ranlib-12",
            "llvm-as",
            "test-size",
            "git-ld",
            "cpp",
            "gccgo",
            "ld.so",
            "ldd",
            "c89-gcc",
            "",
            "-",
            "-12",
            "objdump",
            "colorgcc",
            "clang-format",
            "run-clang-tidy-14",
        ] {
            assert_eq!(Tool::of(name), None, "{name}");
        }
    }
}
