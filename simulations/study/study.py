"""Simulates the scenarios beside this file, and writes the tables and figures of the study. `run.sh` starts it."""

from __future__ import annotations

import sys
import tempfile
from collections.abc import Iterable, Mapping
from pathlib import Path

import pages
import pandas
from mesh import sim

HERE = Path(__file__).parent
DOCS = HERE.parents[1] / "docs/simulator"
DESKTOPS, BUILD = HERE / "desktops.toml", HERE / "build.toml"
#: Settings of the first group of workers begin with this.
WORKERS = "platform.hosts.1"
POLICY = "policy.name"
#: Quantile 0.975 of Student's t, for the numbers of seeds that the study uses.
T_QUANTILES = {5: 2.776, 20: 2.093}

Settings = Mapping[str, object]


def means(result: sim.Result, *keys: str) -> pandas.DataFrame:
    """Returns the mean of each metric over the seeds, for each combination of these keys."""
    return result.summary.groupby(list(keys), sort=False).mean(numeric_only=True)


def against(values: pandas.Series[float], baseline: pandas.Series[float]) -> str:
    """Returns the difference between the means of runs with equal seeds, in bold if it is significant."""
    differences = pandas.Series(values.to_numpy() - baseline.to_numpy())
    percent = round(100 * differences.mean() / baseline.mean())
    text = f"{percent:+d} %" if percent else "0 %"
    half_width = T_QUANTILES[len(differences)] * differences.std() / len(differences) ** 0.5
    return f"**{text}**" if percent and abs(differences.mean()) > half_width else text


def comparison(runs: pandas.DataFrame, row: str, column: str) -> list[list[str]]:
    """Returns rows with the makespan of the first value of `column`, and the differences of the other values."""
    rows = []
    for value, of_row in runs.groupby(row, sort=False):
        first, *others = (cell["makespan_s"] for _, cell in of_row.groupby(column, sort=False))
        rows.append(
            [str(value), f"{first.mean():.{int(first.mean() < 100)}f} s", *(against(it, first) for it in others)]
        )
    return rows


def figure(result: sim.Result, metric: str, name: str, description: str) -> str:
    """Saves a figure beside the page, and returns its link."""
    result.figures[metric].save(DOCS / f"study-{name}.svg")
    return f"![{description}](study-{name}.svg)"


def schedulers() -> str:
    """Compares decentralised decisions with a central queue."""
    length = "workload.work.mean"
    ways: dict[str, Settings] = {
        "central queue": {"fidelity": "flow", POLICY: "fifo", "policy.ahead": 1},
        "central, without prefetching": {"fidelity": "flow", POLICY: "fifo"},
        "stealing": {"fidelity": "flow", POLICY: "stealing"},
        "pull by gossip": {"speculation": "none"},
        "pull, with second copies": {},
    }
    over = {length: ["0.3 s", "1 s", "10 s", "1 min", "10 min"]}
    runs = pandas.concat(sim.sweep(DESKTOPS, over, it, seeds=20).summary.assign(way=way) for way, it in ways.items())
    return pages.table(["mean task", *ways], comparison(runs, length, "way"))


def speculation() -> str:
    """Compares the policies for second copies."""
    names = ["ours", "none", "late"]

    def slow(share: float) -> Settings:
        slowdown = {"distribution": "pareto", "shape": 1.1, "min": 2, "max": 20}
        return {f"{WORKERS}.stragglers": {"share": share, "slowdown": slowdown}}

    redis = {"workload.build": "redis", f"{WORKERS}.count": 4}
    hanging = {f"{WORKERS}.stragglers": {"share": 0.05, "slowdown": 10_000}}
    cases: list[tuple[str, Path, Settings]] = [
        *((f"desktops, {100 * it:.0f} % of runs slow", DESKTOPS, slow(it)) for it in (0, 0.01, 0.05, 0.2)),
        ("redis on 16 slots", BUILD, redis),
        ("the same, 5 % of runs slow", BUILD, {**redis, **slow(0.05)}),
        ("the same, 5 % of runs hang", BUILD, {**redis, **hanging}),
    ]
    runs = pandas.concat(
        sim.sweep(scenario, {"speculation": names}, settings, seeds=20).summary.assign(case=case)
        for case, scenario, settings in cases
    )
    wasted = runs.groupby(["case", "speculation"])["wasted_core_s"].mean()
    rows = [[*row, f"{wasted[row[0], 'ours']:,.0f} s"] for row in comparison(runs, "case", "speculation")]
    return pages.table(["workload", *(f"`{name}`" for name in names), "core time that `ours` wastes"], rows)


