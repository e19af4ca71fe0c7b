"""Runs calls through `mesh force -`: groups short calls into chunks, and finds known results. Calls that
turn out to need the files of this machine continue through `mesh xargs`.

One thread makes all decisions. It receives events from callers and from the thread that reads results.
"""

from __future__ import annotations

import atexit
import base64
import concurrent.futures
import contextlib
import json
import math
import os
import pickle
import queue
import subprocess
import sys
import tempfile
import threading
import time
import warnings
from concurrent.futures import Future, wait
from typing import Any, Deque, Dict, Iterable, List, Optional, Sequence, Set, Tuple
from collections import deque

from . import _program, _sources, _worker, _xargs
from ._chunks import ChunkWriter
from ._delivery import Delivery
from ._disclosure import with_advice
from ._function import Item, Memo, TravelFunction
from ._jobs import of_jobs
from ._needs import Needs
from ._notes import notes
from ._tools import judge_programs
from ._values import Error

#: Time that a chunk should take, in seconds.
CHUNK_SECONDS = 0.5

#: The start of Python and the imports should take at most a tenth of a chunk.
START_SHARE = 9

#: Time without knowledge of how long a call takes, after which more calls start, in seconds.
PATIENCE_SECONDS = 2

#: Time after which mesh is asked again how many chunks can run at once, in seconds.
WIDTH_SECONDS = 1

#: Time for which a caller waits for that answer, in seconds.
WIDTH_PATIENCE_SECONDS = 5

#: Time for which the program waits for mesh when it ends, in seconds.
END_SECONDS = 2

#: Factor by which a chunk may be larger than those before.
GROWTH = 16

#: Exit status of mesh, and of the program, after results of a volunteer were withdrawn.
WITHDRAWN = 65

#: Number of times that a call may lack something in the store.
LOSSES_MAX = 3

#: Code of a line of `mesh force -` that needs a missing object.
NOT_FOUND = 66

#: Modules whose objects keep their state in files. A run without these would compute again what they have stored.
WITH_FILES = ("joblib.memory",)

SHARED_GENERATOR = (
    "a function draws from a random generator that exists outside of its calls, so mesh gives it a new seed for each call; "
    "for repeatable results, pass a seed or a generator with each item"
)


class Batch:
    """State that the calls of one map, executor or `force` share."""

    def __init__(self, is_awaited: bool = False) -> None:
        #: True if the program waits for the calls when it ends, as it does for those of other executors.
        self.is_awaited = is_awaited
        self.environments: Dict[Any, Any] = {}
        #: Number of occurrences of each item so far.
        self.counts: Dict[Any, int] = {}


class Call:
    """One call, and its future result."""

    __slots__ = ("item", "memo", "batch", "origin", "written", "is_unique", "has_drawn", "future", "losses", "streams")

    def __init__(self, item: Item, memo: Memo, batch: Batch, origin: _xargs.Origin, written: Set[str]) -> None:
        self.item, self.memo, self.batch = item, memo, batch
        #: The calls of one map share this object, and the paths of the files that they have written.
        self.origin, self.written = origin, written
        #: True if the call must not be answered by a thunk that has run before, or that runs for another call.
        self.is_unique = not memo
        #: True once it is known that an equal call may have another result.
        self.has_drawn = False
        self.future: "Future[Any]" = Future()
        #: Number of times that the store lacked something that the call needs.
        self.losses = 0
        #: What the call printed: standard output and standard error.
        self.streams: Tuple[bytes, bytes] = (b"", b"")


