//! Tests of the counts, with a real force machine and simulated programs.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use mesh_protocol::graph::Outputs;
use mesh_protocol::name::{OutputRef, ValueName};
use mesh_protocol::relocation::Relocation;
use mesh_protocol::sched::force::{
    DemandId, Effect, Failure, FailureClass, Force, ForcePolicy, Input,
};
use mesh_protocol::sched::offload::WorkId;
use mesh_protocol::thunk::{OutputObject, Thunk, Usage};
use mesh_protocol::time::Span;

use super::calls::{CALLS_KEPT, CALLS_KEPT_BYTES};
use super::elapsed::Parts;
use super::script::{BUILD, LAB, Script, Step, local_call, outcome, thunk, usage};
use super::summary::Counts;
use super::*;

/// A memo and a function that replaces programs. Both outlive a build.
struct World {
    thunks: BTreeMap<ThunkName, Arc<Thunk>>,
    memo: BTreeMap<ThunkName, Outputs>,
    run: fn(&str) -> Result<String, FailureClass>,
}

impl World {
    fn new(run: fn(&str) -> Result<String, FailureClass>) -> Self {
        Self { thunks: BTreeMap::new(), memo: BTreeMap::new(), run }
    }

    fn thunk(&mut self, label: &str, source: Option<ThunkName>) -> ThunkName {
        let inputs = source.map_or_else(String::new, |name| format!(r#""/in": "{name}#out""#));
        let thunk = Thunk::from_json(&format!(
            r#"{{"function": {{"executable": "/f", "arguments": ["{label}"]}},
                "inputs": {{{inputs}}}, "outputs": {{"out": "/out"}}}}"#
        ));
        let thunk = thunk.unwrap();
        let (name, _) = thunk.encode().unwrap();
        self.thunks.insert(name, Arc::new(thunk));
        name
    }

    /// Runs one build that demands `names`, and reports its events to `state`.
    fn build(&mut self, state: &mut Journal, names: &[ThunkName]) {
        self.build_after(state, names, vec![Input::Slots(1)]);
    }

    fn build_after(&mut self, state: &mut Journal, names: &[ThunkName], mut inputs: Vec<Input>) {
        let mut force = Force::new(ForcePolicy { keep_going: true, ..ForcePolicy::default() });
        inputs.extend((0..).zip(names).map(|(id, thunk)| {
            let tag = "out".parse().unwrap();
            Input::Demand(DemandId(id), OutputRef { thunk: *thunk, tag })
        }));
        inputs.reverse();
        while let Some(input) = inputs.pop() {
            let mut effects = Vec::new();
            force.handle(input, &mut effects);
            inputs.extend(effects.into_iter().filter_map(|effect| self.perform(state, effect)));
        }
        assert!(force.is_idle());
    }

    fn perform(&mut self, state: &mut Journal, effect: Effect) -> Option<Input> {
        let now = state.began;
        match effect {
            Effect::QueryMemo(name) => Some(Input::MemoAnswer(name, self.memo.get(&name).cloned())),
            Effect::Fetch(name) => Some(Input::Thunk(name, self.thunks[&name].clone())),
            Effect::Start { run: lease, name, thunk, .. } => {
                state.add(now, &Event::Started(name, thunk.clone(), None));
                assert_eq!(state.runs.running().len(), 1);
                let end = self.end(name, &thunk);
                let cost = Usage {
                    wall_time: Span::from_us(9),
                    cpu_time: Span::from_us(7),
                    memory_peak_bytes: 1,
                };
                state.add(now, &Event::Ended(name, Ok(outcome(cost))));
                assert!(state.runs.running().is_empty());
                Some(Input::Ended(lease, end))
            }
            Effect::Alias { thunk, same_as } => {
                let outputs = self.memo[&same_as].clone();
                self.memo.insert(thunk, outputs);
                None
            }
            Effect::Event(event) => {
                state.add(now, &Event::Graph(event));
                None
            }
            // The path always matters.
            Effect::Restore { thunk, .. } => Some(Input::Restored(thunk, None)),
            Effect::Stop(_) | Effect::Answer(..) | Effect::Levels(_) => None,
        }
    }

    fn end(&mut self, name: ThunkName, thunk: &Thunk) -> Result<Outputs, Failure> {
        let words = (self.run)(&thunk.spec().function.arguments[0])
            .map_err(|class| Failure { class, reason: "it broke".into() })?;
        let file = OutputObject::File { name: ValueName::of(words.as_bytes()), executable: false };
        let outputs: Outputs = Arc::new(BTreeMap::from([("out".parse().unwrap(), file)]));
        self.memo.insert(name, outputs.clone());
        Ok(outputs)
    }
}

