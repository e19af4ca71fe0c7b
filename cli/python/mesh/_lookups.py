"""Runs in the sandbox: finds the paths by which a call could have told the sandbox from the machine of its caller.

Audit events and wrappers show what Python code looks for, and why. The engine logs what any code looks for. A worker
without that log runs only calls without machine code and programs.
"""

from __future__ import annotations

import os
import sys

from ._chance import ESCAPES, STARTS, _is_installed, _Watched
from ._effects import BELOW_WRITABLE, MODULES, OUT, ROOT, is_below
from ._proc import innermost_import
from ._variables import _reader

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Any

    #: The kind of each record of the engine, and its path.
    Records = list[tuple[str, str]]

#: Variable with which a thunk asks for the log. The engine replaces its value by a descriptor.
LOG = "MESH_LOOKUPS"

#: Kinds of its records: a missing path, one that the call may create, an opened directory, and an unknown lookup.
MISSING, NEW, DIRECTORY, UNKNOWN = "?+*!"

#: Variable with the names of the user's modules whose values have all travelled.
COMPLETE = "MESH_COMPLETE_MODULES"

#: Audit events that change an existing path, with the position of their `dir_fd` argument.
CHANGES = {"os.remove": 1, "os.rmdir": 1, "shutil.rmtree": 1, "os.rename": 2, "os.chmod": 2, "os.utime": 3}

#: Audit events whose first argument is a path that has to exist, or whose content counts if it does.
READS = ("os.chdir", "os.link", "os.truncate", "sqlite3.connect")

#: Beginnings of the paths that have travelled whole, and of those that describe the process.
TRAVELLED = (*(f"{ROOT}/{it}" for it in ("python/lib", "site/", "files/", "run/")), "/proc/self/", "/proc/thread-self/")

#: Beginnings of the paths by which runtimes adapt to the machine that they run on, to its loader and to its locale.
#: A call has those of its worker, unless its own code asks, or it fails.
OF_WORKER = (
    *("/dev/log", "/dev/tty", "/etc/ld.so.", "/etc/localtime", "/etc/selinux", "/usr/share/zoneinfo/UTC"),
    *("/proc/cgroups", "/proc/filesystems", "/proc/mounts", "/proc/stat", "/proc/sys/", "/usr/lib/locale"),
    *("/sys/devices/system/", "/sys/fs/", "/sys/kernel/mm/", "/usr/share/locale"),
)

#: Further ones that name its hardware, its system and its users. They count if a call starts a program, which may print
#: them.
IDENTITY = (
    *("/proc/cpuinfo", "/proc/meminfo", "/sys/", "/.dockerenv", "/run/.containerenv", "/run/systemd/container"),
    *("/etc/machine-id", "/etc/os-release", "/usr/lib/os-release", "/etc/nsswitch.conf", "/etc/passwd", "/etc/group"),
)

#: Parts of the paths of OpenSSL's settings and certificates, in any installation. A sandbox has no network.
OF_TLS = ("/ssl/openssl.cnf/", "/ssl/cert", "/ssl/cacert.pem/", "/ssl/ca-bundle.pem/", "/etc/pki/")

_status_of = os.lstat


