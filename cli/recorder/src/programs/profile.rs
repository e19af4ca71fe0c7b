//! Profiles of programs: the times of files that they use, and whether they replace their outputs.

use mesh_frontend::Tool;
use mesh_watch::Pid;

use super::generators::is_generator;
use super::kinds::is_shell;
use super::outputs::replaces_outputs;
use super::scripts::has_comparison;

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
pub(crate) struct Profile {
    pub(crate) times: Times,
    /// Its first process, if it replaces its outputs, whatever they were.
    pub(crate) replacer: Option<Pid>,
    /// It is a shell or CTest, so any file that it reads may be a script.
    pub(crate) is_shell: bool,
}

/// Files of which a program uses the modification times.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Times {
    Ignored,
    /// Those that Python reports, and installed ones at which it looks by their names.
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
    pub(crate) fn are_reported(self) -> bool {
        matches!(self, Self::Reported | Self::OfData)
    }
}

impl Profile {
    /// Profile of a program about which nothing is known.
    pub(crate) const STRICT: Self = Self { times: Times::OfAll, replacer: None, is_shell: false };

    /// Profile of the recorder itself, when a call is about a name and not about what is there.
    pub(crate) const NONE: Self = Self { times: Times::Ignored, replacer: None, is_shell: false };

    /// Profile of an access that uses the time of a file.
    pub(crate) const TIMED: Self = Self { times: Times::OfNamed, ..Self::NONE };

    /// Returns the profile of a program that is called with these words, and began with the process `first`.
    pub(crate) fn of(program: &str, words: &[&[u8]], first: Pid) -> Self {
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_matter_to_programs_that_use_them() {
        let times = |line: &str| {
            let mut words = line.split(' ').map(str::as_bytes);
            let program = std::str::from_utf8(words.next().unwrap()).unwrap();
            Profile::of(program, &words.collect::<Vec<_>>(), 1).times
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
        assert_eq!(Profile::of("sh", &[b"-c", b"test a -nt b"], 1).times, Times::OfAll);
    }
}
