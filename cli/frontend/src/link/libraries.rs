//! Files that a link reads: the libraries of `-l`, the files that linker scripts name, and the
//! shared libraries that other shared libraries need.

use std::collections::{HashSet, VecDeque};
use std::path::Path;

use super::ldargs::{Item, LinkLine};
use super::{ldscript, read_head, thin_archive};
use crate::context::Context;
use crate::own_paths::neutral_root;
use crate::path_binding::PathBinding;
use crate::plan::FileSource;
use crate::reason::{FrontendError, LocalReason, PlanResult};
use crate::toolchain::closure::configured_directories;
use crate::toolchain::elf;
use crate::view::{ResolvedPath, View};

/// Maximum size of a linker script.
const SCRIPT_BYTES_MAX: u64 = 1024 * 1024;

/// Names of a library for Windows, in the order of the search (GNU ld manual, "ld and WIN32").
const WINDOWS_NAMES: &[&str] =
    &["lib*.dll.a", "*.dll.a", "lib*.a", "*.lib", "lib*.lib", "lib*.dll", "*.dll"];

/// Rules by which a linker finds libraries.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct LibrarySearch {
    /// Directories that the linker searches last.
    pub(crate) directories: Vec<String>,
    /// True if the linker also reads the libraries that shared libraries need.
    pub(crate) follows_needed: bool,
    /// True if it writes programs for Windows, whose libraries have other names.
    pub(crate) is_for_windows: bool,
    /// Its default script, if that is a file. Options select a variant with another extension.
    pub(crate) script: Option<std::path::PathBuf>,
}

/// Collector of the files that one link reads.
pub(crate) struct Libraries<'c, 'a> {
    context: &'c mut Context<'a>,
    /// Search path for `-l`.
    directories: Vec<String>,
    /// Search path for libraries that other libraries need, before and after the run path of those.
    needed_directories: [Vec<String>; 2],
    sysroot: Option<String>,
    waiting: VecDeque<Item>,
    seen: HashSet<String>,
    placeholders: Vec<std::path::PathBuf>,
    /// Target of the link: the machine of the first ELF file.
    machine: Option<(object::elf::Machine, bool)>,
    follows_needed: bool,
    is_for_windows: bool,
}

impl<'c, 'a> Libraries<'c, 'a> {
    /// Creates a collector.
    pub(crate) fn new(
        context: &'c mut Context<'a>,
        line: &LinkLine,
        search: &LibrarySearch,
    ) -> Self {
        let sysroot = line.sysroot.clone().filter(|root| !root.is_empty() && root != "/");
        let mut libraries = Self {
            context,
            directories: Vec::new(),
            needed_directories: Default::default(),
            sysroot,
            waiting: line.items.iter().cloned().collect(),
            seen: HashSet::new(),
            placeholders: Vec::new(),
            machine: None,
            follows_needed: search.follows_needed,
            is_for_windows: search.is_for_windows,
        };
        let defaults = if line.only_given_directories { &[][..] } else { &search.directories[..] };
        for directory in line.directories.iter().chain(defaults) {
            libraries.add_directory(directory);
        }
        libraries.add_needed_directories(line, defaults);
        libraries
    }

    fn add_directory(&mut self, directory: &str) {
        let directory = self.below_sysroot(directory);
        if self.context.directory(&directory).is_some() {
            self.directories.push(directory);
        }
    }

    fn add_needed_directories(&mut self, line: &LinkLine, defaults: &[String]) {
        // The order is that of ld(1), `-rpath-link`.
        let mut given = [&line.needed_directories[..], &line.run_path].concat();
        given.retain(|directory| !directory.starts_with(neutral_root()));
        for name in given.is_empty().then_some("LD_RUN_PATH").into_iter().chain(["LD_LIBRARY_PATH"])
        {
            let value = self.context.variable(name).unwrap_or_default();
            given.extend(value.split(':').filter(|d| !d.is_empty()).map(str::to_owned));
        }
        let usual = ["/lib", "/usr/lib", "/lib64", "/usr/lib64"].map(str::to_owned);
        let rooted = |all: Vec<String>| all.iter().map(|it| self.below_sysroot(it)).collect();
        self.needed_directories = [given, [defaults, &usual].concat()].map(rooted);
    }