class Log:
    """The engine's log, and the names for which the loader and the shell search."""

    def __init__(self, file: int) -> None:
        os.set_inheritable(file, False)
        self.file = file
        #: Size of the log when the call ended.
        self.end: int | None = None
        self.programs = os.environ["PATH"].split(":")
        defaults = [f"{top}/{it}" for top in ("/lib", "/usr/lib") for it in _names_in(top) if "-linux-" in it]
        libraries = [*os.environ["LD_LIBRARY_PATH"].split(":"), *defaults, "/lib", "/lib64", "/usr/lib", "/usr/lib64"]
        self.provided = {name for directory in (*self.programs, *libraries) for name in _names_in(directory)}

    @classmethod
    def open(cls) -> Log | None:
        """Returns the log, if the engine keeps one."""
        number = os.environ.pop(LOG, "")
        return cls(int(number)) if number.isdigit() else None

    def clear(self) -> None:
        """Drops the records so far."""
        os.ftruncate(self.file, 0)
        self.end = None

    def note_end(self) -> None:
        """Notes that the remaining processes are about to be killed, which interrupts their lookups harmlessly."""
        self.end = self._size()

    def _size(self) -> int:
        # The engine notices an interrupted call by the next one.
        os.access("/", os.F_OK)
        return os.fstat(self.file).st_size

    def read(self) -> Records:
        """Returns the records, except for the steps of searches that succeed in another directory."""
        written = os.pread(self.file, self._size(), 0)
        late = written[self.end :].split(b"\0")[:-1] if self.end is not None else []
        content = os.fsdecode(written[: self.end] + b"".join(it + b"\0" for it in late if it != UNKNOWN.encode()))
        records, searched = [], set()
        for record in content.split("\0")[:-1]:
            kind, path = record[0], os.path.normpath(record[1:])
            directory, name = os.path.split(path)
            if kind == MISSING and name in self.provided and (".so" in name or directory in self.programs):
                # The loader then looks whether the directory exists.
                searched.add(directory)
            elif kind == MISSING and (path in (*searched, MODULES) or is_below(path, MODULES) and "__init__." in name):
                continue
            elif not f"{path}/".startswith(TRAVELLED):
                records.append((kind, path))
        return records


