//! Standard Workload Format of the Parallel Workloads Archive: one job per line, with 18 numbers.
//! The number -1 means unknown.

use super::{BatchJob, Demand, Jobs};
use crate::input::moment::{UNIX_MAX_S, parse_clear_date};
use crate::input::{Meter, Notes, SECONDS_MAX, ensure_short};

const FIELDS: [&str; 18] = [
    "job number",
    "submit time",
    "wait time",
    "run time",
    "allocated processors",
    "average CPU time",
    "used memory",
    "requested processors",
    "requested time",
    "requested memory",
    "status",
    "user",
    "group",
    "executable",
    "queue",
    "partition",
    "preceding job",
    "think time",
];

/// Positions of the fields that are not modelled.
const IGNORED: [usize; 9] = [2, 5, 6, 9, 12, 14, 15, 16, 17];

pub(super) fn parse(text: &str, notes: &mut Notes) -> Result<Jobs, String> {
    let mut found = Jobs::default();
    let mut meter = Meter::default();
    // DOS ends a file with a control character.
    for (line, text) in (1..).zip(text.trim_end_matches('\x1a').lines()) {
        ensure_short("a line", text.len())?;
        meter.advance(text.len())?;
        let (data, comment) = text.split_once([';', '#']).unwrap_or((text, ""));
        if let Some(count) = comment.trim().strip_prefix("MaxProcs:") {
            found.processors = count.split_whitespace().next().and_then(|count| count.parse().ok());
        }
        if !data.trim().is_empty() {
            found.jobs.extend(
                job(data, line, notes).map_err(|problem| format!("line {line}: {problem}"))?,
            );
        }
    }
    Ok(found)
}

/// Reads a line. Returns `None` if it describes nothing that can run.
fn job(data: &str, line: usize, notes: &mut Notes) -> Result<Option<BatchJob>, String> {
    let words = Vec::from_iter(data.split_whitespace().take(FIELDS.len() + 1));
    if words.len() < FIELDS.len() {
        return Err(format!(
            "a job of SWF has 18 fields with spaces between them, and this line {}",
            words.len()
        ));
    }
    if words.len() > FIELDS.len() {
        notes.ignore("fields after the 18th");
    }
    IGNORED.into_iter().filter(|&at| words[at] != "-1").for_each(|at| notes.ignore(FIELDS[at]));
    let field = |at: usize| match words[at].parse::<f64>() {
        Ok(number) if number < 0.0 => Ok(None),
        Ok(number) if number <= SECONDS_MAX => Ok(Some(number)),
        _ => Err(format!(
            "the {} is {:?}, not -1 or a number up to {SECONDS_MAX:e}",
            FIELDS[at], words[at]
        )),
    };
    let submit_s = match words[1].parse().ok().or_else(|| parse_clear_date(words[1])) {
        Some(time) if (0.0..=UNIX_MAX_S).contains(&time) => Some(time),
        Some(time) if time < 0.0 => None,
        _ => {
            return Err(format!(
                "the submit time is {:?}, not -1, seconds, or a date such as 2024-01-31T09:30:00",
                words[1]
            ));
        }
    };
    let positive = |at| field(at).map(|number| number.filter(|&number| number > 0.0));
    let place = format_args!("line {line}");
    // A further line has the whole job.
    if field(10)?.is_some_and(|status| (2.0..=4.0).contains(&status)) {
        notes.count("partial executions, with status 2 to 4, are skipped", place);
        return Ok(None);
    }
    let (Some(submit_s), Some(work_s), Some(cores)) =
        (submit_s, field(3)?, positive(4)?.or(positive(7)?))
    else {
        notes.count("jobs without a submit time, a run time or processors are skipped", place);
        return Ok(None);
    };
    let requested_s = positive(8)?;
    if requested_s.is_some_and(|requested| requested < work_s) {
        notes.count("jobs that ran longer than they requested are killed at speed 1", place);
    }
    Ok(Some(BatchJob {
        id: words[0].to_owned(),
        class: if words[13] == "-1" {
            "job".to_owned()
        } else {
            format!("executable {}", words[13])
        },
        // The format numbers users from 1.
        user: field(11)?.map_or(0, |user| user as u32),
        submit_s,
        work_s,
        is_delay: false,
        profile: None,
        demand: Demand { cores: cores.ceil() as u32, requested_s },
    }))
}
