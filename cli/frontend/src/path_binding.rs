//! Reasons why a result holds only at the path of its project, and what a user can do about them.

use std::fmt::{self, Display};

use serde::{Deserialize, Serialize};
use thiserror::Error;

/// Paths that may differ from those of a plain build, so that copies of a project share more steps.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[non_exhaustive]
pub enum PathMapping {
    /// None.
    #[default]
    Off,
    /// Those in debug information, and in the messages of failed assertions and panics.
    Debug,
    /// Also `__FILE__`, which becomes relative to the root.
    All,
}

impl PathMapping {
    /// Returns true if shared outputs have [the neutral root](crate::own_paths).
    pub fn is_on(self) -> bool {
        self != Self::Off
    }
}

impl From<bool> for PathMapping {
    fn from(map_paths: bool) -> Self {
        if map_paths { Self::All } else { Self::Off }
    }
}

/// Advice for a step that only [`PathMapping::All`] would share.
pub const RELATIVE_NAMES: &str = "map-paths = true, which makes __FILE__ relative,";

/// Reason why other copies of a project cannot use a result. Its text appears in the build's report.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Error)]
#[non_exhaustive]
pub enum PathBinding {
    /// Debug information names the working directory.
    #[error("-g")]
    DebugInformation,
    /// Preprocessed text or a list of dependencies names the sources.
    #[error("-E")]
    Preprocessing,
    /// Intermediate code names its sources.
    #[error("-flto")]
    IntermediateCode,
    /// A source expands its own path.
    #[error("__FILE__")]
    FileMacro,
    /// clang names lambdas by their place.
    #[error("__PRETTY_FUNCTION__")]
    FunctionMacro,
    /// A program names the file for its counters.
    #[error("--coverage")]
    Coverage,
    /// A precompiled header names its sources.
    #[error("a precompiled header")]
    PrecompiledHeader,
    /// The object may have intermediate code for accelerators.
    #[error("OpenMP or OpenACC with -frandom-seed")]
    Offloading,
    /// A Fortran object names its source.
    #[error("the name of a Fortran source")]
    FortranSource,
    /// The compiler may replace a relative path by a shorter absolute one.
    #[error("a long relative path of system headers")]
    SystemHeaders,
    /// objcopy derives symbols from the path of its input.
    #[error("-I binary")]
    BinaryInput,
    /// rustc writes a run path.
    #[error("-C rpath")]
    RustRunPath,
    /// The debug information of rustc names the working directory.
    #[error("-C debuginfo")]
    RustDebugInformation,
    /// The metadata of a crate name its sources.
    #[error("the metadata of a crate")]
    CrateMetadata,
    /// The linker has options that are not on the command line.
    #[error("a response file of the linker")]
    LinkerResponseFile,
    /// A linker script may select files by their paths.
    #[error("a linker script that may use paths")]
    LinkerScript,
    /// An archive has the beginnings of paths.
    #[error("ar f")]
    TruncatedNames,
    /// A listing names its source.
    #[error("a listing of the assembler")]
    AssemblerListing,
    /// The linker compiles intermediate code.
    #[error("link-time optimisation")]
    LinkTimeOptimisation,
    /// The address of a library is a hash of its path.
    #[error("a link for Windows")]
    WindowsLink,
    /// The output has its own path in hexadecimal.
    #[error("S-records")]
    SRecords,
    /// A specs file includes another one of the project.
    #[error("specs that include an absolute path")]
    SpecsInclude,
    /// A specs file adds an option with the path.
    #[error("specs with a path in the project")]
    SpecsPath,
    /// An input names another one by its absolute path.
    #[error("an absolute path in a file")]
    PathInFile,
    /// The toolchain is a part of the project.
    #[error("a tool in the project")]
    ToolInProject,
    /// The path of the project cannot be replaced in texts.
    #[error("unusual characters in the path")]
    UnusualRoot,
    /// A link writes the path as a run path, or reads a library with one.
    #[error("a run path")]
    RunPath,
    /// The step reaches a file through the name of the root, or through its parent.
    #[error("a link or `..` that crosses the root")]
    CrossesRoot,
    /// The step runs in the common root, but names a source by a path that other copies do not have.
    #[error("a source beside the root")]
    SourceBesideRoot,
    /// This argument contains the path, or makes the tool write it.
    #[error("{0}")]
    Argument(String),
    /// This variable contains the path.
    #[error("{0}")]
    Variable(String),
    /// A source expands its own path, but only for the messages of assertions.
    #[error("__FILE__")]
    Assertion,
    /// No build could write its root into the output.
    #[error("debug information that mesh cannot rewrite")]
    OpaqueFormat,
    /// GCC compresses its intermediate code, from which a link takes paths for debug information and for sanitizers.
    #[error("GCC's -flto")]
    CompressedCode,
    /// The code of a crate may read the path of one of its sources.
    #[error("file!() or Location::caller()")]
    RustFileName,
    /// A filter or a check of clang-tidy looks at whole paths.
    #[error("a filter or a check of clang-tidy that uses paths")]
    Linter,
}

