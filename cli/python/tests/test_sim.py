"""Tests of `mesh.sim`."""

import hashlib
import importlib
import random
import warnings
from pathlib import Path
from xml.etree import ElementTree

import mesh
import nbclient
import nbformat
import numpy
import pytest
from mesh import sim

ROOT = Path(__file__).parents[3]


def scenario(**changes):
    """Returns twelve tasks of one second on four cores."""
    return {
        "title": "small",
        "seeds": 2,
        "platform": {"hosts": [{"name": "worker", "count": 2, "cores": 2}]},
        "workload": {"kind": "bag", "tasks": 12, "work": "1 s"},
        "policy": {"name": "fifo"},
        **changes,
    }


def fifo():
    """Returns a class that no module has, as those of a notebook."""

    class Mine(sim.Policy):
        def schedule(self, state):
            for task in state.ready:
                if hosts := state.hosts_for(task):
                    state.place(task, hosts[0])

    return Mine


ROUGH = {
    "platform": {
        "control": "5 ms",
        "hosts": [
            {"name": "user", "access": {"bandwidth": "100 Mbit/s"}},
            {
                "name": "worker",
                "count": 4,
                "cores": 3,
                "memory": "500 MB",
                "speed": {"distribution": "uniform", "min": 0.5, "max": 2},
                "churn": {"up": {"distribution": "exponential", "mean": 20}, "down": 5},
                "owner": {"outages": [{"gone": 2, "back": 4}]},
            },
        ],
    },
    "workload": {"kind": "make", "units": 80, "libraries": 1, "compile": 2, "memory": "200 MB"},
}


def test_a_run_returns_frames_with_their_provenance(tmp_path):
    graph = tmp_path / "a, b.dot"
    graph.write_text('digraph { "NA" [size=1e9]; "007" [size=2e9]; "NA" -> "007" [size=1] }')
    result = sim.run(scenario(workload={"kind": "workflow", "file": graph}), seeds=range(5, 8))
    assert result.summary[["seed", "makespan_s"]].values.tolist() == [[5, 3], [6, 3], [7, 3]]
    columns = ["name", "user", "attempts", "seed", "finished_s"]
    assert result.tasks[columns].values.tolist() == [["NA", 0, 1, 5, 1], ["007", 0, 1, 5, 3]]
    assert result.hosts.name.tolist() == ["worker 0", "worker 1"]
    assert result.answer.startswith("The workload takes 3 s, 1 times its lower bound")
    digest = hashlib.sha256(graph.read_bytes()).hexdigest()
    assert result.tasks.attrs["inputs"] == [{"path": str(graph), "sha256": digest}]
    assert result.summary.attrs["version"] in mesh._program.output_of(["--version"])


def test_a_list_of_workloads_gives_the_slowdown_of_each_user():
    late = {"name": "007", "kind": "bag", "work": 1, "arrivals": {"count": 1, "start": 2}}
    mix = scenario(workload=[scenario()["workload"], late])
    users = sim.run(mix, {"workload.1.arrivals.start": 1}, seeds=1).users
    assert users[["seed", "user", "workload", "slowdown_mean"]].values.tolist() == [[1, 0, "bag", 1], [1, 1, "007", 3]]


@pytest.mark.parametrize("fidelity", ["flow", "protocol"])
def test_transfers_and_outages_are_in_tables_and_in_the_chart(fidelity, tmp_path):
    with warnings.catch_warnings():
        warnings.simplefilter("ignore", sim.ScenarioWarning)
        result = sim.run(scenario(**ROUGH, fidelity=fidelity), seeds=1, out=tmp_path)
    summary, outages = result.summary.iloc[0], result.outages
    assert result.transfers.bytes.sum() == summary.bytes_moved > 0
    assert (outages.kind == "down").sum() == summary.departures > 0
    assert outages[outages.kind == "owner"][["started_s", "finished_s"]].values.tolist() == [[2, 4]] * 4
    assert outages.finished_s.max() <= summary.makespan_s
    labels = set(ElementTree.parse(tmp_path / "gantt.svg").getroot().itertext())
    assert {"user", "worker 3", "compile", "down", "used by its owner", "sending", "receiving"} <= labels


