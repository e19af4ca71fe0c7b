"""The figures of a run, as a Markdown table and as JSON."""

from __future__ import annotations

from dataclasses import asdict, dataclass

from harness.network import LINES
from measure import Build
from plan import PEERS, PROJECTS, WAYS

NOTICE = "Compiles are emulated: they wait instead of computing. Everything else is real."

# Load above which the processors of this machine, not the tool, may limit a build.
BUSY_MAX = 0.8


@dataclass(frozen=True)
class Result:
    """A build of a project in one way."""

    line: str
    slots: int
    project: str
    way: str
    # Value of -j, if it had one.
    jobs: int | None
    build: Build

    @property
    def ideal_s(self) -> float:
        """Time that the finished compiles need if all slots are always busy, and nothing else takes time."""
        return max(self.build.work_s / self.slots, self.build.longest_s)

    @property
    def efficiency(self) -> float:
        """Ideal time as a share of the real one."""
        return self.ideal_s / self.build.wall_s

    def as_json(self) -> dict[str, object]:
        """Returns all figures."""
        fields = asdict(self)
        build = fields.pop("build")
        return {
            **fields,
            **build,
            "speedup": self.build.speedup,
            "ideal_s": self.ideal_s,
            "efficiency": self.efficiency,
        }

    def cell(self) -> str:
        """Returns the time and the speed-up."""
        build = self.build
        time = f"{'over ' * build.is_stopped}{build.wall_s:.1f} s{'†' * (build.machine_busy > BUSY_MAX)}"
        return f"{time} ({build.speedup:.1f} x{f', -j{self.jobs}' if self.jobs else ''})"


def rows(results: list[Result]) -> dict[tuple[str, int, str], dict[str, Result]]:
    """Returns the results by line, slots and project, and then by way."""
    grouped: dict[tuple[str, int, str], dict[str, Result]] = {}
    for result in results:
        grouped.setdefault((result.line, result.slots, result.project), {})[result.way] = result
    return grouped


def best(row: dict[str, Result], of_peers: bool) -> Result | None:
    """Returns the fastest build of the peers, or that of mesh."""
    chosen = [result for way, result in row.items() if (way in PEERS) == of_peers]
    return max(chosen, key=lambda result: result.build.speedup, default=None)


def table(results: list[Result], machine: str) -> str:
    """Returns a table in Markdown, with its legend."""
    ways = [way for way in WAYS if any(result.way == way for result in results)]
    head = ["build", "slots", "ideal", *(WAYS[way] for way in ways), "efficiency of mesh", "time of mesh / best peer"]
    lines = [f"| {' | '.join(head)} |", "|---" * len(head) + "|"]
    for (line, slots, project), row in rows(results).items():
        mesh, peer = best(row, of_peers=False), best(row, of_peers=True)
        cells = [
            PROJECTS[project].title + ("" if line == "lan" else f", {LINES[line].title}"),
            str(slots),
            f"{max(result.ideal_s for result in row.values()):.1f} s",
            *(row[way].cell() if way in row else "" for way in ways),
            f"{mesh.efficiency:.2f}" if mesh else "",
            f"{peer.build.speedup / mesh.build.speedup:.2f}" if mesh and peer and mesh.build.speedup else "",
        ]
        lines.append(f"| {' | '.join(cells)} |")
    legend = "In brackets: the speed-up over one slot, and the best `-j`. The last two columns use mesh's faster way."
    busy = [f"† The processors were more than {BUSY_MAX * 100:.0f} % busy."] * any("†" in line for line in lines)
    return "\n".join([*lines, "", NOTICE, legend, *busy, f"Measured on {machine}."])
