//! Table of the options of compiler drivers, with their effects on files.
//!
//! Sources: GCC's manual, "Option Summary"; clang's "Command Line Argument Reference". The longest
//! row that matches an argument wins.

use std::cmp::Reverse;
use std::sync::LazyLock;

/// Form of an option and its value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Form {
    /// The option alone.
    Exact,
    /// The option, followed by any text.
    Prefix,
    /// The value is the next argument.
    Separate,
    /// The value follows the option directly, or is the next argument.
    Either,
}

impl Form {
    /// Returns true if the value is the next argument. `joined` is the text that follows the option directly.
    pub(crate) fn is_separate(self, joined: &str) -> bool {
        self == Self::Separate || self == Self::Either && joined.is_empty()
    }
}

/// Meaning of an option.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Meaning {
    /// No effect on the files that are read and written.
    Plain,
    /// Like `Plain`, but may change the search path for headers.
    Search,
    /// Like `Plain`, but may change the default libraries and start files of a link.
    LinkPlain,
    /// The tool prints information about itself.
    Question,
    /// The effects are not modelled: the call is local.
    Local,
    Preprocess,
    Assembly,
    Object,
    /// `-M`, `-MM`.
    DependenciesOnly,
    /// `-MD`, `-MMD`.
    Dependencies,
    DependencyFile,
    Output,
    /// `-fsyntax-only`.
    SyntaxOnly,
    Language,
    Bracket,
    Quote,
    System,
    After,
    EmbedDirectory,
    ForcedInclude,
    Define,
    LibraryDirectory,
    Library,
    /// An option of the linker with its value.
    LinkValue,
    /// `-Wl,a,b`, `-Xlinker a`.
    LinkerWords,
    /// `-Wa,a,b`, `-Xassembler a`.
    AssemblerWords,
    /// `-Wp,a,b`, `-Xpreprocessor a`.
    PreprocessorWords,
    SplitDebug,
    /// `-gno-split-dwarf`.
    NoSplitDebug,
    CoverageNotes,
    StackUsage,
    LinkTime,
    /// `-fno-integrated-as`.
    ExternalAssembler,
    /// `-fintegrated-as`.
    IntegratedAssembler,
    Colour,
    /// The output contains the command line.
    Records,
    /// `-march=native`.
    Native,
    /// A character set. Only UTF-8 is modelled.
    Charset,
    /// `-B`: a directory with tools, headers and libraries.
    ToolDirectory,
    /// `-specs=`
    Specs,
    /// A file that the compiler reads, if it exists.
    InputFile,
    /// `-fprofile-use`
    ProfileUse,
    ProfileDirectory,
    /// `-d` with letters.
    Dump,
    /// The beginning of the names of additional outputs.
    DumpName,
    SaveTemps,
    /// `-MJ`
    CompilationDatabase,
    /// `-ftime-trace`
    TimeTrace,
    /// `-include-pch`: a precompiled header of clang.
    PrecompiledHeader,
    /// `-Xclang`: an option of clang's compiler proper.
    CompilerWord,
    /// `-J`: the directory for modules of Fortran.
    ModuleDirectory,
    /// `-cpp`, `-nocpp`: selects whether Fortran is preprocessed.
    FortranCpp,
    /// `-fmodules-ts`: modules of C++20 in GCC.
    Modules,
    /// `-fmodule-mapper=`: the file that names the compiled interfaces of modules.
    ModuleMapper,
    /// An interface of a module that clang reads or writes.
    ModuleInterface,
    /// `-fdeps-format=`: GCC lists the modules of a source in a file.
    ModuleListFormat,
    /// `-fdeps-file=`: the name of that file.
    ModuleList,
}

impl Meaning {
    /// Returns true for an option that gives the preprocessor a directory, a header or a macro.
    pub(crate) fn is_for_preprocessor(self) -> bool {
        matches!(self, M::Bracket | M::Quote | M::System | M::After | M::ForcedInclude | M::Define)
    }
}

