"""Gives a file of tests the changes that other files make to shared modules. The driver follows in the same program.

pytest imports all files before it runs a test, so that `lib.LIMIT = 2` in one of them holds for all. A process for one
file therefore also imports those that have such a statement, or whose change pytest_changes.py has seen, in the order
of the collection.
"""

import ast
import importlib.machinery
import pathlib
import sys
import warnings

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Any

#: Other files that this process has imported.
LOADED: "set[str]" = set()

#: Beginnings of what leaves nothing for the tests of another file, or is reproduced in another way.
HARMLESS = ("pytest.", "sys.path.", "warnings.", "random.seed", "numpy.random.seed")


def top_level(body: "list[ast.stmt]") -> "list[ast.stmt]":
    """Returns the simple statements that may run when a module is imported."""
    found = []
    for statement in body:
        if isinstance(statement, ast.If) and "__main__" in ast.unparse(statement.test):
            found += top_level(statement.orelse)
        elif not isinstance(statement, (ast.FunctionDef, ast.AsyncFunctionDef, ast.ClassDef)):
            parts = [statement, *getattr(statement, "handlers", ())]
            inner = [it for part in parts for name in ("body", "orelse", "finalbody") for it in getattr(part, name, ())]
            found += top_level(inner) if inner else [statement]
    return found


def changed_by(statement: ast.stmt) -> "list[ast.expr]":
    """Returns the objects that a statement may change: by an assignment, or by a call whose value it does not use."""
    if isinstance(statement, ast.Expr) and isinstance(statement.value, ast.Call):
        call = statement.value
        return call.args[:1] if ast.unparse(call.func) in ("setattr", "delattr") else [call.func]
    places = (it for it in ast.walk(statement) if isinstance(it, (ast.Attribute, ast.Subscript)))
    return [it for it in places if not isinstance(it.ctx, ast.Load)]


def first_name(part: ast.expr) -> str:
    """Returns `a` for `a.b[1].c()`."""
    while isinstance(part, (ast.Attribute, ast.Subscript, ast.Call)):
        part = part.func if isinstance(part, ast.Call) else part.value
    return getattr(part, "id", "")


def aliases_in(statement: ast.stmt, module: object) -> "list[tuple[str, ast.expr]]":
    """Returns the names that a statement assigns, with their values. The call of a class gives a new object."""
    if not isinstance(statement, (ast.Assign, ast.AnnAssign)) or statement.value is None:
        return []
    targets = statement.targets if isinstance(statement, ast.Assign) else [statement.target]
    called = ast.unparse(statement.value.func).rpartition(".")[2] if isinstance(statement.value, ast.Call) else None
    names = (it.id for it in targets if isinstance(it, ast.Name))
    return [(it, statement.value) for it in names if type(vars(module).get(it)).__name__ != called]


def packages_changed_by(module: object) -> "list[str] | None":
    """Returns the installed packages that the import of a module changes, or an empty list if it concerns every test.
    Returns nothing if it changes no other module."""
    try:
        with open(vars(module)["__file__"], "rb") as source, warnings.catch_warnings():
            warnings.simplefilter("ignore")
            statements = top_level(ast.parse(source.read()).body)
    except (OSError, KeyError, TypeError, SyntaxError, ValueError):
        return None
    origins = {}
    for statement in statements:
        for it in statement.names if isinstance(statement, (ast.Import, ast.ImportFrom)) else ():
            if isinstance(statement, ast.ImportFrom):
                origins[it.asname or it.name] = f"{'.' * statement.level}{statement.module or ''}.{it.name}"
            else:
                origins[it.asname or it.name.partition(".")[0]] = it.name if it.asname else it.name.partition(".")[0]
        for alias, value in aliases_in(statement, module):
            if (first := first_name(value)) in origins:
                origins[alias] = origins[first] + ast.unparse(value)[len(first) :]
    packages = set()
    for changed in (it for statement in statements for it in changed_by(statement)):
        text, first = ast.unparse(changed), first_name(changed)
        if first in origins and not (origins[first] + text[len(first) :]).startswith(HARMLESS):
            packages.add(origins[first].partition(".")[0])
        elif first == text and hasattr(vars(module).get(first), "__code__"):
            # Its own function may change anything.
            return []
    files = [str(getattr(sys.modules.get(it), "__dict__", {}).get("__file__")) for it in packages]
    return (sorted(packages) if all("-packages/" in it for it in files) else []) if packages else None


def import_options(config: "Any") -> "dict[str, bool]":
    is_known = sys.modules["pytest"].version_tuple >= (8, 1)
    return {"consider_namespace_packages": config.getini("consider_namespace_packages")} if is_known else {}


def load_conftests(config: "Any", directory: pathlib.Path) -> None:
    """Loads each conftest.py on the way to a directory, as collecting does. pytest has no public function for that."""
    load = getattr(config.pluginmanager, "_loadconftestmodules", None) or config.pluginmanager._getconftestmodules
    load(directory, config.getoption("importmode"), config.rootpath, **import_options(config))


def load_neighbours(config: "Any", neighbours: "list[tuple[str, list[str]]]") -> None:
    """Imports files that are given with the packages which they change, if this process has loaded one of these."""
    path, own = list(sys.path), sys.modules.get("conftest")
    for file, packages in neighbours:
        if file not in LOADED and (not packages or any(it in sys.modules for it in packages)):
            LOADED.add(file)
            load_conftests(config, pathlib.Path(file).parent)
            if not file.endswith("/conftest.py"):
                how = {"mode": config.getoption("importmode"), "root": config.rootpath, **import_options(config)}
                sys.modules["_pytest.pathlib"].import_path(pathlib.Path(file), **how)
    sys.path[:] = path
    # Files outside of a package share this name.
    if own:
        sys.modules["conftest"] = own


def has_only_tests(directory: str, files: "dict[pathlib.Path, object]") -> bool:
    """Returns true if a directory has no module but files of tests and a conftest.py."""
    modules = (path for pattern in ("*.py", "*.so", "*/*.py") for path in pathlib.Path(directory).glob(pattern))
    return all(path.name == "conftest.py" or path in files for path in modules)


def lacks_import(error: BaseException) -> bool:
    """Returns true for an error about a module of a package that nobody has imported."""
    package, name = getattr(error, "obj", None), getattr(error, "name", None)
    if not (isinstance(error, AttributeError) and isinstance(package, type(sys)) and isinstance(name, str)):
        return False
    return importlib.machinery.PathFinder.find_spec(name, list(vars(package).get("__path__", ()))) is not None
