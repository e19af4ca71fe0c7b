//! Decides how each entry of the file system is created: as a copy, in a layer or by a mount.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::ops::Bound;

use mesh_protocol::limits;
use mesh_protocol::name::ValueName;
use mesh_protocol::path::AbsPath;
use mesh_protocol::thunk::{InputMode, ThunkSpec};
use mesh_protocol::tree::TreeEntry;
use mesh_watch::notify::proxy;

use super::devices::DeviceEdits;
use super::resolve::{PathResolver, relative, value};
use super::{
    COPY_FILE_BYTES, COPY_ROOT_ENTRIES, COPY_SELECTION, COPY_TREE, COPY_TWICE_BYTES, Entry, Layer,
    Lower, Mount, MountKind, PART_ENTRIES_MIN, PARTS_MAX, PlanError,
};
use crate::huge_pages;

// A larger file would be mounted from the store, which does not have it.
const _: () = assert!(huge_pages::CONTENTS[1].len() as u64 <= COPY_FILE_BYTES);

/// Directories that exist in every sandbox.
const DIRECTORIES: [(&str, Entry); 3] =
    [("/dev", Entry::Directory), ("/proc", Entry::Directory), ("/tmp", Entry::Temporary)];

/// Directories in which a thunk may name nothing, so that a job never sees a false `/proc`.
const RESERVED: [&str; 3] = ["/dev", "/proc", "/sys"];

/// Directories of installed programs. They are most of the inputs, and their owner rarely gets into a result.
const INSTALLED: [&str; 4] = ["/usr/", "/bin/", "/lib/", "/lib64/"];

struct LayerPlanner<'a> {
    resolver: &'a PathResolver<'a>,
    /// Entries that are created one by one, at their resolved paths.
    entries: BTreeMap<AbsPath, Entry>,
    /// Files that are mounted on stubs, and directories of copied trees that are mounted.
    mounts: BTreeMap<AbsPath, MountKind>,
    /// First path of each large file that is not part of a tree.
    first: BTreeMap<(ValueName, bool), AbsPath>,
    /// Total size of the files that are copied because they also have another path.
    twice_bytes: u64,
    /// Size of the inputs that may still be copied because a mount would have another owner.
    owned_bytes_left: u64,
    writable: BTreeSet<AbsPath>,
    /// Trees that are copied entry by entry.
    copied: BTreeSet<AbsPath>,
    /// Number of directories of copied trees that may still be mounted.
    parts_left: usize,
    /// Names of the mounted ones and of their files.
    in_parts: HashSet<ValueName>,
    /// Number of entries that those mounts save.
    saved_entries: usize,
    /// Share of each directory that is copied, in percent.
    copies: BTreeMap<ValueName, usize>,
}

#[derive(Default)]
struct TreeSize {
    entries: usize,
    bytes: u64,
    largest_bytes: u64,
    files: Vec<ValueName>,
}

pub(super) fn layout(
    spec: &ThunkSpec,
    resolver: &PathResolver<'_>,
    devices: &DeviceEdits,
    huge_pages: bool,
) -> Result<(Vec<Layer>, Vec<Mount>), PlanError> {
    let mut planner = LayerPlanner {
        resolver,
        entries: BTreeMap::new(),
        mounts: BTreeMap::new(),
        first: BTreeMap::new(),
        twice_bytes: 0,
        owned_bytes_left: owned_bytes(resolver.room_for_owned_copies(), spec),
        writable: BTreeSet::new(),
        copied: BTreeSet::new(),
        // Only for the steps of builds. Programs such as `find -xdev` would notice the mount points.
        parts_left: if spec.limits.only_outputs { PARTS_MAX } else { 0 },
        in_parts: HashSet::new(),
        saved_entries: 0,
        copies: BTreeMap::new(),
    };
    planner.outputs(spec)?;
    planner.inputs(spec)?;
    for (path, target) in &spec.symlinks {
        planner.insert_entry(resolver.entry(path)?, Entry::Symlink(target.clone()))?;
    }
    // Before the files: through a linked directory, a link can have the place of one.
    for (path, target) in &devices.links {
        let place = resolver.entry(path)?;
        planner.entries.remove(&place);
        planner.mounts.remove(&place);
        planner.insert_entry(place, Entry::Symlink(target.clone()))?;
    }
    for (path, file) in &devices.files {
        let place = resolver.entry(path)?;
        planner.entries.remove(&place);
        planner.insert_entry(place.clone(), Entry::Stub)?;
        planner.mounts.insert(place, MountKind::Host(*file));
    }
    let directories = spec.directories.iter().chain([&spec.function.working_directory]);
    for path in directories {
        planner.directory(resolver.directory(path)?, Entry::Directory)?;
    }
    planner.own_directories()?;
    if huge_pages && huge_pages::are_useful(spec) {
        planner.huge_pages()?;
    }
    planner.copy_trees(spec)?;
    planner.copies.iter().for_each(|(name, percent)| resolver.record_copy(*name, *percent));
    planner.finish()
}

