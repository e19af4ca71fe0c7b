//! Paths and programs that belong to the running system, and what it means for a result to depend on them.

use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt;
use std::path::{Component, Path, PathBuf};

use mesh_frontend::Tool;
use mesh_watch::Pid;

use super::replacing::replaces_outputs;
use crate::generators::is_generator;

/// Effect of looking at a path.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Effect {
    /// The result depends on what is there.
    Seen,
    /// None: the command looks at itself, or at a property of the machine that does not change.
    None,
    /// The result may be another one at any moment.
    Fleeting,
}

/// Directories of the system, whose files nobody changes while they are in use.
pub(super) const DIRECTORIES: &[&str] =
    &["/bin", "/etc", "/lib", "/lib32", "/lib64", "/opt", "/sbin", "/usr"];

/// Returns true for a path in a directory of the system.
pub(super) fn owns(path: &Path) -> bool {
    DIRECTORIES.iter().any(|directory| path.starts_with(directory))
}

/// Directory in which Python keeps compiled modules.
pub(super) const PYTHON_CACHE: &str = "__pycache__";

/// Returns true for a path in such a directory. Python checks these files against their sources.
pub(super) fn is_python_cache(path: &Path) -> bool {
    path.iter().any(|step| step == PYTHON_CACHE)
}

/// Returns the directories for temporary files. `chosen` is the value of `TMPDIR`.
pub(super) fn temporary_directories(chosen: Option<&OsString>) -> Vec<PathBuf> {
    let all = ["/tmp", "/var/tmp"].map(Path::new).into_iter().chain(chosen.map(Path::new));
    all.filter_map(|directory| directory.canonicalize().ok()).collect()
}

/// Devices that give the same to every command, or whose use is a matter of [chance](super::chance).
const DEVICES: &[&str] =
    &["null", "zero", "full", "random", "urandom", "fd", "stdin", "stdout", "stderr", "pts"];

/// Directory of shared memory. It may also have ordinary files.
pub(super) const SHARED_MEMORY: &str = "/dev/shm";

/// Beginnings of the names that libc, Python and OpenMP create there for the processes of one program.
const PRIVATE_MEMORY: &[&str] = &["sem.", "psm_", "pym-", "__KMP_"];

/// Files of `/proc` and `/sys` that describe the machine and not the moment.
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
const ROUTINE_LOOKS: &[&str] = &[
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

/// Files by which runtimes choose their instructions, the size of their memory and the kind of their sockets. They do
/// so in every start, and print nothing of it by themselves.
const RUNTIME_SETTINGS: &[(&str, &[&str])] = &[
    ("/proc/cgroups", &["java", "javac"]),
    ("/proc/cpuinfo", &["ctest", "java", "javac"]),
    ("/proc/meminfo", &["ctest", "java", "javac", "node"]),
    ("/proc/net/if_inet6", &["java", "javac"]),
    ("/proc/version_signature", &["cmake", "ctest", "node"]),
];

/// Programs that print something about the user or the machine.
const DESCRIBE_MACHINE: &[&str] = &[
    "arch", "getconf", "groups", "hostid", "hostname", "id", "logname", "lscpu", "nproc", "tty",
    "uname", "whoami",
];

/// Programs that look at inode numbers, times of change or sizes of directories.
const LOOK_CLOSELY: &[&str] = &["du", "git", "hg", "stat", "svn"];

/// Subcommands of git that do not compare files with its index.
const GIT_WITHOUT_INDEX: &[&str] = &["archive", "cat-file", "hash-object", "ls-tree", "rev-parse"];

/// Programs that print the time, the load or something random.
const FLEETING_PROGRAMS: &[&str] = &[
    "cal", "date", "df", "findmnt", "free", "iostat", "lsblk", "mount", "ncal", "ps", "shuf",
    "top", "uptime", "uuidgen", "vmstat", "w", "who",
];

/// Programs that compare or write down the modification times of files and directories.
const USE_TIMES: &[&str] =
    &["bsdtar", "cpio", "gmake", "make", "ninja", "rsync", "samu", "stat", "tar", "touch", "zip"];

/// Programs that do so for files only, also for those that they read.
const USE_TIMES_OF_FILES: &[&str] = &[
    "ar", "bunzip2", "bzip2", "git", "gunzip", "gzip", "pigz", "pr", "unxz", "unzstd", "xz", "zstd",
];

/// Programs that ignore the modification times of files.
const IGNORE_TIMES: &[&str] = &[
    "addr2line",
    "as",
    "awk",
    "b2sum",
    "base32",
    "base64",
    "basename",
    "bc",
    "cat",
    "cc1",
    "cc1plus",
    "chmod",
    "chown",
    "cksum",
    "cmp",
    "collect2",
    "comm",
    "convert",
    "cut",
    "dc",
    "dd",
    "dirname",
    "echo",
    "egrep",
    "env",
    "expand",
    "expr",
    "factor",
    "false",
    "ffmpeg",
    "ffprobe",
    "fgrep",
    "file",
    "fmt",
    "fold",
    "gawk",
    "getent",
    "grep",
    "head",
    "hexdump",
    "iconv",
    "id",
    "join",
    "jq",
    "ld",
    "ld.bfd",
    "ld.gold",
    "ld.lld",
    "ld.mold",
    "ln",
    "locale",
    "magick",
    "mawk",
    "md5sum",
    "mkdir",
    "mv",
    "nl",
    "nm",
    "objcopy",
    "objdump",
    "od",
    "openssl",
    "optipng",
    "pandoc",
    "paste",
    "printenv",
    "printf",
    "readelf",
    "readlink",
    "realpath",
    "rm",
    "rmdir",
    "rustc",
    "sed",
    "seq",
    "sha1sum",
    "sha256sum",
    "sha512sum",
    "size",
    "sort",
    "sox",
    "split",
    "strings",
    "strip",
    "tac",
    "tail",
    "tee",
    "tr",
    "true",
    "tsort",
    "uniq",
    "wc",
    "xargs",
    "xxd",
];

/// Use that a program makes of existing files.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Habits {
    pub(super) times: Times,
    /// Its first process, if it replaces its outputs, whatever they were.
    pub(super) replacer: Option<Pid>,
    /// It is a shell or CTest, so any file that it reads may be a script.
    pub(super) is_shell: bool,
}

