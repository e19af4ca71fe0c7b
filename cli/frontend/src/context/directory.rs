//! Whole directories as inputs. Each becomes one tree.

use std::fs;
use std::path::{Path, PathBuf};

use mesh_protocol::limits;
use mesh_protocol::thunk::Source;
use mesh_protocol::tree::Leaf;

use super::Context;
use crate::reason::{FrontendError, LocalReason, PlanResult};
use crate::toolchain::closure::is_loadable;
use crate::view::{View, is_below};

/// Reason to add a directory to the view.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum DirectoryKind {
    /// The user or a variable names the directory. It is added completely, with its links as links.
    Named,
    /// The directory is an interpreter's standard library. Caches and separately installed packages
    /// are left out. Files outside it that its links lead to are added too.
    Runtime,
}

/// Subdirectories of a standard library that do not belong to it.
const NOT_RUNTIME: &[&str] = &["__pycache__", "site-packages", "dist-packages"];

/// Contents of a directory, before they become a tree.
struct TreeCollector<'c, 'a> {
    context: &'c Context<'a>,
    root: String,
    what: DirectoryKind,
    leaves: Vec<(String, Found)>,
    loads: Vec<PathBuf>,
}

enum Found {
    File(crate::plan::FileSource),
    Link(String),
    Directory,
}

/// Adds a directory of the command line to the view with all its contents, and everything that the
/// programs and libraries in it load.
pub(crate) fn add_inputs(
    context: &mut Context<'_>,
    text: &str,
    what: DirectoryKind,
) -> PlanResult<()> {
    let found = context.view.directory(context.cwd, text);
    let (_, resolved) = found.ok_or_else(|| LocalReason::Missing(text.to_owned()))?;
    let root = resolved.real.clone();
    context.view.add_traversed(&resolved);
    let is_part = what == DirectoryKind::Runtime && context.view.is_in_tree(&root);
    if is_part || context.view.trees.contains_key(&root) {
        return Ok(());
    }
    let mut collector = TreeCollector {
        context,
        root: root.to_string(),
        what,
        leaves: Vec::new(),
        loads: Vec::new(),
    };
    collector.directory("", 0)?;
    let TreeCollector { leaves, loads, .. } = collector;
    let name = put(context, &root, &leaves)?;
    context.view.trees.insert(root.clone(), name);
    context.loads.extend(loads);
    if what == DirectoryKind::Runtime {
        add_link_targets(context, &root, &leaves)?;
    }
    Ok(())
}

impl TreeCollector<'_, '_> {
    fn directory(&mut self, below: &str, depth: usize) -> PlanResult<()> {
        let path = self.path(below);
        if depth > limits::TREE_DEPTH {
            return Err(failed(&path, "directories are nested too deeply"));
        }
        for entry in fs::read_dir(&path).map_err(|error| failed(&path, error))? {
            let entry = entry.map_err(|error| failed(&path, error))?;
            let Ok(name) = entry.file_name().into_string() else {
                return Err(LocalReason::Path(entry.path()).into());
            };
            let separator = if below.is_empty() { "" } else { "/" };
            let kind = entry.file_type().map_err(|error| failed(&path, error))?;
            self.entry(format!("{below}{separator}{name}"), &name, kind, depth)?;
        }
        Ok(())
    }

    fn entry(
        &mut self,
        below: String,
        name: &str,
        kind: fs::FileType,
        depth: usize,
    ) -> PlanResult<()> {
        let path = self.path(&below);
        if kind.is_dir() {
            if self.what == DirectoryKind::Runtime && NOT_RUNTIME.contains(&name) {
                return Ok(());
            }
            self.leaves.push((below.clone(), Found::Directory));
            return self.directory(&below, depth + 1);
        }
        if kind.is_symlink() {
            let target = fs::read_link(&path).map_err(|error| failed(&path, error))?;
            let target = target.into_os_string().into_string();
            let target = target.map_err(|target| LocalReason::Path(target.into()))?;
            self.leaves.push((below, Found::Link(target)));
            return Ok(());
        }
        if !kind.is_file() {
            return Err(failed(&path, "a tree cannot contain a socket, pipe or device"));
        }
        let file = self.context.view.source(&path)?;
        if (file.executable || name.contains(".so")) && is_loadable(&path) {
            self.loads.push(PathBuf::from(&path));
        }
        self.leaves.push((below, Found::File(file)));
        Ok(())
    }

    fn path(&self, below: &str) -> String {
        if below.is_empty() { self.root.clone() } else { format!("{}/{below}", self.root) }
    }
}

fn put(
    context: &Context<'_>,
    root: &str,
    found: &[(String, Found)],
) -> PlanResult<mesh_protocol::name::ValueName> {
    let mut leaves = Vec::with_capacity(found.len());
    for (path, found) in found {
        let leaf = match found {
            Found::File(file) => {
                let Source::Value(name) = file.source else {
                    return Err(FrontendError::NeedsContent(vec![Path::new(root).join(path)]));
                };
                Leaf::File { name, executable: file.executable }
            }
            Found::Link(target) => Leaf::Link(target),
            Found::Directory => Leaf::Directory,
        };
        leaves.push((path.as_str(), leaf));
    }
    context.caches.trees.put(context.view.files, &leaves)
}

fn add_link_targets(
    context: &mut Context<'_>,
    root: &str,
    found: &[(String, Found)],
) -> PlanResult<()> {
    for (path, found) in found {
        let Found::Link(_) = found else { continue };
        let Some(resolved) = context.view.resolve(View::ROOT, &format!("{root}/{path}")) else {
            continue;
        };
        if !resolved.is_directory && !is_below(&resolved.real, root) {
            context.view.add(&resolved, false)?;
        }
    }
    Ok(())
}

fn failed(path: &str, problem: impl std::fmt::Display) -> FrontendError {
    LocalReason::Failed(format!("{path}: {problem}")).into()
}
