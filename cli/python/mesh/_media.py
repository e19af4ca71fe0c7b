"""Parts that `mesh-encode` and `mesh-label` have in common."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from collections.abc import Callable
from typing import Any

from ._values import Error


def ffmpeg_words() -> list[str]:
    """Returns the beginning of a call of ffmpeg."""
    program = os.environ.get("FFMPEG", "ffmpeg")
    if not shutil.which(program):
        raise Error(f"{program} is not installed; install the package ffmpeg, or set FFMPEG to its path")
    return [program, "-nostdin", "-loglevel", "error", "-y"]


def ffmpeg(*arguments: object, **options: Any) -> str:
    """Runs ffmpeg, and returns its standard output."""
    return str(subprocess.check_output([*ffmpeg_words(), *map(str, arguments)], text=True, **options))


def status_of(name: str, work: Callable[[], int]) -> int:
    """Does the work of a command, and returns its exit status. An error is one line."""
    try:
        return work()
    except subprocess.CalledProcessError as error:
        # The program has said why, unless it crashed.
        if error.returncode > 0:
            return error.returncode
        problem: object = error
    except (Error, OSError) as error:
        problem = error
    except KeyboardInterrupt:
        print(f"{name}: interrupted; the same command continues where this one has stopped", file=sys.stderr)
        return 130
    print(f"{name}: {problem}", file=sys.stderr)
    return 1
