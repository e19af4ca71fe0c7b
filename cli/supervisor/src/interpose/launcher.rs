//! Puts the interposer in the place of a launcher: a program that gets a compiler's call as its arguments.
//!
//! Cargo calls rustc by the absolute path of its toolchain. It runs the program in `RUSTC_WRAPPER` with rustc's path and arguments. Here this is the
//! interposer, through a link named [`LAUNCHER`]. It takes the place of a compiler cache, but not of
//! any other program that the user has chosen.
//!
//! Meson calls compilers through sccache wherever that is installed. Unlike ccache, sccache cannot be turned off, and
//! leaves the compile to a server outside of the build. Its start is therefore redirected.

use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::io;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};

use mesh_frontend::Tool;
use mesh_interposer::frame::LAUNCHER;

use super::binding::is_program;
use super::interposer;

/// Variable with the program through which Cargo calls rustc.
pub(crate) const VARIABLE: &str = "RUSTC_WRAPPER";

/// The same setting in Cargo's configuration, and the variable for that.
const SETTING: &str = "rustc-wrapper";
const SETTING_VARIABLE: &str = "CARGO_BUILD_RUSTC_WRAPPER";

/// Compiler caches, which have no other effect than mesh.
const CACHES: &[&str] = &["sccache", "ccache", "cachepot", "mesh"];

/// Returns the launcher for a build command that starts in `directory`, and creates it if
/// necessary. Returns `None` if the user has chosen a program that is no compiler cache.
pub(crate) fn for_cargo(interposer: &Path, directory: &Path) -> io::Result<Option<PathBuf>> {
    let chosen = [VARIABLE, SETTING_VARIABLE].into_iter().filter_map(std::env::var_os);
    let is_chosen = chosen.into_iter().any(|program| !program.is_empty() && !is_cache(&program));
    if is_chosen || configurations(directory).iter().any(|text| selects_program(text)) {
        return Ok(None);
    }
    // Each version of the interposer has its own link.
    let mut launcher = interposer.as_os_str().to_owned();
    launcher.push(format!("-{LAUNCHER}"));
    let launcher = PathBuf::from(launcher);
    // A relative link stays valid if the home moves.
    match symlink(interposer.file_name().unwrap_or_default(), &launcher) {
        Err(error) if error.kind() != io::ErrorKind::AlreadyExists => Err(error),
        _ => Ok(Some(launcher)),
    }
}

/// Returns the program that a call of execve(2) should start instead of `program`, if that is sccache with a tool.
pub(crate) fn for_sccache(program: &Path, words: impl FnOnce() -> Vec<OsString>) -> Option<File> {
    let has_tool = || words().get(1).is_some_and(|it| Tool::suggested_by(it.as_ref()).is_some());
    // A script of that name may do more than cache.
    let is_sccache = program.ends_with("sccache") && is_program(program);
    (is_sccache && has_tool()).then(interposer::as_launcher)?.ok()
}

fn is_cache(program: &OsStr) -> bool {
    let name = Path::new(program).file_name().and_then(OsStr::to_str);
    name.is_some_and(|name| CACHES.contains(&name))
}

/// Returns the contents of Cargo's configuration files for this directory (The Cargo Book,
/// "Hierarchical structure").
pub(crate) fn configurations(directory: &Path) -> Vec<String> {
    let home = std::env::var_os("CARGO_HOME").map(PathBuf::from);
    let home = home.or_else(|| Some(PathBuf::from(std::env::var_os("HOME")?).join(".cargo")));
    let places = directory.ancestors().map(|ancestor| ancestor.join(".cargo")).chain(home);
    let files = places.flat_map(|place| [place.join("config.toml"), place.join("config")]);
    files.filter_map(|file| std::fs::read_to_string(file).ok()).collect()
}

/// Returns true if a configuration may select a program that is no compiler cache.
fn selects_program(configuration: &str) -> bool {
    let lines = configuration.lines().map(|line| line.split('#').next().unwrap_or_default());
    let mut values = lines.filter_map(|line| line.split_once(SETTING));
    values.any(|(_, value)| {
        let value = value.trim_matches(|c: char| !c.is_alphanumeric() && !"/._-+".contains(c));
        !value.is_empty() && !is_cache(OsStr::new(value))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_launcher_moves_with_its_home() {
        let place = tempfile::tempdir().unwrap();
        let [old, new] = ["old", "new"].map(|name| place.path().join(name));
        std::fs::create_dir(&old).unwrap();
        std::fs::write(old.join("interposer"), "").unwrap();
        for_cargo(&old.join("interposer"), &old).unwrap();
        std::fs::rename(&old, &new).unwrap();
        assert!(for_cargo(&new.join("interposer"), &new).unwrap().unwrap().exists());
    }

    #[test]
    fn only_compiler_caches_are_replaced() {
        for (text, selects) in [
            ("", false),
            ("[build]\njobs = 2\n", false),
            ("[build]\nrustc-wrapper = \"sccache\"\n", false),
            ("build.rustc-wrapper = '/usr/bin/sccache' # faster\n", false),
            ("# rustc-wrapper = \"other\"\n", false),
            ("[build]\nrustc-wrapper = \"\"\n", false),
            ("[build]\nrustc-wrapper = \"tools/rustc.sh\"\n", true),
            ("build = { rustc-wrapper = \"other\", jobs = 2 }\n", true),
        ] {
            assert_eq!(selects_program(text), selects, "{text}");
        }
    }
}
