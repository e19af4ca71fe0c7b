//! Input files: workflows, logs of jobs, platforms and outages.

mod dependencies;
mod logs;
mod platforms;
mod untrusted;

use std::io::Write;

use mesh_simulations::experiment::Scenario;
use mesh_simulations::policy::PolicyName;
use mesh_simulations::workload::TaskId;
use proptest::prelude::*;

use crate::common;

const HOSTS: &str = "[[platform.hosts]]\nname = 'node'\ncount = 2\ncores = 2\n";
const WORKFLOW: &str = "workload={kind = 'workflow', file = 'input'}";
const JOBS: &str = "workload={kind = 'jobs', file = 'input'}";
const PLATFORM: &str = "platform={file = 'input'}";
/// One task of 10 s that fits only on a host with outages.
const OUTAGES: [&str; 3] = [
    "platform.hosts=[{name = 'user', memory = 1}, {name = 'node', churn = {trace = 'input'}}]",
    "workload.memory=2",
    "platform.detection=0",
];

/// Reads a scenario beside a file `input`.
fn read(input: impl AsRef<[u8]>, settings: &[&str]) -> Result<Scenario, String> {
    let directory = tempfile::tempdir().unwrap();
    std::fs::write(directory.path().join("input"), input).unwrap();
    let text =
        format!("title = 't'\n{HOSTS}[workload]\nkind = 'bag'\nwork = 10\n[policy]\nname = 'fifo'");
    common::scenario(&text, settings, directory.path())
}

fn makespan(scenario: &Scenario) -> f64 {
    scenario.run(1).unwrap().summary.makespan_s
}

fn starts(scenario: &Scenario) -> Vec<f64> {
    scenario.run(1).unwrap().tasks.iter().map(|record| record.started.seconds()).collect()
}

#[track_caller]
fn assert_warns(scenario: &Scenario, parts: &[&str]) {
    let warnings = scenario.warnings.join("\n");
    assert!(parts.iter().all(|part| warnings.contains(part)), "{warnings}");
}

#[track_caller]
fn assert_refused(settings: &[&str], cases: &[(&str, &str)]) {
    for (input, reason) in cases {
        let error = read(input, settings).err().unwrap_or_else(|| panic!("read: {input}"));
        assert!(error.contains(reason), "{input}: {error}");
    }
}

/// Returns an SWF log of jobs: submit time, run time, processors, requested time.
fn swf(jobs: &[[i64; 4]]) -> String {
    let line = |(id, [submit, run, cores, requested]): (i32, &[i64; 4])| {
        format!("{id} {submit} -1 {run} {cores} -1 -1 -1 {requested} -1 1 7 -1 -1 -1 -1 -1 -1\n")
    };
    (1..).zip(jobs).map(line).collect()
}

