//! Response files: `@file` stands for the arguments in the file (GCC manual, "Overall Options").

use crate::context::Context;
use crate::path_binding::PathBinding;
use crate::reason::{LocalReason, PlanResult};

/// Maximum depth of response files that name others. Real ones are not nested deeper.
const DEPTH_MAX: usize = 8;
/// Maximum number of arguments; more than a link of Chromium has.
const WORDS_MAX: usize = 100_000;

/// Replaces every `@file` by the arguments in the file. If the file does not exist, the argument
/// stands for itself.
pub(super) fn expand(context: &Context<'_>, words: &[String]) -> PlanResult<Vec<String>> {
    let mut expansion = Expansion::default();
    expand_into(context, words, &mut expansion, 0)?;
    Ok(expansion.words)
}

/// Expands the response files that a linker reads in its sandbox, and adds them to the view.
pub(super) fn expand_inputs(
    context: &mut Context<'_>,
    words: &[String],
) -> PlanResult<Vec<String>> {
    let mut all = Vec::with_capacity(words.len());
    for word in words {
        let mut expansion = Expansion::default();
        expand_into(context, std::slice::from_ref(word), &mut expansion, 0)?;
        for file in &expansion.files {
            context.input(file)?;
        }
        if !expansion.files.is_empty() {
            let paths = expansion.words.iter().chain(&expansion.files[1..]);
            paths.for_each(|text| context.view.note_content_path(text));
            // The search for options that depend on the path of the project only knows the command line.
            context.use_of_names.get_or_insert(PathBinding::LinkerResponseFile);
        }
        all.extend(expansion.words);
    }
    Ok(all)
}

#[derive(Default)]
struct Expansion {
    words: Vec<String>,
    /// Response files that were read.
    files: Vec<String>,
}

fn expand_into(
    context: &Context<'_>,
    words: &[String],
    expansion: &mut Expansion,
    depth: usize,
) -> PlanResult<()> {
    for word in words {
        let file = word.strip_prefix('@').filter(|name| !name.is_empty());
        let resolved = file.and_then(|name| context.view.resolve(context.cwd, name));
        let Some(resolved) = resolved else {
            expansion.words.push(word.clone());
            continue;
        };
        if depth >= DEPTH_MAX || expansion.words.len() > WORDS_MAX || resolved.is_directory {
            return Err(LocalReason::ResponseFile(word.clone()).into());
        }
        let bytes = context.view.read(&resolved.real)?;
        let text =
            std::str::from_utf8(&bytes).map_err(|_| LocalReason::ResponseFile(word.clone()))?;
        expansion.files.push(word[1..].to_owned());
        expand_into(context, &split(text), expansion, depth + 1)?;
    }
    Ok(())
}

/// Splits the text like libiberty's `buildargv`: at white space, unless it is quoted or follows a
/// backslash.
pub(super) fn split(text: &str) -> Vec<String> {
    let mut words = Vec::new();
    let mut word: Option<String> = None;
    let mut quote = None;
    let mut characters = text.chars();
    while let Some(character) = characters.next() {
        match (character, quote) {
            ('\\', _) => word.get_or_insert_default().extend(characters.next()),
            (c, Some(open)) if c == open => quote = None,
            (c, Some(_)) => word.get_or_insert_default().push(c),
            ('"' | '\'', None) => {
                quote = Some(character);
                word.get_or_insert_default();
            }
            (c, None) if c.is_ascii_whitespace() => words.extend(word.take()),
            (c, None) => word.get_or_insert_default().push(c),
        }
    }
    words.extend(word);
    words
}

#[cfg(test)]
mod tests {
    use mesh_tests::Fuzz;

    use super::*;
    use crate::call::options;
    use crate::link::ldargs;

    #[test]
    fn arguments_are_split_like_in_libiberty() {
        let text = "-I a\n\"b c\" 'd\"e' f\\ g \"h\\\"i\" \"\"\t-DX='\"y\"'";
        assert_eq!(split(text), ["-I", "a", "b c", "d\"e", "f g", "h\"i", "", "-DX=\"y\""]);
        assert!(split(" \n").is_empty());
    }

    /// The arguments go to the parsers of command lines.
    #[test]
    fn damaged_files() {
        Fuzz::new("response").memory(256).run(|bytes| {
            let Ok(text) = std::str::from_utf8(bytes) else { return false };
            let words = split(text);
            let compiles = options::parse(&words, false).is_ok();
            compiles | ldargs::parse(&words).is_ok()
        });
    }
}
