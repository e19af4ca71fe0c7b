"""The network of these builds: one requester, and equal workers."""

from __future__ import annotations

import math
from pathlib import Path

from harness.lab import Lab
from harness.network import Host, Line, Network

# Slots of the requester, whatever the cores of this machine.
OWN_SLOTS = 2

# Each worker costs memory and a copy of the compiler, so that larger meshes have larger workers.
WORKERS_MAX = 8
WORKER_SLOTS = 8


def equal_workers(lab: Lab, line: Line, slots: int, delay: Path) -> Network:
    """Creates hosts that have `slots` together. `line` is that of the requester."""
    others = slots - OWN_SLOTS
    count = min(math.ceil(others / WORKER_SLOTS), WORKERS_MAX)
    workers = [Host(f"worker{n}", n + 2, (others + n) // count) for n in range(count)]
    return Network(lab, [Host("requester", 1, OWN_SLOTS, line)], workers, delay)
