//! Layout of a thunk's inputs: turns a view into trees, files, links and directories.
//!
//! The toolchain is one tree at `/`. Headers are grouped: one tree for all headers below a system
//! include directory, and one for those of the project. This keeps thunks small, and equal sets of
//! headers share their bytes. All other files are *always* separate inputs: a file that is a
//! placeholder today and a value tomorrow must give the same thunk.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use mesh_protocol::name::ValueName;
use mesh_protocol::path::AbsPath;
use mesh_protocol::thunk::{Input, InputMode, Source};
use mesh_protocol::tree::Leaf;

use crate::plan::FileSource;
use crate::reason::{LocalReason, PlanResult};
use crate::toolchain::closure::Closure;
use crate::view::trees::TreeStore;
use crate::view::{View, ViewFile, is_below};

/// Minimum number of headers in a tree. Fewer are separate inputs, because a tree is one more
/// object to transfer.
const GROUP_MIN: usize = 8;

/// Inputs, links and directories of a thunk.
#[derive(Debug, Default)]
pub(crate) struct ThunkInputs {
    pub(crate) inputs: BTreeMap<AbsPath, Input>,
    pub(crate) symlinks: BTreeMap<AbsPath, String>,
    pub(crate) directories: BTreeSet<AbsPath>,
}

/// Combines a view with a toolchain. `system_directories` are the real paths of the system include
/// directories.
pub(crate) fn place(
    view: &View<'_>,
    closure: &Closure,
    system_directories: &[Rc<str>],
    trees: &TreeStore,
) -> PlanResult<ThunkInputs> {
    let mut result = ThunkInputs::default();
    result.inputs.insert(AbsPath::root(), Input::tree(closure.tree));
    for (path, name) in &view.trees {
        result.inputs.insert(abs(path)?, Input::tree(*name));
    }
    let (groups, singles) = groups(view, closure, system_directories);
    for (directory, members) in &groups {
        let name = put_group(view, directory, members, trees)?;
        result.inputs.insert(abs(directory)?, Input::tree(name));
    }
    for (path, file) in singles {
        result.inputs.insert(abs(path)?, input(file));
    }
    for (path, target) in &view.links {
        let in_tree = groups.keys().any(|directory| is_below(path, directory));
        if !closure.contains(path) && !in_tree {
            result.symlinks.insert(abs(path)?, target.to_string());
        }
    }
    for path in &view.directories {
        let is_made = is_implied(view, path) || closure.contains_directory(path);
        if !is_made && !view.trees.contains_key(path) && path.len() > 1 {
            result.directories.insert(abs(path)?);
        }
    }
    Ok(result)
}

/// Files with their real paths.
type Members<'v> = Vec<(&'v str, &'v FileSource)>;

/// Returns the groups by their directories, and the files that are separate inputs.
fn groups<'v>(
    view: &'v View<'_>,
    closure: &Closure,
    system_directories: &'v [Rc<str>],
) -> (BTreeMap<&'v str, Members<'v>>, Members<'v>) {
    let [mut groups, mut others] = [const { BTreeMap::<&str, Members<'_>>::new() }; 2];
    let mut singles = Members::new();
    for (path, ViewFile { file, groupable }) in &view.regular_files {
        if closure.contains(path) || *groupable && view.is_in_tree(path) {
            continue;
        }
        let system = system_directories.iter().filter(|d| is_below(path, d));
        let members = match system.min_by_key(|d| d.len()) {
            _ if !groupable || View::is_placeholder(file) => &mut singles,
            Some(directory) => groups.entry(directory).or_default(),
            None => others.entry(top_of(path, view.root())).or_default(),
        };
        members.push((path, file));
    }
    for members in others.into_values() {
        match common_directory(&members) {
            // If the directory is that of a system group, the headers join that group.
            Some(directory) => groups.entry(directory).or_default().extend(members),
            None => singles.extend(members),
        }
    }
    let small = groups.extract_if(.., |_, members| members.len() < GROUP_MIN);
    singles.extend(small.flat_map(|(_, members)| members));
    (groups, singles)
}

/// Returns the root of the project for a path in it, and the first component of any other path,
/// such as `/opt` of `/opt/x/a.h`. A tree with files of both would depend on the path of the
/// project.
fn top_of<'p>(path: &'p str, root: Option<&str>) -> &'p str {
    match root.filter(|root| is_below(path, root)) {
        Some(root) => &path[..root.len()],
        None => path[1..].find('/').map_or(path, |at| &path[..=at]),
    }
}

/// Returns the deepest common directory of sorted files, or `None` if it is the root.
fn common_directory<'v>(members: &Members<'v>) -> Option<&'v str> {
    let (first, last) = (members.first()?.0, members.last()?.0);
    let mut directories = first.rmatch_indices('/').map(|(at, _)| &first[..at]);
    directories.find(|directory| !directory.is_empty() && is_below(last, directory))
}

fn put_group(
    view: &View<'_>,
    directory: &str,
    members: &Members<'_>,
    trees: &TreeStore,
) -> PlanResult<ValueName> {
    let files = members.iter().filter_map(|(path, file)| match file.source {
        Source::Value(name) => Some((*path, Leaf::File { name, executable: file.executable })),
        Source::Output(_) => None,
    });
    let links = view.links.iter().filter(|(path, _)| is_below(path, directory));
    let all = files.chain(links.map(|(path, target)| (&**path, Leaf::Link(target))));
    let leaves: Vec<_> = all.map(|(path, leaf)| (&path[directory.len() + 1..], leaf)).collect();
    trees.put(view.files, &leaves)
}

/// Returns true if the directory exists anyway, because it contains a file or link of the view.
fn is_implied(view: &View<'_>, directory: &str) -> bool {
    let below = format!("{directory}/");
    let first = |next: Option<&Rc<str>>| next.is_some_and(|path| path.starts_with(&below));
    let range = (std::ops::Bound::Excluded(below.as_str()), std::ops::Bound::Unbounded);
    first(view.regular_files.range::<str, _>(range).next().map(|(path, _)| path))
        || first(view.links.range::<str, _>(range).next().map(|(path, _)| path))
}

fn input(file: &FileSource) -> Input {
    let mode = match (&file.source, file.executable) {
        (Source::Value(_), true) => InputMode::Executable,
        // The mode of an output is known only when it is reduced.
        _ => InputMode::File,
    };
    Input { source: file.source.clone(), mode }
}

/// Converts a real path to a path in a thunk.
pub(crate) fn abs(path: &str) -> PlanResult<AbsPath> {
    path.parse().map_err(|_| LocalReason::Path(path.into()).into())
}
