"""Finds what the program has changed in modules of the project, which the sandbox imports from their files."""

from __future__ import annotations

import abc
import ast
import functools
import os
import re
import sys
import types
from typing import Any, Dict, Iterator, List, Mapping, Sequence, Set, Tuple

from ._encoding import SCALARS, canonical
from ._packages import is_local, parse
from ._values import Error, File

#: The specification and the state of the file of each imported module, when mesh first used it.
_imported: Dict[str, Tuple[Any, Tuple[int, ...]]] = {}


def check_unchanged(name: str, path: str) -> None:
    """Raises `mesh.Error` if the file of a module changed since the program imported it."""
    spec: Any = sys.modules[name].__spec__
    found = os.stat(path)
    now = (found.st_size, found.st_mtime_ns, found.st_ino)
    # A reload sets another specification.
    if _imported.get(name, (None,))[0] is not spec:
        _imported[name] = (spec, now)
    is_changed = _imported[name][1] != now
    cached = getattr(spec, "cached", None)
    if cached and os.path.exists(cached) and os.access(cached, os.W_OK) and not sys.dont_write_bytecode:
        # The import wrote there which version of the source it read.
        with open(cached, "rb") as file:
            header = file.read(16)
        numbers = [int.from_bytes(header[start : start + 4], "little") for start in (4, 8, 12)]
        is_changed |= numbers[0] == 0 and numbers[1:] != [int(found.st_mtime) & 0xFFFFFFFF, now[0] & 0xFFFFFFFF]
    if is_changed:
        raise Error(f"{path} changed after the program imported it; start the program again, or reload the module")


#: Types of modules and classes that keep functions as their source defines them.
PLAIN_TYPES = (types.ModuleType, type, abc.ABCMeta)


class Scope:
    """What the source of a module, or of a class, binds."""

    def __init__(self, body: Sequence[ast.AST]) -> None:
        #: Definitions by name.
        self.definitions: Dict[str, List[Any]] = {}
        #: Names that are bound in any other way.
        self.bound: Set[str] = set()
        self.literals: Dict[str, Any] = {}
        #: Names that come from installed modules.
        self.installed: Set[str] = set()
        #: Names whose values are computed from the place of the file.
        self.located = {"__file__"}
        nodes = list(body)
        while nodes:
            node = nodes.pop()
            if isinstance(node, (ast.FunctionDef, ast.AsyncFunctionDef, ast.ClassDef)):
                self.definitions.setdefault(node.name, []).append(node)
                # Functions set global variables of the module.
                for inner in ast.walk(node):
                    self.bound.update(inner.names if isinstance(inner, ast.Global) else ())
                continue
            if isinstance(node, ast.Name) and not isinstance(node.ctx, ast.Load):
                self.bound.add(node.id)
            elif isinstance(node, ast.ExceptHandler) and node.name:
                self.bound.add(node.name)
            elif isinstance(node, (ast.Import, ast.ImportFrom)):
                names = {(alias.asname or alias.name).partition(".")[0] for alias in node.names}
                self.bound |= names
                if isinstance(node, ast.ImportFrom) and not node.level and not is_local(node.module or ""):
                    self.installed |= names
            nodes += ast.iter_child_nodes(node)
        for node in body:
            targets = node.targets if isinstance(node, ast.Assign) else [getattr(node, "target", None)]
            for target in targets:
                if isinstance(target, ast.Name):
                    try:
                        self.literals[target.id] = ast.literal_eval(node.value)  # type: ignore[attr-defined]
                    except (ValueError, TypeError, AttributeError):
                        self.literals.pop(target.id, None)
                        if any(getattr(part, "id", None) in self.located for part in ast.walk(node)):
                            self.located.add(target.id)


@functools.lru_cache(maxsize=4096)
def class_scope(node: ast.ClassDef) -> Scope:
    """Returns what the source of a class binds."""
    return Scope(node.body)


def _codes(code: types.CodeType) -> Iterator[types.CodeType]:
    for constant in code.co_consts:
        if isinstance(constant, types.CodeType):
            yield constant
            yield from _codes(constant)


@functools.lru_cache(maxsize=1024)
def _source(path: str, _state: Tuple[int, ...]) -> Tuple[Scope, Dict[Tuple[str, int], types.CodeType]]:
    """Returns what a module binds, and the code of its functions by name and line."""
    tree = parse(path)
    code = compile(tree, path, "exec", dont_inherit=True)
    return Scope(tree.body), {(found.co_name, found.co_firstlineno): found for found in _codes(code)}


def is_of_program(value: Any) -> bool:
    """Returns whether the main program defines this function, class or property, or the class of this object."""
    if isinstance(value, property):
        return any(map(is_of_program, (value.fget, value.fset, value.fdel)))
    if isinstance(value, (classmethod, staticmethod)):
        return is_of_program(value.__func__)
    if isinstance(value, functools._lru_cache_wrapper):
        return is_of_program(value.__wrapped__)
    if isinstance(value, types.FunctionType):
        return value.__globals__.get("__name__") == "__main__"
    return (value if isinstance(value, type) else type(value)).__module__ == "__main__"


