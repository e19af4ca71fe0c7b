"""Lists or runs tests for `mesh test`: python -c THIS MARK COUNT [FILE NAME]… ARGUMENT…

With a COUNT of 0, lists the tests. Otherwise, each file runs in a copy of this process, so that its tests depend only
on the modules that they import themselves. Events are lines of JSON after a record separator (RFC 7464). Further
lines of a FILE are other directories whose conftest.py it needs.

With --one-piece=SECONDS in place of MARK, one ordinary session runs the tests, and all of them with a COUNT of 0.
SECONDS is the time limit of each test, or 0.
"""

import sys

# As with the program `pytest`, the working directory is not searched for modules.
if sys.path[:1] == [""]:
    del sys.path[0]

import gc
import json
import os
import pathlib
import shutil
import signal
import tempfile

# All that the import creates stays in use.
gc.disable()
import pytest

gc.freeze()
gc.enable()

# pytest redirects the standard streams.
EVENTS = os.fdopen(os.dup(1), "w", buffering=1)

#: Thresholds of the garbage collector while modules are imported, which leaves little garbage.
WHILE_COLLECTING = (200_000, 10, 10)

#: Hooks with which a plugin can report on all tests, or change the exit status.
REPORTING_HOOKS = ("sessionfinish", "terminal_summary", "runtestloop", "runtest_logreport", "runtest_logfinish", "unconfigure")

#: Plugins that have such hooks in every session, and the options without which they report nothing.
QUIET_PLUGINS = {
    "_hypothesis_pytestplugin": ["hypothesis_show_statistics"],
    "pytest_benchmark": [f"benchmark_{it}" for it in ("json", "save", "autosave", "histogram", "compare", "only")],
    "pytest_rerunfailures": [],
    "xdist": [],
}

#: Options of pytest itself that concern the whole session.
SESSION_OPTIONS = {
    "xmlpath": "--junitxml asks for a report",
    "log_file": "--log-file asks for a report",
    "pastebin": "--pastebin asks for a report",
    "continue_on_collection_errors": "with --continue-on-collection-errors, only pytest knows all errors",
}

# Tests may look for the file of the main program.
__file__ = os.path.join(os.path.dirname(pytest.__file__), "__main__.py")


def emit(event, value):
    sys.stdout.flush()
    print("\x1e" + json.dumps({event: value}), file=EVENTS)


class Plugin:
    def __init__(self, scratch):
        self.scratch = scratch

    @pytest.hookimpl(hookwrapper=True)
    def pytest_cmdline_main(self, config):
        # The usual directories are shared with other runs, which would change the inputs of this one.
        config.option.basetemp = os.path.join(self.scratch, "tmp")
        if hasattr(config.option, "numprocesses"):
            config.option.numprocesses = 0
        yield

    @pytest.hookimpl(hookwrapper=True)
    def pytest_make_collect_report(self):
        usual = gc.get_threshold()
        gc.set_threshold(*WHILE_COLLECTING)
        yield
        if gc.get_threshold()[0] == WHILE_COLLECTING[0]:
            gc.set_threshold(*usual)


def reasons_for_one_piece(session):
    """Yields the reasons why only one session for all tests gives the reports and verdicts of pytest itself."""
    config = session.config
    options, manager = vars(config.option), config.pluginmanager
    yield from (reason for option, reason in SESSION_OPTIONS.items() if options.get(option))
    if manager.has_plugin("logging") and config.getini("log_file"):
        yield "log_file asks for a report"
    if options.get("durations") is not None:
        yield "--durations asks for a report"
    if options.get("lf") and options.get("last_failed_no_failures") == "none":
        yield "--last-failed-no-failures needs the cache of pytest"
    if options.get("cov_source") and not options.get("no_cov") or os.environ.get("COVERAGE_PROCESS_START"):
        yield "it measures coverage"
    if any(mark.name in ("dependency", "depends") for item in session.items for mark in item.iter_markers()):
        yield "a test is skipped unless others have passed in its session"
    installed = [plugin for plugin, _ in manager.list_plugin_distinfo()]
    for name in REPORTING_HOOKS:
        for hook in getattr(config.hook, f"pytest_{name}").get_hookimpls():
            module = str(getattr(hook.function, "__module__", "")).partition(".")[0]
            # An installed plugin cleans up in every session. For a report, it registers further hooks.
            is_cleanup = name == "unconfigure" and any(hook.plugin is it for it in installed)
            is_quiet = module in QUIET_PLUGINS and not any(map(options.get, QUIET_PLUGINS[module]))
            is_off = module == "pytest_cov" and options.get("no_cov")
            if not (module == "_pytest" or is_cleanup or is_quiet or is_off):
                owner = os.path.relpath(hook.plugin_name) if hook.plugin_name.endswith("conftest.py") else module
                yield f"{owner} may report on all of them (pytest_{name})"


