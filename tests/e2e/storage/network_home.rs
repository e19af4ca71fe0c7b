//! Homes and projects on a file system that lacks what NFS lacks: `RENAME_NOREPLACE`, `O_TMPFILE`,
//! clones, leases and extended attributes. bindfs stands in for it.

use std::fs;
use std::path::Path;
use std::process::Command;

use mesh_tests::{Finished, MeshHome, NodeProcess, finished, is_installed, skip};

/// Mounts bindfs on a directory, in a mount namespace that ends with the standard input.
const MOUNT: &str = r#"bindfs --xattr-none "$0" "$0"; echo mounted >&2; read -r _"#;

const MAKEFILE: &str = "prog: main.o libf.a\n\tcc -o $@ $^\nlibf.a: f.o\n\tar rcs $@ $^\n";

/// An ordinary user whose home is on bindfs. The project is in the home.
struct User {
    mesh: MeshHome,
    namespace: NodeProcess,
}

impl User {
    fn new() -> Option<Self> {
        if !is_installed("bindfs") {
            skip::missing("bindfs is not installed: run tests/prepare/setup");
            return None;
        }
        let mesh = MeshHome::ordinary()?;
        if fs::File::options().read(true).write(true).open("/dev/fuse").is_err() {
            skip::unable("this machine has no FUSE");
            return None;
        }
        let mut mount = Command::new("unshare");
        mount.args(["--mount", "--pid", "--fork", "--kill-child", "sh", "-ec", MOUNT]);
        mount.arg(mesh.home()).stdin(std::process::Stdio::piped());
        let mut namespace = NodeProcess::start(&mut mount);
        namespace.wait_for_line("mounted");
        Some(Self { mesh, namespace })
    }

    /// Returns a command that runs a shell script as the user, in the project.
    fn script(&self, script: &str) -> Command {
        let mut command = Command::new("nsenter");
        command.args(["--mount", "--target", &self.namespace.pid().to_string()]);
        command.args(["setpriv", "--reuid=65534", "--regid=65534", "--clear-groups"]);
        command.args(["--pdeathsig=KILL", "sh", "-ec"]);
        command.arg(format!(r#"mkdir -p "$MESH_HOME/p"; cd "$MESH_HOME/p"; {script}"#));
        let home = self.mesh.home();
        command.env_clear().env("MESH_HOME", home).stdin(std::process::Stdio::null());
        command.env("PATH", std::env::join_paths([home, Path::new("/usr/bin")]).unwrap());
        command
    }

    fn run(&self, script: &str) -> Finished {
        finished(self.script(script).output().unwrap())
    }

    /// Runs a script, checks its summary, and returns its output.
    #[track_caller]
    fn counts(&self, script: &str, summary: &str) -> String {
        let ran = self.run(script);
        assert!(ran.stderr.contains(summary), "{script}: {ran:?}");
        ran.ok()
    }
}

#[test]
fn builds_and_commands_run_and_are_reused() {
    let Some(user) = User::new() else { return };
    assert_eq!(user.run("stat -f -c %T .").ok(), "fuseblk");
    let sources = "echo 'int f(void) { return 7; }' >f.c; \
                   echo 'int f(void); int main(void) { return f(); }' >main.c";
    user.run(&format!("{sources}; printf '{MAKEFILE}' >Makefile; printf 'b\\na\\n' >in")).ok();
    user.counts("mesh make", "4 run, 0 reused, 0 local");
    user.counts("mesh make -B", "0 run, 4 reused, 0 local");
    // A failed build is rolled back, and leaves no hidden files.
    assert_eq!(user.run("echo int >f.c; mesh make").code, Some(2));
    assert_eq!(user.run("./prog").code, Some(7));
    assert_eq!(user.run("echo $(ls -A)").ok(), "Makefile f.c f.o in libf.a main.c main.o prog");

    let sort = "mesh run -i in -o sorted -- sort -o sorted in; cat sorted; rm sorted";
    assert_eq!(user.counts(sort, "1 run, 0 reused"), "a\nb");
    assert_eq!(user.counts(sort, "0 run, 1 reused"), "a\nb");
    let echo = "mesh xargs -k expr 1 + ::: 1 2";
    assert_eq!(user.counts(echo, "2 run, 0 reused"), "2\n3");
    assert_eq!(user.counts(echo, "0 run, 2 reused"), "2\n3");
    user.run("mesh store verify; mesh gc --clear").ok();
}

#[test]
fn a_node_works_for_another_member() {
    let Some(user) = User::new() else { return };
    let join = "mesh init; exec mesh join --no-mdns --listen /ip4/127.0.0.1/tcp/0";
    let mut node = NodeProcess::start(&mut user.script(join));
    node.wait_for_line("listening");
    let other = MeshHome::new();
    let mut other_node = NodeProcess::join(&other, &[&user.run("mesh invite").ok()]);
    other_node.wait_for_line("member of the mesh");
    let ran =
        other.run(["run", "--remote-only", "-i", "/usr/bin/expr", "--", "expr", "1", "+", "2"]);
    assert!(ran.stderr.contains("on 1 peer"), "{ran:?}");
    assert_eq!(ran.ok(), "3");
    user.run("mesh stop").ok();
    assert!(node.has_ended().is_some_and(|status| status.success()));
}
