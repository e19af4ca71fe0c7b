//! The parts of source files that tests have used. An edit of other parts changes nothing for them.
//!
//! A test driver names each part by a *fingerprint*, and the *outline* of a source is the set of all of them.
//! A file counts as a whole unless the driver has followed all sections to their ends, and nothing else has read it.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use super::fact::{Fact, Facts};

/// The code that one section has used.
#[derive(Debug, Default)]
pub(crate) struct UsedCode {
    is_followed: bool,
    uses: BTreeMap<PathBuf, Vec<u64>>,
    inspected: BTreeSet<PathBuf>,
}

impl UsedCode {
    pub(crate) fn of(facts: &Facts) -> Self {
        let mut used = Self::default();
        for fact in facts {
            match fact {
                Fact::Followed => used.is_followed = true,
                Fact::Code(file, uses) => used.uses.entry(file.clone()).or_default().extend(uses),
                Fact::Inspected(path) => _ = used.inspected.insert(path.clone()),
                _ => {}
            }
        }
        used
    }

    /// Returns true if the driver has loaded this file.
    pub(crate) fn has(&self, file: &Path) -> bool {
        self.uses.contains_key(file)
    }
}

/// Returns true if an edit of a file concerns these sections. `remains` looks into the new outline.
pub(crate) fn is_concerned(
    sections: [&UsedCode; 2],
    file: &Path,
    remains: impl FnMut(u64) -> bool,
) -> bool {
    let knows_all = |section: &&UsedCode| {
        section.is_followed && !file.ancestors().any(|it| section.inspected.contains(it))
    };
    let mut uses = sections.iter().filter_map(|it| it.uses.get(file)).flatten().copied();
    !(sections.iter().all(knows_all) && sections.iter().any(|it| it.has(file)) && uses.all(remains))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_edit_concerns_a_section_unless_its_uses_are_known() {
        let code = |uses: &[u64]| Fact::Code("/a.py".into(), uses.to_vec());
        let first = UsedCode::of(&[Fact::Followed, code(&[1])].into());
        let concerns = |own: &[Fact], file: &str, lost| {
            let own = UsedCode::of(&own.iter().cloned().collect());
            is_concerned([&first, &own], file.as_ref(), |it| it != lost)
        };
        let own = [Fact::Followed, code(&[2])];
        assert_eq!([1, 2, 3].map(|lost| concerns(&own, "/a.py", lost)), [true, true, false]);
        assert!(concerns(&own, "/b.py", 3) && concerns(&own[1..], "/a.py", 3));
        for (read, expected) in [("/", true), ("/a.py", true), ("/b.py", false)] {
            let own = [Fact::Followed, Fact::Inspected(read.into())];
            assert_eq!(concerns(&own, "/a.py", 3), expected);
        }
    }
}