class Lister(Plugin):
    @pytest.hookimpl(tryfirst=True, specname="pytest_configure")
    def pytest_configure_first(self, config):
        # This session would write a report without tests and without failures.
        self.had_junit, config.option.xmlpath = bool(getattr(config.option, "xmlpath", None)), None

    @pytest.hookimpl(trylast=True)
    def pytest_configure(self, config):
        options = vars(config.option)
        if {"--co", "--collect-only", "--collectonly"}.intersection(sys.argv):
            raise pytest.UsageError("instead of --collect-only, use mesh test --list")
        if options.get("setuponly") or options.get("setupplan"):
            raise pytest.UsageError("--setup-only and --setup-plan run no tests: use them with pytest itself")

    def pytest_collectreport(self, report):
        name = report.longreprtext.partition("No module named '")[2].partition("'")[0]
        if name and (os.path.isdir(name) or os.path.exists(f"{name}.py")):
            print("hint: to find modules here, as `python3 -m pytest` does, add `-- -o pythonpath=.`", file=EVENTS)

    def pytest_collection_finish(self, session):
        if reason := SESSION_OPTIONS["xmlpath"] if self.had_junit else next(reasons_for_one_piece(session), None):
            emit("one_piece", reason)
        shared = {owner for item in session.items for owner in fixture_owners(item)}
        # With these hooks, a conftest.py also affects the tests of other directories.
        hooks = (getattr(session.config.hook, f"pytest_{name}") for name in ("collection_modifyitems", "configure"))
        plugins = {pathlib.Path(hook.plugin_name) for caller in hooks for hook in caller.get_hookimpls()}
        places = sorted(plugin.parent for plugin in plugins if plugin.name == "conftest.py")
        previous = set()
        for item in session.items:
            owners = shared.intersection(item.listchain())
            file = "\n".join(map(str, [item.path, *(place for place in places if place not in item.path.parents)]))
            emit("test", {"name": item.nodeid, "file": file, "is_tied": bool(owners & previous)})
            previous = owners


def fixture_owners(item):
    """Yields the class or the file of a test if its fixtures may live longer than the test."""
    info = getattr(item, "_fixtureinfo", None)
    fixtures = [fixture for *_, fixture in getattr(info, "name2fixturedefs", {}).values()]
    own = (it for it in fixtures if not str(getattr(it.func, "__module__", "")).startswith("_pytest."))
    # `request.getfixturevalue` gives any fixture.
    if info and any("request" in user.argnames for user in [info, *own]):
        yield item.getparent(pytest.File)
    for fixture in fixtures:
        if fixture.scope != "function" and fixture.argname not in ("tmp_path_factory", "pytestconfig"):
            yield fixture.scope == "class" and item.getparent(pytest.Class) or item.getparent(pytest.File)


class Reporter(Plugin):
    def __init__(self, scratch, mark, files):
        super().__init__(scratch)
        self.mark, self.files, self.reports = mark, files, []

    @pytest.hookimpl(hookwrapper=True, tryfirst=True)
    def pytest_load_initial_conftests(self, early_config):
        # The files share the loading of plugins. A conftest.py may start threads, or create files that it removes at exit.
        file, self.names = self.fork_for_each_file()
        self.file, *places = file.split("\n")
        # pytest searches all directories named `test*` for a conftest.py. If it looked at the other files of that
        # name, this one would depend on them.
        self.patch, is_dir = pytest.MonkeyPatch(), pathlib.Path.is_dir
        self.patch.setattr(pathlib.Path, "is_dir", lambda path, **how: path.suffix != ".py" and is_dir(path, **how))
        yield
        if places:
            early_config.known_args_namespace.file_or_dir = places
            early_config.pytest_load_initial_conftests(early_config)

    def fork_for_each_file(self):
        """Returns a file and its tests in each new process, one after the other. Ends this one."""
        # Otherwise, the collector of each process would go through all objects, and so copy their memory.
        gc.freeze()
        for file in self.files.items():
            os.path.exists(self.mark)
            emit("file", None)
            if not (child := os.fork()):
                return file
            if status := os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]):
                # mesh shows the failure, and runs the other files with another command.
                break
            shutil.rmtree(f"{self.scratch}/cache", ignore_errors=True)
        shutil.rmtree(self.scratch, ignore_errors=True)
        if status < 0:
            os.kill(os.getpid(), -status)
        os._exit(status)

    @pytest.hookimpl(tryfirst=True)
    def pytest_collection(self, session):
        self.patch.undo()
        session.config.args[:] = [self.file]

    @pytest.hookimpl(tryfirst=True)
    def pytest_ignore_collect(self, collection_path):
        # Otherwise, pytest looks at each file beside this one.
        return not (self.file + "/").startswith(f"{collection_path}/")

    def pytest_collectstart(self, collector):
        # Collecting a class takes about as long as running its tests, if these are short.
        if isinstance(collector, pytest.Class) and self.lacks_tests(collector):
            collector.collect = list

    def lacks_tests(self, collector):
        """Returns true if no test of this process is in a class. A plugin may rename tests, so all must be in its file."""
        own, file = f"{collector.nodeid}::", f"{collector.getparent(pytest.File).nodeid}::"
        return all(name.startswith(file) and not name.startswith(own) for name in self.names)

    @pytest.hookimpl(trylast=True)
    def pytest_collection_modifyitems(self, items):
        items[:] = [item for item in items if item.nodeid in self.names]
        if not items:
            print("mesh: the file no longer has these tests; their ids must be the same in every process", file=EVENTS)

    def pytest_runtest_logstart(self, nodeid):
        self.reports = []
        emit("begin", nodeid)

    def pytest_runtest_logreport(self, report):
        self.reports.append(report)

    def pytest_runtest_logfinish(self):
        emit_end(self.reports)


