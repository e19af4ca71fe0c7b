//! Reads recorded outages.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::{Churn, OutageTrace, Profile};
use crate::input::moment::{Readings, UNIX_MAX_S, UNIX_MIN_S, parse_date, start_note};
use crate::input::{Format, Meter, Notes, SECONDS_MAX, Table};
use crate::kernel::SimTime;

const NODE: [&str; 10] = [
    "node",
    "node_id",
    "node_name",
    "nodename",
    "host",
    "host_id",
    "hostname",
    "machine",
    "machine_id",
    "name",
];
const GONE: [&str; 9] = [
    "gone",
    "start",
    "begin",
    "from",
    "down_at",
    "start_time",
    "start_date",
    "timestart",
    ARCHIVE_START,
];
const BACK: [&str; 12] = [
    "back",
    "end",
    "stop",
    "to",
    "until",
    "up_at",
    "end_time",
    "stop_time",
    "end_date",
    "timeend",
    "event_end_time",
    "event_stop_time",
];
/// Column that marks an event trace of the Failure Trace Archive (Kondo et al., 2010).
const ARCHIVE_START: &str = "event_start_time";
const DURATION: [&str; 3] = ["duration", "length", "downtime"];
/// Endings of the names of columns, with their seconds.
const UNITS: [(&str, f64); 12] = [
    ("_s", 1.0),
    ("", 1.0),
    ("_utc", 1.0),
    ("_sec", 1.0),
    ("_seconds", 1.0),
    ("_ms", 1e-3),
    ("_min", 60.0),
    ("_minutes", 60.0),
    ("_h", 3_600.0),
    ("_hours", 3_600.0),
    ("_d", 86_400.0),
    ("_days", 86_400.0),
];

/// Numbers that spreadsheets store for the dates of 1995 to 2049.
const SERIAL_DAYS: std::ops::Range<f64> = 34_700.0..54_789.0;

/// Meaning of the columns of a table.
#[derive(Clone, Copy, Default)]
struct Layout {
    /// Seconds of the unit of the start, and of the end.
    units: [f64; 2],
    is_duration: bool,
    /// True if rows have an `event_type`, and a `platform_id`.
    has_types: bool,
    has_platforms: bool,
}

/// Row of a table, with times in seconds.
struct Row {
    line: u64,
    /// Start and end, if days precede months in dates and if they follow them. An outage without an end
    /// has an infinite one.
    times: [Readings; 2],
    /// False for a period in which the node is available.
    is_outage: bool,
}

/// Finds the columns node, type, platform, start and end. The node stands in for those that a table lacks.
fn find_columns(header: &[String]) -> Option<(Vec<usize>, Layout)> {
    let position = |name: &str| header.iter().position(|cell| cell == name);
    let time = |names: &[&str]| {
        let mut named = names.iter().flat_map(|name| UNITS.map(|unit| (name, unit)));
        named.find_map(|(name, (end, unit))| Some((position(&format!("{name}{end}"))?, unit)))
    };
    let node = NODE.into_iter().find_map(position)?;
    let (gone, back) = (time(&GONE)?, time(&BACK));
    let end = back.or_else(|| time(&DURATION))?;
    let [kind, platform] =
        ["event_type", "platform_id"].map(|name| position(ARCHIVE_START).and(position(name)));
    let layout = Layout {
        units: [gone.1, end.1],
        is_duration: back.is_none(),
        has_types: kind.is_some(),
        has_platforms: platform.is_some(),
    };
    Some((vec![node, kind.unwrap_or(node), platform.unwrap_or(node), gone.0, end.0], layout))
}