fn echo(label: &str) -> Result<String, FailureClass> {
    Ok(label.to_owned())
}

fn new() -> Journal {
    Journal::new(Instant::now(), BUILD)
}

/// Returns the summary line without the time.
fn summary_of(state: &mut Journal) -> String {
    let line =
        state.close(state.began + Duration::from_secs(1), &mut Speeds::default()).to_string();
    line.strip_suffix(", 1.0 s").expect(&line).to_owned()
}

#[test]
fn a_chain_counts_tool_calls_and_not_names() {
    let mut world = World::new(echo);
    let a = world.thunk("a", None);
    let b = world.thunk("b", Some(a));
    for planned in [false, true] {
        world.memo.clear();
        let mut state = new();
        if planned {
            state.plan(a, "cc a.c");
            state.plan(b, "link a");
        }
        world.build(&mut state, &[b]);
        assert_eq!(state.total(), 2);
        assert_eq!(summary_of(&mut state), "2 thunks, 2 run, 0 reused, 0 local");
        assert_eq!(state.counts().cpu_time, Span::from_us(14));

        let mut again = new();
        again.plan(a, "cc a.c");
        again.plan(b, "link a");
        world.build(&mut again, &[a, b]);
        assert_eq!(again.total(), 2);
        assert_eq!(summary_of(&mut again), "2 thunks, 0 run, 2 reused, 0 local");
    }
}

#[test]
fn tool_calls_that_become_the_same_step_run_once() {
    // Both sources compile to the same bytes, so both links are the same step.
    let mut world = World::new(|label| Ok(label[..1].to_owned()));
    let (a1, a2) = (world.thunk("a1", None), world.thunk("a2", None));
    let (b1, b2) = (world.thunk("b", Some(a1)), world.thunk("b", Some(a2)));
    let mut state = new();
    world.build(&mut state, &[b1, b2]);
    assert_eq!(state.total(), 4);
    assert_eq!(summary_of(&mut state), "4 thunks, 3 run, 1 reused, 0 local");

    // In the next build, another a writes the same bytes, and the memo has b under the name with values.
    let a3 = world.thunk("a3", None);
    let b3 = world.thunk("b", Some(a3));
    let mut next = new();
    world.build(&mut next, &[b3]);
    assert_eq!(summary_of(&mut next), "2 thunks, 1 run, 1 reused, 0 local");
}

#[test]
fn a_thunk_that_is_planned_and_also_substituted_counts_as_two_tool_calls() {
    let mut world = World::new(echo);
    let a = world.thunk("a", None);
    let b = world.thunk("b", Some(a));
    let value = OutputObject::File { name: ValueName::of(b"a"), executable: false };
    let output = OutputRef { thunk: a, tag: "out".parse().unwrap() };
    let direct = world.thunks[&b].substitute(&BTreeMap::from([(output, value)])).unwrap();
    let (name, _) = direct.encode().unwrap();
    world.thunks.insert(name, Arc::new(direct));
    for order in [[b, name], [name, b]] {
        world.memo.clear();
        let mut state = new();
        order.iter().for_each(|name| state.plan(*name, "link a"));
        world.build(&mut state, &order);
        assert_eq!(summary_of(&mut state), "3 thunks, 2 run, 1 reused, 0 local");
        // Planned after the build: it counts as reused at once.
        let mut late = new();
        world.memo.clear();
        world.build(&mut late, &[b]);
        late.plan(name, "link a");
        assert_eq!((late.total(), late.counts().thunks, late.counts().reused), (3, 3, 1));
    }
}

#[test]
fn failures_count_and_their_dependents_do_not() {
    let mut world = World::new(|label| match label {
        "bad" => Err(FailureClass::Program),
        "shaky" => Err(FailureClass::Machine),
        label => Ok(label.to_owned()),
    });
    let bad = world.thunk("bad", None);
    let after = world.thunk("after", Some(bad));
    let shaky = world.thunk("shaky", None);
    let mut state = new();
    world.build(&mut state, &[after, shaky]);
    assert_eq!(state.total(), 3);
    assert_eq!(summary_of(&mut state), "2 thunks, 0 run, 0 reused, 2 failed, 2 retried, 0 local");
    let reasons = &state.counts().retries;
    assert_eq!(*reasons, [Retry { reason: "it broke".to_owned(), count: 2 }]);
}

#[test]
fn a_result_from_the_memo_counts_once() {
    let mut world = World::new(echo);
    let a = world.thunk("a", None);
    world.build(&mut new(), &[a]);
    let mut state = new();
    state.plan(a, "cc a.c");
    state.reuse(a);
    world.build(&mut state, &[a]);
    assert_eq!(summary_of(&mut state), "1 thunk, 0 run, 1 reused, 0 local");

    // After the run of the substituted thunk, the memo also has the result under the original name.
    let b = world.thunk("b", Some(a));
    let mut state = new();
    world.build(&mut state, &[b]);
    state.reuse(b);
    assert_eq!(summary_of(&mut state), "2 thunks, 1 run, 1 reused, 0 local");
}

