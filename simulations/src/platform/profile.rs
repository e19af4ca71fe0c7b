//! Profiles of SimGrid: values that change over time.

use crate::input::{Meter, SECONDS_MAX, ensure_short, number};

/// Value that is 1 at the start and changes at given times, once or periodically.
#[derive(Debug)]
pub struct Profile {
    /// Seconds since the start of a period, in order, each with the value from then on. Not empty.
    changes: Vec<(f64, f64)>,
    period_s: Option<f64>,
    /// Largest value, at least 1.
    pub(crate) peak: f64,
}

/// Minimum period, in seconds. Shorter ones would stop virtual time.
const PERIOD_MIN_S: f64 = 1e-3;

/// Maximum value. As a factor of a speed, it is far beyond any hardware.
const VALUE_MAX: f64 = 1e12;

/// Returns the lines that are not comments, with their numbers and their first words.
fn lines(text: &str) -> impl Iterator<Item = (usize, &str, Vec<&str>)> {
    let lines = (1..).zip(text.lines().map(str::trim));
    let lines = lines.filter(|(_, line)| !line.is_empty() && !line.starts_with(['#', '%']));
    lines.map(|(number, line)| (number, line, line.split_whitespace().take(3).collect()))
}

impl Profile {
    /// Returns whether a text begins like a profile.
    pub(super) fn resembles(text: &str) -> bool {
        lines(text).next().is_some_and(|(.., words)| match words[..] {
            ["PERIODICITY" | "LOOPAFTER" | "STOCHASTIC", ..] => true,
            [time, _] => time.parse::<f64>().is_ok(),
            _ => false,
        })
    }

    /// Parses lines of a time and a value. `period_s` applies unless a line gives the period.
    pub(super) fn parse(
        text: &str,
        mut period_s: Option<f64>,
        meter: &mut Meter,
    ) -> Result<Self, String> {
        let mut changes: Vec<(f64, f64)> = Vec::new();
        let mut pause_s = None;
        for (line, text, words) in lines(text) {
            ensure_short("a line", text.len())?;
            meter.advance(text.len())?;
            let read =
                |name, word, max| number(name, word, max).map_err(|e| format!("line {line}: {e}"));
            match words[..] {
                ["STOCHASTIC", ..] => {
                    return Err(format!("line {line}: STOCHASTIC is not supported"));
                }
                ["PERIODICITY", time] => period_s = Some(read("the period", time, SECONDS_MAX)?),
                ["LOOPAFTER", time] => pause_s = Some(read("the pause", time, SECONDS_MAX)?),
                [time, value] => {
                    let time = read("the time", time, SECONDS_MAX)?;
                    if changes.last().is_some_and(|&(before, _)| time < before) {
                        return Err(format!(
                            "line {line}: {time} s is earlier than the time before"
                        ));
                    }
                    changes.push((time, read("the value", value, VALUE_MAX)?));
                }
                _ => return Err(format!("line {line} is not a time and a value")),
            }
        }
        let &(last_s, _) = changes.last().ok_or("no line has a time and a value")?;
        if period_s.is_some() && pause_s.is_some() {
            return Err("PERIODICITY and LOOPAFTER exclude each other".to_owned());
        }
        let period_s = period_s.or(pause_s.map(|pause| last_s + pause));
        match period_s {
            Some(period) if period < last_s.max(PERIOD_MIN_S) => {
                Err(format!("the period of {period} s is shorter than the profile, or than 1 ms"))
            }
            _ => {
                let peak = changes.iter().map(|(_, value)| *value).fold(1.0, f64::max);
                Ok(Self { changes, period_s, peak })
            }
        }
    }

    /// Returns change number `index`, counted over all periods.
    fn change(&self, index: usize) -> Option<(f64, f64)> {
        let (round, at) = (index / self.changes.len(), index % self.changes.len());
        let start = if round == 0 { 0.0 } else { self.period_s? * round as f64 };
        Some((start + self.changes[at].0, self.changes[at].1))
    }