def emit_end(reports):
    failures = [report.longreprtext + "\n" for report in reports if report.failed]
    captured = [f"--- {title}\n{text}" for report in reports[-1:] for title, text in report.sections]
    # A subtest that is skipped has a context, and says nothing about its test.
    is_skipped = any(report.skipped and not hasattr(report, "context") for report in reports)
    verdict = "failed" if failures else "skipped" if is_skipped else "passed"
    seconds = sum(report.duration for report in reports)
    emit("end", [verdict, seconds, "".join(failures + captured) if failures else ""])


class Observer:
    """Reports the tests of an ordinary session. With pytest-xdist, several run at the same time."""

    def __init__(self, names, seconds):
        self.names, self.seconds, self.reports = names, seconds, {}

    @pytest.hookimpl(hookwrapper=True)
    def pytest_cmdline_main(self, config):
        # Other processes would not have this plugin.
        if (self.names or self.seconds) and hasattr(config.option, "numprocesses"):
            config.option.numprocesses = 0
        yield

    @pytest.hookimpl(trylast=True)
    def pytest_collection_modifyitems(self, items):
        if self.names:
            items[:] = [item for item in items if item.nodeid in self.names]

    def pytest_collectreport(self, report):
        if report.failed:
            emit("broken", [report.nodeid, report.longreprtext])

    def pytest_runtest_logstart(self, nodeid):
        emit("begin", nodeid)

    @pytest.hookimpl(hookwrapper=True)
    def pytest_runtest_call(self):
        if self.seconds:
            usual = signal.signal(signal.SIGALRM, lambda *_: pytest.fail("mesh: timed out"))
            signal.setitimer(signal.ITIMER_REAL, self.seconds)
        yield
        if self.seconds:
            signal.setitimer(signal.ITIMER_REAL, 0)
            signal.signal(signal.SIGALRM, usual or signal.SIG_DFL)

    def pytest_runtest_logreport(self, report):
        self.reports.setdefault(report.nodeid, []).append(report)

    def pytest_runtest_logfinish(self, nodeid):
        emit("begin", nodeid)
        emit_end(self.reports.pop(nodeid, []))


def run_pytest(arguments, plugin, *more):
    scratch, owner = tempfile.mkdtemp(prefix="mesh-pytest-"), os.getpid()
    try:
        return int(pytest.main([*arguments, "-q", "-o", f"cache_dir={scratch}/cache"], [plugin(scratch, *more)]))
    finally:
        if os.getpid() == owner:
            shutil.rmtree(scratch, ignore_errors=True)


def main(mark, count, *rest):
    pairs, arguments = rest[: 2 * int(count)], rest[2 * int(count) :]
    sys.argv = [__file__, *arguments]
    if mark.startswith("--one-piece="):
        return int(pytest.main(list(arguments), [Observer(set(pairs[1::2]), float(mark.partition("=")[2]))]))
    if not pairs:
        # Rewriting the assertions takes most of the time, and is only of use if the result is kept.
        plain = ["--assert=plain"] * sys.dont_write_bytecode
        status = run_pytest([*arguments, "--collect-only", "-qq", *plain], Lister)
        return 0 if status == pytest.ExitCode.NO_TESTS_COLLECTED else status
    # The listing has compiled the modules.
    sys.dont_write_bytecode = True
    files = {}
    for file, name in zip(pairs[::2], pairs[1::2]):
        files.setdefault(file, set()).add(name)
    return run_pytest(arguments, Reporter, mark, files)


sys.exit(main(*sys.argv[1:]))
