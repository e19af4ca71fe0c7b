//! What Autoconf, CMake and Meson have made without mesh, and from which files, according to their own records.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::Metadata;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, LazyLock, OnceLock};
use std::time::{SystemTime, UNIX_EPOCH};

use mesh_protocol::disclosure::is_closed;
use parking_lot::Mutex;

use super::cargo::sources_in;
use super::owners::Owners;
use super::projects::{Parsed, sources_of};

/// Maximum size of a record, in bytes.
const RECORD_BYTES_MAX: u64 = 256 << 20;

/// Directories in which CMake and Meson keep their state and their downloads.
const OWN_DIRECTORIES: &str = "CMakeFiles .cmake Testing _deps meson-info meson-logs meson-private";

/// Files that these tools and their back ends keep up to date.
const OWN_FILES: &str = "CMakeCache.txt CTestTestfile.cmake cmake_install.cmake compile_commands.json \
                         Makefile build.ninja .ninja_deps .ninja_log";

/// Files that `configure` and the commands of Automake, Libtool and gettext write without listing them.
const OF_AUTOCONF: &str = "config.cache config.log config.status libtool POTFILES stamp-h1";

/// The configured directories that this process has met. They may have written into their sources too.
static MET: Mutex<BTreeMap<PathBuf, Arc<Configuration>>> = Mutex::new(BTreeMap::new());

/// A directory that a tool has configured.
#[derive(Debug, Default)]
pub(super) struct Configuration {
    root: PathBuf,
    is_of_autoconf: bool,
    /// True if it does not contain its sources.
    is_apart: bool,
    /// Files that the tool has read, outside of such a directory.
    pub(super) inputs: BTreeSet<PathBuf>,
    /// Files that it lists as written.
    products: BTreeSet<PathBuf>,
    /// Beginning and end of its first run, if the file system knows them.
    first_run: Option<(SystemTime, SystemTime)>,
    /// End of its last run.
    end: Option<SystemTime>,
    /// Names and texts of the project's inputs.
    texts: OnceLock<String>,
    pub(super) owners: OnceLock<Owners>,
    /// Owners of the sources that compilers have listed, and the time of the newest file that they cover.
    pub(super) compiled: Mutex<Option<(SystemTime, Owners)>>,
}

pub(super) fn text_of(file: &Path) -> String {
    String::from_utf8_lossy_owned(bytes_of(file))
}

fn bytes_of(file: &Path) -> Vec<u8> {
    crate::files::read_followed(file, RECORD_BYTES_MAX).unwrap_or_default()
}

fn between<'t>(text: &'t str, before: &str, after: &str) -> &'t str {
    text.split_once(before).and_then(|it| it.1.split_once(after)).map_or("", |it| it.0)
}

fn quoted(text: &str) -> impl Iterator<Item = &str> {
    text.split('"').skip(1).step_by(2)
}

fn is_among(names: &str, name: &std::ffi::OsStr) -> bool {
    names.split_whitespace().any(|it| name == it)
}

impl Configuration {
    pub(super) fn at(directory: &Path) -> Option<Arc<Self>> {
        static KNOWN: LazyLock<Parsed<Arc<Configuration>>> = LazyLock::new(Parsed::default);
        type Read = fn(&mut Configuration);
        // The first file shows the tool, and each of its runs writes the second one.
        let tools: [(&str, &str, Read); 3] = [
            ("CMakeCache.txt", "CMakeFiles/cmake.check_cache", Self::read_cmake),
            ("meson-info", "meson-info/meson-info.json", Self::read_meson),
            ("config.status", "config.log", Self::read_autoconf),
        ];
        let (mark, last, read) = tools.into_iter().find(|it| directory.join(it.0).exists())?;
        let found = [last, mark].iter().find_map(|it| directory.join(it).metadata().ok());
        Some(KNOWN.get(directory, &found, || {
            let is_apart = sources_of(directory).is_some_and(|it| !it.starts_with(directory));
            let mut new = Self { root: directory.to_owned(), is_apart, ..Self::default() };
            read(&mut new);
            new.inputs.retain(|it| !(is_apart && it.starts_with(directory)));
            let new = Arc::new(new);
            MET.lock().insert(directory.to_owned(), Arc::clone(&new));
            new
        }))
    }

    /// Returns a configuration that has written a file outside of its own directory.
    pub(super) fn maker_of(file: &Path, found: &Metadata) -> Option<Arc<Self>> {
        MET.lock().values().find(|it| it.has_written(file, found)).cloned()
    }

