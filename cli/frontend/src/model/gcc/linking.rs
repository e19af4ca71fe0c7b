//! Links by the driver of a compiler.

use std::path::{Path, PathBuf};

use super::{
    CompilerKind, clang_installation, configuration, gcc_file, is_launcher, program, require_found,
};
use crate::call::options::{self, Invocation};
use crate::context::Context;
use crate::link::ldargs;
use crate::model::{ld, response};
use crate::overwrite::{OutputKind, OverwriteMode};
use crate::reason::{LocalReason, PlanResult};
use crate::tool::Tool;
use crate::toolchain::probe::{ToolBinary, words as words_of};

/// Files by which clang recognises the distribution, for which it selects options of the linker such as `-z relro`.
const DISTRIBUTION_FILES: &[&str] = &[
    "/etc/SuSE-release",
    "/etc/debian_version",
    "/etc/gentoo-release",
    "/etc/lsb-release",
    "/etc/os-release",
    "/etc/redhat-release",
    "/usr/lib/os-release",
];

/// Adds everything that a link by another compiler reads, which starts this driver with these
/// options and its own objects.
pub(in crate::model) fn link_for(
    context: &mut Context<'_>,
    driver: &str,
    words: &[String],
) -> PlanResult<()> {
    let driver = context.require_program(driver)?;
    if is_launcher(&driver) {
        return Err(LocalReason::Toolchain(format!("{} is a launcher", driver.display())).into());
    }
    const OBJECT: &str = "crate.o";
    let words: Vec<String> = words.iter().cloned().chain([OBJECT.to_owned()]).collect();
    let mut call = options::parse(&words, false)?;
    call.link_words.retain(|word| word != OBJECT);
    let mut compiler = ToolBinary::at(&driver)?;
    // GCC names this program in an option for the linker. LLD does not accept an empty name.
    let wrapper = context.prober().line(&compiler, &["-print-prog-name=lto-wrapper"])?;
    context.roots.extend(wrapper.filter(|path| path.starts_with('/')).map(PathBuf::from));
    let real = driver.canonicalize().unwrap_or_default();
    let is_clang = real.file_name().is_some_and(|name| name.to_string_lossy().contains("clang"));
    let kind = if is_clang { CompilerKind::Clang } else { CompilerKind::Gcc };
    configuration::place_queries(context, &call);
    configuration::add(context, &mut compiler, kind, &call)?;
    if kind == CompilerKind::Clang {
        configuration::check_target(context, &compiler, &call)?;
        clang_installation(context, &compiler, &call)?;
    }
    link(context, &compiler, kind, &call).map(drop)
}

/// Adds everything that a link reads. Returns an option that the driver needs in a sandbox.
///
/// `-###` prints the driver's own arguments for the linker (start files, directories, libraries,
/// plugin), with a stand-in for the inputs. The stand-in is then replaced by the inputs of the
/// call.
pub(super) fn link(
    context: &mut Context<'_>,
    compiler: &ToolBinary,
    kind: CompilerKind,
    call: &Invocation,
) -> PlanResult<Option<&'static str>> {
    const STAND_IN: &str = "/dev/null";
    const OUTPUT: &str = "stand-in";
    let mut arguments: Vec<&str> = vec!["-###", "-o", OUTPUT];
    arguments.extend(call.link_flags.iter().map(String::as_str));
    arguments.push(STAND_IN);
    let printed = context.prober().ask(compiler, &arguments)?;
    let line =
        printed.stderr.lines().rfind(|line| line.contains(STAND_IN) && line.starts_with(' '));
    let unclear = || LocalReason::Toolchain("the driver prints no link command".to_owned());
    let mut own = words_of(line.ok_or_else(unclear)?).into_iter();
    let linker = own.next().ok_or_else(unclear)?;
    let mut all = Vec::new();
    let mut plugin_programs: Vec<PathBuf> = Vec::new();
    for directory in &call.library_directories {
        all.push(format!("-L{directory}"));
    }
    for word in own {
        match word.as_str() {
            STAND_IN => all.extend(response::expand_inputs(context, &call.link_words)?),
            word => match word.strip_prefix("-plugin-opt=") {
                Some(value) if value.starts_with('/') => plugin_programs.push(value.into()),
                Some(_) => {}
                None => all.push(word.to_owned()),
            },
        }
    }
    if kind == CompilerKind::Clang {
        let present = DISTRIBUTION_FILES.iter().map(PathBuf::from).filter(|path| path.is_file());
        context.roots.extend(present);
    }
    if all.iter().any(|word| word == "-lgfortran") {
        gcc_file(context, compiler, call, "libgfortran.spec")?;
    }
    let mut parsed = ldargs::parse(&all)?;
    // Drivers for Windows complete a name that has no extension.
    let suffix = parsed.output.as_deref().map_or(Some(""), |it| it.strip_prefix(OUTPUT));
    let Some(suffix @ ("" | ".exe")) = suffix else {
        return Err(LocalReason::Option("-Wl,-o".to_owned()).into());
    };
    // The driver's plugin belongs to the toolchain.
    let plugins = parsed.inputs.extract_if(.., |path| is_plugin(path));
    context.roots.extend(plugins.map(PathBuf::from));
    let linker = linkers(context, compiler, kind, call, &linker)?;
    let overwrite = ld::overwrite_mode(&linker);
    if overwrite == OverwriteMode::Replace {
        // lld rejects the empty option that GCC's driver passes if it does not find the program.
        context.roots.extend(plugin_programs);
    }
    let binary = ToolBinary::at(&linker)?;
    let search = ld::library_search(context, &binary, &all)?;
    ld::collect(context, &parsed, &search)?;
    context.only_joins = call.sources.is_empty()
        && parsed.outputs.is_empty()
        && !(call.link_time || search.is_for_windows || ld::compresses(context, &binary, &all));
    let output = match &call.output {
        Some(name) if Path::new(name).extension().is_none() => format!("{name}{suffix}"),
        Some(name) => name.clone(),
        None if search.is_for_windows => "a.exe".to_owned(),
        None => "a.out".to_owned(),
    };
    let output_kind = OutputKind { required: true, executable: !parsed.relocatable, overwrite };
    context.output("out", &output, output_kind)?;
    let optimises = overwrite == OverwriteMode::Replace || all.iter().any(|it| is_plugin(it));
    let has_jobs = all.iter().chain(&call.link_flags).any(|word| word.contains("jobs="));
    Ok((kind == CompilerKind::Clang && call.link_time && optimises && !has_jobs)
        .then_some(ld::ALL_JOBS))
}

