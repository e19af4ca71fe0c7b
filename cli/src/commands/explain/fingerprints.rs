//! Fingerprints of the steps that a member has run, with which others find out why its results do not fit.
//!
//! They are short hashes of paths, contents and arguments. A member can thus compare what it has itself, and learns no
//! name or content that it lacks.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use mesh_frontend::own_paths::neutral_root;
use mesh_protocol::codec::{Format, Message};
use mesh_protocol::limits;
use mesh_protocol::name::{Digest, ThunkName};
use mesh_protocol::records::name_of_results;
use mesh_protocol::thunk::Thunk;
use mesh_protocol::wire::cache_use::MissCause;
use mesh_store::{Store, files};
use serde::{Deserialize, Serialize};

use super::{Content, Inputs, arguments};

/// Files in the root of a project, of which the first one identifies it.
const BUILD_FILES: [&str; 8] = [
    "Cargo.toml",
    "meson.build",
    "CMakeLists.txt",
    "configure.ac",
    "configure",
    "GNUmakefile",
    "makefile",
    "Makefile",
];

/// Maximum size of such a file.
const BUILD_FILE_BYTES: u64 = 16 << 20;

/// Number of files or of steps above which those of earlier builds are dropped.
const ENTRIES_MAX: usize = 50_000;

/// The fingerprints of one member for one project.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Fingerprints {
    /// Contents of the files that steps have read, by their paths.
    files: BTreeMap<u64, u32>,
    /// Arguments and variables of the steps, by the paths of their outputs.
    steps: BTreeMap<u64, BTreeSet<u32>>,
}

impl Message for Fingerprints {
    const FORMAT: Format =
        Format { magic: *b"\x89MSTEPS\x01", bytes_max: limits::SHARED_RESULT_BYTES };
}

/// A project, as all its copies know it.
pub(super) struct Project {
    root: String,
    /// Only members that have the project know it.
    key: Digest,
}

/// One step, with the paths that its user knows.
pub(super) struct Step {
    outputs: Vec<u64>,
    /// Descriptions of its arguments and variables, by their fingerprints.
    words: BTreeMap<u32, String>,
    /// Fingerprints of arguments that show that a step has used `map-paths`.
    marks_of_maps: [u32; 2],
    /// Fingerprints of the arguments that `map-paths` has added to this one.
    maps: BTreeSet<u32>,
    /// Paths of its inputs, each with its fingerprint and that of its content.
    files: Vec<(String, u64, u32)>,
}

/// Difference between a step and that of another member.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Difference {
    /// Only one of the steps has used `map-paths`; true if that is the other one.
    MapPaths(bool),
    /// The other step lacks this argument or variable.
    Word(String),
    /// This file has another content.
    Content(String),
    /// The other step has further arguments or variables.
    FurtherWords,
    /// No step of the other member has read this file.
    Unread(String),
    /// The steps are the same, but the project does not accept the results of the other member.
    Unlisted,
}

impl Difference {
    pub(super) fn file(&self) -> Option<&str> {
        match self {
            Self::Content(path) | Self::Unread(path) => Some(path),
            Self::MapPaths(_) | Self::Word(_) | Self::FurtherWords | Self::Unlisted => None,
        }
    }

    pub(super) fn cause(&self) -> MissCause {
        match (self, self.file()) {
            (Self::Unlisted, _) => MissCause::Unlisted,
            (Self::MapPaths(_), _) => MissCause::MapPaths,
            (_, Some(path)) if path.starts_with('/') => MissCause::System,
            (_, Some(_)) => MissCause::Sources,
            (_, None) => MissCause::Arguments,
        }
    }

    /// Returns the words for the difference from the step of a member.
    pub(super) fn text(&self, member: &str) -> String {
        match self {
            Self::MapPaths(true) => format!("{member} built with map-paths"),
            Self::MapPaths(false) => format!("{member} built without map-paths"),
            Self::Word(word) => format!("{member} has built without {word}"),
            Self::Content(path) => format!("{path} differs from that of {member}"),
            Self::FurtherWords => format!("{member} has built with further arguments or variables"),
            Self::Unread(path) => format!("{member} has built without {path}"),
            Self::Unlisted => {
                format!("{member} has built the same, but is not in workers.results-from")
            }
        }
    }
}

