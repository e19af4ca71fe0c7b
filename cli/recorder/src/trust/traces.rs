//! Recognises private files in what a client of Remote Execution has made from them itself, where mesh cannot watch it:
//! links, copies, expanded templates, and values in the words of a command.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use aho_corasick::AhoCorasick;
use mesh_protocol::disclosure::{Rule, assignments};
use mesh_protocol::name::Digest;
use mesh_store::Store;
use parking_lot::Mutex;

use crate::model::only_here::OnlyHere;

/// Size of the beginning of a private file by which it is recognised.
const BEGINNING_BYTES: u64 = 16 << 10;

/// Maximum size of all beginnings.
const TOTAL_BYTES: usize = 4 << 20;

/// Bytes around the parts of a file that a template or a rule is likely to keep whole.
const BORDERS: &[u8] = b"\n@{}%";

/// Length of the fragments into which these parts are cut. Any other substitution changes only those that it touches.
const FRAGMENT_BYTES: usize = 8;

/// Size of the pieces in which an object is searched.
const PIECE_BYTES: u64 = 1 << 20;

/// Characters around the names and values in a line of JSON, YAML, `.netrc` or the like.
const SEPARATORS: &[char] = &[' ', '\t', '"', '\'', ',', ';'];

/// The private files that a client can reach, at one time.
#[derive(Debug)]
pub(super) struct Traces {
    store: Store,
    /// Each with the number of its fragments that show it.
    files: Vec<(PathBuf, usize)>,
    search: AhoCorasick,
    /// For each text of the search, its files, and the number of their fragments for which it counts.
    weights: Vec<BTreeMap<usize, usize>>,
    known: Mutex<HashMap<Digest, Option<usize>>>,
}

impl Traces {
    /// Reads private files.
    pub(super) fn of(store: &Store, private: Vec<PathBuf>, rule: &Rule) -> Result<Self, OnlyHere> {
        let (mut files, mut texts, mut total) = (Vec::new(), BTreeMap::new(), 0);
        for path in private {
            let Ok(file) = File::open(&path) else { continue };
            let mut content = Vec::new();
            total +=
                file.take(BEGINNING_BYTES).read_to_end(&mut content).map_err(OnlyHere::of_error)?;
            if total > TOTAL_BYTES {
                return Err(OnlyHere::Other(
                    "the workspace has too many private files; see the setting send.public".into(),
                ));
            }
            let parts = content.split(|byte| BORDERS.contains(byte)).map(<[u8]>::trim_ascii);
            let fragments = BTreeSet::from_iter(parts.flat_map(fragments_of));
            let enough = fragments.len().div_ceil(2).max(1);
            let text = String::from_utf8_lossy(&content);
            let values = assignments(&text).into_iter().chain(text.lines().flat_map(pairs_of));
            let secrets =
                rule.secrets_among(values).0.into_keys().map(|it| (it.as_bytes(), enough));
            for (text, weight) in fragments.into_iter().map(|it| (it, 1)).chain(secrets) {
                let weights: &mut BTreeMap<_, _> = texts.entry(text.to_vec()).or_default();
                weights.insert(files.len(), weight);
            }
            files.push((path, enough));
        }
        let search = AhoCorasick::new(texts.keys()).map_err(OnlyHere::of_error)?;
        let weights = texts.into_values().collect();
        Ok(Self { store: store.clone(), files, search, weights, known: Mutex::default() })
    }

    /// Returns a private file of which an object has a likely secret, or half of the fragments.
    pub(super) fn in_object(&self, name: Digest) -> Result<Option<&Path>, OnlyHere> {
        if self.weights.is_empty() {
            return Ok(None);
        }
        let known = self.known.lock().get(&name).copied();
        let found = match known {
            Some(found) => found,
            None => {
                let object = self.store.open_blob(name).map_err(OnlyHere::of_error)?;
                self.find(object).map_err(OnlyHere::of_error)?
            }
        };
        self.known.lock().insert(name, found);
        Ok(found.map(|file| &*self.files[file].0))
    }

    /// Returns the same for a text.
    pub(super) fn in_text(&self, text: &str) -> Result<Option<&Path>, OnlyHere> {
        let found = self.find(text.as_bytes()).map_err(OnlyHere::of_error)?;
        Ok(found.map(|file| &*self.files[file].0))
    }

    fn find(&self, mut data: impl Read) -> io::Result<Option<usize>> {
        let (mut seen, mut shown, mut piece) = (BTreeSet::new(), HashMap::new(), Vec::new());
        while data.by_ref().take(PIECE_BYTES).read_to_end(&mut piece)? > 0 {
            // Fragments overlap values, and each other.
            let texts = self.search.find_overlapping_iter(&piece).map(|it| it.pattern());
            for text in texts.filter(|text| seen.insert(*text)) {
                for (file, weight) in &self.weights[text.as_usize()] {
                    let count = shown.entry(*file).or_insert(0);
                    *count += weight;
                    if *count >= self.files[*file].1 {
                        return Ok(Some(*file));
                    }
                }
            }
            piece.drain(..piece.len().saturating_sub(self.search.max_pattern_len()));
        }
        Ok(None)
    }
}

/// The last fragment ends with the part.
fn fragments_of(part: &[u8]) -> impl Iterator<Item = &[u8]> {
    part.as_chunks::<FRAGMENT_BYTES>().0.iter().chain(part.last_chunk()).map(|it| &it[..])
}

/// Returns each word of a line as a value, with the word before it as its name, unless it has a name of its own.
fn pairs_of(line: &str) -> impl Iterator<Item = (&str, &str)> {
    let words = line.split(SEPARATORS).filter(|it| !["", ":", "="].contains(it));
    std::iter::once("").chain(words.clone()).zip(words).map(|(before, word)| {
        // Base64 ends in such signs.
        word.trim_end_matches('=').split_once('=').unwrap_or((before, word))
    })
}
