//! Macros that test whether a file exists: `#define HAVE(x) __has_include(x)`.
//!
//! Such a macro may be called in any file. If there is one, the directives of all files are read
//! for the arguments of macro calls, and for the macros that each definition uses.

use foldhash::{HashMap, HashSet};

use super::macros::for_each_directive;
use super::{Operand, is_word_char as is_word};

/// Maximum length of a path in Linux.
const NAME_MAX: usize = 4096;

/// Uses of macros in the directives of one file.
#[derive(Debug, Default)]
pub(crate) struct Uses {
    /// First argument of each call, by macro.
    calls: HashMap<Box<str>, Vec<Operand>>,
    /// For each word, the macros whose definitions contain it.
    named_by: HashMap<Box<str>, Vec<Box<str>>>,
    /// Words that are used without arguments, so that the arguments of a later call are unknown.
    loose: HashSet<Box<str>>,
}

/// Reads the directives of a file.
pub(crate) fn uses(bytes: &[u8]) -> Uses {
    let mut uses = Uses::default();
    for_each_directive(bytes, |word, rest| match word {
        "define" => uses.definition(&without_comments(rest)),
        "if" | "elif" => uses.words(&without_comments(rest), None),
        _ => {}
    });
    uses
}

impl Uses {
    fn definition(&mut self, rest: &str) {
        let rest = rest.trim_start();
        let end = rest.find(|c| !is_word(c)).unwrap_or(rest.len());
        let (name, body) = rest.split_at(end);
        let body = match body.strip_prefix('(').and_then(|body| body.split_once(')')) {
            Some((_, body)) => body,
            None => body,
        };
        self.words(body.trim(), Some(name));
    }

    /// Records each word of `text`, which is a condition or the definition of `macro_name`.
    fn words(&mut self, text: &str, macro_name: Option<&str>) {
        let mut rest = text;
        let mut is_after_defined = false;
        while let Some(start) = rest.find(is_word) {
            let (before, from) = rest.split_at(start);
            let is_tested =
                is_after_defined && before.trim_start().trim_start_matches('(').trim().is_empty();
            let end = from.find(|c| !is_word(c)).unwrap_or(from.len());
            let (word, after) = from.split_at(end);
            is_after_defined = word == "defined";
            rest = after;
            if is_tested || is_after_defined || word.starts_with(|c: char| c.is_ascii_digit()) {
                continue;
            }
            if let Some(macro_name) = macro_name {
                self.named_by.entry(word.into()).or_default().push(macro_name.into());
            }
            match after.trim_start().strip_prefix('(') {
                Some(argument) => {
                    let calls = self.calls.entry(word.into()).or_default();
                    calls.extend(argument_operand(argument));
                }
                // The definition is an alias.
                None if macro_name.is_some() && text == word => {}
                None => drop(self.loose.insert(word.into())),
            }
        }
    }
}

/// Returns all arguments that `macros` may get, directly or through other macros.
/// Returns `None` if that cannot be determined.
pub(crate) fn arguments(all: &[&Uses], macros: &HashSet<Box<str>>) -> Option<Vec<Operand>> {
    let mut known: HashSet<&str> = HashSet::default();
    let mut next: Vec<&str> = macros.iter().map(AsRef::as_ref).collect();
    let mut operands = Vec::new();
    while let Some(name) = next.pop() {
        if !known.insert(name) {
            continue;
        }
        for uses in all {
            if uses.loose.contains(name) {
                // A macro without parameters may stand alone, because its definition contains the
                // arguments.
                let takes_arguments = all.iter().any(|uses| uses.calls.contains_key(name));
                if macros.contains(name) || takes_arguments {
                    return None;
                }
            }
            next.extend(uses.named_by.get(name).into_iter().flatten().map(AsRef::as_ref));
            operands.extend(uses.calls.get(name).into_iter().flatten().cloned());
        }
    }
    Some(operands)
}

/// Parses the argument of a macro. Returns `None` if it cannot name a file.
fn argument_operand(argument: &str) -> Option<Operand> {
    let argument = argument.trim_start();
    let quoted = |close: char, make: fn(Box<str>) -> Operand| {
        let path = &argument[1..argument.floor_char_boundary(NAME_MAX)];
        let length = path.find(close);
        Some(length.map_or(Operand::Opaque, |length| make(argument[1..=length].into())))
    };
    match argument.chars().next()? {
        '"' => quoted('"', Operand::Quote),
        '<' => quoted('>', Operand::Angle),
        c if c.is_ascii_digit() || c == ')' => None,
        c if is_word(c) => {
            let end = argument.find(|c| !is_word(c)).unwrap_or(argument.len());
            let (word, after) = argument.split_at(end);
            let is_whole = after.trim_start().starts_with([')', ',']);
            Some(if is_whole { Operand::Macro(word.into()) } else { Operand::Opaque })
        }
        _ => Some(Operand::Opaque),
    }
}

fn without_comments(line: &str) -> String {
    let (mut text, mut rest) = (String::with_capacity(line.len()), line);
    while let Some((before, comment)) = rest.split_once("/*") {
        text.extend([before, " "]);
        rest = comment.split_once("*/").map_or("", |(_, after)| after);
    }
    text + rest
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(source: &str, macros: &[&str]) -> Option<Vec<Operand>> {
        let macros = macros.iter().map(|name| (*name).into()).collect();
        let mut found = arguments(&[&uses(source.as_bytes())], &macros)?;
        found.sort_by_key(|operand| format!("{operand:?}"));
        found.dedup();
        Some(found)
    }

    #[test]
    fn the_first_argument_of_each_call_is_found() {
        let quote = |name: &str| Operand::Quote(name.into());
        let source = "#if defined HAVE && HAVE(<a.h>) || defined(HAVE) // HAVE(\n\
                      #elif HAVE /* x */ ( \"b.h\" ) \n#if OTHER(\"c.h\")\n#ifdef HAVE\n";
        let angle = Operand::Angle("a.h".into());
        assert_eq!(of(source, &["HAVE"]), Some(vec![angle, quote("b.h")]));
        assert_eq!(of("#if HAVE(NAME)\n", &["HAVE"]), Some(vec![Operand::Macro("NAME".into())]));
        assert_eq!(of("#if HAVE(x(1))\n#if HAVE(-1)\n", &["HAVE"]), Some(vec![Operand::Opaque]));
        assert_eq!(of("#if HAVE(12)\n HAVE(\"code.h\");\n", &["HAVE"]), Some(vec![]));
    }

    #[test]
    fn calls_through_other_macros_are_found() {
        let quote = |name: &str| Operand::Quote(name.into());
        let source = "#define A(x) HAVE(x)\n#define B A\n#define C B(\"c.h\")\n#if C\n";
        let found = of(source, &["HAVE"]).unwrap();
        assert!(found.contains(&quote("c.h")), "{found:?}");
        assert_eq!(of("#if APPLY(HAVE, \"a.h\")\n", &["HAVE"]), None, "the macro is an argument");
        assert_eq!(of("#define D HAVE\n#if D ( \"d.h\")\n", &["HAVE"]), Some(vec![quote("d.h")]));
    }
}
