"""The programs that a benchmark builds from this checkout, and the description of the machine that runs them."""

from __future__ import annotations

import hashlib
import os
import platform
import subprocess
import time
from pathlib import Path

ROOT = Path(__file__).resolve().parents[3]
TARGET = ROOT / os.environ.get("CARGO_TARGET_DIR", "target")

BUILD = ["cargo", "build", "--quiet", "--locked"]


def build_mesh() -> Path:
    """Builds mesh as a release is built."""
    subprocess.run([*BUILD, "--profile", "dist", "-p", "mesh-cli"], cwd=ROOT, check=True)
    return TARGET / "dist/mesh"


def build_delay() -> Path:
    """Builds the program that gives a link latency."""
    subprocess.run([*BUILD, "--workspace", "--example", "mesh-tests-delay"], cwd=ROOT, check=True)
    return TARGET / "debug/examples/mesh-tests-delay"


def build_fill() -> Path:
    """Builds the program that fills stores in bulk."""
    subprocess.run([*BUILD, "--release", "-p", "mesh-tests", "--example", "mesh-tests-fill"], cwd=ROOT, check=True)
    return TARGET / "release/examples/mesh-tests-fill"


def describe_machine(mesh: Path) -> str:
    """Returns the cores, the load and the kernel of this machine, the hash of a binary, and the date."""
    return (
        f"{os.cpu_count()} cores ({platform.machine()}, load {os.getloadavg()[0]:.1f} at the start) with Linux"
        f" {platform.release()} and mesh {hashlib.sha256(mesh.read_bytes()).hexdigest()[:12]}, {time.strftime('%F')}"
    )
