"""The medians of the runs, their table, and the goals that they meet or miss."""

from __future__ import annotations

import math
import statistics
import textwrap
from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from cases import CASES

PEERS = ("distcc", "icecream")
TOOLS = ("local", "mesh", *PEERS)

NOTICE = "Steps are emulated: they mostly wait instead of computing. Owners, daemons and the network are real."

# A case may take this factor of its time with --local, plus the seconds.
ALONE_FACTOR, ALONE_S = 1.1, 1.0

# The aims of a full build with history, as factors of the better peer's time and of the ideal.
AIM_PEER, AIM_IDEAL = 0.7, 1.15


@dataclass(frozen=True)
class Run:
    """One run of a case. With several requesters, it lasts until the last one ends."""

    case: str
    tool: str
    has_history: bool
    seconds: float
    # "done", "failed", or "stopped" at the time limit.
    end: str
    output: str

    def __str__(self) -> str:
        head = f"{self.case:8} {self.tool:8} {'with history' * self.has_history:12} {self.seconds:5.1f} s, {self.end}"
        return f"{head}\n{textwrap.indent(self.output, '    ')}".rstrip()


@dataclass(frozen=True)
class Verdict:
    """The comparison of a time of mesh with a goal."""

    goal: str
    # False for an aim, which --check ignores.
    is_required: bool
    is_met: bool
    detail: str

    def __str__(self) -> str:
        outcome = "met" if self.is_met else "MISSED" if self.is_required else "missed"
        return f"{'must' if self.is_required else 'aim '} {outcome:6} {self.goal}: {self.detail}"


class Results:
    """All runs of the benchmark."""

    def __init__(self, runs: Sequence[Run]) -> None:
        self.runs = runs
        self.cases = [name for name in CASES if any(run.case == name for run in runs)]

    def of(self, case: str, tool: str, has_history: bool = False) -> list[Run]:
        return [it for it in self.runs if (it.case, it.tool, it.has_history) == (case, tool, has_history)]

    def median_s(self, case: str, tool: str, has_history: bool = False) -> float | None:
        """Returns the median time. A failed run never ends, and a stopped one counts with its time limit."""
        times = [math.inf if it.end == "failed" else it.seconds for it in self.of(case, tool, has_history)]
        return statistics.median(times) if times else None

    def cell(self, case: str, tool: str, has_history: bool = False) -> str:
        median_s, ends = self.median_s(case, tool, has_history), [it.end for it in self.of(case, tool, has_history)]
        notes = [f"{ends.count(end)} {end}" for end in ("stopped", "failed") if end in ends]
        return ", ".join([f"{median_s:.1f} s", *notes] if median_s not in (None, math.inf) else notes)

    def table(self) -> str:
        """Returns the medians in Markdown."""
        rows = [["case", "history", "ideal", "`--local`", "mesh", *PEERS]]
        for name in self.cases:
            for has_history in False, True:
                own = [self.cell(name, tool, has_history) for tool in ("local", "mesh")]
                start = [CASES[name].title, "yes" if has_history else "no", f"{CASES[name].ideal_s:.1f} s"]
                rows.append([*start, *own, *(self.cell(name, peer) for peer in PEERS)])
        head, *body = (f"| {' | '.join(row)} |" for row in rows)
        return "\n".join([head, f"{'|---' * len(rows[0])}|", *body])

    def verdicts(self) -> Iterator[Verdict]:
        """Yields the goals for which the runs have both sides."""
        for name in self.cases:
            for has_history in False, True:
                goal = f"{name} {'with' if has_history else 'without'} history, against --local"
                alone_s = self.median_s(name, "local", has_history)
                yield from self.compare(goal, True, name, has_history, alone_s, ALONE_FACTOR, ALONE_S)
        peer_s = min(filter(None, (self.median_s("full", peer) for peer in PEERS)), default=None)
        for goal, is_required, other_s, factor in (
            ("the better peer", True, peer_s, 1),
            ("the better peer", False, peer_s, AIM_PEER),
            ("the ideal", False, CASES["full"].ideal_s, AIM_IDEAL),
        ):
            yield from self.compare(f"full with history, against {goal}", is_required, "full", True, other_s, factor)

    def compare(
        self,
        goal: str,
        is_required: bool,
        case: str,
        has_history: bool,
        other_s: float | None,
        factor: float,
        extra_s: float = 0,
    ) -> Iterator[Verdict]:
        """Yields a verdict if both times are known. One failed run of mesh misses the goal, whatever the median."""
        own_s = self.median_s(case, "mesh", has_history)
        if own_s is None or other_s is None:
            return
        if other_s == math.inf:
            yield Verdict(goal, is_required, False, "no peer has succeeded, so there is nothing to compare with")
            return
        allowed_s, ends = factor * other_s + extra_s, [it.end for it in self.of(case, "mesh", has_history)]
        is_met = own_s <= allowed_s and "failed" not in ends and 2 * ends.count("done") > len(ends)
        detail = f"{self.cell(case, 'mesh', has_history)} ({own_s / other_s:.2f} x); allowed: {allowed_s:.1f} s"
        yield Verdict(goal, is_required, is_met, detail)
