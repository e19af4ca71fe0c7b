"""Finds what a function needs besides its code: installed packages, and modules of the project."""

from __future__ import annotations

import ast
import csv
import dis
import functools
import importlib.machinery
import importlib.metadata
import os
import re
import site
import sys
import sysconfig
import types
from typing import Any, Dict, Iterator, List, NamedTuple, Optional, Set, Tuple

STDLIB = os.path.realpath(sysconfig.get_path("stdlib"))


@functools.lru_cache(maxsize=None)
def site_directories() -> Tuple[str, ...]:
    """Returns the directories into which packages are installed."""
    paths = [sysconfig.get_path("purelib"), sysconfig.get_path("platlib"), *site.getsitepackages()]
    paths.append(site.getusersitepackages())
    # Those of a virtual environment's parent, and of Debian, are in sys.path only.
    paths += [path for path in sys.path if os.path.basename(path) in ("site-packages", "dist-packages")]
    return tuple(dict.fromkeys(os.path.realpath(path) for path in paths))


_searched: list[tuple[str, int]] = []


def refresh() -> None:
    """Forgets where modules are, if the search path or one of its directories has changed, as by `pip install`."""
    now = [(path, _changed_at(path)) for path in map(os.path.abspath, map(str, sys.path))]
    if now != _searched:
        _searched[:] = now
        site_directories.cache_clear()
        is_local.cache_clear()


def _changed_at(directory: str) -> int:
    try:
        return os.stat(directory).st_mtime_ns
    except OSError:
        return 0


def find_spec(name: str) -> Optional[importlib.machinery.ModuleSpec]:
    """Finds a module without running it or the packages that it belongs to."""
    if name in sys.modules and (name == "__main__" or getattr(sys.modules[name], "__spec__", None)):
        return sys.modules[name].__spec__
    path = None
    parent = name.rpartition(".")[0]
    if parent:
        above = find_spec(parent)
        if above is None or above.submodule_search_locations is None:
            return None
        path = above.submodule_search_locations
    for finder in list(sys.meta_path):
        find = getattr(finder, "find_spec", None)
        try:
            spec: Optional[importlib.machinery.ModuleSpec] = find(name, path) if find else None
        except (ImportError, AttributeError, ValueError):
            spec = None
        if spec is not None:
            return spec
    return None


def _location(spec: importlib.machinery.ModuleSpec) -> Optional[str]:
    if spec.origin and os.path.exists(spec.origin):
        return os.path.realpath(spec.origin)
    for path in spec.submodule_search_locations or ():
        return os.path.realpath(path)
    return None


def site_entry(name: str) -> Optional[Tuple[str, str]]:
    """Returns the directory of installed packages that contains a module, and the entry in it."""
    spec = find_spec(name.partition(".")[0])
    location = spec and _location(spec)
    for directory in site_directories():
        if location and location.startswith(directory + os.sep):
            return directory, location[len(directory) + 1 :].split(os.sep)[0]
    return None


@functools.lru_cache(maxsize=None)
def is_local(name: str) -> bool:
    """Returns whether a module belongs to the project: it is neither installed nor part of Python."""
    if name == "__main__" or name.partition(".")[0] in ("mesh", "cloudpickle"):
        return False
    spec = find_spec(name)
    location = spec and _location(spec)
    if not location or site_entry(name):
        return False
    return not location.startswith(STDLIB + os.sep)


class LocalModule(NamedTuple):
    """A module of the project that travels as a file."""

    path: str
    #: Path below the directory of modules.
    target: str


def local_modules(names: Set[str]) -> Tuple[Dict[str, LocalModule], Set[str]]:
    """Follows the imports of modules of the project. Returns these modules by name, and the names of all others that
    they import."""
    found: Dict[str, LocalModule] = {}
    others: Set[str] = set()
    open_names = sorted(names)
    while open_names:
        name = open_names.pop()
        if name in found or name in others:
            continue
        spec = find_spec(name)
        if spec is None:
            continue
        if not is_local(name):
            others.add(name)
            continue
        parent = name.rpartition(".")[0]
        if parent:
            open_names.append(parent)
        location = _location(spec)
        if location is None or os.path.isdir(location):
            # A package without `__init__.py` has no file of its own.
            continue
        base = name.replace(".", "/")
        is_package = spec.submodule_search_locations is not None
        suffix = os.path.basename(location).partition(".")[2]
        found[name] = LocalModule(location, f"{base}/__init__.py" if is_package else f"{base}.{suffix}")
        if location.endswith(".py"):
            open_names += imported(parse(location), name if is_package else parent)
    return found, others


def parse(path: str) -> ast.Module:
    """Parses a source file."""
    with open(path, "rb") as file:
        return ast.parse(file.read(), path)


def imported(tree: ast.AST, package: str) -> Iterator[str]:
    """Returns the names of all modules that a source may import. Some may be names of other things in modules."""
    for node in ast.walk(tree):
        if isinstance(node, ast.Import):
            for alias in node.names:
                yield alias.name
        elif isinstance(node, ast.ImportFrom):
            base = node.module or ""
            if node.level:
                above = package.rsplit(".", node.level - 1)[0]
                base = f"{above}.{base}" if base else above
            yield base
            for alias in node.names:
                if alias.name != "*":
                    yield f"{base}.{alias.name}"


