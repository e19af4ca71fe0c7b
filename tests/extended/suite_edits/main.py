"""Edits suites of pytest at random. After each edit, `mesh test` runs with the cache of the run before.

verdicts   every verdict and the exit status must equal those of a plain run. The tests of each file share a state.
           An edit stays if the suite remains as it was, and is taken back otherwise. A test that depends on those of
           other files must have the verdict of `pytest FILE`, and is named
functions  the same, while each function outside of the tests fails in turn
times      prints the CPU time after a harmless line is added to a function, beside that of pytest-testmon

MESH=FILE uses that binary instead of target/debug/mesh.
"""

import argparse
import json
import os
import random
import resource
import shutil
import signal
import statistics
import subprocess
import sys
import tempfile
import time
from collections import Counter
from pathlib import Path

from mutations import Mutations

HERE = Path(__file__).resolve().parent
ROOT = HERE.parents[2]
TARGET = ROOT / os.getenv("CARGO_TARGET_DIR", "target")
MESH = os.path.abspath(os.getenv("MESH", TARGET / "debug/mesh"))
GRAPHS = "networkx/classes networkx/algorithms/centrality networkx/linalg networkx/readwrite"
TOPICS = "calculus diff eigen linalg matrices ode quad rootfinding summation"
NUMERICS = "mpmath/matrices mpmath/calculus " + " ".join(f"mpmath/tests/test_{it}.py" for it in TOPICS.split())

# For each package of PyPI: the directories to edit, the paths of its tests, and what they need.
SUITES = {
    "structlog": ("src tests", "tests", "pytest-asyncio simplejson time-machine"),
    "toolz": ("toolz", "toolz", ""),
    "itsdangerous": ("src tests", "tests", "freezegun"),
    "sqlparse": ("sqlparse tests", "tests", ""),
    "h11": ("h11", "h11", ""),
    "blinker": ("src tests", "tests", "pytest-asyncio==1.2.0"),
    "networkx": (GRAPHS, GRAPHS, "numpy scipy"),
    "more-itertools": ("more_itertools", "tests", ""),
    "mpmath": ("mpmath/matrices mpmath/calculus", NUMERICS, "hypothesis pytest-timeout"),
    "sympy": ("sympy/combinatorics", "sympy/combinatorics", "hypothesis"),
}
DEFAULTS = {
    "verdicts": (list(SUITES)[:6], 50),
    "functions": ([str(ROOT / "tests/projects/edited-suite")], 0),
    "times": (list(SUITES)[6:], 9),
}


def interpreter(version):
    """Returns the program of a version of Python, which is installed from conda-forge if necessary."""
    if not version or version == "{}.{}".format(*sys.version_info):
        return sys.executable
    if not (program := TARGET / f"pythons/{version}/bin/python3").exists():
        words = ["micromamba", "create", "--yes", "--quiet", "--prefix", program.parents[1]]
        subprocess.run([*words, "--override-channels", "--channel", "conda-forge", f"python={version}"], check=True)
    return program


def limit():
    # An edit may make a loop endless.
    resource.setrlimit(resource.RLIMIT_DATA, (4 << 30, 4 << 30))


