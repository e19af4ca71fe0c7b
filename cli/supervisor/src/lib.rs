//! The build supervisor: runs a user's own build command, and turns the calls of its tools into
//! thunks.
//!
//! [`supervisor`] starts the command with interposers bound over its tools or in its `PATH`
//! ([`interpose`]), and with a filter that reports what its processes do to files ([`watch`]). A
//! [`pass`] answers the calls of the interposers, and makes a [`step`] of each. The outputs of a
//! step are [`placeholder`]s until it has finished; a program that uses one waits
//! ([`pass::syscall_handler`]). As long as a step may still fail, the build is a transaction
//! ([`pass::transaction`]): file changes can be undone ([`undo`]), and printed output is held back
//! ([`output`]). [`slots`] shares the cores. Builds in one directory tree take turns ([`tree_lock`]).
//!
//! The [`recorder`] runs single commands that no model knows, and repeats their results.

mod error;
mod interpose;
mod output;
mod pass;
pub mod placeholder;
mod prediction;
pub mod private_files;
mod process;
mod project;
mod recorder;
mod slots;
mod step;
mod supervisor;
mod tree_lock;
mod undo;
mod watch;

use std::process::ExitCode;

pub use error::{BuildError, ErrorKind};
pub use interpose::binding::is_possible as can_bind;
pub use interpose::interposer::{is_any as is_interposer, program_for_calls};
pub use interpose::unmask::unmask_tools;
pub use mesh_interposer::frame::SOCKET_VARIABLE;
pub use output::console::Console;
pub use pass::watched::known::KNOWN_TOOLS;
pub use pass::watched::{RemoteRun, RemoteTools};
pub use pass::{ExecutionMode, SANDBOX_FAILED};
pub use prediction::{PredictedStep, Unmodelled, predict};
pub use process::own_program;
pub use process::signal::{end_by, outlive_file_limit};
pub use process::state::{memory_peak_bytes, own_cpu_time};
pub use project::{BESIDE_ROOT, root_of};
pub use recorder::host::HostedCall;
pub use recorder::{
    Footprint, InputChecker, Inputs, OnlyHere, Prediction, RecordOptions, RecordedCommand,
    RecordedEnd, Recorder, RemoteCommand, RemotePlanner, RemoteResult, SECTION_MARK, SectionInputs,
    Use, command_of, names_chance, occurrence_of,
};
pub use slots::build_command::jobs_limit;
pub use step::driver::{DriverOptions, ExecutionResources};
pub use supervisor::{
    BuildEnd, BuildOptions, CallService, FinishedStep, check_limits, run, run_plain,
};
pub use watch::{can_listen as can_watch_opens, can_redirect, inherit_only_streams};

/// Runs as a helper if this process was started as one: the cleanup process, the orphan handler, a
/// relay for the output of programs that outlive the build, or the recorder of a sandbox.
pub fn run_helper_if_asked() -> Option<ExitCode> {
    let cleanup = undo::cleanup_process::run_if_asked();
    cleanup
        .or_else(output::relay::run_if_asked)
        .or_else(watch::orphan_handler::run_if_asked)
        .or_else(recorder::run_if_asked)
}
