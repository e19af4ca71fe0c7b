"""Runs the tests of one project with and without mesh, in the laboratory of `lab`."""

from __future__ import annotations

import itertools
import json
import re
import secrets
import shlex
import sys
import time
from collections import Counter
from dataclasses import asdict, dataclass

from lab import PLACE, PROJECT, REQUESTER, SHARE_MIN, Lab, Verdict
from projects import Unfit
from runners import RUNNERS, Runner, bugs, passed_in

TESTS_MIN = 10
BUGS_MAX = 4
# Limits of a plain run and of a build, in seconds.
PLAIN_S_MAX, BUILD_S_MAX = 60, 120
TIMED_OUT = 124


@dataclass
class Run:
    status: int
    passed: list[str]
    seconds: float
    tests: list[dict[str, object]]

    def share(self, key: str, with_network: int) -> float:
        """Returns the share of the tests without network that have passed and have this property."""
        count = sum(bool(it[key]) for it in self.tests if it["verdict"] == "passed")
        return min(1, count / max(len(self.passed) - with_network, TESTS_MIN))

    def differences(self, plain: Run) -> list[str]:
        ours, theirs = Counter(self.passed), Counter(plain.passed)
        found = [f"passes only with mesh: {name}" for name in ours - theirs][:3]
        found += [f"passes only without mesh: {name}" for name in theirs - ours][:3]
        return found + [f"exit status {self.status}, not {plain.status}"] * (bool(self.status) != bool(plain.status))


class SuiteLab(Lab):
    def __init__(self, runner: Runner) -> None:
        super().__init__({})
        self.runner = runner
        self.selection: list[str] = []
        self.token = f"ghp_{secrets.token_hex(18)}"

    def call(self, name: str, command: str, seconds: int) -> tuple[int, float, str]:
        """Runs a command as if in a new terminal."""
        number = str(secrets.randbelow(10**6))
        terminal = {it: number for it in ("WINDOWID", "TERM_SESSION_ID", "XDG_SESSION_ID", "KITTY_PID")}
        self.variables = {**terminal, "GPG_TTY": f"/dev/pts/{number}", "GITHUB_TOKEN": self.token}
        (PLACE / "command").write_text(f"set -- {shlex.join(self.selection)}\n{command}")
        (PLACE / "command").chmod(0o644)
        begin = time.monotonic()
        status = self.start(REQUESTER, f"cd project; timeout {seconds} sh {PLACE}/command", name).wait()
        return status, time.monotonic() - begin, (PLACE / "logs" / name).read_text(errors="replace")

    def plain(self, name: str, limit: int = PLAIN_S_MAX) -> Run:
        status, seconds, output = self.call(name, self.runner.plain, limit)
        return Run(status, passed_in(self.runner, output), seconds, [])

    def test(self, name: str, options: str = "") -> Run:
        command = f'mesh test --json --explain {options} {self.runner.arguments} -- "$@"'
        status, seconds, output = self.call(name, command, 10 * PLAIN_S_MAX)
        tests = [json.loads(line) for line in output.splitlines() if line.startswith('{"')]
        return Run(status, sorted(it["name"] for it in tests if it["verdict"] == "passed"), seconds, tests)

    def with_bug(self, plain: Run) -> Run | None:
        """Plants a bug that the plain runner notices, and returns that run."""
        for file, text in itertools.islice(bugs(self.runner, PROJECT), BUGS_MAX):
            right = file.read_bytes()
            file.write_bytes(text)
            if not self.call("build-bug", self.runner.build, BUILD_S_MAX)[0]:
                run = self.plain("plain-bug", int(2 * plain.seconds) + 5)
                if run.status != TIMED_OUT and run.passed != plain.passed:
                    return run
            file.write_bytes(right)
        return None

    def judge_suite(self) -> Verdict:
        self.move_in()
        if self.call("build", self.runner.build, BUILD_S_MAX)[0]:
            raise Unfit("it cannot be built, or not in two minutes")
        plain = self.plain("plain")
        if plain.status == TIMED_OUT or len(plain.passed) < TESTS_MIN:
            raise Unfit(f"{len(plain.passed)} tests pass in a minute")
        # They need the network, or something else that is missing here.
        failed = re.findall(self.runner.failed, (PLACE / "logs/plain").read_text(errors="replace"), re.MULTILINE)
        if failed:
            self.selection = self.runner.without(failed)
            plain = self.plain("selected")
        warm = self.plain("control")
        if warm.passed != plain.passed or len(warm.passed) < TESTS_MIN:
            raise Unfit("its verdicts vary without mesh")
        self.connect()
        reasons, note = [], ""
        for note in "", ", with [team]":
            if note:
                (PROJECT / ".mesh.toml").write_text("[team]\n")
            suffix = "-team" * bool(note)
            first, repeated = self.test(f"first{suffix}", "--remote-only"), self.test(f"repeated{suffix}")
            reasons += first.differences(plain) + repeated.differences(plain)
            explained = (PLACE / f"logs/repeated{suffix}").read_text(errors="replace")
            connected = sum(map(int, re.findall(r"running (\d+) tests? of .*: it made a connection", explained)))
            remote, reused = first.share("worker", connected), repeated.share("cached", connected)
            if min(remote, reused) >= SHARE_MIN:
                break
        else:
            reasons.append("too few tests ran elsewhere or were reused")
        note += f", {connected} with a connection" * bool(connected)
        bug = self.with_bug(plain)
        if bug is None:
            note += ", no planted bug is noticed"
        else:
            # A crash ends a plain program, and mesh goes on with the tests after it.
            found = self.test("bug").differences(bug)
            has_crashed = len(bug.passed) < len(plain.passed) and self.has_crashed()
            reasons += [f"with a bug, {it}" for it in found if not (has_crashed and "only with mesh" in it)]
        summary = f"{len(plain.passed)} tests, {remote:.0%} remote, {reused:.0%} reused{note}"
        summary += f", {repeated.seconds:.2f} s unchanged, {warm.seconds:.2f} s plain"
        return Verdict("fails" if reasons else "holds", summary, reasons)

    def has_crashed(self) -> bool:
        output = (PLACE / "logs/plain-bug").read_text(errors="replace")
        return any(it in output for it in ("Segmentation fault", "Aborted", "(signal: ", "Floating point exception"))


if __name__ == "__main__":
    try:
        verdict = SuiteLab(RUNNERS[sys.argv[1]]).judge_suite()
    except Unfit as unfit:
        verdict = Verdict("unfit", str(unfit))
    print(json.dumps(asdict(verdict)))
