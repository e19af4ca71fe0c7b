"""Canonical encoding of Python objects: equal objects have equal bytes, in every process and on every machine.

Pickle's bytes cannot name a result: they depend on the identity of equal strings, on the order of sets, and on the
line at which a function stands. Here, sets are sorted, and a function consists of its bytecode and of what it refers
to. Functions and classes of installed modules are references. All others travel by value.

The encoder describes an object as nested tuples of plain values (nodes), which pickle writes without its memo. The
decoder builds the object from the nodes. Both number functions, classes and mutable objects in the same order, so
that shared objects stay shared.
"""

from __future__ import annotations

# The worker imports this module for each chunk, so it imports only what every function needs. `pickle`, `typing`,
# `dis` and cloudpickle would take longer than the start of Python.
import _pickle as pickle
import builtins
import importlib
import io
import sys
import types

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Any, Callable, Dict, List, Optional, Set, Tuple

SCALARS = frozenset({type(None), bool, int, float, str, bytes})

#: Objects of the module `dataclasses` that code compares by identity.
SINGLETONS = ("MISSING", "KW_ONLY", "_HAS_DEFAULT_FACTORY")

#: Stands for a part of a module's variable that does not travel.
STAYS = "\0mesh: as the module has it"

#: Stands for a variable that the program has deleted from a module or a class.
DELETED = "\0mesh: deleted"

#: Generators behind functions such as `random.random`, by the module of their type. All calls would draw the same
#: numbers from copies of them.
GENERATORS = {"random": "_inst", "numpy.random.mtrand": "_rand"}

#: Types that no module contains before Python 3.10.
_NAMELESS = {type(None): None, type(Ellipsis): Ellipsis, type(NotImplemented): NotImplemented}


def _by_value() -> Any:
    """Returns the module that describes classes, and objects that pickle does not support."""
    from cloudpickle import cloudpickle

    return cloudpickle


class UnknownDefinition(Exception):
    """A function or class that must travel with the function, and not with an argument."""

    def __init__(self, definition: Any) -> None:
        super().__init__(definition)
        self.definition = definition


class Aside:
    """Stands for a value that stays on this machine, by its number."""

    def __init__(self, number: int) -> None:
        self.number = number


def dumps(node: Any) -> bytes:
    """Returns the bytes of a node."""
    buffer = io.BytesIO()
    pickler = pickle.Pickler(buffer, protocol=4)
    # Without the memo, the bytes do not depend on which equal strings are the same object.
    pickler.fast = True
    pickler.dump(node)
    return buffer.getvalue()


def canonical(item: Any) -> Optional[bytes]:
    """Returns bytes by which two objects of this process can be compared, or `None` if the object cannot travel."""
    policy = Policy()
    policy.file = lambda file: ("", str(file))  # type: ignore[method-assign]
    try:
        return dumps(Encoder(policy).encode(item))
    except Exception:
        return None


def parts_of(item: Any) -> Dict[Any, Any]:
    """Returns the entries of a dictionary, or the attributes of another object."""
    return item if isinstance(item, dict) else getattr(item, "__dict__", {})


def reconciled(new: Any, old: Any, copies: Set[int]) -> Any:
    """Returns a decoded value with the parts of an old one where they are equal, because other objects may refer to
    these. Changes only the objects in `copies`, and removes them from there."""
    content = canonical(new)
    if content is not None and content in (dumps(STAYS), canonical(old)):
        return old
    is_alike = type(new) is type(old)
    if type(new) is tuple and is_alike:
        return (*(reconciled(*pair, copies) for pair in zip(new, old)), *new[len(old) :])
    if id(new) in copies and not isinstance(new, type) and not hasattr(type(new), "__members__"):
        copies.remove(id(new))
        if type(new) is list and is_alike:
            new[:] = reconciled(tuple(new), tuple(old), copies)
        parts, earlier = parts_of(new), parts_of(old) if is_alike else {}
        for key, part in list(parts.items()):
            if type(part) not in SCALARS or part == STAYS:
                parts[key] = reconciled(part, earlier.get(key), copies)
    return new


