//! Queries to the process that owns the index. sled admits only one, which answers the others on a socket.
//!
//! ```text
//! request    kind | table | bucket (2 bytes)
//! response   generation of the log (16) | position in it (8) | length (4) | answer
//! ```

use std::fs::{self, File, Permissions};
use std::io::{self, ErrorKind, Read, Write};
use std::os::fd::AsRawFd;
use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use rustix::net::{
    AddressFamily, SendFlags, Shutdown, SocketAddrUnix, SocketFlags, SocketType, socket_with,
};

use super::index::Query;
use super::log::Position;
use super::tables::Table;

/// Name of the socket in the directory of the index.
const SOCKET: &str = "socket";

/// Maximum size of an answer, in bytes: a page of a table with a billion entries.
const ANSWER_BYTES_MAX: u32 = 256 << 20;

/// Calls `take` with a path of the socket that is short, whatever that of the store is.
fn with_address<T>(directory: &Path, take: impl FnOnce(&str) -> io::Result<T>) -> io::Result<T> {
    let directory = File::open(directory)?;
    take(&format!("/proc/self/fd/{}/{SOCKET}", directory.as_raw_fd()))
}

/// Writes without the signal that a closed socket would raise.
fn send(stream: &UnixStream, bytes: &[u8]) -> io::Result<()> {
    struct Quiet<'a>(&'a UnixStream);
    impl Write for Quiet<'_> {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            Ok(rustix::net::send(self.0, bytes, SendFlags::NOSIGNAL)?)
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }
    Quiet(stream).write_all(bytes)
}

/// Accepts connections until it is dropped.
#[derive(Debug)]
pub(super) struct Server {
    listener: Arc<UnixListener>,
    path: PathBuf,
}

impl Server {
    /// For the owner of the index. A connection ends when `answer` returns `None`.
    pub(super) fn start(
        directory: &Path,
        answer: impl Fn(Query) -> Option<(Position, Vec<u8>)> + Clone + Send + 'static,
    ) -> io::Result<Self> {
        let path = directory.join(SOCKET);
        // Of an owner that was killed.
        let _ = fs::remove_file(&path);
        let listener = Arc::new(with_address(directory, |it| UnixListener::bind(it))?);
        let server = Self { listener: Arc::clone(&listener), path };
        fs::set_permissions(&server.path, Permissions::from_mode(0o600))?;
        let thread = || std::thread::Builder::new().name("store-index".to_owned());
        thread().spawn(move || {
            while let Ok((stream, _)) = listener.accept() {
                let answer = answer.clone();
                // Without a thread, the client reads the log.
                let _ = thread().spawn(move || while serve(&stream, &answer).is_some() {});
            }
        })?;
        Ok(server)
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        // The next owner replaces the file, and the thread ends with the process.
        let _ = fs::remove_file(&self.path);
        let _ = rustix::net::shutdown(&*self.listener, Shutdown::Both);
    }
}

fn serve(
    mut stream: &UnixStream,
    answer: impl Fn(Query) -> Option<(Position, Vec<u8>)>,
) -> Option<()> {
    let mut request = [0; 4];
    stream.read_exact(&mut request).ok()?;
    let [kind, table, number @ ..] = request;
    let query = match (kind, Table::of_code(table), u16::from_be_bytes(number)) {
        (b'b', Some(table), number) => Query::Bucket(table, number),
        (b'p', Some(table), number) => Query::Page(table, number),
        (b's', ..) => Query::Summary,
        (b'n', ..) => Query::Nothing,
        _ => return None,
    };
    let ((generation, offset), bytes) = answer(query)?;
    let length = u32::try_from(bytes.len()).ok()?.to_le_bytes();
    send(stream, &[&generation[..], &offset.to_le_bytes(), &length, &bytes].concat()).ok()
}

/// A connection to the owner.
#[derive(Debug)]
pub(super) struct Client(UnixStream);

impl Client {
    /// Each answer may take the time of `patience`.
    pub(super) fn connect(directory: &Path, patience: Duration) -> io::Result<Self> {
        let socket =
            socket_with(AddressFamily::UNIX, SocketType::STREAM, SocketFlags::CLOEXEC, None)?;
        let stream = UnixStream::from(socket);
        stream.set_read_timeout(Some(patience))?;
        // It also bounds the wait for a suspended owner whose queue is full.
        stream.set_write_timeout(Some(patience))?;
        with_address(directory, |it| {
            Ok(rustix::net::connect(&stream, &SocketAddrUnix::new(it)?)?)
        })?;
        Ok(Self(stream))
    }

    /// Returns an answer, and the position in the log at which it holds.
    pub(super) fn ask(&mut self, query: Query) -> io::Result<(Position, Vec<u8>)> {
        let (kind, table, number) = match query {
            Query::Bucket(table, number) => (b'b', table as u8, number),
            Query::Page(table, number) => (b'p', table as u8, number),
            Query::Summary => (b's', 0, 0),
            Query::Nothing => (b'n', 0, 0),
        };
        send(&self.0, [[kind, table], number.to_be_bytes()].as_flattened())?;
        let mut head = [0; 28];
        self.0.read_exact(&mut head)?;
        let generation = std::array::from_fn(|at| head[at]);
        let offset = u64::from_le_bytes(std::array::from_fn(|at| head[16 + at]));
        let length = u32::from_le_bytes(std::array::from_fn(|at| head[24 + at]));
        if length > ANSWER_BYTES_MAX {
            return Err(ErrorKind::InvalidData.into());
        }
        let mut bytes = vec![0; length as usize];
        self.0.read_exact(&mut bytes)?;
        Ok(((generation, offset), bytes))
    }
}
