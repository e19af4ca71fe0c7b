"""Repeats on this machine what a call did to the files of its sandbox.

A call does not see the files of this machine, so it cannot have meant to destroy one. An existing file is therefore
replaced only if an earlier call wrote it, it is unchanged since, and the call did not look for it.
"""

from __future__ import annotations

import contextlib
import hashlib
import os
import tempfile
from collections.abc import Sequence
from typing import Any

from ._effects import HOME, OUT, WORK, is_below, matches
from ._notes import notes

#: Number of problems that an error lists.
PROBLEMS_MAX = 20


class Conflict(Exception):
    """An effect cannot be repeated here. The message follows the name of the file."""


class Delivery:
    """Delivers the effects of one call."""

    def __init__(self, directory: str, written: set[str]) -> None:
        """`written` has the paths that other calls of the same map or executor wrote, and receives those of this."""
        self.directory, self.written = directory, written

    def deliver(self, effects: Sequence[Sequence[Any]]) -> str:
        """Repeats all effects that it can. Returns a description of the others, or an empty text."""
        problems = []
        for kind, inside, *details in effects:
            path = self._place(inside)
            try:
                getattr(self, f"_{kind}")(path, *details)
            except Conflict as error:
                problems.append(f"{path} {error}")
            except OSError as error:
                problems.append(f"{path} cannot be written: {error.strerror}")
        if len(problems) > PROBLEMS_MAX:
            problems[PROBLEMS_MAX:] = [f"and {len(problems) - PROBLEMS_MAX} more"]
        return "\n".join(problems)

    def _place(self, inside: str) -> str:
        """Returns the path on this machine for one in the sandbox."""
        parent = os.path.dirname(self.directory)
        for root, outside in ((WORK, self.directory), (HOME, os.path.expanduser("~")), (OUT, parent)):
            if is_below(inside, root):
                return os.path.normpath(os.path.join(outside, os.path.relpath(inside, root)))
        return inside

    def _missed(self, path: str) -> None:
        if os.path.lexists(path):
            raise Conflict("was to be removed or changed, but the function does not see it; do that in your program")

    def _sought(self, path: str) -> None:
        if os.path.exists(path) and not self._is_of_calls(path) and not is_below(self.directory, path):
            raise Conflict("exists here, but the function looked for it in vain; pass files as mesh.File")

    def _listed(self, path: str, pattern: str, seen: Sequence[str]) -> None:
        for name in sorted(set(matches(path, pattern)).difference(seen)):
            if not self._is_of_calls(os.path.normpath(os.path.join(path, name))):
                advice = "list the files in your program, and pass them as mesh.File"
                raise Conflict(f"has {name}, which the function missed in its listing; {advice}")

    def _is_of_calls(self, path: str) -> bool:
        """Returns true for what other calls of the same map have made. They might have run later."""
        return path in self.written or os.path.isdir(path) and any(is_below(it, path) for it in self.written)

    def _changed(self, path: str) -> None:
        raise Conflict("was written by the import of a module, and the call changed it; open it in the function")

    def _extended(self, path: str, content: bytes) -> None:
        os.makedirs(os.path.dirname(path), exist_ok=True)
        with open(path, "ab") as file:
            file.write(content)

    def _directory(self, path: str, mode: int) -> None:
        if not os.path.isdir(path):
            os.makedirs(path, mode, exist_ok=True)
            self.written.add(path)

    def _link(self, path: str, target: str) -> None:
        target = self._place(target)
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
        if not os.path.isfile(path):
            raise Conflict("exists and is not a regular file")
        found = _digest(path)
        if use == "appended" and content:
            raise Conflict("exists, and the function appended to a file of its own; return the text instead")
        if use != "replaced" and content and path in self.written:
            raise Conflict("was also written by another call; give each its own name, or remove it in the function")
        if found == digest:
            return
        if use != "replaced" or notes().known(f"file {path}") != found:
            raise Conflict("exists with other content, and was not replaced; remove it, or write to another name")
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
