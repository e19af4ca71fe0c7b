//! Marks: invented paths below `/.mesh/`, at which nothing exists.
//!
//! A test driver sends a message to the recorder by accessing such a path. The stored formats, which have room only for
//! paths, store the rest of what is known about a run in the same way.
//!
//! | below `/.mesh/` | meaning | in |
//! |---|---|---|
//! | `section`, `reporting`, `loading`, `loaded`, `time/INODE`, `setup/INODE`, `modules/INODE` | a [`DriverMessage`] | system calls |
//! | `chance/none`, `chance/drawn`, `chance/clock` | a [`Verdict`] of the probe | system calls |
//! | `team/KIND`, a line with a digest, fingerprints of code or nothing, and one with a text | a [`Fact`] | system calls, observations, sections |
//! | the same with the kind `usage` | a [`Usage`] | manifests, shared results, the first section of a report |
//! | `narrow/`, a digest or nothing, and a path | a [`Narrowing`] | sections |
//!
//! A check finds each mark absent, as it was observed.

use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use mesh_protocol::thunk::Usage;
use mesh_protocol::time::Span;

use crate::model::fact::{Evidence, Fact, HostDependency};
use crate::model::listing::Names;
use crate::model::observation::{Observation, Observations};
use crate::model::observed::{Narrowing, Observed};

/// Path that a command accesses when a new section begins. Nothing is there.
pub const SECTION_MARK: &str = "/.mesh/section";

const DIRECTORY: &str = "/.mesh";
const FACT: &str = "/.mesh/team/";
const USAGE: &str = "/.mesh/team/usage\n\n";
const NARROWING: &str = "/.mesh/narrow/";

/// Kinds of the facts about host dependencies, in the order of these.
const DEPENDENCIES: [(HostDependency, &str); 7] = [
    (HostDependency::Path, "path"),
    (HostDependency::Home, "home"),
    (HostDependency::User, "user"),
    (HostDependency::Root, "root"),
    (HostDependency::Machine, "machine"),
    (HostDependency::Search, "search"),
    (HostDependency::Times, "times"),
];

/// Message of a test driver about its own system calls.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum DriverMessage {
    /// The next section begins.
    Section,
    /// This process and its copies report each time that Python code uses.
    Reporting,
    /// This thread begins or ceases to open files for uses that the driver reports.
    Loading(bool),
    /// It has used the time of the file with this inode.
    Time(u64),
    /// The next listing of the directory with this inode needs only these names.
    Listing(u64, Names),
}

impl DriverMessage {
    /// Returns the message that an access to this path sends.
    pub(crate) fn decode(path: &Path) -> Option<Self> {
        if path == SECTION_MARK {
            return Some(Self::Section);
        }
        let mark = path.strip_prefix(DIRECTORY).ok()?.to_str()?;
        let (name, number) = mark.split_once('/').unwrap_or((mark, ""));
        match (name, number.parse()) {
            ("reporting", _) => Some(Self::Reporting),
            ("loading" | "loaded", _) => Some(Self::Loading(name == "loading")),
            ("time", Ok(inode)) => Some(Self::Time(inode)),
            ("setup", Ok(inode)) => Some(Self::Listing(inode, Names::OfSetup)),
            ("modules", Ok(inode)) => Some(Self::Listing(inode, Names::OfModules)),
            _ => None,
        }
    }
}

/// Use of randomness and time by a process of Python, which its probe reports in the end. Without one, it is not known.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Verdict {
    Neither,
    Drawn,
    Clock,
}

impl Verdict {
    /// Returns the verdict that an access to this path reports.
    pub(crate) fn decode(path: &Path) -> Option<Self> {
        match path.to_str()?.strip_prefix("/.mesh/chance/")? {
            "none" => Some(Self::Neither),
            "drawn" => Some(Self::Drawn),
            "clock" => Some(Self::Clock),
            _ => None,
        }
    }
}

/// Returns true for the mark of a fact, whether its kind is known or not.
pub(crate) fn is_fact(path: &OsStr) -> bool {
    path.as_bytes().starts_with(FACT.as_bytes())
}

