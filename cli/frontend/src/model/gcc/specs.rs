//! The specs of GCC (GCC manual, "Spec Files"): the files that a call reads, and the options that they add to a compile.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use crate::call::options::{self, Invocation, Language, Mode, SYSROOT};
use crate::call::preprocessing::preprocessing;
use crate::call::table::{self, Meaning};
use crate::context::Context;
use crate::model::option_test::NOTHING;
use crate::path_binding::PathBinding;
use crate::reason::{FrontendError, LocalReason, PlanResult};
use crate::toolchain::probe::{self, ToolBinary, named_after};

/// Parts of the names of specs that concern only the linker. The driver shows their effect with `-###`.
const LINK_SPECS: &[&str] = &["link", "lib", "startfile", "endfile"];

/// Beginning of the functions that test for a file.
const TEST: &str = "%:if-exists";

fn unmodelled_specs(path: &str) -> FrontendError {
    LocalReason::Option(format!("-specs={path}")).into()
}

/// Adds the specs of a call, and rejects those with which a compile may use unknown files. Returns true if they may give
/// options to the preprocessor.
pub(super) fn add(
    context: &mut Context<'_>,
    compiler: &mut ToolBinary,
    call: &Invocation,
) -> PlanResult<bool> {
    // The driver must not get a placeholder.
    for path in call.specs.iter().filter(|path| path.starts_with('/')) {
        context.configuration(path)?;
    }
    let query = |last| Vec::from_iter(call.search_flags.iter().map(String::as_str).chain([last]));
    let searched = context.prober().ask(compiler, &query("-print-search-dirs"))?;
    let mut names = BTreeSet::from_iter(call.specs.iter().cloned().chain(["specs".to_owned()]));
    let mut new_names = Vec::from_iter(names.iter().cloned());
    let (mut files, mut adds_options) = (BTreeSet::new(), false);
    // Each file that is read may include further ones.
    while !new_names.is_empty() {
        for name in std::mem::take(&mut new_names) {
            if !call.specs.contains(&name) {
                context.view.note_fixed_path(&name, PathBinding::SpecsInclude);
            }
            compiler.depend_on(specs_named(context, call, &searched.stdout, &name)?);
        }
        let printed = context.prober().ask(compiler, &query("-v"))?;
        let paths = named_after("Reading specs from ", &printed.stderr);
        for path in paths.filter(|path| files.insert(path.to_string())) {
            if !path.starts_with('/') {
                return Err(unmodelled_specs(path));
            }
            let text = context.configuration(path)?;
            if !call.sources.is_empty() || call.link_time {
                adds_options |= check_compiles(context, compiler, path, &text)?;
            }
            if call.mode == Mode::Link && text.contains(TEST) {
                // The driver shows the outcome of such a test, but not the file.
                let built_in = context.prober().ask(compiler, &["-dumpspecs"])?;
                if text.lines().any(|it| it.contains(TEST) && !built_in.stdout.contains(it)) {
                    return Err(unmodelled_specs(path));
                }
            }
            new_names.extend(included_in(&text).filter(|name| names.insert(name.clone())));
        }
    }
    Ok(adds_options)
}

/// Returns the existing files that GCC may read for a name of specs. `searched` is the output of `-print-search-dirs`.
fn specs_named(
    context: &Context<'_>,
    call: &Invocation,
    searched: &str,
    name: &str,
) -> PlanResult<Vec<PathBuf>> {
    if name.starts_with('/') {
        return Ok(vec![name.into()]);
    }
    let directories = named_after("libraries: =", searched).flat_map(|all| all.split(':'));
    let of_target = named_after("install: ", searched).map(|it| format!("{it}../{name}"));
    // The driver completes the value of `-B` with a slash only if that directory exists.
    let given = call.tool_flags.iter().filter_map(|flag| flag.strip_prefix("-B"));
    let places = directories.map(|it| format!("{it}{name}")).chain(of_target);
    let places = places.chain(given.map(|it| format!("{it}/{name}")));
    // The query need not run in the directory of the call, and only links get this variable.
    let libraries = context.variable("LIBRARY_PATH").filter(|_| call.mode != Mode::Link);
    let is_hidden = |path: &Path| {
        path.is_relative()
            || libraries.is_some_and(|all| all.split(':').any(|it| path.starts_with(it)))
    };
    let found =
        Vec::from_iter(places.filter(|path| context.call.working_directory.join(path).exists()));
    match found.iter().find(|path| is_hidden(path.as_ref())) {
        Some(path) => Err(unmodelled_specs(path)),
        None => Ok(found.into_iter().map(PathBuf::from).collect()),
    }
}

