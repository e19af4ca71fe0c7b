//! The width of the terminal, which Cargo passes to rustc. It changes only messages, and only those that do not fit.

use serde_json::Value;

const OPTION: &str = "--diagnostic-width=";

/// Width that rustc assumes without the option and without a terminal.
const DEFAULT: usize = 140;

/// Upper bound of the columns before a line of source: its number, and the marks of spans that have several lines.
const MARGIN: usize = 16;

/// Columns that rustc prints for a tab.
const TAB: usize = 4;

/// Removes the width from the arguments, and returns it.
pub(super) fn remove(words: &mut Vec<String>) -> Option<u16> {
    let at = words.iter().position(|word| word.starts_with(OPTION))?;
    let width = words[at][OPTION.len()..].parse().ok()?;
    words.remove(at);
    Some(width)
}

/// Returns the argument with which rustc fits its messages into a terminal, if these messages may depend on it.
pub fn width_argument(width: u16, messages: &[u8]) -> Option<String> {
    let columns = DEFAULT.min(width.into());
    let mut lines = messages.split(|byte| *byte == b'\n');
    let may_change = |line: &[u8]| {
        memchr::memmem::find(line, br#""spans":[{"#).is_some()
            && !serde_json::from_slice(line).is_ok_and(|message| fits("", &message, columns))
    };
    lines.any(may_change).then(|| format!("{OPTION}{width}"))
}

/// Returns true if rustc would cut no line of source and abbreviate no type in a part of a message. It abbreviates types
/// from two thirds of the width on. A character has at least as many bytes as columns.
fn fits(key: &str, value: &Value, columns: usize) -> bool {
    match (key, value) {
        (_, Value::Object(fields)) => fields.iter().all(|(key, it)| fits(key, it, columns)),
        (_, Value::Array(items)) => items.iter().all(|it| fits(key, it, columns)),
        ("text", Value::String(line)) => {
            MARGIN + line.len() + (TAB - 1) * line.matches('\t').count() <= columns
        }
        ("message" | "label", Value::String(text)) => {
            let mut quoted = text.split('`').skip(1).step_by(2);
            quoted.all(|it| it.len() < columns / 2 && !it.contains("..."))
        }
        _ => true,
    }
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use mesh_tests::Random;

    use super::*;

    /// Returns a function with a warning, whose lines have random lengths.
    fn function(random: &mut Random) -> String {
        let mut some = |text: &str, most| text.repeat(random.below(most) as usize);
        let (indent, name, comment) =
            (some(" ", 30) + &some("\t", 4), some("n", 40), some("é", 30));
        let nested = "Option<".repeat(name.len() / 4) + "u8" + &">".repeat(name.len() / 4);
        let body = match random.below(4) {
            0 => format!("{indent}let x{name} = 1; // {comment}"),
            1 => {
                format!("{indent}let _ = (\n1 /* {comment} */ +\n{indent}2); if ({{\ntrue }}) {{}}")
            }
            2 => format!("type T = {nested};\nlet x: T = None;\n{indent}(&x).clone();\ndrop(&x);"),
            _ => format!("{indent}unsafe {{}}{}", " ".repeat(2 * name.len())),
        };
        format!("pub fn f() {{\n{body}\n}}\n")
    }

    #[test]
    fn messages_that_need_no_width_are_those_of_rustc_at_that_width() {
        let (mut random, directory) = (Random::of(1), tempfile::tempdir().unwrap());
        let messages = |option: Option<String>| {
            let mut rustc = Command::new("rustc");
            rustc.args(["a.rs", "--crate-type=lib", "--emit=metadata", "--error-format=json"]);
            rustc.arg("--json=diagnostic-rendered-ansi").args(option).current_dir(&directory);
            rustc.output().unwrap().stderr
        };
        let (mut spared, mut changed) = (0, 0);
        for _ in 0..mesh_tests::rounds(40) {
            let (source, width) = (function(&mut random), 40 + random.below(120) as u16);
            std::fs::write(directory.path().join("a.rs"), &source).unwrap();
            let (usual, fitted) = (messages(None), messages(Some(format!("{OPTION}{width}"))));
            let is_needed = width_argument(width, &usual).is_some();
            assert!(!usual.is_empty() && (is_needed || usual == fitted), "{width}\n{source}");
            spared += u32::from(!is_needed);
            changed += u32::from(usual != fitted);
        }
        assert!(spared >= 5 && changed >= 5, "{spared}, {changed}");
    }
}
