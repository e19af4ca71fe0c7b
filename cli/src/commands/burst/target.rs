//! The commands that start workers on each target. Tickets and tokens are never among their arguments.

use std::fmt;

use mesh_protocol::thunk::Isolation;
use mesh_protocol::time::Span;

use super::invocation;
use super::order::{Order, join_arguments, mebibytes, words};
use super::{kubernetes, slurm};
use crate::args::{BurstArgs, JoinArgs, Target};
use crate::config::{Config, JoinSettings};
use crate::environment::TICKET_VARIABLE;
use crate::error::CliError;
use crate::text::line_of;

/// A command that starts workers.
pub(super) struct StartCommand {
    pub(super) words: Vec<String>,
    /// Standard input. Without one, the ticket is in [`TICKET_VARIABLE`].
    pub(super) input: Option<String>,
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
        let (name, options) = (self.name, &args.options);
        let around = |first: &[&str], last: &[String]| [&words(first, options), last].concat();
        let join = join_arguments(args, Some(&format!("{name}-0")), args.memory);
        let (words, input) = match &args.target {
            Target::Containers(program) => {
                let limit = args.memory.map(|bytes| format!("--memory={}m", mebibytes(bytes)));
                let mut first =
                    vec![program, "run", "--rm", "--name", name, "--env", TICKET_VARIABLE];
                first.extend(limit.as_deref());
                (around(&first, &[vec![args.image.clone()], join].concat()), None)
            }
            Target::Script(script) => (around(&[script], &join), None),
            Target::Ssh(hosts) => {
                let remote =
                    format!("{} {} -", args.program.as_deref().unwrap_or("mesh"), line_of(&join));
                let words =
                    around(&["ssh", "-o", "BatchMode=yes"], &[hosts[self.place].clone(), remote]);
                (words, Some(format!("{}\n", self.ticket)))
            }
            Target::Functions(urls) => {
                let first =
                    ["curl", "--silent", "--show-error", "--fail-with-body", "--config", "-"];
                let input = invocation::configuration(self, &urls[self.place], args);
                (around(&first, &urls[self.place..=self.place]), Some(input))
            }
            Target::Slurm => (slurm::submit(options), Some(slurm::script(self, args))),
            Target::Kubernetes => {
                (around(&["kubectl", "create", "-f", "-"], &[]), Some(kubernetes::job(self, args)))
            }
        };
        StartCommand { words, input }
    }
}

/// Returns the `min-isolation` with which this machine's node starts.
pub(super) fn accepted_isolation() -> Result<Isolation, CliError> {
    let args = JoinArgs::default();
    Ok(JoinSettings::of(&Config::of_home()?.with_choices(&args)?, &args).min_isolation.value)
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
