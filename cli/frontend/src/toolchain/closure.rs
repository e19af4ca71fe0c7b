//! Closure of a toolchain: programs with everything that is loaded to run them.
//!
//! Starting from a few programs and plugins, the builder follows symbolic links, the ELF
//! interpreter and DT_NEEDED. It searches for libraries like the loader: RPATH or RUNPATH, then the
//! default directories. The result is one tree for `/`, which depends on these files alone. A
//! closure is reused while every file and link in it is the same.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::{Arc, OnceLock};

use mesh_protocol::name::{Digest, ValueName};
use mesh_protocol::relocation::Installations;
use mesh_protocol::thunk::Source;
use mesh_protocol::tree::Leaf;
use parking_lot::Mutex;

use super::elf::{self, Needs};
use super::general_libraries::{self, Part};
use super::prefix::Prefixes;
use crate::identity::FileStamp;
use crate::plan::Files;
use crate::reason::{LocalReason, PlanResult};
use crate::view::View;
use crate::view::listing::DirectoryCache;
use crate::view::trees::TreeStore;

/// Default directories of the loader, by machine.
const LOADER_DIRECTORIES: &[(object::elf::Machine, &[&str])] = &[
    (object::elf::EM_X86_64, &["/lib/x86_64-linux-gnu", "/usr/lib/x86_64-linux-gnu"]),
    (object::elf::EM_AARCH64, &["/lib/aarch64-linux-gnu", "/usr/lib/aarch64-linux-gnu"]),
    (object::elf::EM_386, &["/lib/i386-linux-gnu", "/usr/lib/i386-linux-gnu"]),
];
/// Default directories of the loader on all machines.
const LOADER_DIRECTORIES_ALL: &[&str] = &["/lib64", "/usr/lib64", "/lib", "/usr/lib"];

/// Returns the directories in which the loader searches: those that a file names, then the default ones.
fn directories<'a>(needs: &Needs, search: &'a [String]) -> impl Iterator<Item = &'a str> {
    let mine = LOADER_DIRECTORIES.iter().find(|(machine, _)| *machine == needs.machine.0);
    let defaults = mine.map_or(&[][..], |(_, list)| list).iter().chain(LOADER_DIRECTORIES_ALL);
    search.iter().map(String::as_str).filter(|it| !it.is_empty()).chain(defaults.copied())
}

/// Guesses the paths of the loader and the libraries that an ELF file names. Ignores variables and the loader's cache.
pub fn likely_libraries(file: &Path) -> Vec<PathBuf> {
    let (Some(needs), Some(origin)) = (elf::needs(file), file.parent()) else { return Vec::new() };
    let origin = origin.to_string_lossy();
    let search = Vec::from_iter(needs.search.iter().map(|it| it.replace("$ORIGIN", &origin)));
    let find = |name: &String| {
        directories(&needs, &search).map(|it| Path::new(it).join(name)).find(|it| it.is_file())
    };
    needs.interpreter.iter().chain(&needs.libraries).filter_map(find).collect()
}

/// Closure of a toolchain.
#[derive(Debug)]
pub(crate) struct Closure {
    /// Tree for `/`.
    pub(crate) tree: ValueName,
    /// Files and links in the tree by path. Links have a target.
    entries: BTreeMap<String, Option<String>>,
    /// Stamps of the files, to notice changes. `None` where a library was searched and there was no
    /// file.
    stamps: Vec<(String, Option<FileStamp>)>,
    /// Directories of libraries that the loader does not search by default.
    pub(crate) library_path: Vec<String>,
    /// Names of all libraries, which `LD_LIBRARY_PATH` could replace.
    pub(crate) library_names: BTreeSet<String>,
    /// The same tree with the installations at their common paths, if they can move.
    pub(crate) moved_tree: Option<ValueName>,
    /// Files of which only a part counts for a second key.
    general: Vec<(String, ValueName, Part)>,
    /// Each of the trees, with a digest of all its other entries.
    rests: Vec<(ValueName, Digest)>,
    general_names: OnceLock<Vec<(ValueName, Digest)>>,
}

