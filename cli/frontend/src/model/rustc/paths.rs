//! Decides whether a crate depends on the path of its project, and which paths rustc replaces.
//!
//! One option replaces a path for debug information, panics, `file!()` and `Location::caller()`. A crate gets it only if its
//! expanded code, in which no constant is folded yet, cannot see the difference. A library that asks for the place of its
//! caller keeps its real paths, from which the crates that use it know that they have to do the same.

use std::collections::BTreeMap;
use std::path::Path;

use mesh_protocol::relocation::Relocation;

use super::expansion::Reads;
use crate::call::rustc::{Arguments, Product};
use crate::context::Context;
use crate::own_paths::{self, neutral_root};
use crate::path_binding::{PathBinding, PathDependence, PathMapping};
use crate::toolchain::probe::ToolBinary;

/// A call whose inputs are all in its context.
pub(super) struct Crate<'c> {
    pub(super) arguments: &'c Arguments,
    pub(super) words: &'c [String],
    pub(super) reads: &'c Reads,
    pub(super) environment: &'c BTreeMap<String, String>,
    /// True if all libraries that it loads have mapped paths.
    pub(super) loads_mapped: bool,
}

impl Crate<'_> {
    /// Records the dependence on the path, and returns the options that replace paths.
    pub(super) fn settle(&self, context: &mut Context<'_>) -> Vec<String> {
        let Some(relocation) = context.view.relocation() else { return Vec::new() };
        // Further maps would override that of the call.
        let has_own_map = context.mapping == PathMapping::Debug
            && self.words.iter().any(|it| it.starts_with("--remap-path-prefix"));
        let maps = if self.arguments.has_run_path && self.arguments.links() {
            // It may lead from the output to the toolchain.
            Err(PathBinding::RustRunPath)
        } else if context.maps_paths() && !has_own_map && self.is_readable(relocation) {
            self.maps(context, relocation)
        } else {
            context.view.pin_if(true);
            self.plain_binding(context, relocation).map_or(Ok(Vec::new()), Err)
        };
        maps.unwrap_or_else(|reason| {
            context.depend_on_path(PathDependence::Bound(reason));
            Vec::new()
        })
    }

    /// Returns true if a build can write its root into the outputs.
    fn is_readable(&self, relocation: &Relocation) -> bool {
        let is_elf = |target: &String| {
            !target.starts_with("wasm")
                && ["-linux-", "-none", "bsd"].iter().any(|it| target.contains(it))
        };
        self.arguments.target.as_ref().is_none_or(is_elf)
            && own_paths::fits(relocation.root().as_str())
    }

    fn is_program(&self) -> bool {
        self.arguments.products().iter().all(|(product, path)| match product {
            Product::DependencyFile | Product::DebugPackage => true,
            Product::Linked => !path.ends_with(".so"),
            Product::Metadata | Product::Archive => false,
        })
    }

    fn variable_with(&self, relocation: &Relocation) -> Option<PathBinding> {
        let (name, _) = self.environment.iter().find(|(_, value)| relocation.is_in(value))?;
        Some(PathBinding::Variable(name.clone()))
    }

    /// Returns the reason why the outputs of a plain call depend on the root. The metadata of a crate name its sources,
    /// and debug information names the working directory. Constants can compute anything from a variable.
    fn plain_binding(&self, context: &Context<'_>, relocation: &Relocation) -> Option<PathBinding> {
        let is_in_project = relocation.is_in(&context.view.path_of(context.cwd));
        self.variable_with(relocation).or_else(|| match self.arguments.has_debug {
            has_debug if !is_in_project || !has_debug && self.is_program() => None,
            _ if !self.is_readable(relocation) => Some(PathBinding::OpaqueFormat),
            true => Some(PathBinding::RustDebugInformation),
            false => Some(PathBinding::CrateMetadata),
        })
    }

    fn maps(
        &self,
        context: &Context<'_>,
        relocation: &Relocation,
    ) -> Result<Vec<String>, PathBinding> {
        let (view, sights, root) = (&context.view, self.reads.sights, relocation.root().as_str());
        let is_exact = context.mapping == PathMapping::Debug;
        let directory = view.path_of(context.cwd);
        let files = self.reads.files.iter();
        let relative =
            BTreeMap::from_iter(files.filter_map(|it| relative_map(root, &directory, it)));
        let variable = self.variable_with(relocation);
        if sights.root && (variable.is_some() || !relative.is_empty()) {
            return Err(variable.unwrap_or(PathBinding::RustFileName));
        }
        let is_asked = is_exact && (sights.caller || !self.loads_mapped);
        let is_own_library = relocation.is_in(&directory) && !self.is_program();
        // Only code has places that a program can ask for. A file that is no UTF-8 is embedded data.
        let is_absolute_code = |file: &String| {
            relative_map(root, &directory, file).is_some()
                && !view.read(file).is_ok_and(|it| std::str::from_utf8(&it).is_err())
        };
        if is_asked
            && (self.reads.files.iter().any(is_absolute_code)
                || is_own_library && (sights.caller || !exports_relative_places(context)))
        {
            return Err(PathBinding::RustFileName);
        }
        let reads_installation =
            self.environment.values().any(|it| view.installations().are_in(it));
        let stays = is_asked || sights.installation && (is_exact || reads_installation);
        view.pin_if(stays);
        let maps = context
            .mapped_directories(neutral_root())
            .into_iter()
            .filter(|(old, _)| !stays || *old == root);
        let maps = maps.chain(relative.iter().map(|(old, new)| (*old, new.as_str())));
        Ok(maps.map(option_of).collect())
    }
}

