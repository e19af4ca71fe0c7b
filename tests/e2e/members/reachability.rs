//! Members behind NAT and firewalls, on IPv6, and on machines with many interfaces.

use std::fs;
use std::process::{Command, Stdio};

use mesh_protocol::wire::admission::{Secret, Ticket};
use mesh_tests::{
    Built, MeshHome, Network, NodeProcess, Ports, Project, TestMesh, With, binary, name, skip,
    wait_until,
};
use serde_json::Value;

/// Arguments of a member that only relays.
const IDLE: &[&str] = &["--slots", "0"];

/// Size of the objects by which tests find the way of the traffic.
const OBJECT_BYTES: u64 = 2 << 20;

/// Returns a network in which hosts 1 and 2 are behind separate routers.
fn two_homes(hosts: usize, ports: Ports) -> Option<Network> {
    let mut network = Network::new(hosts)?;
    network.put_behind_nat(&[1], ports);
    network.put_behind_nat(&[2], ports);
    Some(network)
}

/// Starts the public member 0 with these arguments, and the members 1 and 2.
fn start_three(network: Network, hosts: usize, relay: &[&str]) -> TestMesh {
    let mut members = TestMesh::on(network, hosts);
    members.pass(&[IDLE, relay].concat());
    members.found();
    members.pass(&[]);
    members.admit(1);
    members.admit(2);
    members
}

fn json(home: &MeshHome, command: &str) -> Value {
    serde_json::from_str(&home.run([command, "--json"]).stdout).unwrap()
}

/// Returns the number of circuits among the addresses of a node.
fn circuits(members: &TestMesh, number: usize) -> usize {
    json(members.home(number), "peers")["listening"].to_string().matches("/p2p-circuit").count()
}

fn wait_for_circuits(members: &mut TestMesh, number: usize, count: usize) {
    members.wait_until(number, "reservations", |members| circuits(members, number) == count);
}

/// Waits until `mesh peers` of one member shows this route to another.
fn wait_for_route(members: &mut TestMesh, from: usize, to: usize, route: &str) {
    members.wait_until(from, &format!("a route that is {route}"), |members| {
        members.seen_by(from).iter().any(|it| it.name == name(to) && it.json["route"] == route)
    });
}

/// Returns a fact about the reachability of a node.
fn reach(members: &TestMesh, number: usize, key: &str) -> Value {
    json(members.home(number), "peers")["reach"][key].clone()
}

/// Returns the line of `mesh doctor` about reachability.
fn diagnosis(members: &TestMesh, number: usize) -> String {
    let said = members.home(number).run(["doctor", "--json"]).stdout;
    let mut checks = said.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
    checks.find(|check| check["name"] == "reach").unwrap()["detail"].to_string()
}

/// Sends an object that cannot be compressed from member 1 to member 2. Returns the number of
/// bytes that host 0 received meanwhile.
fn bytes_through_relay(members: &mut TestMesh, seed: u64) -> u64 {
    let mut random = mesh_protocol::random::Random::new(seed);
    let bytes: Vec<u8> = (0..OBJECT_BYTES / 8).flat_map(|_| random.bits().to_le_bytes()).collect();
    let before = members.network().received_bytes(0);
    let object = members.home(1).run_with(["put", "-"], &bytes).ok();
    assert!(members.home(2).command(["cat", &object]).output().unwrap().stdout == bytes);
    members.network().received_bytes(0) - before
}