impl Closure {
    /// Returns a tree that has no file of this machine, so that every input is laid over it.
    pub(crate) fn of_image(tree: ValueName) -> Self {
        let (entries, stamps, library_path, library_names) = Default::default();
        let (moved_tree, general, rests, general_names) = Default::default();
        Self {
            tree,
            entries,
            stamps,
            library_path,
            library_names,
            moved_tree,
            general,
            rests,
            general_names,
        }
    }

    /// Returns the real paths and the contents of its [general libraries](general_libraries).
    pub(crate) fn general_libraries(&self) -> impl Iterator<Item = (&str, ValueName)> {
        self.general.iter().map(|(path, content, _)| (path.as_str(), *content))
    }

    /// Returns each of its trees with the name that it has for all patch levels of these libraries.
    pub(crate) fn general_names(&self) -> &[(ValueName, Digest)] {
        self.general_names.get_or_init(|| {
            let with_code = self.general.iter().filter(|(.., part)| *part == Part::Code);
            let code = with_code.map(|(path, name, _)| {
                general_libraries::code_of(path, *name).unwrap_or(name.digest()).sha256
            });
            let code = Vec::from_iter(code.flatten());
            let name = |rest: &Digest| Digest::of(&[&rest.sha256[..], &code].concat());
            self.rests.iter().map(|(tree, rest)| (*tree, name(rest))).collect()
        })
    }

    /// Returns true if this file or link is in the tree.
    pub(crate) fn contains(&self, path: &str) -> bool {
        self.entries.contains_key(path)
    }

    /// Returns true if the tree contains this directory.
    pub(crate) fn contains_directory(&self, path: &str) -> bool {
        let below = if path == "/" { path.to_owned() } else { format!("{path}/") };
        self.entries.range(below.clone()..).next().is_some_and(|(p, _)| p.starts_with(&below))
    }

    fn still_holds(&self) -> bool {
        let links_hold = self.entries.iter().all(|(path, target)| match target {
            Some(target) => std::fs::read_link(path).is_ok_and(|t| t == Path::new(target)),
            None => true,
        });
        links_hold && self.stamps.iter().all(|(path, stamp)| FileStamp::at(path) == *stamp)
    }
}

/// Starting points of a closure.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Roots<'r> {
    /// Programs and plugins. The closure contains them and everything that they load.
    pub(crate) files: &'r BTreeSet<PathBuf>,
    /// Real paths of programs and libraries. The closure contains only what they load. A missing
    /// library is ignored: loading it fails in the sandbox as it would here.
    pub(crate) loads: &'r BTreeSet<PathBuf>,
    /// Directories of `LD_LIBRARY_PATH`. The closure contains the libraries found in them in
    /// addition to those found without them, because the loader decides between the two.
    pub(crate) preferred: &'r [String],
    /// Directories that move if the thunk is relocated.
    pub(crate) installations: &'r Installations,
    pub(crate) prefixes: &'r Prefixes,
}

/// [`Roots`] as the key of a cache.
type Key = (Vec<PathBuf>, Vec<PathBuf>, Vec<String>, Installations);

/// Subdirectories with libraries for newer processors, which the loader searches first.
const HARDWARE: &[&str] =
    &["", "/glibc-hwcaps/x86-64-v2", "/glibc-hwcaps/x86-64-v3", "/glibc-hwcaps/x86-64-v4", "/tls"];

/// Cache of closures.
#[derive(Debug, Default)]
pub(crate) struct Closures {
    known: Mutex<HashMap<Key, Arc<Closure>>>,
    /// Locked while a closure is built, so that parallel calls do not all hash a new compiler.
    building: Mutex<()>,
}

