//! The page: a pure function of a sample.

use std::fmt;

use mesh_protocol::sched::sharing::SharingLimit;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric, prometheus_text};
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::registry::Registry;

use super::sample::Sample;
use crate::net::swarm::Presence;

/// Returns the page in the text format, version 0.0.4.
pub(super) fn page(sample: Sample) -> String {
    let (mut registry, mut page) = (Registry::default(), String::new());
    registry.register_collector(Box::new(sample));
    // Writing to a string does not fail.
    let _ = prometheus_text::encode(&mut page, &registry);
    page
}

impl Collector for Sample {
    fn encode(&self, encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let page = &mut Page(encoder);
        [members, cores, requester, worker, objects, team, durations]
            .iter()
            .try_for_each(|it| it(page, self))
    }
}

fn members(page: &mut Page<'_>, sample: &Sample) -> fmt::Result {
    let Sample { members: [all, connected], membership, status, .. } = sample;
    page.add(
        "mesh_start_time_seconds",
        "Start time, in seconds since 1970.",
        &ConstGauge::new(sample.start_s),
    )?;
    page.gauge("mesh_members", "Other known members.", *all as u64)?;
    page.gauge("mesh_members_connected", "Connected members.", *connected as u64)?;
    let suspected = status.peers.iter().filter(|it| it.suspicion.is_some()).count() as u64;
    page.gauge(
        "mesh_peers_suspected",
        "Peers that are avoided for a while because of failures or false data.",
        suspected,
    )?;
    if let Some(expires_s) = membership.expires_s {
        let help = "Expiry of the node's certificate, in seconds since 1970.";
        page.gauge("mesh_certificate_expiry_seconds", help, expires_s)?;
    }
    let others =
        membership.members.iter().filter(|it| it.is_expiring && it.presence != Presence::Absent);
    let help = "Certificates of this node and of others whose renewal is long overdue.";
    page.gauge(
        "mesh_certificates_expiring",
        help,
        others.count() as u64 + u64::from(membership.is_expiring),
    )?;
    page.gauge(
        "mesh_membership_warnings",
        "Warnings of mesh status.",
        membership.warnings.len() as u64,
    )
}

fn cores(page: &mut Page<'_>, Sample { status, .. }: &Sample) -> fmt::Result {
    page.gauge("mesh_slots", "Cores that mesh may use.", status.slots)?;
    page.gauge("mesh_slots_given", "Cores that others may use now.", status.given)?;
    let busy = [("own", status.own_cores), ("others", status.others_cores)];
    let busy = busy.map(|(work, cores)| ([("work", work)], ConstGauge::new(cores)));
    page.family("mesh_cores_busy", "Busy cores, by owner of the work.", busy)?;
    let reasons = [
        ("paused", SharingLimit::Paused),
        ("in_use", SharingLimit::InUse),
        ("on_battery", SharingLimit::OnBattery),
        ("disk_full", SharingLimit::DiskFull),
        ("no_isolation", SharingLimit::NoIsolation),
        ("outside_hours", SharingLimit::OutsideHours),
        ("low_memory", SharingLimit::LowMemory),
    ];
    let held = reasons.map(|(name, it)| {
        ([("reason", name)], ConstGauge::new(u64::from(status.held == Some(it))))
    });
    page.family("mesh_held_back", "1 if others may use no core for this reason.", held)
}

