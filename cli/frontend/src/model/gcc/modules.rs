//! Calls that are prepared for the modules of C++20, as all those of CMake are (GCC manual, "C++ Modules").
//!
//! CMake first scans each source for the modules that it provides and needs, and then compiles it with a list of their
//! compiled interfaces. Scans are thunks, and so are compiles whose list is empty. The interfaces themselves contain the
//! date and absolute paths, so that no other build could use a step that reads or writes one.

use std::path::Path;

use mesh_protocol::relocation::CLANG_DEPENDENCIES;

use super::configuration::{self, Configured};
use super::{CompilerKind, clang_installation, headers, is_launcher, with_configured};
use crate::call::options::{self, Invocation, Language, Mode, Modules, USES_MODULES};
use crate::context::{Context, Draft};
use crate::model::environment::{ToolClass, environment, logical_directory};
use crate::overwrite::{OutputKind, OverwriteMode};
use crate::plan::PlannedThunk;
use crate::reason::{LocalReason, PlanResult};
use crate::tool::{Tool, plain_path};
use crate::toolchain::probe::ToolBinary;

/// Directory of the interfaces without a mapper.
const DEFAULT_REPOSITORY: &str = "gcm.cache";

/// Variable that names a mapper.
const MAPPER_VARIABLE: &str = "CXX_MODULE_MAPPER";

/// Checks the options of GCC for modules, and adds the file of the mapper. Returns the directory of the interfaces, if
/// modules are enabled.
pub(super) fn add_mapper(
    context: &mut Context<'_>,
    kind: CompilerKind,
    call: &Invocation,
) -> PlanResult<Option<String>> {
    if call.modules == Modules::default() {
        return Ok(None);
    }
    let Modules { option, mapper, are_listed, list } = &call.modules;
    let unmodelled = || LocalReason::Option(option.as_deref().unwrap_or("-fdeps-*").to_owned());
    let [source] = &call.sources[..] else { return Err(unmodelled().into()) };
    let is_usual = kind == CompilerKind::Gcc
        && option.is_some()
        && source.language == Language::Cxx
        && !source.is_header
        && call.mode != Mode::Link
        && call.saved_files.is_none()
        && if *are_listed { call.dependencies && !call.prints() } else { list.is_none() }
        && list.as_deref() != Some("-");
    if !is_usual {
        return Err(unmodelled().into());
    }
    if context.variable(MAPPER_VARIABLE).is_some() {
        return Err(LocalReason::Environment(MAPPER_VARIABLE.to_owned()).into());
    }
    let Some(mapper) = mapper else {
        // Only the source itself can declare a module. A compile would then write its interface.
        let text = context.view.read(&context.resolve(&source.path)?.real)?;
        let may_declare = call.mode != Mode::Preprocess && has_module_line(&text);
        return match may_declare || context.view.kind(context.cwd, DEFAULT_REPOSITORY).is_some() {
            true => Err(USES_MODULES.into()),
            false => Ok(None),
        };
    };
    // Other values name a program, a socket, or some of the lines of a file.
    if mapper.starts_with(['|', '<', '=']) || mapper.contains([':', '?']) {
        return Err(LocalReason::Option(format!("-fmodule-mapper={mapper}")).into());
    }
    let (resolved, _) = context.input(mapper)?;
    let text = context.view.read(&resolved.real)?;
    let repository = std::str::from_utf8(&text).ok().and_then(repository_of).ok_or(USES_MODULES)?;
    context.view.note_content_path(repository);
    Ok(Some(repository.to_owned()))
}

/// Returns true if a line may be the declaration of a module.
fn has_module_line(text: &[u8]) -> bool {
    text.split(|byte| *byte == b'\n')
        .map(<[u8]>::trim_ascii_start)
        .any(|line| line.trim_prefix(b"export").trim_ascii_start().starts_with(b"module"))
}

/// Returns the directory of the interfaces in the file of a mapper, unless the file names a module.
fn repository_of(text: &str) -> Option<&str> {
    match Vec::from_iter(text.split_whitespace())[..] {
        [] => Some("."),
        ["$root", directory] => Some(directory),
        _ => None,
    }
}

