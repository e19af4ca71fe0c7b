//! What a directory means for the files in it: whether they are ignored, closed or installed.

use std::ffi::OsStr;
use std::fs::Metadata;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, LazyLock, OnceLock};

use ignore::gitignore::Gitignore;
use mesh_protocol::disclosure;

use super::checkout::{Checkout, rules_in};
use super::configuration::Configuration;
use super::process;
use super::projects::{VERSION_CONTROL, is_checkout};
use super::secrecy::Secrecy;

/// Maximum size of a file that is searched for credentials. Keys and settings have a few kilobytes.
const CREDENTIALS_BYTES_MAX: u64 = 1 << 20;

/// Records that an installer leaves in the directory that it fills.
const INSTALLERS: &[&str] = &[
    "pyvenv.cfg",
    "conda-meta",
    "lib/rustlib",
    "lib/gcc",
    "vcpkg/status",
    ".cargo-checksum.json",
    ".meson-subproject-wrap-hash.txt",
    "store/blobs",
];

/// Names of the directories that package managers own, and the endings of such names.
const OF_PACKAGES: &[&str] =
    &["node_modules", "site-packages", ".egg-info", ".dist-info", ".cargo", ".rustup"];

/// Directories of the packages of the system. Its administrator chooses their modes.
const OF_SYSTEM: &[&str] = &["/bin", "/lib", "/lib32", "/lib64", "/nix", "/opt", "/sbin", "/usr"];

/// Directories of a prefix, into which `make install` writes.
const OF_PREFIX: &[&str] = &["bin", "include", "lib", "lib64", "libexec", "share"];

/// Directories in which tools keep state for all projects: a variable, its default below `HOME`, and a path below that.
const TOOL_STATE: [(&str, &str, &str); 5] = [
    ("CARGO_HOME", ".cargo", ""),
    ("RUSTUP_HOME", ".rustup", ""),
    ("CCACHE_DIR", ".cache/ccache", ""),
    ("XDG_CACHE_HOME", ".cache", "fontconfig"),
    ("MESH_HOME", ".local/share/mesh", ""),
];

/// Directories of a home that programs close by convention, whatever is in them.
const OF_HOME: &[&str] = &["", ".cache", ".config", ".local", ".local/share", ".local/state"];

/// Directories whose entries are closed by convention: homes, and what `mkdtemp` makes.
const OF_USERS: &[&str] = &["/home", "/run/user", "/tmp", "/var/tmp", "/dev/shm"];

/// Bit of a mode that lets the group read.
const GROUP_READS: u32 = 0o040;

fn variable(name: &str) -> Option<PathBuf> {
    let path = PathBuf::from(std::env::var_os(name)?);
    path.is_absolute().then(|| path.canonicalize().unwrap_or(path))
}

/// Returns true for a path where a tool keeps state for all projects.
pub fn is_tool_state(path: &Path) -> bool {
    static ALL: LazyLock<Vec<PathBuf>> = LazyLock::new(|| {
        Vec::from_iter(TOOL_STATE.into_iter().filter_map(|(name, default, below)| {
            Some(variable(name).or_else(|| Some(variable("HOME")?.join(default)))?.join(below))
        }))
    });
    ALL.iter().any(|it| path.starts_with(it))
}

/// Returns true if the name of a file or directory shows that it is private.
pub fn has_secret_name(place: &Path) -> bool {
    // A virtual environment may be called `.env`.
    place.file_name().is_some_and(disclosure::is_secret_name) && !place.join(INSTALLERS[0]).exists()
}

/// Returns true if the content of a file shows that it is private.
pub fn has_credentials(place: &Path) -> bool {
    disclosure::may_have_credentials(place)
        && crate::files::read(place, CREDENTIALS_BYTES_MAX)
            .is_ok_and(|content| disclosure::has_credentials(place, &content))
}

