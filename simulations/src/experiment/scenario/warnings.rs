//! Warnings about settings that have no effect in their scenario, or that bias its results.

use super::Scenario;
use crate::config::Section;
use crate::mesh::TaskKind;
use crate::network::Model;
use crate::platform::{CacheState, Churn, down_share};
use crate::policy::{PolicyChoice, PolicyName};
use crate::simulation::{DataModel, TransferStart};
use crate::workload::{Graph, ObjectId, ObjectOrigin};

/// Returns a warning for each such setting. `policy` is the table `[policy]`.
pub(super) fn unused_settings(scenario: &Scenario, policy: &Section<'_>) -> Vec<String> {
    let mut warnings = Vec::new();
    let mut warn =
        |key: &str, reason: &str| warnings.push(format!("{key} has no effect: {reason}"));
    if let PolicyChoice::Named(name) = scenario.policy {
        use PolicyName::{Delay, Easy, Fcfs, Fifo, Lifo, Locality, PowerOfTwo, Random, Stealing};
        let has_queues = matches!(name, Stealing(_) | PowerOfTwo(_) | Fcfs | Easy);
        let is_blind = (has_queues && name != Easy)
            || matches!(name, Fifo | Lifo | Random | Locality | Delay(_));
        let is_protocol = scenario.protocol.is_some();
        if policy.has("estimates") && is_protocol {
            warn("policy.estimates", "in the protocol, nodes learn run times from receipts");
        } else if policy.has("estimates") && is_blind {
            warn("policy.estimates", "this policy uses no run times");
        }
        if policy.has("ahead") && is_protocol {
            warn("policy.ahead", "in the protocol, workers choose how many leases they prefetch");
        } else if scenario.ahead > 0 && has_queues {
            warn("policy.ahead", "this policy has its own queues");
        }
    }
    let is_planned =
        matches!(scenario.policy, PolicyChoice::Named(PolicyName::Heft | PolicyName::Peft));
    if scenario.transfers == TransferStart::Early {
        if scenario.protocol.is_some() {
            warn("policy.transfers", "in the protocol, workers fetch the inputs of their leases");
        } else if !is_planned && matches!(scenario.policy, PolicyChoice::Named(_)) {
            warn("policy.transfers", "this policy chooses a host only when a task is ready");
        }
    }
    let is_fast = scenario.protocol.is_none() && scenario.network == Model::Constant;
    if is_fast && scenario.platform.simgrid.tcp.is_some() {
        warn(
            "the sharing of platform.network",
            "transfers share links only with fidelity = \"flow\"",
        );
    }
    let groups = &scenario.platform.groups;
    if policy.has("confirm") && groups.iter().all(|group| group.tickets.is_none()) {
        warn("policy.confirm", "there are no volunteers");
    }
    for (at, group) in groups.iter().enumerate() {
        let key = |key: &str| format!("platform.hosts.{at}.{key}");
        if at == scenario.home && !scenario.workload.is_batch() {
            let of_workers = [
                ("churn", group.churn.is_some()),
                ("owner", group.owner.is_some()),
                ("liars", group.liars.is_some()),
                ("store", group.store.is_some()),
                ("role", group.tickets.is_some()),
            ];
            for (name, _) in of_workers.into_iter().filter(|(_, is_set)| *is_set) {
                warn(
                    &format!("{} on the hosts from which users submit", key(name)),
                    "only other hosts use it",
                );
            }
        }
        if at != scenario.home
            && group.tickets.is_some()
            && scenario.protocol.as_ref().is_some_and(|it| it.task_kind == TaskKind::Commands)
        {
            warn(&format!("platform.hosts.{at}"), "volunteers get no commands");
        }
        if scenario.data == DataModel::Edges && group.cache != CacheState::Cold {
            warn(&key("cache"), "with data = \"edges\", every host has all sources");
        }
        if group.uplink.is_some() && groups.len() == 1 {
            warn(&key("uplink"), "there is no other group");
        }
    }
    for at in 0..scenario.platform.machines.len() {
        if groups.iter().all(|group| group.machine != Some(at)) {
            warn(&format!("platform.machines.{at}"), "no group of hosts names this machine");
        }
    }
    if is_planned && scenario.workload.has_wide_tasks() {
        warnings.push("policy.name: the plan reserves one core for each task; tasks with more cores wait for them".to_owned());
    }
    warnings
}

/// Returns a warning for each random `churn` and `owner` that starts outside its steady state.
pub(super) fn unsteady_starts(scenario: &Scenario) -> Vec<String> {
    let mut warnings = Vec::new();
    for (at, group) in scenario.platform.groups.iter().enumerate() {
        if at == scenario.home && group.count == 1 && !scenario.workload.is_batch() {
            continue;
        }
        for (key, churn, first, later) in
            [("churn", &group.churn, "up", "down"), ("owner", &group.owner, "idle", "in use")]
        {
            if let Some(Churn::Random { up, down }) = churn {
                warnings.push(format!(
                    "{key} of the group {:?}: all hosts are {first} at the start, but {later} {:.1} % \
                     of the time in the long run; {key}.steady = true starts them in that state",
                    group.name,
                    100.0 * down_share(up, down)
                ));
            }
        }
    }
    warnings
}

/// Returns a warning if a graph has data that `data = "edges"` does not move.
pub(super) fn ignored_by_edges(graph: &Graph) -> Option<String> {
    let objects = (0..).map(ObjectId).zip(graph.objects());
    let mut ignored = objects.filter(|(id, object)| {
        !matches!(object.origin, ObjectOrigin::Product(_)) || graph.consumers(*id).is_empty()
    });
    ignored.any(|(_, object)| object.bytes > 0).then(|| {
        "with data = \"edges\", only data between tasks travel: the inputs and results of the workload do not".to_owned()
    })
}
