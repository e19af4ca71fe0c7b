//! Prediction of the files that a command uses, from those that earlier ones with other items have used.

use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use mesh_supervisor::{Footprint, PathUse, Prediction, Use};

use super::item::{Items, Part};

/// Maximum number of paths that are remembered.
const PATHS_MAX: usize = 50_000;

/// Parts of an item that the names of its files may contain, longest first.
const PARTS: [Part; 4] =
    [Part::Whole, Part::WithoutExtension, Part::Name, Part::NameWithoutExtension];

/// A path in which items have been replaced.
type Pattern = Vec<Piece>;

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Piece {
    Text(Vec<u8>),
    /// Part of the item at this position.
    Item(usize, Part),
}

/// Everything that is known about the files of the commands.
#[derive(Debug, Default)]
pub(super) struct Experience {
    directory: PathBuf,
    common: Arc<Footprint>,
    patterns: BTreeMap<Pattern, PathUse>,
}

impl Experience {
    /// Creates an empty one for commands in this directory.
    pub(super) fn new(directory: PathBuf) -> Self {
        Self { directory, ..Self::default() }
    }

    /// Returns true if no command has succeeded yet.
    pub(super) fn is_empty(&self) -> bool {
        self.common.is_empty()
    }

    /// Returns true if a command has succeeded, and they do not all write to the same file.
    pub(super) fn is_predictable(&self) -> bool {
        !self.is_empty() && self.common.values().all(|used| used.kind < Use::Written)
    }

    /// Adds the files that the command for these items has used.
    pub(super) fn learn(&mut self, items: &Items, footprint: Footprint) {
        let mut new = Vec::new();
        for (path, used) in footprint {
            let pattern = self.pattern(&path, items);
            if self.common.len() + self.patterns.len() + new.len() >= PATHS_MAX {
                break;
            }
            if pattern.iter().any(|piece| matches!(piece, Piece::Item(..))) {
                let known = self.patterns.entry(pattern).or_insert(used);
                *known = used.and(*known);
                continue;
            }
            let known = self.common.get(&path).copied();
            let combined = known.map_or(used, |known| known.and(used));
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
    /// no command has succeeded yet, or if all of them write to the same file.
    pub(super) fn predict(&self, items: &Items, last: Option<Footprint>) -> Option<Prediction> {
        // Only a single command is sure not to write to the files of another one.
        if self.is_empty() && items.is_empty() {
            return last.map(|last| Prediction { common: Arc::new(last), own: Footprint::new() });
        }
        if !self.is_predictable() {
            return None;
        }
        let mut own = last.unwrap_or_default();
        own.retain(|path, used| self.common.get(path) != Some(used));
        for (pattern, used) in &self.patterns {
            let path = PathBuf::from(OsString::from_vec(render(pattern, items)));
            let known = own.entry(path).or_insert(*used);
            *known = known.and(*used);
        }
        Some(Prediction { common: Arc::clone(&self.common), own })
    }

    /// Replaces the items in a path. Outside of the working directory, only the whole path of an item counts.
    fn pattern(&self, path: &Path, items: &Items) -> Pattern {
        let is_near = path.starts_with(&self.directory);
        let mut texts = Vec::new();
        for (position, item) in items.iter().enumerate() {
            for part in PARTS {
                let text = part.of(item).into_vec();
                let is_path = text.contains(&b'/');
                if !text.iter().all(|byte| *byte == b'.') && (is_near || is_path) {
                    texts.push((text, Piece::Item(position, part)));
                }
            }
        }
        texts.sort_by_key(|(text, _)| std::cmp::Reverse(text.len()));
        let (mut pattern, mut text) = (Vec::new(), Vec::new());
        let bytes = path.as_os_str().as_bytes();
        let mut at = 0;
        while at < bytes.len() {
            let is_word = at == 0 || !bytes[at - 1].is_ascii_alphanumeric();
            let found = texts.iter().find(|(text, _)| {
                let end = bytes[at..].strip_prefix(&text[..]).map(<[u8]>::first);
                is_word && matches!(end, Some(next) if !next.is_some_and(u8::is_ascii_alphanumeric))
            });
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
        paths.iter().map(|(path, used)| (PathBuf::from(path), (*used).into())).collect()
    }

    #[test]
    fn files_that_contain_the_item_are_those_of_other_items() {
        let mut experience = Experience::new("/home/u".into());
        assert!(experience.predict(&items(&["in/b.wav"]), None).is_none());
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
        experience.learn(&items(&["a"]), used);
        assert!(experience.predict(&items(&["b"]), None).is_none());
    }
}
