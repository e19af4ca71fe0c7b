"""Calls that continue without this program: `mesh.submit`."""

from __future__ import annotations

import json
import math
import os
from typing import Any, Callable, Dict, Iterable, Optional, Sequence

from . import _program
from ._chunks import ChunkWriter
from ._disclosure import with_advice
from ._function import Item, Options, TravelFunction, travel
from ._notes import notes
from ._values import Error

#: Number of chunks of a job, unless the caller chooses their size. Nothing is known about the time of a call.
CHUNKS = 256


def submit(
    function: Callable[..., Any], *iterables: Iterable[Any], chunksize: Optional[int] = None, **options: Any
) -> Optional[str]:
    """Hands calls to the mesh as a job, which continues when this program ends or this machine is switched off.

    To get the results, call `mesh.map` with the same function, items and options, in this or in another program. It
    waits for the job. `chunksize` is the number of calls that share a process.

    Returns the id of the job for `mesh jobs` and `mesh cancel`, or `None` if all results are known. Raises `mesh.Error`
    if no node runs on this machine, or if the calls must not leave it.
    """
    if chunksize is not None and chunksize < 1:
        raise ValueError("chunksize must be at least 1")
    prepared, items = travel(function, Options.of(**options), [(arguments, {}) for arguments in zip(*iterables)])
    secret = prepared.secret or next((item.secret for item in items if item.secret), "")
    if secret or prepared.is_local:
        reason = with_advice(secret) if secret else "the calls are local"
        raise Error(f"a job leaves this machine, but {reason}. mesh.map runs them here")
    counts: Dict[Any, int] = {}
    items = [item.counted(counts, prepared.key) for item in items]
    unique = os.urandom(16).hex()
    if prepared.options.memo:
        keys = [item.key for item in items]
        known = {**notes().results(prepared.key, keys), **notes().results(of_jobs(prepared), keys)}
        items = [item for item in items if item.key not in known]
        # Until a program has taken its results, the same job again has the same thunks.
        unique = notes().remember(f"unique {prepared.key}", lambda: unique)
    if not items:
        return None
    size, writer = chunksize or math.ceil(len(items) / CHUNKS), ChunkWriter()
    chunks = [items[start : start + size] for start in range(0, len(items), size)]
    names = [_program.output_of(["thunk", "create", "-"], writer.line(prepared, chunk, unique)) for chunk in chunks]
    title = f"{getattr(function, '__qualname__', 'a Python function')}: {len(items)} calls"
    job = _program.output_of(["submit", "--title", title, *names])
    key = f"jobs {prepared.key}"
    notes().note(key, {**(notes().known(key) or {}), job: [[item.key.hex() for item in chunk] for chunk in chunks]})
    return job


def of_jobs(function: TravelFunction) -> str:
    """Returns the key under which results of jobs wait. Each is taken once, because it may depend on chance."""
    return f"job {function.key}"


def collect(function: TravelFunction, items: Sequence[Item]) -> None:
    """Waits for the jobs that have any of these calls, and records their results."""
    key = f"jobs {function.key}"
    jobs = notes().known(key) or {}
    for job, chunks in list(jobs.items()):
        if {item.key.hex() for item in items}.isdisjoint(item for chunk in chunks for item in chunk):
            continue
        done = _program.call(["attach", "--json", job])
        if done.returncode != _program.NOT_FOUND and not done.stdout:
            raise Error(done.stderr.decode(errors="replace").strip())
        for chunk, name in zip(chunks, json.loads(done.stdout or "[]")):
            if name:
                notes().note_results(of_jobs(function), name, map(bytes.fromhex, chunk))
        del jobs[job]
        notes().note(f"unique {function.key}", None)
        notes().note(key, jobs)
