//! Workers as the pods of an indexed Job: its definition, and the reasons why its pods do not run.

use std::collections::BTreeMap;
use std::sync::Arc;

use mesh_protocol::thunk::Isolation;
use serde_json::{Value, json};

use super::inquiry::{Obstacle, Obstacles, Question, run_briefly};
use super::order::{MEMORY_PER_SLOT, Order, join_arguments, mebibytes, words};
use super::output::{to_accept, with_error};
use crate::args::BurstArgs;
use crate::commands::image::ARCHITECTURE;
use crate::environment::TICKET_VARIABLE;
use crate::json::{items, text};

/// Annotation of a pod with its index in the Job.
const INDEX: &str = "batch.kubernetes.io/job-completion-index";

/// Reasons for which a container waits during every start.
const USUAL_WAITS: [&str; 2] = ["ContainerCreating", "PodInitializing"];

/// Time for which a finished Job stays, and by which it may outlast its workers, in seconds.
const LINGER_S: u64 = 60;

/// Returns the Job, in JSON.
pub(super) fn job(order: &Order<'_>, args: &BurstArgs) -> String {
    let memory = args.memory.unwrap_or(u64::from(args.slots) * MEMORY_PER_SLOT);
    // Since Kubernetes 1.28, a container that exceeds its limit loses all processes. The node has no control groups
    // there, and limits each thunk by itself. It keeps an eighth.
    let of_thunk = memory / 8 * 7 / u64::from(args.slots);
    let name = format!("{}-$(JOB_COMPLETION_INDEX)", order.name);
    // A quota refuses pods without the requests or limits that it counts.
    let resources =
        json!({"cpu": args.slots.to_string(), "memory": format!("{}Mi", mebibytes(memory))});
    let security = match order.accepted {
        // The Pod Security Standard `restricted`.
        Isolation::Mapped => json!({
            "allowPrivilegeEscalation": false,
            "capabilities": {"drop": ["ALL"]},
            "runAsNonRoot": true,
            "runAsUser": 1000,
            "seccompProfile": {"type": "RuntimeDefault"},
        }),
        // CRI-O does not grant it by default.
        _ => json!({"allowPrivilegeEscalation": false, "capabilities": {"add": ["SYS_CHROOT"]}}),
    };
    let container = json!({
        "name": "worker",
        "image": args.image,
        "imagePullPolicy": if may_change(&args.image) { "Always" } else { "IfNotPresent" },
        "args": join_arguments(args, Some(&name), Some(of_thunk)),
        "env": [{"name": TICKET_VARIABLE, "value": order.ticket}],
        "resources": {"requests": resources, "limits": resources},
        "securityContext": security,
        // An image from a Dockerfile has a /tmp of root.
        "volumeMounts": [{"name": "tmp", "mountPath": "/tmp"}],
        "terminationMessagePolicy": "FallbackToLogsOnError",
    });
    let pod = json!({
        "restartPolicy": "Never",
        "automountServiceAccountToken": false,
        "nodeSelector": {"kubernetes.io/os": "linux", "kubernetes.io/arch": ARCHITECTURE},
        "containers": [container],
        "volumes": [{"name": "tmp", "emptyDir": {}}],
    });
    let life = args.target.start_timeout(args.max_lifetime) + args.max_lifetime;
    let job = json!({
        "apiVersion": "batch/v1",
        "kind": "Job",
        "metadata": {"name": order.name},
        "spec": {
            "completionMode": "Indexed",
            "completions": order.count,
            "parallelism": order.count,
            "backoffLimitPerIndex": 0,
            // Pods that never start would outlast a burst that was killed.
            "activeDeadlineSeconds": life.s() + LINGER_S,
            "ttlSecondsAfterFinished": LINGER_S,
            "template": {"spec": pod},
        },
    });
    format!("{job:#}\n")
}

/// Returns true for the latest image in a registry. One without a registry may have been loaded into the nodes.
fn may_change(image: &str) -> bool {
    let Some((host, path)) = image.split_once('/') else { return false };
    host.contains(['.', ':']) && (path.ends_with(":latest") || !path.contains(':'))
}

/// Returns the command that deletes a Job with its pods.
pub(super) fn cancel(name: &str, options: &[String]) -> Vec<String> {
    words(&["kubectl", "delete", "--wait=false", "--ignore-not-found", "job", name], options)
}

