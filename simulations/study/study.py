"""Writes the tables, the figure and the conclusions of docs/simulator/study.md. `run.sh` starts it."""

from __future__ import annotations

import functools
import io
import subprocess
import sys
from collections.abc import Iterable, Mapping

import pages
import pandas
from intervals import Change, Interval
from mesh import sim
from workloads import BUILD, FUNCTIONS, HERE, SEEDS, WORKERS, WORKLOADS, Settings, makespans, runs

DOCS = HERE.parents[1] / "docs/simulator"
POLICY = "policy.name"
#: Number of seeds for the tables that take longest.
FEW = 5


def ideal(name: str, **more: object) -> Settings:
    """Returns the settings of a scheduler that knows all hosts at no cost."""
    return {"fidelity": "flow", POLICY: name, **{f"policy.{key}": value for key, value in more.items()}}


NO_COPIES: Settings = {"speculation": "none"}
SCHEDULERS: dict[str, Settings] = {
    "without second copies": NO_COPIES,
    "with a history": {"history": 2},
    "without gossip": {"policy.claims": "central"},
    "central queue": ideal("fifo", ahead=1),
    "stealing": ideal("stealing"),
    "`b-level`": ideal("b-level", ahead=1),
    "`heft`": ideal("heft", ahead=1),
}
PLACEMENTS: dict[str, Settings] = {f"`{it}`": {POLICY: it} for it in ("b-level", "locality", "fifo", "lifo", "random")}


def comparison(first: str, ways: Mapping[str, Settings], cases: Iterable[tuple[str, str, Settings]]) -> str:
    """Returns a table with the makespan of the node's defaults in each case, and the differences of the other ways."""
    rows = []
    for name, workload, settings in cases:
        usual = makespans(workload, settings)
        others = (makespans(workload, {**settings, **it}) for it in ways.values())
        rows.append([name, Interval.of(usual).text("s"), *(Change.between(it, usual).cell() for it in others)])
    return pages.table(["workload", first, *ways], rows)


def schedulers() -> str:
    """Compares the node with schedulers that know everything."""
    return comparison("node", SCHEDULERS, ((it, it, {}) for it in WORKLOADS))


def placement() -> str:
    """Compares the placement policies of real nodes with their default."""
    return comparison("`critical-path`", PLACEMENTS, ((it, it, {}) for it in WORKLOADS))


MIXED = HERE.parent / "scenarios/mixed.toml"
SHARINGS: dict[str, Settings] = {
    "node": {},
    "central queue": SCHEDULERS["central queue"],
    "`b-level`": SCHEDULERS["`b-level`"],
}


@functools.cache
def slowdowns(way: str) -> pandas.Series[float]:
    """Returns the mean slowdown of the users of each workload, by workload and seed."""
    result = sim.run(MIXED, dict(SHARINGS[way]), seeds=SEEDS).users
    return result.groupby(["workload", "seed"])["slowdown_mean"].mean()


def slowdown(way: str, workload: str) -> str:
    return Interval.of(slowdowns(way).xs(workload)).text()


def users() -> str:
    """Shows what each kind of user loses beside the others."""
    rows = ([it, *(slowdown(way, it) for way in SHARINGS)] for it in ("edits", "full builds", "batch"))
    return pages.table(["slowdown of", *SHARINGS], rows)


def slow(share: float) -> Settings:
    slowdown = {"distribution": "pareto", "shape": 1.1, "min": 2, "max": 20}
    return {f"{WORKERS}.stragglers": {"share": share, "slowdown": slowdown}}


LATE: Settings = {"speculation": "late"}
STRAGGLERS: list[tuple[str, str, Settings]] = [
    *((f"bag with {it} % slow runs", "bag", slow(it / 100)) for it in (1, 20)),
    *((f"{it} with 5 % slow runs", it, slow(0.05)) for it in ("redis", "FFmpeg", "Montage")),
    ("redis with 5 % hanging runs", "redis", {f"{WORKERS}.stragglers": {"share": 0.05, "slowdown": 10_000}}),
]


def speculation() -> str:
    """Compares the policies for second copies."""
    return comparison("`ours`", {"`none`": NO_COPIES, "`late`": LATE}, STRAGGLERS)


