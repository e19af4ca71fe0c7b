"""Finds the texts that a program has made from secret variables, in whichever encoding.

The program has read them before it calls mesh, so only its sources tell. An identifier counts wherever it is, once a
statement gives it a value that mentions such a variable, or another such identifier.
"""

from __future__ import annotations

import ast
import contextlib
import functools
import inspect
import os
import sys
from collections.abc import Iterator
from pathlib import Path
from types import FrameType, ModuleType
from typing import Any

from ._packages import STDLIB

#: Minimum length of a text that does not occur in other data by chance.
TEXT_BYTES_MIN = 8


def _words(node: ast.AST) -> set[str]:
    """Returns the identifiers that an expression reads, and its texts with a `$` before each."""
    names = {getattr(it, "id", None) or getattr(it, "attr", "") for it in ast.walk(node)}
    return names | {
        f"${it.value}" for it in ast.walk(node) if isinstance(it, ast.Constant) and isinstance(it.value, str)
    }


def _flows(tree: ast.AST) -> Iterator[tuple[str, set[str]]]:
    """Returns each identifier that gets a value, with the words of that value."""
    for node in ast.walk(tree):
        if isinstance(node, (ast.Assign, ast.AnnAssign, ast.AugAssign, ast.NamedExpr)):
            for target in getattr(node, "targets", None) or [getattr(node, "target", node)]:
                for part in getattr(target, "elts", [target]):
                    place = part.value if isinstance(part, ast.Subscript) else part
                    if (name := getattr(place, "id", None) or getattr(place, "attr", "")) and node.value:
                        yield name, _words(node.value)
        elif isinstance(node, ast.FunctionDef):
            yield from ((node.name, _words(it)) for it in ast.walk(node) if isinstance(it, ast.Return))
            for parameter, default in zip(reversed(node.args.args), reversed(node.args.defaults)):
                yield parameter.arg, _words(default)
        elif isinstance(node, ast.alias) and node.asname:
            yield node.asname, {node.name}


@functools.lru_cache(maxsize=4)
def _identifiers(
    secrets: frozenset[str], files: tuple[str, ...], cells: tuple[str, ...]
) -> tuple[dict[str, str], bytes]:
    """Returns the identifiers whose values come from secrets, each with its variable, and the text of the program."""
    sources = [*(Path(it).read_bytes() for it in files if os.path.isfile(it)), *(it.encode() for it in cells)]
    text, flows = b"\n".join(sources), []
    found = {f"${name}": name for name in secrets if os.fsencode(name) in text}
    for source in sources if found else ():
        with contextlib.suppress(SyntaxError, ValueError):
            flows += list(_flows(ast.parse(source)))
    while new := {
        name: found[min(words & found.keys())] for name, words in flows if name not in found and words & found.keys()
    }:
        found.update(new)
    return {name: variable for name, variable in found.items() if not name.startswith("$")}, text


def _is_own(module: dict[str, Any]) -> bool:
    """Returns true for the values of a module that is neither installed nor part of Python or mesh."""
    file = str(module.get("__file__"))
    is_foreign = "-packages/" in file or file.startswith((STDLIB, os.path.dirname(__file__)))
    return file.endswith(".py") and not is_foreign or module.get("__name__") == "__main__"


def _scopes(function: Any) -> Iterator[dict[str, Any]]:
    """Returns the values in the closure and the defaults of a function, and those of the running functions."""
    with contextlib.suppress(TypeError, ValueError):
        yield {name: it.default for name, it in inspect.signature(function).parameters.items()}
        yield dict(inspect.getclosurevars(function).nonlocals)
    frame: FrameType | None = sys._getframe()
    while frame:
        if _is_own(frame.f_globals):
            yield dict(frame.f_locals)
        frame = frame.f_back


def texts(secrets: frozenset[str], function: Any) -> list[tuple[bytes, str]]:
    """Returns the texts that the program has made from these variables, each with the name of its variable."""
    # A lazy module would run at an ordinary look.
    loaded = (
        object.__getattribute__(it, "__dict__") for it in list(sys.modules.values()) if isinstance(it, ModuleType)
    )
    modules = list(filter(_is_own, loaded)) if secrets else []
    files = tuple(sorted(str(it.get("__file__")) for it in modules))
    # IPython keeps the cells there.
    cells = tuple(cell for it in modules for cell in it.get("_ih", ()))
    identifiers, program = _identifiers(secrets, files, cells)
    found = set()
    for scope in (*modules, *_scopes(function)) if identifiers else ():
        for name in identifiers.keys() & scope.keys():
            for value in scope[name].values() if isinstance(scope[name], dict) else [scope[name]]:
                text = value.encode(errors="replace") if isinstance(value, str) else value
                if isinstance(text, bytes) and len(text) >= TEXT_BYTES_MIN and text not in program:
                    found.add((text, identifiers[name]))
    return sorted(found)
