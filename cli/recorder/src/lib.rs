//! The recorder: runs a command whose inputs no model knows, and remembers its result.
//!
//! The command runs as without mesh, on the user's own files. Meanwhile, a [`trace`] collects what it looks at
//! and what it changes, from its system calls. Both together are a [`manifest`]. When the command is called
//! again and would see the same, its changes and its output are repeated instead.
//!
//! ```text
//!   command ─▶ does an earlier manifest hold? ─yes─▶ repeat its changes and output
//!                          │ no
//!                          ▼
//!              run, with a trace ─▶ any doubt? ─no─▶ new manifest
//! ```
//!
//! Goals: a repeated result is the one that the command would have now, and an unknown command behaves exactly as
//! without mesh. Non-goals: commands that depend on the time, on [`chance`] or on extended attributes without
//! a sign of it in their system calls or their scripts.

mod block;
mod chance;
mod changes;
pub mod child;
mod command;
mod copier;
mod cpu_time;
mod descriptors;
mod elsewhere;
mod end;
pub mod generators;
pub mod host;
mod inputs;
mod maker;
mod manifest;
mod names;
mod observation;
mod options;
mod overlap;
mod own;
pub mod own_program;
mod paths;
pub mod private_files;
mod project;
mod recorder;
mod recording;
mod replacing;
mod scripts;
mod system;
pub mod team;
mod timer;
mod trace;
mod usage;
mod waiting;

pub use block::InputBlock;
pub use chance::names_chance;
pub use command::RecordedCommand;
pub use descriptors::descriptors_of;
pub use elsewhere::{
    Footprint, OnlyHere, Prediction, RemoteCommand, RemotePlanner, RemoteResult, Use, command_of,
    occurrence_of, run_if_asked, summarize,
};
pub use end::RecordedEnd;
pub use inputs::{InputChecker, Inputs, SECTION_MARK, SectionInputs};
pub use maker::{Maker, Source, Standing};
pub use mesh_store::{BuildError, ErrorKind};
pub use options::{ItemStreams, RecordOptions, Role};
pub use project::root_of;
pub use recorder::Recorder;
pub use system::is_time_zone;
pub use timer::sleep;
