//! The choices of a user for one build.

use std::ffi::OsString;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use mesh_sandbox::SandboxOptions;

use crate::mode::ExecutionMode;
use crate::resources::ExecutionResources;

/// Options of a build.
#[derive(Clone, Debug)]
pub struct BuildOptions {
    /// The build command.
    pub command: Vec<OsString>,
    /// Time at which steps run.
    pub mode: ExecutionMode,
    /// Files to produce. Other outputs stay placeholders. Not with [`ExecutionMode::Eager`].
    pub targets: Option<Vec<PathBuf>>,
    /// Resources that run thunks.
    pub resources: ExecutionResources,
    /// Interposes tools that are called by absolute path too, where the system allows it.
    pub bind: bool,
    /// Root directory of the project, whose path should not matter. By default, it is found through
    /// version control.
    pub root: Option<PathBuf>,
    /// Rule for what leaves this machine.
    pub rule: Arc<mesh_protocol::disclosure::Rule>,
    /// Names of tools whose calls are recorded if no model covers them.
    pub watched: Vec<String>,
    /// Set if other members may run the tools which `watched` names one by one.
    pub offers_watched_calls: bool,
    /// Runs each step once even if its result is known, and replaces that result.
    pub rerun: bool,
    /// Answers calls from outside instead of running the build command.
    pub service: Option<CallService>,
    /// Options for the sandboxes of thunks that run here.
    pub sandbox: SandboxOptions,
    /// Returns true if a member that runs thunks is connected. Called only on a machine that cannot isolate.
    pub has_workers: fn() -> bool,
    /// Returns the number of slots of the connected workers. Called only if a node runs.
    pub remote_slots: fn() -> u32,
}

/// Service for single calls of tools, without a build command.
#[derive(Clone, Debug)]
pub struct CallService {
    /// Path at which callers find the socket.
    pub socket: PathBuf,
    /// Time without calls after which the service ends.
    pub idle: Duration,
}
