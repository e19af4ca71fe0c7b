//! Parser for the command line of a compiler driver: turns `argv` into an [`Invocation`], without
//! I/O.

use super::table::{self, Form, Meaning, PATH_LIKE};
use super::{assembler, recording};
use crate::reason::{LocalReason, PlanResult};

/// Name of a source that comes from standard input.
pub(crate) const STANDARD_INPUT: &str = "-";

/// Reason for a compile that reads or writes the compiled interface of a module.
pub(crate) const USES_MODULES: LocalReason =
    LocalReason::Unclear("it provides or imports a module of C++20");

/// Last stage that the driver runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub(crate) enum Mode {
    /// Links a program. This is the default.
    #[default]
    Link,
    /// `-c`
    Object,
    /// `-S`
    Assembly,
    /// `-E`
    Preprocess,
}

/// Language of a source file.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum Language {
    C,
    Cxx,
    CPreprocessed,
    CxxPreprocessed,
    Assembler,
    AssemblerWithCpp,
    Fortran,
    FortranWithCpp,
}

impl Language {
    /// Returns true for Fortran, with or without preprocessing.
    pub(crate) fn is_fortran(self) -> bool {
        matches!(self, Self::Fortran | Self::FortranWithCpp)
    }

    /// Returns true for assembler text, with or without preprocessing.
    pub(crate) fn is_assembler(self) -> bool {
        matches!(self, Self::Assembler | Self::AssemblerWithCpp)
    }
}

/// Source file of a call.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct SourceFile {
    pub(crate) path: String,
    pub(crate) language: Language,
    pub(crate) is_header: bool,
}

/// Language of an input. Without further options, compilers precompile a header.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct InputLanguage {
    language: Language,
    is_header: bool,
}

impl From<Language> for InputLanguage {
    fn from(language: Language) -> Self {
        Self { language, is_header: false }
    }
}

/// Names of additional outputs with `-save-temps`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum SavedFiles {
    /// As for other additional outputs.
    Beside,
    /// In the working directory (`=cwd`).
    Here,
    /// In the directory of the output (`=obj`).
    WithOutput,
}

/// Parsed call of a compiler driver.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct Invocation {
    pub(crate) mode: Mode,
    pub(crate) sources: Vec<SourceFile>,
    pub(crate) output: Option<String>,
    /// True for `-fsyntax-only`: the compiler only prints messages, and may write dependencies.
    pub(crate) syntax_only: bool,
    /// Directories of `-iquote`, `-I`, `-isystem`, `-idirafter` and `--embed-dir=`, in the order of
    /// these fields.
    pub(crate) quote: Vec<String>,
    pub(crate) bracket: Vec<String>,
    pub(crate) system: Vec<String>,
    pub(crate) after: Vec<String>,
    pub(crate) embed: Vec<String>,
    /// Files of `-include` and `-imacros`.
    pub(crate) forced: Vec<String>,
    pub(crate) defines: Vec<String>,
    /// True for `-MD` and `-MMD`, also after `-Wp,`.
    pub(crate) dependencies: bool,
    pub(crate) dependency_file: Option<String>,
    pub(crate) split_debug: bool,
    pub(crate) coverage_notes: bool,
    pub(crate) stack_usage: bool,
    pub(crate) link_time: bool,
    /// True if clang starts an assembler, as GCC does.
    pub(crate) external_assembler: bool,
    /// True if an option selects colours.
    pub(crate) colour: bool,
    /// True if the output contains the command line.
    pub(crate) records: bool,
    /// `-march=native` and similar options, as written.
    pub(crate) native: Vec<String>,
    /// Options that may change the default search path.
    pub(crate) search_flags: Vec<String>,
    /// Options that may change the default libraries and start files.
    pub(crate) link_flags: Vec<String>,
    /// Directories of `-L`.
    pub(crate) library_directories: Vec<String>,
    /// Arguments for the linker, in order: objects, `-l…`, the values of `-Wl,`.
    pub(crate) link_words: Vec<String>,
    /// True if debug information is requested. Without it, clang ignores `-gsplit-dwarf`.
    pub(crate) debug: bool,
    /// Files of `-include`, for which clang uses a precompiled header beside them.
    pub(crate) replaceable: Vec<String>,
    /// Precompiled header of clang that the sources use.
    pub(crate) precompiled: Option<String>,
    /// True if the output is a precompiled header.
    pub(crate) precompiles: bool,
    /// True if clang writes no times of files into a precompiled header.
    pub(crate) omits_times: bool,
    /// File of `-Wa,-a…=`.
    pub(crate) listing: Option<String>,
    /// `-B` and its directories, which change where the driver finds other programs.
    pub(crate) tool_flags: Vec<String>,
    /// Files of `-specs=`.
    pub(crate) specs: Vec<String>,
    /// Files that the compiler reads, in addition to sources and headers.
    pub(crate) read_files: Vec<String>,
    /// True for `-fprofile-use`.
    pub(crate) uses_profile: bool,
    /// Directories and files in which a profile may be.
    pub(crate) profiles: Vec<String>,
    pub(crate) saved_files: Option<SavedFiles>,
    /// File of `-MJ`.
    pub(crate) database: Option<String>,
    pub(crate) time_trace: bool,
    /// Directory of `-J`.
    pub(crate) module_directory: Option<String>,
    /// True for `-cpp`, false for `-nocpp`.
    pub(crate) fortran_cpp: Option<bool>,
    pub(crate) modules: Modules,
}