/// Checks the effect of a file of specs on compiles. Returns true if it has any.
fn check_compiles(
    context: &Context<'_>,
    compiler: &ToolBinary,
    path: &str,
    text: &str,
) -> PlanResult<bool> {
    let built_in = context.prober().ask(compiler, &["-dumpspecs"])?;
    let lines = Vec::from_iter(lines_for_compiles(text, &built_in.stdout));
    let is_plain = |line: &&str| {
        !line.contains(TEST) && !line.contains("%:getenv") && options::are_plain_specs(line)
    };
    match lines.iter().all(is_plain) {
        true => Ok(!lines.is_empty()),
        false => Err(unmodelled_specs(path)),
    }
}

/// Returns the names after `%include` and `%include_noerr`.
fn included_in(text: &str) -> impl Iterator<Item = String> {
    named_after("%include", text)
        .filter_map(|rest| Some(rest.split_once('<')?.1.split_once('>')?.0.to_owned()))
}

/// Returns the lines of specs that may change a compile. Those of an installation are mostly a copy of the built-in ones,
/// some of which have more options at their ends.
fn lines_for_compiles<'t>(text: &'t str, built_in: &'t str) -> impl Iterator<Item = &'t str> {
    let built_in = BTreeSet::from_iter(built_in.lines().map(str::trim_end));
    let mut is_for_linker = false;
    text.lines().map(str::trim_end).filter_map(move |line| {
        if line.is_empty() || line.starts_with('*') {
            is_for_linker = LINK_SPECS.iter().any(|part| line.contains(part));
        }
        let is_skipped = line.starts_with('#') || line.starts_with("%include");
        if is_for_linker || is_skipped || built_in.contains(line) {
            return None;
        }
        let mut additions = built_in.iter().rev().filter_map(|known| line.strip_prefix(known));
        Some(additions.find(|rest| rest.starts_with(' ')).unwrap_or(line))
    })
}

/// Options that specs give to the preprocessor.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Added {
    pub(super) directories: Vec<String>,
    pub(super) forced: Vec<String>,
    pub(super) defines: Vec<String>,
}

/// Asks the driver what it adds to a call with these words. Specs may depend on any option, on the stage and on the
/// language.
pub(super) fn preprocessor_options(
    context: &Context<'_>,
    compiler: &ToolBinary,
    call: &Invocation,
    words: &[String],
) -> PlanResult<Added> {
    let mut arguments = vec!["-###"];
    arguments.extend(match call.mode {
        Mode::Preprocess if !call.syntax_only => Some("-E"),
        Mode::Assembly => Some("-S"),
        Mode::Object => Some("-c"),
        Mode::Preprocess | Mode::Link => None,
    });
    // Without these words, the calls of a build share a few answers.
    let is_shared = |it: &Word<'_>| {
        it.meaning.is_some_and(|meaning| {
            !meaning.is_for_preprocessor()
                && !matches!(meaning, Meaning::Language | Meaning::ModuleMapper)
        })
    };
    let given = preprocessing(words, call, None);
    arguments.extend(grouped(&given).filter(is_shared).flat_map(|it| it.all));
    for source in &call.sources {
        let language = match source.language {
            Language::C => "c",
            Language::Cxx => "c++",
            Language::AssemblerWithCpp => "assembler-with-cpp",
            _ => continue,
        };
        arguments.extend(["-x", language, NOTHING]);
    }
    let mut added = Added::default();
    if arguments.last() != Some(&NOTHING) {
        return Ok(added);
    }
    let printed = context.prober().ask(compiler, &arguments)?;
    if !printed.success {
        return Err(LocalReason::Unclear("the driver rejects the options of the call").into());
    }
    let sysroot = || {
        let own = || context.prober().line(compiler, &["-print-sysroot"]).ok()?;
        call.search_value(SYSROOT).map(str::to_owned).or_else(own).unwrap_or_default()
    };
    for line in printed.stderr.lines().filter(|it| it.starts_with(' ') && it.contains(NOTHING)) {
        added.add(&probe::words(line), sysroot);
    }
    // The text of specs is not relocated.
    for text in added.directories.iter().chain(&added.forced).chain(&added.defines) {
        context.view.note_fixed_path(text, PathBinding::SpecsPath);
    }
    Ok(added)
}

