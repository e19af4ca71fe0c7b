//! The owners of the files that Cargo has built.
//!
//! A file that a plain Cargo has built has no mark. Its dependency file lacks the crates that were linked into it and
//! the macros that have run, and the output of a build script has none. All of those were built in the same directory,
//! so each file there belongs to the owners of all sources that are listed there. So does each step that writes there,
//! because its options and variables may come from a build script.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use mesh_protocol::name::Digest;
use parking_lot::Mutex;

use super::marks::is_absence;
use super::owners::Owners;
use crate::times::{StatTime, is_stable, time_of};

/// Files that Cargo locks in the directory of a profile. Releases before 1.100 have only the second.
const LOCKS: [&str; 2] = [".cargo-build-lock", ".cargo-lock"];

/// Maximum size of a dependency file, in bytes.
const LIST_BYTES_MAX: u64 = 64 << 20;

/// Time after the announcement of a write in which a change of the file counts as that write.
const WRITE_TIME: Duration = Duration::from_secs(1);

/// Maximum number of announced writes, and of builds, that stay in memory.
const KNOWN_MAX: usize = 100_000;

/// Returns true for a directory such as `target/debug`.
pub fn is_cargo_profile(directory: &Path) -> bool {
    LOCKS.iter().any(|name| directory.join(name).exists())
}

/// Returns the profiles whose crates can have contributed to the files of a directory that Cargo has made.
pub(super) fn profiles_at(directory: &Path) -> Vec<PathBuf> {
    let places = match (directory.parent(), directory.file_name()) {
        // With `--target`, macros and build scripts are in the profile of the host.
        (Some(top), Some(name)) if is_cargo_profile(directory) => {
            vec![directory.to_owned(), top.with_file_name(name)]
        }
        // The pages of rustdoc contain the sources.
        (Some(top), Some(name)) if name == "doc" => vec![top.join("debug"), top.join("release")],
        _ => Vec::new(),
    };
    places.into_iter().filter(|it| is_cargo_profile(it)).collect()
}

/// Returns the directory of the package from which `cargo install --path` has made a program.
pub(super) fn package_of(program: &Path) -> Option<PathBuf> {
    let record = program.parent().filter(|it| it.ends_with("bin"))?.with_file_name(".crates.toml");
    let (text, name) = (std::fs::read_to_string(record).ok()?, program.file_name()?.to_str()?);
    text.split("(path+file://").skip(1).find_map(|entry| {
        let (package, programs) = entry.split_once(")\" = [")?;
        let has_program = programs.split_once(']')?.0.contains(&format!("\"{name}\""));
        has_program.then(|| package.replace("%20", " ").into())
    })
}

/// The listed sources of one profile.
#[derive(Debug)]
struct Survey {
    begun: SystemTime,
    /// Change time of the file for which it was made. The clock of a file system may be ahead of ours.
    cause: StatTime,
    /// Owners of the sources with absolute paths.
    owners: Owners,
    /// Sources whose paths are relative to the root of a workspace, and their owners for each root that was tried.
    relative: Vec<PathBuf>,
    by_root: HashMap<PathBuf, Owners>,
}

impl Survey {
    /// Returns true if it has the parts of a file with this change time. Those were listed before it was written.
    fn covers(&self, changed: StatTime) -> bool {
        changed <= self.cause || is_stable(changed, changed, self.begun)
    }
}

/// The profiles that this process has read from.
#[derive(Debug, Default)]
pub(super) struct Profiles {
    surveys: Mutex<HashMap<PathBuf, Survey>>,
    writes: Mutex<HashMap<PathBuf, SystemTime>>,
    /// Owners of those writes, by profile. They renew no survey.
    written: Mutex<HashMap<PathBuf, Owners>>,
    builds: Mutex<HashSet<Digest>>,
}

impl Profiles {
    /// Drops the surveys at the first call of a build, or if that is unknown. Cargo locks a profile only while it runs,
    /// so others may have written there since the last one, and settings may have changed.
    pub(super) fn enter_build(&self, build: Option<Digest>) {
        let mut builds = self.builds.lock();
        if builds.len() >= KNOWN_MAX {
            builds.clear();
        }
        if build.is_none_or(|it| builds.insert(it)) {
            self.surveys.lock().clear();
        }
    }

    /// Records that a file in a profile is about to get data of these owners.
    pub(super) fn announce_write(&self, (profile, file): (&Path, &Path), owners: &Owners) {
        self.written.lock().entry(profile.to_owned()).or_default().add(owners);
        let mut writes = self.writes.lock();
        if writes.len() >= KNOWN_MAX {
            writes.clear();
        }
        writes.insert(file.to_owned(), SystemTime::now());
    }

    fn is_announced(&self, file: &Path, changed: StatTime) -> bool {
        self.writes.lock().get(file).is_some_and(|at| time_of(changed) <= *at + WRITE_TIME)
    }