def replication() -> str:
    """Shows what it costs to use machines that are not trusted, and what it prevents."""
    pool, untrusted = {f"{WORKERS}.count": 30}, {f"{WORKERS}.role": "volunteer"}

    def liars(after: int) -> Settings:
        return {f"{WORKERS}.liars": {"share": 0.1, "lie": "result", "after": after}}

    cases: list[tuple[str, int, Settings]] = [
        *(("honest volunteers", tasks, {}) for tasks in (600, 3_000, 15_000)),
        ("a tenth lie from the start", 3_000, liars(0)),
        ("a tenth lie after 30 results", 3_000, liars(30)),
        ("the same, with `confirm = true`", 3_000, {**liars(30), "policy.confirm": True}),
    ]
    trusted = {tasks: sim.run(DESKTOPS, {**pool, "workload.tasks": tasks}).summary for _, tasks, _ in cases[:3]}
    rows = []
    for name, tasks, settings in cases:
        runs = sim.run(DESKTOPS, {**pool, **untrusted, "workload.tasks": tasks, **settings}).summary
        longer = against(runs["makespan_s"], trusted[tasks]["makespan_s"])
        replicated, false = runs["replicated"].mean() / tasks, runs["false_results"].mean()
        rows.append([name, f"{tasks:,}", f"{100 * replicated:.0f} %", longer, f"{false:.0f}"])
    return pages.table(["pool", "tasks", "run again", "makespan against trusted hosts", "false results accepted"], rows)


def ffmpeg() -> str:
    """Builds FFmpeg on more and more slots."""
    count, cache = f"{WORKERS}.count", f"{WORKERS}.cache"
    result = sim.sweep(BUILD, {count: [2, 4, 12, 32, 100, 250, 1000], cache: ["common", "cold"]})
    mean = means(result, count, cache)
    makespans, bounds = mean["makespan_s"].unstack(), mean["lower_bound_s"].unstack()["common"]
    rows = (
        [f"{4 * hosts:,}", *(f"{it:.1f} s" for it in (bound, common, cold))]
        for hosts, bound, common, cold in zip(makespans.index, bounds, makespans["common"], makespans["cold"])
    )
    table = pages.table(
        ["slots", "lower bound", "workers have the toolchain (`common`)", "they lack it (`cold`)"], rows
    )
    return f"{table}\n\n{figure(result, 'makespan', 'ffmpeg', 'Makespan of FFmpeg over the number of workers')}"


def reversed_compiles(build: str, directory: Path) -> Path:
    """Writes the recording of a build whose makefile lists its sources in reverse order."""
    calls = pandas.read_csv(HERE.parent / f"data/build-traces/{build}.csv", keep_default_na=False)
    is_compile = calls["kind"] == "compile"
    # Compiles stay on their side of each archive and link.
    sections = calls.groupby((is_compile != is_compile.shift()).cumsum())
    path = directory / f"{build}.csv"
    pandas.concat(it[::-1] if it["kind"].iloc[0] == "compile" else it for _, it in sections).to_csv(path, index=False)
    return path


def placement() -> str:
    """Compares the placement policies of real nodes with their default."""
    scratch = tempfile.TemporaryDirectory()
    names = ["critical-path", "b-level", "locality", "fifo", "lifo", "random"]
    reverse = {"kind": "recording", "file": reversed_compiles("redis", Path(scratch.name))}
    cases: Iterable[tuple[str, Path, Settings]] = [
        ("FFmpeg, 48 slots", BUILD, {}),
        ("FFmpeg, 400 cold slots", BUILD, {f"{WORKERS}.count": 100, f"{WORKERS}.cache": "cold"}),
        ("redis, 16 slots", BUILD, {"workload.build": "redis", f"{WORKERS}.count": 4}),
        ("the same, sources in reverse", BUILD, {"workload": reverse, f"{WORKERS}.count": 4}),
        ("ninja, 8 slots", BUILD, {"workload.build": "ninja", f"{WORKERS}.count": 2}),
        ("video, 48 slots", BUILD, {"workload": {"kind": "video", "chunks": 192, "batch": 16}}),
        ("bag on desktops", DESKTOPS, {}),
    ]
    with scratch:
        runs = pandas.concat(sim.sweep(it, {POLICY: names}, more).summary.assign(case=case) for case, it, more in cases)
    return pages.table(["workload", *(f"`{name}`" for name in names)], comparison(runs, "case", POLICY))


def messages() -> str:
    """Counts the messages of a node as the mesh grows."""
    rows = []
    for nodes, users in (100, 1), (1_000, 1), (4_000, 1), (1_000, 10), (1_000, 100):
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
        [run] = sim.run(scenario, seeds=1).summary.to_dict("records")
        rows.append([f"{nodes:,}", users, f"{run['messages'] / nodes / run['makespan_s']:.1f}"])
    return pages.table(["nodes", "active users", "messages per node and second"], rows)


SECTIONS = (schedulers, messages, speculation, replication, ffmpeg, placement)

if __name__ == "__main__":
    for section in SECTIONS:
        if section.__name__ in (sys.argv[1:] or [section.__name__]):
            print(section.__name__, file=sys.stderr)
            pages.write(DOCS / "study.md", section.__name__, section())