/// Change with which other copies of a project can use a result. Its text is the advice.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PathRemedy {
    /// A root that contains all sources (`--root`).
    Root,
    /// Other paths in debug information, macros and run paths (`--map-paths`).
    MapPaths,
    /// Run paths that begin with `$ORIGIN`, where they cannot be mapped.
    Origin,
}

/// The reasons that a user can remove.
static REMEDIES: [(PathBinding, PathRemedy); 10] = [
    (PathBinding::SourceBesideRoot, PathRemedy::Root),
    (PathBinding::CrossesRoot, PathRemedy::Root),
    (PathBinding::DebugInformation, PathRemedy::MapPaths),
    (PathBinding::Preprocessing, PathRemedy::MapPaths),
    (PathBinding::IntermediateCode, PathRemedy::MapPaths),
    (PathBinding::FileMacro, PathRemedy::MapPaths),
    (PathBinding::Assertion, PathRemedy::MapPaths),
    (PathBinding::RunPath, PathRemedy::MapPaths),
    (PathBinding::RustDebugInformation, PathRemedy::MapPaths),
    (PathBinding::CrateMetadata, PathRemedy::MapPaths),
];

impl PathBinding {
    /// Returns true if [`PathMapping::All`] removes this reason, but [`PathMapping::Debug`] does not.
    pub fn needs_relative_names(&self) -> bool {
        matches!(self, Self::FileMacro | Self::Preprocessing)
    }

    /// Returns the change that removes this reason, if there is one.
    pub fn remedy(&self) -> Option<PathRemedy> {
        REMEDIES.iter().find(|(binding, _)| binding == self).map(|(_, remedy)| *remedy)
    }
}

impl PathRemedy {
    /// Decodes the remedy from a stored record, which has only the text of the reason.
    pub fn of_stored_reason(text: &str) -> Option<Self> {
        REMEDIES.iter().find(|(binding, _)| binding.to_string() == text).map(|(_, remedy)| *remedy)
    }
}

impl Display for PathRemedy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Root => "see --root",
            Self::MapPaths => "see map-paths in .mesh.toml",
            Self::Origin => "use $ORIGIN in run paths",
        })
    }
}

/// Dependence of a result on the path of its project.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PathDependence {
    /// The result probably does not depend on it.
    No,
    /// Only the debug information depends on it, and may name the common root of all projects instead
    /// ([`PathMapping`]).
    DebugInformation,
    /// The result depends on it, for this reason.
    Bound(PathBinding),
}

impl PathDependence {
    /// Returns the reason why the result depends on the path, if it does.
    pub fn binding(&self) -> Option<&PathBinding> {
        if let Self::Bound(binding) = self { Some(binding) } else { None }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_remedy_follows_from_the_reason_and_not_from_its_text() {
        assert_eq!(PathBinding::FileMacro.remedy(), Some(PathRemedy::MapPaths));
        assert_eq!(PathBinding::Variable("__FILE__".to_owned()).remedy(), None);
    }

    #[test]
    fn stored_reasons_have_their_remedies() {
        for (text, remedy) in [
            ("a source beside the root", Some(PathRemedy::Root)),
            ("a link or `..` that crosses the root", Some(PathRemedy::Root)),
            ("-g", Some(PathRemedy::MapPaths)),
            ("a run path", Some(PathRemedy::MapPaths)),
            ("--coverage", None),
        ] {
            assert_eq!(PathRemedy::of_stored_reason(text), remedy, "{text}");
        }
    }
}
