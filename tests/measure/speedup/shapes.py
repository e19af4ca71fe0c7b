"""Projects in the shapes of common builds. All of their compiles take equally long."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

from harness.emulation import c_source, request
from harness.lab import put

DIRECTORIES = 8


@dataclass(frozen=True)
class Size:
    """Size of a project."""

    compiles: int
    seconds: float
    # Factor for the recorded times of real trees.
    stretch: float


@dataclass(frozen=True)
class Shape:
    """A kind of project. Its commands take the compiler from the variable CC."""

    title: str
    write: Callable[[Path, Size], None]
    build: str = "make"
    configure: str = "true"
    programs: tuple[str, ...] = ()
    # Name of the package that tests/prepare/sources has to fetch.
    package: str | None = None
    # Changes the project after its configuration, which may read the sources.
    finish: Callable[[Path, Size], None] = lambda tree, size: None

    @property
    def is_make(self) -> bool:
        """True if the build command runs one job at a time unless it has -j."""
        return self.build.split()[0] == "make"


def c_sources(tree: Path, size: Size, header: str = "common.h") -> dict[str, list[str]]:
    """Writes sources that include one header, and returns their paths by directory."""
    put(tree / "common.h", "typedef long common;")
    parts: dict[str, list[str]] = {}
    for number in range(size.compiles):
        directory = f"part{number % DIRECTORIES}"
        parts.setdefault(directory, []).append(f"{directory}/unit{number}.c")
        put(tree / parts[directory][-1], f'#include "../{header}"', c_source(size.seconds))
    return parts


def one_makefile(tree: Path, *rules: str, below: str = "") -> None:
    """Writes a makefile that links the objects of all sources, which these rules make."""
    objects = f"OBJECTS := $(patsubst %.c,{below}%.o,$(wildcard part*/*.c))"
    put(tree / "Makefile", objects, "program: $(OBJECTS)", "\t$(CC) -o $@ $^", *rules)


def flat(tree: Path, size: Size) -> None:
    """Uses make's own rule for compiles."""
    c_sources(tree, size)
    one_makefile(tree)


def generated(tree: Path, size: Size) -> None:
    """Needs a header from a script that takes 0.3 s."""
    c_sources(tree, size, header="generated.h")
    put(tree / "generate", "sleep 0.3", "cat common.h")
    one_makefile(tree, "$(OBJECTS): generated.h", "generated.h: generate", "\tsh generate > $@")


def recipes(tree: Path, size: Size) -> None:
    """Has small commands before each compile."""
    c_sources(tree, size)
    rule = ["out/%.o: %.c", "\t@mkdir -p $(dir $@)", "\t@echo compiling $<", "\t@$(CC) -c -o $@ $<"]
    one_makefile(tree, *rule, below="out/")


def kbuild(tree: Path, size: Size) -> None:
    """Converts each dependency file in the shell of its compile, as the build of Linux does."""
    c_sources(tree, size)
    steps = ["$(CC) -Wp,-MMD,$*.dep -c -o $@ $<", "tr -d '\\\\' < $*.dep > $*.cmd", "rm $*.dep"]
    one_makefile(tree, "%.o: %.c", f"\t@set -e; echo '  CC  $@'; {'; '.join(steps)}")


def recursive(tree: Path, size: Size) -> None:
    """Starts another make for the archive of each directory."""
    parts = c_sources(tree, size)
    for directory in parts:
        put(tree / directory / "Makefile", "part.a: $(patsubst %.c,%.o,$(wildcard *.c))", "\t$(AR) rcs $@ $^")
    archives = " ".join(f"{directory}/part.a" for directory in parts)
    put(tree / "Makefile", f"program: {archives}", "\t$(CC) -o $@ $^", "%/part.a:", "\t$(MAKE) -C $*")


def cmake(tree: Path, size: Size) -> None:
    """Has a chain of libraries, each of which uses the one before. The last directory is the program."""
    *libraries, (program, own) = c_sources(tree, size).items()
    lines = ["cmake_minimum_required(VERSION 3.20)", "project(chain LANGUAGES C)"]
    lines += [f"add_library({name} STATIC {' '.join(sources)})" for name, sources in libraries]
    lines += [f"add_executable({program} {' '.join(own)})"]
    names = [*(name for name, _ in libraries), program]
    lines += [f"target_link_libraries({user} PUBLIC {used})" for used, user in zip(names, names[1:])]
    put(tree / "CMakeLists.txt", *lines)


def meson(tree: Path, size: Size) -> None:
    """Has the same chain."""
    *libraries, (program, own) = c_sources(tree, size).items()
    lines = ["project('chain', 'c')", "used = []"]
    lines += [f"used = static_library('{name}', {sources}, link_with: used)" for name, sources in libraries]
    put(tree / "meson.build", *lines, f"executable('{program}', {own}, link_with: used)")


def automake(tree: Path, size: Size) -> None:
    """Renames a dependency file after each compile, as automake's rules do."""
    sources = " ".join(path for paths in c_sources(tree, size).values() for path in paths)
    put(tree / "Makefile.am", "bin_PROGRAMS = program", f"program_SOURCES = {sources}")
    start = ["AC_INIT([program], [0])", "AM_INIT_AUTOMAKE([subdir-objects foreign])"]
    put(tree / "configure.ac", *start, "AC_PROG_CC", "AC_CONFIG_FILES([Makefile])", "AC_OUTPUT")


def cargo(tree: Path, size: Size) -> None:
    """Has a workspace of independent libraries."""
    put(tree / "Cargo.toml", "[workspace]", 'members = ["crates/*"]', 'resolver = "2"')
    for number in range(size.compiles):
        crate = tree / f"crates/unit{number}"
        put(crate / "Cargo.toml", "[package]", f'name = "unit{number}"', 'version = "0.0.0"', 'edition = "2021"')
        put(crate / "src/lib.rs", f"// {request(size.seconds)}")


SHAPES = {
    "flat": Shape("flat makefile", flat),
    "generated": Shape("generated header", generated),
    "recipes": Shape("mkdir and echo", recipes),
    "recursive": Shape("recursive make", recursive),
    "kbuild": Shape("like Kbuild", kbuild),
    "automake": Shape("automake", automake, "make", "autoreconf --install && ./configure", ("automake", "autoreconf")),
    "cmake-make": Shape("CMake, make", cmake, "make -C out", "cmake -B out", ("cmake",)),
    "cmake-ninja": Shape("CMake, Ninja", cmake, "cmake --build out", "cmake -B out -G Ninja", ("cmake", "ninja")),
    "meson": Shape("Meson", meson, "ninja -C out", "meson setup out", ("meson", "ninja")),
    "cargo": Shape("Cargo", cargo, "cargo build", "cargo generate-lockfile", ("cargo", "rustc")),
}
