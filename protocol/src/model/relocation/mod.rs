//! Relocation: the same step with its project in another directory.
//!
//! Two members rarely have a project at the same path. If the path does not matter for the result,
//! a thunk is therefore *relocated* before it runs: the root directory of its project becomes
//! [`COMMON_ROOT`], which is the same for everyone. The relocated thunk has the same name in every
//! copy of the project, and so has its result.
//!
//! [`Relocation::thunk`] returns the relocated thunk. Its printed text and its dependency files are
//! converted back by [`Relocation::restore_text`] and [`Relocation::restore_dependencies`]. If any
//! other output contains [`COMMON_ROOT`], the path does matter, and the original thunk has to run.
//!
//! A toolchain or the packages of Cargo can move in the same way ([`Installations`]). What cannot reach the
//! outputs at all is left out of a [`SecondKey`].

mod dependencies;
mod installations;
pub mod markers;
mod second_key;

use crate::name::Tag;
use crate::path::AbsPath;
pub use crate::thunk::PREPROCESSED;
use crate::thunk::{Source, Thunk, ThunkSpec};
use dependencies::Layout;
pub use installations::{Installation, Installations};
pub use markers::{COMMON_ROOT, common_root};
pub use second_key::{
    Agreement, NOTE, ORIGIN, Origin, SecondKey, Verdict, is_second_key, key_of_note,
};

/// Tag of the dependency file that GCC writes with `-MD`. Further ones are called `d.2`, `d.3` and
/// so on.
pub const DEPENDENCIES: &str = "d";

/// Tag of the dependency file that clang writes.
pub const CLANG_DEPENDENCIES: &str = "deps";

/// Tag of the dependency file that rustc writes.
pub const RUST_DEPENDENCIES: &str = "crate-deps";

/// Tag of the metadata of a crate.
pub const RUST_METADATA: &str = "metadata";

/// Tag of its code.
pub const RUST_ARCHIVE: &str = "archive";

/// Tag of the list of C++ modules that a source provides and needs (WG21 paper P1689).
pub const MODULE_DEPENDENCIES: &str = "modules";

/// Tag of the object that a compiler or an assembler writes.
const OBJECT: &str = "out";

/// Relocation of one project.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Relocation {
    root: AbsPath,
    is_accepted_in_objects: bool,
    installations: Installations,
}

impl Relocation {
    /// Returns the relocation of the project in `root`. Returns `None` if the project cannot be
    /// relocated: `root` is `/`, or has characters that tools write in different ways.
    pub fn of(root: AbsPath) -> Option<Self> {
        let installations = Installations::default();
        is_usual(&root).then_some(Self { root, is_accepted_in_objects: false, installations })
    }

    /// Moves these directories too.
    pub fn with_installations(self, installations: Installations) -> Self {
        Self { installations, ..self }
    }

    /// Accepts objects that contain [`COMMON_ROOT`]. This is for debug information of tools that
    /// cannot replace paths, if the user wants results to be independent of them.
    pub fn accepting_in_objects(self) -> Self {
        Self { is_accepted_in_objects: true, ..self }
    }

    /// Returns true after [`Relocation::accepting_in_objects`].
    pub fn is_accepted_in_objects(&self) -> bool {
        self.is_accepted_in_objects
    }

    /// Returns true if the output with this tag may contain [`COMMON_ROOT`].
    pub fn accepts(&self, tag: &Tag) -> bool {
        self.is_accepted_in_objects && tag.as_str() == OBJECT
    }

    /// Returns the root directory of the project.
    pub fn root(&self) -> &AbsPath {
        &self.root
    }

    /// Returns the relocated thunk, or `None` if the thunk has no path in the project.
    pub fn thunk(&self, thunk: &Thunk) -> Option<Thunk> {
        let mut moved = moved(thunk.spec(), |text| self.text(text))?;
        for input in moved.inputs.values_mut() {
            if let Source::Value(name) = &mut input.source {
                *name = self.installations.value(*name);
            }
        }
        let moved = Thunk::try_from(moved).ok()?;
        (moved != *thunk).then_some(moved)
    }

    /// Replaces all paths that move. An installation may contain the project, but not the reverse.
    pub fn text(&self, text: &str) -> String {
        let text = self.replace_root(text);
        if self.installations.are_in(&text) { self.installations.text(&text) } else { text }
    }

    /// Replaces all paths in the project that a text contains. Also replaces the path of the root
    /// where it continues another path: CMake names objects so, if their sources are outside of its
    /// own source directory (`x.dir/home/u/p/a.c.o`).
    fn replace_root(&self, text: &str) -> String {
        replace_directory(text, self.root.as_str(), common_root(), self.is_unique())
    }

    /// Returns true if the path of the root is so long that another path contains it only on
    /// purpose.
    fn is_unique(&self) -> bool {
        const COMPONENTS: usize = 3;
        self.root.components().count() >= COMPONENTS
    }

    /// Returns true if a text, such as an argument, contains a path in the project.
    pub fn is_in(&self, text: &str) -> bool {
        text.contains(self.root.as_str()) && self.replace_root(text) != text
    }

