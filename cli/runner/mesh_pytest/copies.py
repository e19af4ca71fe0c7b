"""Decides whether a process can be copied: it may own nothing but its memory, because copies would share all else."""

from __future__ import annotations

import atexit
import os
import signal
import stat
import sys
import threading
import warnings
from typing import Any, NoReturn

from .events import flush
from .inputs import frame_at, is_of_installation

#: Audit events that create the file in their first argument, besides opening it to write.
CREATING = {"os.mkdir", "sqlite3.connect"}


def open_files() -> set[tuple[int, int]]:
    """Returns the device and inode of each open file that has a state, unlike `/dev/null` and `/dev/urandom`."""
    found = set()
    for number in os.listdir("/proc/self/fd"):
        try:
            status = os.fstat(int(number))
        except OSError:
            continue
        if not (stat.S_ISCHR(status.st_mode) and os.major(status.st_rdev) == 1):
            found.add((status.st_dev, status.st_ino))
    return found


def has_children() -> bool:
    try:
        os.waitid(os.P_ALL, 0, os.WEXITED | os.WNOHANG | os.WNOWAIT)
    except ChildProcessError:
        return False
    return True


def has_threads() -> bool:
    # Libraries that know about copies, such as OpenBLAS, end their threads before the first one.
    with warnings.catch_warnings():
        warnings.simplefilter("ignore")
        os.waitpid(os.fork() or os._exit(0), 0)
    with open("/proc/self/stat", "rb") as status:
        return status.read().rpartition(b")")[2].split()[17] != b"1"


def has_shared_memory() -> bool:
    with open("/proc/self/maps", "rb") as maps:
        return any(line.split()[1] in (b"rw-s", b"rwxs") for line in maps)


class Belongings:
    """What plugins and modules acquire, from now on."""

    def __init__(self, scratch: str) -> None:
        self.scratch, self.streams = scratch, open_files()
        self.written: set[str] = set()
        self.knows_id = False
        self.getpid, os.getpid = os.getpid, self.watched_getpid
        events = self.events = CREATING | {"open"}
        # It cannot be removed, and runs for each call of `id`.
        sys.addaudithook(lambda event, arguments: self.on_event(event, arguments) if event in events else None)

    def allow_streams(self) -> None:
        """Allows the files in which pytest captures output. They are empty between two tests."""
        self.streams |= {(it.st_dev, it.st_ino) for it in map(os.fstat, (1, 2))}

    def watched_getpid(self) -> int:
        # Libraries ask in order to notice copies. The project may take it for the id of its tests.
        self.knows_id |= not is_of_installation(file := frame_at(1).f_code.co_filename) and file[:1] != "<"
        return self.getpid()

    def on_event(self, event: str, arguments: tuple[Any, ...]) -> None:
        is_write = event != "open" or arguments[2] & os.O_ACCMODE != os.O_RDONLY
        if is_write and isinstance(arguments[0], (str, bytes, os.PathLike)):
            path = os.path.abspath(os.fsdecode(arguments[0]))
            # A file without a name is opened by that of its directory.
            if not path.startswith((self.scratch, "/dev/null")) and not os.path.isdir(path):
                self.written.add(path)

    def are_none(self) -> bool:
        """Returns true if the process can be copied, and ends the watch."""
        self.events.clear()
        if os.getpid == self.watched_getpid:
            os.getpid = self.getpid
        return not (
            self.knows_id
            or any(map(os.path.lexists, self.written))
            or open_files() - self.streams
            or any(signal.getitimer(signal.ITIMER_REAL))
            or signal.getsignal(signal.SIGCHLD) != signal.SIG_DFL
            or has_children()
            or has_shared_memory()
            or has_threads()
        )


def finish_threads_and_handlers() -> None:
    """Does what Python does at its end, before it destroys the objects."""
    vars(threading)["_shutdown"]()
    atexit._run_exitfuncs()
    flush()


def end_with(status: int) -> NoReturn:
    """Ends this process as another one has ended."""
    if status < 0:
        os.kill(os.getpid(), -status)
    os._exit(status)
