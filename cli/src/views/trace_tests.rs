//! Tests of the recording, with virtual time.

use std::collections::BTreeMap;
use std::time::Duration;

use mesh_events::{Event, LeaseTimes, LeaseUpdate};
use mesh_protocol::codec::Message;
use mesh_protocol::peer::PeerId;
use mesh_protocol::sched::force::ThunkEvent;
use mesh_protocol::thunk::{OutputObject, Usage};
use mesh_protocol::time::{Span, Time};
use mesh_protocol::wire::claim::Timeline;
use mesh_sandbox::{Exit, Outcome};

use super::*;
use crate::journal::Journal;
use crate::journal::script::{BUILD, local_call};

/// A journal with its trace.
struct Traced(Journal, Trace);

impl Traced {
    fn new(began: Instant, slots: u32) -> Self {
        Self(Journal::new(began, BUILD), Trace::new(began, slots, History::default()))
    }

    fn add(&mut self, now: Instant, event: Event) {
        self.0.add(now, &event).iter().for_each(|entry| self.1.add(now, entry));
    }

    fn started(&mut self, now: Instant, name: ThunkName, thunk: &Thunk, description: &str) {
        self.0.plan(name, description);
        self.add(now, Event::Started(name, Arc::new(thunk.clone()), None));
    }

    fn ran(&mut self, thunk: ThunkName, at: PeerId, trip: Option<LeaseTimes>) {
        self.add(
            self.0.began,
            Event::Lease(LeaseUpdate::Ran { thunk, at: Some(at), busy: Span::ZERO, trip }),
        );
    }

    fn ended(&mut self, now: Instant, name: ThunkName, end: Result<&Outcome, &str>) {
        self.add(now, Event::Ended(name, end.cloned().map_err(str::to_owned)));
    }

    fn reused(&mut self, now: Instant, name: ThunkName) {
        self.add(now, Event::Settled(name));
        self.add(now, Event::Graph(ThunkEvent::Reused(name)));
    }
}

fn thunk(label: &str, input: Option<ValueName>) -> (ThunkName, Thunk) {
    let inputs = input.map_or_else(String::new, |name| format!(r#""/in": "{name}""#));
    let thunk = Thunk::from_json(&format!(
        r#"{{"function": {{"executable": "/f", "arguments": ["{label}"]}},
            "inputs": {{{inputs}}}, "outputs": {{"out": "/out"}}}}"#
    ));
    let thunk = thunk.unwrap();
    (thunk.encode().unwrap().0, thunk)
}

fn left(name: ValueName) -> Outcome {
    Outcome {
        exit: Exit::Code(0),
        outputs: BTreeMap::from([(
            "out".parse().unwrap(),
            OutputObject::File { name, executable: false },
        )]),
        missing: Vec::new(),
        stdout: ValueName::of(b""),
        stderr: ValueName::of(b""),
        usage: Usage {
            wall_time: Span::from_us(900),
            cpu_time: Span::from_us(800),
            memory_peak_bytes: 7,
        },
    }
}

#[test]
fn the_contents_of_each_tree_are_recorded_once() {
    let file = ValueName::of(b"a file of a tree");
    let entry = TreeEntry::File { name: file, executable: false };
    let inner = Tree::new(BTreeMap::from([("f".to_owned(), entry.clone())])).unwrap();
    let inner_name = ValueName::of(&inner.encode().unwrap());
    let outer = BTreeMap::from([
        ("again".to_owned(), TreeEntry::Directory(inner_name)),
        ("inner".to_owned(), TreeEntry::Directory(inner_name)),
        ("f".to_owned(), entry),
        ("link".to_owned(), TreeEntry::Symlink("f".to_owned())),
    ]);
    let outer = Tree::new(outer).unwrap();
    let outer_name = ValueName::of(&outer.encode().unwrap());
    let (lost, gone) = (ValueName::of(b"a tree that is gone"), ValueName::of(b"no tree"));
    let thunk = Thunk::from_json(&format!(
        r#"{{"function": {{"executable": "/f", "arguments": ["f"]}}, "outputs": {{"out": "/out"}},
            "inputs": {{
              "/outer": {{"source": {{"value": "{outer_name}"}}, "mode": "tree"}},
              "/lost": {{"source": {{"value": "{lost}"}}, "mode": "tree"}}, "/f": "{gone}"}}}}"#
    ));
    let thunk = thunk.unwrap();
    let now = Instant::now();
    let mut trace = Traced::new(now, 1);
    trace.started(now, thunk.encode().unwrap().0, &thunk, "f");
    trace.ended(now, thunk.encode().unwrap().0, Err("it broke"));
    trace.1.note_contents(|name| {
        assert_ne!(name, gone, "a file is not read as a tree");
        [(outer_name, &outer), (inner_name, &inner)]
            .into_iter()
            .find_map(|(known, tree)| (known == name).then(|| tree.clone()))
    });

    let json = trace.1.to_json();
    let objects: Vec<ValueName> =
        serde_json::from_value(json["otherData"]["objects"].clone()).unwrap();
    let trees: BTreeMap<usize, Vec<usize>> =
        serde_json::from_value(json["otherData"]["trees"].clone()).unwrap();
    let at = |name| objects.iter().position(|known| *known == name).unwrap();
    let held = |name| trees[&at(name)].iter().map(|n| objects[*n]).collect::<BTreeSet<_>>();
    assert_eq!(trees.len(), 2, "the missing tree has no contents");
    assert_eq!(held(outer_name), BTreeSet::from([inner_name, file]));
    assert_eq!(held(inner_name), BTreeSet::from([file]));
}

