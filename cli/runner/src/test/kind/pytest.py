"""Lists or runs tests for `mesh test`: python -c THIS MARK SEAT COUNT [FILE NAME]… ARGUMENT…

With a COUNT of 0, lists the tests. Otherwise, each file runs in a copy of this process, so that its tests depend only
on the modules that they import themselves, or that most of the files do. Events are lines of JSON after a record separator (RFC 7464). A second
line of a FILE has the `Surroundings` that other files create for it. An empty FILE is the previous one, and so is `+`,
for a test that is tied to the previous one, and `|`, for the first test of another lane. Lanes run at the same time.
SEAT has the number of each lane among all that run at once, their maximum, the id of the run, and the seconds after
which a lane leaves its other tests to further commands.

With --one-piece=SECONDS in place of MARK, one ordinary session runs the tests, and all of them with a COUNT of 0.
SECONDS is the time limit of each test, or 0. With --merge=FILE, it runs none, and writes the reports of the parts in FILE.
"""

import atexit
import contextlib
import dis
import gc
import importlib.machinery
import importlib.metadata
import importlib.util
import json
import marshal
import os
import pathlib
import random
import shutil
import signal
import sys
import tempfile
import threading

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
    "log_file": "--log-file asks for a report",
    "pastebin": "--pastebin asks for a report",
    "continue_on_collection_errors": "with --continue-on-collection-errors, only pytest knows all errors",
}

#: Minimum number of tests that a command leaves to others. Fewer are not worth more starts.
RETURNED_MIN = 8

#: Time after which a command with a shared start leaves tests to others, in such starts.
STARTS = 10

#: Exit status of a process whose tests lack a module that other files of tests may import.
NEEDS_OTHERS = 99

#: Number of directories that collecting may add to `sys.path` before those with nothing but tests are left out.
DIRECTORIES_MAX = 16

#: Names by which a hook tells the controller of pytest-xdist from its workers.
ROLE_NAMES = {"workerinput", "is_xdist_worker", "is_xdist_controller", "is_xdist_master", "get_xdist_worker_id", "PYTEST_XDIST_WORKER"}

# Tests may look for the file of the main program.
__file__ = os.path.join(os.path.dirname(pytest.__file__), "__main__.py")


def emit(event, value):
    sys.stdout.flush()
    print("\x1e" + json.dumps({event: value}), file=EVENTS)


class Plugin:
    ends_quickly, part = False, None

    def end(self):
        pass

    def __init__(self, scratch):
        self.scratch = scratch

    def pytest_addoption(self, parser):
        # mesh sets it, also if the plugin that declares it is off.
        parser.addini("cache_dir", "directory of the cache")

    @pytest.hookimpl(hookwrapper=True)
    def pytest_cmdline_main(self, config):
        # The usual directories are shared with other runs, which would change the inputs of this one.
        config.option.basetemp = os.path.join(self.scratch, "tmp")
        self.is_serial = getattr(config.option, "numprocesses", None) in (0, 1)
        self.division = getattr(config.option, "dist", "no")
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


def report_of(options, has_junit):
    """Returns the reason for a last session that merges the reports of the others, if there is one."""
    if options.get("cov_source") and not options.get("no_cov"):
        return "it measures coverage"
    return "--junitxml asks for a report" if has_junit else options.get("durations") is not None and "--durations asks for a report"


