//! Files that other members may read and change. A dishonest one can claim that its command needs any of them.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, LazyLock};

use mesh_protocol::disclosure::Rule;
use mesh_protocol::name::Digest;
use mesh_store::Store;
use mesh_store::privacy::Cleared;
use mesh_store::privacy::{
    self, Inquiry, Naming, Owners, Privacy, has_credentials, has_secret_name,
};
use mesh_watch::walk::Walk;
use parking_lot::Mutex;

use super::permissions::is_closed_on_purpose;
use crate::model::command::RecordedCommand;
use crate::model::only_here::OnlyHere;
use crate::model::system;
use crate::os::project::root_of;
use crate::programs::table::CONDA_RECORDS;

/// Directories of the system with files that no package has installed, and that programs read.
const CONFIGURATION: &[&str] = &["/etc", "/var/cache/fontconfig"];

/// Variables with directories of libraries.
const LIBRARY_VARIABLES: [&str; 7] = [
    "CLASSPATH",
    "JAVA_HOME",
    "LD_LIBRARY_PATH",
    "NODE_PATH",
    "PERL5LIB",
    "PYTHONPATH",
    "RUSTUP_HOME",
];

/// Names beside the directory of a program that belong to its installation.
const INSTALLATION: &[&str] = &["lib", "lib64", "libexec", "include", "pyvenv.cfg"];

/// Further parts of an environment of conda. The rest of `etc` and its records may have variables of the user.
const OF_CONDA: &str = "compiler_compat etc/fonts fonts plugins sbin share ssl aarch64-conda-linux-gnu x86_64-conda-linux-gnu";

/// Directory with the programs of a version manager, such as pyenv. It has everything else beside it.
const SHIMS: &str = "shims";

/// Rules about the files that leave this machine, and those that come back. All paths are without links.
#[derive(Clone, Debug)]
pub(crate) struct Sharing {
    /// Working directory of the command.
    directory: PathBuf,
    home: Option<PathBuf>,
    project: Option<PathBuf>,
    /// Directories of installed programs. Their files are sent if everybody on this machine may read them.
    software: Vec<PathBuf>,
    /// Other directories to which the same applies.
    readable: Vec<PathBuf>,
    /// Paths in the words of the command, to which the same applies. They need not exist.
    pub(crate) mentioned: Vec<PathBuf>,
    /// Files that the user has named one by one. They are sent even if they are private.
    named: Vec<PathBuf>,
    /// Directories that the user has released, without the private files in them.
    shared: Vec<PathBuf>,
    pub(crate) rule: Arc<Rule>,
    privacy: Privacy,
    inquiry: Arc<Mutex<Inquiry>>,
    /// Owners of the directory of the command, and of the paths in its words.
    owners: Owners,
    /// True if they apply to results for the team, which no named private file may have entered.
    is_for_results: bool,
}

/// Returns the user's home directory. getpwuid(3) would load modules of NSS, which crash a static program.
fn user_home() -> Option<PathBuf> {
    std::env::var_os("HOME").filter(|it| !it.is_empty()).map(PathBuf::from).or_else(|| {
        let user = rustix::process::getuid().as_raw().to_string();
        // Only getent(1) knows the users of a directory service.
        let asked = std::process::Command::new("getent").args(["passwd", &user]).output();
        let users = asked.map(|it| it.stdout).or_else(|_| std::fs::read("/etc/passwd")).ok()?;
        String::from_utf8_lossy(&users).lines().find_map(|line| {
            let mut fields = line.split(':');
            fields.nth(2).filter(|it| *it == user).and(fields.nth(2)).map(PathBuf::from)
        })
    })
}

/// Result of [`user_home`].
static HOME: LazyLock<Option<PathBuf>> = LazyLock::new(user_home);

