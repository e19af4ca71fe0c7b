//! Macros whose value is the name of a header.
//!
//! They are read only if there is a computed include. All definitions of a file are kept, including
//! those whose value cannot be a header or another macro.

use foldhash::{HashMap, HashSet};

use super::{Operand, is_word_char, readings};

/// Definitions in one text, by macro.
pub(crate) type Macros = HashMap<Box<str>, Vec<Operand>>;

/// Maximum number of macros that the value of one macro may depend on.
const MACROS_MAX: usize = 1024;

/// Returns every macro that `bytes` define.
pub(crate) fn macros(bytes: &[u8]) -> Macros {
    let mut found = Macros::default();
    for_each_directive(bytes, |word, rest| {
        if word == "define" {
            define(&mut found, after_comments(rest));
        }
    });
    found
}

/// Calls `take` with the name of each directive and the rest of its line. Continued lines are
/// joined.
pub(crate) fn for_each_directive(bytes: &[u8], mut take: impl FnMut(&str, &str)) {
    for bytes in readings(bytes) {
        let text = String::from_utf8_lossy(&bytes).replace("\\\r\n", " ").replace("\\\n", " ");
        for line in text.lines() {
            // A line may begin within a comment.
            let after_comment = line.split_once("*/").map(|(_, rest)| rest);
            for line in [line].into_iter().chain(after_comment).map(after_comments) {
                let Some(line) = line.strip_prefix('#').or_else(|| line.strip_prefix("%:")) else {
                    continue;
                };
                let line = after_comments(line);
                let (word, rest) =
                    line.split_at(line.find(|c| !is_word_char(c)).unwrap_or(line.len()));
                take(word, rest);
            }
        }
    }
}

/// Returns a text without the blanks and comments at its beginning.
fn after_comments(mut text: &str) -> &str {
    while let Some((_, rest)) =
        text.trim_start().strip_prefix("/*").and_then(|it| it.split_once("*/"))
    {
        text = rest;
    }
    text.trim_start()
}

/// Records a definition, given as the text after `#define`.
fn define(found: &mut Macros, definition: &str) {
    let end = definition.find(|c| !is_word_char(c)).unwrap_or(definition.len());
    let (name, body) = definition.split_at(end);
    let operand = if body.starts_with('(') { Operand::Opaque } else { body_operand(body) };
    found.entry(name.into()).or_default().push(operand);
}

/// Returns the directive that is equivalent to `-D` with this argument.
pub(crate) fn directive_of_option(argument: &str) -> String {
    match argument.split_once('=') {
        Some((name, body)) => format!("#define {name} {}\n", body.replace('\n', " ")),
        None => format!("#define {argument} 1\n"),
    }
}

fn body_operand(body: &str) -> Operand {
    let mut body = body.trim();
    for opener in ["/*", "//"] {
        // Remove a comment after the name, but not a `//` inside a quoted name.
        if let Some(at) = body.rfind(opener)
            && !body[at..].contains(['"', '>'])
        {
            body = body[..at].trim_end();
        }
    }
    let inner = |open: char, close: char| {
        body.strip_prefix(open)
            .and_then(|rest| rest.strip_suffix(close))
            .filter(|name| !name.is_empty() && !name.contains([open, close]))
    };
    if let Some(name) = inner('"', '"') {
        return Operand::Quote(name.into());
    }
    if let Some(name) = inner('<', '>') {
        return Operand::Angle(name.into());
    }
    let is_word = !body.is_empty()
        && !body.starts_with(|c: char| c.is_ascii_digit())
        && body.chars().all(|c| c.is_alphanumeric() || c == '_');
    if is_word { Operand::Macro(body.into()) } else { Operand::Opaque }
}

/// Possible values of a macro in an include.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum MacroValue {
    /// One of these headers, depending on which definition is active.
    Headers(Vec<Operand>),
    /// The macro has no definition. The include is in a branch that is not taken, or an error.
    Undefined,
    /// One of the definitions cannot be resolved.
    Unclear,
}

/// Predefined macros whose value is a file.
const BUILT_IN: &[&str] = &["__FILE__", "__BASE_FILE__"];

/// Returns the possible values of the macro `name`.
pub(crate) fn macro_value(all: &[&Macros], name: &str) -> MacroValue {
    if !BUILT_IN.contains(&name) && !all.iter().any(|macros| macros.contains_key(name)) {
        return MacroValue::Undefined;
    }
    let mut headers = Vec::new();
    match collect(all, name, &mut headers, &mut HashSet::default()) {
        Some(()) if !headers.is_empty() => MacroValue::Headers(headers),
        _ => MacroValue::Unclear,
    }
}

/// Collects the headers that `name` leads to. Visits each macro once, because the number of ways
/// through macros with several definitions each is exponential.
fn collect<'m>(
    all: &[&'m Macros],
    name: &'m str,
    headers: &mut Vec<Operand>,
    followed: &mut HashSet<&'m str>,
) -> Option<()> {
    if !followed.insert(name) {
        return Some(());
    }
    if followed.len() > MACROS_MAX {
        return None;
    }
    let definitions: Vec<&Operand> =
        all.iter().filter_map(|macros| macros.get(name)).flatten().collect();
    if definitions.is_empty() {
        return None;
    }
    for operand in definitions {
        match operand {
            Operand::Macro(next) => collect(all, next, headers, followed)?,
            Operand::Opaque => return None,
            header if headers.contains(header) => {}
            header => headers.push(header.clone()),
        }
    }
    Some(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn quote(name: &str) -> Operand {
        Operand::Quote(name.into())
    }

    #[test]
    fn all_definitions_are_candidates() {
        let source =
            b"#define A \"a.h\"\n# define B A /* why */\n#define A <b/c.h>\n#define C(x) x\n";
        let given = ["D=\"d.h\"", "E"].map(directive_of_option).concat();
        let given = macros(given.as_bytes());
        let found = macros(source);
        let all = [&found, &given];
        let angle = Operand::Angle("b/c.h".into());
        assert_eq!(macro_value(&all, "B"), MacroValue::Headers(vec![quote("a.h"), angle]));
        assert_eq!(macro_value(&all, "D"), MacroValue::Headers(vec![quote("d.h")]));
        for unclear in ["C", "E", "__FILE__"] {
            assert_eq!(macro_value(&all, unclear), MacroValue::Unclear, "{unclear}");
        }
        assert_eq!(macro_value(&all, "F"), MacroValue::Undefined);
    }

    #[test]
    fn comments_and_digraphs_hide_no_definition() {
        for start in ["%:define", "/* a\n*/ #define", "#/**/define/**/", "#def\\\nine"] {
            let found = macros(format!("{start} A \"a.h\"\n").as_bytes());
            assert_eq!(macro_value(&[&found], "A"), MacroValue::Headers(vec![quote("a.h")]));
        }
    }

    #[test]
    fn a_cycle_of_macros_is_unclear() {
        let found = macros(b"#define A B\n#define B A\n");
        assert_eq!(macro_value(&[&found], "A"), MacroValue::Unclear);
    }

    /// Each further macro doubles the number of ways.
    #[test]
    fn macros_that_are_defined_twice_are_followed_once() {
        let define = |from: u32| format!("#define M{from} M{}\n", from + 1).repeat(2);
        let source: String = (0..30).map(define).collect();
        let found = macros((source + "#define M30 <a.h>\n").as_bytes());
        let header = Operand::Angle("a.h".into());
        assert_eq!(macro_value(&[&found], "M0"), MacroValue::Headers(vec![header]));
    }
}