def reasons_for_one_piece(session, has_workers, has_junit):
    """Yields the reasons why only one session for all tests gives the reports and verdicts of pytest itself."""
    config = session.config
    options, manager = vars(config.option), config.pluginmanager
    yield from (reason for option, reason in SESSION_OPTIONS.items() if options.get(option))
    if manager.has_plugin("logging") and config.getini("log_file"):
        yield "log_file asks for a report"
    if options.get("lf") and options.get("last_failed_no_failures") == "none":
        yield "--last-failed-no-failures needs the cache of pytest"
    cov = manager.getplugin("_cov")
    if os.environ.get("COVERAGE_PROCESS_START") or cov and not hasattr(cov, "_should_report"):
        yield "it measures coverage"
    if any({"record_xml_attribute", "record_testsuite_property"}.intersection(getattr(it, "fixturenames", ())) for it in session.items if has_junit):
        yield "a test writes to the report of --junitxml"
    if any(mark.name in ("dependency", "depends") for item in session.items for mark in item.iter_markers()):
        yield "a test is skipped unless others have passed in its session"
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
            is_own = not is_of_installation(getattr(getattr(hook.function, "__code__", None), "co_filename", "/lib/python"))
            if is_own and (name == "configure_node" or ROLE_NAMES & names_in(hook.function)):
                yield f"{os.path.relpath(hook.function.__code__.co_filename)} needs the controller of pytest-xdist (pytest_{name})"


def names_in(function):
    """Returns the names and texts in a function, and in the functions that it calls by name."""
    called = (getattr(function.__globals__.get(name), "__code__", None) for name in function.__code__.co_names)
    return {it for code in (function.__code__, *called) if code for it in code.co_names + code.co_consts if isinstance(it, str)}


def has_workers(config, options):
    return config.pluginmanager.has_plugin("xdist") and getattr(options, "numprocesses", None) != 0


class Surroundings:
    """What the collection of other files adds to the search for modules.

    `before` and `after` are the directories in front of and behind the first `sys.path`, when the file is collected
    and when tests run. `packages` are those that the import mode `importlib` has loaded, with their directories.
    `places` are directories whose conftest.py affects all tests. `imports` may be loaded before the file, but only
    after the nearest conftest.py that may prepare them, which is `levels` directories above the file. `neighbours`
    are the files that change shared modules, before and after it.
    """

    def __init__(self, before=((), ()), after=((), ()), packages=(), places=(), imports=None, levels=None, neighbours=((), ())):
        self.before, self.after, self.packages, self.places = before, after, dict(packages), places
        self.imports, self.levels, self.neighbours = imports, levels, neighbours

    def find_spec(self, name, path=None, target=None):
        return importlib.machinery.PathFinder.find_spec(name, [self.packages[name]]) if name in self.packages else None

    @staticmethod
    def arrange(front, back):
        sys.path[:] = [*front, *(it for it in sys.path if it not in front and it not in back), *back]


