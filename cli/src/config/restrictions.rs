//! The restrictions of projects, which add up: no inner project, and no other working directory, loosens them.

use std::path::Path;

use mesh_protocol::disclosure::{Names, Restriction};
use mesh_store::privacy;

use super::file::Config;
use super::project::Project;
use super::setting::{Key, Setting, list};

/// Returns the restriction in the file of a project, or `None` if the file is invalid.
pub(crate) fn read(file: &Path) -> Option<Restriction> {
    Project::read(file).ok().map(|project| project.obeyed)
}

impl Config {
    /// Adds the restrictions of all projects around a directory, and around the sources that are built there. An invalid
    /// file adds nothing, so that the check of each step keeps its files here.
    pub(crate) fn restricted_by(mut self, directory: &Path) -> Self {
        let places = [directory.canonicalize().ok(), privacy::sources_of(directory)];
        for root in places.iter().flatten().flat_map(|it| it.ancestors()) {
            let file = privacy::settings_in(root).filter(|_| root != self.project.root);
            file.and_then(|it| Project::read(&it).ok()).iter().for_each(|it| self.restrict(it));
        }
        self
    }

    fn restrict(&mut self, other: &Project) {
        let Project { obeyed, workers, team, send: own, root, .. } = &mut self.project;
        let (send, theirs) = (&mut self.keys.send, &other.workers);
        obeyed.add(&other.obeyed);
        send.local = other.send.local.clone().filter(|it| it.value).or(send.local.take());
        if let Some(listed) = &other.obeyed.variables {
            let names =
                list(&send.env).map_or_else(|| listed.clone(), |it| Names(it).within(listed));
            set(&mut send.env, &other.send.env, names.0);
            let added = list(&own.allow).unwrap_or_default();
            retain(&mut send.allow, |it| listed.contains(it) || !added.contains(it));
            retain(&mut team.env, |it| it.contains('=') || listed.contains(it));
        }
        retain(&mut send.public, |path| {
            own.public.as_ref().is_none_or(|it| !it.value.contains(path))
                || path.canonicalize().is_ok_and(|it| {
                    it.starts_with(&root)
                        || !it.starts_with(&other.root) && !other.root.starts_with(it)
                })
        });
        set(&mut workers.allow, &theirs.allow, obeyed.readers.allowed.clone().unwrap_or_default());
        set(&mut workers.deny, &theirs.deny, obeyed.readers.denied.clone());
        if let Some(builders) = &theirs.results_from {
            workers.results_from.get_or_insert_with(|| builders.clone());
            retain(&mut workers.results_from, |it| builders.value.contains(it));
        }
        workers.confirm = theirs.confirm.clone().filter(|it| it.value).or(workers.confirm.take());
        if !theirs.volunteers.as_ref().map_or(theirs.allow.is_none(), |it| it.value) {
            workers.volunteers = None;
        }
    }
}

/// Sets a key, if another project has it too.
fn set<T>(key: &mut Key<T>, theirs: &Key<T>, value: T) {
    if let Some(Setting { origin, .. }) = *theirs {
        *key = Some(Setting { value, origin });
    }
}

fn retain<T>(key: &mut Key<Vec<T>>, keeps: impl Fn(&T) -> bool) {
    key.iter_mut().for_each(|it| it.value.retain(&keeps));
}