/// Parses a table of outages, or a state profile of SimGrid. The simulation starts at the table's
/// time `origin_s`.
pub(super) fn parse(text: &str, origin_s: Option<f64>, notes: &mut Notes) -> Result<Churn, String> {
    let mut layout = Layout::default();
    let table = Table::find(text, |header| {
        let columns;
        (columns, layout) = find_columns(header)?;
        Some(columns)
    });
    let Some(table) = table else {
        return match Format::of(text) {
            _ if Profile::resembles(text) && origin_s.is_some() => {
                Err("this is a profile, and only a table of outages can have an origin".to_owned())
            }
            _ if Profile::resembles(text) => {
                Ok(Churn::Profile(Arc::new(Profile::parse(text, None, &mut Meter::default())?)))
            }
            Format::Unknown => Err("no header names the columns; begin the file with the line \
                                    node,gone_s,back_s or node,gone_s,duration_s"
                .to_owned()),
            other => Err(other.misplaced()),
        };
    };
    let nodes = read_rows(&table, layout, notes)?;
    let rows = || nodes.values().flatten();
    let order = order_of_dates(rows)?;
    let earliest_s =
        rows().filter_map(|row| row.times[0][order]).reduce(f64::min).ok_or("no rows")?;
    let origin_s = origin_s.unwrap_or_else(|| {
        if earliest_s < UNIX_MIN_S {
            return 0.0;
        }
        notes.add(format!("{}; origin sets another start", start_note(earliest_s)));
        earliest_s
    });
    let starts = || rows().filter_map(|row| row.times[0][order]);
    if starts().all(|time| SERIAL_DAYS.contains(&time)) && starts().any(|time| time.fract() != 0.0)
    {
        notes.add(
            "the times count as seconds, but resemble a spreadsheet's days; format them as dates",
        );
    }
    let has_outages = rows().any(|row| row.is_outage);
    if !has_outages {
        notes.add(
            "all events are periods of availability, so the gaps between them count as outages",
        );
    }
    note_similar(nodes.keys(), notes);
    let mut meter = Meter::default();
    let outages = |rows: Vec<Row>| {
        meter.advance(rows.len())?;
        let periods = rows.iter().filter(|row| row.is_outage == has_outages);
        let periods = merged(spans(periods, (order, origin_s), notes)?, notes);
        Ok(if has_outages { periods } else { gaps(&periods) })
    };
    let nodes = nodes.into_values().map(outages).collect::<Result<_, String>>()?;
    Ok(Churn::Trace(Arc::new(OutageTrace { nodes })))
}

/// Reads the rows of each node.
fn read_rows(
    table: &Table<'_>,
    layout: Layout,
    notes: &mut Notes,
) -> Result<BTreeMap<String, Vec<Row>>, String> {
    let time = |column: usize, text: &str| match text.parse::<f64>() {
        Ok(number) if (0.0..=UNIX_MAX_S).contains(&(number * layout.units[column])) => {
            Ok([Some(number * layout.units[column]); 2])
        }
        Ok(_) => Err(format!(
            "{} is {text}, not from 0 to {UNIX_MAX_S:e} s; the name of a column of milliseconds ends in _ms",
            table.name(3 + column)
        )),
        Err(_) => {
            parse_date(text).filter(|_| column == 0 || !layout.is_duration).ok_or_else(|| {
                let date = if column == 1 && layout.is_duration {
                    ""
                } else {
                    " or a date such as 2024-01-31 09:30"
                };
                format!("{} is {text:?}, not a number such as 1200.5{date}", table.name(3 + column))
            })
        }
    };
    let mut nodes: BTreeMap<String, Vec<Row>> = BTreeMap::new();
    table.read(3, notes, |line, [node, kind, platform, gone, end]: [String; 5]| {
        if node.is_empty() {
            return Err("the node is missing".to_owned());
        }
        let gone = time(0, &gone)?;
        // Slurm writes Unknown for an outage that lasts.
        let is_open = end.is_empty() || end == "Unknown";
        let mut back = if is_open { [Some(f64::INFINITY); 2] } else { time(1, &end)? };
        if layout.is_duration {
            back = [0, 1].map(|order| Some(gone[order]? + back[order]?));
        }
        let is_outage = match kind.parse::<f64>() {
            _ if !layout.has_types => true,
            Ok(number @ (0.0 | 1.0)) => number == 0.0,
            _ => return Err(format!("event_type is {kind:?}, not 0 (down) or 1 (up)")),
        };
        let node = if layout.has_platforms { format!("{platform} {node}") } else { node };
        nodes.entry(node).or_default().push(Row { line, times: [gone, back], is_outage });
        Ok(())
    })?;
    Ok(nodes)
}