class Policy:
    """Decides which modules travel, and collects what an object needs. This class refers to all modules by name."""

    def __init__(self) -> None:
        #: Full names of the modules that the object refers to.
        self.modules: Set[str] = set()
        #: Numbers (`id`) of functions and classes that a module contains only because the program put them there.
        self.replacements: Set[int] = set()
        #: Module and name of objects that the sandbox has as variables, by their numbers. A copy would not be identical.
        self.variables: Dict[int, Tuple[str, str]] = {}

    def is_by_value(self, module: str) -> bool:
        """Returns whether functions and classes of this module travel by value."""
        return module == "__main__"

    def file(self, file: Any) -> Tuple[str, str]:
        """Returns the name in the store and the file name of a `mesh.File`."""
        raise pickle.PicklingError("a function cannot return a mesh.File; return its content")


class Encoder:
    """Describes objects as nodes."""

    def __init__(self, policy: Policy, known: Optional[List[Any]] = None, closed: bool = False) -> None:
        """`known` are the numbered objects of an earlier encoding, to which this one may refer. With `closed`, other
        functions and classes that would travel by value raise `UnknownDefinition`."""
        self.policy = policy
        self.closed = closed
        self.known = {
            id(item): number
            for number, item in enumerate(known or ())
            if isinstance(item, (type, types.FunctionType))
        }
        self.numbers: Dict[int, int] = {}
        #: Numbered objects. Also keeps them alive, so that no two have the same id.
        self.objects: List[Any] = []
        #: Original code objects, in the order of their nodes.
        self.codes: List[types.CodeType] = []
        #: Names of global variables that the nodes contain already, by the id of their namespace.
        self.variables: Dict[int, Set[str]] = {}

    def encode(self, item: Any) -> Any:
        """Returns the node of an object."""
        kind = type(item)
        if kind in SCALARS:
            return item
        if kind is tuple:
            return ("tuple", [self.encode(part) for part in item])
        known = self.known.get(id(item))
        if known is not None:
            return ("known", known)
        variable = self.policy.variables.get(id(item))
        if variable is not None:
            return ("name", *variable)
        number = self.numbers.get(id(item))
        if number is not None:
            return ("again", number)
        if kind is list:
            self._number(item)
            return ("list", self._parts(item))
        if kind is dict:
            self._number(item)
            return ("dict", self._parts(list(item)), self._parts(list(item.values())))
        if kind is set:
            self._number(item)
        if kind is set or kind is frozenset:
            return (kind.__name__, self._parts(sorted(item, key=self._order)))
        return self._other(item, kind)

    def _number(self, item: Any) -> None:
        self.numbers[id(item)] = len(self.objects)
        self.objects.append(item)

    def _parts(self, items: List[Any]) -> List[Any]:
        if SCALARS.issuperset(map(type, items)):
            return list(items)
        return [self.encode(item) for item in items]

    def _order(self, item: Any) -> bytes:
        """Returns a key that orders elements of sets by content."""
        if type(item) in SCALARS:
            return dumps(item)
        alone = Encoder(self.policy, closed=self.closed)
        alone.known = self.known
        return dumps(alone.encode(item))

    def _other(self, item: Any, kind: type) -> Any:
        if kind is Aside:
            return ("aside", item.number)
        if kind.__module__ in GENERATORS:
            if item is getattr(sys.modules.get(kind.__module__), GENERATORS[kind.__module__], None):
                self.policy.modules.add(kind.__module__)
                return ("name", kind.__module__, GENERATORS[kind.__module__])
        if kind.__module__ == "dataclasses":
            for name in SINGLETONS:
                if item is getattr(sys.modules["dataclasses"], name, None):
                    return ("name", "dataclasses", name)
        if isinstance(item, types.ModuleType):
            self.policy.modules.add(item.__name__)
            return ("module", item.__name__)
        if kind is types.CodeType:
            return self._code(item)
        if kind is types.CellType:
            self._number(item)
            return ("cell", [self.encode(value) for value in contents(item)])
        if kind is types.FunctionType or isinstance(item, type):
            place = self._place(item)
            if place is not None:
                return place
            if self.closed:
                raise UnknownDefinition(item)
            if kind is not types.FunctionType:
                return self._class(item)
            if item.__globals__.get("__name__") == "functools" and hasattr(item, "registry"):
                return self._build(item, dispatcher, (), dict(item.registry), setter=register)
            return self._function(item)
        if hasattr(kind, "__mesh_file__"):
            return ("file", *self.policy.file(item))
        return self._reduced(item, kind)

    def _place(self, item: Any) -> Optional[Any]:
        """Returns the node of a function or class that an installed module defines, else `None`."""
        if id(item) in self.policy.replacements:
            return None
        if item in _NAMELESS:
            return ("type", str(_NAMELESS[item]))
        if item in _by_value()._BUILTIN_TYPE_NAMES:
            return ("name", "types", _by_value()._BUILTIN_TYPE_NAMES[item])
        found = _by_value()._lookup_module_and_qualname(item)
        if found is None:
            return None
        module, name = found
        if self.policy.is_by_value(module.__name__):
            return None
        self.policy.modules.add(module.__name__)
        return ("name", module.__name__, name)

    def _code(self, code: types.CodeType) -> Any:
        self.codes.append(code)
        _, arguments = _by_value().Pickler.dispatch_table[types.CodeType](without_lines(code))
        return ("code", [self.encode(argument) for argument in arguments])

    def _function(self, function: Any) -> Any:
        """Describes a function: its code, the cells that it shares with others, its attributes, and the global
        variables that it and the functions in it name."""
        self._number(function)
        code = self.encode(function.__code__)
        variables = function.__globals__
        space: Any = self.numbers.get(id(variables))
        if space is None:
            self._number(variables)
            self.variables[id(variables)] = set()
            head = {name: variables.get(name) for name in ("__name__", "__package__")}
            space = ("space", head["__name__"], head["__package__"])
        # The cells exist before their content, which may refer to this function.
        cells, fresh_cells = [], []
        for cell in function.__closure__ or ():
            number = self.numbers.get(id(cell))
            if number is None:
                self._number(cell)
                fresh_cells.append(cell)
            cells.append(number)
        names = [name for name in _by_value()._extract_code_globals(function.__code__) if name in variables]
        given = self.variables[id(variables)]
        fresh = [name for name in names if name not in given]
        given.update(fresh)
        loaded = [variables[name] for name in names]
        loaded += [value for cell in function.__closure__ or () for value in contents(cell)]
        submodules = _by_value()._find_imported_submodules(function.__code__, loaded)
        imported = sorted({module.__name__ for module in submodules} | set(imports(function)))
        self.policy.modules.update(imported)
        attributes = {
            name: getattr(function, name)
            for name in (
                "__name__", "__qualname__", "__module__", "__doc__", "__defaults__", "__kwdefaults__", "__annotations__",
            )
        }
        return (
            "function",
            code,
            space,
            cells,
            [[self.encode(value) for value in contents(cell)] for cell in fresh_cells],
            [(name, self._variable(name, variables[name], function)) for name in fresh],
            sorted(module.__name__ for module in submodules),
            [(name, self.encode(value)) for name, value in attributes.items()],
            [(name, self.encode(value)) for name, value in function.__dict__.items()],
        )

    def _variable(self, name: str, value: Any, function: Any) -> Any:
        try:
            return self.encode(value)
        except (TypeError, AttributeError, pickle.PicklingError) as error:
            text = f"{function.__qualname__} uses the variable {name}, which cannot travel: {error}"
            raise pickle.PicklingError(text) from error

    def _class(self, item: type) -> Any:
        build, arguments, (state, slots), _, _, setter = _by_value()._dynamic_class_reduce(item)
        # A random number that identifies the class within one process.
        arguments = (*arguments[:-2], None, None)
        # Python 3.13 adds the line of the class, and the names that its methods set, in the order of a set.
        for name in ("__firstlineno__", "__static_attributes__"):
            state.pop(name, None)
        if "__slots__" in state:
            # cloudpickle sets them after the class exists, which is too late.
            *head, options, _, _ = arguments
            arguments = (*head, {**options, "__slots__": state.pop("__slots__")}, None, None)
            state = {name: value for name, value in state.items() if type(value) is not types.MemberDescriptorType}
        return self._build(item, build, arguments, (state, slots), None, None, setter)

    def _reduced(self, item: Any, kind: Any) -> Any:
        if (kind.__module__, kind.__name__) == ("functools", "_lru_cache_wrapper"):
            return self._build(item, cache, (item.cache_parameters(),), item.__wrapped__, setter=wrap)
        if isinstance(item, BaseException) and isinstance(kind.__init__, types.FunctionType):
            if kind.__reduce__ is BaseException.__reduce__:
                return self._build(item, exception, (kind, item.args), item.__dict__ or None)
        reducer = _by_value().Pickler.dispatch_table.get(kind)
        reduced = reducer(item) if reducer is not None else item.__reduce_ex__(4)
        if isinstance(reduced, str):
            from pickle import whichmodule  # type: ignore[attr-defined]

            module = whichmodule(item, reduced)
            if self.policy.is_by_value(module):
                raise pickle.PicklingError(f"{item!r} is defined in {module}, which does not travel as a module")
            self.policy.modules.add(module)
            return ("name", module, reduced)
        return self._build(item, *reduced)

    def _build(
        self,
        item: Any,
        build: Callable[..., Any],
        arguments: Tuple[Any, ...],
        state: Any = None,
        parts: Any = None,
        pairs: Any = None,
        setter: Any = None,
    ) -> Any:
        self._number(item)
        return (
            "object",
            self.encode(build),
            [self.encode(argument) for argument in arguments],
            self._state(state),
            None if parts is None else self._parts(list(parts)),
            None if pairs is None else [(self.encode(key), self.encode(value)) for key, value in pairs],
            None if setter is None else self.encode(setter),
        )

    def _state(self, state: Any) -> Any:
        # The dictionary of an object is no object of its own: `vars` makes a new one in some versions of Python.
        if type(state) is dict:
            return ("state", [(self.encode(key), self.encode(value)) for key, value in state.items()])
        if type(state) is tuple and len(state) == 2 and all(part is None or type(part) is dict for part in state):
            return ("states", [None if part is None else self._state(part) for part in state])
        return None if state is None else ("other", self.encode(state))


