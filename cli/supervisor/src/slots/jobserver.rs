//! The jobserver: a pool of slots for thunks and for the commands that `make` runs itself.
//!
//! This process is the GNU make jobserver of the build: a pipe that contains one byte for each slot
//! but one. The last is the implicit slot of the top `make`. A client takes a byte to use a core,
//! and writes it back afterwards. Thunks take bytes too, so that compilers in sandboxes and
//! commands on the host together never exceed the slots. See "POSIX Jobserver Interaction" in the
//! manual of GNU make.

use std::fs::{File, OpenOptions};
use std::io::{self, Write};
use std::os::fd::AsRawFd;
use std::path::Path;
use std::sync::Arc;

use rustix::fs::{FileType, Mode, OFlags};
use tokio::net::unix::pipe::Receiver;

/// The pool, behind a named pipe, so that every kind of client finds it.
#[derive(Debug)]
pub(crate) struct Jobserver {
    /// For clients that inherit descriptors (GNU make before 4.4). Blocks.
    shared: File,
    /// Our own end, which never blocks.
    own: Receiver,
    /// End for returned slots.
    back: Arc<File>,
    /// Number of tokens that exist in addition to those of the slots.
    loans: u32,
}

/// A slot taken from the pool. Dropping it returns it.
#[derive(Debug)]
pub(crate) struct Slot(Arc<File>);

impl Jobserver {
    /// Creates a pool of `slots` with its pipe at `path`. To be called on a tokio runtime.
    pub(crate) fn create(path: &Path, slots: u32) -> io::Result<Self> {
        let mode = Mode::RUSR | Mode::WUSR;
        rustix::fs::mknodat(rustix::fs::CWD, path, FileType::Fifo, mode, 0)?;
        let open = |flags: OFlags| {
            use std::os::unix::fs::OpenOptionsExt;
            let flags = i32::try_from(flags.bits()).unwrap_or(0);
            OpenOptions::new().read(true).write(true).custom_flags(flags).open(path)
        };
        let (shared, back) = (open(OFlags::empty())?, Arc::new(open(OFlags::NONBLOCK)?));
        for _ in 1..slots {
            (&*back).write_all(b"+")?;
        }
        let own = Receiver::from_file(open(OFlags::NONBLOCK)?)?;
        Ok(Self { shared, own, back, loans: 0 })
    }

    /// Waits until a slot may be free.
    pub(crate) async fn readable(&self) -> io::Result<()> {
        self.own.readable().await
    }

    /// Takes a slot if one is free.
    pub(crate) fn try_take(&self) -> io::Result<Option<Slot>> {
        Ok(self.try_read()?.then(|| Slot(Arc::clone(&self.back))))
    }

    /// Adds or removes tokens until there are this many more than slots. Returns false if clients
    /// still have some that are to be removed.
    pub(crate) fn set_loans(&mut self, wanted: u32) -> io::Result<bool> {
        while self.loans < wanted {
            (&*self.back).write_all(b"+")?;
            self.loans += 1;
        }
        while self.loans > wanted && self.try_read()? {
            self.loans -= 1;
        }
        Ok(self.loans == wanted)
    }

    fn try_read(&self) -> io::Result<bool> {
        match self.own.try_read(&mut [0]) {
            Ok(_) => Ok(true),
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// Returns the number of slots in the pipe.
    pub(crate) fn free(&self) -> u32 {
        let bytes = rustix::io::ioctl_fionread(&self.own).unwrap_or(0);
        u32::try_from(bytes).unwrap_or(u32::MAX)
    }

    /// Returns the descriptor that commands of the build inherit.
    pub(crate) fn shared(&self) -> &File {
        &self.shared
    }

    /// Returns true if a path needs no escapes in `MAKEFLAGS`. make, ninja, compilers and shells read that variable, and
    /// differ in the escapes that they know.
    pub(crate) fn is_plain(path: &Path) -> bool {
        let is_plain = |letter: char| letter.is_ascii_alphanumeric() || "/._-+@".contains(letter);
        path.to_str().is_some_and(|path| path.chars().all(is_plain))
    }

    /// Returns the part of `MAKEFLAGS` that has the path of the pipe, with the escapes of make.
    pub(crate) fn flags_by_path(path: &Path) -> String {
        let path =
            path.to_string_lossy().replace('\\', "\\\\").replace(' ', "\\ ").replace('$', "$$");
        format!("--jobserver-auth=fifo:{path}")
    }

    /// Returns the part of `MAKEFLAGS` for any GNU make that inherits this descriptor.
    pub(crate) fn flags_by_descriptor(shared: &File) -> String {
        let number = shared.as_raw_fd();
        format!("--jobserver-auth={number},{number}")
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        // The pipe has room for each byte that was taken out of it.
        let _ = (&*self.0).write_all(b"+");
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::process::Command;

    #[tokio::test]
    async fn dropped_slots_return_to_the_pool() {
        let place = tempfile::tempdir().unwrap();
        let pool = Jobserver::create(&place.path().join("slots"), 3).unwrap();
        pool.readable().await.unwrap();
        let first = pool.try_take().unwrap().unwrap();
        let second = pool.try_take().unwrap().unwrap();
        assert!(pool.try_take().unwrap().is_none(), "the third is make's own");
        drop(first);
        pool.readable().await.unwrap();
        let again = pool.try_take().unwrap();
        assert!(again.is_some());
        drop((again, second));
        assert_eq!(pool.free(), 2);
    }

    /// The two recipes wait for each other, so that they end only if make runs both at once.
    #[tokio::test]
    async fn make_runs_as_many_commands_as_there_are_slots() {
        let place = tempfile::tempdir().unwrap();
        let makefile = "all: a b\n\
            a: ; @mkfifo there; : > there; : < back\n\
            b: ; @while ! test -p there; do :; done; : < there; mkfifo back; : > back\n";
        // `back` has to exist before `a` opens it.
        let makefile = makefile.replace("mkfifo back; ", "");
        std::fs::write(place.path().join("Makefile"), makefile).unwrap();
        let made = Command::new("mkfifo").arg(place.path().join("back")).status().unwrap();
        assert!(made.success());
        let pool = Jobserver::create(&place.path().join("slots"), 2).unwrap();
        rustix::io::fcntl_setfd(pool.shared(), rustix::io::FdFlags::empty()).unwrap();
        let made = Command::new("make")
            .current_dir(place.path())
            .env("MAKEFLAGS", format!("{} -j8", Jobserver::flags_by_descriptor(pool.shared())))
            .status()
            .unwrap();
        assert!(made.success());
        assert_eq!(pool.free(), 1, "make returned its slot");
    }
}
