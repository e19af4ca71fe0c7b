"""Runs some tests after collecting all, as a worker of pytest-xdist does.

Each file runs in a copy of the process, so that it does not depend on what the tests of other files have used.
If the process cannot be copied, it runs all files itself.
"""

from __future__ import annotations

import gc
import os
import random
import shutil
import sys
import warnings
from collections import Counter
from collections.abc import Iterator, Sequence
from posix import times  # Tests replace the clocks of the module `time`.
from typing import Any

import pytest

from . import hypothesis
from .copies import Belongings, end_with, finish_threads_and_handlers
from .events import EVENTS, emit, emit_end, flush
from .inputs import look_at
from .parts import Part
from .reach import Reach
from .session import Session

#: Minimum number of tests that a command leaves to others. Fewer are not worth more starts.
RETURNED_MIN = 8

#: Seconds for the fixtures of a session above which further files share them, and so one process.
FIXTURES_S_MAX = 0.5

#: Maximum number of copies. The report of another member has at most 1000 sections.
COPIES_MAX = 900

#: Exit status of a copy that has ended regularly after a failed test.
HAS_FAILURES = 99


def function_of(name: str) -> tuple[str, str]:
    """Returns the id of a test without its parameters."""
    file, _, rest = name.partition("::")
    return file, rest.partition("[")[0]