/// Files of which a program uses the modification times.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Times {
    Ignored,
    /// Those that Python [reports](super::trace), and installed ones at which it looks by their names.
    Reported,
    /// Those that it reports, and all but its sources at which it looks by their names.
    OfData,
    /// Those at whose metadata it looks by their names.
    OfNamed,
    /// All that it opens.
    OfFiles,
    /// Those of directories, too.
    OfAll,
}

impl Times {
    pub(super) fn are_reported(self) -> bool {
        matches!(self, Self::Reported | Self::OfData)
    }
}

impl Habits {
    /// Returns the habits of a program that is called with these words, and began with the process `first`.
    pub(super) fn of(program: &str, words: &[&[u8]], first: Pid) -> Self {
        let mut arguments = words.iter().copied();
        let is_compiler = matches!(Tool::of(program), Some(Tool::CompilerC | Tool::CompilerCxx));
        let all_if = |uses: bool| if uses { Times::OfAll } else { Times::Ignored };
        let times = match program {
            "cp" | "install" => all_if(arguments.any(is_about_times)),
            // Only some forms of output have times, but no form without options.
            "diff" => all_if(arguments.any(|word| word.starts_with(b"-"))),
            "optipng" if arguments.any(|word| word.starts_with(b"-p")) => Times::OfFiles,
            "ls" => all_if(arguments.any(is_about_details)),
            "find" => all_if(arguments.any(|word| !is_about_names(word))),
            // The members of an archive have their own times.
            "ar" if arguments
                .next()
                .is_some_and(|key| key.iter().all(|it| b"-optvx".contains(it))) =>
            {
                Times::Ignored
            }
            _ if program.contains("clang") && arguments.any(is_about_precompiling) => {
                Times::OfFiles
            }
            _ if is_compiler || is_generator(program.as_ref()) => Times::Ignored,
            // Its files of tests count as scripts.
            "ctest"
                if !arguments
                    .any(|word| word.starts_with(b"-S") || word.starts_with(b"--build-and")) =>
            {
                Times::Ignored
            }
            "test" | "[" => all_if(arguments.any(|word| matches!(word, b"-nt" | b"-ot"))),
            _ if is_shell(program) => all_if(arguments.any(has_comparison)),
            _ if USE_TIMES.contains(&program) => Times::OfAll,
            _ if USE_TIMES_OF_FILES.contains(&program) => Times::OfFiles,
            _ if IGNORE_TIMES.contains(&program) => Times::Ignored,
            _ => Times::OfNamed,
        };
        Self {
            times,
            is_shell: is_shell(program) || program == "ctest",
            replacer: (is_compiler || replaces_outputs(program, words)).then_some(first),
        }
    }
}

