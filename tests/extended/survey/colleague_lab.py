"""Runs the tests of a project in a checkout that has reused a colleague's debug build, in the laboratory of `lab`."""

from __future__ import annotations

import json
import re
import shutil
import subprocess
import sys
from collections import Counter
from dataclasses import asdict, dataclass

from accounting import Accounting
from lab import PLACE, PROJECT, REQUESTER, WALL_S_MAX, WORKER, Lab, Verdict
from projects import COMPILERS, Unfit
from runners import CMAKE_TESTS, RUNNERS, passed_in

BUILDER, COLLEAGUE = REQUESTER, WORKER
# They differ in their names, lengths and depths.
CHECKOUTS = {BUILDER: PROJECT, COLLEAGUE: PLACE / str(COLLEAGUE) / "work/another-checkout"}
SOURCE = PLACE / "source"
LTO = {"CFLAGS": "-O1 -flto", "CXXFLAGS": "-O1 -flto", "CARGO_PROFILE_DEV_LTO": "true"}


@dataclass(frozen=True)
class Recipe:
    install: str  # runs as root, with the network
    configure: str
    build: str
    test: str  # must not compile what the build has made


CMAKE = "cmake -B _out -DCMAKE_BUILD_TYPE=Debug"
RECIPES = {
    "ctest": Recipe("true", f"{CMAKE} && {CMAKE} {CMAKE_TESTS}", "cmake --build _out", "ctest --test-dir _out"),
    "cargo": Recipe(
        # Each user gets the crates in their own home, as on machines of their own.
        f"rm -r {PLACE}/.cargo; CARGO_HOME={PLACE}/fetched cargo fetch; chmod -R a+rX {PLACE}/fetched",
        f"cp -a --no-preserve=ownership -T {PLACE}/fetched ~/.cargo",
        "cargo test --offline --tests --no-run",
        "cargo test --offline --tests --no-fail-fast",
    ),
}


class ColleagueLab(Lab):
    def __init__(self, runner: str, variables: dict[str, str]) -> None:
        # An incremental compile stays with its state, at one path.
        super().__init__({**variables, "CARGO_INCREMENTAL": "0"})
        self.runner, self.recipe = RUNNERS[runner], RECIPES[runner]

    def call(self, user: int, command: str, log: str) -> int:
        return self.start(user, f"cd {CHECKOUTS[user]} && {command}", log).wait(WALL_S_MAX)

    def check_out(self, user: int, settings: str) -> None:
        checkout = CHECKOUTS[user]
        shutil.rmtree(checkout, ignore_errors=True)
        shutil.copytree(SOURCE, checkout, symlinks=True)
        (checkout / ".mesh.toml").write_text(settings)
        subprocess.run(["chown", "-hR", f"{user}:{user}", checkout], check=True)
        if self.call(user, f"git init -q && {self.recipe.configure}", "configure"):
            raise Unfit("it cannot be configured")

    def compile_s(self, user: int, prefix: str, name: str) -> float | None:
        """Builds, and returns the CPU time of the compilers on both members, unless the build fails."""
        accounting = Accounting(PLACE / f"{name}.accounting")
        has_failed = self.call(user, f"{prefix} {self.recipe.build}", name)
        return None if has_failed else sum(map(accounting.compilers_s, CHECKOUTS))

    def verdicts(self, name: str) -> Counter[str]:
        status = self.call(COLLEAGUE, self.recipe.test, f"{name}-tests")
        output = (PLACE / "logs" / f"{name}-tests").read_text(errors="replace")
        found = [f"passes {it}" for it in passed_in(self.runner, output)]
        found += [f"fails {it}" for it in re.findall(self.runner.failed, output, re.MULTILINE)]
        found += [f"compiles {it}" for it in re.findall(r"(?m)^ +Compiling (\S+)", output)]
        return Counter([*found, f"exits with {status}"])

    def share(self, value: str, plain: Counter[str], plain_s: float) -> tuple[str, list[str]]:
        """Returns the figures for a value of `map-paths`, and how the verdicts differ from the plain ones."""
        name = value.strip('"')
        # New members, which have no results of the other value.
        self.variables["MESH_HOME"] = f"mesh-{name}"
        self.connect()
        seconds = []
        for user, role in (BUILDER, "builder"), (COLLEAGUE, "colleague"):
            self.check_out(user, f"[build]\nmap-paths = {value}\n")
            report = PLACE / str(user) / f"{name}-{role}.json"
            prefix = f"MESH_HOME=~/$MESH_HOME mesh build --report {report} --"
            took_s = self.compile_s(user, prefix, report.stem)
            if took_s is None:
                return f"{value}: no build", [f"the build of the {role} fails"]
            seconds.append(took_s)
            shutil.copy(report, PLACE / "logs")
            shutil.rmtree(CHECKOUTS[BUILDER], ignore_errors=user != BUILDER)
        ours, counts = self.verdicts(name), json.loads(report.read_text())
        for user in CHECKOUTS:
            self.start(user, "mesh stop", "stop").wait(WALL_S_MAX)
        figures = f"{value}: {counts['reused']} of {counts['thunks']} steps reused"
        figures += f", {max(0, 1 - seconds[1] / plain_s):.0%} of the time, builder {seconds[0] / plain_s:.2f} x"
        differences = [f"only with mesh: {it}" for it in ours - plain]
        return figures, differences + [f"only without mesh: {it}" for it in plain - ours]

    def judge(self) -> Verdict:
        PROJECT.rename(SOURCE)
        self.move_in()
        self.check_out(COLLEAGUE, "")
        plain_s = self.compile_s(COLLEAGUE, "", "plain")
        if not plain_s:
            raise Unfit("its plain build fails, or compiles nothing")
        plain = self.verdicts("plain")
        passed = sum(it.startswith("passes") for it in plain.elements())
        if not passed:
            raise Unfit("no test passes")
        debug, reasons = self.share('"debug"', plain, plain_s)
        # A relative __FILE__ may change verdicts, so these are only reported.
        relative, changes = self.share("true", plain, plain_s)
        summary = f"{passed} tests, {plain_s:.1f} s; {debug}; {relative}, {'other' if changes else 'equal'} verdicts"
        return Verdict("fails" if reasons else "holds", summary, reasons[:6])


if __name__ == "__main__":
    try:
        runner, compiler, build = sys.argv[1:]
        verdict = ColleagueLab(runner, COMPILERS[compiler].variables | (LTO if build == "lto" else {})).judge()
    except Unfit as unfit:
        verdict = Verdict("unfit", str(unfit))
    print(json.dumps(asdict(verdict)))
