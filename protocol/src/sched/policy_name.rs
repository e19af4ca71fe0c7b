//! Names of policies. The node and the simulator parse the user's choices with these tables.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::sched::lease::LeasePolicy;
use crate::sched::placement::PlacementName;
use crate::sched::speculation::SpeculationName;
pub use crate::typed::choice::{UnknownPolicy, allowed, find};

/// The policies of a requester, by name.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct PolicyNames {
    /// Decides which thunk is leased next.
    pub placement: PlacementName,
    /// Decides which runs get a second copy.
    pub speculation: SpeculationName,
}

impl PolicyNames {
    /// Returns new instances of these policies. The seed is for those that draw random numbers.
    pub fn make(self, seed: u64) -> LeasePolicy {
        LeasePolicy {
            placement: self.placement.make(seed),
            speculation: self.speculation.make(),
            ..LeasePolicy::default()
        }
    }
}

impl PlacementName {
    /// Returns the name that people use.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Fifo => "fifo",
            Self::Lifo => "lifo",
            Self::Random => "random",
            Self::CriticalPath => "critical-path",
            Self::BLevel => "b-level",
            Self::Locality => "locality",
        }
    }

    /// All policies with their names.
    pub const ALL: [(&'static str, Self); 6] = [
        (Self::Fifo.name(), Self::Fifo),
        (Self::Lifo.name(), Self::Lifo),
        (Self::Random.name(), Self::Random),
        (Self::CriticalPath.name(), Self::CriticalPath),
        (Self::BLevel.name(), Self::BLevel),
        (Self::Locality.name(), Self::Locality),
    ];
}

impl SpeculationName {
    /// Returns the name that people use.
    pub const fn name(self) -> &'static str {
        match self {
            Self::None => "none",
            Self::Ours => "ours",
            Self::Late => "late",
            Self::Clone => "clone",
        }
    }

    /// All policies with their names.
    pub const ALL: [(&'static str, Self); 4] = [
        (Self::None.name(), Self::None),
        (Self::Ours.name(), Self::Ours),
        (Self::Late.name(), Self::Late),
        (Self::Clone.name(), Self::Clone),
    ];
}

impl FromStr for PlacementName {
    type Err = UnknownPolicy;

    fn from_str(name: &str) -> Result<Self, UnknownPolicy> {
        find(&Self::ALL, name)
    }
}

impl FromStr for SpeculationName {
    type Err = UnknownPolicy;

    fn from_str(name: &str) -> Result<Self, UnknownPolicy> {
        find(&Self::ALL, name)
    }
}

impl fmt::Display for PlacementName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl fmt::Display for SpeculationName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sched::level::Level;
    use crate::time::Span;

    #[test]
    fn names_round_trip_and_errors_list_the_valid_ones() {
        for (name, meaning) in PlacementName::ALL {
            assert_eq!((name.parse(), meaning.to_string()), (Ok(meaning), name.to_owned()));
        }
        for (name, meaning) in SpeculationName::ALL {
            assert_eq!((name.parse(), meaning.to_string()), (Ok(meaning), name.to_owned()));
        }
        let refused = "heft".parse::<PlacementName>().unwrap_err().to_string();
        assert_eq!(
            refused,
            "\"heft\" is unknown; allowed: fifo, lifo, random, critical-path, b-level, locality"
        );
        let refused = "".parse::<SpeculationName>().unwrap_err().to_string();
        assert_eq!(refused, "\"\" is unknown; allowed: none, ours, late, clone");
    }

    #[test]
    fn default_names_match_the_default_policies() {
        let mut named = PolicyNames::default().make(1);
        let mut own = LeasePolicy::default();
        for (thunks, us) in [(0, 9), (1, 0), (7, 3)] {
            let level = Level { thunks, run_time: Span::from_us(us) };
            assert_eq!(named.placement.key(level, 3, 0), own.placement.key(level, 3, 0));
        }
        let mut last_first = PlacementName::Lifo.make(1);
        assert!(last_first.key(Level::default(), 2, 0) < last_first.key(Level::default(), 1, 0));
    }
}
