//! `mesh forget`: results of steps, commands and tests, which then run again, and absent members.

use std::collections::BTreeSet;
use std::fs::File;
use std::path::Path;
use std::time::{Duration, SystemTime};

use mesh_node::cache::forget_with_users;
use mesh_node::control::{self, Request};
use mesh_protocol::name::{Digest, ObjectName, ThunkName, ValueName};
use mesh_protocol::records::is_name_of_results;
use mesh_protocol::wire::copies::RunMark;
use mesh_recorder::team::ActionCache;
use mesh_recorder::{Maker, Recorder};
use mesh_runner::test;
use mesh_store::{Store, Topic};

use super::explain;
use crate::args::ForgetArgs;
use crate::environment::{self, TICKET_VARIABLE};
use crate::error::{CliError, tolerating};
use crate::history::History;
use crate::node::{members, request_node};
use crate::store::with_store;
use crate::text::counted;
use crate::{exit, home, stderr};

pub(crate) fn run(args: &ForgetArgs) -> Result<(), CliError> {
    let (mut contents, mut others) = (BTreeSet::new(), Vec::new());
    for name in &args.names {
        match name.to_string_lossy().parse() {
            Ok(ObjectName::Value(value)) => _ = contents.insert(value.digest()),
            _ => others.push(name),
        }
    }
    if !contents.is_empty() {
        with_store(|store| {
            let (names, meant) = (makers_of(store, &contents)?, counted(contents.len(), "object"));
            forget_results(store, Made { names, contents, command: None }, &meant)
        })?;
    }
    others.into_iter().try_for_each(|name| forget(name))
}

fn forget(typed: &Path) -> Result<(), CliError> {
    let meant = &*typed.to_string_lossy();
    if let Ok(ObjectName::Thunk(thunk, _)) = meant.parse() {
        let made = Made { names: vec![thunk], ..Made::default() };
        return with_store(|store| forget_results(store, made, meant));
    }
    let Ok(file) = explain::absolute(typed) else { return forget_member(meant) };
    let has_forgotten = with_store(|store| forget_file(store, &file, typed))?;
    if has_forgotten { Ok(()) } else { forget_member(meant) }
}

/// The results that have made a file.
#[derive(Default)]
struct Made {
    /// Thunks, and the names of the results of actions.
    names: Vec<ThunkName>,
    command: Option<Maker>,
    contents: BTreeSet<Digest>,
}

/// Forgets what has made a file, and the tests that have read it. Returns false if there is nothing.
fn forget_file(store: &Store, file: &Path, typed: &Path) -> Result<bool, CliError> {
    let meant = &*typed.to_string_lossy();
    let history = History::of(file)?.unwrap_or_default();
    let step = history.outputs.get(file).map(|origin| origin.thunk);
    let is_of_build =
        step.is_some() || history.watched.iter().any(|it| it.outputs.iter().any(|it| it == file));
    let command = Recorder::new(store.clone(), &home::directory()?).maker_of(file);
    let mut names = Vec::from_iter(step);
    if let Some(path) = file.to_str() {
        names.extend(Topic::Output(path).thunks_in(store)?);
    }
    let content = file.is_file().then(|| store.hash_file(file).ok()).flatten();
    let content = content.map(|it| it.name.digest()).filter(|it| it.length > 0);
    if let Some(content) =
        content.filter(|it| names.is_empty() && command.is_none() && store.contains(*it))
    {
        names = makers_of(store, &[content].into())?;
        names.extend(makers_of_directories(store, file, content)?);
    }
    let is_made = !names.is_empty() || command.is_some();
    if !meant.contains('/') && members::find(meant).is_ok() {
        // A directory whose files tests have read must not hide a member.
        if !is_made {
            return Ok(false);
        }
        let text = format!("{meant} is the name of a file and of a member");
        return Err(CliError::new(exit::USAGE, text)
            .hint(format!("write ./{meant} for the file, or the id of the member")));
    }
    if is_made {
        forget_results(
            store,
            Made { names, command, contents: content.into_iter().collect() },
            meant,
        )?;
        if is_of_build {
            make_old(file).map_err(CliError::io(file))?;
        }
    }
    let real = typed.canonicalize();
    let (tests, marks) = real.map_or(Ok((0, Vec::new())), |path| test::forget(store, &path))?;
    withdraw(store, &marks)?;
    if tests > 0 {
        let tests = counted(tests, "test");
        stderr::note!("forgot the verdicts of {tests} that read {meant}");
    }
    Ok(forget_calls(store, typed)? || is_made || tests > 0)
}

