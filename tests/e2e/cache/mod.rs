//! Results that one member has built, and that others reuse.

mod archives;
mod copies;
mod debugging;
mod jobs_of_ci;
mod linters;
mod misses;
mod precompiled;
mod presence;
mod second_key;
mod seen_paths;
mod upgrades;
mod withdrawals;

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use mesh_tests::{Finished, MeshHome, Report, TestMesh, binary, finished, wait_until};
use serde_json::Value;
use tempfile::TempDir;

/// A directory with checkouts of projects.
struct Checkouts(TempDir);

impl Checkouts {
    fn new() -> Self {
        Self(TempDir::new().unwrap())
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().canonicalize().unwrap().join(name)
    }

    fn write<P: AsRef<str>, T: AsRef<str>>(
        &self,
        name: &str,
        files: impl IntoIterator<Item = (P, T)>,
    ) {
        fs::create_dir_all(self.path(name).join(".git")).unwrap();
        for (path, text) in files {
            let path = self.path(name).join(path.as_ref());
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text.as_ref()).unwrap();
        }
    }

    /// Creates a checkout with this many compiles, which all read `common.h`.
    fn units(&self, name: &str, count: usize) {
        let unit =
            |at| (format!("u{at}.c"), format!("#include \"common.h\"\nint u{at} = VALUE;\n"));
        self.write(name, (0..count).map(unit));
        let makefile = "all: $(patsubst %.c,%.o,$(wildcard *.c))\n";
        self.write(name, [("Makefile", makefile), ("common.h", "#define VALUE 1\n")]);
    }

    /// Returns a line of shell as a command of a user in a checkout.
    fn command(&self, user: &MeshHome, name: &str, line: &str) -> Command {
        let mut command = Command::new("sh");
        command.args(["-ec", line]).current_dir(self.path(name)).env_clear();
        let path =
            format!("{}:{}", binary().parent().unwrap().display(), std::env::var("PATH").unwrap());
        command.env("PATH", path).envs(user.variables()).env("HOME", self.path("home"));
        command
    }

    fn shell(&self, user: &MeshHome, name: &str, line: &str) -> Finished {
        finished(self.command(user, name, line).output().unwrap())
    }

    /// Runs a line that must succeed, and returns both of its streams.
    #[track_caller]
    fn said(&self, user: &MeshHome, name: &str, line: &str) -> String {
        self.shell(user, name, &format!("exec 2>&1; {line}")).ok()
    }

    /// Runs a line that writes the report `$REPORT`, and returns the numbers of steps that ran and that were reused.
    #[track_caller]
    fn counts(&self, user: &MeshHome, name: &str, line: &str) -> (u64, u64) {
        let report = self.path("report");
        self.shell(user, name, &format!("REPORT={}; {line}", report.display())).ok();
        let report = Report::read(&report);
        (report.executed, report.reused)
    }

    /// Builds a new checkout of [`Self::units`].
    #[track_caller]
    fn build_units(&self, user: &MeshHome, name: &str, count: usize) -> (u64, u64) {
        self.units(name, count);
        self.counts(user, name, MAKE)
    }
}

const ON_LOOPBACK: &str = "[join]\nlisten = [\"/ip4/127.0.0.1/tcp/0\"]\nmdns = false\n";

const MAKE: &str = "mesh build --report $REPORT -- make -s";

/// Starts members that take no work, so that only a copy brings them a result.
fn idle_members(count: usize) -> TestMesh {
    TestMesh::of((0..count).map(|_| MeshHome::new()).collect(), &["--slots", "0"])
}

/// Returns a new user whose nodes stay on loopback.
fn on_loopback() -> MeshHome {
    let user = MeshHome::new();
    fs::write(user.home().join("config.toml"), ON_LOOPBACK).unwrap();
    user
}

/// Returns the numbers of results that a node has, and that it has yet to send.
fn copies_of(user: &MeshHome) -> (u64, u64) {
    let status: Value = serde_json::from_str(&user.ok(["status", "--json"])).unwrap();
    let count = |key: &str| status["copies"][key].as_u64().unwrap();
    (count("kept"), count("waiting"))
}

#[track_caller]
pub(crate) fn wait_until_copied(user: &MeshHome) {
    wait_until("the copies", || {
        std::thread::sleep(std::time::Duration::from_millis(50));
        copies_of(user).1 == 0
    });
}
