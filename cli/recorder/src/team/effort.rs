//! Limits the look-ups and the publications of one process.

use std::fmt::Debug;
use std::time::Duration;

/// Number of look-ups in a row that find nothing, after which only each [`SAMPLED`]th command is looked up.
const MISSES_MAX: u64 = 64;
const SAMPLED: u64 = 16;

/// Time after which a look-up counts as slow, and the number of slow and empty ones after which no more are made.
const SLOW: Duration = Duration::from_millis(1500);
const SLOW_MAX: u32 = 2;

/// Maximum number of commands that one process publishes. Each takes memory in all processes that open the memo.
const PUBLISHED_MAX: u32 = 10_000;

/// Look-ups and publications so far.
#[derive(Debug, Default)]
pub(super) struct Effort {
    misses: u64,
    slow: u32,
    published: u32,
}

impl Effort {
    /// Returns true if the next command is looked up, and counts it as a miss.
    pub(super) fn may_look_up(&mut self) -> bool {
        self.misses += 1;
        self.slow < SLOW_MAX && (self.misses <= MISSES_MAX || self.misses.is_multiple_of(SAMPLED))
    }

    /// Returns true if the result of another command is published, and counts it.
    pub(super) fn may_publish(&mut self) -> bool {
        self.published = self.published.saturating_add(1);
        self.published <= PUBLISHED_MAX
    }

    pub(super) fn count(&mut self, has_found: bool, time: Duration) {
        match has_found {
            true => self.misses = 0,
            false => self.slow += u32::from(time >= SLOW),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn look_ups_that_find_nothing_become_rare_and_slow_ones_end() {
        let made = |effort: &mut Effort, count| (0..count).filter(|_| effort.may_look_up()).count();
        let mut effort = Effort::default();
        assert_eq!(made(&mut effort, 64 + 1600), 64 + 100);
        effort.count(true, SLOW);
        assert_eq!(made(&mut effort, 10), 10);
        (0..SLOW_MAX).for_each(|_| effort.count(false, SLOW));
        assert_eq!(made(&mut effort, 10), 0);
    }
}
