"""The tests that a command line names."""

from __future__ import annotations

from collections.abc import Sequence

import pytest

from .events import valid


def function_of(name: str) -> tuple[str, str]:
    """Returns the id of a test without its parameters."""
    file, _, rest = name.partition("::")
    return file, rest.partition("[")[0]


def chosen(items: list[pytest.Item], pairs: Sequence[str]) -> list[pytest.Item]:
    """Returns the items that these files and names select."""
    files = {file.rpartition("\n")[0] for file, name in zip(pairs[::2], pairs[1::2]) if not name}
    names = set(filter(None, pairs[1::2]))
    # The id of a parameter may depend on the time or on the hash seed. The cases of its function then stand for it.
    ids = [valid(it.nodeid) for it in items]
    renamed = set(map(function_of, names.difference(ids)))
    return [
        item
        for item, name in zip(items, ids)
        if valid(str(item.path)) in files or name in names or function_of(name) in renamed
    ]
