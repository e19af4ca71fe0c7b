"""Prepares a function and its arguments for travel."""

from __future__ import annotations

import copy
import functools
import hashlib
import json
import linecache
import os
import pickle
import re
import shutil
import sys
import types
import warnings
from typing import Any, Dict, Iterable, List, Mapping, NamedTuple, Optional, Sequence, Set, Tuple, Union

from . import _changes, _disclosure, _effects, _environment, _lookups, _packages, _program, _settings, _surroundings, _worker
from ._encoding import Decoder, Encoder, Policy, UnknownDefinition, dumps, line_at
from ._notes import notes
from ._thunk import written
from ._values import Error, RemoteTraceback

#: True, False or "always": see `mesh.map`.
Memo = Union[bool, str]

#: Names in a function that is likely to draw random numbers. Without this guess, its first calls would run twice.
LIKELY_CHANCE = re.compile(rb"random|secrets|uuid")


class Options(NamedTuple):
    """Options of a function; see `mesh.map`."""

    programs: Tuple[str, ...] = ()
    packages: Tuple[str, ...] = ()
    memory: Optional[int] = None
    timeout: Optional[float] = None
    variables: Tuple[Tuple[str, str], ...] = ()
    memo: Memo = True
    local: bool = False

    @classmethod
    def of(
        cls,
        programs: Sequence[str] = (),
        packages: Sequence[str] = (),
        memory: Optional[int] = None,
        timeout: Optional[float] = None,
        variables: Mapping[str, str] = types.MappingProxyType({}),
        cache: Memo = True,
        local: bool = False,
    ) -> "Options":
        """Returns the options of a call of `mesh.map`."""
        if cache not in (True, False, "always"):
            raise ValueError(f'cache must be True, False or "always", not {cache!r}')
        return cls(tuple(programs), tuple(packages), memory, timeout, tuple(sorted(variables.items())), cache, local)


#: Paths on this machine, by the names of their content and the names of the files.
Files = Dict[Tuple[str, str], str]


class Item(NamedTuple):
    """Arguments of one call."""

    node: Any
    key: bytes
    files: Files
    #: Names of the modules that the arguments refer to.
    modules: Set[str]
    label: str
    #: Description of a secret in the arguments, which keeps the call on this machine.
    secret: str = ""
    #: Number of equal items before this one.
    occurrence: int = 0

    def counted(self, counts: Dict[Any, int], function: str) -> "Item":
        """Returns the item with a key that differs from those of the equal items that were counted before."""
        count = counts.get((function, self.key), 0)
        counts[function, self.key] = count + 1
        key = hashlib.sha256(b"%b%d" % (self.key, count)).digest() if count else self.key
        return self._replace(key=key, occurrence=count)


@functools.lru_cache(maxsize=65536)
def _hash_file(path: str, *_state: int) -> str:
    digest = hashlib.sha256()
    length = 0
    with open(path, "rb") as file:
        for part in iter(lambda: file.read(1 << 20), b""):
            digest.update(part)
            length += len(part)
    return f"V{digest.hexdigest()}-{length}"


class TravelPolicy(Policy):
    """Sends functions and classes of the project by value, except those of modules that travel as files."""

    def __init__(self, as_files: Set[str]) -> None:
        super().__init__()
        self.as_files = as_files
        self.files: Files = {}

    def is_by_value(self, module: str) -> bool:
        return module == "__main__" or (module not in self.as_files and _packages.is_local(module))

    def file(self, file: Any) -> Tuple[str, str]:
        path = os.path.abspath(os.fspath(file))
        found = os.stat(path)
        name = _hash_file(path, found.st_size, found.st_mtime_ns, found.st_ctime_ns, found.st_ino)
        self.files[name, os.path.basename(path)] = path
        return name, os.path.basename(path)