/// Returns true if the text of a script names the marks of facts.
pub(crate) fn sends_facts(script: &OsStr) -> bool {
    memchr::memmem::find(script.as_bytes(), FACT.as_bytes()).is_some()
}

pub(crate) fn encode_fact(fact: &Fact) -> OsString {
    let (kind, scope, text): (&str, &str, OsString) = match fact {
        Fact::Depends(dependency, evidence) => {
            (DEPENDENCIES[*dependency as usize].1, "", evidence.to_string().into())
        }
        Fact::Loaded(path) => ("loaded", "", path.into()),
        Fact::Read(path) => ("read", "", path.into()),
        Fact::Wanted(path) => ("wanted", "", path.into()),
        Fact::Word(path) => ("word", "", path.into()),
        Fact::Python => ("python", "", OsString::new()),
        Fact::Ran(path) => ("ran", "", path.into()),
        Fact::Probed => ("probed", "", OsString::new()),
        Fact::Variable(name) => ("variable", "", name.into()),
        Fact::VariablesSeen => ("variables-seen", "", OsString::new()),
        Fact::AnyVariable => ("any-variable", "", OsString::new()),
        Fact::Environment(key, values) => ("environment", "", format!("{key} {values}").into()),
        Fact::Wrote(path) => ("wrote", "", path.into()),
        Fact::Steady => ("steady", "", OsString::new()),
        Fact::Declared => ("declared", "", OsString::new()),
        Fact::Left(path, content) => {
            ("left", &content.map_or_default(|it| it.to_string()), path.into())
        }
        Fact::Code(path, uses) => {
            let words = uses.iter().map(|fingerprint| format!("{fingerprint:x}"));
            ("code", &Vec::from_iter(words).join(" "), path.into())
        }
        Fact::Date(code) => ("date", "", code.into()),
        Fact::Followed => ("followed", "", OsString::new()),
        Fact::Inspected(path) => ("inspected", "", path.into()),
    };
    let mut mark = OsString::from(format!("{FACT}{kind}\n{scope}\n"));
    mark.push(text);
    mark
}

pub(crate) fn decode_fact(mark: &OsStr) -> Option<Fact> {
    let mut lines = mark.as_bytes().strip_prefix(FACT.as_bytes())?.splitn(3, |it| *it == b'\n');
    let kind = lines.next()?;
    let scope = lines.next()?;
    let text = lines.next()?;
    let path = || PathBuf::from(OsStr::from_bytes(text));
    let string = |bytes| String::from_utf8_lossy(bytes).into_owned();
    Some(match kind {
        b"loaded" => Fact::Loaded(path()),
        b"read" => Fact::Read(path()),
        b"wanted" => Fact::Wanted(path()),
        b"word" => Fact::Word(path()),
        b"python" => Fact::Python,
        b"ran" => Fact::Ran(path()),
        b"probed" => Fact::Probed,
        b"variable" => Fact::Variable(string(text)),
        b"variables-seen" => Fact::VariablesSeen,
        b"any-variable" => Fact::AnyVariable,
        b"environment" => {
            let (key, values) = str::from_utf8(text).ok()?.split_once(' ')?;
            Fact::Environment(key.parse().ok()?, values.parse().ok()?)
        }
        b"wrote" => Fact::Wrote(path()),
        b"left" => Fact::Left(path(), string(scope).parse().ok()),
        b"code" => {
            let decode = |word| u64::from_str_radix(word, 16).ok();
            let words = string(scope);
            let uses: Option<_> = words.split(' ').map(decode).collect();
            uses.map_or_else(|| Fact::Inspected(path()), |uses| Fact::Code(path(), uses))
        }
        b"date" => Fact::Date(string(text)),
        b"followed" => Fact::Followed,
        b"inspected" => Fact::Inspected(path()),
        b"steady" => Fact::Steady,
        b"declared" => Fact::Declared,
        _ => {
            let (dependency, _) = DEPENDENCIES.iter().find(|it| it.1.as_bytes() == kind)?;
            Fact::Depends(*dependency, Evidence::Reported(string(text)))
        }
    })
}

