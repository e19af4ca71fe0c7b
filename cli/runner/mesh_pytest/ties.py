"""Tells mesh when a project's own code asks for its path, its home or its user. Runs in projects with a team.

pytest asks for all of them in every session, so that system calls show nothing. A verdict with such a *tie* is valid
only for members that have the same. This file reports a tie by looking at a path below /.mesh/team/.
"""

import dis
import os
import sys
from collections.abc import Callable
from functools import partial
from os import access, fsdecode, fspath  # Tests may replace those of the module.
from types import CodeType, FrameType
from typing import Any, Optional

from .outline import walk

#: Functions whose results differ between members.
FUNCTIONS = {
    "path": ["getcwd", "getcwdb"],
    "user": ["getuid", "geteuid", "getgid", "getegid", "getresuid", "getgroups", "getlogin"],
    "machine": ["cpu_count", "sched_getaffinity"],
}

#: Names with which code gets such a value without a call that could be replaced.
NAMES = {
    "path": "__file__ __path__ __spec__ co_filename getfile getsourcefile rootdir rootpath inipath startpath "
    "invocation_dir invocation_params sys.path sys.prefix request.path request.fspath node.path node.fspath",
    "user": "st_uid st_gid",
    "machine": "gethostname uname st_ino platform.node platform.platform platform.release platform.version",
    "search": "PATH get_exec_path",
}

#: Packages that run tests. Their own questions do not count.
RUNNERS = ("_pytest", "pytest", "pluggy", "__main__", __package__, "_frozen_importlib")


class Ties:
    def __init__(self, root: str, when_entered: Callable[[CodeType, Callable[[], None]], None]) -> None:
        self.root, self.when_entered = root, when_entered
        self.names = {name: kind for kind, names in NAMES.items() for name in names.split()}
        for kind, place in (("home", os.environ.get("HOME", "/")), ("path", root)):
            variables = (name for name, value in os.environ.items() if len(place) > 1 and place in value)
            self.names.update((name, kind) for name in variables if not name.endswith("PATH"))

    def install(self) -> None:
        for kind, names in FUNCTIONS.items():
            for name in names:
                setattr(os, name, self.reporting(getattr(os, name), kind))
        os.path.expanduser = self.reporting(os.path.expanduser, "home")
        sys.addaudithook(self.audit)

    def report(self, kind: str, code: CodeType, what: str) -> None:
        access(f"/.mesh/team/{kind}\n\n{code.co_filename.removeprefix(self.root + '/')} {what}", os.F_OK)

    def is_own(self, code: CodeType) -> bool:
        return code.co_filename.startswith((f"{self.root}/", "<doctest ")) and "/site-packages/" not in code.co_filename

    def reporting(self, function: Callable[..., Any], kind: str) -> Callable[..., Any]:
        def call(*arguments: Any, **named: Any) -> Any:
            result = function(*arguments, **named)
            # A temporary directory is no place of the project, and most paths have no tilde.
            is_plain = kind == "path" and self.root not in fsdecode(result)
            is_plain = is_plain or kind == "home" and bool(arguments) and result == fspath(arguments[0])
            if not is_plain:
                self.blame(kind, function.__name__, sys._getframe(1))
            return result

        call.__name__, call.__qualname__, call.__doc__ = function.__name__, function.__qualname__, function.__doc__
        return call

    def blame(self, kind: str, function: str, caller: FrameType) -> None:
        """Reports a call if the project has made it, by itself or through a library."""
        own = []
        frame: Optional[FrameType] = caller
        while frame and str(frame.f_globals.get("__name__")).partition(".")[0] not in RUNNERS:
            if frame.f_code.co_filename.startswith("<frozen importlib"):
                break
            own += [frame] * self.is_own(frame.f_code)
            frame = frame.f_back
        if own and not (own[0] is caller and only_returns_there(caller)):
            self.report(kind, own[0].f_code, f"calls {function}")

    def audit(self, event: str, arguments: tuple[Any, ...]) -> None:
        if event == "exec" and isinstance(arguments[0], CodeType) and self.is_own(arguments[0]):
            self.search(arguments[0])

    def search(self, module: CodeType) -> None:
        """Reports the names in code that runs."""
        for code, _ in walk(module):
            for name in sorted(self.names.keys() & names_in(code)):
                self.when_entered(code, partial(self.report, self.names[name], code, f"uses {name}"))


def names_in(code: CodeType) -> set[str]:
    """Returns the names and texts in some code, and the attributes for paths together with their objects."""
    # Arguments of `getattr`, and names of variables.
    texts = (text for text in code.co_consts if isinstance(text, str) and (text.startswith("__") or text.isupper()))
    names = {*code.co_names, *texts}
    if not names & {"environ", "getenv"}:
        # It also stands for an argument in texts of help.
        names.discard("PATH")
    if names & {"path", "fspath", "prefix", "node", "platform"} and {*names, *code.co_varnames} & {
        "sys",
        "request",
        "node",
        "platform",
    }:
        words = [
            it.argval[-1] if isinstance(it.argval, tuple) and it.argval else it.argval
            for it in dis.get_instructions(code)
        ]
        names.update(f"{one}.{other}" for one, other in zip(words, words[1:]) if isinstance(other, str))
    return names


def only_returns_there(frame: FrameType) -> bool:
    """Returns true if the result of the current call goes into a local variable that is only passed to `chdir`."""
    steps = [it for it in dis.get_instructions(frame.f_code) if it.opname != "PUSH_NULL"]
    store = next((it for it in steps if it.offset > frame.f_lasti), None)
    if not store or store.opname != "STORE_FAST":
        return False
    uses = [at for at, it in enumerate(steps) if "LOAD_FAST" in it.opname and store.argval in it.argrepr.split(", ")]
    return all(steps[at - 1].argval == "chdir" and "CALL" in steps[at + 1].opname for at in uses)
