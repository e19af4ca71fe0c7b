//! Decides whether the result of a compiler's call depends on the path of its project.

use super::CompilerKind;
use super::headers::preprocessing;
use crate::call::location::{self, Found, prefix_maps};
use crate::call::options::{Invocation, Mode};
use crate::context::Context;
use crate::plan::{PathDependence, Preprocessing};

/// `words` are the arguments of the thunk, and `all_words` also has those of configuration files. The context has all
/// inputs of the call.
pub(super) fn find(
    context: &Context<'_>,
    kind: CompilerKind,
    call: &Invocation,
    all_words: &[String],
    words: &[String],
) -> Option<PathDependence> {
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
            return Some(PathDependence::Yes(option.clone()));
        }
        if location::may_offload(call, all_words) {
            return Some(PathDependence::Yes("OpenMP or OpenACC with -frandom-seed".to_owned()));
        }
    }
    let mut uses = context.file_name_uses;
    uses.is_in_types &= kind == CompilerKind::Clang && needs_plain_bytes;
    Some(match location::path_dependence(call, all_words, uses, relocation) {
        Found::Nothing => return None,
        Found::Dependence(reason) => PathDependence::Yes(reason),
        Found::IntermediateCode => match call.mode {
            _ if needs_plain_bytes => PathDependence::Yes("-flto".to_owned()),
            Mode::Object => PathDependence::DebugInformation,
            _ => PathDependence::No,
        },
        // `-E` would print nothing for these.
        Found::FileName if context.call.input.is_some() || call.has_preprocessed_source() => {
            PathDependence::Yes("__FILE__".to_owned())
        }
        Found::FileName => {
            let arguments = preprocessing(words, call, None).into_iter().chain(["-E"]);
            PathDependence::IfExpanded(Preprocessing {
                program: context.program.clone(),
                arguments: arguments.map(str::to_owned).collect(),
                path: context.path.clone(),
            })
        }
    })
}
