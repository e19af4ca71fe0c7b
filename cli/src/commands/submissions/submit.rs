//! `mesh submit`

use std::ops::ControlFlow;
use std::path::Path;

use mesh_node::submissions::put_submission;
use mesh_protocol::limits;
use mesh_protocol::name::OutputRef;
use mesh_protocol::time::Span;
use mesh_protocol::wire::submission::{Destination, Submission};
use mesh_store::Store;
use mesh_store::privacy::Owners;
use mesh_supervisor::placeholder;

use super::{JobList, deferred, upload};
use crate::args::{SandboxArgs, SubmitArgs};
use crate::commands::force::ForceTarget;
use crate::commands::{run, withheld};
use crate::config::{BuildFlags, BuildSettings, SendSettings};
use crate::error::CliError;
use crate::node::members;
use crate::output::print_line;
use crate::text::one_line;
use crate::{environment, exit, home, stderr};

type Targets = Vec<(OutputRef, Destination)>;

pub(crate) fn run(store: &Store, args: &SubmitArgs) -> Result<u8, CliError> {
    if args.expires > limits::SUBMISSION_LIFE {
        return Err(CliError::new(exit::USAGE, "--expires allows at most 30d"));
    }
    let settings = BuildSettings::here(BuildFlags::default())?;
    if let Some(obstacle) = obstacle(&settings) {
        return Err(
            CliError::new(exit::USAGE, obstacle).hint("run the command without `mesh submit`")
        );
    }
    settings.send.obey();
    let (mut variables, mut owners) = (None, None);
    let now: Span = environment::now().into();
    let (targets, continuation) = if deferred::is_own_command(&args.command) {
        if args.declared != SandboxArgs::default() {
            return Err(CliError::new(
                exit::USAGE,
                "the options of a sandbox do not apply to `mesh xargs` and `mesh test`",
            )
            .hint("these have options of their own, and get the environment of `mesh submit`"));
        }
        // Fails before the first command runs.
        JobList::of_node()?;
        let (outputs, continuation, saved) = match deferred::begin(store, &args.command)? {
            ControlFlow::Continue(rest) => rest,
            ControlFlow::Break(code) => return Ok(code),
        };
        // The job has the output of the first command.
        owners = Some(store.privacy().used());
        variables = Some(saved);
        (outputs.into_iter().map(|output| (output, Destination::Nowhere)).collect(), continuation)
    } else if args.command.is_empty() {
        (named_targets(store, &args.names)?, Vec::new())
    } else {
        (command_targets(store, args, &settings.send)?, Vec::new())
    };
    // The recorder has checked the files of its commands, and noted their owners.
    let owners = owners.unwrap_or_else(|| {
        let mut all = Owners::default();
        targets
            .iter()
            .for_each(|(it, _)| _ = all.add(&store.steps().owners_of_step(it.thunk, None)));
        all
    });
    let cleared = store.privacy().inquiry().check(&owners, false).map_err(refused)?;
    let words = || args.names.join(" ") + &args.command.join(" ".as_ref()).to_string_lossy();
    let title = args.title.clone().unwrap_or_else(words);
    let title = one_line(&title).chars().take(limits::SUBMISSION_TITLE_CHARS).collect();
    let id = put_submission(
        store,
        &Submission { title, submitted_us: now.us(), life: args.expires, targets, continuation },
    )?;
    store.flush()?;
    if let Some(variables) = variables {
        variables.write(&home::jobs_directory()?, id)?;
    }
    let refusals = upload::run(store, cleared.with(id))?;
    print_line(id)?;
    let list = JobList::of_node()?;
    let job = list.find(&id.to_string())?;
    if job.saved.group.others(list.peers.own).len() < limits::KEEPERS {
        for refusal in refusals {
            stderr::note!("not kept by {refusal}");
        }
    }
    stderr::write_line(match job.saved.group.keepers == [list.peers.own] {
        true => {
            "mesh: no other member keeps the job, so it runs only while this node does".to_owned()
        }
        false => format!(
            "mesh: kept by {}; you can switch this machine off",
            list.keepers(job).join(", ")
        ),
    });
    let checks = || members::details().ok().flatten().is_some_and(|it| it.checks_results);
    if job.saved.group.keepers != [list.peers.own] && checks() {
        stderr::note!(
            "warning: --check does not verify a job that another member leads; with --check 100, this node leads its jobs"
        );
    }
    stderr::hint!("`mesh attach {id}` waits for the result");
    Ok(exit::SUCCESS)
}

