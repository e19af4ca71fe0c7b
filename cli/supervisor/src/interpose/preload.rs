//! Preloads a library into the `make` or `ninja` that mesh starts, so that its reads of file
//! metadata are not reported.
//!
//! The library is [`mesh_interposer::STAT_PRELOAD`]. It marks these calls, and the filter
//! ([`mesh_watch`]) allows marked calls. The supervisor would let them continue in any case.
//! Without the library, the calls are reported, and the build has no checkpoints.

use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use mesh_frontend::{is_executable, loader_of};
use mesh_interposer::STAT_PRELOAD;
use mesh_watch::notify::Call;
use mesh_watch::process::ancestors::RUN_RECIPES;
use mesh_watch::{can_redirect, read_arguments};

use super::interposer;

/// Variable that names libraries to load first (ld.so(8)).
pub(crate) const VARIABLE: &str = "LD_PRELOAD";

/// The loader of glibc for this architecture. Other loaders print an error if they cannot preload a
/// library, and with other libcs the library cannot remove itself from the environment.
#[cfg(target_arch = "x86_64")]
const LOADER: &str = "ld-linux-x86-64.so.2";
#[cfg(target_arch = "aarch64")]
const LOADER: &str = "ld-linux-aarch64.so.1";

/// Writes the library to `home`, if it is not there, and returns the value of [`VARIABLE`] for this
/// build command. Returns `None` if the command runs no recipes, or if glibc does not load it.
pub(crate) fn libraries(home: &Path, program: &OsStr) -> Option<OsString> {
    let file = file_of(program)?;
    let runs_recipes = RUN_RECIPES.iter().any(|name| file.file_name() == Some(OsStr::new(name)));
    if !runs_recipes || loader_of(&file)?.file_name() != Some(OsStr::new(LOADER)) {
        return None;
    }
    let library = interposer::keep(home, STAT_PRELOAD).ok()?;
    // These characters have a meaning for the loader.
    if library.as_os_str().as_bytes().iter().any(|byte| b": $".contains(byte)) {
        return None;
    }
    // The library has to be the last one. The user's own libraries, which may have the same
    // functions, come before it.
    let Some(mut libraries) = std::env::var_os(VARIABLE) else { return Some(library.into()) };
    libraries.push(":");
    libraries.push(library);
    Some(libraries)
}

/// Interposers that give the library to a `make` which a shell starts, by the path of that `make`. It needs the library for
/// checkpoints.
#[derive(Debug, Default)]
pub(crate) struct Starters(BTreeMap<PathBuf, Option<Arc<File>>>);

impl Starters {
    /// Returns the program that a call of execve(2) should start instead of `program`.
    pub(crate) fn replacing(
        &mut self,
        home: &Path,
        program: &Path,
        call: &Call,
    ) -> Option<Arc<File>> {
        // Paths that lead through /proc are not those of the call.
        let is_make = (program.ends_with("make") || program.ends_with("gmake"))
            && !program.starts_with("/proc");
        let is_preload = |it: &OsString| it.as_bytes().starts_with(VARIABLE.as_bytes());
        let lacks_library = is_make
            && call.number == libc::SYS_execve
            && std::env::var_os(VARIABLE).is_none()
            && program.metadata().is_ok_and(|found| is_executable(&found))
            && !interposer::is_redirected(call.pid)
            && !read_arguments(call.pid, call.arguments[2]).iter().any(is_preload);
        lacks_library.then_some(())?;
        let create = || {
            let library = libraries(home, program.as_os_str()).filter(|_| can_redirect())?;
            interposer::with_library(library.as_ref(), program).ok().map(Arc::new)
        };
        self.0.entry(program.to_owned()).or_insert_with(create).clone()
    }
}

/// Returns the file that execvp(3) finds.
fn file_of(program: &OsStr) -> Option<PathBuf> {
    if program.as_bytes().contains(&b'/') {
        return Some(program.into());
    }
    let path = std::env::var_os("PATH")?;
    let mut files = std::env::split_paths(&path).map(|directory| directory.join(program));
    files.find(|file| std::fs::metadata(file).is_ok_and(|found| is_executable(&found)))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn only_glibc_programs_that_run_recipes_are_given_the_library() {
        let place = tempfile::tempdir().unwrap();
        let home = place.path().join("home");
        let of = |program: &Path| libraries(&home, program.as_os_str());
        let found = of(Path::new("make")).unwrap();
        assert!(found.to_str().unwrap().ends_with(|letter: char| letter.is_ascii_hexdigit()));
        assert_eq!(of(Path::new("sh")), None);
        assert_eq!(of(Path::new("no-such-program")), None);
        // A script, a static program, and a shell with the name of `make`.
        let programs = place.path().join("programs");
        std::fs::create_dir(&programs).unwrap();
        let script = interposer::keep(&programs, b"#!/bin/sh\n").unwrap();
        let fixed = interposer::Interposer::install(&programs, None).unwrap();
        for (name, file, is_given) in [
            ("gmake", script.as_path(), false),
            ("ninja", fixed.path(), false),
            ("make", Path::new("/bin/sh"), true),
        ] {
            let program = programs.join(name);
            symlink(file, &program).unwrap();
            assert_eq!(of(&program).is_some(), is_given, "{name}");
        }
        // The loader would read two paths.
        let home = place.path().join("a home");
        assert_eq!(libraries(&home, OsStr::new("make")), None);
    }
}
