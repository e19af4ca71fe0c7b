"""Stores everything that a function needs to run: Python, its standard library, packages, modules and programs.

All of it is an input of each thunk. A worker therefore runs exactly this Python, whatever it has installed.
"""

from __future__ import annotations

import hashlib
import os
import re
import shutil
import subprocess
import sys
import tempfile
from typing import Any, Dict, Iterable, List, NamedTuple, Sequence, Set, Tuple

from . import _disclosure, _effects, _packages, _program, _worker
from ._notes import notes
from ._packages import STDLIB, Distribution, LocalModule
from ._values import Error

PYTHON = f"{_effects.ROOT}/python"

#: Large parts of the standard library that travel only with functions that import them.
SELDOM = frozenset({"test", "idlelib", "turtledemo", "lib2to3", "ensurepip", "tkinter"})

#: Directories in which the dynamic loader looks by itself.
LOADER_DIRECTORIES = re.compile(r"(/usr)?/lib(64)?(/[^/]+-linux-[^/]+)?")

#: Modules of this package that the worker imports.
RUNTIME = ("__init__.py", "_chance.py", "_effects.py", "_encoding.py", "_lookups.py", "_preparation.py", "_proc.py", "_recognition.py", "_stand_in.py", "_thunk.py", "_values.py", "_variables.py", "_warm.py", "_worker.py")


class Environment(NamedTuple):
    """The part of a thunk that is the same for all calls of a function."""

    #: Inputs in the JSON form, by path.
    inputs: Dict[str, Any]
    variables: Dict[str, str]
    #: Paths on this machine by paths in the sandbox, for tracebacks.
    paths: Dict[str, str]
    #: Private files of packages, which the sandbox lacks.
    left_out: Tuple[str, ...] = ()


def _fingerprint(paths: Iterable[str]) -> str:
    """Returns a hash of the names, sizes, modes and modification times of all files below these paths."""
    files: List[Any] = [sys.version, sys.flags.optimize]

    def add(path: str, found: os.stat_result) -> None:
        files.append((path, found.st_size, found.st_mode, found.st_mtime_ns, found.st_ino))

    def walk(directory: str) -> None:
        with os.scandir(directory) as entries:
            for entry in entries:
                if entry.name == "__pycache__":
                    continue
                if entry.is_dir():
                    walk(entry.path)
                elif not entry.is_symlink() or os.path.exists(entry.path):
                    add(entry.path, entry.stat())

    for path in paths:
        if os.path.isdir(path):
            walk(path)
        elif os.path.exists(path):
            add(path, os.stat(path))
    return hashlib.sha256(repr(sorted(files, key=str)).encode("utf-8", "replace")).hexdigest()


def _copy(source: str, target: str) -> None:
    """Copies a file or directory. Links become what they point to."""
    # A hard link would change the status of the original, which a running test takes for a change of its inputs.
    os.makedirs(os.path.dirname(target), exist_ok=True)
    if os.path.isdir(source):

        def ignore(directory: str, names: List[str]) -> List[str]:
            return [name for name in names if not os.path.exists(os.path.join(directory, name))]

        shutil.copytree(source, target, ignore=ignore, copy_function=shutil.copy2)
    else:
        shutil.copy2(source, target)


def _staging() -> "tempfile.TemporaryDirectory[str]":
    # On the file system of the store, because /tmp may be small.
    return tempfile.TemporaryDirectory(prefix="python-", dir=_program.home())


def _compile(directory: str, target: str) -> None:
    script = os.path.join(os.path.dirname(__file__), "_compile.py")
    flags = ["-O"] * sys.flags.optimize
    environment = {**os.environ, "PYTHONHASHSEED": "0"}
    subprocess.run([sys.executable, *flags, "-Wignore", "-S", "-B", script, directory, target], env=environment, check=True)


def _libraries(libraries: Sequence[str] = (), program: str = "") -> Set[str]:
    """Returns the shared libraries that a program loads, with those that additional libraries load."""
    given = set(libraries)
    found: Set[str] = set()
    # The dynamic loader lists what it would load. One call for many libraries saves a process for each.
    for start in range(0, len(libraries) or 1, 200):
        variables = {"LD_TRACE_LOADED_OBJECTS": "1", "LD_PRELOAD": ":".join(libraries[start : start + 200])}
        # ldd does not start a program without libraries, which would ignore the variables.
        command, variables = (["ldd", program], {}) if program else ([_executable()], variables)
        environment = {**os.environ, **variables, "LD_DEBUG": "libs"}
        listed = subprocess.run(command, env=environment, stdin=subprocess.DEVNULL, capture_output=True, check=False)
        for line in os.fsdecode(listed.stdout).splitlines():
            match = re.match(r"\s+(?:\S+ => )?(/.+) \(0x", line)
            if match and match.group(1) not in given:
                found.add(match.group(1))
        # The list has only one name for each file, but conda's libblas, libcblas and liblapack are links to one library.
        files, names = set(map(os.path.realpath, found)), set(map(os.path.basename, found))
        tried = set(re.findall(r"trying file=(/.+)", os.fsdecode(listed.stdout + listed.stderr)))
        found.update(path for path in tried if os.path.basename(path) not in names and os.path.realpath(path) in files)
    return found


