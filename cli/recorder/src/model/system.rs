//! Paths that belong to the running system or to installed software, and what it means for a result to depend on them.

use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt;
use std::path::{Component, Path, PathBuf};

pub(crate) use mesh_store::privacy::python_source_of as source_of;

/// Effect of looking at a path.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Effect {
    /// The result depends on what is there.
    Seen,
    /// None: the command looks at itself, or at a property of the machine that does not change.
    None,
    /// The result may be another one at any moment.
    Volatile,
}

/// Directories of the system, whose files nobody changes while they are in use.
pub(crate) const DIRECTORIES: &[&str] =
    &["/bin", "/etc", "/lib", "/lib32", "/lib64", "/opt", "/sbin", "/usr"];

/// Returns true for a path in a directory of the system.
pub(crate) fn owns(path: &Path) -> bool {
    DIRECTORIES.iter().any(|directory| path.starts_with(directory))
}

/// Directory in which Python keeps compiled modules.
pub(crate) const PYTHON_CACHE: &str = "__pycache__";

/// Returns true for a path in such a directory. Python checks these files against their sources.
pub(crate) fn is_python_cache(path: &Path) -> bool {
    path.iter().any(|step| step == PYTHON_CACHE)
}

/// Parts of the paths of installed scripts.
const INSTALLED: &[&str] = &[
    "/site-packages/",
    "/node_modules/",
    "/lib/python",
    "/lib64/python",
    "/lib/perl",
    "/lib/ruby",
    "/.pyenv/",
];

/// Beginnings of such paths.
const OF_SYSTEM: &[&str] = &[
    "/bin",
    "/etc",
    "/lib",
    "/sbin",
    "/usr/bin",
    "/usr/lib",
    "/usr/libexec",
    "/usr/local/bin",
    "/usr/local/lib",
    "/usr/local/share",
    "/usr/sbin",
    "/usr/share",
];

/// Returns true for a script of the system or of an installed package.
pub(crate) fn is_installed(file: &Path) -> bool {
    let text = file.to_string_lossy();
    OF_SYSTEM.iter().any(|start| file.starts_with(start))
        || INSTALLED.iter().any(|part| text.contains(part))
}

/// Returns true for the name of a shared library.
pub(crate) fn is_library(file: &Path) -> bool {
    let text = file.to_string_lossy();
    text.ends_with(".so") || text.contains(".so.")
}

/// Returns true for a module of the user.
pub(crate) fn is_source(path: &Path) -> bool {
    path.extension().is_some_and(|it| it == "py") && !is_installed(path)
}

/// Returns true for a file of a package of Python or Node.js, which may be inside of a project.
pub(crate) fn is_package(file: &Path) -> bool {
    file.iter().any(|step| ["site-packages", "node_modules"].iter().any(|it| step == *it))
}

/// Returns the directories for temporary files. `chosen` is the value of `TMPDIR`.
pub(crate) fn temporary_directories(chosen: Option<&OsString>) -> Vec<PathBuf> {
    let all = ["/tmp", "/var/tmp"].map(Path::new).into_iter().chain(chosen.map(Path::new));
    all.filter_map(|directory| directory.canonicalize().ok()).collect()
}

/// Devices that give the same to every command, or whose use is a matter of nondeterminism.
const DEVICES: &[&str] =
    &["null", "zero", "full", "random", "urandom", "fd", "stdin", "stdout", "stderr", "pts"];

/// File with the time since the start of the machine, which no sandbox has.
pub(crate) const UPTIME: &str = "/proc/uptime";

/// Directory of shared memory. It may also have ordinary files.
pub(crate) const SHARED_MEMORY: &str = "/dev/shm";

/// Beginnings of the names that libc, Python and OpenMP create there for the processes of one program.
const PRIVATE_MEMORY: &[&str] = &["sem.", "psm_", "pym-", "__KMP_"];

/// Files of `/proc` and `/sys` by which programs adapt to the machine.
const CONSTANTS: &[&str] = &[
    "/proc/cgroups",
    "/proc/cpuinfo",
    "/proc/filesystems",
    "/proc/meminfo",
    "/proc/stat",
    "/proc/sys",
    "/proc/version",
    "/proc/version_signature",
    "/sys/devices/system/cpu",
    "/sys/devices/system/node",
    "/sys/fs/cgroup",
    "/sys/kernel/mm",
];

