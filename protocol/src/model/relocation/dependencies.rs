//! Replacement of paths in the dependency files that compilers write with `-MD`.
//!
//! Compilers break the lines of these files before they get too long. If a path gets another
//! length, the lines therefore end at other places. The file is only converted if one of the known
//! layouts gives exactly the original text.

/// Layout of a compiler.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Layout {
    /// GCC, `libcpp/mkdeps.cc`.
    Gcc,
    /// clang, `lib/Frontend/DependencyFile.cpp`.
    Clang,
}

/// Maximum length of a line in GCC's layout.
const GCC_COLUMNS: usize = 72;
/// Maximum length of a line in clang's layout.
const CLANG_COLUMNS: usize = 75;

/// One rule: targets and dependencies, as written. Without targets, it is an empty line.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Rule<'t> {
    targets: Vec<&'t str>,
    dependencies: Vec<&'t str>,
}

/// Converts all paths of a dependency file. Returns `None` if the file does not have this layout.
pub(super) fn replace(
    text: &str,
    layout: Layout,
    convert: impl Fn(&str) -> String,
) -> Option<String> {
    let rules = parse(text)?;
    let write = |word: &dyn Fn(&str) -> String| {
        let words = |words: &[&str]| words.iter().map(|it| word(it)).collect::<Vec<_>>();
        layout.write(rules.iter().map(|rule| (words(&rule.targets), words(&rule.dependencies))))
    };
    (write(&str::to_owned) == text).then(|| write(&convert))
}

fn parse(text: &str) -> Option<Vec<Rule<'_>>> {
    let mut rules = Vec::new();
    let mut words = Vec::new();
    let mut targets = None;
    for line in text.strip_suffix('\n')?.split('\n') {
        let (line, is_continued) = match line.strip_suffix(" \\") {
            Some(line) => (line, true),
            None => (line, false),
        };
        for word in words_of(line) {
            match word.strip_suffix(':') {
                Some(target) if targets.is_none() => {
                    words.push(target);
                    targets = Some(std::mem::take(&mut words));
                }
                _ => words.push(word),
            }
        }
        if line.is_empty() && !is_continued && words.is_empty() {
            rules.push(Rule { targets: Vec::new(), dependencies: Vec::new() });
        } else if !is_continued {
            rules.push(Rule { targets: targets.take()?, dependencies: std::mem::take(&mut words) });
        }
    }
    Some(rules)
}

/// Splits a line at spaces, unless they follow a backslash.
fn words_of(line: &str) -> Vec<&str> {
    let mut words = Vec::new();
    let mut start = 0;
    let bytes = line.as_bytes();
    for at in 0..=bytes.len() {
        let is_end = at == bytes.len() || bytes[at] == b' ' && (at == 0 || bytes[at - 1] != b'\\');
        if is_end {
            if at > start {
                words.push(&line[start..at]);
            }
            start = at + 1;
        }
    }
    words
}

impl Layout {
    fn write(self, rules: impl Iterator<Item = (Vec<String>, Vec<String>)>) -> String {
        let mut text = String::new();
        for (targets, dependencies) in rules {
            let mut column = 0;
            for target in &targets {
                self.word(&mut text, &mut column, target, true);
            }
            text.push_str(if targets.is_empty() { "" } else { ":" });
            column += 1;
            for dependency in &dependencies {
                self.word(&mut text, &mut column, dependency, false);
            }
            text.push('\n');
        }
        text
    }

    fn word(self, text: &mut String, column: &mut usize, word: &str, is_target: bool) {
        let length = word.len();
        match self {
            _ if *column == 0 => {}
            Self::Gcc if *column + length > GCC_COLUMNS => {
                text.push_str(" \\\n ");
                *column = 1;
            }
            // clang keeps two columns for a backslash.
            Self::Clang if is_target && *column + length + 2 > CLANG_COLUMNS => {
                text.push_str(" \\\n  ");
                *column = 2;
            }
            Self::Clang if !is_target && *column + length + 3 > CLANG_COLUMNS => {
                text.push_str(" \\\n  ");
                *column = 3;
            }
            _ => {
                text.push(' ');
                *column += 1;
            }
        }
        text.push_str(word);
        *column += length;
    }
}