    /// Returns the start and the end of the first time with value 0 from change number `*next` on,
    /// and advances `next`. The end is infinite if the value stays 0.
    pub(super) fn outage(&self, next: &mut usize) -> Option<(f64, f64)> {
        let mut first = |is_up: bool| {
            let mut round =
                (*next..=*next + self.changes.len()).map_while(|at| Some((at, self.change(at)?)));
            let (at, (time, _)) = round.find(|(_, (_, value))| (*value > 0.0) == is_up)?;
            *next = at + 1;
            Some(time)
        };
        let gone = first(false)?;
        Some((gone, first(true).unwrap_or(f64::INFINITY)))
    }

    /// Returns the seconds from `start_s` that `work_s` seconds at the nominal speed take, if the values
    /// are factors of that speed. Infinite if the work never ends.
    pub(crate) fn stretch(&self, start_s: f64, work_s: f64) -> f64 {
        let count = self.changes.len();
        let round = self.period_s.map_or(0.0, |period| (start_s / period).floor());
        let offset = start_s - round * self.period_s.unwrap_or(0.0);
        let mut next = round as usize * count + self.changes.partition_point(|c| c.0 <= offset);
        let mut share = next.checked_sub(1).map_or(1.0, |last| self.changes[last % count].1);
        let (mut now, mut left) = (start_s, work_s);
        // Work that was left at the first change of the previous period.
        let mut left_before: Option<f64> = None;
        while left > 0.0 {
            let Some((time, value)) = self.change(next).filter(|c| (c.0 - now) * share < left)
            else {
                return now - start_s + left / share;
            };
            left -= (time - now).max(0.0) * share;
            (now, share) = (time, value);
            if let Some(period) = self.period_s.filter(|_| next.is_multiple_of(count)) {
                // All further periods do the same work, so that whole ones can be skipped.
                if let Some(per_period) = left_before.map(|before| before - left) {
                    let skipped = ((left / per_period).ceil() - 1.0).max(0.0);
                    if skipped * period > SECONDS_MAX {
                        return f64::INFINITY;
                    }
                    left -= skipped * per_period;
                    now += skipped * period;
                    next += skipped as usize * count;
                }
                left_before = Some(left);
            }
            next += 1;
        }
        now - start_s
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Result<Profile, String> {
        Profile::parse(text, None, &mut Meter::default())
    }

    #[test]
    fn work_slows_down_with_the_profile() {
        let once = parse("2 0.5\n6 0\n7 1").unwrap();
        assert_eq!(
            [once.stretch(0.0, 1.0), once.stretch(0.0, 5.0), once.stretch(4.0, 2.0)],
            [1.0, 8.0, 4.0]
        );
        // Each period of 4 s does 3 s of work.
        let periodic = parse("0 1\n2 0.5\nLOOPAFTER 2").unwrap();
        assert_eq!([periodic.stretch(0.0, 3e6), periodic.stretch(42.0, 7.0)], [4e6, 10.0]);
        for stopped in ["1 0", "1 0\nPERIODICITY 5"] {
            assert_eq!(parse(stopped).unwrap().stretch(0.0, 2.0), f64::INFINITY);
        }
    }

    #[test]
    fn outages_continue_into_the_next_period() {
        let outages = |text: &str| {
            let (profile, mut next) = (parse(text).unwrap(), 0);
            Vec::from_iter(std::iter::from_fn(|| profile.outage(&mut next)).take(2))
        };
        assert_eq!(outages("PERIODICITY 10\n1 1\n8 0"), [(8.0, 11.0), (18.0, 21.0)]);
        assert_eq!(outages("0 1\n3 0"), [(3.0, f64::INFINITY)]);
        assert_eq!(outages("0 1\nLOOPAFTER 1"), []);
    }
}