class Lister(Plugin):
    def __init__(self, scratch):
        super().__init__(scratch)
        self.first_path, self.paths, self.roots = list(sys.path), {}, {}
        # Each conftest.py and the collector of each file of tests, in the order of their imports.
        self.imported, self.changes = {}, ImportChanges()

    def pytest_plugin_registered(self, plugin):
        if isinstance(plugin, type(sys)) and str(vars(plugin).get("__file__")).endswith("/conftest.py"):
            self.imported[pathlib.Path(plugin.__file__)] = plugin

    @pytest.hookimpl(hookwrapper=True, tryfirst=True)
    def pytest_load_initial_conftests(self, early_config):
        self.has_workers = has_workers(early_config, early_config.known_args_namespace)
        self.unused = Part(early_config.known_args_namespace, self.scratch)
        yield

    def pytest_collectstart(self, collector):
        if isinstance(collector, pytest.File):
            self.paths.setdefault(collector.path, list(sys.path))
            if type(collector) is pytest.Module:
                self.imported.setdefault(collector.path, collector)
            if collector.config.getoption("importmode") == "importlib":
                top = collector.path
                while top.with_name("__init__.py").exists():
                    top = top.parent
                self.roots.setdefault(top.stem, (str(top.parent), collector.path))

    def surroundings(self, files, places, preparing):
        """Yields the second line of each of these files, which are given with their modules."""
        added = [it for it in dict.fromkeys(sys.path) if it not in self.first_path]
        idle = {it for it in added if has_only_tests(it, files)} if len(added) > DIRECTORIES_MAX else set()

        def additions(path, own):
            middle = max((at for at, it in enumerate(path) if it in self.first_path[-1:]), default=0)
            new = lambda part: [str(it) for it in dict.fromkeys(part) if it not in self.first_path and (it not in idle or it == own)]
            return [new(path[:middle]), new(path[middle:])]

        loaded = {name: (root, first) for name, (root, first) in self.roots.items() if name in sys.modules}
        order = {path: at for at, path in enumerate(self.imported)}
        modules = {path: vars(it).get("_obj") if type(it) is pytest.Module else it for path, it in self.imported.items()}
        changing = {path: [] if path in self.changes.files else packages_changed_by(it) for path, it in modules.items()}
        changing = {path: it for path, it in changing.items() if it is not None}
        for file in files:
            others = [it for it in changing if it != file and not (it.name == "conftest.py" and it.parent in file.parents)]
            earlier = [it for it in others if order[it] < order.get(file, 0)]
            own, imports = str(file.parent), beginning_of(files[file])[0]
            found = {
                "before": additions(self.paths.get(file, []), None),
                "after": additions(sys.path, own),
                "packages": {name: root for name, (root, first) in loaded.items() if first not in files or name != first.stem},
                "places": [str(place) for place in places if place not in file.parents],
                "imports": None if imports is None else {name: is_installed(name) for name in imports},
                "levels": next((at for at, it in enumerate(file.parents) if it in preparing), None),
                "neighbours": [[(str(it), changing[it]) for it in part] for part in (earlier, others[len(earlier) :])],
            }
            yield json.dumps(found, ensure_ascii=not str(file).isprintable())

    @pytest.hookimpl(tryfirst=True, specname="pytest_configure")
    def pytest_configure_first(self, config):
        # This session would write a report without tests and without failures.
        self.options = dict(vars(config.option))
        self.had_junit = bool(self.options.get("xmlpath"))
        self.unused.silence(config)

    @pytest.hookimpl(trylast=True)
    def pytest_configure(self, config):
        options = vars(config.option)
        if {"--co", "--collect-only", "--collectonly"}.intersection(sys.argv):
            raise pytest.UsageError("instead of --collect-only, use mesh test --list")
        if options.get("setuponly") or options.get("setupplan"):
            raise pytest.UsageError("--setup-only and --setup-plan run no tests: use them with pytest itself")

    @pytest.hookimpl(tryfirst=True)
    def pytest_ignore_collect(self, collection_path):
        # Each run replaces its reports. A look at one would make the next run list the tests again.
        is_of_coverage = collection_path.name in (".coverage", "coverage.json", "coverage.lcov", "coverage.xml")
        return is_of_coverage or self.had_junit and str(collection_path) == os.path.abspath(self.options["xmlpath"]) or None

    def pytest_collectreport(self, report):
        name = report.longreprtext.partition("No module named '")[2].partition("'")[0]
        if name and (os.path.isdir(name) or os.path.exists(f"{name}.py")):
            print("hint: to find modules here, as `python3 -m pytest` does, add `-- -o pythonpath=.`", file=EVENTS)

    def pytest_collection_finish(self, session):
        if reason := next(reasons_for_one_piece(session, self.has_workers, self.had_junit), None):
            emit("one_piece", reason)
        elif reason := report_of(self.options, self.had_junit):
            emit("one_piece", reason)
            emit("mergeable", None)
        shared = {owner for item in session.items for owner in fixture_owners(item)}
        # With these hooks, a conftest.py also affects the tests of other directories.
        hooks = (getattr(session.config.hook, f"pytest_{name}") for name in ("collection_modifyitems", "configure"))
        plugins = {pathlib.Path(hook.plugin_name) for caller in hooks for hook in caller.get_hookimpls()}
        places = sorted(plugin.parent for plugin in plugins if plugin.name == "conftest.py")
        files = {item.path: item.getparent(pytest.Module) for item in session.items}
        # Other collectors, such as that of doctests, may not have imported their files.
        files = {path: node.obj if type(node) is pytest.Module else None for path, node in files.items()}
        conftests = (it for name, it in session.config.pluginmanager.list_name_plugin() if name.endswith("conftest.py") and it)
        preparing = {pathlib.Path(it.__file__).parent for it in conftests if beginning_of(it)[1]}
        lines = dict(zip(files, self.surroundings(files, places, preparing)))
        previous, previous_path = set(), None
        for item in session.items:
            owners = shared.intersection(item.listchain())
            groups = [f"xdist_group {(mark.args or [mark.kwargs.get('name')])[0]}" for mark in item.iter_markers("xdist_group")]
            if groups or self.division in ("loadfile", "loadscope"):
                owners.add(self.division == "loadscope" and item.getparent(pytest.Class) or item.getparent(pytest.File))
            file = None if item.path == previous_path else f"{item.path}\n{lines[item.path]}"
            locks = ["pytest"] * self.is_serial + groups
            emit("test", {"name": item.nodeid, "file": file, "is_tied": bool(owners & previous), "locks": locks})
            previous, previous_path = owners, item.path