@pytest.mark.parametrize("ahead", [0, 2])
def test_a_class_that_is_fifo_gives_the_results_of_fifo(ahead):
    result = sim.sweep(scenario(**ROUGH), {"policy.name": ["fifo", fifo()]}, {"policy.ahead": ahead})
    built_in, own = (rows.drop(columns="policy.name") for _, rows in result.summary.groupby("policy.name", sort=False))
    assert result.summary["policy.name"].tolist() == ["fifo", "fifo", "Mine", "Mine"]
    assert built_in.values.tolist() == own.values.tolist() and own.aborted.sum() > 0


def test_a_class_places_tasks_in_the_protocol_and_jobs_on_several_hosts(tmp_path):
    assert 3 < sim.run(scenario(fidelity="protocol"), policy=fifo()).summary.makespan_s.max() < 4
    log = tmp_path / "log.swf"
    jobs = enumerate([3, 3, 1], 1)
    log.write_text("".join(f"{n} 0 0 10 {cores} -1 -1 {cores} 10 -1 1 1 1 1 1 1 -1 -1\n" for n, cores in jobs))
    with pytest.warns(sim.ScenarioWarning, match="not modelled"):
        result = sim.run(scenario(workload={"kind": "jobs", "file": log}), policy=fifo())
    assert result.tasks.started_s.tolist() == [0, 10, 0]
    boxes = ElementTree.fromstring(result.figures["gantt"].svg).findall("{*}rect")
    assert [float(box.get("height")) for box in boxes] == [240, 80, 240], "a quarter of the chart for each core"


def test_a_policy_sees_the_graph_and_may_print_wait_and_draw(capsys):
    class Late(sim.Policy):
        def schedule(self, state):
            if state.new:
                link = state.new[-1]
                print(link.kind, len(link.parents), link.parents[0].children == [link])
            if state.now < 7:
                return state.wake(7)
            for task in state.ready[: len(state.free)]:
                state.place(task, random.choice(state.free))

    make = scenario(workload={"kind": "make", "units": 9, "libraries": 3, "compile": 1})
    first, second = (sim.run(make, policy=Late(), seeds=1).tasks for _ in range(2))
    assert first.started_s.min() == 7 and first.equals(second)
    assert capsys.readouterr().out == "link 3 True\n" * 2


@pytest.mark.parametrize(("transfers", "makespan"), [("late", 13), ("early", 11)])
def test_a_fixed_placement_sends_data_early(transfers: str, makespan: int, tmp_path: Path) -> None:
    class Fixed(sim.Policy):
        def schedule(self, state: sim.State) -> None:
            hosts = {"maker": state.hosts[0], "long": state.hosts[1], "reader": state.hosts[1]}
            for task in state.new:
                state.plan(task, hosts[task.name])
            for task in state.ready:
                state.place(task, hosts[task.name])

    graph = tmp_path / "graph.dot"
    nodes = "maker [size=1e9]; long [size=1e10]; reader [size=1e9]"
    graph.write_text(f"digraph {{ {nodes}; maker -> reader [size=2e6]; long -> reader }}")
    changes = {"platform.backbone.bandwidth": "1 MB/s", "policy.transfers": transfers}
    result = sim.run(scenario(workload={"kind": "workflow", "file": graph}), changes, policy=Fixed(), seeds=1)
    assert result.summary.makespan_s.tolist() == [makespan]


def test_a_failing_policy_shows_its_traceback_and_costs_a_sweep_no_other_row():
    class Greedy(sim.Policy):
        def schedule(self, state):
            for task in state.ready:
                state.place(task, state.hosts[0])

    message = r"(?s)policy Greedy exited early.*in schedule.*task 2 cannot be placed on host 0: the host has no room"
    with pytest.raises(mesh.Error, match=message):
        sim.run(scenario(), policy=Greedy)
    with pytest.raises(sim.Incomplete, match=message) as raised:
        sim.sweep(scenario(), {"policy.name": [Greedy, "fifo"]})
    assert raised.value.result.summary["policy.name"].tolist() == ["fifo", "fifo"]
    with pytest.raises(sim.Incomplete, match=message):
        sim.sweep(scenario(), {"policy.name": [Greedy]})


