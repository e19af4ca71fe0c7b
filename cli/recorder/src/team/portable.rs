//! Observations in a form that another member can compare with its own files.
//!
//! | observed | compared |
//! |---|---|
//! | any path | relative to its [place](Places); no inode, owner or time |
//! | permissions | those of the owner, which no usual umask changes; all if an output may have got them |
//! | a program in `PATH` | the directory in which the search ends, whatever precedes it |
//! | a name that is missing above the project | in all directories above the other project |
//! | a compiled Python module | its source |
//! | a program of the project, a file of an installer, the loader's cache | by its [content] |

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::{OsStr, OsString};
use std::path::{Path, PathBuf};

use mesh_protocol::name::Digest;
use mesh_store::files;
use mesh_store::times::StatTime;
use serde::{Deserialize, Serialize};

use super::key::SharedKey;
use crate::model::change::{Change, Changes};
use crate::model::fact::{Evidence, Fact, Facts, HostDependency};
use crate::model::listing::{DIRECTORY, Names, digest_of, entries_of};
use crate::model::observation::{Access, Contents, Observation, Observations};
use crate::model::observed::Observed;
use crate::model::places::{Places, leaves};
use crate::model::system::{self, PYTHON_CACHE, is_package, source_of};
use crate::model::text::Text;
use crate::model::unshared::{Difference, Refusal, Unshareable};
use crate::programs::content::{self, Loaded, SEARCHED_BYTES_MAX};

const LOADER_CACHE: &str = "/etc/ld.so.cache";

/// Permissions of the owner.
const OF_OWNER: u32 = 0o700;

/// Digests of the properties of a member on which a result can depend, in the order of [`HostDependency`].
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Identity([Digest; 6]);

impl Identity {
    /// That of a member whose results depend on none of its properties.
    pub(super) const ANY: Self = Self([Digest { sha256: [0; 32], length: 0 }; 6]);

    pub(super) fn of(places: &Places) -> Self {
        let paths = |dependency| format!("{:?}", Vec::from_iter(places.of_dependency(dependency)));
        let read = |file| std::fs::read_to_string(file).unwrap_or_default();
        let user = rustix::process::geteuid();
        let name = read("/etc/passwd");
        let has_number = |line: &&str| line.split(':').nth(2) == Some(&user.as_raw().to_string());
        let properties = [
            paths(HostDependency::Path),
            paths(HostDependency::Home),
            format!("{:?}", (user, rustix::process::getegid(), name.lines().find(has_number))),
            user.is_root().to_string(),
            format!(
                "{:?}",
                (
                    read("/etc/machine-id"),
                    rustix::system::uname(),
                    std::thread::available_parallelism().ok()
                )
            ),
            format!("{:?}", places.programs),
        ];
        Self(properties.map(|text| Digest::of(text.as_bytes())))
    }

    pub(super) fn differs(&self, other: &Self, dependency: HostDependency) -> bool {
        self.0.get(dependency as usize) != other.0.get(dependency as usize)
    }
}

/// The portable form of some observations. Its paths have placeholders.
#[derive(Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) struct Part {
    /// The first evidence for each host dependency.
    pub(super) dependencies: BTreeMap<HostDependency, Text>,
    /// The facts that the check of its files and variables needs.
    pub(super) facts: Facts,
    pub(super) seen: BTreeMap<Vec<u8>, Seen>,
    /// Names that are missing above the project.
    pub(super) above: BTreeSet<OsString>,
    /// Programs that were searched in `PATH`, each with the directory that has it.
    pub(super) programs: BTreeMap<OsString, Vec<u8>>,
    /// A listing is the same with and without the cache of Python.
    pub(super) ignores_caches: bool,
}

#[derive(PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) enum Seen {
    /// An observation that has neither a place nor an inode.
    Same(Observation),
    Link(Vec<u8>),
    Entry(Entry),
}

/// A regular file or a directory.
#[derive(PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) struct Entry {
    kind: u8,
    /// Its permissions, as far as they are in the mask.
    mode: u32,
    mask: u32,
    access: Access,
    uses_times: bool,
    length: Option<u64>,
    modified: Option<StatTime>,
    content: Option<(Form, Digest)>,
}

