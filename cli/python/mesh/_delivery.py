"""Repeats on this machine what a call did to the files of its sandbox.

Such a call has not seen the files of this machine, so it cannot have meant to destroy one. An existing file is
replaced only if an earlier call wrote it, it is unchanged since, and the call did not look for it.
"""

from __future__ import annotations

import contextlib
import hashlib
import os
import tempfile
from collections.abc import Sequence
from typing import Any

from ._effects import HOME, OUT, WORK, is_below
from ._notes import notes

#: Number of problems that an error lists.
PROBLEMS_MAX = 20


class Conflict(Exception):
    """An effect cannot be repeated here. The message follows the name of the file."""


class Delivery:
    """Delivers the effects of one call."""

    def __init__(self, directory: str, written: set[str]) -> None:
        """`written` has the paths that other calls of the same map wrote, and receives those of this."""
        self.directory, self.written = directory, written

    def deliver(self, effects: Sequence[Sequence[Any]]) -> str:
        """Repeats all effects that it can. Returns a description of the others, or an empty text."""
        problems = []
        for kind, inside, *details in (it for it in effects if it[0] in ("extended", "directory", "link", "file")):
            path = self.place(inside)
            try:
                getattr(self, f"_{kind}")(path, *details)
            except Conflict as error:
                problems.append(f"{path} {error}")
            except OSError as error:
                problems.append(f"{path} cannot be written: {error.strerror}")
        if len(problems) > PROBLEMS_MAX:
            problems[PROBLEMS_MAX:] = [f"and {len(problems) - PROBLEMS_MAX} more"]
        return "\n".join(problems)

    def place(self, inside: str) -> str:
        """Returns the path on this machine for one in the sandbox."""
        parent = os.path.dirname(self.directory)
        for root, outside in ((WORK, self.directory), (HOME, os.path.expanduser("~")), (OUT, parent)):
            if is_below(inside, root):
                return os.path.normpath(os.path.join(outside, os.path.relpath(inside, root)))
        return inside

    def is_of_map(self, path: str) -> bool:
        """Returns true for what other calls of the same map have made. They might have run later."""
        return path in self.written

    def may_write(self, path: str, use: str, content: bytes) -> bool:
        """Returns true if a call would have left this content also with the file that is here."""
        if not os.path.lexists(path):
            return True
        if not os.path.isfile(path) or use == "sought" or use == "appended" and content:
            return False
        if use != "replaced" and content and self.is_of_map(path):
            return False
        found = _digest(path)
        is_of_call = use == "replaced" and notes().known(f"file {path}") == found
        return is_of_call or found == hashlib.sha256(content).hexdigest()

    def _extended(self, path: str, content: bytes) -> None:
        os.makedirs(os.path.dirname(path), exist_ok=True)
        with open(path, "ab") as file:
            file.write(content)

    def _directory(self, path: str, mode: int) -> None:
        if not os.path.isdir(path):
            os.makedirs(path, mode, exist_ok=True)
            self.written.add(path)

    def _link(self, path: str, target: str) -> None:
        target = self.place(target)
        if is_below(target, os.path.dirname(OUT)):
            raise Conflict("is a link to a file of the sandbox; copy the file instead")
        if not (os.path.islink(path) and os.readlink(path) == target):
            os.makedirs(os.path.dirname(path), exist_ok=True)
            os.symlink(target, path)

    def _file(self, path: str, mode: int, use: str, content: bytes) -> None:
        os.makedirs(os.path.dirname(path), exist_ok=True)
        digest = hashlib.sha256(content).hexdigest()
        try:
            _create(path, mode, content)
        except FileExistsError:
            self._replace(path, use, content, digest)
        self.written.add(path)
        notes().note(f"file {path}", digest)

    def _replace(self, path: str, use: str, content: bytes, digest: str) -> None:
        if not self.may_write(path, use, content):
            raise Conflict("was written by another program meanwhile")
        if _digest(path) == digest:
            return
        path = os.path.realpath(path)
        with tempfile.TemporaryDirectory(prefix=".mesh-", dir=os.path.dirname(path)) as staging:
            new = os.path.join(staging, "new")
            _create(new, 0o600, content)
            os.chmod(new, os.stat(path).st_mode)
            os.replace(new, path)


def _create(path: str, mode: int, content: bytes) -> None:
    descriptor = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, mode & 0o777)
    try:
        with open(descriptor, "wb") as file:
            file.write(content)
    except OSError:
        # A part of the file would look like a result.
        with contextlib.suppress(OSError):
            os.unlink(path)
        raise


def _digest(path: str) -> str:
    digest = hashlib.sha256()
    with open(path, "rb") as file:
        while part := file.read(1 << 20):
            digest.update(part)
    return digest.hexdigest()
