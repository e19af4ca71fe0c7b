//! Built-in names whose values differ between two compiles of the same files.

use std::ops::{BitAnd, BitOr, BitOrAssign};

use serde::{Deserialize, Serialize};

use crate::lex::tokens::{Symbol, Token};

/// Set of such names.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(crate) struct BuiltIns(u8);

impl BuiltIns {
    pub(crate) const NONE: Self = Self(0);
    /// `__FILE__`, which is the path of the file that uses it.
    pub(crate) const FILE: Self = Self(1);
    /// Names for the path of another file: the source, or that with the caller of a function.
    pub(crate) const OTHER_FILE: Self = Self(2);
    /// `__PRETTY_FUNCTION__`, in which clang names lambdas by their place.
    pub(crate) const FUNCTION: Self = Self(4);
    /// `__DATE__` and `__TIME__`.
    pub(crate) const CLOCK: Self = Self(8);
    /// `__TIMESTAMP__`.
    pub(crate) const TIMESTAMP: Self = Self(16);
    /// One of [`Self::PATHS`] that only the message of a failed assertion shows.
    pub(crate) const ASSERTION: Self = Self(32);
    pub(crate) const PATHS: Self = Self(Self::FILE.0 | Self::OTHER_FILE.0);
    pub(crate) const TIMES: Self = Self(Self::CLOCK.0 | Self::TIMESTAMP.0);

    pub(super) fn of(symbol: Symbol) -> Self {
        match symbol {
            Symbol::FILE => Self::FILE,
            Symbol::BASE_FILE | Symbol::BUILTIN_FILE => Self::OTHER_FILE,
            Symbol::SOURCE_LOCATION => Self::OTHER_FILE | Self::FUNCTION,
            Symbol::PRETTY_FUNCTION => Self::FUNCTION,
            Symbol::DATE | Symbol::TIME => Self::CLOCK,
            Symbol::TIMESTAMP => Self::TIMESTAMP,
            _ => Self::NONE,
        }
    }

    pub(super) fn among(tokens: &[Token]) -> Self {
        tokens.iter().fold(Self::NONE, |all, token| all | Self::of(token.symbol))
    }

    /// Returns this set if the condition is true, and otherwise the empty one.
    pub(crate) fn only_if(self, condition: bool) -> Self {
        if condition { self } else { Self::NONE }
    }

    pub(super) fn without(self, others: Self) -> Self {
        Self(self.0 & !others.0)
    }

    pub(super) fn intersects(self, others: Self) -> bool {
        self & others != Self::NONE
    }
}

impl BitAnd for BuiltIns {
    type Output = Self;

    fn bitand(self, others: Self) -> Self {
        Self(self.0 & others.0)
    }
}

impl BitOr for BuiltIns {
    type Output = Self;

    fn bitor(self, others: Self) -> Self {
        Self(self.0 | others.0)
    }
}

impl BitOrAssign for BuiltIns {
    fn bitor_assign(&mut self, others: Self) {
        self.0 |= others.0;
    }
}