class Shard(Session):
    def __init__(self, reach: Reach, mark: str, seat: str, pairs: Sequence[str]) -> None:
        super().__init__(reach)
        numbers, width, run, seconds = seat.split()
        # For each name, whether it is tied to the previous one.
        lanes: list[dict[str, bool]] = [{}]
        for file, name in zip(pairs[::2], pairs[1::2]):
            lanes += [{}] * (file == "|")
            lanes[-1][name] = file == "+"
        self.mark, self.lanes, self.patience = mark, list(zip(numbers.split(","), lanes)), float(seconds)
        self.worker = {"workercount": int(width), "testrunuid": run, "mainargv": sys.argv}
        needs_copies = sum(it not in ("", "+") for it in pairs[::2]) > 1
        self.belongings = Belongings(self.scratch) if needs_copies else None
        self.reports: list[pytest.TestReport] = []
        # By function: the tests that it no longer has, the reports of their stand-ins, and the number of those to come.
        self.renamed: dict[tuple[str, str], list[str]] = {}
        self.stand_ins: dict[tuple[str, str], list[pytest.TestReport]] = {}
        self.awaited: Counter[tuple[str, str]] = Counter()
        self.has_begun = self.has_failed = self.has_files = self.is_copy = self.ends_quickly = False
        self.fixtures_s, self.began, self.left = 0.0, 0.0, 0

    def run(self, arguments: list[str]) -> int:
        # The listing has compiled the modules.
        sys.dont_write_bytecode = True
        return self.main(arguments)

    def finish(self, status: int) -> int:
        if not self.has_begun:
            return status
        finish_threads_and_handlers()
        if self.part.is_wanted:
            emit("part", self.part.take(self.config))
        if self.part.has_lines:
            self.reach.use_entered_lines(of_modules=True)
        self.reach.report()
        if self.is_copy and self.fixtures_s > FIXTURES_S_MAX:
            os.makedirs(f"{self.scratch}/dear", exist_ok=True)
        if self.is_copy and self.has_failed and status == 1 and not self.config.getoption("maxfail"):
            status = HAS_FAILURES
        if self.ends_quickly:
            # Destroying the objects would copy all memory that the process shares.
            os._exit(status)
        return status

    @pytest.hookimpl(hookwrapper=True, tryfirst=True)
    def pytest_load_initial_conftests(self, early_config: pytest.Config) -> Iterator[None]:
        self.begin(early_config)
        number, self.names = self.fork_for_each_lane() if self.lanes[1:] else self.lanes[0]
        self.worker["workerid"] = f"gw{number}"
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
        if not self.lanes[1:]:
            random.setstate(state)
        return child

    def can_be_copied(self) -> bool:
        self.reach.is_copying = True
        answer = bool(self.belongings and self.belongings.are_none())
        self.belongings, self.reach.is_copying = None, False
        return answer

    def fork_for_each_lane(self) -> tuple[str, dict[str, bool]]:
        """Returns a lane in each new process. This one prints the output of those that succeed, and ends."""
        self.reach.report()
        look_at(self.mark, 0)
        children = []
        # mesh runs a lane without output again, by itself.
        for at, lane in enumerate(self.lanes if self.can_be_copied() else ()):
            os.mkdir(scratch := f"{self.scratch}/{at}")
            if not (child := self.fork()):
                with open(f"{scratch}.out", "ab") as output:
                    for stream in 1, 2, EVENTS.fileno():
                        os.dup2(output.fileno(), stream, inheritable=stream < 3)
                self.scratch = scratch
                return lane
            children.append(child)
        for at, child in enumerate(children):
            if not os.waitpid(child, 0)[1]:
                emit("lane", at)
                with open(f"{self.scratch}/{at}.out", "rb") as printed:
                    shutil.copyfileobj(printed, EVENTS.buffer)
                flush()
        shutil.rmtree(self.scratch, ignore_errors=True)
        os._exit(0)

    def select(self, items: list[pytest.Item]) -> list[pytest.Item]:
        # A parameter may have the time in its id. All other cases of its function then stand for that test.
        found = {item.nodeid for item in items}
        for name in self.names:
            if name not in found:
                self.renamed.setdefault(function_of(name), []).append(name)
        items = [it for it in items if it.nodeid in self.names or function_of(it.nodeid) in self.renamed]
        self.awaited.update(function_of(it.nodeid) for it in items if it.nodeid not in self.names)
        if not items:
            EVENTS.write("mesh: the file no longer has these tests; ")
            EVENTS.write("the names of their functions must be the same in every process\n")
        return items

    def should_return(self) -> bool:
        """Returns true if the tests that have not begun are better run by further commands."""
        return self.left >= RETURNED_MIN and times().elapsed > self.began + self.patience

    def begin_section(self) -> None:
        if not self.lanes[1:]:
            look_at(self.mark, 0)
        emit("file")

    def fork_for_each_file(self, items: list[pytest.Item]) -> list[pytest.Item]:
        """Returns the tests of a file in each new process, one after the other. This one ends."""
        files: dict[object, list[pytest.Item]] = {}
        for item in items:
            files.setdefault(item.path, []).append(item)
        groups, status = list(files.values()), 0
        for at, group in enumerate(groups):
            is_last = at in (len(groups) - 1, COPIES_MAX) or look_at(f"{self.scratch}/dear", 0)
            self.begin_section()
            if not (child := self.fork()):
                # The last one shows whether the modules can be destroyed, as the end of a plain session does.
                self.is_copy, self.ends_quickly = True, not is_last
                return [it for rest in groups[at:] for it in rest] if is_last else group
            end = os.waitstatus_to_exitcode(os.waitpid(child, 0)[1])
            status, self.left = 1 if end == HAS_FAILURES else end or status, self.left - len(group)
            if end not in (0, HAS_FAILURES):
                emit("aborted")
                break
            if is_last or self.should_return():
                break
            shutil.rmtree(f"{self.scratch}/cache", ignore_errors=True)
        shutil.rmtree(self.scratch, ignore_errors=True)
        end_with(status)

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtestloop(self, session: pytest.Session) -> bool | None:
        # After an error of the collection, pytest itself ends the session.
        if session.testsfailed:
            return None
        items = self.select(session.items)
        self.part.begin(session)
        if self.part.has_lines:
            self.reach.use_entered_lines(of_modules=False)
        is_copied = self.can_be_copied()
        self.reach.report()
        self.left, self.began, self.has_begun = len(items), times().elapsed, True
        if is_copied:
            items = self.fork_for_each_file(items)
        else:
            self.begin_section()
        self.has_files = len({it.path for it in items}) > 1
        terminal: Any = self.config.pluginmanager.getplugin("terminalreporter")
        self.wanted = getattr(terminal, "reportchars", "")
        logging = self.config.pluginmanager.getplugin("logging-plugin")
        if not getattr(logging, "_log_cli_enabled", bool)():
            self.mute_terminal(self.patch)
        try:
            self.run_tests(session, items)
        finally:
            self.patch.undo()
            self.reach.begin(0)
            vars(self.config).pop("workerinput", None)
            self.part.end(self.config)
        return True

    def run_tests(self, session: pytest.Session, items: list[pytest.Item]) -> None:
        for at, (item, following) in enumerate(zip(items, [*items[1:], None])):
            # A part describes all tests of its process, so that they only hold together.
            if not self.names.get(item.nodeid) and not self.part.is_wanted:
                self.reach.begin(at + 1)
                emit("step", at + 1)
            if self.part.has_lines and (code := getattr(getattr(item, "function", None), "__code__", None)):
                self.reach.use_lines(code)
            if hypothesis.is_seeded(item):
                self.reach.use_all()
            self.left -= 1
            if following and not self.names.get(following.nodeid) and not self.renamed and self.should_return():
                following = None
            self.warnings.clear()
            self.config.hook.pytest_runtest_protocol(item=item, nextitem=following)
            if session.shouldfail:
                raise session.Failed(session.shouldfail)
            if session.shouldstop:
                raise session.Interrupted(session.shouldstop)
            if not following:
                return

    @pytest.hookimpl(hookwrapper=True)
    def pytest_fixture_setup(self, fixturedef: Any) -> Iterator[None]:
        began = times().elapsed if fixturedef.scope == "session" else None
        yield
        self.fixtures_s += times().elapsed - began if began else 0

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtest_teardown(self, item: pytest.Item, nextitem: pytest.Item | None) -> None:
        # The fixtures that end here may be those of other files.
        if self.has_files and (not nextitem or nextitem.path.parent != item.path.parent):
            self.reach.begin(0)

    def pytest_warning_recorded(self, warning_message: warnings.WarningMessage) -> None:
        # The listing has reported those of the collection.
        if self.has_begun:
            self.warn(warning_message)

    def pytest_runtest_logstart(self, nodeid: str) -> None:
        self.reports = []
        if nodeid in self.names:
            emit("begin", nodeid)

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        self.reports.append(report)
        self.has_failed |= report.failed

    def pytest_runtest_logfinish(self, nodeid: str) -> None:
        if nodeid in self.names:
            self.part.add(self.config, nodeid, self.reports)
            return emit_end(self.reports, self.wanted)
        function = function_of(nodeid)
        self.stand_ins.setdefault(function, []).extend(self.reports)
        self.awaited[function] -= 1
        for name in () if self.awaited[function] else self.renamed[function]:
            emit("begin", name)
            emit_end(self.stand_ins[function])
