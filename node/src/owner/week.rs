//! Local time as a minute of the week.

use jiff::Timestamp;
use jiff::tz::TimeZone;
use mesh_protocol::typed::hours::DAY_MINUTES;

/// Returns the minutes since the beginning of Monday for a time in seconds since 1970.
pub fn minute(now_s: u64) -> u32 {
    let now = Timestamp::from_second(now_s.cast_signed()).unwrap_or_default();
    let now = TimeZone::system().to_datetime(now);
    let [day, hour, minute] = [now.weekday().to_monday_zero_offset(), now.hour(), now.minute()];
    day as u32 * DAY_MINUTES + hour as u32 * 60 + minute as u32
}