/// Options of GCC for the modules of C++20.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct Modules {
    /// Option that enables them, as written.
    pub(crate) option: Option<String>,
    /// Value of `-fmodule-mapper=`.
    pub(crate) mapper: Option<String>,
    /// True if the compiler lists the modules of the source in a file.
    pub(crate) are_listed: bool,
    /// Name of that file, if it does not follow from that of the output.
    pub(crate) list: Option<String>,
}

/// Options for the directory that stands for `/` in the default search paths.
pub(crate) const SYSROOT: &[&str] = &["--sysroot", "-isysroot"];

impl Invocation {
    /// Returns the last value of these options among the [search flags](Invocation::search_flags).
    pub(crate) fn search_value(&self, names: &[&str]) -> Option<&str> {
        self.search_flags.iter().enumerate().rev().find_map(|(at, flag)| {
            match names.iter().find_map(|name| flag.strip_prefix(name))? {
                "" => self.search_flags.get(at + 1).map(String::as_str),
                joined => Some(joined.trim_prefix('=')),
            }
        })
    }

    /// Returns true if a source is in Fortran.
    pub(crate) fn has_fortran_source(&self) -> bool {
        self.sources.iter().any(|source| source.language.is_fortran())
    }

    /// Returns true if the call uses files whose names follow from that of its output.
    fn has_named_outputs(&self) -> bool {
        self.coverage_notes
            || self.stack_usage
            || self.split_debug
            || self.uses_profile
            || self.saved_files.is_some()
            || self.time_trace
            || self.modules.are_listed && self.modules.list.is_none()
            || self.dependencies && self.dependency_file.is_none()
    }

    /// Returns true if the output is a file with preprocessed text.
    pub(crate) fn writes_text(&self) -> bool {
        self.mode == Mode::Preprocess && !self.prints()
    }

    /// Returns true if the driver prints its result (`-E` or `-M` without `-o`, or `-o -`).
    pub(crate) fn prints(&self) -> bool {
        self.mode == Mode::Preprocess && self.output.is_none()
            || self.output.as_deref() == Some("-")
    }
}

/// Parses the arguments after `argv[0]`.
pub(crate) fn parse(arguments: &[String], is_cxx: bool) -> PlanResult<Invocation> {
    let mut parser = Parser {
        words: arguments.iter(),
        invocation: Invocation::default(),
        language: None,
        is_cxx,
        is_dependencies_only: false,
        dump: None,
        dump_name: None,
        pending_word: None,
        emits_header: false,
        lists: false,
    };
    parser.run()?;
    parser.finish()
}

struct Parser<'a> {
    words: std::slice::Iter<'a, String>,
    invocation: Invocation,
    /// Language of the last `-x`.
    language: Option<InputLanguage>,
    is_cxx: bool,
    /// True for `-M` and `-MM`.
    is_dependencies_only: bool,
    /// Options that are modelled only if the call preprocesses, or only if it writes no additional
    /// outputs.
    dump: Option<String>,
    dump_name: Option<String>,
    /// Option of the last `-Xclang`, if its value is the next one.
    pending_word: Option<String>,
    /// True for `-Xclang -emit-pch`.
    emits_header: bool,
    /// True if the assembler makes a listing.
    lists: bool,
}

