"""One build, and its figures."""

from __future__ import annotations

import os
import shutil
import subprocess
import time
from dataclasses import dataclass
from pathlib import Path

from harness.emulation import finished_compiles
from harness.lab import LabError, ends_within, stop
from harness.tools import Tool
from shapes import Shape, Size


@dataclass(frozen=True)
class Build:
    """Figures of one build."""

    wall_s: float
    # Number of the compiles that have finished, their total time, and that of the longest.
    compiles: int
    work_s: float
    longest_s: float
    # True if the build was stopped at its time limit.
    is_stopped: bool
    requester_cpu_s: float
    sent_bytes: int
    received_bytes: int
    # Share of the time in which the processors of this machine were busy.
    machine_busy: float
    # Lines in which mesh sums up the build.
    closing: list[str]

    @property
    def speedup(self) -> float:
        """Mean number of compiles at once: the speed-up over one slot."""
        return self.work_s / self.wall_s


def cpu_time_s(daemon: int | None) -> float:
    """Returns the CPU time of the children that have ended, and of a daemon with its own."""
    own = os.times()
    fields = Path(f"/proc/{daemon}/stat").read_text().rpartition(")")[2].split() if daemon else []
    return own.children_user + own.children_system + sum(map(int, fields[11:15])) / os.sysconf("SC_CLK_TCK")


def cpu_of_tree_s(pid: int) -> float:
    """Returns the CPU time of an idle process with all its descendants, also those that have ended."""
    try:
        ticks = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[11:15]
    except (FileNotFoundError, ProcessLookupError):
        return 0
    children = subprocess.run(["pgrep", "-P", str(pid)], capture_output=True).stdout.split()
    return sum(map(int, ticks)) / os.sysconf("SC_CLK_TCK") + sum(cpu_of_tree_s(int(child)) for child in children)


def cpu_of_command_s(process: subprocess.Popen[bytes], log: Path) -> float:
    """Waits for a command that must succeed, and returns its CPU time."""
    _, status, usage = os.wait4(process.pid, 0)
    if status != 0:
        raise LabError(f"a build failed:\n{log.read_text(errors='replace')[-2000:]}")
    return usage.ru_utime + usage.ru_stime


def idle_time_s() -> float:
    """Returns the time in which the processors of this machine have been idle, divided by their number."""
    return float(Path("/proc/uptime").read_text().split()[1]) / (os.cpu_count() or 1)


def prepare(tool: Tool, shape: Shape, size: Size) -> Path:
    """Writes and configures a project that no cache knows."""
    tree = tool.lab.directory / "project"
    shutil.rmtree(tree, ignore_errors=True)
    # It marks the root of the project for mesh.
    (tree / ".git").mkdir(parents=True)
    shape.write(tree, size)
    # Probes that run their programs need the real assembler, which only the requester has.
    here = {"CC": tool.compiler, "DISTCC_HOSTS": "localhost", "DISTCC_FALLBACK": "1", "ICECC": "no"}
    tool.lab.run([*tool.network.requester.enter, "sh", "-c", shape.configure], {**tool.variables, **here}, tree)
    shape.finish(tree, size)
    return tree


def measure(tool: Tool, shape: Shape, size: Size, options: list[str], limit_s: float) -> Build:
    """Builds a new project with further options for its build command."""
    compiles = None if shape.package else size.compiles
    return run_build(tool, prepare(tool, shape, size), [*shape.build.split(), *options], compiles, limit_s)


def run_build(tool: Tool, tree: Path, command: list[str], compiles: int | None, limit_s: float) -> Build:
    """Runs a build command, which must make this number of objects, or else any."""
    lab, network = tool.lab, tool.network
    words, log = tool.command(command), lab.directory / "build.log"
    (sent, received), cpu_s, idle_s = network.traffic(), cpu_time_s(tool.daemon), idle_time_s()
    start = time.monotonic()
    build = lab.start([*network.requester.enter, *words], log, {**tool.variables, "CC": tool.compiler}, tree)
    is_stopped = not ends_within(build, limit_s)
    wall_s = time.monotonic() - start
    machine_busy = 1 - (idle_time_s() - idle_s) / wall_s
    # An interrupted build may remove its outputs.
    times = finished_compiles(tree)
    stop(build, grace_s=20)
    tool.come_to_rest()
    cpu_s, (sent_now, received_now) = cpu_time_s(tool.daemon) - cpu_s, network.traffic()
    output = log.read_text(errors="replace")
    is_complete = build.returncode == 0 and bool(times) and compiles in (None, len(times))
    if not is_stopped and not is_complete:
        raise LabError(f"{' '.join(words)}: status {build.returncode} after {len(times)} compiles:\n{output[-2000:]}")
    return Build(
        wall_s=wall_s,
        compiles=len(times),
        work_s=sum(times),
        longest_s=max(times, default=0),
        is_stopped=is_stopped,
        requester_cpu_s=cpu_s,
        sent_bytes=sent_now - sent,
        received_bytes=received_now - received,
        machine_busy=max(machine_busy, 0),
        closing=[line for line in output.splitlines() if line.startswith("mesh: ") and "mesh: [" not in line],
    )
