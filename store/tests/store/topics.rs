//! Results are found by their runs, outputs and inputs.

use mesh_protocol::name::OutputRef;
use mesh_protocol::random::Random;
use mesh_protocol::thunk::{Function, Input, Limits, Output, Platform, Thunk, ThunkSpec};
use mesh_protocol::time::Span;
use mesh_protocol::wire::copies::RunMark;
use mesh_store::Topic;

use super::*;

fn path(number: u64) -> String {
    format!("/p/{}.o", number % 7)
}

/// Adds thunks of which each one uses the output of the one with half its number.
fn thunks(store: &Store, count: u64) -> Vec<ThunkName> {
    let mut names = Vec::<ThunkName>::new();
    for number in 0..count {
        let used = names
            .get(number as usize / 2)
            .map(|it| Input::output(OutputRef { thunk: *it, tag: "out".parse().unwrap() }));
        let (symlinks, directories, stdin, environment) = Default::default();
        let (executable, working_directory) = ("/cc".parse().unwrap(), "/p".parse().unwrap());
        let thunk = Thunk::try_from(ThunkSpec {
            function: Function {
                executable,
                arguments: vec![number.to_string()],
                environment,
                working_directory,
            },
            inputs: used.into_iter().map(|it| ("/p/in".parse().unwrap(), it)).collect(),
            outputs: [("out".parse().unwrap(), Output::required(path(number).parse().unwrap()))]
                .into(),
            limits: Limits::for_platform(Platform::X86_64Linux),
            symlinks,
            directories,
            stdin,
        });
        names.push(ThunkName(store.put_bytes(&thunk.unwrap().encode().unwrap().1).unwrap()));
    }
    names
}

#[test]
fn topics_agree_with_a_scan_after_random_changes() {
    let home = tempfile::tempdir().unwrap();
    let (mut store, mut random) = (open(home.path()), Random::new(84));
    let (names, mut model) = (thunks(&store, 60), BTreeMap::new());
    let result = |store: &Store, run| {
        let usage = Usage { wall_time: Span::from_us(1 + run), ..Usage::default() };
        Reduction { usage, ..reduction(store, "any") }
    };
    for _ in 0..3000 {
        let (number, run) = (random.below(60), random.below(20));
        let thunk = names[number as usize];
        match random.below(200) {
            0 => drop((store.space().clear_memo(false).unwrap(), model.clear())),
            1..4 => store = open(home.path()),
            4..40 => drop((store.forget(thunk).unwrap(), model.remove(&number))),
            _ => {
                store.record(&Reduction { thunk, ..result(&store, run) }).unwrap();
                model.insert(number, run);
            }
        }
        let scan = |is_wanted: &dyn Fn(u64, u64) -> bool| {
            let wanted = model.iter().filter(|(at, run)| is_wanted(**at, **run));
            BTreeSet::from_iter(wanted.map(|(at, _)| names[*at as usize]))
        };
        let find = |topic: Topic<'_>| topic.thunks_in(&store).unwrap();
        let mark = RunMark::of(&result(&store, run)).unwrap();
        assert_eq!(find(Topic::Run(mark)), scan(&|_, it| it == run));
        assert_eq!(find(Topic::Output(&path(number))), scan(&|at, _| path(at) == path(number)));
        assert_eq!(find(Topic::Input(thunk)), scan(&|at, _| at > 0 && at / 2 == number));
    }
}
