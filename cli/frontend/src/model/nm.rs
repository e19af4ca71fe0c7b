//! Model of `nm` and `size`, which print the symbols and the sections of files.

use super::family::Family;
use super::finish_utility;
use super::plugins::take_plugin;
use crate::context::Context;
use crate::link::thin_archive;
use crate::plan::PlannedThunk;
use crate::reason::{LocalReason, PlanResult};
use crate::tool::Tool;

/// Letters of options without a value. `nm -l` is not among them: it looks for separate debug
/// information.
const NM_LETTERS: &str = "aABCDgjnopPrsSuUvW";
const SIZE_LETTERS: &str = "ABGdotx";

/// Long options of both tools, without their values.
const LONG: &[&str] = &[
    "common",
    "debug-syms",
    "defined-only",
    "demangle",
    "dynamic",
    "extern-only",
    "format",
    "no-demangle",
    "no-sort",
    "numeric-sort",
    "portability",
    "print-armap",
    "print-file-name",
    "print-size",
    "quiet",
    "radix",
    "reverse-sort",
    "size-sort",
    "synthetic",
    "totals",
    "undefined-only",
];

pub(super) fn plan(
    tool: Tool,
    mut context: Context<'_>,
    words: Vec<String>,
) -> PlanResult<PlannedThunk> {
    let (verb, letters) =
        if tool == Tool::Nm { ("nm", NM_LETTERS) } else { ("size", SIZE_LETTERS) };
    let mut files = Vec::new();
    let mut rest = take_plugin(&mut context, &words)?.into_iter();
    while let Some(word) = rest.next() {
        let is_long = |name: &str| LONG.contains(&name.split('=').next().unwrap_or(name));
        match word.strip_prefix('-') {
            None => files.push(word),
            Some("f" | "t") if tool == Tool::Nm => drop(rest.next()),
            Some("-format" | "-radix") => drop(rest.next()),
            Some(name) if name.strip_prefix('-').is_some_and(is_long) => {}
            Some(short) if !short.is_empty() && short.chars().all(|it| letters.contains(it)) => {}
            Some(_) => return Err(LocalReason::Option(word).into()),
        }
    }
    if files.is_empty() {
        files.push("a.out".to_owned());
    }
    for file in &files {
        super::check_probe(file)?;
        let (resolved, source) = context.input(file)?;
        thin_archive::add_members(&mut context, &resolved, &source)?;
    }
    Family::of(&context)?.read_symbols(&mut context)?;
    context.sorts = tool == Tool::Nm;
    finish_utility(context, words, verb, &files.join(" "))
}