/// Builds on member 1 without its slots, and compares the files with those of a plain build.
/// `meanwhile` runs when member 2 has started a thunk.
fn build_on_the_other(members: &mut TestMesh, units: usize, meanwhile: impl FnOnce(&mut TestMesh)) {
    let (project, line) = (Project::units(units), "make ROUND=1");
    let plain = project.build(With::Plain, line).ok();
    project.reset();
    let mut command = project.ready(With::Elsewhere(members.home(1)), line);
    let building = NodeProcess::start(command.stdout(Stdio::null()));
    members.node(2).wait_for_line("running for");
    meanwhile(members);
    let built: Built = project.built(With::Elsewhere(members.home(1)), building.wait()).ok();
    built.snapshot.differences(&plain.snapshot, &[]).assert_none(&built.finished.stderr);
    let report = &built.report().json;
    let workers = report["peers"].as_array().unwrap().iter().filter(|it| !it["peer"].is_null());
    let elsewhere: u64 = workers.map(|it| it["executed"].as_u64().unwrap()).sum();
    assert_eq!((elsewhere, &report["local_count"]), (units as u64, &0.into()), "{report}");
}

#[test]
fn members_behind_separate_nats_punch_a_hole_and_build_without_their_relay() {
    let Some(network) = two_homes(3, Ports::Kept) else { return };
    let mut members = start_three(network, 3, &[]);
    wait_for_route(&mut members, 1, 2, "direct");
    wait_for_route(&mut members, 2, 1, "direct");
    assert!(bytes_through_relay(&mut members, 1) < OBJECT_BYTES / 4);
    assert!(diagnosis(&members, 1).contains("through the relay n0"));
    assert_eq!([0, 1, 2].map(|number| circuits(&members, number)), [0, 1, 1]);
    members.take(0).kill();
    build_on_the_other(&mut members, 3, |_| ());
}

#[test]
fn a_build_behind_random_ports_is_relayed_and_survives_the_death_of_its_relay() {
    let Some(network) = two_homes(4, Ports::Random) else { return };
    let mut members = start_three(network, 4, &[]);
    wait_for_route(&mut members, 1, 2, "relayed");
    assert!(members.home(1).ok(["peers"]).contains("relayed"));
    assert!(bytes_through_relay(&mut members, 1) > OBJECT_BYTES);
    members.pass(IDLE);
    members.admit(3);
    wait_for_circuits(&mut members, 1, 2);
    wait_for_circuits(&mut members, 2, 2);
    build_on_the_other(&mut members, 12, |members| members.take(0).kill());
    wait_for_route(&mut members, 1, 2, "relayed");
    wait_for_circuits(&mut members, 2, 1);
    members.start(0);
    wait_for_circuits(&mut members, 2, 2);
}

#[test]
fn an_inviter_behind_nat_admits_through_its_relay_and_a_stranger_gets_no_circuit() {
    let Some(network) = two_homes(3, Ports::Random) else { return };
    let mut members = TestMesh::on(network, 3);
    members.found();
    let admin = members.home(0).ok(["invite", "--role", "admin"]);
    let mut inviter = NodeProcess::join(members.home(1), &[&admin, "--name", "inviter"]);
    inviter.wait_for_line("member of the mesh");
    let text = members.home(1).ok(["invite"]);
    assert!(text.len() < 450, "{text}");

    // The stranger knows the mesh, the relay and the inviter, but not the secret.
    let forged = Ticket { secret: Secret([7; 32]), ..text.parse().unwrap() };
    let circuit = forged.addresses.iter().filter(|it| it.ends_with("/p2p-circuit")).cloned();
    let forged = Ticket { addresses: circuit.collect(), ..forged }.to_string();
    let outsider = MeshHome::at(members.network().host(2));
    let mut stranger = NodeProcess::join(&outsider, &[&forged]);
    stranger.wait_for_line("does not know the ticket");
    stranger.kill();
    assert_eq!(reach(&members, 0, "circuits"), 0);
    assert_eq!([members.seen_by(0).len(), members.seen_by(1).len()], [1, 1]);

    let mut newcomer = NodeProcess::join(members.home(2), &[&text, "--name", "newcomer"]);
    newcomer.wait_for_line("inviter is reached through a relay");
    wait_until("the relay to count the circuit", || reach(&members, 0, "circuits") != 0);

    members.home(0).ok(["revoke", "newcomer"]);
    wait_until("the circuit to end", || reach(&members, 0, "circuits") == 0);
    inviter.wait_for_line("disconnected");
    assert_eq!(reach(&members, 0, "relayed_members"), 1);
}

