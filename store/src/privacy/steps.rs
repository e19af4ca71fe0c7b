//! The owners of thunks and of their results.

use std::collections::HashMap;
use std::path::{Path, PathBuf};

use mesh_protocol::name::{Digest, ThunkName, ValueName};
use mesh_protocol::thunk::{InputMode, OutputObject, Reduction, Source, Thunk};
use mesh_protocol::tree::TreeEntry;
use mesh_protocol::wire::copies::RunMark;

use super::inquiry::{Inquiry, is_of_system};
use super::owners::Owners;
use crate::hashes::Hashes;
use crate::{Store, StoreError};

/// Maximum number of thunks, and of trees, about which facts stay in memory.
const KNOWN_MAX: usize = 100_000;

/// Maximum number of directories that the mark of a run names besides its projects.
const DIRECTORIES_MAX: usize = 8;

/// The owners of the steps and results of a store.
#[derive(Clone, Copy, Debug)]
pub struct Steps<'a>(pub(crate) &'a Store);

impl Steps<'_> {
    /// Records the owners of a thunk that was just made from the files at its paths, and returns them. `owners` are
    /// those of its other sources.
    pub fn own_step(
        self,
        inquiry: &mut Inquiry,
        (name, thunk): (ThunkName, &Thunk),
        mut owners: Owners,
    ) -> Owners {
        owners.add(&self.owners_of_files(inquiry, thunk));
        for output in thunk.dependencies() {
            owners.add(&self.owners_of_step(output.thunk, None));
        }
        let restricted = inquiry.restricted(owners.clone());
        self.0.privacy().mark_object(name.digest(), &restricted);
        self.0.privacy().note_use(&restricted);
        self.remember_owners(name, &owners);
        owners
    }

    fn remember_owners(self, name: ThunkName, owners: &Owners) {
        let mut steps = self.0.privacy().0.steps.lock();
        if steps.len() > KNOWN_MAX {
            steps.clear();
        }
        steps.insert(name, owners.clone());
    }

    /// Returns the owners of any thunk, with those of all that it depends on. `thunk` is needed if it is not stored.
    pub fn owners_of_step(self, name: ThunkName, thunk: Option<&Thunk>) -> Owners {
        let (privacy, mut found) = (self.0.privacy(), HashMap::<ThunkName, Owners>::new());
        let mut inquiry = privacy.inquiry();
        // Each thunk returns with its dependencies when those are done. Chains are too long for recursion.
        let mut left: Vec<(ThunkName, Option<Vec<ThunkName>>)> = vec![(name, None)];
        while let Some((next, dependencies)) = left.pop() {
            if let Some(dependencies) = dependencies {
                let mut owners = found.remove(&next).unwrap_or_default();
                dependencies
                    .iter()
                    .filter_map(|it| found.get(it))
                    .for_each(|it| _ = owners.add(it));
                self.remember_owners(next, &owners);
                found.insert(next, owners);
            } else if let Some(known) = privacy.0.steps.lock().get(&next) {
                found.insert(next, known.clone());
            } else if !found.contains_key(&next) {
                let owners = found.entry(next).or_insert(privacy.of_object(next.digest()));
                let given = thunk.filter(|_| next == name);
                let stored = given.is_none().then(|| self.0.read_thunk(next).ok()).flatten();
                let Some(thunk) = given.or(stored.as_ref()) else { continue };
                // Its private files are in its mark, if it was made from the files at its paths.
                owners.add(&self.owners_of_files(&mut inquiry, thunk).projects());
                // The paths of a thunk that a user has written say nothing.
                for value in thunk.values() {
                    owners.add(&privacy.of_object(value.digest()));
                }
                let dependencies = Vec::from_iter(thunk.dependencies().iter().map(|it| it.thunk));
                left.push((next, Some(dependencies.clone())));
                left.extend(dependencies.into_iter().map(|it| (it, None)));
            }
        }
        let mut owners = found.remove(&name).unwrap_or_default();
        owners.add(&inquiry.of_process());
        owners
    }

    fn owners_of_files(self, inquiry: &mut Inquiry, thunk: &Thunk) -> Owners {
        let (spec, mut owners) = (thunk.spec(), Owners::default());
        let directory = Path::new(spec.function.working_directory.as_str());
        inquiry.set_work(directory);
        inquiry.add_directory(directory, &mut owners);
        spec.symlinks.keys().for_each(|it| inquiry.add_file(it.as_str().as_ref(), &mut owners));
        for output in spec.outputs.values() {
            inquiry.add_output(output.path.as_str().as_ref(), &mut owners);
        }
        let mut trees = Vec::new();
        for (path, input) in &spec.inputs {
            match (&input.source, input.mode) {
                (Source::Value(tree), InputMode::Tree) => {
                    trees.push((PathBuf::from(path.as_str()), *tree))
                }
                _ => inquiry.add_file(path.as_str().as_ref(), &mut owners),
            }
        }
        while let Some((path, name)) = trees.pop() {
            if is_of_system(&path) {
                continue;
            }
            let mut around = Owners::default();
            let has_marks = inquiry.add_directory(&path, &mut around).has_owned_files();
            let (has_files, inner) =
                if path.is_dir() { self.outline(name) } else { (true, Vec::new()) };
            // A directory that only leads to others may belong to a larger project, which has not opted in to volunteers.
            if has_files || inner.is_empty() {
                owners.add(&around);
            }
            trees.extend(inner.into_iter().map(|(name, tree)| (path.join(name), tree)));
            if let Some(Ok(tree)) = (has_marks && has_files).then(|| self.0.trees().read_tree(name))
            {
                tree.entries()
                    .for_each(|(name, _)| inquiry.add_file(&path.join(name), &mut owners));
            }
        }
        owners
    }

    fn outline(self, name: ValueName) -> Outline {
        let outlines = &self.0.privacy().0.outlines;
        if let Some(known) = outlines.lock().get(&name) {
            return known.clone();
        }
        // This machine cannot send a tree that it lacks.
        let Ok(tree) = self.0.trees().read_tree(name) else { return Outline::default() };
        let inner = Vec::from_iter(tree.entries().filter_map(|(name, entry)| match entry {
            TreeEntry::Directory(tree) => Some((name.to_owned(), *tree)),
            TreeEntry::File { .. } | TreeEntry::Symlink(_) => None,
        }));
        let mut outlines = outlines.lock();
        if outlines.len() > KNOWN_MAX {
            outlines.clear();
        }
        outlines.entry(name).or_insert((inner.len() < tree.entries().len(), inner)).clone()
    }

    /// Records the owners of a new result of a thunk or of one of its variants, also for restrictions that come later.
    pub fn own_result(self, name: ThunkName, result: &Reduction) {
        let (privacy, mut owners) = (self.0.privacy(), self.owners_of_step(name, None));
        let restricted = privacy.inquiry().restricted(owners.clone());
        if !restricted.is_empty() {
            result.values().for_each(|it| privacy.mark_object(it.digest(), &restricted));
        }
        owners.apply_settings();
        // A directory may yet become a project.
        if let Ok(thunk) = self.0.read_thunk(name) {
            owners.add_directory(thunk.spec().function.working_directory.as_str().as_ref());
            let inputs =
                thunk.spec().inputs.keys().filter_map(|it| Path::new(it.as_str()).parent());
            let mut inputs = Vec::from_iter(inputs.filter(|it| !is_of_system(it)));
            inputs.dedup();
            inputs.into_iter().take(DIRECTORIES_MAX).for_each(|it| owners.add_directory(it));
        }
        if let Some(run) = name_of_run(result).filter(|_| result.executor != Reduction::PRIVATE) {
            privacy.mark_object(run, &owners);
        }
    }

    /// Passes owners to the files of an output that is about to be written. Other files in its directory keep theirs.
    pub fn own_output(self, output: &OutputObject, path: &Path, owners: &Owners) {
        let mut inquiry = self.0.privacy().inquiry();
        let tree = matches!(output, OutputObject::Tree(_)).then(|| output.object());
        let mut left = vec![(path.to_owned(), tree)];
        while let Some((path, tree)) = left.pop() {
            let Some(Ok(tree)) = tree.map(|it| self.0.trees().read_tree(it)) else {
                inquiry.mark(&path, owners);
                continue;
            };
            left.extend(tree.entries().filter_map(|(name, entry)| match entry {
                TreeEntry::Directory(inner) => Some((path.join(name), Some(*inner))),
                TreeEntry::File { .. } => Some((path.join(name), None)),
                TreeEntry::Symlink(_) => None,
            }));
        }
    }

    /// Records that the results under a name, which is not that of a thunk, describe the project in a directory.
    pub fn own_results_of(self, name: ThunkName, directory: &Path) {
        let mut owners = self.0.privacy().inquiry().of_path(directory);
        owners.add_directory(directory);
        self.0.privacy().mark_object(name.digest(), &owners);
    }

    /// Removes the marks of files, objects and results that are gone.
    pub(crate) fn sweep_marks(self) -> Result<(), StoreError> {
        let mut used = Hashes::default();
        self.0.for_each_reduction(&mut |it| {
            name_of_run(&it).iter().chain([&it.thunk.digest()]).for_each(|it| used.add(&it.sha256));
        })?;
        let is_of_result = used.sorted();
        let is_used =
            |name: Digest| is_of_result(&name.sha256) || self.0.inner().layout.blob(name).exists();
        self.0.privacy().0.marks.sweep(is_used);
        self.0.privacy().0.made.records.sweep(is_used);
        Ok(())
    }
}

/// Returns a name that all variants of a result have in common.
pub(super) fn name_of_run(result: &Reduction) -> Option<Digest> {
    RunMark::of(result).map(|run| Digest::of(&run.0))
}

/// True if a tree has files or links, and its directories.
pub(super) type Outline = (bool, Vec<(String, ValueName)>);
