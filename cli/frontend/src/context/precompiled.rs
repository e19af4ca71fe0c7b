//! Relocates the compiles that use a precompiled header of GCC.
//!
//! Such a file has the paths of its sources, and nothing can convert them. The step that makes it therefore runs twice:
//! relocated, which all checkouts share, and then at its own path. A compile reads the second file, and its relocated
//! thunk the first one.

use std::collections::BTreeSet;
use std::path::Path;
use std::rc::Rc;

use mesh_protocol::name::{Digest, ThunkName, ValueName};
use mesh_protocol::relocation::Relocation;
use mesh_protocol::thunk::Source;
use serde::{Deserialize, Serialize};

use super::Context;
use crate::disk_cache::DiskCache;
use crate::path_binding::PathDependence;
use crate::plan::PlannedThunk;
use crate::view::is_below;

/// Tag of the precompiled header among the outputs of its step.
const OUTPUT: &str = "out";

/// The last step that was planned to make a precompiled header at some path.
#[derive(Serialize, Deserialize)]
struct Origin {
    own: ThunkName,
    relocated: ThunkName,
    /// Its inputs in the project.
    sources: Vec<(String, ValueName)>,
}

/// Notes the [`Origin`] of a precompiled header when its plan is complete.
pub(crate) struct OriginWriter<'a> {
    cache: DiskCache<'a>,
    relocation: &'a Relocation,
    sources: Vec<(String, ValueName)>,
}

impl OriginWriter<'_> {
    pub(crate) fn write(self, planned: &PlannedThunk) -> Option<()> {
        let mut outputs = planned.outputs.iter().filter(|it| it.tag.as_str() == OUTPUT);
        let output = outputs.next().filter(|_| planned.path_dependence == PathDependence::No)?;
        let relocation = self.relocation.clone().with_installations(planned.installations.clone());
        let relocated = relocation.thunk(&planned.thunk)?.encode().ok()?.0;
        let origin =
            Origin { own: planned.thunk.encode().ok()?.0, relocated, sources: self.sources };
        self.cache.put(key_of(&output.path), &origin);
        Some(())
    }
}

fn key_of(header: &Path) -> Digest {
    Digest::of(format!("the origin of {}", header.display()).as_bytes())
}

impl<'a> Context<'a> {
    /// Returns `None` unless a step that makes a precompiled header may be relocated. Call it after all inputs are added.
    pub(crate) fn origin_writer(&self) -> Option<OriginWriter<'a>> {
        let relocation = self.view.relocation()?;
        let files = self.view.regular_files.iter();
        let own = files.filter(|(path, _)| is_below(path, relocation.root().as_str()));
        let sources = own.map(|(path, known)| match known.file.source {
            Source::Value(content) => Some((path.to_string(), content)),
            Source::Output(_) => None,
        });
        Some(OriginWriter {
            cache: self.disk_cache(),
            relocation,
            sources: sources.collect::<Option<_>>()?,
        })
    }

    /// Lets these precompiled headers of the view move. If one cannot, the step is bound by the path that they have.
    pub(crate) fn move_precompiled(&mut self, headers: &BTreeSet<Rc<str>>, path: Option<&str>) {
        // Only then has the scan looked for uses of absolute names.
        let may_move = path.is_none() || self.file_name_uses.has_moving_paths;
        let both = headers.iter().map(|it| self.own_and_relocated(it).filter(|_| may_move));
        match both.collect::<Option<Vec<_>>>() {
            Some(both) => self.moved_texts.extend(both),
            None => path.into_iter().for_each(|it| self.view.note_content_path(it)),
        }
    }

    /// Returns the content of a precompiled header, and what the step that has made it makes at the common root.
    fn own_and_relocated(&self, header: &str) -> Option<(ValueName, ValueName)> {
        let origin: Origin = self.disk_cache().get(key_of(header.as_ref()))?;
        let has = |path: &str, content| {
            self.view.source(path).is_ok_and(|it| it.source == Source::Value(content))
        };
        let output_of = |thunk| self.view.files.output(thunk, &OUTPUT.parse().ok()?);
        let own = output_of(origin.own).filter(|it| has(header, *it))?;
        // The scan looks for uses of paths in the sources, but the compiler has the macros that they once had.
        origin.sources.iter().all(|(path, content)| has(path, *content)).then_some(())?;
        Some((own, output_of(origin.relocated)?))
    }
}
