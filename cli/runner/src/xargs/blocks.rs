//! Cuts a stream into blocks of whole records, as `parallel --pipe` does.

use std::io::{BufRead, BufWriter, Write};

use memchr::memmem::Finder;
use mesh_recorder::{BuildError, ErrorKind, InputBlock};
use regex::bytes::Regex;
use tempfile::SpooledTempFile;

use super::spool::failed;
use super::{Stream, refused};

/// Maximum size of a record, which has to fit into memory.
const RECORD_BYTES_MAX: usize = 256 << 20;

/// Maximum size of a header, and of a block that stays in memory.
const SMALL_BYTES: usize = 64 << 10;

/// A stream, and the places at which it is cut.
pub struct Blocks {
    /// The stream.
    pub stream: Stream,
    /// Maximum size of a block, unless it has only one record.
    pub bytes: u64,
    /// Number of records of each block, whatever their size.
    pub records: Option<usize>,
    /// Number of lines, or of other parts between two boundaries, that count as one record.
    pub lines: usize,
    /// Text before a boundary.
    pub end: Vec<u8>,
    /// Text after a boundary. If both are empty, each byte is a record.
    pub start: Vec<u8>,
    /// Matches the beginning of the stream that each block repeats.
    pub header: Option<Regex>,
}

impl Blocks {
    pub(super) fn cut(self) -> impl Iterator<Item = Result<InputBlock, BuildError>> {
        let boundary = Finder::new(&[&self.end[..], &self.start].concat()).into_owned();
        let mut cutter =
            Cutter { blocks: self, boundary, header: Vec::new(), window: Vec::new(), done: 0 };
        std::iter::from_fn(move || cutter.block().transpose())
    }
}

struct Cutter {
    blocks: Blocks,
    boundary: Finder<'static>,
    header: Vec<u8>,
    /// Bytes that were read. The first `done` ones are in a block.
    window: Vec<u8>,
    done: usize,
}

impl Cutter {
    fn block(&mut self) -> Result<Option<InputBlock>, BuildError> {
        // As in GNU parallel, the header counts only for the size of the first block.
        let (mut size, mut count) = (self.take_header()? as u64, 0);
        let mut content = BufWriter::new(SpooledTempFile::new(SMALL_BYTES));
        content.write_all(&self.header).map_err(failed)?;
        while self.blocks.records != Some(count) {
            let length = self.record_length()?;
            size += length as u64;
            if length == 0 || count > 0 && self.blocks.records.is_none() && size > self.blocks.bytes
            {
                break;
            }
            content.write_all(&self.window[self.done..][..length]).map_err(failed)?;
            self.done += length;
            count += 1;
        }
        let content = content.into_inner().map_err(|error| failed(error.into_error()))?;
        (count > 0).then(|| InputBlock::new(content).map_err(failed)).transpose()
    }

    /// Removes the header from the stream, if that is still to do. Returns its length.
    fn take_header(&mut self) -> Result<usize, BuildError> {
        let Some(pattern) = self.blocks.header.take() else { return Ok(0) };
        while self.window.len() < SMALL_BYTES && self.read()? {}
        let found = pattern.find(&self.window).filter(|found| found.start() == 0);
        if found.is_none() && self.window.len() >= SMALL_BYTES {
            let text = "the first 64 KiB of the input do not begin with a whole header";
            return Err(refused(ErrorKind::Data, text, "check the value of --header"));
        }
        self.done = found.map_or(0, |found| found.end());
        self.header = self.window[..self.done].to_vec();
        Ok(self.done)
    }

    /// Reads the next record into the window, and returns its length; 0 at the end of the stream.
    fn record_length(&mut self) -> Result<usize, BuildError> {
        let (before, whole) = (self.blocks.end.len(), self.boundary.needle().len());
        let mut length = 0;
        for _ in 0..self.blocks.lines {
            // The text that starts a record does not end it.
            let mut from = length + usize::from(before == 0);
            length = loop {
                let rest = &self.window[self.done..];
                if let Some(at) = rest.get(from..).and_then(|rest| self.boundary.find(rest)) {
                    break from + at + before;
                }
                from = from.max(rest.len().saturating_sub(whole));
                if !self.read()? {
                    return Ok(self.window.len() - self.done);
                }
            };
        }
        Ok(length)
    }

    /// Extends the window. Returns false at the end of the stream.
    fn read(&mut self) -> Result<bool, BuildError> {
        self.window.drain(..std::mem::take(&mut self.done));
        if self.window.len() > RECORD_BYTES_MAX {
            let hint = "--recend TEXT names the end of a record; --recend '' cuts anywhere";
            return Err(refused(ErrorKind::Data, "a record is longer than 256 MiB", hint));
        }
        let Stream { name, reader } = &mut self.blocks.stream;
        let more = reader.fill_buf().map_err(|error| BuildError::io(name)(error))?;
        let length = more.len();
        self.window.extend_from_slice(more);
        reader.consume(length);
        if length == 0 {
            // A terminal would ask for more.
            *reader = Box::new(std::io::empty());
        }
        Ok(length > 0)
    }
}

#[cfg(test)]
mod tests {
    use std::io::{BufReader, Cursor, Read};

    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn blocks_end_at_boundaries_however_the_stream_arrives(
            text in "[ab\n]{0,60}",
            (end, start) in ("[b\n]{0,2}", "a{0,2}"),
            (bytes, lines, piece) in (1..20_u64, 1..3_usize, 1..5_usize),
            records in proptest::option::of(1..4_usize),
        ) {
            let cut = |piece| -> Vec<String> {
                let reader = Box::new(BufReader::with_capacity(piece, Cursor::new(text.clone())));
                let stream = Stream { name: "-".into(), reader };
                let (end, start) = (end.clone().into(), start.clone().into());
                let blocks = Blocks { stream, bytes, records, lines, end, start, header: None }.cut();
                let content = |block: InputBlock| {
                    let mut content = String::new();
                    block.reader().read_to_string(&mut content).unwrap();
                    content
                };
                blocks.map(Result::unwrap).map(content).collect()
            };
            let blocks = cut(piece);
            prop_assert_eq!(&blocks, &cut(100));
            prop_assert_eq!(&blocks.concat(), &text);
            for at in 1..blocks.len() {
                prop_assert!(blocks[at - 1].ends_with(&end) && blocks[at..].concat().starts_with(&start));
            }
        }
    }
}
