//! One command of [`Xargs`](super::Xargs), from its start to its output.

use std::io::{self, Read, Seek};

use super::template::Numbers;
use super::{Counts, Output};
use crate::command::NOT_STARTED;
use crate::runner::{Finished, Task};

/// State of a command that has started.
pub struct Started {
    pub(super) numbers: Numbers,
    /// Place of its output, unless that is unordered.
    pub(super) place: Option<u64>,
    /// Number of its attempt, from 1.
    pub(super) attempt: u32,
}

/// One command that has ended.
pub(super) type Job = Finished<Started>;

pub(super) fn has_failed(job: &Job) -> bool {
    !job.end.as_ref().is_ok_and(|end| end.code == 0)
}

impl Counts {
    pub(super) fn add(&mut self, job: &Job) {
        match &job.end {
            Ok(end) if end.is_reused => self.reused += 1,
            _ => {
                self.run += 1;
                self.remote += u64::from(job.member.is_some());
            }
        }
        if has_failed(job) {
            self.failed += 1;
            self.first_failure.get_or_insert(job.end.as_ref().map_or(NOT_STARTED, |end| end.code));
        }
    }
}

pub(super) fn output_of(job: Job) -> io::Result<Output> {
    let Task { tag, command, items, .. } = job.task;
    let (output, how) = match job.end {
        Ok(mut end) => (end.output.take(), (end.code != 0).then(|| end.status())),
        Err(error) => (None, Some(error.to_string())),
    };
    let how = how.map(|how| match command.input {
        Some(_) => format!("{how}, for block {}", tag.numbers.command),
        None => how,
    });
    let mut streams: [Box<dyn Read>; 2] = [Box::new(io::empty()), Box::new(io::empty())];
    for (stream, mut kept) in streams.iter_mut().zip(output.into_iter().flatten()) {
        kept.rewind()?;
        *stream = Box::new(kept);
    }
    Ok(Output { items, streams, failure: how.map(|how| (command.words, how)) })
}
