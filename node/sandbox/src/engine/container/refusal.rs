//! The two ways in which the broker refuses a system call.

use rustix::io::Errno;

/// Reason why a call has no result.
pub(super) enum Refusal {
    /// The call fails, as it would in a sandbox.
    Fails(Errno),
    /// The job has to run in a sandbox, because it does this.
    NeedsSandbox(String),
}

impl From<Errno> for Refusal {
    fn from(errno: Errno) -> Self {
        Self::Fails(errno)
    }
}
