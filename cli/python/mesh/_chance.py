"""Part of the probe: notices that a call uses chance or the clock, and keeps calls from drawing the same numbers.

A call depends on chance if it asks the system for random bytes, or advances a generator that it has not seeded itself.
What installed modules do while they are imported is part of the start of Python. For `mesh run`, which uses this file
without the rest of the package, the whole program is one call.
"""

from __future__ import annotations

import _imp
import os
import posix
import sys
import time
from importlib.machinery import PathFinder

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable, Sequence
    from types import FrameType
    from typing import Any

    #: Functions that return the state of a generator, and that seed it from the system.
    Generator = tuple[Callable[[], Any], Callable[[], Any]]

DEVICES = ("/dev/random", "/dev/urandom", b"/dev/random", b"/dev/urandom")

#: Functions of the module `time` that tell the date if they get at most this number of arguments.
DATES = {"time": 0, "time_ns": 0, "asctime": 0, "ctime": 0, "gmtime": 0, "localtime": 0, "strftime": 1}

#: Those that measure durations.
TIMERS = ("clock_gettime", "monotonic", "perf_counter", "process_time", "thread_time")

#: Audit events after which code runs that the probe does not see.
ESCAPES = ("os.fork", "os.forkpty", "sqlite3.connect", "ctypes.dlsym")

#: Those that start another program.
STARTS = ("os.exec", "os.posix_spawn", "os.system", "subprocess.Popen")

#: Packages whose machine code has no generator but those that the probe watches.
WATCHED = ("numpy",)


#: Name and file of each module in machine code since the probe has started. OpenCV removes its own from `sys.modules`.
_extensions: list[tuple[str, object]] = []


def _is_installed(file: str) -> bool:
    return file.startswith(("<frozen", "/mesh/site/")) or "/lib/python" in file or "/lib64/python" in file


class _Watched:
    """A built-in function that first calls `before`. Unlike a function of Python, it becomes no method in a class."""

    def __init__(self, function: Any, before: Callable[[tuple[Any, ...]], None]) -> None:
        self._function, self._before = function, before
        _named(self, function)

    def __call__(self, *arguments: Any, **named: Any) -> Any:
        self._before(arguments)
        return self._function(*arguments, **named)

    def __reduce__(self) -> str:
        return str(self._function.__name__)

    def __repr__(self) -> str:
        return repr(self._function)


