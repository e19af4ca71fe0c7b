//! Decides whether the result of a compiler's call depends on the path of its project, and which paths the compiler replaces.

use super::CompilerKind;
use crate::call::location::{self, FileNameUses, Found, prefix_maps};
use crate::call::options::{Invocation, Language, Mode};
use crate::context::Context;
use crate::own_paths::{self, neutral_root};
use crate::path_binding::{PathBinding, PathDependence, PathMapping, PathRemedy};
use crate::scan::BuiltIns;
use crate::toolchain::debug_format::{self, DebugFormat};
use crate::toolchain::probe::ToolBinary;

/// Options that a call may get to replace paths.
#[derive(Default)]
pub(super) struct Maps {
    macros: Vec<String>,
    debug: Vec<String>,
}

impl Maps {
    pub(super) fn of(context: &Context<'_>, call: &Invocation) -> Self {
        // A step for coverage stays at its path anyway, and clang would map the names in its notes.
        if call.sources.is_empty() && !call.link_time || call.coverage_notes {
            return Self::default();
        }
        let options = |kind: &str, for_root| {
            let maps = context.mapped_directories(for_root).into_iter();
            Vec::from_iter(maps.map(|(old, new)| format!("-f{kind}-prefix-map={old}={new}")))
        };
        // gfortran warns about the option for macros.
        let macros = if call.has_fortran_source() { Vec::new() } else { options("macro", ".") };
        Self { macros, debug: options("debug", neutral_root()) }
    }
}

/// A call whose inputs are all in its context.
pub(super) struct Compile<'c> {
    pub(super) compiler: &'c ToolBinary,
    pub(super) kind: CompilerKind,
    pub(super) call: &'c Invocation,
    /// Arguments of the thunk with those of configuration files.
    pub(super) words: &'c [String],
}