impl Parser<'_> {
    fn run(&mut self) -> PlanResult<()> {
        while let Some(word) = self.words.next() {
            match word.strip_prefix('-') {
                None | Some("") => self.file(word)?,
                Some(_) => self.option(word)?,
            }
        }
        Ok(())
    }

    fn file(&mut self, path: &str) -> PlanResult<()> {
        match self.language.map_or_else(|| language_of(path, self.is_cxx), |l| Ok(Some(l)))? {
            Some(InputLanguage { language, is_header }) => {
                let source = SourceFile { path: path.to_owned(), language, is_header };
                self.invocation.sources.push(source);
            }
            None => self.invocation.link_words.push(path.to_owned()),
        }
        Ok(())
    }

    fn option(&mut self, word: &str) -> PlanResult<()> {
        let Some(((name, form, meaning), joined)) = table::row(word) else {
            return Err(LocalReason::UnknownOption(word.to_owned()).into());
        };
        let value = match form {
            Form::Exact => String::new(),
            Form::Prefix => joined.to_owned(),
            Form::Either if !joined.is_empty() => joined.to_owned(),
            Form::Separate | Form::Either => {
                let next = self.words.next();
                next.ok_or_else(|| LocalReason::MissingArgument(word.to_owned()))?.clone()
            }
        };
        let is_separate = form.is_separate(joined);
        self.apply(Given { word, name, value, is_separate }, meaning)
    }

    fn apply(&mut self, given: Given<'_>, meaning: Meaning) -> PlanResult<()> {
        use Meaning as M;
        self.remember_flag(&given, meaning);
        let call = &mut self.invocation;
        let value = given.value;
        match meaning {
            M::Plain => return plain(given.word),
            M::Search | M::LinkPlain => {}
            M::Question => return Err(LocalReason::Question(given.word.to_owned()).into()),
            M::Local => return Err(LocalReason::Option(given.word.to_owned()).into()),
            M::Preprocess => call.mode = call.mode.max(Mode::Preprocess),
            M::Assembly => call.mode = call.mode.max(Mode::Assembly),
            M::Object => call.mode = call.mode.max(Mode::Object),
            // It implies `-E`, whatever the other options are.
            M::DependenciesOnly => {
                call.mode = Mode::Preprocess;
                self.is_dependencies_only = true;
            }
            M::Dependencies => call.dependencies = true,
            M::DependencyFile => call.dependency_file = Some(value),
            M::Output => call.output = Some(value),
            M::SyntaxOnly => call.syntax_only = true,
            M::Language => self.language = language_option(&value)?,
            M::Bracket => call.bracket.push(value),
            M::Quote => call.quote.push(value),
            M::System => call.system.push(value),
            M::After => call.after.push(value),
            M::EmbedDirectory => call.embed.push(value),
            M::ForcedInclude => {
                if given.name != "-imacros" {
                    call.replaceable.push(value.clone());
                }
                call.forced.push(value);
            }
            M::Define => call.defines.push(value),
            M::LibraryDirectory => call.library_directories.push(value),
            M::Library => call.link_words.push(format!("-l{value}")),
            M::LinkValue => call.link_words.push(format!("{}{value}", given.name)),
            M::LinkerWords if given.name == "-Xlinker" => call.link_words.push(value),
            M::LinkerWords => call.link_words.extend(value.split(',').map(str::to_owned)),
            M::AssemblerWords => return assembler_words(call, &value, &mut self.lists),
            M::PreprocessorWords => return preprocessor_words(call, &value),
            M::SplitDebug => call.split_debug = true,
            M::NoSplitDebug => call.split_debug = false,
            M::CoverageNotes => call.coverage_notes = true,
            M::StackUsage => call.stack_usage = true,
            M::ExternalAssembler => call.external_assembler = true,
            M::IntegratedAssembler => call.external_assembler = false,
            M::LinkTime => return link_time(call, &value),
            M::Colour => call.colour = true,
            M::Records => call.records = true,
            M::Native => call.native.push(given.word.to_owned()),
            M::Charset => return charset(given.word, &value),
            // Queries to the tool do not run in the working directory.
            M::ToolDirectory if !value.starts_with('/') => {
                return Err(LocalReason::Option(format!("-B {value}")).into());
            }
            M::ToolDirectory => call.tool_flags.push(format!("-B{value}")),
            M::Specs => call.specs.push(value),
            M::InputFile => call.read_files.push(value),
            M::ProfileUse => {
                call.uses_profile = true;
                call.profiles.extend(Some(value).filter(|value| !value.is_empty()));
            }
            M::ProfileDirectory => call.profiles.push(value),
            M::Dump if is_annotation(&value) => {}
            M::Dump => self.dump = Some(value),
            M::DumpName => self.dump_name = Some(given.word.to_owned()),
            M::SaveTemps => {
                call.saved_files = Some(match value.as_str() {
                    "" => SavedFiles::Beside,
                    "=cwd" => SavedFiles::Here,
                    "=obj" => SavedFiles::WithOutput,
                    _ => return Err(LocalReason::Option(given.word.to_owned()).into()),
                });
            }
            M::CompilationDatabase => {
                call.database = Some(value);
                // It contains the command line.
                call.records = true;
            }
            M::ModuleDirectory => call.module_directory = Some(value),
            M::FortranCpp => call.fortran_cpp = Some(given.name == "-cpp"),
            M::Modules => call.modules.option = Some(given.word.to_owned()),
            M::ModuleMapper => call.modules.mapper = Some(value),
            M::ModuleInterface => return Err(USES_MODULES.into()),
            M::ModuleListFormat => call.modules.are_listed = true,
            M::ModuleList => call.modules.list = Some(value),
            M::TimeTrace => call.time_trace = true,
            M::PrecompiledHeader => call.precompiled = Some(value),
            M::CompilerWord => return self.compiler_word(&value),
        }
        Ok(())
    }

    /// Accepts an option for clang's compiler proper if it has no effect on files.
    fn compiler_word(&mut self, word: &str) -> PlanResult<()> {
        match self.pending_word.take().as_deref() {
            Some("-include-pch") => self.invocation.precompiled = Some(word.to_owned()),
            Some("-include") => self.invocation.forced.push(word.to_owned()),
            Some(_) => {}
            None if COMPILER_WORDS_WITH_VALUE.contains(&word) => {
                self.pending_word = Some(word.to_owned());
            }
            None if word == "-emit-pch" => self.emits_header = true,
            None if word == "-fno-pch-timestamp" => self.invocation.omits_times = true,
            None => {
                let is_plain = matches!(table::row(word), Some(((_, _, Meaning::Plain), _)));
                if !is_plain && !COMPILER_WORDS.contains(&word) {
                    return Err(LocalReason::Option(format!("-Xclang {word}")).into());
                }
            }
        }
        Ok(())
    }

    /// Keeps the options that change what the compiler prints about its search path and its link.
    fn remember_flag(&mut self, given: &Given<'_>, meaning: Meaning) {
        use Meaning as M;
        let call = &mut self.invocation;
        let keep = |list: &mut Vec<String>| {
            list.push(given.word.to_owned());
            if given.is_separate {
                list.push(given.value.clone());
            }
        };
        if matches!(meaning, M::Search | M::Native | M::ToolDirectory | M::Specs) {
            keep(&mut call.search_flags);
        }
        let for_link = match meaning {
            M::Plain => is_link_flag(given.word),
            M::Search
            | M::Native
            | M::LinkPlain
            | M::CoverageNotes
            | M::LinkTime
            | M::ToolDirectory
            | M::Specs => true,
            _ => false,
        };
        if for_link {
            keep(&mut call.link_flags);
        }
        if given.name == "-g" && meaning == M::Plain {
            call.debug = debug_level(&given.value).unwrap_or(call.debug);
        }
    }

    fn finish(mut self) -> PlanResult<Invocation> {
        let call = &mut self.invocation;
        if self.is_dependencies_only {
            if call.dependencies || call.output.is_some() {
                return Err(LocalReason::Unclear("-M with an output").into());
            }
            call.mode = Mode::Preprocess;
        }
        if call.syntax_only {
            // The names of these files depend on the compiler and its version.
            let is_unnamed =
                call.dependencies && call.dependency_file.is_none() && call.mode == Mode::Link;
            let has_others = call.coverage_notes || call.stack_usage || call.saved_files.is_some();
            if call.output.is_some() || call.mode == Mode::Preprocess || is_unnamed || has_others {
                return Err(LocalReason::Unclear("-fsyntax-only with an output").into());
            }
            call.mode = Mode::Preprocess;
        }
        // Without `-E`, these options write files of the optimiser.
        if let Some(letters) = &self.dump
            && (call.mode != Mode::Preprocess || letters.bytes().any(|it| !b"DIMNU".contains(&it)))
        {
            return Err(LocalReason::Option(format!("-d{letters}")).into());
        }
        // Other outputs would be named after `-`.
        let is_text_alone = call.mode >= Mode::Assembly && !call.has_named_outputs();
        if call.output.as_deref() == Some("-") && !is_text_alone
            || call.dependency_file.as_deref() == Some("-")
        {
            return Err(LocalReason::StandardOutput("-".to_owned()).into());
        }
        if call.dependency_file.is_some() && !call.dependencies {
            return Err(LocalReason::Unclear("-MF without -MD").into());
        }
        let inputs_to_link = call.link_words.iter().any(|word| !word.starts_with('-'));
        if call.sources.is_empty() && (call.mode != Mode::Link || !inputs_to_link) {
            return Err(LocalReason::Unclear("no input files").into());
        }
        if call.mode != Mode::Link && call.sources.len() > 1 && call.output.is_some() {
            return Err(LocalReason::Unclear("-o with several sources").into());
        }
        if call.mode != Mode::Link && inputs_to_link {
            return Err(LocalReason::Unclear("linker input file unused").into());
        }
        if self.lists && call.listing.is_none() {
            return Err(LocalReason::Option("-Wa,-a".to_owned()).into());
        }
        self.check_headers()?;
        if self.emits_header && !(self.invocation.precompiles && self.invocation.omits_times) {
            return Err(LocalReason::TimesInHeader.into());
        }
        match self.dump_name {
            Some(option) if self.invocation.has_named_outputs() => {
                Err(LocalReason::Option(option).into())
            }
            _ => Ok(self.invocation),
        }
    }

    /// Recognises a call that precompiles a header.
    fn check_headers(&mut self) -> PlanResult<()> {
        let call = &mut self.invocation;
        let is_header = call.sources.iter().any(|source| source.is_header);
        if !is_header || call.mode == Mode::Preprocess {
            return Ok(());
        }
        let is_alone = call.sources.len() == 1 && call.link_words.is_empty();
        let has_others = call.coverage_notes || call.stack_usage || call.saved_files.is_some();
        // Without `-c`, the dependency file has another name.
        let is_named = call.mode == Mode::Object
            || call.output.is_some()
            || call.dependency_file.is_some()
            || !call.dependencies;
        if !is_alone || has_others || !is_named || call.mode == Mode::Assembly {
            return Err(LocalReason::Unclear("a header with other files").into());
        }
        call.mode = Mode::Object;
        call.precompiles = true;
        call.split_debug = false;
        Ok(())
    }
}

