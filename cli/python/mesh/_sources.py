"""Leads `mesh forget FILE` from a source to the results of its calls.

Each source has a list in the home of mesh, named by the SHA-256 of its path. Its lines name the objects with results.
`mesh forget` withdraws these, and leaves only a new line that begins with `#`.
"""

from __future__ import annotations

import contextlib
import functools
import hashlib
import os
import sys
from pathlib import Path
from typing import Any

from . import _program

#: Size above which a list loses its repeated lines, in bytes.
BYTES_MAX = 1 << 20


def _lists(function: Any) -> list[Path]:
    """Returns the lists of the main file, and of the file that defines a function."""
    while isinstance(function, functools.partial):
        function = function.func
    modules = (sys.modules.get(name) for name in ("__main__", getattr(function, "__module__", None) or ""))
    files = {os.path.realpath(file) for module in modules if (file := getattr(module, "__file__", None))}
    names = sorted(hashlib.sha256(os.fsencode(file)).hexdigest() for file in files)
    return [Path(_program.home(), "python-calls", name) for name in names]


def note(function: Any, name: str | None = None) -> None:
    """Records that a function has cached calls, and an object with some of their results."""
    for file in _lists(function):
        file.parent.mkdir(exist_ok=True)
        with file.open("a") as lines:
            lines.write(f"{name}\n" if name else "")
            is_long = lines.tell() // BYTES_MAX > (lines.tell() - len(name or "")) // BYTES_MAX
        if is_long:
            file.write_text("".join(dict.fromkeys(file.read_text().splitlines(keepends=True))))


def forgotten(function: Any) -> list[str]:
    """Returns texts that change whenever the calls of a function are forgotten."""
    texts = []
    for file in _lists(function):
        with contextlib.suppress(FileNotFoundError), file.open() as lines:
            texts.append(lines.readline())
    return [text for text in texts if text.startswith("#")]
