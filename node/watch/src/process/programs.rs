//! Classes of programs that a build starts, by their names.

use super::ancestors::RUN_RECIPES;
use std::fs::Metadata;
use std::os::unix::fs::MetadataExt;

/// Programs that mostly wait for others.
const COORDINATORS: &[&str] = &[
    "sh", "bash", "dash", "ash", "ksh", "zsh", "env", "libtool", "xargs", "nice", "time",
    "timeout", "mesh",
];

/// Programs that usually end within milliseconds.
const CHEAP: &[&str] = &[
    "basename", "cat", "chmod", "cmp", "cp", "cut", "date", "dirname", "echo", "expr", "false",
    "fixdep", "grep", "head", "install", "ln", "ls", "mkdir", "mktemp", "mv", "printf", "pwd",
    "readlink", "realpath", "rm", "rmdir", "sed", "test", "touch", "tr", "true", "uname", "wc",
    "which",
];

/// Programs that look at a file only to change its name.
const RENAMERS: &[&str] = &["ln", "mv", "rm"];

/// Programs that write a file from a placeholder without waiting for it.
const COPIERS: &[&str] = &["cp", "install", "objcopy", "strip"];

/// Returns true if a program runs as another user, unless it is watched.
pub fn changes_user(file: &Metadata) -> bool {
    file.mode() & libc::S_ISUID != 0 && file.uid() != rustix::process::geteuid().as_raw()
}

/// Returns true for a program that needs no slot, because it mostly waits or ends at once.
pub fn needs_no_slot(name: &str, arguments: impl FnOnce() -> Vec<std::ffi::OsString>) -> bool {
    if name != "cmake" {
        return [COORDINATORS, RUN_RECIPES, CHEAP].iter().any(|names| names.contains(&name));
    }
    // The generated rules of CMake use it to print, to remove files, and to start the linker.
    match arguments().as_slice() {
        [_, mode, script, ..] if mode == "-P" => {
            script.to_str().is_some_and(|it| it.ends_with("/cmake_clean_target.cmake"))
        }
        [_, mode, tool, ..] if mode == "-E" => tool != "tar" && tool != "cmake_autogen",
        words => words.iter().any(|word| word == "--build"),
    }
}

/// Returns true for a program that never uses the size of a file without opening it.
pub fn ignores_sizes(name: &str) -> bool {
    RENAMERS.contains(&name)
}

/// Returns true for a program that takes other programs only as files. `true` stands for a copy that mesh has made.
pub fn starts_nothing(name: &str) -> bool {
    name == "true" || RENAMERS.contains(&name) || COPIERS.contains(&name)
}

/// Returns true for the text of a simple command that takes programs as files, and does not start them.
pub fn only_handles_files(command: &[u8]) -> bool {
    let mut words = command.split(u8::is_ascii_whitespace).filter(|word| !word.is_empty());
    let name = words.next().and_then(|path| path.rsplit(|byte| *byte == b'/').next());
    // A single word may be the name of a program of the build.
    words.next().is_some()
        && name.and_then(|it| str::from_utf8(it).ok()).is_some_and(starts_nothing)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_programs_that_compute_need_a_slot() {
        for (line, is_free) in [
            ("mkdir -p a", true),
            ("gmake", true),
            ("cmake -E cmake_echo_color a", true),
            ("cmake -P CMakeFiles/a.dir/cmake_clean_target.cmake", true),
            ("cmake --build .", true),
            ("cmake -P generate.cmake", false),
            ("cmake -E tar cf a", false),
            ("python3 generate.py", false),
        ] {
            let words = || line.split(' ').map(Into::into).collect();
            assert_eq!(needs_no_slot(line.split(' ').next().unwrap(), words), is_free, "{line}");
        }
    }
}
