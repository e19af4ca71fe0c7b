//! Turns the caller of an interposed tool into the tool itself.

use std::path::{Path, PathBuf};

use mesh_frontend::{path_without, plain_path};
use mesh_watch::process::interpreter;

use super::build_context::BuildContext;
use crate::interpose::binding::below;
use crate::interpose::protocol::{RealTool, Request, Scrub};

/// Properties of a call that the real tool needs.
#[derive(Debug)]
pub(crate) struct ToolCaller {
    /// The caller executed the tool's own file. Otherwise, it executed one of our links.
    is_direct: bool,
    /// The file that `argv[0]` names, if it is a path.
    named: Option<PathBuf>,
    /// Its `PATH`.
    path: Option<String>,
}

impl ToolCaller {
    pub(crate) fn of(request: &Request) -> Self {
        let called = request.arguments.first().cloned().unwrap_or_default();
        let named =
            called.contains('/').then(|| Path::new(&request.working_directory).join(&called));
        Self {
            named,
            is_direct: request.file.is_some(),
            path: request.environment.get("PATH").cloned(),
        }
    }

    /// Returns the tool at `program` for this call. The tools that a compiler starts itself are not
    /// interposed, because its call runs locally as a whole. Those that a script starts are
    /// interposed.
    pub(crate) fn become_tool(
        self,
        context: &BuildContext,
        program: &str,
        is_watched: bool,
    ) -> RealTool {
        let path = Path::new(program);
        // The path of a bound tool leads to the interposer again.
        let hidden =
            context.tools.binding.as_ref().filter(|binding| {
                std::fs::metadata(path).is_ok_and(|found| binding.covers(&found))
            });
        let hidden =
            hidden.and_then(|binding| Some(below(binding.real(), &path.canonicalize().ok()?)));
        // A compiler finds its parts by its name. Our links are not in the compiler's directory.
        // Any other path, and a name without a path, lead there.
        let keeps_name = self.is_direct
            || self.named.as_ref().is_none_or(|it| plain_path(it).as_deref() == Some(path));
        let name = (!keeps_name).then(|| program.to_owned());
        let scrub = interpreter::named_by(path)
            .is_none()
            .then(|| Scrub { path: self.path_without_links(context) });
        let file = hidden.unwrap_or_else(|| path.to_owned());
        RealTool { file, name, further: Vec::new(), scrub, is_watched }
    }

    /// Returns `PATH` without our directories of links, if there are any. clang finds some installations by `PATH`.
    fn path_without_links(&self, context: &BuildContext) -> Option<String> {
        let path = self.path.as_ref().filter(|_| context.tools.links.is_some())?;
        Some(path_without(path, &context.tools.hidden))
    }
}
