//! The reads of a crate as another checkout or member has found them. That saves its [expansion](super::expansion).
//!
//! A *note* has these reads, and the digest of their contents and values. It is an entry of the memo that belongs to the
//! result of its crate, and is kept, trusted and withdrawn with it. The first key of a call stands for all that is known
//! before an expansion. If its note has other contents, those that its files have here make the next key.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::path::Path;

use mesh_protocol::codec::{Format, Message};
use mesh_protocol::name::{Digest, ThunkName};
use mesh_protocol::relocation::{Relocation, key_of_note};
use mesh_protocol::thunk::Source;
use serde::{Deserialize, Serialize};

use super::OF_THE_COMPILER;
use super::expansion::{Reads, other_module_file};
use super::sights::Sights;
use crate::context::Context;

/// Maximum number of keys of one call.
const KEYS_MAX: usize = 3;

#[derive(Serialize, Deserialize)]
struct Note {
    state: Digest,
    /// With the common paths.
    files: BTreeSet<String>,
    variables: BTreeSet<String>,
    sights: Sights,
}

impl Message for Note {
    /// Change its version if an expansion comes to see more.
    const FORMAT: Format = Format { magic: *b"\x89MREADS\x01", bytes_max: 1 << 20 };
}

/// The notes for one call.
pub(super) struct Notes<'c> {
    context: &'c Context<'c>,
    relocation: Relocation,
    /// Digest of the call, its compiler, its crates and its first source.
    base: Digest,
}

impl<'c> Notes<'c> {
    /// Returns `None` if the project cannot move, or an input is a placeholder. The view has no source yet.
    pub(super) fn of(context: &'c Context<'c>, words: &[String], source: &str) -> Option<Self> {
        let (view, call) = (&context.view, context.call);
        let relocation =
            view.relocation()?.clone().with_installations(view.installations().clone());
        let moved = |text: &str| relocation.text(text);
        let words = words.iter().map(String::as_str).chain(call.working_directory.to_str());
        let mut text = format!(
            "{:?}",
            (Note::FORMAT.magic, context.maps_paths(), Vec::from_iter(words.map(moved)))
        );
        for path in [&context.program, &call.working_directory.join(source)] {
            let _ = write!(text, "{}", content_at(context, path)?);
        }
        let _ = write!(
            text,
            "{:?}",
            Vec::from_iter(OF_THE_COMPILER.iter().map(|it| call.environment.get(*it)))
        );
        let mut inputs =
            BTreeSet::from_iter(view.trees.iter().map(|(path, tree)| (moved(path), *tree)));
        for (path, known) in &view.regular_files {
            let Source::Value(content) = known.file.source else { return None };
            inputs.insert((moved(path), content));
        }
        inputs.iter().for_each(|(path, content)| _ = write!(text, "{path:?}{content}"));
        Some(Self { context, base: Digest::of(text.as_bytes()), relocation })
    }

    /// Returns the reads of a note that holds here, or else the key that has no note yet.
    pub(super) fn find(&self) -> Result<Reads, Option<ThunkName>> {
        let mut key = key_of_note(self.base);
        for _ in 0..KEYS_MAX {
            let bytes = self.context.view.files.note(key).ok_or(Some(key))?;
            let Note { state, files, variables, sights } = Note::decode(&bytes).or(Err(None))?;
            let restored = |path: String| match self.relocation.restore_text(path.as_bytes()) {
                Some(own) => String::from_utf8_lossy_owned(own),
                None => path,
            };
            let reads =
                Reads { files: files.into_iter().map(restored).collect(), variables, sights };
            let own = self.state_of(&reads);
            if own == state {
                return Ok(reads);
            }
            key = key_of_note(Digest::of(&[key.digest().sha256, own.sha256].concat()));
        }
        Err(None)
    }

    /// Returns the note of an expansion.
    pub(super) fn encode(&self, reads: &Reads) -> Option<Vec<u8>> {
        let files = reads.files.iter().map(|it| self.relocation.text(it)).collect();
        let (variables, sights) = (reads.variables.clone(), reads.sights);
        Note { state: self.state_of(reads), files, variables, sights }.encode().ok()
    }

    fn state_of(&self, reads: &Reads) -> Digest {
        let (context, mut text) = (self.context, self.base.hex());
        // Code that can see a path may read something else at another one.
        let is_blind = context.maps_paths() && !reads.sights.has_path();
        let moved =
            |text: &str| if is_blind { self.relocation.text(text) } else { text.to_owned() };
        if reads.sights.has_path() {
            let _ = write!(text, "{:?}", self.relocation);
        }
        let files = reads.files.iter().map(|name| {
            let path = context.call.working_directory.join(name);
            let is_ambiguous = other_module_file(&path).is_some_and(|other| other.exists());
            (moved(name), content_at(context, &path), is_ambiguous)
        });
        let value = |name| (name, context.call.environment.get(name).map(|it| moved(it)));
        let _ = write!(
            text,
            "{:?}",
            (BTreeSet::from_iter(files), Vec::from_iter(reads.variables.iter().map(value)))
        );
        Digest::of(text.as_bytes())
    }
}

fn content_at(context: &Context<'_>, path: &Path) -> Option<String> {
    match context.view.source(path.to_str()?).ok()?.source {
        Source::Value(content) => Some(content.to_string()),
        Source::Output(_) => None,
    }
}
