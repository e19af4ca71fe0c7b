//! Model of rustc and of clippy, as Cargo calls them.
//!
//! A crate loads the crates of its arguments, and those that they use. Its other inputs are the files
//! and variables that rustc reads when it [expands](expansion) the crate on this machine. If a
//! procedural macro then reaches for anything but a variable, the call runs locally: a sandbox has
//! other times, listings and programs, and a macro may silently fall back on a default.

mod clippy;
mod editing;
mod expansion;
mod native;
mod notes;
mod paths;
mod sights;
mod sources;
mod tokens;
mod width;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use mesh_protocol::relocation::{RUST_ARCHIVE, RUST_DEPENDENCIES, RUST_METADATA};

use self::clippy::Clippy;
pub use self::expansion::JOBSERVER;
use self::expansion::Reads;
pub(crate) use self::paths::installation_maps;
pub use self::width::width_argument;
use super::gcc;
use crate::call::rustc::{Arguments, Product, library_name, parse, remove_incremental};
use crate::context::{Context, Draft, sysroot};
use crate::link::crates;
use crate::overwrite::{OutputKind, OverwriteMode};
use crate::plan::PlannedThunk;
use crate::reason::{LocalReason, PlanResult};
use crate::toolchain::closure::{is_loadable, loader_directories};

/// Variable with the directory of the package. Cargo sets it.
const PACKAGE: &str = "CARGO_MANIFEST_DIR";

/// Variables that rustc itself reads. It words some hints differently if Cargo has named the crate.
const OF_THE_COMPILER: &[&str] = &[
    "CARGO_CRATE_NAME",
    "RUSTC_BOOTSTRAP",
    "RUSTC_FORCE_RUSTC_VERSION",
    "RUSTC_OVERRIDE_VERSION_STRING",
    "RUST_MIN_STACK",
];

/// Variable with the time of the build. Only linkers read it.
const BUILD_TIME: &str = "SOURCE_DATE_EPOCH";

/// Variables that have another value in the sandbox, or none, besides those of the [`JOBSERVER`].
const WITHHELD: &[&str] = &["LD_LIBRARY_PATH", "LD_PRELOAD", "PATH", "RUSTC_WRAPPER", "TMPDIR"];

/// Variables with effects that are not modelled.
const KEEP_HERE: &[&str] = &[
    "COMPILER_PATH",
    "GCC_EXEC_PREFIX",
    "LD_RUN_PATH",
    "LIBRARY_PATH",
    "RUSTC_LOG",
    "RUST_TARGET_PATH",
];

/// Tags of the outputs that only this model knows.
const OUT: &str = "out";
const DEBUG: &str = "dwp";

/// Libraries that the standard library needs (`library/unwind`, `library/std` and the `libc` crate).
const STANDARD: &[&str] = &["-lgcc_s", "-lutil", "-lrt", "-lpthread", "-lm", "-ldl", "-lc"];

