"""`mesh.run` and `mesh.xargs`."""

from __future__ import annotations

import os
import subprocess
from typing import Any, Iterable, List, Optional, Sequence, Union

from . import _program

Path = Union[str, "os.PathLike[str]"]


def _flags(cache: Union[bool, str], local: bool) -> List[str]:
    return ["--no-cache"] * (not cache) + ["--local"] * bool(local)


def run(
    command: Sequence[Path],
    *,
    inputs: Iterable[Path] = (),
    outputs: Iterable[Path] = (),
    cache: Union[bool, str] = True,
    local: bool = False,
    **options: Any,
) -> "subprocess.CompletedProcess[Any]":
    """Runs a command with `mesh run`, which caches its result. Other options are those of `subprocess.run`.

    Without inputs and outputs, the command runs on this machine. With them, any member can run it, unless `local` is
    true. With `cache=False`, it runs even if its result is known; `cache="always"` is `--repeatable`.
    """
    arguments: List[Path] = [*_flags(cache, local)]
    for path in inputs:
        arguments += ["--input", path]
    for path in outputs:
        arguments += ["--output", path]
    arguments += ["--repeatable"] * (cache == "always")
    return subprocess.run([_program.program(), "run", "--quiet", *arguments, "--", *command], **options)


def xargs(
    command: Union[str, Sequence[Path]],
    items: Iterable[Path],
    *,
    jobs: Optional[int] = None,
    cache: Union[bool, str] = True,
    local: bool = False,
    progress: bool = False,
    **options: Any,
) -> "subprocess.CompletedProcess[Any]":
    """Runs a command for each item with `mesh xargs`: `{}` stands for the item. Other options are those of
    `subprocess.run`. The exit status is the number of commands that failed, and 101 if there were more than 100.
    `cache` and `local` are as in `mesh.run`. With `progress`, standard error shows a bar."""
    words = [command] if isinstance(command, str) else list(command)
    arguments = _flags(cache, local) + (["--jobs", str(jobs)] if jobs else [])
    arguments += ["--repeatable"] * (cache == "always") + ["--bar"] * progress
    separated = b"".join(os.fsencode(item) + b"\0" for item in items)
    if options.get("text") or options.get("encoding") or options.get("universal_newlines"):
        separated = separated.decode()  # type: ignore[assignment]
    call = [_program.program(), "xargs", "--quiet", "--null", *arguments, "--", *words]
    return subprocess.run(call, input=separated, **options)
