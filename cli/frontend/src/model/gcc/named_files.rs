//! Files that a compiler reads because of options or by their names: precompiled headers, profiles and
//! directories of headers.

use mesh_protocol::relocation::common_root;

use super::CompilerKind;
use crate::call::options::{Invocation, SYSROOT};
use crate::call::outputs;
use crate::context::Context;
use crate::path_binding::{PathBinding, PathDependence};
use crate::reason::{LocalReason, PlanResult};

/// Selects the precompiled header that clang uses instead of an `-include` beside it.
pub(super) fn use_header_beside(context: &Context<'_>, call: &mut Invocation) -> PlanResult<()> {
    for (index, name) in call.replaceable.iter().enumerate() {
        for suffix in ["pch", "gch"] {
            let path = format!("{name}.{suffix}");
            if context.view.resolve(context.cwd, &path).is_none() {
                continue;
            }
            if index > 0 || suffix == "gch" || call.precompiled.is_some() {
                return Err(LocalReason::PrecompiledHeader(path).into());
            }
            call.precompiled = Some(path);
        }
    }
    Ok(())
}

/// Checks the directories of the search for headers, of which the compiler has `defaults`.
pub(super) fn check_directories(
    context: &mut Context<'_>,
    kind: CompilerKind,
    call: &Invocation,
    defaults: &[String],
) -> PlanResult<()> {
    if let Some(sysroot) = call.search_value(SYSROOT) {
        context.directory(sysroot);
    }
    for path in [&call.quote, &call.bracket, &call.system, &call.after].into_iter().flatten() {
        // clang takes a file for a map of headers, and GCC warns about it.
        if context.view.resolve(context.cwd, path).is_some_and(|found| !found.is_directory) {
            return Err(LocalReason::Option(format!("-I{path}")).into());
        }
    }
    // GCC names a system header by its real path if that is shorter (`-fcanonical-system-headers`).
    let installations = context.view.installations();
    let is_named_otherwise = |path: &String| {
        context.view.resolve(context.cwd, path).is_some_and(|found| {
            let [real, given] = [&*found.real, path].map(|it| installations.text(it).len());
            (found.real.len() < path.len()) != (real < given)
        })
    };
    if kind == CompilerKind::Gcc && !installations.is_empty() {
        context
            .view
            .pin_if(call.system.iter().chain(&call.after).chain(defaults).any(is_named_otherwise));
    }
    let root = context.view.root().filter(|_| kind == CompilerKind::Gcc).unwrap_or("/");
    let is_shortened = |path: &String| {
        let found = context.view.resolve(context.cwd, path);
        let rest = found.and_then(|found| found.real.strip_prefix(root).map(str::len));
        rest.is_some_and(|rest| root.len().min(common_root().len()) + rest < path.len())
    };
    let system = call.system.iter().chain(&call.after).chain(defaults);
    if root != "/" && system.filter(|path| !path.starts_with('/')).any(is_shortened) {
        context.depend_on_path(PathDependence::Bound(PathBinding::SystemHeaders));
    }
    Ok(())
}

/// Adds the files that options name, and the profiles that the compiler may find.
pub(super) fn add_read_files(context: &mut Context<'_>, call: &Invocation) -> PlanResult<()> {
    let mut names = call.read_files.clone();
    if call.uses_profile {
        let real = context.view.path_of(context.cwd);
        let logical = context.variable("PWD").unwrap_or(&real);
        names.extend(profiles(call, &[&real, logical]));
    }
    for name in names {
        let found = context.view.resolve(context.cwd, &name);
        if let Some(found) = found.filter(|found| !found.is_directory) {
            context.view.add(&found, false)?;
        }
    }
    Ok(())
}

/// Returns the paths at which GCC and clang look for the profiles of the sources. In another
/// directory, GCC names a profile after the absolute path of the object, with `#` for `/`
/// (`mangle_path` in `libgcc/libgcov-util.c`).
fn profiles(call: &Invocation, directories: &[&str]) -> Vec<String> {
    let mut names = vec!["default.profdata".to_owned()];
    for place in &call.profiles {
        names.extend([place.clone(), format!("{place}/default.profdata")]);
    }
    for base in call.sources.iter().flat_map(|source| outputs::profile_names(call, source)) {
        for place in &call.profiles {
            names.push(format!("{place}/{base}.gcda"));
            for cwd in directories {
                let absolute = format!("{cwd}/{base}");
                let parts = absolute.split('/').map(|part| if part == ".." { "^" } else { part });
                let mangled = parts.collect::<Vec<_>>().join("#");
                names.push(format!("{place}/{mangled}.gcda"));
            }
        }
        names.push(format!("{base}.gcda"));
    }
    names
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::call::options;

    /// Names that GCC 12 opens.
    #[test]
    fn profiles_are_named_after_the_objects() {
        for (line, name) in [
            ("-fprofile-use -c a.c -o d/x.o", "d/x.gcda"),
            ("-fprofile-use=p -c a.c -o d/x.o", "p/#home#u#d#x.gcda"),
            ("-fprofile-use -fprofile-dir=p -c d/a.c", "p/#home#u#a.gcda"),
            ("-fprofile-use=p -c a.c -o ./../..x/x.o", "p/#home#u#.#^#..x#x.gcda"),
            ("-fprofile-use=p -c a.c -o /o/x.o", "p//o/x.gcda"),
            ("-fprofile-use a.c -o p", "p-a.gcda"),
            ("-fprofile-use=p -c a.c", "p/default.profdata"),
        ] {
            let words: Vec<String> = line.split_whitespace().map(str::to_owned).collect();
            let names = profiles(&options::parse(&words, false).unwrap(), &["/home/u"]);
            assert!(names.iter().any(|found| found == name), "{line}: {names:?}");
        }
    }
}
