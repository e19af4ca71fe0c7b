//! Model of the assembler, for direct calls (GNU as manual, "Command-Line Options").

use super::{check_probe, check_temporary, finish_utility};
use crate::call::assembler::is_harmless;
use crate::call::location::compresses;
use crate::context::Context;
use crate::lex::SourceSyntax;
use crate::overwrite::{OutputKind, OverwriteMode};
use crate::path_binding::{PathBinding, PathDependence};
use crate::plan::PlannedThunk;
use crate::reason::{LocalReason, PlanResult};
use crate::scan::{self, SearchPath, Unit};

#[derive(Debug, Default, PartialEq, Eq)]
struct Arguments {
    sources: Vec<String>,
    directories: Vec<String>,
    output: Option<String>,
    dependencies: Option<String>,
}

fn parse(words: &[String]) -> PlanResult<Arguments> {
    let mut found = Arguments::default();
    let mut words = words.iter();
    while let Some(word) = words.next() {
        let mut value = |joined: &str| match joined {
            "" => words.next().cloned().ok_or_else(|| LocalReason::MissingArgument(word.clone())),
            joined => Ok(joined.to_owned()),
        };
        match word.as_str() {
            "-" | "--" => return Err(LocalReason::StandardInput.into()),
            "--MD" => found.dependencies = Some(value("")?),
            "--defsym" | "--debug-prefix-map" => drop(value("")?),
            "-v" | "--version" | "-version" | "--help" | "--target-help" | "-V"
            | "--statistics" => {
                return Err(LocalReason::Question(word.clone()).into());
            }
            word if is_harmless(word) => {}
            word if word.starts_with("-I") => found.directories.push(value(&word[2..])?),
            word if word.starts_with("-o") => found.output = Some(value(&word[2..])?),
            word if word.starts_with("-a") => {
                return Err(LocalReason::StandardOutput(word.to_owned()).into());
            }
            word if word.starts_with('-') => {
                return Err(LocalReason::UnknownOption(word.to_owned()).into());
            }
            _ => found.sources.push(word.clone()),
        }
    }
    if found.sources.is_empty() {
        return Err(LocalReason::StandardInput.into());
    }
    Ok(found)
}

pub(super) fn plan(mut context: Context<'_>, words: Vec<String>) -> PlanResult<PlannedThunk> {
    let arguments = parse(&words)?;
    for source in &arguments.sources {
        check_probe(source)?;
        check_temporary(&context, source)?;
    }
    let debugs = |word: &str| ["-g", "--g", "--debug"].iter().any(|it| word.starts_with(it));
    if words.iter().any(|word| debugs(word) || compresses(word)) {
        // Debug information contains the working directory.
        context.depend_on_path(PathDependence::Bound(PathBinding::OpaqueFormat));
    }
    let mut search = SearchPath::default();
    for directory in &arguments.directories {
        search.assembler.extend(context.directory(directory));
    }
    let sources = arguments.sources.iter().map(String::as_str).collect();
    let unit = Unit::new(&search, sources, SourceSyntax::Assembler);
    scan::add(&mut context, &unit, &|_, _| Ok(String::new()))?;
    let output = arguments.output.as_deref().unwrap_or("a.out");
    context.output("out", output, OutputKind::file(OverwriteMode::ReplaceUnlessEmpty))?;
    if let Some(file) = &arguments.dependencies {
        context.output("list", file, OutputKind::file(OverwriteMode::InPlace))?;
    }
    let subject = arguments.sources.join(" ");
    finish_utility(context, words, "as", &subject)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(line: &str) -> PlanResult<Arguments> {
        parse(&line.split_whitespace().map(str::to_owned).collect::<Vec<_>>())
    }

    #[test]
    fn sources_and_output_are_parsed() {
        let found =
            parsed("--64 -I inc -Iother --defsym X=1 -mtune=generic -g a.s -o a.o").unwrap();
        assert_eq!(found.sources, ["a.s"]);
        assert_eq!(found.directories, ["inc", "other"]);
        assert_eq!(found.output.as_deref(), Some("a.o"));
    }

    #[test]
    fn unmodelled_calls_are_local() {
        for line in ["", "-", "--version", "-al a.s", "--frob a.s", "a.s -o"] {
            assert!(parsed(line).is_err(), "{line}");
        }
    }
}
