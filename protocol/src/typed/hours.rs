//! Weekly hours: `mon-fri 18:00-08:00; sat-sun`.
//!
//! A group has days, times or both. Times without days apply to every day, and days without times are whole. Between two
//! semicolons, either the days or the times come first in all groups. A time that passes midnight ends on the next day.
//!
//! Text that people write with different meanings is refused, because a wrong guess lends a machine while its owner works.
//! Such a text in the 24-hour form has a documented literal meaning, and gets a warning.

use std::fmt;
use std::str::FromStr;

use super::units::UnitError;

/// Number of minutes in a day.
pub const DAY_MINUTES: u32 = 24 * 60;

const NOON: u32 = DAY_MINUTES / 2;

/// End of the hours at which few people begin their day.
const EARLY_END: u32 = 8 * 60;

const WEEK_MINUTES: u32 = 7 * DAY_MINUTES;

const DAYS: [&str; 7] =
    ["monday", "tuesday", "wednesday", "thursday", "friday", "saturday", "sunday"];

/// Maximum length of the text, in bytes.
const TEXT_BYTES: usize = 512;

const FORM: &str = "hours are like \"22:00-07:00\" or \"mon-fri 18:00-08:00; sat-sun\", or always";

const SEPARATE: &str = "it is unclear which days have which times; write days before their times, and a \
                        semicolon between groups: \"mon-fri 18:00-08:00; sat-sun\"";

/// Other ways to write ranges, lists and days.
const REWORDINGS: [(&str, &str); 17] = [
    (" to ", "-"),
    (" until ", "-"),
    (" through ", "-"),
    (" and ", ", "),
    (" on ", " "),
    (": ", " "),
    (" am", "am"),
    (" pm", "pm"),
    ("midnight", "12am"),
    ("noon", "12pm"),
    ("weekdays", "mon-fri"),
    ("weekends", "sat-sun"),
    ("weekend", "sat-sun"),
    ("daily", "mon-sun"),
    ("every day", "mon-sun"),
    ("all day", "0-24"),
    ("24/7", "mon-sun"),
];

/// Parts of a week.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Hours {
    /// The hours in their plain form, with days before times of 24 hours.
    text: String,
    /// Start of each part in minutes since the beginning of Monday, and its length.
    parts: Vec<(u32, u32)>,
    doubt: Option<String>,
    warning: Option<String>,
}

impl Hours {
    /// Returns the whole week.
    pub fn always() -> Self {
        Self {
            text: "always".to_owned(),
            parts: vec![(0, WEEK_MINUTES)],
            doubt: None,
            warning: None,
        }
    }

    /// Parses like [`FromStr`], but also accepts all text with several meanings, so that a file of settings that has it still
    /// opens. Such hours have a [doubt](Self::doubt), and must not be used.
    pub fn parse_stored(text: &str) -> Result<Self, UnitError> {
        if text.len() > TEXT_BYTES {
            return Err(UnitError::Form(FORM));
        }
        let typed = tidy(text);
        if typed == "always" {
            return Ok(Self::always());
        }
        let plain =
            REWORDINGS.iter().fold(typed.clone(), |text, (from, to)| text.replace(from, to));
        let (mut groups, mut doubt) = (Vec::new(), None);
        for section in plain.split(';') {
            let has_times_first = is_time(section.trim_start_matches([' ', ',']));
            groups.extend(parse_section(section, has_times_first, &mut doubt)?);
        }
        let parts = Vec::from_iter(groups.iter().flat_map(Group::parts));
        if parts.is_empty() {
            return Err(UnitError::Form(FORM));
        }
        let mut doubt = doubt.or_else(|| groups.iter().find_map(Group::doubt));
        let is_kept = doubt.is_some() || plain == typed && groups.iter().all(|it| !it.is_reworded);
        let reading = Vec::from_iter(groups.iter().map(Group::text)).join("; ");
        let is_literal = plain == typed && !typed.contains("am") && !typed.contains("pm");
        let warning =
            doubt.take_if(|_| is_literal).map(|it| format!("read as \"{reading}\", but {it}"));
        let text = if is_kept { typed } else { reading };
        if text.len() > TEXT_BYTES {
            return Err(UnitError::Form(FORM));
        }
        Ok(Self { text, parts, doubt, warning })
    }

    /// Returns the meaning that was chosen for a text with several, and the way to write each.
    pub fn warning(&self) -> Option<&str> {
        self.warning.as_deref()
    }

    /// Returns the reason why the text has several meanings, with the way to write each.
    pub fn doubt(&self) -> Option<&str> {
        self.doubt.as_deref()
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
        let hours = Self::parse_stored(text)?;
        hours.doubt.clone().map_or(Ok(hours), |doubt| Err(UnitError::Meaning(doubt)))
    }
}

