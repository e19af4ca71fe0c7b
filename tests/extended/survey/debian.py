"""Debian's source packages: their index, their build dependencies, and the draw of a round."""

from __future__ import annotations

import functools
import hashlib
import os
import re
import subprocess
from dataclasses import dataclass

from projects import Unfit, sources

# Dependencies that only serve the packaging.
PACKAGING = re.compile(r"debhelper|dh-|cdbs|quilt|pybuild|pkg-kde-tools|librust-|libstd-rust|cargo|rustc")
APT = ["apt-get", "-qq", "--no-install-recommends", "--no-remove", "-oDPkg::Lock::Timeout=600"]


@dataclass(frozen=True)
class Package:
    name: str
    depends: str
    size_kib: int
    is_portable: bool


@dataclass(frozen=True)
class Kind:
    """One of the places in a round."""

    name: str
    depends: str  # a pattern for the build dependencies
    size_kib_max: int
    system: str | None = None
    compiler: str = "gcc"
    runner: str | None = None  # of its tests; without one, the project is only built
    registry: str = "debian"  # from which its source comes


OTHERS = "python|perl|ruby|jdk|golang|ghc|ocaml|cargo|dh-r|php|node|octave|gnustep|gnat|gem2deb|lua|postgres|qt|fpc"
CLASSIC = f"^(?!.*(cmake|meson|{OTHERS}))"
KINDS = [
    Kind("make", CLASSIC, 300, "make"),
    Kind("autotools", CLASSIC, 600, "autotools"),
    Kind("cmake", f"^(?!.*({OTHERS})).*cmake", 300, "cmake"),
    Kind("cmake-clang", f"^(?!.*({OTHERS})).*cmake", 300, "cmake", "clang"),
    Kind("meson-clang", "meson", 300, "meson", "clang"),
    Kind("boost", "libboost(?!-all)", 150),
    Kind("qt", "^(?!.*libkf5).*qtbase5-dev", 120),
    # Debian has hardly any firmware, so this is a build for embedded Linux, of a package that needs no library.
    Kind("embedded", r"^((debhelper|dh-|auto|libtool)[^,]*(, |$))+$", 600, "autotools", "cross"),
    Kind("python", "python3-(all-)?dev", 300, "setuptools"),
    Kind("rust", "dh-cargo", 150, "cargo"),
]
OF_PYTEST = "^(?!.*(django|qt|openstack|all-dev|xvfb)).*python3-pytest"
OF_GTEST = f"^(?!.*({OTHERS}|ros|catkin|ament))(?=.*cmake).*(libgtest|googletest)"
SUITES = [
    *(Kind(f"pytest-{it}", OF_PYTEST, 400, runner="pytest", registry="pypi") for it in (1, 2)),
    *(Kind(f"pytest-conda-{it}", OF_PYTEST, 400, runner="pytest-conda", registry="pypi") for it in (1, 2)),
    *(Kind(f"ctest-{it}", f"^(?!.*({OTHERS})).*cmake", 600, runner="ctest") for it in (1, 2)),
    *(Kind(f"gtest-{it}", OF_GTEST, 1700, runner="gtest") for it in (1, 2)),
    *(Kind(f"cargo-{it}", "dh-cargo", 150, runner="cargo", registry="crate") for it in (1, 2)),
]
SIZE_KIB_MIN = 25


@functools.cache
def index() -> dict[str, Package]:
    packages = {}
    for paragraph in sources("--index").strip().split("\n\n"):
        fields = dict(re.findall(r"^([\w-]+): ?(.*(?:\n .*)*)", paragraph, re.MULTILINE))
        is_portable = fields["Architecture"] == "all"
        keys = "Build-Depends", "Build-Depends-Indep" if is_portable else "Build-Depends-Arch"
        depends = ", ".join(fields[key] for key in keys if key in fields)
        size = sum(map(int, fields["Checksums-Sha256"].split()[1::3]))
        packages[fields["Package"]] = Package(fields["Package"], depends, size // 1024, is_portable)
    return packages


def draw(kind: Kind, seed: str) -> list[str]:
    """Returns the candidates in an order that only the seed and their names determine."""
    names = [
        f"{kind.registry}:{it.name if kind.registry == 'debian' else re.sub('^(python|rust)-', '', it.name)}"
        for it in index().values()
        if SIZE_KIB_MIN <= it.size_kib <= kind.size_kib_max
        and (kind.runner or not it.is_portable)
        and re.search(kind.depends, it.depends)
    ]
    return sorted(names, key=lambda name: hashlib.sha256(f"{seed} {kind.name} {name}".encode()).digest())


def dependencies(project: str) -> list[str]:
    registry, _, name = project.partition(":")
    relations = index()[name].depends.split(",") if registry == "debian" else []
    return [it for it in map(str.strip, relations) if it and not PACKAGING.match(it)]


def install(relations: list[str], count_max: int | None, has_tests: bool) -> None:
    def satisfy(*options: str) -> str:
        environment = {**os.environ, "DEBIAN_FRONTEND": "noninteractive"}
        command = [*APT, "-Pnodoc" if has_tests else "-Pnocheck,nodoc", *options, "satisfy", *relations]
        done = subprocess.run(command, env=environment, capture_output=True, text=True)
        if done.returncode:
            raise Unfit("its build dependencies cannot be installed")
        return done.stdout

    count = len(re.findall("^Inst ", satisfy("--simulate"), re.MULTILINE))
    if count_max is not None and count > count_max:
        raise Unfit(f"it needs {count} more packages")
    if count:
        satisfy()
