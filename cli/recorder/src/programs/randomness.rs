//! Programs and their use of random bytes and of the clock. The requests are those that strace(1) shows on Debian 12.

use std::path::Path;

use libc::{GRND_INSECURE, GRND_NONBLOCK};

use super::scripts::Language;

/// Request for random bytes.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Draw {
    /// getrandom(2), with the size and the flags.
    Call(u64, u32),
    /// An open of `/dev/random` or `/dev/urandom`.
    Device,
}

/// glibc's key against double frees, and its draw for the name of a temporary file.
const GLIBC: Draw = Draw::Call(8, GRND_NONBLOCK);

/// The seed of one of Python's generators. The module `random` draws one when it is imported, and after each fork.
pub(crate) const PYTHON_SEED: Draw = Draw::Call(2496, GRND_NONBLOCK);

/// Python's `uuid4`, and the seed of one of NumPy's generators.
pub(crate) const UUID: Draw = Draw::Call(16, 0);

/// Draws that each process may make once, also without a new program: the third is Python's key for hashes, and the last
/// that of the allocator mimalloc.
pub(crate) const OF_PROCESS: [Draw; 4] =
    [GLIBC, PYTHON_SEED, Draw::Call(24, GRND_NONBLOCK), Draw::Call(32, GRND_NONBLOCK)];

/// Programs that draw only for the names of temporary files, for hash tables, and for identifiers that mean nothing.
/// Node.js seeds all its generators at the start, so that only its scripts show whether they are used.
const INDIFFERENT: &[&str] = &[
    "clang", "cmake", "convert", "ctest", "ffmpeg", "ffprobe", "git", "ld", "lld", "llvm",
    "magick", "mold", "node", "nodejs", "rust", "wasm",
];

/// Words that ask such a program for noise.
const NOISE: &[&str] = &["anoisesrc", "random(", "+noise", "plasma:"];

/// Programs whose random bytes may become a secret.
const KEY_MAKERS: &[&str] = &[
    "age",
    "age-keygen",
    "certtool",
    "gpg",
    "gpg-agent",
    "keytool",
    "openssl",
    "ssh-keygen",
    "wg",
];

/// Programs, subcommands and files whose name alone shows randomness or the clock.
const TELLING_NAMES: &[&str] = &[
    "age-keygen",
    "date",
    "genkey",
    "genpkey",
    "genrsa",
    "rand",
    "random",
    "shuf",
    "ssh-keygen",
    "urandom",
    "uuid",
    "uuid4",
    "uuidgen",
    "secrets",
    "SRANDOM",
    "RANDOM",
];

/// Returns the draws of a program's start, besides [`OF_PROCESS`].
pub(crate) fn draws_at_start(program: &str, words: &[&[u8]]) -> &'static [Draw] {
    match (Language::of(program), program) {
        (Some(Language::Perl), _) => &[Draw::Device, Draw::Device],
        (Some(Language::Ruby), _) => &[Draw::Call(24, 0)],
        // SQLite seeds one generator for its journals and for `random()`.
        (_, "sqlite3") if is_all_deterministic_sql(words) => &[Draw::Device],
        (_, "jq") => &[Draw::Call(4, 0)],
        _ if program.starts_with("php") => &[Draw::Call(16, 0), Draw::Call(16, 0)],
        _ => &[],
    }
}

/// Returns true if the words of sqlite3(1) are a new database and all statements for it, none of which is random.
fn is_all_deterministic_sql(words: &[&[u8]]) -> bool {
    let is_open = |word: &&[u8]| {
        let word = String::from_utf8_lossy(word).to_lowercase();
        ["random", ".read", "-init", ".open", "attach"].iter().any(|it| word.contains(it))
    };
    // A view or a trigger in an existing database may call `random()`.
    let mut rest = words.iter().skip_while(|word| **word != b":memory:").skip(1);
    rest.any(|word| !word.starts_with(b"-")) && !words.iter().any(is_open)
}

/// Returns the draw that a library makes when it is loaded from this file, and whether it makes it again and again.
pub(crate) fn draw_of_library(file: &Path) -> Option<(Draw, bool)> {
    let name = file.file_name()?.to_str()?;
    match name.split('.').next()? {
        // The global generator of NumPy.
        "mtrand" => Some((UUID, false)),
        // The key with which the processes of one program know each other.
        "process" if file.iter().any(|step| step == "multiprocessing") => {
            Some((Draw::Call(32, 0), false))
        }
        // The salt of each parser's hash tables.
        "libexpat" => Some((Draw::Call(8, 0), true)),
        _ => None,
    }
}

/// Returns true if a draw tells nothing about the result, however often it is made.
pub(crate) fn is_idle(program: &str, draw: Draw) -> bool {
    let family = program.split(['-', '.', '+']).next().unwrap_or(program);
    match draw {
        // Probes for the system call, as those of GnuTLS, and the keys of Rust's hash tables, one for each thread.
        Draw::Call(0, _) | Draw::Call(1, GRND_NONBLOCK) | Draw::Call(16, GRND_INSECURE) => true,
        _ => INDIFFERENT.contains(&family),
    }
}

