//! Finds the tools of a build, and puts the interposer in their place: by mounts, redirection or links.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};

use mesh_frontend::{Frontends, Inode, first_by_name, tools_in};
use mesh_protocol::name::Digest;
use mesh_recorder::BuildError;
use mesh_recorder::generators::{GENERATORS, is_generator};
use mesh_watch::can_redirect;
use mesh_watch::process::interpreter;

use super::binding::{Binding, is_program, other_directories, real_directory, real_path};
use super::by_path;
use super::interposer::Interposer;
use crate::known_tools as known;
use crate::mode::ExecutionMode;
use crate::options::BuildOptions;

/// Length of the name for a set of tools, in letters.
const SHORT_NAME: usize = 16;

/// Directories of the generators. Those of other installations may find their libraries relative to their files.
const GENERATOR_DIRECTORIES: &[&str] = &["/usr/bin", "/usr/lib/qt5/bin", "/usr/lib/qt6/libexec"];

/// The ways in which calls of tools reach a build.
pub(crate) struct InterposedTools {
    /// Directory of links to the interposer, which comes first in the build's `PATH`; `None` if no
    /// tool needs a link.
    pub(crate) links: Option<PathBuf>,
    /// That directory, and those of `mesh install-links`. A compiler that finds its own name there does not find
    /// its parts.
    pub(crate) hidden: Vec<PathBuf>,
    /// Mounts of the interposer over tools.
    pub(crate) binding: Option<Binding>,
    /// Real paths of the generators whose start is redirected.
    pub(crate) generators: BTreeMap<Inode, PathBuf>,
    /// The program that takes the place of tools.
    pub(crate) interposer: Interposer,
    /// The file of this program.
    pub(crate) own: Option<Inode>,
    /// True if calls of [known tools](known) are recorded where no model covers them.
    pub(crate) watches_known: bool,
}

impl InterposedTools {
    /// Finds the tools, and creates their links. `home` is this user's state.
    pub(crate) fn find(home: &Path, options: &BuildOptions) -> Result<Self, BuildError> {
        let directories = path_directories(home);
        // An ordinary user would need a user namespace, which changes owners, groups and the errors of chown(2).
        let binds = options.bind && (rustix::process::geteuid().is_root() || !can_redirect());
        let real = binds.then(|| real_directory(home).ok()).flatten();
        let interposer =
            Interposer::install(home, real.as_deref()).map_err(BuildError::io(home))?;
        let variables: Vec<OsString> = std::env::vars_os().map(|(_, value)| value).collect();
        let named = options.command.iter().chain(&variables).map(OsString::as_os_str);
        let mut tools = tools_in(&[directories.clone(), other_directories(named)].concat());
        let watches_known = options.mode != ExecutionMode::OnUse
            && options.watched.iter().any(|name| name == known::KNOWN_TOOLS);
        let generators = watches_known.then(installed_generators).into_iter().flatten();
        let binding =
            real.and_then(|real| Binding::new(&tools, generators, interposer.path(), real));
        let generators =
            (watches_known && can_redirect()).then(installed_generators).into_iter().flatten();
        let generators = generators.filter(|file| {
            is_program(file) && !binding.as_ref().is_some_and(|binding| binding.is_bound(file))
        });
        let generators =
            BTreeMap::from_iter(generators.filter_map(|file| Some((Inode::at(&file)?, file))));
        tools.retain(|tool| directories.iter().any(|it| tool.parent() == Some(it)));
        // A link would make a missing tool look installed.
        let mut watched = options.watched.clone();
        watched.retain(|name| {
            let file = directories
                .iter()
                .find_map(|it| it.join(name).metadata().ok().filter(|it| it.is_file()));
            let is_caught = |file| {
                generators.contains_key(&Inode::of(&file))
                    || binding.as_ref().is_some_and(|binding| binding.covers(&file))
            };
            !Frontends::is_modelled(name) && file.is_some_and(|file| !is_caught(file))
        });
        let mut unbound = first_by_name(&tools);
        unbound.retain(|_, tool| !binding.as_ref().is_some_and(|binding| binding.is_bound(tool)));
        // A configure script would record the link. The tool that a script starts is seen anyway.
        if !unbound.is_empty() && can_redirect() {
            unbound.retain(|_, tool| {
                by_path::real_program(tool).is_none() && interpreter::named_by(tool).is_none()
            });
        }
        let unbound = unbound.into_keys().map(str::to_owned).collect();
        let links = Links::of(home, [unbound, watched].concat());
        links.make(interposer.path()).map_err(BuildError::io(&links.directory))?;
        let own = Inode::at("/proc/self/exe");
        let to_mesh = tools.iter().filter(|tool| own.is_some() && Inode::at(tool) == own);
        let mut hidden = Vec::from_iter(to_mesh.filter_map(|it| it.parent()).map(Path::to_owned));
        hidden.dedup();
        hidden.push(links.directory.clone());
        let links = (!links.names.is_empty()).then_some(links.directory);
        Ok(Self { links, hidden, binding, generators, interposer, own, watches_known })
    }
}

/// Returns the files of the generators that are installed.
fn installed_generators() -> impl Iterator<Item = PathBuf> {
    let places = GENERATOR_DIRECTORIES
        .iter()
        .flat_map(|it| GENERATORS.iter().map(move |name| Path::new(it).join(name)));
    places.filter_map(|place| real_path(&place)).filter(|file| is_generator(file))
}

/// Returns the directories of `PATH`, except for those of our links.
fn path_directories(home: &Path) -> Vec<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    std::env::split_paths(&path).filter(|it| !it.starts_with(home.join(LINKS))).collect()
}

/// Links to the interposer with the names of tools. Their directory stays, because configure
/// scripts record the paths of tools. Later builds find the real tools through them.
struct Links {
    directory: PathBuf,
    names: Vec<String>,
}

/// Name of the directory for these links. Each set of names has its own subdirectory.
const LINKS: &str = "tools-by-name";

impl Links {
    fn of(home: &Path, names: Vec<String>) -> Self {
        let mut name = Digest::of(names.join("/").as_bytes()).hex();
        name.truncate(SHORT_NAME);
        Self { directory: home.join(LINKS).join(name), names }
    }

    fn make(&self, interposer: &Path) -> std::io::Result<()> {
        std::fs::create_dir_all(&self.directory)?;
        for name in &self.names {
            let link = self.directory.join(name);
            if std::fs::read_link(&link).is_ok_and(|target| target == interposer) {
                continue;
            }
            // Another build may be creating the same link.
            let fresh = self.directory.join(format!(".{name}.{}", std::process::id()));
            symlink(interposer, &fresh)?;
            std::fs::rename(&fresh, &link)?;
        }
        Ok(())
    }
}
