"""Finds the code that any thread has entered, without slowing it down or disturbing a debugger or coverage."""

from __future__ import annotations

import sys
from collections.abc import Callable
from functools import partial
from operator import itemgetter
from types import CodeType
from typing import Any, Protocol

from .inputs import frame_at

#: A number of `sys.monitoring` that neither Python nor Hypothesis reserves.
TOOL = 4

#: Audit events that install a callback. While one runs, Python 3.12 and newer send no events.
CALLBACKS = ("sys.settrace", "sys.setprofile", "sys.addaudithook", "sys.monitoring.register_callback")

#: Packages whose callbacks run no code of the project.
HARMLESS = (__package__, "coverage", "doctest")

#: Range of the addresses of a process.
LOWEST, HIGHEST = 1 << 12, 1 << 57


class Entries(Protocol):
    def add(self, codes: list[CodeType]) -> None:
        """Begins to watch code that has not run."""

    def take(self) -> list[CodeType]:
        """Returns the code that may have been entered for the first time since the last call."""


class Monitor:
    """Uses the events of Python 3.12 and newer. Each function reports once."""

    def __init__(self, monitoring: Any, on_blindness: Callable[[], None]) -> None:
        self.monitoring, self.on_blindness = monitoring, on_blindness
        self.codes: list[CodeType] = []
        self.entered: list[CodeType] = []
        monitoring.use_tool_id(TOOL, "mesh")
        monitoring.register_callback(TOOL, monitoring.events.PY_START, self.on_start)
        # The hook is `getattr`, so that all other audit events, such as each call of `id`, run no code in Python.
        events = type("Events", (), dict.fromkeys(CALLBACKS, property(lambda _: self.on_callback(frame_at().f_back))))
        sys.addaudithook(partial(getattr, events()))

    def on_callback(self, caller: Any) -> None:
        if not caller or str(caller.f_globals.get("__name__")).partition(".")[0] not in HARMLESS:
            self.on_blindness()

    def on_start(self, code: CodeType, _: int) -> object:
        self.entered.append(code)
        return self.monitoring.DISABLE

    def is_intact(self) -> bool:
        return bool(self.monitoring.get_tool(TOOL) == "mesh")

    def add(self, codes: list[CodeType]) -> None:
        self.codes += codes
        for code in codes if self.is_intact() else ():
            self.monitoring.set_local_events(TOOL, code, self.monitoring.events.PY_START)

    def take(self) -> list[CodeType]:
        return [self.entered.pop() for _ in range(len(self.entered))] if self.is_intact() else self.codes


class Counters:
    """Reads the counter with which Python 3.9 to 3.11 finds hot code (`co_opcache_flag`, `co_warmup`).

    It counts calls up to a limit. The only official way, a trace function, would halve the speed of the tests.
    """

    def __init__(self) -> None:
        word: Any = type("Word", (__import__("_ctypes")._SimpleCData,), {"_type_": "H"})
        self.memory = memoryview((word * (HIGHEST // 2)).from_address(LOWEST)).cast("B").cast("H")
        self.groups: list[tuple[list[CodeType], Callable[[memoryview], tuple[int, ...]]]] = []
        sample, self.unused = eval("lambda: 0"), compile("0", "", "eval")
        first, states = (id(sample.__code__) - LOWEST) // 2, []
        for _ in range(4):
            states.append(self.memory[first : first + CodeType.__basicsize__ // 2].tolist())
            sample()
        # Fails unless exactly one word has counted the calls.
        (self.offset,) = (at for at, it in enumerate(zip(*states)) if it == tuple(range(it[0], it[0] + 4)))
        self.fresh = states[0][self.offset]

    def reader_of(self, codes: list[CodeType]) -> Callable[[memoryview], tuple[int, ...]]:
        # With fewer than two items, it would return no tuple.
        return itemgetter(*((id(it) - LOWEST) // 2 + self.offset for it in (*codes, self.unused, self.unused)))

    def add(self, codes: list[CodeType]) -> None:
        self.groups.append((codes, self.reader_of(codes)))

    def take(self) -> list[CodeType]:
        entered = []
        for at, (codes, read) in enumerate(self.groups):
            counters = read(self.memory)
            if counters.count(self.fresh) < len(counters):
                entered += [code for code, it in zip(codes, counters) if it != self.fresh]
                left = [code for code, it in zip(codes, counters) if it == self.fresh]
                self.groups[at] = left, self.reader_of(left)
        return entered


def watch_entries(on_blindness: Callable[[], None]) -> Entries | None:
    """Returns the way of this interpreter, if it has one. It calls `on_blindness` if it may miss an entry."""
    if sys.implementation.name != "cpython":
        return None
    try:
        return Monitor(vars(sys)["monitoring"], on_blindness) if hasattr(sys, "monitoring") else Counters()
    except (ImportError, OverflowError, ValueError):
        return None
