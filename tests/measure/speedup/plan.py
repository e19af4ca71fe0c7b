"""The builds of a run."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from shapes import SHAPES, Shape, Size
from trees import TREES

PROJECTS: dict[str, Shape] = {**SHAPES, **TREES}

# Ways to build, with their titles. `mesh` gives no -j to any command, and `mesh-j` gives one without a number to make.
WAYS = {"mesh": "mesh", "mesh-j": "mesh, make -j", "distcc": "distcc", "icecream": "icecream"}

PEERS = ("distcc", "icecream")

# Number of compiles for each slot in a generated project.
WAVES = 2


@dataclass(frozen=True)
class Series:
    """Builds on one network."""

    line: str
    slots: int
    seconds: float
    # Ways for each project.
    builds: dict[str, Sequence[str]]
    stretch: float = 4
    # Values of -j that the peers try, as multiples of the slots.
    job_factors: Sequence[float] = (1, 1.5, 2)
    # True if they try them only on the first project, and keep the best for the others.
    tunes_once: bool = False
    is_cold: bool = False

    @property
    def size(self) -> Size:
        """Size of the projects."""
        return Size(WAVES * self.slots, self.seconds, self.stretch)

    def cases(self) -> Iterator[tuple[str, str]]:
        """Yields each project with each of its ways that applies to it."""
        for name, ways in self.builds.items():
            for way in ways:
                if not (way == "mesh-j" and not PROJECTS[name].is_make or way in PEERS and name == "cargo"):
                    yield name, way


def headline() -> list[Series]:
    """Returns the builds of docs/performance.md, which have to fit into eight minutes on two cores."""
    with_j, without_j = ["mesh-j", *PEERS], ["mesh", *PEERS]
    builds: dict[str, Sequence[str]] = {
        "flat": list(WAYS),
        "generated": without_j,
        "recursive": without_j,
        "automake": with_j,
        "cmake-make": list(WAYS),
        "cmake-ninja": without_j,
        "cargo": ["mesh"],
        "redis": without_j,
    }
    return [
        Series("lan", 64, 3, builds, stretch=2, job_factors=(1, 2), tunes_once=True),
        Series("lan", 8, 1.5, {"flat": with_j}, job_factors=(1,)),
        Series("lan", 256, 6, {"flat": with_j}, job_factors=(1,)),
        Series("home", 64, 3, {"flat": with_j}, job_factors=(1,)),
    ]
