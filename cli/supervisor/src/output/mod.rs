//! Output of a build: held back while an earlier step may still fail, and printed once, in order.
//!
//! The build does not write to our standard streams itself. It gets a pipe in place of each, or a
//! terminal in place of a terminal, and a thread copies the output. A step that is answered early
//! leaves a mark at the place of its own output. Output behind a mark waits until that step has
//! finished. When a build is rolled back, output that was printed stays, and is left out when the
//! build prints it again ([`printed_lines`]).
//!
//! ```text
//!   build ─▶ pipe ─▶ queue:  make's line │ mark 1 │ make's line │ mark 2 │ …  ─▶ our streams
//!                                          ▲ step 1 finishes, with its warnings
//! ```
//!
//! Programs still see a terminal where there is one, with its size and modes. Signals come from the real
//! one, which remains the controlling terminal and standard input. Interactive programs get the real one for their
//! output too ([`OutputCapture::yield_terminal`]).

mod handover;
pub(crate) mod presenter;
mod printed_lines;
mod source;
pub(crate) mod terminal;

use std::any::Any;
use std::collections::{BTreeMap, VecDeque};
use std::fs::Metadata;
use std::io::{self, IsTerminal, Write};
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::os::unix::net::UnixStream;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use mesh_watch::output_pump;
use mesh_watch::streams::{Stream, is_same, metadata_of};
use parking_lot::Mutex;
use presenter::Presenter;
pub(crate) use printed_lines::PrintedLines;
use rustix::event::{PollFd, PollFlags, Timespec};
use source::Source;
use terminal::Terminal;
use tokio::sync::watch;

use crate::undo::StepNumber;

/// Time for which the beginning of a line is held back if an earlier pass may have printed it, in seconds.
const PARTIAL_LINE_S: i64 = 1;

/// Maximum number of bytes that are held back before the build has to wait. It is the capacity of a
/// pipe (pipe(7)), so that a build whose output nobody reads notices it as early as without mesh.
const HELD_BYTES_MAX: usize = 64 << 10;

/// Streams for which the build gets a substitute.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Cover {
    /// All but devices that are no terminals.
    All,
    /// A terminal with a live block, which the build's output would damage.
    LiveTerminal,
    /// None, because mesh would not notice a program that needs the real terminal.
    Nothing,
}

/// Receives the output of a build, and prints it.
#[derive(Debug)]
pub(crate) struct OutputCapture {
    shared: Arc<CaptureShared>,
    /// Substitutes for standard output and error, until the build command gets them.
    given: Mutex<[Option<OwnedFd>; 2]>,
    covers: bool,
    /// Files that the build's own output goes to, each with the stream that prints it.
    own: Vec<((u64, u64), Stream)>,
    pub(crate) terminal: Option<Terminal>,
    /// Hides the live block once the build has had the real terminal.
    hidden: Mutex<Option<Box<dyn Any + Send>>>,
    has_yielded: AtomicBool,
    /// Wakes the thread, and ends it when closed.
    wake: UnixStream,
}

#[derive(Debug)]
struct CaptureShared {
    state: Mutex<CaptureState>,
    out: Out,
    /// True once there was output that nobody reads, because our standard output is closed.
    unread: watch::Sender<bool>,
}

struct Out {
    console: Arc<dyn Presenter>,
}

impl std::fmt::Debug for Out {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Out")
    }
}

#[derive(Debug, Default)]
struct CaptureState {
    sources: Vec<Arc<Source>>,
    queue: VecDeque<Item>,
    held: usize,
    /// Output of finished steps whose mark has not been reached.
    finished: BTreeMap<StepNumber, Vec<(Stream, Vec<u8>)>>,
    printed: PrintedLines,
    /// Our standard output is closed.
    is_gone: bool,
}

#[derive(Debug)]
enum Item {
    Bytes(Arc<Source>, Vec<u8>),
    Step(StepNumber),
}

impl OutputCapture {
    /// Creates the substitutes. `printed` has the output of earlier passes of the build.
    pub(crate) fn open(
        console: &Arc<dyn Presenter>,
        cover: Cover,
        printed: PrintedLines,
    ) -> io::Result<Self> {
        let ends = source::open(cover, console.is_live())?;
        let mut own = vec![
            (metadata_of(&io::stdout()), Stream::Out),
            (metadata_of(&io::stderr()), Stream::Err),
        ];
        own.extend(ends.given().map(|(end, stream)| (metadata_of(end), stream)));
        let inode = |found: Metadata| (found.dev(), found.ino());
        let own = own.into_iter().filter_map(|(found, stream)| Some((inode(found.ok()?), stream)));
        let own = own.collect();
        let state = CaptureState { sources: ends.sources, printed, ..CaptureState::default() };
        let out = Out { console: Arc::clone(console) };
        let unread = watch::Sender::new(false);
        let shared = Arc::new(CaptureShared { state: Mutex::new(state), out, unread });
        let (wake, woken) = UnixStream::pair()?;
        let copying = Arc::clone(&shared);
        std::thread::Builder::new()
            .name("mesh-output".to_owned())
            .spawn(move || copying.copy(&woken))?;
        let given = [ends.stdout, ends.stderr];
        let covers = given.iter().any(Option::is_some);
        let has_yielded = AtomicBool::new(false);
        let (terminal, hidden) = (Terminal::find(given.iter().flatten()), Mutex::default());
        Ok(Self {
            shared,
            given: Mutex::new(given),
            covers,
            own,
            terminal,
            hidden,
            has_yielded,
            wake,
        })
    }