#[test]
fn a_running_step_has_the_description_of_its_plan() {
    let mut world = World::new(echo);
    let (a, b) = (world.thunk("a", None), world.thunk("b", None));
    let mut state = new();
    state.plan(a, "link\tlua \x1b[2J");
    state.add(state.began, &Event::Graph(ThunkEvent::Needed(a)));
    state.add(state.began, &Event::Graph(ThunkEvent::Substituted(a, b)));
    state.add(state.began, &Event::Graph(ThunkEvent::Needed(b)));
    state.add(state.began, &Event::Started(b, world.thunks[&b].clone(), None));
    assert_eq!(&*state.runs.running()[0].description, "link lua  [2J");
    // This thunk was not planned.
    let other = world.thunk("tool --flag", None);
    state.add(
        state.began + Duration::from_secs(1),
        &Event::Started(other, world.thunks[&other].clone(), None),
    );
    assert_eq!(&*state.runs.running()[1].description, "tool --flag");
    let nameless = world.thunk("", None);
    state.add(
        state.began + Duration::from_secs(2),
        &Event::Started(nameless, world.thunks[&nameless].clone(), None),
    );
    assert_eq!(&*state.runs.running()[2].description, format!("{nameless:?}"));
}

#[test]
fn all_local_calls_are_counted_and_some_are_kept() {
    let mut state = new();
    let call = local_call("conftest", "no model", None);
    (0..CALLS_KEPT + 5).for_each(|_| drop(state.add(state.began, &call)));
    assert_eq!(state.counts().local, CALLS_KEPT as u64 + 5);
    assert_eq!(state.counts().calls.len(), CALLS_KEPT);
    let mut state = new();
    let long = local_call(&"x".repeat(CALLS_KEPT_BYTES / 2), "", None);
    (0..3).for_each(|_| drop(state.add(state.began, &long)));
    assert_eq!((state.counts().local, state.counts().calls.len()), (3, 2));
}

#[test]
fn a_thunk_that_runs_again_at_its_own_path_counts_once() {
    let mut world = World::new(echo);
    let thunk = Thunk::from_json(
        r#"{"function": {"executable": "/f", "arguments": ["a"], "working_directory": "/p/q"},
            "outputs": {"out": "/out"}}"#,
    );
    let thunk = thunk.unwrap();
    let (name, _) = thunk.encode().unwrap();
    world.thunks.insert(name, Arc::new(thunk));
    let relocation = Arc::new(Relocation::of("/p/q".parse().unwrap()).unwrap());
    for summary_line in [
        "1 thunk, 1 run, 0 reused, 1 path-bound, 0 local",
        // Only the result of the relocated variant is known.
        "1 thunk, 1 run, 0 reused, 1 path-bound, 0 local",
    ] {
        let mut state = new();
        state.plan(name, "cc a.c");
        let first = Input::Relocatable(name, Arc::clone(&relocation));
        world.build_after(&mut state, &[name], vec![Input::Slots(1), first]);
        assert_eq!((state.total(), &*summary_of(&mut state)), (1, summary_line));
        world.memo.remove(&name);
    }
}

#[test]
fn only_steps_that_were_reused_count_as_known_to_the_mesh() {
    let now = Instant::now();
    let [step, relocated, late] = [1, 2, 3].map(|number| ThunkName::of(&[number]));
    let counts_after = |rest: &[Event]| {
        let mut state = Journal::new(now, BUILD);
        let first = [
            Event::Graph(ThunkEvent::Substituted(step, relocated)),
            Event::Learned(relocated, None),
            Event::Graph(ThunkEvent::Reused(relocated)),
        ];
        first.iter().chain(rest).for_each(|progress| drop(state.add(now, progress)));
        let summary = state.close(now, &mut Speeds::default());
        assert_eq!(summary.reused_thunks.contains(&step), summary.reused > 0);
        (summary.reused, summary.learned.values().sum::<u64>())
    };
    let reused = |name| Event::Graph(ThunkEvent::Reused(name));
    assert_eq!(counts_after(&[]), (1, 1));
    assert_eq!(counts_after(&[Event::Learned(step, None), reused(step)]), (1, 1));
    assert_eq!(counts_after(&[Event::Graph(ThunkEvent::PathBound(step, relocated))]), (0, 0));
    assert_eq!(counts_after(&[reused(late), Event::Learned(late, None), reused(late)]), (2, 1));
}