#: Packages whose objects are declarations, or belong to their process.
NO_DATA = frozenset({"__future__", "_io", "logging", "mesh", "os", "typing", "typing_extensions"})

#: Names of environment variables whose values stay on this machine.
SECRET = re.compile("AUTH(?!OR)|CREDENTIAL|KEY|PASS|SECRET|TOKEN", re.IGNORECASE)


def is_data(value: Any) -> bool:
    """Returns whether a value that a module has computed can take the place of the one that it computes again."""
    origin = type(value).__module__
    if isinstance(value, types.ModuleType) or origin.partition(".")[0] in NO_DATA and not isinstance(value, File):
        return False
    if isinstance(value, (type, types.FunctionType)):
        # Another name of a definition, as in `activation = math.sin`.
        return getattr(sys.modules.get(value.__module__), value.__name__, None) is value
    if hasattr(type(value), "__get__") or callable(value) and origin not in ("builtins", "functools") and not is_local(origin):
        return False
    content = canonical(value)
    secrets = (os.fsencode(text) for name, text in os.environ.items() if len(text) >= 8 and SECRET.search(name))
    return content is not None and not any(secret in content for secret in secrets)


def changes(name: str, path: str) -> Dict[str, Any]:
    """Returns what the program has set in a loaded module and its classes, by name: options in a `config` module, or
    functions in place of those of the module.

    These are variables for which the source has another literal value, another definition, or nothing at all. If
    it computes a value, only the sandbox can tell whether that is another one."""
    module = sys.modules.get(name)
    if module is None or not path.endswith(".py"):
        return {}
    check_unchanged(name, path)
    scope, codes = _source(path, _imported[name][1])
    found: Dict[str, Any] = {}

    def is_original(value: Any, nodes: Sequence[Any]) -> bool:
        if isinstance(value, (classmethod, staticmethod)):
            value = value.__func__
        if isinstance(value, types.FunctionType):
            return any(value.__code__ == codes.get((node.name, node.lineno)) for node in nodes)
        if not isinstance(value, type) or value.__name__ != nodes[0].name:
            return False
        return value.__module__ == name or "__module__" in class_scope(nodes[0]).bound

    def add(scope: Scope, variables: Mapping[str, Any], prefix: str, holder: Any, is_plain: bool) -> None:
        for full_name, value in variables.items():
            # As the source of a class calls its private attributes.
            mangled = holder is not module and full_name.startswith(f"_{holder.__name__.lstrip('_')}__")
            variable = full_name[full_name.index("__") :] if mangled else full_name
            nodes = scope.definitions.get(variable, [])
            if isinstance(value, (types.MemberDescriptorType, types.GetSetDescriptorType)):
                # Python makes them for `__slots__`.
                continue
            if is_of_program(value):
                # Also in place of something that the module computes or decorates.
                found[prefix + full_name] = value
            elif nodes:
                # Decorators, metaclasses and other statements may have replaced it.
                is_plain_definition = not ({variable, "*"} & scope.bound or any(node.decorator_list for node in nodes))
                if is_plain_definition and type(holder) in PLAIN_TYPES and not is_original(value, nodes):
                    found[prefix + full_name] = value
            elif variable in scope.literals:
                expected = scope.literals[variable]
                # Classes such as enumerations replace their values by others.
                is_made = holder is not module and (hasattr(value, "__get__") or holder in type(value).__mro__)
                if not is_made and (type(value) is not type(expected) or value != expected):
                    found[prefix + full_name] = value
            elif not {variable, "*"} & scope.bound and not variable.startswith("__"):
                is_submodule = holder is module and f"{name}.{variable}" in sys.modules
                if not is_submodule and (is_plain or variable[0] != "_" and type(value) in SCALARS):
                    found[prefix + full_name] = value
            elif not variable.startswith("__") and (is_plain or type(value) in SCALARS):
                is_installed = (variable if variable in scope.bound else "*") in scope.installed
                is_place = variable in scope.located and isinstance(value, (str, os.PathLike))
                is_definition = isinstance(value, (type, types.FunctionType)) and value.__name__ == variable
                if not (is_installed or is_place or is_definition) and is_data(value):
                    found[prefix + full_name] = value
            if len(nodes) == 1 and isinstance(nodes[0], ast.ClassDef) and isinstance(value, type):
                if prefix + full_name not in found and variable not in scope.bound and value.__module__ == name:
                    # Decorators and metaclasses add attributes of their own.
                    is_simple = type(value) is type and not nodes[0].decorator_list and not nodes[0].bases
                    add(class_scope(nodes[0]), vars(value), f"{prefix}{full_name}.", value, is_simple)

    add(scope, vars(module), "", module, True)
    return dict(sorted(found.items()))