def _executable() -> str:
    return os.path.realpath(getattr(sys, "_base_executable", None) or sys.executable)


def _binaries(directory: str) -> List[str]:
    """Returns the shared libraries below a directory, and extension modules of Python. It may be such a file itself."""
    found = []
    for current, _, names in [("", [], [directory])] if os.path.isfile(directory) else os.walk(directory):
        for name in names:
            path = os.path.join(current, name)
            if ".so" in name:
                with open(path, "rb") as file:
                    if file.read(4) == b"\x7fELF":
                        found.append(path)
    return found


def _interpreter() -> Dict[str, Any]:
    """Stores Python and its standard library. Returns the name of the tree, and the libraries that it loads."""
    executable = _executable()
    base = os.path.realpath(sys.base_prefix)
    entries = [name for name in os.listdir(STDLIB) if not name.startswith("config-")]
    entries = sorted(set(entries) - {"site-packages", "dist-packages", "__pycache__", *SELDOM})

    def store() -> Dict[str, Any]:
        with _staging() as staging:
            root = os.path.join(staging, "python")
            for name in entries:
                _copy(os.path.join(STDLIB, name), os.path.join(root, os.path.relpath(STDLIB, base), name))
            _copy(executable, os.path.join(root, "bin", "python"))
            libraries = []
            for library in sorted(_libraries(_binaries(os.path.join(STDLIB, "lib-dynload")))):
                # Libraries of this Python, which it finds relative to itself.
                if os.path.realpath(library).startswith(base + os.sep) and base != "/usr":
                    _copy(library, os.path.join(root, os.path.relpath(os.path.realpath(os.path.dirname(library)), base), os.path.basename(library)))
                else:
                    libraries.append(library)
            _compile(root, PYTHON)
            return {"tree": _program.put([root])[0], "libraries": libraries}

    paths = [executable, *(os.path.join(STDLIB, name) for name in entries)]
    found: Dict[str, Any] = notes().remember(f"tree python {_fingerprint(paths)}", store)
    return found


def _open_up(directory: str) -> None:
    """Makes the copies below a directory readable for all, so that only their names and content can make them private."""
    for current, _, names in os.walk(directory):
        os.chmod(current, 0o755)
        for path in (os.path.join(current, name) for name in names):
            if _disclosure.is_closed(path):
                os.chmod(path, os.stat(path).st_mode | 0o044)


def _remove_private(root: str, distribution: Distribution) -> List[str]:
    """Removes the private files from the copy of a package. Returns their paths in the installation."""
    entry = os.path.join(distribution.directory, distribution.entries[0])
    # An installer writes these with the umask of the whole package, which then says nothing about single files.
    top = distribution.metadata or entry
    if any(map(_disclosure.is_closed, (top, f"{top}/METADATA", f"{top}/__init__.py"))):
        _open_up(root)
    os.chmod(root, 0o755)
    root = os.path.realpath(root)
    found = _disclosure.private_files(root)
    for path in found:
        shutil.rmtree(path) if os.path.isdir(path) else os.unlink(path)
    names = (os.path.relpath(path, root) for path in found)
    return [os.path.join(distribution.directory, name) for name in names if "__pycache__" not in name]


def _package(name: str, distribution: Distribution) -> Dict[str, Any]:
    """Stores an installed package."""
    paths = [os.path.join(distribution.directory, entry) for entry in distribution.entries]

    def store() -> Dict[str, Any]:
        with _staging() as staging:
            root = os.path.join(staging, "package")
            os.mkdir(root)
            for path in filter(os.path.exists, paths):
                _copy(path, os.path.join(root, os.path.basename(path)))
            left_out = _remove_private(root, distribution)
            binaries = [binary for path in paths for binary in _binaries(path)]
            libraries = _libraries(binaries) - _libraries()
            outside = [path for path in libraries if not os.path.realpath(path).startswith(distribution.directory + "/")]
            _compile(root, f"{_worker.SITE}/{name}")
            return {"tree": _program.put([root])[0], "libraries": sorted(outside), "left_out": left_out}

    found: Dict[str, Any] = notes().remember(f"tree package with aliases {name} {_fingerprint(paths)}", store)
    return found