/// Returns true if a directory in `above` has installed software.
fn is_installation(above: &Place, directory: &Path, is_root: bool) -> bool {
    static PATH: LazyLock<Vec<PathBuf>> = LazyLock::new(|| {
        let path = std::env::var_os("PATH").unwrap_or_default();
        std::env::split_paths(&path).filter_map(|it| it.canonicalize().ok()).collect()
    });
    // A version manager such as pyenv is a checkout that ignores what it installs.
    if is_root {
        return PATH.contains(&directory.join("shims"));
    }
    let name = directory.file_name().unwrap_or_default().to_string_lossy();
    let has = |part| above.path.join(part).is_dir();
    let is_prefix = || match above.checkout {
        // The `bin` and `lib` of a project have its own files.
        Some(_) => {
            above.is_ignored()
                && above.configuration.is_none()
                && (has("lib") && (has("bin") || has("include"))
                    || PATH.contains(&above.path.join("bin")))
        }
        None => PATH.contains(&above.path.join("bin")),
    };
    OF_PACKAGES.iter().any(|it| name.ends_with(it))
        || OF_PREFIX.contains(&&*name) && is_prefix()
        || is_tool_state(directory)
        || INSTALLERS.iter().any(|record| directory.join(record).exists())
}

fn is_temporary(directory: &Path) -> bool {
    static CHOSEN: LazyLock<Option<PathBuf>> = LazyLock::new(|| variable("TMPDIR"));
    OF_USERS.iter().map(Path::new).chain(CHOSEN.as_deref()).any(|it| Some(it) == directory.parent())
}

/// Returns true for a directory with all kinds of files: those of the home, or of the work.
fn is_general(directory: &Path) -> bool {
    static HOME: LazyLock<Option<PathBuf>> = LazyLock::new(|| variable("HOME"));
    let mut homes = HOME.as_deref().into_iter().chain([Path::new("/root")]);
    homes.any(|home| OF_HOME.iter().any(|it| home.join(it).starts_with(directory)))
        || process::works_in(directory)
}

/// A directory without links in its path.
#[derive(Debug, Default)]
pub(super) struct Place {
    pub(super) path: PathBuf,
    /// The directory around it, unless it is the root of a checkout or of the file system.
    above: Option<Arc<Place>>,
    /// The innermost checkout around it.
    pub(super) checkout: Option<Arc<Checkout>>,
    /// The innermost configured directory around it.
    pub(super) configuration: Option<Arc<Configuration>>,
    /// True if mesh has made it for itself.
    pub(super) is_of_mesh: bool,
    pub(super) is_installed: bool,
    /// Number of levels from a directory that its tool has tagged as a cache.
    pub(super) depth_in_cache: Option<usize>,
    /// True if a tool has chosen the modes in it.
    has_chosen_modes: bool,
    is_closed: bool,
    is_secret: bool,
    rules: OnceLock<Vec<Arc<Gitignore>>>,
    is_ignored: OnceLock<bool>,
}

impl Place {
    pub(super) fn at(path: &Path) -> Arc<Self> {
        Self::below(&path.parent().map_or_default(Self::at), path)
    }

    pub(super) fn of_system() -> Arc<Self> {
        Arc::new(Self { is_installed: true, ..Self::default() })
    }

    pub(super) fn below(above: &Arc<Self>, path: &Path) -> Arc<Self> {
        let name = path.file_name().and_then(OsStr::to_str).unwrap_or_default();
        // Installations are deep, and may contain checkouts of packages.
        if above.is_installed && above.has_chosen_modes {
            let (path, is_secret) = (path.to_owned(), above.is_secret || has_secret_name(path));
            let (is_installed, has_chosen_modes) = (true, true);
            return Arc::new(Self {
                path,
                is_installed,
                has_chosen_modes,
                is_secret,
                ..Self::default()
            });
        }
        let is_root = is_checkout(path);
        let is_of_system = OF_SYSTEM.iter().any(|it| path == Path::new(it));
        let is_installation =
            !is_of_system && is_installation(above, path, is_root) && !is_general(path);
        let configuration = Configuration::at(path);
        let is_cache = ["CACHEDIR.TAG", ".rustc_info.json"].iter().any(|it| path.join(it).exists())
            || name == ".hypothesis";
        let mut place = Self {
            path: path.to_owned(),
            above: (!is_root).then(|| Arc::clone(above)),
            checkout: if is_root { Some(Checkout::at(path)) } else { above.checkout.clone() },
            is_of_mesh: above.is_of_mesh && !is_root
                || name.starts_with("mesh-")
                    && is_temporary(path)
                    && Self::has_closed_mode(path)
                    && !is_root
                    && !process::works_in(path),
            is_installed: is_installation || is_of_system || !is_root && above.is_installed,
            depth_in_cache: match is_cache {
                true => Some(0),
                false => above.depth_in_cache.filter(|_| !is_root).map(|it| it + 1),
            },
            has_chosen_modes: is_installation
                || !is_root && above.has_chosen_modes
                || VERSION_CONTROL.contains(&name)
                // The tool has made all its files under the same umask.
                || is_cache && Self::has_closed_mode(&path.join("CACHEDIR.TAG")),
            configuration: configuration.or_else(|| above.configuration.clone()),
            ..Self::default()
        };
        let is_closed = path.metadata().is_ok_and(|it| place.closes(path, &it));
        let is_closed = !place.has_chosen_modes && (above.is_closed || is_closed);
        let is_secret = above.is_secret || has_secret_name(path);
        if (is_closed || is_secret) && !is_temporary(path) && !is_general(path) {
            (place.is_closed, place.is_secret) = (is_closed, is_secret);
        }
        Arc::new(place)
    }

