"""Lists the tests, and finds the reasons why one session has to run all of them."""

from __future__ import annotations

import os
import sys
import warnings
from collections.abc import Iterator
from importlib.util import source_hash
from pathlib import Path

import pytest

from .events import EVENTS, emit, emit_skip
from .one_piece import reasons_for_one_piece, report_of
from .parts import Part
from .reach import Reach
from .session import Session

GROUP = "xdist_group"


class Lister(Session):
    def __init__(self, reach: Reach) -> None:
        super().__init__(reach)
        #: Each conftest.py and each file with a collector.
        self.collected: set[str] = set()

    def run(self, arguments: list[str]) -> int:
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
        emit("failures_max", self.config.getoption("maxfail") or None)
        self.collected.update(
            it for it, _ in self.config.pluginmanager.list_name_plugin() if it.endswith("conftest.py")
        )
        # A test is another one if other files are imported with it.
        names = sorted(it.removeprefix(f"{self.config.rootpath}/") for it in self.collected)
        company = source_hash(ascii(names).encode()).hex()
        # The parameters of a session's fixture, or a plugin, may have mixed the files.
        files: dict[Path, list[pytest.Item]] = {}
        for item in session.items:
            files.setdefault(item.path, []).append(item)
        for path, items in files.items():
            self.reach.dates.begin_file(str(path))
            for item in items:
                groups = (f"xdist_group {(it.args or [it.kwargs.get('name')])[0]}" for it in item.iter_markers(GROUP))
                test = {"name": item.nodeid, "locks": [*["pytest"] * self.is_serial, *groups]}
                place = {"file": f"{path}\n{company}", "count": len(items)} if item is items[0] else {"is_tied": True}
                emit("test", {**test, **place, "is_marked": is_marked(item)})


def is_marked(item: pytest.Item) -> bool:
    """Returns true if the marks of a test skip it on this machine, or allow it any outcome."""
    skipping = sys.modules["_pytest.skipping"]
    try:
        if skipping.evaluate_skip_marks(item):
            return True
        expected = skipping.evaluate_xfail_marks(item)
    except (Exception, pytest.fail.Exception):
        # The run of the test reports the error.
        return False
    return bool(expected and not expected.strict and not expected.raises)
