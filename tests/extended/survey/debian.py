"""Finds and installs the packages of Debian that a project needs."""

from __future__ import annotations

import os
import re
import subprocess
from pathlib import Path

from projects import Unfit

# Dependencies that only serve the packaging.
PACKAGING = re.compile(r"debhelper|dh-|cdbs|quilt|pybuild|pkg-kde-tools|librust-|libstd-rust|cargo|rustc")
APT = ["apt-get", "-qq", "--no-install-recommends", "--no-remove", "-oDPkg::Lock::Timeout=600"]


def dependencies(project: str, source: Path) -> list[str]:
    """Returns the build dependencies that a source package of Debian declares. Other projects have none."""
    if not project.startswith("debian:"):
        return []
    control = re.sub(r"(?m)^#.*\n", "", (source / "debian/control").read_text(errors="replace"))

    def values(field: str) -> list[str]:
        return [" ".join(it.split()) for it in re.findall(rf"(?im)^{field}:(.*(?:\n[ \t].*)*)", control)]

    part = "Indep" if set(values("Architecture")) == {"all"} else "Arch"
    relations = ",".join(values("Build-Depends") + values(f"Build-Depends-{part}")).split(",")
    return [it for it in map(str.strip, relations) if it and not PACKAGING.match(it)]


def install(relations: list[str], has_tests: bool) -> None:
    def satisfy(*options: str) -> str:
        environment = {**os.environ, "DEBIAN_FRONTEND": "noninteractive"}
        command = [*APT, "-Pnodoc" if has_tests else "-Pnocheck,nodoc", *options, "satisfy", *relations]
        done = subprocess.run(command, env=environment, capture_output=True, text=True)
        if done.returncode:
            raise Unfit("its build dependencies cannot be installed")
        return done.stdout

    if re.search("^Inst ", satisfy("--simulate"), re.MULTILINE):
        satisfy()