class Group:
    """Calls of one function."""

    def __init__(self, function: TravelFunction) -> None:
        self.function = function
        self.waiting: Deque[Call] = deque()
        #: Calls that must not share a process with others, because that failed.
        self.alone: Deque[Call] = deque()
        #: Calls that need the files of this machine.
        self.needy: List[Call] = []
        #: Shortest time of a chunk by its number of calls, in seconds.
        self.samples: Dict[int, float] = {}
        self.started = time.monotonic()
        self.running = 0
        #: True if the calls draw random numbers, or are likely to.
        self.draws = False

    def pace(self) -> Tuple[int, bool]:
        """Returns the size of the next chunk, and whether it is based on knowledge of the time that a call takes."""
        if not self.samples:
            return 1, False
        few, many = min(self.samples), max(self.samples)
        if few == many:
            # Most of the time may be the start of Python and the imports. Another size tells.
            return many * (4 if self.samples[few] < CHUNK_SECONDS else 2), False
        start, each = self._times()
        wanted = max(CHUNK_SECONDS, START_SHARE * start) / each
        return max(int(min(wanted, GROWTH * many)), 1), wanted <= GROWTH * many

    def share(self, slots: int) -> int:
        """Returns the most calls that the next chunk may have. Chunks shrink towards the end, so that all slots end
        together, until their calls take less time than their start."""
        start, each = self._times() if len(self.samples) > 1 else (0, 1)
        return max(math.ceil(len(self.waiting) / slots), int(start / each))

    def _times(self) -> Tuple[float, float]:
        """Returns the time of the start of a chunk and that of a call, from chunks of different sizes."""
        few, many = min(self.samples), max(self.samples)
        each = max((self.samples[many] - self.samples[few]) / (many - few), 1e-6)
        return max(self.samples[few] - few * each, 0), each


