//! Printed output of a build, which is left out when the build is rolled back and prints it again.

use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};

use super::Stream;

/// Maximum number of different lines of a stream that are remembered, each by its hash.
const LINES_MAX: usize = 400_000;

/// Maximum length of a line that is remembered, in bytes.
const LINE_BYTES_MAX: usize = 1 << 20;

/// Remembers printed lines, and leaves out as many when they appear again.
///
/// Lines rather than bytes, because parallel commands print in another order each time.
#[derive(Debug, Default)]
pub(crate) struct PrintedLines {
    streams: [Lines; 2],
    hasher: RandomState,
}

#[derive(Debug, Default)]
struct Lines {
    /// By the hash of a line: how often the build has written it in this pass.
    written: HashMap<u64, u64>,
    /// The beginning of a line whose end it has not written yet.
    open: Vec<u8>,
    /// By the hash of a line: how often it is left out in this pass.
    skip: HashMap<u64, u64>,
    /// The beginning of a line that is left out.
    skip_open: Vec<u8>,
    /// The received part of a line that may be left out.
    pending: Vec<u8>,
}

impl PrintedLines {
    /// Returns the part of `bytes` that was not printed before.
    pub(super) fn filter_new(&mut self, stream: Stream, bytes: &[u8]) -> Vec<u8> {
        let lines = &mut self.streams[stream as usize];
        let new = lines.leave_out(bytes, &self.hasher);
        if !lines.is_full() {
            lines.remember(bytes, &self.hasher);
        }
        new
    }

    /// Leaves out a line of standard output once, although it was not printed before.
    pub(crate) fn hide(&mut self, line: &str) {
        let hash = self.hasher.hash_one(without_temporary_names(line.as_bytes()));
        *self.streams[Stream::Out as usize].skip.entry(hash).or_default() += 1;
    }

    /// Returns the beginnings of lines whose rest has not arrived for a while, such as prompts.
    pub(super) fn give_up_on_partial_lines(&mut self) -> Vec<(Stream, Vec<u8>)> {
        let mut given = Vec::new();
        for stream in [Stream::Out, Stream::Err] {
            let lines = &mut self.streams[stream as usize];
            let bytes = std::mem::take(&mut lines.pending);
            if !bytes.is_empty() {
                given.push((stream, bytes));
            }
        }
        given
    }

    /// Returns true if more was printed than is remembered.
    pub(super) fn is_full(&self) -> bool {
        self.streams.iter().any(Lines::is_full)
    }

    /// Returns true if nothing has to be left out.
    pub(crate) fn is_empty(&self) -> bool {
        self.streams.iter().all(|lines| lines.skip.is_empty() && lines.skip_open.is_empty())
    }

    /// Forgets the lines so far, which no rollback will repeat.
    pub(super) fn checkpoint(&mut self) {
        for lines in &mut self.streams {
            lines.written.clear();
            lines.open.clear();
        }
    }

    /// Returns the value for the next pass, which leaves out everything that was printed.
    pub(super) fn shown(mut self) -> Self {
        for lines in &mut self.streams {
            // Lines of earlier passes that this one has not reached remain.
            for (hash, count) in lines.written.drain() {
                *lines.skip.entry(hash).or_default() += count;
            }
            let mut open = std::mem::take(&mut lines.open);
            open.truncate(open.len().saturating_sub(std::mem::take(&mut lines.pending).len()));
            if !open.is_empty() {
                lines.skip_open = open;
            }
        }
        self
    }
}

impl Lines {
    fn is_full(&self) -> bool {
        self.written.len() > LINES_MAX || self.open.len() > LINE_BYTES_MAX
    }

    fn leave_out(&mut self, bytes: &[u8], hasher: &RandomState) -> Vec<u8> {
        let mut new = Vec::new();
        for piece in bytes.split_inclusive(|byte| *byte == b'\n') {
            self.pending.extend_from_slice(piece);
            if piece.ends_with(b"\n") {
                let line = std::mem::take(&mut self.pending);
                new.extend_from_slice(self.new_part(&line, hasher));
            }
        }
        if self.skip.is_empty() && self.skip_open.is_empty() {
            new.append(&mut self.pending);
        }
        new
    }

