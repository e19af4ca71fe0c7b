"""Carries out a plan: sets up each network, starts the tools, and measures their builds."""

from __future__ import annotations

import sys
from collections.abc import Iterator, Sequence
from pathlib import Path

from harness.lab import Lab, LabError
from harness.network import LINES
from harness.tools import Distcc, Icecream, Mesh, Tool
from layout import equal_workers
from measure import measure
from plan import PEERS, PROJECTS, WAVES, Series
from results import Result
from shapes import DIRECTORIES

# Time limit for a build with a cold cache or a real tree, in seconds.
LONG_S = 600


def run_series(lab: Lab, series: Series, mesh: Path, delay: Path) -> Iterator[Result]:
    """Yields the results of a series, and prints each build to standard error."""
    network = equal_workers(lab, LINES[series.line], series.slots, delay)
    ways = {way for _, way in series.cases()}
    tools: dict[str, Tool] = {}
    if ways - set(PEERS):
        tools["mesh"] = tools["mesh-j"] = Mesh(network, mesh, series.is_cold)
    if "distcc" in ways:
        tools["distcc"] = Distcc(network)
    if "icecream" in ways:
        tools["icecream"] = Icecream(network)
    for tool in dict.fromkeys(tools.values()):
        tool.wait_until_ready()
        if not series.is_cold:
            tool.send_compiler()
    network.limit_rates()
    jobs = {way: [round(factor * series.slots) for factor in series.job_factors] for way in PEERS}
    compiles: dict[str, int] = {}
    for project, way in series.cases():
        counts: Sequence[int | None] = jobs[way] if way in PEERS else [None]
        tried = [run_case(tools[way], series, project, way, count) for count in counts]
        result = max(tried, key=lambda it: it.build.speedup)
        if series.tunes_once and result.jobs:
            jobs[way] = [result.jobs]
        build = result.build
        if not build.is_stopped and compiles.setdefault(project, build.compiles) != build.compiles:
            raise LabError(f"{way} made {build.compiles} objects of {project} instead of {compiles[project]}")
        yield result
    network.remove()


def run_case(tool: Tool, series: Series, project: str, way: str, jobs: int | None) -> Result:
    """Measures one build."""
    shape = PROJECTS[project]
    options = [f"-j{jobs}"] if jobs else ["-j"] if way == "mesh-j" else []
    # Enough for a tool that builds one directory after the other.
    limit_s = LONG_S if shape.package or series.is_cold else (DIRECTORIES + WAVES) * series.seconds + 20
    build = measure(tool, shape, series.size, options, limit_s)
    result = Result(series.line, series.slots, project, way, jobs, build)
    print(
        f"{series.line:4} {series.slots:3} {project:11} {way:8} {result.cell():30} efficiency {result.efficiency:.2f},",
        f"requester {1000 * build.requester_cpu_s / max(build.compiles, 1):.0f} ms CPU a compile,",
        f"{build.sent_bytes / 2**20:.1f} MiB up, {build.received_bytes / 2**20:.1f} down",
        *(f"\n    {line}" for line in build.closing if line.startswith("mesh: hint")),
        file=sys.stderr,
    )
    return result
