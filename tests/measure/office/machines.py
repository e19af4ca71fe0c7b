"""The machines of the office, their owners, and the sleep of the laptop."""

from __future__ import annotations

import contextlib
import os
import signal
import threading
from collections.abc import Iterator
from dataclasses import dataclass
from enum import Enum
from pathlib import Path

from harness import emulation
from harness.lab import Lab
from harness.network import LINES, Host, Network

# The laptop sleeps once in each run, between these times after the start.
SLEEP_S = (1.5, 4.5)

# Share of a step's time in which it computes. Most hosts share one core, which must stay almost free.
CPU_PERCENT = 1
# The two owners and four slots share another core. With this share, a step of normal weight takes 1.5 to 4 times as
# long there, as a compile does beside a busy process. A step of idle priority starves.
BUSY_CPU_PERCENT = 50


class Trouble(Enum):
    """The way in which a machine differs from a healthy and idle one on the LAN."""

    NONE = "none"
    BUSY = "busy owner"
    SLEEPS = "sleeps and wakes"
    FAR = "home line"
    BROKEN = "broken"


@dataclass(frozen=True)
class Machine:
    """A machine, on which a step takes its length divided by `speed`."""

    name: str
    speed: int
    slots: int
    trouble: Trouble = Trouble.NONE

    def host(self, number: int) -> Host:
        """Returns the host that plays it."""
        *cores, busy_core = sorted(os.sched_getaffinity(0))
        if self.trouble is Trouble.BUSY:
            launcher = ["taskset", "-c", str(busy_core), *emulation.machine(self.speed, BUSY_CPU_PERCENT)]
            return Host(self.name, number, self.slots, launcher=launcher, busy_core=busy_core)
        speed = 0 if self.trouble is Trouble.BROKEN else self.speed
        launcher = ["taskset", "-c", ",".join(map(str, cores)), *emulation.machine(speed, CPU_PERCENT)]
        return Host(self.name, number, self.slots, LINES["home" if self.trouble is Trouble.FAR else "lan"], launcher)


DESKS = [Machine(f"desk{number}", speed=2, slots=2) for number in (1, 2, 3)]

# The fastest first, as the manual of distcc advises for its list of hosts.
WORKERS = [
    Machine("server", speed=4, slots=4),
    Machine("busy-fast", speed=4, slots=2, trouble=Trouble.BUSY),
    Machine("tower", speed=3, slots=2),
    Machine("home", speed=3, slots=2, trouble=Trouble.FAR),
    Machine("laptop", speed=2, slots=2, trouble=Trouble.SLEEPS),
    Machine("busy-slow", speed=2, slots=2, trouble=Trouble.BUSY),
    Machine("broken", speed=2, slots=2, trouble=Trouble.BROKEN),
    Machine("old", speed=1, slots=4),
]


class Office:
    """The network of all machines. Creating it starts no program on them."""

    def __init__(self, lab: Lab, delay: Path) -> None:
        hosts = {it: it.host(number) for number, it in enumerate([*DESKS, *WORKERS], 1)}
        self.lab = lab
        self.network = Network(lab, [hosts[it] for it in DESKS], [hosts[it] for it in WORKERS], delay)
        [self.laptop] = [host for it, host in hosts.items() if it.trouble is Trouble.SLEEPS]

    def start_owners(self) -> None:
        """Starts a process that computes without end on each busy machine."""
        for host in self.network.hosts:
            if host.busy_core is not None:
                self.lab.serve(f"owner-{host.name}", [*host.enter, "sh", "-c", "while :; do :; done"])

    @contextlib.contextmanager
    def sleeping_laptop(self) -> Iterator[None]:
        """Suspends the laptop during SLEEP_S. It is awake after the block."""
        has_ended = threading.Event()

        def sleep() -> None:
            if not has_ended.wait(SLEEP_S[0]):
                with self.suspended(self.laptop):
                    has_ended.wait(SLEEP_S[1] - SLEEP_S[0])

        thread = threading.Thread(target=sleep)
        thread.start()
        try:
            yield
        finally:
            has_ended.set()
            thread.join()

    @contextlib.contextmanager
    def suspended(self, host: Host) -> Iterator[None]:
        """Stops all processes of a host and cuts its link, without notice to anybody."""
        daemons = [it.pid for it in self.lab.daemons if isinstance(it.args, list) and it.args[:2] == host.enter[:2]]
        stopped = [pid for daemon in daemons for pid in stop_tree(daemon)]
        try:
            self.network.ip(f"-n switch link set {host.name} down")
            yield
        finally:
            self.network.ip(f"-n switch link set {host.name} up")
            # Children first, so that no parent sees one stopped.
            for pid in reversed(stopped):
                with contextlib.suppress(ProcessLookupError):
                    os.kill(pid, signal.SIGCONT)


def stop_tree(pid: int) -> list[int]:
    """Stops a process and then its descendants, and returns them in that order."""
    children: list[str] = []
    with contextlib.suppress(ProcessLookupError, FileNotFoundError):
        os.kill(pid, signal.SIGSTOP)
        for thread in Path(f"/proc/{pid}/task").iterdir():
            with contextlib.suppress(ProcessLookupError, FileNotFoundError):
                children += (thread / "children").read_text().split()
    return [pid, *(descendant for child in children for descendant in stop_tree(int(child)))]