#[test]
fn a_lan_needs_relays_only_when_a_member_is_outside() {
    let Some(mut network) = Network::new(3) else { return };
    network.put_behind_nat(&[0, 1], Ports::Kept);
    let inside = format!("/ip4/{}/tcp/4001", network.host(0).address());
    let forwarded = network.forward_port(0, 4444, 4001);
    let mut members = TestMesh::on(network, 3);
    members.pass(&["--announce", &forwarded]);
    members.found();
    assert_eq!(json(members.home(0), "peers")["listening"], serde_json::json!([forwarded, inside]));
    members.pass(&[]);
    members.admit(1);
    wait_until("a check", || reach(&members, 1, "hidden") == false);
    assert_eq!([0, 1].map(|number| circuits(&members, number)), [0, 0]);
    // The newcomer enters by the forwarded port, which member 1 lacks.
    members.admit(2);
    wait_for_circuits(&mut members, 1, 1);
    wait_for_route(&mut members, 2, 1, "direct");
    wait_for_circuits(&mut members, 2, 0);
    assert_eq!(circuits(&members, 0), 0);
}

#[test]
fn members_behind_firewalls_without_nat_meet() {
    let Some(network) = Network::new(3) else { return };
    network.put_behind_firewall(1);
    network.put_behind_firewall(2);
    let mut members = start_three(network, 3, &[]);
    wait_for_circuits(&mut members, 1, 1);
    wait_for_route(&mut members, 1, 2, "direct");
}

#[test]
fn members_behind_nat_meet_a_public_newcomer_and_make_it_their_second_relay() {
    let Some(network) = two_homes(4, Ports::Random) else { return };
    let mut members = start_three(network, 4, &[]);
    wait_for_circuits(&mut members, 2, 1);
    members.admit(3);
    for hidden in [1, 2] {
        wait_for_route(&mut members, 3, hidden, "direct");
        wait_for_circuits(&mut members, hidden, 2);
    }
    assert_eq!(circuits(&members, 3), 0);
}

#[test]
fn a_relay_keeps_the_limits_of_its_owner() {
    let Some(network) = two_homes(3, Ports::Random) else { return };
    let mut members = start_three(network, 3, &["--no-relay"]);
    wait_until("a check", || reach(&members, 1, "hidden") == true);
    assert!(diagnosis(&members, 1).contains("behind NAT at 10.77.0.2, and no member relays"));
    assert_eq!(circuits(&members, 1), 0);
    members.take(0).kill();
    members.pass(&["--forget", "relay", "--relay-members", "1", "--relay-rate", "8 MB/s"]);
    members.start(0);
    wait_for_route(&mut members, 1, 2, "relayed");
    assert!(bytes_through_relay(&mut members, 1) > OBJECT_BYTES);
    assert_eq!(circuits(&members, 1) + circuits(&members, 2), 1);
}

#[test]
fn a_relayed_connection_is_closed_some_time_after_the_punch() {
    let Some(network) = two_homes(3, Ports::Kept) else { return };
    let mut members = start_three(network, 3, &[]);
    wait_for_route(&mut members, 1, 2, "direct");
    wait_until("the circuit to end", || reach(&members, 0, "circuits") == 0);
    assert!(bytes_through_relay(&mut members, 1) < OBJECT_BYTES / 4);
}

/// Starts a node that listens on the default addresses.
fn start_plain(home: &MeshHome, arguments: &[&str], line: &str) -> NodeProcess {
    let mut command = home.command_with_parent(["join", "--no-mdns"].iter().chain(arguments));
    let mut node = NodeProcess::start(&mut command);
    node.wait_for_line(line);
    node
}

