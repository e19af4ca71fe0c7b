//! Tools that are watched by default, because their results depend only on their files.
//!
//! Reading the clock is no system call. These tools use it only to write dates, for which libc first loads the time
//! zone, also for UTC. Interpreters give no such sign, so that the user has to name them.

use std::ffi::OsStr;
use std::path::{Path, PathBuf};

use mesh_frontend::{Call, LocalReason, Tool};
use mesh_recorder::generators::is_generator;
use mesh_recorder::{Uncacheable, is_time_zone};
use mesh_watch::SystemCall;

/// Name that stands for these tools in a list of watched ones.
pub const KNOWN_TOOLS: &str = "auto";

/// Other programs that known tools start.
const HELPERS: &[&str] =
    &["cc1", "cc1obj", "cc1objplus", "cc1plus", "collect2", "f951", "ld.mold", "xmllint"];

/// Parts of options whose effect depends on the moment, on the process of the caller, or on other calls that edit the same
/// header.
const UNSTEADY: &[&str] = &[
    "-check-profile",
    "-fix",
    "-flto",
    "-ftime-",
    "-report",
    "-stats",
    "-time",
    "-wrapper",
    "=uuid",
];

/// Returns true for a generator, or for a tool that has a model. rustc runs the macros of crates.
pub(crate) fn is_known(program: &Path) -> bool {
    Tool::at(program).is_some_and(|tool| tool != Tool::Rustc)
        || program.canonicalize().is_ok_and(|file| is_generator(&file))
}

/// Returns true if a call of a known tool, which has no thunk for this reason, is worth recording.
pub(crate) fn is_steady(call: &Call, reason: &LocalReason) -> bool {
    let is_unsteady =
        |word: &String| word.starts_with('-') && UNSTEADY.iter().any(|part| word.contains(part));
    let names_own_file = |word: &String| {
        ["/dev/fd/", "/dev/std", "/proc/self/fd/"].iter().any(|it| word.contains(it))
    };
    let is_probe = *reason == LocalReason::Conftest && probe_source(call).is_some();
    (is_probe || reason.is_gap_in_model())
        && !call.arguments.iter().any(|word| is_unsteady(word) || names_own_file(word))
}

/// Returns the source of a probe of autoconf. Those of CMake and Meson have paths that are never used again.
pub(crate) fn probe_source(call: &Call) -> Option<PathBuf> {
    let source = call
        .arguments
        .iter()
        .find(|word| ["conftest.c", "conftest.cpp"].contains(&word.as_str()))?;
    Some(call.working_directory.join(source))
}

/// Returns the reason why the result of a known tool may contain the time. With `trusts_helpers`, the user vouches for
/// the programs that it starts.
pub(crate) fn uncacheable(
    call: &Call,
    made: &SystemCall,
    trusts_helpers: bool,
) -> Option<Uncacheable> {
    let zone = call.environment.get("TZ").map(OsStr::new);
    match made {
        SystemCall::Open { path, .. } if is_time_zone(path, zone) => Some(Uncacheable::TimeZone),
        SystemCall::Execute { path, .. } if !trusts_helpers && path.exists() => {
            let is_helper = is_known(path) || HELPERS.iter().any(|name| path.ends_with(name));
            let name = path.file_name().unwrap_or_default().display();
            (!is_helper).then(|| Uncacheable::UnknownHelper(name.to_string().into()))
        }
        _ => None,
    }
}
