//! The report of a command that has run on another member.

use std::collections::BTreeSet;
use std::ffi::OsString;

use mesh_protocol::codec::{self, CodecError, Format};
use mesh_protocol::thunk::Usage;
use mesh_protocol::time::Span;
use serde::{Deserialize, Serialize};

use super::marks::{
    decode_fact, decode_narrowing, decode_observed, decode_usage, encode_fact, encode_narrowing,
    encode_observed, encode_usage, is_fact,
};
use super::reasons::{decode_nondeterminism, decode_uncacheable};
use crate::model::change::Changes;
use crate::model::observation::Observations;
use crate::model::observed::{Observed, Section};
use crate::model::text::printable;
use crate::model::uncacheable::Uncacheable;

/// Maximum size of a report. It may come from a dishonest member.
pub(crate) const REPORT_BYTES_MAX: u64 = 16 << 20;

/// Maximum number of sections of a report, each of which becomes an object here.
pub(crate) const SECTIONS_MAX: usize = 1000;

const REPORT_FORMAT: Format = Format { magic: *b"\x89MREPRT\x05", bytes_max: REPORT_BYTES_MAX };

/// Observations and changes of a command in a sandbox.
#[derive(PartialEq, Eq, Debug, Default)]
pub(crate) struct Report {
    pub(crate) observed: Observed,
    pub(crate) changes: Changes,
    /// Paths that the sandbox did not allow the command to change.
    pub(crate) refused: Vec<OsString>,
    /// Number of its queries. Without any, the report depends only on the thunk.
    pub(crate) queries: u32,
    pub(crate) time_ms: u32,
    /// Usage of the command. A stored report may have no CPU time.
    pub(crate) usage: Usage,
    /// Reason why the result may be another one on the requester's machine.
    pub(crate) uncacheable: Option<Uncacheable>,
    /// End of a test, as wait(2) encodes it. Other commands have a report only if they succeed.
    pub(crate) status: i32,
    /// Parts of the trace of a test. Other commands have one, for their nondeterminism.
    pub(crate) sections: Vec<Section>,
}

#[derive(Serialize, Deserialize)]
struct StoredReport {
    seen: Observations,
    changes: Changes,
    refused: Vec<OsString>,
    queries: u32,
    time_ms: u32,
    uncacheable: Option<String>,
    status: i32,
    sections: Vec<StoredSection>,
}

#[derive(Serialize, Deserialize)]
struct StoredSection {
    /// Paths and marks.
    paths: BTreeSet<OsString>,
    nondeterminism: Option<String>,
}

impl Report {
    pub(crate) fn encode(&self) -> Result<Vec<u8>, CodecError> {
        let mut sections = Vec::from_iter(self.sections.iter().map(StoredSection::of));
        // Not among the observations, which an audit compares between two runs.
        if let Some(first) = sections.first_mut() {
            first.paths.extend(encode_usage(self.usage));
        }
        let stored = StoredReport {
            seen: encode_observed(&self.observed),
            changes: self.changes.clone(),
            refused: self.refused.clone(),
            queries: self.queries,
            time_ms: self.time_ms,
            uncacheable: self.uncacheable.as_ref().map(Uncacheable::to_string),
            status: self.status,
            sections,
        };
        codec::encode(REPORT_FORMAT, &stored)
    }

    /// Decodes a report, and makes its reasons safe for a terminal.
    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, CodecError> {
        let stored: StoredReport = codec::decode(REPORT_FORMAT, bytes)?;
        let mut paths = stored.sections.iter().take(1).flat_map(|first| &first.paths);
        let usage = paths.find_map(|path| decode_usage(path.as_encoded_bytes()));
        let wall_time = Span::from_ms(stored.time_ms.into());
        // One more than the limit shows that it is exceeded.
        let sections = stored.sections.into_iter().take(SECTIONS_MAX + 1);
        Ok(Self {
            observed: decode_observed(stored.seen),
            changes: stored.changes,
            refused: stored.refused,
            queries: stored.queries,
            time_ms: stored.time_ms,
            usage: usage.unwrap_or(Usage { wall_time, ..Usage::default() }),
            uncacheable: stored.uncacheable.map(|text| decode_uncacheable(&printable(&text))),
            status: stored.status,
            sections: sections.map(StoredSection::decode).collect(),
        })
    }
}

impl StoredSection {
    fn of(section: &Section) -> Self {
        let mut paths = section.paths.clone();
        paths.extend(section.facts.iter().map(encode_fact));
        paths.extend(section.narrowings.iter().map(|(path, it)| encode_narrowing(path, *it)));
        Self { paths, nondeterminism: section.nondeterminism.as_ref().map(ToString::to_string) }
    }

    fn decode(self) -> Section {
        let nondeterminism =
            self.nondeterminism.map(|text| decode_nondeterminism(&printable(&text)));
        let mut section = Section { nondeterminism, ..Section::default() };
        for path in self.paths {
            if is_fact(&path) {
                section.facts.extend(decode_fact(&path));
            } else if let Some((path, narrowing)) = decode_narrowing(&path) {
                section.narrowings.insert(path, narrowing);
            } else {
                section.paths.insert(path);
            }
        }
        section
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::fact::Fact;
    use crate::model::nondeterminism::Nondeterminism;
    use crate::model::observed::Narrowing;

    #[test]
    fn a_report_keeps_its_types() {
        let section = Section {
            paths: ["/a".into()].into(),
            narrowings: [("/a".into(), Narrowing(None))].into(),
            facts: [Fact::Python].into(),
            uncacheable: None,
            nondeterminism: Some(Nondeterminism::Draw("od".to_owned())),
        };
        let report = Report {
            observed: Observed { facts: section.facts.clone(), ..Observed::default() },
            usage: Usage { cpu_time: Span::from_ms(3), ..Usage::default() },
            uncacheable: Some(Uncacheable::Lock),
            sections: vec![section],
            ..Report::default()
        };
        assert_eq!(Report::decode(&report.encode().unwrap()).unwrap(), report);
    }

    #[test]
    fn a_reason_loses_its_control_characters() {
        let report = Report {
            uncacheable: Some(Uncacheable::HardLink("/\x1ba".into())),
            ..Report::default()
        };
        let decoded = Report::decode(&report.encode().unwrap()).unwrap();
        assert_eq!(decoded.uncacheable, Some(Uncacheable::HardLink("/a".into())));
    }
}
