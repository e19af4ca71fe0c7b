//! Marks: invented paths below `/.mesh/`, at which nothing exists.
//!
//! A test driver, or the probe in a process of Python, sends a message to the recorder by accessing such a path.
//!
//! | below `/.mesh/` | meaning |
//! |---|---|
//! | `section`, `reporting`, `loading`, `loaded`, `time/INODE`, `setup/INODE`, `modules/INODE` | a [`DriverMessage`] |
//! | `chance/none`, `chance/drawn`, `chance/clock` | a [`Verdict`] of the probe |
//! | `team/KIND`, a line with fingerprints of code or nothing, and one with a text | a [`Fact`] |

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use crate::model::fact::{Fact, HostDependency};
use crate::model::listing::Names;

/// Path that a command accesses when a new section begins. Nothing is there.
pub const SECTION_MARK: &str = "/.mesh/section";

const DIRECTORY: &str = "/.mesh";
const FACT: &str = "/.mesh/team/";
/// Kinds of the facts about host dependencies.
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

/// Splits the mark of a fact into its kind, its scope and its text.
pub(super) fn parts_of(mark: &OsStr) -> Option<(&str, &str, &OsStr)> {
    let mut lines = mark.as_bytes().strip_prefix(FACT.as_bytes())?.splitn(3, |it| *it == b'\n');
    let mut line = || str::from_utf8(lines.next()?).ok();
    Some((line()?, line()?, OsStr::from_bytes(lines.next()?)))
}

/// Returns the fact that an access to this path reports. All others are found by the recorder alone.
pub(crate) fn decode_fact(mark: &OsStr) -> Option<Fact> {
    let (kind, scope, text) = parts_of(mark)?;
    let string = || text.to_string_lossy().into_owned();
    Some(match kind {
        "variable" => Fact::Variable(string()),
        "variables-seen" => Fact::VariablesSeen,
        "any-variable" => Fact::AnyVariable,
        "code" => match scope.split(' ').map(|it| u64::from_str_radix(it, 16)).collect() {
            Ok(uses) => Fact::Code(text.into(), uses),
            Err(_) => Fact::Inspected(text.into()),
        },
        "date" => Fact::Date(string()),
        "followed" => Fact::Followed,
        "inspected" => Fact::Inspected(text.into()),
        _ => Fact::Depends(DEPENDENCIES.iter().find(|it| it.1 == kind)?.0, text.into()),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_program_reports_only_the_facts_of_drivers() {
        for (mark, fact) in [
            (
                "home\n\na.py uses HOME",
                Some(Fact::Depends(HostDependency::Home, "a.py uses HOME".into())),
            ),
            ("code\nff 0\n/a", Some(Fact::Code("/a".into(), vec![255, 0]))),
            ("code\nx\n/a", Some(Fact::Inspected("/a".into()))),
            ("steady\n\n", None),
            ("declared\n\n", None),
        ] {
            assert_eq!(decode_fact(format!("{FACT}{mark}").as_ref()), fact);
        }
    }
}
