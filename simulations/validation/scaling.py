#!/usr/bin/env python3
"""Prints how many times the CPU time of a simulation grows with ten times its size.

Usage: simulations/validation/scaling.py MESH [TASKS [SETTING...]]
       simulations/validation/scaling.py MESH protocol [HOSTS [SETTING...]]
The first form has ten times the tasks, for each policy and kind of graph. TASKS is the size of the smaller graph
(default: 5000). The second has ten times the hosts and the tasks in `protocol`, from HOSTS (default: 400), and exits
with 1 if a factor exceeds 15. A SETTING is a KEY=VALUE of `mesh sim run --set`.
"""

from __future__ import annotations

import resource
import subprocess
import sys
import tempfile
from collections.abc import Sequence
from pathlib import Path

POLICIES = (
    "fifo lifo random critical-path b-level heft peft min-min max-min sufferage locality delay stealing power-of-two"
    " fcfs easy"
).split()
PLATFORM = """title = "scaling"
seeds = 1
[[platform.hosts]]
name = "host"
count = 16
cores = 4
speed = { distribution = "uniform", min = 0.5, max = 2 }
access = { bandwidth = "1 Gbit/s", latency = "1 ms" }
"""
WORK = "{ distribution = 'exponential', mean = '10 s' }"
#: Other load on the machine only adds time, so the least of some runs counts.
RUNS = 3
#: Largest factor that `protocol` may have.
FACTOR_MAX = 15
MESH = """title = "scaling"
seeds = 1
fidelity = "protocol"
[platform]
control = "10 ms"
[[platform.hosts]]
name = "user"
memory = 1
[[platform.hosts]]
name = "worker"
[policy]
name = "fifo"
[workload]
kind = "bag"
work = "100 s"
memory = "1 MB"
"""


def workloads(tasks: int) -> dict[str, str]:
    """Returns graphs with about this many tasks, by name."""
    fan = f"kind = 'fan'\nwork = {WORK}\nsplit = 1\njoin = 1\nobject = '1 MB'"
    bag = f"kind = 'bag'\nwork = {WORK}\ninput = '1 MB'"
    return {
        "bag": f"{bag}\ntasks = {tasks}",
        "many jobs": f"{bag}\ntasks = 10\narrivals = {{ count = {tasks // 10}, every = 1, users = 4 }}",
        "wide fan": f"{fan}\nstages = 4\nwidth = {tasks // 4}",
        "deep fan": f"{fan}\nstages = {tasks // 20}\nwidth = 18",
        "make": f"kind = 'make'\nunits = {tasks}\nlibraries = 8\ncompile = {WORK}\narchive = 1\nlink = 2\n"
        "object = '100 kB'\nheaders = '1 MB'",
    }