impl Sharing {
    /// Returns the rules for commands in `directory`. `shared` is what the user has released.
    pub(crate) fn new(
        store: &Store,
        directory: &Path,
        shared: &[PathBuf],
        rule: Arc<Rule>,
    ) -> Self {
        let shared = shared.iter().filter_map(|path| directory.join(path).canonicalize().ok());
        let (mut shared, mut named): (Vec<_>, Vec<_>) = shared.partition(|place| place.is_dir());
        shared.iter().for_each(|it| privacy::name(it, Naming::Directory));
        named.iter().for_each(|it| privacy::name(it, Naming::Exact));
        named.extend(rule.public.iter().filter(|it| it.is_file()).cloned());
        shared.extend(rule.public.iter().filter(|it| it.is_dir() && has_secret_name(it)).cloned());
        let software = system::DIRECTORIES.iter().filter(|it| !CONFIGURATION.contains(it));
        let mut rules = Self {
            directory: directory.to_owned(),
            home: HOME.as_ref().and_then(|home| home.canonicalize().ok()),
            software: software.map(PathBuf::from).collect(),
            readable: CONFIGURATION.iter().map(PathBuf::from).collect(),
            project: None,
            mentioned: Vec::new(),
            named,
            shared,
            rule,
            privacy: store.privacy().clone(),
            inquiry: Arc::new(store.privacy().inquiry().into()),
            owners: Owners::default(),
            is_for_results: false,
        };
        rules.project = [root_of(directory), directory.to_owned()]
            .into_iter()
            .find(|it| rules.is_particular(it));
        rules.readable.extend(rules.project.clone());
        let paths =
            |name| Vec::from_iter(std::env::var_os(name).iter().flat_map(std::env::split_paths));
        paths("PATH").iter().for_each(|programs| rules.add_installation(&directory.join(programs)));
        LIBRARY_VARIABLES.into_iter().flat_map(paths).for_each(|it| rules.add_library(&it));
        rules
    }

    /// Returns the same rules, with the settings of projects as they are now.
    pub(crate) fn refreshed(&self) -> Self {
        Self { inquiry: Arc::new(self.privacy.inquiry().into()), ..self.clone() }
    }

    /// Returns the rules for the results that a team shares.
    pub(crate) fn for_results(self) -> Self {
        Self { is_for_results: true, ..self }
    }

    /// Records that the words of a command come from the user, and so release the private files that they name.
    pub(crate) fn trust_words(&self, command: &RecordedCommand) {
        command.name_files(&mut self.inquiry.lock());
    }

    /// Adds the files that the words of a command name, and the installations of its programs.
    pub(crate) fn for_command(&self, command: &RecordedCommand, is_test: bool) -> Self {
        let mut rules = Self { directory: command.directory.clone(), ..self.clone() };
        let mut inquiry = self.privacy.inquiry();
        rules.owners = command.owners(&mut inquiry);
        let typed = command.typed_paths().filter_map(|path| path.canonicalize().ok());
        rules.named.extend(typed.filter(|path| path.is_file()));
        // The driver of a test runner is a word with thousands of parts, and a test creates none of them.
        let paths = command.mentioned_paths();
        for path in paths.filter(|path| !is_test || path.exists()) {
            rules.add_mention(&path);
            if path.exists() {
                rules.owners.add(&inquiry.of_path(&path).projects());
            }
        }
        Self { inquiry: Arc::new(inquiry.into()), ..rules }
    }

    /// Checks that the projects of the command let it leave.
    pub(crate) fn check_command(&self) -> Result<Cleared, OnlyHere> {
        self.check(|_| self.owners.clone())
    }

    /// Checks the same for a path. To name a file lifts no restriction of its project.
    pub(crate) fn check_owners(&self, path: &Path) -> Result<Cleared, OnlyHere> {
        self.check(|inquiry| inquiry.of_path(path).projects())
    }

    /// Checks the same for a link, and that it is not private. Nothing else may show that its target is.
    pub(crate) fn check_link(&self, link: &Path) -> Result<Cleared, OnlyHere> {
        self.check(|inquiry| inquiry.of_link(link))
    }

    /// Checks the projects of everything at or below a path.
    pub(crate) fn check_owners_below(&self, path: &Path) -> Result<Cleared, OnlyHere> {
        self.check(|inquiry| inquiry.projects_at(path))
    }

    /// Checks that files are not private, and were not made from private ones.
    pub(super) fn check_origins(&self, files: &[&Path]) -> Result<Cleared, OnlyHere> {
        self.check(|inquiry| {
            let mut owners = Owners::default();
            files.iter().for_each(|it| _ = owners.add(&inquiry.of_path(it)));
            owners
        })
    }

    fn check(&self, find: impl FnOnce(&mut Inquiry) -> Owners) -> Result<Cleared, OnlyHere> {
        let mut inquiry = self.inquiry.lock();
        let owners = find(&mut inquiry);
        let checked = if self.is_for_results {
            inquiry.check_result(&owners)
        } else {
            inquiry.check(&owners, false)
        };
        checked.map_err(OnlyHere::of_error)
    }

    /// Checks that an object was not made from something that stays here.
    pub(super) fn check_object(&self, name: Digest) -> Result<Cleared, OnlyHere> {
        self.check(|_| self.privacy.of_object(name))
    }

