//! `mesh pause`, `mesh resume`

use mesh_node::control::Request;
use mesh_node::net::membership::now_s;
use mesh_node::owner::minute_of_week;
use mesh_protocol::time::Span;
use mesh_protocol::typed::hours::DAY_MINUTES;

use crate::error::CliError;
use crate::node::request_node;
use crate::stderr;

/// Pauses for a time, or without an end.
pub(crate) fn pause(time: Option<Span>) -> Result<(), CliError> {
    request_node(&Request::Pause(time.unwrap_or(Span::MAX)))?;
    let end = time.map_or_default(|time| format!("{}, or until ", local_time_after(time)));
    stderr::note!("paused until {end}`mesh resume`");
    Ok(())
}

/// Formats the end of a time that begins now, such as `07:10 tomorrow`.
fn local_time_after(time: Span) -> String {
    let [start, end] = [0, time.s()].map(|s| u64::from(minute_of_week(now_s() + s) % DAY_MINUTES));
    let day = u64::from(DAY_MINUTES);
    // Rounds, because a day may have 23 or 25 hours.
    let days = match (start + time.s() / 60 + day / 2).saturating_sub(end) / day {
        0 => String::new(),
        1 => " tomorrow".to_owned(),
        days => format!(" in {days} days"),
    };
    format!("{:02}:{:02}{days}", end / 60, end % 60)
}

pub(crate) fn resume() -> Result<(), CliError> {
    request_node(&Request::Pause(Span::ZERO))?;
    stderr::note!("resumed");
    Ok(())
}