/// Returns true if libraries make such a draw for the name of a temporary file.
pub(crate) fn may_be_name(program: &str, draw: Draw) -> bool {
    match (draw, Language::of(program)) {
        (GLIBC | PYTHON_SEED, _) | (Draw::Device, Some(Language::Perl)) => true,
        (UUID, Some(Language::Python)) => true,
        // arc4random(3), which LLVM uses.
        (Draw::Call(4, 0), None) => true,
        _ => false,
    }
}

/// Returns true if these words ask a program for noise.
pub(crate) fn asks_for_noise(program: &str, words: &[&[u8]]) -> bool {
    let is_noise = |word: &&[u8]| NOISE.iter().any(|it| String::from_utf8_lossy(word).contains(it));
    matches!(program, "ffmpeg" | "convert" | "magick") && words.iter().any(is_noise)
}

/// Returns true if the random bytes of a program may become a secret.
pub(crate) fn makes_keys(program: &str) -> bool {
    KEY_MAKERS.contains(&program)
}

/// Returns true if a command line shows by itself that its result depends on random numbers or on the time.
pub fn names_nondeterminism(words: &[String]) -> bool {
    let parts =
        words.iter().flat_map(|word| word.split(|it: char| " \t\n;|&()<>'\"`$={}".contains(it)));
    let parts: Vec<&str> = parts.map(|part| part.rsplit('/').next().unwrap_or(part)).collect();
    let has = |names: &[&str]| parts.iter().any(|part| names.contains(part));
    let is_telling = |part: &&str| part.split(['.', ',']).any(|it| TELLING_NAMES.contains(&it));
    // The name of a file, such as `random.c`, says nothing.
    parts.iter().any(|part| is_telling(part) && !Path::new(part).is_file())
        || has(&["sort"]) && has(&["-R", "--random-sort"])
}

/// Returns true if a program with these words compares something with the current time.
pub(crate) fn compares_with_clock(program: &str, words: &[&[u8]]) -> bool {
    // Options with a date count unless it is absolute. Others always count.
    let (dated, always): (&[&str], &[&str]) = match program {
        "find" | "bfs" => (
            &["-newerat", "-newerBt", "-newerct", "-newermt"],
            &["-amin", "-atime", "-cmin", "-ctime", "-mmin", "-mtime", "-Bmin", "-Btime"],
        ),
        "fd" | "fdfind" => (&["--changed-within", "--changed-before", "--newer", "--older"], &[]),
        "git" => (&["--since", "--after", "--until", "--before"], &["--relative-date"]),
        "tar" => (&["--newer", "--newer-mtime", "--after-date", "-N", "--mtime"], &[]),
        "touch" => (&["-d", "--date"], &[]),
        "openssl" => (&[], &["-checkend", "verify"]),
        _ => return false,
    };
    let words: Vec<_> = words.iter().map(|word| String::from_utf8_lossy(word)).collect();
    words.iter().enumerate().any(|(at, word)| {
        let (option, value) = match word.split_once('=') {
            Some((option, value)) => (option, Some(value)),
            None => (&**word, words.get(at + 1).map(|next| &**next)),
        };
        let is_relative_format =
            ["%ar", "%cr", "%ah", "%ch", "=relative", "=human", ".ago}", " ago}"];
        always.contains(&option)
            || dated.contains(&option) && !value.is_some_and(is_absolute_date)
            || program == "git" && is_relative_format.iter().any(|it| word.contains(it))
    })
}

/// Returns true for `@SECONDS`, and for a date that begins with its year and has no words.
fn is_absolute_date(text: &str) -> bool {
    let has_year = text.bytes().take_while(u8::is_ascii_digit).count() >= 4;
    let has_words =
        text.replace("UTC", "").contains(|it: char| it.is_alphabetic() && !"TZ".contains(it));
    text.starts_with('@') || has_year && text.contains('-') && !has_words
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn relative_dates_depend_on_the_clock() {
        for (line, expected) in [
            ("find . -mmin +1", true),
            ("find . -newermt yesterday", true),
            ("find . -newermt 10:00", true),
            ("find . -newermt 2020-01-02", false),
            ("find . -newer a -name -x", false),
            ("git log --since=1.week", true),
            ("git log --format=%cr", true),
            ("git log --format=%H", false),
            ("touch -d @5 a", false),
            ("touch -d tomorrow a", true),
            ("tar cf a --mtime=2020-01-01T00:00Z b", false),
            ("cat -mmin", false),
        ] {
            let (program, rest) = line.split_once(' ').unwrap();
            let words: Vec<&[u8]> = rest.split(' ').map(str::as_bytes).collect();
            assert_eq!(compares_with_clock(program, &words), expected, "{line}");
        }
    }
}
