//! The arguments with which a compiler only reads the sources of a call.

use super::options::Invocation;
use super::table::{self, Meaning};

/// Returns the arguments of a call without those that write files. `source` selects one of several
/// sources.
pub(crate) fn preprocessing<'w>(
    words: &'w [String],
    call: &Invocation,
    source: Option<&str>,
) -> Vec<&'w str> {
    let mut arguments: Vec<&str> = Vec::new();
    let mut rest = words.iter().map(String::as_str);
    let is_other = |word: &str| {
        source.is_some_and(|source| word != source)
            && call.sources.iter().any(|other| other.path == word)
    };
    while let Some(word) = rest.next() {
        if is_other(word) {
            continue;
        }
        let Some(((_, form, meaning), joined)) = table::row(word) else {
            arguments.push(word);
            continue;
        };
        let is_separate = form.is_separate(joined);
        let value = if is_separate { rest.next() } else { None };
        if !writes_files(word, meaning) {
            arguments.extend([word].into_iter().chain(value));
        }
    }
    arguments
}

/// Returns true for an option that selects a result, or names a file that the compiler writes.
pub(crate) fn writes_files(word: &str, meaning: Meaning) -> bool {
    match meaning {
        Meaning::Object
        | Meaning::Assembly
        | Meaning::Preprocess
        | Meaning::Output
        | Meaning::Dependencies
        | Meaning::DependencyFile
        | Meaning::CompilationDatabase
        | Meaning::ModuleList
        | Meaning::ModuleListFormat
        | Meaning::SaveTemps
        | Meaning::TimeTrace => true,
        Meaning::PreprocessorWords => word.starts_with("-Wp,-M"),
        _ => ["-MP", "-MT", "-MQ", "-fdeps-"].iter().any(|option| word.starts_with(option)),
    }
}
