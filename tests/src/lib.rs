//! The harness of the end-to-end tests: real `mesh` processes, each with its own home.

#![allow(clippy::expect_used)] // an error of the harness fails the test

mod build_scenario;
mod container;
mod faults;
mod fuzz;
mod load;
mod memory;
mod network;
mod node;
mod processes;
mod project;
mod random;
pub mod readme;
mod report;
mod reuse;
pub mod skip;
mod snapshot;
mod test_mesh;
mod timed;
mod trial;

use std::ffi::OsStr;
use std::io::Write;
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};
use std::sync::OnceLock;

pub use build_scenario::{BuildMode, BuildScenario, is_placeholder};
use container::Container;
pub use faults::{Chaos, Fault};
pub use fuzz::Fuzz;
use load::Load;
use mesh_protocol::disclosure::is_harmless;
pub use network::{Host, Network, Ports};
pub use node::{NodeProcess, PATIENCE};
pub use processes::{
    ProcessCounter, ProcessTree, Usage, commands_with_env, control_groups, descendants_named,
    end_env_processes, usage, wait_env_processes,
};
pub use project::{Built, Project, With, target};
pub use random::{Random, rounds};
pub use report::{Local, Report};
pub use reuse::{Exception, check_reuse};
pub use skip::is_installed;
pub use snapshot::{Differences, Snapshot};
pub use test_mesh::{PeerView, TestMesh, name, wait_until};
pub use timed::Timed;
pub use trial::{Sources, Trial};

/// One user of `mesh`: a home directory, removed on drop.
pub struct MeshHome {
    home: tempfile::TempDir,
    host: Option<Host>,
    /// Copy of `mesh` that runs as [`NOBODY`].
    other: Option<PathBuf>,
    /// Container for its node. Other commands run outside.
    container: Option<Container>,
    /// Its node has a root directory without any other program.
    has_empty_root: bool,
    load: Load,
}

/// Script that runs a program in a root with only itself, its libraries, its home and the files of the kernel.
const IN_EMPTY_ROOT: &str = r#"mount -t tmpfs -o mode=755 root /mnt; cd /mnt
cp -L --parents $(ldd "$0" | grep -o '/[^ ]*') .; : > mesh; mount --bind "$0" mesh
for kept in /dev /proc /sys "$MESH_HOME"; do mkdir -p ".$kept"; mount --rbind "$kept" ".$kept"; done
mount --move . /; exec /usr/sbin/chroot . /mesh "$@""#;

/// The ordinary user that root becomes.
const NOBODY: u32 = 65534;

/// The result of a finished command.
#[derive(Debug)]
pub struct Finished {
    /// Its exit code; `None` if a signal ended it.
    pub code: Option<i32>,
    /// The signal that ended it.
    pub signal: Option<i32>,
    /// Its standard output.
    pub stdout: String,
    /// Its standard error.
    pub stderr: String,
}

impl Default for MeshHome {
    fn default() -> Self {
        Self::new()
    }
}

/// Removes the variables of this machine that would keep a command from other members.
fn without_secrets(mut command: Command) -> Command {
    for (name, value) in std::env::vars_os() {
        if !is_harmless(&name.to_string_lossy(), &value.to_string_lossy())
            && !Path::new(&value).exists()
        {
            command.env_remove(name);
        }
    }
    command
}

impl MeshHome {
    /// Creates a user with an empty home.
    pub fn new() -> Self {
        let home = tempfile::tempdir().expect("a temporary directory can be made");
        Self {
            home,
            host: None,
            other: None,
            container: None,
            has_empty_root: false,
            load: Load::Idle,
        }
    }

    /// Creates an ordinary user with an empty home. Unless this process is root, it records a skipped test
    /// and returns `None`.
    pub fn ordinary() -> Option<Self> {
        if !rustix::process::geteuid().is_root() {
            skip::unable("only root can change to another user");
            return None;
        }
        let mut mesh = Self::new();
        std::os::unix::fs::chown(mesh.home(), Some(NOBODY), Some(NOBODY)).expect("root may chown");
        // Other users may have no access to the directory of the build.
        let own = mesh.home().join("mesh");
        std::fs::copy(binary(), &own).expect("a program can be copied");
        mesh.other = Some(own);
        Some(mesh)
    }

    /// Creates a user with an empty home, whose node runs in a container. Where that is not possible, it
    /// records a skipped test and returns `None`.
    pub fn contained() -> Option<Self> {
        if !rustix::process::geteuid().is_root() {
            skip::unable("only root can start a container with the files of this machine");
            return None;
        }
        if !skip::has_program("runc") {
            return None;
        }
        let Some(container) = Container::new() else {
            skip::unable("runc cannot start a container on this machine");
            return None;
        };
        Some(Self { container: Some(container), ..Self::new() })
    }

    /// Creates a user with an empty home on a host of a [`Network`].
    pub fn at(host: Host) -> Self {
        Self { host: Some(host), ..Self::new() }
    }

    /// Lets its node measure the load of this machine, and give way to real processes. The test belongs to the tier
    /// `load`, whose tests run alone.
    #[must_use]
    pub fn with_real_load(self) -> Self {
        Self { load: Load::Real, ..self }
    }

    /// Gives it an owner who is idle until [`Self::set_busy_cores`].
    #[must_use]
    pub fn with_owner(self) -> Self {
        let file = tempfile::NamedTempFile::new().expect("a temporary file can be made");
        Self { load: Load::Supplied(file.into_temp_path()), ..self }
    }