def test_the_provenance_has_the_module_of_a_policy(tmp_path, monkeypatch):
    module = tmp_path / "one_by_one.py"
    module.write_text(
        "from mesh import sim\nclass OneByOne(sim.Policy):\n    def schedule(self, state):\n"
        "        for task in state.ready[:1]: state.place(task, state.free[0])\n"
    )
    monkeypatch.syspath_prepend(tmp_path)
    result = sim.run(scenario(), policy=importlib.import_module("one_by_one").OneByOne)
    assert result.summary.makespan_s.tolist() == [12, 12]
    assert {"path": str(module), "sha256": hashlib.sha256(module.read_bytes()).hexdigest()} in result.provenance[
        "inputs"
    ]


@pytest.mark.parametrize(
    ("settings", "warning"),
    [
        ({"data": "edges", "workload.input": "1 GB"}, "inputs and results of the workload do not"),
        ({"platform.hosts.0.speed": 0}, "count as 0.001"),
        ({"platform.hosts.0.stragglers": {"share": 1, "slowdown": 0.5}}, "below 1 count as 1"),
    ],
)
def test_a_value_that_is_not_used_as_written_gives_a_warning(settings, warning):
    with pytest.warns(sim.ScenarioWarning, match=warning):
        sim.run(scenario(), settings)


def test_a_sweep_returns_the_values_that_it_was_given():
    work = [numpy.float64(0.5), "2 s", {"distribution": "uniform", "min": 1, "max": 1}]
    over = {"workload.work": work, "platform.hosts.0.count": numpy.linspace(1, 2, 2), "title": ['a, "b"', "true"]}
    summary = sim.sweep(scenario(), over, seeds=1).summary
    assert summary.title.tolist() == ['a, "b"', "true"] * 6
    assert summary["workload.work"].tolist()[:8:4] == work[:2]
    assert summary.makespan_s.tolist()[::2] == [3, 1.5, 12, 6, 6, 3]


def test_new_results_replace_the_figures_of_earlier_ones(tmp_path):
    (tmp_path / "mine.svg").touch()
    sim.run(scenario(), out=tmp_path)
    result = sim.sweep(scenario(), {"policy.name": ["fifo", "lifo"]}, out=tmp_path)
    assert {path.stem for path in tmp_path.glob("*.svg")} == {"mine", *result.figures} and "gantt" not in result.figures


def test_mistakes_warnings_and_the_horizon_are_reported():
    with pytest.raises(mesh.Error, match="^--set: platform.hosts.0.core: unknown key"):
        sim.run(scenario(), {"platform.hosts.0.core": 4})
    with pytest.raises(mesh.Error, match="missing.toml"):
        sim.run("missing.toml")
    with pytest.raises(ValueError, match="two policies are called Mine"):
        sim.sweep(scenario(), {"policy.name": [fifo(), fifo()]})
    with pytest.raises(ValueError, match="add the policy to these values"):
        sim.sweep(scenario(), {"policy.name": ["fifo"]}, policy=fifo())
    with pytest.raises(TypeError, match="needs a list"):
        sim.sweep(scenario(), {"policy.name": "fifo"})
    with pytest.warns(sim.ScenarioWarning, match="policy.estimates has no effect"):
        sim.run(scenario(), {"policy.estimates": "blind"})
    with pytest.raises(sim.Incomplete, match="8 tasks are not done") as raised:
        sim.run(scenario(horizon=1.5))
    assert raised.value.result.tasks.finished_s.isna().sum() == 8


def test_a_recording_is_replayed():
    result = sim.replay(ROOT / "simulations/scenarios/traces/steps.json", hosts=0, policy="fifo", seeds=1)
    assert result.summary.makespan_s[0] == pytest.approx(4.48, rel=0.02)
    assert result.tasks.name.str.endswith("main.c").sum() == 1


def test_the_notebook_runs(tmp_path):
    notebook = nbformat.read(ROOT / "simulations/examples/scheduling.ipynb", as_version=4)
    kernel = nbclient.NotebookClient(notebook, timeout=300, resources={"metadata": {"path": tmp_path}})
    kernel.execute()
    outputs = [output for cell in notebook.cells for output in cell.get("outputs", [])]
    assert not [output for output in outputs if output.get("name") == "stderr"]
    assert any("image/svg+xml" in output.get("data", {}) for output in outputs)
    assert (tmp_path / "policies.svg").exists()
