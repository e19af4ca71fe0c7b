"""Applies the rule for what leaves this machine. The rule itself is in the program: see `mesh withheld`."""

from __future__ import annotations

import functools
import json
import os
import re
import stat
import sys
from collections.abc import Iterable, Sequence
from typing import Any, NamedTuple

from . import _derived, _program
from ._encoding import Aside, canonical

ADVICE = "to send it, allow its variable with the setting send.allow"

#: Kinds of reasons that `mesh` gives for each path.
KINDS = ("foreign", "restricted", "unnamed")


class Foreign(str):
    """Reason to keep a call on this machine that needs no further advice."""


def with_advice(reason: str) -> str:
    """Returns a reason to keep a call on this machine, and what the user can do about it."""
    if named := re.search(r"the variables? ((?:\w+, )*\w+)", reason):
        return f"{reason}; to send that, set allow = {json.dumps(named[1].split(', '))} in [send] of .mesh.toml"
    return reason if isinstance(reason, Foreign) else f"{reason}; {ADVICE}"


class Rule(NamedTuple):
    """Values and files that must stay on this machine."""

    #: True if everything must.
    is_local: bool = False
    #: Secret values, each with the variable or file that has it.
    texts: tuple[tuple[bytes, str], ...] = ()
    #: Names of the variables that must stay, and of those that describe a terminal or a login.
    withheld: tuple[str, ...] = ()
    of_session: tuple[str, ...] = ()

    def secret_in(self, content: bytes) -> str:
        """Returns the source of a secret that the content contains, or an empty text."""
        return next((source for text, source in self.texts if text in content), "")

    def secret_of(self, label: str, content: bytes, modules: Iterable[str] = ()) -> str:
        """Describes a secret in the content or in the files of these modules, or returns an empty text."""
        if source := self.secret_in(content):
            return f"{label} contains a secret of {source}"
        for path in modules if self.texts else ():
            found = os.stat(path)
            if source := _secret_in_file(self, path, (found.st_size, found.st_mtime_ns, found.st_ino)):
                return f"{path} contains a secret of {source}"
        return ""


@functools.lru_cache(maxsize=4096)
def _secret_in_file(rule: Rule, path: str, _state: tuple[int, ...]) -> str:
    with open(path, "rb") as file:
        return rule.secret_in(file.read())


class SecretValues:
    """Values of modules that contain secrets. A function travels without them, until a call uses one."""

    def __init__(self, rule: Rule) -> None:
        self.rule = rule
        self.values: list[Any] = []
        self.labels: list[str] = []

    def set_aside(self, value: Any, label: str) -> Aside:
        """Returns what travels in place of a value."""
        self.values.append(value)
        self.labels.append(label)
        return Aside(len(self.values) - 1)


def _ask(paths: Sequence[str]) -> Any:
    return json.loads(_program.output_of(["withheld", "--", *paths]))


def foreign_among(paths: Iterable[str], answers: dict[Any, Any], kind: str = "foreign") -> str:
    """Describes a file that its project keeps from the workers of this one, or returns an empty text.

    The kind "restricted" is for installed software, which volunteers may get. The kind "unnamed" is for files that
    the user has not named, and that therefore stay if they are private."""
    all_paths = list(dict.fromkeys(paths))
    known = answers.setdefault(("owners", os.getcwd()), {}) if all_paths else {}
    new = [path for path in all_paths if path not in known]
    for start in range(0, len(new), _program.NAMES_MAX):
        some = new[start : start + _program.NAMES_MAX]
        answer = _ask(some)
        known.update({path: {kind: answer[kind][at] for kind in KINDS} for at, path in enumerate(some)})
    return next((Foreign(known[path][kind]) for path in all_paths if known[path][kind]), "")


def rule(sources: Iterable[str], answers: dict[Any, Any], function: Any) -> Rule:
    """Returns the rule for a function with code from these files. `answers` keeps those of `mesh` for later calls.

    Libraries look for `.env` beside the code that calls them, so `mesh` gets one file of each directory."""
    main = getattr(sys.modules.get("__main__"), "__file__", None) or ""
    files = {os.path.dirname(path): path for path in sorted({*sources, main}) if os.path.isfile(path)}
    key = ("rule", os.getcwd(), tuple(os.environ.items()), tuple(files))
    if key not in answers:
        answer = _ask(list(files.values()))
        texts = ((it["text"].encode(), it["source"]) for it in answer["texts"])
        secrets = tuple(it for it in texts if it[0] not in _vocabulary())
        names = (tuple(answer["withheld"]), tuple(answer["session"]))
        answers[key] = Rule(answer["local"], secrets, *names)
    known: Rule = answers[key]
    made = _derived.texts(frozenset(known.withheld).difference(known.of_session), function)
    return known._replace(texts=(*known.texts, *((text, f"the variable {name}") for text, name in made)))


@functools.cache
def _vocabulary() -> bytes:
    """Returns the words with which mesh describes every function. A value such as "default" is no secret for that."""
    return canonical(lambda: None) or b""


def private_files(directory: str) -> list[str]:
    """Returns the private files and directories below a directory."""
    files: list[str] = _ask([directory])["files"]
    return files


def is_closed(path: str) -> bool:
    """Returns true if a file was made under a umask that keeps other users out, or was closed to them later."""
    return os.path.exists(path) and not os.stat(path).st_mode & stat.S_IROTH
