//! Times in logs: seconds since their start, Unix times, or dates.

use jiff::Timestamp;
use jiff::civil::Time;
use jiff::fmt::strtime::BrokenDownTime;
use jiff::tz::Offset;

/// Number of seconds from which on a time is a Unix time: 1980. No log starts ten years late.
pub(crate) const UNIX_MIN_S: f64 = 315_532_800.0;
/// Maximum Unix time, in seconds: the year 5138. Larger numbers are milliseconds.
pub(crate) const UNIX_MAX_S: f64 = 1e11;

/// Dates with only one reading.
const DATES: [&str; 12] = [
    "%Y-%m-%d", "%Y/%m/%d", "%Y.%m.%d", "%d.%m.%Y", "%d %B %Y", "%d-%B-%Y", "%B %d %Y", "%d/%B/%Y",
    "%d %b %Y", "%d-%b-%Y", "%b %d %Y", "%d/%b/%Y",
];
/// Dates with the day first, and with the month first.
const ORDERS: [[&str; 2]; 2] = [["%d/%m/%Y", "%d-%m-%Y"], ["%m/%d/%Y", "%m-%d-%Y"]];
const TIMES: [&str; 4] = ["%I:%M:%S%.f %p", "%I:%M %p", "%H:%M:%S%.f", "%H:%M"];

/// Unix time of a date, if its day precedes its month and if it follows it. The two differ only for
/// dates such as `01/02/2024`.
pub(crate) type Readings = [Option<f64>; 2];

/// Parses a date with an optional time of day and zone. Without a zone, it counts as UTC.
pub(crate) fn parse_date(text: &str) -> Option<Readings> {
    let text = text.trim().replace(", ", " ");
    let read = |formats: &[&str]| formats.iter().find_map(|format| in_format(&text, format));
    let readings = read(&DATES).map_or_else(|| ORDERS.map(|it| read(&it)), |time| [Some(time); 2]);
    readings.iter().any(Option::is_some).then_some(readings)
}

/// Parses a date that has only one reading.
pub(crate) fn parse_clear_date(text: &str) -> Option<f64> {
    match parse_date(text)? {
        [Some(one), Some(other)] if one != other => None,
        [one, other] => one.or(other),
    }
}

/// Parses the beginning of a text, and returns the rest too.
fn start_of<'t>(text: &'t str, format: &str) -> Option<(BrokenDownTime, &'t str)> {
    let (parsed, length) = BrokenDownTime::parse_prefix(format, text).ok()?;
    Some((parsed, text.get(length..)?))
}

fn in_format(text: &str, format: &str) -> Option<f64> {
    let (mut date, mut rest) = start_of(text, format)?;
    if date.year()? < 100 && format.ends_with("%Y") {
        (date, rest) = start_of(text, &format.replace("%Y", "%y"))?;
    }
    let date = date.to_date().ok().filter(|it| it.year() >= 1970)?;
    let rest = rest.trim_start_matches(['T', ' ']);
    let (time, zone) = match TIMES.iter().find_map(|format| start_of(rest, format)) {
        Some((time, zone)) => (time.to_time().ok()?, zone),
        None => (Time::MIN, rest),
    };
    let offset = match zone.trim() {
        "" | "Z" | "UTC" | "GMT" => Offset::UTC,
        // PostgreSQL writes only the hours.
        zone => {
            ["%z", "%:::z"].iter().find_map(|it| BrokenDownTime::parse(it, zone).ok()?.offset())?
        }
    };
    (offset.seconds().abs() < 24 * 3600).then_some(())?;
    Some(offset.to_timestamp(date.to_datetime(time)).ok()?.as_duration().as_secs_f64())
}

/// Returns the warning that the simulation starts at this Unix time.
pub(crate) fn start_note(origin_s: f64) -> String {
    let date = Timestamp::from_second(origin_s as i64).unwrap_or_default().strftime("%F %T");
    format!("times count from the earliest one, {date} UTC")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dates_are_read_as_systems_and_spreadsheets_write_them() {
        for text in [
            "2023-11-14T22:13:00Z",
            "2023-11-14 22:13",
            "2023-11-15T00:13:00.000+02:00",
            "2023-11-14 17:13:00-05",
            "2023/11/14 22:13:00 UTC",
            "14.11.2023 22:13",
            "14/11/23 22:13",
            "11/14/2023 10:13 PM",
            "14-Nov-2023 22:13:00",
            "November 14, 2023 10:13:00 pm",
        ] {
            assert_eq!(parse_clear_date(text), Some(1_699_999_980.0), "{text}");
        }
        assert_eq!(parse_date("02/01/1970"), Some([Some(86_400.0), Some(31.0 * 86_400.0)]));
        for text in [
            "02/01/1970",
            "2023-02-30",
            "2023-11-14 25:00",
            "2023-11-14 22:13 CET",
            "2023-11-14 22:13+25:00",
            "12",
        ] {
            assert_eq!(parse_clear_date(text), None, "{text}");
        }
    }
}