class Accesses:
    """The uses of paths by one call, or by the imports before all calls."""

    def __init__(self, state: dict[str, Any] | None = None) -> None:
        """`state` has the attributes of those that another process has recorded."""
        #: First use of each path: "replaced", "appended", "sought" if it was missing, or "created".
        self.uses: dict[str, str] = {}
        #: Paths that the call tried to remove or change, although the sandbox does not have them.
        self.missed: dict[str, None] = {}
        self.listed: dict[str, None] = {}
        #: Missing directories of new paths. They count unless the call makes them too.
        self.parents: dict[str, None] = {}
        #: Paths with random names from `tempfile`, each with a final slash.
        self.temporary: tuple[str, ...] = ()
        #: Directories that the call has searched, each with a pattern of `glob`, or with none for all its names.
        self.patterns: dict[tuple[str, str], None] = {}
        #: Missing paths that describe the worker. They count only if the call fails.
        self.optional: dict[str, None] = {}
        #: For each path, the number of the engine's records whose reason Python code has shown.
        self.explained: dict[str, int] = {}
        #: Modules whose misses have no effect, because the values of the caller replace theirs.
        self.repeated: list[str] = []
        #: True if `ctypes` has loaded a library.
        self.has_library = False
        self.has_started = self.has_escaped = False
        vars(self).update(state or {})

    def add_records(self, records: Records) -> None:
        """Adds the lookups of the engine's log that no audit event has explained."""
        explained = dict(self.explained)
        for kind, path in records:
            if explained.get(path):
                explained[path] -= 1
            elif kind == NEW:
                self._create(path)
                if path.startswith(BELOW_WRITABLE):
                    self.uses.setdefault(path, "")
            elif kind == MISSING:
                self._seek(path, self._is_of_worker(path))
            elif not self._is_of_worker(path) and not is_below(path, "/proc") and not self._is_missing(path):
                self.patterns.setdefault((path, "*" * (path == OUT)))

    def end(self, loading: Accesses, has_failed: bool) -> tuple[dict[str, str], list[str], list[tuple[str, str]]]:
        """Returns the arguments of `LoadedFiles.take`."""
        sought = [path for path, use in loading.uses.items() if use == "sought"]
        sought += self.optional if has_failed else ()
        sought += filter(self._is_missing, self.parents)
        temporary = (*loading.temporary, *self.temporary)
        uses = {**dict.fromkeys(sought, "sought"), **self.uses}
        # They are free on any machine.
        uses = {path: use for path, use in uses.items() if not f"{path}/".startswith(temporary)}
        patterns = [it for it in (*loading.patterns, *self.patterns) if not f"{it[0]}/".startswith(temporary)]
        return uses, list(self.missed), patterns

    def on_event(self, event: str, arguments: tuple[Any, ...]) -> None:
        """Handles an audit event, which precedes its operation."""
        if event == "open":
            path, _, flags = arguments
            if flags & os.O_EXCL and _caller().f_globals.get("__name__") == "tempfile":
                self.temporary += (f"{_absolute(path)}/",)
            if flags & os.O_CREAT:
                self._create(_absolute(path))
                self.use(path, "replaced" if flags & os.O_TRUNC else "appended" if flags & os.O_APPEND else "created")
            else:
                self.use(path, "sought")
        elif event in ("os.listdir", "os.scandir"):
            self._on_listing(arguments[0], sys._getframe(2).f_code)
        elif event == "glob.glob/2" or event == "glob.glob" and sys.version_info < (3, 10):
            self._list(_absolute(arguments[2:3] and arguments[2] or "."), os.fsdecode(arguments[0]))
        elif event in ("pathlib.Path.glob", "pathlib.Path.rglob"):
            self._list(_absolute(arguments[0]), "**/" * event.endswith("rglob") + str(arguments[1]))
        elif event == "os.putenv" and arguments[0] == b"TZ":
            self._choose_zone(os.fsdecode(arguments[1]).lstrip(":"))
        elif event == "tempfile.mkdtemp":
            self.temporary += (f"{_absolute(arguments[0])}/",)
        elif event == "ctypes.dlopen":
            self.has_library |= arguments[0] is not None
        elif event == "os.mkdir":
            self._create(path := _absolute(arguments[0]))
            if not _accepts_directories():
                self.use(arguments[0], "created")
            elif self._is_missing(path):
                self._explain(path)
        elif event == "os.symlink":
            self.use(os.path.join(os.path.dirname(_absolute(arguments[1])), os.fsdecode(arguments[0])), "sought")
        elif event in CHANGES:
            is_relative_to_cwd = arguments[CHANGES[event] :][:1] in ((), (None,), (-1,))
            path = _absolute(arguments[0]) if is_relative_to_cwd else ""
            if path and self._is_missing(path) and self.uses.get(path, "sought") == "sought":
                self.missed[path] = None
            if path and event == "os.rename":
                self.use(arguments[1], "replaced")
        else:
            self.has_started |= event in STARTS
            self.has_escaped |= event in STARTS or event in ESCAPES
            if event in READS:
                self.use(arguments[0], "sought")

    def use(self, given: Any, use: str) -> None:
        """Records a use of a path by Python code."""
        path = _absolute(given)
        if use != "sought":
            if path.startswith(BELOW_WRITABLE):
                is_chosen_by_listing = use == "replaced" and os.path.dirname(path) in self.listed
                self.uses.setdefault(path, "created" if is_chosen_by_listing else use)
        elif not path or path == MODULES or f"{path}/".startswith(TRAVELLED):
            return
        elif self._is_repeated() or _is_incidental() or _accepts_directories():
            self._explain(path)
        elif self._is_missing(path):
            self._seek(path, self._is_of_worker(path) and not _is_of_user())

    def _seek(self, path: str, is_optional: bool) -> None:
        if is_optional:
            self.optional[path] = None
        else:
            self.uses.setdefault(path, "sought")

    def _explain(self, path: str) -> None:
        self.explained[path] = self.explained.get(path, 0) + 1

    def _is_missing(self, path: str) -> bool:
        try:
            _status_of(path)
        except (OSError, ValueError):
            # The engine logs this look too.
            self._explain(path)
            return True
        return False

    def _is_of_worker(self, path: str) -> bool:
        path += "/"
        if path.startswith(BELOW_WRITABLE):
            return False
        is_identity = path.startswith(IDENTITY) and not self.has_started
        return path.startswith(OF_WORKER) or is_identity or any(it in path for it in OF_TLS)

    def _is_repeated(self) -> bool:
        frame = innermost_import() if self.repeated else None
        return frame is not None and frame.f_globals.get("__name__") in self.repeated

    def _on_listing(self, given: Any, caller: Any) -> None:
        path = _absolute(given or ".")
        self.listed[path] = None
        self._explain(path)
        is_of_pattern = (
            "glob" in caller.co_filename or "pathlib" in caller.co_filename
        ) and caller.co_name != "iterdir"
        # The importer lists the directories of its search, and so do the libraries that look for plugins.
        is_search = caller.co_filename.startswith("<frozen importlib") or path == MODULES and not _is_of_user()
        if path and not (is_of_pattern and self.patterns or is_search):
            # `..` is a directory of the caller, although `OUT` belongs to the sandbox.
            self._list(path, "*" if path == OUT != given else "")

    def _list(self, directory: str, pattern: str) -> None:
        if os.path.isabs(pattern):
            # The beginning of the pattern may have another path on the machine of the caller.
            directory = os.path.dirname(pattern.replace("?", "*").replace("[", "*").partition("*")[0])
            directory, pattern = os.path.normpath(directory), pattern[len(directory) :].lstrip("/")
        path = os.path.join(directory, pattern)
        if path.startswith(TRAVELLED) or is_below(directory, "/proc") or self._is_repeated():
            return
        if not self._is_of_worker(path) or _is_of_user():
            self.patterns.setdefault((directory, pattern))

    def _create(self, path: str) -> None:
        """Notes the directory of a new path, if the sandbox lacks it or cannot create anything in it."""
        directory = os.path.dirname(path)
        if path.startswith(BELOW_WRITABLE):
            if self._is_missing(directory):
                self.parents[directory] = None
        elif path and not path.startswith(TRAVELLED) and not self._is_of_worker(path) and self._is_missing(path):
            self.missed[directory] = None

    def _choose_zone(self, name: str) -> None:
        """The C library takes a zone without its file for UTC, and reports nothing."""
        path = os.path.join("/usr/share/zoneinfo", name)
        if name.rpartition("/")[2] not in ("", "UTC", "GMT") and self._is_missing(path):
            self.uses.setdefault(path, "sought")


