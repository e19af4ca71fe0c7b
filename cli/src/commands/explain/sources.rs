//! Finds the step that has compiled a source.

use std::cmp::Reverse;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use mesh_protocol::thunk::Thunk;
use mesh_store::Store;

use super::{COMPARED, Inputs, absolute, may_make};
use crate::error::CliError;
use crate::history::History;

/// Returns the output of the latest step that has compiled or included a source, with the history that has it.
/// `own` is that of the project around the source.
pub(super) fn output_of(
    store: &Store,
    own: &History,
    source: &Path,
) -> Result<Option<(History, PathBuf)>, CliError> {
    let mut all = std::iter::once(own.clone()).chain(History::recent()?.filter(|it| it != own));
    Ok(all.find_map(|history| find(store, &history, source).map(|output| (history, output))))
}

fn find(store: &Store, history: &History, source: &Path) -> Option<PathBuf> {
    let mut outputs = Vec::from_iter(history.makers());
    // A step also writes its list of dependencies.
    outputs.sort_by_key(|(path, it)| (Reverse(it.at_s), path.extension() == Some("d".as_ref())));
    let steps = || outputs.iter().filter_map(|it| Some((it, store.read_thunk(it.1.thunk).ok()?)));
    let includes =
        |thunk: &Thunk| Inputs::of(store, thunk).files.contains_key(&*source.to_string_lossy());
    let ((output, origin), _) = steps()
        .find(|(_, thunk)| names(thunk, source))
        .or_else(|| steps().take(COMPARED).find(|(_, thunk)| includes(thunk)))?;
    // Since then, the source may have stopped being cacheable.
    let is_replaced = history.local.iter().any(|call| may_make(call, source))
        && output.metadata().is_ok_and(|found| found.mtime() > origin.at_s.cast_signed());
    (!is_replaced).then(|| output.to_path_buf())
}

/// Returns true if a source is an argument of a step.
fn names(thunk: &Thunk, source: &Path) -> bool {
    let function = &thunk.spec().function;
    let directory = Path::new(function.working_directory.as_str());
    let words = function.arguments.iter().map(Path::new);
    words
        .filter(|word| word.file_name() == source.file_name())
        .any(|word| absolute(&directory.join(word)).is_ok_and(|path| path == source))
}