#[test]
fn runs_have_rows_times_and_common_objects() {
    let began = Instant::now();
    let at = |ms| began + Duration::from_millis(ms);
    let mut trace = Traced::new(began, 2);
    let object = ValueName::of(b"object");
    let ((a, a_thunk), (b, b_thunk)) = (thunk("a", None), thunk("b", Some(object)));
    let (c, c_thunk) = thunk("c", None);
    trace.add(at(0), Event::Ready(a));
    trace.add(at(1), Event::Ready(c));
    trace.started(at(2), a, &a_thunk, "cc a.c");
    trace.started(at(3), c, &c_thunk, "cc c.c");
    trace.ended(at(5), a, Ok(&left(object)));
    trace.add(at(5), Event::Ready(b));
    trace.started(at(6), b, &b_thunk, "link a");
    trace.ended(at(8), c, Err("the disk is full"));
    trace.ended(at(9), b, Ok(&left(ValueName::of(b"program"))));
    trace.reused(at(9), c);
    trace.add(at(10), local_call("sed", "no model", None));

    let json = trace.1.to_json();
    assert_eq!(json["otherData"]["schema"], "mesh-trace/1");
    let objects = json["otherData"]["objects"].as_array().unwrap();
    let events = json["traceEvents"].as_array().unwrap();
    let of = |cat| events.iter().filter(move |event| event["cat"] == cat);
    let runs: Vec<_> = of("run")
        .map(|run| {
            let number = |key: &str| run[key].as_u64().unwrap();
            (run["name"].as_str().unwrap(), number("tid"), number("ts"), number("dur"))
        })
        .collect();
    let expected =
        [("cc a.c", 1, 2000, 3000), ("cc c.c", 2, 3000, 5000), ("link a", 1, 6000, 3000)];
    assert_eq!(runs, expected);
    let args: Vec<_> = of("run").map(|run| &run["args"]).collect();
    let made = args[0]["outputs"][0].as_u64().unwrap();
    assert_eq!(args[2]["inputs"][0].as_u64(), Some(made), "the object that connects the runs");
    assert_eq!(objects[made as usize], object.to_string());
    assert_eq!((&args[0]["run_us"], &args[0]["cpu_us"]), (&json!(900), &json!(800)));
    assert_eq!(args[1]["reason"], "the disk is full");
    let waits: Vec<_> = of("queue").map(|event| event["ts"].as_u64().unwrap()).collect();
    assert_eq!(waits, [0, 2000, 1000, 3000, 5000, 6000], "a begin and an end for each thunk");
    let of_waits = |key: &str| of("queue").map(move |event| event[key].clone()).collect::<Vec<_>>();
    assert_eq!(of_waits("id2").chunks(2).filter(|pair| pair[0] == pair[1]).count(), 3);
    assert_eq!(of_waits("args")[0], json!({ "what": "cc a.c" }));
    let labels = events.iter().filter(|event| event["ph"] == "M");
    let labels: Vec<_> =
        labels.map(|label| (label["tid"].as_u64(), &label["args"]["name"])).collect();
    let [machine, first, second] = ["this machine", "row 1", "row 2"].map(|name| json!(name));
    assert_eq!(labels, [(Some(0), &machine), (Some(1), &first), (Some(2), &second)]);
    assert_eq!((of("memo").count(), of("local").count()), (1, 1));
}