/// Returns true if all options in these specs are harmless: those for the search for headers and
/// libraries, for the linker, and those without effect on files.
pub(crate) fn are_plain_specs(text: &str) -> bool {
    use Meaning as M;
    let is_plain = |word: &str| {
        let Some(((.., meaning), _)) = table::row(word) else { return word == "--mlink-relax" };
        match meaning {
            M::Plain => plain(word).is_ok() && !recording::may_write_path(word),
            M::Search | M::LinkPlain | M::LinkValue | M::Library | M::LibraryDirectory => true,
            meaning if meaning.is_for_preprocessor() => true,
            _ => false,
        }
    };
    let mut words = text.split(|it: char| it.is_whitespace() || "{}();:|".contains(it));
    words.all(|word| !word.starts_with('-') || is_plain(word))
}

/// Options of clang's compiler proper without effect on files, which drivers do not know.
const COMPILER_WORDS: &[&str] = &[
    "-disable-O0-optnone",
    "-disable-llvm-optzns",
    "-disable-llvm-passes",
    "-disable-llvm-verifier",
];

/// The same with a value.
const COMPILER_WORDS_WITH_VALUE: &[&str] = &[
    "-target-cpu",
    "-target-feature",
    "-tune-cpu",
    "-target-abi",
    "-mllvm",
    "-include-pch",
    "-include",
];