impl Closures {
    /// Returns the closure of these programs and files, from the cache if it is still valid.
    pub(crate) fn of(
        &self,
        roots: Roots<'_>,
        files: &dyn Files,
        directories: &DirectoryCache,
        trees: &TreeStore,
    ) -> PlanResult<Arc<Closure>> {
        let list = |paths: &BTreeSet<PathBuf>| paths.iter().cloned().collect::<Vec<_>>();
        let key = (
            list(roots.files),
            list(roots.loads),
            roots.preferred.to_vec(),
            roots.installations.clone(),
        );
        let known = || {
            let known = self.known.lock().get(&key).cloned();
            known.filter(|closure| closure.still_holds())
        };
        if let Some(closure) = known() {
            return Ok(closure);
        }
        let _alone = self.building.lock();
        if let Some(closure) = known() {
            return Ok(closure);
        }
        let closure = Arc::new(Builder::new(files, directories).build(roots, trees)?);
        self.known.lock().insert(key, Arc::clone(&closure));
        Ok(closure)
    }
}

struct Builder<'a> {
    view: View<'a>,
    preferred: Vec<String>,
    stamps: Vec<(String, Option<FileStamp>)>,
    library_path: Vec<String>,
    library_names: BTreeSet<String>,
    waiting: Vec<Waiting>,
}

struct Waiting {
    path: String,
    /// RPATHs of the files that load it.
    search: Vec<String>,
    /// True if missing libraries are ignored.
    lenient: bool,
}

impl Waiting {
    fn lenient(path: &str) -> Self {
        Self { path: path.to_owned(), search: Vec::new(), lenient: true }
    }
}

impl<'a> Builder<'a> {
    fn new(files: &'a dyn Files, directories: &'a DirectoryCache) -> Self {
        Self {
            view: View::new(files, directories),
            preferred: Vec::new(),
            stamps: Vec::new(),
            library_path: Vec::new(),
            library_names: BTreeSet::new(),
            waiting: Vec::new(),
        }
    }

    fn build(mut self, roots: Roots<'_>, trees: &TreeStore) -> PlanResult<Closure> {
        self.preferred = roots.preferred.to_vec();
        self.view.install(roots.installations.clone());
        for root in roots.files {
            let path = text(root)?.to_owned();
            self.waiting.push(Waiting { path, search: Vec::new(), lenient: false });
        }
        for path in roots.loads {
            let real: Rc<str> = text(path)?.into();
            if let (Some(needs), Some(stamp)) = (elf::needs(path), FileStamp::at(path)) {
                self.stamps.push((real.to_string(), Some(stamp)));
                self.add_needs(&real, &needs, &Waiting::lenient(&real))?;
            }
        }
        while let Some(next) = self.waiting.pop() {
            self.add(&next)?;
        }
        self.finish(trees, roots.prefixes)
    }

    fn add(&mut self, wanted: &Waiting) -> PlanResult<()> {
        let missing = || LocalReason::Toolchain(format!("{} is missing", wanted.path));
        let Some(resolved) = self.view.resolve(View::ROOT, &wanted.path) else {
            return if wanted.lenient { Ok(()) } else { Err(missing().into()) };
        };
        let is_new = !self.view.regular_files.contains_key(&resolved.real);
        self.view.add(&resolved, false)?;
        if !is_new {
            return Ok(());
        }
        let stamp = FileStamp::at(&*resolved.real).ok_or_else(missing)?;
        self.stamps.push((resolved.real.to_string(), Some(stamp)));
        if let Some(needs) = elf::needs(Path::new(&*resolved.real)) {
            return self.add_needs(&resolved.real, &needs, wanted);
        }
        if is_script(&resolved.real) {
            return Err(LocalReason::Script(wanted.path.clone()).into());
        }
        Ok(())
    }

