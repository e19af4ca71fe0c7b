//! Results of reading files, cached by their contents.

use std::collections::BTreeSet;
use std::hash::Hash;
use std::sync::Arc;

use foldhash::HashMap;
use mesh_protocol::name::ValueName;
use mesh_protocol::thunk::Source;
use parking_lot::RwLock;

use super::Context;
use crate::lex::crate_metadata::{CrateHash, Suffix};
use crate::lex::has_include_macros::{self, Uses};
use crate::lex::macros::{self, Macros};
use crate::lex::nasm::{self, NasmDirectives};
use crate::lex::outline::{Outline, outline};
use crate::lex::{self, Directives, SourceSyntax};
use crate::plan::FileSource;
use crate::reason::{FrontendError, PlanResult};

/// A cache by the content of a file and by the way `K` of reading it.
pub(crate) type ByContent<K, T> = RwLock<HashMap<(ValueName, K), Arc<T>>>;

/// The caches of one build.
#[derive(Debug, Default)]
pub(crate) struct Texts {
    directives: ByContent<SourceSyntax, Directives>,
    macros: ByContent<SourceSyntax, Macros>,
    nasm: ByContent<SourceSyntax, NasmDirectives>,
    uses: ByContent<SourceSyntax, Uses>,
    file_names: ByContent<SourceSyntax, BTreeSet<Box<str>>>,
    pub(super) moved: ByContent<(), Option<super::absolute_includes::Moved>>,
    /// Without and with the text between the directives.
    outlines: [ByContent<SourceSyntax, Outline>; 2],
    pub(super) words: ByContent<Arc<[Vec<u8>]>, BTreeSet<usize>>,
    pub(crate) crate_suffixes: ByContent<(), BTreeSet<Suffix>>,
    pub(crate) crate_hashes: ByContent<(), Option<CrateHash>>,
    pub(crate) mapped_crates: ByContent<(), bool>,
}

impl Context<'_> {
    /// Returns the directives of a file, cached by its content.
    pub(crate) fn directives(
        &self,
        real: &str,
        file: &FileSource,
        syntax: SourceSyntax,
    ) -> PlanResult<Arc<Directives>> {
        let make = |bytes: &[u8]| lex::directives(bytes, syntax);
        self.by_content(&self.caches.texts.directives, real, file, syntax, make)
    }

    /// Returns the directives of a source for NASM, cached by its content.
    pub(crate) fn nasm_directives(&self, real: &str) -> PlanResult<Arc<NasmDirectives>> {
        let file = self.view.source(real)?;
        self.by_content(
            &self.caches.texts.nasm,
            real,
            &file,
            SourceSyntax::Assembler,
            nasm::directives,
        )
    }

    /// Returns the macros that a file defines, cached by its content.
    pub(crate) fn macros(&self, real: &str, file: &FileSource) -> PlanResult<Arc<Macros>> {
        self.by_content(&self.caches.texts.macros, real, file, SourceSyntax::C, macros::macros)
    }

    /// Returns the macros that the directives of a file use, cached by its content.
    pub(crate) fn uses(&self, real: &str, file: &FileSource) -> PlanResult<Arc<Uses>> {
        self.by_content(
            &self.caches.texts.uses,
            real,
            file,
            SourceSyntax::C,
            has_include_macros::uses,
        )
    }

    /// Returns the names of files in a precompiled header, cached by its content.
    pub(crate) fn file_names(
        &self,
        real: &str,
        file: &FileSource,
    ) -> PlanResult<Arc<BTreeSet<Box<str>>>> {
        let make = lex::precompiled::file_names;
        self.by_content(&self.caches.texts.file_names, real, file, SourceSyntax::C, make)
    }

    /// Returns the outline of a file. It is cached only if other units may read the file too.
    pub(crate) fn outline(
        &self,
        real: &str,
        file: &FileSource,
        with_text: bool,
        is_shared: bool,
    ) -> PlanResult<Arc<Outline>> {
        let shared = &self.caches.texts.outlines[usize::from(with_text)];
        let cache = if is_shared { shared } else { &ByContent::default() };
        let (key, directives) =
            ((content_of(real, file)?, SourceSyntax::C), &self.caches.texts.directives);
        // The scan needs the directives next, and would read and hash the file again.
        let mut found = None;
        let lines = self.by_content(cache, real, file, SourceSyntax::C, |bytes| {
            let is_known = directives.read().contains_key(&key);
            found = (!is_known).then(|| Arc::new(lex::directives(bytes, key.1)));
            outline(bytes, &self.caches.symbols, with_text)
        })?;
        if let Some(found) = found.filter(|_| !self.has_read_changed_file.get()) {
            directives.write().insert(key, found);
        }
        Ok(lines)
    }

    /// Returns the result of `make` for the content of a file, from the cache if it is there.
    pub(crate) fn by_content<K: Eq + Hash, T>(
        &self,
        cache: &ByContent<K, T>,
        real: &str,
        file: &FileSource,
        key: K,
        make: impl FnOnce(&[u8]) -> T,
    ) -> PlanResult<Arc<T>> {
        let name = content_of(real, file)?;
        let key = (name, key);
        if let Some(known) = cache.read().get(&key) {
            return Ok(Arc::clone(known));
        }
        let bytes = self.view.read(real)?;
        let made = Arc::new(make(&bytes));
        // The file may have changed since it was hashed. The result must not be cached under the
        // old name then.
        let has_own_root = self.has_own_paths
            && crate::own_paths::may_have_paths(&bytes)
            && self.view.source(real)? == *file;
        if has_own_root || ValueName::of(&bytes) == name {
            cache.write().insert(key, Arc::clone(&made));
        } else {
            self.has_read_changed_file.set(true);
        }
        Ok(made)
    }
}

fn content_of(real: &str, file: &FileSource) -> PlanResult<ValueName> {
    match file.source {
        Source::Value(name) => Ok(name),
        Source::Output(_) => Err(FrontendError::NeedsContent(vec![real.into()])),
    }
}
