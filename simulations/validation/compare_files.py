#!/usr/bin/python3
"""Compares makespans of mesh and SimGrid for every platform, graph and network model in a folder.

    compare_files.py FOLDER MESH    prints both makespans; fails if they differ by more than 1e-6
    compare_files.py FOLDER         prints only those of SimGrid

Needs Debian's python3-simgrid 3.32. SimGrid loads the platform file itself. Task n, in topological
order, runs on host n modulo the number of hosts. A host starts its tasks in order, each when its
parents are done and it has cores. The task then fetches the outputs of other hosts (data = "edges").
With MESH, the script also simulates the folder's job logs, outage traces and profiles.
"""

from __future__ import annotations

import heapq
import json
import re
import subprocess
import sys
import tempfile
from dataclasses import dataclass, field
from pathlib import Path
from xml.etree import ElementTree

PLAIN = ["--cfg=network/TCP-gamma:0", "--cfg=network/crosstraffic:0"]
# Keys of [platform], and options of SimGrid.
NETWORKS = {
    "cm02": ("network = 'cm02'", ["--cfg=network/model:CM02"]),
    "cm02-plain": (
        "network = 'cm02'\nwindow = 0\ncross_traffic = false",
        ["--cfg=network/model:CM02", *PLAIN],
    ),
    "lv08": ("network = 'lv08'", []),
}
TOLERANCE = 1e-6


@dataclass
class Task:
    flops: float = 0.0
    cores: int = 1
    parents: set[str] = field(default_factory=set)
    inputs: set[str] = field(default_factory=set)
    outputs: set[str] = field(default_factory=set)


# Tasks by their ids, and the bytes of files.
Graph = tuple[dict[str, Task], dict[str, float]]


def read_wfformat(text: str) -> Graph:
    body = json.loads(text)["workflow"]
    runs = {run["id"]: run for run in body["execution"]["tasks"]}
    tasks = {}
    for task in body["specification"]["tasks"]:
        run = runs[task["id"]]
        lists = [set(task.get(key, [])) for key in ("parents", "inputFiles", "outputFiles")]
        tasks[task["id"]] = Task(run["runtimeInSeconds"] * 1e9, run.get("coreCount", 1), *lists)
    return tasks, {file["id"]: file["sizeInBytes"] for file in body["specification"]["files"]}


def read_dax(text: str) -> Graph:
    root = ElementTree.fromstring(text)
    tasks: dict[str, Task] = {}
    sizes: dict[str, float] = {}
    for job in root.iterfind("{*}job"):
        task = tasks[job.attrib["id"]] = Task(float(job.attrib["runtime"]) * 4.2e9)
        for use in (element.attrib for element in job.iterfind("{*}uses")):
            sizes.setdefault(use["file"], float(use["size"]))
            (task.inputs if use["link"] == "input" else task.outputs).add(use["file"])
    for child in root.iterfind("{*}child"):
        tasks[child.attrib["ref"]].parents |= {parent.attrib["ref"] for parent in child}
    return tasks, sizes


def read_dot(text: str) -> Graph:
    """Reads a graph with one node or one edge on each line."""
    tasks: dict[str, Task] = {}
    sizes = {}
    statement = r'^\s*(\w+)\s*(?:->\s*(\w+))?\s*(?:\[\s*size\s*=\s*"(.*?)".*)?;?\s*$'
    for first, second, size in re.findall(statement, text, re.MULTILINE):
        task = tasks.setdefault(first, Task())
        if not second:
            task.flops = float(size)
            continue
        file = f"{first} {second}"
        sizes[file] = float(size or 0)
        task.outputs.add(file)
        tasks.setdefault(second, Task()).inputs.add(file)
    return tasks, sizes


READERS = {"<adag": read_dax, "digraph": read_dot, '"schemaVersion"': read_wfformat}


