//! Copies of a command's output streams.

use std::fs::File;
use std::io::{self, Read, Seek, Write};
use std::os::fd::OwnedFd;
use std::sync::{Arc, Weak, mpsc};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use mesh_protocol::limits;
use mesh_store::BuildError;
use mesh_watch::streams::Stream;
use mesh_watch::{PATIENCE, output_pump};
use parking_lot::Mutex;

use super::host::{Host, HostStream};
use super::output::{Kept, print};

/// Time without output after which that of a command counts as complete, although other programs may still write.
const SILENCE: Duration = Duration::from_millis(50);

/// Copies one output stream, and keeps what it copies.
pub(crate) struct Copier {
    /// Closed when nobody reads the copy any more, so that the command notices it.
    pipe: Weak<File>,
    to: Stream,
    thread: JoinHandle<io::Result<Option<Kept>>>,
    /// Output that is not printed, until it is taken.
    unprinted: Option<Arc<Mutex<Option<Kept>>>>,
    /// Closed at the end of the stream.
    end: mpsc::Receiver<()>,
}

impl Copier {
    pub(crate) fn start(
        pipe: OwnedFd,
        to: Stream,
        prints: bool,
        host: Option<Arc<dyn Host>>,
    ) -> io::Result<Self> {
        let pipe = Arc::new(File::from(pipe));
        // No pump has the streams of a host, so the thread serves programs that remain.
        let copied = if host.is_some() { Weak::new() } else { Arc::downgrade(&pipe) };
        let unprinted =
            (!prints && host.is_none()).then(|| Arc::new(Mutex::new(Some(Kept::default()))));
        let (kept, (sender, end)) = (unprinted.clone(), mpsc::channel());
        let copy = move || {
            let _sender = sender;
            if let Some(host) = host {
                return copy(&pipe, &mut HostStream(&*host, to));
            }
            match (kept, to) {
                (Some(kept), _) => keep(&pipe, &kept, to).map(|()| None),
                (None, Stream::Out) => copy(&pipe, &mut io::stdout()),
                (None, Stream::Err) => copy(&pipe, &mut io::stderr()),
            }
        };
        let thread = std::thread::Builder::new().name("mesh-copy".to_owned()).spawn(copy)?;
        Ok(Self { pipe: copied, to, thread, unprinted, end })
    }

    /// Returns the whole output, unless it was too much. `is_over` is false if a process may still write. What that
    /// writes is printed, for a test only until mesh ends.
    pub(crate) fn finish(self, is_over: bool, is_test: bool) -> Result<Option<Kept>, BuildError> {
        if is_over {
            let copied = self.thread.join().unwrap_or(Ok(None));
            let printed = copied.map_err(BuildError::io("the output"))?;
            return Ok(self.unprinted.map_or(printed, |kept| take(&kept)));
        }
        let kept = self.unprinted.as_deref().and_then(|kept| {
            // On a busy machine, the thread may not have read what the command itself has written.
            let is_unread =
                |pipe: Arc<File>| rustix::io::ioctl_fionread(&*pipe).is_ok_and(|count| count > 0);
            let begin = Instant::now();
            while self.end.recv_timeout(SILENCE) == Err(mpsc::RecvTimeoutError::Timeout)
                && self.pipe.upgrade().is_some_and(is_unread)
                && begin.elapsed() < PATIENCE
            {}
            take(kept)
        });
        if let Some(pipe) = self.pipe.upgrade().filter(|_| !is_test) {
            output_pump::start(&*pipe, self.to);
        }
        Ok(kept)
    }
}

/// Takes the output that was kept. What follows is printed.
fn take(kept: &Mutex<Option<Kept>>) -> Option<Kept> {
    let mut kept = kept.lock().take()?;
    kept.0.rewind().ok()?;
    Some(kept)
}

/// Reads the next part of a stream, which is empty at its end.
fn next_bytes<'b>(mut from: &File, buffer: &'b mut [u8]) -> io::Result<&'b [u8]> {
    loop {
        match from.read(buffer) {
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            // A terminal ends in this way.
            Err(error) if error.raw_os_error() == Some(libc::EIO) => return Ok(&[]),
            read => return Ok(&buffer[..read?]),
        }
    }
}

/// Keeps output until it is taken, and prints the rest.
fn keep(from: &File, kept: &Mutex<Option<Kept>>, to: Stream) -> io::Result<()> {
    let mut buffer = vec![0; 64 << 10];
    loop {
        let bytes = next_bytes(from, &mut buffer)?;
        if bytes.is_empty() {
            return Ok(());
        }
        match (&mut *kept.lock(), to) {
            (Some(kept), _) => kept.0.write_all(bytes)?,
            (None, Stream::Out) => print(&mut io::stdout(), bytes)?,
            (None, Stream::Err) => print(&mut io::stderr(), bytes)?,
        }
    }
}

/// Prints all output, and keeps it as long as it can be remembered.
fn copy(from: &File, to: &mut impl Write) -> io::Result<Option<Kept>> {
    let mut kept = Some((Kept::default(), 0));
    let mut buffer = vec![0; 64 << 10];
    loop {
        let bytes = next_bytes(from, &mut buffer)?;
        if bytes.is_empty() {
            break;
        }
        match print(to, bytes) {
            // The command has to notice it as well, and does when the pipe closes.
            Err(error) if error.kind() == io::ErrorKind::BrokenPipe => return Ok(None),
            printed => printed?,
        }
        kept = kept.and_then(|(mut all, length)| {
            let length = length + bytes.len() as u64;
            let fits = length <= limits::STREAM_BYTES && all.0.write_all(bytes).is_ok();
            fits.then_some((all, length))
        });
    }
    let Some((mut kept, _)) = kept else { return Ok(None) };
    kept.0.rewind()?;
    Ok(Some(kept))
}
