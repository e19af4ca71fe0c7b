//! `mesh forget` and `--no-cache` withdraw a result from all members.

use mesh_tests::{MeshHome, TestMesh, wait_until};

use super::{Checkouts, idle_members, wait_until_copied};

/// A command that its user has wrongly declared repeatable.
const DRAW: &str = "sh -c 'echo drawn$$drawn > out'";

const IN_SANDBOX: &str = "-o out";

/// Members that use one checkout in turn.
struct Scene {
    members: TestMesh,
    checkouts: Checkouts,
}

impl Scene {
    fn new(members: TestMesh, settings: &str) -> Self {
        let checkouts = Checkouts::new();
        checkouts.write("p", [(".mesh.toml", settings)]);
        Self { members, checkouts }
    }

    fn said(&self, member: usize, line: &str) -> String {
        self.checkouts.shell(self.members.home(member), "p", line).ok()
    }

    fn draw(&self, member: usize, options: &str) -> String {
        self.said(member, &format!("rm -f out; mesh run --repeatable {options} -- {DRAW}; cat out"))
    }

    fn has(&self, member: usize, text: &str) -> bool {
        !self.said(member, &format!("grep -rl -D skip {text} $MESH_HOME/store || true")).is_empty()
    }
}

fn is_withdrawn_everywhere(settings: &str, options: &str) {
    let scene = Scene::new(idle_members(3), settings);
    let first = scene.draw(0, options);
    wait_until_copied(scene.members.home(0));
    assert_eq!([1, 2].map(|at| scene.draw(at, options)), [&*first; 2]);

    let second = scene.draw(1, &format!("--no-cache {options}"));
    assert_ne!(second, first);
    for at in 0..3 {
        wait_until("the new result", || scene.draw(at, options) != first);
    }

    let last = scene.draw(2, options);
    scene.said(2, "mesh forget out");
    for at in 0..3 {
        wait_until("the erasure", || !scene.has(at, &last));
        assert_ne!(scene.draw(at, options), last);
    }
}

#[test]
fn the_result_of_a_command_in_a_sandbox_goes_from_all_members() {
    is_withdrawn_everywhere("", IN_SANDBOX);
}

#[test]
fn the_result_of_a_watched_command_goes_from_all_members() {
    is_withdrawn_everywhere("[team]\nproject = \"p\"\n", "");
}

#[test]
fn a_revocation_removes_the_result_of_a_command_that_a_member_has_used() {
    let scene = Scene::new(idle_members(3), "[team]\nproject = \"p\"\n");
    let (kept, first) = (scene.draw(0, "--env A=1"), scene.draw(2, ""));
    wait_until_copied(scene.members.home(2));
    assert_eq!([scene.draw(1, "--env A=1"), scene.draw(1, "")], [&*kept, &*first]);
    scene.members.home(0).ok(["revoke", "n2"]);
    wait_until("the revocation", || scene.draw(1, "") != first);
    assert_eq!(scene.draw(1, "--env A=1"), kept);
}

#[test]
fn verdicts_and_commands_of_others_follow_revocations_and_the_list_of_builders() {
    let scene = Scene::new(idle_members(3), "[team]\nproject = \"p\"\n");
    scene.checkouts.write("p", [("one", "true\n"), ("two", "true; true\n")]);
    let is_cached = |member, suite| {
        scene.said(member, &format!("mesh test --json lines {suite}")).contains("\"cached\":true")
    };
    let drawn = scene.draw(0, "");
    assert!(!is_cached(0, "one") && !is_cached(2, "two"));
    assert!(is_cached(1, "one") && is_cached(1, "two") && scene.draw(1, "") == drawn);
    scene.members.home(0).ok(["revoke", "n2"]);
    wait_until("the revocation", || !is_cached(1, "two"));
    assert!(is_cached(1, "one") && scene.draw(1, "") == drawn);
    scene.said(1, "printf '[workers]\nresults-from = [\"n1\"]' >> .mesh.toml");
    assert!(!is_cached(1, "one") && scene.draw(1, "") != drawn);
}

#[test]
fn a_new_run_withdraws_a_result_that_its_machine_never_had() {
    let scene = Scene::new(idle_members(2), "");
    let first = scene.draw(0, IN_SANDBOX);
    assert_ne!(scene.draw(1, &format!("--no-cache {IN_SANDBOX}")), first);
    wait_until("the erasure", || !scene.has(0, &first));
}

#[test]
fn a_result_is_forgotten_without_a_node_and_by_its_worker() {
    let homes = vec![MeshHome::new(), MeshHome::new()];
    let mut scene = Scene::new(TestMesh::of(homes, &["--slots", "1"]), "");
    let line = format!("mesh xargs --repeatable --remote-only {DRAW} ::: a; cat out");
    let first = scene.said(0, &line);
    assert!(scene.has(1, &first));
    scene.members.take(0).interrupt();
    scene.said(0, "mesh forget out");
    scene.members.start(0);
    wait_until("the erasure", || !scene.has(1, &first));
    assert_ne!(scene.said(0, &line), first);
}
