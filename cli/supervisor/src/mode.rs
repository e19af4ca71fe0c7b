//! The modes of a build.

use mesh_node::driver::OutputPolicy;

/// Time at which a step runs.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ExecutionMode {
    /// As soon as possible, while the build continues.
    Lazy,
    /// At once, while the caller waits.
    Eager,
    /// On the first use of one of its outputs.
    OnUse,
}

impl ExecutionMode {
    /// Returns the way in which outputs reach this machine. Only steps that are answered early have dependents that
    /// could start without them.
    pub(crate) fn output_policy(self) -> OutputPolicy {
        match self {
            Self::Lazy => OutputPolicy::Copy,
            Self::Eager => OutputPolicy::Fetch,
            Self::OnUse => OutputPolicy::Keep,
        }
    }
}
