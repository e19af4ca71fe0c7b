//! Files and variables that a crate reads, as rustc finds them on this machine.
//!
//! rustc reads all sources and runs all macros while it expands a crate, and `--emit=dep-info` ends
//! it after that. Its dependency file lists its own reads. The macro guard (`preload/macro_guard.rs`)
//! adds the variables of procedural macros, and stops a macro that reaches for anything else.

#[path = "../../../preload/record.rs"]
mod record;

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::process::Command;

use rustix::fs::{MemfdFlags, memfd_create};

use super::sights::Sights;
use crate::call::rustc::without_emits;
use crate::context::Context;
use crate::reason::{LocalReason, PlanResult};

/// Library that guards the macros.
pub(super) const GUARD: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/macro_guard.so"));

/// Variables that name a jobserver, which a child of this process cannot reach.
pub const JOBSERVER: &[&str] = &["CARGO_MAKEFLAGS", "MAKEFLAGS", "MFLAGS"];

/// Maximum size of a dependency file, in bytes.
pub(super) const LIST_BYTES_MAX: u64 = 16 << 20;

/// Everything that the expansion of a crate reads, besides other crates.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Reads {
    /// Paths as rustc spells them.
    pub(super) files: BTreeSet<String>,
    /// Names of variables, also of those that are not set.
    pub(super) variables: BTreeSet<String>,
    /// Known only with `map-paths`.
    pub(super) sights: Sights,
}

/// Expands the crate of a call with these arguments. Changes no file of the build.
pub(super) fn run(context: &Context<'_>, words: &[String]) -> PlanResult<Reads> {
    let failed =
        |error: io::Error| LocalReason::Toolchain(format!("cannot expand a crate: {error}"));
    let list = tempfile::NamedTempFile::new().map_err(failed)?;
    let mut guard = File::from(
        memfd_create("macro-guard", MemfdFlags::CLOEXEC).map_err(|error| failed(error.into()))?,
    );
    guard.write_all(GUARD).map_err(failed)?;
    let variables = context.call.environment.iter();
    let output = Command::new(&context.program)
        .args(without_emits(words))
        .arg(format!("--emit=dep-info={}", list.path().display()))
        .current_dir(&context.call.working_directory)
        .env_clear()
        .envs(variables.filter(|(name, _)| !JOBSERVER.contains(&name.as_str())))
        // Only an unstable option prints the expanded code.
        .args(context.maps_paths().then_some("-Zunpretty=expanded"))
        .envs(context.maps_paths().then_some(("RUSTC_BOOTSTRAP", "1")))
        // As standard input, the library needs no directory that allows programs.
        .env("LD_PRELOAD", "/proc/self/fd/0")
        .stdin(guard)
        .output()
        .map_err(failed)?;
    let mut reads = Reads::default();
    reads.add_records(&output.stderr)?;
    if !output.status.success() {
        return Err(
            LocalReason::Unclear("the crate has errors before its types are checked").into()
        );
    }
    if context.maps_paths() {
        reads.sights =
            Sights::of(context, &String::from_utf8_lossy(&output.stdout), &reads.variables);
    }
    reads.add_list(&mesh_store::files::read(list.path(), LIST_BYTES_MAX).map_err(failed)?)?;
    Ok(reads)
}

impl Reads {
    /// Adds the records of the guard, which are scattered among the messages of rustc.
    fn add_records(&mut self, messages: &[u8]) -> Result<(), LocalReason> {
        let mut is_guarded = false;
        for start in memchr::memmem::find_iter(messages, record::START) {
            let rest = &messages[start + record::START.len()..];
            let whole = memchr::memchr(0, rest).and_then(|end| rest[..end].split_first());
            let (kind, bytes) = whole.ok_or(UNREADABLE)?;
            let text = text_of(bytes)?.to_owned();
            match *kind {
                record::READY => is_guarded = true,
                record::VARIABLE => drop(self.variables.insert(text)),
                record::SOURCE => drop(self.files.insert(text)),
                record::STOPPED => return Err(LocalReason::MacroAccess(text)),
                _ => return Err(UNREADABLE),
            }
        }
        is_guarded.ok_or(LocalReason::Unclear("mesh cannot observe this rustc"))
    }

