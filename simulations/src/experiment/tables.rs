//! Results as CSV tables.

use std::io::Write;

use crate::input::printable;
use crate::platform::{HostId, Hosts, OutageKind, Platform};
use crate::simulation::{History, Outcome, Summary};
use crate::workload::Graph;

impl Summary {
    /// Returns the columns of `summary.csv`: names with units, and values.
    pub fn columns(&self) -> Vec<(&'static str, f64)> {
        // Counts are exact up to 2^53.
        vec![
            ("makespan_s", self.makespan_s),
            ("lower_bound_s", self.lower_bound_s),
            ("ratio", self.ratio),
            ("utilisation", self.utilisation),
            ("bytes_moved", self.bytes_moved as f64),
            ("transfers", self.transfers as f64),
            ("tasks", self.tasks as f64),
            ("aborted", self.aborted as f64),
            ("repeated", self.repeated as f64),
            ("departures", self.departures as f64),
            ("speculated", self.speculated as f64),
            ("messages", self.messages as f64),
            ("wasted_core_s", self.wasted_core_s),
            ("offer_messages", self.offer_messages as f64),
            ("offers_sent", self.offers_sent as f64),
            ("lies_found", self.lies_found as f64),
            ("false_results", self.false_results as f64),
            ("checks", self.checks as f64),
            ("checked_core_s", self.checked_core_s),
            ("liars_found", self.liars_found as f64),
            ("liar_found_s", self.liar_found_s),
            ("burst_core_s", self.burst_core_s),
            ("latency_mean_s", self.latency_s.mean),
            ("latency_p50_s", self.latency_s.p50),
            ("latency_p95_s", self.latency_s.p95),
            ("latency_p99_s", self.latency_s.p99),
            ("wait_mean_s", self.wait_s.mean),
            ("wait_p50_s", self.wait_s.p50),
            ("wait_p95_s", self.wait_s.p95),
            ("wait_p99_s", self.wait_s.p99),
            ("slowdown_mean", self.slowdown.mean),
            ("slowdown_p50", self.slowdown.p50),
            ("slowdown_p95", self.slowdown.p95),
            ("slowdown_p99", self.slowdown.p99),
            ("fairness", self.fairness),
            ("events", self.events as f64),
            ("evicted_bytes", self.evicted_bytes as f64),
            ("replicated", self.replicated as f64),
            ("unfinished_tasks", self.unfinished_tasks as f64),
            ("unfinished_jobs", self.unfinished_jobs as f64),
            ("bounded_slowdown_mean", self.bounded_slowdown.mean),
            ("bounded_slowdown_p50", self.bounded_slowdown.p50),
            ("bounded_slowdown_p95", self.bounded_slowdown.p95),
            ("bounded_slowdown_p99", self.bounded_slowdown.p99),
            ("killed_jobs", self.killed_jobs as f64),
        ]
    }
}

/// Writes one row per simulation: the values of `settings`, the seed, and [`Summary::columns`].
pub fn write_summaries<'a>(
    out: impl Write,
    settings: &[&str],
    rows: impl IntoIterator<Item = (&'a [String], u64, &'a Summary)>,
) -> csv::Result<()> {
    let mut writer = csv::Writer::from_writer(out);
    for (at, (values, seed, summary)) in rows.into_iter().enumerate() {
        let columns = summary.columns();
        if at == 0 {
            let names = columns.iter().map(|(name, _)| *name);
            writer.write_record(settings.iter().copied().chain(["seed"]).chain(names))?;
        }
        let numbers = columns.iter().map(|(_, value)| value.to_string());
        let seed = [seed.to_string()];
        writer.write_record(values.iter().map(|it| text_cell(it)).chain(seed).chain(numbers))?;
    }
    writer.flush()?;
    Ok(())
}

/// Writes one row per task. Times are in seconds since the start; `fetched_bytes` is the size of
/// the objects fetched for the task.
pub fn write_tasks(out: impl Write, graph: &Graph, outcome: &Outcome) -> csv::Result<()> {
    let head = [
        "task",
        "job",
        "class",
        "host",
        "attempts",
        "work_s",
        "ready_s",
        "placed_s",
        "started_s",
        "finished_s",
        "received_s",
        "fetched_bytes",
        "name",
        "cores",
        "user",
        "killed",
    ];
    let rows = outcome.records().map(|(id, record)| {
        let task = graph.task(id);
        // An unfinished task has no host and no times.
        let if_done = |text: String| if outcome.is_done(id) { text } else { String::new() };
        [
            id.0.to_string(),
            task.job.0.to_string(),
            text_cell(&graph.classes()[usize::from(task.class)]),
            if_done(record.host.0.to_string()),
            record.attempts.to_string(),
            task.work_s.to_string(),
            if_done(record.ready.seconds().to_string()),
            if_done(record.placed.seconds().to_string()),
            if_done(record.started.seconds().to_string()),
            if_done(record.finished.seconds().to_string()),
            if_done(record.received.seconds().to_string()),
            if_done(record.fetched.to_string()),
            text_cell(graph.name(id)),
            graph.cores(id).to_string(),
            graph.jobs()[task.job.index()].user.to_string(),
            if_done(u8::from(record.is_killed).to_string()),
        ]
    });
    write_table(out, &head, rows)
}

/// Writes one row per host, with the speed that it has under a seed.
pub fn write_hosts(out: impl Write, platform: &Platform, seed: u64) -> csv::Result<()> {
    let hosts = Hosts::new(platform, seed);
    let members = platform.groups.iter().flat_map(|it| (0..it.count).map(move |n| (it, n)));
    let rows = (0..).zip(members).map(|(host, (group, number))| {
        (
            host,
            text_cell(&group.host_name(number)),
            text_cell(&group.name),
            group.cores,
            hosts.speed(HostId(host)),
        )
    });
    write_table(out, &["host", "name", "group", "cores", "speed"], rows)
}

/// Writes one row per completed transfer.
pub fn write_transfers(out: impl Write, history: &History) -> csv::Result<()> {
    let rows = history.transfers.iter();
    let rows =
        rows.map(|it| (it.from.0, it.to.0, it.bytes, it.started.seconds(), it.finished.seconds()));
    write_table(out, &["sender", "receiver", "bytes", "started_s", "finished_s"], rows)
}

/// Writes one row per period in which a host was down, or used by its owner.
pub fn write_outages(out: impl Write, history: &History) -> csv::Result<()> {
    let rows = history.outages.iter().map(|it| {
        let kind = if it.kind == OutageKind::HostDown { "down" } else { "owner" };
        (it.host.0, kind, it.started.seconds(), it.finished.seconds())
    });
    write_table(out, &["host", "kind", "started_s", "finished_s"], rows)
}

/// Returns a name as a cell that spreadsheets show and do not evaluate. Some split cells at `;`.
pub(super) fn text_cell(name: &str) -> String {
    let name = printable(name);
    let parts = name.split(';').map(|part| {
        let is_formula = part.trim_start_matches([' ', '"']).starts_with(['=', '+', '-', '@']);
        let is_number = part.parse().is_ok_and(f64::is_finite);
        if is_formula && !is_number { format!("'{part}") } else { part.to_owned() }
    });
    Vec::from_iter(parts).join(";")
}

pub(super) fn write_table(
    out: impl Write,
    head: &[&str],
    mut rows: impl Iterator<Item = impl serde::Serialize>,
) -> csv::Result<()> {
    let mut writer = csv::Writer::from_writer(out);
    writer.write_record(head)?;
    rows.try_for_each(|row| writer.serialize(row))?;
    Ok(writer.flush()?)
}