/// Meaning of a digest.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
enum Form {
    /// All bytes of a file, or all names in a directory.
    Whole,
    Settings,
    Loaded,
    LoaderCache,
}

impl Part {
    /// Adds a host dependency for all tests.
    pub(super) fn depend_on(&mut self, dependency: HostDependency, evidence: Evidence) {
        self.dependencies.entry(dependency).or_insert_with(|| evidence.into());
    }
}

/// The facts about a run that decide how its files are compared.
#[derive(Default)]
struct FileFacts {
    loaded: BTreeSet<PathBuf>,
    read: BTreeSet<PathBuf>,
    wanted: BTreeSet<PathBuf>,
    /// Sources of the compiled Python modules that were read.
    modules: BTreeSet<PathBuf>,
    has_times: bool,
    /// The uses of [code](crate::model::code) decide whether an edit of a source matters.
    is_followed: bool,
}

impl SharedKey<'_> {
    /// Returns a path for a message: relative, if it is in the project.
    pub(super) fn shown(&self, path: &Path) -> PathBuf {
        let below = path.strip_prefix(self.places.root()).ok().filter(|it| *it != Path::new(""));
        below.unwrap_or(path).into()
    }

    /// Returns the portable form of observations that still hold, except at the paths of the command's `changes`;
    /// or the reason why they stay here.
    pub(super) fn export(
        &self,
        observed: &Observed,
        changes: &Changes,
    ) -> Result<Part, Unshareable> {
        let all = &observed.seen;
        let mut part = Part { ignores_caches: self.is_test, ..Part::default() };
        let facts = self.read_facts(observed, &mut part);
        if observed.facts.iter().any(|it| self.is_private(it)) {
            return Err(Unshareable::PrivateFile);
        }
        let modes = BTreeSet::from_iter(changes.values().filter_map(Change::own_mode));
        let names = BTreeSet::from_iter(all.keys().filter_map(|path| Path::new(path).file_name()));
        for (path, seen) in all.iter().map(|(path, seen)| (Path::new(path), seen)) {
            let seen = match seen {
                _ if system::is_python_cache(path) => continue,
                &Observation::Absent | &Observation::DENIED => {
                    self.export_absence(path, seen, &facts, &mut part);
                    continue;
                }
                // The way to a place is another one on each member.
                Observation::Link(_) | Observation::Entry { content: None, .. }
                    if self.places.leads_to_place(path) =>
                {
                    continue;
                }
                Observation::Link(text) => {
                    self.team.sharing.check_owners(path).map_err(Unshareable::of_error)?;
                    if leaves(self.places.root(), &path.with_file_name(text)) {
                        part.depend_on(HostDependency::Path, Evidence::LinkOut(self.shown(path)));
                    }
                    Seen::Link(self.places.encode(text))
                }
                Observation::Entry { found, .. } => {
                    let change = changes.get(path.as_os_str());
                    let mut entry = self.export_entry(
                        path,
                        seen,
                        change.is_none(),
                        (&facts, &names),
                        &mut part,
                    )?;
                    // `sed -i` and `chmod +x` derive new permissions from those of an input.
                    if change.and_then(Change::own_mode).is_some()
                        || found.kind != DIRECTORY && modes.contains(&found.mode)
                    {
                        (entry.mode, entry.mask) = (found.mode, u32::MAX);
                    }
                    Seen::Entry(entry)
                }
                Observation::Replaced { .. } | Observation::Special(..) => Seen::Same(seen.clone()),
            };
            part.seen.insert(self.places.encode(path.as_os_str()), seen);
        }
        Ok(part)
    }

    /// Returns true for a fact about the content of a file that other members may not see.
    fn is_private(&self, fact: &Fact) -> bool {
        matches!(fact, Fact::Code(file, _) | Fact::Left(file, Some(_))
            if file.exists() && self.team.sharing.check_content(file).is_err())
    }

    /// Adds the host dependencies and the searches among the facts to a part, and returns the others.
    fn read_facts(&self, observed: &Observed, part: &mut Part) -> FileFacts {
        let all = &observed.seen;
        let mut facts = FileFacts::default();
        for fact in observed.facts.iter().cloned() {
            match fact {
                Fact::Depends(HostDependency::Times, ..) => facts.has_times = true,
                Fact::Depends(dependency, text) => {
                    _ = part.dependencies.entry(dependency).or_insert(text)
                }
                Fact::Loaded(file) => drop(facts.loaded.insert(file)),
                Fact::Read(file) => drop(facts.read.insert(file)),
                Fact::Wanted(path) => drop(facts.wanted.insert(path)),
                Fact::Python => part.ignores_caches = true,
                Fact::Variable(_)
                | Fact::Code(..)
                | Fact::Followed
                | Fact::Inspected(_)
                | Fact::Left(..)
                | Fact::Date(_) => {
                    facts.is_followed |= fact == Fact::Followed;
                    part.facts.extend(self.places.encode_fact(&fact));
                }
                Fact::Ran(_)
                | Fact::Probed
                | Fact::VariablesSeen
                | Fact::AnyVariable
                | Fact::Environment(..)
                | Fact::Wrote(_)
                | Fact::Steady
                | Fact::Declared => {}
                Fact::Word(path) => {
                    let real = path.canonicalize().unwrap_or_else(|_| path.clone());
                    if !all
                        .keys()
                        .any(|seen| [&path, &real].iter().any(|it| Path::new(seen).starts_with(it)))
                    {
                        part.depend_on(HostDependency::Path, Evidence::AsText(self.shown(&path)));
                    }
                }
            }
        }
        for name in facts.wanted.iter().filter_map(|path| self.searched_name(path)) {
            let directory = self.search(name).1.map(|it| self.places.encode(it.as_os_str()));
            part.programs.extend(directory.map(|directory| (name.to_owned(), directory)));
        }
        let compiled = all
            .iter()
            .filter(|(_, seen)| matches!(seen, Observation::Entry { content: Some(_), .. }));
        facts.modules = compiled.filter_map(|(path, _)| source_of(path.as_ref())).collect();
        facts
    }

    /// Returns the name of the program for which a search in `PATH` looks at a path.
    fn searched_name<'p>(&self, path: &'p Path) -> Option<&'p OsStr> {
        path.file_name().filter(|_| self.places.programs.iter().any(|it| path.parent() == Some(it)))
    }

    /// Searches a program in `PATH`. Returns the paths that were tried in vain, and the directory that has it.
    fn search(&self, name: &OsStr) -> (Vec<PathBuf>, Option<PathBuf>) {
        let has_it = |file: &PathBuf| {
            file.is_file() && rustix::fs::access(file, rustix::fs::Access::EXEC_OK).is_ok()
        };
        let tried =
            self.places.programs.iter().map(|it| it.join(name)).take_while(|it| !has_it(it));
        let tried = Vec::from_iter(tried);
        let found = self.places.programs.get(tried.len()).and_then(|it| it.canonicalize().ok());
        (tried, found)
    }

    fn export_absence(&self, path: &Path, seen: &Observation, facts: &FileFacts, part: &mut Part) {
        if let Some((parent, name)) = path.parent().zip(path.file_name())
            && parent != self.places.root()
            && self.places.root().starts_with(parent)
            && !facts.wanted.iter().any(|wanted| wanted != path && wanted.starts_with(path))
        {
            part.above.insert(name.to_owned());
        }
        // Another member may have `~/.local`, but not the file that was wanted there.
        let wanted = facts.wanted.range(path.to_owned()..).take_while(|it| it.starts_with(path));
        let mut wanted = Vec::from_iter(wanted.map(PathBuf::as_path));
        wanted.extend(wanted.is_empty().then_some(path));
        for path in wanted {
            let searched = self.searched_name(path);
            if searched.is_none_or(|name| !part.programs.contains_key(name)) {
                // A search skips a closed directory as it skips a missing one.
                let seen = if searched.is_some() { Observation::Absent } else { seen.clone() };
                part.seen.insert(self.places.encode(path.as_os_str()), Seen::Same(seen));
            }
        }
    }

    fn export_entry(
        &self,
        path: &Path,
        seen: &Observation,
        is_there: bool,
        (facts, names): (&FileFacts, &BTreeSet<&OsStr>),
        part: &mut Part,
    ) -> Result<Entry, Unshareable> {
        let &Observation::Entry { found, access, uses_times, content, .. } = seen else {
            unreachable!("the caller passes entries")
        };
        let (is_file, is_module) = (found.kind != DIRECTORY, facts.modules.contains(path));
        let (store, sharing) = (&self.team.store, &self.team.sharing);
        let content = content.or_else(|| is_module.then(|| store.digest(path)).flatten());
        let is_allowed = match content {
            Some(_) => sharing.check_content(path).is_ok(),
            None => !is_file || access == Access::Kind || sharing.check_metadata(path).is_ok(),
        };
        if !is_allowed {
            return Err(Unshareable::PrivateFile);
        }
        if access == Access::Content && content.is_none() {
            part.depend_on(HostDependency::User, Evidence::Unreadable(self.shown(path)));
        }
        let is_loaded = facts.loaded.contains(path) && !facts.read.contains(path);
        let is_searched = is_file && is_there && content.is_some();
        let forms = [
            (path == LOADER_CACHE, Form::LoaderCache),
            (is_loaded, Form::Loaded),
            (true, Form::Settings),
        ];
        let mut forms = forms.into_iter().filter(|(applies, _)| *applies && is_searched);
        let relocated = forms.find_map(|(_, form)| Some((form, self.digest(path, form, names)?)));
        let is_of_project = path.starts_with(self.places.root()) && !is_package(path);
        if is_searched && is_of_project && relocated.is_none() && found.length <= SEARCHED_BYTES_MAX
        {
            // Another member would follow such a path to this project instead of its own.
            for dependency in
                self.places.named_in(&files::read(path, SEARCHED_BYTES_MAX).unwrap_or_default())
            {
                part.depend_on(dependency, Evidence::InFile(self.shown(path)));
            }
        }
        let may_be_edited = facts.is_followed && system::is_source(path);
        if is_searched && !may_be_edited && !seen.holds(path, store) {
            return Err(Unshareable::ChangedSince(self.shown(path)));
        }
        let has_length = is_file && access == Access::Metadata && content.is_none();
        let has_time = uses_times && facts.has_times && !is_module && !is_loaded;
        Ok(Entry {
            kind: found.kind,
            mode: found.mode & OF_OWNER,
            mask: OF_OWNER,
            access: if content.is_some() { Access::Content } else { access },
            uses_times: uses_times && !is_module,
            length: (has_length && content::of_settings(path, &self.places).is_none())
                .then_some(found.length),
            modified: has_time.then_some(found.modified),
            content: relocated.or(content.map(|digest| (Form::Whole, digest))),
        })
    }

    /// Returns the digest of a file in one of its forms. `names` are those of all observed files.
    fn digest(&self, file: &Path, form: Form, names: &BTreeSet<&OsStr>) -> Option<Digest> {
        match form {
            Form::Whole => self.team.store.digest(file),
            Form::Settings => content::of_settings(file, &self.places),
            Form::Loaded => Loaded::of(file, &self.places, &[]).map(|loaded| loaded.digest),
            Form::LoaderCache => content::of_loader_cache(file, |name| names.contains(name)),
        }
    }

    /// Returns the observations that the command would make here, if they are those of a part.
    pub(super) fn import(&self, part: &Part) -> Result<Observed, Refusal> {
        let differs = |path: &Path, how| Refusal::Differs(self.shown(path), how);
        let paths = part
            .seen
            .keys()
            .map(|path| self.places.decode(path).map(PathBuf::from).filter(|it| it.is_absolute()));
        let paths = paths.collect::<Option<Vec<_>>>();
        let paths = paths.ok_or(Unshareable::MissingInputPlace)?;
        let names = BTreeSet::from_iter(paths.iter().filter_map(|path| path.file_name()));
        let mut own = Observations::new();
        let facts = self.places.decode_facts(&part.facts).ok_or(Unshareable::MissingInputPlace)?;
        if facts.iter().any(|it| self.is_private(it)) {
            return Err(Unshareable::PrivateFile.into());
        }
        let is_followed = self.is_test && facts.contains(&Fact::Followed);
        for (name, directory) in &part.programs {
            let (tried, found) = self.search(name);
            if found.map(OsString::from) != self.places.decode(directory) {
                return Err(differs(name.as_ref(), Difference::Program));
            }
            own.extend(tried.into_iter().map(|path| (path.clone().into(), Observation::of(&path))));
        }
        let above = self.places.root().ancestors().skip(1);
        for path in above.flat_map(|above| part.above.iter().map(move |name| above.join(name))) {
            match Observation::of(&path) {
                Observation::Absent => own.insert(path.into(), Observation::Absent),
                _ => return Err(differs(&path, Difference::Exists)),
            };
        }
        // The files of the project differ most often.
        let mut all = Vec::from_iter(paths.iter().zip(part.seen.values()));
        all.sort_by_key(|(path, _)| system::owns(path) || is_package(path));
        for (path, seen) in all {
            let here = self.compare(path, seen, (part.ignores_caches, is_followed), &names);
            own.insert(path.into(), here.map_err(|how| differs(path, how))?);
        }
        Ok(Observed { seen: own, facts })
    }

    /// Returns this member's observation of a path if it corresponds to another one's, or else says how they differ.
    fn compare(
        &self,
        path: &Path,
        seen: &Seen,
        (ignores_caches, is_followed): (bool, bool),
        names: &BTreeSet<&OsStr>,
    ) -> Result<Observation, Difference> {
        let mut here = Observation::of(path);
        match (seen, &mut here) {
            (Seen::Same(Observation::Entry { .. }), _) => return Err(Difference::Content),
            // The home of another user may be closed.
            (Seen::Same(Observation::Absent), here) if *here == Observation::DENIED => {}
            (Seen::Same(same), _) if same.holds(path, &self.team.store) => return Ok(same.clone()),
            (Seen::Same(Observation::Absent), _) => return Err(Difference::Exists),
            (_, Observation::Absent) => return Err(Difference::Missing),
            (Seen::Link(text), Observation::Link(own)) if self.places.encode(own) == *text => {}
            (Seen::Entry(entry), Observation::Entry { found, access, uses_times, content, .. }) => {
                if (found.kind, found.mode & entry.mask) != (entry.kind, entry.mode) {
                    return Err(Difference::Permissions);
                }
                if entry.length.is_some_and(|length| length != found.length) {
                    return Err(Difference::Content);
                }
                if entry.modified.is_some_and(|time| time != found.modified) {
                    return Err(Difference::Time);
                }
                (*access, *uses_times) = (entry.access, entry.uses_times);
                if let Some((form, digest)) = entry.content {
                    // Otherwise a member could learn whether it has guessed the content.
                    self.team.sharing.check_content(path).map_err(|_| Difference::Private)?;
                    // The caller finds out whether an edit matters. Its status says nothing about that content.
                    if is_followed && form == Form::Whole && system::is_source(path) {
                        *content = Some(digest);
                        return Ok(here);
                    }
                    *content = match found.kind {
                        DIRECTORY => Some(
                            listing_like(path, digest, ignores_caches)
                                .ok_or(Difference::Entries)?,
                        ),
                        _ => self
                            .team
                            .store
                            .digest(path)
                            .filter(|_| self.digest(path, form, names) == Some(digest)),
                    };
                    content.ok_or(Difference::Content)?;
                }
            }
            _ => return Err(Difference::Content),
        }
        here.settle();
        Ok(here)
    }
}

/// Returns the digest of a directory's listing, if that corresponds to another one.
fn listing_like(directory: &Path, other: Digest, ignores_caches: bool) -> Option<Digest> {
    let mut entries = entries_of(directory).ok()?;
    if Names::agree(&entries, other) {
        return Some(other);
    }
    let own = digest_of(&entries);
    if entries.remove(OsStr::new(PYTHON_CACHE)).is_none() {
        entries.insert(PYTHON_CACHE.into(), DIRECTORY);
    }
    (ignores_caches && digest_of(&entries) == other).then_some(own)
}
