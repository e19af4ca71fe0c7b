//! `mesh sim replay`: simulates a recorded build on other machines.

use std::fs;

use mesh_simulations::experiment::{Measured, Replay, Scenario};
use mesh_simulations::workload::RecordedBuild;
use serde_json::{Value, json};

use super::{counted, figure, results, seeds};
use crate::args::SimReplayArgs;
use crate::error::CliError;
use crate::stderr;

pub(super) fn run(args: &SimReplayArgs) -> Result<(), CliError> {
    // Reports a missing file with its own exit code.
    fs::metadata(&args.trace).map_err(CliError::io(&args.trace))?;
    let replay = Replay {
        hosts: args.hosts,
        bandwidth: args.bandwidth.as_deref().unwrap_or("1 Gbit/s"),
        latency: args.latency.as_deref().unwrap_or("1 ms"),
        policy: &args.policy,
    };
    let measured =
        Measured { bandwidth: args.bandwidth.is_none(), latency: args.latency.is_none() };
    let (mut document, trace) = replay.measured(&args.trace, measured)?;
    let (recorded, mesh) = (trace.recorded(), trace.mesh());
    for setting in &args.settings.set {
        document.set(setting)?;
    }
    let mut scenario = Scenario::read(&document)?;
    let notes = recorded.omissions();
    // The notes are printed below, and the user has not written these keys.
    let is_default = |key: &str| !args.settings.set.iter().any(|setting| setting.starts_with(key));
    scenario.warnings.retain(|warning| {
        let is_generated = ["policy.estimates", "policy.ahead"]
            .iter()
            .any(|key| warning.starts_with(key) && is_default(key));
        !is_generated && !notes.iter().any(|note| warning.ends_with(note))
    });
    let cores_here = if mesh.runs_here { recorded.slots } else { 0 };
    let cores =
        mesh.members.iter().map(|member| member.cores).fold(cores_here, u32::saturating_add);
    stderr::write_line(format_args!(
        "recorded: {} in {} s on {} of {}",
        counted(recorded.runs, "run"),
        figure(recorded.makespan_s),
        counted(cores, "core"),
        counted(mesh.members.len() + usize::from(mesh.runs_here), "machine")
    ));
    notes.iter().for_each(|note| stderr::write_line(format_args!("note: {note}")));
    let seeds = seeds(&scenario, &args.settings);
    let mut json = json!({ "recorded": recorded_json(&recorded), "notes": notes });
    json["recorded"]["members"] = json!(mesh.members.len());
    results::report(&args.output, (&document, &scenario, &seeds), json)
}

fn recorded_json(recorded: &RecordedBuild) -> Value {
    json!({
        "runs": recorded.runs,
        "slots": recorded.slots,
        "makespan_s": recorded.makespan_s,
        "start_s": recorded.start_s,
        "failed": recorded.failed,
        "aborted": recorded.aborted,
        "elsewhere": recorded.elsewhere,
        "reused": recorded.reused,
        "local": recorded.local,
    })
}
