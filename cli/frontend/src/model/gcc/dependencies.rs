//! Predicts the dependency file of a compile with the preprocessor alone, as gg does.

use std::path::Path;

use crate::call::options::{self, Mode};
use crate::call::preprocessing::preprocessing;
use crate::call::table;
use crate::context::Context;

/// Beginnings of options with which `-M` lists other files than a compile, or writes files.
const OBSTACLES: &[&str] = &["@", "-fmodule", "-fdeps", "-include-pch", "-fpch", "-Xclang"];

/// Returns the dependency file that a call will probably write.
pub(crate) fn predict(context: &Context<'_>, is_clang: bool) -> Option<String> {
    let words = context.call.arguments.get(1..)?;
    if words.iter().any(|word| OBSTACLES.iter().any(|it| word.starts_with(it))) {
        return None;
    }
    let call = options::parse(words, false).ok()?;
    if call.mode != Mode::Object || call.sources.len() != 1 || context.call.input.is_some() {
        return None;
    }
    let mut arguments = preprocessing(words, &call, None);
    arguments.extend(listing(words, call.output.as_deref(), is_clang)?);
    let cwd = context.view.path_of(context.cwd);
    let output = context.prober().run_as_called(&context.program, &arguments, Path::new(&*cwd));
    // Names that are not UTF-8 would be damaged.
    output.ok().filter(|it| it.success && !it.stdout.contains('\u{fffd}')).map(|it| it.stdout)
}

/// Returns the options that print the rule which these words write to a file.
fn listing<'w>(
    words: &'w [String],
    output: Option<&'w str>,
    is_clang: bool,
) -> Option<Vec<&'w str>> {
    let (mut kind, mut listing, mut names_output, mut has_target) =
        (None, Vec::new(), false, false);
    let mut rest = words.iter().map(String::as_str);
    while let Some(word) = rest.next() {
        let Some(((_, form, _), joined)) = table::row(word) else { continue };
        let is_separate = form.is_separate(joined);
        let value = if is_separate { rest.next() } else { None };
        let is_target = word.starts_with("-MT") || word.starts_with("-MQ");
        let passed = word.strip_prefix("-Wp,").and_then(|it| it.split(',').next());
        if let option @ ("-MD" | "-MMD") = passed.unwrap_or(word) {
            kind = Some(if option == "-MD" { "-M" } else { "-MM" });
            // The preprocessor of GCC learns the name of the object only from the driver's own options.
            names_output |= passed.is_none() || is_clang;
        } else if is_target || word == "-MP" {
            listing.extend([word].into_iter().chain(value));
            has_target |= is_target;
        }
    }
    listing.push(kind?);
    listing.extend(
        output.filter(|_| names_output && !has_target).into_iter().flat_map(|it| ["-MQ", it]),
    );
    Some(listing)
}