class TravelFunction:
    """A function with everything that it needs. `definitions` are functions and classes that its arguments need."""

    def __init__(self, function: Any, options: Options, definitions: Sequence[Any] = (), modules: Iterable[str] = (), environments: Optional[Dict[Any, Any]] = None, settings: Optional[List[_settings.Setting]] = None):
        """`environments` are those that earlier functions needed, if they may be used again. `settings` default to those
        of this thread."""
        self.settings = _settings.current() if settings is None else settings
        self.function, self.options, self.definitions = function, options, list(definitions)
        _packages.refresh()
        as_files: Set[str] = set()
        changes: List[Tuple[str, Any]] = []
        variables: Dict[int, Tuple[str, str]] = {}
        complete: Set[str] = set()
        first = _packages.first_imports(function)
        modules = set(modules)
        # Variables that the function has missed are learned in the same way as modules.
        read = {name for name in modules if name.startswith(_worker.VARIABLE)}
        modules -= read
        environments = {} if environments is None else environments
        secrets = _disclosure.SecretValues(_disclosure.Rule())
        while True:
            policy = TravelPolicy(as_files)
            policy.replacements.update(
                id(value)
                for place, value in changes
                if isinstance(value, (type, types.FunctionType)) and place == f"{value.__module__}:{value.__qualname__}"
            )
            encoder = Encoder(policy)
            # The sandbox makes the changes before it decodes the rest.
            node = [encoder.encode(changes)]
            aside = [Encoder(policy).encode(value) for value in secrets.values]
            policy.variables = variables
            node.append(encoder.encode([first, function, *definitions]))
            wanted = policy.modules | {*options.packages, *modules}
            local, others = _packages.local_modules({name for name in wanted if _packages.is_local(name)})
            if as_files.issuperset(local):
                break
            as_files = as_files | set(local)
            changes, variables = [], {}
            secrets = _disclosure.SecretValues(_disclosure.rule([it.path for it in local.values()], environments, function))
            for name, module in sorted(local.items()):
                changed = _changes.changes(name, module.path, secrets, complete)
                changes += [(f"{name}:{variable}", value) for variable, value in changed.items()]
                variables.update(_changes.variables(name, module.path, changed))
        self.modules = wanted | read
        self.policy, self.objects, self.codes = policy, encoder.objects, encoder.codes
        self.content = dumps([*node, _settings.among(self.settings, wanted | others)])
        self.environments = environments
        sources = [module.path for module in local.values()]
        origins = {code.co_filename for code in self.codes}
        self.rule = _disclosure.rule([*sources, *origins], environments, function)
        #: Values of modules that stay on this machine, and their descriptions.
        self.aside, self.aside_labels = dumps(aside), secrets.labels
        self.has_aside = False
        #: Description of a secret that cannot be separated from the function, which keeps its calls on this machine.
        self.secret = self.rule.secret_of(getattr(function, "__qualname__", "the function"), self.content, sources)
        # The user has named the script that runs.
        script = os.path.abspath(getattr(sys.modules.get("__main__"), "__file__", None) or "")
        imported = [it for it in (*sources, *origins) if os.path.isfile(it) and os.path.abspath(it) != script]
        self.secret = self.secret or _disclosure.foreign_among(imported, environments, "unnamed")
        around = _surroundings.of(read - {_worker.VARIABLE + name for name, _ in options.variables}, self.rule.withheld, self.rule.of_session)
        self.secret = self.secret or around.secret
        self.is_likely_chance = bool(LIKELY_CHANCE.search(self.content) or options.programs and options.memo != "always")
        place = (frozenset(wanted | others), tuple(sorted(local)), options.programs)
        environment = environments.get(place)
        if environment is None:
            environment = _environment.prepare(wanted | others, local, options.programs)
            for path in environment.left_out:
                warnings.warn(f"mesh does not send {path}, which is private; a function that needs it can get a mesh.File")
        environments[place] = environment
        own = list(filter(os.path.isfile, [*sources, *origins, *policy.files.values()]))
        # A name in the directory of a package has its owners, and saves a search of the directory.
        installed = [os.path.join(it, "__init__.py") for it in environment.paths.values() if os.path.isdir(it)]
        installed += filter(None, map(shutil.which, options.programs))
        self.secret = self.secret or _disclosure.foreign_among([*own, *installed], environments, "restricted")
        self.secret = self.secret or _disclosure.foreign_among(own, environments)
        self.is_local = options.local or self.rule.is_local or bool(self.secret)
        self.environment = environment._replace(inputs={**environment.inputs, **around.inputs})
        self.files = dict(policy.files)
        limits: Dict[str, Any] = {}
        if options.memory:
            limits["memory_bytes"] = int(options.memory)
        if options.timeout:
            limits["timeout_ms"] = max(1, int(options.timeout * 1000))
        command = [f"{_environment.PYTHON}/bin/python", *["-O"] * sys.flags.optimize, "-S", "-s", "-B", "-c", _worker.START]
        own_variables = {"HOME": _effects.HOME, _lookups.LOG: "", _lookups.COMPLETE: " ".join(sorted(complete))}
        self.thunk = {
            "function": {
                "executable": f"{_environment.PYTHON}/bin/python",
                "arguments": command,
                "environment": {**own_variables, **self.environment.variables, **around.variables, **dict(options.variables)},
                "working_directory": "/tmp",
            },
            "outputs": {"result": _worker.RESULT},
            "limits": limits,
        }
        parts = [self.thunk, self.environment.inputs, _program.name_of(self.content), sorted(self.files)]
        #: Name of the function with everything that it refers to.
        self.key = hashlib.sha256(json.dumps(parts, sort_keys=True).encode()).hexdigest()

    def again(self, modules: Iterable[str] = (), is_lost: bool = False) -> "TravelFunction":
        """Prepares the function again, with more modules, or because the store has lost its environment."""
        if is_lost:
            self.environments.clear()
        new = TravelFunction(self.function, self.options, self.definitions, {*self.modules, *modules}, self.environments, self.settings)
        return new.whole() if self.has_aside else new

    def can_provide(self, name: str) -> bool:
        """Returns true if this machine has a module or a variable that the function has missed."""
        if name.startswith(_worker.VARIABLE):
            return _surroundings.has(name[1:])
        return _packages.find_spec(name) is not None

    def whole(self) -> "TravelFunction":
        """Returns the function with the values that were set aside. It runs on this machine only."""
        whole = copy.copy(self)
        whole.has_aside = whole.is_local = True
        whole.key = hashlib.sha256(self.key.encode() + self.aside).hexdigest()
        return whole

    def decode(self, content: bytes) -> Any:
        """Returns a value that the function returned."""
        return Decoder(known=self.objects).decode(pickle.loads(content))

    def error(self, result: Tuple[Any, ...], label: str) -> BaseException:
        """Returns the exception that the function raised, with its traceback as the cause."""
        _, content, chain = result
        text = self._traceback(chain)
        error: BaseException = Error(f"{label} raised an exception that cannot travel: {chain[-1][1].strip()}")
        try:
            decoded = self.decode(content)
            error = decoded if isinstance(decoded, BaseException) else error
        except Exception:
            # Its class cannot be built from what the exception contains. The message has its text.
            pass
        text = f"\n{text}\n{label} raised this exception."
        error.__cause__ = RemoteTraceback(text)
        return error

    def load_error(self, chain: Sequence[Any]) -> Error:
        """Returns an error for a function that could not be loaded, with the traceback as its cause."""
        name = getattr(self.function, "__qualname__", repr(self.function))
        error = Error(f"{name} cannot be loaded in another process: {chain[-1][1].strip()}")
        error.__cause__ = RemoteTraceback(f"\n{self._traceback(chain)}")
        return error

    def _traceback(self, chain: Sequence[Any]) -> str:
        text = ""
        for frames, message, link in chain:
            text += "Traceback (most recent call last):\n"
            for place, position, name in frames:
                path, line = self._place(place, position)
                text += f'  File "{path}", line {line}, in {name}\n'
                source = linecache.getline(path, line).strip()
                text += f"    {source}\n" if source else ""
            text += message
            if link == "cause":
                text += "\nThe above exception was the direct cause of the following exception:\n\n"
            elif link == "context":
                text += "\nDuring handling of the above exception, another exception occurred:\n\n"
        return text.rstrip("\n")

    def _place(self, place: Any, position: int) -> Tuple[str, int]:
        """Returns the file and line on this machine of a frame in the sandbox."""
        if isinstance(place, int):
            code = self.codes[place]
            return code.co_filename, line_at(code, position)
        for inside, outside in self.environment.paths.items():
            if place == inside:
                return outside, _packages.original_line(outside, position)
            if place.startswith(inside + "/"):
                return outside + place[len(inside) :], position
        return place, position


