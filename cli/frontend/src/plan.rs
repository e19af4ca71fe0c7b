//! Input and output of the frontends.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use mesh_protocol::disclosure::Rule;
use mesh_protocol::name::{Tag, ThunkName, ValueName};
use mesh_protocol::relocation::{Installations, Relocation};
use mesh_protocol::thunk::{Source, Thunk};
use thiserror::Error;

use crate::diagnostics::DiagnosticFormat;
use crate::overwrite::OverwriteMode;
use crate::path_binding::{PathBinding, PathDependence, PathMapping, PathRemedy};
use crate::reason::LocalReason;
use crate::tool::plain_path;

/// Settings for all calls.
#[derive(Debug, Clone, Default)]
pub struct Settings {
    /// Directories of `PATH` that contain the interposer. Searches for programs skip them.
    pub hidden_directories: Vec<PathBuf>,
    /// Relocation of the project, if thunks should not depend on its path.
    pub relocation: Option<Arc<Relocation>>,
    /// Paths that may differ from those of a plain build.
    pub mapping: PathMapping,
    /// Gives compiles the same thunk, whatever they choose for the colours of messages. The caller then also removes the
    /// colours on a terminal if the call [refuses them](crate::refuses_colours).
    pub unifies_colours: bool,
    /// Directory of this user's state, in which models keep what is costly to find out again.
    pub home: Option<PathBuf>,
    /// Rule for the variables that a thunk may contain.
    pub rule: Arc<Rule>,
}

/// One call of a tool, as reported by the interposer.
#[derive(Debug, Clone)]
pub struct Call {
    /// Absolute path of the real tool, found on `PATH` behind the interposer. Symbolic links are
    /// kept.
    pub program: PathBuf,
    /// `argv`. The first word is the name by which the tool was called.
    pub arguments: Vec<String>,
    /// Working directory of the call.
    pub working_directory: PathBuf,
    /// Environment of the call.
    pub environment: BTreeMap<String, String>,
    /// Content of standard input. The caller provides it after [`LocalReason::StandardInput`].
    pub input: Option<String>,
}

impl Call {
    /// Returns true if this path is another spelling of [`Call::program`], and not, for example, a link to the interposer.
    pub fn spells_program(&self, path: &str) -> bool {
        plain_path(&self.working_directory.join(path)).as_ref() == Some(&self.program)
    }
}

/// Source of a host file's bytes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FileSource {
    /// Content of the file, or the thunk output that its placeholder represents.
    pub source: Source,
    /// True if any of its execute bits is set.
    pub executable: bool,
}

/// Access to the contents of the host's files.
pub trait Files: Send + Sync {
    /// Returns the content of the regular file at `path`, or the thunk output that a placeholder
    /// there represents. Follows symbolic links. Returns `None` if there is no regular file.
    fn source(&self, path: &Path) -> io::Result<Option<FileSource>>;

    /// Reads the file at `path`.
    fn read(&self, path: &Path) -> Result<Arc<[u8]>, ReadError>;

    /// Stores a tree or another generated value.
    fn put(&self, bytes: &[u8]) -> io::Result<ValueName>;

    /// Returns the thunk with this name, whose output a placeholder represents.
    fn thunk(&self, name: ThunkName) -> Option<Thunk>;

    /// Returns an output of a thunk whose result is known, and in the store.
    fn output(&self, _thunk: ThunkName, _tag: &Tag) -> Option<ValueName> {
        None
    }

    /// Returns the [note](crate::KeyParts::take_note) that an earlier plan has filed under this key, on any member.
    fn note(&self, _key: ThunkName) -> Option<Vec<u8>> {
        None
    }
}

/// Reason why a file cannot be read.
#[derive(Debug, Error)]
pub enum ReadError {
    /// The file is a placeholder, and its thunk has not been forced.
    #[error("the file is a placeholder")]
    Placeholder,
    /// There is no regular file.
    #[error("no such file")]
    Missing,
    /// The system reported an error.
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// Result of planning a call.
#[derive(Debug)]
pub enum Plan {
    /// The call becomes this thunk.
    Thunk(Box<PlannedThunk>),
    /// The call must run locally.
    Local(LocalReason),
    /// Planning requires the contents of these placeholders. The caller forces them, then plans
    /// again.
    NeedsContent(Vec<PathBuf>),
}

/// A thunk, and the information that the caller needs to stand in for the tool.
#[derive(Debug, Clone)]
pub struct PlannedThunk {
    /// The step.
    pub thunk: Thunk,
    /// Files that the tool would have written.
    pub outputs: Vec<PlannedOutput>,
    /// True if the thunk asks for coloured diagnostics that the user did not request. The caller
    /// removes the colours unless the diagnostics go to a terminal.
    pub strip_colour_unless_tty: bool,
    /// True if the caller's locale has only ASCII characters, but the thunk prints the quotation marks
    /// of UTF-8. The caller replaces these by `'`.
    pub has_plain_quotes: bool,
    /// True if the tool is GCC, whose messages may have [links](crate::manual_links).
    pub has_manual_links: bool,
    /// Rules that distinguish a failed compile from a problem of the sandbox, if they are known.
    pub diagnostics: Option<DiagnosticFormat>,
    /// Short description for progress lines, such as `cc src/a.c`.
    pub description: String,
    /// Dependence of the result on the path of the project.
    pub path_dependence: PathDependence,
    /// Directories outside of the project that move with it.
    pub installations: Installations,
    /// Width of the caller's terminal, if rustc was asked to fit its messages into it, and the thunk is not. The caller
    /// needs another thunk if there are messages.
    pub omitted_width: Option<u16>,
    /// True if the source is beside the root of the project, so that the step names its real path.
    pub has_source_beside_root: bool,
}

impl PlannedThunk {
    /// Returns the reason why other copies of the project cannot use the result.
    pub fn path_obstacle(&self) -> Option<&PathBinding> {
        let of_source = self.has_source_beside_root.then_some(&PathBinding::SourceBesideRoot);
        self.path_dependence.binding().or(of_source)
    }

    /// Returns the change with which other copies of the project could use the result, if they cannot now.
    pub fn path_remedy(&self) -> Option<PathRemedy> {
        self.path_obstacle()?.remedy()
    }
}

/// One file that the tool would have written.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PlannedOutput {
    /// Tag of the output in the thunk.
    pub tag: Tag,
    /// Path where the tool would have written the file.
    pub path: PathBuf,
    /// True if the tool always writes the file when it succeeds.
    pub required: bool,
    /// True if the file is a program.
    pub executable: bool,
    /// Way in which the tool replaces an existing file.
    pub overwrite: OverwriteMode,
}