def host_names(platform: Path) -> list[str]:
    """Returns the hosts in the order of the file. SimGrid sorts them by name."""
    names = []
    for element in ElementTree.parse(platform).iter():
        if element.tag in ("host", "peer"):
            names.append(element.attrib["id"])
        elif element.tag in ("cluster", "cabinet"):
            prefix, suffix = element.attrib["prefix"], element.attrib["suffix"]
            for span in element.attrib["radical"].split(","):
                ends = [int(end) for end in span.split("-")]
                names += [f"{prefix}{n}{suffix}" for n in range(ends[0], ends[-1] + 1)]
    return names


def topological(tasks: dict[str, Task]) -> list[str]:
    """Sorts the tasks. Independent ones keep their order."""
    names = list(tasks)
    ready = [n for n, name in enumerate(names) if not tasks[name].parents]
    order: list[str] = []
    while ready:
        order.append(names[heapq.heappop(ready)])
        for n, task in enumerate(tasks.values()):
            if order[-1] in task.parents and task.parents.issubset(order):
                heapq.heappush(ready, n)
    return order


def makers_of(task: Task, tasks: dict[str, Task]) -> list[tuple[str, str]]:
    """Returns the inputs that tasks make, each after its maker. Of several makers, only parents count."""
    made = []
    for file in task.inputs:
        makers = [name for name, other in tasks.items() if file in other.outputs]
        made += [(name, file) for name in makers if len(makers) == 1 or name in task.parents]
    return made


def simgrid_makespan(platform: Path, graph: Path, network: str) -> float:
    import simgrid  # type: ignore[import-not-found]

    # With a finer precision, the solver of SimGrid can crash.
    precision = ["--cfg=surf/precision:1e-12", "--cfg=maxmin/precision:1e-9"]
    # With many transfers at once, its default of lazy updates is off by up to 0.4 %.
    precision.append("--cfg=network/optim:Full")
    engine = simgrid.Engine(["compare", "--log=root.thresh:error", *precision, *NETWORKS[network][1]])
    engine.load_platform(str(platform))
    hosts = [engine.host_by_name(name) for name in host_names(platform)]
    text = graph.read_text()
    tasks, sizes = next(read for mark, read in READERS.items() if mark in text)(text)
    sources = {name: makers_of(task, tasks) for name, task in tasks.items()}
    for name, task in tasks.items():
        task.parents |= {maker for maker, _ in sources[name]}
    order = topological(tasks)
    places = {name: hosts[n % len(hosts)] for n, name in enumerate(order)}
    done = {name: simgrid.Semaphore(0) for name in tasks}
    cores = {host.name: simgrid.Semaphore(host.core_count) for host in hosts}
    widest = max(host.core_count for host in hosts)
    turns = [simgrid.Semaphore(int(n < len(hosts))) for n in range(len(order) + len(hosts))]

    def execute(n: int) -> None:
        task, host = tasks[order[n]], places[order[n]]
        turns[n].acquire()
        for parent in task.parents:
            done[parent].acquire()
            done[parent].release()
        for _ in range(min(task.cores, widest)):
            cores[host.name].acquire()
        turns[n + len(hosts)].release()
        made = [(places[maker], int(sizes[file])) for maker, file in sources[order[n]]]
        remote = [(source, size) for source, size in made if source.name != host.name and size > 0]
        for transfer in [simgrid.Comm.sendto_async(source, host, size) for source, size in remote]:
            transfer.wait()
        simgrid.this_actor.execute(task.flops)
        for _ in range(min(task.cores, widest)):
            cores[host.name].release()
        done[order[n]].release()

    for n, name in enumerate(order):
        simgrid.Actor.create(name, places[name], execute, n)
    engine.run()
    return float(simgrid.Engine.clock)


def policy() -> None:
    """Places the tasks for mesh, as an external policy."""
    hosts = len(json.loads(input())["hosts"])
    print(json.dumps({"version": 1}), flush=True)
    following = list(range(hosts))
    ready: set[int] = set()
    cores: dict[int, int] = {}
    for line in sys.stdin:
        instant = json.loads(line)
        cores.update((task["task"], task.get("cores", 1)) for task in instant["known"])
        ready.update(instant["ready"])
        places = []
        for free in instant["free"]:
            host, room = free["host"], free["room"]
            while following[host] in ready and cores[following[host]] <= room:
                room -= cores[following[host]]
                places.append({"task": following[host], "host": host})
                following[host] += hosts
        print(json.dumps({"place": places}), flush=True)


