//! The commands that start workers on each target. Tickets and tokens are never among their arguments.

use std::fmt;

use mesh_protocol::time::Span;
use serde_json::json;

use crate::args::{BurstArgs, Target};
use crate::commands::ephemeral;
use crate::commands::function::Event;
use crate::commands::xargs::line_of;

pub(super) const TICKET_VARIABLE: &str = "MESH_TICKET";

/// Workers that one command starts. They are named `NAME-0`, `NAME-1`, …
pub(super) struct Order<'a> {
    pub(super) name: &'a str,
    pub(super) count: u64,
    /// Position of the URL or host.
    pub(super) place: usize,
    pub(super) ticket: &'a str,
    pub(super) token: Option<&'a str>,
}

/// A command that starts workers.
pub(super) struct StartCommand {
    pub(super) words: Vec<String>,
    /// Standard input. Without one, the ticket is in [`TICKET_VARIABLE`].
    pub(super) input: Option<String>,
    /// Command that removes workers which have not started yet.
    pub(super) cancel: Option<Vec<String>>,
}

impl Target {
    /// Returns the usual time from a start to the first thunk.
    pub(super) fn start_time(&self) -> Span {
        Span::from_s(match self {
            Self::Functions(_) | Self::Ssh(_) | Self::Containers(_) | Self::Script(_) => 1,
            Self::Kubernetes => 10,
            Self::Slurm => 20,
        })
    }

    /// Returns the time after which a worker with this lifetime counts as lost if it has not joined.
    pub(super) fn start_timeout(&self, lifetime: Span) -> Span {
        match self {
            Self::Slurm => Span::from_s(24 * 60 * 60),
            _ => lifetime.clamp(self.start_time().saturating_mul(10), Span::from_s(10 * 60)),
        }
    }

    /// Returns true if one command starts several workers.
    pub(super) fn has_arrays(&self) -> bool {
        matches!(self, Self::Slurm | Self::Kubernetes)
    }

    /// Returns true if workers may start after their command has succeeded.
    pub(super) fn may_detach(&self) -> bool {
        matches!(self, Self::Kubernetes | Self::Script(_))
    }

    /// Returns the number of URLs or hosts.
    pub(super) fn places(&self) -> usize {
        match self {
            Self::Functions(places) | Self::Ssh(places) => places.len(),
            _ => 1,
        }
    }
}

impl Order<'_> {
    pub(super) fn command(&self, args: &BurstArgs) -> StartCommand {
        let name = self.name;
        let words = |first: &[&str], last: &[String]| {
            first
                .iter()
                .map(|word| (*word).to_owned())
                .chain([&args.options, last].concat())
                .collect()
        };
        let join = join_arguments(args, Some(&format!("{name}-0")));
        let (words, input, cancel) = match &args.target {
            Target::Containers(program) => {
                let first = [program, "run", "--rm", "--name", name, "--env", TICKET_VARIABLE];
                (words(&first, &[vec![args.image.clone()], join].concat()), None, None)
            }
            Target::Script(script) => (words(&[script], &join), None, None),
            Target::Ssh(hosts) => {
                let remote =
                    format!("{} {} -", args.program.as_deref().unwrap_or("mesh"), line_of(&join));
                let words =
                    words(&["ssh", "-o", "BatchMode=yes"], &[hosts[self.place].clone(), remote]);
                (words, Some(format!("{}\n", self.ticket)), None)
            }
            Target::Functions(urls) => {
                let first =
                    ["curl", "--silent", "--show-error", "--fail-with-body", "--config", "-"];
                (words(&first, &urls[self.place..=self.place]), Some(self.invocation(args)), None)
            }
            Target::Slurm => {
                let cancel = vec!["scancel".to_owned(), format!("--name={name}")];
                (words(&["sbatch", "--wait"], &[]), Some(self.batch_script(args)), Some(cancel))
            }
            Target::Kubernetes => {
                let cancel = words(&["kubectl", "delete", "--wait=false", "job", name], &[]);
                (words(&["kubectl", "create", "-f", "-"], &[]), Some(self.job(args)), Some(cancel))
            }
        };
        StartCommand { words, input, cancel }
    }

    /// Returns a configuration of curl, whose strings have the escapes of JSON.
    fn invocation(&self, args: &BurstArgs) -> String {
        let event = Event {
            ticket: Some(self.ticket.to_owned()),
            name: Some(format!("{}-0", self.name)),
            slots: Some(args.slots),
            idle_exit_s: Some(args.idle_exit.s()),
            max_lifetime_s: Some(args.max_lifetime.s()),
            ..Event::default()
        };
        let mut lines = vec![
            ("header", "Content-Type: application/json".to_owned()),
            ("data", json!(event).to_string()),
        ];
        lines.extend(self.token.map(|token| ("header", format!("Authorization: Bearer {token}"))));
        lines.iter().map(|(key, value)| format!("{key} = {}\n", json!(value))).collect()
    }

    fn batch_script(&self, args: &BurstArgs) -> String {
        let Self { name, count, ticket, .. } = self;
        let own =
            || std::env::current_exe().unwrap_or_else(|_| "mesh".into()).display().to_string();
        let command = line_of(
            &[vec![args.program.clone().unwrap_or_else(own)], join_arguments(args, None)].concat(),
        );
        let (last, slots, minutes) = (count - 1, args.slots, args.max_lifetime.s() / 60 + 2);
        format!(
            "#!/bin/sh\n\
             #SBATCH --job-name={name} --array=0-{last} --cpus-per-task={slots} --time={minutes}\n\
             #SBATCH --no-requeue --output=/dev/null\n\
             export {TICKET_VARIABLE}={ticket}\n\
             exec {command} --name=\"{name}-$SLURM_ARRAY_TASK_ID\"\n"
        )
    }

    fn job(&self, args: &BurstArgs) -> String {
        let container = json!({
            "name": "worker",
            "image": args.image,
            "imagePullPolicy": "IfNotPresent",
            "args": join_arguments(args, Some(&format!("{}-$(JOB_COMPLETION_INDEX)", self.name))),
            "env": [{"name": TICKET_VARIABLE, "value": self.ticket}],
            "resources": {"requests": {"cpu": args.slots.to_string()}},
        });
        let pod = json!({"restartPolicy": "Never", "automountServiceAccountToken": false, "containers": [container]});
        let job = json!({
            "apiVersion": "batch/v1",
            "kind": "Job",
            "metadata": {"name": self.name},
            "spec": {
                "completionMode": "Indexed",
                "completions": self.count,
                "parallelism": self.count,
                "backoffLimitPerIndex": 0,
                "ttlSecondsAfterFinished": 60,
                "template": {"spec": pod},
            },
        });
        format!("{job:#}\n")
    }
}

fn join_arguments(args: &BurstArgs, name: Option<&str>) -> Vec<String> {
    ephemeral::join_arguments(name, Some(args.slots), args.idle_exit.s(), args.max_lifetime.s())
}

/// Formats the command for a shell.
impl fmt::Display for StartCommand {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.input {
            Some(input) => write!(f, "{} <<'END'\n{input}END", line_of(&self.words)),
            None => write!(f, "{TICKET_VARIABLE}=TICKET {}", line_of(&self.words)),
        }
    }
}
