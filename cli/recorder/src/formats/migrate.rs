//! Manifests, observations and reports up to release 0.4.0.
//!
//! They have room only for paths, so that they store facts, narrowings and the usage as absent [marks](super::marks).

use std::collections::BTreeSet;
use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt;

use mesh_protocol::codec::{self, Format};
use mesh_protocol::name::Digest;
use mesh_protocol::thunk::Usage;
use mesh_protocol::time::Span;

use super::marks::{decode_fact, is_fact, parts_of};
use crate::model::change::Changes;
use crate::model::fact::Fact;
use crate::model::manifest::Manifest;
use crate::model::nondeterminism::Nondeterminism;
use crate::model::observation::Observations;
use crate::model::observed::{Narrowing, Observed, Section};
use crate::model::report::Report;
use crate::model::uncacheable::Uncacheable;

const MANIFEST: Format = Format { magic: *b"\x89MMANIF\x02", bytes_max: 64 << 20 };
const OBSERVATIONS: Format = Format { magic: *b"\x89MSEEN\0\x01", bytes_max: 64 << 20 };
const REPORT: Format = Format { magic: *b"\x89MREPRT\x05", bytes_max: 16 << 20 };

pub(super) fn manifest(bytes: &[u8]) -> Option<Manifest> {
    let (system, seen, changes, stdout, stderr, input_end, code): (_, Observations, _, _, _, _, _) =
        codec::decode(MANIFEST, bytes).ok()?;
    let usage = seen.keys().find_map(|path| usage_in(path)).unwrap_or_default();
    Some(Manifest {
        system,
        observed: split(seen),
        changes,
        stdout,
        stderr,
        input_end,
        code,
        usage,
    })
}

pub(super) fn observed(bytes: &[u8]) -> Option<Observed> {
    codec::decode(OBSERVATIONS, bytes).ok().map(split)
}

pub(super) fn report(bytes: &[u8]) -> Option<Report> {
    type Sections = Vec<(BTreeSet<OsString>, Option<String>)>;
    type Stored = (Observations, Changes, Vec<OsString>, u32, u32, Option<String>, i32, Sections);
    let (seen, changes, refused, queries, time_ms, uncacheable, status, sections): Stored =
        codec::decode(REPORT, bytes).ok()?;
    let usage = sections.iter().take(1).flat_map(|it| &it.0).find_map(|path| usage_in(path));
    let wall_time = Span::from_ms(time_ms.into());
    Some(Report {
        observed: split(seen),
        changes,
        refused,
        queries,
        usage: usage.unwrap_or(Usage { wall_time, ..Usage::default() }),
        uncacheable: uncacheable.map(|text| Uncacheable::Reported(text.into())),
        status,
        sections: sections.into_iter().take(Report::SECTIONS_MAX + 1).map(section).collect(),
    })
}

fn section((paths, nondeterminism): (BTreeSet<OsString>, Option<String>)) -> Section {
    let nondeterminism = nondeterminism.map(|text| Nondeterminism::Reported(text.into()));
    let mut section = Section { nondeterminism, ..Section::default() };
    for path in paths {
        if is_fact(&path) {
            section.facts.extend(fact_in(&path));
        } else if let Some((path, narrowing)) = narrowing_in(&path) {
            section.narrowings.insert(path, narrowing);
        } else {
            section.paths.insert(path);
        }
    }
    section
}

fn split(mut seen: Observations) -> Observed {
    let facts = seen.keys().filter_map(|path| fact_in(path)).collect();
    seen.retain(|path, _| !is_fact(path));
    Observed { seen, facts }
}

fn fact_in(mark: &OsStr) -> Option<Fact> {
    let (kind, scope, text) = parts_of(mark)?;
    Some(match kind {
        "loaded" => Fact::Loaded(text.into()),
        "read" => Fact::Read(text.into()),
        "wanted" => Fact::Wanted(text.into()),
        "word" => Fact::Word(text.into()),
        "python" => Fact::Python,
        "ran" => Fact::Ran(text.into()),
        "probed" => Fact::Probed,
        "environment" => {
            let (key, values) = text.to_str()?.split_once(' ')?;
            Fact::Environment(key.parse().ok()?, values.parse().ok()?)
        }
        "wrote" => Fact::Wrote(text.into()),
        "left" => Fact::Left(text.into(), scope.parse().ok()),
        "steady" => Fact::Steady,
        "declared" => Fact::Declared,
        _ => decode_fact(mark)?,
    })
}

fn usage_in(mark: &OsStr) -> Option<Usage> {
    let (wall, cpu) = mark.to_str()?.strip_prefix("/.mesh/team/usage\n\n")?.split_once(' ')?;
    let span = |text: &str| text.parse().ok().map(Span::from_us);
    Some(Usage { wall_time: span(wall)?, cpu_time: span(cpu)?, ..Usage::default() })
}

fn narrowing_in(mark: &OsStr) -> Option<(OsString, Narrowing)> {
    let rest = mark.as_bytes().strip_prefix(b"/.mesh/narrow/")?;
    let (digest, path) = rest.split_at(rest.iter().position(|byte| *byte == b'/')?);
    let digest = match str::from_utf8(digest).ok()? {
        "" => None,
        text => Some(text.parse::<Digest>().ok()?),
    };
    Some((OsStr::from_bytes(path).into(), Narrowing(digest)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::observation::Observation;

    #[test]
    fn marks_become_facts_and_a_usage() {
        let paths = [
            "/a",
            "/.mesh/team/ran\n\n/bin/sort",
            "/.mesh/team/usage\n\n02 03",
            "/.mesh/team/later\n\n",
        ];
        let seen = Observations::from(paths.map(|it| (it.into(), Observation::Absent)));
        let empty = Digest::of(b"");
        let stored = (empty, seen, Changes::new(), empty, empty, None::<u64>, 1u8);
        let found = manifest(&codec::encode(MANIFEST, &stored).unwrap()).unwrap();
        assert_eq!(Vec::from_iter(found.observed.seen.keys()), ["/a"]);
        assert_eq!(found.observed.facts, [Fact::Ran("/bin/sort".into())].into());
        assert_eq!((found.usage.wall_time.us(), found.usage.cpu_time.us(), found.code), (2, 3, 1));
    }

    #[test]
    fn a_section_has_its_narrowings_and_the_text_of_its_reason() {
        let paths = ["/a", "/.mesh/narrow//a", "/.mesh/team/followed\n\n"].map(OsString::from);
        let found = section((paths.into(), Some("od drew\x1b random numbers".to_owned())));
        assert_eq!(found.paths, ["/a".into()].into());
        assert_eq!(found.narrowings, [("/a".into(), Narrowing(None))].into());
        assert_eq!(found.facts, [Fact::Followed].into());
        assert_eq!(found.nondeterminism.unwrap().to_string(), "od drew random numbers");
    }
}
