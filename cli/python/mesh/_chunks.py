"""Writes chunks of calls as thunks."""

from __future__ import annotations

import base64
import json
from typing import Dict, Sequence

from . import _program, _worker
from ._encoding import dumps
from ._function import Files, Item, TravelFunction
from ._values import Error

#: Content up to this size is part of the line of JSON, in bytes.
INLINE_BYTES = 4 << 20


class ChunkWriter:
    """Includes each content once, so mesh has to read all lines in their order."""

    def __init__(self) -> None:
        #: Names of contents that mesh has stored.
        self.stored: set[str] = set()

    def line(self, function: TravelFunction, items: Sequence[Item], unique: str = "") -> str:
        """Returns the thunk of some calls as a line of JSON. No other thunk may have the text `unique`."""
        files = dict(function.files)
        for item in items:
            files.update(item.files)
        self._store_files(files)
        modules = sorted({name for item in items for name in item.modules})
        # With the occurrences, chunks of equal items are different thunks.
        content = dumps((modules, [item.node for item in items], [item.occurrence for item in items]))
        inputs = dict(function.environment.inputs)
        inputs[_worker.FUNCTION] = {"source": self._source(function.content)}
        inputs[_worker.ITEMS] = {"source": self._source(content)}
        if unique:
            inputs[_worker.UNIQUE] = {"source": {"text": unique}}
        if function.has_aside:
            inputs[_worker.ASIDE] = {"source": self._source(function.aside)}
        for name, file_name in files:
            inputs[f"{_worker.FILES}/{name}/{file_name}"] = {"source": {"value": name}}
        return json.dumps({**function.thunk, "inputs": inputs})

    def _store_files(self, files: Files) -> None:
        fresh = list(dict.fromkeys(name for name, _ in files if name not in self.stored))
        paths_by_name = {name: path for (name, _), path in files.items()}
        paths = [paths_by_name[name] for name in fresh]
        for name, path, stored in zip(fresh, paths, _program.put(paths) if paths else ()):
            if name != stored:
                raise Error(f"{path} changed while mesh read it")
            self.stored.add(name)

    def _source(self, content: bytes) -> Dict[str, str]:
        """Returns the source of an input with this content."""
        name = _program.name_of(content)
        if name in self.stored:
            return {"value": name}
        self.stored.add(name)
        if len(content) > INLINE_BYTES:
            return {"value": _program.put_content(content)}
        return {"base64": base64.b64encode(content).decode()}