impl Project {
    /// Returns the project with this root and these sources; `None` if they have no known build file.
    pub(super) fn of(root: &Path, sources: &Path) -> Option<Self> {
        let read = |name| files::read_followed(&sources.join(name), BUILD_FILE_BYTES).ok();
        let key =
            Digest::of(&[b"steps of ", &BUILD_FILES.into_iter().find_map(read)?[..]].concat());
        Some(Self { root: root.to_str()?.to_owned(), key })
    }

    /// Returns the name under which members share their fingerprints.
    pub(super) fn name(&self) -> ThunkName {
        name_of_results(Digest::of(&self.key.sha256))
    }

    fn hash(&self, parts: [&str; 2]) -> u64 {
        let text = parts.map(|part| part.replace(&self.root, "\0")).join("\0");
        let hash = Digest::of(&[&self.key.sha256, text.as_bytes()].concat()).sha256;
        u64::from_le_bytes(std::array::from_fn(|at| hash[at]))
    }

    pub(super) fn step(&self, store: &Store, thunk: &Thunk) -> Step {
        let function = &thunk.spec().function;
        let maps =
            arguments(thunk).1.into_iter().map(|word| self.hash(["", word]) as u32).collect();
        let arguments =
            function.arguments.iter().map(|word| (["", word], format!("the argument {word}")));
        let variables = function.environment.iter();
        let variables = variables
            .map(|(name, value)| ([name.as_str(), value], format!("this value of {name}")));
        let words = arguments.chain(variables).map(|(parts, text)| (self.hash(parts) as u32, text));
        let files = Inputs::of(store, thunk).files.into_iter().filter_map(|(path, content)| {
            let Content::Known(content) = content else { return None };
            let (place, content) = (self.hash([&path, ""]), self.hash([&path, &content]) as u32);
            let own = path.strip_prefix(&self.root).and_then(|rest| rest.strip_prefix('/'));
            Some((own.unwrap_or(&path).to_owned(), place, content))
        });
        let outputs = thunk.spec().outputs.values().map(|it| self.hash([it.path.as_str(), ""]));
        let marks_of_maps = ["-fdebug-prefix-map", "--remap-path-prefix"].map(|option| {
            self.hash(["", &format!("{option}={}={}", self.root, neutral_root())]) as u32
        });
        Step {
            marks_of_maps,
            maps,
            outputs: outputs.take(1).collect(),
            words: words.collect(),
            files: files.collect(),
        }
    }
}

impl Fingerprints {
    /// Adds a step, in place of the one that has made its output before.
    pub(super) fn add(&mut self, step: &Step) {
        if self.files.len().max(self.steps.len()) > ENTRIES_MAX {
            *self = Self::default();
        }
        self.files.extend(step.files.iter().map(|(_, path, content)| (*path, *content)));
        self.steps
            .extend(step.outputs.iter().map(|path| (*path, step.words.keys().copied().collect())));
    }

    /// Returns the differences from the step with the same output, the most telling first; `None` if there is no such step.
    pub(super) fn compare(&self, step: &Step) -> Option<Vec<Difference>> {
        let theirs = step.outputs.iter().find_map(|path| self.steps.get(path))?;
        let words = step.words.iter().filter(|(word, _)| !theirs.contains(word));
        let have_maps = step.marks_of_maps.iter().any(|it| theirs.contains(it));
        let words = words.filter(|(word, _)| have_maps || !step.maps.contains(word));
        let mut all = Vec::from_iter(words.map(|(_, text)| Difference::Word(text.clone())));
        if have_maps == step.maps.is_empty() {
            all.push(Difference::MapPaths(have_maps));
        }
        if all.is_empty() && theirs.len() > step.words.len() {
            all.push(Difference::FurtherWords);
        }
        all.extend(step.files.iter().filter_map(
            |(path, place, content)| match self.files.get(place) {
                None => Some(Difference::Unread(path.clone())),
                Some(other) => (other != content).then(|| Difference::Content(path.clone())),
            },
        ));
        // They explain only what nothing else does: a link, or a sample that came out differently.
        let is_general = |it: &Difference| it.file().is_some_and(mesh_frontend::is_general_library);
        if !all.iter().all(is_general) {
            all.retain(|it| !is_general(it));
        }
        all.sort();
        Some(all)
    }
}
