//! Files that belong to the variables of a command.
//!
//! The C library reads the rules of a time zone and a locale from files that no argument names.
//! Without them it does not fail: it uses UTC or the C locale, and the result differs. Search paths
//! have the same problem: a file that is missing in the first directory is taken from the next.
//! Therefore, each of the [known variables](SEARCH_PATHS) adds the files that it names. Any other
//! variable that contains a path of this machine is reported ([`undeclared_paths`]).

mod locale;

use std::collections::BTreeMap;
use std::path::Path;

use super::program;
use crate::context::Context;
use crate::context::directory::{self, DirectoryKind};
use crate::reason::{FrontendError, LocalReason, PlanResult, is_of_sandbox};
use crate::toolchain::closure::loader_directories;

/// Variables of a command by name.
pub(crate) type PassedVariables = BTreeMap<String, String>;

const ZONES: &str = "/usr/share/zoneinfo";
/// Further directories in which other C libraries and Go search.
const ZONES_ELSEWHERE: &[&str] = &["/share/zoneinfo", "/etc/zoneinfo"];

const TERMINALS: &[&str] =
    &["/etc/terminfo", "/lib/terminfo", "/usr/lib/terminfo", "/usr/share/terminfo"];

/// Variables with lists of files and directories, and the separators of their entries. docs/reference/run.md
/// lists the names.
const SEARCH_PATHS: &[(&str, char)] = &[
    ("PYTHONPATH", ':'),
    ("PERL5LIB", ':'),
    ("PERLLIB", ':'),
    ("RUBYLIB", ':'),
    ("NODE_PATH", ':'),
    ("CLASSPATH", ':'),
    ("GUILE_LOAD_PATH", ':'),
    ("R_LIBS", ':'),
    ("R_LIBS_USER", ':'),
    ("R_LIBS_SITE", ':'),
    ("TCLLIBPATH", ' '),
    ("AWKPATH", ':'),
    ("GCONV_PATH", ':'),
    ("TERMINFO_DIRS", ':'),
    ("BASH_ENV", '\0'),
];

/// Variables with libraries that the loader loads before those that a program needs.
const PRELOADED: &[&str] = &["LD_PRELOAD", "LD_AUDIT"];

/// Adds the files that these variables name to the view.
pub(crate) fn add_inputs(context: &mut Context<'_>, passed: &PassedVariables) -> PlanResult<()> {
    add_time_zone(context, passed)?;
    locale::add_inputs(context, passed)?;
    add_terminfo(context, passed)?;
    for (name, separator) in SEARCH_PATHS {
        let value = value(passed, name).unwrap_or_default();
        for entry in value.split(*separator).filter(|entry| !entry.is_empty()) {
            // `lib/*` in CLASSPATH stands for all archives of a directory.
            let entry = entry.trim_suffix("/*");
            add_path(context, entry).map_err(|error| named(name, entry, error))?;
        }
    }
    add_libraries(context, passed)
}

/// Returns the value of a variable, unless it is empty.
fn value<'p>(passed: &'p PassedVariables, name: &str) -> Option<&'p str> {
    passed.get(name).map(String::as_str).filter(|value| !value.is_empty())
}

/// Adds a file with everything that it loads, or a whole directory. Ignores a path that does not
/// exist here, because the command would not find it either.
fn add_path(context: &mut Context<'_>, path: &str) -> PlanResult<()> {
    match context.view.resolve(context.cwd, path) {
        Some(resolved) if resolved.is_directory => {
            directory::add_inputs(context, path, DirectoryKind::Named)
        }
        Some(_) => {
            let (_, file) = context.input(path)?;
            program::add_dependencies(context, path, file.executable)
        }
        None => Ok(()),
    }
}

/// Adds a file if it exists, and returns true then.
fn add_file(context: &mut Context<'_>, path: &str) -> PlanResult<bool> {
    let resolved = context.view.resolve(context.cwd, path);
    if resolved.is_none_or(|resolved| resolved.is_directory) {
        return Ok(false);
    }
    context.input(path).map(|_| true).map_err(|error| named("the environment", path, error))
}

fn named(variable: &str, path: &str, error: FrontendError) -> FrontendError {
    match error {
        FrontendError::Local(reason) => {
            LocalReason::Failed(format!("{variable} names {path}: {reason}")).into()
        }
        error => error,
    }
}

