"""`mesh.map`, `mesh.Executor` and `mesh.force`."""

from __future__ import annotations

import concurrent.futures
import functools
import queue
import threading
import time
import types
from typing import Any, Callable, Dict, Iterable, Iterator, List, Mapping, Optional, Sequence, Set, Tuple, TypeVar

from ._engine import Batch, Call, discard_streams, engine, print_rest, print_streams
from ._function import Memo, Options, travel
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
    cache: Memo = True,
    local: bool = False,
) -> Iterator[Result]:
    """Calls a function for each item, in parallel, and returns the results in the order of the items.

    The calls start at once. Each item has a call of its own, also among equal ones. Results that are known are not
    computed again. Files that a call writes arrive with its result.

    - `programs`: names of programs that the function starts, such as `["ffmpeg"]`
    - `packages`: names of modules that the function imports in a way that mesh cannot see
    - `memory`: limit of each process, in bytes
    - `timeout`: limit of each process, in seconds
    - `variables`: environment variables for the function, besides those of this process that its Python code reads
    - `cache`: `True` reuses results of calls that use neither randomness nor the clock, `"always"` all, `False` none
    - `local`: run the calls on this machine, and send nothing to others

    If a call raises an exception, so does the iterator when it arrives at this item. The cause of the exception has
    its traceback. Raises `mesh.Error` if mesh cannot run the function.
    """
    options = Options.of(programs, packages, memory, timeout, variables, cache, local)
    return _results(_start(function, options, [(arguments, {}) for arguments in zip(*iterables)], Batch()))


def _start(function: Callable[..., Any], options: Options, calls: Any, batch: Batch) -> List[Call]:
    if not calls:
        return []
    prepared, items = travel(function, options, calls, batch.environments)
    # An executor that remembers nothing need not keep the keys of all its calls.
    counts = batch.counts if options.memo else {}
    items = [item.counted(counts, prepared.key) for item in items]
    collect(prepared, items)
    return engine().submit(prepared, items, batch)


def _results(calls: List[Call], until: Optional[float] = None) -> Iterator[Any]:
    calls.reverse()
    try:
        while calls:
            calls[-1].future.exception(None if until is None else max(until - time.monotonic(), 0))
            print_streams(calls[-1])
            # A result that the program has dropped needs no memory.
            yield calls.pop().future.result()
    finally:
        if any([call.future.cancel() for call in calls]):
            engine().abandon()
        discard_streams(calls)


class Executor(concurrent.futures.Executor):
    """Runs calls on the mesh, with the interface of `concurrent.futures`. The options are those of `mesh.map`.

    Like other executors, it runs every call, unless `cache` is given. Edits of installed packages count from the next
    executor on.
    """

    def __init__(
        self,
        *,
        programs: Sequence[str] = (),
        packages: Sequence[str] = (),
        memory: Optional[int] = None,
        timeout: Optional[float] = None,
        variables: Mapping[str, str] = types.MappingProxyType({}),
        cache: Memo = False,
        local: bool = False,
    ) -> None:
        self._options = Options.of(programs, packages, memory, timeout, variables, cache, local)
        self._batch = Batch(is_awaited=True)
        self._lock = threading.Lock()
        self._open: Set["concurrent.futures.Future[Any]"] = set()
        self._is_shut_down = False

    @property
    def _max_workers(self) -> int:
        """Dask keeps as many calls running as this says. With several for each slot, short ones share a sandbox."""
        return 4 * width()

    def _submit(self, function: Callable[..., Any], calls: Any) -> List[Call]:
        with self._lock:
            if self._is_shut_down:
                raise RuntimeError("cannot schedule new futures after shutdown")
            started = _start(function, self._options, calls, self._batch)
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
        self,
        function: Callable[..., Result],
        *iterables: Iterable[Any],
        timeout: Optional[float] = None,
        chunksize: int = 1,
        buffersize: Optional[int] = None,
    ) -> Iterator[Result]:
        """As `mesh.map`. `timeout` limits the time until a result, in seconds; mesh chooses the size of chunks.

        `buffersize` limits the calls whose results were not taken yet, and needs Python 3.14.
        """
        if buffersize is not None:
            limited: Any = super().map
            results: Iterator[Result] = limited(function, *iterables, timeout=timeout, buffersize=buffersize)
            return results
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
            print_rest(self._batch)

    def __exit__(self, kind: Any, error: Any, trace: Any) -> None:
        # After Ctrl-C, nobody wants the results.
        is_interrupted = kind is not None and issubclass(kind, KeyboardInterrupt)
        self.shutdown(wait=not is_interrupted, cancel_futures=is_interrupted)


def width() -> int:
    """Returns the number of calls that can run at the same time, on this machine and on other members."""
    return engine().current_width()