    /// Replaces the common paths in a printed text by those of this machine. Returns `None` if the
    /// text has none.
    pub fn restore_text(&self, text: &[u8]) -> Option<Vec<u8>> {
        let mut replaced = Vec::new();
        let mut rest = text;
        while let Some(at) = find_common_root(rest) {
            let (text, after) = rest.split_at(at + common_root().len());
            let mut kinds = Installation::ALL.into_iter();
            let (common, own) = match kinds.find(|it| text.ends_with(it.common_path().as_bytes())) {
                Some(kind) => (kind.common_path(), self.installations.directory(kind)),
                None => (common_root(), Some(self.root.as_str())),
            };
            replaced.extend_from_slice(&text[..text.len() - common.len()]);
            replaced.extend_from_slice(own.unwrap_or(common).as_bytes());
            rest = after;
        }
        if rest.len() == text.len() {
            return None;
        }
        replaced.extend_from_slice(rest);
        Some(replaced)
    }

    /// Converts the output with this tag from a relocated compile to that of the original one.
    /// Returns `None` if it is neither a dependency file nor preprocessed text, or if its layout is
    /// not known: compilers break lines by their length.
    pub fn restore_dependencies(&self, tag: &Tag, text: &str) -> Option<String> {
        // Paths are ASCII, so that the text stays valid.
        let restore = |text: &str| {
            let restored = self.restore_text(text.as_bytes());
            restored.and_then(|it| String::from_utf8(it).ok()).unwrap_or_else(|| text.to_owned())
        };
        convert_dependencies(tag, text, restore)
    }
}

/// Returns a step with all its paths converted, or `None` if one of them gets too long.
fn moved(spec: &ThunkSpec, convert: impl Fn(&str) -> String) -> Option<ThunkSpec> {
    let path = |path: &AbsPath| convert(path.as_str()).parse::<AbsPath>().ok();
    let inputs = spec.inputs.iter().map(|(at, input)| Some((path(at)?, input.clone())));
    let links = spec.symlinks.iter().map(|(at, target)| Some((path(at)?, convert(target))));
    let mut moved = ThunkSpec {
        inputs: inputs.collect::<Option<_>>()?,
        symlinks: links.collect::<Option<_>>()?,
        directories: spec.directories.iter().map(path).collect::<Option<_>>()?,
        ..spec.clone()
    };
    for output in moved.outputs.values_mut() {
        output.path = path(&output.path)?;
    }
    let function = &mut moved.function;
    function.executable = path(&function.executable)?;
    function.working_directory = path(&function.working_directory)?;
    for text in function.arguments.iter_mut().chain(function.environment.values_mut()) {
        *text = convert(text);
    }
    Some(moved)
}

/// Converts the paths in the output with this tag, if it is a text with a known layout.
fn convert_dependencies(tag: &Tag, text: &str, convert: impl Fn(&str) -> String) -> Option<String> {
    let layout = match tag.as_str().split('.').next()? {
        DEPENDENCIES => Layout::Gcc,
        CLANG_DEPENDENCIES => Layout::Clang,
        // These have no breaks that depend on lengths.
        RUST_DEPENDENCIES | PREPROCESSED | MODULE_DEPENDENCIES => return Some(convert(text)),
        _ => return None,
    };
    dependencies::replace(text, layout, convert)
}

/// Returns true if [`Relocation::restore_dependencies`] converts the output with this tag.
pub fn is_converted(tag: &Tag) -> bool {
    let kind = tag.as_str().split('.').next().unwrap_or_default();
    [DEPENDENCIES, CLANG_DEPENDENCIES, RUST_DEPENDENCIES, PREPROCESSED, MODULE_DEPENDENCIES]
        .contains(&kind)
}

/// Returns the position of [`COMMON_ROOT`] in these bytes.
pub fn find_common_root(bytes: &[u8]) -> Option<usize> {
    memchr::memmem::find(bytes, common_root().as_bytes())
}

/// Returns true for a directory other than `/` whose path all tools write in the same way.
fn is_usual(directory: &AbsPath) -> bool {
    let is_usual = |byte: u8| byte.is_ascii_alphanumeric() || b"/._-+@~".contains(&byte);
    !directory.is_root() && directory.as_str().bytes().all(is_usual)
}

/// Replaces a directory in all paths of a text. With `within_paths`, it may also continue another path.
fn replace_directory(text: &str, directory: &str, common: &str, within_paths: bool) -> String {
    let mut replaced = String::with_capacity(text.len());
    let mut rest = text;
    while let Some(at) = rest.find(directory) {
        let end = at + directory.len();
        let before = text.len() - rest.len() + at;
        let is_path =
            (within_paths || begins_path(&text[..before])) && ends_component(&rest[end..]);
        replaced.push_str(&rest[..at]);
        replaced.push_str(if is_path { common } else { &rest[at..end] });
        rest = &rest[end..];
    }
    replaced.push_str(rest);
    replaced
}

/// Returns true if a path can begin after this text: at the start of an argument, after an option
/// such as `-I`, or after a separator.
fn begins_path(before: &str) -> bool {
    let is_option = |text: &str| {
        text.starts_with('-') && text.bytes().all(|byte| byte.is_ascii_alphabetic() || byte == b'-')
    };
    before.is_empty()
        || before.ends_with(['=', ',', ':', ';', ' ', '"', '\'', '('])
        || is_option(before)
}

/// Returns true if the name before this text is complete.
fn ends_component(after: &str) -> bool {
    after.chars().next().is_none_or(|next| !(next.is_alphanumeric() || "._-+~@%".contains(next)))
}

#[cfg(test)]
mod tests;