def pool(tasks: int, settings: Settings) -> pandas.DataFrame:
    return runs("bag", {f"{WORKERS}.count": 30, "workload.tasks": tasks, **settings}, FEW)


def cost_of_volunteers(tasks: int, settings: Settings) -> tuple[pandas.DataFrame, Change]:
    """Returns the runs of a bag on 30 new volunteers, and their makespan against that of trusted hosts."""
    untrusted = pool(tasks, {f"{WORKERS}.role": "volunteer", **settings})
    return untrusted, Change.between(untrusted["makespan_s"], pool(tasks, {})["makespan_s"])


def replication() -> str:
    """Shows what it costs to use machines that are not trusted, and what it prevents."""

    def liars(after: int) -> Settings:
        return {f"{WORKERS}.liars": {"share": 0.1, "lie": "result", "after": after}}

    cases: list[tuple[str, int, Settings]] = [
        *(("honest volunteers", tasks, {}) for tasks in (600, 3_000, 15_000)),
        ("a tenth lie from the start", 3_000, liars(0)),
        ("a tenth lie after 30 results", 3_000, liars(30)),
        ("the same, with `confirm = true`", 3_000, {**liars(30), "policy.confirm": True}),
    ]
    rows = []
    for name, tasks, settings in cases:
        result, longer = cost_of_volunteers(tasks, settings)
        again, false = Interval.of(100 * result["replicated"] / tasks), Interval.of(result["false_results"])
        rows.append([name, f"{tasks:,}", again.text("%", 0), longer.cell(), false.text("", 0)])
    return pages.table(["pool", "tasks", "run again", "makespan against trusted hosts", "false results accepted"], rows)


SLOTS = (8, 48, 128, 400, 1000)
SHAPES: dict[str, tuple[int, Settings]] = {
    "warm workers": (4, {}),
    "cold workers": (4, {f"{WORKERS}.cache": "cold"}),
    "functions": (1, FUNCTIONS),
}


