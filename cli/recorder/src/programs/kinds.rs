//! Kinds of programs, by their names.

use std::ffi::OsString;
use std::path::Path;

use mesh_frontend::{Tool, is_linter};

use super::generators::is_generator;
use super::kinds;

/// Files by which runtimes choose their instructions, their threads, the size of their memory and the kind of their sockets. They do
/// so in every start, and print nothing of it by themselves.
const RUNTIME_SETTINGS: &[(&str, &[&str])] = &[
    ("/proc/cgroups", &["java", "javac"]),
    ("/proc/cpuinfo", &["ctest", "java", "javac"]),
    ("/proc/meminfo", &["ctest", "ffmpeg", "ffprobe", "java", "javac", "node", "sort"]),
    // gnulib looks there for the quota of processor time.
    ("/proc/mounts", &["make", "msgmerge", "sort"]),
    ("/proc/net/if_inet6", &["java", "javac"]),
    ("/proc/version_signature", &["cmake", "ctest", "node"]),
];

/// Programs that print something about the user or the machine.
const DESCRIBE_MACHINE: &[&str] = &[
    "arch", "getconf", "groups", "hostid", "hostname", "id", "logname", "lscpu", "nproc", "tty",
    "uname", "whoami",
];

/// Programs that look at inode numbers, times of change or sizes of directories.
const READ_INODE_DETAILS: &[&str] = &["du", "git", "hg", "stat", "svn"];

/// Subcommands of git that do not compare files with its index.
const GIT_WITHOUT_INDEX: &[&str] = &["archive", "cat-file", "hash-object", "ls-tree", "rev-parse"];

/// Programs that print the time, the load or something random.
const VOLATILE_PROGRAMS: &[&str] = &[
    "cal", "date", "df", "findmnt", "free", "iostat", "lsblk", "mount", "ncal", "ps", "shuf",
    "top", "uptime", "uuidgen", "vmstat", "w", "who",
];

/// Returns true if a program reads a file of the kernel only to adapt to the machine.
pub(crate) fn is_runtime_setting(path: &Path, program: impl FnOnce() -> String) -> bool {
    let runtimes = RUNTIME_SETTINGS.iter().find(|(file, _)| path == *file);
    runtimes.is_some_and(|(_, runtimes)| runtimes.contains(&&*program()))
}

/// Returns true if the output of this program depends on the user or the machine.
pub(crate) fn describes_machine(program: &str) -> bool {
    DESCRIBE_MACHINE.contains(&program)
}

/// Returns true for a program that sees details of files that belong to one machine.
pub(crate) fn reads_inode_details(program: &str, subcommand: Option<&OsString>) -> bool {
    let is_without_index =
        subcommand.is_some_and(|word| GIT_WITHOUT_INDEX.iter().any(|it| word == *it));
    READ_INODE_DETAILS.contains(&program) && !(program == "git" && is_without_index)
}

/// Returns true if the output of this program is another one at any moment.
pub(crate) fn is_volatile(program: &str) -> bool {
    VOLATILE_PROGRAMS.contains(&program)
}

/// Returns true if that is so only because it draws random numbers.
pub(crate) fn is_random(program: &str) -> bool {
    matches!(program, "shuf" | "uuidgen")
}

/// Returns true for a program that expands `__DATE__` and `__TIMESTAMP__`.
pub(crate) fn is_compiler_proper(program: &str) -> bool {
    program.starts_with("cc1") || program.starts_with("clang")
}

/// Returns true for a shell.
pub(crate) fn is_shell(program: &str) -> bool {
    matches!(program, "sh" | "bash" | "dash" | "ksh" | "zsh")
}

/// Returns true for a program whose outputs show whether it has used a path.
pub(crate) fn is_build_tool(name: &str) -> bool {
    Tool::of(name).is_some_and(|_| !name.starts_with("rust") && !is_linter(name.as_ref()))
        || is_generator(name.as_ref())
        || kinds::is_compiler_proper(name)
        || ["collect2", "ctest"].contains(&name)
}
