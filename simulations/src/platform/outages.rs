//! Reads recorded outages.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::{Churn, OutageTrace, Profile};
use crate::input::{Format, Notes, SECONDS_MAX, Table};
use crate::kernel::{SimDuration, SimTime};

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
const GONE: [&str; 6] = ["gone", "start", "begin", "from", "down_at", "start_time"];
const BACK: [&str; 7] = ["back", "end", "stop", "to", "until", "up_at", "end_time"];
const DURATION: [&str; 3] = ["duration", "length", "downtime"];
/// Endings of the names of columns, with their seconds.
const UNITS: [(&str, f64); 11] = [
    ("_s", 1.0),
    ("", 1.0),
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

/// Parses a table of outages, or a state profile of SimGrid.
pub(super) fn parse(text: &str, notes: &mut Notes) -> Result<Churn, String> {
    let (mut gone_unit, mut end_unit, mut is_duration) = (1.0, 1.0, false);
    let table = Table::find(text, |header| {
        let position = |name: &str| header.iter().position(|cell| cell == name);
        let time = |names: &[&str]| {
            let mut named = names.iter().flat_map(|name| UNITS.map(|unit| (name, unit)));
            named.find_map(|(name, (end, unit))| Some((position(&format!("{name}{end}"))?, unit)))
        };
        let node = NODE.into_iter().find_map(position)?;
        let (gone, back) = (time(&GONE)?, time(&BACK));
        let end = back.or_else(|| time(&DURATION))?;
        (gone_unit, end_unit, is_duration) = (gone.1, end.1, back.is_none());
        Some(vec![node, gone.0, end.0])
    });
    let Some(table) = table else {
        return match Format::of(text) {
            _ if Profile::resembles(text) => Ok(Churn::Profile(Arc::new(Profile::parse(text)?))),
            Format::Unknown => Err("no header names the columns; begin the file with the line \
                                    node,gone_s,back_s or node,gone_s,duration_s"
                .to_owned()),
            other => Err(other.misplaced()),
        };
    };
    let mut nodes: BTreeMap<String, Vec<(SimTime, SimTime, u64)>> = BTreeMap::new();
    for (line, (node, gone, end)) in table.read::<(String, f64, Option<f64>)>(1, notes)? {
        if node.is_empty() {
            return Err(format!("line {line}: the node is missing"));
        }
        let gone = gone * gone_unit;
        let back = end.map(|end| end * end_unit + if is_duration { gone } else { 0.0 });
        if let Some(time) =
            [gone, back.unwrap_or(gone)].iter().find(|t| !(0.0..=SECONDS_MAX).contains(t))
        {
            return Err(format!(
                "line {line}: the time {time} s is not from 0 to {SECONDS_MAX:e}; times count from \
                 the start of the simulation"
            ));
        }
        let at = |seconds| SimTime::ZERO + SimDuration::from_seconds(seconds);
        let (outages, place) = (nodes.entry(node).or_default(), format_args!("line {line}"));
        match back {
            Some(back) if back < gone => {
                return Err(format!(
                    "line {line}: the outage from {gone} s ends before, at {back} s"
                ));
            }
            Some(back) if back == gone => notes.count("outages without length are skipped", place),
            Some(back) => outages.push((at(gone), at(back), line)),
            None => {
                notes.count("outages without an end last forever", place);
                outages.push((at(gone), super::churn::NEVER, line));
            }
        }
    }
    if nodes.is_empty() {
        return Err("no rows".to_owned());
    }
    let mut spellings = BTreeMap::new();
    for name in nodes.keys() {
        let plain = name.trim_matches(|c: char| !c.is_alphanumeric()).to_lowercase();
        if let Some(other) = spellings.insert(plain, name) {
            notes.count(
                "similar names count as different nodes",
                format_args!("{other:?} and {name:?}"),
            );
        }
    }
    let nodes = nodes.into_values().map(|outages| merged(outages, notes)).collect();
    Ok(Churn::Trace(Arc::new(OutageTrace { nodes })))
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
