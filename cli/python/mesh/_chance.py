"""Runs in the sandbox: notices that a call draws random numbers, and keeps calls from drawing the same ones.

A call depends on chance if it asks the system for random bytes, or advances a generator that it has not seeded itself.
Randomness that installed modules draw while they are imported, and that in the names of temporary files, is part of the
start of Python.
"""

from __future__ import annotations

import _pickle as pickle
import os
import posix
import sys
from importlib.machinery import PathFinder

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable, Sequence
    from types import FrameType
    from typing import Any

    #: Functions that return the state of a generator, and that seed it from the system.
    Generator = tuple[Callable[[], Any], Callable[[], Any]]

DEVICES = ("/dev/random", "/dev/urandom", b"/dev/random", b"/dev/urandom")


class Chance:
    """Watches the sources of randomness. It has to exist before any module that uses them is imported."""

    def __init__(self, root: str, project: str) -> None:
        """All modules are below `root`, and those of the project below `project`."""
        self.root, self.project = root, project
        self.is_in_call = False
        self.is_drawn = False
        #: Generators behind functions such as `random.random`, by id. They get a new seed for each call.
        self.implicit: dict[int, Generator] = {}
        #: Other generators that exist before the calls, each of which would find them in the same state.
        self.shared: dict[int, Generator] = {}
        #: States at the start of the call, of the generators that it has not seeded.
        self.states: dict[int, Any] = {}
        self.hooks = {"random": self._on_random, "numpy.random": self._on_numpy, "ssl": self._on_ssl}
        for name in ("urandom", "getrandom"):
            # Python may have been built without `getrandom`.
            if hasattr(posix, name):
                setattr(posix, name, self._drawing(getattr(posix, name)))
                setattr(os, name, getattr(posix, name))
        sys.meta_path.insert(0, self)

    def find_spec(self, name: str, path: Any = None, target: Any = None) -> Any:
        """Finds the modules that have generators, and has their hooks run after their code."""
        spec: Any = PathFinder.find_spec(name, path) if name in self.hooks else None
        if spec is None or not spec.origin or spec.origin.startswith(self.project):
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
            if a is None:
                self._draw()
            seed(generator, a, version)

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
        self._add_implicit(id(bits), (lambda: pickle.dumps(bits.state), seed))

    def _on_ssl(self, ssl: Any) -> None:
        ssl.RAND_bytes = sys.modules["_ssl"].RAND_bytes = self._drawing(ssl.RAND_bytes)  # type: ignore[attr-defined]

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
        def watched(*arguments: Any, **named: Any) -> Any:
            self._draw()
            return function(*arguments, **named)

        return _named(watched, function)

    def _draw(self) -> None:
        frame: FrameType | None = None if self.is_drawn else sys._getframe()
        while frame is not None:
            file = frame.f_code.co_filename
            if file.endswith("/tempfile.py"):
                return
            if frame.f_code.co_name == "<module>" and file.startswith(self.root):
                self.is_drawn = file.startswith(self.project)
                return
            frame = frame.f_back
        self.is_drawn |= self.is_in_call

    def on_event(self, event: str, arguments: tuple[Any, ...]) -> None:
        """Handles an audit event."""
        # A forked process has generators of its own, which this one cannot see.
        if event == "os.fork" or (event == "open" and str(arguments[0]) in map(str, DEVICES)):
            self._draw()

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
        """Returns "shared" if the call drew from a shared generator, "drawn" for other randomness, or an empty text."""
        self.is_in_call = False
        advanced = [key for key in self.states if self._has_advanced(key)]
        if any(key in self.shared for key in advanced):
            return "shared"
        return "drawn" if advanced or self.is_drawn else ""


def _of_python(generator: Any) -> Generator:
    return generator.getstate, generator.seed


def _of_numpy(bits: Any) -> Generator:
    return lambda: pickle.dumps(bits.state), lambda: setattr(bits, "state", type(bits)().state)


def _of_sequence(sequence: Any) -> Generator:
    return lambda: sequence.n_children_spawned, sequence.__init__


def _named(wrapper: Any, original: Any) -> Any:
    """Gives a wrapper the names by which pickle finds the original."""
    for name in ("__module__", "__name__", "__qualname__", "__doc__"):
        setattr(wrapper, name, getattr(original, name, None))
    return wrapper