    /// Passes the substitutes to a command. Works once.
    pub(crate) fn redirect(&self, command: &mut Command) {
        let [stdout, stderr] = std::mem::take(&mut *self.given.lock());
        if let Some(stdout) = stdout {
            command.stdout(Stdio::from(stdout));
        }
        if let Some(stderr) = stderr {
            command.stderr(Stdio::from(stderr));
        }
    }

    /// Returns true if the build's output comes through here.
    pub(crate) fn covers_all(&self) -> bool {
        self.covers
    }

    /// Returns the stream of the build's own that leads to this file.
    pub(crate) fn stream_to(&self, file: &Metadata) -> Option<Stream> {
        let inode = (file.dev(), file.ino());
        self.own.iter().find(|(own, _)| *own == inode).map(|(_, stream)| *stream)
    }

    /// Gives the substitute the present size and modes of the terminal.
    pub(crate) fn follow_terminal(&self) {
        self.shared.state.lock().sources.iter().for_each(|source| source.follow_terminal());
    }

    /// Prints all output so far that waits for no step.
    pub(crate) fn catch_up(&self) {
        let mut state = self.shared.state.lock();
        self.shared.read(&mut state);
        self.shared.show(&mut state);
    }

    /// Removes the live block for good, and prints all output, because a program is about to use the real terminal.
    pub(crate) fn yield_terminal(&self) {
        self.has_yielded.store(true, Ordering::SeqCst);
        self.hidden.lock().get_or_insert_with(|| self.shared.out.console.hide_block());
        self.catch_up();
        self.shared.flush(&mut self.shared.state.lock());
        self.follow_terminal();
    }

    /// Returns true if [`Self::yield_terminal`] was called since the last checkpoint.
    pub(crate) fn has_yielded(&self) -> bool {
        self.has_yielded.load(Ordering::SeqCst)
    }

    /// Returns true if more was printed than the next pass could leave out.
    pub(crate) fn is_full(&self) -> bool {
        self.shared.state.lock().printed.is_full()
    }

    /// Marks the place of this step's output, which precedes everything written from now on.
    pub(crate) fn mark(&self, step: StepNumber) {
        let mut state = self.shared.state.lock();
        self.shared.read(&mut state);
        state.queue.push_back(Item::Step(step));
    }

    /// Records that a marked step has finished, with its output.
    pub(crate) fn finished(&self, step: StepNumber, output: Vec<(Stream, Vec<u8>)>) {
        let mut state = self.shared.state.lock();
        state.finished.insert(step, output);
        self.shared.show(&mut state);
        // The thread may have stopped reading, because too much was held back.
        let _ = (&self.wake).write(&[0]);
    }

    /// Prints the output of a step without a mark.
    pub(crate) fn print(&self, output: Vec<(Stream, Vec<u8>)>) {
        let mut state = self.shared.state.lock();
        for (stream, bytes) in output {
            self.shared.emit(&mut state, stream, &bytes);
        }
    }

    /// Prints all remaining output after the end of the build command. Starts a pump for programs
    /// that outlive the build.
    pub(crate) fn finish(&self) {
        self.catch_up();
        for source in std::mem::take(&mut self.shared.state.lock().sources) {
            output_pump::start(&source, source.stream);
        }
    }

    /// Waits until the build has printed something that nobody reads. Without mesh, the program
    /// that printed it would have received `SIGPIPE`.
    pub(crate) async fn wait_unread(&self) {
        let mut unread = self.shared.unread.subscribe();
        if unread.wait_for(|unread| *unread).await.is_err() {
            std::future::pending::<()>().await;
        }
    }

    /// Prints all output so far, which no rollback will repeat. Later programs keep their substitutes.
    pub(crate) fn checkpoint(&self) {
        self.catch_up();
        self.shared.state.lock().printed.checkpoint();
        self.has_yielded.store(false, Ordering::SeqCst);
    }

    /// Discards output that was not printed, and holds back all that follows.
    pub(crate) fn drop_unprinted(&self) {
        let mut state = self.shared.state.lock();
        self.shared.read(&mut state);
        state.queue = [Item::Step(StepNumber::MAX)].into();
        state.held = 0;
    }

    /// Discards the rest of a pass, and leaves out what it has printed when that appears again.
    pub(crate) fn return_to_checkpoint(&self) {
        self.drop_unprinted();
        let mut state = self.shared.state.lock();
        state.queue.clear();
        state.finished.clear();
        state.printed = std::mem::take(&mut state.printed).shown();
        let _ = (&self.wake).write(&[0]);
    }

