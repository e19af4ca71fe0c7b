//! Finds out by a trial whether a build can [write its root](own_paths) into the objects of a compiler.

use foldhash::HashMap;
use mesh_protocol::name::Digest;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use super::probe::{ToolBinary, Trials};
use crate::call::options::Invocation;
use crate::own_paths::{self, neutral_root};

/// Option for assemblers that compress debug information by default.
pub(crate) const UNCOMPRESSED: &str = "-Wa,--nocompress-debug-sections";

/// Maximum size of the object of a trial, in bytes.
const OBJECT_BYTES_MAX: u64 = 16 << 20;

/// Form of the debug information in an output.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum DebugFormat {
    Readable,
    /// Readable with [`UNCOMPRESSED`].
    Compressed,
    Opaque,
}

/// Results of the trials of a build.
pub(crate) type DebugFormats = Mutex<HashMap<Digest, DebugFormat>>;

/// Returns the format for the target and the options of a call.
pub(crate) fn of(
    known: &DebugFormats,
    trials: &Trials<'_>,
    compiler: &ToolBinary,
    call: &Invocation,
    words: &[String],
) -> DebugFormat {
    // The source of the trial is C.
    let target =
        call.search_flags.iter().filter(|it| !it.trim_start_matches('-').starts_with("std"));
    let format = words.iter().filter(|it| it.starts_with("-g") || it.ends_with("-integrated-as"));
    let options = Vec::from_iter(target.chain(format).map(String::as_str));
    let key = Digest::of(
        format!("debug format {:?}", (compiler, &options, trials.prober.path)).as_bytes(),
    );
    let find = || {
        let format = match is_readable(trials, &options)? {
            true => DebugFormat::Readable,
            false => match is_readable(trials, &[&options[..], &[UNCOMPRESSED]].concat()) {
                Some(true) => DebugFormat::Compressed,
                _ => DebugFormat::Opaque,
            },
        };
        trials.prober.disk_cache.put(key, &format);
        Some(format)
    };
    let recall = || trials.prober.disk_cache.get(key).or_else(find).unwrap_or(DebugFormat::Opaque);
    *known.lock().entry(key).or_insert_with(recall)
}

/// Returns `None` if the trial fails.
fn is_readable(trials: &Trials<'_>, options: &[&str]) -> Option<bool> {
    let directory = tempfile::tempdir().ok()?;
    let place = directory.path().to_str()?;
    let (source, object) = (format!("{place}/a.c"), format!("{place}/a.o"));
    std::fs::write(&source, "int f(void) { return 0; }\n").ok()?;
    let map = format!("-fdebug-prefix-map={place}={}", neutral_root());
    let arguments = [options, &["-g", "-w", &map, "-c", "-xc", &source, "-o", &object]].concat();
    trials.run(&arguments)?;
    let mut bytes = mesh_store::files::read(object.as_ref(), OBJECT_BYTES_MAX).ok()?;
    Some(own_paths::in_file(&mut bytes, "/p") && !own_paths::is_left(&bytes))
}
