"""Measures cases: first those of a requester alone, and then those in the office."""

from __future__ import annotations

import contextlib
import itertools
import queue
import shutil
import sys
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path

from cases import CASES, Case, Project
from harness import emulation
from harness.lab import Lab, LabError, ends_within, put, stop
from harness.network import Host
from harness.tools import Distcc, Icecream, Mesh, Tool
from machines import CPU_PERCENT, DESKS, Office
from verdicts import PEERS, Run

# Number of runs with --local at one time. They mostly sleep, and each has a home of its own.
SIDE_BY_SIDE = 10

# A node with more slots than cores gives its guests normal priority. These nodes have that many only because they share
# this machine. A workstation has a core for each slot, and with that the default is "idle".
WORKSTATION = ["--guest-priority", "idle"]


@dataclass(frozen=True)
class Seat:
    """The way in which one requester uses a tool."""

    # Returns the whole command for the arguments of a project.
    command: Callable[[list[str]], list[str]]
    variables: Mapping[str, str]


def run_once(lab: Lab, seat: Seat, project: Project) -> tuple[float, str, str]:
    """Runs an edited project. Returns its time, its end, and the last of its output."""
    log = project.tree.with_suffix(".log")
    start = time.monotonic()
    process = lab.start(seat.command(project.arguments), log, seat.variables, project.tree)
    has_ended = ends_within(process, project.case.limit_s)
    seconds = time.monotonic() - start
    stop(process, grace_s=20)
    end = "stopped" if not has_ended else "done" if process.returncode == 0 and project.is_done() else "failed"
    lines = log.read_text(errors="replace").splitlines()
    shown = lines[-10:] if end == "failed" else [it for it in lines if it.startswith("mesh: ") and it[6:7] != "["][-3:]
    return seconds, end, "\n".join(line[:300] for line in shown)


def run_case(lab: Lab, name: str, tool: str, seats: Sequence[Seat], office: Office | None) -> Iterator[Run]:
    """Runs a case in new projects. mesh then runs it again in the same ones, of which it now has a history."""
    projects = [Project(lab, CASES[name]) for _ in seats]
    for has_history in [False] if tool in PEERS else [False, True]:
        for project in projects:
            project.edit()
        with office.sleeping_laptop() if office else contextlib.nullcontext(), ThreadPoolExecutor(len(seats)) as pool:
            times, ends, outputs = zip(*pool.map(lambda seat, it: run_once(lab, seat, it), seats, projects))
        end = next(it for it in ("failed", "stopped", "done") if it in ends)
        run = Run(name, tool, has_history, max(times), end, "\n".join(filter(None, outputs)))
        print(run, file=sys.stderr)
        yield run
    for project in projects:
        # A build that was stopped may still be removing its placeholders.
        shutil.rmtree(project.tree, ignore_errors=True)


def with_mesh(mesh: Path, arguments: list[str], *options: str) -> list[str]:
    """Returns the command of mesh for the arguments of a project."""
    command, *rest = ["build", "--", *arguments] if arguments[0] == "make" else arguments
    return [str(mesh), command, *options, *rest]


def alone(lab: Lab, mesh: Path, names: Sequence[str], runs: int) -> list[Run]:
    """Measures cases with --local. Requesters are then independent, so that one stands for all of a case."""
    homes: queue.SimpleQueue[Seat] = queue.SimpleQueue()
    launcher = emulation.machine(DESKS[0].speed, CPU_PERCENT)
    work = sorted([*names] * runs, key=lambda name: -sum(CASES[name].steps.values()))
    for number in range(min(SIDE_BY_SIDE, len(work))):
        home = lab.directory / f"alone{number}"
        put(home / "config.toml", "[build]", f"slots = {DESKS[0].slots}")
        seat = Seat(
            lambda words: [*launcher, *with_mesh(mesh, words, "--local")], {"MESH_HOME": str(home), "CC": "gcc"}
        )
        # The first build of a home reads the whole toolchain.
        first = Project(lab, Case("first build", "make", [0], 1))
        first.edit()
        lab.run(seat.command(first.arguments), seat.variables, first.tree)
        homes.put(seat)

    def measure(name: str) -> list[Run]:
        seat = homes.get()
        try:
            return list(run_case(lab, name, "local", [seat], None))
        finally:
            homes.put(seat)

    with ThreadPoolExecutor(SIDE_BY_SIDE) as pool:
        measured = [run for both in pool.map(measure, work) for run in both]
    if any(run.end != "done" for run in measured):
        raise LabError("a run with --local has not succeeded")
    return measured


def seats_of(tool: Tool, traces: Path | None) -> list[Seat]:
    """Returns the seats of all requesters. mesh chooses its own width, and the peers get a job for each slot."""
    numbers = itertools.count(1)

    def command(words: list[str]) -> list[str]:
        if not isinstance(tool, Mesh):
            return [*words, f"-j{tool.network.slots}"]
        return with_mesh(tool.program, words, *([f"--trace={traces}/{next(numbers)}.json"] if traces else []))

    def seat(host: Host) -> Seat:
        return Seat(lambda words: [*host.enter, *command(words)], {**tool.variables_of[host.name], "CC": tool.compiler})

    return [seat(host) for host in tool.network.requesters]


def together(
    lab: Lab, mesh: Path, delay: Path, names: Sequence[str], tools: Sequence[str], runs: int, traces: Path | None
) -> Iterator[Run]:
    """Measures cases in the office. The tools take turns, and their daemons run throughout."""
    office = Office(lab, delay)
    starts: dict[str, Callable[[], Tool]] = {
        "mesh": lambda: Mesh(office.network, mesh, is_cold=False, options=WORKSTATION),
        "distcc": lambda: Distcc(office.network, is_shared=True),
        "icecream": lambda: Icecream(office.network, is_shared=True),
    }
    seats, started = {}, {}
    for name in tools:
        tool = started[name] = starts[name]()
        tool.wait_until_ready()
        tool.send_compiler()
        seats[name] = seats_of(tool, traces)
    office.network.limit_rates()
    office.start_owners()
    for name in [*names] * runs:
        for way in tools:
            if CASES[name].kind == "make" or way not in PEERS:
                yield from run_case(lab, name, way, seats[way][: CASES[name].requesters], office)
                started[way].come_to_rest()
    office.network.remove()