def force(*thunks: Any) -> List[Any]:
    """Runs thunks in parallel, with everything that they depend on, and returns their results."""
    return _Reduction().run(thunks)


class _Origin:
    """A call whose returned thunks are being reduced."""

    def __init__(self, parent: Optional["_Origin"]) -> None:
        self.parent = parent
        #: False if the call, or one that it has led to, drew random numbers or is not to be remembered.
        self.is_repeatable = True

    def spoil(self) -> None:
        origin: Optional[_Origin] = self
        while origin is not None and origin.is_repeatable:
            origin.is_repeatable, origin = False, origin.parent


class _Reduction:
    """The reduction of a graph of thunks. Equal calls run once, unless their result is not repeatable."""

    def __init__(self) -> None:
        self.batch = Batch()
        self.settled: "queue.SimpleQueue[Any]" = queue.SimpleQueue()
        #: Number of calls that have yet to come from there.
        self.running = 0
        #: Steps that can be done now.
        self.steps: List[Callable[[], None]] = []
        #: Thunks that wait for a result, by the thunk whose result it is.
        self.waiting: Dict[int, List[Callable[[Any], None]]] = {}
        self.values: Dict[int, Any] = {}
        #: Steps that wait for the end of an equal call.
        self.calls: Dict[Tuple[str, bytes], List[Callable[[], None]]] = {}
        self.known: Dict[Tuple[str, bytes], Any] = {}
        self.unrepeatable: Set[Tuple[str, bytes]] = set()
        #: Keeps thunks alive, so that no two have the same id.
        self.seen: List[Any] = []

    def run(self, roots: Sequence[Any]) -> List[Any]:
        results: Dict[int, Any] = {}
        for place, root in enumerate(roots):
            self._replace(root, None, functools.partial(results.__setitem__, place))
        try:
            while len(results) < len(roots):
                while self.steps:
                    self.steps.pop()()
                if len(results) < len(roots):
                    if not self.running:
                        raise Error(f"thunks wait for their own results: {self._unfinished()}")
                    call, origin, done = self.settled.get()
                    self.running -= 1
                    print_streams(call)
                    if call.has_drawn or not call.memo:
                        origin.spoil()
                    self._replace(call.future.result(), origin, done)
        finally:
            self.steps.clear()
        return [results[place] for place in range(len(roots))]

    def _unfinished(self) -> str:
        return ", ".join(sorted({thunk.function.__qualname__ for thunk in self.seen if id(thunk) in self.waiting}))

    def _replace(self, item: Any, origin: Optional[_Origin], then: Callable[[Any], None]) -> None:
        """Passes on the item with the results of all thunks in it."""
        if isinstance(item, Thunk):
            # As a step of its own, because thunks can be nested deeply.
            self.steps.append(lambda: self._reduce(item, origin, then))
        elif type(item) in (list, tuple) and item:
            self._replace_all(list(item), origin, lambda parts: then(type(item)(parts)))
        elif type(item) is dict and item:
            self._replace_all(list(item.values()), origin, lambda parts: then(dict(zip(item, parts))))
        else:
            self.steps.append(lambda: then(item))

    def _replace_all(self, items: List[Any], origin: Optional[_Origin], then: Callable[[List[Any]], None]) -> None:
        results: Dict[int, Any] = {}

        def one(place: int, value: Any) -> None:
            results[place] = value
            if len(results) == len(items):
                then([results[place] for place in range(len(items))])

        for place, item in enumerate(items):
            self._replace(item, origin, functools.partial(one, place))

    def _reduce(self, thunk: Any, origin: Optional[_Origin], then: Callable[[Any], None]) -> None:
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

        def call(parts: Any) -> None:
            prepared, items = travel(thunk.function, Options.of(**thunk.options), [parts], self.batch.environments)
            self._call(prepared, items[0], origin, done)

        self._replace((thunk.arguments, thunk.named), origin, call)

    def _call(self, prepared: Any, item: Any, parent: Optional[_Origin], then: Callable[[Any], None]) -> None:
        key, origin = (prepared.key, item.key), _Origin(parent)
        is_shared = bool(prepared.options.memo) and key not in self.unrepeatable
        if is_shared and key in self.known:
            self.steps.append(lambda: then(self.known[key]))
            return
        if is_shared and key in self.calls:
            self.calls[key].append(lambda: self._call(prepared, item, parent, then))
            return

        def done(value: Any) -> None:
            if is_shared:
                if origin.is_repeatable:
                    self.known[key] = value
                else:
                    self.unrepeatable.add(key)
                self.steps += self.calls.pop(key)
            self.steps.append(lambda: then(value))

        if is_shared:
            self.calls[key] = []
        self.running += 1
        call = engine().submit(prepared, [item.counted(self.batch.counts, prepared.key)], self.batch)[0]
        call.future.add_done_callback(lambda _: self.settled.put((call, origin, done)))