fn option_of((old, new): (&str, &str)) -> String {
    format!("--remap-path-prefix={old}={new}")
}

/// Returns the options that replace the paths of the toolchain and of Cargo's packages.
pub(crate) fn installation_maps(mut context: Context<'_>) -> Vec<String> {
    context.move_installations();
    let directories = context.view.installations().directories();
    directories.map(|(directory, kind)| option_of((directory, kind.mapped_path()))).collect()
}

/// Returns true if this rustc is known to keep the place of generic code relative when another crate instantiates it.
fn exports_relative_places(context: &Context<'_>) -> bool {
    let minor = || {
        // To `-V`, clippy answers with its own version.
        let version =
            context.prober().ask(&ToolBinary::at(&context.program).ok()?, &["-vV"]).ok()?;
        version.stdout.split('.').nth(1)?.parse::<u32>().ok()
    };
    minor() >= Some(95)
}

/// Returns the map that makes an absolute source in the project relative, so that its panics do not name the neutral
/// root. It leaves the working directory alone, from which debuggers then find the file.
fn relative_map<'f>(root: &str, directory: &str, file: &'f str) -> Option<(&'f str, String)> {
    let (file, directory) = (Path::new(file), Path::new(directory));
    let is_apart =
        |it: &&Path| it.starts_with(root) && *it != Path::new(root) && !directory.starts_with(it);
    let old = file.ancestors().take_while(is_apart).last()?;
    let depth = directory.strip_prefix(root).map_or(0, |it| it.components().count());
    Some((old.to_str()?, "../".repeat(depth) + old.strip_prefix(root).ok()?.to_str()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn absolute_sources_become_relative_to_the_working_directory() {
        for (directory, file, wanted) in [
            ("/p", "/p/target/out/a.rs", Some(("/p/target", "target"))),
            (
                "/p/vendor/x",
                "/p/vendor/x/src/a.rs",
                Some(("/p/vendor/x/src", "../../vendor/x/src")),
            ),
            ("/cargo/x", "/p/target/a.rs", Some(("/p/target", "target"))),
            ("/p", "src/a.rs", None),
            ("/p", "/pq/a.rs", None),
        ] {
            let wanted = wanted.map(|(old, new)| (old, new.to_owned()));
            assert_eq!(relative_map("/p", directory, file), wanted, "{file}");
        }
    }
}
