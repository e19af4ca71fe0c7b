"""Checks whether unmodified projects gain from mesh. Needs root, and installs their build dependencies.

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
from lab import Verdict, examine
from projects import COMPILERS, ROOT, TARGET, Unfit, detect, fetch
from runners import RUNNERS

# Columns: seed, kind, project, outcome and summary of its first try.
TRIED = Path(__file__).with_name("tried.tsv")
# Limits for the projects of a round.
CPU_S_MAX = 20
PACKAGES_MAX = 40
DRAWS_MAX = 60


def try_build(project: str, mesh: Path, compiler: str, kind: debian.Kind | None, logs: Path) -> Verdict:
    source = fetch(project)
    system = detect(source)
    if kind and kind.system not in (None, system.name):
        raise Unfit(f"it uses {system.name}")
    tools = [system.packages, "iproute2, pkgconf", COMPILERS[compiler].packages]
    debian.install(tools + debian.dependencies(project), PACKAGES_MAX if kind else None, has_tests=False)
    return examine(source, mesh, ["lab.py", compiler, str(CPU_S_MAX if kind else "inf")], None, logs)


def try_suite(project: str, mesh: Path, name: str, kind: debian.Kind | None, logs: Path) -> Verdict:
    source, runner = fetch(project), RUNNERS[name]
    if not any(source.glob(runner.sign)) or subprocess.call(["grep", "-rqiE", runner.word, source]):
        raise Unfit(f"it is no project for {name}")
    # pip installs what a package of Python needs.
    needs = [] if name.startswith("pytest") else debian.dependencies(project)
    debian.install([runner.packages, "iproute2, pkgconf", *needs], PACKAGES_MAX if kind else None, has_tests=True)
    return examine(source, mesh, ["suite_lab.py", name], runner.install, logs)


def attempt(project: str, mesh: Path, compiler: str, runner: str | None, kind: debian.Kind | None = None) -> Verdict:
    logs = TARGET / "survey" / Path(project).resolve().name
    try:
        verdict = (try_suite if runner else try_build)(project, mesh, runner or compiler, kind, logs)
    except Unfit as unfit:
        verdict = Verdict("unfit", str(unfit))
    details = [*verdict.reasons, f"logs: {logs}"] if verdict.reasons else []
    print(f"{verdict.outcome}: {project} ({verdict.summary})", *details, sep="\n    ", flush=True)
    return verdict


def fill(kind: debian.Kind, seed: str, mesh: Path) -> str:
    """Returns the first outcome at one place of a round. Draws projects if it has none yet."""
    rows = [line.split("\t") for line in TRIED.read_text().splitlines()]
    for *place, project, outcome, summary in rows:
        if place == [seed, kind.name] and outcome != "unfit":
            print(f"{outcome}, as recorded: {project} ({summary})")
            return outcome
    tried = {row[2] for row in rows}
    for project in [it for it in debian.draw(kind, seed) if it not in tried][:DRAWS_MAX]:
        verdict = attempt(project, mesh, kind.compiler, kind.runner, kind)
        with TRIED.open("a") as file:
            print(seed, kind.name, project, verdict.outcome, verdict.summary, sep="\t", file=file)
        if verdict.outcome != "unfit":
            return verdict.outcome
    print(f"no project of the kind {kind.name} was fit")
    return "unfit"


def binary() -> Path:
    if os.environ.get("MESH"):
        return Path(os.environ["MESH"]).resolve()
    subprocess.run("cargo build --quiet --profile dist --locked -p mesh-cli".split(), cwd=ROOT, check=True)
    return TARGET / "dist/mesh"


def main() -> int:
    parser = argparse.ArgumentParser(prog="tests/extended/real --survey", description=__doc__)
    parser.add_argument("projects", nargs="*", metavar="PROJECT", help="debian:NAME, crate:NAME, pypi:NAME or a folder")
    parser.add_argument("--compiler", choices=COMPILERS, default="gcc", help="for the named projects")
    parser.add_argument("--round", metavar="SEED", help="draws ten projects that were never tried, or continues")
    parser.add_argument("--tests", choices=RUNNERS, help="runs the tests of the named projects instead")
    parser.add_argument("--suites", action="store_true", help="the round runs tests instead")
    options = parser.parse_args()
    if bool(options.projects) == bool(options.round):
        parser.error("name either projects or a round")
    if os.geteuid():
        parser.error("it needs root")
    os.umask(0o022)
    mesh = binary()
    outcomes = [attempt(project, mesh, options.compiler, options.tests).outcome for project in options.projects]
    kinds = debian.SUITES if options.suites else debian.KINDS
    outcomes += [fill(kind, options.round, mesh) for kind in kinds if options.round]
    print(f"{outcomes.count('holds')} of {len(outcomes) - outcomes.count('unfit')} projects hold")
    return 0 if set(outcomes) == {"holds"} else 1


if __name__ == "__main__":
    sys.exit(main())