    fn add_needs(&mut self, real: &Rc<str>, needs: &Needs, loader: &Waiting) -> PlanResult<()> {
        let lenient = loader.lenient;
        if let Some(path) = needs.interpreter.clone() {
            self.waiting.push(Waiting { path, search: Vec::new(), lenient });
        }
        let origin = real.rsplit_once('/').map_or("", |(directory, _)| directory);
        let mut search: Vec<String> = needs
            .search
            .iter()
            .map(|path| path.replace("${ORIGIN}", origin).replace("$ORIGIN", origin))
            .collect();
        search.extend(loader.search.iter().cloned());
        for library in &needs.libraries {
            let preferred = self.preferred_libraries(library, needs);
            let is_preferred = !preferred.is_empty();
            for path in preferred {
                self.library_names.insert(library.clone());
                self.waiting.push(Waiting { path, search: search.clone(), lenient });
            }
            let Some(path) = self.find_library(library, needs, &search) else {
                if lenient || is_preferred {
                    continue;
                }
                let reason = format!("library {library} not found");
                return Err(LocalReason::Toolchain(reason).into());
            };
            self.library_names.insert(library.clone());
            self.waiting.push(Waiting { path, search: search.clone(), lenient });
        }
        Ok(())
    }

    /// Returns the libraries with this name in the directories of `LD_LIBRARY_PATH`.
    fn preferred_libraries(&mut self, name: &str, needs: &Needs) -> Vec<String> {
        if name.contains('/') {
            return Vec::new();
        }
        let directories = self.preferred.iter().flat_map(|directory| {
            HARDWARE.iter().map(move |below| format!("{directory}{below}/{name}"))
        });
        let mut paths: Vec<String> = directories.collect();
        paths.retain(|path| self.fits(path, needs));
        paths
    }

    /// Returns true if this file is a library for the machine of its loader. Otherwise, the closure
    /// is valid only until the file changes or appears.
    fn fits(&mut self, path: &str, loader: &Needs) -> bool {
        let fits = elf::needs(Path::new(path)).is_some_and(|found| found.machine == loader.machine);
        if !fits {
            self.stamps.push((path.to_owned(), FileStamp::at(path)));
        }
        fits
    }

    fn find_library(&mut self, name: &str, needs: &Needs, search: &[String]) -> Option<String> {
        if name.contains('/') {
            return Some(name.to_owned());
        }
        for directory in directories(needs, search) {
            let path = format!("{directory}/{name}");
            if self.fits(&path, needs) {
                return Some(path);
            }
        }
        for directory in configured_directories() {
            let path = format!("{directory}/{name}");
            if self.fits(&path, needs) {
                if !self.library_path.contains(&directory) {
                    self.library_path.push(directory);
                }
                return Some(path);
            }
        }
        None
    }

    fn finish(self, trees: &TreeStore, prefixes: &Prefixes) -> PlanResult<Closure> {
        let mut leaves = Vec::new();
        let (mut entries, mut general) = (BTreeMap::new(), Vec::new());
        for (path, view_file) in &self.view.regular_files {
            let Source::Value(name) = view_file.file.source else {
                return Err(LocalReason::Toolchain(format!("{path} is a placeholder")).into());
            };
            leaves.push((&path[1..], Leaf::File { name, executable: view_file.file.executable }));
            entries.insert(path.to_string(), None);
            let part = Some(general_libraries::part_of(path, loader_directories()))
                .filter(|it| *it != Part::Content);
            general.extend(part.map(|part| (path.to_string(), name, part)));
        }
        for (path, target) in &self.view.links {
            leaves.push((&path[1..], Leaf::Link(target)));
            entries.insert(path.to_string(), Some(target.to_string()));
        }
        // Directories that a path leaves again with `..`, such as `lib/../lib64`.
        leaves.extend(self.view.directories.iter().map(|path| (&path[1..], Leaf::Directory)));
        let moved = self.put_moved(&leaves, trees, prefixes);
        let tree = trees.put(self.view.files, &leaves)?;
        Ok(Closure {
            moved_tree: moved.map(|(tree, _)| tree),
            tree,
            general,
            rests: moved.into_iter().chain([(tree, without_general(&leaves))]).collect(),
            general_names: OnceLock::new(),
            entries,
            stamps: self.stamps,
            library_path: self.library_path,
            library_names: self.library_names,
        })
    }

