//! What releases a private file: the setting `send.public`, or its name in a command.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use mesh_protocol::disclosure::Withheld;
use parking_lot::Mutex;

use super::owners::Owners;
use super::place::{Place, has_secret_name};
use super::process;
use super::projects::PROJECT_FILE;
use super::secrecy::Secrecy;

/// Number of paths from which a message proposes patterns.
const PROPOSED_MAX: usize = 8;

pub(super) static NAMED: Mutex<Named> = Mutex::new(Named::new());
/// Root of the project, and the paths of its setting `send.public`.
static PUBLIC: OnceLock<(PathBuf, Vec<PathBuf>)> = OnceLock::new();

/// Declares the paths without links that the settings of the project in `root` release. Only the first call counts.
pub fn release(root: PathBuf, public: Vec<PathBuf>) {
    PUBLIC.get_or_init(|| (root, public));
}

/// Records that the user has named a path for all work of this process.
pub fn name(path: &Path, naming: Naming) {
    NAMED.lock().add(path, naming);
}

impl Owners {
    /// Removes the private files that the settings release.
    pub(super) fn apply_settings(&mut self) {
        self.1.retain(|path, secrecy| !secrecy.is_released(path));
    }
}

impl Secrecy {
    /// Returns true if the setting `send.public` releases a path with these reasons.
    pub(super) fn is_released(self, path: &Path) -> bool {
        if let Some(name) = variable_of(path) {
            return process::rule().is_some_and(|it| it.is_named(name.as_ref()));
        }
        let entries = PUBLIC.get().into_iter().flat_map(|it| &it.1);
        let pattern = pattern_of(path);
        entries.filter(|&entry| path.starts_with(entry) || *entry == pattern).any(|entry| {
            // An entry for a whole checkout only answers a umask.
            let is_whole = || entry.is_dir() && !Place::at(entry).is_below_checkout();
            !(self.is_ignored && is_whole())
                && (!self.is_secret || has_secret_name(entry) || entry == path && !path.is_dir())
        })
    }
}

/// Returns the entry for the files of a directory that end like this one, such as `src/*.o`.
fn pattern_of(path: &Path) -> PathBuf {
    path.extension().map_or_else(|| path.into(), |it| path.with_file_name("*").with_extension(it))
}

/// Returns the name of a source that is a variable.
fn variable_of(source: &Path) -> Option<&str> {
    source.to_str()?.strip_prefix('$')
}

/// How the user has named a path.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Naming {
    /// As an item or inside a word. That releases a file or directory that is only ignored.
    Mention,
    /// As an input directory. Its own mode does not count either.
    Input,
    /// As a directory to share. That also releases the files in it that are only ignored.
    Directory,
    /// One by one. That releases everything at the path.
    Exact,
}

/// Paths without links that the user has named.
#[derive(Clone, Debug, Default)]
pub(super) struct Named(BTreeMap<PathBuf, Naming>);

impl Named {
    pub(super) const fn new() -> Self {
        Self(BTreeMap::new())
    }

    pub(super) fn add(&mut self, path: &Path, naming: Naming) {
        if let Ok(place) = path.canonicalize() {
            let known = self.0.entry(place).or_insert(naming);
            *known = naming.max(*known);
        }
    }

    /// Returns true if a name covers a path that is private for these reasons.
    pub(super) fn releases(&self, path: &Path, secrecy: Secrecy) -> bool {
        let covers = |(at, naming): (&Path, Naming)| {
            // The word `src` does not name the ignored files in that directory.
            let is_meant =
                || naming == Naming::Directory || at == path || Place::at(at).is_ignored();
            let is_open_inside = || {
                let mut inside = path.ancestors().take_while(|it| *it != at);
                naming >= Naming::Input && !inside.any(Place::has_closed_mode)
            };
            naming == Naming::Exact
                || !secrecy.is_secret
                    && (!secrecy.is_ignored || is_meant())
                    && (!secrecy.is_closed || is_open_inside())
        };
        !self.0.is_empty()
            && path.ancestors().filter_map(|at| Some((at, *self.0.get(at)?))).any(covers)
    }
}

/// The private files that keep some work here. Its text has the line that releases them.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct PrivateSources(pub(super) BTreeMap<PathBuf, Secrecy>);

impl PrivateSources {
    /// Returns entries of `send.public` that release them all.
    fn entries(&self, root: &Path) -> BTreeSet<PathBuf> {
        let is_root_closed = Place::has_closed_mode(root);
        let entries = |is_many: bool| {
            BTreeSet::from_iter(self.0.iter().map(|(path, secrecy)| {
                let around = Place::at(path.parent().unwrap_or(path));
                match secrecy {
                    Secrecy { is_secret: true, .. } => path.clone(),
                    Secrecy { is_ignored: true, is_closed: false, .. } if around.is_ignored() => {
                        around.outermost_ignored().to_owned()
                    }
                    _ if !is_many => path.clone(),
                    Secrecy { is_ignored: false, .. }
                        if is_root_closed && path.starts_with(root) =>
                    {
                        root.to_owned()
                    }
                    // The directory would also release its other ignored files.
                    _ => pattern_of(path),
                }
            }))
        };
        Some(entries(false)).filter(|it| it.len() <= PROPOSED_MAX).unwrap_or_else(|| entries(true))
    }
}

impl fmt::Display for PrivateSources {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let variables = Vec::from_iter(self.0.keys().filter_map(|it| variable_of(it)));
        if !variables.is_empty() {
            let mut files = self.clone();
            files.0.retain(|path, _| variable_of(path).is_none());
            let reason = Withheld::Secret(variables.into_iter().map(str::to_owned).collect());
            return write!(f, "{reason}{}{files}", if files.0.is_empty() { "" } else { "; " });
        }
        let Some((path, secrecy)) = self.0.first_key_value() else { return Ok(()) };
        let root = PUBLIC.get().map_or(Path::new("/"), |it| &it.0);
        let cause = match secrecy {
            Secrecy { is_secret: true, .. } => "its name or content shows a credential",
            Secrecy { is_ignored: true, .. } => "git ignores it and mesh has not built it",
            _ => "other users may not read it",
        };
        write!(f, "{} is private, because {cause}", path.to_string_lossy().escape_debug())?;
        let them = match self.0.len() - 1 {
            0 => "it",
            1 => write!(f, ", and so is 1 other file").map(|()| "them")?,
            others => write!(f, ", and so are {others} other files").map(|()| "them")?,
        };
        let entries = Vec::from_iter(self.entries(root).into_iter().map(|entry| {
            let entry = entry.strip_prefix(root).unwrap_or(&entry).to_string_lossy();
            format!("{:?}", if entry.is_empty() { "." } else { &entry })
        }));
        let file = root.join(PROJECT_FILE);
        // At the end of a file with tables, a dotted key would belong to the last one.
        let has_tables = std::fs::read_to_string(&file)
            .is_ok_and(|it| it.lines().any(|it| it.trim_start().starts_with('[')));
        let key = if has_tables { " under [send]: public" } else { ": send.public" };
        let (file, entries) = (file.display(), entries.join(", "));
        write!(f, "; to send {them} and what is made from {them}, add to {file}{key} = [{entries}]")
    }
}