/// Returns the setting that forbids submitted jobs.
fn obstacle(BuildSettings { local, send, .. }: &BuildSettings) -> Option<String> {
    let text = match send.audience() {
        _ if local.value => {
            &format!("the setting `local` ({}) keeps all work on this machine", local.origin)
        }
        it if it.has_lists() => {
            "the project has workers.allow or workers.deny, but any member may keep and run a submitted job"
        }
        it if it.builders.is_some() => {
            "the project has workers.results-from, but a submitted job uses the results of any member"
        }
        _ => return None,
    };
    Some(text.to_owned())
}

fn refused(reason: impl std::fmt::Display) -> CliError {
    CliError::new(exit::DATA, format_args!("cannot submit the command: {reason}"))
}

fn command_targets(
    store: &Store,
    args: &SubmitArgs,
    settings: &SendSettings,
) -> Result<Targets, CliError> {
    let (planned, _) = run::plan(&args.declared, &args.command, store)?;
    let thunk = run::put(store, &planned, |note| stderr::note!("{note}"))?;
    if let Some(reason) = withheld::of_sandbox(store, (thunk, &planned), settings)? {
        return Err(refused(reason));
    }
    run::hints(&planned, false);
    if planned.outputs.is_empty() {
        stderr::hint!("without -o FILE, the job keeps only what the command prints");
    }
    let targets = planned.thunk.spec().outputs.keys().map(|tag| {
        let destination = match planned.outputs.iter().find(|output| output.tag == *tag) {
            Some(output) => {
                Destination::Path { path: absolute(&output.path)?, required: output.required }
            }
            None => Destination::Nowhere,
        };
        Ok((OutputRef { thunk, tag: tag.clone() }, destination))
    });
    targets.collect()
}

fn named_targets(store: &Store, words: &[String]) -> Result<Targets, CliError> {
    let mut targets = Vec::new();
    for word in words {
        match ForceTarget::read(store, word)? {
            ForceTarget::Output(output) => targets.push((output, Destination::Name)),
            ForceTarget::Placeholder(path, _) | ForceTarget::File(path) => {
                add_placeholders(&path.canonicalize().map_err(CliError::io(&path))?, &mut targets)?;
            }
            ForceTarget::Value(_) => {}
        }
    }
    if targets.is_empty() {
        return Err(CliError::new(
            exit::DATA,
            "nothing to run: found neither thunks nor placeholders",
        )
        .hint("`mesh infer -- make` writes placeholders; a command follows after --"));
    }
    Ok(targets)
}

/// Adds the placeholders at and below a path, without following symbolic links.
fn add_placeholders(path: &Path, targets: &mut Targets) -> Result<(), CliError> {
    let found = path.symlink_metadata().map_err(CliError::io(path))?;
    if found.is_dir() {
        for entry in path.read_dir().map_err(CliError::io(path))? {
            add_placeholders(&entry.map_err(CliError::io(path))?.path(), targets)?;
        }
    } else if found.is_file()
        && (placeholder::BYTES_MIN..=placeholder::BYTES_MAX).contains(&found.len())
        && let Some(output) = placeholder::read(path).map_err(CliError::io(path))?
    {
        targets.push((output, Destination::Placeholder(absolute(path)?)));
    }
    Ok(())
}

fn absolute(path: &Path) -> Result<String, CliError> {
    run::text(std::path::absolute(path).map_err(CliError::io(path))?.as_os_str())
}
