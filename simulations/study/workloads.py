"""The workloads of the study, each on its platform, and their runs."""

from __future__ import annotations

import functools
import json
import warnings
from collections.abc import Mapping
from pathlib import Path

import pandas
from mesh import sim

HERE = Path(__file__).resolve().parent
DESKTOPS, BUILD, OFFICE = HERE / "desktops.toml", HERE / "build.toml", HERE.parent / "scenarios/office.toml"
#: Settings of the first group of workers begin with this.
WORKERS = "platform.hosts.1"
SEEDS = 10

Settings = Mapping[str, object]

#: With equal hosts, all seeds of a recorded workload would be nearly the same run.
UNEQUAL: Settings = {f"{WORKERS}.speed": {"distribution": "lognormal", "mean": 1.796, "cv": 0.2}}
#: The workers of gg: each has one core, and starts without the toolchain.
FUNCTIONS: Settings = {f"{WORKERS}.cores": 1, f"{WORKERS}.cache": "cold", f"{WORKERS}.access.bandwidth": "600 Mbit/s"}


def workflow(name: str) -> Settings:
    """Its tasks state no memory, so the user's core works too."""
    file = f"../validation/workflows/{name}.json"
    return {**UNEQUAL, "platform.hosts.0.speed": 1.796, "workload": {"kind": "workflow", "file": file}}


WORKLOADS: dict[str, tuple[Path, Settings]] = {
    "short bag": (DESKTOPS, {"workload.work.mean": "1 s"}),
    "bag": (DESKTOPS, {}),
    "redis": (BUILD, {**UNEQUAL, "workload.build": "redis", f"{WORKERS}.count": 4}),
    "FFmpeg": (BUILD, UNEQUAL),
    "FFmpeg in the office": (OFFICE, {"history": 0}),
    "FFmpeg on functions": (BUILD, {**UNEQUAL, **FUNCTIONS, f"{WORKERS}.count": 200}),
    "video": (BUILD, {**UNEQUAL, "workload": {"kind": "video", "chunks": 192, "batch": 16}}),
    "BWA": (BUILD, workflow("bwa")),
    "Montage": (BUILD, workflow("montage")),
    "Epigenomics": (BUILD, workflow("epigenomics")),
}


def runs(workload: str, settings: Settings | None = None, seeds: int = SEEDS) -> pandas.DataFrame:
    """Returns the metrics of each seed."""
    scenario, own = WORKLOADS[workload]
    return simulate(scenario, json.dumps({**own, **(settings or {})}), seeds)


def makespans(workload: str, settings: Settings | None = None, seeds: int = SEEDS) -> pandas.Series[float]:
    return runs(workload, settings, seeds)["makespan_s"]


@functools.cache
def simulate(scenario: Path, settings: str, seeds: int) -> pandas.DataFrame:
    """Several tables and conclusions share their runs."""
    warnings.filterwarnings("ignore", "workload: tasks whose memory is unknown")
    return sim.run(scenario, json.loads(settings), seeds=seeds).summary
