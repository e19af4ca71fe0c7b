//! Reasons to run a call locally, as if `mesh` were absent.

use std::io;
use std::path::{Path, PathBuf};

use mesh_store::is_disk_full;
use thiserror::Error;

/// Reason why a call runs locally. Its text appears in the build's report.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum LocalReason {
    /// The call asks for information about the tool: `--version`, `-v`, `-print-*`, `-###` and
    /// similar options.
    #[error("asks the tool about itself ({0})")]
    Question(String),
    /// The result goes to standard output: `-c -o -`, `-MF -`.
    #[error("writes its result to standard output ({0})")]
    StandardOutput(String),
    /// The call reads its source from standard input (`-`).
    #[error("reads standard input")]
    StandardInput,
    /// The call reads a file that differs from process to process.
    #[error("reads {0}, which is another file in each process")]
    ProcessFile(String),
    /// The call has a file or its working directory where a sandbox has its own.
    #[error("works in /dev/shm, /dev, /proc or /sys, which sandboxes replace")]
    DirectoryOfSandbox,
    /// The call looks for a file that only some sandboxes have.
    #[error("looks for {0}, which sandboxes may add")]
    FileOfSandbox(&'static str),
    /// The call is a probe of a configure script.
    #[error("configure probe")]
    Conftest,
    /// The compiler rejects a precompiled header, or selects one of several by itself.
    #[error("precompiled header {0} may not be valid")]
    PrecompiledHeader(String),
    /// The call makes or uses a precompiled header with clang.
    #[error(
        "a precompiled header of clang has the times of files (-Xclang -fno-pch-timestamp omits them)"
    )]
    TimesInHeader,
    /// The object would contain the date or time.
    #[error("uses {macro_name} without SOURCE_DATE_EPOCH ({file})")]
    Clock {
        /// `__DATE__` or `__TIME__`.
        macro_name: &'static str,
        /// File or option that uses the macro.
        file: String,
    },
    /// The object would contain a file's modification time.
    #[error("uses __TIMESTAMP__ ({0})")]
    Timestamp(String),
    /// An option has effects that are not modelled.
    #[error("option {0} is not modelled")]
    Option(String),
    /// The model does not know an option.
    #[error("unknown option {0}")]
    UnknownOption(String),
    /// An option has no argument.
    #[error("option {0} lacks its argument")]
    MissingArgument(String),
    /// The model cannot expand a response file: it is no text, is nested too deeply, or belongs to rustc.
    #[error("response file {0} is not modelled")]
    ResponseFile(String),
    /// An environment variable has effects that are not modelled.
    #[error("environment variable {0} is set")]
    Environment(String),
    /// The call has a variable, or the value of one, that must not leave this machine.
    #[error("{0}")]
    Withheld(mesh_protocol::disclosure::Withheld),
    /// A source is in a temporary directory, so the call is probably a short-lived probe.
    #[error("source in a temporary directory ({0})")]
    TemporarySource(String),
    /// An output is a device, a directory or a symbolic link.
    #[error("output is not a regular file ({0})")]
    SpecialOutput(String),
    /// The directory of an output does not exist.
    #[error("the directory of output {0} does not exist")]
    NoOutputDirectory(String),
    /// The user may not write an output.
    #[error("output {0} cannot be written")]
    UnwritableOutput(String),
    /// A default ACL, not the umask, determines the permissions of a program.
    #[error("the directory of output {0} has a default ACL")]
    DefaultAcl(String),
    /// An output exists already, and only the tool itself can replace it correctly.
    #[error("output {0} exists and {1}")]
    PresentOutput(String, &'static str),
    /// Another reason, such as a call without input, or a combination of options that is not
    /// modelled.
    #[error("{0}")]
    Unclear(&'static str),
    /// The compiler of a source's language is not modelled.
    #[error("language of {0} is not modelled")]
    Language(String),
    /// The inputs and outputs do not form a valid thunk.
    #[error("{0}")]
    Thunk(String),
    /// A file that the call names does not exist. The tool will report the error.
    #[error("{0} does not exist")]
    Missing(String),
    /// The user may not search a directory, or links form a cycle. The tool decides whether that is an error.
    #[error("{0} is not accessible")]
    Inaccessible(String),
    /// The name of an included or embedded file comes from a macro that cannot be resolved.
    #[error("an include or embedded file with a computed name ({0})")]
    ComputedInclude(String),
    /// A sandbox may change whether the compiler takes two files for one.
    #[error(
        "{0} and {1} have the same content: a sandbox may change whether they count as one file"
    )]
    DuplicateContent(String, String),
    /// The archive is thin: its members are separate files.
    #[error("thin archive ({0})")]
    ThinArchive(String),
    /// The tool writes times into its output.
    #[error("{0} writes times into its output")]
    NotDeterministic(String),
    /// The compiler with this name has no model.
    #[error("unknown compiler {0}")]
    UnknownCompiler(String),
    /// The compiler is a script.
    #[error("{0} is a script")]
    Script(String),
    /// Part of the toolchain was not found, or cannot be added to a sandbox.
    #[error("toolchain: {0}")]
    Toolchain(String),
    /// `-march=native` could not be replaced by explicit options.
    #[error("{0} cannot be replaced by explicit options for this compiler")]
    Native(String),
    /// A procedural macro of Rust uses this function, whose result may be another one in a sandbox.
    #[error("a macro uses more than its input and variables ({0})")]
    MacroAccess(String),
    /// The call has a thunk, but neither this machine nor another member would run it.
    #[error("this machine cannot isolate, and no member takes its steps")]
    NoIsolation,
    /// rustc reads and writes its own cache, because the user is editing the crate or one that it uses.
    #[error("incremental compilation after your edit")]
    Incremental,
    /// A path is not UTF-8, is too long, or is not normalised.
    #[error("path {0:?} has `.`, `..` or `//`, is not UTF-8, or is too long")]
    Path(PathBuf),
    /// The file system or the store reported an error.
    #[error("{0}")]
    Failed(String),
    /// The disk of the store is full.
    #[error("{0}")]
    DiskFull(String),
}