/// Returns true for letters of `-d` that only add comments to the assembler text.
fn is_annotation(letters: &str) -> bool {
    !letters.is_empty() && letters.bytes().all(|letter| b"Ap".contains(&letter))
}

/// Option as written on the command line.
struct Given<'a> {
    word: &'a str,
    name: &'static str,
    value: String,
    /// True if the value was an argument of its own.
    is_separate: bool,
}

/// Returns whether `-g…` turns debug information on or off, or `None` if it only changes the
/// format.
fn debug_level(value: &str) -> Option<bool> {
    match value {
        "0" | "gdb0" => Some(false),
        ""
        | "1"
        | "2"
        | "3"
        | "full"
        | "limited"
        | "mlt"
        | "line-tables-only"
        | "line-directives-only"
        | "modules" => Some(true),
        value if value.starts_with("gdb") || value.starts_with("dwarf") => Some(true),
        _ => None,
    }
}

/// Endings of the names of options whose value is a file, also in compilers that the table does not know yet.
const NAMES_FILE: &[&str] = &["-dir", "-file", "-generate", "-output", "-path", "-tar", "-use"];

/// Accepts an option of a family that names no files, unless its name or its value suggests one.
fn plain(word: &str) -> PlanResult<()> {
    let suggests_file = match word.split_once('=') {
        Some((name, value)) => {
            value.contains('/') || NAMES_FILE.iter().any(|it| name.ends_with(it))
        }
        None => word.ends_with("-coverage") && !word.starts_with("-fno-"),
    };
    if word.starts_with("-f")
        && suggests_file
        && !PATH_LIKE.iter().any(|known| word.starts_with(known))
    {
        return Err(LocalReason::Option(word.to_owned()).into());
    }
    Ok(())
}