pub(super) fn plan(mut context: Context<'_>, mut words: Vec<String>) -> PlanResult<PlannedThunk> {
    let clippy = Clippy::of(&context, &mut words)?;
    let arguments = parse(&[&words[..], clippy.as_ref().map_or(&[], |it| &it.options)].concat())?;
    if let Some(name) = KEEP_HERE.iter().find(|name| context.variable(name).is_some()) {
        return Err(LocalReason::Environment((*name).to_owned()).into());
    }
    let real = context.program.canonicalize().unwrap_or_default();
    if real.file_name().is_some_and(|name| name == "rustup") {
        return Err(LocalReason::Toolchain("rustup selects the compiler".to_owned()).into());
    }
    let package = context.variable(PACKAGE).ok_or(LocalReason::Unclear("not a call by Cargo"))?;
    // Cargo hides the lints of the crates that it has downloaded.
    let may_matter = arguments.is_incremental || width::remove(&mut words.clone()).is_some();
    let is_edited = may_matter
        && !arguments.hides_lints
        && editing::is_edited(&context, &arguments, package.as_ref());
    if is_edited && arguments.is_incremental {
        return Err(LocalReason::Incremental.into());
    }
    remove_incremental(&mut words);
    let omitted_width = if is_edited { None } else { width::remove(&mut words) };
    clippy.iter().try_for_each(|it| it.check_lints(&context, &words, &arguments.source))?;
    context.move_installations();
    native::spell_out(&context, &arguments, &mut words)?;
    let links = arguments.links();
    let loads_mapped = crates::add(&mut context, &arguments)?;
    sysroot::add(&mut context, arguments.target.as_deref(), links)?;
    let configuration = clippy.as_ref().map(|_| Clippy::add_files(&mut context)).transpose()?;
    let mut reads = sources::add(&mut context, &words, &arguments, clippy.is_some())?;
    // No output but the dependency file names it.
    reads.files.retain(|path| configuration.as_ref().is_none_or(|it| !it.contains(path)));
    let mut environment = environment(&context, &reads, links)?;
    native_libraries(&mut context, &arguments)?;
    if links {
        link(&mut context, &arguments)?;
    }
    outputs(&mut context, &arguments)?;
    note_absolute_paths(&context, &arguments, &reads, &environment);
    let unit = paths::Crate {
        arguments: &arguments,
        words: &words,
        reads: &reads,
        environment: &environment,
        loads_mapped,
    };
    let maps = unit.settle(&mut context);
    environment.extend(clippy.iter().flat_map(|_| Clippy::variables(&context)));
    let mut all = vec![context.program.to_string_lossy().into_owned()];
    all.extend(words);
    all.extend(maps);
    let tool = if clippy.is_some() { "clippy" } else { "rustc" };
    let description = format!("{tool} {}", arguments.crate_name);
    context.ignores_libraries = !links;
    let mut planned = context.finish(Draft {
        arguments: all,
        environment,
        strip_colour_unless_tty: false,
        diagnostics: None,
        description,
    })?;
    planned.omitted_width = omitted_width;
    // The files appear in this order.
    let order = [RUST_DEPENDENCIES, RUST_METADATA, RUST_ARCHIVE, OUT, DEBUG];
    planned
        .outputs
        .sort_by_key(|output| order.iter().position(|tag| output.tag.as_str().starts_with(tag)));
    Ok(planned)
}

fn outputs(context: &mut Context<'_>, arguments: &Arguments) -> PlanResult<()> {
    for (product, path) in arguments.products() {
        let (tag, executable, overwrite) = match product {
            Product::DependencyFile => (RUST_DEPENDENCIES, false, OverwriteMode::InPlace),
            Product::Metadata => (RUST_METADATA, false, OverwriteMode::Replace),
            Product::Archive => (RUST_ARCHIVE, false, OverwriteMode::Replace),
            Product::DebugPackage => (DEBUG, false, OverwriteMode::InPlace),
            Product::Linked => (OUT, true, OverwriteMode::Replace),
        };
        context.output(tag, &path, OutputKind { required: true, executable, overwrite })?;
    }
    Ok(())
}

/// Adds the native libraries in the directories of `-L`, except for those of the system. The linker
/// driver searches the latter for the libraries that the call names.
///
/// Attributes and the metadata of other crates name libraries too, so that every file with the name of
/// a library counts. Build scripts also name the directory of their package, with all its other files.
fn native_libraries(context: &mut Context<'_>, arguments: &Arguments) -> PlanResult<()> {
    for path in &arguments.libraries {
        let is_system = ["/usr/", "/lib"].iter().any(|place| path.starts_with(place));
        let Some(id) = (!is_system).then(|| context.directory(path)).flatten() else { continue };
        let failed = |error| LocalReason::of_io(path, &error);
        for entry in std::fs::read_dir(&*context.view.path_of(id)).map_err(failed)? {
            let Ok(name) = entry.map_err(failed)?.file_name().into_string() else { continue };
            if !is_for_linker(&name) && !arguments.native.contains(&name) {
                continue;
            }
            let Some(file) = context.view.resolve(id, &name).filter(|it| !it.is_directory) else {
                continue;
            };
            context.view.add(&file, false)?;
            if name.contains(".so") && is_loadable(&file.real) {
                context.loads.insert(file.real.to_string().into());
            }
        }
    }
    Ok(())
}

/// Returns true for the name of a library, or of a linker script.
fn is_for_linker(name: &str) -> bool {
    let is_versioned = name.split_once(".so.").is_some_and(|(_, version)| {
        version.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.')
    });
    is_versioned || [".a", ".ld", ".lds", ".lib", ".so", ".x"].iter().any(|end| name.ends_with(end))
}

/// Adds the linker driver, and everything that it reads in addition to the crates.
fn link(context: &mut Context<'_>, arguments: &Arguments) -> PlanResult<()> {
    let products = arguments.products();
    let linked = products.iter().filter(|(product, _)| *product == Product::Linked);
    let [(_, output)] = &linked.collect::<Vec<_>>()[..] else {
        return Err(LocalReason::Unclear("several links").into());
    };
    let mut words = vec!["-o".to_owned(), output.clone()];
    words.extend(output.ends_with(".so").then(|| "-shared".to_owned()));
    words.extend(arguments.link_words.iter().cloned());
    words.extend(arguments.libraries.iter().map(|path| format!("-L{path}")));
    words.extend(arguments.native.iter().map(|name| format!("-l{name}")));
    words.extend(script_libraries(context, arguments, output).map(|name| format!("-l{name}")));
    words.extend(STANDARD.iter().map(|word| (*word).to_owned()));
    gcc::link_for(context, arguments.linker.as_deref().unwrap_or("cc"), &words)
}