class Engine:
    """A running `mesh force -`, and the calls that it runs."""

    def __init__(self, home: Tuple[str, str], is_local: bool = False) -> None:
        self.pid = os.getpid()
        self.home, self.is_local = home, is_local
        #: Engine of the calls that must stay on this machine.
        self.local: Optional[Engine] = None
        #: Calls without a result, by their futures.
        self.open: Dict["Future[Any]", Call] = {}
        self.events: "queue.SimpleQueue[Tuple[Any, ...]]" = queue.SimpleQueue()
        self.groups: Dict[str, Group] = {}
        self.chunks: Dict[int, Tuple[Group, List[Call], int]] = {}
        self.process: Optional["subprocess.Popen[bytes]"] = None
        #: Processes with unfinished commands, by what their calls have in common.
        self.xargs: Dict[Any, _xargs.Xargs] = {}
        self.lines = 0
        self.errors: Any = None
        self.writer = ChunkWriter()
        #: Number of times that an environment was stored again.
        self.repairs = 0
        #: True if the running process has returned a result that only volunteers have computed.
        self.has_unconfirmed = False
        self.slots = len(os.sched_getaffinity(0))
        #: Number of chunks that can run at once, also on other members, and the time of the last question for it.
        self.width, self.asked = 0, -math.inf
        #: Callers that wait for that number, by the line of their question.
        self.questions: Dict[int, "Future[int]"] = {}
        threading.Thread(target=self._run, name="mesh", daemon=True).start()
        atexit.register(self._end)
        with contextlib.suppress(RuntimeError):
            # As `concurrent.futures` does. The handlers of `atexit` can no longer start threads.
            threading._register_atexit(self._finish)  # type: ignore[attr-defined]

    def submit(self, function: TravelFunction, items: Sequence[Item], batch: Batch) -> List[Call]:
        """Starts calls of a function."""
        for secret in {function.secret, *(item.secret for item in items)} - {""}:
            if not (function.options.local or function.rule.is_local):
                _warn_of(secret)
        origin = _xargs.Origin.now()
        written: Set[str] = set()
        calls = [Call(item, function.options.memo, batch, origin, written) for item in items]
        for call in calls:
            self.open[call.future] = call
            call.future.add_done_callback(self.open.pop)
        self.events.put(("submit", function, list(calls)))
        return calls

    def current_width(self) -> int:
        """Returns the number of calls that can run at once, here and on other members."""
        answer: "Future[int]" = Future()
        self.events.put(("width", answer))
        with contextlib.suppress(TimeoutError, concurrent.futures.TimeoutError):
            return answer.result(WIDTH_PATIENCE_SECONDS)
        return max(self.slots, self.width)

    def _on_width(self, answer: "Future[int]") -> None:
        self._write_line('"width"')
        self.questions[self.lines] = answer

    def abandon(self) -> None:
        """Ends running calls if all remaining ones are cancelled."""
        self.events.put(("abandon",))

    def _finish(self) -> None:
        """Waits for the calls of executors when the program ends, and reports other calls whose effects are lost."""
        if os.getpid() != self.pid or isinstance(getattr(sys, "last_value", None), KeyboardInterrupt):
            return
        awaited = [call for call in list(self.open.values()) if call.batch.is_awaited]
        wait([call.future for call in awaited if not call.future.cancelled()])
        print_rest()
        for call in awaited:
            if not call.future.cancelled() and call.future.exception() is not None:
                print(f"mesh: {call.item.label} failed: {call.future.exception()!r}", file=sys.stderr)
        lost = [call for call in list(self.open.values()) if not call.future.done()]
        if lost:
            others = f" and {len(lost) - 1} more" if lost[1:] else ""
            print(f"mesh: the program ends without the result of {lost[0].item.label}{others}", file=sys.stderr)

    def _run(self) -> None:
        while True:
            try:
                event = self.events.get(timeout=CHUNK_SECONDS if self.chunks else None)
            except queue.Empty:
                event = ("tick",)
            try:
                for event in self._merged(event):
                    self._handle(event)
                for group in list(self.groups.values()):
                    self._send(group)
            except BaseException as error:  # The callers wait for their results.
                self._fail_all(error)

    def _handle(self, event: Tuple[Any, ...]) -> None:
        try:
            getattr(self, "_on_" + event[0])(*event[1:])
        except BaseException as error:
            self._fail_all(error)

    def _merged(self, event: Tuple[Any, ...]) -> Iterable[Tuple[Any, ...]]:
        """Returns this event and all that wait. Calls of one function that were submitted one by one become one
        event, so that their known results are read together."""
        events: Dict[Any, Tuple[Any, ...]] = {}
        while True:
            key = event[1].key if event[0] == "submit" else len(events)
            if key in events:
                events[key][2].extend(event[2])
            else:
                events[key] = event
            try:
                event = self.events.get_nowait()
            except queue.Empty:
                return events.values()

    def _fail_all(self, error: BaseException) -> None:
        calls = [call for _, some, _ in self.chunks.values() for call in some]
        for group in self.groups.values():
            calls += [*group.waiting, *group.alone, *group.needy]
        self.chunks.clear()
        self.groups.clear()
        self._kill()
        for call in calls:
            _settle(call, error=error)

    def _on_tick(self) -> None:
        pass

    def _on_abandon(self) -> None:
        if self.local is not None:
            self.local.abandon()
        self._close_idle()
        for group in self.groups.values():
            group.waiting = deque(call for call in group.waiting if not call.future.cancelled())
            group.alone = deque(call for call in group.alone if not call.future.cancelled())
        waits = any(group.waiting or group.alone or group.needy for group in self.groups.values())
        if not waits and all(call.future.cancelled() for _, calls, _ in self.chunks.values() for call in calls):
            self.chunks.clear()
            self.groups.clear()
            self._kill()

    def _on_submit(self, function: TravelFunction, calls: List[Call]) -> None:
        try:
            self._start(function, calls)
        except BaseException as error:
            for call in calls:
                _settle(call, error=error)

    def _start(self, function: TravelFunction, calls: List[Call]) -> None:
        """Settles calls whose results are known, and queues the others."""
        if function.aside_labels and not function.has_aside:
            needed = notes().known(f"aside {function.key}")
            if needed is not None and not function.is_local:
                _warn_of("a function uses " + ", or ".join(function.aside_labels[number] for number in needed))
            if needed is not None or function.is_local:
                function = function.whole()
        if not self.is_local:
            staying = [call for call in calls if function.is_local or call.item.secret]
            calls = [call for call in calls if not (function.is_local or call.item.secret)]
            if staying:
                self.local = self.local or Engine(self.home, is_local=True)
                self.local.events.put(("submit", function, staying))
        group = self.groups.setdefault(function.key, Group(function))
        group.draws = function.is_likely_chance or bool(notes().known(f"draws {function.key}"))
        for chunk in (earlier := _xargs.earlier_chunks(function, calls)):
            self._send_command(function, chunk)
        taken = {call for chunk in earlier for call in chunk}
        calls = [call for call in calls if call not in taken]
        if not function.modules.isdisjoint(WITH_FILES):
            return group.needy.extend(calls)
        keys = [call.item.key for call in calls]
        of_job, known = notes().take_results(of_jobs(function), keys), notes().results(function.key, keys)
        if os.environ.get("MESH_RECACHE"):
            replaced = [call for call in calls if call.memo and call.item.key in known]
            _program.forget([known[call.item.key][0] for call in replaced])
            known = {}
            # A process of mesh that runs already still knows the same thunk.
            for call in replaced:
                call.is_unique = True
        are_of_job = [of_job.pop(key, None) for key in keys]
        places = [it or (known.get(key) if call.memo else None) for call, key, it in zip(calls, keys, are_of_job)]
        contents = _program.read([place[0] for place in places if place])
        results: Dict[str, Any] = {}
        for name, content in contents.items():
            missing, outcomes = pickle.loads(content)
            # A package or a variable that was missing may be there by now.
            if not _importable(missing, function):
                results[name] = outcomes
        judge_programs(function.options, results.values())
        found = []
        kept: Dict[str, List[Optional[bytes]]] = {}
        for call, place, is_of_job in zip(calls, places, are_of_job):
            outcome = results[place[0]][place[1]] if place and place[0] in results else _worker.AGAIN
            is_remembered = _is_remembered(call, outcome)
            if place and is_of_job and is_remembered:
                kept.setdefault(place[0], [None] * len(results[place[0]]))[place[1]] = call.item.key
            # The result of a job may also contain exceptions.
            if is_remembered or is_of_job and outcome[0][0] == "value":
                found.append((call, outcome))
            else:
                group.waiting.append(call)
        for name, items in kept.items():
            notes().note_results(function.key, name, items)
            _sources.note(function.function, name)
        for call, outcome in found:
            self._settle_result(group, call, outcome)

    def _send(self, group: Group) -> None:
        """Sends as many chunks as are reasonable now."""
        self._send_needy(group)
        while group.alone:
            self._try_chunk(group, [group.alone.popleft()])
        if len(group.waiting) > 1 and time.monotonic() - self.asked > WIDTH_SECONDS:
            self.asked = time.monotonic()
            self._write_line('"width"')
        slots = max(self.slots, self.width)
        while group.waiting:
            size, is_known = group.pace()
            if not is_known:
                # Calls may be long, and a burst needs to see them: sends twice as many after each period. Later chunks
                # have several calls and wait for a free slot, because mesh may start a queued one last.
                periods = min(int((time.monotonic() - group.started) / PATIENCE_SECONDS), 30)
                if group.running >= (slots if group.samples else max(slots, self.slots << periods)):
                    return
            calls = [group.waiting.popleft() for _ in range(min(size, group.share(slots), len(group.waiting)))]
            calls = [call for call in calls if not call.future.cancelled()]
            if calls:
                self._try_chunk(group, calls)
        if not group.running:
            self.groups.pop(group.function.key, None)

    def _send_needy(self, group: Group) -> None:
        """Turns the calls that need files into commands, and those of the same maps that have not started."""
        if not group.needy:
            return
        maps: Dict[int, List[Call]] = {id(call.origin): [] for call in group.needy}
        others: List[Call] = []
        for call in (*group.needy, *group.waiting):
            maps.get(id(call.origin), others).append(call)
        for calls in maps.values():
            for chunk in _xargs.new_chunks(group.function, calls, max(self.slots, self.width)):
                self._send_command(group.function, chunk)
        group.needy, group.waiting = [], deque(others)

    def _send_command(self, function: TravelFunction, calls: List[Call]) -> None:
        calls = [call for call in calls if not call.future.cancelled()]
        if not calls:
            return
        # A command that has changed files cannot begin again when it meets a stand-in.
        if function.aside_labels and not function.has_aside:
            _warn_of("a function that needs files has " + ", and ".join(function.aside_labels))
            function = function.whole()
        first = calls[0]
        flags = _xargs.flags_of(function.options._replace(memo=first.memo), self.is_local or function.is_local)
        key = (first.batch, first.origin, flags)
        if key not in self.xargs:
            self.xargs[key] = _xargs.Xargs(self.home[1], first.origin, flags, self.events.put)
        self.xargs[key].send(function, calls)

    def _on_command(self, xargs: _xargs.Xargs, end: _xargs.End) -> None:
        if end.number not in xargs.chunks:
            return
        function, calls = xargs.chunks.pop(end.number)
        self._close_idle()
        reasons = [] if xargs.chunks or end.status else xargs.reasons(END_SECONDS)
        is_undeclared = not xargs.chunks and "--repeatable" in xargs.messages
        for number, call in enumerate(calls):
            try:
                while reasons:
                    warnings.warn(f"mesh ran a call that needs files on this machine: {reasons.pop()}")
                if is_undeclared and call.memo is True:
                    _warn_of_doubt(function)
                if end.results is None:
                    is_late = end.seconds >= (function.options.timeout or math.inf)
                    raise Error(f"{call.item.label}: {'it timed out' if is_late else end.reason}")
                if end.status == _worker.NOT_LOADED:
                    raise function.load_error(end.results)
                result, streams, _, drawn = end.results[number]
                self._settle_result(Group(function), call, (result, streams, [], drawn), is_of_thunk=False)
            except Exception as error:
                _settle(call, error=error)

    def _on_xargs_end(self, xargs: _xargs.Xargs) -> None:
        for _, calls in xargs.chunks.values():
            for call in calls:
                _settle(call, error=Error(f"`mesh xargs` ended with status {xargs.process.returncode}: {xargs.messages.strip()}"))
        self._close_idle()

    def _close_idle(self) -> None:
        """Ends each `mesh xargs` for whose commands nobody waits."""
        for key, xargs in list(self.xargs.items()):
            if all(call.future.done() for _, calls in xargs.chunks.values() for call in calls):
                self.xargs.pop(key).close()

    def _try_chunk(self, group: Group, calls: List[Call]) -> None:
        try:
            self._send_chunk(group, calls)
        except BaseException as error:
            for call in calls:
                _settle(call, error=error)

    def _send_chunk(self, group: Group, calls: List[Call]) -> None:
        is_unique = group.draws or any(call.is_unique for call in calls)
        unique = os.urandom(16).hex() if is_unique else ""
        line = self.writer.line(group.function, [call.item for call in calls], unique, may_stay=True)
        self._write_line(line)
        self.chunks[self.lines] = (group, calls, self.repairs)
        group.running += 1

    def _write_line(self, line: str) -> None:
        process = self._start_process()
        self.lines += 1
        assert process.stdin is not None
        try:
            process.stdin.write(line.encode() + b"\n")
            process.stdin.flush()
        except BrokenPipeError:
            # The reader notices the end of the process.
            pass

    def _start_process(self) -> "subprocess.Popen[bytes]":
        if self.process is None:
            self.errors = tempfile.TemporaryFile()
            command = [self.home[1], "force", "-", "--quiet", "--keep-going", "--contents", "1M"]
            variables = {**_program.variables(), "MESH_HOME": self.home[0]}
            if self.is_local:
                command.append("--local")
                variables.pop("MESH_REMOTE_ONLY", None)
            self.process = _program.start(command, stdout=subprocess.PIPE, stderr=self.errors, env=variables)
            self.lines, self.has_unconfirmed = 0, False
            threading.Thread(target=self._read, args=(self.process,), name="mesh-results", daemon=True).start()
        return self.process

    def _read(self, process: "subprocess.Popen[bytes]") -> None:
        assert process.stdout is not None
        try:
            for line in process.stdout:
                self.events.put(("line", process, json.loads(line)))
        finally:
            # Also after a part of a line.
            process.wait()
            self.events.put(("end", process))

    def _kill(self) -> None:
        if self.process is not None and os.getpid() == self.pid:
            self.process.terminate()
            self.process = None
            self.errors.close()
            self.writer = ChunkWriter()

    def _end(self) -> None:
        """Ends mesh, and waits for it, so that time(1) counts the calls."""
        process = self.process
        if process is None or process.stdin is None or self.chunks or os.getpid() != self.pid:
            return self._kill()
        self.process = None
        with contextlib.suppress(OSError, subprocess.TimeoutExpired):
            process.stdin.close()
            process.wait(None if self.has_unconfirmed else END_SECONDS)
        if self.has_unconfirmed and process.returncode == WITHDRAWN and " were withdrawn" in self._last_errors():
            print(self._last_errors(), file=sys.stderr)
            _exit_finally(WITHDRAWN)

    def _last_errors(self) -> str:
        self.errors.seek(0)
        return str(self.errors.read()[-4000:].decode(errors="replace").strip())

    def _on_end(self, process: "subprocess.Popen[bytes]") -> None:
        if process is not self.process:
            return
        raise Error(f"`mesh force` ended with status {process.returncode}: {self._last_errors()}")

    @staticmethod
    def _has_results(line: Dict[str, Any]) -> bool:
        """Returns whether a failed run has all results on standard output."""
        # A module that ends the process can use the same status.
        is_partial = line.get("stdout", "-0").endswith("-0") or line.get("stdout_cut_bytes")
        return line.get("status") in (_worker.RAISED, _worker.NOT_LOADED) and not is_partial

    def _on_line(self, process: "subprocess.Popen[bytes]", line: Dict[str, Any]) -> None:
        self.width = line.get("width", self.width)
        if process is self.process and line["line"] in self.questions:
            self.questions.pop(line["line"]).set_result(max(self.slots, self.width))
        if process is not self.process or line["line"] not in self.chunks:
            return
        group, calls, repairs = self.chunks.pop(line["line"])
        group.running -= 1
        self.groups.setdefault(group.function.key, group)
        try:
            self._on_chunk(group, calls, repairs, line)
        except BaseException as error:
            for call in calls:
                _settle(call, error=error)

    def _on_chunk(self, group: Group, calls: List[Call], repairs: int, line: Dict[str, Any]) -> None:
        succeeded = "outputs" in line
        if succeeded:
            name = line["outputs"]["result"]["file"]["name"]
        elif self._has_results(line):
            name = line["stdout"]
        else:
            self._on_failure(group, calls, repairs, line)
            return
        encoded = line.get("contents", {}).get(name)
        content = base64.b64decode(encoded) if encoded else _program.read([name])[name]
        missing, results = pickle.loads(content)
        more = _importable(missing, group.function)
        if more:
            self._prepare_again(group, calls, more)
            return
        if line.get("status") == _worker.NOT_LOADED:
            # This program has loaded the same modules, with its files. A command also shows all lookups.
            group.needy += calls
            return
        judge_programs(group.function.options, [results])
        kinds = [outcome[0][0] for outcome in results]
        if not {"again", "aside"}.intersection(kinds):
            seconds = line["usage"]["wall_us"] / 1e6
            group.samples[len(calls)] = min(seconds, group.samples.get(len(calls), seconds))
        key = group.function.key
        if "again" in kinds and not group.draws:
            group.draws = True
            notes().note(f"draws {key}", True)
        keys = [call.item.key if _is_remembered(call, outcome) else None for call, outcome in zip(calls, results)]
        self.has_unconfirmed |= "unconfirmed" in line
        # A note would outlast the withdrawal of the result.
        if succeeded and any(keys) and "unconfirmed" not in line:
            notes().note_results(key, name, keys)
            _sources.note(group.function.function, name)
        staying = []
        for call, outcome, kind in zip(calls, results, kinds):
            if kind == "again":
                call.is_unique = True
                group.waiting.appendleft(call)
            elif kind == "aside":
                notes().note(f"aside {key}", outcome[0][1])
                staying.append(call)
            else:
                self._settle_result(group, call, outcome)
        if staying:
            self._start(group.function, staying)

    def _prepare_again(self, group: Group, calls: List[Call], modules: Iterable[str]) -> None:
        """Continues with a function that has more modules, or whose environment is stored again."""
        function = group.function.again(modules)
        if function.secret and not (group.function.secret or function.options.local or function.rule.is_local):
            _warn_of(function.secret)
        # The next process begins with these modules.
        notes().note(f"modules {group.function.key}", sorted(modules))
        waiting = [*calls, *group.waiting]
        group.waiting.clear()
        self._start(function, waiting)

    def _on_failure(self, group: Group, calls: List[Call], repairs: int, line: Dict[str, Any]) -> None:
        """Handles the failure of a whole chunk: a crash, an exceeded limit, or a problem of mesh."""
        reason = line["error"]
        if line.get("code") == NOT_FOUND and "thunk" not in line and calls[0].losses < LOSSES_MAX:
            # `mesh gc` has removed a part of the environment. Chunks that fail together have one cause.
            for call in calls:
                call.losses += 1
            if repairs == self.repairs:
                self.repairs += 1
                notes().forget_trees()
                self.writer = ChunkWriter()
                group.function = group.function.again(is_lost=True)
            group.waiting.extendleft(reversed(calls))
        elif "status" in line and len(calls) > 1:
            group.alone.extend(calls)
        else:
            text = base64.b64decode(line.get("contents", {}).get(line.get("stderr"), "")).decode(errors="replace")
            for call in calls:
                _settle(call, error=Error(f"{call.item.label}: {reason}\n{text}".strip()))

    def _settle_result(self, group: Group, call: Call, found: Any, is_of_thunk: bool = True) -> None:
        if call.future.cancelled():
            return
        result, call.streams, effects, drawn = found
        call.has_drawn = bool(drawn) and not (drawn == "unknown" and call.memo == "always")
        try:
            delivery = Delivery(call.origin.directory, call.written)
            if is_of_thunk and Needs(group.function.environment, delivery).has_any(result, call.streams[0], effects):
                return group.needy.append(call)
            problems = delivery.deliver(effects)
            failure = f"the files of {call.item.label} do not fit those of this machine:\n{problems}"
            if problems and (call.batch.is_awaited or result[0] != "value"):
                # Nobody may ask for the result, or it is another error.
                call.streams = (call.streams[0], call.streams[1] + os.fsencode(f"mesh: {failure}\n"))
            if any(call.streams):
                _unprinted[call] = None
            if drawn == "shared":
                warnings.warn(SHARED_GENERATOR)
            if drawn == "unknown" and is_of_thunk and call.memo is True and result[0] == "value":
                _warn_of_doubt(group.function)
            if problems and result[0] == "value":
                _settle(call, error=Error(failure))
            elif result[0] == "value":
                _settle(call, value=group.function.decode(result[1]))
            elif result[0] == "end":
                text = call.streams[1].decode(errors="replace")
                _settle(call, error=Error(f"{call.item.label}: {result[1]}\n{text}".strip()))
            else:
                _settle(call, error=group.function.error(result, call.item.label))
        except Exception as error:
            _settle(call, error=error)