/// Returns true if a plain option may change the linked start files and libraries, or the way of
/// linking.
fn is_link_flag(word: &str) -> bool {
    matches!(
        word,
        "-p" | "-pg" | "-pthread" | "-pthreads" | "-fPIE" | "-fpie" | "-fno-pie" | "-fPIC"
    ) || [
        "-fopenmp",
        "-fopenacc",
        "-fsanitize",
        "-fprofile-",
        "-fgnu-tm",
        "-ftree-parallelize",
        "-ffast-math",
        "-Ofast",
        "-fsplit-stack",
        "-fcilkplus",
        "-funsafe-math",
        "-fvtable-verify",
        "-fgnu-runtime",
        "-fnext-runtime",
        "-fno-fast-math",
        "-mno-",
        "-fno-openmp",
    ]
    .iter()
    .any(|prefix| word.starts_with(prefix))
}

fn link_time(call: &mut Invocation, value: &str) -> PlanResult<()> {
    if value == "=jobserver" {
        return Err(LocalReason::Option("-flto=jobserver".to_owned()).into());
    }
    // `-flto-partition=` and similar options configure link-time optimisation without enabling it.
    call.link_time |= !value.starts_with('-');
    Ok(())
}

fn charset(word: &str, value: &str) -> PlanResult<()> {
    if value.eq_ignore_ascii_case("utf-8") || value.eq_ignore_ascii_case("utf8") {
        return Ok(());
    }
    Err(LocalReason::Option(word.to_owned()).into())
}

/// Parses `-Wa,…`. Accepts include directories, listings, and options without effect on other files.
fn assembler_words(call: &mut Invocation, words: &str, lists: &mut bool) -> PlanResult<()> {
    let mut words = words.split(',');
    while let Some(word) = words.next() {
        match word {
            "-I" => call.bracket.extend(words.next().map(str::to_owned)),
            "--defsym" | "-fdebug-compilation-dir" => drop(words.next()),
            word if word.starts_with("-I") => call.bracket.push(word[2..].to_owned()),
            word if assembler::is_listing(word) => {
                *lists = true;
                let file = word.split_once('=').map(|(_, file)| file.to_owned());
                call.listing = file.or(call.listing.take());
            }
            word if assembler::is_harmless(word) => {}
            word => return Err(LocalReason::Option(format!("-Wa,{word}")).into()),
        }
    }
    Ok(())
}

