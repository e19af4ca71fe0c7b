//! Answers the questions of the mapper, in the init process of its job.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, Read, Write};
use std::os::fd::{AsRawFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::{Path, PathBuf};
use std::time::Duration;

use mesh_protocol::name::Digest;
use rustix::net::SocketFlags;

use super::names::{ASK_LINKS, ASK_PLAN, SOCKET};
use super::{code, links};
use crate::engine::merged::PARENT;

/// Time for which a process may stall in the middle of a question. It then gets no answer, and declines its job.
const PATIENCE: Duration = Duration::from_secs(10);

const QUESTION_BYTES_MAX: u64 = 4096;

pub(super) struct Questions {
    /// Readable when a process has a question.
    pub(super) listener: OwnedFd,
    root: PathBuf,
    /// For each relative path that came from the store, its path there, which stands for its content.
    stored: BTreeMap<PathBuf, PathBuf>,
}

impl Questions {
    pub(super) fn listen(root: &Path, stored: BTreeMap<PathBuf, PathBuf>) -> io::Result<Self> {
        // The whole path may be too long for an address.
        let directory = File::open(root.with_file_name(""))?;
        let listener =
            UnixListener::bind(format!("/proc/self/fd/{}/{SOCKET}", directory.as_raw_fd()))?;
        listener.set_nonblocking(true)?;
        Ok(Self { listener: listener.into(), root: root.to_owned(), stored })
    }

    /// Answers one question, or fails with the reason to decline the job.
    pub(super) fn answer(&self) -> Result<(), String> {
        // The process may have been killed, here and below.
        let Ok((mut stream, [kind, offset, length], path)) = self.receive() else { return Ok(()) };
        let answer = match (kind as usize, path.strip_prefix(&self.root)) {
            (ASK_PLAN, Ok(path)) => self
                .plan(path, offset, length)
                .map_err(|what| format!("loads /{}, which {what}", path.display()))?,
            (ASK_LINKS, Ok(path)) if links::stay_inside(&self.root, path).unwrap_or(false) => {
                vec![0; 40]
            }
            (ASK_LINKS, _) => {
                return Err("moves a link that may then lead out of its root".to_owned());
            }
            _ => return Err("loads code from a file without a path".to_owned()),
        };
        let _ = stream.write_all(&answer);
        Ok(())
    }

    fn receive(&self) -> io::Result<(UnixStream, [u64; 3], PathBuf)> {
        let stream =
            UnixStream::from(rustix::net::accept_with(&self.listener, SocketFlags::CLOEXEC)?);
        stream.set_read_timeout(Some(PATIENCE))?;
        stream.set_write_timeout(Some(PATIENCE))?;
        let mut reader = BufReader::new((&stream).take(QUESTION_BYTES_MAX));
        let (mut numbers, mut path) = ([[0; 8]; 3], Vec::new());
        reader.read_exact(numbers.as_flattened_mut())?;
        reader.read_until(0, &mut path)?;
        let path = path.strip_suffix(&[0]).ok_or(io::ErrorKind::UnexpectedEof)?;
        Ok((stream, numbers.map(u64::from_le_bytes), OsStr::from_bytes(path).into()))
    }

    /// Returns the plan of a mapping. Those of the store's files are kept for other jobs.
    fn plan(&self, path: &Path, offset: u64, length: u64) -> Result<Vec<u8>, &'static str> {
        let file = File::open(self.root.join(path)).map_err(|_| "is gone")?;
        let inode = file.metadata().map_err(|_| "is gone")?.ino();
        let source =
            self.stored.get(path).filter(|it| fs::metadata(it).is_ok_and(|it| it.ino() == inode));
        let Some(source) = source else { return code::plan(&file, offset, length) };
        let name = Digest::of(source.as_os_str().as_bytes()).hex();
        let kept = Path::new(PARENT).join(format!("plan-{name}-{offset}-{length}"));
        fs::read(&kept).or_else(|_| {
            let (plan, new) =
                (code::plan(&file, offset, length)?, self.root.with_file_name("plan"));
            // After a failure, the next job plans again.
            let _ = fs::write(&new, &plan).and_then(|()| fs::rename(&new, &kept));
            Ok(plan)
        })
    }
}
