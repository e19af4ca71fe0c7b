//! Substitutes for our output streams: the ends for the build, and those that this process reads.

use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::sync::Arc;

use mesh_watch::streams::open_terminal;
use rustix::fs::OFlags;
use rustix::pipe::PipeFlags;
use rustix::termios::{
    OptionalActions, OutputModes, tcgetattr, tcgetwinsize, tcsetattr, tcsetwinsize,
};

use super::{Cover, Stream, are_terminals, is_same, leads_somewhere};

/// The end that this process reads. It never blocks.
#[derive(Debug)]
pub(super) struct Source {
    end: OwnedFd,
    /// The stream to which the output goes.
    pub(super) stream: Stream,
    is_terminal: bool,
}

/// The ends for the build, and those that this process reads.
#[derive(Debug, Default)]
pub(super) struct Ends {
    pub(super) stdout: Option<OwnedFd>,
    pub(super) stderr: Option<OwnedFd>,
    pub(super) sources: Vec<Arc<Source>>,
}

/// Opens a substitute for each of our streams that `cover` includes.
pub(super) fn open(cover: Cover, is_live: bool) -> io::Result<Ends> {
    let mut ends = Ends::default();
    if cover == Cover::Nothing || cover == Cover::LiveTerminal && !is_live {
        return Ok(ends);
    }
    let (stdout, stderr) = are_terminals();
    if stdout || stderr {
        let theirs = ends.terminal()?;
        if stdout {
            ends.stdout = Some(theirs.try_clone()?);
        }
        if stderr {
            ends.stderr = Some(theirs);
        }
    }
    if cover == Cover::All {
        let shared = is_same(&io::stdout(), &io::stderr());
        if !stdout && leads_somewhere(&io::stdout()) {
            let theirs = ends.pipe(Stream::Out)?;
            if shared {
                ends.stderr = Some(theirs.try_clone()?);
            }
            ends.stdout = Some(theirs);
        }
        if !stderr && !shared && leads_somewhere(&io::stderr()) {
            ends.stderr = Some(ends.pipe(Stream::Err)?);
        }
    }
    Ok(ends)
}

impl Ends {
    /// Returns the build's ends, each with the stream that prints its output.
    pub(super) fn given(&self) -> impl Iterator<Item = (&OwnedFd, Stream)> {
        let (stdout, stderr) = are_terminals();
        let shared = !stderr && is_same(&io::stdout(), &io::stderr());
        let out = if stdout && stderr { Stream::Err } else { Stream::Out };
        let err = if shared { Stream::Out } else { Stream::Err };
        let out = self.stdout.as_ref().map(|end| (end, out));
        out.into_iter().chain(self.stderr.as_ref().map(|end| (end, err)))
    }

    fn pipe(&mut self, stream: Stream) -> io::Result<OwnedFd> {
        let (ours, theirs) = rustix::pipe::pipe_with(PipeFlags::CLOEXEC)?;
        rustix::fs::fcntl_setfl(&ours, OFlags::NONBLOCK)?;
        self.add(Source { end: ours, stream, is_terminal: false });
        Ok(theirs)
    }

    fn terminal(&mut self) -> io::Result<OwnedFd> {
        let (ours, theirs) = open_terminal()?;
        rustix::fs::fcntl_setfl(&ours, OFlags::NONBLOCK)?;
        let (_, stderr) = are_terminals();
        let stream = if stderr { Stream::Err } else { Stream::Out };
        let source = Source { end: ours, stream, is_terminal: true };
        source.follow_terminal();
        self.add(source);
        Ok(theirs)
    }

    fn add(&mut self, source: Source) {
        self.sources.push(Arc::new(source));
    }
}

impl Source {
    /// Gives a build's terminal the size and the modes of ours. A program restores the modes that it has found here.
    pub(super) fn follow_terminal(&self) {
        if !self.is_terminal {
            return;
        }
        let (stdout, stderr) = (io::stdout(), io::stderr());
        let real = if self.stream == Stream::Err { stderr.as_fd() } else { stdout.as_fd() };
        // If these fail, programs see the old values.
        let _ = tcgetwinsize(real).and_then(|size| tcsetwinsize(self, size));
        let _ = tcgetattr(real).and_then(|modes| tcsetattr(self, OptionalActions::Now, &modes));
    }

    /// Returns bytes that were just read as the build has written them. The real terminal converts line ends itself.
    pub(super) fn as_written(&self, read: &[u8]) -> Vec<u8> {
        let (mut bytes, converting) = (read.to_vec(), OutputModes::OPOST | OutputModes::ONLCR);
        if !self.is_terminal
            || !tcgetattr(self).is_ok_and(|it| it.output_modes.contains(converting))
        {
            return bytes;
        }
        let mut next = [0];
        if bytes.ends_with(b"\r") && rustix::io::read(self, &mut next) == Ok(1) {
            bytes.extend(next);
        }
        let kept = (0..bytes.len()).filter(|at| !bytes[*at..].starts_with(b"\r\n"));
        kept.map(|at| bytes[at]).collect()
    }
}

impl AsFd for Source {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.end.as_fd()
    }
}
