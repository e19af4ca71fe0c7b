//! Weekly hours: `mon-fri 18:00-08:00; sat-sun`.
//!
//! A group has days, times or both. Times apply to all days before them in their group, and to every day if
//! there are none. A semicolon, or a day after a time, begins the next group. A time that passes midnight ends
//! on the next day.

use std::fmt;
use std::str::FromStr;

use super::units::UnitError;

/// Number of minutes in a day.
pub const DAY_MINUTES: u32 = 24 * 60;

const WEEK_MINUTES: u32 = 7 * DAY_MINUTES;

const DAYS: [&str; 7] =
    ["monday", "tuesday", "wednesday", "thursday", "friday", "saturday", "sunday"];

/// Maximum length of the text, in bytes.
const TEXT_BYTES: usize = 512;

const FORM: &str = "hours are like \"22:00-07:00\" or \"mon-fri 18:00-08:00; sat-sun\", or always";

/// Parts of a week.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Hours {
    text: String,
    /// Start of each part in minutes since the beginning of Monday, and its length.
    parts: Vec<(u32, u32)>,
}

impl Hours {
    /// Returns the whole week.
    pub fn always() -> Self {
        Self { text: "always".to_owned(), parts: vec![(0, WEEK_MINUTES)] }
    }

    /// Returns the minutes from a minute of the week until the hours begin; 0 if it is within them.
    pub fn wait_minutes(&self, minute: u32) -> u32 {
        let wait = |(start, length): &(u32, u32)| {
            let since = (minute + WEEK_MINUTES - start) % WEEK_MINUTES;
            if since < *length { 0 } else { WEEK_MINUTES - since }
        };
        self.parts.iter().map(wait).min().unwrap_or(0)
    }
}

impl fmt::Display for Hours {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl FromStr for Hours {
    type Err = UnitError;

    fn from_str(text: &str) -> Result<Self, UnitError> {
        if text.len() > TEXT_BYTES {
            return Err(UnitError::Form(FORM));
        }
        // Editors and chats turn hyphens into dashes.
        let text = text.to_lowercase().replace(['–', '—', '‑', '−'], "-");
        let text = Vec::from_iter(text.split_whitespace()).join(" ");
        let text = text.replace(" -", "-").replace("- ", "-");
        if text == "always" {
            return Ok(Self::always());
        }
        let mut parts = Vec::new();
        for groups in text.split(';') {
            let (mut days, mut times) = (Vec::new(), Vec::new());
            for word in groups.split([' ', ',']).filter(|word| !word.is_empty()) {
                if word.starts_with(|first: char| first.is_ascii_digit()) {
                    times.push(parse_times(word)?);
                    continue;
                }
                if !times.is_empty() {
                    parts.extend(group(std::mem::take(&mut days), std::mem::take(&mut times)));
                }
                days.extend(parse_days(word).ok_or(UnitError::Form(FORM))?);
            }
            parts.extend(group(days, times));
        }
        if parts.is_empty() { Err(UnitError::Form(FORM)) } else { Ok(Self { text, parts }) }
    }
}

fn group(mut days: Vec<u32>, mut times: Vec<(u32, u32)>) -> Vec<(u32, u32)> {
    match (days.is_empty(), times.is_empty()) {
        (true, false) => days.extend(0..7),
        (false, true) => times.push((0, DAY_MINUTES)),
        _ => {}
    }
    let on =
        |day: u32| times.iter().map(move |(start, length)| (day * DAY_MINUTES + start, *length));
    days.into_iter().flat_map(on).collect()
}

/// Parses a day or a range of days, which may pass the end of the week.
fn parse_days(word: &str) -> Option<impl Iterator<Item = u32> + use<>> {
    let day = |name: &str| {
        (0..).zip(DAYS).find(|(_, day)| name.len() >= 2 && day.starts_with(name)).map(|it| it.0)
    };
    let (first, last) = word.split_once('-').unwrap_or((word, word));
    let (first, last): (u32, u32) = (day(first)?, day(last)?);
    Some((0..=(last + 7 - first) % 7).map(move |later| (first + later) % 7))
}

/// Parses a range of times. Returns its start and its length, in minutes.
fn parse_times(word: &str) -> Result<(u32, u32), UnitError> {
    let minute = |text: &str| {
        let (hours, minutes) = text.split_once(':').unwrap_or((text, "00"));
        let is_plain = text.bytes().all(|byte| byte.is_ascii_digit() || byte == b':');
        let (hours, minute) = (hours.parse::<u8>().ok()?, minutes.parse::<u8>().ok()?);
        let time = u32::from(hours) * 60 + u32::from(minute);
        (is_plain && minutes.len() == 2 && minute < 60 && time <= DAY_MINUTES).then_some(time)
    };
    let times = word.split_once('-').and_then(|(start, end)| minute(start).zip(minute(end)));
    match times.filter(|(start, _)| *start < DAY_MINUTES).ok_or(UnitError::Form(FORM))? {
        (start, end) if start == end => Err(UnitError::Meaning(format!(
            "{word} may be no time or a whole day; a whole day is 00:00-24:00"
        ))),
        (start, end) if start < end => Ok((start, end - start)),
        (start, end) => Ok((start, DAY_MINUTES + end - start)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn wait(hours: &str, day: u32, hour: u32) -> u32 {
        let hours: Hours = hours.parse().unwrap();
        assert_eq!(hours.to_string().parse().as_ref(), Ok(&hours));
        hours.wait_minutes(day * DAY_MINUTES + hour * 60)
    }

    #[test]
    fn a_night_belongs_to_the_day_on_which_it_begins() {
        for hours in ["mon-fri 18:00-08:00; sun", " Monday – Fri\u{a0}18 - 8,Su\r\n"] {
            let waits = [(0, 7), (0, 18), (1, 7), (1, 8), (5, 7), (5, 8), (6, 23)];
            let waits = waits.map(|(day, hour)| wait(hours, day, hour) / 60);
            assert_eq!(waits, [11, 0, 0, 10, 0, 16, 0], "{hours}");
        }
    }

    #[test]
    fn days_and_times_may_be_lists_or_missing() {
        assert_eq!(wait("always", 6, 23), 0);
        assert_eq!(wait("22:30-07:00", 0, 6), 0);
        assert_eq!(wait("22:30-07:00", 3, 22), 30);
        assert_eq!(wait("sat-mon", 0, 23), 0);
        assert_eq!(wait("mon,wed 8-12, 14-24", 0, 12), 120);
        assert_eq!(wait("mon,wed 8-12, 14-24", 1, 14), 18 * 60);
    }

    #[test]
    fn other_texts_are_errors() {
        let long = "mon ".repeat(200);
        for text in [
            "", ";", "t", "mon-", "18:00", "8-8", "25-3", "24-3", "8:60-9", "8:5-9", "6pm-8am",
            "8-+9", "é", &long,
        ] {
            assert!(text.parse::<Hours>().is_err(), "{text}");
        }
    }
}
