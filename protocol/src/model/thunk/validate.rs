//! Validation: every rule that a [`Thunk`] satisfies.

use std::collections::BTreeMap;

use thiserror::Error;

use super::spec::{Function, InputMode, ThunkSpec};
use super::{Thunk, are_valid_devices};
use crate::limits;
use crate::path::{AbsPath, ancestors};
use crate::tree::is_link_target;

/// Error of converting a [`ThunkSpec`] to a [`Thunk`].
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum ThunkError {
    /// There are more items of some kind than allowed.
    #[error("{count} {what} exceed the limit of {max}")]
    TooMany {
        /// Kind of the items.
        what: &'static str,
        /// Number of items.
        count: u64,
        /// Maximum number.
        max: u64,
    },
    /// `arguments` is empty, but a program needs an `argv[0]`.
    #[error("`arguments` is empty; the first argument must be the program's own name")]
    NoArguments,
    /// An argument or environment entry has a zero byte, or the name of a variable has `=`.
    #[error("{0:?} is not a valid argument or environment entry")]
    Argument(String),
    /// Two entries have the same path.
    #[error("path {0} is named twice")]
    Duplicate(String),
    /// An entry is below a path that is a file, a link or an output.
    #[error("path {inner} is below {outer}, which is not a directory")]
    Overlap {
        /// The longer path.
        inner: String,
        /// The file, link or output above it.
        outer: String,
    },
    /// The root directory is used as a file or as the program.
    #[error("the root directory cannot be {0}")]
    Root(&'static str),
    /// A symbolic link has an invalid target, or is the root directory.
    #[error("the symbolic link {0} has an invalid target")]
    Link(String),
    /// The thunk produces nothing.
    #[error("no outputs; a thunk must produce at least one")]
    NoOutputs,
    /// A time or core limit is zero, or above its maximum.
    #[error("limit `{0}` is zero or too large")]
    Limit(&'static str),
    /// The devices are not valid.
    #[error(
        "`devices` must map at most {} names of the form VENDOR/CLASS@DRIVER to numbers above 0",
        limits::DEVICE_KINDS
    )]
    Devices,
    /// A dependency has not been reduced, or its value has the wrong type.
    #[error("{0} reads an output that has not been reduced to a value")]
    Unreduced(String),
}

impl TryFrom<ThunkSpec> for Thunk {
    type Error = ThunkError;

    fn try_from(spec: ThunkSpec) -> Result<Self, ThunkError> {
        check_counts(&spec)?;
        check_function(&spec.function)?;
        check_limits(&spec)?;
        check_paths(&spec)?;
        Ok(Self(spec))
    }
}

fn at_most(what: &'static str, count: usize, max: usize) -> Result<(), ThunkError> {
    if count > max {
        return Err(ThunkError::TooMany { what, count: count as u64, max: max as u64 });
    }
    Ok(())
}

fn check_counts(spec: &ThunkSpec) -> Result<(), ThunkError> {
    let entries = spec.inputs.len() + spec.symlinks.len() + spec.directories.len();
    at_most("inputs, links and directories", entries, limits::THUNK_ENTRIES)?;
    at_most("outputs", spec.outputs.len(), limits::THUNK_OUTPUTS)?;
    if spec.outputs.is_empty() {
        return Err(ThunkError::NoOutputs);
    }
    Ok(())
}

fn check_function(function: &Function) -> Result<(), ThunkError> {
    if function.arguments.is_empty() {
        return Err(ThunkError::NoArguments);
    }
    if function.executable.is_root() {
        return Err(ThunkError::Root("the executable"));
    }
    let mut total = 0;
    let mut check = |text: &str, extra: usize| {
        total += text.len() + extra;
        at_most("bytes in one argument", text.len(), limits::ARGUMENT_BYTES)?;
        if text.contains('\0') {
            return Err(ThunkError::Argument(text.chars().take(64).collect()));
        }
        Ok(())
    };
    for argument in &function.arguments {
        check(argument, 1)?;
    }
    for (key, value) in &function.environment {
        if key.is_empty() || key.contains('=') {
            return Err(ThunkError::Argument(key.chars().take(64).collect()));
        }
        check(key, 1)?;
        check(value, 1)?;
    }
    at_most("bytes of arguments and environment", total, limits::ARGUMENTS_TOTAL_BYTES)
}

fn check_limits(spec: &ThunkSpec) -> Result<(), ThunkError> {
    let given = &spec.limits;
    if given.timeout_ms == 0 || given.timeout_ms > limits::TIMEOUT_MAX.ms() {
        return Err(ThunkError::Limit("timeout_ms"));
    }
    if given.memory_bytes == Some(0) {
        return Err(ThunkError::Limit("memory_bytes"));
    }
    if given.cpus == 0 {
        return Err(ThunkError::Limit("cpus"));
    }
    if !are_valid_devices(&given.devices) {
        return Err(ThunkError::Devices);
    }
    Ok(())
}

/// Type of a path, which decides if other paths may be below it.
#[derive(Clone, Copy, PartialEq)]
enum PathType {
    Directory,
    Leaf,
}

fn check_paths<'a>(spec: &'a ThunkSpec) -> Result<(), ThunkError> {
    let mut types: BTreeMap<&'a str, PathType> = BTreeMap::new();
    let mut add = |path: &'a AbsPath, path_type| match types.insert(path.as_str(), path_type) {
        Some(_) => Err(ThunkError::Duplicate(path.to_string())),
        None => Ok(()),
    };
    for (path, input) in &spec.inputs {
        match input.mode {
            InputMode::Tree => add(path, PathType::Directory)?,
            _ if path.is_root() => return Err(ThunkError::Root("a file")),
            InputMode::File | InputMode::Executable => add(path, PathType::Leaf)?,
        }
    }
    for (path, target) in &spec.symlinks {
        if path.is_root() || !is_link_target(target) {
            return Err(ThunkError::Link(path.to_string()));
        }
        add(path, PathType::Leaf)?;
    }
    for path in &spec.directories {
        add(path, PathType::Directory)?;
    }
    let mut outputs: BTreeMap<&AbsPath, ()> = BTreeMap::new();
    for output in spec.outputs.values() {
        if outputs.insert(&output.path, ()).is_some() {
            return Err(ThunkError::Duplicate(output.path.to_string()));
        }
        // A step that modifies a file in place (`strip`, `ranlib`) has it as input and as output.
        types.entry(output.path.as_str()).or_insert(if output.path.is_root() {
            PathType::Directory
        } else {
            PathType::Leaf
        });
    }
    check_nesting(&types)
}

/// Checks that nothing is below a leaf. Most paths share their directory with the previous one and
/// need no second check.
fn check_nesting(types: &BTreeMap<&str, PathType>) -> Result<(), ThunkError> {
    let mut checked = None;
    for path in types.keys() {
        let nearest = ancestors(path).next();
        if nearest == checked {
            continue;
        }
        if let Some(outer) = ancestors(path).find(|outer| types.get(outer) == Some(&PathType::Leaf))
        {
            return Err(ThunkError::Overlap { inner: path.to_string(), outer: outer.to_owned() });
        }
        checked = nearest;
    }
    Ok(())
}
