//! The sysroot of rustc: the directory with the crates of the standard library.

use std::collections::HashMap;
use std::path::{Path, PathBuf};

use mesh_protocol::name::ValueName;
use parking_lot::Mutex;

use super::Context;
use super::directory::{self, DirectoryKind};
use crate::identity::FileStamp;
use crate::reason::{LocalReason, PlanResult};
use crate::toolchain::probe::ToolBinary;

/// Trees of the directories in sysroots. A directory is read again if its stamp changes, or that of
/// its sysroot's list of components.
#[derive(Debug, Default)]
pub(super) struct SysrootCache {
    known: Mutex<HashMap<String, Part>>,
}

/// Directory in a sysroot.
#[derive(Debug, Clone)]
struct Part {
    stamps: Stamps,
    tree: ValueName,
    /// Programs and libraries in it.
    loads: Vec<PathBuf>,
}

type Stamps = [Option<FileStamp>; 2];

/// Adds the parts of the sysroot that a call may use. `target` is the platform that it compiles for,
/// if that is not the one of rustc itself.
pub(crate) fn add(context: &mut Context<'_>, target: Option<&str>, links: bool) -> PlanResult<()> {
    let rustc = ToolBinary::at(&context.program)?;
    let ask = |what: &str| {
        let line = context.prober().line(&rustc, &["--print", what])?;
        Ok::<_, crate::reason::FrontendError>(
            line.ok_or_else(|| LocalReason::Toolchain(format!("rustc prints no {what}")))?,
        )
    };
    let rustlib = PathBuf::from(ask("sysroot")?).join("lib/rustlib");
    let host = ask("host-tuple")?;
    let target = rustlib.join(target.unwrap_or(&host));
    let mut parts = vec![(target.join("lib"), true)];
    if links {
        // rustc may start the linker in there.
        parts.push((target.join("bin"), false));
    }
    // Paths in messages depend on the presence of the standard library's sources.
    parts.push((rustlib.join("src"), false));
    for (part, is_required) in parts {
        if is_required || part.exists() {
            add_part(context, &rustlib, &part)?;
        }
    }
    Ok(())
}

fn add_part(context: &mut Context<'_>, rustlib: &Path, part: &Path) -> PlanResult<()> {
    let text = part.to_str().ok_or_else(|| LocalReason::Path(part.to_owned()))?;
    let stamps = [FileStamp::at(rustlib.join("components")), FileStamp::at(part)];
    let known = context.caches.sysroots.known.lock().get(text).cloned();
    if let Some(known) = known.filter(|known| known.stamps == stamps) {
        context.view.trees.insert(text.into(), known.tree);
        context.loads.extend(known.loads);
        return Ok(());
    }
    directory::add_inputs(context, text, DirectoryKind::Named)?;
    // It is not below this path if the path has symbolic links.
    if let Some(tree) = context.view.trees.get(text).copied() {
        let loads = context.loads.iter().filter(|path| path.starts_with(part)).cloned().collect();
        context.caches.sysroots.known.lock().insert(text.to_owned(), Part { stamps, tree, loads });
    }
    Ok(())
}
