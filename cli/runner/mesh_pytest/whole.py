"""Sessions for a whole suite, which mesh does not watch."""

from __future__ import annotations

import sys
from collections.abc import Iterator, Sequence

import pytest

from .choice import chosen
from .events import emit, emit_end, shown
from .limit import limits
from .parts import replay


class Observer:
    """Reports the tests of an ordinary session. With pytest-xdist, several run at the same time."""

    def __init__(self, pairs: Sequence[str], seconds: float) -> None:
        self.pairs, self.seconds = pairs, seconds
        self.reports: dict[str, list[pytest.TestReport]] = {}

    @pytest.hookimpl(hookwrapper=True)
    def pytest_cmdline_main(self, config: pytest.Config) -> Iterator[None]:
        # Other processes would not have this plugin.
        if (self.pairs or self.seconds) and hasattr(config.option, "numprocesses"):
            config.option.numprocesses = 0
        yield

    @pytest.hookimpl(trylast=True)
    def pytest_collection_modifyitems(self, items: list[pytest.Item]) -> None:
        if self.pairs:
            items[:] = chosen(items, self.pairs)

    def pytest_collectreport(self, report: pytest.CollectReport) -> None:
        if report.failed:
            emit("broken", [report.nodeid, shown(report.longreprtext)])

    def pytest_runtest_logstart(self, nodeid: str) -> None:
        emit("begin", nodeid)

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        self.reports.setdefault(report.nodeid, []).append(report)

    def pytest_runtest_logfinish(self, nodeid: str) -> None:
        emit("begin", nodeid)
        emit_end(self.reports.pop(nodeid, []))


class Replayer:
    def __init__(self, path: str) -> None:
        self.path = path

    @pytest.hookimpl(hookwrapper=True)
    def pytest_cmdline_main(self, config: pytest.Config) -> Iterator[None]:
        if hasattr(config.option, "numprocesses"):
            config.option.numprocesses = 0
        yield

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtestloop(self, session: pytest.Session) -> bool | None:
        # After an error of the collection, pytest itself ends the session.
        if not session.testsfailed:
            replay(session, self.path)
            return True
        return None


def run_in_one_piece(arguments: list[str], pairs: Sequence[str], seconds: float) -> int:
    return int(pytest.main(arguments, [Observer(pairs, seconds), *limits(seconds)]))


def merge(arguments: list[str], path: str) -> int:
    # No assertion runs, and mesh shows the warnings of all sessions.
    more = ["--assert=plain"] * sys.dont_write_bytecode + ["--disable-warnings"]
    return int(pytest.main([*arguments, *more], [Replayer(path)]))
