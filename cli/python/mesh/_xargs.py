"""Runs calls that need the files of this machine, as commands of `mesh xargs`.

That decides what a member may read and change, fetches the files on demand, and reuses results whose inputs are
unchanged. Each chunk of calls is one block of its standard input.
"""

from __future__ import annotations

import base64
import contextlib
import hashlib
import math
import os
import pickle
import queue
import re
import subprocess
import sys
import tempfile
import threading
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Any, NamedTuple

from . import _program, _sources, _worker
from ._encoding import dumps
from ._function import Options, TravelFunction
from ._notes import notes

if TYPE_CHECKING:
    from ._engine import Call

#: Number of chunks of a map for each slot. Each starts Python anew.
CHUNKS_PER_SLOT = 4

#: Size of the items at which a chunk ends, in bytes.
CHUNK_BYTES = 8 << 20

#: Line of the job log: the number of a command, its seconds, its exit status and its signal.
LOGGED = re.compile(r"(\d+)\t[^\t]*\t[\d.]+\t *([\d.]+)\t0\t0\t(\d+)\t(\d+)\t")


class Origin(NamedTuple):
    """The state of the program when it started some calls."""

    directory: str
    variables: tuple[tuple[str, str], ...]
    path: tuple[str, ...]

    @classmethod
    def now(cls) -> Origin:
        """Returns the current state."""
        return cls(os.getcwd(), tuple(_program.variables().items()), tuple(map(str, sys.path)))


class End(NamedTuple):
    """The end of one command."""

    number: int
    status: int
    seconds: float
    #: The outcomes of its calls, or the exception of a function that was not loaded. `None` after a crash.
    results: Any
    reason: str


def earlier_chunks(function: TravelFunction, calls: Sequence[Call]) -> list[list[Call]]:
    """Returns those calls that were commands before, in the same chunks, because mesh reuses only equal commands."""
    places = notes().results(f"commands {function.key}", [call.item.key for call in calls if call.memo])
    chunks: dict[Any, list[Call]] = {}
    for call in sorted((it for it in calls if it.item.key in places), key=lambda it: places[it.item.key]):
        chunks.setdefault((places[call.item.key][0], id(call.origin)), []).append(call)
    return list(chunks.values())


def new_chunks(function: TravelFunction, calls: Sequence[Call], slots: int) -> list[list[Call]]:
    """Divides calls of one origin into chunks, and remembers these."""
    # A command has one time limit, and its calls cannot run again one by one once they have changed files.
    most = 1 if function.options.timeout else math.ceil(len(calls) / (CHUNKS_PER_SLOT * slots))
    chunks: list[list[Call]] = []
    size = CHUNK_BYTES
    for call in calls:
        if size >= CHUNK_BYTES or len(chunks[-1]) >= most:
            chunks.append([])
            size = 0
        chunks[-1].append(call)
        size += len(dumps(call.item.node))
    for keys in ([call.item.key for call in chunk] for chunk in chunks if chunk[0].memo):
        notes().note_results(f"commands {function.key}", hashlib.sha256(b"".join(keys)).hexdigest(), keys)
        _sources.note(function.function)
    return chunks


def _request(function: TravelFunction, calls: Sequence[Call]) -> bytes:
    items = [call.item for call in calls]
    request = {
        "path": calls[0].origin.path,
        "variables": {"OMP_NUM_THREADS": "1", **dict(function.options.variables)},
        "memory": function.options.memory,
        "function": function.content,
        "aside": function.aside if function.has_aside else None,
        "files": {name: path for it in (function.files, *(it.files for it in items)) for name, path in it.items()},
        "modules": sorted({name for item in items for name in item.modules}),
        "items": [item.node for item in items],
        # With these, chunks of equal items are different commands.
        "occurrences": [item.occurrence for item in items],
        "forgotten": _sources.forgotten(function.function),
    }
    return base64.b64encode(dumps(request)) + b"\n"


