"""Runs in the sandbox: calls one function with some items, and writes the results.

The function and its modules are loaded once. Each call then has a process of its own, forked from that state, and finds
the same files. No call can therefore see what another one changed.

Unless the run is unique, the results must depend on the function and the items alone, so that members can verify and
reuse them. They contain no times and no paths of the machine. After a unique run, the process may stay for the next chunk.

The outcome of a call consists of its result, what it printed, its effects on files, and how it depends on chance: a
verdict of the probe, or the command lines of the programs that it has started.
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

from mesh import _effects, _lookups, _proc, _stand_in, _variables, _warm
from mesh._chance import Chance, has_unwatched_code
from mesh._effects import MODULES, ROOT
from mesh._encoding import DELETED, Decoder, Encoder, Policy, dumps, reconciled
from mesh._values import Error, File

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Any, Callable, Dict, List, Optional, Tuple, TypeVar

    AnyFiles = TypeVar("AnyFiles", bound=_effects.OpenFiles)

#: The program of a thunk. Each import would otherwise search the working directory, and the engine inspects each search.
START = "import sys; del sys.path[0]; from mesh._worker import main; main()"

FUNCTION, ITEMS, RESULT = f"{ROOT}/function", f"{_warm.RUN}/items", f"{ROOT}/out/result"
SITE, FILES = f"{ROOT}/site", f"{ROOT}/files"

#: Exit status of a run in which a call did not return a value. The results are on standard output, because mesh keeps
#: no outputs of a failed run.
RAISED = 3
#: Exit status of a run in which the function could not be loaded, with the exception on standard output; or in which
#: the lookups of a call are unknown.
NOT_LOADED = 4
#: File with a random number, which makes a run unlike all others. Only such a run returns results that depend on chance.
#: It succeeds whatever its calls do, so that a job keeps their results.
UNIQUE = f"{_warm.RUN}/unique"
#: File with the values of modules that do not travel. It exists only in runs on the machine of the caller.
ASIDE = f"{ROOT}/aside"

#: File that says that the caller has declared all results reusable.
DECLARED = f"{ROOT}/declared"
#: Directory of large parts of items, which several calls may share.
PARTS = f"{_warm.RUN}/parts"
#: Beginning of the name of a missing variable among those of missing modules.
VARIABLE = "$"

#: Size of results up to which standard output is certain to have space for them, in bytes.
STDOUT_BYTES = 15 << 20

#: Precedes the outcomes in the output of `_xargs_worker`.
OUTCOMES = b"\0mesh: outcomes\0"

#: Outcome of a call that has to be repeated in a unique run.
AGAIN = (("again",), (b"", b""), [], "")


class MissingModules:
    """Records which modules were looked for in vain."""

    def __init__(self) -> None:
        self.names: Dict[str, None] = {}

    def find_spec(self, name: str, path: Any = None, target: Any = None) -> None:
        if path is None:
            self.names[name] = None


def unnamed_file(name: str) -> int:
    """Opens a file of the sandbox that no call can find."""
    file = os.open(f"/tmp/{name}", os.O_RDWR | os.O_CREAT | os.O_APPEND, 0o600)
    os.unlink(f"/tmp/{name}")
    return file


class Streams:
    """Separates what each call prints, also from other processes that it starts, and its result."""

    def __init__(self, create: Callable[[str], int]) -> None:
        self.stdout = os.dup(1)
        self.files = []
        for number in (1, 2, None):
            file = create(f".mesh-stream-{number}")
            if number is not None:
                os.dup2(file, number)
            self.files.append(file)

    def fork(self, call: Callable[[], Any]) -> int:
        """Runs a call in its own process, which writes the result. Returns the status of that process."""
        child = os.fork()
        if child:
            return os.waitpid(child, 0)[1]
        try:
            rest = memoryview(dumps(call()))
            while rest:
                rest = rest[os.write(self.files[2], rest) :]
            os._exit(0)
        except BaseException as error:
            sys.excepthook(type(error), error, error.__traceback__)
        finally:
            os._exit(1)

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
                os.lseek(file, 0, os.SEEK_SET)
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


def ended(status: int) -> Tuple[str, str]:
    """Returns the result of a call whose process has ended without one."""
    if os.WIFSIGNALED(status):
        return ("end", f"signal {os.WTERMSIG(status)} ended its process")
    return ("end", f"its process exited with status {os.WEXITSTATUS(status)}, without a result")


class Function:
    """The function of a chunk."""

    def __init__(self, chance: Chance, path_of: Callable[[str, str], str], aside: Optional[bytes]) -> None:
        """`path_of` finds a `mesh.File`. `aside` has the values of modules that do not leave the caller's machine."""
        self.chance, self.aside = chance, aside
        self.file = lambda *names: File(path_of(*names))
        #: Numbers of those values for which the modules have stand-ins.
        self.stand_ins: List[int] = []
        self.decoder = Decoder(file=self.file, aside=self._aside)

    def _aside(self, number: int) -> Any:
        if self.aside is not None:
            return Decoder(file=self.file).decode(pickle.loads(self.aside)[number])
        self.stand_ins.append(number)
        return _stand_in.MeshStandIn(number)

    def load(self, content: bytes, modules: List[str]) -> None:
        """Applies the caller's changes to its modules and its settings, decodes the function, and imports what items need."""
        for module in ("mesh._calls", "mesh._commands"):
            sys.modules[module] = refusing(module)
        decoder, (changes, rest, settings) = self.decoder, pickle.loads(content)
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
        first, self.function, *_ = decoder.decode(rest)
        for item in decoder.objects:
            # There pickle looks for it, and so `multiprocessing` does.
            if isinstance(item, (type, types.FunctionType)) and item.__module__ == "__main__":
                setattr(sys.modules["__main__"], item.__qualname__, item)
        preload([*first, *((name, ()) for name in modules)])
        for module, path, arguments, named in settings:
            setter: Any = importlib.import_module(module)
            for part in path.split("."):
                setter = getattr(setter, part)
            setter(*arguments, **named)

    def prepare_calls(self, streams: Streams, kind: Callable[[List[Any]], AnyFiles]) -> AnyFiles:
        """Prepares the loaded process for its copies, and returns its files as that `kind`."""
        objects = gc.get_objects()
        self.chance.find_shared(objects)
        files = kind(objects)
        del objects
        streams.take()
        # The collector would write to memory that the processes share.
        gc.freeze()
        return files

    def chain(self, error: BaseException) -> List[Any]:
        """Describes an exception of the function."""
        return chain(error, {id(code): number for number, code in enumerate(self.decoder.codes)})

    def call(self, item: Any, seeds_shared: bool) -> Tuple[Any, Any]:
        """Returns the description of the result of a call, and how it depends on chance."""
        own, known = os.getpid(), self.decoder.objects
        try:
            arguments, named = Decoder(known=known, file=self.file).decode(item)
            self.chance.begin(seeds_shared)
            value = self.function(*arguments, **named)
            result: Any = ("value", dumps(Encoder(Policy(), known=known).encode(value)))
        except BaseException as error:
            try:
                content = dumps(Encoder(Policy(), known=known).encode(error))
            except Exception:
                content = dumps(None)
            result = ("error", content, self.chain(error))
        if os.getpid() != own:
            os._exit(0)
        return result, self.chance.end()


