"""Writes Python values as TOML on one line, as `--set` and `--over` need them."""

from __future__ import annotations

import datetime
import numbers
import os
import re
from collections.abc import Iterable, Mapping

#: Texts that need no quotes in a setting, because TOML cannot read them as anything else.
_BARE = re.compile(r"(?!(true|false|inf|nan)$)([A-Za-z]|[0-9.]+ [A-Za-z])([\w./ -]*\w)?", re.ASCII)
#: Commas are escaped too, because they separate the values of `--over`.
_ESCAPED = re.compile(r'[\x00-\x1f\x7f"\\,]')


def value(item: object) -> str:
    """Returns a TOML value. Numbers and arrays of numpy count as numbers and arrays."""
    if hasattr(item, "tolist"):
        item = item.tolist()
    if isinstance(item, os.PathLike):
        # A string is relative to the scenario, and a path object to the current directory.
        item = os.path.abspath(item)
    if isinstance(item, datetime.timedelta):
        item = item.total_seconds()
    if isinstance(item, bool):
        return "true" if item else "false"
    if isinstance(item, numbers.Real):
        # Counts have to be integers, and arithmetic easily makes floats of them.
        number = float(item)
        return str(int(number)) if number.is_integer() and abs(number) < 2**63 else repr(number)
    if isinstance(item, str):
        return '"' + _ESCAPED.sub(lambda found: f"\\u{ord(found[0]):04x}", item) + '"'
    if isinstance(item, Mapping):
        return "{ " + ", ".join(_pairs(item)) + " }"
    if isinstance(item, Iterable) and not isinstance(item, bytes):
        return "[" + ", ".join(map(value, item)) + "]"
    raise TypeError(f"a scenario cannot contain {item!r}")


def setting(item: object) -> str:
    """Returns the text of a value for the command line. Reports show it, so it has quotes only where needed."""
    return item if isinstance(item, str) and _BARE.fullmatch(item) else value(item)


def document(table: Mapping[str, object]) -> str:
    """Returns the text of a whole scenario."""
    return "".join(f"{pair}\n" for pair in _pairs(table))


def _pairs(table: Mapping[str, object]) -> Iterable[str]:
    for key, item in table.items():
        name = key if re.fullmatch(r"[\w-]+", key, re.ASCII) else value(key)
        yield f"{name} = {value(item)}"
