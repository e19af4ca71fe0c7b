"""The nodes of one mesh, each with a home of its own. They are daemons of a lab, and end with those."""

from __future__ import annotations

import json
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from harness.lab import Lab, Words


@dataclass(frozen=True)
class Member:
    """The way in which a node starts."""

    name: str
    slots: int
    # Words before the program, which choose its network or its cores.
    enter: Words = ()
    listen: str = "/ip4/127.0.0.1/tcp/0"
    options: Words = ()


class Nodes:
    """A requester that founds a mesh, and its workers. Creating it starts them, with homes in `directory`."""

    def __init__(self, lab: Lab, program: Path, directory: Path, requester: Member, workers: Sequence[Member]) -> None:
        self._lab = lab
        self._program = program
        self._directory = directory
        self._workers = workers
        self._log = f"mesh-{requester.name}"
        # Variables with which a command uses the requester's node.
        self.variables = self.home(requester)
        lab.run([program, "init", "--name", requester.name], self.variables)
        self.requester_pid = self._join(requester)
        lab.wait_for(self._log, "listening on")
        ticket = lab.run([program, "invite", "--uses", str(len(workers))], self.variables)
        self.worker_pids = [self._join(worker, "--name", worker.name, ticket) for worker in workers]

    def wait_until_connected(self) -> None:
        """Waits until the requester has a connection to each worker."""
        for worker in self._workers:
            self._lab.wait_for(self._log, f"{worker.name} connected")

    def copies_waiting(self, variables: dict[str, str]) -> int:
        """Returns the number of results that a node has still to copy to others."""
        return int(json.loads(self._lab.run([self._program, "status", "--json"], variables))["copies"]["waiting"])

    def home(self, member: Member) -> dict[str, str]:
        """Returns the variables with which a command uses the node of a member."""
        return {"MESH_HOME": str(self._directory / member.name)}

    def _join(self, member: Member, *more: str) -> int:
        options: Words = ["--no-mdns", "--listen", member.listen, "--slots", str(member.slots), *member.options, *more]
        words: Words = [*member.enter, self._program, "join", *options]
        return self._lab.serve(f"mesh-{member.name}", words, self.home(member))