#: Instructions that have no effect outside of their function.
_HARMLESS = frozenset(
    "CACHE COPY_FREE_VARS EXTENDED_ARG IMPORT_FROM IMPORT_NAME LOAD_CONST LOAD_SMALL_INT MAKE_CELL NOP POP_TOP RESUME"
    " ROT_TWO STORE_DEREF STORE_FAST SWAP".split()
)


def first_imports(function: Any) -> List[Tuple[str, Tuple[str, ...]]]:
    """Returns the imports with which a function begins: names of modules, and what it imports from them."""
    while isinstance(function, functools.partial):
        function = function.func
    found: List[Tuple[str, Tuple[str, ...]]] = []
    before: List[Any] = [None, None]
    for instruction in dis.get_instructions(function.__code__) if isinstance(function, types.FunctionType) else ():
        if instruction.opname not in _HARMLESS:
            break
        if instruction.opname == "IMPORT_NAME" and before[0] == 0:
            found.append((instruction.argval, tuple(before[1] or ())))
        if instruction.opname != "EXTENDED_ARG":
            before = [before[1], instruction.argval]
    return found


def normal_source(path: str) -> bytes:
    """Returns the source of a module without comments and layout, so that these do not change its name."""
    with open(path, "rb") as file:
        source = file.read()
    tree = ast.parse(source, path)
    try:
        text = ast.unparse(tree)
        if ast.dump(ast.parse(text)) == ast.dump(tree):
            return text.encode() + b"\n"
    except (SyntaxError, ValueError, RecursionError):
        pass
    return source


def original_line(path: str, line: int) -> int:
    """Returns the line in a source for a line in `normal_source`."""
    normal = ast.parse(normal_source(path))
    found = line
    for before, after in zip(ast.walk(parse(path)), ast.walk(normal)):
        if getattr(after, "lineno", None) == line:
            found = before.lineno  # type: ignore[attr-defined]
            break
    return found


class Distribution(NamedTuple):
    """What one installed package consists of."""

    directory: str
    entries: Tuple[str, ...]
    #: Path of its metadata, if it has any.
    metadata: str = ""


def _plain(name: str) -> str:
    return re.sub(r"[-_.]+", "-", name).lower()


def distributions() -> Dict[str, Distribution]:
    """Returns the installed packages by name."""
    return _distributions(tuple((path, _changed_at(path)) for path in site_directories()))


@functools.lru_cache(maxsize=1)
def _distributions(_state: object) -> Dict[str, Distribution]:
    """Parses no metadata, which would take several milliseconds for each package."""
    found: Dict[str, Distribution] = {}
    for distribution in importlib.metadata.distributions():
        path: Any = getattr(distribution, "_path", None)
        if path is None:
            continue
        directory, info = os.path.split(str(path))
        # NAME-VERSION.dist-info, or NAME.egg-info with or without a version.
        name = os.path.splitext(info)[0].partition("-")[0] if info != "EGG-INFO" else distribution.metadata["Name"]
        if not name or _plain(name) in found:
            continue
        # `files` would make an object of each of thousands of paths.
        record = distribution.read_text("RECORD")
        paths = (row[0] for row in csv.reader(record.splitlines()) if row) if record else map(str, distribution.files or ())
        entries = {info, *(path.partition("/")[0] for path in paths)} - {"", ".", "..", "__pycache__"}
        found[_plain(name)] = Distribution(os.path.realpath(directory), tuple(sorted(entries)), str(path))
    return found


@functools.lru_cache(maxsize=None)
def _requirements(metadata: str) -> List[str]:
    """Returns the names of the packages that the one with this directory of metadata requires."""
    names = []
    for requirement in importlib.metadata.Distribution.at(metadata).requires or ():
        wanted, _, condition = requirement.partition(";")
        match = re.match(r"[A-Za-z0-9._-]+", wanted.strip())
        if match and "extra" not in condition:
            names.append(_plain(match.group()))
    return names


def packages(modules: Set[str]) -> Dict[str, Distribution]:
    """Returns the installed packages that contain these modules, and those that they require."""
    owners: Dict[Tuple[str, str], List[str]] = {}
    wanted = {entry for entry in map(site_entry, modules) if entry}
    if not wanted:
        return {}
    installed = distributions()
    for name, distribution in installed.items():
        for entry in distribution.entries:
            owners.setdefault((distribution.directory, entry), []).append(name)
    found: Dict[str, Distribution] = {}
    open_names: List[str] = []
    for directory, entry in sorted(wanted):
        names = owners.get((directory, entry), [])
        open_names += names
        if not names:
            # A module without metadata.
            found[entry] = Distribution(directory, (entry,))
    while open_names:
        name = open_names.pop()
        if name in installed and name not in found:
            found[name] = installed[name]
            open_names += _requirements(found[name].metadata)
    return found