def may_use_request(function):
    """Returns false for a fixture that takes `request`, and never mentions it."""
    code = getattr(function, "__code__", None)
    is_plain = code and "request" in code.co_varnames and "locals" not in code.co_names
    return not is_plain or any("request" in step.argrepr for step in dis.get_instructions(code))


def fixture_owners(item):
    """Yields the class or the file of a test if its fixtures may live longer than the test."""
    info = getattr(item, "_fixtureinfo", None)
    fixtures = [fixture for *_, fixture in getattr(info, "name2fixturedefs", {}).values()]
    own = (it for it in fixtures if not str(getattr(it.func, "__module__", "")).startswith("_pytest."))
    # In a team, one test that depends on its path would otherwise make all of its file run.
    own = (it for it in own if "MESH_PROJECT_ROOT" not in os.environ or may_use_request(it.func))
    # `request.getfixturevalue` gives any fixture.
    if info and any("request" in user.argnames for user in [info, *own]):
        yield item.getparent(pytest.File)
    for fixture in fixtures:
        if fixture.scope != "function" and fixture.argname not in ("tmp_path_factory", "pytestconfig"):
            yield fixture.scope == "class" and item.getparent(pytest.Class) or item.getparent(pytest.File)


class Reporter(Plugin):
    def __init__(self, scratch, mark, seat, lanes):
        super().__init__(scratch)
        numbers, width, run, seconds = seat.split()
        self.mark, self.lanes, self.reports = mark, list(zip(numbers.split(","), lanes)), []
        self.worker = {"workercount": int(width), "testrunuid": run, "mainargv": sys.argv}
        # Tests replace the clocks of the module `time`.
        self.clock, self.patience = posix.times, float(seconds)
        # By function: the tests that it no longer has; the reports of their stand-ins, and the number of those to come.
        self.renamed, self.stand_ins = {}, {}
        self.has_begun = self.has_returned = self.collects_all = self.needs_others = False
        # In the process that starts for several files: those, and what its start leaves.
        self.sharing, self.effects = [], None

    @pytest.hookimpl(hookwrapper=True, tryfirst=True)
    def pytest_load_initial_conftests(self, early_config):
        self.has_workers = has_workers(early_config, early_config.known_args_namespace)
        # Otherwise, the collector of each process would go through all objects, and so copy their memory.
        gc.freeze()
        number, self.files = self.fork_for_each_lane() if self.lanes[1:] else self.lanes[0]
        self.worker["workerid"], self.left = f"gw{number}", sum(map(len, self.files.values()))
        if self.has_workers:
            variables = {"WORKER": "workerid", "WORKER_COUNT": "workercount", "TESTRUNUID": "testrunuid"}
            os.environ.update({f"PYTEST_XDIST_{name}": str(self.worker[key]) for name, key in variables.items()})
        self.part = Part(early_config.known_args_namespace, self.scratch)
        self.fork_for_files()
        if self.surroundings.packages:
            sys.meta_path.insert(0, self.surroundings)
        self.patch = pytest.MonkeyPatch()
        self.narrow_searches()
        yield
        if self.surroundings.places:
            early_config.known_args_namespace.file_or_dir = self.surroundings.places
            early_config.pytest_load_initial_conftests(early_config)

    @pytest.hookimpl(tryfirst=True)
    def pytest_configure(self, config):
        self.config = config
        self.part.silence(config)

    def end(self):
        if self.part and self.part.is_wanted:
            emit("part", self.part.take())

    def narrow_searches(self):
        """Keeps this file from depending on the others that pytest passes on the way to it."""
        glob = pathlib.Path.glob

        def glob_for_conftests(path, pattern, **how):
            if pattern != "test*" or frame_at(1).f_globals.get("__name__") != "_pytest.config":
                return glob(path, pattern, **how)
            announce(path)
            return [path / it.name for it in os.scandir(path) if it.name.startswith("test") and it.is_dir()] if path.is_dir() else []

        self.patch.setattr(pathlib.Path, "glob", glob_for_conftests)
        for module in sys.modules["_pytest.main"], sys.modules["_pytest.python"]:
            if scandir := getattr(module, "scandir", None):
                self.patch.setattr(module, "scandir", lambda path, *more, usual=scandir: self.announce(path) or usual(path, *more))

    def announce(self, path):
        announce(path, "modules" if self.collects_all else "setup")

    def should_return(self):
        """Returns true if the tests that have not begun are better run by further commands."""
        return self.left >= RETURNED_MIN and self.clock().elapsed > self.began + self.patience

    def fork_for_each_lane(self):
        """Returns a lane in each new process. This one prints the output of those that succeed, and ends."""
        os.path.exists(self.mark)
        sys.stdout.flush()
        children = []
        for at, lane in enumerate(self.lanes):
            os.mkdir(scratch := f"{self.scratch}/{at}")
            if not (child := os.fork()):
                with open(f"{scratch}.out", "ab") as output:
                    for stream in 1, 2, EVENTS.fileno():
                        os.dup2(output.fileno(), stream, inheritable=stream < 3)
                self.scratch = scratch
                return lane
            children.append(child)
        for at, child in enumerate(children):
            if not os.waitpid(child, 0)[1]:
                emit("lane", at)
                with open(f"{self.scratch}/{at}.out", "rb") as output:
                    shutil.copyfileobj(output, EVENTS.buffer)
                EVENTS.flush()
        shutil.rmtree(self.scratch, ignore_errors=True)
        os._exit(0)

    def choose(self, file):
        self.file, self.surroundings = parts_of(file)
        self.names = self.files[file]

    def begin_file(self):
        if not self.lanes[1:]:
            os.path.exists(self.mark)
        emit("file", None)

    def fork_for_files(self):
        """Returns in a process for each file, one after the other, or first in one that starts for several. Ends this one."""
        if len(self.files) > 1:
            share_compiled_code(f"{self.scratch}/code")
        self.began, status, files, sharing = self.clock().elapsed, 0, list(self.files), files_for_one_start(self.files)
        if sharing:
            if not (child := os.fork()):
                self.sharing, self.effects = sharing, StartEffects(self.scratch)
                return self.choose(sharing[0])
            status = os.waitstatus_to_exitcode(os.waitpid(child, 0)[1])
            is_shared = os.path.exists(f"{self.scratch}/shared")
            if is_shared and not status:
                self.patience = float(pathlib.Path(f"{self.scratch}/shared").read_text())
            if not is_shared and status == NEEDS_OTHERS and (status := self.fork_for(sharing[0], [True])) is None:
                return
            done = set(sharing if is_shared else sharing[:1])
            files = [it for it in files if it not in done]
            self.left -= sum(len(self.files[it]) for it in done)
        if status or (status := self.fork_for_each(files)) is not None:
            shutil.rmtree(self.scratch, ignore_errors=True)
            end_with(status)

    def fork_for_each(self, files):
        """Returns nothing in a process for each file, one after the other, and then the exit status."""
        for file in files:
            if self.should_return():
                break
            self.begin_file()
            # After a failure, mesh shows it, and runs the other files with another command.
            if (status := self.fork_for(file, [False, True])) != 0:
                return status
            self.left -= len(self.files[file])
        return 0

    def fork_for(self, file, ways):
        for self.collects_all in ways:
            if self.collects_all:
                emit("again", None)
            shutil.rmtree(f"{self.scratch}/cache", ignore_errors=True)
            if not (child := os.fork()):
                return self.choose(file)
            if (status := os.waitstatus_to_exitcode(os.waitpid(child, 0)[1])) != NEEDS_OTHERS:
                break
        return status

    def share_start(self, config):
        """Loads what the files have in common, and returns in a process for each. If that is unsafe, this one runs the first."""
        # Modules keep the streams that they find.
        capture = config.pluginmanager.getplugin("capturemanager")
        if capture:
            capture.resume_global_capture()
        is_loaded = not self.effects.has_any and self.load_common(config)
        if capture:
            capture.suspend_global_capture()
            capture.read_global_capture()
        if not (self.effects.end() and is_loaded):
            return self.begin_file()
        # Another command would need this time again.
        self.patience = max(self.patience, STARTS * (self.clock().elapsed - self.began))
        pathlib.Path(f"{self.scratch}/shared").write_text(str(self.patience))
        gc.freeze()
        state = random.getstate()
        if (status := self.fork_for_each(self.sharing)) is not None:
            end_with(status)
        # Python seeds it in each copy, and a conftest.py may have chosen the seed.
        random.setstate(state)
        # The last file shows whether the modules can be destroyed, as the end of a plain session does.
        self.ends_quickly = self.file != parts_of(self.sharing[-1])[0]

    def load_common(self, config):
        files, surroundings = zip(*map(parts_of, self.sharing))
        mode, root = config.getoption("importmode"), pathlib.Path(self.file).parent
        while (root / "__init__.py").exists():
            root = root.parent
        Surroundings.arrange(*self.surroundings.before)
        try:
            load_conftests(config, common_directory(files))
            load_neighbours(config, min((it.neighbours[0] for it in surroundings), key=len))
            # As pytest does before it imports the first file.
            added = [str(root)] * (mode != "importlib" and str(root) not in sys.path)
            Surroundings.arrange(*(([], added) if mode == "append" else (added, [])))
            try:
                for name in common_imports([it.imports for it in surroundings]):
                    importlib.import_module(name)
            finally:
                sys.path[:] = [it for it in sys.path if it not in added]
        except BaseException:
            # Collecting raises it again.
            return False
        return True

    @pytest.hookimpl(tryfirst=True)
    def pytest_collection(self, session):
        if self.sharing:
            self.share_start(session.config)
        if not self.collects_all:
            session.config.args[:] = [self.file]
            Surroundings.arrange(*self.surroundings.before)
            self.load_neighbours(session, self.surroundings.neighbours[0])
        # Until now, plugins have taken this process for one without workers, and have done the work of a controller.
        if self.has_workers:
            session.config.workerinput, session.config.workeroutput = self.worker, {}

    @pytest.hookimpl(tryfirst=True)
    def pytest_collection_finish(self, session):
        self.patch.undo()
        Surroundings.arrange(*self.surroundings.after)
        if not self.collects_all:
            self.load_neighbours(session, [it for part in self.surroundings.neighbours for it in part])

    def load_neighbours(self, session, neighbours):
        try:
            load_neighbours(session.config, neighbours)
        except BaseException:
            # The listing has imported them, but only after others.
            self.needs_others = session.shouldstop = True

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtest_protocol(self, item):
        # Each further command would need the time of the collection again.
        if not self.has_begun:
            self.began = self.clock().elapsed
        may_return = not self.names.get(item.nodeid) and not self.collects_all and not self.renamed
        self.has_returned = self.has_returned or may_return and self.should_return()
        self.has_begun, self.left = True, self.left - 1
        return self.has_returned or None

    @pytest.hookimpl(hookwrapper=True)
    def pytest_runtestloop(self, session):
        yield
        vars(session.config).pop("workerinput", None)

    @pytest.hookimpl(tryfirst=True)
    def pytest_ignore_collect(self, collection_path):
        # Otherwise, pytest looks at each file beside this one.
        return None if self.collects_all else not (self.file + "/").startswith(f"{collection_path}/")

    def pytest_exception_interact(self, node, call):
        # The listing has imported this file, but only after others.
        if not self.collects_all and (call.when == "collect" or lacks_import(call.excinfo.value)):
            self.needs_others = node.session.shouldstop = True

    @pytest.hookimpl(trylast=True)
    def pytest_sessionfinish(self, session):
        if self.needs_others:
            session.exitstatus = NEEDS_OTHERS

    def pytest_collectstart(self, collector):
        if isinstance(collector, (pytest.Session, pytest.File)) and not self.collects_all:
            Surroundings.arrange(*self.surroundings.before)
        # Collecting a class takes about as long as running its tests, if these are short.
        if isinstance(collector, pytest.Class) and self.lacks_tests(collector):
            collector.collect = list

    def lacks_tests(self, collector):
        """Returns true if no test of this process is in a class. A plugin may rename tests, so all must be in its file."""
        own, file = f"{collector.nodeid}::", f"{collector.getparent(pytest.File).nodeid}::"
        return all(name.startswith(file) and not name.startswith(own) for name in self.names)

    @pytest.hookimpl(trylast=True)
    def pytest_collection_modifyitems(self, items):
        # A parameter may have the time in its id. All other cases of its function then stand for that test.
        found = {item.nodeid for item in items}
        for name in self.names:
            if name not in found:
                self.renamed.setdefault(function_of(name), []).append(name)
        items[:] = [item for item in items if item.nodeid in self.names or function_of(item.nodeid) in self.renamed]
        for item in items:
            if item.nodeid not in self.names:
                self.stand_ins.setdefault(function_of(item.nodeid), [[], 0])[1] += 1
        self.left += sum(count for _, count in self.stand_ins.values())
        if not items:
            print("mesh: the file no longer has these tests; the names of their functions must be the same in every process", file=EVENTS)

    def pytest_runtest_logstart(self, nodeid):
        self.reports = []
        if nodeid in self.names:
            emit("begin", nodeid)

    def pytest_runtest_logreport(self, report):
        self.reports.append(report)

    def pytest_runtest_logfinish(self, nodeid):
        if nodeid in self.names:
            self.part.add(self.config, nodeid, self.reports)
            return emit_end(self.reports)
        group = self.stand_ins[function_of(nodeid)]
        group[:] = [group[0] + self.reports, group[1] - 1]
        for name in () if group[1] else self.renamed[function_of(nodeid)]:
            emit("begin", name)
            emit_end(group[0])