def scaled(slots: int, shape: str) -> pandas.Series[float]:
    cores, settings = SHAPES[shape]
    return makespans("FFmpeg", {**settings, f"{WORKERS}.count": slots // cores}, FEW)


def ffmpeg() -> str:
    """Builds FFmpeg on more and more slots."""
    rows = ([f"{slots:,}", *(Interval.of(scaled(slots, it)).text("s") for it in SHAPES)] for slots in SLOTS)
    over: dict[str, list[object]] = {
        f"{WORKERS}.count": [it // 4 for it in SLOTS],
        f"{WORKERS}.cache": ["common", "cold"],
    }
    sweep = sim.sweep(BUILD, over, WORKLOADS["FFmpeg"][1], seeds=FEW)
    sweep.figures["makespan"].save(DOCS / "study-ffmpeg.svg")
    figure = "![Makespan of FFmpeg over the number of workers with four cores](study-ffmpeg.svg)"
    return f"{pages.table(['slots', *SHAPES], rows)}\n\n{figure}"


@functools.cache
def laptops() -> pandas.DataFrame:
    command = "cargo run --quiet --release --locked -p mesh-simulations --example copies".split()
    result = pandas.read_csv(io.BytesIO(subprocess.check_output(command, cwd=HERE)))
    return result.assign(hits=100 * result["found"] / result["possible"], sent=result["copied"] / result["runs"])


def copies() -> str:
    """Shows the share of colleagues' results that a build finds, and the copies that travel for it."""
    rows = (
        [count, f"{hours} h", kept, Interval.of(it["hits"]).text("%"), Interval.of(it["sent"]).text()]
        for (count, hours, kept), it in laptops().groupby(["laptops", "spread_h", "copies"])
    )
    return pages.table(["laptops", "days begin within", "keepers", "hits", "copies sent for each run"], rows)


def messages() -> str:
    """Counts the messages of a node as the mesh grows."""
    rows = []
    for nodes, users in (100, 1), (1_000, 1), (1_000, 10), (1_000, 100):
        scenario = {
            "title": "Users on nodes with one core",
            "fidelity": "protocol",
            "platform": {"control": "10 ms", "hosts": [{"name": "node", "count": nodes}]},
            "workload": {
                "kind": "bag",
                "tasks": 4_000 // users,
                "work": {"distribution": "lognormal", "mean": "10 s", "cv": 0.3},
                "arrivals": {"count": users, "every": 0, "users": 1_000_000},
            },
            "policy": {"name": "critical-path"},
        }
        result = sim.run(scenario, seeds=FEW).summary
        rows.append([f"{nodes:,}", users, Interval.of(result["messages"] / nodes / result["makespan_s"]).text()])
    return pages.table(["nodes", "active users", "messages per node and second"], rows)


def listed(changes: Mapping[str, Change]) -> str:
    ranked = sorted(changes.items(), key=lambda it: -abs(it[1].mean))
    return ", ".join(f"{name} ({change})" for name, change in ranked) or "none"


def losses(changes: Mapping[str, Change]) -> dict[str, Change]:
    return {name: it for name, it in changes.items() if it.is_significant and it.mean > 0}


def conclusions() -> str:
    """States the results. Each list of workloads follows from the runs."""
    central = {
        it: Change.between(makespans(it, NO_COPIES), makespans(it, SCHEDULERS["central queue"])) for it in WORKLOADS
    }
    differing = {name: it for name, it in central.items() if it.is_significant}
    behind = {}
    for workload in WORKLOADS:
        others = {name: makespans(workload, it) for name, it in PLACEMENTS.items()}
        best = min(others, key=lambda name: float(others[name].mean()))
        behind[f"{best} on {workload}"] = Change.between(makespans(workload), others[best])
    behind = losses(behind)
    gossip = {it: Change.between(makespans(it), makespans(it, SCHEDULERS["without gossip"])) for it in WORKLOADS}
    late = {
        name: Change.between(makespans(it, settings), makespans(it, {**settings, **LATE}))
        for name, it, settings in STRAGGLERS
    }
    ideals = losses({it: Change.between(makespans(it), makespans(it, SCHEDULERS["`b-level`"])) for it in WORKLOADS})
    stragglers = {
        it: Change.between(makespans(it, {**settings, **NO_COPIES}), makespans(it, settings))
        for it, settings in [("bag", slow(0.01)), ("FFmpeg", slow(0.05))]
    }
    growth = {it: Change.between(scaled(1000, it), scaled(128, it)) for it in SHAPES}
    none, three = (laptops().query(f"laptops == 5 and copies == {it}")["hits"].to_numpy() for it in (0, 3))
    lines = [
        f"**The node loses** to a central queue, both without second copies, on {listed(losses(central))}.",
        f"It wins on {listed({name: it for name, it in differing.items() if it.mean < 0})}; "
        "on functions, only because nodes pass the toolchain on. "
        f"Undecided: {listed({name: it for name, it in central.items() if name not in differing})}.",
        f"Against claims that take no time, gossip loses on {listed(losses(gossip))}.",
        f"Beside a batch, an edit has a slowdown of {slowdown('node', 'edits')} on nodes, and of "
        f"{slowdown('central queue', 'edits')} in a central queue.",
        f"The default is slower than the best other placement of real nodes in these cases: {listed(behind)}.",
        f"It is slower than `b-level` with all run times known on {listed(ideals)}.",
        f"Without second copies, the time of the bag changes by {stragglers['bag']} if one run in a hundred is slow, "
        f"and that of FFmpeg by {stragglers['FFmpeg']} if one in twenty is.",
        f"Cases in which the default's second copies lose to LATE: {listed(losses(late))}.",
        f"Thirty new volunteers instead of trusted hosts cost {cost_of_volunteers(600, {})[1]} on a bag of 600 "
        f"tasks, and {cost_of_volunteers(15_000, {})[1]} on one of 15,000.",
        f"From 128 to 1,000 slots, FFmpeg shows these differences in time: {listed(growth)}.",
        f"Five laptops that build a project of 1,000 steps for two weeks find {Interval.of(none).text('%')} of each "
        f"other's results without copies. Three keepers add {Interval.of(three - none).text('points')}.",
    ]
    return "\n".join(f"- {it}" for it in lines)


SECTIONS = (schedulers, messages, users, placement, speculation, replication, ffmpeg, copies, conclusions)

if __name__ == "__main__":
    for section in SECTIONS:
        if section.__name__ in (sys.argv[1:] or [section.__name__]):
            print(section.__name__, file=sys.stderr)
            pages.write(DOCS / "study.md", section.__name__, section())
