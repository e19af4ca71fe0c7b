//! Frontends, which turn one call of a tool into one thunk.
//!
//! A frontend does not run the tool. It reads the arguments, follows the includes, adds the
//! toolchain's own files, and declares the files that the tool will write. A call that it does not
//! understand runs locally, with a reason: a frontend never guesses.
//!
//! [`Frontends::plan`] looks up the [`model`] of the tool. The model parses the arguments
//! ([`call`], [`link`]) and collects the files that the tool may read in a [`view::View`]: headers
//! with [`scan`], the toolchain with [`toolchain`]. The [`context`] makes a thunk of the result.
//!
//! [`Frontends::plan_command`] plans any command, with or without a model ([`command`]). Its user
//! lists the inputs and outputs; the frontend adds what the program needs to start.
//!
//! The caller implements [`Files`]: the names of file contents, placeholders, and storage for
//! trees. The frontends themselves read directories, links and toolchains. All caches are in
//! [`Frontends`]. Threads share them, and every use checks them against the file system.
//!
//! If the scan misses a header, the tool fails in its sandbox, and the caller runs it locally.

mod call;
mod command;
mod context;
mod diagnostics;
mod disk_cache;
mod identity;
mod lex;
mod link;
pub mod manual_links;
mod model;
mod overwrite;
pub mod own_paths;
mod path_binding;
mod plan;
mod reason;
mod scan;
mod tool;
mod toolchain;
mod turns;
mod view;

use std::rc::Rc;

use mesh_protocol::relocation::SecondKey;
use mesh_protocol::thunk::Thunk;

pub use call::colours::refuses_colours;
pub use command::{CommandError, CommandLine, ImageRoot, PlannedCommand, UndeclaredPath};
pub use context::second_key::KeyParts;
use context::{Caches, Context, HeaderDiscovery};
pub use diagnostics::{DiagnosticFormat, StaleObject, TerminalInfo};
pub use identity::Inode;
pub use model::{JOBSERVER, width_argument};
pub use overwrite::{OverwriteMode, has_default_acl};
pub use path_binding::{PathBinding, PathDependence, PathMapping, PathRemedy, RELATIVE_NAMES};
pub use plan::{Call, FileSource, Files, Plan, PlannedOutput, PlannedThunk, ReadError, Settings};
use reason::FrontendError;
pub use reason::LocalReason;
pub use tool::{
    Tool, first_by_name, is_executable, is_linter, path_without, plain_path, tool_names_in,
    tools_in,
};
pub use toolchain::closure::{is_general_library, likely_libraries};
pub use toolchain::elf::{libraries_of, loaded_length, loader_of, uses_origin};
pub use view::store_files::{StoreFiles, regular_file};

/// All frontends and their caches. All threads of a build share one instance.
#[derive(Default)]
pub struct Frontends {
    settings: Settings,
    caches: Caches,
}

impl Frontends {
    /// Creates frontends with empty caches.
    pub fn new(settings: Settings) -> Self {
        Self { settings, caches: Caches::default() }
    }

    /// Returns true if a tool with this name has a model.
    pub fn is_modelled(name: &str) -> bool {
        Tool::of(name).is_some()
    }

    /// Plans a call: returns its thunk, or the reason why there is none.
    pub fn plan(&self, call: &Call, files: &dyn Files) -> Plan {
        self.plan_keyed(call, files).0
    }

    /// Like [`Frontends::plan`], with what [`Frontends::second_key`] needs.
    pub fn plan_keyed(&self, call: &Call, files: &dyn Files) -> (Plan, KeyParts) {
        self.plan_by(HeaderDiscovery::Alone, call, files)
    }

    /// Returns the options with which a local call maps paths as a step would, so that the steps which use it are shared.
    pub fn local_options(
        &self,
        call: &Call,
        reason: &LocalReason,
        files: &dyn Files,
    ) -> Vec<String> {
        // With `Debug`, only an expansion could show that the code does not see the difference.
        if self.settings.mapping != PathMapping::All
            || !matches!(reason, LocalReason::MacroAccess(_))
        {
            return Vec::new();
        }
        Context::new(&self.settings, &self.caches, call, files)
            .map_or_default(model::installation_maps)
    }

    /// Returns what the second key of a planned thunk leaves out, if it has one. Reads its sources and headers.
    pub fn second_key(
        &self,
        thunk: &Thunk,
        parts: &KeyParts,
        files: &dyn Files,
    ) -> Option<SecondKey> {
        parts.key(
            thunk,
            (&self.caches.essences, disk_cache::DiskCache(self.settings.home.as_deref()), files),
        )
    }

    /// Plans a failed compile again, with all files that the compiler itself lists with `-M`. If
    /// the thunk is the same as before, its sandbox had all files.
    pub fn plan_with_compiler(&self, call: &Call, files: &dyn Files) -> Plan {
        self.plan_by(HeaderDiscovery::WithCompiler, call, files).0
    }

    fn plan_by(
        &self,
        scanning: HeaderDiscovery,
        call: &Call,
        files: &dyn Files,
    ) -> (Plan, KeyParts) {
        let Some(tool) = Tool::at(&call.program) else {
            return (Plan::Local(LocalReason::Unclear("not a modelled tool")), KeyParts::default());
        };
        let planned =
            Context::new(&self.settings, &self.caches, call, files).and_then(|mut context| {
                let parts = Rc::clone(&context.key_parts);
                context.scanning = scanning;
                Ok((model::plan(tool, context)?, parts.take()))
            });
        match planned {
            Ok((thunk, parts)) => (Plan::Thunk(Box::new(thunk)), parts),
            Err(FrontendError::Local(reason)) => (Plan::Local(reason), KeyParts::default()),
            Err(FrontendError::NeedsContent(paths)) => {
                (Plan::NeedsContent(paths), KeyParts::default())
            }
        }
    }

    /// Returns the dependency file that a compile of GCC or clang will probably write. Runs the preprocessor.
    pub fn predict_dependencies(
        &self,
        call: &Call,
        is_clang: bool,
        files: &dyn Files,
    ) -> Option<String> {
        let context = Context::new(&self.settings, &self.caches, call, files).ok()?;
        model::gcc::dependencies::predict(&context, is_clang)
    }

    /// Plans any command, with or without a model.
    pub fn plan_command(
        &self,
        line: &CommandLine,
        files: &dyn Files,
    ) -> Result<PlannedCommand, CommandError> {
        command::plan(&self.settings, &self.caches, line, files)
    }
}