    fn new_part<'a>(&mut self, line: &'a [u8], hasher: &RandomState) -> &'a [u8] {
        let hash = hasher.hash_one(without_temporary_names(line));
        if let Some(count) = self.skip.get_mut(&hash) {
            *count -= 1;
            if *count == 0 {
                self.skip.remove(&hash);
            }
            return &[];
        }
        if !self.skip_open.is_empty()
            && let Some(rest) = line.strip_prefix(self.skip_open.as_slice())
        {
            self.skip_open.clear();
            return rest;
        }
        line
    }

    fn remember(&mut self, bytes: &[u8], hasher: &RandomState) {
        for piece in bytes.split_inclusive(|byte| *byte == b'\n') {
            self.open.extend_from_slice(piece);
            if piece.ends_with(b"\n") {
                let line = without_temporary_names(&self.open);
                *self.written.entry(hasher.hash_one(line)).or_default() += 1;
                self.open.clear();
            }
        }
    }
}

/// Removes the names of the compiler's temporary files (`/tmp/ccXXXXXX.o`), which differ each time.
fn without_temporary_names(line: &[u8]) -> Vec<u8> {
    const PREFIX: &[u8] = b"/cc";
    const RANDOM: usize = 6;
    let mut kept = Vec::with_capacity(line.len());
    let mut rest = line;
    while let Some((first, after)) = rest.split_first() {
        let random = rest.strip_prefix(PREFIX).and_then(|name| name.split_at_checked(RANDOM));
        match random {
            Some((random, after))
                if after.starts_with(b".") && random.iter().all(u8::is_ascii_alphanumeric) =>
            {
                rest = after;
            }
            _ => {
                kept.push(*first);
                rest = after;
            }
        }
    }
    kept
}

#[cfg(test)]
mod tests {
    use super::*;

    fn filter(printed: &mut PrintedLines, text: &str) -> String {
        String::from_utf8(printed.filter_new(Stream::Out, text.as_bytes())).unwrap()
    }

    #[test]
    fn temporary_files_have_no_names() {
        let mut printed = PrintedLines::default();
        filter(&mut printed, "ld: /tmp/ccabc123.o: in f\n/src/ccabc123x.o\n");
        let mut printed = printed.shown();
        let again = "ld: /tmp/ccXYZ987.o: in f\n/src/ccXYZ987x.o\n";
        assert_eq!(filter(&mut printed, again), "/src/ccXYZ987x.o\n");
    }

    #[test]
    fn lines_of_all_earlier_passes_are_left_out() {
        let mut printed = PrintedLines::default();
        printed.hide("notice\n");
        for (written, new) in
            [("notice\na\nb\nc\n", "a\nb\nc\n"), ("a\n", ""), ("a\nb\nc\nc\n", "c\n")]
        {
            assert_eq!(filter(&mut printed, written), new);
            printed = printed.shown();
        }
    }

    #[test]
    fn each_line_is_left_out_as_often_as_it_was_printed() {
        let mut printed = PrintedLines::default();
        assert_eq!(filter(&mut printed, "a\nb\na\nwhat n"), "a\nb\na\nwhat n");
        let mut printed = printed.shown();
        assert_eq!(filter(&mut printed, "b\na\n"), "");
        assert_eq!(filter(&mut printed, "c\na\na\nwha"), "c\na\n");
        assert_eq!(filter(&mut printed, "t now\nd"), "ow\nd");
        let mut printed = printed.shown();
        assert_eq!(filter(&mut printed, "e\nc\nd"), "e\n");
        assert_eq!(filter(&mut printed, "x"), "");
        assert_eq!(printed.give_up_on_partial_lines(), [(Stream::Out, b"dx".to_vec())]);
    }
}