/// Returns true for a word with which clang may make or use a precompiled header or module, which has the times of its
/// sources.
fn is_about_precompiling(word: &[u8]) -> bool {
    let word = String::from_utf8_lossy(word);
    ["-header", "pch", "pcm", "module", "precompile", ".h", ".gch"]
        .iter()
        .any(|part| word.contains(part))
}

/// Returns true for an option of cp(1) or install(1) that keeps or compares modification times: `-a`, `-p` or `-u`.
fn is_about_times(word: &[u8]) -> bool {
    let Some(letters) = word.strip_prefix(b"-") else { return false };
    let is_one = |letter: &u8| b"apu".contains(letter);
    match letters.strip_prefix(b"-") {
        Some(long) => long.first().is_some_and(is_one),
        None => letters.iter().any(is_one),
    }
}

/// Returns true for an option of ls(1) that prints more than names, or sorts by something else.
fn is_about_details(word: &[u8]) -> bool {
    const LONG: &[&[u8]] = &[b"author", b"context", b"f", b"inode", b"s", b"time"];
    let Some(letters) = word.strip_prefix(b"-") else { return false };
    match letters.strip_prefix(b"-") {
        Some(long) => LONG.iter().any(|start| long.starts_with(start)),
        None => letters.iter().any(|letter| b"cfgilnostuZ".contains(letter)),
    }
}

/// Returns true for a word of find(1) that has nothing to do with times, owners and other details.
fn is_about_names(word: &[u8]) -> bool {
    const OPTIONS: &[&str] = &[
        "-H",
        "-L",
        "-P",
        "-a",
        "-delete",
        "-depth",
        "-empty",
        "-exec",
        "-execdir",
        "-follow",
        "-iname",
        "-ipath",
        "-iregex",
        "-maxdepth",
        "-mindepth",
        "-name",
        "-not",
        "-o",
        "-path",
        "-print",
        "-print0",
        "-prune",
        "-quit",
        "-regex",
        "-type",
        "-xdev",
    ];
    !word.starts_with(b"-") || OPTIONS.iter().any(|option| option.as_bytes() == word)
}

/// Returns the effect of opening a path. It has no links.
pub(super) fn effect_of(path: &Path) -> Effect {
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
        "dev" | "proc" | "sys" => Effect::Fleeting,
        _ => Effect::Seen,
    }
}

/// Returns true for a file of the kernel that another machine, or this one at another time, may not have.
pub(super) fn may_be_absent(path: &Path) -> bool {
    effect_of(path) == Effect::Fleeting && !ROUTINE_LOOKS.iter().any(|it| path == Path::new(it))
}

/// Returns true for a name of an input that a process has open.
pub(super) fn is_open_file(path: &Path) -> bool {
    let directories = ["/dev/fd", "/proc/self/fd", "/proc/thread-self/fd"];
    path == "/dev/stdin"
        || path.parent().is_some_and(|parent| directories.iter().any(|it| parent == *it))
}

fn is_process(name: &str) -> bool {
    matches!(name, "self" | "thread-self") || name.bytes().all(|byte| byte.is_ascii_digit())
}

/// Returns true if the output of a program may depend on a file that describes the machine, and that no sandbox has.
pub(super) fn is_about_machine(path: &Path) -> bool {
    ABOUT_MACHINE.iter().any(|file| path.starts_with(file))
}

/// Returns true if a program reads a file of the kernel only to adapt to the machine.
pub(super) fn is_runtime_setting(path: &Path, program: impl FnOnce() -> String) -> bool {
    let runtimes = RUNTIME_SETTINGS.iter().find(|(file, _)| path == *file);
    runtimes.is_some_and(|(_, runtimes)| runtimes.contains(&&*program()))
}

/// Returns true if the output of this program depends on the user or the machine.
pub(super) fn describes_machine(program: &str) -> bool {
    DESCRIBE_MACHINE.contains(&program)
}