    /// Returns the owners of a file by the sources of a profile. The workspace has one of `roots`.
    pub(super) fn owners(
        &self,
        (profile, file): (&Path, &Path),
        roots: &[PathBuf],
        mut of_source: impl FnMut(&Path) -> Owners,
    ) -> Owners {
        let mut of_all = |sources: Vec<PathBuf>| {
            let mut sum = Owners::default();
            sources.iter().for_each(|it| _ = sum.add(&of_source(it)));
            sum
        };
        let changed = file.symlink_metadata().map_or_default(|it| (it.ctime(), it.ctime_nsec()));
        let mut surveys = self.surveys.lock();
        if surveys.get(profile).is_some_and(|it| !it.covers(changed))
            && !self.is_announced(file, changed)
        {
            surveys.remove(profile);
        }
        let survey = surveys.entry(profile.to_owned()).or_insert_with(|| {
            let (begun, sources) = (SystemTime::now(), sources_in(profile));
            let (absolute, relative) =
                sources.iter().flatten().cloned().partition(|it| it.is_absolute());
            let owners = sources.map_or_else(Owners::unknown, |_| of_all(absolute));
            Survey { begun, cause: changed, owners, relative, by_root: HashMap::new() }
        });
        let mut owners = self.written.lock().get(profile).cloned().unwrap_or_default();
        owners.add(&survey.owners);
        for root in roots {
            owners.add(survey.by_root.entry(root.clone()).or_insert_with(|| {
                let paths = survey.relative.iter().map(|it| root.join(it));
                of_all(paths.filter(|it| it.parent().is_some_and(Path::exists)).collect())
            }));
        }
        owners
    }
}

/// Returns the directories at and above some paths that may be the root of a workspace. No file of Cargo names it.
pub(super) fn roots_around<'a>(paths: impl Iterator<Item = &'a Path>) -> Vec<PathBuf> {
    let around = BTreeSet::from_iter(paths.flat_map(Path::ancestors));
    let is_root = |it: &&Path| it.is_absolute() && it.join("Cargo.toml").exists();
    around.into_iter().filter(is_root).map(Path::to_owned).collect()
}

/// Returns the sources in all dependency files of a profile, without Cargo's downloads; `None` if one cannot be read.
pub(super) fn sources_in(profile: &Path) -> Option<BTreeSet<PathBuf>> {
    let (mut sources, mut registries) = (BTreeSet::new(), HashMap::new());
    for list in lists_in(profile) {
        let bytes = match crate::files::read_followed(&list, LIST_BYTES_MAX) {
            Ok(bytes) => bytes,
            Err(error) if is_absence(&error) || list.is_dir() => continue,
            // A running build holds a lease on its placeholder, and marks the outputs of that step.
            Err(error) if error.kind() == std::io::ErrorKind::WouldBlock => continue,
            Err(_) => return None,
        };
        let text = String::from_utf8_lossy(&bytes).replace("\\ ", "\0");
        // All rules of a crate have the same prerequisites.
        let rules = text.lines().filter(|it| !it.starts_with('#'));
        let rules = BTreeSet::from_iter(rules.filter_map(|it| Some(it.split_once(' ')?.1)));
        for path in rules.into_iter().flat_map(|it| it.split(' ')).filter(|it| !it.is_empty()) {
            let path = path.replace('\0', " ");
            if !is_download(&path, &mut registries) {
                sources.insert(path.into());
            }
        }
    }
    Some(sources)
}

/// Returns the dependency files of a profile, also those of the compilers that build scripts have run.
fn lists_in(profile: &Path) -> Vec<PathBuf> {
    let (mut lists, mut left) = (Vec::new(), vec![profile.to_owned()]);
    while let Some(directory) = left.pop() {
        for entry in directory.read_dir().into_iter().flatten().flatten() {
            let path = entry.path();
            // Cargo's own directories may be links to another disk. Deeper links may form a cycle.
            let is_searched = match directory == profile {
                true => entry.file_name() != "incremental" && path.is_dir(),
                false => entry.file_type().is_ok_and(|it| it.is_dir()),
            };
            if is_searched {
                left.push(path);
            } else if path.extension().is_some_and(|it| it == "d" || it == "Po" || it == "Plo") {
                lists.push(path);
            }
        }
    }
    lists
}

/// A project may be named `registry` too, but Cargo marks its own as a cache.
fn is_download(path: &str, known: &mut HashMap<String, bool>) -> bool {
    path.split_once("/registry/src/").is_some_and(|(home, rest)| {
        let is_cache = || Path::new(home).join("registry/CACHEDIR.TAG").exists();
        // Crates include their README as `src/../README.md`.
        let mut depths = rest.split('/').scan(0, |depth, name| {
            *depth += i32::from(!matches!(name, "" | "." | "..")) - i32::from(name == "..");
            Some(*depth)
        });
        home.starts_with('/')
            && depths.all(|depth| depth >= 0)
            && *known.entry(home.to_owned()).or_insert_with(is_cache)
    })
}

#[cfg(test)]
mod tests {
    use std::fs::{self, File};

    use super::*;

    fn write(file: &Path, text: &str) {
        fs::create_dir_all(file.parent().unwrap()).unwrap();
        fs::write(file, text).unwrap();
    }

    fn named(source: &Path) -> Owners {
        Owners::project(source, false)
    }

