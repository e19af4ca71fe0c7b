"""Runs in the sandbox: calls one function with some items, and writes the results.

The function and its modules are loaded once. Each call then has a process of its own, forked from that state, and finds
the same files. No call can therefore see what another one changed.

Unless the run is unique, the results must depend on the function and the items alone, so that members can verify and
reuse them. They contain no times and no paths of the machine. After a unique run, the process may stay for the next chunk.

The outcome of a call consists of its result, what it printed, its effects on files, and how it depends on chance.
"""

from __future__ import annotations

import sys

if "functools" not in sys.modules:
    # `_pickle` only takes `partial` from it. The whole module and its imports would be a quarter of each start.
    sys.modules["functools"] = __import__("_functools")
    __import__("_pickle")
    del sys.modules["functools"]

import _pickle as pickle
import gc
import importlib
import io
import os
import types
from _signal import SIGKILL  # `signal` would import `enum` for each chunk.

from mesh import _effects, _stand_in, _variables, _warm
from mesh._chance import Chance, has_unwatched_code

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Any, Callable, Dict, List, Optional, Tuple

#: Directory of everything that a call needs.
ROOT = "/mesh"
FUNCTION, ITEMS, RESULT = f"{ROOT}/function", f"{_warm.RUN}/items", f"{ROOT}/out/result"
MODULES, SITE, FILES = f"{ROOT}/modules", f"{ROOT}/site", f"{ROOT}/files"

#: Exit status of a run in which a call did not return a value. The results are on standard output, because mesh keeps
#: no outputs of a failed run.
RAISED = 3
#: Exit status of a run in which the function could not be loaded. The exception is on standard output.
NOT_LOADED = 4
#: File with a random number, which makes a run unlike all others. Only such a run returns results that depend on chance.
#: It succeeds whatever its calls do, so that a job keeps their results.
UNIQUE = f"{_warm.RUN}/unique"
#: File with the values of modules that do not travel. It exists only in runs on the machine of the caller.
ASIDE = f"{ROOT}/aside"

#: File that says that the caller needs no evidence for the reuse of results.
DECLARED = f"{ROOT}/declared"
#: Directory of large parts of items, which several calls may share.
PARTS = f"{_warm.RUN}/parts"
#: Beginning of the name of a missing variable among those of missing modules.
VARIABLE = "$"

#: Size of results up to which standard output is certain to have space for them, in bytes.
STDOUT_BYTES = 15 << 20

#: Outcome of a call that has to be repeated in a unique run.
AGAIN = (("again",), (b"", b""), [], "")


class MissingModules:
    """Records which modules were looked for in vain."""

    def __init__(self) -> None:
        self.names: Dict[str, None] = {}

    def find_spec(self, name: str, path: Any = None, target: Any = None) -> None:
        if path is None:
            self.names[name] = None


class Streams:
    """Separates what each call prints, also from other processes that it starts, and its result."""

    def __init__(self) -> None:
        self.stdout = os.dup(1)
        self.files = []
        for number in (1, 2, None):
            path = f"/tmp/.mesh-stream-{number}"
            file = os.open(path, os.O_RDWR | os.O_CREAT | os.O_APPEND, 0o600)
            os.unlink(path)
            if number is not None:
                os.dup2(file, number)
            self.files.append(file)

    def write_result(self, content: bytes) -> None:
        """Writes the result of the call."""
        rest = memoryview(content)
        while rest:
            rest = rest[os.write(self.files[2], rest) :]

    def take(self) -> Tuple[bytes, bytes, bytes]:
        """Returns what was written since the last call: standard output, standard error and the result."""
        _effects.flush([sys.stdout, sys.stderr])
        taken = []
        for file in self.files:
            parts, size = [], 0
            # One call reads at most 2 GiB.
            while part := os.pread(file, 1 << 30, size):
                parts.append(part)
                size += len(part)
            taken.append(b"".join(parts))
            if size:
                os.ftruncate(file, 0)
        return taken[0], taken[1], taken[2]


class Items(pickle.Unpickler):
    """Reads the items of a chunk, whose large parts are files of their own."""

    def __init__(self, engine: _warm.Engine) -> None:
        super().__init__(io.BytesIO(engine.read(ITEMS)))
        self.engine = engine

    def persistent_load(self, name: str) -> bytes:
        return self.engine.read(f"{PARTS}/{name}")


def has_neighbours() -> bool:
    """Returns true if other processes are visible, as in a container. kill(2) counts them, although it reaches none."""
    try:
        os.kill(-1, 0)
    except ProcessLookupError:
        return False
    return True


def end_others(is_shared: bool) -> None:
    """Ends all processes of the sandbox except its init and this one."""
    while True:
        try:
            os.kill(-1, SIGKILL)
        except ProcessLookupError:
            # They are gone, and not only about to end.
            return
        try:
            os.waitpid(-1, os.WNOHANG)
        except ChildProcessError:
            if is_shared:
                return
            # The init waits for them.
            os.sched_yield()


