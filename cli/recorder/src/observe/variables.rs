//! Finds out whether the reads of variables are visible, from the programs that a command starts.

use std::collections::BTreeSet;
use std::path::Path;

use crate::model::fact::Fact;
use crate::programs::table;

/// Commands with which a shell shows all variables, or reads code that is not in its arguments.
const OPAQUE: [&str; 6] = ["alias", "eval", "export", "readonly", "set", "trap"];

/// Maximum number of names in the text of a shell that are noted one by one.
const NAMES_MAX: usize = 64;

/// Follows the programs of one command.
#[derive(Default)]
pub(super) struct VariableReaders {
    has_started: bool,
}

impl VariableReaders {
    /// Returns the facts about a process that executes a file, through this interpreter if it is a script.
    pub(super) fn execute(
        &mut self,
        file: &Path,
        interpreter: Option<&Path>,
        words: &[&[u8]],
    ) -> Vec<Fact> {
        // It starts the real interpreter next.
        if interpreter.is_some_and(|it| it == "/usr/bin/env") {
            return Vec::new();
        }
        let is_first = !std::mem::replace(&mut self.has_started, true);
        match names_read_by(file, words) {
            Some(names) => {
                let seen = is_first.then_some(Fact::VariablesSeen);
                names.into_iter().map(Fact::Variable).chain(seen).collect()
            }
            // Only the first program can have the probe, which reports itself.
            None if is_first => Vec::new(),
            None => vec![Fact::AnyVariable],
        }
    }
}

/// Returns the variables that a program may read besides those that it contains, if they are known.
fn names_read_by(file: &Path, words: &[&[u8]]) -> Option<BTreeSet<String>> {
    let starts_program =
        || words.iter().find(|it| !it.contains(&b'=')).is_some_and(|it| !it.starts_with(b"-"));
    match words {
        [b"-c" | b"-ec", text, ..] if table::is_tool(file, "dash") => {
            names_in(&String::from_utf8_lossy(text))
        }
        _ if table::is_tool(file, "env") => starts_program().then(BTreeSet::new),
        _ => table::names_its_variables(file).then(BTreeSet::new),
    }
}

/// Returns the variables that dash may expand in a command, unless its text does not tell.
fn names_in(text: &str) -> Option<BTreeSet<String>> {
    let text = text.replace("\\\n", "").replace(['\\', '\'', '"'], " ");
    let parts = Vec::from_iter(text.split([' ', '\t', '\n', ';', '&', '|', '(', '`']));
    let is_source = |(at, part): (usize, &&str)| {
        let next = parts[at + 1..].iter().find(|it| !it.is_empty());
        *part == "." && next.is_some_and(|it| !it.starts_with('-'))
    };
    let names = text.split(|it: char| !it.is_ascii_alphanumeric() && it != '_');
    let mut names = BTreeSet::from_iter(names.filter(|it| !it.is_empty()).map(str::to_owned));
    if parts.iter().enumerate().any(is_source) || OPAQUE.iter().any(|it| names.contains(*it)) {
        return None;
    }
    // Arithmetic takes the result of an expansion for a name.
    let mut sums = text.split("$((").skip(1).map(|it| it.rsplit_once("))").map_or(it, |it| it.0));
    if sums.any(|it| it.contains(['$', '`'])) || text.matches("$((").count() > 1 {
        return None;
    }
    names.retain(|_| text.contains('$'));
    (names.len() <= NAMES_MAX).then_some(names)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shell_reads_the_variables_that_its_text_names() {
        let names = |text| names_in(text).map(|it| Vec::from_iter(it).join(" "));
        assert_eq!(names("find . -name a > b").as_deref(), Some(""));
        assert_eq!(names("echo \"${A}\"$((B + 1))").as_deref(), Some("1 A B echo"));
        for text in ["set", "a; . ./b", "eval echo \\$$1", "export -p", "echo $(($a + 1))"] {
            assert_eq!(names(text), None, "{text}");
        }
    }
}