def _settle(call: Call, value: Any = None, error: Optional[BaseException] = None) -> None:
    if call.future.cancelled() or call.future.done():
        return
    call.future.set_running_or_notify_cancel()
    if error is not None:
        call.future.set_exception(error)
    else:
        call.future.set_result(value)


def _exit_finally(status: int) -> None:
    """Sets the exit status from a handler of `atexit`, which cannot raise `SystemExit`. The other handlers still run."""
    import ctypes

    library = ctypes.CDLL(None)
    library.__cxa_atexit(library._exit, ctypes.c_void_p(status), None)


def _is_remembered(call: Call, outcome: Any) -> bool:
    """Returns whether an outcome may also answer a later call."""
    result, _, _, drawn = outcome
    return result[0] == "value" and bool(call.memo) and (not drawn or call.memo == "always")


def _warn_of(secret: str) -> None:
    warnings.warn(f"mesh runs calls only on this machine, because {with_advice(secret)}")


def _warn_of_doubt(function: TravelFunction) -> None:
    name = getattr(function.function, "__qualname__", "a function")
    warnings.warn(f'mesh does not reuse calls of {name}, which may use the clock or randomness; if not, pass cache="always"')


def _importable(missing: Iterable[str], function: TravelFunction) -> List[str]:
    """Returns those modules that a function looked for in vain, although this machine has them."""
    return [name for name in missing if name not in function.modules and function.can_provide(name)]


