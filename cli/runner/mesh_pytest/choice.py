"""The tests that a command line names."""

from __future__ import annotations

from collections.abc import Sequence

import pytest


def function_of(name: str) -> tuple[str, str]:
    """Returns the id of a test without its parameters."""
    file, _, rest = name.partition("::")
    return file, rest.partition("[")[0]


def chosen(items: list[pytest.Item], pairs: Sequence[str]) -> list[pytest.Item]:
    """Returns the items that these files and names select."""
    files = {file.rpartition("\n")[0] for file, name in zip(pairs[::2], pairs[1::2]) if not name}
    names = set(filter(None, pairs[1::2]))
    # The id of a parameter may depend on the time or on the hash seed. The cases of its function then stand for it.
    renamed = set(map(function_of, names.difference(it.nodeid for it in items)))
    return [it for it in items if str(it.path) in files or it.nodeid in names or function_of(it.nodeid) in renamed]