class Decoder:
    """Builds objects from nodes."""

    def __init__(
        self,
        known: Optional[List[Any]] = None,
        file: Optional[Callable[[str, str], Any]] = None,
        aside: Callable[[int], Any] = Aside,
    ) -> None:
        self.known = known or []
        self.file, self._aside = file, aside
        self.objects: List[Any] = []
        #: Code objects, in the order of their nodes.
        self.codes: List[types.CodeType] = []

    def decode(self, node: Any) -> Any:
        """Returns the object that a node describes."""
        if type(node) is not tuple:
            return node
        return getattr(self, "_" + node[0])(*node[1:])

    def _reserve(self) -> int:
        self.objects.append(None)
        return len(self.objects) - 1

    def _add(self, item: Any) -> Any:
        self.objects.append(item)
        return item

    def _known(self, number: int) -> Any:
        return self.known[number]

    def _again(self, number: int) -> Any:
        return self.objects[number]

    def _tuple(self, parts: List[Any]) -> Any:
        return tuple([self.decode(part) for part in parts])

    def _list(self, parts: List[Any]) -> Any:
        item = self._add([])
        item.extend(self.decode(part) for part in parts)
        return item

    def _dict(self, keys: List[Any], values: List[Any]) -> Any:
        item = self._add({})
        # In the order of the nodes: first all keys.
        decoded = [self.decode(key) for key in keys]
        item.update(zip(decoded, (self.decode(value) for value in values)))
        return item

    def _set(self, parts: List[Any]) -> Any:
        item = self._add(set())
        item.update([self.decode(part) for part in parts])
        return item

    def _frozenset(self, parts: List[Any]) -> Any:
        return frozenset([self.decode(part) for part in parts])

    def _type(self, name: str) -> Any:
        return next(kind for kind, item in _NAMELESS.items() if str(item) == name)

    def _module(self, name: str) -> Any:
        return importlib.import_module(name)

    def _name(self, module: str, name: str) -> Any:
        found: Any = importlib.import_module(module)
        for part in name.split("."):
            found = getattr(found, part)
        return found

    def _file(self, name: str, file_name: str) -> Any:
        if self.file is None:
            raise pickle.UnpicklingError("a file is not possible here")
        return self.file(name, file_name)

    def _code(self, arguments: List[Any]) -> Any:
        number = len(self.codes)
        self.codes.append(None)  # type: ignore[arg-type]
        self.codes[number] = code = types.CodeType(*[self.decode(argument) for argument in arguments])
        return code

    def _cell(self, contents: Any) -> Any:
        cell = self._add(types.CellType())
        if contents:
            cell.cell_contents = self.decode(contents[0])
        return cell

    def _function(
        self,
        code: Any,
        space: Any,
        cells: List[Any],
        contents: List[Any],
        variables: List[Any],
        submodules: List[str],
        attributes: List[Any],
        others: List[Any],
    ) -> Any:
        number = self._reserve()
        code = self.decode(code)
        if type(space) is tuple:
            names = {"__name__": space[1], "__package__": space[2], "__builtins__": builtins}
            space = self._add(names)
        else:
            space = self.objects[space]
        closure, fresh = [], []
        for cell in cells:
            if cell is None:
                fresh.append(self._add(types.CellType()))
                closure.append(fresh[-1])
            else:
                closure.append(self.objects[cell])
        function = types.FunctionType(code, space, None, None, tuple(closure))
        self.objects[number] = function
        for cell, content in zip(fresh, contents):
            if content:
                cell.cell_contents = self.decode(content[0])
        for name, value in variables:
            space[name] = self.decode(value)
        for name in submodules:
            importlib.import_module(name)
        for name, value in attributes:
            setattr(function, name, self.decode(value))
        for name, value in others:
            function.__dict__[name] = self.decode(value)
        return function

    def _object(self, build: Any, arguments: Any, state: Any, parts: Any, pairs: Any, setter: Any) -> Any:
        number = self._reserve()
        build = self.decode(build)
        self.objects[number] = item = build(*[self.decode(argument) for argument in arguments])
        # The encoder describes the state before elements. They may refer to the object.
        state = self._decode_state(state)
        if parts is not None:
            parts = [self.decode(part) for part in parts]
        if pairs is not None:
            pairs = [(self.decode(key), self.decode(value)) for key, value in pairs]
        if parts:
            item.extend(parts) if hasattr(item, "extend") else [item.append(part) for part in parts]
        for key, value in pairs or ():
            item[key] = value
        if setter is not None:
            self.decode(setter)(item, state)
        elif state is not None:
            self._set_state(item, state)
        return item

    def _decode_state(self, node: Any) -> Any:
        if node is None:
            return None
        kind, content = node
        if kind == "state":
            return {self.decode(key): self.decode(value) for key, value in content}
        if kind == "states":
            return tuple([self._decode_state(part) for part in content])
        return self.decode(content)

    @staticmethod
    def _set_state(item: Any, state: Any) -> None:
        """As pickle's BUILD."""
        setter = getattr(item, "__setstate__", None)
        if setter is not None:
            setter(state)
            return
        slots = None
        if isinstance(state, tuple) and len(state) == 2:
            state, slots = state
        if state:
            vars(item).update(state)
        for name, value in (slots or {}).items():
            setattr(item, name, value)