impl Compile<'_> {
    /// Records the dependence on the path, and returns those of the maps that the thunk gets.
    pub(super) fn settle(&self, context: &mut Context<'_>, maps: Maps) -> Vec<String> {
        let Self { call, words, .. } = *self;
        let (view, mapping, uses) = (&context.view, context.mapping, context.file_name_uses);
        view.pin_if(location::uses_installation(call, words, view.installations()));
        let binding = match self.binding(context, mapping) {
            // The advice to map paths holds only if no other reason would remain.
            Some(reason) if !mapping.is_on() && reason.remedy() == Some(PathRemedy::MapPaths) => {
                let reason =
                    if reason == PathBinding::FileMacro { PathBinding::Assertion } else { reason };
                self.binding(context, PathMapping::Debug).or(Some(reason))
            }
            binding => binding,
        };
        let asserts = uses.is_asserted || uses.has_assert || !view.installations().is_empty();
        let maps_assertions = binding.is_none()
            && asserts
            && uses.has_moving_paths
            && !uses.is_named
            && call.mode != Mode::Preprocess
            && view.relocation().is_some_and(|it| !prefix_maps::maps_macros(words, it));
        let mut options =
            if mapping == PathMapping::All || maps_assertions { maps.macros } else { Vec::new() };
        // The object of a bound step is often the same in all copies, which then share its links.
        let maps_debug = matches!(binding, None | Some(PathBinding::Argument(_)))
            && (binding.is_none() || mapping == PathMapping::All && !call.link_time);
        if maps_debug && !maps.debug.is_empty() {
            let format = self.format(context);
            options.extend(maps.debug.into_iter().filter(|_| format != DebugFormat::Opaque));
            options.extend(
                (format == DebugFormat::Compressed).then(|| debug_format::UNCOMPRESSED.to_owned()),
            );
        }
        match binding {
            Some(reason) => context.depend_on_path(PathDependence::Bound(reason)),
            None if call.link_time && call.mode == Mode::Object => {
                context.depend_on_path(PathDependence::DebugInformation)
            }
            None => {}
        }
        options
    }

    /// Returns the reason why the step is bound to its path with a mapping.
    fn binding(&self, context: &Context<'_>, mapping: PathMapping) -> Option<PathBinding> {
        let (Self { kind, call, words, .. }, view) = (self, &context.view);
        let Some(relocation) = view.relocation() else {
            return Some(view.obstacle().cloned().unwrap_or(PathBinding::UnusualRoot));
        };
        if *kind == CompilerKind::Clang && (call.precompiles || call.precompiled.is_some()) {
            // It has the absolute paths of all headers.
            return Some(PathBinding::PrecompiledHeader);
        }
        if *kind == CompilerKind::Gcc && call.link_time && call.mode != Mode::Preprocess {
            return Some(PathBinding::CompressedCode);
        }
        if call.link_time || !call.sources.is_empty() {
            let directory = view.path_of(context.cwd);
            let paths = || view.regular_files.keys().chain([&directory]).map(|path| &**path);
            let unstable = prefix_maps::unstable_map(words, paths, relocation)
                .filter(|_| mapping != PathMapping::All);
            if let Some(option) = words.iter().find(|word| location::compresses(word)).or(unstable)
            {
                return Some(PathBinding::Argument(option.clone()));
            }
            if !mapping.is_on() && location::may_offload(call, words) {
                return Some(PathBinding::Offloading);
            }
        }
        let mut uses = context.file_name_uses;
        uses.is_in_types =
            *kind == CompilerKind::Clang && (uses.is_in_types || self.hides_signatures(uses));
        let binding = match location::path_dependence(call, words, uses, relocation, mapping) {
            Found::Nothing => None,
            Found::Dependence(reason) => Some(reason),
            Found::IntermediateCode => (!mapping.is_on()).then_some(PathBinding::IntermediateCode),
            Found::FileName => Some(PathBinding::FileMacro),
        };
        let is_open = mapping.is_on() && binding.as_ref().is_none_or(|it| it.remedy().is_some());
        // The compiles that use a precompiled header write its debug information, with their own maps.
        match is_open && !call.precompiles && self.format(context) == DebugFormat::Opaque {
            true => Some(PathBinding::OpaqueFormat),
            false => binding,
        }
    }

    /// Returns true if assertions may put the names of lambdas into bitcode, where no search finds their paths.
    fn hides_signatures(&self, uses: FileNameUses) -> bool {
        let call = self.call;
        let asserts = uses.is_asserted
            || uses.includes_assert && !location::disables_assertions(call)
            || call
                .defines
                .iter()
                .any(|it| it.starts_with("_GLIBCXX_ASSERT") || it.starts_with("_GLIBCXX_DEBUG"));
        call.link_time && asserts && call.sources.iter().any(|it| it.language == Language::Cxx)
    }

    /// Returns the form of the debug information that the call writes.
    fn format(&self, context: &Context<'_>) -> DebugFormat {
        let Self { compiler, kind, call, words } = *self;
        if !location::debugs(call, words) || call.mode == Mode::Preprocess {
            return DebugFormat::Readable;
        }
        let is_opaque = call.mode == Mode::Assembly
            || call.precompiles
            || call.saved_files.is_some()
            // clang then passes the places of directives to the runtime.
            || kind == CompilerKind::Clang && words.iter().any(|it| it.starts_with("-fopenmp"))
            || !context.view.root().is_some_and(own_paths::fits);
        if is_opaque {
            DebugFormat::Opaque
        } else {
            debug_format::of(
                &context.caches.debug_formats,
                &context.trials(),
                compiler,
                call,
                words,
            )
        }
    }
}

/// Returns the built-in names whose use decides whether a call is bound to its path, or would be with `map-paths`.
pub(super) fn deciding_names(
    context: &Context<'_>,
    kind: CompilerKind,
    call: &Invocation,
    words: &[String],
) -> BuiltIns {
    let Some(relocation) = context.view.relocation() else { return BuiltIns::NONE };
    let has_moving_paths = context.file_name_uses.has_moving_paths;
    let none = FileNameUses { has_moving_paths, ..FileNameUses::default() };
    let decides = |uses, mapping| {
        let binds = |uses| {
            let found = location::path_dependence(call, words, uses, relocation, mapping);
            matches!(found, Found::Dependence(_) | Found::FileName)
        };
        !binds(none) && binds(uses)
    };
    let mapping = if context.maps_paths() { context.mapping } else { PathMapping::Debug };
    let (named, in_types) =
        (FileNameUses { is_named: true, ..none }, FileNameUses { is_in_types: true, ..none });
    BuiltIns::PATHS.only_if(decides(named, mapping))
        | BuiltIns::ASSERTION.only_if(decides(named, context.mapping))
        | BuiltIns::FUNCTION.only_if(kind == CompilerKind::Clang && decides(in_types, mapping))
}
