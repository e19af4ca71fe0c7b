//! The languages of scripts, and the comparisons of times that only their text shows.
//!
//! A match only ever makes a command run again, so that a false one costs time and nothing else.

use std::fs::File;
use std::io::Read;
use std::path::Path;

use super::kinds;

/// Maximum size of the part of a script that is searched.
const SCRIPT_BYTES_MAX: u64 = 1024 * 1024;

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
