"""A whole package, really compiled by a second member, and compared with plain compiles."""

from __future__ import annotations

import json
import random
import re
import shlex
import sys
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from cmake_trees import Compile, configure, write_times
from harness.lab import Lab, LabError
from harness.network import LINES
from harness.tools import Mesh
from layout import OWN_SLOTS, equal_workers
from measure import cpu_of_command_s, cpu_of_tree_s

NINJA = ["ninja", "-C", "out"]

PICTURE = '<svg xmlns="http://www.w3.org/2000/svg" width="64" height="48"><circle cx="32" cy="24" r="20"/></svg>'


@dataclass(frozen=True)
class Built:
    """One build through the second member."""

    requester_s: float
    worker_s: float
    report: dict[str, Any]
    # CPU times of the steps that ran, by their descriptions.
    runs: dict[str, float]


def build(mesh: Mesh, tree: Path, name: str, *words: str) -> Built:
    """Runs a build on a requester without slots."""
    lab = mesh.lab
    report, trace, log = (lab.directory / f"{tree.name}.{name}.{kind}" for kind in ("json", "trace", "log"))
    command = [mesh.program, "build", "--slots", "0", "--report", report, "--trace", trace]
    before = [cpu_of_tree_s(daemon.pid) for daemon in lab.daemons]
    own_s = cpu_of_command_s(
        lab.start([*mesh.network.requester.enter, *command, *words], log, mesh.variables, tree), log
    )
    node_s, worker_s = (cpu_of_tree_s(daemon.pid) - start for daemon, start in zip(lab.daemons, before))
    events = json.loads(trace.read_text())["traceEvents"]
    runs = {it["name"]: it["args"].get("cpu_us", 0) / 1e6 for it in events if it.get("cat") == "run"}
    print(f"{tree.name}, {name}: command {own_s:.1f} s, node {node_s:.1f} s, worker {worker_s:.1f} s", file=sys.stderr)
    return Built(own_s + node_s, worker_s, json.loads(report.read_text()), runs)


def compare(mesh: Mesh, tree: Path, sample: list[Compile]) -> tuple[Built, float]:
    """Compiles with and without mesh at once, so that both meet the same machine. Also returns plain's CPU time."""
    lab = mesh.lab
    objects = [lab.directory / f"plain{number}.o" for number in range(len(sample))]
    script, log = lab.directory / "plain.sh", lab.directory / "plain.log"
    script.write_text("\n".join(shlex.join([*it.words, "-MD", "-o", str(path)]) for it, path in zip(sample, objects)))
    # ninja itself would first build the libraries that these objects wait for.
    calls = lab.run(["ninja", "-t", "commands", "-s", *(it.output for it in sample)], cwd=tree / "out")
    (lab.directory / "sample.sh").write_text(f"cd out\n{calls}\n")
    plain = lab.start(["sh", "-e", script], log, cwd=tree / "out")
    built = build(mesh, tree, "sample", "--eager", "--", "sh", "-e", "../sample.sh")
    plain_s = cpu_of_command_s(plain, log)
    print(f"{tree.name}, plain: {plain_s:.1f} s", file=sys.stderr)
    for it, path in zip(sample, objects):
        if path.read_bytes() != (tree / "out" / it.output).read_bytes():
            raise LabError(f"the object of {it.source} differs from that of a plain compile")
    return built, plain_s


def draw(lab: Lab, tree: Path) -> None:
    """Checks that Inkscape turns an SVG into a PNG of the right size."""
    (lab.directory / "circle.svg").write_text(PICTURE)
    (lab.directory / "data").mkdir()
    (lab.directory / "data/inkscape").symlink_to(tree / "share")
    variables = {"INKSCAPE_DATADIR": str(lab.directory / "data")}
    lab.run([tree / "out/bin/inkscape", "circle.svg", "-o", "circle.png"], variables)
    if (lab.directory / "circle.png").read_bytes()[12:24] != b"IHDR\0\0\0\x40\0\0\0\x30":
        raise LabError("Inkscape has not drawn the picture")


def run(lab: Lab, program: Path, package: str, samples: int) -> dict[str, object]:
    """Builds a package twice, records the times of its compiles, and returns a row of figures."""
    tree, compiles = configure(lab, package)
    network = equal_workers(lab, LINES["lan"], 2 * OWN_SLOTS, Path())
    mesh = Mesh(network, program, is_cold=False)
    mesh.wait_until_ready()
    first, plain_s = compare(mesh, tree, random.Random(1).sample(compiles, samples))
    # The generators have to run under mesh too. The sample is reused.
    lab.run([*NINJA, "-t", "clean"], cwd=tree)
    rest = build(mesh, tree, "rest", "--", *NINJA)
    times = {name.partition(f"{tree}/")[2]: cpu_s for name, cpu_s in {**first.runs, **rest.runs}.items()}
    sizes = {it.source: (tree / "out" / it.output).stat().st_size for it in compiles if it.source in times}
    write_times(package, {source: (times[source], size) for source, size in sizes.items()})
    node_kib = int(re.findall(r"VmHWM:\s*(\d+)", Path(f"/proc/{mesh.daemon}/status").read_text())[0])
    lab.run([*NINJA, "-t", "clean"], cwd=tree)
    again = build(mesh, tree, "again", "--", *NINJA)
    network.remove()
    requester_s = first.requester_s + rest.requester_s
    total_s = requester_s + first.worker_s + rest.worker_s
    local = [call for call in again.report["local"] if Path(call["argv"][0]).name in ("cc", "c++")]
    figures = {
        "compiles on the worker": f"{len(sizes)} of {len({it.source for it in compiles})}",
        "CPU of both machines": f"{total_s:.0f} s",
        "share of the requester": f"{100 * requester_s / total_s:.1f} %",
        "its memory": f"{rest.report['memory_peak_bytes'] / 2**20 + node_kib / 2**10:.0f} MiB",
        "sample: mesh / plain": f"{(first.requester_s + first.worker_s) / plain_s:.2f} ({samples} objects)",
        "compiles and links of the next build": len(again.runs) + len(local),
    }
    print(figures, file=sys.stderr)
    if package == "inkscape":
        draw(lab, tree)
    return figures
