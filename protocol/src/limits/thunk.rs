//! Limits of names, paths, thunks, trees and reductions.

use crate::time::Span;

/// Maximum length of a tag, in bytes. A tag is a short label, like a file name.
pub const TAG_BYTES: usize = 64;

/// Maximum length of a path, in bytes: `PATH_MAX` of Linux without the terminating zero.
pub const PATH_BYTES: usize = 4095;

/// Maximum length of one component of a path, in bytes: `NAME_MAX` of Linux.
pub const PATH_COMPONENT_BYTES: usize = 255;

/// Maximum length of one argument or environment entry, in bytes: `MAX_ARG_STRLEN` of Linux.
pub const ARGUMENT_BYTES: usize = 128 * 1024 - 1;

/// Maximum total size of arguments and environment, in bytes: a quarter of the default 8 MiB stack,
/// where Linux puts them.
pub const ARGUMENTS_TOTAL_BYTES: usize = 2 * 1024 * 1024;

/// Maximum number of inputs, symlinks and directories of one thunk. The largest known link lines
/// (Chromium) name about 30,000 objects.
pub const THUNK_ENTRIES: usize = 100_000;

/// Maximum number of outputs of one thunk.
pub const THUNK_OUTPUTS: usize = 4_096;

/// Maximum size of an encoded thunk, in bytes. 100,000 entries of ordinary length fit.
pub const THUNK_BYTES: u64 = 32 * 1024 * 1024;

/// Maximum size of an encoded tree, in bytes: one directory, without its subdirectories.
pub const TREE_BYTES: u64 = 32 * 1024 * 1024;

/// Maximum depth of nested directories in a tree.
pub const TREE_DEPTH: usize = 128;

/// Maximum size of an encoded reduction, in bytes: `THUNK_OUTPUTS` outputs of about 120 bytes each.
pub const REDUCTION_BYTES: u64 = 1024 * 1024;

/// Maximum length of a chain "this output is that thunk's output" before it counts as endless.
pub const REDUCTION_CHAIN: usize = 1_000_000;

/// Wall time of a job whose thunk sets no timeout: one day.
pub const TIMEOUT_DEFAULT: Span = Span::from_s(24 * 60 * 60);

/// Maximum wall time of a job: thirty days.
pub const TIMEOUT_MAX: Span = Span::from_s(30 * 24 * 60 * 60);

/// Maximum number of kinds of devices that a thunk demands, or that a member advertises.
pub const DEVICE_KINDS: usize = 4;

/// Maximum length of a kind of device with its driver, in bytes. The vendor is a DNS name.
pub const DEVICE_NAME_BYTES: usize = 384;
