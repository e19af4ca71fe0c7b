"""Decides whether a call that has run without the files of this machine would have done the same with them.

If not, its outcome is dropped, and it runs again through `_xargs`.
"""

from __future__ import annotations

import os
import shutil
from collections.abc import Sequence
from typing import Any

from ._delivery import Delivery
from ._effects import HOME, MODULES, OUT, ROOT, WORK, is_below, matches
from ._encoding import dumps
from ._environment import PYTHON, Environment

#: The directories of the sandbox that stand for others here. A `pathlib.Path` travels as its parts.
PLACES = [
    form
    for path in (WORK, HOME, MODULES)
    for form in (path.encode(), b"".join(dumps(part)[11:-1] for part in path.split("/")[1:]))
]


class Needs:
    """Compares the effects of one call with this machine."""

    def __init__(self, environment: Environment, delivery: Delivery) -> None:
        self.environment, self.delivery = environment, delivery

    def has_any(self, result: Sequence[Any], printed: bytes, effects: Sequence[Sequence[Any]]) -> bool:
        """Returns true if the call has missed a file or a program, if a file is in the way of its own, or if it has
        passed on a path of the sandbox."""
        files = (it[-1] for it in effects if it[0] in ("file", "extended") and not it[1].startswith(f"{HOME}/."))
        contents = (printed, *files, b"" if result[0] == "end" else result[1])
        if any(place in content for content in contents for place in PLACES):
            return True
        return any(self._differs(kind, path, rest) for kind, inside, *rest in effects for path in self._places(inside))

    def _differs(self, kind: str, path: str, details: Sequence[Any]) -> bool:
        if kind == "sought":
            directory, name = os.path.split(path)
            is_program = directory in self.environment.variables["PATH"].split(":") and bool(shutil.which(name))
            return is_program or os.path.exists(path) and not self.delivery.is_of_map(path)
        if kind == "listed":
            missed = set(matches(path, details[0])).difference(details[1])
            return not all(self.delivery.is_of_map(os.path.normpath(os.path.join(path, name))) for name in missed)
        if kind == "file":
            return not self.delivery.may_write(path, *details[1:])
        return kind == "changed" or kind in ("gone", "missed") and os.path.lexists(path)

    def _places(self, inside: str) -> set[str]:
        """Returns the paths here that one of the sandbox may mean: from Python, the working directory or a module."""
        if is_below(inside, OUT) or not is_below(inside, ROOT):
            return {self.delivery.place(inside)}
        if is_below(inside, PYTHON):
            return {self.environment.paths[PYTHON] + inside[len(PYTHON) :]}
        starts = {(WORK, self.delivery.directory)}
        starts.update(it for it in self.environment.paths.items() if is_below(it[0], MODULES))
        return {os.path.normpath(os.path.join(here, os.path.relpath(inside, there))) for there, here in starts}
