//! Virtual time.

use std::fmt;
use std::ops::{Add, Sub};

use mesh_protocol::time::{Span, Time};

/// Time since the start of the simulation, in nanoseconds (up to 584 years).
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct SimTime(u64);

/// Duration in virtual time, in nanoseconds.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct SimDuration(u64);

const NS_PER_S: f64 = 1e9;

impl SimTime {
    /// Start of the simulation.
    pub const ZERO: Self = Self(0);
    /// Later than any event.
    pub const MAX: Self = Self(u64::MAX);

    /// Returns the time `ns` nanoseconds after the start.
    pub const fn from_ns(ns: u64) -> Self {
        Self(ns)
    }

    /// Returns the time `seconds` after the start, rounded like [`SimDuration::from_seconds`].
    pub fn from_seconds(seconds: f64) -> Self {
        Self::ZERO + SimDuration::from_seconds(seconds)
    }

    /// Returns nanoseconds since the start.
    pub const fn ns(self) -> u64 {
        self.0
    }

    /// Returns seconds since the start.
    pub fn seconds(self) -> f64 {
        self.0 as f64 / NS_PER_S
    }
}

impl SimDuration {
    /// No time.
    pub const ZERO: Self = Self(0);

    /// Returns a duration of `ns` nanoseconds.
    pub const fn from_ns(ns: u64) -> Self {
        Self(ns)
    }

    /// Rounds up to the next nanosecond, so that nothing ends at the instant at which it began.
    /// Negative numbers and NaN become zero, and too large numbers the longest duration.
    pub fn from_seconds(seconds: f64) -> Self {
        // Float-to-integer casts saturate, and NaN becomes 0.
        Self((seconds * NS_PER_S).ceil() as u64)
    }

    /// Returns the nanoseconds.
    pub const fn ns(self) -> u64 {
        self.0
    }

    /// Returns the seconds.
    pub fn seconds(self) -> f64 {
        self.0 as f64 / NS_PER_S
    }
}

impl Add<SimDuration> for SimTime {
    type Output = Self;

    fn add(self, span: SimDuration) -> Self {
        Self(self.0.saturating_add(span.0))
    }
}

impl Add for SimDuration {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        Self(self.0.saturating_add(other.0))
    }
}

impl Sub for SimTime {
    type Output = SimDuration;

    /// Returns the duration since `earlier`, or zero if `earlier` is later.
    fn sub(self, earlier: Self) -> SimDuration {
        SimDuration(self.0.saturating_sub(earlier.0))
    }
}

/// Rounds down to the next microsecond, which is the precision of the state machines.
impl From<SimDuration> for Span {
    fn from(duration: SimDuration) -> Self {
        Self::from_us(duration.0 / 1_000)
    }
}

impl From<Span> for SimDuration {
    fn from(span: Span) -> Self {
        Self(span.us().saturating_mul(1_000))
    }
}

impl From<SimTime> for Time {
    fn from(time: SimTime) -> Self {
        Self::ZERO + SimDuration(time.0).into()
    }
}

impl From<Time> for SimTime {
    fn from(time: Time) -> Self {
        Self::ZERO + (time - Time::ZERO).into()
    }
}

impl fmt::Debug for SimTime {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}s", self.seconds())
    }
}

impl fmt::Debug for SimDuration {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}s", self.seconds())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn seconds_round_up_and_saturate() {
        assert_eq!(SimDuration::from_seconds(1.5e-9), SimDuration::from_ns(2));
        assert_eq!(SimDuration::from_seconds(-1.0), SimDuration::ZERO);
        assert_eq!(SimDuration::from_seconds(f64::NAN), SimDuration::ZERO);
        assert_eq!(SimDuration::from_seconds(f64::INFINITY), SimDuration::from_ns(u64::MAX));
        assert_eq!(SimTime::from_ns(1) - SimTime::from_ns(3), SimDuration::ZERO);
    }
}
