//! Decides whether the result of a compiler's call depends on the path of its project.

use super::CompilerKind;
use crate::call::location::{self, FileNameUses, Found, prefix_maps};
use crate::call::options::{Invocation, Mode};
use crate::context::Context;
use crate::path_binding::{PathBinding, PathUse};
use crate::scan::BuiltIns;

/// `all_words` are the arguments of the thunk with those of configuration files. The context has all
/// inputs of the call.
pub(super) fn find(
    context: &Context<'_>,
    kind: CompilerKind,
    call: &Invocation,
    all_words: &[String],
) -> Option<PathUse> {
    let relocation = context.view.relocation()?;
    context.view.pin_if(location::uses_installation(call, all_words, context.view.installations()));
    let needs_plain_bytes = !context.maps_paths();
    if needs_plain_bytes && (call.link_time || !call.sources.is_empty()) {
        let directory = context.view.path_of(context.cwd);
        let paths = || context.view.regular_files.keys().chain([&directory]).map(|path| &**path);
        let compressing = all_words.iter().find(|word| location::compresses(word));
        if let Some(option) =
            compressing.or(prefix_maps::unstable_map(all_words, paths, relocation))
        {
            return Some(PathUse::Bound(PathBinding::Argument(option.clone())));
        }
        if location::may_offload(call, all_words) {
            return Some(PathUse::Bound(PathBinding::Offloading));
        }
    }
    let mut uses = context.file_name_uses;
    uses.is_in_types &= kind == CompilerKind::Clang && needs_plain_bytes;
    Some(match location::path_dependence(call, all_words, uses, relocation) {
        Found::Nothing => return None,
        Found::Dependence(reason) => PathUse::Bound(reason),
        Found::IntermediateCode => match call.mode {
            _ if needs_plain_bytes => PathUse::Bound(PathBinding::IntermediateCode),
            Mode::Object => PathUse::DebugInformation,
            _ => PathUse::No,
        },
        Found::FileName => PathUse::Bound(PathBinding::FileMacro),
    })
}

/// Returns the built-in names whose use would bind a call to its path, unless its options do so anyway.
pub(super) fn deciding_names(
    context: &Context<'_>,
    kind: CompilerKind,
    call: &Invocation,
    words: &[String],
) -> BuiltIns {
    let Some(relocation) = context.view.relocation() else { return BuiltIns::NONE };
    let has_absolute_headers = context.file_name_uses.has_absolute_headers;
    let none = FileNameUses { has_absolute_headers, ..FileNameUses::default() };
    let binds = |uses| location::path_dependence(call, words, uses, relocation) != Found::Nothing;
    if binds(none) {
        return BuiltIns::NONE;
    }
    let has_places_in_types = kind == CompilerKind::Clang && !context.maps_paths();
    BuiltIns::PATHS.only_if(binds(FileNameUses { is_named: true, ..none }))
        | BuiltIns::FUNCTION
            .only_if(has_places_in_types && binds(FileNameUses { is_in_types: true, ..none }))
}
