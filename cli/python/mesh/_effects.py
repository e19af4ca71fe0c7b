"""Runs in the sandbox: finds what a call did to files, and undoes it for the next call.

`_needs` compares these effects with the machine of the caller, and `_delivery` repeats them there.
"""

from __future__ import annotations

import gc
import io
import os
import stat
import sys

from ._chance import STARTS, _is_installed
from ._variables import _reader

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable, Iterable
    from typing import Any

    #: Mode and content of each path. The content of a link is its target.
    Snapshot = dict[str, tuple[int, bytes]]
    #: The kind of an effect, its path in the sandbox, and details that depend on the kind.
    Effect = tuple[Any, ...]

OUT = "/mesh/out"
#: Directories that stand for the working directory and the home directory of the caller.
WORK, HOME = f"{OUT}/work", f"{OUT}/home"
#: Directories in which a function can write.
WRITABLE = ("/tmp", "/dev/shm", OUT)
#: Caches may be deleted at any time, and those of the sandbox contain its paths.
CACHES = f"{HOME}/.cache"

#: Audit events that change an existing path, with the position of their `dir_fd` argument.
CHANGES = {"os.remove": 1, "os.rmdir": 1, "shutil.rmtree": 1, "os.rename": 2, "os.chmod": 2, "os.utime": 3}

#: Audit events whose first argument is a path that has to exist, or whose content counts if it does.
READS = ("os.chdir", "os.link", "os.truncate", "sqlite3.connect")

_BELOW_WRITABLE = tuple(f"{directory}/" for directory in WRITABLE)
_OF_SYSTEM = tuple(f"/{name}/" for name in "bin dev etc lib lib64 mesh proc run sbin sys usr var/lib var/run".split())
_WRITERS = (io.TextIOWrapper, io.BufferedWriter, io.BufferedRandom)


def is_below(path: str, directory: str) -> bool:
    """Returns true if a path is the directory or lies in it."""
    return f"{path}/".startswith(f"{directory}/")


def is_of_system(path: str) -> bool:
    """Returns true for a place in which libraries look for optional settings, and that has no data of the user."""
    if is_below(path, HOME):
        return path[len(HOME) + 1 :].startswith(".")
    return not is_below(path, OUT) and path.startswith(_OF_SYSTEM)


def words_of(text: str) -> list[str]:
    """Returns the parts of a command line or of a message that may be paths."""
    words = text.translate(dict.fromkeys(b"'\"`<>|;&()[]=,:", " ")).split()
    words += [*text.split("'")[1::2], *text.split('"')[1::2]]
    return [word.rstrip(".") for word in words if word.strip("./") and word.isprintable()]


def flush(objects: Iterable[Any]) -> None:
    """Flushes the open files among some objects, as the regular end of Python would."""
    for item in objects:
        if type(item) in _WRITERS:
            try:
                item.flush()
            except ValueError:
                # It is closed.
                continue


def _scan() -> Snapshot:
    found: Snapshot = {}
    directories = list(WRITABLE)
    while directories:
        for entry in list(os.scandir(directories.pop())):
            mode, content = entry.stat(follow_symlinks=False).st_mode, b""
            needed = 0o700 if stat.S_ISDIR(mode) else 0o600
            if mode & needed != needed:
                mode |= needed
                os.chmod(entry.path, stat.S_IMODE(mode))
            if stat.S_ISDIR(mode):
                directories.append(entry.path)
            elif stat.S_ISLNK(mode):
                content = os.fsencode(os.readlink(entry.path))
            elif stat.S_ISREG(mode):
                with open(entry.path, "rb") as file:
                    content = file.read()
            found[entry.path] = (mode, content)
    return found


