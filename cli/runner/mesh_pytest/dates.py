"""Notices that the project's code asks for the date. No system call shows that, because the vDSO answers."""

from __future__ import annotations

import _imp
import datetime
import dis
import gc
import sys
import time
from collections.abc import Callable
from types import CodeType
from typing import Any

from .inputs import frame_at, is_of_installation, look_at

#: Functions of the module `time` that tell the date if they get at most this number of arguments.
FUNCTIONS = {"time": 0, "time_ns": 0, "asctime": 0, "ctime": 0, "gmtime": 0, "localtime": 0, "strftime": 1}

#: Those that tell it for the clocks with these numbers: `CLOCK_REALTIME`, its coarse form, and `CLOCK_TAI`.
OF_CLOCKS, CLOCKS = ("clock_gettime", "clock_gettime_ns"), (0, 5, 11)

METHODS = ((datetime.date, "today"), (datetime.datetime, "now"), (datetime.datetime, "utcnow"))

#: Functions of libraries that return the date. Others take it for their logs and deadlines.
OF_LIBRARIES = {"now", "utcnow", "today", "tomorrow", "yesterday", "localdate", "localtime", "instant"}

#: Texts for which the machine code of a module reads the clock.
WORDS = {"numpy": ("now", "today"), "_sqlite3": ("'now'", "current_date", "current_time", "unixepoch()")}


def file_of(frame: Any) -> str:
    """Returns the file of the project on whose behalf a frame asks for the date, if there is one."""
    while frame:
        # The methods of a data class have no file of their own.
        file = str(frame.f_globals.get("__file__") or frame.f_code.co_filename)
        is_installed = is_of_installation(file) or "-packages/" in file or "/_pytest/" in file
        if not is_installed and not file.startswith(("<frozen ", f"<{__package__}")):
            return file
        frame = frame.f_code.co_name in OF_LIBRARIES and frame.f_back
    return ""


def report(reason: str) -> None:
    look_at(f"/.mesh/team/date\n\n{reason[-200:]}", 0)


class Watched:
    """A built-in function that first calls `before`. Unlike a function of Python, it becomes no method in a class."""

    def __init__(self, function: Any, before: Callable[[tuple[Any, ...], Any], None]) -> None:
        self.function, self.before = function, before
        vars(self).update({name: getattr(function, name) for name in ("__module__", "__name__", "__qualname__")})

    def __call__(self, *arguments: Any, **named: Any) -> Any:
        self.before(arguments, frame_at().f_back)
        return self.function(*arguments, **named)

    def __reduce__(self) -> Any:
        return self.function.__reduce__()


class WatchedMethod:
    """A method of a class. If the project passes it to a library, each call is one of the project."""

    def __init__(self, usual: Any, note: Callable[[str], None]) -> None:
        self.usual, self.note = usual, note

    def __get__(self, instance: object, owner: type | None = None) -> object:
        method, file = self.usual.__get__(instance, owner), file_of(frame_at().f_back)
        # Its warning has to name the caller, because filters select by the module.
        if method.__name__ == "utcnow" and sys.version_info >= (3, 12):
            self.note(file)
            return method
        return Watched(method, lambda *_: self.note(file)) if file else method


class Dates:
    def __init__(self) -> None:
        #: The file of tests that is being collected.
        self.collected = ""
        #: Files of tests that have asked during their own collection.
        self.files: set[str] = set()
        self.reported: set[str] = set()
        #: Each replaced attribute with its dictionary, and its usual and its watched value.
        self.replaced: list[tuple[dict[str, Any], str, object, object]] = []
        for name, most in FUNCTIONS.items():
            self.replace_function(name, lambda given, most=most: len(given) <= most or given[-1] is None)
        for name in OF_CLOCKS:
            self.replace_function(name, lambda given: bool(given) and given[0] in CLOCKS)
        # Other interpreters have these classes in Python, where they call `time`.
        for kind, name in METHODS if sys.implementation.name == "cpython" else ():
            # Built-in types refuse `setattr`.
            attributes = gc.get_referents(vars(kind))[0]
            self.replaced.append((attributes, name, attributes[name], WatchedMethod(attributes[name], self.note)))
        self.switch(is_on=True)
        for name in "exec_builtin", "exec_dynamic":
            setattr(_imp, name, self.adapting(getattr(_imp, name)))

    def replace_function(self, name: str, tells_date: Callable[..., bool]) -> None:
        def before(arguments: tuple[Any, ...], caller: Any) -> None:
            if tells_date(arguments):
                self.note(file_of(caller))

        self.replaced.append((vars(time), name, getattr(time, name), Watched(getattr(time, name), before)))

    def switch(self, is_on: bool) -> None:
        for attributes, name, usual, watched in self.replaced:
            if attributes[name] is (usual if is_on else watched):
                attributes[name] = watched if is_on else usual
        vars(sys).get("_clear_internal_caches", vars(sys).get("_clear_type_cache", bool))()

    def adapting(self, execute: Callable[[Any], object]) -> Callable[[Any], object]:
        def execute_and_adapt(module: Any) -> object:
            name = getattr(module, "__name__", "")
            result = (self.unwatched(execute) if name == "_time_machine" else execute)(module)
            if name in ("_interpreters", "_xxsubinterpreters"):
                module.create = self.blind(module.create)
            elif name == "_time_machine":
                module.patch, module.unpatch = self.unwatched(module.patch), self.unwatched(module.unpatch)
            return result

        return execute_and_adapt

    def blind(self, create: Callable[..., object]) -> Callable[..., object]:
        """Returns a function that starts a subinterpreter. None of the observers of this interpreter reaches it."""

        def call(*arguments: object, **named: object) -> object:
            report("a subinterpreter")
            look_at("/.mesh/team/inspected\n\n/", 0)
            return create(*arguments, **named)

        return call

    def unwatched(self, function: Callable[..., object]) -> Callable[..., object]:
        """Returns a function of time-machine, which takes the built-in functions without checking their type."""

        def call(*arguments: object) -> object:
            self.switch(is_on=False)
            try:
                return function(*arguments)
            finally:
                self.switch(is_on=True)

        return call

    def note(self, file: str) -> None:
        if file and file == self.collected:
            self.files.add(file)
        elif file and file not in self.reported:
            self.reported.add(file)
            report(file)

    def search(self, code: CodeType) -> None:
        """Reports the texts in entered code with which it may ask machine code for the date."""
        texts = [it.lower() for it in code.co_consts if type(it) is str]
        is_of_numpy = "numpy" in sys.modules and any(it in WORDS["numpy"] for it in texts)
        if is_of_numpy or "_sqlite3" in sys.modules and any(word in it for it in texts for word in WORDS["_sqlite3"]):
            report(code.co_filename)

    def end_collection(self, codes: list[CodeType]) -> None:
        """Reports the questions of those files of tests that some code of the project imports."""
        self.collected = ""
        for file in self.files:
            module = file.rpartition("/")[2].removesuffix(".py")
            steps = (it for code in codes if module in ascii(code.co_names) for it in dis.get_instructions(code))
            if any(it.opname in ("IMPORT_NAME", "IMPORT_FROM") and module in it.argval.split(".") for it in steps):
                report(file)

    def begin_file(self, file: str) -> None:
        if file in self.files:
            report(file)
