//! The user's terminal, and the pseudoterminal that stands for it in a build.

use std::fs::Metadata;
use std::io::{self, IsTerminal};
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::fs::{FileTypeExt, MetadataExt};

use mesh_frontend::Inode;
use mesh_watch::streams::metadata_of;
use rustix::termios::tcgetattr;

/// Device that is the caller's own terminal, `/dev/tty`.
pub(crate) const OWN_TERMINAL: libc::dev_t = libc::makedev(5, 0);

/// The terminal of our standard streams.
#[derive(Debug)]
pub(crate) struct Terminal {
    pub(crate) real: OwnedFd,
    inode: Inode,
    /// The build's end of the pseudoterminal, if there is one.
    substitute: Option<Inode>,
}

impl Terminal {
    /// Returns the terminal, if a standard stream is one. `given` are the streams of the build.
    pub(super) fn find<'a>(mut given: impl Iterator<Item = &'a OwnedFd>) -> Option<Self> {
        let (stderr, stdout, stdin) = (io::stderr(), io::stdout(), io::stdin());
        let streams = [stderr.as_fd(), stdout.as_fd(), stdin.as_fd()];
        let real = streams.into_iter().find(IsTerminal::is_terminal)?.try_clone_to_owned().ok()?;
        let inode = |file: &OwnedFd| Some(Inode::of(&metadata_of(file).ok()?));
        let substitute = given.find(|it| it.is_terminal()).and_then(inode);
        Some(Self { inode: inode(&real)?, real, substitute })
    }

    /// Returns true for the terminal under any name, and for its substitute.
    pub(crate) fn is(&self, file: &Metadata) -> bool {
        file.file_type().is_char_device()
            && (file.rdev() == OWN_TERMINAL
                || Inode::of(file) == self.inode
                || self.is_substitute(file))
    }

    pub(crate) fn is_substitute(&self, file: &Metadata) -> bool {
        self.substitute == Some(Inode::of(file))
    }

    /// Returns the input, output, control and local modes.
    pub(crate) fn modes(&self) -> Option<[u32; 4]> {
        let now = tcgetattr(&self.real).ok()?;
        Some([
            now.input_modes.bits(),
            now.output_modes.bits(),
            now.control_modes.bits(),
            now.local_modes.bits(),
        ])
    }
}