class Accesses:
    """Records how the Python code of one call uses paths, and which ones it names to other programs."""

    def __init__(self) -> None:
        #: First use of each path: "replaced", "appended", "sought" if it was missing, or "created".
        self.uses: dict[str, str] = {}
        #: Paths that the call tried to remove or change, although the sandbox does not have them.
        self.missed: dict[str, None] = {}
        self.listed: set[str] = set()
        #: Directories that the call has searched, each with a pattern of `glob`, or with none for all its names.
        self.patterns: dict[tuple[str, str], None] = {}
        #: Missing paths of the system for which libraries have looked. They count only if the call fails.
        self.optional: dict[str, None] = {}
        #: Words in the arguments of programs, as paths.
        self.named: dict[str, None] = {}
        self.has_written = self.has_started = False
        self._lstat = os.lstat

    def watch_lookups(self) -> None:
        """Wraps the functions that test whether a file exists, which raise no audit event."""
        for name in ("stat", "lstat", "access"):
            original = getattr(os, name)
            wrapper = self._watching(original)
            for known in (os.supports_dir_fd, os.supports_fd, os.supports_follow_symlinks, os.supports_effective_ids):
                if original in known:
                    known.add(wrapper)
            setattr(os, name, wrapper)

    def _watching(self, original: Callable[..., Any]) -> Callable[..., Any]:
        def look(path: Any, *arguments: Any, **named: Any) -> Any:
            found = False
            try:
                found = original(path, *arguments, **named)
            finally:
                if found is False and named.get("dir_fd") is None:
                    self._use(path, "sought")
            return found

        return look

    def note_writes(self, event: str, arguments: tuple[Any, ...]) -> None:
        """Handles an audit event, and notes only whether it opens a file for writing."""
        self.has_written = self.has_written or event == "open" and arguments[2] & os.O_ACCMODE != os.O_RDONLY

    def end(self, has_failed: bool) -> tuple[dict[str, str], list[str], list[tuple[str, str]]]:
        """Returns the arguments of `LoadedFiles.take`."""
        if self.has_started and not self._is_missing(WORK) and self._lstat(WORK).st_atime:
            self.patterns.setdefault((WORK, ""))
        sought = [path for path in (*self.named, *(self.optional if has_failed else ())) if self._is_missing(path)]
        return {**dict.fromkeys(sought, "sought"), **self.uses}, list(self.missed), list(self.patterns)

    def on_event(self, event: str, arguments: tuple[Any, ...]) -> None:
        """Handles an audit event, which precedes its operation."""
        if event == "open":
            path, _, flags = arguments
            self.note_writes(event, arguments)
            if flags & os.O_CREAT:
                self._create(_absolute(path))
                self._use(path, "replaced" if flags & os.O_TRUNC else "appended" if flags & os.O_APPEND else "created")
            else:
                self._use(path, "sought")
        elif event in ("os.listdir", "os.scandir"):
            path, caller = _absolute(arguments[0] or "."), sys._getframe(2).f_code
            self.listed.add(path)
            is_of_pattern = (
                "glob" in caller.co_filename or "pathlib" in caller.co_filename
            ) and caller.co_name != "iterdir"
            # The importer lists the directories of its search.
            if path and not (is_of_pattern and self.patterns or caller.co_filename.startswith("<frozen importlib")):
                # `..` is a directory of the caller, although `OUT` belongs to the sandbox.
                self._list(path, "*" if path == OUT != arguments[0] else "")
        elif event == "glob.glob/2" or event == "glob.glob" and sys.version_info < (3, 10):
            self._list(_absolute(arguments[2:3] and arguments[2] or "."), os.fsdecode(arguments[0]))
        elif event in ("pathlib.Path.glob", "pathlib.Path.rglob"):
            self._list(_absolute(arguments[0]), "**/" * event.endswith("rglob") + str(arguments[1]))
        elif event == "os.putenv" and arguments[0] == b"TZ":
            self._choose_zone(os.fsdecode(arguments[1]).lstrip(":"))
        elif event == "os.mkdir":
            self._create(_absolute(arguments[0]))
        elif event in READS:
            self._use(arguments[0], "sought")
        elif event in STARTS:
            self._start(arguments[:1] if event == "os.system" else list(arguments[1])[1:])
        elif event in CHANGES:
            is_relative_to_cwd = arguments[CHANGES[event] :][:1] in ((), (None,), (-1,))
            path = _absolute(arguments[0]) if is_relative_to_cwd else ""
            if path and self._is_missing(path) and self.uses.get(path, "sought") == "sought":
                self.missed[path] = None
            if path and event == "os.rename":
                self._use(arguments[1], "replaced")

    def _list(self, directory: str, pattern: str) -> None:
        if os.path.isabs(pattern):
            # The beginning of the pattern may have another path on the machine of the caller.
            directory = os.path.dirname(pattern.replace("?", "*").replace("[", "*").partition("*")[0])
            directory, pattern = os.path.normpath(directory), pattern[len(directory) :].lstrip("/")
        if not is_of_system(os.path.join(directory, pattern)) or _is_of_user() and not is_below(directory, "/proc"):
            self.patterns.setdefault((directory, pattern))

    def _create(self, path: str) -> None:
        """Notes the directory of a new path, if the sandbox cannot create anything in it."""
        if path.startswith(_BELOW_WRITABLE):
            self._use(os.path.dirname(path), "sought")
        elif path and not is_of_system(path) and self._is_missing(path):
            self.missed[os.path.dirname(path)] = None

    def _start(self, arguments: Iterable[Any]) -> None:
        for argument in map(os.fsdecode, arguments):
            for path in map(_absolute, (argument, *words_of(argument))):
                if path and not is_of_system(path):
                    self.named[os.path.dirname(path.partition("*")[0]) if "*" in path else path] = None
        if not self.has_started and not self._is_missing(WORK):
            # A new time of access shows that a program has listed the directory.
            os.utime(WORK, ns=(0, self._lstat(WORK).st_mtime_ns))
        self.has_started = True

    def _choose_zone(self, name: str) -> None:
        """The C library takes a zone without its file for UTC, and reports nothing."""
        path = os.path.join("/usr/share/zoneinfo", name)
        if name.rpartition("/")[2] not in ("", "UTC", "GMT") and self._is_missing(path):
            self.uses.setdefault(path, "sought")

    def _use(self, given: Any, use: str) -> None:
        path = _absolute(given)
        if use == "sought" and path and self._is_missing(path) and not _is_incidental():
            if is_of_system(path) and not _is_of_user():
                self.optional[path] = None
            else:
                self.uses.setdefault(path, use)
        elif use != "sought" and path.startswith(_BELOW_WRITABLE):
            is_chosen_by_listing = use == "replaced" and os.path.dirname(path) in self.listed
            self.uses.setdefault(path, "created" if is_chosen_by_listing else use)

    def _is_missing(self, path: str) -> bool:
        try:
            self._lstat(path)
        except (OSError, ValueError):
            return True
        return False