    /// Resolves `=/usr/lib` and `$SYSROOT/usr/lib`, which are below the sysroot.
    fn below_sysroot(&self, directory: &str) -> String {
        let rest = directory.strip_prefix('=').or_else(|| directory.strip_prefix("$SYSROOT"));
        match rest {
            Some(rest) => format!("{}{rest}", self.sysroot.as_deref().unwrap_or_default()),
            None => directory.to_owned(),
        }
    }

    /// Adds all files to the view.
    pub(crate) fn collect(mut self) -> PlanResult<()> {
        while let Some(item) = self.waiting.pop_front() {
            match item {
                Item::File(path) => self.file(&path)?,
                Item::Library { name, shared } => self.library(&name, shared)?,
            }
        }
        if self.placeholders.is_empty() {
            Ok(())
        } else {
            Err(FrontendError::NeedsContent(self.placeholders))
        }
    }

    fn file(&mut self, path: &str) -> PlanResult<()> {
        if !self.seen.insert(path.to_owned()) {
            return Ok(());
        }
        let (resolved, file) = self.context.input(path)?;
        self.look_inside(&resolved, &file)
    }

    fn library(&mut self, name: &str, shared: bool) -> PlanResult<()> {
        let names = match name.strip_prefix(':') {
            Some(exact) => vec![exact.to_owned()],
            None if shared && self.is_for_windows => {
                WINDOWS_NAMES.iter().map(|it| it.replace('*', name)).collect()
            }
            None if shared => vec![format!("lib{name}.so"), format!("lib{name}.a")],
            None => vec![format!("lib{name}.a")],
        };
        for directory in self.directories.clone() {
            for file in &names {
                let path = format!("{directory}/{file}");
                if let Some(resolved) = self.regular(&path) {
                    self.file(&path)?;
                    // The linker skips a library for another machine.
                    if self.fits(&resolved) {
                        return Ok(());
                    }
                }
            }
        }
        // The linker will report the missing library.
        Err(LocalReason::Missing(format!("-l{name}")).into())
    }

    fn look_inside(&mut self, resolved: &ResolvedPath, file: &FileSource) -> PlanResult<()> {
        thin_archive::add_members(self.context, resolved, file)?;
        let name = resolved.real.rsplit('/').next().unwrap_or_default().to_owned();
        if View::is_placeholder(file) {
            if name.ends_with(".so") || name.contains(".so.") {
                self.placeholders.push((*resolved.real).into());
            }
            return Ok(());
        }
        let mut head = [0; 8];
        let read = read_head(&resolved.real, &mut head);
        let head = &head[..read];
        if matches!(head, b"!<arch>\n" | b"!<thin>\n") || head.starts_with(b"BC\xc0\xde") {
            return Ok(());
        }
        if head.starts_with(b"\x7fELF") {
            return self.elf_file(resolved);
        }
        self.script(resolved)
    }

    fn regular(&self, path: &str) -> Option<ResolvedPath> {
        let resolved = self.context.view.resolve(self.context.cwd, path);
        resolved.filter(|resolved| !resolved.is_directory)
    }

    /// Returns true unless it is an ELF file for another machine, which the linker skips.
    fn fits(&self, resolved: &ResolvedPath) -> bool {
        let Some(machine) = self.machine else { return true };
        elf::needs(Path::new(&*resolved.real)).is_none_or(|needs| needs.machine == machine)
    }

    fn elf_file(&mut self, resolved: &ResolvedPath) -> PlanResult<()> {
        let Some(needs) = elf::needs(Path::new(&*resolved.real)) else { return Ok(()) };
        self.machine.get_or_insert(needs.machine);
        if needs.kind != object::elf::ET_DYN || !self.follows_needed {
            return Ok(());
        }
        // The linker does not follow a link to the library.
        let origin = self.context.view.path_of(resolved.includer);
        let [given, defaults] = &self.needed_directories;
        let own = needs.search.iter().filter(|directory| !directory.starts_with(neutral_root()));
        let directories = given.iter().chain(own).chain(defaults);
        let directories =
            Vec::from_iter(directories.map(|it| expand(it, &origin, needs.machine.1)));
        let unnamed = Vec::from_iter(needs.search.iter().filter(|it| !given.contains(it)));
        if !self.context.maps_paths() {
            let view = &self.context.view;
            needs.search.iter().for_each(|path| view.note_fixed_path(path, PathBinding::RunPath));
        }
        for library in &needs.libraries {
            let has_it =
                |directory: &&String| self.regular(&format!("{directory}/{library}")).is_some();
            if self.context.maps_paths()
                && let Some(first) = directories.iter().find(has_it)
                && unnamed.contains(&first)
                && self.context.view.names_root(first)
                && !self.context.run_path_directories.contains(first)
            {
                self.context.run_path_directories.push(first.clone());
            }
            self.needed_library(library, &directories)?;
        }
        Ok(())
    }

