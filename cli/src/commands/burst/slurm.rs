//! Workers as the tasks of an array of Slurm: its script, its cancellation, and the reasons why its tasks do not run.

use std::sync::Arc;

use super::inquiry::{Obstacle, Question, run_briefly};
use super::order::{MEMORY_PER_SLOT, Order, join_arguments, mebibytes, words};
use crate::args::BurstArgs;
use crate::environment::TICKET_VARIABLE;
use crate::text::line_of;

/// Options and variables of sbatch that request memory. Two different ones are an error.
const MEMORY_OPTIONS: [&str; 3] = ["--mem", "--mem-per-cpu", "--mem-per-gpu"];
const MEMORY_VARIABLES: [&str; 3] =
    ["SBATCH_MEM_PER_NODE", "SBATCH_MEM_PER_CPU", "SBATCH_MEM_PER_GPU"];

/// Parts of the errors with which sbatch refuses a request for memory.
const MEMORY_ERRORS: [&str; 2] = ["Memory specification can not", "Memory required by task"];

/// Parts of the reasons for which a task would wait forever (squeue(1), "Job reason codes").
const HOPELESS: [&str; 9] = [
    "PartitionConfig",
    "PartitionNodeLimit",
    "PartitionTimeLimit",
    "BadConstraints",
    "Invalid",
    "NeverSatisfied",
    "NotAllowed",
    "PerJob",
    "launch failed",
];

/// States of a task that has ended without success.
const FAILURES: [&str; 8] = [
    "BOOT_FAIL",
    "CANCELLED",
    "DEADLINE",
    "FAILED",
    "NODE_FAIL",
    "OUT_OF_MEMORY",
    "PREEMPTED",
    "TIMEOUT",
];

/// Returns the command that submits a script. It must print the id of the job.
pub(super) fn submit(options: &[String]) -> Vec<String> {
    let mut words = words(&["sbatch", "--wait"], options);
    words.retain(|word| word != "--quiet" && word != "-Q");
    words
}

/// Returns the script of the array.
///
/// The cluster may share no file system with this machine. A worker's error therefore travels in the comment of its
/// task. `scancel` signals all processes, and the step ends with the shell, so the shell has to outlive the worker.
pub(super) fn script(order: &Order<'_>, args: &BurstArgs) -> String {
    let Order { name, count, ticket, .. } = order;
    let usual = u64::from(args.slots) * MEMORY_PER_SLOT;
    let memory = args.memory.or(order.requests_memory.then_some(usual));
    let request = memory.filter(|_| !has_memory_option(&args.options));
    let own = || std::env::current_exe().unwrap_or_else(|_| "mesh".into()).display().to_string();
    let program = vec![args.program.clone().unwrap_or_else(own)];
    let command = line_of(&[program, join_arguments(args, None, args.memory.or(request))].concat());
    let request = request.map_or_default(|bytes| format!(" --mem={}M", mebibytes(bytes)));
    let (last, slots, minutes) = (count - 1, args.slots, args.max_lifetime.s() / 60 + 2);
    format!(
        r#"#!/bin/sh
#SBATCH --job-name={name} --array=0-{last} --cpus-per-task={slots} --time={minutes}{request}
#SBATCH --no-requeue --output=/dev/null
export {TICKET_VARIABLE}={ticket}
trap : TERM
end=$({{ {command} --name="{name}-$SLURM_ARRAY_TASK_ID" 2>&1 || echo "(mesh exited with $?)"; }} |
  (trap '' TERM; tee -a /dev/stderr | awk '/^mesh: /{{s=""}} !/^hint: /{{s=s $0 " "}} END{{print s}}'))
case $end in *'(mesh exited with '*)
  echo "$end" >&2
  scontrol update "JobId=${{SLURM_ARRAY_JOB_ID}}_$SLURM_ARRAY_TASK_ID" "Comment=$end" 2> /dev/null
  exit 1
esac
"#
    )
}

/// Returns true if the user requests memory in the terms of sbatch.
pub(super) fn has_memory_option(options: &[String]) -> bool {
    options.iter().any(|word| MEMORY_OPTIONS.contains(&word.split('=').next().unwrap_or(word)))
        || MEMORY_VARIABLES.iter().any(|name| std::env::var_os(name).is_some())
}

/// Returns true if sbatch has refused the request for memory, as it does where nodes have none configured.
pub(super) fn refuses_memory(output: &str) -> bool {
    MEMORY_ERRORS.iter().any(|error| output.contains(error))
}

/// A submitted array. Its name does not identify it, because options and variables of sbatch can replace that.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Job {
    id: u64,
    cluster: Option<String>,
}

impl Job {
    /// Finds the receipt in the output of sbatch, with or without `--parsable`.
    pub(super) fn of(output: &str) -> Option<Self> {
        output.split_inclusive('\n').filter_map(|line| line.strip_suffix('\n')).find_map(|line| {
            let line = line.trim_prefix("Submitted batch job ");
            let parts = line.split_once(" on cluster ").or(line.split_once(';'));
            let (id, cluster) = parts.map_or((line, None), |(id, name)| (id, Some(name)));
            Some(Self { id: id.parse().ok()?, cluster: cluster.map(str::to_owned) })
        })
    }

    fn command(&self, program: &str, arguments: &[&str]) -> Vec<String> {
        let cluster = self.cluster.iter().map(|name| format!("--clusters={name}"));
        let arguments = arguments.iter().map(|word| (*word).to_owned());
        std::iter::once(program.to_owned()).chain(cluster).chain(arguments).collect()
    }

    /// Returns the command that cancels all tasks.
    pub(super) fn cancel(&self) -> Vec<String> {
        self.command("scancel", &["--quiet", &self.id.to_string()])
    }

    /// Returns the question for the tasks.
    pub(super) fn question(&self) -> Question {
        let job = format!("--jobs={}", self.id);
        let options = ["--noheader", "--array", "--states=all", &job, "--format=%K|%T|%r|%k"];
        let words = self.command("squeue", &options);
        Arc::new(move || Ok(run_briefly(&words)?.lines().filter_map(obstacle).collect()))
    }
}

/// Reads a line of squeue: the index, the state, the reason and the comment of a task.
fn obstacle(line: &str) -> Option<(u64, Obstacle)> {
    let mut fields = line.splitn(4, '|').map(str::trim);
    let (index, state) = (fields.next()?.parse().ok()?, fields.next()?);
    let (reason, comment) = (fields.next().filter(|it| *it != "None"), fields.next()?);
    if state == "PENDING" {
        let text = format!("its task is pending: {}", reason?);
        let is_hopeless = HOPELESS.iter().any(|part| text.contains(part));
        let obstacle = if is_hopeless { Obstacle::Refused(text) } else { Obstacle::Waiting(text) };
        return Some((index, obstacle));
    }
    let cause = Some(comment).filter(|it| it.contains("(mesh exited with ")).or(reason);
    let cause = cause.map_or_default(|cause| format!(": {cause}"));
    let failed = Obstacle::Failed(format!("its task ended as {state}{cause}"));
    FAILURES.contains(&state).then_some((index, failed))
}