    /// Discards output that was not printed, because the pass is rolled back. Returns what was
    /// printed.
    pub(crate) fn discard(&self) -> PrintedLines {
        let mut state = self.shared.state.lock();
        state.sources.clear();
        state.queue.clear();
        std::mem::take(&mut state.printed).shown()
    }
}

impl CaptureShared {
    /// Runs the thread, which copies output until the other end of `woken` closes.
    fn copy(&self, woken: &UnixStream) {
        let _ = woken.set_nonblocking(true);
        loop {
            let sources = {
                let state = self.state.lock();
                if state.held > HELD_BYTES_MAX { Vec::new() } else { state.sources.clone() }
            };
            let mut polled: Vec<PollFd<'_>> = sources
                .iter()
                .map(|source| PollFd::from_borrowed_fd(source.as_fd(), PollFlags::IN))
                .collect();
            polled.push(PollFd::new(woken, PollFlags::IN));
            let patience = Timespec { tv_sec: PARTIAL_LINE_S, tv_nsec: 0 };
            let ready = rustix::event::poll(&mut polled, Some(&patience));
            let is_ended =
                polled.last().is_some_and(|woken| woken.revents().contains(PollFlags::HUP));
            drop(polled);
            if is_ended {
                return;
            }
            let mut byte = [0; 64];
            let _ = io::Read::read(&mut &*woken, &mut byte);
            sources.iter().for_each(|source| source.follow_terminal());
            let mut state = self.state.lock();
            match ready {
                Ok(0) => self.flush(&mut state),
                Ok(_) if state.held <= HELD_BYTES_MAX => {
                    self.read(&mut state);
                    self.show(&mut state);
                }
                Ok(_) | Err(rustix::io::Errno::INTR) => {}
                Err(_) => return,
            }
        }
    }

    /// Reads everything that was written so far.
    fn read(&self, state: &mut CaptureState) {
        let mut bytes = vec![0; 64 * 1024];
        let mut at = 0;
        while let Some(source) = state.sources.get(at).map(Arc::clone) {
            match rustix::io::read(&*source, &mut bytes) {
                Ok(0) => drop(state.sources.remove(at)),
                Ok(count) => {
                    let bytes = source.as_written(&bytes[..count]);
                    state.held += bytes.len();
                    state.queue.push_back(Item::Bytes(source, bytes));
                }
                Err(rustix::io::Errno::INTR) => {}
                Err(rustix::io::Errno::AGAIN) => at += 1,
                // No process has the terminal open.
                Err(_) => drop(state.sources.remove(at)),
            }
        }
    }

    /// Prints all output that is not behind the mark of an unfinished step.
    fn show(&self, state: &mut CaptureState) {
        while let Some(item) = state.queue.pop_front() {
            match item {
                Item::Bytes(source, bytes) => {
                    state.held -= bytes.len();
                    self.emit(state, source.stream, &bytes);
                }
                Item::Step(step) => match state.finished.remove(&step) {
                    Some(output) => {
                        for (stream, bytes) in output {
                            self.emit(state, stream, &bytes);
                        }
                    }
                    None => {
                        state.queue.push_front(Item::Step(step));
                        return;
                    }
                },
            }
        }
    }

    /// Prints the beginnings of lines that wait for a comparison with an earlier pass.
    fn flush(&self, state: &mut CaptureState) {
        for (stream, bytes) in state.printed.give_up_on_partial_lines() {
            self.write(state, stream, &bytes);
        }
    }

    /// Prints the output, except for what was printed before.
    fn emit(&self, state: &mut CaptureState, stream: Stream, bytes: &[u8]) {
        let new = state.printed.filter_new(stream, bytes);
        self.write(state, stream, &new);
    }

    fn write(&self, state: &mut CaptureState, stream: Stream, bytes: &[u8]) {
        if bytes.is_empty() {
            return;
        }
        match stream {
            Stream::Err => self.out.console.print(bytes),
            Stream::Out if state.is_gone => {}
            Stream::Out => {
                let mut write = || {
                    let mut stdout = io::stdout().lock();
                    stdout.write_all(bytes).and_then(|()| stdout.flush())
                };
                if self.out.console.with_block_hidden(&mut write).is_err() {
                    // Closing the pipe tells the build's programs that nobody reads.
                    state.is_gone = true;
                    self.unread.send_replace(true);
                    state.sources.retain(|source| source.stream != Stream::Out);
                    state.queue.retain(|item| match item {
                        Item::Bytes(source, _) => source.stream != Stream::Out,
                        Item::Step(_) => true,
                    });
                    state.held = 0;
                }
            }
        }
    }
}

/// Returns true if the stream may get a pipe as its substitute. The build writes to devices
/// directly, because each may answer in its own way.
fn leads_somewhere(stream: &impl AsFd) -> bool {
    metadata_of(stream).is_ok_and(|found| !found.file_type().is_char_device())
}

/// Returns for standard output, and for standard error, true if it is a terminal.
fn are_terminals() -> (bool, bool) {
    (io::stdout().is_terminal(), io::stderr().is_terminal())
}
