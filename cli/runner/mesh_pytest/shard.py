"""Runs some tests after collecting all, as a worker of pytest-xdist does.

Each file runs in a copy of the process, so that it finds nothing that the tests of other files have left.
If the process cannot be copied, it runs the first file, and leaves the others to further commands.
"""

from __future__ import annotations

import gc
import os
import random
import shutil
import sys
import warnings
from collections.abc import Iterator, Sequence
from posix import times  # Tests replace the clocks of the module `time`.
from typing import Any

import pytest

from . import hypothesis
from .choice import chosen
from .copies import Belongings, end_with, finish_threads_and_handlers
from .events import EVENTS, emit, emit_end, flush
from .inputs import look_at
from .limit import limits
from .parts import Part
from .reach import Reach
from .session import Session

#: Maximum number of copies. The report of another member has at most 1000 sections.
COPIES_MAX = 900

#: Exit status of a copy that has ended regularly after a failed test.
HAS_FAILURES = 99


class Shard(Session):
    def __init__(self, reach: Reach, mark: str, seat: str, pairs: Sequence[str]) -> None:
        super().__init__(reach)
        number, width, run, patience, limit = seat.split()
        self.mark, self.pairs, self.patience, self.limit = mark, pairs, float(patience), float(limit)
        self.worker = {"workerid": f"gw{number}", "workercount": int(width), "testrunuid": run, "mainargv": sys.argv}
        self.belongings = Belongings(self.scratch) if sum(map(bool, pairs[::2])) > 1 else None
        self.reports: list[pytest.TestReport] = []
        self.has_begun = self.has_failed = self.is_copy = self.ends_quickly = False

    def run(self, arguments: list[str]) -> int:
        # The listing has compiled the modules.
        sys.dont_write_bytecode = True
        return self.main(arguments, *limits(self.limit))

    def finish(self, status: int) -> int:
        if not self.has_begun:
            return status
        finish_threads_and_handlers()
        if self.part.is_wanted:
            emit("part", self.part.take(self.config))
        if self.part.has_lines:
            self.reach.use_entered_lines(of_modules=True)
        self.reach.report()
        if self.is_copy and self.has_failed and status == 1 and not self.config.getoption("maxfail"):
            status = HAS_FAILURES
        if self.ends_quickly:
            # Destroying the objects would copy all memory that the process shares.
            os._exit(status)
        return status

    @pytest.hookimpl(hookwrapper=True, tryfirst=True)
    def pytest_load_initial_conftests(self, early_config: pytest.Config) -> Iterator[None]:
        self.begin(early_config)
        if self.has_workers:
            variables = {"WORKER": "workerid", "WORKER_COUNT": "workercount", "TESTRUNUID": "testrunuid"}
            os.environ.update({f"PYTEST_XDIST_{name}": str(self.worker[key]) for name, key in variables.items()})
        self.part = Part(early_config.known_args_namespace, self.scratch)
        self.narrow_searches(is_listed=True)
        if not self.part.has_lines:
            self.follow_doctests()
        yield

    @pytest.hookimpl(tryfirst=True, specname="pytest_load_initial_conftests")
    def pytest_load_initial_conftests_while_capturing(self) -> None:
        if self.belongings:
            self.belongings.allow_streams()

    @pytest.hookimpl(tryfirst=True)
    def pytest_configure(self, config: pytest.Config) -> None:
        self.part.silence(config)

    @pytest.hookimpl(tryfirst=True)
    def pytest_collection(self) -> None:
        # Until now, plugins have taken this process for one without workers, and have done the work of a controller.
        if self.has_workers:
            vars(self.config).update(workerinput=self.worker, workeroutput={})

    def fork(self) -> int:
        flush()
        # Otherwise, the collector of each copy would go through all objects, and so copy their memory.
        gc.freeze()
        state, self.reach.is_copying = random.getstate(), True
        child = os.fork()
        self.reach.is_copying = False
        # Python seeds it in each copy, and a conftest.py may have chosen the seed.
        random.setstate(state)
        return child

    def can_be_copied(self) -> bool:
        self.reach.is_copying = True
        answer = bool(self.belongings and self.belongings.are_none())
        self.belongings, self.reach.is_copying = None, False
        return answer

    def begin_section(self) -> None:
        look_at(self.mark, 0)
        emit("file")

    def fork_for_each(self, files: list[list[pytest.Item]]) -> list[pytest.Item]:
        """Returns the tests of a file in each new process, one after the other. This one ends."""
        status, deadline = 0, times().elapsed + self.patience
        for items in files:
            self.begin_section()
            if not (child := self.fork()):
                # The last one shows whether the modules can be destroyed, as the end of a plain session does.
                self.is_copy, self.ends_quickly = True, items is not files[-1]
                return items
            end = os.waitstatus_to_exitcode(os.waitpid(child, 0)[1])
            status = 1 if end == HAS_FAILURES else end or status
            if end not in (0, HAS_FAILURES):
                emit("aborted")
                break
            if times().elapsed > deadline:
                break
            shutil.rmtree(f"{self.scratch}/cache", ignore_errors=True)
        shutil.rmtree(self.scratch, ignore_errors=True)
        end_with(status)

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtestloop(self, session: pytest.Session) -> bool | None:
        # After an error of the collection, pytest itself ends the session.
        if session.testsfailed:
            return None
        files: dict[object, list[pytest.Item]] = {}
        for item in chosen(session.items, self.pairs):
            files.setdefault(item.path, []).append(item)
        if not files:
            EVENTS.write("mesh: the file no longer has these tests; ")
            EVENTS.write("the names of their functions must be the same in every process\n")
            return True
        self.part.begin(session)
        if self.part.has_lines:
            self.reach.use_entered_lines(of_modules=False)
        is_copied = self.can_be_copied()
        self.reach.report()
        self.has_begun = True
        if is_copied:
            items = self.fork_for_each(list(files.values())[:COPIES_MAX])
        else:
            items = next(iter(files.values()))
            self.begin_section()
        self.reach.dates.begin_file(str(items[0].path))
        terminal: Any = self.config.pluginmanager.getplugin("terminalreporter")
        self.wanted = getattr(terminal, "reportchars", "")
        logging = self.config.pluginmanager.getplugin("logging-plugin")
        if not getattr(logging, "_log_cli_enabled", bool)():
            self.mute_terminal(self.patch)
        try:
            self.run_tests(session, items)
        finally:
            self.patch.undo()
            vars(self.config).pop("workerinput", None)
            self.part.end(self.config)
        return True

    def run_tests(self, session: pytest.Session, items: list[pytest.Item]) -> None:
        for item, following in zip(items, [*items[1:], None]):
            if self.part.has_lines and (code := getattr(getattr(item, "function", None), "__code__", None)):
                self.reach.use_lines(code)
            if hypothesis.is_seeded(item):
                self.reach.use_all()
            self.warnings.clear()
            self.config.hook.pytest_runtest_protocol(item=item, nextitem=following)
            if session.shouldfail:
                raise session.Failed(session.shouldfail)
            if session.shouldstop:
                raise session.Interrupted(session.shouldstop)

    def pytest_warning_recorded(self, warning_message: warnings.WarningMessage) -> None:
        # The listing has reported those of the collection.
        if self.has_begun:
            self.warn(warning_message)

    def pytest_runtest_logstart(self, nodeid: str) -> None:
        self.reports = []
        emit("begin", nodeid)

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        self.reports.append(report)
        self.has_failed |= report.failed

    def pytest_runtest_logfinish(self, nodeid: str) -> None:
        self.part.add(self.config, nodeid, self.reports)
        emit_end(self.reports, self.wanted)
