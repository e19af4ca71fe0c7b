"""Keeps the inputs of a test of pytest to what it really uses.

Python lists each directory in which it looks for a module, and takes the time of each source. The marks of
cli/recorder/src/formats/marks.rs tell mesh which of these looks matter. Only built-in modules may be imported here.
"""

import posix
import sys

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable
    from typing import Any

#: Modules that use the time of a file only to renew a cache.
CACHING = {
    "_frozen_importlib_external",
    "_pytest.assertion.rewrite",
    "importlib._bootstrap_external",
    "importlib.metadata",
    "linecache",
    "zipimport",
}

#: Attributes of a `stat_result` that reveal a time.
TIMES = [f"st_{kind}time{unit}" for kind in "mc" for unit in ("", "_ns")]
WHOLE = ["__getitem__", "__iter__", "__reduce__", "__repr__"]

# Tests replace functions of the system.
look_at, status_of, frame_at = posix.access, posix.stat, sys._getframe


def is_of_installation(file: str) -> bool:
    """Returns true for a file of Python or of an installed package. Fedora and SUSE have these in lib64."""
    return "/lib/python" in file or "/lib64/python" in file


def announce(directory: object) -> None:
    """Announces that the next listing of a directory looks only for plugins and for directories of tests."""
    if look_at(str(directory), 0):
        look_at(f"/.mesh/setup/{status_of(str(directory)).st_ino}", 0)


class Loading:
    """A block in which this thread opens files only for uses that the driver reports itself."""

    def __enter__(self) -> None:
        look_at("/.mesh/loading", 0)

    def __exit__(self, *_: object) -> None:
        look_at("/.mesh/loaded", 0)


def read_aside(read: "Callable[[], Any]") -> "Any":
    """Returns what a function makes of some sources, which no verdict depends on. Later readers open them again."""
    cache = vars(sys.modules["linecache"])["cache"]
    before = set(cache)
    try:
        with Loading():
            return read()
    finally:
        for file in set(cache) - before:
            cache.pop(file, None)


class Names:
    """The names in a directory. Each question is a look at one path."""

    def __init__(self, directory: str) -> None:
        self.directory = directory

    def __contains__(self, name: str) -> bool:
        return bool(name) and "/" not in name and "\0" not in name and look_at(f"{self.directory}/{name}", 0)


class Reporting:
    """An attribute of `stat_result` that names the file to mesh when a program uses it."""

    def __init__(self, name: str) -> None:
        self.usual = next(vars(it)[name] for it in posix.stat_result.__mro__ if name in vars(it))

    def __get__(self, status: "posix.stat_result | None", owner: "type | None" = None) -> object:
        if status is not None and frame_at(1).f_globals.get("__name__") not in CACHING:
            look_at(f"/.mesh/time/{status.st_ino}", 0)
        return self.usual.__get__(status, owner)


def narrow_inputs() -> None:
    """Makes imports ask for single names, and uses of times visible. Another interpreter only has more inputs."""
    try:
        finder = sys.modules["_frozen_importlib_external"].FileFinder
        list_all = finder._fill_cache
        for name in TIMES + WHOLE:
            setattr(posix.stat_result, name, Reporting(name))
    except (AttributeError, KeyError, TypeError):
        return

    def fill_cache(self: object) -> None:
        path = vars(self)["path"]
        if is_of_installation(path):
            list_all(self)
        else:
            vars(self)["_path_cache"] = Names(path)

    finder._fill_cache = fill_cache
    look_at("/.mesh/reporting", 0)