def parts_of(file):
    path, _, line = file.rpartition("\n")
    return path, Surroundings(**json.loads(line))


def common_directory(paths):
    return pathlib.Path(os.path.commonpath([os.path.dirname(it) for it in paths]))


def files_for_one_start(files):
    """Returns the largest group of two or more files that begin with imports, and have the same conftest.py and packages."""
    groups = {}
    for file, (path, around) in zip(files, map(parts_of, files)):
        if around.imports is not None:
            preparing = around.levels is not None and pathlib.Path(path).parents[around.levels]
            groups.setdefault(repr((around.packages, around.places, preparing)), []).append(file)
    largest = max(groups.values(), key=len, default=[])
    return largest if largest[1:] else []


def end_quickly(status):
    """Ends as Python does, but destroys no objects. That would copy all memory that the process shares."""
    threading._shutdown()
    atexit._run_exitfuncs()
    for stream in sys.stdout, sys.stderr, EVENTS:
        with contextlib.suppress(OSError, ValueError):
            stream.flush()
    os._exit(status)


def end_with(status):
    if status < 0:
        os.kill(os.getpid(), -status)
    os._exit(status)


def function_of(name):
    """Returns the id of a test without its parameters."""
    file, _, rest = name.partition("::")
    return file, rest.partition("[")[0]