def flags_of(options: Options, is_local: bool) -> tuple[str, ...]:
    """Returns the flags of `mesh xargs` for the options of a function."""
    flags = {
        "--no-cache": not options.memo,
        "--repeatable": options.memo == "always",
        "--local": is_local,
        f"--timeout={options.timeout}": options.timeout,
    }
    return tuple(flag for flag, is_set in flags.items() if is_set)


class Xargs:
    """A running `mesh xargs`, and the chunks that it has not finished."""

    def __init__(self, program: str, origin: Origin, flags: Sequence[str], emit: Callable[[Any], None]) -> None:
        """Starts it. `emit` receives the events "command" and "xargs_end" of the engine."""
        self.chunks: dict[int, tuple[TravelFunction, list[Call]]] = {}
        #: The end of its standard error.
        self.messages = ""
        self._count = 0
        self._unwritten: queue.SimpleQueue[tuple[TravelFunction, list[Call]] | None] = queue.SimpleQueue()
        self._results = tempfile.TemporaryDirectory(prefix="python-", dir=_program.home())
        variables = dict(origin.variables)
        if "--local" in flags:
            variables.pop("MESH_REMOTE_ONLY", None)
        words = [os.path.abspath(program), "xargs", "--pipe", "-N1", "--unordered", *flags]
        words += ["--joblog=/dev/stderr", f"--results={os.path.abspath(self._results.name)}"]
        words += ["--env=PYTHONHASHSEED=0", "--env=MESH_PYTHON_CALLS=1"]
        words += [sys.executable, *["-O"] * sys.flags.optimize, "-B", str(Path(__file__).with_name("_xargs_worker.py"))]
        self.process = _program.start(
            words, cwd=origin.directory, env=variables, stdout=subprocess.DEVNULL, stderr=subprocess.PIPE
        )
        threading.Thread(target=self._write, name="mesh-commands", daemon=True).start()
        self._reader = threading.Thread(target=self._read, args=(emit,), name="mesh-results", daemon=True)
        self._reader.start()

    def send(self, function: TravelFunction, calls: list[Call]) -> None:
        """Queues a chunk."""
        self._count += 1
        self.chunks[self._count] = (function, calls)
        self._unwritten.put((function, calls))

    def close(self) -> None:
        """Ends the process, and the commands that it has not finished."""
        self._unwritten.put(None)
        if self.chunks:
            self.chunks.clear()
            self.process.terminate()

    def reasons(self, seconds: float) -> list[str]:
        """Waits for the end of the process, and returns why commands could not run on other members."""
        self._reader.join(seconds)
        return re.findall(r"had to run here: (.+)", self.messages)

    def _write(self) -> None:
        assert self.process.stdin is not None
        # The reader notices the end of the process.
        with contextlib.suppress(BrokenPipeError), self.process.stdin as pipe:
            while chunk := self._unwritten.get():
                pipe.write(_request(*chunk))
                pipe.flush()

    def _read(self, emit: Callable[[Any], None]) -> None:
        assert self.process.stderr is not None
        try:
            with self._results, self.process.stderr as lines:
                for line in map(os.fsdecode, lines):
                    if logged := LOGGED.match(line):
                        emit(("command", self, self._end(logged)))
                    elif not line.startswith("Seq\t"):
                        self.messages = (self.messages + line)[-4000:]
            self.process.wait()
        finally:
            emit(("xargs_end", self))

    def _end(self, logged: re.Match[str]) -> End:
        number, status, signal = map(int, logged.group(1, 3, 4))
        output, errors = (_take(Path(self._results.name, "1", str(number), it)) for it in ("stdout", "stderr"))
        reason = _worker.ended(signal or status << 8)[1]
        # Python may print before the worker starts.
        _, is_marked, content = output.partition(_worker.OUTCOMES)
        is_complete = is_marked and not signal and status in (0, _worker.RAISED, _worker.NOT_LOADED)
        text = f"{reason}\n{errors.decode(errors='replace')}".strip()
        return End(number, status, float(logged[2]), pickle.loads(content) if is_complete else None, text)


def _take(file: Path) -> bytes:
    # A command that has not started has no output.
    content = file.read_bytes() if file.exists() else b""
    file.unlink(missing_ok=True)
    return content
