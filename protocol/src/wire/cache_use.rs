//! The use of the cache by one member or by a team. It has only counts, and so names no file.

use serde::{Deserialize, Serialize};

/// The main difference between a step that had to run and the nearest step of another member. The first is the gravest.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum MissCause {
    /// The project does not accept the results of that member.
    Unlisted,
    /// Only one of them maps paths.
    MapPaths,
    /// A compiler, a library or a header outside of the project.
    System,
    /// Arguments or variables.
    Arguments,
    /// Files of the project.
    Sources,
}

impl MissCause {
    /// All of them, with their keys and their words for people.
    pub const ALL: [(Self, &str, &str); 5] = [
        (Self::Unlisted, "unlisted", "the builder is not in results-from"),
        (Self::MapPaths, "map_paths", "another setting of map-paths"),
        (Self::System, "system", "other compilers or system files"),
        (Self::Arguments, "arguments", "other arguments or variables"),
        (Self::Sources, "sources", "other sources"),
    ];
}

/// Totals of the builds of members, since each has last reset its own.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct CacheUse {
    /// Number of the members that have answered.
    pub members: u64,
    /// Steps whose results were reused.
    pub reused: u64,
    /// Steps that ran.
    pub executed: u64,
    /// Those of them that were compared with a step of another member, in the order of [`MissCause::ALL`].
    pub misses: [u64; 5],
    /// Calls that could not be cached.
    pub uncacheable: u64,
    /// Day of the oldest copy, since 1970.
    pub first_day: Option<u32>,
}

impl CacheUse {
    /// Adds the totals of further members.
    pub fn include(&mut self, other: &Self) {
        let own = [&mut self.members, &mut self.reused, &mut self.executed, &mut self.uncacheable];
        let others = [other.members, other.reused, other.executed, other.uncacheable];
        let pairs =
            own.into_iter().chain(&mut self.misses).zip(others.into_iter().chain(other.misses));
        pairs.for_each(|(own, other)| *own = own.saturating_add(other));
        self.first_day = self.first_day.into_iter().chain(other.first_day).min();
    }

    /// Returns the key, the words and the count of each cause of misses, the most frequent first.
    pub fn causes(&self) -> Vec<(&'static str, &'static str, u64)> {
        let known = MissCause::ALL
            .iter()
            .zip(self.misses)
            .map(|((_, key, words), count)| (*key, *words, count));
        let rest = self.misses.iter().fold(self.executed, |rest, it| rest.saturating_sub(*it));
        let mut all = Vec::from_iter(known.chain([(
            "not_compared",
            "no other member was known to have such a step",
            rest,
        )]));
        all.sort_by_key(|(.., count)| std::cmp::Reverse(*count));
        all
    }
}
