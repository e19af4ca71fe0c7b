"""Lists the tests, and finds those that only run together."""

from __future__ import annotations

import dis
import os
import sys
import warnings
from collections.abc import Iterator
from importlib.util import source_hash
from pathlib import Path
from typing import Any

import pytest

from .events import EVENTS, emit, emit_skip
from .one_piece import reasons_for_one_piece, report_of
from .parts import Part
from .reach import Reach
from .session import Session


class Lister(Session):
    def __init__(self, reach: Reach) -> None:
        super().__init__(reach)
        #: Each conftest.py and each file with a collector.
        self.collected: set[str] = set()

    def list(self, arguments: list[str]) -> int:
        # Rewriting the assertions takes most of the time, and is only of use if the result is kept.
        return self.main([*arguments, "--collect-only", "-qq", *["--assert=plain"] * sys.dont_write_bytecode])

    def finish(self, status: int) -> int:
        self.reach.report()
        return 0 if status == pytest.ExitCode.NO_TESTS_COLLECTED else status

    @pytest.hookimpl(hookwrapper=True, tryfirst=True)
    def pytest_load_initial_conftests(self, early_config: pytest.Config) -> Iterator[None]:
        self.begin(early_config)
        self.unused = Part(early_config.known_args_namespace, self.scratch)
        self.narrow_searches(is_listed=False)
        self.follow_doctests()
        yield

    @pytest.hookimpl(hookwrapper=True)
    def pytest_sessionstart(self) -> Iterator[None]:
        with pytest.MonkeyPatch.context() as patch:
            self.mute_terminal(patch)
            yield

    @pytest.hookimpl(hookwrapper=True, specname="pytest_collection_finish")
    def pytest_collection_finish_quietly(self) -> Iterator[None]:
        yield from self.pytest_sessionstart()

    def pytest_collectstart(self, collector: pytest.Collector) -> None:
        if isinstance(collector, pytest.File):
            self.collected.add(str(collector.path))

    def pytest_warning_recorded(self, warning_message: warnings.WarningMessage) -> None:
        self.warn(warning_message)

    @pytest.hookimpl(tryfirst=True, specname="pytest_configure")
    def pytest_configure_first(self, config: pytest.Config) -> None:
        # This session would write a report without tests and without failures.
        self.options = dict(vars(config.option))
        self.had_junit = bool(self.options.get("xmlpath"))
        self.unused.silence(config)

    @pytest.hookimpl(trylast=True)
    def pytest_configure(self, config: pytest.Config) -> None:
        options = vars(config.option)
        if {"--co", "--collect-only", "--collectonly"}.intersection(sys.argv):
            raise pytest.UsageError("instead of --collect-only, use mesh test --list")
        if options.get("setuponly") or options.get("setupplan"):
            raise pytest.UsageError("--setup-only and --setup-plan run no tests: use them with pytest itself")

    @pytest.hookimpl(tryfirst=True)
    def pytest_ignore_collect(self, collection_path: Path) -> bool | None:
        # Each run replaces its reports. A look at one would make the next run list the tests again.
        is_of_coverage = collection_path.name in (".coverage", "coverage.json", "coverage.lcov", "coverage.xml")
        return (
            is_of_coverage
            or self.had_junit
            and str(collection_path) == os.path.abspath(self.options["xmlpath"])
            or None
        )

    def pytest_collectreport(self, report: pytest.CollectReport) -> None:
        if report.skipped:
            emit_skip(report.longrepr, f"{report.nodeid}: ")
        name = report.longreprtext.partition("No module named '")[2].partition("'")[0]
        if name and (os.path.isdir(name) or os.path.exists(f"{name}.py")):
            print("hint: to find modules here, as `python3 -m pytest` does, add `-- -o pythonpath=.`", file=EVENTS)

    def pytest_collection_finish(self, session: pytest.Session) -> None:
        if reason := next(reasons_for_one_piece(session, self.has_workers, self.had_junit), None):
            emit("one_piece", reason)
        elif reason := report_of(session, self.options):
            emit("one_piece", reason)
            emit("mergeable")
        # No test runs, so it would take all snapshots for unused ones, and may delete them.
        self.config.pluginmanager.set_blocked("syrupy")
        shared = {owner for item in session.items for owner in fixture_owners(item)}
        self.collected.update(
            it for it, _ in self.config.pluginmanager.list_name_plugin() if it.endswith("conftest.py")
        )
        # A test is another one if other files are imported with it.
        names = sorted(it.removeprefix(f"{self.config.rootpath}/") for it in self.collected)
        company = source_hash(ascii(names).encode()).hex()
        previous: set[object] = set()
        previous_path = None
        for item in session.items:
            owners = shared.intersection(item.listchain())
            groups = [
                f"xdist_group {(mark.args or [mark.kwargs.get('name')])[0]}"
                for mark in item.iter_markers("xdist_group")
            ]
            if groups or self.division in ("loadfile", "loadscope"):
                owners.add(self.division == "loadscope" and item.getparent(pytest.Class) or file_of(item))
            file = None if item.path == previous_path else f"{item.path}\n{company}"
            locks = ["pytest"] * self.is_serial + groups
            emit("test", {"name": item.nodeid, "file": file, "is_tied": bool(owners & previous), "locks": locks})
            previous, previous_path = owners, item.path


def file_of(item: pytest.Item) -> object:
    return next((it for it in reversed(item.listchain()) if isinstance(it, pytest.File)), None)


def may_use_request(function: object) -> bool:
    """Returns false for a fixture that takes `request`, and never mentions it."""
    code: Any = getattr(function, "__code__", None)
    is_plain = code and "request" in code.co_varnames and "locals" not in code.co_names
    return not is_plain or any("request" in step.argrepr for step in dis.get_instructions(code))


def fixture_owners(item: pytest.Item) -> Iterator[object]:
    """Yields the class or the file of a test if its fixtures may live longer than the test."""
    info = getattr(item, "_fixtureinfo", None)
    fixtures = [fixture for *_, fixture in getattr(info, "name2fixturedefs", {}).values()]
    own = (it for it in fixtures if not str(getattr(it.func, "__module__", "")).startswith("_pytest."))
    # In a team, one test that depends on its path would otherwise make all of its file run.
    own = (it for it in own if "MESH_PROJECT_ROOT" not in os.environ or may_use_request(it.func))
    # `request.getfixturevalue` gives any fixture.
    if info and any("request" in user.argnames for user in [info, *own]):
        yield file_of(item)
    for fixture in fixtures:
        if fixture.scope != "function" and fixture.argname not in ("tmp_path_factory", "pytestconfig"):
            yield fixture.scope == "class" and item.getparent(pytest.Class) or file_of(item)
