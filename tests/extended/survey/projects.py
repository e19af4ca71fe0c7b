"""Sources of projects, and the commands with which their users build them."""

from __future__ import annotations

import os
import re
import subprocess
from dataclasses import dataclass
from pathlib import Path

ROOT = Path(__file__).resolve().parents[3]
TARGET = ROOT / os.environ.get("CARGO_TARGET_DIR", "target")


class Unfit(Exception):
    """A project says nothing about mesh."""


@dataclass(frozen=True)
class System:
    name: str
    sign: str  # a pattern for a file in the top directory
    configure: str
    build: str
    packages: str


@dataclass(frozen=True)
class Compiler:
    packages: str
    variables: dict[str, str]


CROSS = "riscv64-linux-gnu"
COMPILERS = {
    "gcc": Compiler("g++", {}),
    "clang": Compiler("clang, llvm", {"CC": "clang", "CXX": "clang++", "QMAKESPEC": "linux-clang"}),
    "cross": Compiler(f"g++-{CROSS}", {"CC": f"{CROSS}-gcc", "CXX": f"{CROSS}-g++", "CHOST": CROSS}),
}

CONFIGURE = "./configure ${CHOST:+--host=$CHOST}"
SYSTEMS = [
    System("cargo", "Cargo.toml", "true", "cargo build --release --offline", "gcc"),
    System("setuptools", "setup.py", "true", "python3 setup.py build", "python3-dev, python3-setuptools, python3-venv"),
    System("meson", "meson.build", "meson setup _out", "ninja -C _out", "meson"),
    System("cmake", "CMakeLists.txt", "cmake -B _out", "cmake --build _out", "cmake"),
    System("qmake", "*.pro", "qmake", "make", "qt5-qmake, qtbase5-dev"),
    System("autotools", "configure.[ai][cn]", f"autoreconf -fi; {CONFIGURE}", "make", "automake, autopoint, libtool"),
    System("autotools", "configure", CONFIGURE, "make", "make"),
    System("make", "*[Mm]akefile", "true", "make", "make"),
]


def detect(source: Path) -> System:
    for system in SYSTEMS:
        if any(source.glob(system.sign)):
            return system
    raise Unfit("it has no known build system")


def fetch(project: str) -> Path:
    if Path(project).is_dir():
        return Path(project).resolve()
    if not re.fullmatch(r"(debian|crate|pypi):\w[\w.+-]*", project):
        raise Unfit("it is no directory, and not debian:NAME, crate:NAME or pypi:NAME")
    subprocess.run([ROOT / "tests/prepare/sources", project], check=True)
    if not (TARGET / "sources" / project).is_dir():
        raise Unfit("its source cannot be fetched")
    return TARGET / "sources" / project
