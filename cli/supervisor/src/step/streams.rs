//! The standard streams of a call: where they lead, and whether another program may wait for them.

use std::io::IsTerminal;
use std::os::unix::fs::MetadataExt;

use mesh_frontend::manual_links::Links;
use mesh_watch::streams::{Stream, is_null, metadata_of};
use rustix::termios::tcgetwinsize;

use crate::interpose::protocol::Streams;
use crate::output::OutputCapture;

/// Streams of the build to which a tool's standard output and error go.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Destination {
    stdout: Option<Stream>,
    stderr: Option<Stream>,
}

/// Rules for passing on what a tool prints.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct OutputRules {
    /// Removes colours that nobody asked for.
    pub(crate) strip_colour: bool,
    /// Links to its manual that the tool would write, if it is GCC.
    pub(crate) links: Option<Links>,
    /// Replaces the quotation marks of GCC by those that it uses in the C locale.
    pub(crate) has_plain_quotes: bool,
    /// See [`mesh_frontend::PlannedThunk::omitted_width`].
    pub(crate) width: Option<u16>,
    /// Standard output and error lead to the same place. The order of writes to the two is not
    /// recorded, so that a tool that writes to both runs locally.
    pub(crate) is_merged: bool,
}

/// Standard output and error of a caller.
#[derive(Debug)]
pub(crate) struct CallerStreams {
    pub(crate) destination: Destination,
    /// Both lead to the same place, which is not `/dev/null`.
    pub(crate) is_merged: bool,
    /// Standard error is a terminal.
    pub(crate) is_terminal: bool,
    /// Width of the terminal on standard input, which is where compilers look for it.
    pub(crate) columns: Option<u16>,
    pub(crate) listener: Listener,
}

/// The part of a result that another program may need when the call returns.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Listener {
    None,
    /// The exit status, because the caller discards the errors.
    Status,
    Output,
}

/// Destination of a stream.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Kind {
    /// The same destination as one of the build's own streams.
    Own(Stream),
    Null,
    Other,
}

impl CallerStreams {
    /// Inspects the streams of a call.
    pub(crate) fn of(streams: &Streams, output: &OutputCapture) -> Self {
        let [stdin, stdout, stderr] = streams;
        let kind = |stream| match metadata_of(stream) {
            Ok(found) => match output.stream_to(&found) {
                Some(own) => Kind::Own(own),
                None if is_null(&found) => Kind::Null,
                None => Kind::Other,
            },
            // A closed stream has no reader.
            Err(_) => Kind::Null,
        };
        let (out, err) = (kind(stdout), kind(stderr));
        let inode = |stream| metadata_of(stream).ok().map(|found| (found.dev(), found.ino()));
        let own = |kind| match kind {
            Kind::Own(stream) => Some(stream),
            _ => None,
        };
        Self {
            destination: Destination { stdout: own(out), stderr: own(err) },
            is_merged: out != Kind::Null && inode(stdout) == inode(stderr),
            is_terminal: stderr.is_terminal(),
            columns: tcgetwinsize(stdin).ok().map(|size| size.ws_col).filter(|width| *width > 0),
            listener: match (out, err) {
                (Kind::Other, _) | (_, Kind::Other) => Listener::Output,
                (_, Kind::Null) => Listener::Status,
                (_, Kind::Own(_)) => Listener::None,
            },
        }
    }
}

impl Destination {
    /// The build's own streams, whatever the caller has.
    pub(crate) const OWN: Self = Self { stdout: Some(Stream::Out), stderr: Some(Stream::Err) };

    /// Returns what a tool printed, with the streams for it. A compiler's errors come first.
    pub(crate) fn address(self, stdout: Vec<u8>, stderr: Vec<u8>) -> Vec<(Stream, Vec<u8>)> {
        let all = [(self.stderr, stderr), (self.stdout, stdout)].into_iter();
        all.filter_map(|(stream, bytes)| Some((stream?, bytes))).collect()
    }
}

/// Replaces the quotation marks in messages of GCC by those of the C locale. Returns `None` if there
/// are other characters that GCC would print differently. Copies lines of the source, which begin
/// with `12 | `, as they are, unless GCC may have drawn or quoted something there.
pub(crate) fn with_plain_quotes(messages: &[u8]) -> Option<Vec<u8>> {
    let mut plain = Vec::with_capacity(messages.len());
    for line in messages.split_inclusive(|byte| *byte == b'\n') {
        let margin = line.iter().take_while(|byte| byte.is_ascii_digit() || **byte == b' ').count();
        let is_added = |it: char| matches!(it, '‘' | '’' | '\u{2190}'..='\u{2bff}' | '\u{1f000}'..);
        if line[margin..].starts_with(b"|") {
            if String::from_utf8_lossy(line).contains(is_added) {
                return None;
            }
            plain.extend_from_slice(line);
            continue;
        }
        let line = std::str::from_utf8(line).ok()?.replace(['‘', '’'], "'");
        if !line.is_ascii() {
            return None;
        }
        plain.extend_from_slice(line.as_bytes());
    }
    Some(plain)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quotation_marks_are_those_of_the_c_locale() {
        let messages =
            "a.c: In function ‘f’:\na.c:1:2: error: ‘x’ undeclared\n  1 | x; // ü\n    | ^\n";
        let wanted =
            "a.c: In function 'f':\na.c:1:2: error: 'x' undeclared\n  1 | x; // ü\n    | ^\n";
        assert_eq!(with_plain_quotes(messages.as_bytes()).as_deref(), Some(wanted.as_bytes()));
        for other in [
            "a.c:1:2: error: ‘ü’ undeclared\n",
            "    |  ┌─> ‘f’\n",
            "    |  ┌─> f\n",
            "    |  (1) ‘f’\n",
        ] {
            assert_eq!(with_plain_quotes(other.as_bytes()), None, "{other}");
        }
    }
}