class Suite:
    def __init__(self, name, work, seed, version):
        self.name, self.work, self.project, self.limit_s = name, work, work / "project", 3600
        self.variables = {"PATH": os.environ["PATH"], "HOME": str(work), "LANG": "C.UTF-8", "PYTHONHASHSEED": "0"}
        self.variables["MESH_HOME"] = str(work / "mesh")
        directories, paths, needs = SUITES.get(name, (".", ".", ""))
        if name in SUITES:
            subprocess.run([ROOT / "tests/prepare/sources", f"pypi:{name}"], check=True)
            shutil.copytree(TARGET / f"sources/pypi:{name}", self.project)
            self.install(version, "pytest-xdist", *needs.split(), "-e", self.project)
        else:
            shutil.copytree(name, self.project)
            if version or not shutil.which("pytest"):
                self.install(version)
        self.paths, self.clock = paths.split(), int(time.time()) - 10**6
        self.mutations = Mutations(self.project, directories.split(), random.Random(seed))

    def install(self, version, *needs):
        subprocess.run([ROOT / "tests/prepare/python"], check=True)
        python = self.work / "environment/bin/python"
        subprocess.run([interpreter(version), "-m", "venv", "--without-pip", python.parents[1]], check=True)
        self.pip = [TARGET / "python/bin/pip", "--python", python, "install", "-qq", "--no-compile"]
        subprocess.run([*self.pip, "pytest", *needs], check=True)
        self.variables["PATH"] = f"{python.parent}:/usr/bin:/bin"

    def write(self, path, text):
        if text is None:
            return path.unlink()
        path.write_bytes(text)
        # Python runs its old code after an edit that keeps the size and the second.
        self.clock += 2
        os.utime(path, (self.clock, self.clock))

    def run(self, words, limit_s=3600, **variables):
        """Returns the exit status, the standard output and the CPU time."""
        before = sum(os.times()[2:4])
        how = {"cwd": self.project, "env": self.variables | variables, "start_new_session": True, "preexec_fn": limit}
        child = subprocess.Popen(words, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.PIPE, **how)
        try:
            output, self.errors = child.communicate(timeout=limit_s)
        except subprocess.TimeoutExpired:
            os.killpg(child.pid, signal.SIGKILL)
            output, self.errors = child.communicate()
        return child.returncode, output, sum(os.times()[2:4]) - before

    def plain(self, *options, paths=()):
        (file := self.work / "verdicts").write_text("{}")
        words = ["pytest", "-q", "--tb=no", "-p", "plain_verdicts", *(paths or self.paths), *options]
        shutil.copy2(HERE / "plain_verdicts.py", self.work)
        status, _, cpu_s = self.run(words, self.limit_s, PYTHONPATH=str(self.work), VERDICTS=str(file))
        return status, json.loads(file.read_text()), cpu_s

    def mesh(self):
        status, output, cpu_s = self.run([MESH, "test", "--json", "--explain", "pytest", *self.paths])
        tests = [json.loads(it) for it in output.splitlines()]
        self.reused, self.explanation = sum(it["cached"] for it in tests), self.errors.decode(errors="replace")
        return status, {it["name"]: it["verdict"] for it in tests}, cpu_s

    def differences(self, status, plain):
        own_status, own, _ = self.mesh()
        names = {name for name, _ in plain.items() ^ own.items()}
        if not names:
            return [f"status {own_status} instead of {status}"] * (own_status != status)
        for file in sorted({it.partition("::")[0] for it in names if it in own and it in plain}):
            alone = self.plain(paths=[file])[1]
            if dependent := {it for it in names if it in alone and alone[it] == own.get(it)}:
                print("  has the verdict of its file alone:", *sorted(dependent))
                names -= dependent
        return [f"{it}: {own.get(it)} instead of {plain.get(it)}" for it in sorted(names)]

    def functions(self, _):
        faults, count = self.differences(*self.plain()[:2]), 0
        for path, text in self.mutations.broken_functions():
            old, count = path.read_bytes(), count + 1
            self.write(path, text)
            faults += self.differences(*self.plain()[:2])
            self.write(path, old)
        print(f"{self.name}: {count} edits, {len(faults)} differ", *faults, sep="\n  ")
        return count and not faults

    def verdicts(self, count):
        for edit in self.mutations.shared_states():
            self.write(*edit)
        began = time.monotonic()
        usual = self.plain()[:2]
        assert "passed" in usual[1].values(), self.errors
        self.limit_s = 30 + 5 * (time.monotonic() - began)
        faults, kinds, red, reused, total = self.differences(*usual), Counter(), 0, 0, 0
        while sum(kinds.values()) < count:
            kind = self.mutations.random.choice([*Mutations.KINDS, "body", "body"])
            try:
                path, text = getattr(self.mutations, kind)()
            except IndexError:
                continue
            old = path.read_bytes() if path.exists() else None
            self.write(path, text)
            status, plain, _ = self.plain()
            # Without an end, pytest has no verdict.
            if status >= 0:
                kinds[kind] += 1
                if found := self.differences(status, plain):
                    print(f"  edit {sum(kinds.values())}, {kind} in {path.name}:", *found[:9], sep="\n    ")
                    print(self.explanation[-2000:])
                    faults += found
                red, reused, total = red + (status != 0), reused + self.reused, total + len(plain)
            if (status, plain) != usual:
                self.write(path, old)
        print(f"{self.name}: {count} edits, {red} red, {reused} of {total} verdicts reused, {len(faults)} differ")
        print(" ", dict(sorted(kinds.items())), *faults[:3])
        return not faults and reused > 0

    def times(self, count):
        self.plain("--collect-only")
        status, plain, plain_s = self.plain()
        xdist_s, (*first, first_s) = self.plain("-n2")[2], self.mesh()
        assert first == [status, plain], self.explanation
        edits, own, others = [], [], []
        for _ in range(count):
            path, text = self.mutations.harmless()
            edits.append((path, path.read_bytes(), text))
            self.write(path, text)
            *found, cpu_s = self.mesh()
            assert found == first, self.explanation
            own.append(cpu_s / plain_s)
            print(f"  {path.name}: {len(plain) - self.reused} tests ran, {own[-1]:.2f}")
        for path, old, _ in reversed(edits):
            self.write(path, old)
        subprocess.run([*self.pip, "pytest-testmon"], check=True)
        testmon_s = self.plain("--testmon")[2]
        for path, _, text in edits:
            self.write(path, text)
            others.append(self.plain("--testmon")[2] / plain_s)
        print(f"{self.name}: {len(plain)} tests, {plain_s:.0f} s; first run {first_s / xdist_s:.2f} x xdist")
        for name, start_s, ratios in ("mesh", first_s, own), ("testmon", testmon_s, others):
            median, most = statistics.median(ratios), max(ratios)
            print(f"  {name} x plain: first {start_s / plain_s:.2f}, median edit {median:.2f}, worst {most:.2f}")
        return True


def main():
    parser = argparse.ArgumentParser("edits", description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("check", choices=DEFAULTS)
    parser.add_argument("suites", nargs="*", help=f"{', '.join(SUITES)}; except for times, also a directory")
    parser.add_argument("--python", metavar="VERSION", help="such as 3.14; by default that of python3")
    parser.add_argument("--count", type=int, help="edits for each suite")
    parser.add_argument("--seed", type=int, default=int(os.getenv("MESH_TESTS_SEED", "1")))
    options, results = parser.parse_args(), []
    names, count = DEFAULTS[options.check]
    sys.stdout.reconfigure(line_buffering=True)
    for name in options.suites or names:
        with tempfile.TemporaryDirectory(prefix="mesh-edits-") as work:
            suite = Suite(name, Path(work).resolve(), options.seed, options.python)
            results.append(getattr(suite, options.check)(options.count or count))
    return not all(results)


sys.exit(main())