/// Parses `-Wp,…`. Accepts macros and dependency files.
fn preprocessor_words(call: &mut Invocation, words: &str) -> PlanResult<()> {
    let mut words = words.split(',');
    while let Some(word) = words.next() {
        match word {
            "-MD" | "-MMD" => {
                let file = words.next();
                let file = file.ok_or_else(|| LocalReason::MissingArgument(word.to_owned()))?;
                call.dependencies = true;
                call.dependency_file = Some(file.to_owned());
            }
            "-MP" => {}
            "-MT" | "-MQ" => drop(words.next()),
            word if word.starts_with("-D") && word.len() > 2 => {
                call.defines.push(word[2..].to_owned());
            }
            word if word.starts_with("-U") && word.len() > 2 => {}
            word => return Err(LocalReason::Option(format!("-Wp,{word}")).into()),
        }
    }
    Ok(())
}

/// Returns the language of `-x`, or `None` for `-x none`: suffixes decide again.
fn language_option(name: &str) -> PlanResult<Option<InputLanguage>> {
    let header = |language| InputLanguage { language, is_header: true };
    Ok(Some(match name {
        "none" => return Ok(None),
        "c" => Language::C.into(),
        "c++" => Language::Cxx.into(),
        "cpp-output" => Language::CPreprocessed.into(),
        "c++-cpp-output" => Language::CxxPreprocessed.into(),
        "assembler" => Language::Assembler.into(),
        "assembler-with-cpp" => Language::AssemblerWithCpp.into(),
        "f77" | "f95" => Language::Fortran.into(),
        "f77-cpp-input" | "f95-cpp-input" => Language::FortranWithCpp.into(),
        "c++-module" => return Err(USES_MODULES.into()),
        "c-header" => header(Language::C),
        "c++-header" => header(Language::Cxx),
        other => return Err(LocalReason::Language(format!("-x {other}")).into()),
    }))
}

/// Returns the language of a file by its suffix, or `None` for an input of the linker.
fn language_of(path: &str, is_cxx: bool) -> PlanResult<Option<InputLanguage>> {
    if path == STANDARD_INPUT {
        return Ok(Some(Language::C.into()));
    }
    let name = path.rsplit('/').next().unwrap_or(path);
    let Some((_, suffix)) = name.rsplit_once('.') else { return Ok(None) };
    let header = |language| InputLanguage { language, is_header: true };
    Ok(Some(match suffix {
        "c" if is_cxx => Language::Cxx.into(),
        "c" => Language::C.into(),
        "i" if is_cxx => Language::CxxPreprocessed.into(),
        "i" => Language::CPreprocessed.into(),
        "cc" | "cp" | "cxx" | "cpp" | "CPP" | "c++" | "C" => Language::Cxx.into(),
        "ii" => Language::CxxPreprocessed.into(),
        "s" => Language::Assembler.into(),
        "S" | "sx" => Language::AssemblerWithCpp.into(),
        "h" if !is_cxx => header(Language::C),
        "h" | "hh" | "H" | "hp" | "hxx" | "hpp" | "HPP" | "h++" | "tcc" => header(Language::Cxx),
        "f" | "for" | "ftn" | "f90" | "f95" | "f03" | "f08" => Language::Fortran.into(),
        "F" | "FOR" | "fpp" | "FPP" | "FTN" | "F90" | "F95" | "F03" | "F08" => {
            Language::FortranWithCpp.into()
        }
        "m" | "mi" | "mm" | "M" | "mii" | "go" | "d" | "di" | "dd" | "adb" | "ads" | "r"
        | "brig" | "cu" | "cl" | "bc" | "ll" | "cppm" | "ixx" | "gch" | "pch" | "pcm" | "mod" => {
            return Err(LocalReason::Language(path.to_owned()).into());
        }
        _ => return Ok(None),
    }))
}

#[cfg(test)]
#[path = "options_tests.rs"]
mod tests;
