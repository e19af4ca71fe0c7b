//! Collects what the [second key](crate::context::second_key) of a compile or a link needs.

use std::collections::BTreeMap;

use mesh_protocol::thunk::Source;

use super::CompilerKind;
use super::path_dependence::Compile;
use crate::call::location;
use crate::call::options::Language;
use crate::context::Context;
use crate::context::second_key::unit::{Role, Unit, UnitFile};
use crate::own_paths::neutral_root;
use crate::scan::search::{self, SearchLanguage};
use crate::view::is_below;

impl Compile<'_> {
    /// Lets debug information name the root instead of the working directory, if it has mapped paths and none of them is
    /// relative. Other build directories can then share the object. Returns true if it does so.
    pub(super) fn name_root_as_directory(
        &self,
        context: &Context<'_>,
        maps: &mut Vec<String>,
        environment: &mut BTreeMap<String, String>,
    ) -> bool {
        let Self { kind, call, words, .. } = *self;
        let is_map = |word: &String| {
            word.starts_with("-fdebug-prefix-map=") && word.ends_with(neutral_root())
        };
        let is_unused = maps.iter().any(is_map)
            && location::debugs(call, words)
            && kind.diagnostics(call).is_some()
            && !(call.link_time || context.has_relative_paths || context.asks_in_directory)
            && !environment.contains_key("PWD")
            && !location::uses_directory(call, words, true)
            && !words
                .iter()
                .any(|it| it.contains("-prefix-map") || it.contains("-compilation-dir"))
            && context.view.movable_build().is_some();
        if is_unused {
            // Compilers take the directory from this variable. No other path begins with this spelling of it.
            let spelling = format!("{}/./.", context.view.path_of(context.cwd));
            maps.push(format!("-fdebug-prefix-map={spelling}={}", neutral_root()));
            environment.insert("PWD".to_owned(), spelling);
        }
        is_unused
    }

    /// Gives the step a second key, if it only compiles one source of C or C++, or only joins objects. Call it after all
    /// inputs are added. `is_at_root` is the result of [`Self::name_root_as_directory`].
    pub(super) fn allow_second_key(
        &self,
        context: &mut Context<'_>,
        configured: &[String],
        is_at_root: bool,
    ) {
        let Self { kind, call, words, .. } = *self;
        context.key_parts.borrow_mut().has_only_own_maps =
            !words.iter().any(|it| it.contains("prefix-map"));
        if context.only_joins {
            context.ignores_libraries = true;
            // The linker would write the name of the directory only where it writes the root, which no relocated step does.
            let view = &context.view;
            let build = view.root().zip(view.movable_build()).filter(|_| view.trees.is_empty());
            context.key_parts.borrow_mut().build =
                build.map(|(root, (path, is_left))| (path[root.len()..].into(), is_left));
        }
        if kind.diagnostics(call).is_some() && !call.link_time {
            context.ignores_libraries = !words.iter().any(|it| location::compresses(it));
            context.key_parts.borrow_mut().unit = self.unit(context, configured, is_at_root);
        }
    }

    fn unit(&self, context: &Context<'_>, configured: &[String], is_at_root: bool) -> Option<Unit> {
        let (&Self { compiler, kind, call, words }, view) = (self, &context.view);
        let is_usual = !call.records
            && call.precompiled.is_none()
            // Specs can add any option.
            && call.specs.is_empty()
            && (kind == CompilerKind::Clang || context.configuration_files.is_empty())
            && context.call.input.is_none()
            && view.trees.is_empty();
        let (root, source) = (view.root().filter(|_| is_usual)?, call.sources.first()?);
        let language = match source.language {
            Language::Cxx => SearchLanguage::Cxx,
            _ => SearchLanguage::C,
        };
        let query = search::query(language, &call.search_flags);
        let predefined = context.prober().ask(compiler, &query).ok().filter(|it| it.success)?;
        let source = view.resolve(context.cwd, &source.path)?.real;
        let files = view.regular_files.iter().map(|(path, known)| {
            let role = match known.groupable {
                true => Role::Header,
                false if *path == source => Role::Source,
                false if context.separate_texts.contains(path) => Role::Data,
                false => Role::Other,
            };
            // A precompiled header has macros and paths of its own.
            let Source::Value(content) = known.file.source else { return None };
            (!path.contains(".gch")).then(|| UnitFile { path: (**path).into(), content, role })
        });
        let links = view.links.iter().map(|(path, target)| (&**path, &**target));
        let others = links.chain(view.directories.iter().map(|path| (&**path, "")));
        let others = others.filter(|(path, _)| is_below(path, root));
        Some(Unit {
            root: root.into(),
            files: files.collect::<Option<_>>()?,
            others: others.map(|(path, target)| (path.into(), target.into())).collect(),
            configured: configured.to_vec(),
            predefined,
            is_clang: kind == CompilerKind::Clang,
            debugs: location::debugs(call, words),
            build: view.movable_build().filter(|_| is_at_root || !location::debugs(call, words)),
        })
    }
}