    /// Gives an object the owners of a file with its content, instead of those of what else had that content.
    pub(super) fn own_object(&self, name: Digest, file: &Path) {
        let mut inquiry = self.inquiry.lock();
        let owners = inquiry.of_path(file);
        self.privacy.mark_object(name, &inquiry.restricted(owners));
    }

    /// Checks that no link on a path has the name of a private file or is in a private directory, unless the user has
    /// released the place where it ends.
    pub(super) fn check_links(
        &self,
        path: &Path,
        place: &Path,
        is_private_directory: impl Fn(&Path) -> bool,
    ) -> Result<(), OnlyHere> {
        let is_named = |link: &Path| {
            let mut released = self.named.iter().chain(&self.shared);
            link.canonicalize().is_ok_and(|end| released.any(|it| *it == end || it == place))
        };
        let mut walk = Walk::new(path);
        while walk.advance() {
            let Ok(text) = walk.here().read_link() else { continue };
            let link = walk.here();
            if (has_secret_name(link) || link.parent().is_some_and(&is_private_directory))
                && !is_named(link)
            {
                return Err(OnlyHere::PrivateFile(link.into()));
            }
            walk.follow(&text).map_err(OnlyHere::of_error)?;
        }
        Ok(())
    }

    fn add_mention(&mut self, path: &Path) {
        let absent = || Some(path.parent()?.canonicalize().ok()?.join(path.file_name()?));
        let Some(place) = path.canonicalize().ok().or_else(absent) else { return };
        if place.is_file() {
            [path, &place]
                .iter()
                .filter_map(|it| it.parent())
                .for_each(|it| self.add_installation(it));
        }
        // A word such as `..` names no particular file.
        if self.is_particular(&place)
            && !self.directory.starts_with(&place)
            && (place == path
                || self.check_links(path, &place, |it| self.has_private_way(it, None)).is_ok())
        {
            self.mentioned.push(place);
        }
    }

    /// Adds a directory of programs with their libraries, such as those of a virtual environment.
    fn add_installation(&mut self, programs: &Path) {
        let Ok(programs) = programs.canonicalize() else { return };
        let Some(prefix) = programs
            .parent()
            .filter(|_| !self.is_software(&programs) && !self.software.contains(&programs))
        else {
            return;
        };
        if programs.ends_with(SHIMS) && self.is_particular(prefix) {
            self.software.push(prefix.to_owned());
        } else if programs.ends_with("bin") {
            self.software.extend(INSTALLATION.iter().map(|name| prefix.join(name)));
            self.software.push(programs.clone());
            if prefix.join(CONDA_RECORDS).is_dir() {
                self.software.extend(OF_CONDA.split(' ').map(|name| prefix.join(name)));
            }
            editable_packages(prefix).iter().for_each(|it| self.add_library(it));
            if programs.join("rustup").exists() {
                self.add_library(&prefix.with_file_name(".rustup"));
            }
            // A virtual environment links to its interpreter.
            if let Ok(python) = programs.join("python").canonicalize() {
                self.add_installation(python.parent().unwrap_or(&programs));
            }
        }
    }

    fn add_library(&mut self, path: &Path) {
        let place =
            self.directory.join(path).canonicalize().ok().filter(|it| self.is_particular(it));
        self.readable.extend(place);
    }

    /// Returns false for directories that contain all kinds of files: the home, temporary ones, and those around them.
    pub(super) fn is_particular(&self, place: &Path) -> bool {
        let general = ["/tmp", "/var/tmp", "/home"].map(Path::new);
        !general.into_iter().chain(self.home.as_deref()).any(|it| it.starts_with(place))
    }

    /// Returns true for a file of an installed program.
    pub(crate) fn is_software(&self, place: &Path) -> bool {
        // A project may be in `/opt`, and a virtual environment in a project.
        let project = self.project.as_ref().filter(|it| place.starts_with(it));
        self.software
            .iter()
            .any(|root| place.starts_with(root) && project.is_none_or(|it| !it.starts_with(root)))
    }