def contents(cell: Any) -> Tuple[Any, ...]:
    """Returns the content of a cell of a closure, or nothing if it is empty."""
    try:
        return (cell.cell_contents,)
    except ValueError:
        return ()


def cache(parameters: Dict[str, Any]) -> Any:
    """Returns an empty cache. It gets its function from `wrap`, because that may refer to the cache."""
    import functools

    return functools.lru_cache(**parameters)(functools.partial(id))


def wrap(cached: Any, function: Any) -> None:
    """Completes a result of `cache`."""
    import functools

    cached.__wrapped__.__setstate__((function, (), {}, None))
    functools.update_wrapper(cached, function)


def dispatcher() -> Any:
    """Returns a function of `functools.singledispatch`. It gets its implementations from `register`."""
    import functools

    return functools.singledispatch(id)


def register(generic: Any, implementations: Dict[type, Any]) -> None:
    """Completes a result of `dispatcher`."""
    import functools

    for kind, function in implementations.items():
        generic.register(kind, function)
    functools.update_wrapper(generic, implementations[object])


def exception(kind: Any, arguments: Tuple[Any, ...]) -> Any:
    """Returns an exception without a call of its `__init__`, which may have other arguments."""
    item = kind.__new__(kind, *arguments)
    item.args = arguments
    return item


