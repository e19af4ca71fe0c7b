//! Response files: `@file` stands for the arguments in the file (GCC manual, "Overall Options").

use crate::context::Context;
use crate::reason::{LocalReason, PlanResult};

/// Maximum depth of response files that name others. Real ones are not nested deeper.
const DEPTH_MAX: usize = 8;
/// Maximum number of arguments; more than a link of Chromium has.
const WORDS_MAX: usize = 100_000;

/// Replaces every `@file` by the arguments in the file. If the file does not exist, the argument
/// stands for itself.
pub(crate) fn expand(context: &Context<'_>, words: &[String]) -> PlanResult<Vec<String>> {
    let mut expanded = Vec::new();
    expand_into(context, words, &mut expanded, 0)?;
    Ok(expanded)
}

fn expand_into(
    context: &Context<'_>,
    words: &[String],
    expanded: &mut Vec<String>,
    depth: usize,
) -> PlanResult<()> {
    for word in words {
        let file = word.strip_prefix('@').filter(|name| !name.is_empty());
        let resolved = file.and_then(|name| context.view.resolve(context.cwd, name));
        let Some(resolved) = resolved else {
            expanded.push(word.clone());
            continue;
        };
        if depth >= DEPTH_MAX || expanded.len() > WORDS_MAX || resolved.is_directory {
            return Err(LocalReason::ResponseFile(word.clone()).into());
        }
        let bytes = context.view.read(&resolved.real)?;
        let text =
            std::str::from_utf8(&bytes).map_err(|_| LocalReason::ResponseFile(word.clone()))?;
        expand_into(context, &split(text), expanded, depth + 1)?;
    }
    Ok(())
}

/// Splits the text like libiberty's `buildargv`: at white space, unless it is quoted or follows a
/// backslash.
pub(crate) fn split(text: &str) -> Vec<String> {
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

    use super::super::options;
    use super::*;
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
