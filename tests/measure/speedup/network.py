"""A requester and its workers, each in a network namespace, around one switch."""

from __future__ import annotations

import json
import math
from dataclasses import dataclass
from pathlib import Path

from harness.lab import Lab

# Slots of the requester, whatever the cores of this machine.
OWN_SLOTS = 2

# Each worker costs memory and a copy of the compiler, so that larger meshes have larger workers.
WORKERS_MAX = 8
WORKER_SLOTS = 8

SUBNET = "10.89.0"


@dataclass(frozen=True)
class Line:
    """The link between the requester and the switch."""

    title: str
    round_trip_ms: int = 0
    up_mbit: int = 0
    down_mbit: int = 0


LINES = {"lan": Line("LAN"), "home": Line("home line", round_trip_ms=50, up_mbit=20, down_mbit=100)}


@dataclass(frozen=True)
class Host:
    """A machine with a number of slots."""

    name: str
    address: str
    slots: int

    @property
    def enter(self) -> list[str]:
        """Words that run a command on this host."""
        return ["nsenter", f"--net=/run/netns/{self.name}"]


class Network:
    """Hosts that have `slots` together. `delay` is the program that gives a link latency."""

    def __init__(self, lab: Lab, line: Line, slots: int, delay: Path) -> None:
        self.lab, self.line, self.slots = lab, line, slots
        others = slots - OWN_SLOTS
        count = min(math.ceil(others / WORKER_SLOTS), WORKERS_MAX)
        self.requester = Host("requester", f"{SUBNET}.1", OWN_SLOTS)
        self.workers = [Host(f"worker{n}", f"{SUBNET}.{n + 2}", (others + n) // count) for n in range(count)]
        self.hosts = [self.requester, *self.workers]
        self.ip("netns add switch")
        self.ip("-n switch link add bridge0 up type bridge")
        for host in self.hosts:
            self.ip(f"netns add {host.name}")
            if host is self.requester and line.round_trip_ms:
                self.connect_slowly(delay)
            else:
                self.ip(f"-n switch link add {host.name} type veth peer name eth0 netns {host.name}")
            self.ip(f"-n switch link set {host.name} master bridge0 up")
            self.ip(f"-n {host.name} address add {host.address}/24 broadcast + dev eth0")
            self.ip(f"-n {host.name} link set eth0 up")
            self.ip(f"-n {host.name} link set lo up")

    def ip(self, words: str) -> str:
        """Runs ip(8)."""
        return self.lab.run(["ip", *words.split()])

    def connect_slowly(self, delay: Path) -> None:
        """Creates the requester's link with the latency of the line."""
        one_way_ms = str(self.line.round_trip_ms // 2)
        self.lab.serve("delay", ["nsenter", "--net=/run/netns/switch", delay, "eth0", "requester", one_way_ms])
        self.lab.wait_for("delay", "ready")
        self.ip("-n switch link set eth0 netns requester")

    def limit_rates(self) -> None:
        """Limits both directions of the requester's link to the rates of the line."""
        ends = ("requester", "eth0", self.line.up_mbit), ("switch", "requester", self.line.down_mbit)
        for place, device, rate in ends if self.line.up_mbit else ():
            bucket = f"tbf rate {rate}mbit burst 16k latency 80ms"
            self.lab.run(f"tc -n {place} qdisc add dev {device} root {bucket}".split())

    def traffic(self) -> tuple[int, int]:
        """Returns the bytes that the requester has sent and received so far, with headers."""
        counts = json.loads(self.ip("-n requester -json -stats link show eth0"))[0]["stats64"]
        return counts["tx"]["bytes"], counts["rx"]["bytes"]

    def remove(self) -> None:
        """Ends all daemons, and removes the hosts."""
        self.lab.stop_daemons()
        for name in ["switch", *(host.name for host in self.hosts)]:
            self.ip(f"netns delete {name}")