/// Returns for each run whether another member had it, its length in milliseconds, and whether it counts.
fn runs_in(entries: &[Entry]) -> Vec<(bool, u64, bool)> {
    let runs =
        entries.iter().filter_map(|it| if let Entry::Run(run) = it { Some(run) } else { None });
    runs.map(|it| (it.peer.is_some(), it.length().ms(), matches!(it.end, RunEnd::Finished { .. })))
        .collect()
}

#[test]
fn a_copy_that_is_overtaken_is_abandoned_and_the_whole_time_is_accounted_for() {
    let mut script =
        Script::of([Step { planned: 60, ready: 60, fetch: Some(62..65), run: 65..70, cpu: 5 }]);
    script.overtaken(30..40);
    script.at(56, [Event::PlanningBegan]);
    script.at(60, [Event::PlanningEnded]);
    let (summary, entries) = script.play(BUILD, &mut Speeds::default());
    assert_eq!(runs_in(&entries), [(true, 40, false), (false, 10, true), (true, 5, true)]);
    assert_eq!(summary.steps(), Counts { run: 2, elsewhere: 1, reused: 0, failed: 0 });
    let parts =
        Parts { runs: 15, abandoned: 30, transfers: 3, planning: 4, waiting: 2, scripts: 16 };
    assert_eq!(summary.parts.in_ms(), parts);
}

#[test]
fn a_second_copy_that_loses_is_abandoned() {
    let mut script = Script::default();
    let name = script.plan(0);
    script.at(0, [Event::Started(name, thunk(), None)]);
    script.at(5, [Event::Sent(name, thunk(), LAB)]);
    script.at(
        9,
        [
            Event::Ended(name, Ok(outcome(usage(9, 9)))),
            Event::Lease(LeaseUpdate::Wasted(name, Span::from_ms(3))),
        ],
    );
    assert_eq!(
        runs_in(&script.play(BUILD, &mut Speeds::default()).1),
        [(false, 9, true), (true, 3, false)]
    );
}

#[test]
fn a_command_that_comes_back_counts_once_and_as_no_thunk() {
    let mut script = Script::default();
    let name = ThunkName::of(b"command");
    let id = WorkId(1);
    let ran = LeaseUpdate::Ran { thunk: name, at: Some(LAB), busy: Span::from_ms(4), trip: None };
    script.at(
        0,
        [
            Event::CommandOffered(id, name),
            Event::Ready(name),
            Event::Started(name, thunk(), Some(LAB)),
        ],
    );
    script.at(
        4,
        [Event::Lease(ran), Event::Ended(name, Ok(outcome(usage(4, 4)))), Event::Settled(name)],
    );
    let cause = mesh_events::ReturnCause::Refused;
    script.at(
        5,
        [
            Event::CommandReturned { id: Some(id), cause, text: "why".to_owned() },
            Event::CommandStarted(id, vec![]),
        ],
    );
    script.at(8, [Event::CommandEnded(CommandEnd { id: Some(id), ..CommandEnd::default() })]);
    let (summary, entries) =
        script.play(Setting { unit: Unit::Commands, ..BUILD }, &mut Speeds::default());
    assert_eq!(runs_in(&entries), [(true, 4, false), (false, 3, true)]);
    assert_eq!((summary.steps(), summary.unfinished), (Counts { run: 1, ..Counts::default() }, 0));
    assert_eq!(summary.notes(), ["1 command had to run here: why"]);
}

#[test]
fn commands_that_come_back_are_counted_beyond_the_reasons_that_are_shown() {
    let mut state = new();
    for number in 0..11 {
        let (cause, text) = (mesh_events::ReturnCause::Network, number.to_string());
        state.add(state.began, &Event::CommandReturned { id: None, cause, text });
    }
    let notes = state.counts().command_notes();
    assert_eq!(notes[8..], ["3 more commands had to run here for other reasons"]);
}

#[test]
fn a_step_counts_once_whichever_of_its_names_a_member_knows_first() {
    let mut world = World::new(echo);
    let names = ["planned", "with values", "relocated"].map(|label| world.thunk(label, None));
    for order in [[0, 1, 2], [0, 2, 1], [1, 0, 2], [1, 2, 0], [2, 0, 1], [2, 1, 0]] {
        let mut state = new();
        state.plan(names[0], "gcc a.c");
        for pair in names.windows(2) {
            state.add(state.began, &Event::Graph(ThunkEvent::Substituted(pair[0], pair[1])));
        }
        for at in order {
            state.reuse(names[at]);
            assert_eq!((state.counts().thunks, state.counts().reused), (1, 1), "{order:?}");
        }
    }
}
