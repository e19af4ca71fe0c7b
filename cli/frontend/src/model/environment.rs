//! Environment variables: those that reach a thunk, and those that make a call local.

use std::collections::BTreeMap;

use crate::context::Context;
use crate::identity::FileStamp;
use crate::reason::{LocalReason, PlanResult};

/// Variables with effects on a compiler that are not modelled, whatever their value.
const KEEP_HERE_COMPILER: &[&str] = &[
    "DEPENDENCIES_OUTPUT",
    "SUNPRO_DEPENDENCIES",
    "GCC_EXEC_PREFIX",
    "COMPILER_PATH",
    "GCC_COMPARE_DEBUG",
    "GCC_EXTRA_DIAGNOSTIC_OUTPUT",
    "EXPERIMENTAL_SARIF_SOCKET",
    "CCC_OVERRIDE_OPTIONS",
    "CLANG_CONFIG_FILE_USER_DIR",
    "CLANG_CONFIG_FILE_SYSTEM_DIR",
    "CC_LOG_DIAGNOSTICS",
    "CC_PRINT_HEADERS",
    "CC_PRINT_HEADERS_FORMAT",
    "CC_PRINT_INTERNAL_STAT",
    "CC_PRINT_OPTIONS",
    "CC_PRINT_PROC_STAT",
    "GCC_DIAGNOSTICS_LOG",
    "LLD_REPRODUCE",
    "MOLD_REPRO",
];

/// Variables with effects on every tool that are not modelled, whatever their value.
const KEEP_HERE_ALL: &[&str] = &[
    "LOCPATH",
    "NLSPATH",
    "GCONV_PATH",
    "LD_AUDIT",
    "LDEMULATION",
    "LD_STATS",
    "GNUTARGET",
    "POSIXLY_CORRECT",
    "COLLECT_NO_DEMANGLE",
];

/// Variables that a compiler uses, and that a thunk can contain.
const PASSED_COMPILER: &[&str] = &[
    "CPATH",
    "C_INCLUDE_PATH",
    "CPLUS_INCLUDE_PATH",
    "OBJC_INCLUDE_PATH",
    "OBJCPLUS_INCLUDE_PATH",
    "SOURCE_DATE_EPOCH",
    "GCC_COLORS",
    "CLANG_NO_DEFAULT_CONFIG",
    "CONDA_BUILD_SYSROOT",
    "LLVM_OVERRIDE_PRODUCER",
];

/// Variables that a link uses.
const PASSED_LINK: &[&str] = &["LIBRARY_PATH", "LD_RUN_PATH", "LLD_VERSION", "MOLD_DEBUG"];

/// Kind of tool that an environment is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ToolClass {
    Compile,
    Link,
    Binutils,
}

/// Returns the environment of a thunk without `PATH`, and adds the files of its locale to the view.
pub(super) fn environment(
    context: &mut Context<'_>,
    class: ToolClass,
    is_gcc: bool,
) -> PlanResult<BTreeMap<String, String>> {
    let mut kept_here = KEEP_HERE_ALL.to_vec();
    let mut passed: Vec<&str> = Vec::new();
    if class != ToolClass::Binutils {
        kept_here.extend(KEEP_HERE_COMPILER);
        passed.extend(PASSED_COMPILER);
    }
    if class == ToolClass::Link {
        passed.extend(PASSED_LINK);
    }
    if let Some(name) = kept_here.iter().find(|name| context.variable(name).is_some()) {
        return Err(LocalReason::Environment((*name).to_owned()).into());
    }
    let mut environment = BTreeMap::new();
    for name in passed {
        if let Some(value) = context.call.environment.get(name) {
            environment.insert(name.to_owned(), value.clone());
        }
    }
    environment.extend(super::locale::variables(context, is_gcc));
    Ok(environment)
}

/// Returns `PWD` if it leads to the working directory by another path, because the shell followed a
/// symbolic link. Compilers then record it as the directory.
pub(super) fn logical_directory(context: &mut Context<'_>) -> PlanResult<Option<String>> {
    let real = context.view.path_of(context.cwd);
    let logical = context.variable("PWD").filter(|it| *it != &*real && it.starts_with('/'));
    let Some(logical) = logical else { return Ok(None) };
    // Bazel sets `/proc/self/cwd`, which has another meaning in this process.
    if logical.starts_with("/proc/") {
        return Err(LocalReason::Environment("PWD".to_owned()).into());
    }
    let is_same = FileStamp::at(logical) == FileStamp::at(&*real);
    Ok((is_same && context.directory(logical) == Some(context.cwd)).then(|| logical.to_owned()))
}