/// Returns the question for the pods of a Job.
pub(super) fn question(name: &str, count: u64, options: &[String]) -> Question {
    let get =
        |kind, filter: &str| words(&["kubectl", "get", kind, filter, "--output=json"], options);
    let pods = get("pods", &format!("--selector=job-name={name}"));
    let (events, name) = (get("events", "--field-selector=type=Warning"), name.to_owned());
    let list = |words: &[String]| {
        let list = serde_json::from_str::<Value>(&run_briefly(words)?);
        list.map_err(|error| format!("kubectl printed no list: {error}"))
    };
    Arc::new(move || {
        // Events first: a pod that appears in between makes the refusal of an earlier one obsolete.
        let (events, pods) = (list(&events), list(&pods)?);
        match events {
            Err(error) if items(&pods["items"]).is_empty() => Err(error),
            // A role may allow pods but not events.
            events => Ok(obstacles(&name, count, &pods, &events.unwrap_or_default())),
        }
    })
}

/// Returns the obstacles that the lists of a Job's pods and of all warnings show.
fn obstacles(job: &str, count: u64, pods: &Value, events: &Value) -> Obstacles {
    let mut events = Vec::from_iter(items(&events["items"]));
    events.sort_by_key(|event| text(&event["lastTimestamp"]));
    let warnings: BTreeMap<&str, &Value> =
        events.into_iter().map(|event| (text(&event["involvedObject"]["name"]), event)).collect();
    let index = |pod: &Value| text(&pod["metadata"]["annotations"][INDEX]).parse().ok();
    let pods: BTreeMap<u64, &Value> =
        items(&pods["items"]).iter().filter_map(|pod| Some((index(pod)?, pod))).collect();
    let refusal = warnings.get(job).map(|event| of_job(event));
    let of_index = |index| match pods.get(&index) {
        Some(pod) => of_pod(pod, warnings.get(text(&pod["metadata"]["name"])).copied()),
        None => refusal.clone(),
    };
    (0..count).filter_map(|index| Some((index, of_index(index)?))).collect()
}

fn of_job(warning: &Value) -> Obstacle {
    // The name of the pod differs in each attempt.
    let message = text(&warning["message"]);
    let reason = match message.split_once("is forbidden: ") {
        Some((_, cause)) if cause.starts_with("violates PodSecurity \"restricted") => {
            let remedy = to_accept(Isolation::Mapped);
            format!(
                "its pod is forbidden: violates PodSecurity `restricted`, which allows only the isolation `mapped`; {remedy}"
            )
        }
        Some((_, cause)) => format!("its pod is forbidden: {cause}"),
        None => described(warning),
    };
    match message.contains("exceeded quota") {
        true => Obstacle::Waiting(reason),
        false => Obstacle::Refused(reason),
    }
}

fn of_pod(pod: &Value, warning: Option<&Value>) -> Option<Obstacle> {
    let status = &pod["status"];
    let state = &status["containerStatuses"][0]["state"];
    let (waiting, ended) = (&state["waiting"], &state["terminated"]);
    match text(&status["phase"]) {
        "Failed" if ended.is_object() && status["reason"].is_null() => {
            let (code, reason) = (&ended["exitCode"], text(&ended["reason"]));
            let event = format!("its container ended with status {code} ({reason})");
            Some(Obstacle::Failed(with_error(event, text(&ended["message"]))))
        }
        "Failed" => Some(Obstacle::Failed(format!("its pod failed: {}", described(status)))),
        "Pending" if waiting.is_object() && !USUAL_WAITS.contains(&text(&waiting["reason"])) => {
            // While the kubelet backs off, only its event has the answer of the registry.
            let cause = warning.filter(|it| text(&it["message"]).starts_with("Failed to pull"));
            let cause = described(cause.unwrap_or(waiting));
            Some(Obstacle::Refused(format!("its container cannot start: {cause}")))
        }
        "Pending" => {
            let is_unplaced = |it: &&Value| it["type"] == "PodScheduled" && it["status"] == "False";
            let cause = items(&status["conditions"]).iter().find(is_unplaced).or(warning)?;
            Some(Obstacle::Waiting(format!("its pod is pending: {}", described(cause))))
        }
        _ => None,
    }
}

/// Returns the reason and the message of a status, a condition or an event.
fn described(object: &Value) -> String {
    let parts = [text(&object["reason"]), text(&object["message"])];
    match Vec::from_iter(parts.into_iter().filter(|part| !part.is_empty())) {
        parts if parts.is_empty() => "Kubernetes names no reason".to_owned(),
        parts => parts.join(": "),
    }
}