def without_lines(code: types.CodeType) -> types.CodeType:
    """Returns the code as if all of it stood in line 1 of no file, so that it does not depend on its place."""
    # cloudpickle uses this name too, but only since 3.1.3.
    code = code.replace(co_filename="<dynamic-code>")
    units = len(code.co_code) // 2
    if sys.version_info >= (3, 11):
        # Entries of up to eight units: no columns (13), and the same line.
        sizes = [8] * (units // 8) + [units % 8] * (units % 8 > 0)
        table = b"".join(bytes((0x80 | 13 << 3 | size - 1, 0)) for size in sizes)
        return code.replace(co_firstlineno=1, co_linetable=table)
    if sys.version_info >= (3, 10):
        sizes = [254] * (2 * units // 254) + [2 * units % 254] * (2 * units % 254 > 0)
        return code.replace(co_firstlineno=1, co_linetable=b"".join(bytes((size, 0)) for size in sizes))
    return code.replace(co_firstlineno=1, co_lnotab=b"")


def line_at(code: types.CodeType, offset: int) -> int:
    """Returns the line of an instruction."""
    import dis

    line = code.co_firstlineno
    for start, found in dis.findlinestarts(code):
        if start > offset:
            break
        line = found or line
    return line


def imports(function: Any) -> List[str]:
    """Returns the full names of the modules that the statements of a function import."""
    import dis

    package = function.__globals__.get("__package__") or ""
    names: List[str] = []
    codes = [function.__code__]
    while codes:
        code = codes.pop()
        codes += [constant for constant in code.co_consts if isinstance(constant, types.CodeType)]
        before: List[Any] = [None, None]
        for instruction in dis.get_instructions(code):
            if instruction.opname == "EXTENDED_ARG":
                continue
            if instruction.opname == "IMPORT_NAME":
                level, parts = before
                name = instruction.argval
                if isinstance(level, int) and level > 0:
                    above = package.rsplit(".", level - 1)[0]
                    name = f"{above}.{name}" if name else above
                names.append(name)
                # `from package import module`
                names += [f"{name}.{part}" for part in parts or () if part != "*"]
            before = [before[1], instruction.argval]
    return names