    /// Stores the tree of these leaves with the installations at their common paths, if they can move. Also returns its
    /// digest [without general libraries](without_general).
    fn put_moved(
        &self,
        leaves: &[(&str, Leaf<'_>)],
        trees: &TreeStore,
        prefixes: &Prefixes,
    ) -> Option<(ValueName, Digest)> {
        let installations = self.view.installations();
        (!installations.is_empty() && !self.view.is_pinned()).then_some(())?;
        let mut moved = Vec::new();
        for (path, leaf) in leaves {
            let (path, mut leaf) = (format!("/{path}"), *leaf);
            let mut target = String::new();
            match &mut leaf {
                Leaf::File { name, .. } => {
                    let file = std::iter::once((path.as_str(), *name));
                    *name = prefixes.moved(&self.view, file)?.pop()?;
                }
                Leaf::Link(own) => target = installations.text(own),
                Leaf::Directory => {}
            }
            moved.push((installations.text(&path), leaf, target));
        }
        let leaves = moved.iter().map(|(path, leaf, target)| match leaf {
            Leaf::Link(_) => (&path[1..], Leaf::Link(target)),
            other => (&path[1..], *other),
        });
        let leaves = Vec::from_iter(leaves);
        Some((trees.put(self.view.files, &leaves).ok()?, without_general(&leaves)))
    }
}

/// Returns a digest of the leaves of a toolchain, in which general libraries count by their paths alone.
fn without_general(leaves: &[(&str, Leaf<'_>)]) -> Digest {
    let describe = |(path, leaf): &(&str, Leaf<'_>)| match leaf {
        Leaf::File { .. }
            if general_libraries::part_of(&format!("/{path}"), loader_directories())
                != Part::Content =>
        {
            format!("{path}\0library\0")
        }
        Leaf::File { name, executable } => format!("{path}\0file {name} {executable}\0"),
        Leaf::Link(target) => format!("{path}\0link {target}\0"),
        Leaf::Directory => format!("{path}\0directory\0"),
    };
    Digest::of(String::from_iter(BTreeSet::from_iter(leaves.iter().map(describe))).as_bytes())
}

fn text(path: &Path) -> PlanResult<&str> {
    path.to_str().ok_or_else(|| LocalReason::Path(path.to_owned()).into())
}

/// Returns true for a library of the system whose patch level does not keep machines from sharing compiles.
pub fn is_general_library(path: &str) -> bool {
    general_libraries::part_of(path, loader_directories()) != Part::Content
}

/// Returns the default directories of the loader for programs of this machine.
pub(crate) fn loader_directories() -> impl Iterator<Item = &'static str> {
    let machine = match std::env::consts::ARCH {
        "aarch64" => object::elf::EM_AARCH64,
        _ => object::elf::EM_X86_64,
    };
    let own = LOADER_DIRECTORIES.iter().find(|(known, _)| *known == machine);
    own.map_or(&[][..], |(_, list)| list).iter().chain(LOADER_DIRECTORIES_ALL).copied()
}

/// Returns the directories in `/etc/ld.so.conf` and `/etc/ld.so.conf.d`.
pub(crate) fn configured_directories() -> Vec<String> {
    let mut directories = Vec::new();
    let mut files = vec![PathBuf::from("/etc/ld.so.conf")];
    if let Ok(entries) = std::fs::read_dir("/etc/ld.so.conf.d") {
        let mut more: Vec<PathBuf> = entries.flatten().map(|entry| entry.path()).collect();
        more.sort();
        files.extend(more.into_iter().filter(|path| path.extension().is_some_and(|e| e == "conf")));
    }
    for file in files {
        let Ok(text) = std::fs::read_to_string(&file) else { continue };
        let lines = text.lines().map(|line| line.split('#').next().unwrap_or("").trim());
        directories.extend(lines.filter(|line| line.starts_with('/')).map(str::to_owned));
    }
    directories
}

/// Returns true for a valid ELF file.
pub(crate) fn is_loadable(path: &str) -> bool {
    elf::needs(Path::new(path)).is_some()
}

/// Returns true if the file begins with `#!`.
pub(crate) fn is_script(path: &str) -> bool {
    use std::io::Read as _;
    let mut head = [0; 2];
    std::fs::File::open(path).and_then(|mut file| file.read_exact(&mut head)).is_ok()
        && head == *b"#!"
}