class Watch:
    """Passes the uses of paths by Python code to `accesses`, while it has some."""

    def __init__(self) -> None:
        self.accesses: Accesses | None = None
        sys.addaudithook(self._on_event)
        # These functions raise no audit event.
        for name in ("stat", "lstat", "access", "readlink", "statvfs"):
            original = getattr(os, name)
            wrapper = _Lookup(original, self._on_miss)
            for known in (os.supports_dir_fd, os.supports_fd, os.supports_follow_symlinks, os.supports_effective_ids):
                if original in known:
                    known.add(wrapper)
            setattr(os, name, wrapper)

    def _on_event(self, event: str, arguments: tuple[Any, ...]) -> None:
        if self.accesses:
            self.accesses.on_event(event, arguments)

    def _on_miss(self, arguments: tuple[Any, ...]) -> None:
        if self.accesses:
            self.accesses.use(arguments[0], "sought")


class _Lookup(_Watched):
    """A function that looks at a path, and reports it afterwards unless it has found something."""

    def __call__(self, path: Any, *arguments: Any, **named: Any) -> Any:
        found = False
        try:
            found = self._function(path, *arguments, **named)
        finally:
            if found is False and named.get("dir_fd") is None:
                self._before((path,))
        return found

    def __reduce__(self) -> Any:
        return eval, (f"__import__('os').{self._function.__name__}",)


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


def _caller() -> Any:
    """Returns the innermost frame outside of this module, and of the tests in `os.path` and `pathlib`."""
    frame: Any = sys._getframe()
    while frame.f_back and (
        frame.f_globals is globals() or frame.f_code.co_name in ("exists", "isdir", "is_dir", "stat")
    ):
        frame = frame.f_back
    return frame


def _accepts_directories() -> bool:
    """Returns true if the current access belongs to the creation of a directory that may as well exist."""
    frame = _caller()
    is_standard = str(frame.f_globals.get("__name__")).partition(".")[0] in ("os", "pathlib")
    return is_standard and frame.f_code.co_name in ("makedirs", "mkdir") and bool(frame.f_locals.get("exist_ok"))


def _names_in(directory: str) -> list[str]:
    try:
        return os.listdir(directory)
    except OSError:
        return []


def _absolute(path: Any) -> str:
    try:
        return os.path.abspath(os.fsdecode(path))
    except (TypeError, OSError):
        # A file descriptor, or the working directory is gone.
        return ""