/// Returns the installed native libraries that build scripts have requested. The metadata of a crate
/// contain their names, so that they are no arguments of the last link.
fn script_libraries(
    context: &Context<'_>,
    arguments: &Arguments,
    output: &str,
) -> impl Iterator<Item = String> {
    let cwd = context.view.path_of(context.cwd);
    let printed_in = |scripts: PathBuf, file: &'static str| {
        let scripts = std::fs::read_dir(scripts).into_iter().flatten().flatten();
        scripts.filter_map(move |it| std::fs::read_to_string(it.path().join(file)).ok())
    };
    // From 1.100 on, Cargo has crates in `build/PACKAGE/HASH/out`, beside the runs of their script. Before, it has them in `deps`.
    let packages =
        arguments.crate_directories().into_iter().map(|it| Path::new(&*cwd).join(it).join("../.."));
    let printed = packages
        .flat_map(|it| printed_in(it, "run/stdout"))
        .chain(printed_in(Path::new(&*cwd).join(output).with_file_name("../build"), "output"));
    let names: BTreeSet<String> = printed.flat_map(|text| requested_libraries(&text)).collect();
    let directories: Vec<PathBuf> = arguments
        .libraries
        .iter()
        .map(|directory| Path::new(&*cwd).join(directory))
        .chain(loader_directories().map(PathBuf::from))
        .collect();
    names.into_iter().filter(move |name| {
        let files = [format!("lib{name}.so"), format!("lib{name}.a")];
        directories.iter().any(|it| files.iter().any(|file| it.join(file).exists()))
    })
}

/// Returns the names of the libraries in the output of a build script (The Cargo Book,
/// "rustc-link-lib").
fn requested_libraries(printed: &str) -> Vec<String> {
    let values = printed.lines().filter_map(|line| {
        line.strip_prefix("cargo:")?.trim_start_matches(':').strip_prefix("rustc-link-lib=")
    });
    values.map(|value| library_name(value).to_owned()).collect()
}

/// Returns the variables that the call reads. Those that are not set are missing in the sandbox too.
fn environment(
    context: &Context<'_>,
    reads: &Reads,
    links: bool,
) -> PlanResult<BTreeMap<String, String>> {
    let mut withheld = WITHHELD.iter().chain(JOBSERVER);
    if let Some(name) = withheld.find(|name| reads.variables.contains(**name)) {
        return Err(LocalReason::Environment((*name).to_owned()).into());
    }
    let mut environment = context.call.environment.clone();
    environment.retain(|name, _| {
        reads.variables.contains(name)
            || OF_THE_COMPILER.contains(&name.as_str())
            || links && name == BUILD_TIME
    });
    Ok(environment)
}

/// Notes the absolute paths that neither an argument nor a variable provides. They are in a source or
/// in the metadata of a crate, where they are not relocated.
fn note_absolute_paths(
    context: &Context<'_>,
    arguments: &Arguments,
    reads: &Reads,
    environment: &BTreeMap<String, String>,
) {
    let given = environment.values().map(Path::new).chain(Path::new(&arguments.source).parent());
    let given = Vec::from_iter(given.filter(|path| path.is_absolute()));
    for path in &reads.files {
        if !given.iter().any(|start| Path::new(path).starts_with(start)) {
            context.view.note_content_path(path);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_libraries_and_scripts_are_for_the_linker() {
        for name in ["libz.a", "libz.so", "libz.so.1.3", "memory.x", "z.lib"] {
            assert!(is_for_linker(name), "{name}");
        }
        for name in [".env", "Cargo.toml", "library.key", "libz.so.notes", "z.c"] {
            assert!(!is_for_linker(name), "{name}");
        }
    }

    #[test]
    fn libraries_of_build_scripts_are_recognised() {
        let printed = "cargo:rustc-link-lib=z\ncargo::rustc-link-lib=static:+verbatim=libx.a\n\
                       cargo:rustc-link-search=/usr/lib\nrustc-link-lib=other\n";
        assert_eq!(requested_libraries(printed), ["z", "libx.a"]);
    }
}