/// Returns the text in lower case, with plain hyphens, single spaces, and commas between its lines.
fn tidy(text: &str) -> String {
    // Editors and chats turn hyphens into dashes.
    let text = text.to_lowercase().replace(['–', '—', '‑', '−'], "-");
    let lines = text.lines().map(|line| Vec::from_iter(line.split_whitespace()).join(" "));
    let text = Vec::from_iter(lines.filter(|line| !line.is_empty())).join(", ");
    text.replace(" -", "-").replace("- ", "-").replace("-, ", "-").replace(", -", "-")
}

/// Days with their times.
#[derive(Default)]
struct Group {
    /// The first and the last day of each range.
    days: Vec<(u32, u32)>,
    /// The start and the length of each range, in minutes.
    times: Vec<(u32, u32)>,
    /// True if the typed words are not in the plain form.
    is_reworded: bool,
    /// Reason why a time may be one of the afternoon.
    early: Option<String>,
}

impl Group {
    fn each_day(&self) -> impl Iterator<Item = u32> {
        let ranges = if self.days.is_empty() { &[(0, 6)][..] } else { &self.days };
        let days = |&(first, last): &(u32, u32)| first..=first + (last + 7 - first) % 7;
        ranges.iter().flat_map(days).map(|day| day % 7)
    }

    fn parts(&self) -> impl Iterator<Item = (u32, u32)> {
        let times = if self.times.is_empty() { &[(0, DAY_MINUTES)][..] } else { &self.times };
        let on = move |day| times.iter().map(move |it| (day * DAY_MINUTES + it.0, it.1));
        self.each_day().flat_map(on)
    }

    fn doubt(&self) -> Option<String> {
        let begins_in = |one: &(u32, u32), other: &(u32, u32)| {
            (one.0 + DAY_MINUTES - other.0) % DAY_MINUTES < other.1
        };
        let overlaps = |(at, one): (usize, &(u32, u32))| {
            self.times[..at].iter().any(|other| begins_in(one, other) || begins_in(other, one))
        };
        let is_whole_week = (0..7).all(|day| self.each_day().any(|it| it == day));
        let is_split_week = self.days.iter().any(|(first, last)| first != last)
            && self.days.len() > 1
            && is_whole_week;
        if self.times.iter().enumerate().any(overlaps) {
            Some(format!(
                "the times of \"{}\" overlap; days have names, such as mon-fri",
                self.text()
            ))
        } else {
            (is_split_week && !self.times.is_empty())
                .then(|| SEPARATE.to_owned())
                .or(self.early.clone())
        }
    }

    fn text(&self) -> String {
        let day = |day: u32| &DAYS[day as usize][..3];
        let days = self.days.iter().map(|&(first, last)| match first == last {
            true => day(first).to_owned(),
            false => format!("{}-{}", day(first), day(last)),
        });
        let times = self.times.iter().map(|&(start, length)| {
            let end = (start + length - 1) % DAY_MINUTES + 1;
            format!("{}-{}", clock(start), clock(end))
        });
        let text = [Vec::from_iter(days).join(","), Vec::from_iter(times).join(",")].join(" ");
        text.trim().to_owned()
    }
}

fn clock(minute: u32) -> String {
    format!("{:02}:{:02}", minute / 60, minute % 60)
}

fn is_time(word: &str) -> bool {
    word.starts_with(|first: char| first.is_ascii_digit())
}

/// Parses the text between two semicolons.
fn parse_section(
    section: &str,
    has_times_first: bool,
    doubt: &mut Option<String>,
) -> Result<Vec<Group>, UnitError> {
    let (mut groups, mut group) = (Vec::new(), Group::default());
    let words = section.split(',').flat_map(|item| item.split_whitespace().enumerate());
    for (place, word) in words {
        let second = if has_times_first { &group.days } else { &group.times };
        if is_time(word) == has_times_first && !second.is_empty() {
            groups.push(std::mem::take(&mut group));
        }
        if is_time(word) {
            let times = parse_times(word, doubt)?;
            group.early = group.early.or_else(|| doubt_of_early(word, times));
            group.times.push(times);
            group.is_reworded |= !word.bytes().all(|it| it.is_ascii_digit() || b":-".contains(&it));
        } else {
            // As in "22-7, sat-sun": the days may be whole.
            if place == 0 && has_times_first && group.days.is_empty() {
                doubt.get_or_insert_with(|| SEPARATE.to_owned());
                return parse_section(section, false, doubt);
            }
            group.days.push(parse_days(word, doubt).ok_or(UnitError::Form(FORM))?);
            group.is_reworded |= has_times_first;
        }
    }
    // As in "18-8 mon-fri 10-16".
    if has_times_first && !groups.is_empty() && group.days.is_empty() {
        doubt.get_or_insert_with(|| SEPARATE.to_owned());
        return parse_section(section, false, doubt);
    }
    groups.extend((!group.days.is_empty() || !group.times.is_empty()).then_some(group));
    Ok(groups)
}

