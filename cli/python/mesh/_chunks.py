"""Writes chunks of calls as thunks."""

from __future__ import annotations

import base64
import io
import json
import os
import pickle
from typing import Any, Dict, Optional, Sequence

from . import _program, _warm, _worker
from ._encoding import dumps
from ._function import Files, Item, TravelFunction
from ._values import Error

#: Content up to this size is part of the line of JSON, in bytes.
INLINE_BYTES = 4 << 20


#: Size from which bytes in an item are an input of their own, so that calls can share them.
PART_BYTES = 64 << 10


class _Splitter(pickle.Pickler):
    """Writes items as `dumps` does, but only the names of their large parts."""

    def __init__(self, file: Any) -> None:
        super().__init__(file, protocol=4)
        self.fast = True
        self.parts: Dict[str, bytes] = {}

    def persistent_id(self, item: Any) -> Optional[str]:
        if type(item) is not bytes or len(item) < PART_BYTES:
            return None
        name = _program.name_of(item)
        # A thunk has a limited number of inputs.
        if name not in self.parts and len(self.parts) >= 64:
            return None
        self.parts[name] = item
        return name


class ChunkWriter:
    """Includes each content once, so mesh has to read all lines in their order."""

    def __init__(self) -> None:
        #: Names of contents that mesh has stored.
        self.stored: set[str] = set()
        #: Keeps other programs from the interpreters of this one, whose modules may have computed values of their own.
        self.session = os.urandom(16).hex()

    def line(self, function: TravelFunction, items: Sequence[Item], unique: str = "", may_stay: bool = False) -> str:
        """Returns the thunk of some calls as a line of JSON. No other thunk may have the text `unique`. With that,
        `may_stay` lets later chunks use the same interpreter."""
        files = dict(function.files)
        for item in items:
            files.update(item.files)
        self._store_files(files)
        modules = sorted({name for item in items for name in item.modules})
        # With the occurrences, chunks of equal items are different thunks.
        chunk = (modules, [item.node for item in items], [item.occurrence for item in items])
        content = dumps(chunk)
        inputs = dict(function.environment.inputs)
        if len(content) >= PART_BYTES:
            splitter = _Splitter(buffer := io.BytesIO())
            splitter.dump(chunk)
            content = buffer.getvalue()
            inputs.update({f"{_worker.PARTS}/{name}": {"source": self._source(it)} for name, it in splitter.parts.items()})
        if function.options.memo == "always":
            inputs[_worker.DECLARED] = {"source": {"text": ""}}
        inputs[_worker.FUNCTION] = {"source": self._source(function.content)}
        inputs[_worker.ITEMS] = {"source": self._source(content)}
        if unique:
            inputs[_worker.UNIQUE] = {"source": {"text": unique}}
        if function.has_aside:
            inputs[_worker.ASIDE] = {"source": self._source(function.aside)}
        for name, file_name in files:
            inputs[f"{_worker.FILES}/{name}/{file_name}"] = {"source": {"value": name}}
        thunk: Dict[str, Any] = {**function.thunk, "inputs": inputs}
        if unique and may_stay:
            # An interpreter imports the modules of its first items.
            offer = {_warm.OFFER: _program.name_of(dumps((self.session, modules))), _warm.NONCE: ""}
            thunk["function"] = {**thunk["function"], "environment": {**thunk["function"]["environment"], **offer}}
        return json.dumps(thunk)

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
