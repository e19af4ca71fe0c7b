"""Notices programs that use code without running it: Numba reads its instructions, and a logger its line numbers."""

from __future__ import annotations

import gc
import marshal
import os
import sys
import warnings
from collections.abc import Callable, Container
from operator import attrgetter
from types import CodeType, FrameType, TracebackType
from typing import Any, Protocol

from .inputs import frame_at

OF_BODY = ("co_code", "co_consts", "co_names", "co_varnames", "co_cellvars", "co_nlocals", "replace", "__replace__")
OF_LINES = ("co_firstlineno", "co_lines", "co_positions", "co_lnotab", "co_linetable")

#: Packages that look at code only to load it, or to describe a test.
RUNNERS = {__package__, "_pytest", "coverage", "_frozen_importlib_external", "importlib", "linecache"}

#: Modules that look at it for their callers.
AGENTS = {"dis", "doctest", "inspect"}


class Listener(Protocol):
    def use_body(self, code: CodeType) -> None: ...
    def use_lines(self, code: CodeType) -> None: ...
    def use_line(self, file: str, line: int) -> None: ...
    def use_size(self, inode: int) -> None: ...


def is_of_runner(frame: Any) -> bool:
    while frame.f_back and frame.f_globals.get("__name__") in AGENTS:
        frame = frame.f_back
    return str(frame.f_globals.get("__name__")).partition(".")[0] in RUNNERS


def watch(kind: type, name: str, subject_of: Callable[[Any], Any], note: Callable[[Any], None]) -> None:
    """Passes the subject of an object to `note`, if it has one, whenever a program reads an attribute."""
    # Built-in types refuse `setattr`.
    (attributes,) = gc.get_referents(vars(kind))
    if (usual := attributes.get(name)) is None:
        return

    class Watched:
        def __get__(self, instance: object, owner: type | None = None) -> object:
            if instance is not None and (subject := subject_of(instance)) and (reader := frame_at().f_back):
                # A signature has only the names of the parameters.
                is_signature = name == "co_varnames" and reader.f_globals.get("__name__") == "inspect"
                if not is_signature and not is_of_runner(reader):
                    note(subject)
            return usual.__get__(instance, owner)

        def __set__(self, instance: object, value: object) -> None:
            usual.__set__(instance, value)

    attributes[name] = Watched()


def watch_inspection(followed: Container[int], listener: Listener) -> None:
    """Reports the uses of the code with these ids."""

    def own(code: object) -> object:
        return id(code) in followed and code

    for name in OF_BODY + OF_LINES:
        watch(CodeType, name, own, listener.use_body if name in OF_BODY else listener.use_lines)
    watch(FrameType, "f_lineno", lambda it: own(it.f_code), listener.use_lines)
    watch(TracebackType, "tb_lineno", lambda it: own(it.tb_frame.f_code), listener.use_lines)
    watch(os.stat_result, "st_size", attrgetter("st_ino"), listener.use_size)
    message: Any = warnings.WarningMessage
    message.lineno = property(lambda it: vars(it)["lineno"], lambda it, line: vars(it).update(lineno=line))
    watch(message, "lineno", vars, lambda it: listener.use_line(it["filename"], it["lineno"]))
    (vars(sys).get("_clear_internal_caches") or vars(sys)["_clear_type_cache"])()
    usual = marshal.dumps

    def dumps(value: Any, *more: Any, **named: Any) -> bytes:
        if own(value) and not is_of_runner(frame_at(1)):
            listener.use_body(value)
        return usual(value, *more, **named)

    vars(marshal)["dumps"] = dumps
