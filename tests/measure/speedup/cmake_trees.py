"""Debian's source packages in C++, configured with CMake, and the recorded times of their compiles."""

from __future__ import annotations

import csv
import json
import re
import shlex
import shutil
from dataclasses import dataclass
from pathlib import Path

from harness.lab import Lab
from harness.programs import TARGET

# Packages with their titles.
PACKAGES = {"inkscape": "Inkscape", "kcoreaddons": "KCoreAddons (Qt 5)"}

OPTIONS = ["-DCMAKE_BUILD_TYPE=Release", "-DBUILD_TESTING=OFF", "-DCMAKE_EXPORT_COMPILE_COMMANDS=ON"]


@dataclass(frozen=True)
class Compile:
    """One compile of a tree. It runs in the directory `out`."""

    # Path from the root of the tree.
    source: str
    output: str
    # The command without its output.
    words: list[str]


def configure(lab: Lab, package: str) -> tuple[Path, list[Compile]]:
    """Returns a copy of a package with its generated sources, and the compiles of its default target."""
    tree = lab.directory / package
    shutil.copytree(TARGET / "sources" / package, tree, symlinks=True)
    lab.run(["cmake", "-B", "out", "-G", "Ninja", *OPTIONS], cwd=tree)
    wanted = set(lab.run(["ninja", "-t", "commands"], cwd=tree / "out").split())
    compiles = []
    for entry in json.loads((tree / "out/compile_commands.json").read_text()):
        words, source = shlex.split(entry["command"]), Path(entry["file"])
        at = words.index("-o")
        if words[at + 1] in wanted:
            compiles.append(Compile(str(source.relative_to(tree)), words[at + 1], words[:at] + words[at + 2 :]))
    described = lab.run(["ninja", "-t", "query", *(it.output for it in compiles)], cwd=tree / "out")
    inputs = {name for block in re.findall(r"input: .*\n((?:    .*\n)*)", described) for name in block.split()}
    for name in sorted(name for name in inputs - {"|", "||"} if not (tree / "out" / name).exists()):
        # Some generators wait for a library, which is not built here.
        if "Building " not in lab.run(["ninja", "-n", name], cwd=tree / "out"):
            lab.run(["ninja", name], cwd=tree / "out")
    return tree, [it for it in compiles if (tree / it.source).exists()]


def times_file(package: str) -> Path:
    """Returns the file with the recording of a package."""
    return Path(__file__).with_name("times") / f"{package}.csv"


def read_times(package: str) -> dict[str, tuple[float, int]]:
    """Returns the CPU time and the size of the object for each source."""
    with times_file(package).open(newline="") as file:
        return {row["source"]: (float(row["cpu_s"]), int(row["object_bytes"])) for row in csv.DictReader(file)}


def write_times(package: str, times: dict[str, tuple[float, int]]) -> None:
    """Replaces the recording of a package."""
    rows = [(source, f"{cpu_s:.2f}", size) for source, (cpu_s, size) in sorted(times.items())]
    with times_file(package).open("w", newline="") as file:
        csv.writer(file, lineterminator="\n").writerows([("source", "cpu_s", "object_bytes"), *rows])
