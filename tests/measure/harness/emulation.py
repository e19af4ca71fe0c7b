"""Compiles that take time but no processor: the sources that ask for them, and the tools that play them."""

from __future__ import annotations

import re
import secrets
import shutil
from pathlib import Path

from harness.lab import Lab

# Size of an object file: about the median of FFmpeg without debug information.
OBJECT_BYTES = 32 * 1024

# The least timer slack that describes a machine to emulator.c.
MACHINE_SLACK_NS = 51_000

REQUEST = re.compile(rb"emulated-compile (\d+) \d+ (\w+);")


def request(seconds: float) -> str:
    """Returns a request for emulator.c. It is new each time, so that no cache has the result."""
    return f"emulated-compile {round(seconds * 1000)} {OBJECT_BYTES} {secrets.token_hex(8)};"


def c_source(seconds: float) -> str:
    """Returns a source that the real GCC compiles at once, and that the emulated assembler takes this long for."""
    return f'#ident "{request(seconds)}"\ntypedef int not_empty;\n'


def machine(speed: int, cpu_percent: int) -> list[str]:
    """Returns words that run a command on an emulated machine.

    Its compiles take their time divided by `speed`, and compute for a share of it. With speed 0, they die of SIGILL.
    """
    script = 'echo "$0" > /proc/self/timerslack_ns && exec "$@"'
    return ["sh", "-c", script, str(MACHINE_SLACK_NS + 100 * speed + cpu_percent)]


def finished_compiles(tree: Path) -> list[float]:
    """Returns the emulated times of the compiles whose outputs are in a tree."""
    outputs = (path for path in tree.rglob("*") if path.suffix in (".o", ".rlib"))
    times = {}
    for path in outputs:
        try:
            found = REQUEST.search(path.read_bytes())
        except FileNotFoundError:  # A build that still runs has replaced it.
            continue
        if found:
            times[found[2]] = int(found[1]) / 1000
    return list(times.values())


def install(lab: Lab, *definitions: str) -> Path:
    """Replaces the assembler in the lab's mount namespace, and gives Cargo another rustc.

    `definitions` are options for the compile of emulator.c. Returns the mount point.
    """
    assembler = Path(shutil.which("as") or "as").resolve()
    sysroot = lab.directory / "emulator"
    (sysroot / "bin").mkdir(parents=True)

    def build(name: str, real: Path, *options: str) -> Path:
        source, program = Path(__file__).with_name("emulator.c"), sysroot / "bin" / name
        lab.run(["gcc", "-O2", "-s", f'-DREAL="{real}"', *definitions, *options, source, "-o", program])
        return program

    if shutil.which("rustc"):
        real = Path(lab.run(["rustc", "--print", "sysroot"]), "bin/rustc")
        libraries = sysroot / "lib/rustlib" / lab.run([real, "--print", "host-tuple"]) / "lib"
        libraries.mkdir(parents=True)
        (libraries / "empty").touch()
        lab.environment["RUSTC"] = str(build("rustc", real, "-DAS_RUSTC", f'-DSYSROOT="{sysroot}"'))
    emulated = build("as", Path(shutil.copy(assembler, sysroot / "real-as")))
    lab.run(["mount", "--bind", emulated, assembler])
    return assembler