/// Forgets the calls that a Python file has made or defined. Returns false if there are none. `_sources.py` has the format.
fn forget_calls(store: &Store, file: &Path) -> Result<bool, CliError> {
    let Ok(source) = file.canonicalize() else { return Ok(false) };
    let name = Digest::of(source.as_os_str().as_encoded_bytes()).hex();
    let list = home::directory()?.join("python-calls").join(name);
    let Ok(text) = std::fs::read_to_string(&list) else { return Ok(false) };
    let contents =
        text.lines().filter_map(|it| Some(it.parse::<ValueName>().ok()?.digest())).collect();
    let names = makers_of(store, &contents)?;
    let made = Made { names, contents, command: None };
    forget_results(store, made, &format!("the calls of {}", file.display()))?;
    std::fs::write(&list, format!("#{:?}\n", SystemTime::now())).map_err(CliError::io(&list))?;
    Ok(true)
}

/// Returns the thunks and actions that have one of these objects among their outputs, at any path. Reads the whole memo.
fn makers_of(store: &Store, objects: &BTreeSet<Digest>) -> Result<Vec<ThunkName>, CliError> {
    let mut names = Vec::new();
    store.for_each_reduction(&mut |it| {
        let is_output = it.outputs.values().any(|it| objects.contains(&it.object().digest()));
        names.extend((is_output || ActionCache::has_made(store, &it, objects)).then_some(it.thunk));
    })?;
    Ok(names)
}

/// Returns the thunks that have made a directory around a file, with its content.
fn makers_of_directories(
    store: &Store,
    file: &Path,
    content: Digest,
) -> Result<Vec<ThunkName>, CliError> {
    let mut names = Vec::new();
    for directory in file.ancestors().skip(1).filter_map(Path::to_str) {
        for thunk in Topic::Output(directory).thunks_in(store)? {
            let outputs =
                store.find_recorded(thunk)?.into_iter().flat_map(|it| it.outputs.into_values());
            let all = store
                .closures()
                .reachable_objects(outputs.map(|it| it.object().digest()).collect())?;
            names.extend(all.contains(&content).then_some(thunk));
        }
    }
    Ok(names)
}

/// Withdraws results from all members, and revokes those of this machine that were made from them.
fn forget_results(store: &Store, made: Made, meant: &str) -> Result<(), CliError> {
    let Made { names, command, contents } = made;
    let next = match names.iter().any(|it| is_name_of_results(*it)) {
        true => "Bazel keeps its own copy, and runs the action again after `bazel clean`",
        false => "the next build or call makes it again",
    };
    let (mut marks, mut aliases) = (BTreeSet::new(), BTreeSet::new());
    for name in command.iter().flat_map(|it| it.names(store)).chain(names.iter().copied()) {
        if is_name_of_results(name) {
            marks.insert(RunMark::named(name.digest()));
        } else if let Some(run) = store.find_recorded(name)?.as_ref().and_then(RunMark::of) {
            marks.insert(run);
            // A second key would lead to the same run under the name of its relocated variant.
            aliases.append(&mut Topic::Run(run).thunks_in(store)?);
        }
    }
    // Its hash would let others guess a private file.
    let contents = contents.into_iter().filter(|it| store.privacy().check_object(*it).is_some());
    withdraw(store, &Vec::from_iter(marks.into_iter().chain(contents.map(RunMark::named))))?;
    aliases.into_iter().try_for_each(|thunk| store.forget(thunk))?;
    let mut count = forget_with_users(store, names)?;
    if let Some(command) = command {
        count += Recorder::new(store.clone(), &home::directory()?).forget(&command)?;
    }
    let count = counted(count, "result");
    stderr::note!("forgot {meant} ({count}); {next}");
    Ok(())
}

/// Withdraws what has these marks from all members, or says that they keep it.
fn withdraw(store: &Store, marks: &[RunMark]) -> Result<(), CliError> {
    let has_team = || {
        environment::is_set(TICKET_VARIABLE)
            || members::saved_membership().is_some_and(|it| it.members().next().is_some())
    };
    if !marks.is_empty()
        && let Some(reason) = control::withdraw(&home::directory()?, store, marks)?
        && has_team()
    {
        stderr::note!("warning: other members keep the result: {reason}");
    }
    Ok(())
}

/// Sets the modification time of a file to one before that of any source, so that build tools make the file again.
fn make_old(file: &Path) -> std::io::Result<()> {
    // ninja takes the time 0 for a missing file.
    let old = SystemTime::UNIX_EPOCH + Duration::from_secs(1);
    tolerating(std::io::ErrorKind::NotFound, File::open(file).and_then(|it| it.set_modified(old)))
}

fn forget_member(meant: &str) -> Result<(), CliError> {
    let member = members::find(meant).map_err(|error| match error.code() {
        exit::NOT_FOUND | exit::UNAVAILABLE => {
            let text = format!("{meant} is neither a file that a build has made nor a member");
            CliError::new(error.code(), text).hint(
                "`mesh peers` lists the members; mesh knows the files of build steps, cached commands and actions, the inputs of tests, and Python files with cached calls",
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
    stderr::note!("removed {} ({}) from the list of members", member.name, member.peer);
    Ok(())
}