def _is_of_user() -> bool:
    """Returns true if the user's code makes the current access, itself or through the standard library."""
    frame: Any = sys._getframe()
    while frame.f_back and str(frame.f_globals.get("__name__")).startswith("mesh."):
        frame = frame.f_back
    reader = _reader(frame)
    # The function itself may be part of the standard library.
    is_function = reader.f_globals.get("__name__") in ("mesh._worker", "mesh._thunk")
    return "importlib" not in frame.f_code.co_filename and (is_function or not _is_installed(reader.f_code.co_filename))


def _is_incidental() -> bool:
    """Returns true if Python looks for a file only to show a source, or to resolve links."""
    frame: Any = sys._getframe(2)
    for _ in range(9):
        module, function = str(frame.f_globals.get("__name__")), frame.f_code.co_name
        resolves = "realpath" in function or (module.startswith("pathlib") and "resolve" in function)
        if resolves or module in ("linecache", "inspect"):
            return True
        frame = frame.f_back or frame
    return False


def matches(directory: str, pattern: str) -> list[str]:
    """Returns the paths, relative to a directory, that a pattern matches; without one, its names."""
    try:
        if not pattern:
            return sorted(os.listdir(directory))
        import glob

        found = glob.glob(os.path.join(glob.escape(directory), pattern), recursive=True)
        return sorted(os.path.relpath(path, directory) for path in found)
    except (OSError, ValueError):
        return []


def _absolute(path: Any) -> str:
    try:
        return os.path.abspath(os.fsdecode(path))
    except (TypeError, OSError):
        # A file descriptor, or the working directory is gone.
        return ""


def _is_output(file: int) -> bool:
    import fcntl

    return fcntl.fcntl(file, fcntl.F_GETFL) & os.O_ACCMODE != os.O_RDONLY