/// Row of the table: option, form of its value, meaning.
pub(crate) type Row = (&'static str, Form, Meaning);

use Form::{Either, Exact, Prefix, Separate};
use Meaning as M;

/// All rows, in any order.
pub(crate) const OPTIONS: &[Row] = &[
    // Stages and outputs.
    ("-c", Exact, M::Object),
    ("-S", Exact, M::Assembly),
    ("-E", Exact, M::Preprocess),
    ("-M", Exact, M::DependenciesOnly),
    ("-MM", Exact, M::DependenciesOnly),
    ("-MD", Exact, M::Dependencies),
    ("-MMD", Exact, M::Dependencies),
    ("-MF", Either, M::DependencyFile),
    ("-MT", Either, M::Plain),
    ("-MQ", Either, M::Plain),
    ("-MP", Exact, M::Plain),
    ("-MG", Exact, M::Local),
    ("-MJ", Either, M::CompilationDatabase),
    ("-MV", Exact, M::Plain),
    ("-o", Either, M::Output),
    ("-objcmt-", Prefix, M::Local),
    ("-object-file-name", Prefix, M::Local),
    ("-x", Either, M::Language),
    // Long names of the same options (GCC's `common.opt` and `c-family/c.opt`).
    ("--compile", Exact, M::Object),
    ("--assemble", Exact, M::Assembly),
    ("--preprocess", Exact, M::Preprocess),
    ("--output=", Prefix, M::Output),
    ("--output", Separate, M::Output),
    ("--language=", Prefix, M::Language),
    ("--language", Separate, M::Language),
    ("--include-directory=", Prefix, M::Bracket),
    ("--include-directory", Separate, M::Bracket),
    ("--include=", Prefix, M::ForcedInclude),
    ("--include", Separate, M::ForcedInclude),
    ("--define-macro=", Prefix, M::Define),
    ("--define-macro", Separate, M::Define),
    ("--undefine-macro=", Prefix, M::Plain),
    ("--undefine-macro", Separate, M::Plain),
    ("--library-directory=", Prefix, M::LibraryDirectory),
    ("--library-directory", Separate, M::LibraryDirectory),
    ("--optimize", Prefix, M::Plain),
    ("--all-warnings", Exact, M::Plain),
    ("--extra-warnings", Exact, M::Plain),
    ("--no-warnings", Exact, M::Plain),
    ("-fsyntax-only", Exact, M::SyntaxOnly),
    ("-pipe", Exact, M::Plain),
    ("-pass-exit-codes", Exact, M::Plain),
    ("-Qunused-arguments", Exact, M::Plain),
    ("-no-canonical-prefixes", Exact, M::Search),
    ("-H", Exact, M::Plain),
    // Questions.
    ("-v", Exact, M::Question),
    ("-###", Exact, M::Question),
    ("--version", Exact, M::Question),
    ("-version", Exact, M::Question),
    ("--help", Prefix, M::Question),
    ("-help", Exact, M::Question),
    ("--target-help", Exact, M::Question),
    ("-print-", Prefix, M::Question),
    ("--print-", Prefix, M::Question),
    ("-dump", Prefix, M::Question),
    ("-dumpdir", Separate, M::DumpName),
    ("-dumpbase", Separate, M::DumpName),
    ("-dumpbase-ext", Separate, M::DumpName),
    // Search path for headers.
    ("-I", Either, M::Bracket),
    ("-iquote", Either, M::Quote),
    ("-isystem", Either, M::System),
    ("-idirafter", Either, M::After),
    ("--embed-dir=", Prefix, M::EmbedDirectory),
    ("-include", Either, M::ForcedInclude),
    ("-imacros", Either, M::ForcedInclude),
    ("-include-pch", Separate, M::PrecompiledHeader),
    ("-isysroot", Either, M::Search),
    ("--sysroot=", Prefix, M::Search),
    ("--sysroot", Separate, M::Search),
    ("-resource-dir", Separate, M::Search),
    ("-resource-dir=", Prefix, M::Search),
    ("-nostdinc", Exact, M::Search),
    ("-nostdinc++", Exact, M::Search),
    ("-nostdlibinc", Exact, M::Search),
    ("-nobuiltininc", Exact, M::Search),
    ("-stdlib=", Prefix, M::Search),
    ("-target", Separate, M::Search),
    ("--target=", Prefix, M::Search),
    ("--gcc-toolchain=", Prefix, M::Search),
    ("-m", Prefix, M::Search),
    ("-mllvm", Separate, M::Plain),
    ("-iprefix", Either, M::Local),
    ("-iwithprefix", Either, M::Local),
    ("-iwithprefixbefore", Either, M::Local),
    ("-imultilib", Either, M::Local),
    ("-imultiarch", Either, M::Local),
    ("-I-", Exact, M::Local),
    ("-remap", Exact, M::Local),
    ("-F", Either, M::Local),
    ("-B", Either, M::ToolDirectory),
    // The preprocessor.
    ("-D", Either, M::Define),
    ("-U", Either, M::Plain),
    ("-A", Either, M::Plain),
    ("-P", Exact, M::Plain),
    ("-C", Exact, M::Plain),
    ("-CC", Exact, M::Plain),
    ("-undef", Exact, M::Plain),
    ("-trigraphs", Exact, M::Local),
    ("-traditional", Prefix, M::Plain),
    ("-no-integrated-cpp", Exact, M::Local),
    ("-Wp,", Prefix, M::PreprocessorWords),
    ("-Xpreprocessor", Separate, M::PreprocessorWords),
    // The language and the code.
    ("-ansi", Exact, M::Plain),
    ("-std=", Prefix, M::Plain),
    ("--std=", Prefix, M::Plain),
    ("-pedantic", Prefix, M::Plain),
    ("--pedantic", Prefix, M::Plain),
    ("-w", Exact, M::Plain),
    ("-W", Prefix, M::Plain),
    ("--warn-", Prefix, M::Plain),
    ("-O", Prefix, M::Plain),
    ("-g", Prefix, M::Plain),
    ("-gsplit-dwarf", Exact, M::SplitDebug),
    ("-gsplit-dwarf=split", Exact, M::SplitDebug),
    ("-gsplit-dwarf=", Prefix, M::Local),
    ("-gno-split-dwarf", Exact, M::NoSplitDebug),
    ("-p", Exact, M::Plain),
    ("-pg", Exact, M::Plain),
    ("-pthread", Exact, M::Plain),
    ("-pthreads", Exact, M::Plain),
    ("--param", Separate, M::Plain),
    ("--param=", Prefix, M::Plain),
    ("-march=native", Exact, M::Native),
    ("-mtune=native", Exact, M::Native),
    ("-mcpu=native", Exact, M::Native),
    ("-Wa,", Prefix, M::AssemblerWords),
    ("-Xassembler", Separate, M::AssemblerWords),
    ("-Xclang", Separate, M::CompilerWord),
    ("-d", Prefix, M::Dump),
    ("-Q", Exact, M::Local),
    ("-time", Prefix, M::Local),
    ("-aux-info", Separate, M::Local),
    ("-specs", Prefix, M::Local),
    ("--specs", Prefix, M::Local),
    ("-specs=", Prefix, M::Specs),
    ("--specs=", Prefix, M::Specs),
    ("-wrapper", Separate, M::Local),
    ("-save-temps", Prefix, M::SaveTemps),
    ("--save-temps", Prefix, M::SaveTemps),
    // -f…
    ("-f", Prefix, M::Plain),
    ("-fdiagnostics-color", Prefix, M::Colour),
    ("-fno-diagnostics-color", Exact, M::Colour),
    ("-fdiagnostics-plain-output", Exact, M::Colour),
    ("-fcolor-diagnostics", Exact, M::Colour),
    ("-fno-color-diagnostics", Exact, M::Colour),
    ("-fansi-escape-codes", Exact, M::Colour),
    // GCC breaks lines elsewhere if they contain colours.
    ("-fmessage-length=0", Exact, M::Plain),
    ("-fmessage-length=", Prefix, M::Local),
    ("-fdiagnostics-format=", Prefix, M::Local),
    ("-fdiagnostics-format=text", Exact, M::Plain),
    ("-fdiagnostics-format=clang", Exact, M::Plain),
    ("-fdiagnostics-format=msvc", Exact, M::Plain),
    ("-fdiagnostics-format=vi", Exact, M::Plain),
    ("-fdiagnostics-format=json", Exact, M::Colour),
    ("-fdiagnostics-format=json-stderr", Exact, M::Colour),
    ("-fdiagnostics-add-output=", Prefix, M::Local),
    ("-fdiagnostics-set-output=", Prefix, M::Local),
    ("-fdiagnostics-generate-patch", Exact, M::Plain),
    ("-frecord-gcc-switches", Exact, M::Records),
    ("-frecord-command-line", Exact, M::Records),
    ("-fverbose-asm", Exact, M::Records),
    ("-fembed-bitcode", Prefix, M::Records),
    ("-gcodeview", Prefix, M::Records),
    ("-grecord-", Prefix, M::Records),
    ("-ftest-coverage", Exact, M::CoverageNotes),
    ("-fcondition-coverage", Exact, M::CoverageNotes),
    ("-fpath-coverage", Exact, M::CoverageNotes),
    ("--coverage", Exact, M::CoverageNotes),
    ("-coverage", Exact, M::CoverageNotes),
    ("-fstack-usage", Exact, M::StackUsage),
    ("-flto", Prefix, M::LinkTime),
    // The driver loads its plugin even if `-fno-lto` follows.
    ("-fno-lto", Exact, M::LinkPlain),
    ("-flto-incremental", Prefix, M::Local),
    ("-fuse-linker-plugin", Exact, M::LinkTime),
    ("-fno-use-linker-plugin", Exact, M::LinkPlain),
    ("-flinker-output=", Prefix, M::LinkPlain),
    ("-fplugin", Prefix, M::Local),
    ("-fpass-plugin=", Prefix, M::Local),
    ("-fprofile-use", Exact, M::ProfileUse),
    ("-fprofile-use=", Prefix, M::ProfileUse),
    ("-fprofile-dir=", Prefix, M::ProfileDirectory),
    ("-fprofile-instr-use", Exact, M::Local),
    ("-fprofile-instr-use=", Prefix, M::InputFile),
    ("-fprofile-sample-use", Exact, M::Local),
    ("-fprofile-sample-use=", Prefix, M::InputFile),
    ("-fprofile-list=", Prefix, M::InputFile),
    ("-fprofile-note=", Prefix, M::Local),
    ("-fprofile-remapping-file", Exact, M::Local),
    ("-fprofile-remapping-file=", Prefix, M::InputFile),
    ("-fbranch-probabilities", Exact, M::Local),
    ("-fauto-profile", Exact, M::Local),
    ("-fauto-profile=", Prefix, M::InputFile),
    ("-fdump-", Prefix, M::Local),
    ("-fopt-info", Prefix, M::Local),
    ("-fsave-optimization-record", Prefix, M::Local),
    ("-foptimization-record-", Prefix, M::Local),
    ("-fcallgraph-info", Prefix, M::Local),
    ("-fcompare-debug", Prefix, M::Local),
    ("-ftime-report", Prefix, M::Local),
    ("-fproc-stat-report", Prefix, M::Local),
    ("-ftime-trace", Exact, M::TimeTrace),
    ("-ftime-trace=", Prefix, M::Local),
    ("-ftime-trace-granularity=", Prefix, M::Plain),
    ("-fmem-report", Prefix, M::Local),
    ("-fpre-ipa-mem-report", Exact, M::Local),
    ("-fpost-ipa-mem-report", Exact, M::Local),
    ("-fstats", Exact, M::Local),
    ("-fmodule", Prefix, M::Local),
    ("-fmodule-name=", Prefix, M::Plain),
    ("-fprebuilt-", Prefix, M::Local),
    ("-fimplicit-module", Prefix, M::Local),
    ("-fbuild-session", Prefix, M::Local),
    ("-fmodule-file=", Prefix, M::ModuleInterface),
    ("-fmodule-output", Prefix, M::ModuleInterface),
    ("-fmodules", Exact, M::Modules),
    ("-fmodules-ts", Exact, M::Modules),
    ("-fmodule-mapper=", Prefix, M::ModuleMapper),
    ("-fdeps-", Prefix, M::Local),
    ("-fdeps-format=p1689r5", Exact, M::ModuleListFormat),
    ("-fdeps-file=", Prefix, M::ModuleList),
    ("-fdeps-target=", Prefix, M::Plain),
    ("-fpch-", Prefix, M::Local),
    ("-fpch-instantiate-templates", Exact, M::Plain),
    ("-fpch-deps", Exact, M::Plain),
    ("-fpch-preprocess", Exact, M::Plain),
    // A compiler that crashes runs again outside of its sandbox.
    ("-fcrash-diagnostics", Prefix, M::Plain),
    ("-fsanitize-blacklist=", Prefix, M::InputFile),
    ("-fsanitize-ignorelist=", Prefix, M::InputFile),
    ("-fsanitize-coverage-", Prefix, M::Local),
    ("-fxray-", Prefix, M::Local),
    ("-fthinlto-index=", Prefix, M::Local),
    ("-foffload", Prefix, M::Local),
    ("-fopenmp-targets", Prefix, M::Local),
    ("-fintegrated-as", Exact, M::IntegratedAssembler),
    ("-integrated-as", Exact, M::IntegratedAssembler),
    ("-fno-integrated-as", Exact, M::ExternalAssembler),
    ("-no-integrated-as", Exact, M::ExternalAssembler),
    // It changes how existing outputs are replaced.
    ("-fno-temp-file", Exact, M::Local),
    ("-fuse-ld=", Prefix, M::LinkPlain),
    ("-finput-charset=", Prefix, M::Charset),
    ("-fexec-charset=", Prefix, M::Charset),
    ("-fwide-exec-charset=", Prefix, M::Local),
    ("-fanalyzer", Exact, M::Plain),
    ("-wa", Prefix, M::Local),
    // Fortran.
    ("-J", Either, M::ModuleDirectory),
    ("-cpp", Exact, M::FortranCpp),
    ("-nocpp", Exact, M::FortranCpp),
    ("-fmodule-private", Exact, M::Plain),
    ("-fintrinsic-modules-path", Prefix, M::Local),
    ("-fpre-include=", Prefix, M::Local),
    ("-fd-lines-as-", Prefix, M::Local),
    ("-static-libgfortran", Exact, M::LinkPlain),
    // The linker.
    ("-L", Either, M::LibraryDirectory),
    ("-l", Either, M::Library),
    ("-Wl,", Prefix, M::LinkerWords),
    ("-Xlinker", Separate, M::LinkerWords),
    ("-T", Either, M::LinkValue),
    ("-u", Either, M::LinkValue),
    ("-z", Either, M::LinkValue),
    // Not with a joined value, because options of clang begin with this letter.
    ("-e", Separate, M::LinkValue),
    ("-emit-llvm", Exact, M::Plain),
    ("-static", Exact, M::LinkPlain),
    ("-static-pie", Exact, M::LinkPlain),
    ("-static-libgcc", Exact, M::LinkPlain),
    ("-static-libstdc++", Exact, M::LinkPlain),
    ("-static-libasan", Exact, M::LinkPlain),
    ("-static-libubsan", Exact, M::LinkPlain),
    ("-static-libtsan", Exact, M::LinkPlain),
    ("-shared", Exact, M::LinkPlain),
    ("-shared-libgcc", Exact, M::LinkPlain),
    ("-ccc-gcc-name", Separate, M::LinkPlain),
    ("--shared", Exact, M::LinkPlain),
    ("--static", Exact, M::LinkPlain),
    ("-rtlib=", Prefix, M::LinkPlain),
    ("--rtlib=", Prefix, M::LinkPlain),
    ("-nostdlib", Exact, M::LinkPlain),
    ("-nostdlib++", Exact, M::LinkPlain),
    ("-nodefaultlibs", Exact, M::LinkPlain),
    ("-nostartfiles", Exact, M::LinkPlain),
    ("-nolibc", Exact, M::LinkPlain),
    ("-rdynamic", Exact, M::LinkPlain),
    ("-s", Exact, M::LinkPlain),
    ("-pie", Exact, M::LinkPlain),
    ("-no-pie", Exact, M::LinkPlain),
    ("-nopie", Exact, M::LinkPlain),
    ("-symbolic", Exact, M::LinkPlain),
    ("-r", Exact, M::LinkPlain),
];

/// Options whose value looks like a path, but names no file that is read or written.
pub(crate) const PATH_LIKE: &[&str] = &[
    "-ffile-prefix-map=",
    "-fdebug-prefix-map=",
    "-fmacro-prefix-map=",
    "-fprofile-prefix-map=",
    "-fcoverage-prefix-map=",
    "-fprofile-prefix-path=",
    "-fdebug-compilation-dir=",
    "-fcoverage-compilation-dir=",
    "-ffile-compilation-dir=",
    "-fprofile-generate=",
    "-fprofile-instr-generate=",
    "-fprofile-filter-files=",
    "-fprofile-exclude-files=",
    "-frandom-seed=",
    "-fcrash-diagnostics-dir=",
    "-fmodule-name=",
    "-fdeps-target=",
];

/// Returns the row that matches an argument, and the value that is joined to the option.
pub(crate) fn row(word: &str) -> Option<(Row, &str)> {
    /// Rows by their second character, the longest first.
    static ROWS: LazyLock<[Vec<Row>; 256]> = LazyLock::new(|| {
        let mut rows = [const { Vec::new() }; 256];
        OPTIONS.iter().for_each(|row| rows[usize::from(row.0.as_bytes()[1])].push(*row));
        rows.iter_mut().for_each(|rows| rows.sort_by_key(|row: &Row| Reverse(row.0.len())));
        rows
    });
    let best = ROWS[usize::from(*word.as_bytes().get(1)?)].iter().find(|row| match row.1 {
        Form::Exact | Form::Separate => word == row.0,
        Form::Prefix | Form::Either => word.starts_with(row.0),
    })?;
    Some((*best, &word[best.0.len()..]))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_longest_row_wins() {
        for (word, name, value) in [
            ("-I", "-I", ""),
            ("-Ifoo", "-I", "foo"),
            ("-isystem", "-isystem", ""),
            ("-includex.h", "-include", "x.h"),
            ("-MMD", "-MMD", ""),
            ("-Wl,-z,now", "-Wl,", "-z,now"),
            ("-Wall", "-W", "all"),
            ("-march=native", "-march=native", ""),
            ("-march=native2", "-m", "arch=native2"),
            ("-dumpversion", "-dump", "version"),
            ("-static", "-static", ""),
        ] {
            let ((found, _, _), rest) = row(word).unwrap();
            assert_eq!((found, rest), (name, value), "{word}");
        }
        assert_eq!(row("--frobnicate"), None);
        assert_eq!(row("-cc1"), None);
    }

    #[test]
    fn every_option_has_one_row() {
        for (index, (name, ..)) in OPTIONS.iter().enumerate() {
            assert!(OPTIONS[index + 1..].iter().all(|(other, ..)| other != name), "{name}");
        }
    }
}
