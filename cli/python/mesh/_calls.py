"""`mesh.map`, `mesh.Executor` and `mesh.force`."""

from __future__ import annotations

import concurrent.futures
import functools
import os
import queue
import threading
import time
import types
from typing import Any, Callable, Dict, Iterable, Iterator, List, Mapping, Optional, Sequence, Set, Tuple, TypeVar

from ._engine import Call, engine, print_streams
from ._function import Options, travel
from ._jobs import collect
from ._thunk import Thunk, apply
from ._values import Error

Result = TypeVar("Result")


def map(
    function: Callable[..., Result],
    *iterables: Iterable[Any],
    programs: Sequence[str] = (),
    packages: Sequence[str] = (),
    memory: Optional[int] = None,
    timeout: Optional[float] = None,
    variables: Mapping[str, str] = types.MappingProxyType({}),
) -> Iterator[Result]:
    """Calls a function for each item, in parallel, and returns the results in the order of the items.

    The calls start at once. Results that are known are not computed again.

    - `programs`: names of programs that the function starts, such as `["ffmpeg"]`
    - `packages`: names of modules that the function imports in a way that mesh cannot see
    - `memory`: limit of each process, in bytes
    - `timeout`: limit of each process, in seconds
    - `variables`: environment variables for the function, which has no others

    If a call raises an exception, so does the iterator when it arrives at this item. The cause of the exception has
    its traceback. Raises `mesh.Error` if mesh cannot run the function.
    """
    options = Options.of(programs, packages, memory, timeout, variables)
    return _results(_start(function, options, [(arguments, {}) for arguments in zip(*iterables)], None))


def _start(function: Callable[..., Any], options: Options, calls: Any, environments: Any) -> List[Call]:
    if not calls:
        return []
    prepared, items = travel(function, options, calls, environments)
    collect(prepared, items)
    return engine().submit(prepared, items)


def _results(calls: List[Call], until: Optional[float] = None) -> Iterator[Any]:
    try:
        for call in calls:
            call.future.exception(None if until is None else max(until - time.monotonic(), 0))
            print_streams(call)
            yield call.future.result()
    finally:
        if any([call.future.cancel() for call in calls]):
            engine().abandon()


class Executor(concurrent.futures.Executor):
    """Runs calls on the mesh, with the interface of `concurrent.futures`. The options are those of `mesh.map`.

    Edits of installed packages count from the next executor on.
    """

    def __init__(
        self,
        *,
        programs: Sequence[str] = (),
        packages: Sequence[str] = (),
        memory: Optional[int] = None,
        timeout: Optional[float] = None,
        variables: Mapping[str, str] = types.MappingProxyType({}),
    ) -> None:
        self._options = Options.of(programs, packages, memory, timeout, variables)
        self._environments: Dict[Any, Any] = {}
        self._lock = threading.Lock()
        self._open: Set["concurrent.futures.Future[Any]"] = set()
        self._is_shut_down = False
        # Dask keeps as many calls running as this says.
        self._max_workers = 4 * (os.cpu_count() or 1)

    def _submit(self, function: Callable[..., Any], calls: Any) -> List[Call]:
        with self._lock:
            if self._is_shut_down:
                raise RuntimeError("cannot schedule new futures after shutdown")
            started = _start(function, self._options, calls, self._environments)
            self._open.update(call.future for call in started)
        for call in started:
            call.future.add_done_callback(self._open.discard)
        return started

    def submit(
        self, function: Callable[..., Result], /, *arguments: Any, **named: Any
    ) -> "concurrent.futures.Future[Result]":
        """Starts a call, and returns its future result."""
        called: Any = function
        if not isinstance(function, (types.FunctionType, types.BuiltinFunctionType, type)):
            # An object with its own data, such as a batch of joblib: as an argument, it can share a process with others.
            called, arguments = apply, (function, *arguments)
        call = self._submit(called, [(arguments, named)])[0]
        call.future.add_done_callback(lambda _: print_streams(call))
        return call.future

    def map(
        self, function: Callable[..., Result], *iterables: Iterable[Any], timeout: Optional[float] = None, chunksize: int = 1
    ) -> Iterator[Result]:
        """As `mesh.map`. `timeout` limits the time until a result, in seconds; mesh chooses the size of chunks."""
        until = None if timeout is None else time.monotonic() + timeout
        return _results(self._submit(function, [(arguments, {}) for arguments in zip(*iterables)]), until)

    def shutdown(self, wait: bool = True, *, cancel_futures: bool = False) -> None:
        """Accepts no more calls. By default, waits for those that run."""
        with self._lock:
            self._is_shut_down = True
            left = list(self._open)
        if cancel_futures and any([future.cancel() for future in left]):
            engine().abandon()
        if wait:
            try:
                concurrent.futures.wait(left)
            except KeyboardInterrupt:
                self.shutdown(wait=False, cancel_futures=True)
                raise

    def __exit__(self, kind: Any, error: Any, trace: Any) -> None:
        # After Ctrl-C, nobody wants the results.
        is_interrupted = kind is not None and issubclass(kind, KeyboardInterrupt)
        self.shutdown(wait=not is_interrupted, cancel_futures=is_interrupted)