def share_compiled_code(directory):
    """Lets the copies of this process compile each source once, if Python has no cache for it."""
    loader, new_file, hash_of = importlib.machinery.SourceFileLoader, open, importlib.util.source_hash
    compile_source = loader.source_to_code

    def source_to_code(self, data, path, *more, **how):
        if more or how or not isinstance(data, bytes):
            return compile_source(self, data, path, *more, **how)
        place = f"{directory}/{hash_of(os.fsencode(path) + data).hex()}"
        with contextlib.suppress(OSError, EOFError, ValueError), new_file(place, "rb") as file:
            return marshal.loads(file.read())
        code = compile_source(self, data, path)
        with contextlib.suppress(OSError), new_file(place, "xb") as file:
            file.write(marshal.dumps(code))
        return code

    os.mkdir(directory)
    loader.source_to_code = source_to_code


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


class Replayer:
    def __init__(self, path):
        self.path = path

    @pytest.hookimpl(hookwrapper=True)
    def pytest_cmdline_main(self, config):
        if hasattr(config.option, "numprocesses"):
            config.option.numprocesses = 0
        yield

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtestloop(self, session):
        # After an error of the collection, pytest itself ends the session.
        if not session.testsfailed:
            replay(session, self.path)
            return True


def run_pytest(arguments, plugin, *more):
    scratch, owner = tempfile.mkdtemp(prefix="mesh-pytest-"), os.getpid()
    try:
        plugin = plugin(scratch, *more)
        status = int(pytest.main([*arguments, "-q", "-o", f"cache_dir={scratch}/cache"], [plugin]))
        plugin.end()
        if plugin.ends_quickly:
            end_quickly(status)
        return status
    finally:
        if os.getpid() == owner:
            shutil.rmtree(scratch, ignore_errors=True)


