//! Memberships over the years: renewals, absences, repairs, a lost founder, clones and wrong clocks. libfaketime shifts
//! the clocks.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use mesh_tests::{Finished, MeshHome, NodeProcess, finished, skip, wait_until};
use serde_json::Value;

const ANY_PORT: &str = "/ip4/127.0.0.1/tcp/0";

/// A home with a clock of its own.
struct Machine {
    name: &'static str,
    mesh: MeshHome,
    /// libfaketime, if the test shifts the clock.
    library: Option<PathBuf>,
}

pub(crate) fn libfaketime() -> Option<PathBuf> {
    let places = fs::read_dir("/usr/lib").unwrap().flatten();
    let found =
        places.map(|it| it.path().join("faketime/libfaketimeMT.so.1")).find(|it| it.exists());
    if found.is_none() {
        skip::missing("libfaketime is not installed");
    }
    found
}

fn machines<const N: usize>(names: [&'static str; N]) -> [Machine; N] {
    names.map(|name| Machine { name, mesh: MeshHome::new(), library: None })
}

fn machines_with_clocks<const N: usize>(names: [&'static str; N]) -> Option<[Machine; N]> {
    let library = libfaketime()?;
    let all = machines(names).map(|it| Machine { library: Some(library.clone()), ..it });
    set_day(0, &Vec::from_iter(&all));
    Some(all)
}

fn set_day(day: i32, machines: &[&Machine]) {
    for machine in machines {
        let new = machine.mesh.home().join("clock.new");
        fs::write(&new, format!("{day:+}d\n")).unwrap();
        fs::rename(new, machine.mesh.home().join("clock")).unwrap();
    }
}

impl Machine {
    fn command(&self, arguments: &[&str]) -> Command {
        let mut command = self.mesh.command_with_parent(arguments);
        if let Some(library) = &self.library {
            command
                .env("LD_PRELOAD", library)
                .env("FAKETIME_TIMESTAMP_FILE", self.mesh.home().join("clock"));
            let switches = [
                "FAKETIME_NO_CACHE",
                "FAKETIME_DONT_FAKE_MONOTONIC",
                "FAKETIME_DISABLE_SHM",
                "NO_FAKE_STAT",
            ];
            command.envs(switches.map(|name| (name, "1")));
        }
        command
    }

    fn run(&self, arguments: &[&str]) -> Finished {
        finished(self.command(arguments).output().unwrap())
    }

    fn json(&self, command: &str) -> Value {
        serde_json::from_str(&self.run(&[command, "--json"]).ok()).unwrap()
    }

    fn start(&self, address: &str, more: &[&str]) -> NodeProcess {
        NodeProcess::start(
            &mut self.command(&[&["join", "--no-mdns", "--listen", address], more].concat()),
        )
    }

    fn up(&self, address: &str, more: &[&str]) -> NodeProcess {
        let mut node = self.start(address, more);
        node.wait_for_line("member of the mesh");
        wait_until("the node to listen", || self.json("peers")["listening"][0].is_string());
        node
    }

    fn found(&self, address: &str) -> NodeProcess {
        self.run(&["init", "--name", self.name]).ok();
        self.up(address, &[])
    }

    fn ticket(&self, role: &str) -> String {
        self.run(&["invite", "--role", role]).ok()
    }

    fn admit(&self, other: &Self, role: &str) -> NodeProcess {
        let node = other.up(ANY_PORT, &["--name", other.name, &self.ticket(role)]);
        self.wait_for(other, "an address", |it| it["addresses"][0].is_string());
        node
    }

    fn address(&self) -> String {
        self.json("peers")["listening"][0].as_str().unwrap().to_owned()
    }

    /// Returns the entry of another machine in this one's list.
    fn entry(&self, other: &Self) -> Value {
        let peers = self.json("peers");
        let mut members = peers["members"].as_array().unwrap().iter();
        members.find(|it| it["name"] == other.name).cloned().unwrap_or_default()
    }

    #[track_caller]
    fn wait_for(&self, other: &Self, what: &str, is_so: impl Fn(&Value) -> bool) {
        wait_until(&format!("{what} of {} at {}", other.name, self.name), || {
            is_so(&self.entry(other))
        });
    }

    #[track_caller]
    fn meets(&self, other: &Self) {
        self.wait_for(other, "a connection", |it| it["connected"] == true);
    }

    fn expires_s(&self) -> u64 {
        self.json("peers")["expires_s"].as_u64().unwrap()
    }

    /// Restarts the node on a later day, and waits until its certificate is renewed.
    fn renews(&self, node: NodeProcess, day: i32, with: &[&Self]) -> NodeProcess {
        let (address, before_s) = (self.address(), self.expires_s());
        node.interrupt();
        set_day(day, &[with, &[self]].concat());
        let node = self.up(&address, &[]);
        wait_until("a renewal", || self.expires_s() > before_s);
        node
    }

    /// Returns the status and the detail of one check of `mesh doctor`.
    fn check(&self, name: &str) -> String {
        let said = self.run(&["doctor", "--verbose"]).stdout;
        said.lines().find(|line| line.contains(&format!("  {name}: "))).unwrap().to_owned()
    }
}

#[track_caller]
fn assert_has(text: &str, part: &str) {
    assert!(text.contains(part), "no {part:?} in {text:?}");
}

#[test]
fn a_running_member_renews_its_certificate_and_stays_after_a_year() {
    let Some([desk, lab]) = machines_with_clocks(["desk", "lab"]) else { return };
    let (_founder, node) = (desk.found(ANY_PORT), desk.admit(&lab, "worker"));
    let first_s = lab.expires_s();
    set_day(200, &[&desk, &lab]);
    desk.wait_for(&lab, "a renewal", |it| it["expires_s"].as_u64() > Some(first_s));
    let _node = lab.renews(node, 500, &[&desk]);
    desk.meets(&lab);
    assert_eq!(desk.entry(&lab)["role"], "worker");
    assert_eq!(lab.json("status")["warnings"], serde_json::json!([]));
}

#[test]
fn a_member_warns_without_an_admin_and_a_ticket_repairs_its_expiry() {
    let Some([desk, lab]) = machines_with_clocks(["desk", "lab"]) else { return };
    let (founder, node) = (desk.found(ANY_PORT), desk.admit(&lab, "member"));
    [founder, node].into_iter().for_each(NodeProcess::interrupt);
    set_day(300, &[&lab]);
    let mut node = lab.start(ANY_PORT, &["--metrics", "127.0.0.1:0"]);
    node.wait_for_line("expires in 65 days and has not been renewed (admin desk: cannot reach");
    assert_has(
        &lab.run(&["status"]).ok(),
        "warning: the certificate of this machine expires in 65 days",
    );
    assert_has(&lab.run(&["peers"]).stderr, "expires in 65 days");
    assert_has(&crate::account::metrics::page(&lab.mesh), "\nmesh_certificates_expiring 1\n");
    node.interrupt();

    set_day(400, &[&desk, &lab]);
    let refused = lab.start(ANY_PORT, &[]).wait();
    assert_eq!(refused.code, Some(1));
    assert_has(&refused.stderr, "expired 35 days ago");
    let _founder = desk.up(ANY_PORT, &[]);
    let _node = lab.up(ANY_PORT, &[&desk.ticket("member")]);
    desk.meets(&lab);
}

#[test]
fn the_doctor_checks_the_membership_and_the_network() {
    let Some([desk, lab]) = machines_with_clocks(["desk", "lab"]) else { return };
    let (founder, _node) = (desk.found(ANY_PORT), desk.admit(&lab, "member"));
    // In its first second, the certificate has a whole year left.
    std::thread::sleep(std::time::Duration::from_secs(1));
    assert_has(&lab.check("membership"), "works    membership: the certificate is valid for 364 d");
    founder.interrupt();
    lab.wait_for(&desk, "a reason", |it| {
        it["reason"].as_str().is_some_and(|it| it.contains("cannot reach"))
    });
    assert_has(
        &lab.check("network"),
        "limited  network: connected to 0 of 1 other member; desk: cannot reach",
    );
    set_day(400, &[&lab]);
    assert_has(
        &lab.check("membership"),
        "broken   membership: the certificate of this machine expired",
    );
}

#[test]
fn members_that_have_delisted_each_other_meet_again() {
    let Some([desk, home]) = machines_with_clocks(["desk", "home"]) else { return };
    let (founder, node) = (desk.found(ANY_PORT), desk.admit(&home, "member"));
    let address = desk.address();
    [founder, node].into_iter().for_each(NodeProcess::interrupt);
    set_day(35, &[&desk, &home]);
    let _founder = desk.up(&address, &[]);
    wait_until("home to be delisted", || desk.json("peers")["absent"][0]["name"] == "home");
    assert_eq!(desk.entry(&home), Value::Null);
    let _node = home.up(ANY_PORT, &[]);
    desk.meets(&home);
}

#[test]
fn a_new_ticket_gives_a_new_address_role_and_name() {
    let [desk, lab, other] = machines(["desk", "lab", "other"]);
    let (founder, node) = (desk.found(ANY_PORT), desk.admit(&lab, "worker"));
    [founder, node].into_iter().for_each(NodeProcess::interrupt);
    let _founder = desk.up(ANY_PORT, &[]);
    let ticket = desk.ticket("member");
    let node = lab.up(ANY_PORT, &[&ticket]);
    assert_eq!(desk.entry(&lab)["role"], "member");
    assert_has(&lab.run(&["join", &ticket]).stderr, "already running");

    // The running node takes a ticket too, and reports one that it cannot use.
    let withdrawn = desk.ticket("admin");
    desk.run(&["withdraw", &withdrawn]).ok();
    let _stranger = other.found(ANY_PORT);
    for (ticket, why) in [(&withdrawn, "withdrawn"), (&other.ticket("admin"), "another mesh")] {
        let refused = lab.run(&["join", ticket]);
        assert_eq!(refused.code, Some(1));
        assert_has(&refused.stderr, why);
    }
    lab.run(&["join", "--name", "attic", &desk.ticket("admin")]).ok();
    lab.ticket("worker");
    assert_eq!(desk.json("peers")["members"][0]["name"], "attic");

    // A ticket that fails at the start costs no membership.
    node.interrupt();
    let mut node = lab.start(ANY_PORT, &[&withdrawn]);
    node.wait_for_line("the ticket was not redeemed");
    lab.meets(&desk);
}

#[test]
fn a_founder_is_restored_from_the_key_of_the_mesh() {
    let [desk, lab, thief, new] = machines(["desk", "lab", "thief", "new"]);
    let (founder, _node) = (desk.found(ANY_PORT), desk.admit(&lab, "member"));
    let (stolen, address) = (desk.admit(&thief, "member"), desk.address());
    lab.meets(&thief);
    stolen.interrupt();
    desk.run(&["revoke", "thief"]).ok();
    lab.wait_for(&thief, "the revocation", Value::is_null);
    founder.interrupt();

    let key = Path::new("identity/mesh.key");
    fs::create_dir(new.mesh.home().join("identity")).unwrap();
    fs::copy(desk.mesh.home().join(key), new.mesh.home().join(key)).unwrap();
    assert_has(&new.run(&["init", "--name", "new"]).stderr, "restored the mesh");
    let _restored = new.up(&address, &[]);
    lab.meets(&new);
    new.wait_for(&desk, "the entry", Value::is_object);
    thief.start(ANY_PORT, &[&new.ticket("member")]).wait_for_line("refused it: it was revoked");
    assert_eq!(new.entry(&thief), Value::Null);
    new.run(&["revoke", "desk"]).ok();
    lab.wait_for(&desk, "the revocation", Value::is_null);
    assert_eq!(lab.json("status")["revoked"], false);
}

#[test]
fn a_clone_is_named_and_leaves_without_its_original() {
    let [desk, vm, copy] = machines(["desk", "vm", "copy"]);
    let mut founder = desk.found(ANY_PORT);
    desk.admit(&vm, "member").interrupt();
    let mut cp = Command::new("cp");
    assert!(
        cp.arg("-a")
            .arg(vm.mesh.home().join("identity"))
            .arg(copy.mesh.home())
            .status()
            .unwrap()
            .success()
    );
    let _original = vm.up(ANY_PORT, &[]);
    vm.meets(&desk);
    let _clone = copy.up(ANY_PORT, &[]);
    wait_until("the report", || copy.run(&["status"]).ok().contains("one is a clone"));
    founder.wait_for_line("two machines run as vm");
    assert_eq!(desk.entry(&vm)["cloned"], true);
    copy.run(&["leave"]).ok();
    let _separate = desk.admit(&copy, "member");
    assert_ne!(desk.entry(&copy)["peer"], desk.entry(&vm)["peer"]);
    assert_eq!(desk.entry(&vm)["connected"], true);
}

#[test]
fn wrong_clocks_are_named() {
    let Some([desk, lab]) = machines_with_clocks(["desk", "lab"]) else { return };
    let _founder = desk.found(ANY_PORT);
    desk.admit(&lab, "member").interrupt();
    set_day(-2, &[&lab]);
    let mut node = lab.start(ANY_PORT, &[]);
    node.wait_for_line("the clock of this machine is behind");
    assert_has(lab.entry(&desk)["reason"].as_str().unwrap(), "clock");
    node.interrupt();
    set_day(3, &[&lab]);
    let _node = lab.up(ANY_PORT, &[]);
    wait_until("the offset", || desk.run(&["peers"]).ok().contains("clock 3 days ahead"));
    wait_until("the warning", || {
        lab.run(&["status"]).ok().contains("the clock of desk is 3 days behind")
    });
}

#[test]
fn a_member_outlasts_the_founder_and_the_admin_that_renewed_it() {
    let Some([desk, first, second, lab]) = machines_with_clocks(["desk", "first", "second", "lab"])
    else {
        return;
    };
    let founder = desk.found(ANY_PORT);
    let (renewer, spare) = (desk.admit(&first, "admin"), desk.admit(&second, "admin"));
    let (node, address) = (desk.admit(&lab, "member"), second.address());
    [&first, &second].into_iter().for_each(|admin| lab.meets(admin));
    second.meets(&first);
    [founder, spare].into_iter().for_each(NodeProcess::interrupt);
    let node = lab.renews(node, 300, &[&first]);
    let node = lab.renews(node, 600, &[&first, &second]);
    [node, renewer].into_iter().for_each(NodeProcess::interrupt);
    let _spare = second.up(&address, &[]);
    second.run(&["revoke", "first"]).ok();
    let _node = lab.up(ANY_PORT, &[]);
    second.meets(&lab);
    wait_until("a good standing", || lab.json("status")["revoked"] == false);
}

#[test]
fn an_admin_that_cannot_be_dialled_renews_what_a_revoked_one_had_renewed() {
    [true, false].into_iter().for_each(rescue_by_an_admin_that_cannot_be_dialled);
}

fn rescue_by_an_admin_that_cannot_be_dialled(knows_the_renewal: bool) {
    let Some([desk, first, second, lab]) = machines_with_clocks(["desk", "first", "second", "lab"])
    else {
        return;
    };
    let founder = desk.found(ANY_PORT);
    let (renewer, spare) = (desk.admit(&first, "admin"), desk.admit(&second, "admin"));
    let (node, address) = (desk.admit(&lab, "member"), lab.address());
    [&first, &second].into_iter().for_each(|admin| lab.meets(admin));
    second.meets(&first);
    [founder, spare, node].into_iter().for_each(NodeProcess::interrupt);
    let node = lab.renews(lab.up(&address, &[]), 100, &[&first, &second]);
    [node, renewer].into_iter().for_each(NodeProcess::interrupt);
    if knows_the_renewal {
        let (node, spare) = (lab.up(&address, &[]), second.up(ANY_PORT, &[]));
        second.meets(&lab);
        [node, spare].into_iter().for_each(NodeProcess::interrupt);
    }

    // The member knows neither the revocation nor this port.
    let _spare = second.up(ANY_PORT, &[]);
    second.run(&["revoke", "first"]).ok();
    let _node = lab.up(&address, &[]);
    second.meets(&lab);
    assert_eq!(lab.json("status")["revoked"], false);
}

#[test]
fn an_admin_that_has_not_heard_does_not_bring_back_the_machine_of_a_revoked_one() {
    let Some([desk, former, unaware, lab]) =
        machines_with_clocks(["desk", "former", "unaware", "lab"])
    else {
        return;
    };
    let founder = desk.found(ANY_PORT);
    let (sponsor, other) = (desk.admit(&former, "admin"), desk.admit(&unaware, "admin"));
    let (node, addresses) = (former.admit(&lab, "member"), [desk.address(), unaware.address()]);
    lab.meets(&desk);
    lab.meets(&unaware);
    [sponsor, other, node].into_iter().for_each(NodeProcess::interrupt);
    desk.run(&["revoke", "former"]).ok();
    founder.interrupt();

    let other = unaware.up(&addresses[1], &[]);
    let node = lab.renews(lab.up(ANY_PORT, &[]), 200, &[&desk, &unaware]);
    [other, node].into_iter().for_each(NodeProcess::interrupt);
    let _founder = desk.up(&addresses[0], &[]);
    lab.start(ANY_PORT, &[]).wait_for_line("was revoked");
    let _other = unaware.up(ANY_PORT, &[]);
    desk.meets(&unaware);
    wait_until("the exclusion", || !unaware.json("peers").to_string().contains("\"lab\""));
    assert_eq!(desk.entry(&lab), Value::Null);
}