class Chance:
    """Watches the sources of randomness. It has to exist before any module that uses them is imported."""

    def __init__(self) -> None:
        self.is_in_call = False
        self.is_drawn = False
        #: The code of the user has asked for the date.
        self.has_date = False
        #: Something may have used chance or the clock, with or without an effect.
        self.is_in_doubt = False
        self.has_temporary_names = False
        #: The programs that were started, each with its arguments. The probe does not see what they do.
        self.started: list[tuple[str, ...]] = []
        #: Generators behind functions such as `random.random`, by id. They get a new seed for each call.
        self.implicit: dict[int, Generator] = {}
        #: Other generators that exist before the calls, each of which would find them in the same state.
        self.shared: dict[int, Generator] = {}
        #: States at the start of the call, of the generators that it has not seeded.
        self.states: dict[int, Any] = {}
        self.hooks = {"random": self._on_random, "numpy.random": self._on_numpy, "ssl": self._on_ssl}
        self.hooks.update(datetime=self._on_datetime, uuid=self._on_uuid)
        #: The code of the user has a word for which NumPy's machine code reads the clock.
        self.has_date_word = False
        for name in ("urandom", "getrandom"):
            # Python may have been built without `getrandom`.
            if hasattr(posix, name):
                setattr(posix, name, self._drawing(getattr(posix, name)))
                setattr(os, name, getattr(posix, name))
        for name, most in DATES.items():
            setattr(time, name, self._dating(getattr(time, name), most))
        for name in (*TIMERS, *(f"{name}_ns" for name in TIMERS)):
            setattr(time, name, _Watched(getattr(time, name), lambda _: self._doubt()))
        posix.times = os.times = _Watched(posix.times, lambda _: self._doubt())
        vars(_imp)["create_dynamic"] = _Watched(_imp.create_dynamic, _on_extension)
        for name, hook in self.hooks.items():
            # A file of `site-packages` may have imported it.
            if name in sys.modules:
                hook(sys.modules[name])
        sys.meta_path.insert(0, self)

    def find_spec(self, name: str, path: Any = None, target: Any = None) -> Any:
        """Finds the modules that have generators, and has their hooks run after their code."""
        spec: Any = PathFinder.find_spec(name, path) if name in self.hooks else None
        if spec is None or not spec.origin or not _is_installed(spec.origin):
            return None
        execute = spec.loader.exec_module

        def execute_and_watch(module: Any) -> None:
            execute(module)
            self.hooks[name](module)

        spec.loader.exec_module = execute_and_watch
        return spec

    def _on_random(self, random: Any) -> None:
        seed = random.Random.seed

        def watched(generator: Any, a: Any = None, version: int = 2) -> None:
            self._on_seed(id(generator))
            seed(generator, a, version)
            if a is None:
                self._draw()
                if self.is_in_call and not self.is_drawn and not self.has_temporary_names:
                    # An installed module has made it, and the call may use it later.
                    self._add_implicit(id(generator), (generator.getstate, lambda: None))

        random.Random.seed = _named(watched, seed)
        random.seed = random._inst.seed
        # Python itself seeds it after each fork.
        self._add_implicit(id(random._inst), (random._inst.getstate, lambda: None))

    def _on_numpy(self, random: Any) -> None:
        bits, seed = random.mtrand._rand._bit_generator, random.seed

        def watched(*arguments: Any, **named: Any) -> None:
            self._on_seed(id(bits))
            seed(*arguments, **named)

        random.seed = _named(watched, seed)
        self._add_implicit(id(bits), (lambda: _state_of(bits), seed))

    def _on_ssl(self, ssl: Any) -> None:
        ssl.RAND_bytes = sys.modules["_ssl"].RAND_bytes = self._drawing(ssl.RAND_bytes)  # type: ignore[attr-defined]

    def _on_uuid(self, uuid: Any) -> None:
        # Machine code makes those of version 1, from the clock.
        if getattr(uuid, "_generate_time_safe", None):
            uuid._generate_time_safe = self._drawing(uuid._generate_time_safe)

    def _read(self, code: Any) -> None:
        if hasattr(code, "co_consts") and not _is_installed(code.co_filename):
            self.has_date_word = self.has_date_word or _has_date_word(code)

    def _on_datetime(self, datetime: Any) -> None:
        import gc

        for kind, name in ((datetime.date, "today"), (datetime.datetime, "now"), (datetime.datetime, "utcnow")):
            # The classes are written in C, and only the collector has a way to their attributes.
            attributes = gc.get_referents(vars(kind))[0]
            attributes[name] = classmethod(self._dating_method(attributes[name]))

    def _dating_method(self, method: Any) -> Any:
        def watched(kind: type, *arguments: Any, **named: Any) -> Any:
            self._date(sys._getframe(1))
            return method.__get__(None, kind)(*arguments, **named)

        return _named(watched, method)

    def _dating(self, function: Callable[..., Any], most: int) -> Any:
        def before(arguments: tuple[Any, ...]) -> None:
            if len(arguments) <= most or arguments[-1] is None:
                self._date(sys._getframe(1).f_back)

        return _Watched(function, before)

    def _date(self, caller: FrameType | None) -> None:
        # Libraries take the time for their logs and deadlines.
        if caller is None or _is_installed(caller.f_code.co_filename):
            self._doubt()
        else:
            self.has_date = True

    def _doubt(self) -> None:
        self.is_in_doubt = self.is_in_doubt or self._counts()

    def _add_implicit(self, key: int, generator: Generator) -> None:
        self.implicit[key] = generator
        if self.is_in_call:
            self.states[key] = generator[0]()

    def _on_seed(self, key: int) -> None:
        """Stops watching a generator that the call seeds, unless it has drawn from it already."""
        if key in self.states and not self._has_advanced(key):
            del self.states[key]

    def _has_advanced(self, key: int) -> bool:
        return bool((self.implicit.get(key) or self.shared[key])[0]() != self.states[key])

    def _drawing(self, function: Callable[..., Any]) -> Any:
        return _Watched(function, lambda _: self._draw())

    def _draw(self) -> None:
        self.is_drawn = self.is_drawn or self._counts()

    def _counts(self) -> bool:
        """Returns true if the running code is that of a call or of an import of the user's module."""
        frame: FrameType | None = sys._getframe()
        while frame is not None:
            file = frame.f_code.co_filename
            if file.endswith("/tempfile.py"):
                self.has_temporary_names = True
                return False
            if frame.f_code.co_name == "<module>" and frame.f_globals.get("__name__") != "__main__":
                return not _is_installed(file)
            frame = frame.f_back
        return self.is_in_call

    def on_event(self, event: str, arguments: tuple[Any, ...]) -> None:
        """Handles an audit event."""
        if event == "open" and str(arguments[0]) in map(str, DEVICES):
            self._draw()
        elif event == "exec":
            self._read(arguments[0])
        elif event in ESCAPES or event == "open" and _shows_state(arguments[0]):
            self._doubt()
        elif event in STARTS and self._counts():
            program, words = ("sh", ()) if event == "os.system" else arguments[:2]
            # `os.exec` may get an open file.
            self.started.append(tuple(os.fsdecode(it) if type(it) is not int else "" for it in (program, *words[1:])))

    def find_shared(self, objects: Sequence[Any]) -> None:
        """Finds the generators among the objects that exist before the calls."""
        kinds: dict[type, Callable[[Any], Generator]] = {}
        modules = sys.modules
        for kind in set(map(type, objects)):
            if "_random" in modules and issubclass(kind, modules["_random"].Random):
                if kind.__name__ != "SystemRandom":
                    kinds[kind] = _of_python
            elif "numpy.random" in modules and issubclass(kind, modules["numpy.random"].BitGenerator):
                kinds[kind] = _of_numpy
            elif "numpy.random" in modules and issubclass(kind, modules["numpy.random"].SeedSequence):
                kinds[kind] = _of_sequence
        for item in objects if "numpy" in modules else ():
            if type(item) is type(_named):
                self._read(item.__code__)
        for item in objects if kinds else ():
            if type(item) in kinds and id(item) not in self.implicit:
                self.shared[id(item)] = kinds[type(item)](item)
        torch = getattr(modules.get("torch"), "default_generator", None)
        if torch is not None:
            self.shared[id(torch)] = (lambda: torch.get_state().tolist(), torch.seed)

    def begin(self, seeds_shared: bool) -> None:
        """Starts to watch a call, in its own process."""
        for _, seed in (*self.implicit.values(), *(self.shared.values() if seeds_shared else ())):
            seed()
        self.states = {key: state() for key, (state, _) in (*self.implicit.items(), *self.shared.items())}
        self.is_in_call = True

    def end(self) -> str:
        """Returns "shared" if the call drew from a shared generator, "drawn" for other randomness, "clock" if it asked
        for the date, "unknown" if the probe cannot tell, or else an empty text."""
        self.is_in_call = False
        advanced = [key for key in self.states if self._has_advanced(key)]
        if any(key in self.shared for key in advanced):
            return "shared"
        if advanced or self.is_drawn:
            return "drawn"
        has_date = self.has_date or self.has_date_word and "numpy" in sys.modules
        return "clock" if has_date else "unknown" if self.is_in_doubt or has_unwatched_code() else ""


