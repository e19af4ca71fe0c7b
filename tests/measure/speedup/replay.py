"""The compiles of a package with their real sources, headers and preprocessor, and with an emulated translation."""

from __future__ import annotations

import random
import secrets
import shlex
import shutil
import sys
from pathlib import Path

from cmake_trees import Compile, configure, read_times
from harness import emulation
from harness.lab import Lab, LabError, put
from harness.network import LINES
from harness.tools import Ccache, Distcc, Icecream, Mesh, Tool
from layout import equal_workers
from measure import Build, run_build

SLOTS = 64

# Time limit for a build that has to finish, in seconds.
LONG_S = 3600


def install(lab: Lab) -> None:
    """Replaces the compilers proper and the assembler in the lab's mount namespace."""
    real, stand_in = lab.directory / "compilers", lab.directory / "translator"
    real.mkdir()
    lab.run(["gcc", "-O2", "-s", f'-DREAL="{real}"', Path(__file__).with_name("translator.c"), "-o", stand_in])
    emulation.install(lab)
    for name in "cc1", "cc1plus":
        program = lab.run(["gcc", f"-print-prog-name={name}"])
        shutil.copy(program, real)
        lab.run(["mount", "--bind", stand_in, program])


def commands(package: str, compiles: list[Compile], stretch: float) -> list[str]:
    """Returns the compiles as commands that no cache knows."""
    times, lines = read_times(package), []
    for it in compiles:
        (cpu_s, size), driver = times[it.source], "g++" if it.words[0].endswith("++") else "gcc"
        request = f"-frandom-seed=emulated-{round(1000 * stretch * cpu_s)}-{size}-{secrets.token_hex(8)}"
        lines.append(shlex.join([driver, request, *it.words[1:]]))
    return lines


def build(tool: Tool, tree: Path, lines: list[str], options: list[str], limit_s: float = LONG_S) -> Build:
    """Runs commands with ninja in an empty directory."""
    shutil.rmtree(tree / "replay", ignore_errors=True)
    edges = (f"build {number}.o: compile\n  line = {line.replace('$', '$$')}" for number, line in enumerate(lines))
    launcher = tool.compiler.removesuffix("gcc")
    put(tree / "replay/build.ninja", "rule compile", f"  command = {launcher}$line -o $out", *edges)
    built = run_build(tool, tree, ["ninja", "-C", "replay", *options], len(lines), limit_s)
    print(tree.name, type(tool).__name__, built, file=sys.stderr)
    return built


def cost_ms(built: Build) -> float:
    """Returns the CPU time of the requester for one compile."""
    return 1000 * built.requester_cpu_s / built.compiles


def run(lab: Lab, program: Path, package: str, samples: int, limit_s: float) -> dict[str, object]:
    """Builds a package with each tool, and returns a row of figures."""
    tree, compiles = configure(lab, package)
    # Any part of a build is then typical of the whole.
    random.Random(1).shuffle(compiles)
    network = equal_workers(lab, LINES["lan"], SLOTS, Path())
    mesh = Mesh(network, program, is_cold=False)
    figures: dict[str, object] = {"compiles": len(compiles)}
    for tool in mesh, Distcc(network), Icecream(network):
        tool.wait_until_ready()
        tool.send_compiler()
        lines = commands(package, compiles, 1)
        built = build(tool, tree, lines, []) if tool is mesh else build(tool, tree, lines, [f"-j{SLOTS}"], limit_s)
        figures.setdefault("ideal", f"{min(SLOTS, built.work_s / built.longest_s):.1f} x")
        part = f", first {built.compiles}" if built.is_stopped else ""
        figures[type(tool).__name__.lower()] = f"{built.speedup:.1f} x ({cost_ms(built):.0f} ms{part})"
    lines, hits = commands(package, compiles[:samples], 0), []
    for tool in mesh, Ccache(network):
        build(tool, tree, lines, ["-j2"])
        hits.append(build(tool, tree, lines, ["-j2"]))
    direct = f"direct_cache_hit\t{len(lines)}\n" in lab.run(["ccache", "--print-stats"], tool.variables)
    if not direct or f" {len(lines)} reused" not in " ".join(hits[0].closing):
        raise LabError("a repeated build has run a compiler")
    own, other = map(cost_ms, hits)
    figures["a hit: mesh / ccache"] = f"{own / other:.2f} ({own:.1f} and {other:.1f} ms)"
    network.remove()
    return figures
