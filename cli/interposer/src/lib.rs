//! The interposer and the `stat` preload as bytes, and the formats that they share with the build
//! supervisor.
//!
//! Their sources are in `program/`. The build script compiles them.

#[path = "../program/frame.rs"]
pub mod frame;

#[path = "../program/mark.rs"]
pub mod mark;

#[path = "../program/question.rs"]
pub mod question;

/// Interposer program. [`frame::ROOM_MAGIC`] marks the [`frame::ROOM`] zero bytes that receive a
/// path.
pub const PROGRAM: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/interposer"));

/// Library that marks the `stat` calls of `make`, and makes its checkpoints.
pub const STAT_PRELOAD: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/stat_preload.so"));