fn wfformat(tasks: &str) -> String {
    format!(r#"{{"schemaVersion": "1.4", "workflow": {{"tasks": [{tasks}]}}}}"#)
}

#[test]
fn tasks_keep_their_names_programs_and_children() {
    let input = wfformat(
        r#"{"name": "x_1_ID01", "runtime": 1, "command": {"program": "/bin/align"}, "children": ["y_2_ID02"]},
           {"name": "y_2_ID02", "runtime": 2, "command": {"program": "align"}, "avgCPU": 90},
           {"name": "sum_ID03", "runtime": 1, "command": {"program": "cat a | wc"}}"#,
    );
    let scenario = read(input, &[WORKFLOW]).unwrap();
    let graph = scenario.workload.build(1).unwrap();
    assert_eq!(graph.classes(), ["align", "sum"]);
    assert_eq!(graph.name(TaskId(1)), "y_2_ID02");
    assert_eq!(makespan(&scenario), 3.0);
    assert_warns(&scenario, &["not modelled: avgCPU"]);
}

#[test]
fn tasks_occupy_their_cores() {
    let task = |name, cores| format!(r#"{{"name": "{name}", "runtime": 10, "cores": {cores}}}"#);
    let input = wfformat(&[task("a", 2), task("b", 2), task("c", 9)].join(","));
    let scenario = read(&input, &[WORKFLOW]).unwrap();
    assert_eq!(starts(&scenario), [0.0, 0.0, 10.0]);
    assert_eq!(scenario.run(1).unwrap().summary.utilisation, 0.75);
    assert_warns(&scenario, &["more cores than any host has"]);
    assert_warns(&read(&input, &[WORKFLOW, "fidelity=protocol"]).unwrap(), &["each task one core"]);
}

#[test]
fn dot_and_dax_give_the_same_graph() {
    let dot = r#"/* a fork */ strict digraph "g" { rankdir=LR; node [size="2e9" shape=box]
        a [size=1000000000, alpha=0.1] // first
        subgraph s { edge [size=50]; a:n -> { b; "c d" } } }"#;
    let dax = r#"<adag><job id="a" runtime="1"><uses file="f" link="output" size="50"/></job>
        <job id="b"><profile key="runtime"> 2 </profile><uses name="f" link="input" size="7"/></job>
        <job id="c d" runtime="2"><uses file="f" link="input" size="50"/></job></adag>"#;
    for (input, warning) in [(dot, "not modelled: alpha"), (dax, "several sizes")] {
        let scenario = read(input, &[WORKFLOW]).unwrap();
        let graph = scenario.workload.build(1).unwrap();
        assert_eq!(graph.critical_paths(), [3.0]);
        assert_eq!(graph.name(TaskId(2)), "c d");
        assert_eq!(graph.object(graph.inputs(TaskId(1))[0]).bytes, 50);
        assert_warns(&scenario, &[warning]);
    }
}

#[test]
fn workflows_without_a_value_or_of_another_format_are_refused() {
    assert_refused(
        &[WORKFLOW],
        &[
            (&wfformat(r#"{"name": "a"}"#), "task \"a\": the run time is missing"),
            (
                &wfformat(
                    r#"{"name": "a", "runtime": 1, "files": [{"name": "f", "link": "input"}]}"#,
                ),
                "no size",
            ),
            (&wfformat(""), "no task"),
            ("<adag>\n<job id='a'/></adag>", "line 2: <job>: runtime is missing"),
            (
                "<adag><job id='a' runtime='1'><uses file='f' link='input'/></job></adag>",
                "size is missing",
            ),
            ("<adag><dax id='a'/></adag>", "workflows inside workflows"),
            ("<adag><job id='a' runtime='1'/>", "the file ends"),
            (&"<adag>".repeat(100_000), "inside each other"),
            ("digraph { a [size=1]; a -> b }", "node b: size"),
            ("digraph { node [size=1]\na -> b -> a }", "cycle"),
            ("digraph {\na [size] }", "line 2: expected =, found \"]\""),
            ("graph { a -- b }", "undirected"),
            (&format!("digraph {}", "{".repeat(100_000)), "inside each other"),
            ("pegasus: '5.0'\njobs: []", "Pegasus 5"),
            ("<platform version='4.1'/>", "this is a SimGrid platform"),
            (&swf(&[[0, 1, 1, 1]]), "kind = \"jobs\""),
        ],
    );
}

#[test]
fn easy_starts_jobs_early_that_do_not_delay_the_first() {
    // The second job can start at 10 s, and then leaves one core.
    let log = swf(&[[0, 10, 2, 10], [1, 5, 3, 5], [2, 50, 1, 50], [3, 2, 1, 8], [4, 2, 1, 6]]);
    let of = |settings: &[&str]| starts(&read(&log, &[&[JOBS], settings].concat()).unwrap());
    assert_eq!(of(&["policy.name=fcfs"]), [0.0, 10.0, 10.0, 15.0, 15.0]);
    assert_eq!(of(&["policy.name=easy"]), [0.0, 10.0, 2.0, 15.0, 4.0]);
    assert_eq!(of(&["policy.name=easy", "policy.estimates=exact"]), [0.0, 10.0, 2.0, 3.0, 5.0]);
}

/// Returns the starts of jobs on 8 processors under EASY, by a scan of the queue at every second.
fn plain_easy(jobs: &[[i64; 4]]) -> Vec<f64> {
    let mut starts: Vec<Option<i64>> = vec![None; jobs.len()];
    for now in 0..5_000 {
        let mut first: Option<i64> = None;
        for (at, &[submit, _, cores, requested]) in jobs.iter().enumerate() {
            if submit > now || starts[at].is_some() {
                continue;
            }
            let started =
                jobs.iter().zip(&starts).filter_map(|(job, start)| Some((job, (*start)?)));
            let running = started.filter(|(job, start)| start + job[1] > now);
            let running = Vec::from_iter(running.map(|(job, start)| (start + job[3], job[2])));
            let idle_at =
                |time| 8 - running.iter().filter(|it| it.0 > time).map(|it| it.1).sum::<i64>();
            let is_harmless = first.is_none_or(|needed| {
                let shadow = (now..).find(|&time| idle_at(time) >= needed).unwrap();
                now + requested <= shadow || cores <= idle_at(shadow) - needed
            });
            if cores <= idle_at(now) && is_harmless {
                starts[at] = Some(now);
            } else {
                first.get_or_insert(cores);
            }
        }
        if starts.iter().all(Option::is_some) {
            break;
        }
    }
    starts.into_iter().map(|start| start.unwrap() as f64).collect()
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    #[test]
    fn easy_equals_a_scan_of_the_queue(
        drawn in prop::collection::vec((0_i64..40, 1_i64..20, 1_i64..=8, 0_i64..15), 1..30),
    ) {
        let mut jobs = Vec::from_iter(drawn.into_iter().map(|(at, run, cores, more)| [at, run, cores, run + more]));
        jobs.sort_unstable();
        let scenario = read(swf(&jobs), &[JOBS, "policy.name=easy", "platform.hosts.0.count=4"]);
        prop_assert_eq!(starts(&scenario.unwrap()), plain_easy(&jobs));
    }
}

#[test]
fn a_job_runs_at_its_slowest_host_and_is_lost_with_any() {
    let hosts =
        "platform.hosts=[{name = 'a', speed = 2}, {name = 'b', churn = {up = 4, down = 1}}]";
    let settings = [JOBS, hosts, "policy.name=fcfs", "platform.detection=0"];
    let summary =
        read(swf(&[[0, 3, 2, 3], [0, 3, 2, 3]]), &settings).unwrap().run(1).unwrap().summary;
    assert_eq!((summary.makespan_s, summary.aborted, summary.wasted_core_s), (8.0, 1, 2.0));
}

#[test]
fn logs_are_read_as_systems_write_them() {
    let jobs = swf(&[[40_000_000, 5, 4, -1], [0, -1, 1, 9], [3, 5, 0, 9], [2, 7, 1, 6]]);
    let log =
        [b"; Installation: Universit\xe9\r\n; MaxProcs: 64\r\n\r\n", jobs.as_bytes(), b"\x1a"]
            .concat();
    let mut packed = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    packed.write_all(&log).unwrap();
    for input in [log, packed.finish().unwrap()] {
        let scenario = read(input, &[JOBS, "policy.name=easy"]).unwrap();
        assert_eq!(starts(&scenario), [2.0, 4e7]);
        assert_warns(
            &scenario,
            &["are skipped (line 5, and 1 more)", "longer than they requested", "made for 64"],
        );
    }
    assert_refused(
        &[JOBS],
        &[("1 0 0 5 1 -1", "18 fields"), (&swf(&[[0, 1, 5, 1]]), "job 1 needs 5 cores")],
    );
    assert_refused(&[JOBS, "fidelity=protocol"], &[(&jobs, "does not support batch jobs")]);
}

#[test]
fn batsim_profiles_take_their_time() {
    let workload = |profile: &str| {
        format!(
            r#"{{"nb_res": 4, "jobs": [{{"id": "j", "subtime": 0, "walltime": 9, "res": 4.0, "profile": "p"}}],
                "profiles": {{"p": {profile}, "q": {{"type": "delay", "delay": 2}}}}}}"#
        )
    };
    for (profile, seconds) in [
        (r#"{"type": "DelayProfile", "delay": 5}"#, 5.0),
        (r#"{"type": "delay", "delay": 50}"#, 9.0),
        (r#"{"type": "composed", "repeat": 2, "seq": ["q", "q"]}"#, 8.0),
        (r#"{"type": "parallel_homogeneous", "cpu": 8e9, "com": 0}"#, 4.0),
        (r#"{"type": "parallel_homogeneous_total", "cpu": 8e9, "com": 0}"#, 1.0),
    ] {
        let scenario = read(workload(profile), &[JOBS, "platform.hosts.0.speed=2"]).unwrap();
        assert_eq!(makespan(&scenario), seconds, "{profile}");
    }
    assert_refused(
        &[JOBS],
        &[
            (&workload(r#"{"type": "smpi"}"#), "the type smpi is not supported"),
            (&workload(r#"{"type": "delay"}"#), "delay is missing"),
            (&workload(r#"{"type": "parallel", "cpu": [1], "com": [0]}"#), "res is 4"),
            (&workload(r#"{"type": "composed", "seq": ["p"]}"#), "contains itself"),
        ],
    );
}

#[test]
fn outages_have_the_same_effect_in_every_form() {
    for input in [
        "node,gone_s,back_s\na,5,65",
        "node,start_s,duration_s\na,5,60",
        "Host;Downtime (min);Start\na;1;5",
        ",back_s,gone_s,node\n0,65.0,5.0,a\nTotal,65.0,5.0,a",
        "node,gone_s,back_s\na,20,65\na,5,30\na,70,70\na,6,7",
        "0 1\n5 0\n65 1",
        "0 1\r5 0\r65 1\r",
    ] {
        assert_eq!(makespan(&read(input, &OUTAGES).unwrap()), 75.0, "{input}");
    }
    let scenario = read("node,gone_s,back_s,cause\na,5,,fire\na,2,2,\na,6,7,", &OUTAGES).unwrap();
    assert_warns(&scenario, &["last forever", "without length", "overlap", "column cause"]);
    let scenario = read("node,gone_s,back_s\na,5,6\nA.,7,8", &OUTAGES).unwrap();
    assert_warns(&scenario, &["similar names", "only 1 of the 2 nodes"]);
    assert_refused(
        &OUTAGES,
        &[
            ("a,5,65", "no header"),
            ("node,up_s,down_s\na,5,65", "no header"),
            ("node,gone_s,back_s\na,,65", "line 2: gone_s is \"\""),
            ("node,gone_s,back_s\na,65,5", "line 2: the outage from 65 s ends before"),
            ("node,start,end\na,5,1700000060", "either all times or none"),
        ],
    );
}

#[test]
fn platforms_give_groups_that_a_scenario_can_extend() {
    let input = "<platform version='4.1'><zone id='z' routing='Full'>
        <host id='boss' speed='9Gf'><prop id='role' value='master'/></host>
        <host id='slow' speed='100kf' core='3'><disk id='d'/></host>
        <cluster id='rack' prefix='n' suffix='' radical='0-4,9' speed='2Gf' bw='1GBps' lat='0s'/>
        </zone></platform>";
    let scenario = read(input, &[PLATFORM, "platform.hosts=[{name = 'rack', start = 1}]"]).unwrap();
    let groups = scenario.platform.groups.iter().map(|it| (it.name.as_str(), it.count, it.cores));
    assert_eq!(Vec::from_iter(groups), [("slow", 1, 3), ("rack", 6, 1)]);
    assert_eq!(makespan(&scenario), 6.0);
    assert_warns(&scenario, &["master and storage hosts", "not modelled: <disk>"]);
    let all_hosts = read(input, &[PLATFORM, "workload.tasks=7"]).unwrap();
    assert_eq!(makespan(&all_hosts).round(), 1e5);
    let with_data = read(input, &[PLATFORM, "workload.input=1"]).unwrap();
    assert_warns(&with_data, &["no route from slow to rack"]);
    assert!(with_data.run(1).unwrap_err().to_string().contains("no route from slow to rack"));
}

#[test]
fn what_platforms_do_not_support_is_refused_by_name() {
    let cluster = "<cluster id='c' speed='1Gf' bw='1GBps' lat='0s'";
    for (content, reason) in [
        ("<zone id='v' routing='Magic'/>", "routing=\"Magic\" is not supported"),
        ("<include/>", "<include>: this element is not supported"),
        ("<host id='h'/>", "speed is missing"),
        ("<host id='h' speed='1GHz'/>", "speed is \"1GHz\""),
        ("<host id='h' speed='1Gf' state_file='none'/>", "none: No such file"),
        ("<route src='a' dst='b'/>", "has the id a"),
        (&format!("{cluster} radical='0-7' topology='TORUS'/>"), "not a TORUS"),
        (
            &format!("{cluster} radical='0-7' topology='TORUS' topo_parameters='3,3'/>"),
            "has 9 hosts",
        ),
        (
            &format!(
                "{cluster} radical='0-1' topology='FAT_TREE' topo_parameters='1;2;4000000000;4000000000'/>"
            ),
            "more than 16000000 links",
        ),
        (&format!("{cluster} radical='0-4000000000'/>"), "more than 1000000 hosts"),
    ] {
        let input = format!(
            "<platform version='4.1'><zone id='z' routing='Full'>{content}</zone></platform>"
        );
        assert_refused(&[PLATFORM], &[(&input, reason)]);
    }
}

#[test]
fn every_policy_completes_wide_tasks_without_overloading_a_host() {
    let widths = || (0..40).map(|n| (n, 1 + n * 7 % 4));
    let log = swf(&Vec::from_iter(widths().map(|(n, cores)| [n / 4, 1 + n % 5, 2 * cores - 1, 9])));
    let task =
        |(n, cores)| format!(r#"{{"name": "t{n}", "runtime": {}, "cores": {cores}}}"#, 1 + n % 5);
    let workflow = wfformat(&Vec::from_iter(widths().map(task)).join(","));
    let hosts = "platform.hosts=[{name = 'a'}, {name = 'b', count = 2, cores = 4, churn = \
                 {up = {distribution = 'exponential', mean = 15}, down = 2}}]";
    for (name, _) in PolicyName::ALL {
        for (input, kind, ahead) in
            [(&log, JOBS, 0), (&log, JOBS, 2), (&workflow, WORKFLOW, 0), (&workflow, WORKFLOW, 2)]
        {
            let (policy, ahead) = (format!("policy.name={name}"), format!("policy.ahead={ahead}"));
            let scenario =
                read(input, &[kind, hosts, &policy, &ahead, "platform.control=0.1", "horizon=1 h"])
                    .unwrap();
            let graph = scenario.workload.build(1).unwrap();
            let outcome =
                scenario.run(1).unwrap_or_else(|error| panic!("{name} {kind} {ahead}: {error}"));
            assert!(outcome.summary.ratio >= 1.0 && outcome.summary.utilisation <= 1.0, "{name}");
            for (_, at) in outcome.records() {
                let beside = outcome.records().filter(|(_, other)| {
                    (other.started..other.finished).contains(&at.started)
                        && (kind == JOBS || other.host == at.host)
                });
                let most = if kind == JOBS { 9 } else { [1, 4, 4][at.host.index()] };
                assert!(beside.map(|(task, _)| graph.cores(task)).sum::<u32>() <= most, "{name}");
            }
        }
    }
}

#[test]
fn the_protocol_uses_the_routes_of_a_platform() {
    let input = "<platform version='4.1'><zone id='z' routing='Full'>
        <host id='user' speed='1Gf'/><host id='far' speed='1Gf' core='4'/>
        <link id='l' bandwidth='10MBps' latency='1ms'/>
        <route src='user' dst='far'><link_ctn id='l'/></route></zone></platform>";
    let settings = [
        PLATFORM,
        "platform.hosts=[{name = 'user', memory = 1}]",
        "workload={kind = 'bag', tasks = 4, work = 1, memory = 2, input = '100 MB'}",
    ];
    for fidelity in ["fidelity=flow", "fidelity=protocol"] {
        let seconds = makespan(&read(input, &[&settings[..], &[fidelity]].concat()).unwrap());
        assert!((41.0..43.0).contains(&seconds), "{fidelity}: {seconds}");
    }
    let fast = read(input, &[PLATFORM, "platform.network=cm02"]).unwrap();
    assert_warns(&fast, &["the sharing of platform.network has no effect"]);
}

#[test]
fn oversize_input_is_refused_before_it_is_built() {
    let mut packed = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    packed.write_all(&[b' '; 2 << 20]).unwrap();
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, packed.finish().unwrap()).unwrap();
    let error = mesh_simulations::config::Document::read(file.path()).unwrap_err();
    assert!(error.to_string().ends_with("larger than 1 MiB"), "{error}");

    let nodes: String = (0..3_000).map(|node| format!("{node} ")).collect();
    let square = format!("digraph {{ node [size=1] {{{nodes}}} -> {{{nodes}}} }}");
    assert_refused(&[WORKFLOW], &[(&square, "more than 8000000 edges")]);
    let many = ["workload.tasks=9000000", "workload.arrivals={count = 2, every = 1}"];
    assert!(read("", &many).unwrap().workload.build(1).is_err());
}
