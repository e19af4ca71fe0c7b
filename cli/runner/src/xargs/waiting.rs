//! Results that wait for earlier ones to be printed. They hold neither memory nor open files of their own.

use std::collections::VecDeque;
use std::ffi::OsString;
use std::io::{self, BufReader, Read};

use super::Output;
use super::spool::{Spool, read_items};

/// Maximum number of results that wait. Each takes 40 bytes.
const WAITING_MAX: usize = 1 << 17;

/// Size from which results go to a new spool, so that the old one disappears with its last result.
const SPOOL_BYTES: u64 = 256 << 20;

/// A result in a spool, with the bounds of its standard output, its standard error and its description.
struct Saved(Spool, [u64; 4]);

/// Results in the order in which their commands have started.
#[derive(Default)]
pub(super) struct Waiting {
    /// Place of the first entry of the queue.
    first: u64,
    queue: VecDeque<Option<Saved>>,
    spool: Spool,
}

impl Waiting {
    pub(super) fn has_room(&self) -> bool {
        self.queue.len() < WAITING_MAX
    }

    /// Returns the place of the next result.
    pub(super) fn reserve(&mut self) -> u64 {
        self.queue.push_back(None);
        self.first + self.queue.len() as u64 - 1
    }

    /// Keeps a result, or returns it if it is the next one.
    pub(super) fn add(&mut self, place: u64, mut output: Output) -> io::Result<Option<Output>> {
        if place == self.first {
            self.advance();
            return Ok(Some(output));
        }
        if self.spool.len() >= SPOOL_BYTES {
            self.spool = Spool::default();
        }
        let mut bounds = [self.spool.len(); 4];
        for (stream, end) in output.streams.iter_mut().zip(&mut bounds[1..]) {
            io::copy(stream, &mut self.spool)?;
            *end = self.spool.len();
        }
        // The way in which a command failed follows its words.
        let failure = output
            .failure
            .into_iter()
            .flat_map(|(words, how)| words.into_iter().chain([how.into()]));
        self.spool.write_items(&output.items)?;
        self.spool.write_items(&Vec::from_iter(failure))?;
        bounds[3] = self.spool.len();
        self.queue[(place - self.first) as usize] = Some(Saved(self.spool.clone(), bounds));
        Ok(None)
    }

    /// Returns the next result, if it is there. With `skips_gaps`, missing ones do not hold up the others.
    pub(super) fn pop(&mut self, skips_gaps: bool) -> io::Result<Option<Output>> {
        while self.queue.front().is_some_and(|first| skips_gaps || first.is_some()) {
            let Some(Saved(spool, [start, stdout, stderr, end])) = self.advance() else { continue };
            let mut description = BufReader::new(spool.reader(stderr..end));
            let (items, mut words) = (read_items(&mut description)?, read_items(&mut description)?);
            let failure =
                words.pop().map(OsString::into_string).and_then(Result::ok).map(|how| (words, how));
            let streams = [start..stdout, stdout..stderr]
                .map(|it| Box::new(spool.reader(it)) as Box<dyn Read>);
            return Ok(Some(Output { items, streams, failure }));
        }
        Ok(None)
    }

    fn advance(&mut self) -> Option<Saved> {
        self.first += 1;
        self.queue.pop_front().flatten()
    }
}