    /// Adds a library that another one needs. It is no error if it is missing, because the linker
    /// may not need it.
    fn needed_library(&mut self, name: &str, directories: &[String]) -> PlanResult<()> {
        let paths = directories.iter().map(|directory| format!("{directory}/{name}"));
        let fits = |path: &String| self.regular(path).is_some_and(|found| self.fits(&found));
        let found: Vec<String> = match &self.sysroot {
            None => paths.filter(fits).take(1).collect(),
            // The linker puts it before some of these directories.
            Some(root) => paths.flat_map(|it| [format!("{root}{it}"), it]).filter(fits).collect(),
        };
        let variable = self.context.variable("LD_LIBRARY_PATH").unwrap_or_default();
        let is_used = |directory: &str| {
            directory.contains('$') || found.contains(&format!("{directory}/{name}"))
        };
        self.context.needs_library_path |= variable.split(':').any(is_used);
        if !found.is_empty() {
            return found.iter().try_for_each(|path| self.file(path));
        }
        for directory in configured_directories() {
            let path = format!("{directory}/{name}");
            if Path::new(&path).exists() {
                self.context.input("/etc/ld.so.conf")?;
                let reason = LocalReason::Toolchain(format!("{path} is found only by ld.so.conf"));
                return Err(reason.into());
            }
        }
        Ok(())
    }

    fn script(&mut self, resolved: &ResolvedPath) -> PlanResult<()> {
        let found =
            crate::view::store_files::regular_file(Path::new(&*resolved.real)).ok().flatten();
        if found.is_none_or(|metadata| metadata.len() > SCRIPT_BYTES_MAX) {
            return Ok(());
        }
        let bytes = self.context.view.read(&resolved.real)?;
        if ldscript::may_use_names(&bytes) {
            self.context.use_of_names = Some(PathBinding::LinkerScript);
        }
        let Some(script) = ldscript::parse(&bytes) else { return Ok(()) };
        for path in script.directories.iter().chain(&script.includes).chain(&script.files) {
            self.context.view.note_content_path(path);
        }
        for directory in &script.directories {
            self.add_directory(directory);
        }
        let beside = self.context.view.path_of(resolved.includer);
        for include in &script.includes {
            self.script_file(include, &beside)?;
        }
        for file in &script.files {
            match file.strip_prefix("-l") {
                Some(name) => {
                    let item = Item::Library { name: name.to_owned(), shared: true };
                    self.waiting.push_back(item);
                }
                None => self.script_file(file, &beside)?,
            }
        }
        Ok(())
    }

    /// Adds a script given by `-T` or `INCLUDE`, or a file that a script names. Linkers search the
    /// working directory, that of the script and the library directories in different orders.
    pub(crate) fn script_file(&mut self, name: &str, beside: &str) -> PlanResult<()> {
        let searches = match (&self.sysroot, name.starts_with('/')) {
            (Some(root), true) => vec![vec![format!("{root}{name}"), name.to_owned()]],
            (None, true) => vec![vec![name.to_owned()]],
            (_, false) => vec![
                vec![self.below_sysroot(name)],
                vec![format!("{beside}/{name}")],
                self.directories.iter().map(|directory| format!("{directory}/{name}")).collect(),
            ],
        };
        let first = |paths: Vec<String>| paths.into_iter().find(|it| self.regular(it).is_some());
        let found = Vec::from_iter(searches.into_iter().filter_map(first));
        if found.is_empty() {
            return Err(LocalReason::Missing(name.to_owned()).into());
        }
        found.iter().try_for_each(|path| self.file(path))
    }
}

/// Expands a directory as GNU ld does when it searches for what a library in `origin` needs. A variable extends to the next
/// slash, and an empty text is the working directory.
fn expand(directory: &str, origin: &str, is_64_bit: bool) -> String {
    let parts = directory.split('/').map(|part| match part.split_once('$') {
        Some((before, "ORIGIN" | "{ORIGIN}")) => [before, origin].concat(),
        Some((before, "LIB" | "{LIB}")) => {
            [before, if is_64_bit { "lib64" } else { "lib" }].concat()
        }
        _ => part.to_owned(),
    });
    if directory.is_empty() { ".".to_owned() } else { Vec::from_iter(parts).join("/") }
}
