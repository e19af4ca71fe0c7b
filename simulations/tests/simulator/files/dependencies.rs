//! Workflows have the dependencies of their files, and no others.

use super::*;

/// Returns a task of WfFormat. Its files are written as `<input` and `>output`.
fn task(name: &str, seconds: u32, parents: &[&str], files: &[&str]) -> String {
    let file = |file: &&str| {
        let link = if file.starts_with('<') { "input" } else { "output" };
        serde_json::json!({ "name": file[1..], "link": link, "size": 10 * seconds })
    };
    let files = Vec::from_iter(files.iter().map(file));
    serde_json::json!({ "name": name, "runtime": seconds, "parents": parents, "files": files })
        .to_string()
}

fn workflow(tasks: &[String]) -> Scenario {
    read(wfformat(&tasks.join(",")), &[WORKFLOW]).unwrap()
}

fn input_bytes(scenario: &Scenario, task: u32) -> Vec<u64> {
    let graph = scenario.workload.build(1).unwrap();
    graph.inputs(TaskId(task)).iter().map(|&input| graph.object(input).bytes).collect()
}

#[test]
fn chains_with_equal_file_names_stay_apart() {
    let scenario = workflow(&[
        task("slow", 9, &[], &[">tmp"]),
        task("quick", 1, &[], &[">tmp"]),
        task("between", 2, &["quick"], &[]),
        task("child", 4, &["quick"], &["<tmp"]),
        task("grandchild", 3, &["between"], &["<tmp"]),
        task("next", 1, &["grandchild"], &["<tmp"]),
        task("join", 1, &["slow", "quick"], &["<tmp"]),
    ]);
    assert_eq!(starts(&scenario), [0.0, 0.0, 1.0, 1.0, 3.0, 6.0, 9.0]);
    let inputs = [3, 4, 5, 6].map(|task| input_bytes(&scenario, task));
    assert_eq!(inputs, [vec![10], vec![10, 0], vec![10, 0], vec![90, 10]]);
}

#[test]
fn a_file_that_no_ancestor_makes_exists_at_the_start() {
    let scenario = workflow(&[task("a", 5, &[], &[">f"]), task("b", 2, &[], &["<f"])]);
    assert_eq!((starts(&scenario), input_bytes(&scenario, 1)), (vec![0.0, 0.0], vec![20]));
    assert_warns(&scenario, &["no ancestor of its reader makes"]);

    let overwritten = "<adag><job id='a' runtime='1'><uses file='f' link='input' size='5'/></job>
        <job id='b' runtime='2'><uses file='f' link='output'/></job>
        <child ref='b'><parent ref='a'/></child></adag>";
    assert_eq!(starts(&read(overwritten, &[WORKFLOW]).unwrap()), [0.0, 1.0]);
}

#[test]
fn tasks_that_update_a_file_read_it_from_each_other() {
    let update =
        |id| format!("<job id='{id}' runtime='1'><uses file='f' link='inout' size='5'/></job>");
    let dax = format!(
        "<adag>{}{}<child ref='b'><parent ref='a'/></child></adag>",
        update("a"),
        update("b")
    );
    assert_eq!(input_bytes(&read(dax, &[WORKFLOW]).unwrap(), 1), [5]);
}

#[test]
fn root_and_end_have_only_their_own_edges() {
    let scenario = read("digraph { node [size=\"1e9\"]; root; a; end -> b }", &[WORKFLOW]).unwrap();
    assert_eq!(starts(&scenario), [0.0, 0.0, 0.0, 1.0]);
    assert_warns(&scenario, &["do not wait for root", "end does not wait"]);
}
