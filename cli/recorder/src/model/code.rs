//! The parts of source files that tests have used. An edit of other parts changes nothing for them.
//!
//! A test driver names each part by a *fingerprint*, and the *outline* of a source is the set of all of them.
//! A file counts as a whole unless the driver has followed all sections to their ends, and nothing else has read it.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use super::fact::{CodeUse, Fact, Facts};

/// The code that one section has used.
#[derive(Debug, Default)]
pub(crate) struct UsedCode {
    is_followed: bool,
    uses: BTreeMap<PathBuf, Vec<CodeUse>>,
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

/// Returns the first step of these sections that an edit of a file concerns. `remains` looks into the new outline.
pub(crate) fn first_concerned(
    sections: [&UsedCode; 2],
    file: &Path,
    mut remains: impl FnMut(u64) -> bool,
) -> Option<u32> {
    let knows_all = |section: &&UsedCode| {
        section.is_followed && !file.ancestors().any(|it| section.inspected.contains(it))
    };
    if !sections.iter().all(knows_all) || !sections.iter().any(|it| it.has(file)) {
        return Some(0);
    }
    let uses = sections.iter().filter_map(|it| it.uses.get(file)).flatten();
    uses.filter(|(fingerprint, _)| !remains(*fingerprint)).map(|(_, step)| *step).min()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_edit_concerns_all_steps_unless_the_uses_are_known() {
        let code = |uses: &[CodeUse]| Fact::Code("/a.py".into(), uses.to_vec());
        let first = UsedCode::of(&[Fact::Followed, code(&[(1, 0)])].into());
        let step = |own: &[Fact], file: &str, lost| {
            let own = UsedCode::of(&own.iter().cloned().collect());
            first_concerned([&first, &own], file.as_ref(), |it| it != lost)
        };
        let own = [Fact::Followed, code(&[(2, 7)]), code(&[(2, 5)])];
        assert_eq!([1, 2, 3].map(|lost| step(&own, "/a.py", lost)), [Some(0), Some(5), None]);
        assert_eq!([step(&own, "/b.py", 3), step(&own[1..], "/a.py", 3)], [Some(0); 2]);
        for (read, expected) in [("/", Some(0)), ("/a.py", Some(0)), ("/b.py", None)] {
            assert_eq!(step(&[Fact::Followed, Fact::Inspected(read.into())], "/a.py", 3), expected);
        }
    }
}
