#!/usr/bin/env python3
"""Evaluates the files that tests/extended/real leaves.

real_figures.py tables DIRECTORY…    prints tables; each directory is one package
real_figures.py compiles TRACE       prints the number of compiles that ran and succeeded in a build
"""

import json
import sys
from pathlib import Path


class Package:
    """The measurements of one package. A method raises FileNotFoundError if its build has not run, and
    ValueError if it was interrupted."""

    def __init__(self, directory):
        self.directory = Path(directory)

    def read(self, name):
        return (self.directory / name).read_text()

    def report(self, build):
        return json.loads(self.read(f"{build}.json"))

    def first_report(self):
        """Returns the report of a build with an empty memo."""
        return self.report("cold" if (self.directory / "cold.json").exists() else "members")

    def times(self, build):
        """Returns wall and CPU time, in seconds."""
        wall, user, system = map(float, self.read(f"{build}.time").split())
        return wall, user + system

    def against_plain(self, build):
        ratios = (own / plain for own, plain in zip(self.times(build), self.times("plain")))
        return " / ".join(f"{ratio:.2f}" if ratio >= 0.1 else f"{ratio:.3f}" for ratio in ratios)

    def with_node(self, seconds):
        """Returns CPU time of the build with members, and that of the requester's node, as a share of the plain build."""
        return f'{100 * (seconds + float(self.read("members.node"))) / self.times("plain")[1]:.1f} %'


def mebibytes(count):
    return f"{count / 2**20:.0f} MiB"


REUSE = {
    "thunks": lambda it: it.first_report()["thunks"],
    "local calls": lambda it: it.first_report()["local_count"],
    "path-bound": lambda it: sum(it.first_report()["path_bound"].values()),
    "run in a second build": lambda it: it.report("warm")["executed"],
    "after an #undef in a header": lambda it: it.report("cold.undefined")["executed"],
    "at another path": lambda it: it.report("copy")["executed"],
    "with `--map-paths`": lambda it: it.report("mapped.copy")["executed"],
}
TIMES = {
    "plain": lambda it: "{:.1f} s / {:.1f} s".format(*it.times("plain")),
    "mesh, empty, paired": lambda it: f'{it.times("paired")[1] / it.times("paired.plain")[1]:.2f}',
    **{
        f"{tool}, {state}": lambda it, build=prefix + build: it.against_plain(build)
        for state, build in [("empty", "cold"), ("full", "warm")]
        for tool, prefix in [("mesh", ""), ("ccache", "ccache."), ("sccache", "sccache.")]
    },
    "nothing to do: plain, mesh": lambda it: "{:.2f} s, {:.2f} s".format(
        it.times("plain.unchanged")[0], it.times("cold.unchanged")[0]
    ),
    "ideal cache": lambda it: it.against_plain("ideal.warm"),
    "`mesh run`: empty, full": lambda it: "{:.1f} s, {:.2f} s".format(it.times("whole.cold")[0], it.times("whole.warm")[0]),
}
REQUESTER = {
    "CPU time with five members": lambda it: it.with_node(it.times("members")[1]),
    "by mesh itself": lambda it: it.with_node(it.report("members")["own_cpu_ms"] / 1000),
    "sent to them": lambda it: mebibytes(sum(peer["bytes_in"] for peer in it.report("members")["peers"])),
    "peak memory": lambda it: mebibytes(it.first_report()["memory_peak_bytes"]),
    "thunks planned per second": lambda it: 1000 * it.report("warm")["thunks"] // max(it.report("warm")["infer_ms"], 1),
    "`mesh infer`, then `mesh force`": lambda it: f"{it.times('infer')[0]:.1f} s, {it.times('force')[0]:.2f} s",
}


def cell(column, package):
    try:
        return column(package)
    except (FileNotFoundError, ValueError):
        return ""


def tables(*directories):
    for columns in REUSE, TIMES, REQUESTER:
        print("\n| package |", " | ".join(columns), "|\n" + "|---" * (len(columns) + 1) + "|")
        for package in map(Package, directories):
            cells = (str(cell(column, package)) for column in columns.values())
            print(f"| {package.directory.name} |", " | ".join(cells), "|")


def compiles(trace):
    runs = (event for event in json.loads(Path(trace).read_text())["traceEvents"] if event.get("cat") == "run")
    # Failures are not results, so that a probe for an unknown option runs in every build.
    succeeded = (run for run in runs if run["args"].get("succeeded"))
    print(len({run["args"]["thunk"] for run in succeeded if run["name"].split()[0] in ("cc", "c++")}))


{"tables": tables, "compiles": compiles}[sys.argv[1]](*sys.argv[2:])