/// Parses a day or a range of days, which may pass the end of the week.
fn parse_days(word: &str, doubt: &mut Option<String>) -> Option<(u32, u32)> {
    let day = |name: &str| {
        (0..).zip(DAYS).find(|(_, day)| name.len() >= 2 && day.starts_with(name)).map(|it| it.0)
    };
    let Some((first, last)) = word.split_once('-') else { return day(word).zip(day(word)) };
    let (first, last) = (day(first)?, day(last)?);
    if first == last {
        *doubt = Some(format!("{word} may be one day or a whole week; a whole week is mon-sun"));
    }
    Some((first, last))
}

/// Parses a range of times. Returns its start and its length, in minutes.
fn parse_times(word: &str, doubt: &mut Option<String>) -> Result<(u32, u32), UnitError> {
    let (first, last) = word.split_once('-').ok_or(UnitError::Form(FORM))?;
    let times = parse_time(first).zip(parse_time(last)).filter(|(start, _)| *start < DAY_MINUTES);
    let (start, end) = times.ok_or(UnitError::Form(FORM))?;
    if first.ends_with('m') != last.ends_with('m') {
        return Err(UnitError::Meaning(format!("{word} needs am or pm after both times")));
    }
    if start == end {
        return Err(UnitError::Meaning(format!(
            "{word} may be no time or a whole day; a whole day is 00:00-24:00"
        )));
    }
    // As in "9-5" and "10-6", of which one time is in the afternoon.
    let may_lack_pm = |text: &str, minute| minute < NOON + 60 && !text.starts_with('0');
    if end < start && may_lack_pm(first, start) && may_lack_pm(last, end) && !last.ends_with('m') {
        let by_day = format!("{}-{}", clock(start), clock(end + NOON));
        let by_night = format!("{}-{}", clock((start + NOON) % DAY_MINUTES), clock(end));
        let meanings = format!("{by_day} or {by_night}");
        *doubt = Some(format!("{word} may be {meanings}; write 24-hour times with two digits"));
    }
    Ok((start, if start < end { end - start } else { DAY_MINUTES + end - start }))
}

/// Doubts a range such as "1-5" or "6-9", which people also write for the afternoon or the evening.
fn doubt_of_early(word: &str, (start, length): (u32, u32)) -> Option<String> {
    let is_bare = !word.starts_with('0') && !word.contains("-0") && !word.ends_with('m');
    let range = |start| format!("{}-{}", clock(start), clock(start + length));
    (is_bare && start < EARLY_END && start + length <= NOON).then(|| {
        format!(
            "{word} may be {} or {}; write 24-hour times with two digits",
            range(start),
            range(start + NOON)
        )
    })
}

