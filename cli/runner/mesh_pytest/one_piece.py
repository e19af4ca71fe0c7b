"""Finds the reasons why tests cannot be divided among sessions."""

from __future__ import annotations

import os
from collections.abc import Iterator
from typing import Any

import pytest

from .inputs import is_of_installation
from .parts import has_snapshots

#: Hooks with which a plugin can report on all tests, or change the exit status.
REPORTING_HOOKS = (
    "sessionfinish",
    "terminal_summary",
    "runtestloop",
    "runtest_logreport",
    "runtest_logfinish",
    "unconfigure",
)

#: Plugins that have such hooks in every session, and the options without which they report nothing.
QUIET_PLUGINS = {
    "_hypothesis_pytestplugin": ["hypothesis_show_statistics"],
    "pytest_benchmark": [f"benchmark_{it}" for it in ("json", "save", "autosave", "histogram", "compare", "only")],
    "pytest_rerunfailures": [],
    "syrupy": ["update_snapshots", "update_new_snapshots_only"],
    "xdist": [],
}

#: Options of pytest itself that concern the whole session.
SESSION_OPTIONS = {
    "log_file": "--log-file asks for a report",
    "pastebin": "--pastebin asks for a report",
    "continue_on_collection_errors": "with --continue-on-collection-errors, only pytest knows all errors",
}

#: Limits of pytest and its plugins for the sum of all tests. Each is an option, a key of the configuration, or both.
SESSION_LIMITS = ("max_warnings", "session_timeout", "max_suite_reruns")

#: Names by which a hook tells the controller of pytest-xdist from its workers.
ROLE_NAMES = {
    "workerinput",
    "is_xdist_worker",
    "is_xdist_controller",
    "is_xdist_master",
    "get_xdist_worker_id",
    "PYTEST_XDIST_WORKER",
}


def report_of(session: pytest.Session, options: dict[str, Any]) -> str | None:
    """Returns the reason for a last session that merges the reports of the others, if there is one."""
    if options.get("cov_source") and not options.get("no_cov"):
        return "it measures coverage"
    if options.get("xmlpath"):
        return "--junitxml asks for a report"
    if options.get("durations") is not None:
        return "--durations asks for a report"
    return "syrupy looks for unused snapshots" if has_snapshots(session) else None


def is_set(config: pytest.Config, name: str) -> bool:
    if config.getoption(name, None) is not None:
        return True
    try:
        return config.getini(name) not in (None, "")
    except ValueError:
        return False


def reasons_for_one_piece(session: pytest.Session, has_workers: bool, has_junit: bool) -> Iterator[str]:
    """Yields the reasons why only one session for all tests gives the reports and verdicts of pytest itself."""
    config = session.config
    options, manager = vars(config.option), config.pluginmanager
    yield from (reason for option, reason in SESSION_OPTIONS.items() if options.get(option))
    yield from (f"{it} is a limit for all of them" for it in SESSION_LIMITS if is_set(config, it))
    if manager.has_plugin("logging") and config.getini("log_file"):
        yield "log_file asks for a report"
    if options.get("lf") and options.get("last_failed_no_failures") == "none":
        yield "--last-failed-no-failures needs the cache of pytest"
    cov = manager.getplugin("_cov")
    if os.environ.get("COVERAGE_PROCESS_START") or cov and not hasattr(cov, "_should_report"):
        yield "it measures coverage"
    if any(
        {"record_xml_attribute", "record_testsuite_property"}.intersection(getattr(it, "fixturenames", ()))
        for it in session.items
        if has_junit
    ):
        yield "a test writes to the report of --junitxml"
    if any(mark.name in ("dependency", "depends") for item in session.items for mark in item.iter_markers()):
        yield "a test is skipped unless others have passed in its session"
    if has_snapshots(session) and not hasattr(vars(config)["_syrupy"], "add_worker_report"):
        yield "this version of syrupy finds unused snapshots only in one session"
    installed = [plugin for plugin, _ in manager.list_plugin_distinfo()]
    for name in REPORTING_HOOKS:
        for hook in getattr(config.hook, f"pytest_{name}").get_hookimpls():
            module = str(getattr(hook.function, "__module__", "")).partition(".")[0]
            # An installed plugin cleans up in every session. For a report, it registers further hooks.
            is_cleanup = name == "unconfigure" and any(hook.plugin is it for it in installed)
            is_quiet = module in QUIET_PLUGINS and not any(map(options.get, QUIET_PLUGINS[module]))
            if not (module in ("_pytest", "pytest_cov") or is_cleanup or is_quiet):
                owner = os.path.relpath(hook.plugin_name) if hook.plugin_name.endswith("conftest.py") else module
                yield f"{owner} may report on all of them (pytest_{name})"
    for name in ("configure", "sessionstart", "configure_node") if has_workers else ():
        for hook in getattr(config.hook, f"pytest_{name}").get_hookimpls():
            is_own = not is_of_installation(
                getattr(getattr(hook.function, "__code__", None), "co_filename", "/lib/python")
            )
            if is_own and (name == "configure_node" or ROLE_NAMES & names_in(hook.function)):
                file = os.path.relpath(hook.function.__code__.co_filename)
                yield f"{file} needs the controller of pytest-xdist (pytest_{name})"


def names_in(function: Any) -> set[str]:
    """Returns the names and texts in a function, and in the functions that it calls by name."""
    called = (getattr(function.__globals__.get(name), "__code__", None) for name in function.__code__.co_names)
    return {
        it
        for code in (function.__code__, *called)
        if code
        for it in code.co_names + code.co_consts
        if isinstance(it, str)
    }
