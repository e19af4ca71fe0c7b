//! Model of the assemblers NASM and Yasm (NASM manual, "Command-Line Syntax"; `man yasm`).

use std::collections::BTreeSet;
use std::rc::Rc;

use super::{check_probe, check_temporary, finish_utility};
use crate::context::Context;
use crate::lex::nasm::NasmDirectives;
use crate::overwrite::{OutputKind, OverwriteMode};
use crate::path_binding::{PathBinding, PathDependence, PathMapping};
use crate::plan::PlannedThunk;
use crate::reason::{LocalReason, PlanResult, check_process_file};
use crate::tool::Tool;
use crate::view::{DirId, ResolvedPath};

/// Effect of an option.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Effect {
    /// None on the files that are read and written.
    Plain,
    Output,
    Format,
    Directory,
    /// A file that is read before the source.
    Forced,
    Listing,
    /// Writes dependencies, to its value if it has one.
    Dependencies,
    /// Names their file, but has no effect by itself.
    DependencyFile,
    /// The language of the source. Only NASM's is modelled.
    Parser,
}

/// Options with a value, which is joined to the option or the next argument.
type Options = &'static [(&'static str, Effect)];

/// Options that both assemblers have.
const COMMON: Options = &[
    ("-o", Effect::Output),
    ("-f", Effect::Format),
    ("-I", Effect::Directory),
    ("-i", Effect::Directory),
    ("-P", Effect::Forced),
    ("-l", Effect::Listing),
    ("-D", Effect::Plain),
    ("-d", Effect::Plain),
    ("-U", Effect::Plain),
    ("-u", Effect::Plain),
    ("-X", Effect::Plain),
];

const NASM: Options = &[
    ("-p", Effect::Forced),
    ("-F", Effect::Plain),
    ("-MD", Effect::Dependencies),
    ("-MF", Effect::DependencyFile),
    ("-MT", Effect::Plain),
    ("-MQ", Effect::Plain),
    ("--prefix", Effect::Plain),
    ("--gprefix", Effect::Plain),
    ("--suffix", Effect::Plain),
    ("--postfix", Effect::Plain),
    ("--lprefix", Effect::Plain),
    ("--lpostfix", Effect::Plain),
];

const YASM: Options = &[
    ("-a", Effect::Plain),
    ("-m", Effect::Plain),
    ("-g", Effect::Plain),
    ("-L", Effect::Plain),
    ("-p", Effect::Parser),
    ("-r", Effect::Parser),
];

/// Beginnings of options without a separate value that name no files.
const NASM_PLAIN: &[&str] = &["-g", "-O", "-w", "-W", "-MP", "--reproducible", "--no-line"];
const YASM_PLAIN: &[&str] = &[
    "-w",
    "-W",
    "--force-strict",
    "--arch=",
    "--machine=",
    "--dformat=",
    "--prefix=",
    "--suffix=",
];

/// Beginnings of the modelled formats of objects. Most others contain the time.
const OBJECT_FORMATS: &[&str] = &["elf", "macho"];

#[derive(Debug, Default, PartialEq, Eq)]
struct Arguments {
    source: Option<String>,
    output: Option<String>,
    format: String,
    directories: Vec<String>,
    forced: Vec<String>,
    listing: Option<String>,
    dependencies: Option<String>,
}

