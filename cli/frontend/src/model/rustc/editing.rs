//! Tells the crates that the user is editing from those that others may build too.
//!
//! A crate is *edited* if this directory has built it before, and Git has changes of its sources that no remote has; or if
//! it uses such a crate. No cache can have it, and it will be built again, so it keeps what serves only this user: the
//! cache of rustc, and the width of the terminal. A wrong answer costs only time.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use mesh_protocol::name::Digest;

use super::expansion::LIST_BYTES_MAX;
use crate::call::rustc::{Arguments, Product};
use crate::context::Context;

/// Commands of Git that print something if the given files have changes of this user.
const OWN_CHANGES: [&[&str]; 2] = [
    &["status", "--porcelain", "--untracked-files=all", "--ignored"],
    &["rev-list", "-1", "HEAD", "--not", "--remotes"],
];

/// Returns true if the crate of a call is edited, and keeps the answer for the crates that use it.
pub(super) fn is_edited(context: &Context<'_>, arguments: &Arguments, package: &Path) -> bool {
    let (cache, directory) = (context.disk_cache(), &context.call.working_directory);
    let key = |path: &str| Digest::of(format!("edited {:?}", directory.join(path)).as_bytes());
    let was_edited = |path: &str| cache.get(key(path)) == Some(true);
    let (lists, libraries): (Vec<_>, Vec<_>) =
        arguments.products().into_iter().partition(|(it, _)| *it == Product::DependencyFile);
    let is_edited = arguments.externs.iter().any(|path| was_edited(path))
        || lists.iter().any(|(_, list)| has_own_changes(context, &directory.join(list), package));
    for (_, path) in libraries.iter().filter(|(_, path)| was_edited(path) != is_edited) {
        cache.put(key(path), &is_edited);
    }
    is_edited
}

/// Returns true if the dependency file of an earlier build exists, unless Git shows that its sources are those of a remote.
fn has_own_changes(context: &Context<'_>, list: &Path, package: &Path) -> bool {
    let Ok(text) = mesh_store::files::read(list, LIST_BYTES_MAX) else { return list.exists() };
    let Some(git) = context.find_program("git") else { return true };
    // Build scripts write their sources beside the directory of the outputs.
    let built = list.ancestors().find(|it| mesh_store::privacy::is_cargo_profile(it));
    let is_source =
        |it: &PathBuf| it.starts_with(package) && built.is_none_or(|b| !it.starts_with(b));
    // Each source has an empty rule.
    let text = String::from_utf8_lossy(&text);
    let files =
        text.lines().filter(|it| !it.starts_with('#')).filter_map(|it| it.strip_suffix(':'));
    let files = files.map(|it| context.call.working_directory.join(it.replace("\\ ", " ")));
    let files = Vec::from_iter(files.filter(is_source));
    OWN_CHANGES.into_iter().any(|words| {
        let mut command = Command::new(&git);
        command.args(["--no-optional-locks", "--literal-pathspecs"]).args(words).arg("--");
        let answer = command.args(&files).current_dir(package).stdin(Stdio::null()).output();
        !answer.is_ok_and(|it| it.status.success() && it.stdout.is_empty())
    })
}