#[test]
fn a_member_with_both_families_joins_those_with_only_ipv4_and_only_ipv6() {
    let Some(network) = Network::new(3) else { return };
    network.configure(0, "address add fd77::1/64 dev eth0 nodad");
    network.configure(1, "address flush eth0\naddress add fd77::2/64 dev eth0 nodad");
    let [both, six, four] = [0, 1, 2].map(|host| MeshHome::at(network.host(host)));
    both.ok(["init", "--name", "both"]);
    let mut founder = start_plain(&both, &[], "listening on");
    let expected = serde_json::json!(["/ip4/10.77.0.1/tcp/6374", "/ip6/fd77::1/tcp/6374"]);
    founder.wait_until("both addresses", || json(&both, "peers")["listening"] == expected);
    let ticket = both.ok(["invite", "--uses", "2"]);
    let _six = start_plain(&six, &[&ticket, "--name", "six"], "both connected");
    start_plain(&four, &[&ticket, "--name", "four"], "six is reached through a relay");
}

#[test]
fn a_renewed_lan_address_stays_first_among_bridges() {
    let Some(network) = Network::new(1) else { return };
    for n in 0..9 {
        let bridge =
            format!("link add lab{n} up type bridge\naddress add 10.9.{n}.1/24 dev lab{n}");
        network.configure(0, &bridge);
    }
    let desk = MeshHome::at(network.host(0));
    desk.ok(["init"]);
    let mut node = start_plain(&desk, &[], "10.77.0.1");
    network.configure(0, "address flush eth0\naddress add 10.77.0.9/24 dev eth0");
    node.wait_for_line("10.77.0.9");
    let ticket: Ticket = desk.ok(["invite"]).parse().unwrap();
    assert_eq!(ticket.addresses[0], "/ip4/10.77.0.9/tcp/6374");
}

#[test]
fn a_name_resolves_as_the_system_resolves_it_now() {
    const UNSHARE: [&str; 3] = ["unshare", "--map-root-user", "--mount"];
    if !Command::new(UNSHARE[0]).args(&UNSHARE[1..]).arg("true").status().unwrap().success() {
        return skip::unable("no mount namespace");
    }
    let (members, laptop) = (TestMesh::on_loopback(1), MeshHome::new());
    let mut ticket: Ticket = members.home(0).ok(["invite"]).parse().unwrap();
    ticket.addresses = vec![members.address(0).replace("/ip4/127.0.0.1/", "/dns/hub.test/")];
    fs::write(laptop.home().join("nsswitch.conf"), "hosts: files\n").unwrap();
    fs::write(laptop.home().join("hosts"), "").unwrap();
    let script = r#"for file in nsswitch.conf hosts; do mount --bind "$MESH_HOME/$file" /etc/$file; done
        exec "$0" join --no-mdns --listen /ip4/127.0.0.1/tcp/0 --slots 0 "$1""#;
    let mut join = Command::new("setpriv");
    join.args(["--pdeathsig", "KILL"]).args(UNSHARE).args(["sh", "-ec", script]).arg(binary());
    let mut node = NodeProcess::start(join.arg(ticket.to_string()).env("MESH_HOME", laptop.home()));
    node.wait_for_line("cannot be reached");
    // Nothing listens at the first address.
    fs::write(laptop.home().join("hosts"), "::1 hub.test\n127.0.0.1 hub.test\n").unwrap();
    node.wait_for_line("n0 connected");
}

#[test]
fn addresses_that_no_member_could_dial_and_senseless_limits_are_refused() {
    let home = MeshHome::new();
    for (flag, value) in [
        ("--announce", "example.org"),
        ("--announce", "0.0.0.0:6374"),
        ("--announce", "/ip4/0.0.0.0/tcp/6374"),
        ("--announce", "/dns/example.org/tcp/0"),
        ("--announce", "/ip4/192.0.2.7/udp/6374"),
        ("--announce", "/ip4/192.0.2.7/tcp/6374/p2p-circuit"),
        ("--relay-rate", "1 bit/s"),
        ("--relay-rate", "fast"),
        ("--relay-members", "1000000"),
    ] {
        let refused = home.run(["join", flag, value]);
        assert!(refused.code == Some(64) && refused.stderr.contains(flag), "{refused:?}");
    }
}