_engine: Optional[Engine] = None
_lock = threading.Lock()


def engine() -> Engine:
    """Returns the engine of this process."""
    global _engine
    with _lock:
        place = (_program.home(), _program.program())
        if _engine is None or _engine.pid != os.getpid() or _engine.home != place:
            _engine = Engine(place)
        return _engine


#: Calls whose output has not been printed yet, in the order of their ends.
_unprinted: Dict[Call, None] = {}
_printing = threading.RLock()


def print_streams(call: Call) -> None:
    """Prints what a call printed, once."""
    with _printing:
        if _unprinted.pop(call, call) is call:
            return
        for stream, content in zip((sys.stdout, sys.stderr), call.streams):
            if content:
                _write(stream, content)


def discard_streams(calls: Iterable[Call]) -> None:
    """Drops the output of calls whose results the program has refused. An executor still prints that of its calls."""
    for call in calls:
        if not call.batch.is_awaited:
            _unprinted.pop(call, None)


def print_rest(batch: Optional[Batch] = None) -> None:
    """Prints the output of the calls whose results nobody has taken: those of one batch, or all."""
    with _printing:
        for call in list(_unprinted):
            if batch in (None, call.batch):
                print_streams(call)


def _write(stream: Any, content: bytes) -> None:
    try:
        stream.write(content.decode())
    except UnicodeError:
        if hasattr(stream, "buffer"):
            stream.flush()
            stream.buffer.write(content)
        else:
            stream.write(content.decode(errors="backslashreplace"))
    stream.flush()
