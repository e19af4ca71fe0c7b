"""Runs in the sandbox: finds what a call did to files, and undoes it for the next call.

`_needs` compares these effects with the machine of the caller, and `_delivery` repeats them there.
"""

from __future__ import annotations

import gc
import io
import os
import stat
import sys

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Iterable
    from typing import Any

    #: Mode and content of each path. The content of a link is its target.
    Snapshot = dict[str, tuple[int, bytes]]
    #: The kind of an effect, its path in the sandbox, and details that depend on the kind.
    Effect = tuple[Any, ...]

#: Directory of everything that a call needs.
ROOT = "/mesh"
MODULES, OUT = f"{ROOT}/modules", f"{ROOT}/out"
#: Directories that stand for the working directory and the home directory of the caller.
WORK, HOME = f"{OUT}/work", f"{OUT}/home"
#: Directories in which a function can write.
WRITABLE = ("/tmp", "/dev/shm", OUT)
BELOW_WRITABLE = tuple(f"{directory}/" for directory in WRITABLE)
#: Caches may be deleted at any time, and those of the sandbox contain its paths.
CACHES = f"{HOME}/.cache"

_WRITERS = (io.TextIOWrapper, io.BufferedWriter, io.BufferedRandom)


def is_below(path: str, directory: str) -> bool:
    """Returns true if a path is the directory or lies in it."""
    return f"{path}/".startswith(f"{directory}/")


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


def _is_output(file: int) -> bool:
    import fcntl

    return fcntl.fcntl(file, fcntl.F_GETFL) & os.O_ACCMODE != os.O_RDONLY


class OpenFiles:
    """The files that are open after the function was loaded."""

    def __init__(self, objects: Iterable[Any]) -> None:
        self.writers = [item for item in objects if type(item) in _WRITERS]
        # Otherwise, each call would write the rest of their buffers again.
        flush(self.writers)
        self.has_written = False
        # Processes that fork share the positions in open files.
        self.positions = {}
        for name in os.listdir("/proc/self/fd"):
            try:
                self.positions[int(name)] = os.lseek(int(name), 0, os.SEEK_CUR)
            except OSError:
                # A pipe, or the directory that was just listed.
                continue

    def on_event(self, event: str, arguments: tuple[Any, ...]) -> None:
        """Handles an audit event in the process of a call."""
        if event == "open" and arguments[2] & os.O_ACCMODE != os.O_RDONLY:
            self.has_written = True

    def flush(self) -> None:
        """Writes what the process of a call still has in buffers."""
        flush([*self.writers, *(gc.get_objects() if self.has_written else ()), sys.stdout, sys.stderr])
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
        for path, use in uses.items():
            kind = stat.S_IFMT(now[path][0]) if path in now else None
            # Libraries prepare directories for their settings. A file has an effect of its own.
            is_harmless = kind == stat.S_IFREG or kind == stat.S_IFDIR and path.startswith(f"{HOME}/.")
            if not is_harmless and path not in self.loaded:
                effects.append(("sought" if use == "sought" or kind else "gone", path))
        effects += [
            ("listed", path, pattern, matches(path, pattern))
            for path, pattern in patterns
            if path and (pattern or path != OUT)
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
