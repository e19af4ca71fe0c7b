"""Merges the reports and the coverage of several processes.

Each process returns a *part*. A last session collects the tests, and replays their reports instead of running them,
as the controller of pytest-xdist does. The plugins of that session write the files.
"""

from __future__ import annotations

import ast
import base64
import json
import os
import sys
import zlib
from typing import Any


def has_snapshots(session: Any) -> bool:
    """Returns true if tests use syrupy, which fails a session that leaves a snapshot unused."""
    names = (getattr(it, "fixturenames", ()) for it in session.items)
    return hasattr(session.config, "_syrupy") and any("snapshot" in it for it in names)


class Part:
    """What the tests of one process contribute."""

    def __init__(self, options: Any, scratch: str) -> None:
        """Must precede the start of pytest-cov."""
        self.reports: dict[str, list[Any]] = {}
        self.coverage = None
        if getattr(options, "cov_source", None) and not options.no_cov:
            self.coverage = os.environ["COVERAGE_FILE"] = f"{scratch}/coverage"
        #: True if it has line numbers, which an edit above them makes wrong.
        self.has_lines = bool(self.coverage or getattr(options, "xmlpath", None))
        self.is_wanted = self.has_lines or getattr(options, "durations", None) is not None
        self.has_snapshots = False

    def silence(self, config: Any) -> None:
        """Keeps the plugins of this session from writing reports, and from judging its coverage."""
        config.option.xmlpath = config.option.durations = None
        if self.coverage:
            plugin = config.pluginmanager.getplugin("_cov")
            plugin._should_report = bool
            # The last session looks for sources that never ran. Here, that would make their directories inputs.
            plugin.cov_controller.cov._post_save_work = bool

    def begin(self, session: Any) -> None:
        """Drops what the collection has covered. The last session collects too."""
        self.has_snapshots = has_snapshots(session)
        self.is_wanted |= self.has_snapshots
        if self.coverage:
            session.config.pluginmanager.getplugin("_cov").cov_controller.cov.get_data().erase()

    def end(self, config: Any) -> None:
        """Makes syrupy report on the tests that have run, as it does in a worker of pytest-xdist."""
        if self.has_snapshots:
            os.environ.setdefault("PYTEST_XDIST_WORKER", "gw0")
            config.workeroutput, own = {}, config._syrupy
            own._collected_items = {name: it for name, it in own._collected_items.items() if name in self.reports}
            own._selected_items = {name: it for name, it in own._selected_items.items() if name in self.reports}

    def add(self, config: Any, name: str, reports: list[Any]) -> None:
        if self.is_wanted:
            self.reports[name] = [config.hook.pytest_report_to_serializable(config=config, report=it) for it in reports]

    def take(self, config: Any) -> str:
        """Returns the part as text, after the end of the session."""
        measured = ""
        if self.coverage and os.path.exists(self.coverage):
            with open(self.coverage, "rb") as file:
                measured = base64.b64encode(file.read()).decode()
            os.unlink(self.coverage)
        snapshots = ascii(config.workeroutput.get("syrupy_report") if self.has_snapshots else None)
        text = json.dumps([self.reports, measured, snapshots], default=str)
        return base64.b64encode(zlib.compress(text.encode())).decode()


def replay(session: Any, path: str) -> None:
    """Passes the parts in a file to the plugins. It has the name, the part and the failure of each test."""
    with open(path, "rb") as file:
        packed, tests = json.load(file)
    config, parts = session.config, [json.loads(zlib.decompress(base64.b64decode(it))) for it in packed]
    for number, (_, measured, snapshots) in enumerate(parts):
        if used := ast.literal_eval(snapshots):
            config._syrupy.add_worker_report(used)
        if measured:
            # pytest-cov combines all files that begin with the name of its own, and removes them.
            name = config.pluginmanager.getplugin("_cov").cov_controller.combining_cov.config.data_file
            with open(f"{name}.mesh.{os.getpid()}.{number}", "wb") as target:
                target.write(base64.b64decode(measured))
    for name, number, failure in tests:
        stored = [] if number is None else parts[number][0].get(name, [])
        reports = [config.hook.pytest_report_from_serializable(config=config, data=with_tuples(it)) for it in stored]
        if not reports or (failure is not None and not any(it.failed for it in reports)):
            reports = reports_without_process(name, failure)
        place = {"nodeid": reports[0].nodeid, "location": reports[0].location}
        config.hook.pytest_runtest_logstart(**place)
        for report in reports:
            config.hook.pytest_runtest_logreport(report=report)
        config.hook.pytest_runtest_logfinish(**place)


def with_tuples(report: dict[str, Any]) -> dict[str, Any]:
    """Restores those tuples of a report that pytest tells from lists."""
    return {
        name: tuple(it) if name in ("location", "longrepr") and type(it) is list else it for name, it in report.items()
    }


def reports_without_process(name: str, failure: str | None) -> list[Any]:
    """Returns the reports of a test whose process has crashed."""
    new, place = sys.modules["pytest"].TestReport, (name.partition("::")[0], None, name)
    outcome = "passed" if failure is None else "failed"
    return [new(name, place, {}, outcome, failure, "call"), new(name, place, {}, "passed", None, "teardown")]
