"""Test runners: the commands with which their users call them, and the verdicts in their output."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator
from dataclasses import dataclass, replace
from pathlib import Path


@dataclass(frozen=True)
class Runner:
    sign: str  # a pattern for a file in the top directory
    word: str  # a pattern for a text that some file has
    packages: str
    install: str  # runs as root, with the network
    build: str  # runs again after an edit
    plain: str
    arguments: str  # of `mesh test`
    passed: str  # a pattern for a line about a test that has passed, with its name
    failed: str  # the same for one that has failed
    without: Callable[
        [list[str]], list[str]
    ]  # returns the arguments that leave out these tests; they are "$@" of `plain`
    sources: str  # a pattern for the names of the files in which a bug is planted


# Projects name what their tests need in one of these ways.
PIP = """pip install -q -e '.[test,tests,testing]' pytest
for group in test tests; do pip install -q --group $group || true; done
for file in *test*requirements*.txt requirements*test*.txt; do
  [ ! -f "$file" ] || pip install -q -r "$file" || true
done"""
VENV = "/usr/bin/python3 -m venv ../python; pip install -qU pip\n" + PIP
CONDA = "micromamba create -qy --always-copy -p ../python -c conda-forge python=3.12 pip\n" + PIP
# Each project has its own option for building its tests.
CMAKE_TESTS = r"""$(cmake -B _out -L 2>&1 |
grep -E '^\w*TEST\w*:BOOL=OFF' | grep -Ev 'DISABLE|SKIP|NO_|WITHOUT' | sed 's/^/-D/; s/OFF$/ON/')"""
CMAKE = f"[ -d _out ] || cmake -B _out -DCMAKE_BUILD_TYPE=Release {CMAKE_TESTS}\ncmake --build _out -j2"
PROGRAMS = "$(find _out -type f -executable ! -name '*.so*' | sort | xargs grep -l _ZN7testing4Test)"
PYTEST = Runner(
    sign="[ps][ye][pt]*.[tp][oy]*",
    word="def test",
    packages="python3-venv",
    install=VENV,
    build="true",
    plain='pytest -q -rpXfE "$@"',
    arguments="pytest",
    passed=r"^(?:PASSED|XPASS) ([^[\n]*?(?:\[.*\])?)(?: - .*)?$",
    failed=r"^(?:FAILED|ERROR) (\S+::[^[\n]*?(?:\[.*?\])?)(?: - .*)?$",
    without=lambda names: [f"--deselect={it}" for it in names],
    sources=r"(?!setup|conf).*\.py",
)
CTEST = Runner(
    sign="CMakeLists.txt",
    word="add_test|_discover_tests",
    packages="cmake, g++",
    install="true",
    build=CMAKE,
    plain='ctest --test-dir _out "$@"',
    arguments="_out",
    passed=r"#\d+: (.*?) \.* +Passed",
    failed=r"#\d+: (.*?) \.*\*\*\*(?!Skipped)",
    without=lambda names: ["-E", f"^({'|'.join(map(re.escape, names))})$"],
    sources=r".*\.(c|cc|cpp|cxx|h|hpp)",
)
RUNNERS = {
    "pytest": PYTEST,
    "pytest-conda": replace(PYTEST, install=CONDA),
    "ctest": CTEST,
    "gtest": replace(
        CTEST,
        plain=f'status=0; for program in {PROGRAMS}; do $program "$@" || status=1; done; exit $status',
        arguments=f"gtest {PROGRAMS}",
        passed=r"\[       OK \] (\S+)",
        failed=r"\[  FAILED  \] (\S+\.[^\s,]+)",
        without=lambda names: [f"--gtest_filter=-{':'.join(names)}"],
    ),
    "cargo": Runner(
        sign="Cargo.toml",
        word=r"#\[test\]",
        packages="gcc",
        install="true",
        build="cargo test --offline --no-run",
        plain='cargo test --offline --no-fail-fast -- "$@"',
        arguments="--cargo=--offline",
        passed=r"^test (.*?)(?: - should panic| - compile| - compile fail)? \.\.\. ok$",
        failed=r"^test (\S+)(?: - should panic)? \.\.\. FAILED$",
        without=lambda names: [word for it in names for word in ("--skip", it)],
        sources=r"(?!build).*\.rs",
    ),
}


def passed_in(runner: Runner, output: str) -> list[str]:
    # pytest prints PASSED for a test of which only subtests have failed.
    failed = "\n".join(re.findall(r"^SUBFAILED.*", output, re.MULTILINE))
    passed = re.findall(runner.passed, output, re.MULTILINE)
    return sorted(it for it in passed if f" {it} - " not in failed and f" {it}\n" not in f"{failed}\n")


def bugs(runner: Runner, project: Path) -> Iterator[tuple[Path, bytes]]:
    """Yields the largest sources that are no tests, each with all its comparisons for equality inverted."""
    files = [it for it in project.rglob("*") if re.fullmatch(runner.sources, it.name) and it.is_file()]
    others = re.compile(r"test|example|bench|doc|third|^(_out|target|\.)", re.IGNORECASE)
    own = [it for it in files if not others.search(str(it.relative_to(project)))]
    for file in sorted(own, key=lambda it: -it.stat().st_size):
        text = file.read_bytes()
        changed = re.sub(rb"(\bif\b(?! __name__)[^\n=]*) == ", rb"\1 != ", text)
        if changed != text:
            yield file, changed
