//! `mesh put`

use std::path::Path;

use mesh_node::control::Request;
use mesh_protocol::disclosure::Rule;
use mesh_protocol::limits;
use mesh_protocol::name::{Digest, ValueName};
use mesh_recorder::private_files;
use mesh_store::Store;
use mesh_store::privacy::{Inquiry, Naming};

use super::input;
use crate::args::{PutArgs, VariableArgs};
use crate::config::{Config, SendSettings};
use crate::error::CliError;
use crate::node::try_node;
use crate::output::print_line;
use crate::stderr;
use crate::text::one_line;

pub(crate) fn run(store: &Store, args: &PutArgs) -> Result<(), CliError> {
    let settings = SendSettings::of(&Config::of_project()?);
    settings.obey();
    let rule = (!args.private).then_some(settings.rule(&VariableArgs::default())?);
    let (mut names, mut inquiry) = (Vec::new(), store.privacy().inquiry());
    let put = args.paths.iter().try_for_each(|path| {
        let is_whole = args.private || !path.is_dir();
        inquiry.name(path, if is_whole { Naming::Exact } else { Naming::Input });
        let name = put(store, path, rule.as_ref(), &mut inquiry)?;
        let owners = match input::is_stdin(path) {
            true => inquiry.of_process(),
            false if is_whole => inquiry.of_all_at(path),
            false => inquiry.projects_at(path),
        };
        let owners = inquiry.restricted(owners);
        store.privacy().mark_object(name.digest(), &owners);
        names.extend(store.privacy().check_object(name.digest()).map(|it| *it));
        if args.pin {
            store.pin(name.digest(), &path.to_string_lossy())?;
        }
        print_line(name)
    });
    if args.local || settings.local.value {
        names.clear();
    }
    store.note_puts(&names)?;
    // Objects must be durable before other members learn of them.
    store.flush()?;
    notify_node(store, &names);
    put
}

/// Notifies the node, so that other members find the objects at once. If this fails, the node publishes them
/// when it starts next.
pub(super) fn notify_node(store: &Store, names: &[Digest]) {
    let names = Vec::from_iter(names.iter().filter_map(|it| store.privacy().check_object(*it)));
    for some in names.chunks(limits::STORED_NAMES) {
        if let Err(error) = try_node(&Request::Stored(some.to_vec())) {
            return stderr::note!("stored, but this machine's node could not be notified: {error}");
        }
    }
}

/// Stores a file or a directory. With a rule, leaves out the private files of a directory, and names them.
fn put(
    store: &Store,
    path: &Path,
    rule: Option<&Rule>,
    inquiry: &mut Inquiry,
) -> Result<ValueName, CliError> {
    if input::is_stdin(path) {
        return input::store_stdin(store);
    }
    let found = std::fs::metadata(path).map_err(CliError::io(path))?;
    if found.is_dir() {
        let private = rule.map(|rule| private_files::below(path, rule, inquiry)).transpose();
        let private = private.map_err(CliError::io(path))?.unwrap_or_default();
        for file in &private {
            let file = one_line(&file.to_string_lossy());
            stderr::note!("left out {file}, which is private; --private includes it");
        }
        return Ok(store.trees().put_tree_without(path, &private.into_iter().collect())?);
    }
    Ok(store.name_file(path)?.name)
}
