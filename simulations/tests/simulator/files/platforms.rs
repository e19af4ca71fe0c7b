//! A platform file is refused only for what a simulation needs. `tests/simulator/simgrid.rs` checks the routes.

use super::*;

/// One task that fits only on `far`, and fetches 1 MB from the first host.
const FETCH: [&str; 3] = [
    PLATFORM,
    "platform.hosts=[{name = 'user', memory = 1}]",
    "workload={kind = 'bag', work = 1, memory = 2, input = '1 MB'}",
];
const PAIR: &str = "<host id='user' speed='1Gf'/><host id='far' speed='1Gf'/>";

fn zone(routing: &str, content: &str) -> String {
    format!("<platform version='4.1'><zone id='z' routing='{routing}'>{content}</zone></platform>")
}

fn route(from: &str, to: &str, link: &str) -> String {
    format!("<route src='{from}' dst='{to}'><link_ctn id='{link}'/></route>")
}

#[test]
fn parts_of_the_network_stop_only_the_simulations_that_use_them() {
    let linked = |link: &str, more: &str| {
        zone("Full", &format!("{PAIR}<link id='l' {link}/>{}{more}", route("user", "far", "l")))
    };
    let plain = "bandwidth='1MBps'";
    for (input, reason) in [
        (zone("None", PAIR), "no route from user to far"),
        (zone("Wifi", PAIR), "Wifi"),
        (zone("Vivaldi", PAIR), "no coordinates"),
        (linked("bandwidth='54Mbps,36Mbps' sharing_policy='WIFI'", ""), "WIFI is not supported"),
        (linked("bandwidth='1MBps' bandwidth_file='f'", ""), "bandwidth_file is not supported"),
        (linked("bandwidth='0Bps'", ""), "a bandwidth of 0"),
        (zone("Full", &format!("{PAIR}<route src='user' dst='far'/>")), "has no link"),
        (linked(plain, "<bypassRoute src='user' dst='far'/>"), "<bypassRoute>"),
        (
            linked(plain, "<trace_connect kind='LATENCY' trace='t' element='l'/>"),
            "profiles of links",
        ),
    ] {
        let without_data = read(&input, &[PLATFORM, "workload.tasks=2"]).unwrap();
        assert_eq!(makespan(&without_data), 10.0);
        assert!(without_data.warnings.iter().all(|it| !it.contains("route")));
        for fidelity in ["fidelity=fast", "fidelity=flow", "fidelity=protocol"] {
            let scenario = read(&input, &[&FETCH[..], &[fidelity]].concat()).unwrap();
            assert_warns(&scenario, &[reason]);
            let error = scenario.run(1).unwrap_err().to_string();
            assert!(error.contains(reason), "{fidelity}: {error}");
        }
    }
}

#[test]
fn hosts_that_can_run_nothing_are_left_out_whatever_else_they_have() {
    let network = format!("<link id='l' bandwidth='1MBps'/>{}", route("user", "far", "l"));
    for idle in [
        "<host id='filer' speed='0f'/>",
        "<host id='filer' speed='1Gf,0.0Gf' pstate='1' state_file='none'/>",
        "<host id='filer' speed='1Gf' core='0' state='OFF'/>",
        "<host id='filer' availability='0.5'><prop id='role' value='storage'/></host>",
        "<peer id='filer' speed='0' bw_in='0Bps' bw_out='0Bps'/>",
        "<cluster id='filer' radical='0-3' speed='0f' bw='0Bps' lat='0s' speed_file='none'/>",
    ] {
        let input = zone("Full", &format!("{idle}{PAIR}{network}"));
        for fidelity in ["fidelity=fast", "fidelity=flow", "fidelity=protocol"] {
            let scenario = read(&input, &[&FETCH[..], &[fidelity]].concat()).unwrap();
            assert_warns(&scenario, &["run no tasks, and are left out", "filer"]);
            assert_eq!((scenario.platform.groups.len(), makespan(&scenario).round()), (2, 2.0));
        }
        assert_refused(&[PLATFORM], &[(&zone("Full", idle), "no host that can run tasks")]);
    }
}

#[test]
fn workers_without_routes_to_each_other_fetch_from_the_user() {
    let mut content = "<host id='user' speed='1Gf'/><link id='l' bandwidth='1MBps'/>".to_owned();
    for name in ["a", "b", "c"] {
        content += &format!("<host id='{name}' speed='1Gf'/>{}", route("user", name, "l"));
    }
    // The later workers need the object while the user sends it and the first worker has it.
    let workload = "workload={kind = 'bag', work = 10, memory = 2, common = '1 MB', input = '1 MB', \
                    arrivals = {count = 3, every = 1.5}}";
    let scenario = read(zone("Full", &content), &[FETCH[0], FETCH[1], workload]).unwrap();
    assert_eq!(starts(&scenario), [1.0, 2.5, 4.0]);
}

#[test]
fn thousands_of_listed_hosts_have_routes() {
    let mut content = "<router id='switch'/>".to_owned();
    for name in ["user".to_owned()].into_iter().chain((0..20_000).map(|n| format!("h{n}"))) {
        let speed = if name == "h19999" { 2 } else { 1 };
        content += &format!("<host id='{name}' speed='{speed}Gf'/>");
        content += &format!("<link id='{name}' bandwidth='1MBps' latency='1s'/>");
        content += &route(&name, "switch", &name);
    }
    let scenario = read(zone("Floyd", &content), &FETCH).unwrap();
    assert_eq!((scenario.platform.groups.len(), makespan(&scenario)), (20_001, 3.5));
}

#[test]
fn a_route_with_too_many_links_is_an_error() {
    let ring = |hosts: u32| {
        let cluster = format!(
            "<host id='user' speed='1Gf'/></zone>
             <cluster id='ring' prefix='n' radical='1-{hosts}' speed='1Gf' bw='1MBps' lat='1s'
                      topology='TORUS' topo_parameters='{hosts}'/>
             <link id='l' bandwidth='1MBps'/>
             <zoneRoute src='desk' dst='ring' gw_src='user' gw_dst='n{}'><link_ctn id='l'/></zoneRoute>",
            hosts / 2 + 1
        );
        read(zone("Full", &format!("<zone id='desk' routing='Full'>{cluster}")), &FETCH).unwrap()
    };
    assert_eq!(makespan(&ring(126)), 63.0 + 2.0);
    assert!(ring(128).run(1).unwrap_err().to_string().contains("more than 64 links"));
}

#[test]
fn a_profile_may_raise_the_speed() {
    let content = "<host id='h' speed='1Gf'/><trace id='t'>2 4</trace>
                   <trace_connect kind='SPEED' trace='t' element='h'/>";
    let summary = read(zone("Full", content), &[PLATFORM]).unwrap().run(1).unwrap().summary;
    assert_eq!((summary.makespan_s, summary.lower_bound_s), (4.0, 2.5));
}