    #[test]
    fn the_lists_of_all_crates_are_found_in_both_layouts_of_cargo() {
        for lists in [
            ["a.d", "build/b-3/script-3.d", "deps/b-2.d", "examples/c-4.d"],
            ["a.d", "build/b/2/out/b-2.d", "build/run/3/out/x/y/z.o.d", "examples/c.d"],
        ] {
            let profile = tempfile::tempdir().unwrap();
            let lists = lists.map(|it| profile.path().join(it));
            lists.iter().for_each(|it| write(it, ""));
            write(&profile.path().join("incremental/a/b.d"), "");
            std::os::unix::fs::symlink("..", profile.path().join("build/up")).unwrap();
            assert_eq!(BTreeSet::from_iter(lists_in(profile.path())), lists.into());
        }
    }

    #[test]
    fn a_profile_with_a_list_that_cannot_be_read_has_unknown_owners() {
        let profile = tempfile::tempdir().unwrap();
        let file = profile.path().join("app");
        let owners = || Profiles::default().owners((profile.path(), &file), &[], named);
        fs::create_dir(profile.path().join("conf.d")).unwrap();
        assert_eq!(owners(), Owners::default());
        File::create(profile.path().join("other.d")).unwrap().set_len(LIST_BYTES_MAX + 1).unwrap();
        assert_eq!(owners(), Owners::unknown());
    }

    #[test]
    fn only_the_registry_of_cargo_is_left_out_of_a_list() {
        let top = tempfile::tempdir().unwrap();
        write(&top.path().join("cargo/registry/CACHEDIR.TAG"), "");
        let paths = [
            "cargo/registry/src/a/src/lib.rs",
            "cargo/registry/src/a/src/../README.md",
            "cargo/registry/src/a/../../b.rs",
            "my work/registry/src/lib.rs",
        ]
        .map(|it| top.path().join(it));
        let words = paths.each_ref().map(|it| it.display().to_string().replace(' ', "\\ "));
        write(&top.path().join("debug/a.d"), &format!("a: {}\n", words.join(" ")));
        assert_eq!(
            sources_in(&top.path().join("debug")),
            Some(paths[2..].iter().cloned().collect())
        );
    }

    proptest::proptest! {
        #[test]
        fn a_download_is_a_path_that_the_kernel_resolves_within_the_registry(
            path in r"((a|a|\.|\.\.|)/){0,4}a"
        ) {
            let top = tempfile::tempdir().unwrap();
            let registry = top.path().canonicalize().unwrap().join("a/a/registry/src");
            write(&registry.with_file_name("CACHEDIR.TAG"), "");
            fs::create_dir_all(registry.join("a/a/a/a/a")).unwrap();
            let path = format!("{}/{path}", registry.display());
            let is_within = fs::canonicalize(&path).is_ok_and(|it| it.starts_with(&registry));
            assert_eq!(is_download(&path, &mut HashMap::new()), is_within, "{path}");
        }
    }

    proptest::proptest! {
        #[test]
        fn kept_surveys_give_the_owners_of_fresh_ones(
            builds in proptest::collection::vec((0..4u8, 0..4u8, 0..4usize), 1..6)
        ) {
            let (kept, profile) = (Profiles::default(), tempfile::tempdir().unwrap());
            for (number, (list, source, calls)) in builds.into_iter().enumerate() {
                write(&profile.path().join(format!("deps/{list}.d")), &format!("a: /{source} {source}\n"));
                // The settings of each build give a source other owners.
                let of_source = |it: &Path| named(&it.join(number.to_string()));
                let owners = |it: &Profiles| {
                    it.owners((profile.path(), "".as_ref()), &[profile.path().into()], of_source)
                };
                for _ in 0..calls {
                    kept.enter_build(Some(Digest::of(&number.to_le_bytes())));
                    assert_eq!(owners(&kept), owners(&Profiles::default()));
                }
            }
        }
    }

    #[test]
    fn a_survey_covers_its_own_file_also_if_that_is_from_the_future() {
        let (owners, relative, by_root) = Default::default();
        let begun = time_of((100, 1));
        let survey = Survey { begun, cause: (500, 1), owners, relative, by_root };
        assert_eq!([(50, 1), (500, 1), (500, 2)].map(|it| survey.covers(it)), [true, true, false]);
    }

    #[test]
    fn a_later_build_renews_the_survey_unless_its_file_was_announced() {
        let (profiles, profile) = (Profiles::default(), tempfile::tempdir().unwrap());
        let [watched, plain] = ["watched", "plain"].map(|it| profile.path().join(it));
        let owners = |file| profiles.owners((profile.path(), file), &[], named);
        assert_eq!(owners(&plain), Owners::default());
        write(&profile.path().join("deps/p-1.d"), "p: /p/lib.rs\n");
        write(&watched, "");
        let mut expected = named("/q".as_ref());
        profiles.announce_write((profile.path(), &watched), &expected);
        assert_eq!(owners(&watched), expected);
        write(&plain, "");
        expected.add(&named("/p/lib.rs".as_ref()));
        assert_eq!(owners(&plain), expected);
    }
}
