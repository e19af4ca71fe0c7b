"""Gives a function the variables that it reads and the time zone, as the caller has them."""

from __future__ import annotations

import os
import time
from collections.abc import Iterable
from typing import Any, NamedTuple

from . import _effects, _program, _variables, _worker

#: Beginnings of the names of variables that describe this machine. The sandbox has its own values, or none.
OF_MACHINE = (
    *("CONDA_", "HOME", "LANG", "LC_", "LD_", "MESH", "OMP_NUM_THREADS", "PATH", "PWD", "PYTHON", "SHELL"),
    *("TEMP", "TERM", "TMP", "TZ", "VIRTUAL_ENV", "XDG_"),
)

#: Place of the file of the time zone in the sandbox.
ZONE = f"{_effects.ROOT}/zone"


class Surroundings(NamedTuple):
    """Additions to the thunk of a function."""

    variables: dict[str, str]
    inputs: dict[str, Any]
    #: Description of a secret among the variables, which keeps the calls on this machine.
    secret: str


def _is_of_machine(name: str) -> bool:
    return any(name == it or (name.startswith(it) and it.endswith(("_", "PYTHON", "MESH", "TMP"))) for it in OF_MACHINE)


def has(name: str) -> bool:
    """Returns true if this process has a variable that a function has missed, and that it should get."""
    return name == _variables.ALL or (name in os.environ and not _is_of_machine(name))


def _zone() -> tuple[dict[str, str], dict[str, Any]]:
    """Returns the variable and the file with which local time is that of this process."""
    chosen = os.environ.get("TZ")
    name = "/etc/localtime" if chosen is None else chosen.lstrip(":")
    file = os.path.join(os.environ.get("TZDIR", "/usr/share/zoneinfo"), name)
    if time.tzname == ("UTC", "UTC") and not time.timezone:
        return {}, {}
    if not os.path.isfile(file):
        # A rule such as `CET-1`.
        return ({"TZ": chosen} if chosen else {}), {}
    with open(file, "rb") as source:
        return {"TZ": f":{ZONE}"}, {ZONE: {"source": {"base64": _program.base64_of(source.read())}}}


def of(wanted: Iterable[str], withheld: Iterable[str], of_session: Iterable[str]) -> Surroundings:
    """Returns the surroundings of a function that has missed these modules and variables."""
    read = {name[1:] for name in wanted if name.startswith(_worker.VARIABLE)}
    if _variables.ALL in read:
        read.update(set(os.environ).difference(of_session))
    names = sorted(filter(has, read - {_variables.ALL}))
    secrets = sorted(set(withheld).intersection(names))
    secret = f"a function reads the variable{'s' * (len(secrets) > 1)} {', '.join(secrets)}" if secrets else ""
    zone, inputs = _zone()
    return Surroundings({**zone, **{name: os.environ[name] for name in names}}, inputs, secret)
