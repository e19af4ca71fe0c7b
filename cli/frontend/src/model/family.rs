//! Differences between the binary utilities of GNU and those of LLVM, which accept the same options.

use std::os::unix::fs::MetadataExt as _;

use mesh_protocol::thunk::Source;
use object::read::ReadRef as _;

use super::check_deterministic;
use super::plugins::{require_plugins, require_plugins_for_symbols};
use crate::context::Context;
use crate::overwrite::{OutputKind, OverwriteMode};
use crate::reason::{LocalReason, PlanResult};
use crate::toolchain::probe::ToolBinary;

/// Origin of a binary utility.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Family {
    Gnu,
    Llvm,
}

impl Family {
    /// Asks the program of a call, because `ar` may be a link to `llvm-ar`.
    pub(super) fn of(context: &Context<'_>) -> PlanResult<Self> {
        let help = context.prober().ask(&ToolBinary::at(&context.program)?, &["--help"])?;
        Ok(if help.stdout.trim_start().starts_with("OVERVIEW:") { Self::Llvm } else { Self::Gnu })
    }

    /// Adds what the tool needs to read the symbols of the files in the view.
    pub(super) fn read_symbols(self, context: &mut Context<'_>) -> PlanResult<()> {
        match self {
            Self::Gnu => require_plugins_for_symbols(context),
            Self::Llvm => Ok(()),
        }
    }

    /// Returns how the tool writes an archive whose members it changes.
    pub(super) fn archiving(self) -> OverwriteMode {
        match self {
            Self::Gnu => OverwriteMode::InPlace,
            Self::Llvm => OverwriteMode::Replace,
        }
    }

    /// Returns how the tool writes an index. LLVM leaves an archive alone that has one. For a placeholder, which is new
    /// anyway, it suffices to keep the permissions, so that the call need not wait.
    pub(super) fn indexing(self, context: &Context<'_>, archive: &str) -> OverwriteMode {
        let file = || context.view.source(&context.resolve(archive)?.real);
        match self == Self::Llvm && file().is_ok_and(|it| matches!(it.source, Source::Value(_))) {
            true => OverwriteMode::ReplaceIfChanged,
            false => OverwriteMode::InPlace,
        }
    }

    /// Adds a file that strip or objcopy reads, and declares its copy. `deterministic` is true for `-D`, and false for `-U`.
    pub(super) fn copy(
        self,
        context: &mut Context<'_>,
        source: &str,
        target: &str,
        deterministic: Option<bool>,
    ) -> PlanResult<()> {
        let (resolved, file) = context.input(source)?;
        // The help of LLVM does not name its default.
        let deterministic = deterministic.or((self == Self::Llvm).then_some(true));
        if let Err(reason) = check_deterministic(context, deterministic, "-D")
            && (&context.view.read_parts(&resolved.real)?).read_at(0) == Ok(b"!<")
        {
            return Err(reason);
        }
        let overwrite = match self {
            Self::Gnu if source == target => OverwriteMode::InPlace,
            Self::Gnu => OverwriteMode::ReplaceUnlessEmpty,
            Self::Llvm => like_input(&resolved.real, source == target)?,
        };
        if self == Self::Gnu {
            require_plugins(context);
        }
        let kind = OutputKind { required: true, executable: file.executable, overwrite };
        context.output("out", target, kind)
    }
}

/// Returns the way in which LLVM writes a copy: as a new file with the permissions of its input.
fn like_input(path: &str, is_in_place: bool) -> PlanResult<OverwriteMode> {
    let found = std::fs::metadata(path).map_err(|error| LocalReason::of_io(path, &error))?;
    let mode = found.mode() & 0o7777;
    // A placeholder becomes executable for all who may read it. Only the tool restores an owner.
    let is_usual = mode & 0o7600 == 0o600 && [0, (mode & 0o444) >> 2].contains(&(mode & 0o111));
    let is_own = || std::fs::metadata("/proc/self").is_ok_and(|own| own.uid() == found.uid());
    match is_usual && (!is_in_place || is_own()) {
        true => Ok(OverwriteMode::ReplaceWith { mode, is_masked: !is_in_place }),
        false => Err(LocalReason::Unclear("it copies an owner or unusual permissions").into()),
    }
}
