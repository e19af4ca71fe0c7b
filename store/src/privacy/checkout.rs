//! Asks git which files a checkout tracks, and where its further ignore files are.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::fs::File;
use std::io::{self, Read as _, Seek as _};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::{Arc, LazyLock, OnceLock};

use ignore::gitignore::{Gitignore, GitignoreBuilder};
use rustix::fs::{MemfdFlags, memfd_create};

use super::projects::Parsed;

/// The state of a checkout at one time.
#[derive(Debug, Default)]
pub(super) struct Checkout {
    pub(super) root: PathBuf,
    /// Directory with its index.
    own: PathBuf,
    /// Paths relative to the root.
    tracked: OnceLock<BTreeSet<Vec<u8>>>,
    ignore_files: OnceLock<Vec<PathBuf>>,
    committed: Parsed<bool>,
}

impl Checkout {
    pub(super) fn at(root: &Path) -> Arc<Self> {
        static KNOWN: LazyLock<Parsed<Arc<Checkout>>> = LazyLock::new(Parsed::default);
        let own = root.join(".git");
        // That of a worktree or a submodule is a file with the path of the directory.
        let text = own.is_file().then(|| std::fs::read_to_string(&own).unwrap_or_default());
        let own = text.map_or(own, |it| root.join(it.trim_prefix("gitdir:").trim()));
        let new = || Arc::new(Self { root: root.into(), own: own.clone(), ..Self::default() });
        // Git replaces the index by a rename, which changes that directory.
        KNOWN.get(root, &own.metadata().or_else(|_| root.metadata()).ok(), new)
    }

    /// Returns what git prints. Without git, no file is tracked, which keeps more of them private.
    fn ask(&self, words: &[&OsStr]) -> Vec<u8> {
        let mut git = Command::new("git");
        git.args(["--git-dir=.git", "--work-tree=.", "--no-optional-locks", "--literal-pathspecs"]);
        git.args(["-c", "core.fsmonitor=false"]).args(words).current_dir(&self.root);
        // A hook of another checkout has these.
        git.env_remove("GIT_INDEX_FILE").env_remove("GIT_COMMON_DIR");
        git.stdin(Stdio::null()).stderr(Stdio::null());
        self.own.join("HEAD").exists().then(|| output_of(git).ok()).flatten().unwrap_or_default()
    }

    /// Returns true for a file that git tracks, or with `is_directory`, for a directory with such a file.
    pub(super) fn tracks(&self, path: &Path, is_directory: bool) -> bool {
        let tracked = self.tracked.get_or_init(|| {
            let names = self.ask(&["ls-files", "-z"].map(OsStr::new));
            names.split(|byte| *byte == 0).filter(|it| !it.is_empty()).map(Vec::from).collect()
        });
        let name = path.trim_prefix(&self.root).as_os_str().as_bytes();
        if !is_directory {
            return tracked.contains(name);
        }
        let start = if name.is_empty() { Vec::new() } else { [name, b"/"].concat() };
        tracked.range(start.clone()..).next().is_some_and(|it| it.starts_with(&start))
    }

    /// Returns true for a tracked file that has the content of the last commit.
    pub(super) fn has_committed(&self, file: &Path) -> bool {
        self.tracks(file, false)
            && self.committed.get(file, &file.metadata().ok(), || {
                let words = ["status", "--porcelain=v2", "--branch", "--"].map(OsStr::new);
                let text = self.ask(&[&words[..], &[file.as_os_str()]].concat());
                // The lines about the branch show that git has answered.
                !text.is_empty() && text.split_inclusive(|it| *it == b'\n').all(|it| it[0] == b'#')
            })
    }

    /// Returns the rules of the repository, and then those of the user.
    pub(super) fn further_rules(&self) -> Vec<Arc<Gitignore>> {
        let files = self.ignore_files.get_or_init(|| {
            let common = std::fs::read_to_string(self.own.join("commondir")).unwrap_or_default();
            let chosen = self.ask(&["config", "--path", "core.excludesFile"].map(OsStr::new));
            let variable = |name| std::env::var_os(name).filter(|it| !it.is_empty());
            let settings = variable("XDG_CONFIG_HOME").map(PathBuf::from);
            let settings = settings.or_else(|| Some(Path::new(&variable("HOME")?).join(".config")));
            let of_user = match chosen.trim_ascii_end() {
                [] => settings.map(|it| it.join("git/ignore")),
                chosen => Some(self.root.join(OsStr::from_bytes(chosen))),
            };
            [self.own.join(common.trim()).join("info/exclude")].into_iter().chain(of_user).collect()
        });
        files.iter().filter_map(|file| rules_in(file, &self.root)).collect()
    }
}

/// Returns the output of a program. A pipe would not end: a command that another thread starts meanwhile inherits it, and may
/// wait in its `execve` for the caller.
fn output_of(mut program: Command) -> io::Result<Vec<u8>> {
    let mut file = File::from(memfd_create("output", MemfdFlags::CLOEXEC)?);
    // The supervisor of a build may collect it first.
    let _ = program.stdout(file.try_clone()?).spawn()?.wait();
    let mut printed = Vec::new();
    file.rewind()?;
    file.read_to_end(&mut printed).map(|_| printed)
}

/// Returns the rules of an ignore file for the paths below a directory.
pub(super) fn rules_in(file: &Path, directory: &Path) -> Option<Arc<Gitignore>> {
    static KNOWN: LazyLock<Parsed<Arc<Gitignore>>> = LazyLock::new(Parsed::default);
    let found = file.metadata().ok().filter(|it| it.is_file())?;
    let key = directory.join(file.trim_prefix("/"));
    Some(KNOWN.get(&key, &Some(found), || {
        // A file that cannot be read may ignore anything.
        let bytes = std::fs::read(file).unwrap_or_else(|_| b"*".into());
        let mut rules = GitignoreBuilder::new(directory);
        for line in String::from_utf8_lossy(&bytes).trim_prefix('\u{feff}').lines() {
            // Git knows no alternatives in braces, and skips an invalid line too.
            let line = line.replace("\\{", "{").replace("\\}", "}");
            let _ = rules.add_line(None, &line.replace('{', "\\{").replace('}', "\\}"));
        }
        Arc::new(rules.build().unwrap_or_else(|_| Gitignore::empty()))
    }))
}

/// Returns true if git tracks a file of the checkout in `root`, or one below a directory.
pub fn is_tracked(root: &Path, place: &Path) -> bool {
    Checkout::at(root).tracks(place, place.is_dir())
}
