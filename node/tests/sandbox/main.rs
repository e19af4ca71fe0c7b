//! Tests of the sandbox with real programs, as root and as an ordinary user.
//!
//! They have a `main` of their own, because the engine starts this program again as its launcher, and `main`
//! has to check for that first. `user::` runs a case as an ordinary user (as `nobody` if the tests run as root).
//! `root::` runs it as root, and `container::` with the container engine; both are skipped unless the tests run as
//! root. `mapped::` runs it as an ordinary user with mapped paths. Each case has a process of its own, so that it can count its children.
#![allow(missing_docs, clippy::unwrap_used)]

mod alike;
mod container;
mod hostile;
mod huge_pages;
mod inputs;
mod isolation;
mod lookups;
mod mapped;
mod mesh;
mod outputs;
mod termination;
mod warm;
mod world;

use std::os::unix::process::CommandExt;
use std::process::Command;

use libtest_mimic::{Arguments, Failed, Trial};
use mesh_protocol::thunk::Isolation;

/// One case: its name and its function.
type Case = (&'static str, fn());

const NOBODY: u32 = 65534;

/// Argument before the name of the one case that this process runs.
const CASE: &str = "--case";

fn main() {
    mesh_sandbox::run_launcher_if_asked();
    let cases = [
        isolation::CASES,
        inputs::CASES,
        outputs::CASES,
        termination::CASES,
        mesh::CASES,
        hostile::CASES,
        huge_pages::CASES,
        lookups::CASES,
        warm::CASES,
    ]
    .concat();
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    match arguments.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        [termination::VICTIM] => return termination::be_the_victim(),
        [CASE, wanted] => {
            let mut all =
                cases.iter().chain(container::CASES).chain(mapped::CASES).chain(alike::CASES);
            let case = all.find(|(name, _)| *name == wanted);
            return case.expect("a case of that name").1();
        }
        _ => {}
    }
    let root = rustix::process::geteuid().is_root();
    let mut trials = Vec::new();
    let shared = cases.iter().filter(|(name, _)| !container::DIFFERENT.contains(name));
    for &(name, _) in shared.chain(container::CASES) {
        let contained = move || run(name, None, Isolation::Container);
        trials.push(Trial::test(format!("container::{name}"), contained).with_ignored_flag(!root));
    }
    let shared = cases.iter().filter(|(name, _)| mapped::shares(name));
    for &(name, _) in
        shared.chain(mapped::CASES).chain(alike::CASES).filter(|_| cfg!(target_arch = "x86_64"))
    {
        let mapped = move || run(name, root.then_some(NOBODY), Isolation::Mapped);
        trials.push(Trial::test(format!("mapped::{name}"), mapped));
    }
    // Those of root, of Lambda and of a sandbox, and one without a name.
    for user in [0, 993, 1000, 54_321].into_iter().filter(|_| cfg!(target_arch = "x86_64")) {
        let mapped = move || run(alike::OF_ANY_USER, Some(user), Isolation::Mapped);
        trials.push(
            Trial::test(format!("root::mapped_as_user_{user}"), mapped).with_ignored_flag(!root),
        );
    }
    for (name, _) in cases {
        let as_root = move || run(name, None, Isolation::Sandbox);
        let as_user = move || run(name, root.then_some(NOBODY), Isolation::Sandbox);
        trials.push(Trial::test(format!("root::{name}"), as_root).with_ignored_flag(!root));
        trials.push(Trial::test(format!("user::{name}"), as_user));
    }
    libtest_mimic::run(&Arguments::from_args(), trials).exit();
}

/// Runs one case in a process of its own, as `user` or as the current one.
fn run(name: &str, user: Option<u32>, isolation: Isolation) -> Result<(), Failed> {
    let mut command = Command::new("/proc/self/exe");
    command.args([CASE, name]).current_dir("/").env(world::ISOLATION, isolation.to_string());
    if let Some(user) = user {
        command.uid(user).gid(user).env_remove("TMPDIR");
    }
    let output = command.output()?;
    if output.status.success() {
        // The cases print the names of their checks.
        print!("{}", String::from_utf8_lossy(&output.stdout));
        return Ok(());
    }
    let errors = String::from_utf8_lossy(&output.stderr);
    Err(format!("{}\n{errors}", output.status).into())
}