impl LocalReason {
    /// Returns true if the call is an ordinary one, whose files the model cannot find or no sandbox can have.
    pub fn is_gap_in_model(&self) -> bool {
        matches!(
            self,
            Self::Question(_)
                | Self::PrecompiledHeader(_)
                | Self::TimesInHeader
                | Self::Option(_)
                | Self::UnknownOption(_)
                | Self::Environment(_)
                | Self::Unclear(_)
                | Self::Language(_)
                | Self::ComputedInclude(_)
                | Self::ThinArchive(_)
                | Self::Native(_)
                | Self::NoIsolation
        )
    }

    /// Returns the reason for an error at a path.
    pub(crate) fn of_io(path: &str, error: &io::Error) -> Self {
        let text = format!("{path}: {error}");
        match is_disk_full(error) {
            true => Self::DiskFull(text),
            false => Self::Failed(text),
        }
    }
}

/// Reason why planning stops without a thunk.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum FrontendError {
    /// The call must run locally.
    Local(LocalReason),
    /// These placeholders must become files first.
    NeedsContent(Vec<PathBuf>),
}

impl From<LocalReason> for FrontendError {
    fn from(reason: LocalReason) -> Self {
        Self::Local(reason)
    }
}

/// Result of one step of planning.
pub(crate) type PlanResult<T> = Result<T, FrontendError>;

/// Returns true if a path is in a directory that every sandbox makes for itself.
pub(crate) fn is_of_sandbox(path: &Path) -> bool {
    ["/dev", "/proc", "/sys"].iter().any(|directory| path.starts_with(directory))
}

/// Rejects paths that lead to another file in each process, such as standard input.
pub(crate) fn check_process_file(path: &str) -> PlanResult<()> {
    const PROCESS_FILES: &[&str] = &["/dev/stdin", "/dev/fd/", "/proc/"];
    match PROCESS_FILES.iter().any(|prefix| path.starts_with(prefix)) {
        true => Err(LocalReason::ProcessFile(path.to_owned()).into()),
        false => Ok(()),
    }
}