/// Returns the mark of a usage, unless that is unknown. All such marks have the same length.
pub(crate) fn encode_usage(usage: Usage) -> Option<OsString> {
    let mark = format!("{USAGE}{:020} {:020}", usage.wall_time.us(), usage.cpu_time.us());
    (usage != Usage::default()).then(|| mark.into())
}

pub(crate) fn decode_usage(mark: &[u8]) -> Option<Usage> {
    let (wall, cpu) = str::from_utf8(mark.strip_prefix(USAGE.as_bytes())?).ok()?.split_once(' ')?;
    let span = |text: &str| text.parse().ok().map(Span::from_us);
    Some(Usage { wall_time: span(wall)?, cpu_time: span(cpu)?, ..Usage::default() })
}

pub(super) fn encode_narrowing(path: &OsStr, narrowing: Narrowing) -> OsString {
    let digest = narrowing.0.map_or_default(|it| it.to_string());
    [format!("{NARROWING}{digest}").as_ref(), path].into_iter().collect()
}

pub(super) fn decode_narrowing(mark: &OsStr) -> Option<(OsString, Narrowing)> {
    let rest = mark.as_bytes().strip_prefix(NARROWING.as_bytes())?;
    let (digest, path) = rest.split_at(rest.iter().position(|byte| *byte == b'/')?);
    let digest =
        if digest.is_empty() { None } else { Some(str::from_utf8(digest).ok()?.parse().ok()?) };
    Some((OsStr::from_bytes(path).into(), Narrowing(digest)))
}

/// Returns the observations, with each fact as that of an absent mark.
pub(crate) fn encode_observed(observed: &Observed) -> Observations {
    let mut all = observed.seen.clone();
    all.extend(observed.facts.iter().map(|fact| (encode_fact(fact), Observation::Absent)));
    all
}

pub(super) fn decode_observed(mut seen: Observations) -> Observed {
    let facts = seen.keys().filter_map(|path| decode_fact(path)).collect();
    seen.retain(|path, _| !is_fact(path));
    Observed { seen, facts }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn facts_have_their_released_marks() {
        let evidence = Evidence::Reported("a.py uses\nHOME".to_owned());
        for (fact, mark) in [
            (Fact::Depends(HostDependency::Home, evidence), "/.mesh/team/home\n\na.py uses\nHOME"),
            (Fact::Loaded("/a".into()), "/.mesh/team/loaded\n\n/a"),
            (Fact::Read("/a".into()), "/.mesh/team/read\n\n/a"),
            (Fact::Wanted("/a".into()), "/.mesh/team/wanted\n\n/a"),
            (Fact::Word("/a".into()), "/.mesh/team/word\n\n/a"),
            (Fact::Code("/a".into(), vec![255, 0]), "/.mesh/team/code\nff 0\n/a"),
            (Fact::Left("/a".into(), None), "/.mesh/team/left\n\n/a"),
            (Fact::Python, "/.mesh/team/python\n\n"),
        ] {
            assert_eq!(encode_fact(&fact), mark);
            assert_eq!(decode_fact(mark.as_ref()), Some(fact));
        }
        assert!(DEPENDENCIES.iter().enumerate().all(|(at, it)| it.0 as usize == at));
    }

    #[test]
    fn no_mark_remains_among_decoded_observations() {
        let observed = Observed {
            seen: [("/a".into(), Observation::Absent)].into(),
            facts: [Fact::Python].into(),
        };
        let mut stored = encode_observed(&observed);
        stored.insert("/.mesh/team/later\n\n".into(), Observation::Absent);
        assert_eq!(decode_observed(stored), observed);
    }

    #[test]
    fn a_usage_is_an_absent_fact_of_an_unknown_kind() {
        let usage = Usage {
            wall_time: Span::from_us(u64::MAX),
            cpu_time: Span::from_us(7),
            ..Usage::default()
        };
        let mark = encode_usage(usage).unwrap();
        assert_eq!(decode_usage(mark.as_bytes()), Some(usage));
        assert!(is_fact(&mark));
        assert_eq!(decode_fact(&mark), None);
        assert_eq!(Observation::of(mark.as_ref()), Observation::Absent);
    }
}
