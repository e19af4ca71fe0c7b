//! The options of a call that the [evaluation](crate::scan::evaluation) of its directives needs.

use mesh_protocol::name::Digest;

use super::ask_place;
use crate::call::options::Invocation;
use crate::call::preprocessing::writes_files;
use crate::call::table::{self, Meaning};
use crate::context::Context;
use crate::identity::FileStamp;
use crate::lex::SourceSyntax;
use crate::lex::macros::directive_of_option;
use crate::scan::Unit;
use crate::scan::search::SearchLanguage;
use crate::toolchain::dialect::Preprocessor;
use crate::toolchain::native;
use crate::toolchain::probe::ToolBinary;

/// Options that change the tokens of directives, or their meaning.
const OTHER_RULES: &[&str] = &[
    "-fdirectives-only",
    "-fexec-charset",
    "-fms",
    "-fno-dollars",
    "-fpreprocessed",
    "-ftrigraphs",
    "-traditional",
];

/// Returns the preprocessor of a unit, unless only the compiler can evaluate its directives.
pub(super) fn of(
    context: &Context<'_>,
    compiler: &ToolBinary,
    call: &Invocation,
    words: &[String],
    language: SearchLanguage,
    unit: &Unit<'_>,
) -> Option<Preprocessor> {
    let is_usual = unit.syntax == SourceSyntax::C
        && !unit.sources.is_empty()
        && unit.search.unordered.is_empty()
        && call.precompiled.is_none();
    is_usual.then_some(())?;
    let (mut options, mut forced) = (Vec::new(), 0);
    // Drivers pass the options of `-Wp,` after all others.
    let (mut definitions, mut passed) = (String::new(), String::new());
    let mut rest = words.iter().map(String::as_str);
    while let Some(word) = rest.next() {
        let Some(((name, form, meaning), joined)) = table::row(word) else { continue };
        let is_separate = form.is_separate(joined);
        let value = if is_separate { rest.next()? } else { joined };
        match meaning {
            Meaning::Define => definitions += &directive_of_option(value),
            _ if name == "-U" || name.starts_with("--undefine-") => {
                definitions += &undefinition(value)
            }
            Meaning::PreprocessorWords => passed.extend(value.split(',').filter_map(|word| {
                let defined = word.strip_prefix("-D").map(directive_of_option);
                defined.or_else(|| word.strip_prefix("-U").map(undefinition))
            })),
            Meaning::ForcedInclude => forced += 1,
            _ if word.eq_ignore_ascii_case("-fexec-charset=utf-8")
                || word == "-fms-extensions" && !unit.is_clang =>
            {
                options.push(word);
            }
            _ if OTHER_RULES.iter().any(|it| word.starts_with(it) || value.starts_with(it)) => {
                return None;
            }
            _ if may_select_macros(word, meaning) => {
                options.extend([word].into_iter().chain(is_separate.then_some(value)));
            }
            _ => {}
        }
    }
    // A file that the configuration of the compiler includes would be among its predefined macros.
    (forced == unit.forced.len()).then_some(())?;
    options.extend(["-x", language.option()]);
    let directory = context.prober().directory;
    let parts = if unit.is_clang {
        None
    } else {
        Some(parts_of_gcc(context, compiler, call, words, language)?)
    };
    Some(Preprocessor {
        identity: Digest::of(format!("{:?}", (compiler, parts, directory, &options)).as_bytes()),
        options: options.into_iter().map(str::to_owned).collect(),
        definitions: definitions + &passed,
    })
}

/// Returns what can change the macros of GCC while its driver and its options stay the same: the compiler proper, and the
/// meaning of `-march=native`.
fn parts_of_gcc(
    context: &Context<'_>,
    compiler: &ToolBinary,
    call: &Invocation,
    words: &[String],
    language: SearchLanguage,
) -> Option<(Option<FileStamp>, Option<String>)> {
    let name = if language == SearchLanguage::Cxx { "cc1plus" } else { "cc1" };
    let proper = ask_place(context, compiler, call, &format!("-print-prog-name={name}")).ok()?;
    let processor = if words.iter().any(|word| call.native.contains(word)) {
        native::spell_out(&context.prober(), compiler, words, call).ok()?.specs
    } else {
        None
    };
    Some((proper.and_then(FileStamp::at), processor))
}

fn undefinition(name: &str) -> String {
    format!("#undef {name}\n")
}

/// Returns false for options that often differ between the calls of a build, and have no effect on predefined macros.
fn may_select_macros(word: &str, meaning: Meaning) -> bool {
    match meaning {
        _ if meaning.is_for_preprocessor() || writes_files(word, meaning) => false,
        Meaning::DependenciesOnly
        | Meaning::SyntaxOnly
        | Meaning::Language
        | Meaning::Library
        | Meaning::LibraryDirectory
        | Meaning::LinkerWords
        | Meaning::ModuleMapper
        | Meaning::Dump
        | Meaning::DumpName => false,
        // This warning defines `__DEPRECATED`.
        _ if word.starts_with("-W") => word.ends_with("deprecated"),
        _ => !word.starts_with("-frandom-seed") && !word.contains("-prefix-map="),
    }
}
