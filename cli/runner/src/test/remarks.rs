//! Remarks of a runner besides failures: its warnings, and the output of passing tests if that is not captured.
//!
//! Both are part of a verdict, so a reused test shows them again.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use mesh_events::Event;
use mesh_protocol::name::ValueName;
use mesh_recorder::BuildError;
use mesh_store::Store;

use super::kind::Remarks;
use super::output::{OUTPUT_BYTES_MAX, shortened};
use super::{Run, TestError};

/// Maximum number of different warnings that a test keeps, and that a suite shows.
const WARNINGS_MAX: usize = 1000;

/// Maximum size of stored remarks. JSON writes up to six bytes for one.
const STORED_BYTES_MAX: u64 = 32 * OUTPUT_BYTES_MAX as u64;

impl Remarks {
    /// Stores them, if there are any.
    pub(super) fn put(mut self, store: &Store) -> Result<Option<ValueName>, BuildError> {
        if self == Self::default() {
            return Ok(None);
        }
        let (count, mut bytes) = (self.warnings.len(), 0);
        self.warnings.truncate(WARNINGS_MAX);
        self.warnings.retain(|text| {
            bytes += text.len();
            bytes <= OUTPUT_BYTES_MAX
        });
        if self.warnings.len() < count {
            self.warnings
                .push(format!("mesh: further warnings left out: {}", count - self.warnings.len()));
        }
        self.printed = shortened(self.printed);
        Ok(Some(ValueName(store.put_bytes(&serde_json::to_vec(&self).unwrap_or_default())?)))
    }
}

/// The warnings of a suite, each with its first origin and the number of all.
#[derive(Default)]
pub(super) struct Warnings {
    origins: BTreeMap<String, (String, usize)>,
    left_out: usize,
}

impl Run<'_> {
    /// Shows what a test has printed, and keeps its warnings for the end.
    pub(super) fn remark(
        &mut self,
        suite: usize,
        origin: &str,
        stored: Option<ValueName>,
    ) -> Result<(), TestError> {
        let Some(name) = stored else { return Ok(()) };
        let bytes = self.store.read(name.digest(), STORED_BYTES_MAX).map_err(BuildError::from)?;
        let Remarks { printed, warnings } = serde_json::from_slice(&bytes).unwrap_or_default();
        let Warnings { origins, left_out } = &mut self.suites[suite].warnings;
        for text in warnings {
            match origins.len() < WARNINGS_MAX || origins.contains_key(&text) {
                true => origins.entry(text).or_insert_with(|| (origin.to_owned(), 0)).1 += 1,
                false => *left_out += 1,
            }
        }
        if printed.trim().is_empty() {
            return Ok(());
        }
        let text = format!("--- {origin}\n{}\n", printed.trim_matches('\n'));
        self.events.emit(Event::SuiteSummary { text, is_in_result: false })
    }

    pub(super) fn show_warnings(&mut self, suite: usize) -> Result<(), TestError> {
        let Warnings { origins, left_out } = std::mem::take(&mut self.suites[suite].warnings);
        if origins.is_empty() {
            return Ok(());
        }
        let mut text = String::new();
        for (warning, (first, count)) in origins {
            let more = if count > 1 { format!(" and {} more", count - 1) } else { String::new() };
            let _ = writeln!(text, "{}\n  in {first}{more}", warning.trim_end());
        }
        if left_out > 0 {
            let _ = writeln!(text, "mesh: further warnings left out: {left_out}");
        }
        self.events.emit(Event::SuiteSummary { text, is_in_result: false })
    }
}
