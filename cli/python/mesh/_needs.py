"""Decides whether a call that has run without the files of this machine would have done the same with them.

If not, its outcome is dropped, and it runs again through `_xargs`.
"""

from __future__ import annotations

import os
import pickle
import shutil
import weakref
from collections.abc import Iterable, Iterator, Sequence
from typing import Any

from ._delivery import Delivery
from ._effects import OUT, WORK, WRITABLE, is_below, is_of_system, matches, words_of
from ._function import Item, TravelFunction
from ._worker import MODULES, ROOT

#: Maximum length of a path, and number of its parts.
PATH_CHARS, PARTS_MAX = 4096, 64

#: Existing paths that each function names, and the written paths by which their map is recognised.
_of_functions: weakref.WeakKeyDictionary[TravelFunction, tuple[set[str], set[str]]] = weakref.WeakKeyDictionary()


class Needs:
    """Compares the effects of one call with this machine."""

    def __init__(self, function: TravelFunction, item: Item, delivery: Delivery) -> None:
        self.function, self.item, self.delivery = function, item, delivery

    def has_any(self, result: Sequence[Any], errors: bytes, effects: Sequence[Sequence[Any]]) -> bool:
        """Returns true if the call has missed a file, or if one is in the way of its own."""
        for kind, inside, *details in effects:
            if kind == "unseen":
                made = {self.delivery.place(it[1]) for it in effects if it[0] in ("file", "directory", "link")}
                if self._named(result, errors).difference(made, self.function.files.values(), self.item.files.values()):
                    return True
            elif any(self._differs(kind, path, details) for path in self._places(inside)):
                return True
        return False

    def _differs(self, kind: str, path: str, details: Sequence[Any]) -> bool:
        if kind == "sought":
            return self._exists(path)
        if kind == "listed":
            missed = set(matches(path, details[0])).difference(details[1])
            return not all(self.delivery.is_of_map(os.path.normpath(os.path.join(path, name))) for name in missed)
        if kind == "file":
            return not self.delivery.may_write(path, *details[1:])
        return kind == "changed" or kind == "missed" and os.path.lexists(path)

    def _places(self, inside: str) -> set[str]:
        """Returns the paths here that one of the sandbox may mean: from the working directory, or from a module."""
        if is_below(inside, OUT) or not is_below(inside, ROOT):
            return {self.delivery.place(inside)}
        starts = {(WORK, self.delivery.directory)}
        starts.update(it for it in self.function.environment.paths.items() if is_below(it[0], MODULES))
        return {os.path.normpath(os.path.join(here, os.path.relpath(inside, there))) for there, here in starts}

    def _exists(self, path: str) -> bool:
        return os.path.exists(path) and not self.delivery.is_of_map(path)

    def _named(self, result: Sequence[Any], errors: bytes) -> set[str]:
        """Returns the existing paths that machine code or a program has received, or has complained of."""
        known = _of_functions.get(self.function)
        if known is None or known[1] is not self.delivery.written:
            paths = self._existing(filter(_is_path, _texts([pickle.loads(self.function.content)])))
            known = _of_functions[self.function] = (paths, self.delivery.written)
        names = set(filter(_is_path, (*_texts([self.item.node]), *words_of(os.fsdecode(errors[-PATH_CHARS:])))))
        for _, message, _ in result[2] if result[0] == "error" else ():
            # A program that the function has not named is an error with advice.
            names.update(word for word in words_of(message[:PATH_CHARS]) if not shutil.which(word))
        return known[0] | self._existing(names)

    def _existing(self, names: Iterable[str]) -> set[str]:
        inside = {os.path.normpath(os.path.join(WORK, name)) for name in names}.difference(WRITABLE)
        return {path for it in inside for path in self._places(it) if self._exists(path)}


def _is_path(text: str) -> bool:
    """Returns false for a single word, because a column may have the name of a directory."""
    return ("/" in text or "." in text) and bool(text.strip("./")) and not is_of_system(f"{text}/")


def _texts(nodes: list[Any]) -> Iterator[str]:
    """Returns the texts in encoded objects that can be paths."""
    while nodes:
        node = nodes.pop()
        if type(node) is str and len(node) < PATH_CHARS and node.isprintable():
            yield node
        elif type(node) is list or type(node) is tuple and node[:1] not in (("file",), ("name",), ("module",)):
            nodes += node
            # A `pathlib.Path` travels as its parts.
            if type(node) is list and len(node) <= PARTS_MAX and set(map(type, node)) == {str}:
                nodes.append(os.path.join(*node))