def main() -> None:
    """Runs the items, and ends the process."""
    shares_processes = has_neighbours()
    streams, engine, log = Streams(unnamed_file), _warm.Engine(), _lookups.Log.open()
    missing = MissingModules()
    chance, is_unique = Chance(), os.path.exists(UNIQUE)
    is_declared = os.path.exists(DECLARED)
    _variables.watch(lambda name: missing.names.setdefault(VARIABLE + name))
    os.mkdir(_effects.HOME)
    os.mkdir(_effects.WORK)
    os.chdir(_effects.WORK)
    sites = sorted(os.listdir(SITE)) if os.path.isdir(SITE) else []
    sys.path[:] = [MODULES, *sys.path, *(f"{SITE}/{name}" for name in sites)]
    sys.meta_path.append(missing)
    if len(sites) > 1:
        _proc.provide()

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
    aside = engine.read(ASIDE) if os.path.exists(ASIDE) else None
    function = Function(chance, lambda *names: os.path.join(FILES, *names), aside)
    stand_ins = function.stand_ins

    def needing(numbers: List[int]) -> Any:
        """Returns the outcome of a call that needs one of these values, which have stayed with the caller."""
        return (("aside", sorted(set(numbers))), (b"", b""), [], "")

    def lookups() -> _lookups.Records:
        """Returns the records of the engine. Ends the run if they are incomplete."""
        records = log.read() if log else None
        if records is None or any(kind == _lookups.UNKNOWN for kind, _ in records):
            end(NOT_LOADED, [])
        return records or []

    with open(FUNCTION, "rb") as source:
        content = source.read()
    watch = _lookups.Watch()
    watch.accesses = loading = _lookups.Accesses({"repeated": os.environ.pop(_lookups.COMPLETE).split()})
    if log:
        log.clear()
    try:
        function.load(content, modules)
    except BaseException as error:
        if stand_ins:
            end(0, [needing(_stand_in.used or stand_ins)] * len(items))
        end(NOT_LOADED, function.chain(error))
    del content
    watch.accesses = None
    if not (is_unique or is_declared) and has_unwatched_code():
        end(0, [AGAIN] * len(items))
    if loading.has_library or has_unwatched_code():
        loading.add_records(lookups())
    if len(sites) > 1:
        # Packages may have extension modules, whose buffers only the C library can flush.
        preload([("ctypes", ())])

    def call(item: Any, seeds_shared: bool) -> Any:
        """Runs a call, and returns what only its process knows about it."""
        engine.close()

        def on_event(event: str, arguments: Tuple[Any, ...]) -> None:
            files.on_event(event, arguments)
            chance.on_event(event, arguments)

        os.chdir(files.directory)
        sys.addaudithook(on_event)
        watch.accesses = accesses = _lookups.Accesses()
        result, drawn = function.call(item, seeds_shared)
        # Nobody watches the programs in this sandbox, so the caller judges their command lines.
        drawn = drawn or tuple(dict.fromkeys(chance.started)) or ""
        watch.accesses = None
        files.flush()
        # Functions of C that reject a stand-in only name its type.
        is_rejected = result[0] == "error" and _stand_in.MeshStandIn.__name__ in repr(result[2])
        needed = _stand_in.used or (stand_ins if is_rejected else [])
        accesses.has_escaped |= bool(drawn) and has_unwatched_code()
        report = (result, vars(accesses), drawn, needed)
        return sorted(missing.names), "cloudpickle" in sys.modules, report

    def run(item: Any, seeds_shared: bool) -> Any:
        """Returns the outcome of a call."""
        if log:
            log.clear()
        status = streams.fork(lambda: call(item, seeds_shared))
        if log:
            log.note_end()
        # First ends processes that could still print.
        end_others(shares_processes)
        *printed, content = streams.take()
        state, drawn, needed = None, "", []
        if status == 0 and content:
            names, needs_cloudpickle, (result, state, drawn, needed) = pickle.loads(content)
            missing.names.update(dict.fromkeys(names))
        else:
            result = ended(status)
        accesses, has_failed = _lookups.Accesses(state), result[0] != "value"
        if log or accesses.has_escaped or accesses.has_library:
            accesses.add_records(lookups())
        effects = files.take(*accesses.end(loading, has_failed))
        if state and needs_cloudpickle:
            # Otherwise, each call would import it for its result.
            preload([("cloudpickle", ("cloudpickle",))])
        if needed:
            return needing(needed)
        # The files of a process that died may be incomplete.
        effects = [it for it in effects if result[0] != "end" or it[0] in ("sought", "listed", "missed")]
        return (result, tuple(printed), effects, "shared" if seeds_shared else drawn)

    end_others(shares_processes)
    files = function.prepare_calls(streams, _effects.LoadedFiles)

    def run_all(items: List[Any]) -> List[Any]:
        """Returns the outcomes of a chunk."""
        results: List[Any] = []
        seeds_shared = False
        for item in items:
            outcome = run(item, seeds_shared)
            has_chance = outcome[3] in ("shared", "drawn", "clock") or (outcome[3] and not is_declared)
            # The name of a temporary file may differ between workers, which must agree on other runs.
            if not is_unique and (has_chance or any(effect[0] == "gone" for effect in outcome[2])):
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
