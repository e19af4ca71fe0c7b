//! Heuristics for what only the text of a script shows: comparisons of times, the clock, and generators of random
//! numbers that the interpreter seeds in every start.
//!
//! A match only ever makes a command run again, so that a false one costs time and nothing else.

use std::fs::File;
use std::io::Read;
use std::path::Path;

use super::kinds;

/// Maximum size of the part of a script that is searched.
const SCRIPT_BYTES_MAX: u64 = 1024 * 1024;

/// Calls that give Python's generators a seed, if they have an argument.
const SEEDING: &[&str] =
    &["seed(", "Random(", "RandomState(", "default_rng(", "PRNGKey(", "random_state="];

/// Language of a script.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Language {
    Awk,
    JavaScript,
    Perl,
    Python,
    Ruby,
    Shell,
}

/// Matches in one text.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct Matches {
    /// It uses a generator without a seed of its own.
    pub(crate) is_random: bool,

    pub(crate) has_clock: bool,
}

impl Language {
    /// Returns the language of an interpreter, whose name may end with a version.
    pub(crate) fn of(program: &str) -> Option<Self> {
        Some(match program.trim_end_matches(|it: char| it.is_ascii_digit() || it == '.') {
            "awk" | "gawk" | "mawk" | "nawk" => Self::Awk,
            "node" | "nodejs" | "bun" | "deno" => Self::JavaScript,
            "perl" => Self::Perl,
            "python" | "pypy" => Self::Python,
            "ruby" => Self::Ruby,
            name if kinds::is_shell(name) => Self::Shell,
            _ => return None,
        })
    }

    /// Returns true if an interpreter that reads this file probably runs it.
    pub(crate) fn is_source(self, file: &Path) -> bool {
        let extensions: &[&str] = match self {
            Self::Awk => &["awk"],
            Self::JavaScript => &["js", "cjs", "mjs", "ts"],
            Self::Perl => &["pl", "pm"],
            Self::Python => &["py"],
            Self::Ruby => &["rb"],
            Self::Shell => return true,
        };
        file.extension().is_some_and(|found| extensions.iter().any(|it| found == *it))
    }

    /// Applies the heuristics to a text of this language.
    pub(crate) fn search(self, text: &str) -> Matches {
        let (random, clock): (&[&str], &[&str]) = match self {
            Self::Awk => (&["rand("], &["systime(", "strftime("]),
            Self::JavaScript => (
                &[
                    "Math.random",
                    "generateKey",
                    "generatePrime",
                    "getRandomValues",
                    "randomBytes",
                    "randomFill",
                    "randomInt",
                    "randomUUID",
                ],
                &["Date.now", "Date()"],
            ),
            Self::Perl => (
                &["rand(", "rand ", "rand;", "print rand", "shuffle"],
                &["time()", "time)", "time;", "print time", "scalar localtime", "-M "],
            ),
            Self::Python => (
                &["urandom(", "uuid4(", "secrets.", "SystemRandom"],
                &[".now(", ".utcnow(", ".today(", "time.time(", "time.time_ns(", "time.strftime("],
            ),
            Self::Ruby => {
                (&["rand(", "SecureRandom", ".shuffle", ".sample"], &["Time.now", "Date.today"])
            }
            Self::Shell => (
                &["$RANDOM", "{RANDOM", "(RANDOM", " RANDOM ", "SRANDOM"],
                &["$EPOCH", "{EPOCH", "$SECONDS", ")T"],
            ),
        };
        let has_any = |words: &[&str]| words.iter().any(|word| text.contains(word));
        // A shell script may have a Python program in a here-document.
        let has_generator = matches!(self, Self::Python | Self::Shell) && uses_generator(text);

        Matches {
            is_random: has_any(random) || has_generator && !sets_seed(text),
            has_clock: has_any(clock),
        }
    }
}

/// Returns true if Python code imports or calls a module named `random`, or draws from NumPy's generator by a method.
fn uses_generator(text: &str) -> bool {
    let mut statements = text.split(['\n', ';']).map(|it| it.split('#').next().unwrap_or(it));
    statements.any(|statement| {
        let mut words = statement.split(|it: char| !it.is_alphanumeric() && it != '_');
        statement.contains("import") && words.any(|word| word == "random")
            || [".random.", ".sample(", ".rvs("].iter().any(|call| statement.contains(call))
    })
}

fn sets_seed(text: &str) -> bool {
    let code = text.lines().map(|line| line.split('#').next().unwrap_or(line));
    let mut arguments = code.flat_map(|line| SEEDING.iter().flat_map(|it| line.split(it).skip(1)));
    arguments.any(|rest| {
        let argument = rest.split(')').next().unwrap_or(rest).trim();
        !argument.is_empty() && !["None", "time", "pid"].iter().any(|it| argument.contains(it))
    })
}

/// Returns the beginning of a file, or nothing if it is no text. A shell also opens its libraries and locales.
pub(crate) fn text_of(script: &Path) -> Vec<u8> {
    let mut text = Vec::new();
    let read = |file: File| {
        (&file).take(80).read_to_end(&mut text)?;
        match text.contains(&0) {
            true => text.clear(),
            false => drop(file.take(SCRIPT_BYTES_MAX).read_to_end(&mut text)?),
        }
        Ok(())
    };
    // The interpreter cannot read it either.
    let _ = script.is_file().then(|| File::open(script).and_then(read));
    text
}

/// Returns true if a shell script compares the times of two files.
pub(crate) fn is_script_that_compares(script: &Path) -> bool {
    has_comparison(&text_of(script))
}

/// Returns true if the text of a shell or of CMake compares the times of two files.
pub(crate) fn has_comparison(text: &[u8]) -> bool {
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
    fn a_generator_of_python_is_random_unless_it_has_a_seed() {
        for (text, is_random) in [
            ("import os, random", true),
            ("from random import choice", true),
            ("x = np.random.rand()", true),
            ("import random; random.seed()", true),
            ("import random; random.seed(int(time.time()))", true),
            ("import random\n# random.seed(1)", true),
            ("import random; random.seed(args.seed)", false),
            ("r = np.random.default_rng(7)", false),
            ("import tempfile # for a random name", false),
            ("print('random access')", false),
        ] {
            assert_eq!(Language::Python.search(text).is_random, is_random, "{text}");
        }
    }
}