/// Returns which of the [`Readings`] all dates have.
fn order_of_dates<'a, Rows: Iterator<Item = &'a Row>>(
    rows: impl Fn() -> Rows,
) -> Result<usize, String> {
    let first = |test: &dyn Fn(&Readings) -> bool| {
        rows().filter(|row| row.times.iter().any(test)).map(|row| row.line).min()
    };
    let fix = "write dates as 2024-01-31";
    match [0, 1].map(|order| first(&|time| time[order].is_none())) {
        [Some(one), Some(other)] => {
            Err(format!("line {one} has the month first, and line {other} the day; {fix}"))
        }
        [Some(_), None] => Ok(1),
        [None, Some(_)] => Ok(0),
        [None, None] => first(&|time| time[0] != time[1]).map_or(Ok(0), |line| {
            Err(format!("line {line}: no date shows whether the day or the month is first; {fix}"))
        }),
    }
}

fn note_similar<'a>(names: impl Iterator<Item = &'a String>, notes: &mut Notes) {
    let mut spellings = BTreeMap::new();
    for name in names {
        let plain = name.trim_matches(|c: char| !c.is_alphanumeric()).to_lowercase();
        if let Some(other) = spellings.insert(plain, name) {
            notes.count(
                "similar names count as different nodes",
                format_args!("{other:?} and {name:?}"),
            );
        }
    }
}

/// Returns the periods of rows in the time of the simulation, each with its line.
fn spans<'a>(
    rows: impl Iterator<Item = &'a Row>,
    (order, origin_s): (usize, f64),
    notes: &mut Notes,
) -> Result<Vec<(SimTime, SimTime, u64)>, String> {
    let mut spans = Vec::new();
    for &Row { line, times, .. } in rows {
        let (Some(gone), Some(back)) = (times[0][order], times[1][order]) else { continue };
        let place = format_args!("line {line}");
        if let Some(time) =
            [gone, back].iter().find(|t| t.is_finite() && *t - origin_s > SECONDS_MAX)
        {
            return Err(format!(
                "{place}: the time {time} s is more than {SECONDS_MAX:e} s after the start; either \
                 all times or none must be dates or Unix times"
            ));
        }
        let at = |time: f64| SimTime::from_seconds((time - origin_s).max(0.0));
        if back < gone {
            return Err(format!("{place}: the outage from {gone} s ends before, at {back} s"));
        } else if back == gone {
            notes.count("outages without length are skipped", place);
        } else if back.is_infinite() {
            notes.count("outages without an end last forever", place);
            spans.push((at(gone), super::churn::NEVER, line));
        } else if back > origin_s {
            spans.push((at(gone), at(back), line));
        }
    }
    Ok(spans)
}

/// Returns the times between periods that are in order and disjoint.
fn gaps(periods: &[(SimTime, SimTime)]) -> Vec<(SimTime, SimTime)> {
    let gaps = periods.iter().zip(periods.iter().skip(1)).map(|(one, next)| (one.1, next.0));
    gaps.filter(|(gone, back)| gone < back).collect()
}

/// Sorts the outages of a node, each with its line, and joins those that overlap.
fn merged(mut outages: Vec<(SimTime, SimTime, u64)>, notes: &mut Notes) -> Vec<(SimTime, SimTime)> {
    outages.sort_unstable();
    let mut merged: Vec<(SimTime, SimTime)> = Vec::with_capacity(outages.len());
    for (gone, back, line) in outages {
        match merged.last_mut() {
            Some((_, end)) if gone < *end => {
                notes.count(
                    "outages of a node that overlap count as one",
                    format_args!("line {line}"),
                );
                *end = back.max(*end);
            }
            _ => merged.push((gone, back)),
        }
    }
    merged
}