/// Rejects a call if the directory of the interfaces may have one for a header of the view. GCC would import that instead.
///
/// Its name is the path of the header, with `,` for a leading `.` and `,,` for `..` (`libcody/resolver.cc`).
pub(super) fn check_header_units(context: &Context<'_>, repository: &str) -> PlanResult<()> {
    let view = &context.view;
    let Some((id, _)) = view.directory(context.cwd, repository) else { return Ok(()) };
    let directory = view.path_of(id);
    let exists = |path: &str, suffix: &str| {
        let top = path[1..].split('/').next().unwrap_or_default();
        view.kind(id, top).is_some() && Path::new(&format!("{directory}{path}{suffix}")).exists()
    };
    let has_unit = view.kind(id, ",").is_some()
        || view.regular_files.keys().any(|path| exists(path, ".gcm"))
        || view.links.keys().any(|path| exists(path, ".gcm") || exists(path, "/"))
        || view.directories.iter().any(|path| exists(path, "/,,"));
    if has_unit { Err(USES_MODULES.into()) } else { Ok(()) }
}

/// Plans a call of `clang-scan-deps` for one command, which it interprets as clang would. It prints the modules of the
/// source, and writes only the dependency file.
pub(in crate::model) fn plan_scan(
    mut context: Context<'_>,
    words: &[String],
) -> PlanResult<PlannedThunk> {
    let unclear = LocalReason::Unclear("a scan of anything but the modules of one C++ source");
    let at = words.iter().position(|word| word == "--").ok_or(unclear.clone())?;
    let (own, [_, driver, given @ ..]) = words.split_at(at) else { return Err(unclear.into()) };
    let format = own.join("=");
    let tool = driver.rsplit('/').next().and_then(Tool::of).filter(|tool| tool.is_compiler());
    let is_cxx = tool == Some(Tool::CompilerCxx);
    let mut call = options::parse(given, is_cxx)?;
    let is_usual = format.trim_start_matches('-') == "format=p1689"
        && tool.is_some()
        && driver.starts_with('/')
        && !is_launcher(driver.as_ref())
        && call.mode == Mode::Object
        && matches!(&call.sources[..], [it] if it.language == Language::Cxx && !it.is_header)
        && call.dependencies == call.dependency_file.is_some()
        && call.native.is_empty()
        && call.precompiled.is_none()
        && call.database.is_none()
        && call.modules == Modules::default();
    if !is_usual {
        return Err(unclear.into());
    }
    super::check_sources(&context, &call)?;
    let name = context.spelled_program();
    // Queries go to the compiler. The scanner finds the configuration and the headers by that path.
    let program =
        plain_path(driver.as_ref()).ok_or_else(|| LocalReason::Missing(driver.clone()))?;
    let scanner = std::mem::replace(&mut context.program, program);
    let mut clang = ToolBinary::at(&context.program)?;
    let kind = CompilerKind::of(&context, &clang)?;
    if kind != CompilerKind::Clang {
        return Err(unclear.into());
    }
    context.require_program(driver)?;
    configuration::place_queries(&mut context, &call);
    let Configured { words: configured, .. } =
        configuration::add(&mut context, &mut clang, kind, &call)?;
    call = options::parse(&with_configured(&configured, given), is_cxx)?;
    configuration::check_target(&mut context, &clang, &call)?;
    super::use_header_beside(&context, &mut call)?;
    if let Some(header) = call.precompiled {
        return Err(LocalReason::PrecompiledHeader(header).into());
    }
    let mut environment = environment(&mut context, ToolClass::Compile, false)?;
    // The dependency file has absolute paths.
    environment.extend(logical_directory(&mut context)?.map(|path| ("PWD".to_owned(), path)));
    super::add_read_files(&mut context, &call)?;
    let reader = headers::Reader::Compiler { compiler: &clang, has_specs: false };
    headers::add(&mut context, reader, kind, &call, given)?;
    clang_installation(&mut context, &clang, &call)?;
    super::drop_build_time(&mut environment);
    if let Some(path) = &call.dependency_file {
        context.output(CLANG_DEPENDENCIES, path, OutputKind::file(OverwriteMode::InPlace))?;
    }
    context.program = scanner;
    context.finish(Draft {
        arguments: [&[name], words].concat(),
        environment,
        strip_colour_unless_tty: false,
        diagnostics: None,
        description: format!("scan {}", call.sources[0].path),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mapper_with_a_module_has_no_empty_repository() {
        assert_eq!(repository_of("$root .\n"), Some("."));
        assert_eq!(repository_of(""), Some("."));
        assert_eq!(repository_of("$root .\nm d/m.gcm\n"), None);
        assert_eq!(repository_of("m m.gcm\n"), None);
    }

    #[test]
    fn declarations_of_modules_are_recognised() {
        assert!(has_module_line(b"// a\n  export  module m;\n"));
        assert!(has_module_line(b"module;\n"));
        assert!(!has_module_line(b"int module;\n"));
    }
}
