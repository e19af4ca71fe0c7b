//! Sources of a crate: from its [tokens], from a [note](super::notes), from its [expansion], or from an earlier answer that still holds.
//!
//! An expansion reads the same again while the call, the crates that it loads, and all that it has
//! read are the same. The digest of all this is its *state*. The [disk cache](crate::disk_cache) has the state of each call
//! and the names that it has read, but no value.

use std::cell::Cell;
use std::fmt::Write as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::time::SystemTime;

use mesh_protocol::name::Digest;
use mesh_protocol::thunk::Source;
use mesh_store::{files, times};

use super::expansion::{self, GUARD, Reads, other_module_file};
use super::notes::Notes;
use super::{OF_THE_COMPILER, sights, tokens};
use crate::call::rustc::Arguments;
use crate::context::Context;
use crate::identity::FileStamp;
use crate::plan::FileSource;
use crate::reason::{FrontendError, LocalReason, PlanResult};
use crate::toolchain::probe::ToolBinary;

/// Number of expansions of one call. The second one confirms the first if a source is very new.
const ATTEMPTS: usize = 2;

/// Maximum size of a source whose tokens are read, in bytes. They need many times as much memory.
const SOURCE_BYTES_MAX: u64 = 512 << 10;

const CHANGING: LocalReason = LocalReason::Unclear("a source of the crate is being changed");

/// Adds the files that a crate reads, and returns all its reads. The view has the crates and the
/// sysroot, and nothing else. A linter has options of its own, so that the tokens tell nothing.
pub(super) fn add(
    context: &mut Context<'_>,
    words: &[String],
    arguments: &Arguments,
    is_linter: bool,
) -> PlanResult<Reads> {
    let moved = (context.maps_paths(), context.view.root(), context.view.installations());
    let call = format!("{:?}", (&context.program, &context.call.working_directory, words, moved));
    let key = Digest::of(call.as_bytes());
    let base = base_of(context, call)?;
    let note = Cell::new(None);
    let look = || {
        note.set(None);
        if let Some(reads) = (!is_linter).then(|| read_tokens(context, arguments)).flatten() {
            return Ok(reads);
        }
        let notes = Notes::of(context, words, &arguments.source);
        notes.as_ref().map_or(Err(None), Notes::find).or_else(|free| {
            let reads = context.caches.expansions.run(|| expansion::run(context, words))?;
            note.set(free.zip(notes.and_then(|it| it.encode(&reads))));
            Ok(reads)
        })
    };
    let (state, reads) = find(context, look, &base, key)?;
    context.key_parts.borrow_mut().note = note.take();
    for path in &reads.files {
        let resolved = context.resolve(path)?;
        context.check_embedded(&resolved.real)?;
        context.view.add(&resolved, true)?;
    }
    match state_of(context, &base, &reads)? == state {
        true => Ok(reads),
        false => Err(CHANGING.into()),
    }
}

/// Returns the reads of a crate, if its tokens tell them.
fn read_tokens(context: &Context<'_>, arguments: &Arguments) -> Option<Reads> {
    let has_macros = context.view.regular_files.keys().any(|path| path.ends_with(".so"));
    if has_macros || context.variable("RUSTC_BOOTSTRAP").is_some() {
        return None;
    }
    let rustc = ToolBinary::at(&context.program).ok()?;
    let version = context.prober().line(&rustc, &["-V"]).ok()??;
    // Other channels have a suffix, such as `-nightly`.
    version.split(' ').nth(1).filter(|number| !number.contains('-'))?;
    let directory = &context.call.working_directory;
    let read = |path: &Path| {
        let bytes = files::read_followed(&directory.join(path), SOURCE_BYTES_MAX).ok()?;
        String::from_utf8(bytes)
            .ok()
            .filter(|text| !(context.maps_paths() && sights::may_see(text)))
    };
    tokens::reads(arguments, read, |path| directory.join(path).exists())
}

/// Returns the reads of a crate, with the state in which it has them. `look` finds them anew.
fn find(
    context: &Context<'_>,
    look: impl Fn() -> PlanResult<Reads>,
    base: &str,
    key: Digest,
) -> PlanResult<(String, Reads)> {
    let mut before = None;
    if let Some((state, files, variables, sights)) = context.disk_cache().get(key) {
        let reads = Reads { files, variables, sights };
        before = state_of(context, base, &reads).ok();
        if before.as_ref() == Some(&state) {
            return Ok((state, reads));
        }
    }
    for _ in 0..ATTEMPTS {
        let started = SystemTime::now();
        let reads = look()?;
        let state = state_of(context, base, &reads)?;
        // Otherwise, rustc may have read another version of a file than the state has.
        if before.as_ref() == Some(&state) || were_at_rest(context, &reads, started) {
            context.disk_cache().put(key, &(&state, &reads.files, &reads.variables, reads.sights));
            return Ok((state, reads));
        }
        before = Some(state);
    }
    Err(CHANGING.into())
}

/// Describes everything that an expansion depends on, whatever it reads.
fn base_of(context: &Context<'_>, call: String) -> PlanResult<String> {
    let mut text = call;
    let tools = (Digest::of(GUARD).hex(), FileStamp::at(&context.program));
    let variables = OF_THE_COMPILER.iter().map(|name| context.call.environment.get(*name));
    let _ = write!(text, "{tools:?}{:?}", Vec::from_iter(variables));
    for (path, tree) in &context.view.trees {
        let _ = write!(text, "{path:?}{}", tree.digest().hex());
    }
    for (path, known) in &context.view.regular_files {
        let _ = write!(text, "{path:?}{}", content_of(Path::new(&**path), &known.file)?);
    }
    Ok(Digest::of(text.as_bytes()).hex())
}

fn state_of(context: &Context<'_>, base: &str, reads: &Reads) -> PlanResult<String> {
    let mut text = base.to_owned();
    for name in &reads.files {
        let path = context.call.working_directory.join(name);
        let file = context.view.source(&path.to_string_lossy())?;
        let is_ambiguous = other_module_file(&path).is_some_and(|other| other.exists());
        let _ = write!(text, "{name:?}{}{is_ambiguous}", content_of(&path, &file)?);
    }
    for name in &reads.variables {
        let _ = write!(text, "{:?}", (name, context.call.environment.get(name)));
    }
    Ok(Digest::of(text.as_bytes()).hex())
}

/// Returns the hash of a file. rustc cannot read a placeholder.
fn content_of(path: &Path, file: &FileSource) -> PlanResult<String> {
    match file.source {
        Source::Value(name) => Ok(name.digest().hex()),
        Source::Output(_) => Err(FrontendError::NeedsContent(vec![path.to_owned()])),
    }
}

/// Returns true if no file has changed since shortly before `started`.
fn were_at_rest(context: &Context<'_>, reads: &Reads, started: SystemTime) -> bool {
    reads.files.iter().all(|name| {
        std::fs::metadata(context.call.working_directory.join(name)).is_ok_and(|found| {
            let changed = (found.ctime(), found.ctime_nsec());
            times::is_stable(changed, changed, started)
        })
    })
}
