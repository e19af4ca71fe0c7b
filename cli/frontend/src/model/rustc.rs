//! Model of rustc, as Cargo calls it.
//!
//! A crate may read every file of its package, and the outputs of its build script. It loads the
//! crates of its arguments, and those that they use. Macros may read any variable whose name occurs
//! in one of these files. A macro that may start programs, or may use the clock or the network, has
//! unpredictable results, and its users run locally. If a macro needs a file outside of the package,
//! it fails in the sandbox, and the call runs locally too.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use mesh_protocol::relocation::RUST_DEPENDENCIES;

use super::gcc;
use crate::call::rustc::{Arguments, Product, library_name, parse};
use crate::command::directory::{self, DirectoryKind};
use crate::context::{Context, Draft};
use crate::link::crates;
use crate::overwrite::{OutputKind, OverwriteMode};
use crate::plan::{PathDependence, PlannedThunk};
use crate::reason::{LocalReason, PlanResult};
use crate::toolchain::closure::loader_directories;
use crate::toolchain::sysroot;

/// Variable with the directory of the package. Cargo sets it.
const PACKAGE: &str = "CARGO_MANIFEST_DIR";

/// Variable with the directory of the build script's outputs.
const GENERATED: &str = "OUT_DIR";

/// Beginnings of the variables that rustc itself reads, or that Cargo sets for each crate.
const PASSED: &[&str] = &[
    "CARGO_BIN_",
    "CARGO_CRATE_NAME",
    "CARGO_MANIFEST_",
    "CARGO_PKG_",
    "CARGO_PRIMARY_PACKAGE",
    "CARGO_TARGET_TMPDIR",
    GENERATED,
    "RUSTC_BOOTSTRAP",
    "RUST_MIN_STACK",
    "SOURCE_DATE_EPOCH",
];

/// Those of them that name files and directories. Cargo sets them for some crates only.
const PATHS: &[&str] =
    &[PACKAGE, "CARGO_MANIFEST_PATH", "CARGO_TARGET_TMPDIR", "CARGO_BIN_EXE_", GENERATED];

/// Variables that have another value in the sandbox, or none. Macros that run programs use `PATH`,
/// but those programs are not in the sandbox.
const WITHHELD: &[&str] = &[
    "CARGO_MAKEFLAGS",
    "LD_LIBRARY_PATH",
    "LD_PRELOAD",
    "MAKEFLAGS",
    "MFLAGS",
    "PATH",
    "RUSTC_WRAPPER",
    "TMPDIR",
];

/// Variables with effects that are not modelled.
const KEEP_HERE: &[&str] = &["RUST_TARGET_PATH", "RUSTC_LOG", "LIBRARY_PATH", "LD_RUN_PATH"];

/// Tags of the outputs. That of the dependency file is [`RUST_DEPENDENCIES`].
const METADATA: &str = "metadata";
const ARCHIVE: &str = "archive";
const OUT: &str = "out";

/// Libraries that the standard library needs (`library/unwind`, `library/std` and the `libc` crate).
const STANDARD: &[&str] = &["-lgcc_s", "-lutil", "-lrt", "-lpthread", "-lm", "-ldl", "-lc"];

pub(super) fn plan(mut context: Context<'_>, words: Vec<String>) -> PlanResult<PlannedThunk> {
    let arguments = parse(&words)?;
    if let Some(name) = KEEP_HERE.iter().find(|name| context.variable(name).is_some()) {
        return Err(LocalReason::Environment((*name).to_owned()).into());
    }
    let real = context.program.canonicalize().unwrap_or_default();
    if real.file_name().is_some_and(|name| name == "rustup") {
        return Err(LocalReason::Toolchain("rustup selects the compiler".to_owned()).into());
    }
    let package = context.variable(PACKAGE).ok_or(LocalReason::Unclear("not a call by Cargo"))?;
    context.input(&arguments.source)?;
    let mut files = directory::add_inputs(&mut context, package, DirectoryKind::Package)?;
    files.extend(crates::add_outer_files(&mut context, package, &files)?);
    if let Some(generated) = context.variable(GENERATED) {
        files.extend(directory::add_inputs(&mut context, generated, DirectoryKind::Named)?);
    }
    let links = arguments.links();
    files.extend(crates::add(&mut context, &arguments.externs, &arguments.dependencies, links)?);
    sysroot::add(&mut context, arguments.target.as_deref(), links)?;
    native_libraries(&mut context, &arguments)?;
    if links {
        link(&mut context, &arguments)?;
    }
    outputs(&mut context, &arguments)?;
    let (environment, used) = environment(&context, &files)?;
    path_dependence(&mut context, &arguments, &used);
    let mut all = vec![context.program.to_string_lossy().into_owned()];
    all.extend(words);
    if let Some(relocation) = context.view.relocation().filter(|_| context.maps_paths()) {
        // A debugger that is started in the root of the project finds the sources.
        all.push(format!("--remap-path-prefix={}=/proc/self/cwd", relocation.root().as_str()));
    }
    let description = format!("rustc {}", arguments.crate_name);
    let mut planned = context.finish(Draft {
        arguments: all,
        environment,
        strip_colour_unless_tty: false,
        diagnostics: None,
        description,
    })?;
    // The files appear in this order.
    let order = [RUST_DEPENDENCIES, METADATA, ARCHIVE, OUT];
    planned
        .outputs
        .sort_by_key(|output| order.iter().position(|tag| output.tag.as_str().starts_with(tag)));
    Ok(planned)
}

