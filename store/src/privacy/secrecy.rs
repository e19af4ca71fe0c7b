//! Why a file is private, and what releases it.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::path::{Path, PathBuf};

use mesh_protocol::disclosure::Withheld;

use super::place::{Place, has_secret_name};
use super::process;

/// Number of paths from which a message proposes their directories.
const PROPOSED_MAX: usize = 8;

/// How far the user has agreed that a private file leaves.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub(super) enum Consent {
    /// The user has named it for this work. Workers may get it, but nobody gets a copy of the result.
    Given,
    /// The user has named it for earlier work, and may name what that has made.
    Earlier,
    #[default]
    Missing,
}

/// The reasons why a file is private.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub(super) struct Secrecy {
    pub(super) is_ignored: bool,
    pub(super) is_closed: bool,
    /// True if its name or its content shows a credential.
    pub(super) is_secret: bool,
    pub(super) consent: Consent,
}

/// Bit that tells an encoded [`Secrecy`] from the kind of a project.
const TAG: u8 = 0x40;

impl Secrecy {
    pub(super) fn is_private(self) -> bool {
        self.is_ignored || self.is_closed || self.is_secret
    }

    pub(super) fn and(self, other: Self) -> Self {
        Self {
            is_ignored: self.is_ignored || other.is_ignored,
            is_closed: self.is_closed || other.is_closed,
            is_secret: self.is_secret || other.is_secret,
            consent: self.consent.max(other.consent),
        }
    }

    pub(super) fn encode(self) -> u8 {
        let [ignored, closed, secret] =
            [self.is_ignored, self.is_closed, self.is_secret].map(u8::from);
        TAG | (self.consent as u8) << 3 | secret << 2 | closed << 1 | ignored
    }

    pub(super) fn decode(byte: u8) -> Option<Self> {
        let consent = match byte >> 3 & 3 {
            0 => Consent::Given,
            1 => Consent::Earlier,
            _ => Consent::Missing,
        };
        let [is_ignored, is_closed, is_secret] = [1, 2, 4].map(|bit| byte & bit != 0);
        (byte & TAG != 0).then_some(Self { is_ignored, is_closed, is_secret, consent })
    }

    /// Returns true if the setting `send.public` releases a path with these reasons.
    pub(super) fn is_released(self, path: &Path) -> bool {
        if let Some(name) = variable_of(path) {
            return process::rule().is_some_and(|it| it.is_named(name.as_ref()));
        }
        let entries = process::PUBLIC.get().into_iter().flat_map(|it| &it.1);
        entries.filter(|entry| path.starts_with(entry)).any(|entry| {
            // An entry for a whole checkout only answers a umask.
            let is_whole = || entry.is_dir() && !Place::at(entry).is_below_checkout();
            !(self.is_ignored && is_whole())
                && (!self.is_secret || has_secret_name(entry) || entry == path && !path.is_dir())
        })
    }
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
                let is_grouped = is_many && (!secrecy.is_ignored || around.is_below_checkout());
                match secrecy {
                    Secrecy { is_secret: true, .. } => path.clone(),
                    Secrecy { is_ignored: true, is_closed: false, .. } if around.is_ignored() => {
                        around.outermost_ignored().to_owned()
                    }
                    _ if !is_grouped => path.clone(),
                    Secrecy { is_ignored: false, .. }
                        if is_root_closed && path.starts_with(root) =>
                    {
                        root.to_owned()
                    }
                    _ => around.path.clone(),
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
        let root = process::PUBLIC.get().map_or(Path::new("/"), |it| &it.0);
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
        write!(
            f,
            "; to send {them} and what is made from {them}, add to {}: send.public = [{}]",
            root.join(super::PROJECT_FILE).display(),
            entries.join(", ")
        )
    }
}
