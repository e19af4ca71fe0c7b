"""Finds the settings that the program has made in Python and in installed modules, so that its calls have them too.

`multiprocessing` gets them by a fork, or by running the main module again. mesh cannot do the latter: that module need
not guard its work, and each edit of it would invalidate all results.
"""

from __future__ import annotations

import ast
import contextlib
import functools
import linecache
import sys
import types
from collections.abc import Callable, Iterable, Iterator
from typing import Any

from ._packages import is_local, site_entry

#: A call that makes a setting: a module, the path of a function in it, and its arguments.
Setting = tuple[str, str, tuple[Any, ...], dict[str, Any]]

#: Types of the values of assignments that travel.
PLAIN = (bool, int, float, complex, str, bytes, type(None))

#: Settings that a function without arguments returns: the module, that function, the setter, and the default.
SIMPLE = (
    ("calendar", "firstweekday", "setfirstweekday", 0),
    ("csv", "field_size_limit", "field_size_limit", 131072),
    ("sys", "get_int_max_str_digits", "set_int_max_str_digits", 4300),
    ("sys", "getrecursionlimit", "setrecursionlimit", 1000),
)

#: Settings that a function returns as the named arguments of their setter, with the defaults of those that travel.
NAMED: tuple[tuple[str, str, str, dict[str, object]], ...] = (
    ("numpy", "geterr", "seterr", {"divide": "warn", "invalid": "warn", "over": "warn", "under": "ignore"}),
    (
        "numpy",
        "get_printoptions",
        "set_printoptions",
        {"edgeitems": 3, "floatmode": "maxprec", "legacy": False, "linewidth": 75, "precision": 8, "sign": "-"}
        | {"infstr": "inf", "nanstr": "nan", "suppress": False, "threshold": 1000},
    ),
    (
        "sklearn",
        "get_config",
        "set_config",
        {"assume_finite": False, "enable_metadata_routing": False, "transform_output": "default"},
    ),
)


def _of_decimal(decimal: Any) -> Iterator[Setting]:
    context = decimal.getcontext().copy()
    # They only record earlier operations.
    context.clear_flags()
    traps = [decimal.DivisionByZero, decimal.InvalidOperation, decimal.Overflow]
    if repr(context) != repr(decimal.Context(28, decimal.ROUND_HALF_EVEN, -999999, 999999, 1, 0, [], traps)):
        yield "decimal", "setcontext", (context,), {}


def _of_locale(locale: Any) -> Iterator[Setting]:
    for category in (locale.LC_COLLATE, locale.LC_MONETARY, locale.LC_NUMERIC, locale.LC_TIME):
        if (name := locale.setlocale(category)) != "C":
            yield "locale", "setlocale", (category, name), {}


def _of_pandas(pandas: Any) -> Iterator[Setting]:
    config = pandas._config.config
    for name, option in sorted(config._registered_options.items()):
        # `get_option` warns of deprecated ones.
        value = functools.reduce(dict.__getitem__, name.split("."), config._global_config)
        if type(value) in PLAIN and value != option.defval:
            yield "pandas", "set_option", (name, value), {}


def _of_warnings(warnings: Any) -> Iterator[Setting]:
    filters = [it for it in warnings.filters if it[2].__module__ == "builtins"]
    # Other filters change no result.
    if any(it[0] == "error" for it in filters):
        for action, message, category, module, line in reversed(filters):
            message, module = (getattr(it, "pattern", it or "") for it in (message, module))
            yield "warnings", "filterwarnings", (action, message, category, module, line), {}


READERS: dict[str, Callable[[Any], Iterator[Setting]]] = {
    "decimal": _of_decimal,
    "locale": _of_locale,
    "pandas": _of_pandas,
    "warnings": _of_warnings,
}


@functools.lru_cache(maxsize=4)
def _assigned(source: str) -> list[tuple[str, str, str]]:
    """Returns the attributes of imported objects to which a source assigns, each as module, path and name."""
    nodes = list(ast.walk(ast.parse(source)))
    imported: dict[str, list[str]] = {}
    for node in nodes:
        if isinstance(node, ast.Import):
            tops = ((it.asname, it.name if it.asname else it.name.partition(".")[0]) for it in node.names)
            imported.update({alias or module: [module] for alias, module in tops})
        elif isinstance(node, ast.ImportFrom) and node.module and not node.level:
            imported.update({it.asname or it.name: [node.module, it.name] for it in node.names})
    found = set()
    for node in nodes:
        if isinstance(node, ast.Attribute) and isinstance(node.ctx, ast.Store):
            root, *rest = ast.unparse(node).split(".")
            if root in imported and all(map(str.isidentifier, rest)):
                module, *path, name = *imported[root], *rest
                found.add((module, ".".join(path), name))
    return sorted(found)


def _of_main() -> Iterator[Setting]:
    """Returns the plain values that the main module has assigned in installed modules, as in `mpmath.mp.dps = 50`."""
    file = getattr(sys.modules["__main__"], "__file__", None) or ""
    for module, path, name in _assigned("".join(linecache.getlines(file))):
        # The attributes of `sys` describe this process.
        if module in sys.modules and module != "sys" and not is_local(module):
            parts = path.split(".") if path else []
            place: object = sys.modules[module]
            for part in parts:
                place = getattr(place, part, None)
            if type(value := getattr(place, name, ...)) in PLAIN and not isinstance(place, type):
                yield module, ".".join([*parts, "__setattr__"]), (name, value), {}


def current() -> list[Setting]:
    """Returns the settings of this thread."""
    found: list[Setting] = []
    modules: dict[str, types.ModuleType] = sys.modules
    for module, getter, setter, default in SIMPLE:
        if hasattr(modules.get(module), getter) and (value := getattr(modules[module], getter)()) != default:
            found.append((module, setter, (value,), {}))
    for module, getter, setter, defaults in NAMED:
        named: dict[str, object] = getattr(modules.get(module), getter, dict)()
        if changed := {name: named[name] for name, it in defaults.items() if named.get(name, it) != it}:
            found.append((module, setter, (), changed))
    for module, read in READERS.items():
        if module in modules and not is_local(module):
            found += read(modules[module])
    # The file may be no source, or may have been edited since the start.
    with contextlib.suppress(SyntaxError, ValueError):
        found += _of_main()
    return found


def among(settings: Iterable[Setting], modules: Iterable[str]) -> list[Setting]:
    """Returns the settings that concern a function with these modules."""
    tops = {name.partition(".")[0] for name in modules}
    return [it for it in settings if (top := it[0].partition(".")[0]) in tops or not site_entry(top)]
