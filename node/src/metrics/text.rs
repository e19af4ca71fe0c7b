//! The page: a pure function of a sample.

use std::fmt::{Display, Write};

use mesh_node_work::histogram::Histogram;
use mesh_protocol::sched::sharing::SharingLimit;
use mesh_protocol::time::Span;
use mesh_protocol::wire::cache_use::CacheUse;

use super::sample::Sample;

/// Labels of a line, as written between the braces, and its value.
type Line = (&'static str, f64);

/// Returns the page in the text format, version 0.0.4.
pub(super) fn page(sample: &Sample) -> String {
    let mut page = Page::default();
    members(&mut page, sample);
    cores(&mut page, sample);
    requester(&mut page, sample);
    worker(&mut page, sample);
    objects(&mut page, sample);
    sample.team.iter().for_each(|it| team(&mut page, it));
    durations(&mut page, sample);
    page.0
}

fn members(page: &mut Page, sample: &Sample) {
    page.gauge("mesh_start_time_seconds", "Start time, in seconds since 1970.", sample.start_s);
    page.gauge("mesh_members", "Other known members.", sample.members);
    page.gauge("mesh_members_connected", "Connected members.", sample.connected);
    page.gauge(
        "mesh_peers_suspected",
        "Peers that are avoided for a while because of failures or false data.",
        sample.suspected,
    );
    if let Some(expires_s) = sample.expires_s {
        let help = "Expiry of the node's certificate, in seconds since 1970.";
        page.gauge("mesh_certificate_expiry_seconds", help, expires_s);
    }
    let help = "Certificates of this node and of others whose renewal is long overdue.";
    page.gauge("mesh_certificates_expiring", help, sample.expiring);
    page.gauge("mesh_membership_warnings", "Warnings of mesh status.", sample.warnings);
}

fn cores(page: &mut Page, sample: &Sample) {
    let status = &sample.status;
    page.gauge("mesh_slots", "Cores that mesh may use.", status.slots.0);
    page.gauge("mesh_slots_given", "Cores that others may use now.", status.slots.1);
    let busy = [
        ("work=\"own\"", f64::from(status.cores.0)),
        ("work=\"others\"", f64::from(status.cores.1)),
    ];
    page.lines("mesh_cores_busy", "gauge", "Busy cores, by owner of the work.", &busy);
    let reasons = [
        ("reason=\"paused\"", SharingLimit::Paused),
        ("reason=\"in_use\"", SharingLimit::InUse),
        ("reason=\"on_battery\"", SharingLimit::OnBattery),
        ("reason=\"disk_full\"", SharingLimit::DiskFull),
        ("reason=\"no_isolation\"", SharingLimit::NoIsolation),
        ("reason=\"outside_hours\"", SharingLimit::OutsideHours),
        ("reason=\"low_memory\"", SharingLimit::LowMemory),
    ];
    let held = reasons.map(|(label, reason)| (label, flag(sample.held == Some(reason))));
    page.lines("mesh_held_back", "gauge", "1 if others may use no core for this reason.", &held);
}

fn requester(page: &mut Page, sample: &Sample) {
    let status = &sample.status;
    page.gauge("mesh_builds", "Builds of this machine that use the node.", status.builds as f64);
    page.gauge(
        "mesh_thunks_wanted",
        "Steps that builds want to run.",
        status.backlog.thunks as f64,
    );
    page.gauge("mesh_leases", "Leases that run or wait.", status.leases.0 as f64);
    page.gauge("mesh_workers", "Workers with a claim on this node.", status.workers.len() as f64);
    let counts = &status.counts;
    page.counter("mesh_leases_total", "Granted leases.", counts.leased as f64);
    page.counter("mesh_leases_put_back_total", "Requeued leases.", counts.requeued as f64);
    page.counter("mesh_leases_moved_total", "Leases moved to idle slots.", counts.moved as f64);
    page.counter("mesh_leases_speculated_total", "Speculative copies.", counts.speculated as f64);
    page.counter("mesh_wasted_seconds_total", "Time of useless copies.", seconds(counts.wasted));
    let recalls = &status.recalls;
    page.gauge("mesh_lookups_waiting", "Waiting look-ups.", recalls.waiting as f64);
    page.counter("mesh_lookups_dropped_total", "Dropped look-ups.", recalls.dropped as f64);
    let sums = |own: bool| {
        let scores = status.scores.iter().filter(move |(peer, _)| peer.is_none() == own);
        scores.fold((0, 0), |(succeeded, failed), (_, score)| {
            (succeeded + score.succeeded, failed + score.failed)
        })
    };
    let (here, elsewhere) = (sums(true), sums(false));
    let executed = [
        ("at=\"here\",outcome=\"succeeded\"", here.0 as f64),
        ("at=\"here\",outcome=\"failed\"", here.1 as f64),
        ("at=\"elsewhere\",outcome=\"succeeded\"", elsewhere.0 as f64),
        ("at=\"elsewhere\",outcome=\"failed\"", elsewhere.1 as f64),
    ];
    let help = "Steps of own builds that ran, by place. Failed: because of the machine.";
    page.lines("mesh_own_executed_total", "counter", help, &executed);
}

fn worker(page: &mut Page, sample: &Sample) {
    let status = &sample.status;
    page.gauge("mesh_requesters", "Claims of this node on others.", status.jobs.1 as f64);
    page.gauge("mesh_leases_held", "Leases held from others.", status.jobs.0 as f64);
    let executed = [
        ("outcome=\"succeeded\"", status.ended.succeeded as f64),
        ("outcome=\"failed\"", status.ended.failed as f64),
        ("outcome=\"withdrawn\"", status.ended.withdrawn as f64),
    ];
    let help = "Steps that ran here for others, by outcome.";
    page.lines("mesh_executed_total", "counter", help, &executed);
}

fn objects(page: &mut Page, sample: &Sample) {
    page.counter("mesh_received_bytes_total", "Received bytes of objects.", sample.received_bytes);
    page.counter("mesh_sent_bytes_total", "Sent bytes of objects.", sample.sent_bytes);
    let help = "Sent bytes after compression.";
    page.counter("mesh_sent_wire_bytes_total", help, sample.sent_wire_bytes);
    if let Some((objects, bytes)) = sample.store {
        page.gauge("mesh_store_objects", "Objects in the store.", objects as f64);
        page.gauge("mesh_store_bytes", "Size of the store in bytes.", bytes as f64);
    }
}

fn team(page: &mut Page, team: &CacheUse) {
    page.gauge("mesh_team_members", "Members whose builds are counted.", team.members as f64);
    page.gauge(
        "mesh_team_steps_reused",
        "Steps of their builds from the cache.",
        team.reused as f64,
    );
    page.gauge(
        "mesh_team_calls_uncacheable",
        "Calls that could not be cached.",
        team.uncacheable as f64,
    );
    page.lines("mesh_team_steps_run", "gauge", "Steps that ran, by cause.", &[]);
    for (cause, _, count) in team.causes() {
        page.line(format_args!("mesh_team_steps_run{{cause=\"{cause}\"}} {count}"));
    }
    if let Some(day) = team.first_day {
        let help = "Day of the oldest copy, in seconds since 1970.";
        page.gauge("mesh_team_oldest_copy_timestamp_seconds", help, f64::from(day) * 86_400.0);
    }
}

fn durations(page: &mut Page, sample: &Sample) {
    let all = &sample.status.durations;
    page.histogram("mesh_queue_seconds", "Time that own steps waited for a lease.", &all.queue);
    page.histogram("mesh_own_run_seconds", "Run time of own steps, anywhere.", &all.own_runs);
    page.histogram("mesh_served_run_seconds", "Run time of others' steps here.", &all.served_runs);
    let help = "Time that own leases spent on the transfer of inputs and outputs.";
    page.histogram("mesh_transfer_seconds", help, &all.transfers);
}

#[derive(Default)]
struct Page(String);

impl Page {
    fn gauge(&mut self, name: &str, help: &str, value: impl Into<f64>) {
        self.lines(name, "gauge", help, &[("", value.into())]);
    }

    fn counter(&mut self, name: &str, help: &str, value: impl Into<f64>) {
        self.lines(name, "counter", help, &[("", value.into())]);
    }

    fn histogram(&mut self, name: &str, help: &str, histogram: &Histogram) {
        self.lines(name, "histogram", help, &[]);
        for (bound, count) in histogram.buckets() {
            self.line(format_args!("{name}_bucket{{le=\"{}\"}} {count}", seconds(bound)));
        }
        self.line(format_args!("{name}_bucket{{le=\"+Inf\"}} {}", histogram.count()));
        self.line(format_args!("{name}_sum {}", seconds(histogram.sum)));
        self.line(format_args!("{name}_count {}", histogram.count()));
    }

    fn lines(&mut self, name: &str, kind: &str, help: &str, lines: &[Line]) {
        self.line(format_args!("# HELP {name} {help}"));
        self.line(format_args!("# TYPE {name} {kind}"));
        for (labels, value) in lines {
            match labels.is_empty() {
                true => self.line(format_args!("{name} {value}")),
                false => self.line(format_args!("{name}{{{labels}}} {value}")),
            }
        }
    }

    fn line(&mut self, line: impl Display) {
        // Writing to a string does not fail.
        let _ = writeln!(self.0, "{line}");
    }
}

fn flag(is_so: bool) -> f64 {
    f64::from(u8::from(is_so))
}

fn seconds(span: Span) -> f64 {
    span.us() as f64 / 1e6
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::leasing::{JobCounts, LeasingStatus};
    use mesh_node_work::histogram::Durations;

    #[test]
    fn a_page_is_in_the_text_format() {
        let mut durations = Durations::default();
        for ms in [0, 25, 26, 7_200_000] {
            durations.queue.record(Span::from_ms(ms));
        }
        let status = LeasingStatus {
            durations,
            slots: (4, 0),
            cores: (1, 2),
            jobs: (3, 1),
            ended: JobCounts { succeeded: 41, failed: 1, withdrawn: 2 },
            ..LeasingStatus::default()
        };
        let sample = Sample {
            start_s: 1_700_000_000.5,
            members: 5.0,
            connected: 2.0,
            suspected: 0.0,
            expires_s: Some(1_730_000_000.0),
            expiring: 1.0,
            warnings: 2.0,
            held: Some(SharingLimit::InUse),
            status,
            received_bytes: 2048.0,
            sent_bytes: (1_u64 << 40) as f64,
            sent_wire_bytes: (1_u64 << 39) as f64,
            store: Some((7, 700)),
            team: None,
        };
        insta::assert_snapshot!(page(&sample));
        let mut team = CacheUse::default();
        (team.executed, team.misses[2]) = (5, 3);
        let other = page(&Sample { store: None, team: Some(team), ..sample });
        assert!(!other.contains("mesh_store"));
        assert!(
            other.contains(
                "run{cause=\"system\"} 3\nmesh_team_steps_run{cause=\"not_compared\"} 2\n"
            )
        );
    }
}
