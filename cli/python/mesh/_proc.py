"""Runs with the calls: provides the files of `/proc` by which packages choose their defaults while they are imported.

No sandbox has these files. Their substitutes have the sizes of the machine that runs the call, and no counters, so a
call that reads one later needs the real file.
"""

from __future__ import annotations

import builtins
import io
import os
import sys

from ._chance import _is_installed, _Watched

TYPE_CHECKING = False
if TYPE_CHECKING:
    from types import FrameType
    from typing import Any


def _memory() -> str:
    total, free = (os.sysconf(it) * os.sysconf("SC_PAGE_SIZE") >> 10 for it in ("SC_PHYS_PAGES", "SC_AVPHYS_PAGES"))
    others = ("Buffers", "Cached", "Active", "Inactive", "SwapTotal", "SwapFree", "Shmem", "Slab")
    sizes = {"MemTotal": total, "MemFree": free, "MemAvailable": free, **dict.fromkeys(others, 0)}
    return "".join(f"{name}: {size} kB\n" for name, size in sizes.items())


def _times() -> str:
    return "".join(f"cpu{core}{' 0' * 10}\n" for core in (" ", *sorted(os.sched_getaffinity(0)))) + "btime 0\n"


_FILES = {"/proc/meminfo": _memory, "/proc/stat": _times}


def innermost_import() -> FrameType | None:
    """Returns the frame of the module to whose import the running code belongs."""
    frame: FrameType | None = sys._getframe()
    while frame is not None and frame.f_code.co_name != "<module>":
        frame = frame.f_back
    return frame if frame is not None and frame.f_globals.get("__name__") != "__main__" else None


def is_importing() -> bool:
    """Returns true if the running code is part of the import of an installed module."""
    frame = innermost_import()
    return frame is not None and _is_installed(frame.f_code.co_filename)


class _Open(_Watched):
    """The function `open`, with the substitutes."""

    def __call__(self, file: Any, mode: str = "r", *arguments: Any, **named: Any) -> Any:
        if type(file) is str and file in _FILES and is_importing():
            content = io.BytesIO(_FILES[file]().encode())
            return content if "b" in mode else io.TextIOWrapper(content, "ascii")
        return self._function(file, mode, *arguments, **named)

    def __reduce__(self) -> Any:
        return eval, ("open",)


def provide() -> None:
    """Lets later imports open the substitutes."""
    builtins.open = _Open(open, lambda _: None)