    pub(super) fn has_closed_mode(path: &Path) -> bool {
        path.metadata().is_ok_and(|it| disclosure::is_closed(it.mode()))
    }

    /// Returns true if a mode keeps others out, unless it comes from the umask with which git has written the path.
    fn closes(&self, path: &Path, found: &Metadata) -> bool {
        let is_of_umask = |checkout: &Arc<Checkout>| {
            checkout.root.join(".git").metadata().is_ok_and(|own| {
                disclosure::is_closed(own.mode()) && (own.mode() ^ found.mode()) & GROUP_READS == 0
            }) && checkout.tracks(path, found.is_dir())
        };
        disclosure::is_closed(found.mode()) && !self.checkout.as_ref().is_some_and(is_of_umask)
    }

    /// Returns true inside a checkout, and false at its root.
    pub(super) fn is_below_checkout(&self) -> bool {
        self.checkout.is_some() && self.above.is_some()
    }

    /// Returns the rules for its entries, those that take precedence first.
    fn rules(&self) -> &[Arc<Gitignore>] {
        self.rules.get_or_init(|| {
            let Some(checkout) = &self.checkout else { return Vec::new() };
            let outer = self
                .above
                .as_ref()
                .map_or_else(|| checkout.further_rules(), |it| it.rules().into());
            rules_in(&self.path.join(".gitignore"), &self.path).into_iter().chain(outer).collect()
        })
    }

    fn ignores(&self, entry: &Path, is_directory: bool) -> bool {
        let mut verdicts = self.rules().iter().map(|it| it.matched(entry, is_directory));
        self.is_ignored() || verdicts.find(|it| !it.is_none()).is_some_and(|it| it.is_ignore())
    }

    /// Returns true if the rules ignore it, or a directory around it.
    pub(super) fn is_ignored(&self) -> bool {
        *self.is_ignored.get_or_init(|| {
            self.above.as_ref().is_some_and(|above| above.ignores(&self.path, true))
        })
    }

    pub(super) fn outermost_ignored(&self) -> &Path {
        let above = self.above.as_ref().filter(|it| it.is_ignored());
        above.map_or(&self.path, |it| it.outermost_ignored())
    }

    pub(super) fn tracks(&self, file: &Path) -> bool {
        self.checkout.as_ref().is_some_and(|it| it.tracks(file, false))
    }

    /// Returns true for a file in it that git ignores and that no installer has put there. It need not exist.
    pub(super) fn ignores_file(&self, file: &Path) -> bool {
        let is_of_git = |it: &Arc<Checkout>| file.starts_with(it.root.join(".git"));
        !self.is_installed
            && self.checkout.as_ref().is_some_and(|it| !it.tracks(file, false) && !is_of_git(it))
            && self.ignores(file, false)
    }

    /// Returns the reasons why a file or link in it is private, if nothing is known about its origin.
    pub(super) fn secrecy_of(&self, file: &Path, found: &Metadata) -> Secrecy {
        if self.is_of_mesh {
            return Secrecy::default();
        }
        Secrecy {
            is_ignored: self.ignores_file(file),
            is_closed: self.is_closed || !self.has_chosen_modes && self.closes(file, found),
            is_secret: self.is_secret
                || has_secret_name(file)
                || !self.is_installed && has_credentials(file),
            ..Secrecy::default()
        }
    }
}
