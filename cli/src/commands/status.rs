//! `mesh status`

use mesh_node::cache::CopyCounts;
use mesh_node::control::{NodeStatus, PeerStatus};
use mesh_protocol::sched::policy_name::PolicyNames;
use mesh_protocol::sched::sharing::Rest;
use serde_json::{Value, json};

use crate::args::JsonArgs;
use crate::error::CliError;
use crate::node::{members, no_node_error, node_status};
use crate::output::print_line;
use crate::text::{counted, size, time_until};

pub(crate) fn run(args: &JsonArgs) -> Result<(), CliError> {
    let Some(mut status) = node_status()? else {
        if args.json {
            return print_line(json!({ "running": false }));
        }
        return Err(no_node_error());
    };
    let details = members::details()?.unwrap_or_default();
    let rest = status.rest.take().filter(|_| status.held.is_some());
    status.held = rest.as_ref().map(|rest| rest.reason).or(status.held);
    if args.json {
        let mut json = json(&status);
        json["cores"]["held_detail"] = json!(rest.as_ref().and_then(|rest| rest.detail.as_ref()));
        json["cores"]["held_until_s"] = json!(rest.as_ref().and_then(|rest| rest.until_s));
        json["cores"]["frozen"] =
            json!(rest.is_some_and(|rest| rest.freezes && status.others_cores > 0));
        json["expires_s"] = json!(details.membership.expires_s);
        json["copies"] = json!({ "kept": details.copies.kept, "waiting": details.copies.waiting });
        json["warnings"] = json!(details.membership.warnings);
        return print_line(json);
    }
    let warnings = details.membership.warnings.iter().map(|warning| format!("warning: {warning}"));
    let CopyCounts { kept, waiting, .. } = details.copies;
    let copies = (kept + waiting > 0)
        .then(|| format!("copies: {} here, {waiting} to send or check", counted(kept, "result")));
    let connected = members::peers()?.members.iter().filter(|it| it.is_connected).count();
    lines(&status, connected, rest.as_ref())
        .into_iter()
        .chain(copies)
        .chain(warnings)
        .try_for_each(print_line)
}

/// Returns the words that follow the reason.
fn rest_details(rest: &Rest, has_guests: bool) -> String {
    let detail = rest.detail.as_ref().map(|detail| format!(" ({detail})"));
    let until = rest
        .until_s
        .map(|until_s| format!("; resumes in {}", time_until(until_s.saturating_add(59))));
    let frozen = (rest.freezes && has_guests).then(|| "; running ones are frozen".to_owned());
    [detail, frozen, until].into_iter().flatten().collect()
}

fn lines(status: &NodeStatus, connected: usize, rest: Option<&Rest>) -> Vec<String> {
    let NodeStatus { own, name, slots, given, own_cores, others_cores, .. } = status;
    let mut lines = vec![
        format!("{name} ({}){}", own.short(), super::peers::peculiarities(&status.profile)),
        format!(
            "cores: {own_cores} busy for own builds, {others_cores} for others; {slots} in all, {given} for others"
        ),
    ];
    lines.extend(
        status.revoked.map(|by| members::revocation_line(by, members::saved_membership().as_ref())),
    );
    let details = rest.map_or_default(|rest| rest_details(rest, *others_cores > 0));
    lines.extend(status.held.map(|it| format!("accepts no steps from others: {it}{details}")));
    lines.extend(status.metrics.map(|address| format!("metrics: http://{address}/metrics")));
    let policies = &status.policies;
    if *policies != PolicyNames::default() {
        let PolicyNames { placement, speculation } = policies;
        lines.push(format!("policies: placement {placement}, speculation {speculation}"));
    }
    lines.extend(work(status, connected));
    lines.extend(status.peers.iter().map(peer_line));
    lines
}

fn work(status: &NodeStatus, connected: usize) -> Vec<String> {
    let NodeStatus { builds, wanted, counts, .. } = status;
    let work = match (builds, wanted) {
        (0, 0) => "no build running".to_owned(),
        (_, 0) => format!("{} running", counted(builds, "build")),
        _ => format!(
            "{} running or waiting in {}",
            counted(wanted, "step"),
            counted(builds, "build")
        ),
    };
    let mut lines = vec![format!("connected to {}; {work}", counted(connected, "member"))];
    if counts.leased > 0 {
        lines.push(format!(
            "steps so far: {} assigned, {} retried, {} started twice, {} moved to a free machine",
            counts.leased, counts.put_back, counts.speculated, counts.moved
        ));
    }
    lines
}

fn peer_line(peer: &PeerStatus) -> String {
    let id = peer.peer.map_or_default(|it| it.short());
    let mut line = format!("  {id}  {}", peer.name.as_deref().unwrap_or("(not a member)"));
    if let Some((leases, cores)) = peer.works {
        line += &format!("  runs {leases} for us on {}", counted(cores, "core"));
    }
    if let Some((leases, cores)) = peer.served {
        line += &format!("  we run {leases} for it on {}", counted(cores, "core"));
    }
    if peer.succeeded + peer.failed > 0 {
        let seconds = peer.busy.us() as f64 / 1e6;
        line += &format!("  {} run, {} failed, {seconds:.1} s", peer.succeeded, peer.failed);
        line += &format!(", speed {:.2}", peer.speed_permille as f64 / 1000.0);
    }
    line += &format!("  received {}, sent {}", size(peer.received_bytes), size(peer.sent_bytes));
    if peer.sent_wire_bytes < peer.sent_bytes {
        line += &format!(" compressed to {}", size(peer.sent_wire_bytes));
    }
    if let Some(suspicion) = &peer.suspicion {
        line += &format!("  suspect: {suspicion}");
    }
    line
}

