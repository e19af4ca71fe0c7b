//! The questions about checkpoints that the preload asks the supervisor, and their answers.
//!
//! A question is a call of execve(2) for a file that never exists. Without a supervisor, it fails.

use core::ffi::CStr;

/// The process is about to start a command.
pub const STARTS: &CStr = c"/proc/self/mesh-build-starts";

/// The process has made a checkpoint, and is about to end or to become another program.
pub const ENDS: &CStr = c"/proc/self/mesh-build-ends";

/// Answer: continue.
#[allow(dead_code)] // The preload treats errors alike.
pub const CONTINUE: isize = 0;

/// Answer: make a checkpoint, and continue.
pub const CHECKPOINT: isize = 1;

/// Answer: the build was rolled back, so the checkpoint continues instead of this process.
pub const RESUME: isize = 2;

/// Name of a checkpoint's process until it continues.
pub const CHECKPOINT_NAME: &CStr = c"mesh-checkpoint";

/// Number of descriptors whose positions a checkpoint restores.
pub const DESCRIPTORS: usize = 64;