/// Returns true for a program that sees details of files that belong to one machine.
pub(super) fn looks_closely(program: &str, subcommand: Option<&OsString>) -> bool {
    let is_without_index =
        subcommand.is_some_and(|word| GIT_WITHOUT_INDEX.iter().any(|it| word == *it));
    LOOK_CLOSELY.contains(&program) && !(program == "git" && is_without_index)
}

/// Returns true if the output of this program is another one at any moment.
pub(super) fn is_fleeting(program: &str) -> bool {
    FLEETING_PROGRAMS.contains(&program)
}

/// Returns true for a file that libc loads before it formats a date. `chosen` is the value of `TZ` (tzset(3)).
pub fn is_time_zone(path: &Path, chosen: Option<&OsStr>) -> bool {
    let zone = match chosen.map(OsStr::as_bytes) {
        None | Some(b":") => b"/etc/localtime".as_slice(),
        Some(b"") => b"Universal",
        Some(zone) => zone.strip_prefix(b":").unwrap_or(zone),
    };
    path.ends_with(OsStr::from_bytes(zone)) || path.starts_with("/usr/share/zoneinfo")
}

/// Returns true for a program that expands `__DATE__` and `__TIMESTAMP__`.
pub(super) fn is_compiler_proper(program: &str) -> bool {
    program.starts_with("cc1") || program.starts_with("clang")
}

/// Returns true for a shell.
pub(super) fn is_shell(program: &str) -> bool {
    matches!(program, "sh" | "bash" | "dash" | "ksh" | "zsh")
}

/// Returns true if the text of a shell or of CMake compares the times of two files.
pub(super) fn has_comparison(text: &[u8]) -> bool {
    let mut operators =
        ["-nt", "-ot"].into_iter().flat_map(|operator| memchr::memmem::find_iter(text, operator));
    operators.any(|at| matches!(text[..at], [.., b' ' | b'\t' | b'\n' | b'=' | b'"' | b'\'']))
        || matches!(text, b"-nt" | b"-ot")
        || ["IS_NEWER_THAN", "(TIMESTAMP"]
            .iter()
            .any(|it| memchr::memmem::find(text, it.as_bytes()).is_some())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_state_of_the_moment_is_fleeting() {
        let effect = |path: &str| effect_of(path.as_ref());
        for path in
            ["/proc", "/proc/loadavg", "/proc/net/dev", "/sys/class/net", "/dev", "/dev/sda"]
        {
            assert_eq!(effect(path), Effect::Fleeting, "{path}");
        }
        for path in ["/proc/self/exe", "/proc/17/maps", "/proc/sys/kernel/pid_max", "/dev/null"] {
            assert_eq!(effect(path), Effect::None, "{path}");
        }
        for path in ["/", "/etc/passwd", "/processes", "/home/dev"] {
            assert_eq!(effect(path), Effect::Seen, "{path}");
        }
    }

    #[test]
    fn times_matter_to_programs_that_use_them() {
        let times = |line: &str| {
            let mut words = line.split(' ').map(str::as_bytes);
            let program = std::str::from_utf8(words.next().unwrap()).unwrap();
            Habits::of(program, &words.collect::<Vec<_>>(), 1).times
        };
        for line in [
            "make",
            "ls -al",
            "ls --sort=time",
            "find . -newer a",
            "test a -nt b",
            "tar cf a.tar b",
            "cp -ru a b",
            "install -p a b",
            "cp --preserve a b",
        ] {
            assert_eq!(times(line), Times::OfAll, "{line}");
        }
        for line in
            ["cp a b", "cp -r a p", "ls -a b", "find . -name a", "test -e a", "sort a", "sh -c x"]
        {
            assert_eq!(times(line), Times::Ignored, "{line}");
        }
        assert_eq!(["gzip a", "ar rU a b", "clang-19 a.hpp"].map(times), [Times::OfFiles; 3]);
        assert_eq!(
            ["ar x a", "clang-19 a.c", "bison a.y", "install -D a b"].map(times),
            [Times::Ignored; 4]
        );
        assert_eq!(times("python3 a.py"), Times::OfNamed);
        assert_eq!(Habits::of("sh", &[b"-c", b"test a -nt b"], 1).times, Times::OfAll);
    }
}
