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

mod dependencies;

use std::collections::BTreeMap;

use crate::name::Tag;
use crate::path::AbsPath;
use crate::thunk::{Thunk, ThunkSpec};
use dependencies::Layout;

/// Root directory of every relocated project. No file contains this text by accident.
pub const COMMON_ROOT: &str = "/mesh-common-root-b7e2";

/// Tag of the dependency file that GCC writes with `-MD`. Further ones are called `d.2`, `d.3` and
/// so on.
pub const DEPENDENCIES: &str = "d";

/// Tag of the dependency file that clang writes.
pub const CLANG_DEPENDENCIES: &str = "deps";

/// Tag of the dependency file that rustc writes.
pub const RUST_DEPENDENCIES: &str = "crate-deps";

/// Tag of the object that a compiler or an assembler writes.
const OBJECT: &str = "out";

/// Relocation of one project.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Relocation {
    root: AbsPath,
    is_accepted_in_objects: bool,
}

impl Relocation {
    /// Returns the relocation of the project in `root`. Returns `None` if the project cannot be
    /// relocated: `root` is `/`, or has characters that tools write in different ways.
    pub fn of(root: AbsPath) -> Option<Self> {
        let is_usual = |byte: u8| byte.is_ascii_alphanumeric() || b"/._-+@~".contains(&byte);
        (!root.is_root() && root.as_str().bytes().all(is_usual))
            .then_some(Self { root, is_accepted_in_objects: false })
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
        let spec = thunk.spec();
        let mut moved = ThunkSpec {
            inputs: self.keys(&spec.inputs)?,
            directories: spec
                .directories
                .iter()
                .map(|path| self.path(path))
                .collect::<Option<_>>()?,
            ..spec.clone()
        };
        let links = spec.symlinks.iter();
        moved.symlinks = links
            .map(|(path, target)| Some((self.path(path)?, self.text(target))))
            .collect::<Option<_>>()?;
        for output in moved.outputs.values_mut() {
            output.path = self.path(&output.path)?;
        }
        let function = &mut moved.function;
        function.executable = self.path(&function.executable)?;
        function.working_directory = self.path(&function.working_directory)?;
        for argument in &mut function.arguments {
            *argument = self.text(argument);
        }
        for value in function.environment.values_mut() {
            *value = self.text(value);
        }
        let moved = Thunk::try_from(moved).ok()?;
        (moved != *thunk).then_some(moved)
    }

    fn keys<T: Clone>(&self, map: &BTreeMap<AbsPath, T>) -> Option<BTreeMap<AbsPath, T>> {
        map.iter().map(|(path, value)| Some((self.path(path)?, value.clone()))).collect()
    }

    /// Returns `None` for a path that is too long after the relocation.
    fn path(&self, path: &AbsPath) -> Option<AbsPath> {
        self.text(path.as_str()).parse().ok()
    }

    /// Replaces all paths in the project that a text contains. Also replaces the path of the root
    /// where it continues another path: CMake names objects so, if their sources are outside of its
    /// own source directory (`x.dir/home/u/p/a.c.o`).
    fn text(&self, text: &str) -> String {
        let mut replaced = String::with_capacity(text.len());
        let mut rest = text;
        while let Some(at) = rest.find(self.root.as_str()) {
            let end = at + self.root.as_str().len();
            let before = text.len() - rest.len() + at;
            let is_path =
                (self.is_unique() || begins_path(&text[..before])) && ends_component(&rest[end..]);
            replaced.push_str(&rest[..at]);
            replaced.push_str(if is_path { COMMON_ROOT } else { &rest[at..end] });
            rest = &rest[end..];
        }
        replaced.push_str(rest);
        replaced
    }

    /// Returns true if the path of the root is so long that another path contains it only on
    /// purpose.
    fn is_unique(&self) -> bool {
        const COMPONENTS: usize = 3;
        self.root.components().count() >= COMPONENTS
    }

    /// Returns true if a text, such as an argument, contains a path in the project.
    pub fn is_in(&self, text: &str) -> bool {
        text.contains(self.root.as_str()) && self.text(text) != text
    }

    /// Replaces [`COMMON_ROOT`] in a printed text by the root of this project. Returns `None` if
    /// the text does not contain it.
    pub fn restore_text(&self, text: &[u8]) -> Option<Vec<u8>> {
        let mut replaced = Vec::new();
        let mut rest = text;
        while let Some(at) = find_common_root(rest) {
            replaced.extend_from_slice(&rest[..at]);
            replaced.extend_from_slice(self.root.as_str().as_bytes());
            rest = &rest[at + COMMON_ROOT.len()..];
        }
        if rest.len() == text.len() {
            return None;
        }
        replaced.extend_from_slice(rest);
        Some(replaced)
    }

    /// Converts the output with this tag from a relocated compile to that of the original one.
    /// Returns `None` if it is no dependency file, or if its layout is not known: compilers break
    /// lines by their length.
    pub fn restore_dependencies(&self, tag: &Tag, text: &str) -> Option<String> {
        let layout = match tag.as_str().split('.').next()? {
            DEPENDENCIES => Layout::Gcc,
            CLANG_DEPENDENCIES => Layout::Clang,
            // It never breaks lines.
            RUST_DEPENDENCIES => return Some(text.replace(COMMON_ROOT, self.root.as_str())),
            _ => return None,
        };
        dependencies::replace(text, layout, COMMON_ROOT, self.root.as_str())
    }
}

/// Returns the position of [`COMMON_ROOT`] in these bytes.
pub fn find_common_root(bytes: &[u8]) -> Option<usize> {
    memchr::memmem::find(bytes, COMMON_ROOT.as_bytes())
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