fn parse(tool: Tool, words: &[String]) -> PlanResult<Arguments> {
    let (own, plain) = match tool {
        Tool::Yasm => (YASM, YASM_PLAIN),
        _ => (NASM, NASM_PLAIN),
    };
    let mut found = Arguments::default();
    let mut writes_dependencies = false;
    let mut words = words.iter().peekable();
    while let Some(word) = words.next() {
        if !word.starts_with('-') {
            if found.source.replace(word.clone()).is_some() {
                return Err(LocalReason::Unclear("several sources").into());
            }
            continue;
        }
        let fits = |(name, _): &&(&str, Effect)| word.starts_with(name);
        let option = COMMON.iter().chain(own).filter(fits).max_by_key(|(name, _)| name.len());
        let Some((name, effect)) = option else {
            match word.as_str() {
                "-v" | "--v" | "-h" | "--help" | "--version" | "--license" => {
                    return Err(LocalReason::Question(word.clone()).into());
                }
                word if plain.iter().any(|known| word.starts_with(known)) => continue,
                _ => return Err(LocalReason::UnknownOption(word.clone()).into()),
            }
        };
        let joined = &word[name.len()..];
        // A long option with text behind it is another option.
        if name.starts_with("--") && !joined.is_empty() {
            return Err(LocalReason::UnknownOption(word.clone()).into());
        }
        writes_dependencies |= *effect == Effect::Dependencies;
        if word == "-MD" && words.peek().is_some_and(|next| next.starts_with('-')) {
            continue;
        }
        let value = match joined {
            "" => words.next().cloned(),
            joined => Some(joined.to_owned()),
        };
        let value = value.ok_or_else(|| LocalReason::MissingArgument(word.clone()))?;
        match effect {
            Effect::Plain => {}
            Effect::Output => found.output = Some(value),
            Effect::Format => found.format = value,
            Effect::Directory => found.directories.push(value),
            Effect::Forced => found.forced.push(value),
            Effect::Listing => found.listing = Some(value),
            Effect::Dependencies | Effect::DependencyFile => found.dependencies = Some(value),
            Effect::Parser if value == "nasm" => {}
            Effect::Parser => return Err(LocalReason::Language(value).into()),
        }
    }
    found.dependencies.take_if(|_| !writes_dependencies);
    if writes_dependencies && found.dependencies.is_none() {
        return Err(LocalReason::Unclear("-MD without a file").into());
    }
    Ok(found)
}

pub(super) fn plan(
    tool: Tool,
    mut context: Context<'_>,
    words: Vec<String>,
) -> PlanResult<PlannedThunk> {
    let arguments = parse(tool, &words)?;
    let source = arguments.source.as_deref().ok_or(LocalReason::StandardInput)?;
    let is_flat = matches!(arguments.format.as_str(), "" | "bin");
    if !is_flat && !OBJECT_FORMATS.iter().any(|format| arguments.format.starts_with(format)) {
        return Err(LocalReason::Option(format!("-f {}", arguments.format)).into());
    }
    let stem = source.strip_suffix(".asm").filter(|_| tool == Tool::Nasm);
    let suffix = if is_flat { "" } else { ".o" };
    let output = arguments.output.clone().or_else(|| Some(format!("{}{suffix}", stem?)));
    let output = output.as_deref().ok_or(LocalReason::Unclear("it does not name its output"))?;
    for path in [source, output] {
        check_probe(path)?;
    }
    check_temporary(&context, source)?;
    if context.variable("NASMENV").is_some() {
        return Err(LocalReason::Environment("NASMENV".to_owned()).into());
    }
    if words.iter().any(|word| word.starts_with("-g")) {
        let is_elf = words.iter().any(|word| word.trim_start_matches("-f").starts_with("elf"));
        context.depend_on_path(match context.mapping == PathMapping::All && is_elf {
            true => PathDependence::DebugInformation,
            false => PathDependence::Bound(PathBinding::OpaqueFormat),
        });
    }
    let mut search = vec![context.cwd];
    search.extend(arguments.directories.iter().filter_map(|it| context.directory(it)));
    let (waiting, reached) = (Vec::new(), BTreeSet::new());
    let scan = Scan { context: &mut context, search, waiting, reached, is_flat };
    scan.run(source, &arguments.forced)?;
    let files = [
        ("out", Some(output)),
        ("listing", arguments.listing.as_deref()),
        ("list", arguments.dependencies.as_deref()),
    ];
    for (tag, path) in files {
        if let Some(path) = path {
            context.output(tag, path, OutputKind::file(OverwriteMode::InPlace))?;
        }
    }
    let verb = if tool == Tool::Yasm { "yasm" } else { "nasm" };
    finish_utility(context, words, verb, source)
}

/// Search for the files that a source reads.
struct Scan<'s, 'a> {
    context: &'s mut Context<'a>,
    /// The working directory, then those of `-I`.
    search: Vec<DirId>,
    waiting: Vec<ResolvedPath>,
    reached: BTreeSet<Rc<str>>,
    /// True if the output is a flat binary.
    is_flat: bool,
}

