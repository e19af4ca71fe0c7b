"""Checks whether the named projects, unmodified, gain from mesh. Needs root, and installs their build dependencies.

A project holds if its files and its exit status are those of a plain build, if 90 % of its compilers' CPU time is spent
on another member, and if a repeated build saves as much. A suite of tests holds if its verdicts are those of
its runner, if 90 % of its tests run on another member, and if as many are reused.
MESH=FILE uses that binary instead of a release build.
"""

from __future__ import annotations

import argparse
import os
import subprocess
import sys
from pathlib import Path

import debian
from colleague_lab import RECIPES
from lab import Verdict, examine
from projects import COMPILERS, ROOT, TARGET, Unfit, detect, fetch
from runners import RUNNERS


def try_build(project: str, mesh: Path, compiler: str, logs: Path) -> Verdict:
    source = fetch(project)
    system = detect(source)
    tools = [system.packages, "iproute2, pkgconf", COMPILERS[compiler].packages]
    debian.install(tools + debian.dependencies(project, source), has_tests=False)
    return examine(source, mesh, ["lab.py", compiler], None, logs)


def try_suite(project: str, mesh: Path, name: str, logs: Path) -> Verdict:
    source, runner = fetch(project), RUNNERS[name]
    if not any(source.glob(runner.sign)) or subprocess.call(["grep", "-rqiE", runner.word, source]):
        raise Unfit(f"it is no project for {name}")
    # pip installs what a package of Python needs.
    needs = [] if name.startswith("pytest") else debian.dependencies(project, source)
    debian.install([runner.packages, "iproute2, pkgconf", *needs], has_tests=True)
    return examine(source, mesh, ["suite_lab.py", name], runner.install, logs)


def try_colleague(project: str, mesh: Path, compiler: str, build: str, logs: Path) -> Verdict:
    source = fetch(project)
    name = next((it for it in RECIPES if any(source.glob(RUNNERS[it].sign))), None)
    if name is None:
        raise Unfit("it is no project for CMake or Cargo")
    tools = [RUNNERS[name].packages, "git, iproute2, pkgconf", COMPILERS[compiler].packages]
    debian.install(tools + debian.dependencies(project, source), has_tests=True)
    return examine(source, mesh, ["colleague_lab.py", name, compiler, build], RECIPES[name].install, logs)


def attempt(project: str, mesh: Path, options: argparse.Namespace) -> Verdict:
    logs = TARGET / "survey" / Path(project).resolve().name
    try:
        if options.colleague:
            verdict = try_colleague(project, mesh, options.compiler, options.colleague, logs)
        elif options.tests:
            verdict = try_suite(project, mesh, options.tests, logs)
        else:
            verdict = try_build(project, mesh, options.compiler, logs)
    except Unfit as unfit:
        verdict = Verdict("unfit", str(unfit))
    details = [*verdict.reasons, f"logs: {logs}"] if verdict.reasons else []
    print(f"{verdict.outcome}: {project} ({verdict.summary})", *details, sep="\n    ", flush=True)
    return verdict


def binary() -> Path:
    if os.environ.get("MESH"):
        return Path(os.environ["MESH"]).resolve()
    subprocess.run("cargo build --quiet --profile dist --locked -p mesh-cli".split(), cwd=ROOT, check=True)
    return TARGET / "dist/mesh"


def main() -> int:
    parser = argparse.ArgumentParser(prog="tests/extended/real --survey", description=__doc__)
    parser.add_argument("projects", nargs="+", metavar="PROJECT", help="debian:NAME, crate:NAME, pypi:NAME or a folder")
    parser.add_argument("--compiler", choices=COMPILERS, default="gcc", help="for C and C++")
    kind = parser.add_mutually_exclusive_group()
    kind.add_argument("--tests", choices=RUNNERS, help="runs their tests instead")
    kind.add_argument("--colleague", choices=["debug", "lto"], help="tests such a build in another user's checkout")
    options = parser.parse_args()
    if os.geteuid():
        parser.error("it needs root")
    os.umask(0o022)
    mesh = binary()
    outcomes = [attempt(project, mesh, options).outcome for project in options.projects]
    print(f"{outcomes.count('holds')} of {len(outcomes) - outcomes.count('unfit')} projects hold")
    return 0 if set(outcomes) == {"holds"} else 1


if __name__ == "__main__":
    sys.exit(main())