fn requester(page: &mut Page<'_>, Sample { status, .. }: &Sample) -> fmt::Result {
    page.gauge("mesh_builds", "Builds of this machine that use the node.", status.builds)?;
    page.gauge("mesh_thunks_wanted", "Steps that builds want to run.", status.backlog.thunks)?;
    page.gauge("mesh_leases", "Leases that run or wait.", status.leases)?;
    let workers = status.peers.iter().filter(|it| it.works.is_some()).count() as u64;
    page.gauge("mesh_workers", "Workers with a claim on this node.", workers)?;
    let counts = &status.counts;
    page.counter("mesh_leases_total", "Granted leases.", counts.leased)?;
    page.counter("mesh_leases_put_back_total", "Requeued leases.", counts.put_back)?;
    page.counter("mesh_leases_moved_total", "Leases moved to idle slots.", counts.moved)?;
    page.counter("mesh_leases_speculated_total", "Speculative copies.", counts.speculated)?;
    let wasted = ConstCounter::new(counts.wasted.us() as f64 / 1e6);
    page.add("mesh_wasted_seconds_total", "Time of useless copies.", &wasted)?;
    page.gauge("mesh_lookups_waiting", "Waiting look-ups.", status.recalls_waiting)?;
    page.counter("mesh_lookups_dropped_total", "Dropped look-ups.", status.recalls_dropped)?;
    let executed = ["here", "elsewhere"].into_iter().zip(status.own_runs).flat_map(|(at, runs)| {
        let outcomes = [("succeeded", runs.succeeded), ("failed", runs.failed)];
        outcomes
            .map(|(outcome, count)| ([("at", at), ("outcome", outcome)], ConstCounter::new(count)))
    });
    let help = "Steps of own builds that ran, by place. Failed: because of the machine.";
    page.family("mesh_own_executed_total", help, executed)
}

fn worker(page: &mut Page<'_>, Sample { status, .. }: &Sample) -> fmt::Result {
    page.gauge("mesh_requesters", "Claims of this node on others.", status.claims.0)?;
    page.gauge("mesh_leases_held", "Leases held from others.", status.claims.1)?;
    let served = status.served;
    let outcomes = [
        ("succeeded", served.succeeded),
        ("failed", served.failed),
        ("withdrawn", served.withdrawn),
    ];
    let executed =
        outcomes.map(|(outcome, count)| ([("outcome", outcome)], ConstCounter::new(count)));
    page.family("mesh_executed_total", "Steps that ran here for others, by outcome.", executed)
}

fn objects(page: &mut Page<'_>, sample: &Sample) -> fmt::Result {
    let [received, sent, on_wire] = sample.status.traffic;
    page.counter("mesh_received_bytes_total", "Received bytes of objects.", received)?;
    page.counter("mesh_sent_bytes_total", "Sent bytes of objects.", sent)?;
    page.counter("mesh_sent_wire_bytes_total", "Sent bytes after compression.", on_wire)?;
    let Some((objects, bytes)) = sample.store else { return Ok(()) };
    page.gauge("mesh_store_objects", "Objects in the store.", objects)?;
    page.gauge("mesh_store_bytes", "Size of the store in bytes.", bytes)
}

fn team(page: &mut Page<'_>, sample: &Sample) -> fmt::Result {
    let Some(team) = &sample.team else { return Ok(()) };
    page.gauge("mesh_team_members", "Members whose builds are counted.", team.members)?;
    page.gauge("mesh_team_steps_reused", "Steps of their builds from the cache.", team.reused)?;
    page.gauge("mesh_team_calls_uncacheable", "Calls that could not be cached.", team.uncacheable)?;
    let runs = team
        .causes()
        .into_iter()
        .map(|(cause, _, count)| ([("cause", cause)], ConstGauge::new(count)));
    page.family("mesh_team_steps_run", "Steps that ran, by cause.", runs)?;
    let Some(day) = team.first_day else { return Ok(()) };
    let help = "Day of the oldest copy, in seconds since 1970.";
    page.gauge("mesh_team_oldest_copy_timestamp_seconds", help, u64::from(day) * 86_400)
}

fn durations(page: &mut Page<'_>, Sample { durations: all, .. }: &Sample) -> fmt::Result {
    page.add("mesh_queue_seconds", "Time that own steps waited for a lease.", &all.queue.0)?;
    page.add("mesh_own_run_seconds", "Run time of own steps, anywhere.", &all.own_runs.0)?;
    page.add("mesh_served_run_seconds", "Run time of others' steps here.", &all.served_runs.0)?;
    let help = "Time that own leases spent on the transfer of inputs and outputs.";
    page.add("mesh_transfer_seconds", help, &all.transfers.0)
}