impl Scan<'_, '_> {
    fn run(mut self, source: &str, forced: &[String]) -> PlanResult<()> {
        let (resolved, _) = self.context.input(source)?;
        self.waiting.push(resolved);
        for name in forced {
            self.add(None, name, true)?;
        }
        while let Some(file) = self.waiting.pop() {
            if !self.reached.insert(Rc::clone(&file.real)) {
                continue;
            }
            let found = self.context.nasm_directives(&file.real)?;
            self.check(&file.real, &found)?;
            for (names, is_text) in [(&found.includes, true), (&found.binaries, false)] {
                for name in names {
                    self.context.view.note_content_path(name);
                    self.add(Some(file.includer), name, is_text)?;
                }
            }
        }
        Ok(())
    }

    fn check(&mut self, file: &str, found: &NasmDirectives) -> PlanResult<()> {
        if found.has_computed_name {
            return Err(LocalReason::ComputedInclude(file.to_owned()).into());
        }
        if found.reads_environment {
            return Err(LocalReason::Unclear("the source uses environment variables").into());
        }
        if found.names_map && self.is_flat {
            return Err(LocalReason::Unclear("the source may write a map file").into());
        }
        if found.reads_clock {
            return Err(LocalReason::Clock { macro_name: "the time", file: file.to_owned() }.into());
        }
        if found.names_file {
            self.context.depend_on_path(PathDependence::Bound(PathBinding::FileMacro));
        }
        Ok(())
    }

    /// Adds every file of this name that the assembler may find. NASM begins in the working
    /// directory, and Yasm in that of the including file.
    fn add(&mut self, includer: Option<DirId>, name: &str, is_text: bool) -> PlanResult<()> {
        check_process_file(name)?;
        for directory in includer.into_iter().chain(self.search.clone()) {
            let Some(resolved) = self.context.view.resolve(directory, name) else { continue };
            if resolved.is_directory {
                continue;
            }
            self.context.view.add(&resolved, is_text)?;
            if is_text {
                self.waiting.push(resolved);
            } else {
                self.context.check_embedded(&resolved.real)?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(tool: Tool, line: &str) -> PlanResult<Arguments> {
        parse(tool, &line.split_whitespace().map(str::to_owned).collect::<Vec<_>>())
    }

    #[test]
    fn values_may_be_joined() {
        for line in [
            "-f elf64 -DPIC -g -F dwarf -I./ -Isub/ -Pconfig.asm -MD x.d -o x.o x.asm",
            "-felf64 -D PIC -gdwarf -Ox -I ./ -I sub/ -P config.asm -MDx.d -ox.o -w-orphan x.asm",
            "-felf64 -I./ -Isub/ -Pconfig.asm -MD -MF x.d -ox.o x.asm",
        ] {
            let found = parsed(Tool::Nasm, line).unwrap();
            assert_eq!(found.directories, ["./", "sub/"], "{line}");
            assert_eq!(found.forced, ["config.asm"], "{line}");
            assert_eq!(found.source.as_deref(), Some("x.asm"), "{line}");
            assert_eq!(found.dependencies.as_deref(), Some("x.d"), "{line}");
            assert_eq!((found.format.as_str(), found.output.as_deref()), ("elf64", Some("x.o")));
        }
        assert_eq!(parsed(Tool::Nasm, "-MQ x.o -MF x.d x.asm").unwrap().dependencies, None);
        let found = parsed(Tool::Yasm, "-f elf64 -g dwarf2 -m amd64 -p nasm -o x.o x.asm").unwrap();
        assert_eq!(found.source.as_deref(), Some("x.asm"));
    }

    #[test]
    fn unmodelled_calls_are_local() {
        for line in ["-v", "-M x.asm", "-E x.asm", "-@ file", "-s x.asm", "--before x y", "a b"] {
            assert!(parsed(Tool::Nasm, line).is_err(), "{line}");
        }
        for line in ["-p gas x.s", "-M x.asm", "-s x.asm", "--version", "--oformat=elf64 x.asm"] {
            assert!(parsed(Tool::Yasm, line).is_err(), "{line}");
        }
    }
}
