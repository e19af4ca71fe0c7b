//! A build in which a recorded command runs.

use std::fmt::Debug;
use std::io::{self, Write};
use std::os::fd::BorrowedFd;

use mesh_protocol::name::Digest;
use mesh_store::privacy::Owners;
use mesh_store::{BuildError, Store};
use mesh_watch::streams::Stream;
use mesh_watch::{Pid, SystemCall};
use parking_lot::RwLockReadGuard;

use crate::model::uncacheable::Uncacheable;
use crate::os::descriptors::Input;

/// Keeps a build from being rolled back.
pub type Permit<'a> = RwLockReadGuard<'a, bool>;

/// A build for which the recorder runs one call of a tool.
pub trait Host: Debug + Send + Sync {
    /// Returns the standard input of the call.
    fn input(&self) -> BorrowedFd<'_>;

    /// Writes to an output stream of the call.
    fn write(&self, stream: Stream, bytes: &[u8]) -> io::Result<usize>;

    /// Blocks until a process may make a system call. Fails if the build is over.
    fn admit(&self, pid: Pid, call: &SystemCall) -> Result<Permit<'_>, BuildError>;

    /// Returns the owners of the data that the caller may have put into the call.
    fn owners(&self) -> Owners {
        Owners::default()
    }

    /// Returns the reason why the result must not be remembered after this system call.
    fn uncacheable(&self, call: &SystemCall) -> Option<Uncacheable> {
        self.doubt(call).map(|it| Uncacheable::Reported(it.into()))
    }

    /// Returns the same as text, for hosts that do not implement [`Self::uncacheable`].
    fn doubt(&self, _call: &SystemCall) -> Option<String> {
        None
    }
}

/// Returns the standard input of a command: that of its call in a build, or else that of this process.
pub(crate) fn input_of(host: Option<&dyn Host>) -> BorrowedFd<'_> {
    host.map_or(rustix::stdio::stdin(), Host::input)
}

/// An output stream of a call.
pub(crate) struct HostStream<'a>(pub(crate) &'a dyn Host, pub(crate) Stream);

impl Write for HostStream<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.write(self.1, bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Properties of a call in a build that are part of its key.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct HostedCall {
    pub(crate) input: Input,
    /// Standard error is a terminal.
    pub(crate) is_terminal: bool,
    /// Standard error is the same as standard output.
    pub(crate) is_joined: bool,
    pub(crate) variant: Option<Digest>,
}

impl HostedCall {
    /// Describes a call. `variant` separates calls that are too many for the manifests of one command line.
    pub fn new(
        store: &Store,
        input: BorrowedFd<'_>,
        is_terminal: bool,
        is_joined: bool,
        variant: Option<Digest>,
    ) -> Self {
        // `make -j` passes its input to one job at a time, and an empty pipe to the others.
        let input = match Input::of(input, store) {
            Input::Constant => Input::Stream,
            other => other,
        };
        Self { input, is_terminal, is_joined, variant }
    }
}
