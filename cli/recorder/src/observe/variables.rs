//! Finds out whether the reads of variables are visible, from the programs that a command starts.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use mesh_store::files;

use crate::model::fact::Fact;
use crate::programs::table;

/// Commands with which a shell reads code that is not in its text.
const OPAQUE: [&str; 3] = ["alias", "eval", "trap"];

/// Commands with which it shows all variables, unless they have an operand.
const LISTING: [&str; 3] = ["export", "readonly", "set"];

/// Words that may precede a command.
const PREFIXES: [&str; 9] = ["!", "command", "do", "elif", "else", "if", "then", "until", "while"];

/// Maximum number of names in the text of a shell that are noted one by one.
const NAMES_MAX: usize = 256;

/// Maximum size of a script whose names are noted.
const SCRIPT_BYTES_MAX: u64 = 256 << 10;

/// Name that stands for all variables.
const ALL: &str = "*";

/// Follows the programs of one command.
#[derive(Default)]
pub(super) struct VariableReaders {
    has_started: bool,
}

impl VariableReaders {
    /// Returns the facts about a process that executes a file, through this interpreter if it is a script. `read`
    /// records that the process will read a path, and returns its place.
    pub(super) fn execute(
        &mut self,
        (file, interpreter): (&Path, Option<&Path>),
        words: &[&[u8]],
        mut read: impl FnMut(&Path) -> Option<PathBuf>,
    ) -> Vec<Fact> {
        // It starts the real interpreter next.
        if interpreter.is_some_and(|it| it == "/usr/bin/env") {
            return Vec::new();
        }
        let is_first = !std::mem::replace(&mut self.has_started, true);
        let is_dash = |it: &Path| table::is_tool(it, "dash");
        let names = match words {
            _ if table::names_its_variables(file) => Some(BTreeSet::new()),
            _ if interpreter.and_then(&mut read).is_some_and(|it| is_dash(&it)) => {
                names_in_script(file)
            }
            [b"-c" | b"-ec", text, ..] if is_dash(file) => names_in(&String::from_utf8_lossy(text)),
            [script, ..]
                if is_dash(file) && !script.starts_with(b"-") && !script.starts_with(b"+") =>
            {
                read(OsStr::from_bytes(script).as_ref()).and_then(|it| names_in_script(&it))
            }
            _ => names_shown_by(file, words),
        };
        match names {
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

/// Returns the variables that env(1) or printenv(1) prints.
fn names_shown_by(file: &Path, words: &[&[u8]]) -> Option<BTreeSet<String>> {
    let operands = || words.iter().filter(|it| !it.contains(&b'='));
    let names = || operands().map(|it| String::from_utf8_lossy(it).into_owned()).collect();
    let is_plain = operands().next().map(|it| !it.starts_with(b"-"));
    match (table::is_tool(file, "env"), table::is_tool(file, "printenv"), is_plain) {
        (false, false, _) => None,
        (true, _, Some(true)) => Some(BTreeSet::new()),
        (_, _, Some(true)) => Some(names()),
        // Its options may start a program too.
        (true, _, Some(false)) => None,
        _ => Some([ALL.to_owned()].into()),
    }
}

fn names_in_script(file: &Path) -> Option<BTreeSet<String>> {
    names_in(&String::from_utf8_lossy(&files::read(file, SCRIPT_BYTES_MAX).ok()?))
}

/// Returns the variables that dash may expand in a text, unless that does not tell.
fn names_in(text: &str) -> Option<BTreeSet<String>> {
    let is_border = |it: char| !it.is_ascii_alphanumeric() && it != '_';
    let text = text.replace("\\\n", "");
    let expanded = text.split('$').skip(1).map(|it| it.trim_start_matches(['{', '#']));
    let mut names = BTreeSet::from_iter(expanded.filter_map(|it| it.split(is_border).next()));
    for (at, mark) in text.match_indices("$((") {
        let (sum, _) = text[at + mark.len()..].lines().next()?.rsplit_once("))")?;
        // Arithmetic takes the result of an expansion for a name.
        if sum.contains(['$', '`']) {
            return None;
        }
        names.extend(sum.split(is_border));
    }
    let lines =
        text.lines().filter(|it| !it.trim_start().starts_with('#') || it.contains(['$', '`']));
    for command in lines.flat_map(|it| it.split([';', '&', '|', '(', ')', '`', '{', '}'])) {
        let command = command.replace(['\\', '\'', '"'], "");
        let words =
            Vec::from_iter(command.split_whitespace().skip_while(|it| PREFIXES.contains(it)));
        match words[..] {
            [".", ..] => return None,
            ["cd", "-", ..] => _ = names.insert("OLDPWD"),
            _ if words.iter().any(|it| OPAQUE.contains(it)) => return None,
            [first, ref rest @ ..] if LISTING.contains(&first) => {
                let has_operand = rest.first().is_some_and(|it| *it != "-p" && !it.contains('>'));
                names.extend((!has_operand).then_some(ALL));
            }
            _ => {}
        }
    }
    names.retain(|it| it.starts_with(|it: char| !it.is_ascii_digit()));
    (names.len() <= NAMES_MAX).then(|| names.into_iter().map(str::to_owned).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shell_reads_the_variables_that_its_text_names() {
        let names = |text| names_in(text).map(|it| Vec::from_iter(it).join(" "));
        assert_eq!(names("find . -name a > b").as_deref(), Some(""));
        assert_eq!(names("echo \"${A}\"$((B + 1))").as_deref(), Some("A B"));
        assert_eq!(names("# set or eval\nset -e; export A=${B+set} $1").as_deref(), Some("B"));
        for text in ["set", "if export -p; then :; fi", "set > a"] {
            assert_eq!(names(text).as_deref(), Some("*"), "{text}");
        }
        for text in ["a; . ./b", "eval echo \\$$1", "echo $(($a + 1))"] {
            assert_eq!(names(text), None, "{text}");
        }
    }
}
