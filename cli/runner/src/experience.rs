//! Prediction of the files that a command uses, from those that earlier ones with other items have used.

use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use mesh_recorder::{Footprint, Prediction, Use};

use super::item::{Items, Part};

/// Maximum number of paths that are remembered.
const PATHS_MAX: usize = 50_000;

/// Parts of an item that the names of its files may contain, longest first.
const PARTS: [Part; 4] =
    [Part::Whole, Part::WithoutExtension, Part::Name, Part::NameWithoutExtension];

/// A path in which items have been replaced. Without any, it has one piece.
type Pattern = Vec<Piece>;

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Piece {
    Text(Vec<u8>),
    /// Part of the item at this position.
    Item(usize, Part),
}

/// The parts of the items of one command, which may have thousands.
struct Texts(HashMap<Vec<u8>, Piece>);

impl Texts {
    fn of(items: &Items) -> Self {
        let mut texts = HashMap::new();
        for (position, item) in items.iter().enumerate() {
            for part in PARTS {
                let text = part.of(item).into_vec();
                if !text.iter().all(|byte| *byte == b'.') {
                    texts.entry(text).or_insert(Piece::Item(position, part));
                }
            }
        }
        Self(texts)
    }
}

/// Everything that is known about the files of the commands.
#[derive(Debug, Default)]
pub(super) struct Experience {
    directory: PathBuf,
    common: Arc<Footprint>,
    patterns: BTreeMap<Pattern, Use>,
    /// Files without an item in their names that commands have written.
    outputs: BTreeSet<PathBuf>,
    /// Absent paths for which only one command has looked. Most are the random names of temporary files.
    rare: BTreeSet<PathBuf>,
    /// Two commands have written to the same file.
    has_shared_output: bool,
}

impl Experience {
    /// Creates an empty one for commands in this directory.
    pub(super) fn new(directory: PathBuf) -> Self {
        Self { directory, ..Self::default() }
    }

    /// Returns true if the files of no command are known.
    pub(super) fn is_empty(&self) -> bool {
        self.common.is_empty()
    }

    /// Returns true unless the commands write to the same file.
    pub(super) fn are_independent(&self) -> bool {
        !self.has_shared_output
    }

    /// Adds the files that the command for these items has used.
    pub(super) fn learn(&mut self, items: &Items, footprint: Footprint) {
        if self.outputs.len() + self.rare.len() >= PATHS_MAX {
            (self.outputs, self.rare) = Default::default();
        }
        let (mut new, texts) = (Vec::new(), Texts::of(items));
        for (path, used) in footprint {
            let pattern = self.pattern(&path, &texts);
            if self.common.len() + self.patterns.len() + new.len() >= PATHS_MAX {
                break;
            }
            if pattern.len() > 1 {
                let known = self.patterns.entry(pattern).or_insert(used);
                *known = used.max(*known);
                continue;
            }
            if used >= Use::Written {
                self.has_shared_output |= !path.is_dir() && !self.outputs.insert(path);
                continue;
            }
            let known = self.common.get(&path).copied();
            if known.is_none()
                && used == Use::Exists
                && !self.common.is_empty()
                && !path.exists()
                && self.rare.insert(path.clone())
            {
                continue;
            }
            let combined = known.map_or(used, |known| known.max(used));
            if known != Some(combined) {
                new.push((path, combined));
            }
        }
        // Each new footprint costs a new tree, so an equal one stays the same object.
        if !new.is_empty() {
            Arc::make_mut(&mut self.common).extend(new);
        }
    }

    /// Predicts the files for other items, whose command used the `last` ones in an earlier call. Returns nothing if
    /// the commands write to the same file.
    pub(super) fn predict(&self, items: &Items, last: Option<Footprint>) -> Option<Prediction> {
        if self.has_shared_output {
            return None;
        }
        // Only a single command is sure not to write to the files of another one.
        if self.is_empty() && items.is_empty() {
            return Some(Prediction {
                common: Arc::new(last.unwrap_or_default()),
                ..Prediction::default()
            });
        }
        let mut own = last.unwrap_or_default();
        let texts = LazyCell::new(|| Texts::of(items));
        let is_of_item = |path: &Path| self.pattern(path, &texts).len() > 1;
        own.retain(|path, used| {
            self.common.get(path) != Some(used) && (*used != Use::Changed || is_of_item(path))
        });
        for (pattern, used) in &self.patterns {
            let path = PathBuf::from(OsString::from_vec(render(pattern, items)));
            let known = own.entry(path).or_insert(*used);
            *known = (*used).max(*known);
        }
        Some(Prediction { common: Arc::clone(&self.common), own, is_final: false })
    }

