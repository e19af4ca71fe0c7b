"""Runs in the sandbox: takes the place of a value of a module that has stayed on the machine of the caller."""

from __future__ import annotations

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Any

#: Numbers of the values that the process has used.
used: list[int] = []


class MeshStandIn:
    """A value that can only be passed around. Any other use is recorded, and the call is then repeated at home."""

    def __init__(self, number: int) -> None:
        object.__setattr__(self, "number", number)


def _use(stand_in: MeshStandIn, *_arguments: Any, **_named: Any) -> Any:
    used.append(object.__getattribute__(stand_in, "number"))
    raise TypeError("a MeshStandIn has no value")


_OPERATORS = ["add", "sub", "mul", "mod", "truediv", "floordiv", "pow", "and", "or", "xor"]
_METHODS = [
    *("getattribute", "setattr", "delattr", "call", "enter", "exit", "hash", "bool", "len", "iter", "contains"),
    *("getitem", "setitem", "delitem", "str", "repr", "bytes", "format", "fspath", "int", "float", "index"),
    *("eq", "ne", "lt", "le", "gt", "ge"),
]
for _name in (*_METHODS, *_OPERATORS, *(f"r{name}" for name in _OPERATORS)):
    setattr(MeshStandIn, f"__{_name}__", _use)
