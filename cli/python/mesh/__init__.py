"""Runs Python functions on the machines of a mesh, and caches their results.

    import mesh

    for size in mesh.map(measure, files):
        print(size)

Functions run in a sandbox, here or on another member of the mesh, with this Python and its packages.
"""

import importlib

TYPE_CHECKING = False
if TYPE_CHECKING:
    from . import sim as sim
    from ._calls import Executor, force, map, width
    from ._commands import run, xargs
    from ._jobs import submit
    from ._thunk import Thunk, thunk
    from ._values import Error, File, RemoteTraceback

__all__ = ["Error", "Executor", "File", "RemoteTraceback", "Thunk", "force", "map", "run", "submit", "thunk", "width", "xargs"]

_PLACES = {
    "_calls": ("Executor", "force", "map", "width"),
    "_commands": ("run", "xargs"),
    "_jobs": ("submit",),
    "_thunk": ("Thunk", "thunk"),
    "_values": ("Error", "File", "RemoteTraceback"),
}


def __getattr__(name: str) -> object:
    if name == "sim":
        return importlib.import_module("mesh.sim")
    # A worker has only the modules that it needs, and imports them for each chunk.
    for module, names in _PLACES.items():
        if name in names:
            return getattr(importlib.import_module(f"mesh.{module}"), name)
    raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
