//! Installations that move with the project: the prefix of a tool, and the home of Cargo.
//!
//! They move only with [`Settings::mapping`](crate::Settings::mapping), because the paths of their headers and sources
//! reach the outputs otherwise. They stay if a path enters or leaves one of them, or if an input contains the path of
//! one, as a tool does that finds its parts by an absolute path. Only the configuration of a compiler is rewritten,
//! and [what conda has written](crate::toolchain::prefix).

use std::path::{Path, PathBuf};

use mesh_protocol::name::ValueName;
use mesh_protocol::relocation::{Installation, Installations};
use mesh_protocol::thunk::Source;

use super::Context;
use crate::path_binding::PathMapping;
use crate::toolchain::closure::Closure;

/// Returns the directory that contains the installation of a program, unless that belongs to the system. `called` may be
/// a link to `real` from another directory of the same user.
fn prefix_of<'p>(called: &'p Path, real: &'p Path) -> Option<&'p Path> {
    let is_own = |it: &&Path| it.components().count() > 2 && !it.starts_with("/usr");
    let prefix = real.parent().filter(|it| it.ends_with("bin"))?.parent()?;
    let common = prefix.ancestors().find(|it| called.starts_with(it));
    common.filter(is_own).or(Some(prefix).filter(is_own))
}

impl Context<'_> {
    /// Returns the directory in which Cargo keeps the sources of dependencies, if Cargo or a build script makes the call.
    fn cargo_home(&self) -> Option<PathBuf> {
        self.variable("CARGO_MANIFEST_DIR")?;
        let usual = || Some(Path::new(self.variable("HOME")?).join(".cargo"));
        let home = self.variable("CARGO_HOME").map(PathBuf::from).or_else(usual)?;
        home.is_absolute().then(|| home.canonicalize().ok())?
    }

    /// Lets the installation of the program move, and the packages of Cargo. Call it before any input is added.
    pub(crate) fn move_installations(&mut self) {
        let Some(root) = self.view.root().filter(|_| self.maps_paths()) else { return };
        let packages = self.cargo_home();
        let real = self.program.canonicalize().unwrap_or_default();
        let found = [
            (Installation::Tools, prefix_of(&self.program, &real)),
            (Installation::Packages, packages.as_deref()),
        ];
        let mut installations = Installations::default();
        for (kind, directory) in found {
            let directory = directory.filter(|it| !it.starts_with(root));
            if let Some(directory) = directory.and_then(|it| it.to_str()?.parse().ok()) {
                installations.add(kind, directory);
            }
        }
        self.view.install(installations);
    }

    /// Returns true if a path would be another one in a sandbox, and a program must not see that.
    pub(crate) fn is_moving(&self, path: &str) -> bool {
        self.view.names_root(path)
            || self.mapping == PathMapping::Debug && self.view.installations().are_in(path)
    }

    /// Returns the directories that compilers replace in their outputs, with the replacements. Of two that match, the
    /// later one counts.
    pub(crate) fn mapped_directories<'s>(&'s self, for_root: &'s str) -> Vec<(&'s str, &'s str)> {
        let Some(relocation) = self.view.relocation().filter(|_| self.maps_paths()) else {
            return Vec::new();
        };
        let installed = self.view.installations().directories();
        let installed = installed.map(|(directory, kind)| (directory, kind.mapped_path()));
        installed.chain([(relocation.root().as_str(), for_root)]).collect()
    }

    /// Returns the installations that the relocated thunk has at their common paths, if they can move.
    pub(super) fn movable_installations(&self, closure: &Closure) -> Option<Installations> {
        let moved_tree = closure.moved_tree.filter(|_| !self.view.is_pinned())?;
        let mut installations = self.view.installations().clone();
        // A tree of headers would keep the target.
        let mut links = self.view.links.iter().filter(|(path, _)| !closure.contains(path));
        if links.any(|(_, target)| installations.are_in(target)) {
            return None;
        }
        let inputs = self.view.regular_files.iter().filter_map(|(path, known)| {
            let Source::Value(name) = known.file.source else { return None };
            (!self.configuration_files.contains(path)).then_some((&**path, name))
        });
        let moved = self.caches.prefixes.moved(&self.view, inputs.clone())?;
        inputs.map(|(_, name)| name).eq(moved).then_some(())?;
        installations.replace(closure.tree, moved_tree);
        for path in &self.configuration_files {
            let bytes = self.view.read(path).ok()?;
            let text = std::str::from_utf8(&bytes).ok()?;
            if !installations.are_in(text) {
                continue;
            }
            // A path may follow any option, also on a line with further ones.
            let words = text.split_inclusive(|it: char| it.is_whitespace() || "{<".contains(it));
            let moved = String::from_iter(words.map(|word| installations.text(word)));
            let name = ValueName::of(&bytes);
            let is_current = self.view.regular_files.get(path)?.file.source == Source::Value(name);
            if !is_current || installations.are_in(&moved) || text.contains(self.view.root()?) {
                return None;
            }
            installations.replace(name, self.view.files.put(moved.as_bytes()).ok()?);
        }
        Some(installations)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_prefix_contains_a_program_and_the_link_to_it() {
        for (called, real, wanted) in [
            ("/home/a/sdk/bin/cc", "/home/a/sdk/bin/gcc", Some("/home/a/sdk")),
            ("/home/a/.local/bin/cc", "/home/a/sdk/bin/gcc", Some("/home/a")),
            ("/usr/bin/cc", "/opt/sdk/bin/gcc", Some("/opt/sdk")),
            ("/home/a/bin/cc", "/usr/lib/llvm/bin/clang", None),
            ("/bin/cc", "/bin/cc", None),
            ("/home/a/cc", "/home/a/cc", None),
        ] {
            assert_eq!(
                prefix_of(called.as_ref(), real.as_ref()),
                wanted.map(Path::new),
                "{called}"
            );
        }
    }
}