impl Added {
    /// Adds the options in a command that the driver would run.
    fn add(&mut self, command: &[String], sysroot: impl Fn() -> String) {
        let command = Vec::from_iter(command.iter().map(String::as_str));
        for Word { meaning, value, .. } in grouped(&command) {
            match meaning {
                Some(Meaning::Define) => self.defines.push(value.to_owned()),
                Some(Meaning::ForcedInclude) => self.forced.push(value.to_owned()),
                Some(meaning) if meaning.is_for_preprocessor() => {
                    let rest = value.strip_prefix('=').or_else(|| value.strip_prefix("$SYSROOT"));
                    self.directories
                        .push(rest.map_or_else(|| value.to_owned(), |it| sysroot() + it));
                }
                _ => {}
            }
        }
    }
}

/// A file, or an option with its value.
struct Word<'w> {
    meaning: Option<Meaning>,
    value: &'w str,
    /// One or two arguments.
    all: &'w [&'w str],
}

fn grouped<'w>(mut rest: &'w [&'w str]) -> impl Iterator<Item = Word<'w>> {
    std::iter::from_fn(move || {
        let row = table::row(rest.first()?);
        let is_separate = row.is_some_and(|((_, form, _), joined)| form.is_separate(joined));
        let all;
        (all, rest) = rest.split_at(rest.len().min(1 + usize::from(is_separate)));
        let value = all.get(1).copied().or(row.map(|(_, joined)| joined)).unwrap_or_default();
        Some(Word { meaning: row.map(|((.., meaning), _)| meaning), value, all })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_new_specs_for_compiles_are_checked() {
        let built_in = "*cpp:\n%{MD:-MD %b.d}\n\n*link:\n-m elf\n";
        let text =
            "%include <more>\n*cpp:\n%{MD:-MD %b.d}\n\n*link:\n-rpath /x\n\n.c:\n-include y\n";
        assert_eq!(Vec::from_iter(lines_for_compiles(text, built_in)), [".c:", "-include y"]);
    }

    #[test]
    fn only_the_addition_to_a_built_in_line_is_checked() {
        let built_in = "*cc1:\n%{coverage:-ftest-coverage}\n";
        let text = "*cc1:\n%{coverage:-ftest-coverage} -isystem /x\n";
        assert_eq!(Vec::from_iter(lines_for_compiles(text, built_in)), [" -isystem /x"]);
    }

    #[test]
    fn the_options_of_a_printed_command_are_found() {
        let line = " cc1 -quiet -iprefix /p -isystem =/nano -I/i -D A=1 -include f.h -idirafter /z";
        let mut added = Added::default();
        added.add(&probe::words(line), || "/root".to_owned());
        assert_eq!(added.directories, ["/root/nano", "/i", "/z"]);
        assert_eq!((added.forced, added.defines), (vec!["f.h".into()], vec!["A=1".into()]));
    }
}
