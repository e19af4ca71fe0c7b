//! `mesh forget`: results of steps, commands and tests, which then run again, and absent members.

use std::collections::BTreeSet;
use std::fs::{File, FileTimes};
use std::path::Path;
use std::time::{Duration, SystemTime};

use mesh_node::control::{Reply, Request, ask};
use mesh_node::records::{forget_runs, forget_with_users};
use mesh_protocol::limits;
use mesh_protocol::name::{ObjectName, ThunkName};
use mesh_protocol::wire::copies::RunMark;
use mesh_recorder::Recorder;
use mesh_runner::test;
use mesh_store::{Store, Topic};

use super::job_home::TICKET_VARIABLE;
use super::{counted, explain, members, request_node, status};
use crate::args::ForgetArgs;
use crate::config::home;
use crate::error::CliError;
use crate::exit;
use crate::history::History;
use crate::ui::stderr;

pub(crate) fn run(args: &ForgetArgs) -> Result<(), CliError> {
    args.names.iter().try_for_each(|name| forget(name))
}

fn forget(meant: &str) -> Result<(), CliError> {
    if let Ok(ObjectName::Thunk(thunk, _)) = meant.parse() {
        return home::with_store(|store| forget_steps(store, thunk, None, meant));
    }
    let Ok(file) = explain::absolute(Path::new(meant)) else { return forget_member(meant) };
    let history = History::of(&file)?.unwrap_or_default();
    let step = history.outputs.get(&file).map(|origin| origin.thunk);
    let is_of_build = step.is_some() || history.watched.iter().any(|it| it.outputs.contains(&file));
    let has_forgotten = home::with_store(|store| {
        let recorder = Recorder::new(store.clone(), &home::directory()?);
        let (maker, real) = (recorder.maker_of(&file), Path::new(meant).canonicalize());
        let is_made = step.is_some() || maker.is_some();
        if !meant.contains('/') && members::find(meant).is_ok() {
            // A directory whose files tests have read must not hide a member.
            if !is_made {
                return Ok(false);
            }
            let text = format!("{meant} is the name of a file and of a member");
            return Err(CliError::new(exit::USAGE, text)
                .hint(format!("write ./{meant} for the file, or the id of the member")));
        }
        step.iter().try_for_each(|thunk| forget_steps(store, *thunk, file.to_str(), meant))?;
        if let Some(maker) = maker {
            let count = counted(recorder.forget(&maker)?, "result");
            stderr::write_line(format_args!(
                "mesh: forgot {meant} ({count}); its command runs again"
            ));
        }
        if is_made && is_of_build {
            make_old(&file).map_err(CliError::io(&file))?;
        }
        let tests = real.map_or(Ok(0), |path| test::forget(store, &path))?;
        if tests > 0 {
            let tests = counted(tests, "test");
            stderr::write_line(format_args!(
                "mesh: forgot the verdicts of {tests} that read {meant}"
            ));
        }
        Ok(is_made || tests > 0)
    })?;
    if has_forgotten { Ok(()) } else { forget_member(meant) }
}

/// Revokes the results of a thunk, and of all thunks that make the same file or were made from one of these.
fn forget_steps(
    store: &Store,
    thunk: ThunkName,
    file: Option<&str>,
    meant: &str,
) -> Result<(), CliError> {
    let mut queue = vec![thunk];
    if let Some(file) = file {
        queue.extend(Topic::Output(file).thunks_in(store)?);
    }
    let made = queue.iter().filter_map(|thunk| RunMark::of(&store.find_recorded(*thunk).ok()??));
    let runs = BTreeSet::from_iter(made);
    // A second key would lead to the same run under the name of its relocated variant.
    forget_runs(store, &runs)?;
    let runs = runs.into_iter().take(limits::WITHDRAWN_KEPT).collect();
    let forgotten = forget_with_users(store, queue)?;
    withdraw(runs)?;
    stderr::write_line(format_args!(
        "mesh: forgot {meant} ({}); the next build makes it again",
        counted(forgotten, "result")
    ));
    Ok(())
}

/// Removes the results of these runs from the other members too, or says that they keep them.
fn withdraw(runs: Vec<RunMark>) -> Result<(), CliError> {
    let home = home::directory()?;
    let has_team = || {
        std::env::var_os(TICKET_VARIABLE).is_some_and(|it| !it.is_empty())
            || status::saved_membership().is_some_and(|it| it.members().next().is_some())
    };
    let reason = match (!runs.is_empty()).then(|| ask(&home, &Request::WithdrawResults(runs))) {
        Some(Ok(Some(Reply::Failed(reason)))) => reason,
        None | Some(Ok(Some(Reply::Done))) => return Ok(()),
        Some(_) if has_team() => "no node of this version runs here".to_owned(),
        Some(_) => return Ok(()),
    };
    stderr::write_line(format_args!("mesh: warning: other members keep the result: {reason}"));
    Ok(())
}

/// Sets the modification time of a file to one before that of any source, so that build tools make the file again.
fn make_old(file: &Path) -> std::io::Result<()> {
    // ninja takes the time 0 for a missing file.
    let old = SystemTime::UNIX_EPOCH + Duration::from_secs(1);
    match File::open(file) {
        Ok(file) => file.set_times(FileTimes::new().set_modified(old)),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(()),
        Err(error) => Err(error),
    }
}

fn forget_member(meant: &str) -> Result<(), CliError> {
    let member = members::find(meant).map_err(|error| match error.code() {
        exit::NOT_FOUND | exit::UNAVAILABLE => {
            let text = format!("{meant} is neither a file that a build has made nor a member");
            CliError::new(error.code(), text).hint(
                "`mesh peers` lists the members; mesh knows the files of build steps and cached commands, and the inputs of tests",
            )
        }
        _ => error,
    })?;
    if member.is_connected {
        let text = format!("{} is connected", member.name);
        return Err(CliError::new(exit::USAGE, text).hint(
            "only absent members can be forgotten; `mesh revoke` excludes a member permanently",
        ));
    }
    request_node(&Request::Forget(member.peer))?;
    stderr::write_line(format_args!(
        "mesh: removed {} ({}) from the list of members",
        member.name, member.peer
    ));
    Ok(())
}