fn json(status: &NodeStatus) -> Value {
    json!({
        "running": true,
        "peer": status.own.to_string(),
        "name": status.name,
        "profile": status.profile,
        "revoked": status.revoked.is_some(),
        "metrics": status.metrics.map(|address| address.to_string()),
        "cores": {
            "all": status.slots, "given": status.given,
            "held": status.held.map(|reason| reason.to_string()),
            "own": status.own_cores, "others": status.others_cores,
        },
        "placement": status.policies.placement.name(),
        "speculation": status.policies.speculation.name(),
        "builds": status.builds,
        "leases": status.leases,
        "wanted": status.wanted,
        "leased": status.counts.leased,
        "put_back": status.counts.put_back,
        "speculated": status.counts.speculated,
        "moved": status.counts.moved,
        "wasted_ms": status.counts.wasted.ms(),
        "lookups": {
            "waiting": status.recalls_waiting,
            "dropped": status.recalls_dropped,
        },
        "records": {
            "published": status.records.published,
            "refused": status.records.refused,
            "kept": status.records.kept,
        },
        "peers": status.peers.iter().map(peer_json).collect::<Vec<_>>(),
    })
}

fn peer_json(peer: &PeerStatus) -> Value {
    let held = |held: Option<(u64, u32)>| {
        held.map(|(leases, cores)| json!({ "leases": leases, "cores": cores }))
    };
    json!({
        "peer": peer.peer.map(|peer| peer.to_string()),
        "name": peer.name,
        "works": held(peer.works),
        "served": held(peer.served),
        "succeeded": peer.succeeded,
        "failed": peer.failed,
        "busy_ms": peer.busy.ms(),
        "speed_permille": peer.speed_permille,
        "received_bytes": peer.received_bytes,
        "sent_bytes": peer.sent_bytes,
        "sent_wire_bytes": peer.sent_wire_bytes,
        "suspicion": peer.suspicion,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use mesh_node::control::{LeaseCounts, RecordCounts};
    use mesh_protocol::peer::PeerId;
    use mesh_protocol::sched::burst::Backlog;
    use mesh_protocol::sched::speculation::SpeculationName;
    use mesh_protocol::thunk::{Devices, Isolation};
    use mesh_protocol::time::Span;
    use mesh_protocol::wire::roster::Profile;

    #[test]
    fn a_status_has_a_line_for_each_peer() {
        let peer = PeerStatus {
            peer: Some(PeerId([0xab; 32])),
            name: Some("attic".to_owned()),
            works: Some((3, 2)),
            slots: 4,
            served: None,
            succeeded: 41,
            failed: 1,
            busy: Span::from_ms(12_340),
            speed_permille: 870,
            received_bytes: 2048,
            sent_bytes: 3 << 20,
            sent_wire_bytes: 1 << 20,
            suspicion: Some("it lied: false bytes".to_owned()),
        };
        let status = NodeStatus {
            own: PeerId([1; 32]),
            name: "desk".to_owned(),
            metrics: None,
            slots: 4,
            given: 2,
            revoked: None,
            held: None,
            rest: None,
            waiting: 0,
            own_runs: Default::default(),
            claims: (0, 0),
            served: Default::default(),
            traffic: [0; 3],
            own_cores: 1,
            others_cores: 0,
            policies: PolicyNames::default(),
            builds: 1,
            leases: 4,
            wanted: 9,
            backlog: Backlog::default(),
            profile: Profile {
                version: env!("CARGO_PKG_VERSION").to_owned(),
                isolation: Isolation::Sandbox,
                devices: Devices::default(),
            },
            counts: LeaseCounts {
                leased: 50,
                put_back: 2,
                speculated: 1,
                moved: 0,
                wasted: Span::ZERO,
            },
            recalls_waiting: 0,
            recalls_dropped: 0,
            records: RecordCounts { published: 7, refused: 0, kept: 12 },
            peers: vec![peer],
        };
        let expected = [
            "desk (0101010101010101)",
            "cores: 1 busy for own builds, 0 for others; 4 in all, 2 for others",
            "connected to 2 members; 9 steps running or waiting in 1 build",
            "steps so far: 50 assigned, 2 retried, 1 started twice, 0 moved to a free machine",
            concat!(
                "  abababababababab  attic  runs 3 for us on 2 cores  41 run, 1 failed, 12.3 s, ",
                "speed 0.87  received 2.0 KiB, sent 3.0 MiB compressed to 1.0 MiB  suspect: it lied: false bytes",
            ),
        ];
        assert_eq!(lines(&status, 2, None), expected);
        let policies = PolicyNames { speculation: SpeculationName::Late, ..PolicyNames::default() };
        let other = lines(&NodeStatus { policies, ..status }, 2, None);
        assert_eq!(other[2], "policies: placement critical-path, speculation late");
    }
}
