//! The build supervisor: runs a user's own build command, and turns the calls of its tools into
//! thunks.
//!
//! [`supervisor`] starts the command with interposers bound over its tools or in its `PATH`
//! ([`interpose`]), and with a filter that reports what its processes do to files ([`mesh_watch`]). A
//! [`pass`] answers the calls of the interposers, and makes a [`step`] of each. The outputs of a
//! step are [`placeholder`]s until it has finished; a program that uses one waits
//! ([`pass::syscall_handler`]). As long as a step may still fail, the build is a transaction
//! ([`pass::transaction`]): file changes can be undone ([`undo`]), and printed output is held back
//! ([`output`]). [`slots`] shares the cores. Builds in one directory tree take turns ([`tree_lock`]).
//!
//! [`mesh_recorder`] runs the tools that no model knows, and repeats their results.

mod interpose;
mod known_tools;
mod mode;
mod options;
mod output;
mod pass;
pub mod placeholder;
mod placeholder_text;
mod prediction;
mod project;
mod resources;
mod slots;
mod step;
mod supervisor;
mod tree_lock;
mod undo;

use std::process::ExitCode;

pub use interpose::binding::is_possible as can_bind;
pub use interpose::interposer::{is_any as is_interposer, program_for_calls};
pub use interpose::unmask::unmask_tools;
pub use known_tools::KNOWN_TOOLS;
pub use mesh_interposer::frame::SOCKET_VARIABLE;
pub use mode::ExecutionMode;
pub use options::{BuildOptions, CallService};
pub use output::presenter::{FinishedStep, Presenter};
pub use pass::SANDBOX_FAILED;
pub use prediction::{PredictedStep, Unmodelled, predict_with};
pub use resources::ExecutionResources;
pub use slots::build_command::jobs_limit;
pub use supervisor::{BuildEnd, check_limits, plain, supervise_with};
pub use tree_lock::directory_of;

/// Runs as a helper if this process was started as one: the cleanup process, the orphan handler, a
/// pump for the output of programs that outlive the build, or the recorder of a sandbox.
pub fn run_helper_if_asked() -> Option<ExitCode> {
    let cleanup = undo::cleanup_process::run_if_asked();
    cleanup
        .or_else(mesh_watch::output_pump::run_if_asked)
        .or_else(mesh_watch::orphan_handler::run_if_asked)
        .or_else(mesh_recorder::run_if_asked)
}