/// Returns true for the plugins with which GCC and clang optimise during a link.
fn is_plugin(path: &str) -> bool {
    path.ends_with("/liblto_plugin.so") || path.ends_with("/LLVMgold.so")
}

/// Adds collect2, the linker, and the programs for link-time optimisation. Returns the linker.
fn linkers(
    context: &mut Context<'_>,
    compiler: &ToolBinary,
    kind: CompilerKind,
    call: &Invocation,
    shown: &str,
) -> PlanResult<PathBuf> {
    let shown = require_found(context, shown)?;
    let chosen = call.link_flags.iter().rev().find_map(|flag| flag.strip_prefix("-fuse-ld="));
    let name = match chosen {
        None => "ld".to_owned(),
        Some(name @ ("bfd" | "gold" | "lld" | "mold")) => format!("ld.{name}"),
        Some(other) => return Err(LocalReason::Option(format!("-fuse-ld={other}")).into()),
    };
    let linker = match kind {
        CompilerKind::Clang => shown,
        CompilerKind::Gcc => program(context, compiler, call, &name)?,
    };
    if Tool::suggested_by(&linker).is_some_and(Tool::is_compiler) {
        return Err(LocalReason::Unclear("clang passes the link to another compiler").into());
    }
    // Its inputs have other names in each run, and it starts programs that are not known here.
    if linker.ends_with("gcc-ld/ld.lld") {
        return Err(LocalReason::Unclear("a link by rustc without RUSTC_WRAPPER").into());
    }
    // In the directories of `-B`, the driver prefers names with the target, but collect2 does not.
    for prefix in call.tool_flags.iter().filter_map(|flag| flag.strip_prefix("-B")) {
        for candidate in [format!("{}/{name}", prefix.trim_end_matches('/')), name.clone()] {
            if context.find_program(&candidate).is_some() {
                context.require_program(&candidate)?;
            }
        }
    }
    // Debian's driver also prefers such a name in `PATH`. collect2 then starts the plain one.
    if kind == CompilerKind::Gcc
        && !linker.ends_with(&name)
        && context.find_program(&name).is_some()
    {
        require_found(context, &name)?;
    }
    let specs = |flag: &String| {
        [
            ("-fopenmp", "libgomp.spec"),
            ("-fopenacc", "libgomp.spec"),
            ("-fgnu-tm", "libitm.spec"),
            ("-ftree-parallelize", "libgomp.spec"),
            ("-fsanitize", "libsanitizer.spec"),
        ]
        .into_iter()
        .find(|(prefix, _)| flag.starts_with(prefix))
    };
    for (_, spec) in call.link_flags.iter().filter_map(specs) {
        gcc_file(context, compiler, call, spec)?;
    }
    if call.link_time && kind == CompilerKind::Gcc {
        for name in ["lto-wrapper", "lto1", "as"] {
            program(context, compiler, call, name)?;
        }
        // With several partitions, `lto-wrapper` writes a Makefile and runs it. Its recipes use the
        // other programs.
        for name in ["make", "sh", "touch", "mv"] {
            if let Some(path) = context.find_program(name) {
                context.roots.insert(path);
            }
        }
        if Path::new("/bin/sh").exists() {
            context.roots.insert("/bin/sh".into());
        }
    }
    Ok(linker)
}
