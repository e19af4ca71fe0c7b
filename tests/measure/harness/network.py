"""Requesters and their workers, each in a network namespace, around one switch."""

from __future__ import annotations

import json
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from harness.lab import Lab

SUBNET = "10.89.0"


@dataclass(frozen=True)
class Line:
    """The link between a host and the switch."""

    title: str
    round_trip_ms: int = 0
    up_mbit: int = 0
    down_mbit: int = 0


LINES = {"lan": Line("LAN"), "home": Line("home line", round_trip_ms=50, up_mbit=20, down_mbit=100)}


@dataclass(frozen=True)
class Host:
    """A machine with a number of slots."""

    name: str
    # Last part of its address.
    number: int
    slots: int
    line: Line = LINES["lan"]
    # Words before each of its programs, which choose their cores and their speed.
    launcher: Sequence[str] = ()
    # The core whose load it has, if its owner uses one. Other hosts are idle.
    busy_core: int | None = None

    @property
    def address(self) -> str:
        return f"{SUBNET}.{self.number}"

    @property
    def enter(self) -> list[str]:
        """Words that run a command on this host."""
        return ["nsenter", f"--net=/run/netns/{self.name}", *self.launcher]


class Network:
    """Hosts on one switch. `delay` is the program that gives a link latency."""

    def __init__(self, lab: Lab, requesters: Sequence[Host], workers: Sequence[Host], delay: Path) -> None:
        self.lab, self.requesters, self.workers = lab, requesters, workers
        self.requester = requesters[0]
        self.hosts = [*requesters, *workers]
        self.slots = sum(host.slots for host in self.hosts)
        # The hosts that work for others. Requesters work for each other.
        self.lenders = self.hosts if len(requesters) > 1 else workers
        self.ip("netns add switch")
        self.ip("-n switch link add bridge0 up type bridge")
        for host in self.hosts:
            self.ip(f"netns add {host.name}")
            if host.line.round_trip_ms:
                self.connect_slowly(host, delay)
            else:
                self.ip(f"-n switch link add {host.name} type veth peer name eth0 netns {host.name}")
            self.ip(f"-n switch link set {host.name} master bridge0 up")
            self.ip(f"-n {host.name} address add {host.address}/24 broadcast + dev eth0")
            self.ip(f"-n {host.name} link set eth0 up")
            self.ip(f"-n {host.name} link set lo up")

    def ip(self, words: str) -> str:
        """Runs ip(8)."""
        return self.lab.run(["ip", *words.split()])

    def connect_slowly(self, host: Host, delay: Path) -> None:
        """Creates the link of a host with the latency of its line."""
        name, one_way_ms = f"delay-{host.name}", str(host.line.round_trip_ms // 2)
        self.lab.serve(name, ["nsenter", "--net=/run/netns/switch", delay, "eth0", host.name, one_way_ms])
        self.lab.wait_for(name, "ready")
        self.ip(f"-n switch link set eth0 netns {host.name}")

    def limit_rates(self) -> None:
        """Limits both directions of each link to the rates of its line."""
        for host in self.hosts:
            ends = (host.name, "eth0", host.line.up_mbit), ("switch", host.name, host.line.down_mbit)
            for place, device, rate in ends if host.line.up_mbit else ():
                bucket = f"tbf rate {rate}mbit burst 16k latency 80ms"
                self.lab.run(f"tc -n {place} qdisc add dev {device} root {bucket}".split())

    def traffic(self) -> tuple[int, int]:
        """Returns the bytes that the first requester has sent and received so far, with headers."""
        counts = json.loads(self.ip(f"-n {self.requester.name} -json -stats link show eth0"))[0]["stats64"]
        return counts["tx"]["bytes"], counts["rx"]["bytes"]

    def remove(self) -> None:
        """Ends all daemons, and removes the hosts."""
        self.lab.stop_daemons()
        for name in ["switch", *(host.name for host in self.hosts)]:
            self.ip(f"netns delete {name}")