    /// Replaces the items in a path. Outside of the working directory, only the whole path of an item counts.
    fn pattern(&self, path: &Path, Texts(texts): &Texts) -> Pattern {
        let is_near = path.starts_with(&self.directory);
        let (mut pattern, mut text) = (Vec::new(), Vec::new());
        let bytes = path.as_os_str().as_bytes();
        let is_outside = |at: usize| !bytes.get(at).is_some_and(u8::is_ascii_alphanumeric);
        let ends = Vec::from_iter((1..=bytes.len()).rev().filter(|end| is_outside(*end)));
        let mut at = 0;
        while at < bytes.len() {
            let is_word = at == 0 || is_outside(at - 1);
            let words =
                ends.iter().take_while(|end| is_word && **end > at).map(|end| &bytes[at..*end]);
            let found = words
                .filter(|word| is_near || word.contains(&b'/'))
                .find_map(|word| texts.get_key_value(word));
            match found {
                Some((item, piece)) => {
                    pattern.push(Piece::Text(std::mem::take(&mut text)));
                    pattern.push(piece.clone());
                    at += item.len();
                }
                None => {
                    text.push(bytes[at]);
                    at += 1;
                }
            }
        }
        pattern.push(Piece::Text(text));
        pattern
    }
}

fn render(pattern: &Pattern, items: &Items) -> Vec<u8> {
    let mut path = Vec::new();
    for piece in pattern {
        match piece {
            Piece::Text(text) => path.extend(text),
            Piece::Item(position, part) => {
                let item = items.get(*position).map_or(OsStr::new(""), OsString::as_os_str);
                path.extend(part.of(item).into_vec());
            }
        }
    }
    path
}

#[cfg(test)]
mod tests {
    use super::*;

    fn items(items: &[&str]) -> Items {
        items.iter().map(OsString::from).collect()
    }

    fn footprint(paths: &[(&str, Use)]) -> Footprint {
        paths.iter().map(|(path, used)| (PathBuf::from(path), *used)).collect()
    }

    #[test]
    fn files_that_contain_the_item_are_those_of_other_items() {
        let mut experience = Experience::new("/home/u".into());
        assert!(experience.predict(&items(&["in/b.wav"]), None).unwrap().common.is_empty());
        let used = footprint(&[
            ("/usr/lib/a.so", Use::Read),
            ("/home/u/in/a.wav", Use::Read),
            ("/home/u/out/a.flac", Use::Written),
            ("/home/u/data", Use::Read),
        ]);
        experience.learn(&items(&["in/a.wav"]), used);
        let predicted = experience.predict(&items(&["in/b.wav"]), None).unwrap();
        let common = footprint(&[("/usr/lib/a.so", Use::Read), ("/home/u/data", Use::Read)]);
        assert_eq!(*predicted.common, common);
        let own =
            footprint(&[("/home/u/in/b.wav", Use::Read), ("/home/u/out/b.flac", Use::Written)]);
        assert_eq!(predicted.own, own);
        // Nothing new was learned, so the common part is the same object.
        experience.learn(&items(&["in/b.wav"]), own);
        let again = experience.predict(&items(&["c"]), None).unwrap();
        assert!(Arc::ptr_eq(&again.common, &predicted.common));
    }

    #[test]
    fn several_items_keep_their_places() {
        let mut experience = Experience::new("/w".into());
        let used = footprint(&[("/lib/c", Use::Read), ("/w/7-small.txt", Use::Written)]);
        experience.learn(&items(&["7", "small"]), used);
        let predicted = experience.predict(&items(&["8", "large"]), None).unwrap();
        assert_eq!(predicted.own, footprint(&[("/w/8-large.txt", Use::Written)]));
    }

    #[test]
    fn commands_that_write_one_file_have_no_prediction() {
        let mut experience = Experience::new("/w".into());
        let used = footprint(&[("/lib/c", Use::Read), ("/w/log", Use::Changed)]);
        experience.learn(&items(&["a"]), used.clone());
        assert_eq!(experience.predict(&items(&["b"]), None).unwrap().common.len(), 1);
        experience.learn(&items(&["b"]), used);
        assert!(experience.predict(&items(&["b"]), None).is_none());
    }
}
