//! The dashboard in Chromium, for each kind of work and for lost connections.

use std::process::Stdio;

use mesh_tests::{MeshHome, NodeProcess, TestMesh, With};

use super::browser::Browser;
use super::dashboard::Dashboard;
use super::{HeldBuild, project};

#[test]
fn chromium_shows_commands_while_they_run_and_a_node_that_falls_silent() {
    let home = MeshHome::new();
    home.ok(["init", "--name", "desk"]);
    let mut node = NodeProcess::join(&home, &["--slots", "2"]);
    node.wait_for_line("listening");
    let other = MeshHome::new();
    let mut twin =
        NodeProcess::join(&other, &[&home.ok(["invite"]), "--name", "desk", "--slots", "0"]);
    twin.wait_for_line("desk connected");
    let dashboard = Dashboard::start(&home);
    let Some(mut browser) = Browser::open(&dashboard.address) else { return };
    browser.wait_for("/^\\w{6} desk\\n\\w{6} desk$/.test(text('#members .line:first-child bdi'))");

    let words = ["xargs", "-j2", "sh", "-c", "sleep $0", ":::", "0", "0.1", "601", "602"];
    let commands = HeldBuild(home.command(words).stderr(Stdio::null()).spawn().unwrap());
    browser.wait_for("[601, 602].every((it) => text('#steps').includes(`sh -c 'sleep $0' ${it}`))");
    browser.wait_for("text('#members .working').includes('2/2')");
    browser.wait_for("text('#build-totals').includes('Steps run2')");
    assert!(home.ok(["status"]).contains("cores: 2 busy for own builds"));
    drop(commands);
    browser.wait_for("all('#members .working').length === 0");

    twin.kill();
    browser.wait_for("all('#members .away').length === 1");
    node.freeze();
    browser.wait_for("text('#problem').includes('does not answer') && all('#pool')[0].hidden");
    node.thaw();
    browser.wait_for("all('#problem')[0].hidden && !all('#pool')[0].hidden");
    assert_eq!(browser.errors, [""; 0]);
}

#[test]
fn chromium_names_cached_and_failed_steps_of_builds_commands_and_tests() {
    let members = TestMesh::on_loopback(1);
    let (home, project) = (members.home(0), project(2));
    let dashboard = Dashboard::start(home);
    let Some(mut browser) = Browser::open(&dashboard.address) else { return };
    let make = |line| project.build(With::Lazy(home), line);
    let run = |words: &[&str]| {
        home.command(words).current_dir(project.directory()).output().unwrap();
    };

    make("make").ok();
    browser.wait_for("text('#team-totals').includes('0 % of 5')");
    browser.evaluate("all('#build-list button')[0].focus(); all('#search')[0].value = 'nothing'");
    make("make -B").ok();
    browser.wait_for("text('#longest').includes('cc unit1.ccached') && text('#team-totals').includes('50 % of 10')");
    assert_eq!(browser.evaluate("document.activeElement === all('#build-list button')[1]"), true);
    browser.evaluate(
        "const it = all('#search')[0]; it.value = 'main'; it.dispatchEvent(new Event('input'))",
    );
    assert_eq!(browser.evaluate("text('#longest li')"), "cc main.ccached");

    project.edit(
        "echo broken >> main.c; printf 'other:\\n\\texit 3\\n' >> Makefile; echo true > checks",
    );
    make("make main.o");
    browser.wait_for("text('#build-totals').includes('Steps run1') && text('#longest').startsWith('failedcc main.c')");
    browser.drag("#longest button", [0.5, 0.5]);
    browser.wait_for("text('#step').includes('failed: exit status 1')");
    browser
        .evaluate("all('#timeline')[0].dispatchEvent(new KeyboardEvent('keydown', { key: '+' }))");
    browser.wait_for("!all('#unzoom')[0].hidden");
    make("make -B unit0.o other");
    browser.wait_for("text('#other-failure').includes('exit status 2')");

    for (words, row) in [
        (&["xargs", "cat", ":::", "checks"][..], "cat checkscached"),
        (&["test", "lines", "checks"], "truecached"),
    ] {
        (0..2).for_each(|_| run(words));
        browser.wait_for(&format!("text('#longest').includes('{row}')"));
    }
    assert_eq!(browser.errors, [""; 0]);

    drop(dashboard);
    browser.evaluate("all('#build-list button')[1].click()");
    browser.wait_for("all('#build')[0].hidden && text('#problem').includes('has ended')");
    assert!(
        !browser.errors.iter().any(|it| it.contains("exceptionDetails")),
        "{:?}",
        browser.errors
    );
}
