//! Directories that differ between members, and their replacement by placeholders.
//!
//! A placeholder is a zero byte, which no path, word or variable contains, and the number of the place.

use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::{Component, Path, PathBuf};

use mesh_protocol::disclosure::{Environment, ROOT_VARIABLE};

use super::fact::{Fact, Facts, HostDependency};

/// A directory that differs between members.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Place {
    Project,
    /// A virtual environment of Python outside of the project.
    Python,
    Cargo,
    Rustup,
    Home,
}

/// The places of one member.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Places {
    /// Their spellings, the longest first.
    spellings: Vec<(Place, PathBuf)>,
    /// Their paths without links, the project first.
    real: Vec<(Place, PathBuf)>,
    /// Directories of `PATH`.
    pub(crate) programs: Vec<PathBuf>,
}

impl Places {
    /// Returns the places of a command with a fixed environment.
    pub(crate) fn of(environment: &Environment) -> Option<Self> {
        let variable = |name: &str| environment.get(OsStr::new(name)).map(PathBuf::from);
        let (root, home) = (variable(ROOT_VARIABLE)?, variable("HOME"));
        let programs = Vec::from_iter(variable("PATH").iter().flat_map(std::env::split_paths));
        let mut prefixes = programs.iter().filter_map(|programs| programs.parent());
        let python = prefixes.find(|prefix| prefix.join("pyvenv.cfg").exists());
        let in_home = |name: &str| home.as_ref().map(|home| home.join(name));
        let others = [
            (Place::Python, python.filter(|it| !it.starts_with(&root)).map(Path::to_owned)),
            (Place::Cargo, variable("CARGO_HOME").or_else(|| in_home(".cargo"))),
            (Place::Rustup, variable("RUSTUP_HOME").or_else(|| in_home(".rustup"))),
            (Place::Home, home.clone()),
        ];
        let others = others.into_iter().filter_map(|(place, path)| {
            let path = path.filter(|it| it.is_absolute() && it.parent().is_some())?;
            Some((place, path.components().collect::<PathBuf>()))
        });
        let mut spellings =
            Vec::from_iter([(Place::Project, root.clone())].into_iter().chain(others));
        let real = spellings
            .iter()
            .map(|(place, path)| (*place, path.canonicalize().unwrap_or_else(|_| path.clone())));
        let real = Vec::from_iter(real);
        spellings.extend(real.iter().cloned());
        spellings.sort_by_key(|(_, path)| std::cmp::Reverse(path.as_os_str().len()));
        spellings.dedup();
        Some(Self { spellings, real, programs })
    }

    /// Returns the root of the project.
    pub(crate) fn root(&self) -> &Path {
        &self.real[0].1
    }

    /// Returns the paths on which a host dependency depends.
    pub(crate) fn of_dependency(
        &self,
        dependency: HostDependency,
    ) -> impl Iterator<Item = &PathBuf> {
        self.real
            .iter()
            .filter(move |(place, _)| place.dependency() == dependency)
            .map(|(_, path)| path)
    }

    /// Returns true for a place, and for a directory or a link on the way to one.
    pub(crate) fn leads_to_place(&self, path: &Path) -> bool {
        self.spellings.iter().any(|(_, place)| place.starts_with(path))
    }

    /// Returns the host dependency of the innermost place that contains a path.
    pub(crate) fn around(&self, path: &Path) -> Option<HostDependency> {
        self.spellings
            .iter()
            .find(|(_, it)| path.starts_with(it))
            .map(|(place, _)| place.dependency())
    }

    /// Returns the host dependencies of the places whose paths occur in some bytes.
    pub(crate) fn named_in(&self, bytes: &[u8]) -> Vec<HostDependency> {
        let occurs =
            |path: &Path| memchr::memmem::find(bytes, path.as_os_str().as_bytes()).is_some();
        let named = self.spellings.iter().filter(|(_, path)| occurs(path));
        let mut dependencies = Vec::from_iter(named.map(|(place, _)| place.dependency()));
        dependencies.sort();
        dependencies.dedup();
        dependencies
    }