def _runtime() -> str:
    """Stores the modules with which the worker decodes functions."""
    import cloudpickle

    here = os.path.dirname(os.path.abspath(__file__))
    paths = [os.path.join(here, name) for name in RUNTIME]
    pickler = os.path.dirname(os.path.abspath(cloudpickle.__file__))

    def store() -> str:
        with _staging() as staging:
            root = os.path.join(staging, "runtime")
            for path in paths:
                _copy(path, os.path.join(root, "mesh", os.path.basename(path)))
            _copy(pickler, os.path.join(root, "cloudpickle"))
            _compile(root, f"{_worker.SITE}/mesh")
            return _program.put([root])[0]

    found: str = notes().remember(f"tree runtime {_fingerprint([*paths, pickler])}", store)
    return found


def _modules(modules: Dict[str, LocalModule]) -> str:
    """Stores modules of the project."""

    def store() -> str:
        with _staging() as staging:
            root = os.path.join(staging, "modules")
            for path, target in modules.values():
                place = os.path.join(root, target)
                os.makedirs(os.path.dirname(place), exist_ok=True)
                if path.endswith(".py"):
                    with open(place, "wb") as file:
                        file.write(_packages.normal_source(path))
                else:
                    shutil.copy(path, place)
            _compile(root, _worker.MODULES)
            return _program.put([root])[0]

    paths = _fingerprint(module.path for module in modules.values())
    found: str = notes().remember(f"tree modules {sorted(modules)} {paths}", store)
    return found


def _system(files: Sequence[str]) -> Dict[str, str]:
    """Stores libraries and programs of the system. Returns the trees by their directory."""

    def store() -> Dict[str, str]:
        with _staging() as staging:
            for path in files:
                _copy(path, staging + path)
            tops = sorted(os.listdir(staging))
            names = _program.put([os.path.join(staging, top) for top in tops])
            return {f"/{top}": name for top, name in zip(tops, names)}

    found: Dict[str, str] = notes().remember(f"tree system {_fingerprint(files)}", store)
    return found


def _without_detours(path: str) -> str:
    """Returns one spelling for a library that the loader has found through run paths such as `$ORIGIN/../..`."""
    directory, name = os.path.split(path)
    return os.path.join(os.path.realpath(directory), name) if ".." in path.split("/") else os.path.normpath(path)


def find_program(name: str) -> str:
    """Returns the path that a program has here and in the sandbox."""
    found = shutil.which(name)
    if not found:
        raise Error(f"the program {name} is not in PATH")
    with open(found, "rb") as file:
        if file.read(4) != b"\x7fELF":
            raise Error(f"{found} is a script; name its interpreter, and pass the script as a mesh.File")
    return _without_detours(found)


def prepare(modules: Set[str], local: Dict[str, LocalModule], programs: Sequence[str]) -> Environment:
    """Stores the environment of a function that imports these modules and starts these programs."""
    python = _interpreter()
    system = set(python["libraries"])
    trees = {PYTHON: python["tree"], f"{_worker.SITE}/mesh": _runtime()}
    paths = {PYTHON: os.path.realpath(sys.base_prefix)}
    wanted = _packages.packages(modules)
    left_out = []
    for seldom in sorted(SELDOM & {name.partition(".")[0] for name in modules}):
        wanted[seldom] = Distribution(STDLIB, (seldom,))
    for name, distribution in sorted(wanted.items()):
        if name in ("mesh", "cloudpickle"):
            continue
        stored = _package(name, distribution)
        trees[f"{_worker.SITE}/{name}"] = stored["tree"]
        paths[f"{_worker.SITE}/{name}"] = distribution.directory
        system.update(stored["libraries"])
        left_out += stored["left_out"]
    if local:
        trees[_worker.MODULES] = _modules(local)
        paths.update({f"{_worker.MODULES}/{target}": path for path, target in local.values()})
    found = [find_program(program) for program in sorted(set(programs))]
    system.update(found, *(_libraries(program=program) for program in found))
    system = set(map(_without_detours, system))
    trees.update(_system(sorted(system)))
    variables = {
        # Before glibc 2.37, the loader would search twelve more subdirectories in each directory. A sandbox has none.
        "LD_HWCAP_MASK": "0",
        # A call has one core. Numerical libraries would start a thread for each core of the machine.
        "OMP_NUM_THREADS": "1",
        "PATH": ":".join(dict.fromkeys(os.path.dirname(program) for program in found)) or "/usr/bin",
        "PYTHONHASHSEED": "0",
        "PYTHONPATH": f"{_worker.SITE}/mesh",
    }
    search = [f"{PYTHON}/lib", *sorted({os.path.dirname(path) for path in system} - {os.path.dirname(path) for path in found})]
    search = [path for path in search if not LOADER_DIRECTORIES.fullmatch(path)]
    variables["LD_LIBRARY_PATH"] = ":".join(search)
    inputs = {path: {"source": {"value": name}, "mode": "tree"} for path, name in trees.items()}
    return Environment(inputs, variables, paths, tuple(left_out))
