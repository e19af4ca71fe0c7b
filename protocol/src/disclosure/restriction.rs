//! The limits that projects set for their files, and how they add up.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use super::{Names, Readers};

/// Limits on where files may go, and with them all that is made from them. The default has none.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
#[non_exhaustive]
pub struct Restriction {
    /// Roots of the projects that keep the files on this machine. A user who lifts that for one project lifts it for no other.
    pub kept_by: BTreeSet<PathBuf>,
    /// Members that may get the files.
    pub readers: Readers,
    /// The only inherited variables that may travel with them; `None` for all.
    pub variables: Option<Names>,
}

impl Restriction {
    /// Returns the restriction of a project whose files stay on this machine.
    pub fn local(root: &Path) -> Self {
        Self { kept_by: [root.to_owned()].into(), ..Self::default() }
    }

    /// Returns true if it forbids nothing.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Returns true if the files stay on this machine.
    pub fn is_local(&self) -> bool {
        !self.kept_by.is_empty()
    }

    /// Also forbids what another restriction forbids.
    pub fn add(&mut self, other: &Self) {
        self.kept_by.extend(other.kept_by.iter().cloned());
        let Readers { allowed, denied } = &mut self.readers;
        denied.retain(|it| !other.readers.denied.contains(it));
        denied.extend_from_slice(&other.readers.denied);
        if let Some(theirs) = &other.readers.allowed {
            // A member that one list has by name and the other by id is left out, which is safe.
            allowed.get_or_insert_with(|| theirs.clone()).retain(|it| theirs.contains(it));
        }
        if let Some(theirs) = &other.variables {
            self.variables = Some(self.variables.as_ref().unwrap_or(theirs).within(theirs));
        }
        debug_assert!(self.implies(other), "a sum is as strict as its parts");
    }

    /// Returns true if work that obeys this restriction is known to obey the other one.
    pub fn implies(&self, other: &Self) -> bool {
        let has_fewer_variables = other.variables.as_ref().is_none_or(|theirs| {
            self.variables.as_ref().is_some_and(|own| own.0.iter().all(|it| theirs.contains(it)))
        });
        self.kept_by.is_superset(&other.kept_by)
            && self.readers.are_among(&other.readers)
            && has_fewer_variables
    }
}

impl Readers {
    /// Returns true if the others are known to include all of these.
    pub fn are_among(&self, others: &Self) -> bool {
        let are_in = |all: &Vec<String>, some: &Vec<String>| some.iter().all(|it| all.contains(it));
        let are_allowed = |theirs| self.allowed.as_ref().is_some_and(|own| are_in(theirs, own));
        are_in(&self.denied, &others.denied) && others.allowed.as_ref().is_none_or(are_allowed)
    }
}

impl Names {
    /// Returns the names that both lists stand for.
    pub fn within(&self, other: &Self) -> Self {
        // A pattern matches the text of exactly those patterns that it includes.
        let all = self.0.iter().chain(other.0.iter().filter(|it| !self.0.contains(it)));
        Self(all.filter(|it| self.contains(it) && other.contains(it)).cloned().collect())
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::{option, sample};

    use super::*;
    use crate::peer::PeerId;

    fn restrictions() -> impl Strategy<Value = Restriction> {
        let some = |words: &str| {
            sample::subsequence(Vec::from_iter(words.split(' ').map(str::to_owned)), 0..3)
        };
        let members = || some("a b 01010101");
        let variables = option::of(some("* A A* AB AB* B"));
        (some("/p /q"), option::of(members()), members(), variables).prop_map(
            |(roots, allowed, denied, variables)| Restriction {
                kept_by: roots.into_iter().map(PathBuf::from).collect(),
                readers: Readers { allowed, denied },
                variables: variables.map(Names),
            },
        )
    }

    fn permitted(restriction: &Restriction) -> BTreeSet<&'static str> {
        let Restriction { kept_by, readers, variables } = restriction;
        let members = ["a", "b", "c"].into_iter().zip(1..);
        let members = members.filter(|(name, id)| readers.admits(PeerId([*id; 32]), name));
        let names = ["A", "AB", "ABC", "AC", "B", "C"].into_iter();
        let names = names.filter(|name| variables.as_ref().is_none_or(|it| it.contains(name)));
        members.map(|it| it.0).chain(names).chain(kept_by.is_empty().then_some("leaving")).collect()
    }

    proptest! {
        #[test]
        fn nothing_loosens_a_restriction(one in restrictions(), other in restrictions()) {
            let mut sum = one.clone();
            sum.add(&other);
            prop_assert!(sum.implies(&one) && sum.implies(&other));
            prop_assert!(permitted(&sum).is_subset(&(&permitted(&one) & &permitted(&other))));
            prop_assert!(!one.implies(&other) || permitted(&one).is_subset(&permitted(&other)));
            let mut twice = one.clone();
            twice.add(&one);
            prop_assert_eq!(twice, one);
        }
    }
}
