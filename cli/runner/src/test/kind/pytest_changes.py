"""Sees which files of tests change the project's modules or the variables while they are imported.

The driver follows this text in the same program. The listing keeps a copy of the names of each module, and of the
containers, classes and objects that these name, and compares them whenever the import leaves a package.
"""

import contextlib
import importlib.machinery
import itertools
import os
import pathlib
import sys

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Any

#: Maximum number of the nested containers of a module that are compared, and of the values searched in each.
NESTED_MAX = 32


def places_in(module: object) -> "list[Any]":
    """Returns the names of a module, and the containers that it names or whose attributes it names."""
    places: list[Any] = [vars(module)]
    for name, value in list(vars(module).items()):
        kind = type(value)
        if name.startswith("__") or issubclass(kind, (type(sys), type(places_in))):
            continue
        if issubclass(kind, (dict, list, set)):
            places.append(value)
        elif issubclass(kind, type):
            places += [vars(value)] if vars(value).get("__module__") == vars(module).get("__name__") else []
        elif kind.__dictoffset__ and kind.__module__.partition(".")[0] not in ("logging", "typing", "os"):
            # A proxy would answer for another object.
            with contextlib.suppress(Exception):
                places += [it for it in [object.__getattribute__(value, "__dict__")] if type(it) is dict]
    return places + nested_in(places[1:])


def nested_in(places: "list[Any]") -> "list[Any]":
    """Returns the first containers within these, the outermost first."""
    found, seen = list(places), set(map(id, places))
    for place in found:
        values = dict.values(place) if isinstance(place, dict) else place if type(place) is list else ()
        for value in itertools.islice(values, NESTED_MAX):
            if type(value) in (dict, list, set) and id(value) not in seen and len(found) < len(places) + NESTED_MAX:
                seen.add(id(value))
                found.append(value)
    return found[len(places) :]


def copy_of(place: "Any") -> "Any":
    kind = next((it for it in (dict, list, set) if isinstance(place, it)), None)
    return kind.copy(place) if kind else dict(place)


def is_equal(place: "Any", copy: "Any") -> bool:
    try:
        return bool(copy == place)
    except Exception:
        # Arrays have no single answer.
        return False


def has_changed(place: "Any", copy: "Any") -> bool:
    """Compares a container with an unequal copy. Python itself adds submodules and special names to namespaces."""
    if not isinstance(copy, dict):
        return True
    for name in {*copy, *place}:
        old, new = copy.get(name, copy), place.get(name, copy)
        is_special = str(name).startswith("__") and str(name).endswith("__")
        # Classes number what they generate, in an attribute that only they can read.
        is_counter = str(name).startswith("_") and "__" in str(name) and type(old) is type(new) is int and new > old
        is_added = old is copy and "__name__" in copy and (callable(new) or type(new) is type(sys))
        if old is not new and not (is_special or is_counter or is_added):
            return True
    return False


class ImportChanges:
    """Collects the files whose import changes a module of another package."""

    def __init__(self) -> None:
        self.files: set[pathlib.Path] = set()
        #: The file that pytest imports, and the packages whose import runs within that.
        self.running: list[str] = []
        #: By package: containers, and their copies. The variables belong to no package.
        self.places: dict[str, tuple[list[Any], list[Any]]] = {}
        self.follow("", [vars(os.environ)["_data"]])
        self.new: list[object] = []
        for loader in (
            importlib.machinery.SourceFileLoader,
            sys.modules["_pytest.assertion.rewrite"].AssertionRewritingHook,
        ):
            self.watch(loader)

    def follow(self, package: str, places: "list[Any]") -> None:
        known, copies = self.places.setdefault(package, ([], []))
        known += places
        copies += map(copy_of, places)

    def watch(self, loader: "Any") -> None:
        execute = loader.exec_module

        def exec_module(own: object, module: object) -> None:
            file, name = (str(vars(module).get(it)) for it in ("__file__", "__name__"))
            if "/lib/python" in file or "/lib64/python" in file:
                return execute(own, module)  # type: ignore[no-any-return]
            package = name.partition(".")[0] if self.running else file
            is_entered = self.running[-1:] != [package]
            if is_entered:
                self.compare()
            self.running.append(package)
            try:
                execute(own, module)
            finally:
                self.new += [module] * (len(self.running) > 1)
                if is_entered:
                    self.compare()
                self.running.pop()

        loader.exec_module = exec_module

    def compare(self) -> None:
        """Blames the running file for each change since the last call, except those of a package to itself."""
        for package, (places, copies) in self.places.items():
            for at, place in enumerate(() if is_equal(places, copies) else places):
                if not is_equal(place, copies[at]):
                    copy, copies[at] = copies[at], copy_of(place)
                    if self.running and package not in self.running and has_changed(place, copy):
                        self.files.add(pathlib.Path(self.running[0]))
        for module in self.new:
            self.follow(str(vars(module).get("__name__")).partition(".")[0], places_in(module))
        self.new.clear()
