//! `mesh leave`

use std::path::Path;

use mesh_node::control::{ServeError, with_home_locked};
use mesh_node::net::membership::Membership;
use mesh_node::net::swarm;
use mesh_node::owner::{self, credit};
use mesh_node::{cache, submissions};
use mesh_protocol::wire::admission::Roles;
use mesh_store::Store;
use mesh_store::gc::GcOptions;

use super::runtime;
use crate::args::LeaveArgs;
use crate::error::CliError;
use crate::logging::node_log::NodeLog;
use crate::store::open_store;
use crate::text::{counted, size};
use crate::{exit, home, stderr};

/// Note of the pins that protect the user's objects while the store is emptied.
const PIN_NOTE: &str = "put here before `mesh leave`";

pub(crate) fn run(args: &LeaveArgs) -> Result<(), CliError> {
    let home = home::directory()?;
    let Some(membership) = Membership::open(&home)? else {
        return Err(ServeError::NoMember.into());
    };
    if membership.has_mesh_key() && !args.force {
        return Err(CliError::new(exit::USAGE, "this machine has the key of the mesh")
            .hint("`mesh leave --force` leaves anyway; nobody can appoint admins any more"));
    }
    super::stop::end(&home)?;
    let mesh = membership.mesh();
    let (notified, is_shared, removed) = with_home_locked(&home, || {
        // Read again, because the node may have saved changes before it ended.
        let last = Membership::open(&home)?;
        let is_shared = last.as_ref().is_some_and(|it| it.annex().may_be_shared(it.place()));
        // A farewell would end the membership of the other machine too.
        let notified = last.filter(|_| !is_shared).map_or(0, notify_members);
        Membership::leave(&home)?;
        if is_shared {
            Membership::discard_key(&home)?;
        }
        // Last, because a damaged store must not keep a machine in the mesh.
        Ok((notified, is_shared, remove_data_of_others(&home, &membership, args)))
    })?;
    stderr::note!("left {mesh}");
    if is_shared {
        stderr::note!(
            "the state of this machine was cloned or moved, so its key is discarded; a machine with the same key stays a member"
        );
    } else if notified == 0 && membership.members().next().is_some() {
        stderr::note!("no member could be notified; they list this machine as away for 30 days");
    }
    removed.map_err(|error| {
        error.hint("data of other members may remain; `mesh gc --clear` empties the store")
    })
}

/// Removes the jobs and records that the node keeps for others, and all traces of their thunks.
fn remove_data_of_others(
    home: &Path,
    membership: &Membership,
    args: &LeaveArgs,
) -> Result<(), CliError> {
    let store = open_store()?;
    cache::migrate::migrate(home, &store)?;
    let directory = home.join(submissions::DIRECTORY);
    let jobs = submissions::remove_jobs_of_others(&directory, &store, membership.own())
        .map_err(|error| CliError::new(exit::IO, error))?;
    let only_works =
        membership.certificate().is_some_and(|it| !it.member.grant.roles.include(Roles::SUBMITTER));
    let had_guests = jobs > 0
        || only_works
        || cache::has_copies_of_others(home, membership.own())
        || credit::read(home).map_or(true, |it| it.has_had_guests());
    let mut files = vec![home.join(owner::DIRECTORY).join(owner::PAUSE_FILE), credit::path(home)];
    if had_guests && !args.keep_store {
        empty(&store)?;
        // The log has their commands.
        files.extend([NodeLog::path(home), NodeLog::path(home).with_extension("log.old")]);
    }
    store.copies().end_membership()?;
    store.copies().retain(|_| false)?;
    files.retain(|file| file.exists());
    files.iter().try_for_each(|file| std::fs::remove_file(file).map_err(CliError::io(file)))?;
    Ok(store.close()?)
}

/// Removes all objects and results that the user has not put or pinned. The store does not know whose the others are.
fn empty(store: &Store) -> Result<(), CliError> {
    let pins = store.pins()?;
    let mut own = store.puts()?.into_iter().filter(|object| !pins.contains_key(object));
    own.try_for_each(|object| store.pin(object, PIN_NOTE))?;
    let results = store.space().clear_memo(false)?;
    let report = store.space().gc(&GcOptions { quota_bytes: 0, dry_run: false })?;
    let mut protected = store.pins()?.into_iter().filter(|(_, note)| note == PIN_NOTE);
    protected.try_for_each(|(object, _)| store.unpin(object))?;
    stderr::note!(
        "the store had data of other members; removed {} and {} ({}), kept {} that you put, pinned or use",
        counted(results, "result"),
        counted(report.removed, "object"),
        size(report.removed_bytes),
        report.kept
    );
    Ok(())
}

/// Returns the number of members that were notified. The others notice by the absence.
fn notify_members(membership: Membership) -> usize {
    let notified =
        runtime::start().ok().map(|runtime| runtime.block_on(swarm::say_farewell(membership)));
    notified.and_then(Result::ok).unwrap_or(0)
}
