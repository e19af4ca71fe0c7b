"""The work of the office: its steps, the files that ask for them, and the time of a schedule that knows the future."""

from __future__ import annotations

import math
import random
import secrets
import shutil
from collections.abc import Sequence
from dataclasses import dataclass
from statistics import NormalDist

from harness import emulation
from harness.lab import Lab, put
from machines import DESKS, SLEEP_S, WORKERS, Machine, Trouble


def lengths(count: int, median_s: float) -> list[float]:
    """Returns times at speed 1 in a fixed random order: evenly spaced quantiles of a log-normal distribution."""
    normal = NormalDist(sigma=0.8)
    times = [round(median_s * math.exp(normal.inv_cdf((rank + 0.5) / count)), 3) for rank in range(count)]
    random.Random(1).shuffle(times)
    return times


COMPILES = lengths(60, median_s=2.4)
COMMANDS = lengths(24, median_s=2)


@dataclass(frozen=True)
class Case:
    """Work that some requesters start at the same time, each in a project of its own."""

    title: str
    # "make", or the command of mesh.
    kind: str
    # Times of all steps of a project at speed 1, and the number of those that have to run.
    project: Sequence[float]
    edited: int
    requesters: int = 1

    @property
    def steps(self) -> dict[int, float]:
        """Times of the steps that run, by their numbers. They are spread evenly from the short to the long ones."""
        ranked = sorted(enumerate(self.project), key=lambda it: it[1])
        return dict(ranked[(2 * at + 1) * len(ranked) // (2 * self.edited)] for at in range(self.edited))

    @property
    def ideal_s(self) -> float:
        """Time of a schedule that knows all lengths, speeds and troubles, and pays nothing for transfers and links."""
        usable = [it for it in (*DESKS, *WORKERS) if it.trouble not in (Trouble.BUSY, Trouble.BROKEN)]
        return makespan([*self.steps.values()] * self.requesters, usable)

    @property
    def limit_s(self) -> float:
        """Time after which a run is stopped: far more than the requester needs alone."""
        return 1.5 * makespan([*self.steps.values()], DESKS[:1]) + 15


CASES = {
    "edit-1": Case("edit of 1 file", "make", COMPILES, 1),
    "edit-4": Case("edit of 4 files", "make", COMPILES, 4),
    "edit-20": Case("edit of 20 files", "make", COMPILES, 20),
    "three": Case("three edits of 20 files at once", "make", COMPILES, 20, requesters=3),
    "full": Case("full build", "make", COMPILES, len(COMPILES)),
    "xargs": Case(f"xargs, {len(COMMANDS)} items", "xargs", COMMANDS, len(COMMANDS)),
    "tests": Case(f"{len(COMMANDS)} tests", "test", COMMANDS, len(COMMANDS)),
}


def makespan(steps: Sequence[float], machines: Sequence[Machine]) -> float:
    """Returns the time that steps take if each, the longest first, gets the slot on which it ends soonest."""
    slots = [machine for machine in machines for _ in range(machine.slots)]
    free_at = [0.0] * len(slots)

    def end(machine: Machine, start: float, step: float) -> float:
        awake = start + step / machine.speed
        is_interrupted = machine.trouble is Trouble.SLEEPS and start <= SLEEP_S[0] < awake
        return awake + (SLEEP_S[1] - SLEEP_S[0]) * is_interrupted

    for step in sorted(steps, reverse=True):
        finish, slot = min((end(machine, free_at[at], step), at) for at, machine in enumerate(slots))
        free_at[slot] = finish
    return max(free_at)


class Project:
    """The files of one requester. Their names are new, so that no tool has a history of them."""

    def __init__(self, lab: Lab, case: Case) -> None:
        self.case, name = case, secrets.token_hex(4)
        self.tree = lab.directory / f"project-{name}"
        self.stems = [f"{name}_{number:02}" for number in range(len(case.project))]
        # It marks the root of the project for mesh.
        (self.tree / ".git").mkdir(parents=True)
        if case.kind == "make":
            objects = " ".join(f"{stem}.o" for stem in self.stems)
            put(self.tree / "Makefile", f"program: {objects}", "\t$(CC) -o $@ $^")
            put(self.tree / "built.s", emulation.request(0))
            lab.run(["as", "-o", "built", "built.s"], cwd=self.tree)
            for stem in self.stems:
                put(self.tree / f"{stem}.c", emulation.c_source(0))
                shutil.copy(self.tree / "built", self.tree / f"{stem}.o")
        elif case.kind == "test":
            put(self.tree / "checks", *(f"as -o /dev/null {stem}.s" for stem in self.stems))
        self.requests: dict[str, str] = {}

    @property
    def arguments(self) -> list[str]:
        """The command that does the work. That of `xargs` and of tests follows `mesh`."""
        return {
            "make": ["make"],
            "xargs": ["xargs", "as", "-o", "{.}.o", "{}", ":::", *(f"{stem}.s" for stem in self.stems)],
            "test": ["test", "lines", "checks"],
        }[self.case.kind]

    def edit(self) -> None:
        """Gives the steps of the case inputs that no cache knows. Their lengths stay the same."""
        for number, seconds in self.case.steps.items():
            stem, is_compile = self.stems[number], self.case.kind == "make"
            self.requests[stem] = emulation.c_source(seconds) if is_compile else emulation.request(seconds)
            put(self.tree / f"{stem}.{'c' if is_compile else 's'}", self.requests[stem])
            (self.tree / f"{stem}.o").unlink(missing_ok=True)
        (self.tree / "program").unlink(missing_ok=True)

    def is_done(self) -> bool:
        """Returns true if the outputs come from the last edit. Tests have only their exit status."""
        for stem, text in self.requests.items() if self.case.kind != "test" else ():
            output = self.tree / ("program" if self.case.kind == "make" else f"{stem}.o")
            request = emulation.REQUEST.search(text.encode())
            if not request or not output.exists() or request[0] not in output.read_bytes():
                return False
        return True
