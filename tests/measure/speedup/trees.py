"""Real packages with their own build systems. Each compile takes as long as it did in a recorded build."""

from __future__ import annotations

import csv
import functools
import shutil
from pathlib import Path

from harness.emulation import c_source
from harness.programs import ROOT, TARGET
from shapes import Shape, Size


def recorded_times(package: str) -> dict[str, list[float]]:
    """Returns the CPU times of a package's compiles, by the source as it was on the command line."""
    times: dict[str, list[float]] = {}
    with (ROOT / f"simulations/data/build-traces/{package}.csv").open(newline="") as file:
        for row in csv.DictReader(file):
            if row["kind"] == "compile":
                times.setdefault(row["source"], []).append(float(row["cpu_s"]))
    return times


def copy(package: str, tree: Path, _: Size) -> None:
    """Copies the sources of a package."""
    shutil.copytree(TARGET / "sources" / package, tree, symlinks=True, dirs_exist_ok=True)


def emulate(package: str, tree: Path, size: Size) -> None:
    """Replaces each source that the recorded build has compiled by an emulated one."""
    times = recorded_times(package)
    # A recursive make names sources relative to its directory. Of files with one name, the larger took longer.
    for source in sorted(tree.rglob("*.c"), key=lambda path: path.stat().st_size, reverse=True):
        name = source.relative_to(tree).as_posix()
        known = times.get(name) or times.get(source.name)
        if known:
            known.sort()
            source.write_text(c_source(size.stretch * (known.pop() if len(known) > 1 else known[0])))


def replayed(title: str, package: str, build: str, configure: str = "true") -> Shape:
    """Returns the project of a package."""
    write, finish = functools.partial(copy, package), functools.partial(emulate, package)
    return Shape(title, write, build, configure, package=package, finish=finish)


# The options of the recorded build.
FFMPEG = './configure --cc="$CC" --disable-x86asm --disable-doc --disable-autodetect'

TREES = {
    "redis": replayed("redis", "redis", "make MALLOC=libc USE_SYSTEMD=no"),
    "ffmpeg": replayed("FFmpeg", "ffmpeg", "make ffmpeg_g", FFMPEG),
}
