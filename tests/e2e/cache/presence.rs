//! A member stays one after a reboot, and says when it builds alone.

use std::os::unix::fs::PermissionsExt as _;

use mesh_tests::{MeshHome, end_env_processes};

use super::{Checkouts, idle_members, on_loopback};

/// Ends the detached nodes of a home, also after a failure.
struct Detached(MeshHome);

impl Detached {
    fn end(&self) {
        end_env_processes(&format!("MESH_HOME={}", self.0.home().display()));
    }
}

impl Drop for Detached {
    fn drop(&mut self) {
        self.end();
    }
}

#[test]
fn a_member_that_builds_alone_says_why() {
    let (mut members, checkouts) = (idle_members(2), Checkouts::new());
    checkouts.units("first", 1);
    let build = |user: &MeshHome| checkouts.said(user, "first", "mesh make -s -B");
    assert!(!build(members.home(0)).contains("alone"));
    members.take(1).kill();
    members.wait_until_connected(0, &[]);
    assert!(build(members.home(0)).contains("building alone: no other member is connected"));
    assert!(
        build(members.home(1)).contains("building alone: the node of this machine is not running")
    );
    assert!(!build(&MeshHome::new()).contains("alone"));
}

#[test]
fn a_ticket_comes_with_its_command_and_expiry() {
    let members = idle_members(1);
    let done = members.home(0).run(["invite", "--uses", "2", "--expires", "7d"]);
    for told in ["admits 2 machines until ", " GMT (7 d)", "\n  mesh join --detach TICKET\n"] {
        assert!(done.stderr.contains(told), "{done:?}");
    }
    assert_eq!(done.ok().lines().count(), 1);
}

#[test]
fn the_first_build_after_a_reboot_starts_a_detached_node_unless_it_was_stopped() {
    let (user, checkouts) = (Detached(on_loopback()), Checkouts::new());
    checkouts.units("first", 1);
    let said = |line: &str| checkouts.said(&user.0, "first", line);
    assert!(said("mesh init; mesh join --detach").contains("the next build starts it again"));
    user.end();
    // The file has the id of the boot in which the node has started.
    let after_reboot = "sed -i s/^/earlier/ $MESH_HOME/owner/detached || :; mesh make -s";
    assert!(
        said(after_reboot).contains("started the node, which a restart of this machine had ended")
    );
    said("mesh status; mesh stop");
    assert!(!said(after_reboot).contains("started the node"));
    assert_eq!(user.0.run(["status"]).code, Some(69));
}

#[test]
fn systemd_starts_the_detached_node_of_the_default_home_until_it_is_stopped() {
    let (user, checkouts) = (MeshHome::new(), Checkouts::new());
    let script =
        "#!/bin/sh\necho \"$*\" >> $HOME/asked; echo Linger=${LINGER-no}; [ $2 != is-enabled ]\n";
    checkouts.write(
        "home",
        [
            ("bin/systemctl", script),
            ("bin/loginctl", script),
            (".config/mesh/config.toml", super::ON_LOOPBACK),
        ],
    );
    for program in ["home/bin/systemctl", "home/bin/loginctl"] {
        std::fs::set_permissions(checkouts.path(program), std::fs::Permissions::from_mode(0o755))
            .unwrap();
    }
    let line = "unset MESH_HOME; PATH=$HOME/bin:$PATH; unit=.config/systemd/user/mesh-detached.service
        trap 'mesh stop; test ! -e $unit; cat asked' EXIT; mesh init; mesh join --detach; grep ExecStart $unit";
    let said = checkouts.said(&user, "home", line);
    for told in [
        "systemd starts it again when this machine starts",
        "\" join\n",
        "--user enable mesh-detached",
        "enable-linger",
        "--user disable mesh-detached",
        "--user stop mesh-detached",
        "--no-ask-password disable-linger",
    ] {
        assert!(said.contains(told), "{told}: {said}");
    }
    // Lingering stays if the user has turned it on, or may need it.
    for before in ["export LINGER=yes", "touch .config/systemd/user/other.service"] {
        let line = line.replace("mesh init", &format!("rm asked; {before}"));
        let said = checkouts.said(&user, "home", &line);
        assert!(!said.contains("--no-ask-password disable-linger"), "{before}: {said}");
    }
}
