//! Options that only choose whether the messages of a compiler have colours.

use super::table::{self, Meaning};

/// The choice of a call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Colours {
    Always,
    /// On a terminal.
    Auto,
    Never,
}

/// Returns the choice of a call, and the positions of the options that make it. Returns `None` if another option changes
/// the form of its messages.
pub(crate) fn choice(words: &[String], is_clang: bool) -> Option<(Colours, Vec<usize>)> {
    let (mut choice, mut places, mut at) = (Colours::Auto, Vec::new(), 0);
    while let Some(word) = words.get(at) {
        let row = table::row(word).filter(|_| word.starts_with('-'));
        if matches!(row, Some(((_, _, Meaning::Colour), _))) {
            choice = match word.as_str() {
                "-fdiagnostics-color" | "-fdiagnostics-color=always" => Colours::Always,
                "-fdiagnostics-color=auto" => Colours::Auto,
                "-fdiagnostics-color=never" | "-fno-diagnostics-color" => Colours::Never,
                "-fcolor-diagnostics" if is_clang => Colours::Always,
                "-fno-color-diagnostics" if is_clang => Colours::Never,
                // It has an effect only on Windows.
                "-fansi-escape-codes" if is_clang => choice,
                _ => return None,
            };
            places.push(at);
        }
        at += 1 + usize::from(row.is_some_and(|((_, form, _), joined)| form.is_separate(joined)));
    }
    Some((choice, places))
}

/// Returns true if these arguments of a compiler turn off the colours of its messages, also on a terminal.
pub fn refuses_colours(arguments: &[String]) -> bool {
    matches!(choice(arguments, true), Some((Colours::Never, _)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_option_chooses_and_values_are_no_options() {
        let of = |line: &str| choice(&Vec::from_iter(line.split(' ').map(str::to_owned)), false);
        assert_eq!(of("-c a.c"), Some((Colours::Auto, vec![])));
        let both = "-fdiagnostics-color -c -fno-diagnostics-color -o -fdiagnostics-color";
        assert_eq!(of(both), Some((Colours::Never, vec![0, 2])));
        for other in ["-fcolor-diagnostics", "-fdiagnostics-color=no", "-fdiagnostics-plain-output"]
        {
            assert_eq!(of(&format!("-fdiagnostics-color {other}")), None);
        }
    }
}
