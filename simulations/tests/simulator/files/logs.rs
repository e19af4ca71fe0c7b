//! Logs of jobs and outages with dates, and Batsim's jobs that communicate.

use mesh_simulations::platform::Churn;

use super::*;

/// Returns the outages of each node of a trace, in seconds.
fn outages(scenario: &Scenario) -> Vec<Vec<[f64; 2]>> {
    let Some(Churn::Trace(trace)) = &scenario.platform.groups[1].churn else { panic!("no trace") };
    let nodes = trace.nodes.iter();
    nodes.map(|node| node.iter().map(|it| [it.0.seconds(), it.1.seconds()]).collect()).collect()
}

#[test]
fn jobs_with_unix_times_or_dates_count_from_the_first() {
    let unix = swf(&[[1_700_000_060, 5, 1, 9], [1_700_000_000, 5, 1, 9]]);
    let dated = unix.replace("1700000060", "2023-11-14T23:14:20+01:00");
    let batsim = r#"{"profiles": {"p": {"type": "delay", "delay": 5}}, "jobs": [
        {"id": 1, "subtime": 1700000060, "res": 1, "profile": "p"},
        {"id": 2, "subtime": 1700000000, "res": 1, "profile": "p"}]}"#;
    for input in [&unix, &dated, batsim] {
        let scenario = read(input, &[JOBS]).unwrap();
        assert_eq!(starts(&scenario), [0.0, 60.0]);
        assert_warns(&scenario, &["earliest one, 2023-11-14 22:13:20 UTC"]);
    }
    let mixed = swf(&[[0, 5, 1, 9], [1_700_000_000, 5, 1, 9]]);
    assert_refused(&[JOBS], &[(&mixed, "either all submit times or none")]);
}

#[test]
fn dated_outages_count_from_the_first_or_from_the_origin() {
    for input in [
        "node,start,end\na,1699999980,1700000040",
        "node,start_ms,end_ms\na,1699999980000,1700000040000",
        "NodeName|TimeStart|TimeEnd\na|2023-11-14T22:13:00|2023-11-14T22:14:00",
        "Host;Start;Downtime (min)\na;14.11.2023 22:13:00.0;1,0",
        "node,from,to\na,11/14/2023 10:13 PM,11/14/2023 10:14 PM",
    ] {
        assert_eq!(outages(&read(input, &OUTAGES).unwrap()), [[[0.0, 60.0]]], "{input}");
        for (origin, expected) in
            [("'2023-11-14 22:12'", [60.0, 120.0]), ("1700000000", [0.0, 40.0])]
        {
            let origin = format!("platform.hosts.1.churn.origin={origin}");
            let scenario = read(input, &[&OUTAGES[..], &[&origin]].concat()).unwrap();
            assert_eq!(outages(&scenario), [[expected]], "{input}");
        }
    }
    let serial = read("node,start,end\na,45365.39,45365.41", &OUTAGES).unwrap();
    assert_warns(&serial, &["resemble a spreadsheet's days"]);
    let shown = read("node,start,end\na,01/02/2024,13/02/2024", &OUTAGES).unwrap();
    assert_eq!(outages(&shown), [[[0.0, 12.0 * 86_400.0]]]);
    assert_refused(
        &OUTAGES,
        &[
            ("node,start,end\na,01/02/2024,03/02/2024", "line 2: no date shows whether"),
            ("node,start,end\na,13/01/2024,01/14/2024", "has the month first"),
            ("node,start,end\na,1700000000000,1700000060000", "ends in _ms"),
        ],
    );
}

#[test]
fn events_of_the_failure_trace_archive_give_the_outages() {
    let header = "# event_id\tcomponent_id\tnode_id\tplatform_id\tnode_name\tevent_type\t\
                  event_start_time\tevent_stop_time\tevent_end_reason\n";
    // Node, platform, type, start and end.
    let events = [[1, 1, 1, 0, 5], [1, 1, 0, 5, 65], [1, 1, 1, 65, 99], [1, 2, 1, 3, 99]];
    let rows = events.map(|[node, platform, kind, start, end]| {
        let [start, end] = [start, end].map(|time| 900_000_000 + time);
        format!("0\t0\t{node}\t{platform}\t\"pc\"\t{kind}\t{start}.0\t{end}.0\tNULL\n")
    });
    let all = format!("{header}{}", rows.concat());
    for input in [all.clone(), all.replace('\t', "  "), all.replace(&rows[1], "")] {
        let scenario = read(&input, &OUTAGES).unwrap();
        assert_eq!(outages(&scenario), [vec![[5.0, 65.0]], vec![]], "{input}");
        assert_eq!(makespan(&scenario), 75.0);
    }
}

#[test]
fn jobs_that_communicate_take_the_time_of_the_busiest_link() {
    let workload = |profile: &str| {
        format!(
            r#"{{"jobs": [{{"id": "j", "subtime": 0, "res": 3, "profile": "p"}}], "profiles": {{"p": {profile},
                "wait": {{"type": "delay", "delay": 7}}, "work": {{"type": "msg_par_hg", "cpu": 8e9, "com": 0}}}}}}"#
        )
    };
    let hosts = "platform.hosts=[{name = 'n', count = 4, speed = 2, access = {bandwidth = 10, latency = 0.5}}]";
    let spread = r#""generation_strategy": "DefinedAmountsSpreadUniformly""#;
    for (profile, seconds) in [
        // Each process sends 2 × 30 bytes, after the latency of two links.
        (r#"{"type": "parallel_homogeneous", "cpu": 8e9, "com": 30}"#, 7.0),
        (r#"{"type": "parallel_homogeneous", "cpu": 18e9, "com": 30}"#, 10.0),
        (r#"{"type": "parallel_homogeneous_total", "cpu": 0, "com": 90}"#, 7.0),
        (&format!(r#"{{"type": "ptask_homogeneous", "cpu": 0, "com": 180, {spread}}}"#), 7.0),
        (r#"{"type": "parallel", "cpu": [2e9, 6e9, 0], "com": [0,0,0, 0,0,0, 0,0,0]}"#, 3.0),
        (r#"{"type": "parallel", "cpu": [0, 0, 0], "com": [900,0,20, 0,0,30, 40,0,0]}"#, 6.0),
        (r#"{"type": "composed", "repeat": 2, "seq": ["wait", "work"]}"#, 22.0),
    ] {
        assert_eq!(
            makespan(&read(workload(profile), &[JOBS, hosts]).unwrap()),
            seconds,
            "{profile}"
        );
    }
    let talking = workload(r#"{"type": "parallel_homogeneous", "cpu": 8e9, "com": 30}"#);
    assert_warns(&read(&talking, &[JOBS, hosts]).unwrap(), &["on an idle network"]);
    assert_eq!(makespan(&read(&talking, &[JOBS]).unwrap()), 8.0);
    let unequal = "platform.hosts.0.speed={distribution = 'exponential', mean = 1}";
    assert_refused(&[JOBS, hosts, unequal], &[(&talking, "hosts of one constant speed")]);
}