    /// Sets the number of cores that the owner of [`Self::with_owner`] keeps busy.
    pub fn set_busy_cores(&self, cores: u32) {
        let Load::Supplied(path) = &self.load else { panic!("this home has no owner") };
        std::fs::write(path, cores.to_string()).expect("the load can be written");
    }

    /// Returns the variables that its commands need.
    pub fn variables(&self) -> [(&'static str, &Path); 2] {
        [("MESH_HOME", self.home()), (load::VARIABLE, self.load.path())]
    }

    /// Returns its host, or `None` if it is on this machine itself.
    pub fn host(&self) -> Option<&Host> {
        self.host.as_ref()
    }

    /// Returns the home directory.
    pub fn home(&self) -> &Path {
        self.home.path()
    }

    /// Returns a command that runs `mesh` with these arguments.
    pub fn command<A: AsRef<OsStr>>(&self, arguments: impl IntoIterator<Item = A>) -> Command {
        let mut command = match &self.other {
            Some(own) => self.program(own),
            None => self.program(binary()),
        };
        command.args(arguments).envs(self.variables()).stdin(Stdio::null());
        command
    }

    /// Returns the same command, which is killed when the thread that starts it ends for any reason.
    pub fn command_with_parent<A: AsRef<OsStr>>(
        &self,
        arguments: impl IntoIterator<Item = A>,
    ) -> Command {
        if let Some(container) = &self.container {
            let arguments: Vec<String> = arguments
                .into_iter()
                .map(|argument| argument.as_ref().to_string_lossy().into_owned())
                .collect();
            return container.command(&binary(), &arguments, &self.variables());
        }
        let mut command = self.program("setpriv");
        command.args(["--pdeathsig", "KILL", "--"]);
        if self.has_empty_root {
            command.args(["unshare", "--mount", "sh", "-ec", IN_EMPTY_ROOT]);
        }
        command.arg(self.other.clone().unwrap_or_else(binary)).args(arguments);
        command.envs(self.variables()).stdin(Stdio::null());
        command
    }

    /// Returns a command that runs a line of shell in the container of [`Self::contained`].
    pub fn shell_in_container(&self, line: &str) -> Command {
        let container = self.container.as_ref().expect("the user has a container");
        let arguments = ["-ec".to_owned(), line.to_owned()];
        container.command(Path::new("/bin/sh"), &arguments, &self.variables())
    }

    fn program(&self, program: impl AsRef<OsStr>) -> Command {
        let mut command = match (&self.host, &self.other) {
            (Some(host), _) => return without_secrets(host.command(program)),
            (None, None) => return without_secrets(Command::new(program)),
            (None, Some(_)) => without_secrets(Command::new("setpriv")),
        };
        let user = NOBODY.to_string();
        command
            .args(["--reuid", &user, "--regid", &user, "--clear-groups", "--"])
            .arg(program.as_ref());
        command.env_remove("HOME").current_dir("/");
        command
    }

    /// Runs `mesh` and waits for it.
    pub fn run<A: AsRef<OsStr>>(&self, arguments: impl IntoIterator<Item = A>) -> Finished {
        finished(self.command(arguments).output().expect("mesh starts"))
    }

    /// Runs `mesh` with these bytes as its standard input.
    pub fn run_with<A: AsRef<OsStr>>(
        &self,
        arguments: impl IntoIterator<Item = A>,
        stdin: &[u8],
    ) -> Finished {
        let mut command = self.command(arguments);
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.spawn().expect("mesh starts");
        let mut pipe = child.stdin.take().expect("stdin is a pipe");
        std::thread::scope(|scope| {
            // mesh may exit before it has read everything.
            scope.spawn(move || pipe.write_all(stdin));
            finished(child.wait_with_output().expect("mesh ends"))
        })
    }

    /// Runs `mesh`, which must succeed, and returns its output without the last line break.
    #[track_caller]
    pub fn ok<A: AsRef<OsStr>>(&self, arguments: impl IntoIterator<Item = A>) -> String {
        self.run(arguments).ok()
    }
}

impl Finished {
    /// Returns the output of a command that must have succeeded, without the last line break.
    #[track_caller]
    pub fn ok(self) -> String {
        assert_eq!(self.code, Some(0), "{self:#?}");
        self.stdout.trim_end_matches('\n').to_owned()
    }
}

/// Returns the exit code, the signal and the text that a process left.
pub fn finished(output: Output) -> Finished {
    let text = |bytes: Vec<u8>| String::from_utf8_lossy(&bytes).into_owned();
    Finished {
        code: output.status.code(),
        signal: output.status.signal(),
        stdout: text(output.stdout),
        stderr: text(output.stderr),
    }
}

/// Set by [`use_optimised_binary`]. Each test has a process of its own.
static OPTIMISED: OnceLock<PathBuf> = OnceLock::new();

/// Returns the path of the `mesh` under test: usually the one that was built beside this test.
pub fn binary() -> PathBuf {
    OPTIMISED.get().cloned().unwrap_or_else(|| program_beside_tests("mesh"))
}

/// Lets the running test use the program of the packages. The test belongs to `optimised` in `tests/suite/tiers`.
pub fn use_optimised_binary() {
    let binary = target().join("optimised/mesh");
    assert!(binary.exists(), "{} is not built: run tests/run", binary.display());
    OPTIMISED.get_or_init(|| binary);
}

fn program_beside_tests(name: &str) -> PathBuf {
    let test = std::env::current_exe().expect("a process knows its file");
    let profile =
        test.ancestors().nth(5).expect("tests are in target/PROFILE/build/PACKAGE/HASH/out");
    let binary = profile.join(name);
    assert!(binary.exists(), "{} is not built: run tests/run", binary.display());
    binary
}