def _shows_state(file: Any) -> bool:
    """Returns true for a file of the kernel that shows the state of the machine or of a process."""
    parts = os.fsdecode(file).split("/") if isinstance(file, (str, bytes, os.PathLike)) else []
    return parts[:2] in (["", "proc"], ["", "sys"]) and parts[3:4] not in (["cmdline"], ["environ"], ["exe"], ["fd"])


def _has_date_word(item: Any) -> bool:
    """Returns true for `now` and `today` among the constants of some code."""
    if isinstance(item, str):
        return len(item) < 6 and item.lower() in ("now", "today")
    return any(map(_has_date_word, item if type(item) is tuple else getattr(item, "co_consts", ())))


def _on_extension(arguments: tuple[Any, ...]) -> None:
    _extensions.append((arguments[0].name, arguments[0].origin))


def has_unwatched_code() -> bool:
    """Returns true if a package has loaded machine code, which may ask the system for random bytes or for the time."""
    modules = ((name, it) for name, it in list(sys.modules.items()) if isinstance(it, type(sys)))
    # A lazy module would load itself for a missing attribute.
    files = ((name, object.__getattribute__(it, "__dict__").get("__file__")) for name, it in modules)
    for group in _extensions, files:
        for name, file in group:
            is_native = isinstance(file, str) and file.endswith(".so") and "/lib-dynload/" not in file
            if is_native and name.partition(".")[0] not in WATCHED:
                return True
    return False


def _of_python(generator: Any) -> Generator:
    return generator.getstate, generator.seed


def _state_of(bits: Any) -> Any:
    return __import__("_pickle").dumps(bits.state)


def _of_numpy(bits: Any) -> Generator:
    return lambda: _state_of(bits), lambda: setattr(bits, "state", type(bits)().state)


def _of_sequence(sequence: Any) -> Generator:
    return lambda: sequence.n_children_spawned, sequence.__init__


def _named(wrapper: Any, original: Any) -> Any:
    """Gives a wrapper the names by which pickle finds the original."""
    for name in ("__module__", "__name__", "__qualname__", "__doc__"):
        setattr(wrapper, name, getattr(original, name, None))
    return wrapper
