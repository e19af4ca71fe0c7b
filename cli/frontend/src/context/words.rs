//! Searches files for several words at once.

use std::collections::BTreeSet;
use std::sync::Arc;

use aho_corasick::AhoCorasick;

use super::Context;
use crate::plan::FileSource;
use crate::reason::{LocalReason, PlanResult};

/// Words to look for in files.
pub(crate) struct Words {
    all: Arc<[Vec<u8>]>,
    finder: AhoCorasick,
}

impl Words {
    pub(crate) fn new(words: &[impl AsRef<[u8]>]) -> PlanResult<Self> {
        let finder = AhoCorasick::new(words);
        let finder = finder.map_err(|error| LocalReason::Failed(error.to_string()))?;
        Ok(Self { all: words.iter().map(|word| word.as_ref().to_vec()).collect(), finder })
    }

    /// Returns the indices of the words that occur in a file.
    pub(crate) fn occurring(
        &self,
        context: &Context<'_>,
        path: &str,
        file: &FileSource,
    ) -> PlanResult<Arc<BTreeSet<usize>>> {
        if self.all.is_empty() {
            return Ok(Arc::default());
        }
        let cache = &context.caches.texts.words;
        context.by_content(cache, path, file, Arc::clone(&self.all), |bytes| {
            self.finder.find_overlapping_iter(bytes).map(|it| it.pattern().as_usize()).collect()
        })
    }
}