/// Parses `18`, `18:30` or `6:30pm`. Returns the minutes since midnight.
fn parse_time(text: &str) -> Option<u32> {
    let half = |suffix, start| Some((text.strip_suffix(suffix)?, Some(start)));
    let (text, half) = half("am", 0).or(half("pm", NOON)).unwrap_or((text, None));
    let (hours, minutes) = text.split_once(':').unwrap_or((text, "00"));
    let is_plain = text.bytes().all(|byte| byte.is_ascii_digit() || byte == b':');
    let (hours, minute) = (hours.parse::<u8>().ok()?, minutes.parse::<u8>().ok()?);
    let time = u32::from(hours) * 60 + u32::from(minute);
    let time = match half {
        Some(start) => (1..=12).contains(&hours).then_some(start + time % NOON)?,
        None => time,
    };
    (is_plain && minutes.len() == 2 && minute < 60 && time <= DAY_MINUTES).then_some(time)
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
    fn other_orders_and_words_are_read_and_saved_in_the_first_form() {
        for (typed, saved) in [
            ("18:00-08:00 mon-fri", "mon-fri 18:00-08:00"),
            ("18-8 Mon-Fri; sat-sun", "mon-fri 18:00-08:00; sat-sun"),
            ("18-8 mon,wed, 10-12, 14-24 sat", "mon,wed 18:00-08:00; sat 10:00-12:00,14:00-24:00"),
            ("6 PM to 8:30 AM on weekdays; weekends", "mon-fri 18:00-08:30; sat-sun"),
            ("Mon-Fri: noon-midnight\r\nSat all day", "mon-fri 12:00-24:00; sat 00:00-24:00"),
            ("daily 12am-6am", "mon-sun 00:00-06:00"),
            ("mon-fri 18-8, sat-sun", "mon-fri 18-8, sat-sun"),
            ("mon-fri, 18-8", "mon-fri, 18-8"),
            ("09:00-05:00", "09:00-05:00"),
            ("01-5, 7-19", "01-5, 7-19"),
            ("1am-5am", "01:00-05:00"),
        ] {
            let hours: Hours = typed.parse().unwrap();
            assert_eq!(hours.to_string(), saved);
            assert_eq!(saved.parse(), Ok(hours));
        }
        assert_eq!(wait("18:00-08:00 mon-fri", 1, 12), 6 * 60);
    }

    #[test]
    fn text_with_several_meanings_has_a_warning_or_with_newer_words_only_opens_in_a_file() {
        for (text, advice) in [
            ("mon-fri 9-5", "09:00-17:00 or 21:00-05:00"),
            ("10:00-6:00", "10:00-18:00 or 22:00-06:00"),
            ("12-6", "12:00-18:00 or 00:00-06:00"),
            ("8-12,1-5", "01:00-05:00 or 13:00-17:00"),
            ("mon 6:30-12", "06:30-12:00 or 18:30-24:00"),
            ("22-7, sat-sun", "semicolon"),
            ("22-7\nsat-sun", "semicolon"),
            ("18-8 mon-fri, sat-sun", "semicolon"),
            ("sat-sun, mon-fri 18-8", "semicolon"),
            ("18-8 mon-fri 10-16", "semicolon"),
            ("1-5 18-8", "overlap"),
            ("sun-sun", "mon-sun"),
        ] {
            assert!(text.parse::<Hours>().unwrap().warning().unwrap().contains(advice), "{text}");
            let text = &format!("{text}; weekends");
            let error = text.parse::<Hours>().unwrap_err().to_string();
            assert!(error.contains(advice), "{text}: {error}");
            assert_eq!(Hours::parse_stored(text).unwrap().doubt(), Some(error.as_str()));
        }
    }

    #[test]
    fn released_texts_keep_their_meaning() {
        for (text, meant) in [
            ("18:00-08:00, sat-sun", "18:00-08:00; sat-sun"),
            ("22-7\nsat,sun", "22:00-07:00; sat-sun"),
            ("mon-fri 1-6", "mon-fri 01:00-06:00"),
            ("18-8 mon-fri 10-16", "18:00-08:00; mon-fri 10:00-16:00"),
            ("mon-fri, sat-sun 18-8", "18:00-08:00"),
            ("18-22, 20-8", "18:00-08:00"),
            ("12-6", "12:00-06:00"),
            ("sun-sun", "sun"),
        ] {
            let [hours, meant] = [text, meant].map(|it| it.parse::<Hours>().unwrap());
            assert_eq!(meant.warning(), None);
            assert!(
                (0..WEEK_MINUTES).all(|at| hours.wait_minutes(at) == meant.wait_minutes(at)),
                "{text}"
            );
        }
    }

    #[test]
    fn any_order_of_released_words_is_accepted() {
        let words = ["mon", "tue-sun", "sat-sat", "18-8", "9-5", "1-6", "0:30-24"];
        for seed in 0..3000 {
            let mut random = crate::random::Random::new(seed);
            let mut draw = |all: &[&'static str]| all[random.bits() as usize % all.len()];
            let parts = (0..=seed % 6).flat_map(|_| [draw(&words), draw(&[" ", ",", ";", "\n"])]);
            let text = String::from_iter(parts);
            assert!(text.parse::<Hours>().is_ok(), "{text}");
        }
    }

    #[test]
    fn any_accepted_text_is_saved_with_its_meaning() {
        let words = ["mon", "fri-tue", "weekends", "18-8", "9-12", "1pm-3pm", ",", ";", "\n", "on"];
        let mut accepted = 0;
        for seed in 0..3000 {
            let mut random = crate::random::Random::new(seed);
            let text = (0..=seed % 6).map(|_| words[random.bits() as usize % words.len()]);
            if let Ok(hours) = Vec::from_iter(text).join(" ").parse::<Hours>() {
                assert_eq!(hours.to_string().parse(), Ok(hours), "seed {seed}");
                accepted += 1;
            }
        }
        assert!(accepted > 1000, "{accepted}");
    }

    #[test]
    fn other_texts_are_errors() {
        let long = "mon ".repeat(200);
        for text in [
            "",
            ";",
            "t",
            "mon-",
            "18:00",
            "8-8",
            "25-3",
            "24-3",
            "8:60-9",
            "8:5-9",
            "6-8pm",
            "13pm-2am",
            "18.00-8.00",
            "fri 18:00-mon 08:00",
            "not sun",
            "8-+9",
            "é",
            &long,
        ] {
            assert!(text.parse::<Hours>().is_err(), "{text}");
        }
    }
}
