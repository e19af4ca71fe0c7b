//! Model of `objcopy`, which copies one file to another, or changes it in place (GNU objcopy
//! manual).

use super::family::Family;
use super::finish_utility;
use crate::context::Context;
use crate::path_binding::{PathBinding, PathDependence};
use crate::plan::PlannedThunk;
use crate::reason::{LocalReason, PlanResult};

#[derive(Debug, Default, PartialEq, Eq)]
struct Arguments {
    source: String,
    output: Option<String>,
    /// Other files that it reads.
    inputs: Vec<String>,
    /// True if symbols get the path of the source as their name.
    names_source: bool,
    /// True if the output may have another format than the source.
    converts: bool,
    deterministic: Option<bool>,
}

/// Options without a value.
const FLAGS: &[&str] = &[
    "-M",
    "-S",
    "-X",
    "-g",
    "-v",
    "-w",
    "-x",
    "--compress-debug-sections",
    "--decompress-debug-sections",
    "--discard-all",
    "--discard-locals",
    "--extract-dwo",
    "--extract-symbol",
    "--keep-file-symbols",
    "--keep-section-symbols",
    "--localize-hidden",
    "--merge-notes",
    "--no-change-warnings",
    "--no-merge-notes",
    "--only-keep-debug",
    "--strip-all",
    "--strip-debug",
    "--strip-dwo",
    "--strip-unneeded",
    "--verbose",
    "--weaken",
    "--wildcard",
];

/// Options with a value that names no file.
const VALUES: &[&str] = &[
    "-B",
    "-F",
    "-G",
    "-I",
    "-K",
    "-L",
    "-N",
    "-O",
    "-R",
    "-W",
    "-j",
    "--add-symbol",
    "--adjust-vma",
    "--binary-architecture",
    "--change-addresses",
    "--change-section-address",
    "--change-section-lma",
    "--change-section-vma",
    "--gap-fill",
    "--globalize-symbol",
    "--input-target",
    "--keep-global-symbol",
    "--keep-section",
    "--keep-symbol",
    "--localize-symbol",
    "--only-section",
    "--output-target",
    "--pad-to",
    "--prefix-alloc-sections",
    "--prefix-sections",
    "--prefix-symbols",
    "--redefine-sym",
    "--remove-relocations",
    "--remove-section",
    "--rename-section",
    "--set-section-alignment",
    "--set-section-flags",
    "--set-start",
    "--srec-len",
    "--strip-symbol",
    "--strip-unneeded-symbol",
    "--target",
    "--weaken-symbol",
];

const DEBUG_LINK: &str = "--add-gnu-debuglink";

/// Options whose value is a file, or a section and a file.
const FILES: &[&str] = &[DEBUG_LINK, "--add-section", "--update-section"];

fn parse(words: &[String]) -> PlanResult<Arguments> {
    let mut found = Arguments::default();
    let mut files = Vec::new();
    let mut words = words.iter();
    while let Some(word) = words.next() {
        if !word.starts_with('-') {
            files.push(word.clone());
            continue;
        }
        let (option, joined) = match word.split_once('=') {
            Some((option, value)) if option.starts_with("--") => (option, Some(value)),
            _ if word.starts_with("--") || !word.is_char_boundary(2) => (word.as_str(), None),
            _ => (&word[..2], Some(&word[2..]).filter(|value| !value.is_empty())),
        };
        match option {
            "-D" | "--enable-deterministic-archives" => found.deterministic = Some(true),
            "-U" | "--disable-deterministic-archives" => found.deterministic = Some(false),
            _ if FLAGS.contains(&option) && (joined.is_none() || option.starts_with("--")) => {}
            _ if VALUES.contains(&option) || FILES.contains(&option) => {
                let value = joined.or_else(|| words.next().map(String::as_str));
                let value = value.ok_or_else(|| LocalReason::MissingArgument(word.clone()))?;
                found.names_source |=
                    value == "binary" && !matches!(option, "-O" | "--output-target");
                found.converts |=
                    matches!(option, "-F" | "-I" | "-O") || option.ends_with("target");
                if FILES.contains(&option) {
                    let file = value.split_once('=').map_or(value, |(_, file)| file);
                    found.inputs.push(file.to_owned());
                }
            }
            // `-p` preserves the times of files, which is not modelled.
            _ => return Err(LocalReason::Option(word.clone()).into()),
        }
    }
    let mut files = files.into_iter();
    found.source = files.next().ok_or(LocalReason::Unclear("objcopy without a file"))?;
    found.output = files.next();
    match files.next() {
        Some(_) => Err(LocalReason::Unclear("objcopy with three files").into()),
        None => Ok(found),
    }
}

pub(super) fn plan(mut context: Context<'_>, words: Vec<String>) -> PlanResult<PlannedThunk> {
    let arguments = parse(&words)?;
    // The link has a checksum of the file, which differs between the copies of a project.
    if context.maps_paths() && words.iter().any(|word| word.starts_with(DEBUG_LINK)) {
        return Err(LocalReason::Option(DEBUG_LINK.to_owned()).into());
    }
    for file in arguments.inputs.iter().chain(arguments.converts.then_some(&arguments.source)) {
        let (resolved, _) = context.input(file)?;
        context.check_embedded(&resolved.real)?;
    }
    let is_absolute = arguments.source.starts_with('/');
    if arguments.names_source && is_absolute {
        context.depend_on_path(PathDependence::Bound(PathBinding::BinaryInput));
    }
    let target = arguments.output.as_ref().unwrap_or(&arguments.source);
    Family::of(&context)?.copy(&mut context, &arguments.source, target, arguments.deterministic)?;
    finish_utility(context, words, "objcopy", target)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(line: &str) -> PlanResult<Arguments> {
        parse(&line.split_whitespace().map(str::to_owned).collect::<Vec<_>>())
    }

    #[test]
    fn files_are_parsed() {
        let found = parsed("-O binary -R .note --strip-all --gap-fill 0 a b").unwrap();
        assert_eq!((&*found.source, found.output.as_deref()), ("a", Some("b")));
        assert!(!found.names_source);
        let found = parsed("--add-gnu-debuglink=a.debug --add-section .x=y -j.text a").unwrap();
        assert_eq!((found.inputs, found.output), (vec!["a.debug".into(), "y".into()], None));
        assert!(parsed("-Ibinary -Oelf64-x86-64 -B i386 a b").unwrap().names_source);
    }

    #[test]
    fn unmodelled_calls_are_local() {
        for line in [
            "",
            "a b c",
            "-p a",
            "--info",
            "--dump-section .x=y a",
            "--keep-symbols=x a",
            "-O",
            "-Sg a",
        ] {
            assert!(parsed(line).is_err(), "{line}");
        }
    }
}