fn outputs(context: &mut Context<'_>, arguments: &Arguments) -> PlanResult<()> {
    for (product, path) in arguments.products() {
        let (tag, executable, overwrite) = match product {
            Product::DependencyFile => (RUST_DEPENDENCIES, false, OverwriteMode::InPlace),
            Product::Metadata => (METADATA, false, OverwriteMode::Replace),
            Product::Archive => (ARCHIVE, false, OverwriteMode::Replace),
            Product::Linked => (OUT, true, OverwriteMode::Replace),
        };
        context.output(tag, &path, OutputKind { required: true, executable, overwrite })?;
    }
    Ok(())
}

/// Adds the directories with native libraries, except for those of the system. The linker driver
/// searches the latter for the libraries that the call names.
fn native_libraries(context: &mut Context<'_>, arguments: &Arguments) -> PlanResult<()> {
    for path in &arguments.libraries {
        let is_system = ["/usr/", "/lib"].iter().any(|place| path.starts_with(place));
        if !is_system && context.view.directory(context.cwd, path).is_some() {
            directory::add_inputs(context, path, DirectoryKind::Named)?;
        }
    }
    Ok(())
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
    /// Place of the texts that build scripts have printed, relative to the outputs of rustc.
    const SCRIPTS: &str = "../build";
    let cwd = context.view.path_of(context.cwd);
    let scripts = Path::new(&*cwd).join(output).with_file_name(SCRIPTS);
    let scripts = std::fs::read_dir(scripts).into_iter().flatten().flatten();
    let printed = scripts.filter_map(|it| std::fs::read_to_string(it.path().join("output")).ok());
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

/// Meaning of a text that occurs in a file of the call.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Occurrence {
    /// A variable with this value may be read. Short names also occur by chance.
    Variable(String),
    /// This variable has another value in the sandbox.
    Withheld(&'static str),
    /// The variables whose names begin with this are probably read.
    Use(String),
}

/// Returns the texts to look for, with their meanings.
fn occurrences(variables: &BTreeMap<String, String>) -> Vec<(String, Occurrence)> {
    // The shell sets `_` to the program that it runs, and the name occurs everywhere.
    let is_other = |name: &str| name != "_" && !WITHHELD.contains(&name) && !is_passed(name);
    let read = |name: &str| format!("env!(\"{name}\"");
    let others = variables.iter().filter(|(name, _)| is_other(name)).flat_map(|(name, value)| {
        [
            (name.clone(), Occurrence::Variable(value.clone())),
            (read(name), Occurrence::Use(name.clone())),
        ]
    });
    let withheld = WITHHELD.iter().map(|name| (read(name), Occurrence::Withheld(name)));
    let paths = PATHS.iter().map(|&name| (name.to_owned(), Occurrence::Use(name.to_owned())));
    others.chain(withheld).chain(paths).collect()
}

fn is_passed(name: &str) -> bool {
    PASSED.iter().any(|known| name.starts_with(known))
}

/// Returns the variables that the call may read, and the names of those that it [uses](Occurrence::Use).
fn environment(
    context: &Context<'_>,
    files: &[String],
) -> PlanResult<(BTreeMap<String, String>, BTreeSet<String>)> {
    let variables = &context.call.environment;
    let passed = variables.iter().filter(|(name, _)| is_passed(name));
    let mut passed: BTreeMap<_, _> =
        passed.map(|(name, value)| (name.clone(), value.clone())).collect();
    let (words, meanings): (Vec<String>, Vec<Occurrence>) =
        occurrences(variables).into_iter().unzip();
    let finder = crates::Words::new(&words)?;
    let mut used = BTreeSet::new();
    for path in files {
        let file = context.view.source(path)?;
        for index in finder.occurring(context, path, &file)?.iter().copied() {
            match &meanings[index] {
                Occurrence::Variable(value) => {
                    passed.insert(words[index].clone(), value.clone());
                }
                Occurrence::Use(name) => drop(used.insert(name.clone())),
                Occurrence::Withheld(name) => {
                    return Err(LocalReason::Environment((*name).to_owned()).into());
                }
            }
        }
    }
    Ok((passed, used))
}

/// Records whether the outputs contain the path of the project. The metadata of a crate name its
/// sources, and debug information names the working directory. Constants and macros can compute anything from a
/// variable with that path.
fn path_dependence(context: &mut Context<'_>, arguments: &Arguments, used: &BTreeSet<String>) {
    if context.maps_paths() {
        return;
    }
    let Some(relocation) = context.view.relocation() else { return };
    let is_in_project = relocation.is_in(&context.view.path_of(context.cwd));
    let is_program = arguments.products().iter().all(|(product, path)| match product {
        Product::DependencyFile => true,
        Product::Linked => !path.ends_with(".so"),
        Product::Metadata | Product::Archive => false,
    });
    let has_path = |name: &&String| {
        let mut variables = context.call.environment.iter();
        variables.any(|(known, value)| known.starts_with(*name) && relocation.is_in(value))
    };
    let reason = match used.iter().find(has_path) {
        _ if is_in_project && arguments.has_debug => "-C debuginfo",
        _ if is_in_project && !is_program => "the metadata of a crate",
        Some(variable) => variable,
        None => return,
    };
    context.depend_on_path(PathDependence::Yes(reason.to_owned()));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn libraries_of_build_scripts_are_recognised() {
        let printed = "cargo:rustc-link-lib=z\ncargo::rustc-link-lib=static:+verbatim=libx.a\n\
                       cargo:rustc-link-search=/usr/lib\nrustc-link-lib=other\n";
        assert_eq!(requested_libraries(printed), ["z", "libx.a"]);
    }
}