    fn paths<'n>(&self, names: impl Iterator<Item = &'n str>) -> Vec<PathBuf> {
        names.filter_map(|it| self.root.join(it).canonicalize().ok()).collect()
    }

    /// Reads the times of the runs from files that the first one creates first and last, and that all write last.
    fn read_times(&mut self, first: &[&str], last: &[&str]) {
        let found = |name: &&str| self.root.join(name).metadata().ok();
        let mut births = first.iter().map(|it| found(it)?.created().ok());
        let end = last.iter().filter_map(|it| found(it)?.modified().ok()).max();
        // In a copy of the directory, the files are born after their last change.
        let first_run = births.next().flatten().zip(births.next().flatten());
        (self.first_run, self.end) = (first_run.filter(|it| Some(it.1) <= end), end);
    }

    fn read_cmake(&mut self) {
        let (list, check) = ("CMakeFiles/Makefile.cmake", "CMakeFiles/cmake.check_cache");
        let text = text_of(&self.root.join(list));
        let listed = |name| quoted(between(&text, name, "\n  )"));
        self.inputs.extend(self.paths(listed("set(CMAKE_MAKEFILE_DEPENDS")));
        self.products.extend(self.paths(listed("set(CMAKE_MAKEFILE_PRODUCTS")));
        let text = text_of(&self.root.join("build.ninja")).replace("$ ", "\0").replace("$:", ":");
        let words = between(&text, ": RERUN_CMAKE ", "\n").split(' ');
        let words = Vec::from_iter(words.map(|it| it.replace('\0', " ")));
        self.inputs.extend(self.paths(words.iter().map(String::as_str)));
        self.read_times(&["CMakeFiles", check], &[check, list, "build.ninja"]);
    }

    fn read_meson(&mut self) {
        let text = text_of(&self.root.join("meson-info/intro-buildsystem_files.json"));
        self.inputs.extend(self.paths(quoted(&text)));
        self.read_times(
            &["meson-private", "compile_commands.json"],
            &["meson-info/meson-info.json"],
        );
    }

    fn read_autoconf(&mut self) {
        let text = text_of(&self.root.join("config.status"));
        let sources = self.root.join(between(&text, "\nsrcdir='", "'"));
        let lists = ["\nconfig_files=\"", "\nconfig_headers=\"", "\nconfig_links=\""];
        for entry in lists.iter().flat_map(|it| between(&text, it, "\"").split_whitespace()) {
            let usual = format!("{entry}.in");
            let (product, templates) = entry.split_once(':').unwrap_or((entry, &usual));
            // gettext makes `po/Makefile` from the product `po/Makefile.in`.
            self.products.extend(self.paths([product, product.trim_suffix(".in")].into_iter()));
            let templates = templates.split(':').map(|it| sources.join(it));
            self.inputs.extend(templates.filter_map(|it| it.canonicalize().ok()));
        }
        self.is_of_autoconf = true;
        self.read_times(&[], &["config.log"]);
    }

    /// Returns true if the tool has made a file in its directory, and nobody has edited it since.
    pub(super) fn has_made(&self, file: &Path, found: &Metadata) -> bool {
        let name = file.file_name().unwrap_or_default();
        if self.is_of_autoconf {
            return is_among(OF_AUTOCONF, name) || self.has_written(file, found);
        }
        let is_own = is_among(OWN_FILES, name)
            || file.trim_prefix(&self.root).iter().any(|it| is_among(OWN_DIRECTORIES, it));
        // Only one generator lists products, and a later run keeps those that are up to date.
        let is_of_later_run = || {
            let (begun, ended) = self.first_run.unwrap_or((UNIX_EPOCH, UNIX_EPOCH));
            let born = found.created().unwrap_or_else(|_| SystemTime::now());
            born > begun && (born <= ended || self.mentions(&name.to_string_lossy()))
        };
        is_own
            || self.has_written(file, found)
            || self.is_apart && found.modified().ok() <= self.end && is_of_later_run()
    }

    fn has_written(&self, file: &Path, found: &Metadata) -> bool {
        let Ok(changed) = found.modified() else { return false };
        self.products.contains(file) && self.end.is_none_or(|end| changed <= end)
            || self.first_run.is_some_and(|(begun, ended)| begun < changed && changed <= ended)
    }

    fn mentions(&self, name: &str) -> bool {
        let texts = self.texts.get_or_init(|| {
            let own = self.inputs.iter().filter(|it| !it.starts_with("/usr"));
            own.map(|it| format!("{}\n{}\n", it.display(), text_of(it))).collect()
        });
        texts.contains(name)
    }

    /// Returns true if all compiled files in its directory come from its build.
    pub(super) fn is_apart(&self) -> bool {
        self.is_apart
    }

    /// Returns true if the tool ran under a umask that closes all its files.
    pub(super) fn has_closed_files(&self) -> bool {
        let records = ["CMakeCache.txt", "build.ninja", "config.log"];
        records.iter().any(|it| self.root.join(it).metadata().is_ok_and(|it| is_closed(it.mode())))
    }

    /// Returns the sources that compilers have listed in its directory; `None` if a list cannot be read.
    pub(super) fn compiled_sources(&self) -> Option<Vec<PathBuf>> {
        const HEADER_BYTES: usize = "# ninjadeps\n".len() + 4;
        const IS_NO_PATH: u32 = 1 << 31;
        let (mut sources, log) =
            (sources_in(&self.root)?, bytes_of(&self.root.join(".ninja_deps")));
        let mut rest = log.get(HEADER_BYTES..).unwrap_or_default();
        while let Some((size, records)) = rest.split_first_chunk() {
            let size = u32::from_le_bytes(*size);
            // Ninja may be writing the last one.
            let Some(parts) = records.split_at_checked((size & !IS_NO_PATH) as usize) else {
                break;
            };
            rest = parts.1;
            if let Some((path, _)) = parts.0.split_last_chunk::<4>().filter(|_| size < IS_NO_PATH) {
                sources.insert(String::from_utf8_lossy(path).trim_end_matches('\0').into());
            }
        }
        Some(sources.iter().map(|it| self.root.join(it)).collect())
    }
}
