"""Finds what the program has changed in modules of the project, which the sandbox imports from their files."""

from __future__ import annotations

import abc
import ast
import contextlib
import copy
import functools
import os
import sys
import types
from typing import Any, Dict, Iterator, List, Mapping, Optional, Sequence, Set, Tuple

from ._disclosure import SecretValues
from ._encoding import DELETED, SCALARS, STAYS, canonical, parts_of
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
    if is_changed and _is_autoreloaded(name, found.st_mtime):
        _imported[name] = (spec, now)
    elif is_changed:
        raise Error(f"{path} changed after the program imported it; start the program again, or reload the module")


def _is_autoreloaded(name: str, modified: float) -> bool:
    """Returns whether IPython has applied this version of a module. From version 9 on, it does so without an import."""
    shell = sys.modules["IPython"].get_ipython() if "IPython" in sys.modules else None
    reloader: Any = shell and getattr(shell.magics_manager.registry.get("AutoreloadMagics"), "_reloader", None)
    is_seen = getattr(reloader, "modules_mtimes", {}).get(name) == modified
    return is_seen and reloader.failed.get(sys.modules[name].__file__) != modified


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
        #: Names that are assigned or defined without a condition.
        self.certain: Set[str] = {node.name for node in body if hasattr(node, "decorator_list")}  # type: ignore[attr-defined]
        #: Names that come from installed modules, with the module and the name there.
        self.installed: Dict[str, Tuple[str, str]] = {}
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
                self.bound.update((alias.asname or alias.name).partition(".")[0] for alias in node.names)
                if isinstance(node, ast.ImportFrom) and node.module and not node.level and not is_local(node.module):
                    self.installed.update({alias.asname or alias.name: (node.module, alias.name) for alias in node.names})
            nodes += ast.iter_child_nodes(node)
        for node in body:
            targets = node.targets if isinstance(node, ast.Assign) else [getattr(node, "target", None)]
            for target in targets:
                if isinstance(target, ast.Name) and getattr(node, "value", None):
                    self.certain.add(target.id)
                    try:
                        self.literals[target.id] = ast.literal_eval(node.value)  # type: ignore[attr-defined]
                    except (ValueError, TypeError, AttributeError):
                        self.literals.pop(target.id, None)

    def has_literal(self, variable: str, value: Any) -> bool:
        """Returns whether a variable still has its literal value. `==` would ignore types and the order of keys."""
        return variable in self.literals and canonical(value) == canonical(self.literals[variable])

    def is_installed(self, variable: str, value: Any) -> bool:
        """Returns whether a variable still has the value that it got from an installed module."""
        if variable not in self.bound:
            return "*" in self.installed
        module, name = self.installed.get(variable, ("", ""))
        return getattr(sys.modules.get(module), name, self) is value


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


#: Types of attributes that count in a class to which something else than its source may add some.
SIMPLE = SCALARS | {dict, list, set, tuple}

#: Packages whose objects are declarations, or belong to their process.
NO_DATA = frozenset({"__future__", "_io", "logging", "mesh", "os", "typing", "typing_extensions"})


def is_data(value: Any) -> bool:
    """Returns whether a value that a module has computed can take the place of the one that it computes again."""
    origin = type(value).__module__
    if isinstance(value, types.ModuleType) or origin.partition(".")[0] in NO_DATA and not isinstance(value, File):
        return False
    if isinstance(value, (type, types.FunctionType)):
        # A closure, or another name of a definition, as in `activation = math.sin`.
        is_closure = isinstance(value, types.FunctionType) and is_local(value.__globals__.get("__name__", "mesh"))
        return is_closure or getattr(sys.modules.get(value.__module__), value.__name__, None) is value
    is_application = callable(value) and origin not in ("builtins", "functools", "numpy") and not is_local(origin)
    return not is_application and not hasattr(type(value), "__get__")


def portable(value: Any, label: str, secrets: Optional[SecretValues], depth: int = 4) -> Any:
    """Returns a value, or a copy with `Aside` in place of secrets, and `STAYS` in place of parts that cannot travel."""
    content = canonical(value)
    source = secrets and secrets.rule.secret_in(content or b"")
    if content is not None and not source:
        return value
    if depth and (isinstance(value, (dict, types.SimpleNamespace)) or is_local(type(value).__module__)):
        with contextlib.suppress(Exception):
            reduced = copy.copy(value)
            parts = parts_of(reduced)
            if parts is not parts_of(value):
                parts.update({key: portable(part, label, secrets, depth - 1) for key, part in parts.items()})
                rest = canonical(reduced)
                if rest is not None and not (secrets and secrets.rule.secret_in(rest)):
                    return reduced
    return secrets.set_aside(value, f"{label}, which contains a secret of {source}") if secrets and source else STAYS


