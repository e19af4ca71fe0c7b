//! Trials: decide whether a program gives the same result each time on this machine.
//!
//! A conviction is permanent, so a trial looks hard for another explanation: it runs the thunk many times, and once more
//! after the clock has advanced. No build waits for it, because the run of a trusted member has replaced the result.

use super::{Answer, AuditResult};
use crate::limits;
use crate::time::Span;

const MINUTE_S: u64 = 60;
const HOUR_S: u64 = 60 * MINUTE_S;

/// Next step of a trial.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum TrialStep {
    /// Run the thunk after this pause.
    Run(Span),
    /// The trial has this result; `None` if it proves nothing.
    End(Option<AuditResult>),
}

/// State machine of one trial. Its times are those of the wall clock, since 1970.
#[derive(Debug)]
pub struct Trial {
    expected: Answer,
    leased: Span,
    begun: Span,
    runs: u32,
    is_last: bool,
}

impl Trial {
    /// Begins a trial after a trusted member has computed `expected`, and a volunteer something else.
    pub fn new(expected: Answer, leased: Span, now: Span) -> Self {
        Self { expected, leased, begun: now, runs: 0, is_last: false }
    }

    /// Records a run on this machine; `None` is one that failed.
    pub fn record(&mut self, answer: Option<Answer>, now: Span) -> TrialStep {
        let differ = |one: Span, other: Span, unit_s| one.s() / unit_s != other.s() / unit_s;
        self.runs += 1;
        match answer {
            None => return TrialStep::End(None),
            Some(answer) if answer != self.expected => {
                return TrialStep::End(Some(AuditResult::Varies));
            }
            // The program may print the hour or the date, and no trial can wait for the next one.
            Some(_) if self.is_last => {
                let is_proof = !differ(self.leased, self.begun, HOUR_S);
                return TrialStep::End(is_proof.then_some(AuditResult::FalseResult));
            }
            Some(_) => {}
        }
        if self.runs < limits::TRIAL_RUNS && now - self.begun < limits::TRIAL_TIME {
            return TrialStep::Run(Span::ZERO);
        }
        self.is_last = true;
        // The volunteer ran in an earlier minute, so the last run must see another minute too.
        let next_minute = Span::from_s((self.begun.s() / MINUTE_S + 1) * MINUTE_S);
        let wait =
            if differ(self.leased, self.begun, MINUTE_S) { next_minute - now } else { Span::ZERO };
        TrialStep::Run(wait + limits::TRIAL_PAUSE)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::random::Random;

    /// Runs the trial of a program, which maps the time to its output.
    fn trial(
        leased: Span,
        mut now: Span,
        mut program: impl FnMut(Span) -> u64,
    ) -> Option<AuditResult> {
        let mut run = |now| Answer {
            outputs: blake3::hash(&program(now).to_le_bytes()).into(),
            streams: [0; 32],
        };
        let mut trial = Trial::new(run(now), leased, now);
        loop {
            now += Span::from_us(10_000);
            match trial.record(Some(run(now)), now) {
                TrialStep::Run(pause) => now += pause,
                TrialStep::End(result) => return result,
            }
        }
    }

    #[test]
    fn no_clock_and_no_coin_convicts_an_honest_volunteer() {
        let mut random = Random::new(1);
        for _ in 0..2000 {
            let leased = random.span_below(Span::from_s(48 * HOUR_S));
            let now = leased + random.span_below(Span::from_s(100));
            for unit_s in [1, MINUTE_S, HOUR_S, 24 * HOUR_S] {
                if leased.s() / unit_s != now.s() / unit_s {
                    let result = trial(leased, now, |now| now.s() / unit_s);
                    assert_ne!(result, Some(AuditResult::FalseResult), "{leased:?}, {unit_s} s");
                }
            }
            assert_ne!(trial(leased, now, |_| random.below(2)), Some(AuditResult::FalseResult));
        }
    }

    #[test]
    fn a_deterministic_program_convicts() {
        for now_s in [11, 70] {
            let result = trial(Span::from_s(10), Span::from_s(now_s), |_| 0);
            assert_eq!(result, Some(AuditResult::FalseResult));
        }
    }
}