def meshes(hosts: int) -> dict[str, list[str]]:
    """Returns the settings of meshes with this many workers, by name."""

    def rounds(count: int) -> list[str]:
        return [f"platform.hosts.1.count={hosts}", f"workload.tasks={count * hosts}"]

    up, down = (f"{{ distribution = 'exponential', mean = {mean} }}" for mean in (2000, 200))
    # The user's cores check the results of the volunteers.
    checkers = ["platform.hosts.0.memory=1 GB", f"platform.hosts.0.cores={max(1, hosts // 4)}"]
    links = [f"platform.hosts.{at}.access={{ bandwidth = '{it} Mbit/s' }}" for at, it in enumerate((1000, 100))]
    unequal = "workload.work={ distribution = 'lognormal', mean = 100, cv = 0.3 }"
    volunteers = [*rounds(4), "platform.hosts.1.role=volunteer", *checkers]
    hours = [f"{{ distribution = 'exponential', mean = '{it} h' }}" for it in (8, 2)]
    desktops = [
        f"platform.hosts.1.count={hosts}",
        "platform.hosts.1.speed={ distribution = 'lognormal', mean = 1, cv = 0.3 }",
        f"platform.hosts.1.churn={{ up = {hours[0]}, down = {hours[1]}, steady = true }}",
        "workload.work={ distribution = 'lognormal', mean = 300, cv = 0.3 }",
    ]

    def jobs(count: int, tasks: int, users: int) -> list[str]:
        arrivals = f"workload.arrivals={{ count = {count}, every = {1200 / count}, users = {users} }}"
        shape = [f"platform.hosts.0.count={users}", f"workload.tasks={tasks}", "policy.name=critical-path"]
        return [*desktops, *shape, arrivals]

    short = [
        "platform.hosts.1.cores=4",
        "platform.hosts.0.access={ bandwidth = '10 Gbit/s' }",
        "workload.work={ distribution = 'lognormal', mean = 5, cv = 1 }",
        "workload.output=1 MB",
    ]
    lies = ["platform.hosts.1.liars={ share = 0.02, lie = 'result' }", "workload.input=100 kB", "workload.output=20 kB"]
    return {
        "2 tasks per host, no speculation": [*rounds(2), "speculation=none"],
        "10 tasks per host, no speculation": [*rounds(10), "speculation=none"],
        "2 tasks per host": rounds(2),
        "10 tasks per host": rounds(10),
        "4 tasks per host, unequal": [*rounds(4), unequal],
        "4 tasks per host, with data": [*rounds(4), *links, "workload.input=200 kB", "workload.output=200 kB"],
        "5 short tasks per host with 4 cores, large outputs": [*rounds(5), *links, *short],
        "4 tasks per host, churn": [*rounds(4), f"platform.hosts.1.churn={{ up = {up}, down = {down} }}"],
        "4 tasks per host, volunteers": volunteers,
        "4 tasks per host, volunteers, unequal": [*volunteers, unequal],
        "4 tasks per host, volunteers, unequal, one ticket": [*volunteers, unequal, "platform.hosts.1.tickets=1"],
        "4 tasks per host, volunteers on desktops, with data and liars": [*volunteers, *desktops, *links, *lies],
        "ten jobs on desktops, one user": jobs(10, hosts // 2, 1),
        "ten jobs on desktops, five users": jobs(10, hosts // 2, 5),
        "jobs of 200 tasks on desktops, five users": jobs(max(1, hosts // 40), 200, 5),
    }


def cpu_seconds(mesh: str, scenario: str, settings: Sequence[str]) -> float:
    """Returns the least CPU time of some simulations, with the start of the program."""
    times = []
    with tempfile.TemporaryDirectory() as directory:
        path = Path(directory, "scenario.toml")
        path.write_text(scenario)
        for _ in range(RUNS):
            before = sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2])
            command = [mesh, "sim", "run", str(path), *(f"--set={it}" for it in settings)]
            done = subprocess.run(command, capture_output=True, text=True, check=False)
            if done.returncode:
                sys.exit(done.stderr)
            times.append(sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2]) - before)
    return min(times)


def scale_protocol(mesh: str, hosts: str = "400", *settings: str) -> None:
    sizes = int(hosts), 10 * int(hosts)
    print(f"| mesh | CPU seconds, {sizes[0]} hosts | {sizes[1]} hosts | factor |\n{'|---' * 4}|")
    factors = []
    for name in meshes(sizes[0]):
        small, large = (cpu_seconds(mesh, MESH, [*meshes(size)[name], *settings]) for size in sizes)
        factors.append(large / small)
        print(f"| {name} | {small:.2f} | {large:.2f} | {large / small:.1f} |", flush=True)
    if max(factors) > FACTOR_MAX:
        sys.exit(f"a factor exceeds {FACTOR_MAX}")


def scale_policies(mesh: str, tasks: str = "5000", *settings: str) -> None:
    small, large = workloads(int(tasks)), workloads(10 * int(tasks))
    print(f"| policy | {' | '.join(small)} |\n{'|---' * (len(small) + 1)}|")
    for policy in POLICIES:
        head = f"{PLATFORM}[policy]\nname = '{policy}'\n[workload]\n"
        factors = (
            cpu_seconds(mesh, head + large[name], settings) / cpu_seconds(mesh, head + small[name], settings)
            for name in small
        )
        print(f"| `{policy}` | {' | '.join(f'{it:.1f}' for it in factors)} |", flush=True)


if __name__ == "__main__":
    if len(sys.argv) < 2 or sys.argv[1].startswith("-"):
        sys.exit(__doc__)
    if sys.argv[2:3] == ["protocol"]:
        scale_protocol(sys.argv[1], *sys.argv[3:])
    else:
        scale_policies(*sys.argv[1:])
