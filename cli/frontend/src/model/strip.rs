//! Model of the symbol remover, which changes files in place or writes to `-o`.

use super::family::Family;
use super::finish_utility;
use crate::context::Context;
use crate::plan::PlannedThunk;
use crate::reason::{LocalReason, PlanResult};

#[derive(Debug, Default, PartialEq, Eq)]
struct Arguments {
    files: Vec<String>,
    output: Option<String>,
    deterministic: Option<bool>,
}

fn parse(words: &[String]) -> PlanResult<Arguments> {
    const EXACT: &[&str] = &[
        "-s",
        "--strip-all",
        "-g",
        "-S",
        "-d",
        "--strip-debug",
        "--strip-dwo",
        "--strip-unneeded",
        "--only-keep-debug",
        "-M",
        "--merge-notes",
        "--no-merge-notes",
        "-x",
        "--discard-all",
        "-X",
        "--discard-locals",
        "--keep-file-symbols",
        "--keep-section-symbols",
        "-w",
        "--wildcard",
        "-v",
        "--verbose",
    ];
    const SEPARATE: &[&str] = &["-N", "-K", "-R", "-F", "-I", "-O"];
    const PREFIXES: &[&str] = &[
        "--strip-symbol=",
        "--keep-symbol=",
        "--remove-section=",
        "--keep-section=",
        "--remove-relocations=",
        "--target=",
        "--input-target=",
        "--output-target=",
    ];
    let mut found = Arguments::default();
    let mut words = words.iter();
    while let Some(word) = words.next() {
        let mut next =
            || words.next().cloned().ok_or_else(|| LocalReason::MissingArgument(word.clone()));
        match word.as_str() {
            "-o" => found.output = Some(next()?),
            "-D" | "--enable-deterministic-archives" => found.deterministic = Some(true),
            "-U" | "--disable-deterministic-archives" => found.deterministic = Some(false),
            word if EXACT.contains(&word) || PREFIXES.iter().any(|p| word.starts_with(p)) => {}
            word if SEPARATE.contains(&word) => drop(next()?),
            // `-p` preserves the times of files, which is not modelled.
            word if word.starts_with('-') => {
                return Err(LocalReason::Option(word.to_owned()).into());
            }
            _ => found.files.push(word.clone()),
        }
    }
    if found.files.is_empty() || (found.output.is_some() && found.files.len() > 1) {
        return Err(LocalReason::Unclear("strip without files, or -o with several").into());
    }
    Ok(found)
}

pub(super) fn plan(mut context: Context<'_>, words: Vec<String>) -> PlanResult<PlannedThunk> {
    let arguments = parse(&words)?;
    let family = Family::of(&context)?;
    for file in &arguments.files {
        let target = arguments.output.as_ref().unwrap_or(file);
        family.copy(&mut context, file, target, arguments.deterministic)?;
    }
    let subject = arguments.files.join(" ");
    finish_utility(context, words, "strip", &subject)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(line: &str) -> PlanResult<Arguments> {
        parse(&line.split_whitespace().map(str::to_owned).collect::<Vec<_>>())
    }

    #[test]
    fn files_and_output_are_parsed() {
        let found = parsed("-s -R .comment --strip-unneeded -o out prog").unwrap();
        assert_eq!((found.files, found.output), (vec!["prog".to_owned()], Some("out".to_owned())));
        assert_eq!(parsed("a b").unwrap().files.len(), 2);
        for line in ["", "-o x a b", "-p a", "--info", "-o"] {
            assert!(parsed(line).is_err(), "{line}");
        }
    }
}
