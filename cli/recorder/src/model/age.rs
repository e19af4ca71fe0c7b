//! The lifetime of a verdict. Any program can read the clock unseen, so a pass with unchanged inputs still expires.

use std::time::UNIX_EPOCH;

use serde::{Deserialize, Serialize};

/// Lifetime of a verdict, in seconds.
const DAY_S: u64 = 24 * 3600;

/// Seconds by which the clock of another member may be ahead.
const SKEW_S: u64 = 300;

/// Time before the run of a test, in seconds since 1970. The default has expired.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct RunDate(pub u64);

impl RunDate {
    /// Returns the present.
    pub fn now() -> Self {
        Self(UNIX_EPOCH.elapsed().unwrap_or_default().as_secs())
    }

    /// Returns true if a verdict of this date still counts at another one.
    pub fn lasts_until(self, now: Self) -> bool {
        let age = now.0.saturating_add(SKEW_S).checked_sub(self.0);
        age.is_some_and(|it| it < DAY_S)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_verdict_lasts_a_day_at_most_whatever_the_clock_of_its_member_says() {
        let now = 1_800_000_000;
        let lasts = |at| RunDate(at).lasts_until(RunDate(now));
        assert_eq!([now, now - 23 * 3600, now + 60].map(lasts), [true; 3]);
        assert_eq!([0, now - DAY_S, now + 3600, u64::MAX].map(lasts), [false; 4]);
    }
}
