//! The log of the paths that a job misses.

use super::Case;
use super::world::World;

pub(crate) const CASES: &[Case] = &[
    ("lookups::the_log_has_what_any_process_misses", the_log_has_what_any_process_misses),
    ("lookups::a_job_that_does_not_ask_has_no_log", a_job_that_does_not_ask_has_no_log),
];

const SCRIPT: &str = r#"
truncate -s 0 /proc/self/fd/$MESH_LOOKUPS
mkdir /tmp/w; cd /tmp/w; mkdir made; echo > made/there
test -e stat; test -r made/there; test -r access; cat open made/there; cd entered; ./started
env -i "$(command -v cat)" /tmp/w/made/../without-variables
rm removed; mv made/there none/moved; ln -s target made/link; (: > /tmp/w/none/created); echo made/*
cat /proc/self/fd/$MESH_LOOKUPS > /tmp/log; cat /tmp/log >&3
"#;

fn the_log_has_what_any_process_misses() {
    let world = World::new();
    let programs = ["bash", "cat", "env", "ln", "mkdir", "mv", "rm", "truncate"];
    let mut spec = world.script("bash -c \"$SCRIPT\" 3> out; true", &programs);
    let variables = [("MESH_LOOKUPS", ""), ("SCRIPT", SCRIPT)];
    spec.function.environment.extend(variables.map(|(name, it)| (name.to_owned(), it.to_owned())));
    let log = String::from_utf8(world.file(&world.run(spec), "out").0).unwrap().replace("/./", "/");
    let records = Vec::from_iter(log.split('\0').map(|it| it.trim_end_matches('/')));
    let expected = "+made +made/there ?stat ?access ?open ?entered ?started ?made/../without-variables \
        ?removed +none/moved +made/link ?made/target +none/created *made";
    for record in expected.split(' ') {
        let (kind, name) = record.split_at(1);
        assert!(records.contains(&&*format!("{kind}/tmp/w/{name}")), "{record}: {records:#?}");
    }
    assert!(!records.contains(&"?/tmp/w/made/there"), "{records:#?}");
}

fn a_job_that_does_not_ask_has_no_log() {
    let world = World::new();
    let outcome = world.run(world.script("echo \"${MESH_LOOKUPS-none}\" > out", &[]));
    assert_eq!(world.file(&outcome, "out").0, b"none\n");
}