#[test]
fn runs_of_other_members_have_rows_of_their_own_and_the_stages_of_the_lease() {
    let began = Instant::now();
    let at = |ms| began + Duration::from_millis(ms);
    let mut trace = Traced::new(began, 2);
    let ((a, a_thunk), (b, b_thunk), (c, c_thunk)) =
        (thunk("a", None), thunk("b", None), thunk("c", None));
    let (peer, other) = (PeerId([7; 32]), PeerId([8; 32]));
    let timeline = Timeline {
        arrived: Time::from_us(70_000),
        fetched: Span::from_ms(2),
        started: Span::from_ms(3),
        ended: Span::from_ms(8),
    };
    let times = |granted, timeline| LeaseTimes {
        granted: Time::from_us(granted),
        received: Time::from_us(granted + 10_000),
        settled: Time::from_us(granted + 11_000),
        timeline,
    };
    for (name, thunk, member) in [(a, a_thunk, peer), (b, b_thunk, peer), (c, c_thunk, other)] {
        trace.add(at(1), Event::Ready(name));
        trace.add(at(14), Event::Started(name, Arc::new(thunk), Some(member)));
    }
    trace.ran(a, peer, Some(times(900_000, timeline)));
    trace.ended(at(21), a, Ok(&left(ValueName::of(b"a"))));
    let timeline = Timeline { arrived: Time::from_us(71_000), ..timeline };
    trace.ran(b, peer, Some(times(901_000, timeline)));
    trace.ended(at(22), b, Ok(&left(ValueName::of(b"b"))));
    trace.ended(at(30), c, Err("its stream broke"));

    let json = trace.1.to_json();
    let events = json["traceEvents"].as_array().unwrap();
    let number = |event: &Value, key: &str| event[key].as_u64().unwrap();
    let of = |cat, name: ThunkName| {
        let id = &name.to_string()[..17];
        let named = move |event: &Value| {
            event["id2"]["local"] == json!(id) || event["args"]["thunk"] == json!(name)
        };
        events.iter().filter(move |event| event["cat"] == cat && named(event)).collect::<Vec<_>>()
    };
    let run = of("run", a)[0];
    assert_eq!((number(run, "pid"), number(run, "tid")), (2, 1));
    // Granted at 10, arrived at 11, fetched at 13, started at 14, ended at 19, receipt received at 20.
    assert_eq!((number(run, "ts"), number(run, "dur")), (14_000, 5_000));
    assert_eq!(run["args"]["peer"], peer.to_string());
    let spans: Vec<_> = of("lease", a)
        .into_iter()
        .map(|event| {
            (event["name"].as_str().unwrap(), event["ph"].as_str().unwrap(), number(event, "ts"))
        })
        .collect();
    let expected = [
        ("lease", "b", 10_000),
        ("lease", "e", 21_000),
        ("fetch", "b", 11_000),
        ("fetch", "e", 13_000),
        ("wait", "b", 13_000),
        ("wait", "e", 14_000),
        ("return", "b", 19_000),
        ("return", "e", 21_000),
    ];
    assert_eq!(spans, expected);
    let queued: Vec<_> = of("queue", a).into_iter().map(|event| number(event, "ts")).collect();
    assert_eq!(queued, [1_000, 10_000], "until the lease was granted");
    assert_eq!(number(of("run", b)[0], "tid"), 2, "both ran there at the same time");
    let lost = of("run", c)[0];
    assert_eq!((number(lost, "pid"), number(lost, "ts"), number(lost, "dur")), (3, 14_000, 16_000));
    assert!(of("lease", c).is_empty(), "its stages are unknown");
    let machines = events.iter().filter(|event| event["name"] == "process_name");
    let names: Vec<_> = machines.map(|event| event["args"]["name"].as_str().unwrap()).collect();
    assert_eq!(names, ["this machine", &peer.to_string(), &other.to_string()]);
}

#[test]
fn a_run_that_is_no_longer_needed_frees_its_row() {
    let now = Instant::now();
    let mut trace = Traced::new(now, 1);
    let ((a, a_thunk), (b, b_thunk)) = (thunk("a", None), thunk("b", None));
    trace.started(now, a, &a_thunk, "a");
    trace.reused(now, a);
    trace.started(now, b, &b_thunk, "b");
    trace.ended(now, b, Ok(&left(ValueName::of(b"object"))));
    let json = trace.1.to_json();
    let runs = json["traceEvents"].as_array().unwrap().iter().filter(|event| event["cat"] == "run");
    let rows: Vec<_> = runs.map(|run| (&run["name"], &run["tid"])).collect();
    assert_eq!(rows, [(&json!("b"), &json!(1))]);
}
