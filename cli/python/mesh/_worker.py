"""Runs in the sandbox: calls one function with some items, and writes the results.

The function and its modules are loaded once. Each call then has a process of its own, forked from that state, and finds
the same files. No call can therefore see what another one changed.

The results must depend on the function and the items alone, so that members can verify each other. They contain no
times and no paths of the machine.
"""

from __future__ import annotations

import _pickle as pickle
import gc
import importlib
import os
import signal
import sys
import types

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Any, Callable, Dict, List, Optional, Tuple

#: Directory of everything that a call needs.
ROOT = "/mesh"
FUNCTION, ITEMS, RESULT = f"{ROOT}/function", f"{ROOT}/items", f"{ROOT}/out/result"
MODULES, SITE, FILES = f"{ROOT}/modules", f"{ROOT}/site", f"{ROOT}/files"

#: Directories in which a function can write.
WRITABLE = ("/tmp", "/dev/shm", os.path.dirname(RESULT))
#: Copies of the files that modules wrote while they were loaded.
LOADED = f"{os.path.dirname(RESULT)}/.loaded"

#: Exit status of a run in which a call did not return a value. The results are on standard output, because mesh keeps
#: no outputs of a failed run.
RAISED = 3
#: Exit status of a run in which the function could not be loaded. The exception is on standard output.
NOT_LOADED = 4
#: File that exists in a run of a job. Such a run succeeds whatever its calls do, so that the job keeps their results.
OF_JOB = f"{ROOT}/job"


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
        sys.stdout.flush()
        sys.stderr.flush()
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


class LoadedState:
    """The state of the sandbox after the function was loaded, as far as processes share it."""

    def __init__(self) -> None:
        self.has_files = any(os.listdir(directory) for directory in WRITABLE)
        if self.has_files:
            import shutil

            self.copy: Callable[..., Any] = shutil.copytree
            os.mkdir(LOADED)
            for number, directory in enumerate(WRITABLE):
                ignore = shutil.ignore_patterns(os.path.basename(LOADED))
                self.copy(directory, f"{LOADED}/{number}", symlinks=True, ignore=ignore)
        # Processes that fork share the positions in open files.
        self.positions = {}
        for name in os.listdir("/proc/self/fd"):
            try:
                self.positions[int(name)] = os.lseek(int(name), 0, os.SEEK_CUR)
            except OSError:
                # A pipe, or the directory that was just listed.
                continue

    def restore(self) -> None:
        """Ends all other processes, and restores files and positions."""
        end_others()
        for number, directory in enumerate(WRITABLE):
            clear(directory)
            if self.has_files:
                self.copy(f"{LOADED}/{number}", directory, symlinks=True, dirs_exist_ok=True)
        for file, position in self.positions.items():
            os.lseek(file, position, os.SEEK_SET)


def end_others() -> None:
    """Ends all processes of the sandbox except its init and this one."""
    while True:
        try:
            os.kill(-1, signal.SIGKILL)
        except ProcessLookupError:
            # They are gone, and not only about to end.
            return
        try:
            os.waitpid(-1, os.WNOHANG)
        except ChildProcessError:
            # The init waits for them.
            os.sched_yield()


def clear(directory: str) -> None:
    """Removes everything in a directory, except the copies of loaded files."""
    with os.scandir(directory) as entries:
        for entry in entries:
            if entry.path == LOADED:
                continue
            if entry.is_dir(follow_symlinks=False):
                os.chmod(entry.path, 0o700)
                clear(entry.path)
                os.rmdir(entry.path)
            else:
                os.unlink(entry.path)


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
    streams = Streams()
    missing = MissingModules()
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
        if status == 0:
            with open(RESULT, "wb") as target:
                target.write(output)
        else:
            with os.fdopen(streams.stdout, "wb") as target:
                target.write(output)
        # Threads and handlers of modules have no part in the result.
        os._exit(status)

    decoder = Decoder(file=file)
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
            value = reconciled(value, old, copies)
            if value is not old:
                setattr(place, name, value)
        first, function, *_ = decoder.decode(rest)
        for item in decoder.objects:
            # There pickle looks for it, and so `multiprocessing` does.
            if isinstance(item, (type, types.FunctionType)) and item.__module__ == "__main__":
                setattr(sys.modules["__main__"], item.__qualname__, item)
    except BaseException as error:
        end(NOT_LOADED, chain(error, {id(code): number for number, code in enumerate(decoder.codes)}))
    with open(ITEMS, "rb") as source:
        modules, items = pickle.load(source)
    preload([*first, *((name, ()) for name in modules)])
    codes = {id(code): number for number, code in enumerate(decoder.codes)}

    def call(item: Any) -> Any:
        """Returns the description of the result of a call."""
        try:
            arguments, named = Decoder(known=decoder.objects, file=file).decode(item)
            value = function(*arguments, **named)
            return ("value", dumps(Encoder(Policy(), known=decoder.objects).encode(value)))
        except BaseException as error:
            try:
                content = dumps(Encoder(Policy(), known=decoder.objects).encode(error))
            except Exception:
                content = dumps(None)
            return ("error", content, chain(error, codes))

    results: List[Any] = []
    streams.take()
    state = LoadedState()
    # The collector would write to memory that the processes share.
    gc.freeze()
    state.restore()
    for item in items:
        child = os.fork()
        if child == 0:
            child = os.getpid()
            if "numpy.random" in sys.modules:
                # Python itself does this for `random`.
                sys.modules["numpy.random"].seed()
            result = call(item)
            if os.getpid() == child:
                streams.write_result(dumps((sorted(missing.names), "cloudpickle" in sys.modules, result)))
                sys.stdout.flush()
                sys.stderr.flush()
            os._exit(0)
        status = os.waitpid(child, 0)[1]
        # First ends processes that could still print.
        state.restore()
        *printed, content = streams.take()
        if status == 0 and content:
            names, needs_cloudpickle, result = pickle.loads(content)
            if needs_cloudpickle:
                # Otherwise, each call would import it for its result.
                preload([("cloudpickle", ("cloudpickle",))])
            missing.names.update(dict.fromkeys(names))
        elif os.WIFSIGNALED(status):
            result = ("end", f"signal {os.WTERMSIG(status)} ended its process")
        else:
            result = ("end", f"its process exited with status {os.WEXITSTATUS(status)}, without a result")
        results.append((result, tuple(printed)))
    end(0 if os.path.exists(OF_JOB) or all(result[0] == "value" for result, _ in results) else RAISED, results)


if __name__ == "__main__":
    main()