/// Files of the kernel for which libraries look in any program, or which lie on the way to [`CONSTANTS`].
const ROUTINE_ACCESSES: &[&str] = &[
    "/dev",
    "/dev/tty",
    "/proc",
    "/sys",
    "/sys/devices",
    "/sys/devices/system",
    "/sys/fs",
    "/sys/fs/selinux",
];

/// Those of [`CONSTANTS`] that some programs print. Others only choose the size of buffers by them.
const ABOUT_MACHINE: &[&str] = &[
    "/proc/cgroups",
    "/proc/cpuinfo",
    "/proc/meminfo",
    "/proc/version",
    "/proc/version_signature",
];

/// Returns the effect of opening a path. It has no links.
pub(crate) fn effect_of(path: &Path) -> Effect {
    let mut parts = path.components().skip(1).map(Component::as_os_str);
    let top = parts.next().and_then(|part| part.to_str()).unwrap_or_default();
    let next = parts.next().and_then(|part| part.to_str());
    let is_private = |name: &OsStr| {
        PRIVATE_MEMORY.iter().any(|it| name.as_encoded_bytes().starts_with(it.as_bytes()))
    };
    match top {
        "dev" if next == Some("shm") && parts.next().is_none_or(is_private) => Effect::None,
        "dev" if next.is_some_and(|name| DEVICES.contains(&name)) => Effect::None,
        "proc" if next.is_some_and(is_process) => Effect::None,
        "proc" | "sys" if CONSTANTS.iter().any(|constant| path.starts_with(constant)) => {
            Effect::None
        }
        "dev" | "proc" | "sys" => Effect::Volatile,
        _ => Effect::Seen,
    }
}

/// Returns true for a file of the kernel that another machine, or this one at another time, may not have.
pub(crate) fn may_be_absent(path: &Path) -> bool {
    effect_of(path) == Effect::Volatile && !ROUTINE_ACCESSES.iter().any(|it| path == Path::new(it))
}

/// Returns true for a file of the kernel that shows the state of the machine or of a process.
pub(crate) fn shows_state(path: &Path) -> bool {
    // These entries of a process follow from its command.
    let is_of_command =
        |name| ["cmdline", "cwd", "environ", "exe", "fd", "root"].iter().any(|it| name == *it);
    (path.starts_with("/proc") || path.starts_with("/sys"))
        && !path.iter().skip(3).any(is_of_command)
}

/// Returns true for a path in `/sys` or `/proc` that counts as constant, or leads to one.
pub(crate) fn describes_kernel(path: &Path) -> bool {
    path.starts_with("/sys") && !may_be_absent(path)
        || CONSTANTS.iter().any(|it| path.starts_with(it))
}

/// Returns true for a name of an input that a process has open.
pub(crate) fn is_open_file(path: &Path) -> bool {
    let directories = ["/dev/fd", "/proc/self/fd", "/proc/thread-self/fd"];
    path == "/dev/stdin"
        || path.parent().is_some_and(|parent| directories.iter().any(|it| parent == *it))
}

fn is_process(name: &str) -> bool {
    matches!(name, "self" | "thread-self") || name.bytes().all(|byte| byte.is_ascii_digit())
}

/// Returns true if the output of a program may depend on a file that describes the machine, and that no sandbox has.
pub(crate) fn is_about_machine(path: &Path) -> bool {
    ABOUT_MACHINE.iter().any(|file| path.starts_with(file))
}

/// Returns true for a file that libc loads before it formats a date. `chosen` is the value of `TZ` (tzset(3)).
pub fn is_time_zone(path: &Path, chosen: Option<&OsStr>) -> bool {
    let zone = match chosen.map(OsStr::as_bytes) {
        None | Some(b":") => b"/etc/localtime".as_slice(),
        Some(b"") => b"Universal",
        Some(zone) => zone.trim_prefix(b":"),
    };
    path.ends_with(OsStr::from_bytes(zone)) || path.starts_with("/usr/share/zoneinfo")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_state_of_the_moment_is_volatile() {
        let effect = |path: &str| effect_of(path.as_ref());
        for path in
            ["/proc", "/proc/loadavg", "/proc/net/dev", "/sys/class/net", "/dev", "/dev/sda"]
        {
            assert_eq!(effect(path), Effect::Volatile, "{path}");
        }
        for path in ["/proc/self/exe", "/proc/17/maps", "/proc/sys/kernel/pid_max", "/dev/null"] {
            assert_eq!(effect(path), Effect::None, "{path}");
        }
        for path in ["/", "/etc/passwd", "/processes", "/home/dev"] {
            assert_eq!(effect(path), Effect::Seen, "{path}");
        }
    }
}
