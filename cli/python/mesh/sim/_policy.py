"""Scheduling policies as Python classes, and the state of a simulation as they see it."""

from __future__ import annotations

import abc
import math
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any


class Policy(abc.ABC):
    """Scheduling policy. Each simulation works on its own copy, in another process."""

    #: Name in tables and figures; that of the class if it is empty.
    name = ""

    @abc.abstractmethod
    def schedule(self, state: State) -> None:
        """Places ready tasks with `state.place`. Called whenever something has happened and a host has room."""


@dataclass(eq=False)
class Host:
    """Host. `speed` is in seconds of work per second, and memory in bytes."""

    id: int
    group: str
    cores: int
    speed: float
    memory: int
    #: Cores without a task.
    idle: int = 0
    #: Further tasks that it accepts now: one per idle core, plus those that `ahead` allows.
    room: int = 0
    free_memory: int = 0


@dataclass(eq=False)
class Object:
    """Input or output of tasks."""

    id: int
    bytes: int
    #: Task that makes it; `None` for a source.
    maker: Task | None = field(default=None, repr=False)
    #: Known tasks that read it.
    readers: list[Task] = field(default_factory=list, repr=False)


@dataclass(eq=False)
class Task:
    """Task. `work` is its time in seconds on a core of speed 1, as exact as the scenario's `estimates` say."""

    id: int
    name: str
    #: Class, such as `compile`.
    kind: str
    job: int
    user: int
    work: float
    cores: int
    memory: int
    #: Host from which its user submits.
    home: Host = field(repr=False)
    inputs: list[Object] = field(repr=False)
    outputs: list[Object] = field(repr=False)
    #: Host on which it was last placed, or on which it has ended.
    host: Host | None = field(default=None, repr=False)

    @property
    def parents(self) -> list[Task]:
        """Known tasks that make its inputs."""
        return list(dict.fromkeys(read.maker for read in self.inputs if read.maker))

    @property
    def children(self) -> list[Task]:
        """Known tasks that read its outputs."""
        return list(dict.fromkeys(reader for made in self.outputs for reader in made.readers))


class State:
    """State of a simulation. Virtual time stands still while a policy works on it."""

    def __init__(self, start: Mapping[str, Any]) -> None:
        self.seed: int = start["seed"]
        #: Seconds since the start.
        self.now = 0.0
        self.hosts = [Host(it["host"], it["group"], it["cores"], it["speed"], it["memory"]) for it in start["hosts"]]
        #: All known tasks, by their numbers.
        self.tasks: dict[int, Task] = {}
        #: Since the last call: tasks that have become known (parents first) or have ended, and hosts that went down.
        self.new: list[Task] = []
        self.done: list[Task] = []
        self.gone: list[Host] = []
        self._ahead: int = start["ahead"]
        self._is_batch: bool = start["batch"]
        self._shares_memory: bool = not start["protocol"]
        self._objects: dict[int, Object] = {}
        self._ready: dict[Task, None] = {}
        self._free: dict[Host, None] = {}
        self._answer: dict[str, Any] = {}

    @property
    def ready(self) -> list[Task]:
        """Tasks that may be placed, in the order in which they became ready."""
        return list(self._ready)

    @property
    def free(self) -> list[Host]:
        """Hosts with room: first those with an idle core, then those with the shortest queue; each fastest first."""
        return sorted(self._free, key=self._rank)

    def hosts_for(self, task: Task) -> list[Host]:
        """Returns the free hosts that accept a task now, in the order of `free`."""
        return [host for host in self.free if not self._refusal(task, host)]

    def place(self, task: Task, host: Host) -> None:
        """Leases a ready task to a host. Raises `ValueError` if the host does not accept it."""
        refusal = self._refusal(task, host) if task in self._ready else "the task is not ready"
        if refusal:
            raise ValueError(f"at {self.now:g} s, task {task.id} cannot be placed on host {host.id}: {refusal}")
        del self._ready[task]
        task.host = host
        if self._shares_memory:
            host.free_memory -= task.memory
        if self._is_wide(task):
            # A batch job takes its further cores from the fastest hosts.
            left = task.cores
            for other in [host, *self.free]:
                left -= self._occupy(other, min(left, other.idle))
        else:
            self._occupy(host, task.cores)
        self._answer["place"].append({"task": task.id, "host": host.id})

    def plan(self, task: Task, host: Host) -> None:
        """Announces the host of a later placement. With `transfers = "early"`, inputs go there once they exist."""
        self._answer.setdefault("plan", []).append({"task": task.id, "host": host.id})

    def wake(self, at: float) -> None:
        """Asks for a call at this time, if nothing happens before it."""
        if not self.now < at < math.inf:
            raise ValueError(f"at {self.now:g} s, the time {at:g} s is not in the future")
        self._answer["wake"] = min(float(at), self._answer.get("wake", math.inf))

    def _rank(self, host: Host) -> tuple[int, float, int]:
        return max(0, self._ahead + 1 - host.room) * (not host.idle), -host.speed, host.id

    def _is_wide(self, task: Task) -> bool:
        return self._is_batch and task.cores > 1

    def _refusal(self, task: Task, host: Host) -> str | None:
        if not host.room:
            return "the host has no room"
        if host.free_memory < task.memory:
            return "the host has too little free memory"
        if self._is_wide(task):
            fits = host.idle > 0 and task.cores <= sum(other.idle for other in self._free)
        else:
            fits = task.cores <= min(host.room, host.cores)
        return None if fits else "too few cores are free"

    def _occupy(self, host: Host, cores: int) -> int:
        host.room, host.idle = host.room - cores, max(0, host.idle - cores)
        if not host.room:
            self._free.pop(host, None)
        return cores

    def _answer_to(self, instant: Mapping[str, Any], policy: Policy) -> dict[str, Any]:
        """Applies a message of the simulator, and returns the decisions of the policy."""
        self.now = instant["now"]
        self.new = [self._add(known) for known in instant["known"]]
        self.done = [self.tasks[done["task"]] for done in instant["done"]]
        for task, done in zip(self.done, instant["done"]):
            task.host = self.hosts[done["host"]]
        self.gone = [self.hosts[number] for number in instant["gone"]]
        for number in instant["unready"]:
            del self._ready[self.tasks[number]]
        self._ready.update((self.tasks[number], None) for number in instant["ready"])
        for host in self._free:
            host.idle = host.room = 0
        self._free = {}
        for free in instant["free"]:
            host = self.hosts[free["host"]]
            host.idle, host.room, host.free_memory = free["idle"], free["room"], free["memory"]
            self._free[host] = None
        self._answer = {"place": []}
        policy.schedule(self)
        return self._answer

    def _add(self, known: Mapping[str, Any]) -> Task:
        inputs, outputs = (
            [self._objects.setdefault(it["object"], Object(it["object"], it["bytes"])) for it in known[key]]
            for key in ("inputs", "outputs")
        )
        task = self.tasks[known["task"]] = Task(
            id=known["task"],
            kind=known["class"],
            home=self.hosts[known["home"]],
            inputs=inputs,
            outputs=outputs,
            **{key: known[key] for key in ("name", "job", "user", "work", "cores", "memory")},
        )
        for made in outputs:
            made.maker = task
        for read in inputs:
            read.readers.append(task)
        return task