    /// Replaces each place in a text by its placeholder.
    pub(crate) fn encode(&self, text: &OsStr) -> Vec<u8> {
        let is_of_name = |byte: &u8| byte.is_ascii_alphanumeric() || b"._-".contains(byte);
        let (text, mut encoded, mut at) = (text.as_bytes(), Vec::new(), 0);
        while let Some(byte) = text.get(at) {
            // `/usr/src` does not contain the place `/src`, but `-I/src` does.
            let is_inside_path = || {
                let mut before = text[..at].iter().rev().skip_while(|it| is_of_name(it));
                before.next() == Some(&b'/') && text[at - 1] != b'/'
            };
            let begins_here = |(_, path): &&(Place, PathBuf)| {
                let rest = text[at..].strip_prefix(path.as_os_str().as_bytes());
                rest.is_some_and(|rest| !rest.first().is_some_and(is_of_name)) && !is_inside_path()
            };
            match (*byte == b'/').then(|| self.spellings.iter().find(begins_here)).flatten() {
                Some((place, path)) => {
                    encoded.extend([0, *place as u8 + 1]);
                    at += path.as_os_str().len();
                }
                None => {
                    encoded.extend(std::iter::repeat_n(*byte, 1 + usize::from(*byte == 0)));
                    at += 1;
                }
            }
        }
        encoded
    }

    /// Replaces the places in a fact, if other members have a use for it.
    pub(crate) fn encode_fact(&self, fact: &Fact) -> Option<Fact> {
        fact.relocated(|text| Some(OsString::from_vec(self.encode(text))))
    }

    /// Replaces the placeholders in facts. Returns nothing if this member lacks a place, or must not be told such a fact.
    pub(crate) fn decode_facts(&self, facts: &Facts) -> Option<Facts> {
        facts.iter().map(|it| it.relocated(|text| self.decode(text.as_bytes()))).collect()
    }

    /// Replaces each placeholder by this member's place. Returns nothing if it lacks one.
    pub(crate) fn decode(&self, encoded: &[u8]) -> Option<OsString> {
        let mut pieces = encoded.split(|byte| *byte == 0);
        let mut text = pieces.next()?.to_vec();
        for piece in pieces {
            let (number, rest) = piece.split_first()?;
            let (_, path) = self.real.iter().find(|(place, _)| *place as u8 + 1 == *number)?;
            text.extend([path.as_os_str().as_bytes(), rest].concat());
        }
        Some(OsString::from_vec(text))
    }
}

impl Place {
    fn dependency(self) -> HostDependency {
        match self {
            Self::Project | Self::Python => HostDependency::Path,
            Self::Cargo | Self::Rustup | Self::Home => HostDependency::Home,
        }
    }
}

/// Returns true if a path with `..` enters a directory, and then leaves it.
pub(crate) fn leaves(root: &Path, path: &Path) -> bool {
    let mut here = PathBuf::new();
    path.components().any(|step| match step {
        Component::ParentDir if here == root => true,
        Component::ParentDir => {
            here.pop();
            false
        }
        step => {
            here.push(step);
            false
        }
    })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn places(root: &str, home: &str) -> Places {
        let variables = [(ROOT_VARIABLE, root), ("HOME", home)];
        Places::of(&variables.map(|(name, value)| (name.into(), value.into())).into()).unwrap()
    }

    #[test]
    fn only_whole_places_move() {
        let (alice, bob) = (places("/h/alice/p", "/h/alice"), places("/srv", "/h/bob"));
        for (text, moved) in [
            ("/h/alice/p", "/srv"),
            ("-I/h/alice/p/include:/h/alice/.cargo/bin", "-I/srv/include:/h/bob/.cargo/bin"),
            ("file:///h/alice/p/a", "file:///srv/a"),
            ("/h/alice/p2/a", "/h/bob/p2/a"),
            ("/h/alice2 /backup/h/alice/p", "/h/alice2 /backup/h/alice/p"),
        ] {
            assert_eq!(bob.decode(&alice.encode(text.as_ref())).unwrap(), moved);
        }
    }

    proptest! {
        #[test]
        fn a_member_reads_its_own_text_back(text in "(/a|/a/b|/|b|-I| |:){0,12}") {
            let own = places("/a/b", "/a");
            prop_assert_eq!(own.decode(&own.encode(text.as_ref())).unwrap(), &*text);
        }
    }
}