def refusing(module: str) -> types.ModuleType:
    """Returns a module in place of one that starts calls. Programs can import its functions, but not call them."""
    from mesh._values import Error

    def find(name: str) -> Any:
        if name.startswith("_"):
            raise AttributeError(name)

        def refuse(*_: Any, **__: Any) -> None:
            text = f"a function that runs on the mesh cannot call mesh.{name}"
            raise Error(f"{text}; let it return a call of a @mesh.thunk function, and pass that to mesh.force")

        return refuse

    replacement = types.ModuleType(module)
    replacement.__getattr__ = find  # type: ignore[method-assign]
    return replacement


def frames(error: BaseException, codes: Dict[int, int]) -> List[Tuple[Any, ...]]:
    """Describes the frames of a traceback: for code that travelled by value, its number and the instruction."""
    described: List[Tuple[Any, ...]] = []
    current = error.__traceback__
    while current is not None:
        code = current.tb_frame.f_code
        number = codes.get(id(code))
        if number is not None:
            described.append((number, current.tb_lasti, code.co_name))
        elif not code.co_filename.startswith((os.path.dirname(__file__), "<frozen importlib")):
            described.append((code.co_filename, current.tb_lineno, code.co_name))
        current = current.tb_next
    return described


def chain(error: Optional[BaseException], codes: Dict[int, int]) -> List[Any]:
    """Describes an exception and those that caused it, first cause first."""
    import traceback

    described: List[Any] = []
    seen = set()
    link = ""
    while error is not None and id(error) not in seen:
        seen.add(id(error))
        text = "".join(traceback.format_exception_only(type(error), error))
        described.append((frames(error, codes), text, link))
        if error.__cause__ is not None:
            error, link = error.__cause__, "cause"
        elif error.__context__ is not None and not error.__suppress_context__:
            error, link = error.__context__, "context"
        else:
            error = None
    return described[::-1]


def preload(modules: List[Tuple[str, Tuple[str, ...]]]) -> None:
    """Imports modules with which each call would begin, as `from module import names`."""
    for name, parts in modules:
        try:
            __import__(name, None, None, parts)
        except BaseException:
            # The call raises it too, and may handle it.
            continue