def travel(
    function: Any,
    options: Options,
    calls: Sequence[Tuple[Tuple[Any, ...], Dict[str, Any]]],
    environments: Optional[Dict[Any, Any]] = None,
) -> Tuple[TravelFunction, List[Item]]:
    """Prepares a function and the arguments of some calls."""
    definitions: List[Any] = []
    environments = {} if environments is None else environments
    prepared = TravelFunction(function, options, environments=environments)
    while True:
        policy = TravelPolicy(prepared.policy.as_files)
        policy.variables = prepared.policy.variables
        unknown: Dict[int, Any] = {}
        items = []
        modules: Set[str] = set()
        # Most items share these, which nobody changes.
        no_files: Files = {}
        no_modules: Set[str] = set()
        for number, (arguments, named) in enumerate(calls):
            label = f"item {number} ({_short(arguments, named)})"
            encoder = Encoder(policy, known=prepared.objects, closed=True)
            policy.files, policy.modules = {}, set()
            try:
                node = encoder.encode((arguments, named))
            except UnknownDefinition as error:
                unknown[id(error.definition)] = error.definition
                continue
            except (TypeError, AttributeError, RecursionError, pickle.PicklingError) as error:
                raise pickle.PicklingError(f"{label} cannot travel: {error}") from error
            content = dumps(node)
            secret = prepared.rule.secret_of("an argument", content)
            # Labels appear in messages.
            label = f"item {number}" if secret else label
            used = (policy.files or no_files, policy.modules or no_modules)
            items.append(Item(node, hashlib.sha256(content).digest(), *used, label, secret))
            modules |= policy.modules
        if not unknown:
            break
        definitions += unknown.values()
        definitions.sort(key=lambda item: (item.__module__, item.__qualname__))
        prepared = TravelFunction(function, options, definitions, environments=environments)
    if _disclosure.foreign_among((path for item in items for path in item.files.values()), environments):
        items = [it._replace(secret=it.secret or _disclosure.foreign_among(it.files.values(), environments)) for it in items]
    if not modules <= prepared.modules:
        prepared = prepared.again(modules)
    learned = notes().known(f"modules {prepared.key}")
    if learned:
        prepared = prepared.again(filter(prepared.can_provide, learned))
    return prepared, items


def _short(arguments: Tuple[Any, ...], named: Dict[str, Any]) -> str:
    try:
        text = written(arguments, named)
    except Exception:
        # `repr` of an argument has failed, which need not keep it from the function.
        return "..."
    return text if len(text) <= 80 else text[:77] + "..."
