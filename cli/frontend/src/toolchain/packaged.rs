//! Answers of the system's own tools, which can outlast a build.
//!
//! A driver's answers depend on files that it does not name, such as those of a newer GCC. For a tool from a package,
//! they change with the database of packages, or with one of a few directories. Nothing tells that for other tools.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use super::closure::is_script;
use crate::identity::FileStamp;
use crate::tool::Tool;

/// Files or directories that change with each package of dpkg, rpm, pacman and apk.
const DATABASES: &[&str] = &[
    "/var/lib/dpkg/status",
    "/var/lib/rpm/rpmdb.sqlite",
    "/var/lib/pacman/local",
    "/lib/apk/db/installed",
];

/// Places that change when an administrator installs or selects a toolchain without a package.
const PLACES: &[&str] = &[
    "/etc/alternatives",
    "/etc/ld.so.cache",
    "/usr",
    "/usr/include",
    "/usr/lib",
    "/usr/local/include",
];

/// Variables that differ between the builds of one shell, and that no tool reads for an answer.
const CHANGING: &[&str] =
    &["CARGO_MAKEFLAGS", "MAKEFLAGS", "MAKELEVEL", "MFLAGS", "OLDPWD", "PATH", "PWD", "SHLVL", "_"];

/// Options and variables that lead a tool to files of the user.
const OTHER_FILES: &[&str] = &[
    "-B",
    "-specs",
    "--specs",
    "--config",
    "COMPILER_PATH",
    "GCC_EXEC_PREFIX",
    "LD_LIBRARY_PATH",
    "LIBRARY_PATH",
];

/// Describes the state of the machine for as long as an answer holds. Returns `None` if that is not possible.
pub(super) fn state(
    program: &Path,
    arguments: &[&str],
    environment: &BTreeMap<String, String>,
    path: &str,
) -> Option<String> {
    // rustup, which may come from a package too, selects a toolchain of the user.
    Tool::of(program.file_name()?.to_str()?).filter(|tool| *tool != Tool::Rustc)?;
    let real = program.canonicalize().ok()?;
    let is_packaged =
        |it: &Path| ["/bin", "/usr/bin", "/usr/lib"].iter().any(|top| it.starts_with(top));
    let mut words = arguments.iter().copied().chain(environment.keys().map(String::as_str));
    let names_files = words.any(|word| {
        word.contains('/') && word != "/dev/null"
            || OTHER_FILES.iter().any(|it| word.starts_with(it))
    });
    if names_files || !is_packaged(program) || !is_packaged(&real) || is_script(real.to_str()?) {
        return None;
    }
    DATABASES.iter().find(|it| Path::new(it).exists())?;
    let installations = entries(Path::new("/usr/lib/gcc")).flat_map(|target| entries(&target));
    let places = DATABASES.iter().chain(PLACES).copied().chain(path.split(':')).map(PathBuf::from);
    let stamps = Vec::from_iter(places.chain(installations).map(FileStamp::at));
    stamps.iter().flatten().all(FileStamp::is_settled).then_some(())?;
    let is_steady = |name: &str| !CHANGING.contains(&name) && !name.starts_with("MESH_");
    let variables = Vec::from_iter(environment.iter().filter(|(name, _)| is_steady(name)));
    // `-march=native` may mean another processor after a restart.
    let boot = std::fs::read_to_string("/proc/sys/kernel/random/boot_id").ok()?;
    Some(format!("{:?}", (stamps, variables, boot)))
}

fn entries(directory: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    directory.read_dir().into_iter().flatten().flatten().map(|entry| entry.path())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_answers_that_depend_on_the_system_alone_have_a_state() {
        let own = tempfile::tempdir().unwrap();
        let (gcc, link) = (Path::new("/usr/bin/gcc"), own.path().join("gcc"));
        std::os::unix::fs::symlink(gcc, &link).unwrap();
        let later = own.path().join("bin");
        let with = |program: &Path, word, variable: &str| {
            state(
                program,
                &[word],
                &[(variable.to_owned(), "1".to_owned())].into(),
                later.to_str().unwrap(),
            )
        };
        let usual = with(gcc, "-v", "PWD");
        assert!(usual.is_some());
        assert_eq!(with(gcc, "-v", "MAKELEVEL"), usual);
        assert_ne!(with(gcc, "-v", "LDEMULATION"), usual);
        assert_eq!(with(gcc, "-v", "LIBRARY_PATH"), None);
        assert_eq!(with(gcc, "--sysroot=/opt", "PWD"), None);
        assert_eq!(with(&link, "-v", "PWD"), None);
        std::fs::create_dir(&later).unwrap();
        assert_ne!(with(gcc, "-v", "PWD"), usual);
    }
}