def main() -> None:
    """Runs the items, and ends the process."""
    shares_processes = has_neighbours()
    streams, engine = Streams(), _warm.Engine()
    missing = MissingModules()
    chance, is_unique = Chance(), os.path.exists(UNIQUE)
    is_declared = os.path.exists(DECLARED)
    _variables.watch(lambda name: missing.names.setdefault(VARIABLE + name))
    os.mkdir(_effects.HOME)
    os.mkdir(_effects.WORK)
    os.chdir(_effects.WORK)
    sites = sorted(os.listdir(SITE)) if os.path.isdir(SITE) else []
    sys.path[:] = [MODULES, *sys.path[1:], *(f"{SITE}/{name}" for name in sites)]
    sys.meta_path.append(missing)
    # As functions from __main__ do not belong to this program.
    from mesh import _values
    from mesh._encoding import DELETED, Decoder, Encoder, Policy, dumps, reconciled

    for module in ("mesh._calls", "mesh._commands"):
        sys.modules[module] = refusing(module)

    def file(name: str, file_name: str) -> Any:
        return _values.File(f"{FILES}/{name}/{file_name}")

    def end(status: int, results: Any) -> None:
        output = dumps((sorted(missing.names), results))
        if status == RAISED and len(output) > STDOUT_BYTES:
            end(0, [AGAIN] * len(results))
        if status == 0:
            with open(RESULT, "wb") as target:
                target.write(output)
        else:
            with os.fdopen(streams.stdout, "wb") as target:
                target.write(output)
        # Threads and handlers of modules have no part in the result.
        os._exit(status)

    modules, items, _occurrences = Items(engine).load()
    stand_ins: List[int] = []

    def aside(number: int) -> Any:
        if os.path.exists(ASIDE):
            with open(ASIDE, "rb") as source:
                return Decoder(file=file).decode(pickle.load(source)[number])
        stand_ins.append(number)
        return _stand_in.MeshStandIn(number)

    def needing(numbers: List[int]) -> Any:
        """Returns the outcome of a call that needs one of these values, which have stayed with the caller."""
        return (("aside", sorted(set(numbers))), (b"", b""), [], "")

    decoder = Decoder(file=file, aside=aside)
    try:
        with open(FUNCTION, "rb") as source:
            changes, rest = pickle.load(source)
        changes = decoder.decode(changes)
        copies = set(map(id, decoder.objects))
        for path, value in changes:
            module, _, names = path.partition(":")
            *above, name = names.split(".")
            place = importlib.import_module(module)
            for part in above:
                place = getattr(place, part)
            if type(value) is str and value == DELETED:
                if name in vars(place):
                    delattr(place, name)
                continue
            old = getattr(place, name) if isinstance(place, types.FunctionType) else vars(place).get(name, place)
            uses = len(_stand_in.used)
            value = reconciled(value, old, copies)
            # Its comparisons are no use by the program.
            del _stand_in.used[uses:]
            if value is not old:
                setattr(place, name, value)
        first, function, *_ = decoder.decode(rest)
        for item in decoder.objects:
            # There pickle looks for it, and so `multiprocessing` does.
            if isinstance(item, (type, types.FunctionType)) and item.__module__ == "__main__":
                setattr(sys.modules["__main__"], item.__qualname__, item)
    except BaseException as error:
        if stand_ins:
            end(0, [needing(_stand_in.used or stand_ins)] * len(items))
        end(NOT_LOADED, chain(error, {id(code): number for number, code in enumerate(decoder.codes)}))
    preload([*first, *((name, ()) for name in modules)])
    if len(sites) > 1:
        # Packages may have extension modules, whose buffers only the C library can flush.
        preload([("ctypes", ())])
    codes = {id(code): number for number, code in enumerate(decoder.codes)}

    def call(item: Any, seeds_shared: bool) -> Any:
        """Returns the description of the result of a call."""
        try:
            arguments, named = Decoder(known=decoder.objects, file=file).decode(item)
            chance.begin(seeds_shared)
            value = function(*arguments, **named)
            return ("value", dumps(Encoder(Policy(), known=decoder.objects).encode(value)))
        except BaseException as error:
            try:
                content = dumps(Encoder(Policy(), known=decoder.objects).encode(error))
            except Exception:
                content = dumps(None)
            return ("error", content, chain(error, codes))

    def call_and_report(item: Any, seeds_shared: bool) -> None:
        """Runs a call in its own process, and writes what only this process knows about it."""
        own, accesses = os.getpid(), _effects.Accesses()

        def on_event(event: str, arguments: Tuple[Any, ...]) -> None:
            accesses.on_event(event, arguments)
            chance.on_event(event, arguments)

        os.chdir(files.directory)
        accesses.watch_lookups()
        sys.addaudithook(on_event)
        result = call(item, seeds_shared)
        if os.getpid() != own:
            return
        drawn = chance.end() or ("unknown" if chance.has_started_program else "")
        files.flush(accesses)
        # Functions of C that reject a stand-in only name its type.
        is_rejected = result[0] == "error" and _stand_in.MeshStandIn.__name__ in repr(result[2])
        needed = _stand_in.used or (stand_ins if is_rejected else [])
        report = (result, accesses.uses, (list(accesses.missed), list(accesses.patterns)), drawn, needed)
        streams.write_result(dumps((sorted(missing.names), "cloudpickle" in sys.modules, report)))

    def run(item: Any, seeds_shared: bool) -> Any:
        """Returns the outcome of a call."""
        child = os.fork()
        if child == 0:
            try:
                engine.close()
                call_and_report(item, seeds_shared)
            except BaseException as error:
                sys.excepthook(type(error), error, error.__traceback__)
                os._exit(1)
            os._exit(0)
        status = os.waitpid(child, 0)[1]
        # First ends processes that could still print.
        end_others(shares_processes)
        *printed, content = streams.take()
        uses, missed, drawn, needed = {}, ([], []), "", []
        if status == 0 and content:
            names, needs_cloudpickle, (result, uses, missed, drawn, needed) = pickle.loads(content)
            if needs_cloudpickle:
                # Otherwise, each call would import it for its result.
                preload([("cloudpickle", ("cloudpickle",))])
            missing.names.update(dict.fromkeys(names))
        elif os.WIFSIGNALED(status):
            result = ("end", f"signal {os.WTERMSIG(status)} ended its process")
        else:
            result = ("end", f"its process exited with status {os.WEXITSTATUS(status)}, without a result")
        effects = files.take(uses, *missed)
        if needed:
            return needing(needed)
        # The files of a process that died may be incomplete.
        return (result, tuple(printed), [] if result[0] == "end" else effects, "shared" if seeds_shared else drawn)

    if not (is_unique or is_declared) and has_unwatched_code():
        end(0, [AGAIN] * len(items))
    end_others(shares_processes)
    objects = gc.get_objects()
    chance.find_shared(objects)
    files = _effects.LoadedFiles(objects)
    del objects
    streams.take()
    # The collector would write to memory that the processes share.
    gc.freeze()

    def run_all(items: List[Any]) -> List[Any]:
        """Returns the outcomes of a chunk."""
        results: List[Any] = []
        seeds_shared = False
        for item in items:
            outcome = run(item, seeds_shared)
            if outcome[3] and not is_unique and not (is_declared and outcome[3] == "unknown"):
                return results + [AGAIN] * (len(items) - len(results))
            if outcome[3] == "shared" and not seeds_shared:
                # Only now, because a call may also copy a generator, and rely on its seed.
                seeds_shared = True
                outcome = run(item, seeds_shared)
            results.append(outcome)
        return results

    missed_by_loading = dict(missing.names)
    results = run_all(items)
    while engine.pipes and engine.exchange(dumps((sorted(missing.names), results))):
        missing.names = dict(missed_by_loading)
        results = run_all(Items(engine).load()[1])
    has_raised = any(outcome[0][0] in ("error", "end") for outcome in results)
    end(RAISED if has_raised and not is_unique else 0, results)


if __name__ == "__main__":
    main()