/// Returns the total size of the inputs that may be copied for the sake of their owner. They leave the job most of its memory.
fn owned_bytes(room: u64, spec: &ThunkSpec) -> u64 {
    super::COPY_OWNED_BYTES.min(room.min(spec.limits.memory_bytes.unwrap_or(u64::MAX)) / 8)
}

impl LayerPlanner<'_> {
    /// Makes the directories of outputs writable, and outputs that are also inputs.
    fn outputs(&mut self, spec: &ThunkSpec) -> Result<(), PlanError> {
        for output in spec.outputs.values() {
            let place = self.resolver.entry(&output.path)?;
            let parent = place.parent().unwrap_or_else(AbsPath::root);
            check_reserved(&place)?;
            self.directory(parent.clone(), Entry::Directory)?;
            self.writable.insert(parent);
            if self.resolver.at.contains_key(&place) || spec.directories.contains(&output.path) {
                self.copied.insert(place.clone());
                self.writable.insert(place);
            }
        }
        // A tool may ignore a failed write. The file that it would have made there has to be noticed.
        if spec.limits.only_outputs {
            let place = self.resolver.directory(&spec.function.working_directory)?;
            self.directory(place.clone(), Entry::Directory)?;
            self.writable.insert(place);
        }
        Ok(())
    }

    fn inputs(&mut self, spec: &ThunkSpec) -> Result<(), PlanError> {
        let mut outputs = BTreeSet::new();
        for output in spec.outputs.values() {
            outputs.insert(self.resolver.entry(&output.path)?);
        }
        for (path, input) in &spec.inputs {
            if input.mode == InputMode::Tree {
                continue;
            }
            let (place, name) = (self.resolver.entry(path)?, value(&input.source)?);
            let executable = input.mode == InputMode::Executable;
            let writable = outputs.contains(&place);
            self.file(place, name, executable, writable)?;
        }
        Ok(())
    }

    /// Adds a file: nothing if a tree has the same file there, a copy if it is small or the job changes it,
    /// and a mount otherwise.
    fn file(
        &mut self,
        place: AbsPath,
        name: ValueName,
        executable: bool,
        writable: bool,
    ) -> Result<(), PlanError> {
        let same = TreeEntry::File { name, executable };
        if !writable && self.mounted_entry(&place)?.is_some_and(|(_, entry)| entry == same) {
            return check_reserved(&place);
        }
        let is_elsewhere = self.is_duplicate(&place, name, executable);
        let length = name.digest().length;
        if writable
            || is_elsewhere
            || length <= COPY_FILE_BYTES
            || self.copies_for_owner(&place, length)
        {
            let entry = Entry::File { value: name.digest(), executable, writable };
            return self.insert_entry(place, entry);
        }
        let what = MountKind::File { value: name.digest(), executable };
        self.insert_entry(place.clone(), Entry::Stub)?;
        match self.mounts.insert(place.clone(), what.clone()) {
            Some(other) if other != what => Err(PlanError::Conflict(place)),
            _ => Ok(()),
        }
    }

    /// Returns whether an input is copied so that it has the same owner as on other machines.
    fn copies_for_owner(&mut self, place: &AbsPath, bytes: u64) -> bool {
        // Through links, one place can have several names.
        if matches!(self.entries.get(place), Some(Entry::File { .. })) {
            return true;
        }
        let is_copied = bytes <= self.owned_bytes_left
            && !INSTALLED.iter().any(|it| place.as_str().starts_with(it));
        self.owned_bytes_left -= if is_copied { bytes } else { 0 };
        is_copied
    }

    /// Returns whether a large file has to be copied because it is already mounted at another path. Mounted
    /// twice, it would be one file with two names, and archives would contain a hard link. If the copies
    /// would exceed [`COPY_TWICE_BYTES`], it is mounted twice all the same.
    fn is_duplicate(&mut self, place: &AbsPath, name: ValueName, executable: bool) -> bool {
        let length = name.digest().length;
        if length <= COPY_FILE_BYTES {
            return false;
        }
        let first = self.first.entry((name, executable)).or_insert_with(|| place.clone());
        let is_first = first == place && !self.in_parts.contains(&name);
        if is_first || self.twice_bytes + length > COPY_TWICE_BYTES {
            return false;
        }
        self.twice_bytes += length;
        true
    }

    /// Returns the entry that a mounted (not copied) tree has at a place, and the path of that tree.
    fn mounted_entry(&self, place: &AbsPath) -> Result<Option<(&AbsPath, TreeEntry)>, PlanError> {
        self.resolver.lookup(place, |at| !self.copied.contains(at))
    }

    fn insert_entry(&mut self, place: AbsPath, entry: Entry) -> Result<(), PlanError> {
        check_reserved(&place)?;
        match self.entries.get(&place) {
            Some(other) if *other != entry => Err(PlanError::Conflict(place)),
            _ => {
                self.entries.insert(place, entry);
                Ok(())
            }
        }
    }

    fn directory(&mut self, place: AbsPath, entry: Entry) -> Result<(), PlanError> {
        check_reserved(&place)?;
        if place.is_root() || matches!(self.entries.get(&place), Some(Entry::Temporary)) {
            return Ok(());
        }
        match self.entries.insert(place.clone(), entry) {
            None | Some(Entry::Directory | Entry::Temporary) => Ok(()),
            Some(_) => Err(PlanError::NotADirectory(place)),
        }
    }

    fn own_directories(&mut self) -> Result<(), PlanError> {
        for (path, entry) in DIRECTORIES {
            let place: AbsPath = path.parse().map_err(|_| PlanError::Links(AbsPath::root()))?;
            match self.entries.insert(place.clone(), entry) {
                None | Some(Entry::Directory | Entry::Temporary) => {}
                Some(_) => return Err(PlanError::Reserved(place)),
            }
            if path == "/tmp" {
                self.writable.insert(place);
            }
        }
        Ok(())
    }

    /// Adds the files for huge pages, if there is room for all of them.
    fn huge_pages(&mut self) -> Result<(), PlanError> {
        let mut files = Vec::new();
        for (path, value) in huge_pages::files() {
            let place = path.parse().map_err(|_| PlanError::Links(AbsPath::root()))?;
            if !self.is_unused(&place)? {
                return Ok(());
            }
            files.push((place, Entry::File { value, executable: false, writable: false }));
        }
        self.entries.extend(files);
        Ok(())
    }

    /// Returns true if a file at this path would hide no input, and be neither in an output nor in a tree below `/`.
    fn is_unused(&self, place: &AbsPath) -> Result<bool, PlanError> {
        for outer in std::iter::successors(place.parent(), AbsPath::parent) {
            let in_tree = self.resolver.lookup(&outer, |_| true)?;
            if in_tree
                .is_some_and(|(at, it)| !at.is_root() || !matches!(it, TreeEntry::Directory(_)))
                || self.entries.get(&outer).is_some_and(|entry| !is_directory(entry))
                || self.writable.contains(&outer)
            {
                return Ok(false);
            }
        }
        Ok(!self.entries.contains_key(place)
            && !self.has_entries_below(place)
            && self.resolver.lookup(place, |_| true)?.is_none())
    }

    /// Copies the trees that are small and seldom used, and those that the job may change, inner ones first.
    fn copy_trees(&mut self, spec: &ThunkSpec) -> Result<(), PlanError> {
        let trees: Vec<_> = self.resolver.at.iter().map(|(at, name)| (at.clone(), *name)).collect();
        // One tree may have many paths, so all copies together are bounded. Other trees are mounted.
        let mut left = limits::THUNK_ENTRIES;
        let mut mounted = BTreeSet::new();
        // The tools of builds only read their trees, and so does the recorder of a watched run.
        let spares_trees = spec.limits.only_outputs
            || spec.function.environment.contains_key(proxy::CALLS_VARIABLE);
        for (at, name) in &trees {
            if at.is_root() && self.is_small_root(*name)? {
                self.copied.insert(at.clone());
            }
            if at.is_root() || self.copied.contains(at) {
                continue;
            }
            if self.owned_bytes_left > 0
                && let Some(size) = self.size_of(*name, COPY_TREE.entries.min(left))?
                && self.copies_for_owner(at, size.bytes)
            {
                left -= size.entries;
                self.copied.insert(at.clone());
                continue;
            }
            // A job can write to a copy there, but not to a mount. Its result must not depend on earlier jobs.
            let may_be_written =
                !spares_trees && at.ancestors().any(|it| self.writable.contains(it));
            let is_reused = self.resolver.is_reused(*name);
            // A tree at a second path is copied, so that its files do not look like hard links.
            if !may_be_written && is_reused && !self.has_entries_below(at) && mounted.insert(*name)
            {
                continue;
            }
            let bounds =
                if spec.limits.only_outputs && !is_reused { COPY_SELECTION } else { COPY_TREE };
            if let Some(size) = self.size_of(*name, bounds.entries)?
                && size.largest_bytes <= bounds.file_bytes
                && size.bytes <= bounds.bytes
                && let Some(rest) = left.checked_sub(size.entries)
            {
                left = rest;
                self.copied.insert(at.clone());
            }
        }
        // Trees that the job changes have to be copied, so they have a bound of their own.
        let mut left = 2 * limits::THUNK_ENTRIES;
        for (at, name) in trees.iter().rev() {
            if self.copied.contains(at) {
                let writable = self.writable.contains(at);
                self.copy_tree(at.clone(), *name, writable, at, &mut left)?;
            }
        }
        Ok(())
    }

    /// Returns true if the tree at `/` needs no overlay. It must have nothing where the job writes, because a mounted
    /// file cannot be removed, and nothing in the directories of the sandbox.
    fn is_small_root(&self, tree: ValueName) -> Result<bool, PlanError> {
        let reserved = Vec::from_iter(RESERVED.iter().filter_map(|path| path.parse().ok()));
        for place in self.writable.iter().chain(&reserved) {
            if self.resolver.lookup_in(tree, &AbsPath::root(), place)?.is_some() {
                return Ok(false);
            }
        }
        Ok(self.size_of(tree, COPY_ROOT_ENTRIES)?.is_some())
    }

    /// Returns the size of a tree, or `None` if it has too many entries, or permissions.
    fn size_of(&self, root: ValueName, entries_max: usize) -> Result<Option<TreeSize>, PlanError> {
        let (mut todo, mut size) = (vec![root], TreeSize::default());
        while let Some(name) = todo.pop() {
            let tree = self.resolver.tree(name)?;
            size.entries += 1 + tree.entries().len();
            if size.entries > entries_max || !tree.modes().is_empty() {
                return Ok(None);
            }
            for (_, entry) in tree.entries() {
                match entry {
                    TreeEntry::File { name, .. } => {
                        size.files.push(*name);
                        size.bytes = size.bytes.saturating_add(name.digest().length);
                        size.largest_bytes = size.largest_bytes.max(name.digest().length);
                    }
                    TreeEntry::Directory(name) => todo.push(*name),
                    _ => {}
                }
            }
        }
        Ok(Some(size))
    }

    fn copy_tree(
        &mut self,
        place: AbsPath,
        name: ValueName,
        writable: bool,
        root: &AbsPath,
        left: &mut usize,
    ) -> Result<(), PlanError> {
        if matches!(self.entries.get(&place), Some(entry) if !is_directory(entry)) {
            return Ok(());
        }
        self.entries.entry(place.clone()).or_insert(Entry::Directory);
        let tree = self.resolver.tree(name)?;
        let (left_before, saved_before) = (*left, self.saved_entries);
        for (component, entry) in tree.entries() {
            *left = left.checked_sub(1).ok_or_else(|| PlanError::TooLarge(root.clone()))?;
            let at = place.join(component).map_err(|_| PlanError::Links(place.clone()))?;
            if let TreeEntry::Directory(name) = entry {
                if writable || !self.mount_part(&at, *name, root)? {
                    self.copy_tree(at, *name, writable, root, left)?;
                }
                continue;
            }
            // Trees inside this one take precedence.
            let inner = self.mounted_entry(&at)?.is_some_and(|(tree, _)| tree.is_below(root));
            if inner || self.entries.contains_key(&at) || self.has_entries_below(&at) {
                continue;
            }
            let made = match entry {
                TreeEntry::Symlink(target) => Entry::Symlink(target.clone()),
                &TreeEntry::File { name, executable }
                    if root.is_root()
                        && !writable
                        && name.digest().length > COPY_FILE_BYTES
                        && !self.is_duplicate(&at, name, executable) =>
                {
                    let value = name.digest();
                    self.mounts.insert(at.clone(), MountKind::File { value, executable });
                    Entry::Stub
                }
                TreeEntry::File { name, executable } => {
                    Entry::File { value: name.digest(), executable: *executable, writable }
                }
                TreeEntry::Directory(_) => continue,
            };
            self.entries.insert(at, made);
        }
        let (copied, saved) = (1 + left_before - *left, self.saved_entries - saved_before);
        self.copies.insert(name, (100 * copied).div_ceil(copied + saved));
        Ok(())
    }

    /// Mounts a directory of the copied tree at `root` if many jobs have it, and nothing else is inside. Compiles
    /// seldom have the same headers, but often the same ones of a library, and the shared libraries of their compiler.
    /// Returns false if it has to be copied.
    fn mount_part(
        &mut self,
        at: &AbsPath,
        name: ValueName,
        root: &AbsPath,
    ) -> Result<bool, PlanError> {
        if self.parts_left == 0
            || !self.resolver.is_reused(name)
            || self.entries.get(at).is_some_and(|entry| *entry != Entry::Directory)
            || self.has_entries_below(at)
            || self.resolver.lookup(at, |tree| tree != root)?.is_some()
        {
            return Ok(false);
        }
        let Some(mut size) = self.size_of(name, COPY_SELECTION.entries)? else { return Ok(false) };
        // Equal files or directories in two mounts would have the same inode.
        size.files.push(name);
        let is_mounted = |it: &ValueName| {
            self.in_parts.contains(it)
                || self.first.range((*it, false)..=(*it, true)).next().is_some()
        };
        if size.entries < PART_ENTRIES_MIN || size.files.iter().any(is_mounted) {
            return Ok(false);
        }
        self.parts_left -= 1;
        self.saved_entries += size.entries - PART_ENTRIES_MIN;
        self.in_parts.extend(size.files);
        self.entries.insert(at.clone(), Entry::Directory);
        self.mounts.insert(at.clone(), MountKind::Tree(name));
        Ok(true)
    }

    fn finish(mut self) -> Result<(Vec<Layer>, Vec<Mount>), PlanError> {
        self.drop_redundant()?;
        let mut layers = vec![self.layer(AbsPath::root())?];
        let files = std::mem::take(&mut self.mounts).into_iter();
        let mut mounts: Vec<Mount> = files.map(|(at, what)| Mount { at, what }).collect();
        for (at, name) in &self.resolver.at {
            if at.is_root() || self.copied.contains(at) {
                continue;
            }
            let layer = self.layer(at.clone())?;
            let needed = layer.lower.len() > 1 || self.has_entries_below(at);
            let what = if needed {
                layers.push(layer);
                MountKind::Overlay(layers.len() - 1)
            } else {
                MountKind::Tree(*name)
            };
            mounts.push(Mount { at: at.clone(), what });
            self.entries.entry(at.clone()).or_insert(Entry::Directory);
        }
        if !layers[0].lower.is_empty() {
            mounts.push(Mount { at: AbsPath::root(), what: MountKind::Overlay(0) });
        }
        self.fill(&mut layers);
        let layered: BTreeSet<&AbsPath> = layers.iter().map(|layer| &layer.at).collect();
        // A mount would only keep files from being moved out of its directory.
        let is_all_writable = matches!(&layers[..], [root] if root.writable);
        for at in &self.writable {
            if !layered.contains(at) && !is_all_writable {
                mounts.push(Mount { at: at.clone(), what: MountKind::Writable });
            }
        }
        for (path, what) in [("/dev", MountKind::Devices), ("/proc", MountKind::Processes)] {
            let at = path.parse().map_err(|_| PlanError::Links(AbsPath::root()))?;
            mounts.push(Mount { at, what });
        }
        if mounts.len() > limits::SANDBOX_MOUNTS {
            return Err(PlanError::Mounts(limits::SANDBOX_MOUNTS));
        }
        mounts.sort_by(|a, b| a.at.components().cmp(b.at.components()));
        Ok((layers, mounts))
    }

    /// Drops directories and links that a mounted tree already has. Writable directories stay, because a job
    /// can only write to a directory that it owns.
    fn drop_redundant(&mut self) -> Result<(), PlanError> {
        let mut redundant = Vec::new();
        for (place, entry) in &self.entries {
            if !matches!(entry, Entry::Directory | Entry::Symlink(_)) {
                continue;
            }
            let same = match (entry, self.mounted_entry(place)?) {
                (Entry::Directory, Some((_, TreeEntry::Directory(_)))) => {
                    !self.writable.contains(place)
                }
                (Entry::Symlink(wanted), Some((_, TreeEntry::Symlink(target)))) => {
                    *wanted == target
                }
                _ => false,
            };
            redundant.extend(same.then(|| place.clone()));
        }
        for place in redundant {
            self.entries.remove(&place);
        }
        Ok(())
    }

    fn has_entries_below(&self, at: &AbsPath) -> bool {
        let prefix = [at.as_str().trim_end_matches('/'), "/"].concat();
        let later = (Bound::Excluded(prefix.as_str()), Bound::Unbounded);
        let is_below = |place: Option<&AbsPath>| place.is_some_and(|place| place.is_below(at));
        self.writable.contains(at)
            || is_below(self.writable.range::<str, _>(later).next())
            || is_below(self.entries.range::<str, _>(later).next().map(|(place, _)| place))
            || is_below(self.resolver.at.range::<str, _>(later).next().map(|(place, _)| place))
    }

    /// Returns a layer over the mounted trees that have a directory at `at`, inner trees first.
    fn layer(&self, at: AbsPath) -> Result<Layer, PlanError> {
        let mut lower = Vec::new();
        for (outer, &tree) in at.ancestors().filter_map(|it| self.resolver.at.get_key_value(it)) {
            if !self.copied.contains(outer)
                && let Some(TreeEntry::Directory(_)) = self.resolver.lookup_in(tree, outer, &at)?
            {
                lower.push(Lower { tree, below: relative(&at, outer).to_owned() });
            }
        }
        let writable = self.writable.contains(&at);
        Ok(Layer { at, lower, entries: BTreeMap::new(), writable })
    }

    /// Adds each entry to the innermost layer around it.
    fn fill(&self, layers: &mut [Layer]) {
        let places = layers.iter().enumerate().map(|(index, layer)| (layer.at.clone(), index));
        let places: BTreeMap<AbsPath, usize> = places.collect();
        for (place, entry) in &self.entries {
            if let Some((at, &index)) =
                place.ancestors().skip(1).find_map(|it| places.get_key_value(it))
            {
                layers[index].entries.insert(relative(place, at).to_owned(), entry.clone());
            }
        }
    }
}

fn is_directory(entry: &Entry) -> bool {
    matches!(entry, Entry::Directory | Entry::Temporary)
}

fn check_reserved(place: &AbsPath) -> Result<(), PlanError> {
    let inside = |reserved: &&str| place.components().next() == Some(&reserved[1..]);
    if RESERVED.iter().any(inside) {
        return Err(PlanError::Reserved(place.clone()));
    }
    Ok(())
}