def main(mark, seat, count, *rest):
    pairs, arguments = rest[: 2 * int(count)], rest[2 * int(count) :]
    sys.argv = [__file__, *arguments]
    if mark.startswith("--one-piece="):
        return int(pytest.main(list(arguments), [Observer(set(pairs[1::2]), float(mark.partition("=")[2]))]))
    # Where no test runs, rewriting the assertions takes most of the time, and is only of use if the result is kept.
    plain = ["--assert=plain"] * sys.dont_write_bytecode
    if mark.startswith("--merge="):
        return int(pytest.main([*arguments, *plain], [Replayer(mark.partition("=")[2])]))
    if search := getattr(importlib.metadata, "FastPath", None):
        children = search.children
        search.children = lambda self: announce(self.root or ".") or children(self)
    # Its check of the path would make the report an input.
    importlib.import_module("_pytest.junitxml").filename_arg = lambda path, optname: path
    if not pairs:
        status = run_pytest([*arguments, "--collect-only", "-qq", *plain], Lister)
        return 0 if status == pytest.ExitCode.NO_TESTS_COLLECTED else status
    # The listing has compiled the modules.
    sys.dont_write_bytecode = True
    lanes, names = [{}], {}
    for file, name in zip(pairs[::2], pairs[1::2]):
        if file == "|":
            lanes.append({})
            file = pairs[0]
        names = names if file in ("", "+") else lanes[-1].setdefault(file, {})
        names[name] = file == "+"
    return run_pytest(arguments, Reporter, mark, seat, lanes)


sys.exit(main(*sys.argv[1:]))
