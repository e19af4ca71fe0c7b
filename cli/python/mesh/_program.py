"""Calls of the `mesh` program."""

from __future__ import annotations

import atexit
import base64
import errno
import functools
import hashlib
import os
import shutil
import subprocess
import sys
import sysconfig
import tempfile
from typing import Any, Dict, List, Sequence, Tuple

from ._values import Error

#: Number of names in one call, well below the limit of the system.
NAMES_MAX = 500

#: Exit status for something that does not exist.
NOT_FOUND = 66

#: Program that starts another one, which ends when the process with the given number does, even after `kill -9`. The
#: engine's thread starts it, and lives as long as its process.
END_TOGETHER = """
import ctypes, os, signal, sys
PR_SET_PDEATHSIG = 1
ctypes.CDLL(None).prctl(PR_SET_PDEATHSIG, signal.SIGTERM)
if os.getppid() == int(sys.argv[1]):
    os.execv(sys.argv[2], sys.argv[2:])
"""

#: Temporary homes, by the process that created each and the home that it replaces.
_substitutes: Dict[Tuple[int, str], str] = {}


def program() -> str:
    """Returns the path of the `mesh` program: `$MESH`, the first in `PATH`, or that of the wheel."""
    found = os.environ.get("MESH") or shutil.which("mesh") or shutil.which("mesh", path=_scripts())
    if not found:
        raise Error("the program `mesh` is not in PATH; install it, or set MESH to its path")
    return found


def _scripts() -> str:
    """Returns the directories in which pip installs programs. They are in `PATH` only in an activated environment."""
    return os.pathsep.join([sysconfig.get_path("scripts"), sysconfig.get_path("scripts", "posix_user")])


def home() -> str:
    """Returns the directory in which mesh keeps its state, or a temporary one if that is forbidden."""
    return _usable(_own_home())


def variables() -> Dict[str, str]:
    """Returns the environment of the program."""
    # A temporary home lacks the user's settings for what may leave this machine, so it joins no mesh.
    return {**os.environ, **({} if home() == _own_home() else {"MESH_HOME": home(), "MESH_TICKET": ""})}


@functools.lru_cache(maxsize=None)
def _usable(directory: str) -> str:
    try:
        os.makedirs(directory, mode=0o700, exist_ok=True)
        tempfile.TemporaryFile(dir=directory).close()
        return directory
    except OSError as error:
        if error.errno not in (errno.EACCES, errno.EPERM, errno.EROFS, errno.ENOENT, errno.ENOTDIR):
            return directory
    advice = f"allow writing to {directory}"
    print(f"mesh: running without the cache and other machines; to use them, {advice}", file=sys.stderr)
    _substitutes[os.getpid(), directory] = tempfile.mkdtemp(prefix="mesh-plain-")
    return _substitutes[os.getpid(), directory]


@atexit.register
def _remove_substitutes() -> None:
    for (process, _), directory in _substitutes.items():
        if process == os.getpid():
            shutil.rmtree(directory, ignore_errors=True)


def _own_home() -> str:
    data = os.environ.get("XDG_DATA_HOME") or os.path.expanduser("~/.local/share")
    return os.environ.get("MESH_HOME") or os.path.join(data, "mesh")


def name_of(content: bytes) -> str:
    """Returns the name that mesh gives to this content."""
    return f"V{hashlib.sha256(content).hexdigest()}-{len(content)}"


def base64_of(content: bytes) -> str:
    """Returns content as a thunk in JSON has it."""
    return base64.b64encode(content).decode()


def call(arguments: Sequence[str], text: str = "") -> "subprocess.CompletedProcess[bytes]":
    """Runs a command of mesh, and returns its output."""
    words = [program(), *arguments]
    return subprocess.run(words, input=text.encode(), env=variables(), capture_output=True, check=False)


def start(words: Sequence[str], **options: Any) -> "subprocess.Popen[bytes]":
    """Starts a program that reads a pipe, and that ends with this one."""
    words = [sys.executable, "-I", "-S", "-c", END_TOGETHER, str(os.getpid()), *words]
    # Ctrl-C is for the caller, who cancels the calls.
    return subprocess.Popen(words, stdin=subprocess.PIPE, start_new_session=True, **options)


def output_of(arguments: Sequence[str], text: str = "") -> str:
    """Runs a command of mesh that has to succeed, and returns its standard output."""
    done = call(arguments, text)
    if done.returncode != 0:
        raise Error(done.stderr.decode(errors="replace").strip())
    return done.stdout.decode().strip()


def put(paths: Sequence[str]) -> List[str]:
    """Stores files and whole directories, and returns their names. Other members get them only with a thunk."""
    names: List[str] = []
    for start in range(0, len(paths), NAMES_MAX):
        some = [os.path.abspath(path) for path in paths[start : start + NAMES_MAX]]
        names += output_of(["put", "--private", "--local", "--", *some]).split()
    return names


def put_content(content: bytes) -> str:
    """Stores content that is too long for a line of JSON."""
    with tempfile.NamedTemporaryFile(prefix="mesh-") as file:
        file.write(content)
        file.flush()
        return put([file.name])[0]


def forget(names: Sequence[str]) -> None:
    """Withdraws the results that have these outputs from all members."""
    rest = list(dict.fromkeys(names))
    for start in range(0, len(rest), NAMES_MAX):
        output_of(["forget", *rest[start : start + NAMES_MAX]])


def read(names: Sequence[str]) -> Dict[str, bytes]:
    """Returns the content of stored files. Leaves out those that the store no longer has."""
    contents: Dict[str, bytes] = {}
    rest = list(dict.fromkeys(names))
    while rest:
        some = rest[:NAMES_MAX]
        output = call(["cat", "--", *some]).stdout
        start, count = 0, 0
        for name in some:
            end = start + int(name.rpartition("-")[2])
            if end > len(output):
                break
            contents[name] = output[start:end]
            start, count = end, count + 1
        # `mesh cat` stops at the first object that is missing.
        rest = rest[count + (count < len(some)) :]
    return contents