/// Adds the file of a time zone like tzset(3) finds it. A value without a file is a rule.
fn add_time_zone(context: &mut Context<'_>, passed: &PassedVariables) -> PlanResult<()> {
    let Some(zone) = passed.get("TZ") else { return Ok(()) };
    let zone = if zone.is_empty() { "Universal" } else { zone };
    let zone = zone.trim_prefix(':');
    if zone.starts_with('/') {
        add_file(context, zone)?;
        return Ok(());
    }
    let first = value(passed, "TZDIR").unwrap_or(ZONES);
    for directory in [first].iter().chain(ZONES_ELSEWHERE) {
        if !zone.is_empty() && add_file(context, &format!("{directory}/{zone}"))? {
            return Ok(());
        }
    }
    // Rules such as `FOO5BAR` use the dates of daylight saving time in this file.
    add_file(context, &format!("{first}/posixrules"))?;
    Ok(())
}

/// Adds the description of the terminal, in all places where terminfo(5) may find it.
fn add_terminfo(context: &mut Context<'_>, passed: &PassedVariables) -> PlanResult<()> {
    let Some(terminal) = value(passed, "TERM") else { return Ok(()) };
    let Some(first) = terminal.chars().next().filter(|_| !terminal.contains('/')) else {
        return Ok(());
    };
    let own = value(passed, "TERMINFO").map(str::to_owned);
    let of_home = value(passed, "HOME").map(|home| format!("{home}/.terminfo"));
    let all = TERMINALS.iter().map(|directory| (*directory).to_owned());
    for directory in own.into_iter().chain(of_home).chain(all) {
        add_file(context, &format!("{directory}/{first}/{terminal}"))?;
        add_file(context, &format!("{directory}/{:x}/{terminal}", u32::from(first)))?;
    }
    Ok(())
}

/// Makes the closure search `LD_LIBRARY_PATH`, and adds preloaded libraries.
fn add_libraries(context: &mut Context<'_>, passed: &PassedVariables) -> PlanResult<()> {
    if let Some(path) = value(passed, "LD_LIBRARY_PATH") {
        let cwd = context.view.path_of(context.cwd);
        // An empty entry is the working directory.
        let entries = path.split([':', ';']).map(|entry| Path::new(&*cwd).join(entry));
        let entries = entries.filter_map(|entry| entry.to_str().map(str::to_owned));
        let entries: Vec<String> = entries.filter(|entry| Path::new(entry).is_dir()).collect();
        for entry in &entries {
            // This also adds the links that lead to it.
            context.directory(entry);
        }
        context.library_directories = entries;
    }
    for name in PRELOADED {
        let value = value(passed, name).unwrap_or_default();
        for library in value.split([':', ' ']).filter(|library| !library.is_empty()) {
            let path = match library.contains('/') {
                true => Some(library.to_owned()),
                false => find_library(context, library),
            };
            let Some(path) = path else { continue };
            add_path(context, &path).map_err(|error| named(name, library, error))?;
        }
    }
    Ok(())
}

fn find_library(context: &Context<'_>, name: &str) -> Option<String> {
    let own = context.library_directories.iter().cloned();
    let all = own.chain(loader_directories().map(str::to_owned));
    let mut paths = all.map(|directory| format!("{directory}/{name}"));
    paths.find(|path| Path::new(path).is_file())
}

/// Variable that names a file or directory of this machine which the command cannot see.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UndeclaredPath {
    /// Name of the variable.
    pub variable: String,
    /// Path in its value.
    pub path: String,
}

/// Returns paths in variables that exist here but not in the view. Ignores `PATH`, because programs
/// are added one by one.
pub(crate) fn undeclared_paths(
    context: &Context<'_>,
    passed: &PassedVariables,
) -> Vec<UndeclaredPath> {
    let mut found = Vec::new();
    for (variable, value) in passed.iter().filter(|(name, _)| *name != "PATH") {
        let parts = value.split([':', ' ']).chain([value.as_str()]);
        for path in parts.filter(|part| {
            part.starts_with('/') || part.starts_with("./") || part.starts_with("../")
        }) {
            let Some(resolved) = context.view.resolve(context.cwd, path) else { continue };
            let is_there = is_of_sandbox(Path::new(path))
                || &*resolved.real == "/tmp"
                || context.view.contains(&resolved.real)
                || context.is_output(&resolved.real)
                || context.library_directories.iter().any(|known| known == path);
            let new = UndeclaredPath { variable: variable.clone(), path: path.to_owned() };
            if !is_there && !found.contains(&new) {
                found.push(new);
            }
        }
    }
    found
}