def force(*thunks: Any) -> List[Any]:
    """Runs thunks in parallel, with everything that they depend on, and returns their results."""
    return _Reduction().run(thunks)


class _Reduction:
    """The reduction of a graph of thunks. Equal calls run once."""

    def __init__(self) -> None:
        self.environments: Dict[Any, Any] = {}
        self.settled: "queue.SimpleQueue[Any]" = queue.SimpleQueue()
        #: Number of calls that have yet to come from there.
        self.running = 0
        #: Steps that can be done now.
        self.steps: List[Callable[[], None]] = []
        #: Thunks that wait for a result, by the thunk whose result it is.
        self.waiting: Dict[int, List[Callable[[Any], None]]] = {}
        self.values: Dict[int, Any] = {}
        self.calls: Dict[Tuple[str, bytes], List[Callable[[Any], None]]] = {}
        self.known: Dict[Tuple[str, bytes], Any] = {}
        #: Keeps thunks alive, so that no two have the same id.
        self.seen: List[Any] = []

    def run(self, roots: Sequence[Any]) -> List[Any]:
        results: Dict[int, Any] = {}
        for place, root in enumerate(roots):
            self._replace(root, functools.partial(results.__setitem__, place))
        try:
            while len(results) < len(roots):
                while self.steps:
                    self.steps.pop()()
                if len(results) < len(roots):
                    if not self.running:
                        raise Error(f"thunks wait for their own results: {self._unfinished()}")
                    key, call = self.settled.get()
                    self.running -= 1
                    print_streams(call)
                    self._settle(key, call.future.result())
        finally:
            self.steps.clear()
        return [results[place] for place in range(len(roots))]

    def _unfinished(self) -> str:
        return ", ".join(sorted({thunk.function.__qualname__ for thunk in self.seen if id(thunk) in self.waiting}))

    def _settle(self, key: Tuple[str, bytes], value: Any) -> None:
        def done(value: Any) -> None:
            self.known[key] = value
            for then in self.calls.pop(key):
                self.steps.append(functools.partial(then, value))

        self._replace(value, done)

    def _replace(self, item: Any, then: Callable[[Any], None]) -> None:
        """Passes on the item with the results of all thunks in it."""
        if isinstance(item, Thunk):
            # As a step of its own, because thunks can be nested deeply.
            self.steps.append(lambda: self._reduce(item, then))
        elif type(item) in (list, tuple) and item:
            self._replace_all(list(item), lambda parts: then(type(item)(parts)))
        elif type(item) is dict and item:
            self._replace_all(list(item.values()), lambda parts: then(dict(zip(item, parts))))
        else:
            self.steps.append(lambda: then(item))

    def _replace_all(self, items: List[Any], then: Callable[[List[Any]], None]) -> None:
        results: Dict[int, Any] = {}

        def one(place: int, value: Any) -> None:
            results[place] = value
            if len(results) == len(items):
                then([results[place] for place in range(len(items))])

        for place, item in enumerate(items):
            self._replace(item, functools.partial(one, place))

    def _reduce(self, thunk: Any, then: Callable[[Any], None]) -> None:
        if id(thunk) in self.values:
            self.steps.append(lambda: then(self.values[id(thunk)]))
            return
        if id(thunk) in self.waiting:
            self.waiting[id(thunk)].append(then)
            return
        self.seen.append(thunk)
        self.waiting[id(thunk)] = [then]

        def done(value: Any) -> None:
            self.values[id(thunk)] = value
            for then in self.waiting.pop(id(thunk)):
                self.steps.append(functools.partial(then, value))

        self._replace((thunk.arguments, thunk.named), lambda parts: self._call(thunk, parts, done))

    def _call(self, thunk: Any, parts: Any, then: Callable[[Any], None]) -> None:
        prepared, items = travel(thunk.function, Options.of(**thunk.options), [parts], self.environments)
        key = (prepared.key, items[0].key)
        if key in self.known:
            self.steps.append(lambda: then(self.known[key]))
        elif key in self.calls:
            self.calls[key].append(then)
        else:
            self.calls[key] = [then]
            self.running += 1
            call = engine().submit(prepared, items)[0]
            call.future.add_done_callback(lambda _: self.settled.put((key, call)))