    /// Adds the content of a dependency file. After its rules, it has an empty rule for each file,
    /// and a comment for each variable.
    fn add_list(&mut self, list: &[u8]) -> Result<(), LocalReason> {
        let mut lines = text_of(list)?.split('\n');
        // The rule of the dependency file itself.
        lines.next().filter(|line| line.contains(": ")).ok_or(UNREADABLE)?;
        for line in lines.filter(|line| !line.is_empty()) {
            if let Some(variable) = line.strip_prefix("# env-dep:") {
                let name = variable.split_once('=').map_or(variable, |(name, _)| name);
                if name.contains('\\') {
                    return Err(UNREADABLE);
                }
                self.variables.insert(name.to_owned());
            } else {
                self.files.insert(line.strip_suffix(':').ok_or(UNREADABLE)?.replace("\\ ", " "));
            }
        }
        Ok(())
    }
}

/// Returns the other place of a module: `a/mod.rs` for `a.rs`, and the reverse. rustc looks at both,
/// and rejects a module that has both.
pub(super) fn other_module_file(path: &Path) -> Option<PathBuf> {
    match path.ends_with("mod.rs") {
        true => Some(path.parent()?.with_extension("rs")),
        false => (path.extension()? == "rs").then(|| path.with_extension("").join("mod.rs")),
    }
}

const UNREADABLE: LocalReason =
    LocalReason::Unclear("the crate reads a file or variable with an unusual name");

fn text_of(bytes: &[u8]) -> Result<&str, LocalReason> {
    std::str::from_utf8(bytes).map_err(|_| UNREADABLE)
}

#[cfg(test)]
mod tests {
    use mesh_tests::Fuzz;

    use super::*;

    fn names(set: &BTreeSet<String>) -> Vec<&str> {
        set.iter().map(String::as_str).collect()
    }

    #[test]
    fn a_dependency_file_has_files_and_variables() {
        let list = "o.d: a.rs b\\ c:\n\na.rs:\nb\\ c::\n\n# env-dep:SET=x=y:\n# env-dep:UNSET\n";
        let mut reads = Reads::default();
        reads.add_list(list.as_bytes()).unwrap();
        assert_eq!(names(&reads.files), ["a.rs", "b c:"]);
        assert_eq!(names(&reads.variables), ["SET", "UNSET"]);
        for unclear in ["", "o.d: a\nb\n\na\nb:\n", "o.d: a\n\n# env-dep:A\\nB\n"] {
            assert_eq!(reads.add_list(unclear.as_bytes()), Err(UNREADABLE), "{unclear}");
        }
    }

    #[test]
    fn records_are_found_among_messages() {
        let mut reads = Reads::default();
        let messages = b"\0mesh-guard r\0{\"a\0mesh-guard vHOME\0\":1}\n\0mesh-guard s/x.rs\0";
        reads.add_records(messages).unwrap();
        assert_eq!((names(&reads.variables), names(&reads.files)), (vec!["HOME"], vec!["/x.rs"]));
        let stopped = reads.add_records(b"\0mesh-guard r\0\0mesh-guard xstatx\0");
        assert_eq!(stopped, Err(LocalReason::MacroAccess("statx".to_owned())));
        assert!(reads.add_records(b"the guard was not loaded").is_err());
        assert!(reads.add_records(b"\0mesh-guard r\0\0mesh-guard vCUT").is_err());
    }

    #[test]
    fn damaged_dependency_files() {
        Fuzz::new("rust").run(|bytes| {
            let mut reads = Reads::default();
            reads.add_records(bytes).is_ok() | reads.add_list(bytes).is_ok()
        });
    }
}