def changes(name: str, path: str, secrets: Optional[SecretValues] = None, complete: Optional[Set[str]] = None) -> Dict[str, Any]:
    """Returns what the program has set in a loaded module and its classes, by name: options in a `config` module, or
    functions in place of those of the module.

    These are variables for which the source has another literal value, another definition, or nothing at all. If
    it computes a value, only the sandbox can tell whether that is another one. The name of the module is added to
    `complete` if all that it may have made of a file is among them."""
    module = sys.modules.get(name)
    if module is None or not path.endswith(".py"):
        return {}
    check_unchanged(name, path)
    scope, codes = _source(path, _imported[name][1])
    found: Dict[str, Any] = {}
    computed: Set[str] = set()
    functions: Dict[str, types.FunctionType] = {}
    left: List[Any] = []

    def is_original(value: Any, nodes: Sequence[Any]) -> bool:
        if isinstance(value, (classmethod, staticmethod)):
            value = value.__func__
        if isinstance(value, types.FunctionType):
            return any(value.__code__ == codes.get((node.name, node.lineno)) for node in nodes)
        if not isinstance(value, type) or value.__name__ != nodes[0].name:
            return False
        return value.__module__ == name or "__module__" in class_scope(nodes[0]).bound

    def add(scope: Scope, variables: Mapping[str, Any], prefix: str, holder: Any, is_plain: bool) -> None:
        if type(holder) in PLAIN_TYPES:
            found.update({prefix + it: DELETED for it in scope.certain - set(variables) if not it.startswith("__")})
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
                # Classes such as enumerations replace their values by others.
                is_made = holder is not module and (hasattr(value, "__get__") or holder in type(value).__mro__)
                if not is_made and not scope.has_literal(variable, value):
                    found[prefix + full_name] = value
            elif not {variable, "*"} & scope.bound and not variable.startswith("__"):
                is_submodule = holder is module and f"{name}.{variable}" in sys.modules
                if not is_submodule and (is_plain or variable[0] != "_" and type(value) in SIMPLE):
                    found[prefix + full_name] = value
            elif not variable.startswith("__") and (is_plain or type(value) in SIMPLE):
                is_place = isinstance(value, (str, os.PathLike)) and len(str(value)) > 1 and f"{path}/".startswith(f"{value}/")
                is_definition = isinstance(value, (type, types.FunctionType)) and value.__qualname__ == variable
                is_made = not (scope.is_installed(variable, value) or is_place or is_definition)
                if is_made and is_data(value):
                    computed.add(prefix + full_name)
                    found[prefix + full_name] = value
                elif is_made and not isinstance(value, (type, types.FunctionType, types.ModuleType)):
                    left.extend([value] * (type(value).__module__.partition(".")[0] not in NO_DATA))
            if nodes and isinstance(value, types.FunctionType) and prefix + full_name not in found:
                functions[prefix + full_name] = value
            if len(nodes) == 1 and isinstance(nodes[0], ast.ClassDef) and isinstance(value, type):
                if prefix + full_name not in found and variable not in scope.bound and value.__module__ == name:
                    # Decorators and metaclasses add attributes of their own.
                    is_simple = type(value) is type and not nodes[0].decorator_list and not nodes[0].bases
                    add(class_scope(nodes[0]), vars(value), f"{prefix}{full_name}.", value, is_simple)

    add(scope, vars(module), "", module, True)
    shared = {id(value) for value in found.values() if type(value) not in SCALARS}
    for variable, function in functions.items():
        if shared.intersection(map(id, function.__defaults__ or ())):
            found[f"{variable}.__defaults__"] = function.__defaults__
            computed.add(f"{variable}.__defaults__")
        if shared.intersection(map(id, (function.__kwdefaults__ or {}).values())):
            found[f"{variable}.__kwdefaults__"] = function.__kwdefaults__
            computed.add(f"{variable}.__kwdefaults__")
    for variable, value in found.items():
        # If the program has set something that cannot travel, the encoder says so.
        if variable in computed or canonical(value) is not None:
            found[variable] = portable(value, f"{name}.{variable}", secrets)
            left += [value] * (found[variable] is not value and STAYS.encode() in (canonical(found[variable]) or b""))
    if complete is not None and not left:
        complete.add(name)
    return {variable: value for variable, value in sorted(found.items()) if value is not STAYS}


def variables(name: str, path: str, changed: Mapping[str, Any]) -> Dict[int, Tuple[str, str]]:
    """Returns the objects of a module that are the same in the sandbox after these changes, for `Policy.variables`."""
    if name not in sys.modules or not path.endswith(".py"):
        return {}
    scope, _ = _source(path, _imported[name][1])
    return {
        id(value): (name, variable)
        for variable, value in vars(sys.modules[name]).items()
        if type(value) not in SCALARS and not isinstance(value, (tuple, type, types.FunctionType))
        if changed.get(variable) is value or scope.has_literal(variable, value)
    }