    /// Checks that the bytes of a file, or the names in a directory, may be sent.
    pub(crate) fn check_content(&self, place: &Path) -> Result<Cleared, OnlyHere> {
        self.check_owners(place)?;
        let is_private = |at: &Path| self.is_closed(at) || has_secret_name(at);
        let is_open = |root: &PathBuf| {
            let mut inside = place.ancestors().take_while(|at| at != root);
            place.starts_with(root) && !inside.any(is_private)
        };
        // Words of the command can be parts of a script, and so name nothing one by one.
        let is_open_itself = |root: &PathBuf| {
            is_open(root) && (place != root || !is_private(root)) && !has_secret_name(root)
        };
        // A mention opens no private directory.
        let is_outside = self.project.as_ref().is_none_or(|it| !place.starts_with(it));
        let mentioned = self
            .mentioned
            .iter()
            .filter(|it| is_outside && place.starts_with(it) && !self.has_private_way(it, None));
        let mut roots = self.software.iter().chain(&self.readable).chain(mentioned);
        let is_named = place == self.directory || self.named.iter().any(|it| it == place);
        let is_released = self.shared.iter().any(is_open) || roots.any(is_open_itself);
        if is_named || is_released && !has_credentials(place) {
            return self.check_origins(&[place]);
        }
        Err(OnlyHere::PrivateFile(place.into()))
    }

    /// Checks the same for a declared input of an action, which need not be in the project. The permissions of the
    /// directories above `root` do not count.
    pub(super) fn check_declared(
        &self,
        place: &Path,
        root: Option<&Path>,
    ) -> Result<Cleared, OnlyHere> {
        let refusal = match self.check_content(place) {
            Ok(cleared) => return Ok(cleared),
            Err(refusal) => refusal,
        };
        if self.has_private_way(place, root) || has_credentials(place) {
            Err(refusal)
        } else {
            self.check_origins(&[place])
        }
    }

    /// Returns true if a place or a directory around it is private. The home and what is around the working directory do
    /// not count, nor do the permissions above `root`.
    fn has_private_way(&self, place: &Path, root: Option<&Path>) -> bool {
        let is_private = |at: &Path| {
            has_secret_name(at) || root.is_none_or(|it| at.starts_with(it)) && self.is_closed(at)
        };
        place
            .ancestors()
            .take_while(|at| self.is_particular(at) && !self.directory.starts_with(at))
            .any(is_private)
    }

    fn is_closed(&self, place: &Path) -> bool {
        place.symlink_metadata().is_ok_and(|it| is_closed_on_purpose(place, it.mode(), &self.rule))
    }

    /// Checks that the size, owner and times of a file may be sent.
    pub(crate) fn check_metadata(&self, file: &Path) -> Result<Cleared, OnlyHere> {
        match file.parent().map(|directory| self.check_content(directory)) {
            Some(Ok(cleared)) => Ok(cleared),
            _ => self.check_content(file),
        }
    }

    /// Returns true if a member may create a link. A later command that names the link also names its target, so that
    /// has to be something that this one names and may read.
    pub(crate) fn may_link(&self, place: &Path, target: &OsStr) -> bool {
        let target = place.with_file_name(target);
        self.mentioned.contains(&target) && self.check_content(&target).is_ok()
    }

    /// Returns true if a member may change a path that no earlier run has changed. It may create what the words name,
    /// and new files in the project below the working directory. It may replace only files there that the words name.
    pub(crate) fn may_change(&self, place: &Path) -> bool {
        let is_visible_in = |directory: &PathBuf| {
            let below = place.strip_prefix(directory);
            below.is_ok_and(|below| !below.iter().any(|step| step.as_bytes().starts_with(b".")))
        };
        let is_near = self.is_particular(&self.directory) && is_visible_in(&self.directory);
        match place.symlink_metadata() {
            _ if system::is_python_cache(place) => is_near,
            Ok(_) => {
                place.starts_with(&self.directory) && self.mentioned.iter().any(|it| it == place)
            }
            Err(_) => is_near || !system::owns(place) && self.mentioned.iter().any(is_visible_in),
        }
    }
}

/// Returns the directories that `.pth` files add to an installation of Python (`pip install -e`).
fn editable_packages(prefix: &Path) -> Vec<PathBuf> {
    let entries = |directory: PathBuf| {
        directory.read_dir().into_iter().flatten().flatten().map(|it| it.path())
    };
    let files =
        entries(prefix.join("lib")).flat_map(|version| entries(version.join("site-packages")));
    let files = files.filter(|file| file.extension().is_some_and(|it| it == "pth"));
    let texts = Vec::from_iter(files.filter_map(|file| std::fs::read_to_string(file).ok()));
    texts
        .iter()
        .flat_map(|text| text.lines())
        .filter(|line| line.starts_with('/'))
        .map(PathBuf::from)
        .collect()
}
