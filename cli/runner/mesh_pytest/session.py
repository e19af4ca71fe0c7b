"""A watched session of pytest, which collects all tests. `listing` and `shard` go on from there."""

from __future__ import annotations

import gc
import importlib.metadata
import linecache
import os
import shutil
import sys
import tempfile
import warnings
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest

from . import hypothesis
from .events import emit, shown
from .inputs import announce, frame_at, read_aside
from .reach import Reach

#: Thresholds of the garbage collector while modules are imported, which leaves little garbage.
WHILE_COLLECTING = (200_000, 10, 10)


def has_workers(config: pytest.Config) -> bool:
    return config.pluginmanager.has_plugin("xdist") and getattr(config.known_args_namespace, "numprocesses", None) != 0


class Session:
    def __init__(self, reach: Reach) -> None:
        self.reach, self.patch = reach, pytest.MonkeyPatch()
        self.scratch = tempfile.mkdtemp(prefix="mesh-pytest-")
        self.warnings: set[str] = set()

    def main(self, arguments: list[str], *more: object) -> int:
        if search := getattr(importlib.metadata, "FastPath", None):

            def children(own: Any) -> object:
                announce(own.root or ".")
                return usual(own)

            usual, search.children = search.children, children
        # Its check of the path would make the report an input.
        vars(importlib.import_module("_pytest.junitxml"))["filename_arg"] = lambda path, optname: path
        # Nobody sees this text, for which it would read the source.
        vars(importlib.import_module("_pytest.warnings"))["warning_record_to_str"] = lambda it: str(it.message)
        owner, scratch = os.getpid(), self.scratch
        try:
            return self.finish(int(pytest.main([*arguments, "-q", "-o", f"cache_dir={scratch}/cache"], [self, *more])))
        finally:
            if os.getpid() == owner:
                shutil.rmtree(scratch, ignore_errors=True)

    def finish(self, status: int) -> int:
        """Reports on the session while its temporary files exist, and returns the exit status."""
        raise NotImplementedError

    def narrow_searches(self, is_listed: bool) -> None:
        """Keeps the session from depending on the files that pytest only passes on its way to the tests.

        With `is_listed`, new names do not count either, because the listing has found which files are collected.
        """
        glob, is_dir = Path.glob, Path.is_dir
        files: set[str] = set()

        def is_from(module: str) -> bool:
            return bool(frame_at(2).f_globals.get("__name__") == module)

        def glob_for_conftests(path: Path, pattern: str, **how: Any) -> object:
            if pattern != "test*" or not is_from("_pytest.config") or not is_dir(path):
                return glob(path, pattern, **how)
            announce(path)
            return [path / it.name for it in os.scandir(path) if it.name.startswith("test") and it.is_dir()]

        def noting(usual: Callable[..., list[os.DirEntry[str]]]) -> Callable[..., object]:
            def scandir(path: Path, *more: object) -> object:
                if is_listed:
                    announce(path)
                entries = usual(path, *more)
                files.update(it.path for it in entries if it.is_file(follow_symlinks=False))
                return entries

            return scandir

        def is_directory(path: Path, **how: Any) -> bool:
            return not (str(path) in files and is_from("_pytest.main")) and is_dir(path, **how)

        main = sys.modules["_pytest.main"]
        for module in main, sys.modules["_pytest.python"], sys.modules["_pytest.pathlib"]:
            if hasattr(module, "scandir"):
                self.patch.setattr(module, "scandir", noting(module.scandir))
        if in_venv := getattr(main, "_in_venv", None):
            self.patch.setattr(main, "_in_venv", lambda path: str(path) not in files and in_venv(path))
        self.patch.setattr(Path, "glob", glob_for_conftests)
        self.patch.setattr(Path, "is_dir", is_directory)

    def follow_doctests(self) -> None:
        """Keeps the search for doctests from making each source count as text. It reads them only for line numbers."""
        usual = linecache.getlines

        def getlines(*arguments: Any, **named: Any) -> object:
            reader = frame_at(1)
            if (reader.f_globals.get("__name__"), reader.f_code.co_name) != ("doctest", "find"):
                return usual(*arguments, **named)
            return read_aside(lambda: usual(*arguments, **named))

        self.patch.setattr(linecache, "getlines", getlines)

    def mute_terminal(self, patch: pytest.MonkeyPatch) -> None:
        """Hides the progress of pytest, which would pass for the output of the project."""
        if terminal := self.config.pluginmanager.getplugin("terminalreporter"):
            patch.setattr(terminal._tw, "write", lambda *_, **__: None)

    def warn(self, warning: warnings.WarningMessage) -> None:
        file = warning.filename.removeprefix(f"{self.config.rootpath}/")
        text = shown(f"{file}:{warning.lineno}: {warning.category.__name__}: {warning.message}")
        if text not in self.warnings and not self.config.getoption("disable_warnings", False):
            self.warnings.add(text)
            self.reach.use_line(warning.filename, warning.lineno)
            emit("note", f"warning: {text}")

    def pytest_addoption(self, parser: pytest.Parser) -> None:
        # mesh sets it, also if the plugin that declares it is off.
        parser.addini("cache_dir", "directory of the cache")

    @pytest.hookimpl(hookwrapper=True)
    def pytest_cmdline_main(self, config: pytest.Config) -> Iterator[None]:
        # The usual directories are shared with other runs, which would change the inputs of this one.
        config.option.basetemp = os.path.join(self.scratch, "tmp")
        self.is_serial = getattr(config.option, "numprocesses", None) in (0, 1)
        if hasattr(config.option, "numprocesses"):
            config.option.numprocesses = 0
        yield

    def begin(self, config: pytest.Config) -> None:
        self.config, self.has_workers = config, has_workers(config)

    @pytest.hookimpl(hookwrapper=True)
    def pytest_make_collect_report(self, collector: pytest.Collector) -> Iterator[None]:
        self.reach.dates.collected = str(collector.path)
        usual = gc.get_threshold()
        gc.set_threshold(*WHILE_COLLECTING)
        yield
        if gc.get_threshold()[0] == WHILE_COLLECTING[0]:
            gc.set_threshold(*usual)

    @pytest.hookimpl(tryfirst=True)
    def pytest_collection_modifyitems(self) -> None:
        self.patch.undo()
        self.reach.end_collection()
        hypothesis.adapt(self.scratch)
