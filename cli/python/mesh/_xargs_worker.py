"""Runs as a command of `mesh xargs`: calls one function with some items, on the files of the caller.

Standard input has the request of `_xargs`, and standard output receives the outcomes of `_worker`. They have no
effects, because mesh records those. The command may run on the caller's machine, outside of any sandbox.
"""

import sys

if __name__ == "__main__" and not getattr(sys.flags, "safe_path", False):
    # The modules of this package would hide others.
    del sys.path[0]

import binascii
import os
import pickle
import resource
from typing import Any

#: Verdicts of the probe, from the strongest.
VERDICTS = ("drawn", "clock", "unknown")

#: Reason why a call cannot run again with a seed of its own.
SHARED_AND_WRITTEN = "it writes files, and draws from a generator that other calls share; pass a seed with each item"


def on_event(event: str, arguments: tuple[Any, ...]) -> None:
    """Has a call that reads the state of the machine run on that of the caller, and never be reused."""
    if event == "open" and isinstance(arguments[0], (str, bytes, os.PathLike)):
        is_importing = sys.modules["mesh._proc"].is_importing
        top, _, name = os.fsdecode(arguments[0]).partition("/proc/")
        if name and not top and not name.startswith(("self", "thread-self", *"123456789")) and not is_importing():
            os.access("/proc/loadavg", os.F_OK)


def unnamed_file(name: str) -> int:
    """Opens a temporary file. conda's Python has no `memfd_create`."""
    # It imports `random`, which has to come after `Chance`.
    import tempfile

    with tempfile.TemporaryFile(prefix=name, dir=os.environ.get("TMPDIR") or "/tmp") as file:
        return os.dup(file.fileno())


def run(request: dict[str, Any]) -> None:
    """Runs the calls, and ends the process."""
    from mesh import _effects, _proc, _worker
    from mesh._chance import Chance
    from mesh._encoding import dumps

    chance = Chance()
    streams = _worker.Streams(unnamed_file)
    _proc.provide()
    function = _worker.Function(chance, lambda *name: request["files"][name], request["aside"])

    def end(status: int, results: Any) -> None:
        with os.fdopen(streams.stdout, "wb") as target:
            target.write(_worker.OUTCOMES + dumps(results))
        os._exit(status)

    try:
        function.load(request["function"], request["modules"])
    except BaseException as error:
        end(_worker.NOT_LOADED, function.chain(error))
    files = function.prepare_calls(streams, _effects.OpenFiles)

    def call(item: Any, seeds_shared: bool) -> Any:
        for hook in (files.on_event, chance.on_event, on_event):
            sys.addaudithook(hook)
        result, drawn = function.call(item, seeds_shared)
        files.flush()
        return result, drawn, files.has_written

    def outcome(item: Any, seeds_shared: bool = False) -> Any:
        status = streams.fork(lambda: call(item, seeds_shared))
        *printed, content = streams.take()
        files.rewind(only_inputs=True)
        if status or not content:
            return _worker.ended(status), tuple(printed), [], ""
        result, drawn, has_written = pickle.loads(content)
        if drawn == "shared" and not seeds_shared:
            return (("end", SHARED_AND_WRITTEN), tuple(printed), [], "") if has_written else outcome(item, True)
        return result, tuple(printed), [], "shared" if seeds_shared else drawn

    outcomes = list(map(outcome, request["items"]))
    # The probe of the command does not see the processes of the calls.
    verdicts = {it[3].replace("shared", "drawn") for it in outcomes}
    os.access("/.mesh/chance/" + next((it for it in VERDICTS if it in verdicts), "none"), os.F_OK)
    end(0 if all(it[0][0] == "value" for it in outcomes) else _worker.RAISED, outcomes)


def main() -> None:
    """Reads the request, and takes on the surroundings of its caller."""
    request = pickle.loads(binascii.a2b_base64(sys.stdin.buffer.read()))
    sys.path[:] = request["path"]
    os.environ.update(request["variables"])
    if request["memory"]:
        resource.setrlimit(resource.RLIMIT_DATA, (int(request["memory"]),) * 2)
    run(request)


if __name__ == "__main__":
    # The definitions of the caller's program become part of this module, and must not replace those above.
    sys.modules["mesh_command"], sys.modules["__main__"] = sys.modules["__main__"], type(sys)("__main__")
    main()