struct Page<'a>(DescriptorEncoder<'a>);

impl Page<'_> {
    fn add(&mut self, name: &str, help: &str, metric: &impl EncodeMetric) -> fmt::Result {
        metric.encode(self.0.encode_descriptor(
            name.trim_suffix("_total"),
            help,
            None,
            metric.metric_type(),
        )?)
    }

    fn gauge(&mut self, name: &str, help: &str, value: impl Into<u64>) -> fmt::Result {
        self.add(name, help, &ConstGauge::new(value.into()))
    }

    fn counter(&mut self, name: &str, help: &str, value: u64) -> fmt::Result {
        self.add(name, help, &ConstCounter::new(value))
    }

    fn family<const LABELS: usize, M: EncodeMetric>(
        &mut self,
        name: &str,
        help: &str,
        all: impl IntoIterator<Item = ([(&'static str, &'static str); LABELS], M)>,
    ) -> fmt::Result {
        let all = Vec::from_iter(all);
        let Some((_, first)) = all.first() else { return Ok(()) };
        let mut family = self.0.encode_descriptor(
            name.trim_suffix("_total"),
            help,
            None,
            first.metric_type(),
        )?;
        all.iter().try_for_each(|(labels, metric)| metric.encode(family.encode_family(labels)?))
    }
}

#[cfg(test)]
mod tests {
    use mesh_protocol::peer::PeerId;
    use mesh_protocol::thunk::Isolation;
    use mesh_protocol::time::Span;
    use mesh_protocol::wire::roster::Profile;

    use super::*;
    use crate::leasing::JobCounts;
    use crate::net::swarm::MembershipDetails;
    use crate::status::NodeStatus;
    use mesh_protocol::wire::cache_use::CacheUse;

    fn sample() -> Sample {
        let status = NodeStatus {
            held: Some(SharingLimit::InUse),
            slots: 4,
            own_cores: 1,
            others_cores: 2,
            claims: (1, 3),
            served: JobCounts { succeeded: 41, failed: 1, withdrawn: 2 },
            traffic: [2048, 1 << 40, 1 << 39],
            own: PeerId([1; 32]),
            name: String::new(),
            metrics: None,
            given: 0,
            rest: None,
            revoked: None,
            policies: Default::default(),
            builds: 0,
            leases: 0,
            wanted: 0,
            waiting: 0,
            own_runs: Default::default(),
            backlog: Default::default(),
            profile: Profile {
                version: String::new(),
                isolation: Isolation::Sandbox,
                devices: Default::default(),
            },
            counts: Default::default(),
            recalls_waiting: 0,
            recalls_dropped: 0,
            records: Default::default(),
            peers: Vec::new(),
        };
        let membership = MembershipDetails {
            expires_s: Some(1_730_000_000),
            is_expiring: true,
            warnings: vec![String::new(); 2],
            ..MembershipDetails::default()
        };
        let (start_s, durations, store) = (1_700_000_000.5, Default::default(), Some((7, 700)));
        Sample { status, start_s, members: [5, 2], membership, durations, store, team: None }
    }

    #[test]
    fn a_page_is_in_the_text_format() {
        let first = sample();
        for ms in [0, 25, 26, 7_200_000] {
            first.durations.queue.record(Span::from_ms(ms));
        }
        insta::assert_snapshot!(page(first));
        let mut team = CacheUse::default();
        (team.executed, team.misses[2]) = (5, 3);
        let other = page(Sample { store: None, team: Some(team), ..sample() });
        assert!(!other.contains("mesh_store"));
        assert!(
            other.contains(
                "run{cause=\"system\"} 3\nmesh_team_steps_run{cause=\"not_compared\"} 2\n"
            )
        );
    }
}
