//! The encoding of a [`Report`].

use mesh_protocol::codec::{self, CodecError, Format};

use super::migrate;
use crate::model::report::Report;

pub(crate) const REPORT_FORMAT: Format = Format { magic: *b"\x89MREPRT\x06", bytes_max: 16 << 20 };

impl Report {
    pub(crate) fn encode(&self) -> Result<Vec<u8>, CodecError> {
        codec::encode(REPORT_FORMAT, self)
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, CodecError> {
        codec::decode(REPORT_FORMAT, bytes).or_else(|error| migrate::report(bytes).ok_or(error))
    }
}

#[cfg(test)]
mod tests {
    use std::ffi::OsStr;
    use std::os::unix::ffi::OsStrExt;

    use super::*;
    use crate::model::fact::{Evidence, Fact, HostDependency};
    use crate::model::nondeterminism::Nondeterminism;
    use crate::model::observed::{Narrowing, Observed, Section};
    use crate::model::uncacheable::{SandboxLimit, Uncacheable};

    fn with_reason(reason: Uncacheable) -> Vec<u8> {
        Report { uncacheable: Some(reason), ..Report::default() }.encode().unwrap()
    }

    #[test]
    fn a_report_keeps_its_types_and_the_bytes_of_its_paths() {
        let depends = |evidence: Evidence| Fact::Depends(HostDependency::User, evidence.into());
        let file = Fact::Read(OsStr::from_bytes(b"/\xff").into());
        let section = Section {
            paths: ["/a".into()].into(),
            narrowings: [("/a".into(), Narrowing(None))].into(),
            facts: [file, depends(Evidence::SetOwner), depends(Evidence::Ran("id".into()))].into(),
            uncacheable: None,
            nondeterminism: Some(Nondeterminism::Draw("od".into())),
        };
        let report = Report {
            observed: Observed { facts: section.facts.clone(), ..Observed::default() },
            uncacheable: Some(Uncacheable::HardLink(OsStr::from_bytes(b"/\xff").into())),
            sections: vec![section, Section::default()],
            ..Report::default()
        };
        assert_eq!(Report::decode(&report.encode().unwrap()).unwrap(), report);
    }

    #[test]
    fn no_reason_has_control_characters() {
        let honest = with_reason(Uncacheable::HardLink("/\x1b-".into()));
        let decoded = Report::decode(&honest).unwrap().uncacheable.unwrap();
        assert_eq!(decoded.to_string(), "/- has several names");
        let forged = Vec::from_iter(honest.iter().map(|it| if *it == b'-' { 0x1b } else { *it }));
        let text = Report::decode(&forged).map(|it| it.uncacheable.unwrap().to_string());
        assert!(!text.unwrap_or_default().contains('\x1b'));
    }

    #[test]
    fn stored_reasons_keep_their_positions() {
        let position = |reason| codec::encode(REPORT_FORMAT, &reason).unwrap()[8..].to_vec();
        assert_eq!(position(Uncacheable::Connection), [17]);
        assert_eq!(position(Uncacheable::Reported("".into())), [48, 0]);
        assert_eq!(position(SandboxLimit::OwnFile("".into()).into()), [1, 12, 0]);
        assert_eq!(position(Nondeterminism::Reported("".into()).into()), [0, 5, 0]);
    }
}
