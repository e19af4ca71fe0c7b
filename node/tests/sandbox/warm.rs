//! Programs that stay for the next thunk.

use mesh_protocol::thunk::{Input, ThunkSpec};
use mesh_protocol::time::Span;
use mesh_sandbox::Exit;

use super::Case;
use super::termination::{descendants_if, wait_for_end};
use super::world::{World, path};

pub(crate) const CASES: &[Case] = &[
    ("warm::thunks_of_one_offer_share_a_program", thunks_of_one_offer_share_a_program),
    ("warm::each_run_has_its_own_usage_and_limit", each_run_has_its_own_usage_and_limit),
    ("warm::an_earlier_run_causes_no_failure", an_earlier_run_causes_no_failure),
    ("warm::resting_programs_end", resting_programs_end),
];

/// Evaluates the file of each run, and replies with the number of the run.
const SERVER: &str = r#"
in=${MESH_QUERY_PIPES%,*} out=${MESH_QUERY_PIPES#*,} count=1
read -r line < /mesh/run/line
while :; do
  eval "$line"
  printf '\1\0\0\0%s' $((count++)) >&$out
  read -r header <&$in; read -r line <&$in; read -r end <&$in
done"#;

fn thunk(world: &World, offer: &str, line: &str) -> ThunkSpec {
    let mut spec = world.script("exec bash -c \"$SERVER\"", &["bash", "sleep"]);
    let variables = [("MESH_WARM", offer), ("SERVER", SERVER)];
    spec.function.environment.extend(variables.map(|(name, it)| (name.to_owned(), it.to_owned())));
    spec.inputs.insert(path("/mesh/run/line"), Input::file(world.put(format!("{line}\n"))));
    spec
}

/// Returns the reply and the standard output of a run.
fn reply(world: &World, spec: ThunkSpec) -> [String; 2] {
    let outcome = world.run(spec);
    [String::from_utf8(world.file(&outcome, "out").0).unwrap(), world.text(outcome.stdout)]
}

fn thunks_of_one_offer_share_a_program() {
    let world = World::new();
    assert_eq!(reply(&world, thunk(&world, "a", "echo one")), ["1", "one\n"]);
    assert_eq!(reply(&world, thunk(&world, "a", "echo two")), ["2", "two\n"]);
    let mut other_input = thunk(&world, "a", ":");
    other_input.inputs.insert(path("/in"), Input::file(world.put("")));
    assert_eq!(reply(&world, other_input), ["1", ""]);
    assert_eq!(reply(&world, thunk(&world, "b", ":")), ["1", ""]);
    // A program may end with its output at any time.
    assert_eq!(reply(&world, thunk(&world, "b", "echo -n $count > out; exit")), ["2", ""]);
    assert_eq!(reply(&world, thunk(&world, "b", ":")), ["1", ""]);
}

fn each_run_has_its_own_usage_and_limit() {
    let world = World::new();
    let run = |line| {
        let mut spec = thunk(&world, "a", line);
        spec.limits.timeout_ms = 5000;
        world.run(spec)
    };
    let busy = run("for ((i = 0; i < 50000; i++)); do :; done").usage.cpu_time;
    assert!(busy > Span::ZERO && run(":").usage.cpu_time < busy / 2, "{busy:?}");
    assert_eq!(run("sleep 600").exit, Exit::TimedOut);
    assert_eq!(world.file(&run(":"), "out").0, b"1");
}

fn an_earlier_run_causes_no_failure() {
    let world = World::new();
    assert_eq!(reply(&world, thunk(&world, "a", "spoilt=1")), ["1", ""]);
    assert_eq!(
        reply(&world, thunk(&world, "a", "echo it; [ ! $spoilt ] || exit 1")),
        ["1", "it\n"]
    );
    assert_eq!(world.run(thunk(&world, "a", "exit 7")).exit, Exit::Code(7));
}

fn resting_programs_end() {
    let world = World::new();
    let cores = std::thread::available_parallelism().unwrap().get();
    for offer in 0..cores + 2 {
        world.run(thunk(&world, &offer.to_string(), ":"));
    }
    let shells = descendants_if(std::process::id(), |pid| {
        let name = std::fs::read_to_string(format!("/proc/{}/comm", pid.as_raw_pid()));
        name.is_ok_and(|name| name == "bash\n")
    });
    assert_eq!(shells.len(), cores);
    wait_for_end(&shells);
}