def last_word(command: list[str]) -> str:
    return subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True).stdout.split()[-1]


def mesh_makespan(mesh: str, scenario: str) -> float:
    with tempfile.TemporaryDirectory() as directory:
        file = Path(directory, "scenario.toml")
        file.write_text(f"title = 'comparison'\nseeds = 1\n{scenario}")
        command = [mesh, "sim", "run", str(file), "--out", directory]
        run = subprocess.run(command, check=False, capture_output=True, text=True)
        if run.returncode != 0:
            sys.exit(run.stderr)
        names, values = Path(directory, "summary.csv").read_text().split()
    return float(values.split(",")[names.split(",").index("makespan_s")])


def compare(platform: Path, graph: Path, network: str, mesh: str | None) -> bool:
    this = [sys.executable, str(Path(__file__).resolve())]
    # SimGrid allows one engine per process.
    expected = float(last_word([*this, "--simgrid", str(platform), str(graph), network]))
    row = f"{platform.name},{graph.name},{network},{expected:.9f}"
    if mesh is None:
        print(row, flush=True)
        return True
    seen = mesh_makespan(
        mesh,
        f"fidelity = 'flow'\ndata = 'edges'\n[platform]\nfile = '{platform}'\n{NETWORKS[network][0]}\n"
        f"[workload]\nkind = 'workflow'\nfile = '{graph}'\n"
        f"[policy]\nname = 'external'\ncommand = {json.dumps([*this, '--policy'])}\n",
    )
    error = abs(seen / expected - 1)
    print(f"{row},{seen:.9f},{error:.1e}", flush=True)
    return error <= TOLERANCE


def simulate_alone(mesh: str, file: Path) -> None:
    """Simulates a log of jobs, an outage trace or a profile, for which SimGrid has no makespan."""
    scenario = "[[platform.hosts]]\nname = 'user'\n[[platform.hosts]]\nname = 'node'\ncount = 1023\n"
    if file.suffix in (".csv", ".profile"):
        scenario += f"churn.trace = '{file}'\n[workload]\nkind = 'bag'\ntasks = 9999\nwork = '1 d'\n"
    else:
        scenario += f"[workload]\nkind = 'jobs'\nfile = '{file}'\n"
    seen = mesh_makespan(mesh, f"{scenario}[policy]\nname = 'easy'\n")
    print(f",{file.name},,,{seen:.9f},", flush=True)


def compare_folder(folder: Path, mesh: str | None) -> bool:
    suffixes = (".xml", ".dax", ".dot", ".json", ".swf", ".csv", ".profile")
    texts = {file: file.read_text(errors="replace") for file in sorted(folder.iterdir()) if file.suffix in suffixes}
    platforms = [file for file, text in texts.items() if "<platform" in text]
    graphs = [file for file, text in texts.items() if any(mark in text for mark in READERS)]
    print("platform,graph,network,simgrid_s" + (",mesh_s,error" if mesh else ""), flush=True)
    equal = [compare(p, g, network, mesh) for p in platforms for g in graphs for network in NETWORKS]
    for file in texts:
        if mesh and file not in platforms + graphs:
            simulate_alone(mesh, file)
    return all(equal)


def main() -> None:
    words = sys.argv[1:]
    if words == ["--policy"]:
        policy()
    elif words[:1] == ["--simgrid"]:
        print(simgrid_makespan(Path(words[1]), Path(words[2]), words[3]))
    elif len(words) not in (1, 2) or not Path(words[0]).is_dir():
        sys.exit(__doc__)
    elif not compare_folder(Path(words[0]).resolve(), words[1] if words[1:] else None):
        sys.exit(f"makespans differ by more than {TOLERANCE}")


if __name__ == "__main__":
    main()
