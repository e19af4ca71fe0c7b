"""The ways in which a team builds: plainly, with mesh, or with ccache or sccache on shared storage."""

from __future__ import annotations

import json
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from harness.lab import Lab, Words, put
from harness.nodes import Member, Nodes


@dataclass(frozen=True)
class Person:
    """A user with a machine."""

    name: str
    # Path of the checkout below the home, and name of the build directory in it.
    checkout: str
    build: str
    has_colours: bool = False
    # Words before each program, which give it the patch level of this machine.
    enter: Words = ()


class Plain:
    """No cache. The other ways change what they need."""

    # Options of CMake.
    options: Sequence[str] = ()

    def __init__(self, lab: Lab, directory: Path) -> None:
        self.lab, self.directory = lab, directory
        # All that a way stores is below it.
        self.storage = directory / "storage"
        self.storage.mkdir(parents=True)

    def prepare(self, checkout: Path) -> None:
        """Adds what the project would have checked in."""

    def variables(self, person: Person, checkout: Path) -> dict[str, str]:
        """Returns the variables of a person's commands."""
        return {}

    def command(self, build: Sequence[str]) -> list[str]:
        """Returns a build command as the user types it."""
        return list(build)

    def take_counts(self, person: Person, checkout: Path) -> tuple[int, int]:
        """Returns the hits and misses since the last call."""
        return 0, 0


class Mesh(Plain):
    """A node for each person. Nobody lends cores, so that each machine pays for its own builds."""

    def __init__(self, lab: Lab, directory: Path, program: Path, people: Sequence[Person]) -> None:
        super().__init__(lab, directory)
        self.program, self.report = program, directory / "report.json"
        first, *others = (Member(it.name, 0, it.enter) for it in people)
        Nodes(lab, program, self.storage, first, others).wait_until_connected()

    def prepare(self, checkout: Path) -> None:
        if not (checkout / ".mesh.toml").exists():
            put(checkout / ".mesh.toml", "[build]", 'map-paths = "debug"')

    def variables(self, person: Person, checkout: Path) -> dict[str, str]:
        return {"MESH_HOME": str(self.storage / person.name)}

    def command(self, build: Sequence[str], options: Sequence[str] = ()) -> list[str]:
        return [str(self.program), "build", "--report", str(self.report), *options, "--", *build]

    def take_counts(self, person: Person, checkout: Path) -> tuple[int, int]:
        if not self.report.exists():
            return 0, 0
        report = json.loads(self.report.read_text())
        self.report.unlink()
        return report["reused"], report["executed"]


class Ccache(Plain):
    """A cache for each person, and a directory that all share. Debug information names the directory of its builder."""

    options = ("-DCMAKE_C_COMPILER_LAUNCHER=ccache", "-DCMAKE_CXX_COMPILER_LAUNCHER=ccache")

    def variables(self, person: Person, checkout: Path) -> dict[str, str]:
        return {
            "CCACHE_DIR": str(self.storage / person.name),
            "CCACHE_REMOTE_STORAGE": f"file:{self.storage / 'shared'}",
            "CCACHE_BASEDIR": str(checkout),
            "CCACHE_NOHASHDIR": "1",
            "CCACHE_SLOPPINESS": "include_file_ctime,include_file_mtime,locale,pch_defines,time_macros",
        }

    def take_counts(self, person: Person, checkout: Path) -> tuple[int, int]:
        lines = self.lab.run(["ccache", "--print-stats", "--zero-stats"], self.variables(person, checkout)).splitlines()
        counts = {name: int(value) for name, _, value in (it.partition("\t") for it in lines) if value}
        return counts["direct_cache_hit"] + counts["preprocessed_cache_hit"], counts["cache_miss"]


class Sccache(Plain):
    """One server for all people, which costs less than any shared storage."""

    def __init__(self, lab: Lab, directory: Path) -> None:
        super().__init__(lab, directory)
        variables = {"SCCACHE_DIR": str(self.storage), "SCCACHE_IDLE_TIMEOUT": "0", "SCCACHE_NO_DAEMON": "1"}
        lab.serve("sccache", ["sccache"], {**variables, "SCCACHE_START_SERVER": "1"})
        lab.wait_until("sccache", lambda: ":1082 " in Path("/proc/net/tcp").read_text())

    def variables(self, person: Person, checkout: Path) -> dict[str, str]:
        return {"RUSTC_WRAPPER": "sccache"}

    def take_counts(self, person: Person, checkout: Path) -> tuple[int, int]:
        counts = json.loads(self.lab.run(["sccache", "--show-stats", "--stats-format", "json"]))["stats"]
        self.lab.run(["sccache", "--zero-stats"])
        return sum(counts["cache_hits"]["counts"].values()), sum(counts["cache_misses"]["counts"].values())