class OpenFiles:
    """The files that are open after the function was loaded."""

    def __init__(self, objects: Iterable[Any]) -> None:
        self.writers = [item for item in objects if type(item) in _WRITERS]
        # Otherwise, each call would write the rest of their buffers again.
        flush(self.writers)
        # Processes that fork share the positions in open files.
        self.positions = {}
        for name in os.listdir("/proc/self/fd"):
            try:
                self.positions[int(name)] = os.lseek(int(name), 0, os.SEEK_CUR)
            except OSError:
                # A pipe, or the directory that was just listed.
                continue

    def flush(self, accesses: Accesses) -> None:
        """Writes what the process of a call still has in buffers."""
        flush([*self.writers, *(gc.get_objects() if accesses.has_written else ()), sys.stdout, sys.stderr])
        if "ctypes" in sys.modules:
            # The buffers of C, for extension modules that print.
            sys.modules["ctypes"].CDLL(None).fflush(None)

    def rewind(self, only_inputs: bool = False) -> None:
        """Restores the positions after a call."""
        for file, position in self.positions.items():
            if not (only_inputs and _is_output(file)):
                os.lseek(file, position, os.SEEK_SET)


class LoadedFiles(OpenFiles):
    """The files of the sandbox after the function was loaded. Each call begins with them."""

    def __init__(self, objects: Iterable[Any]) -> None:
        super().__init__(objects)
        self.directory = os.getcwd()
        self.loaded = _scan()

    def take(self, uses: dict[str, str], missed: Iterable[str], patterns: Iterable[tuple[str, str]]) -> list[Effect]:
        """Returns the effects of the call that has just ended, and restores files and positions."""
        now = _scan()
        effects: list[Effect] = [("missed", path) for path in missed if path not in now or stat.S_ISDIR(now[path][0])]
        effects += [("sought", path) for path, use in uses.items() if use == "sought" and path not in now]
        effects += [
            ("listed", path, pattern, matches(path, pattern))
            for path, pattern in patterns
            if path and (pattern or path not in WRITABLE)
        ]
        if now != self.loaded:
            effects += [("changed", path) for path in self.loaded if path not in now]
            for path in sorted(now):
                effects += self._effects(path, *now[path], uses.get(path, ""))
            self._restore(now)
        self.rewind()
        return [effect for effect in effects if effect[0] == "sought" or not is_below(effect[1], CACHES)]

    def _effects(self, path: str, mode: int, content: bytes, use: str) -> list[Effect]:
        if path in self.loaded:
            old_mode, old = self.loaded[path]
            if (mode, content) == (old_mode, old):
                return []
            # A log that a module has opened.
            is_extended = stat.S_ISREG(mode) and mode == old_mode and use != "replaced" and content.startswith(old)
            return [("extended", path, content[len(old) :]) if is_extended else ("changed", path)]
        if stat.S_ISDIR(mode):
            # Libraries prepare directories for their settings.
            return [] if is_below(path, HOME) else [("directory", path, stat.S_IMODE(mode))]
        if stat.S_ISLNK(mode):
            return [("link", path, os.fsdecode(content))]
        return [("file", path, stat.S_IMODE(mode), use, content)] if stat.S_ISREG(mode) else []

    def _restore(self, now: Snapshot) -> None:
        for path in sorted(now, reverse=True):
            mode = now[path][0]
            is_same_kind = stat.S_IFMT(self.loaded.get(path, (0, b""))[0]) == stat.S_IFMT(mode)
            if not is_same_kind or stat.S_ISLNK(mode):
                (os.rmdir if stat.S_ISDIR(mode) else os.unlink)(path)
        for path, (mode, content) in sorted(self.loaded.items()):
            if stat.S_ISLNK(mode):
                os.symlink(content, path)
            elif now.get(path) == (mode, content):
                continue
            elif stat.S_ISDIR(mode):
                os.makedirs(path, exist_ok=True)
                os.chmod(path, stat.S_IMODE(mode))
            elif stat.S_ISREG(mode):
                # In place, because a module may have it open.
                with open(path, "wb") as file:
                    file.write(content)
                os.chmod(path, stat.S_IMODE(mode))
