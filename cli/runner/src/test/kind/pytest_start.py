"""Lets the files of one command share the start of pytest. The driver follows this text in the same program.

The listing finds the imports with which each file begins. A process that has loaded the common ones can then be copied
for each file, unless that start has left what copies cannot share: a file, a connection, a process or a thread.
"""

import ast
import collections
import importlib.util
import os
import sys
import warnings

#: Share of the files of a command that have to import a module of the project, before all of them depend on it.
MAJORITY = 0.75

#: Audit events that create something outside of the process, besides opening a file to write.
CREATING = {"os.mkdir", "os.posix_spawn", "os.system", "socket.__new__", "sqlite3.connect", "subprocess.Popen"}


def statements_of(body: "list[ast.stmt]") -> "list[ast.stmt]":
    """Returns the statements of a module that run when it is imported, apart from definitions."""
    found = []
    for statement in body:
        if isinstance(statement, ast.Try):
            found += statements_of(statement.body + statement.orelse)
        elif not isinstance(statement, (ast.FunctionDef, ast.AsyncFunctionDef, ast.ClassDef)):
            found.append(statement)
    return found


def imports_of(statement: ast.stmt, package: str) -> "list[str]":
    """Returns names that a statement imports. Not all of them are modules."""
    if isinstance(statement, ast.Import):
        return [it.name for it in statement.names]
    if isinstance(statement, ast.ImportFrom) and (package or not statement.level):
        module = importlib.util.resolve_name("." * statement.level + (statement.module or ""), package)
        return [module, *(f"{module}.{it.name}" for it in statement.names)]
    call = getattr(statement, "value", None)
    if isinstance(call, ast.Call) and ast.unparse(call.func).endswith("importorskip"):
        return [it.value for it in call.args[:1] if isinstance(it, ast.Constant) and isinstance(it.value, str)]
    return []


def has_effect(statement: ast.stmt) -> bool:
    """Returns true if a statement may change how later modules are imported."""
    return any(
        not ast.unparse(node.func).startswith("pytest.")
        if isinstance(node, ast.Call)
        else isinstance(node, (ast.Attribute, ast.Subscript)) and not isinstance(node.ctx, ast.Load)
        for node in ast.walk(statement)
    )


def beginning_of(module: object) -> "tuple[list[str] | None, bool]":
    """Returns the loaded modules that a module imports, or nothing if it prepares one of these imports; and whether
    it has other effects."""
    try:
        with open(vars(module)["__file__"], "rb") as source, warnings.catch_warnings():
            warnings.simplefilter("ignore")
            statements = statements_of(ast.parse(source.read()).body)
        imported = [imports_of(it, vars(module)["__package__"] or "") for it in statements]
    except (OSError, KeyError, TypeError, SyntaxError, ValueError, ImportError):
        return None, True
    first = next((at for at, it in enumerate(statements) if not imported[at] and has_effect(it)), len(statements))
    prefixes = (name.rsplit(".", count)[0] for names in imported for name in names for count in range(9, -1, -1))
    loaded = [name for name in dict.fromkeys(prefixes) if name in sys.modules]
    return None if any(imported[first:]) else loaded, first < len(statements)


def is_of_installation(file: str) -> bool:
    """Returns true for a file of Python or of an installed package. Fedora and SUSE have these in lib64."""
    return "/lib/python" in file or "/lib64/python" in file


def is_installed(name: str) -> bool:
    """Returns true for a loaded module that is no part of the project."""
    # A project may put anything there, such as `None` to hide a package.
    return is_of_installation(str(getattr(sys.modules[name], "__dict__", {}).get("__file__", "/lib/python")))


def common_imports(files: "list[dict[str, bool]]") -> "list[str]":
    """Returns the modules to import before copying. Each file names its own, and whether they are installed."""
    counts = collections.Counter(pair for imports in files for pair in imports.items())
    return [
        name
        for (name, is_foreign), count in counts.items()
        if count >= max(2, (not is_foreign) * MAJORITY * len(files))
    ]


class StartEffects:
    """Notices whether plugins and modules leave something that copies of this process cannot share."""

    def __init__(self, scratch: str) -> None:
        self.scratch, self.is_watching, self.has_any = scratch, True, False
        sys.addaudithook(self.on_event)
        self.getpid, os.getpid = os.getpid, self.watched_getpid

    def watched_getpid(self) -> int:
        # Libraries ask in order to notice copies. The project may take it for the id of its tests.
        self.has_any |= not is_of_installation(file := sys._getframe(1).f_code.co_filename) and file[:1] != "<"
        return self.getpid()

    def on_event(self, event: str, arguments: "tuple[object, ...]") -> None:
        # coverage.py makes sure that the directory of its data exists.
        if not self.is_watching or event == "os.mkdir" and arguments[0] == self.scratch:
            return
        flags = arguments[2] if event == "open" and arguments[0] != os.devnull else 0
        if event in CREATING or isinstance(flags, int) and flags & os.O_ACCMODE != os.O_RDONLY:
            frame = sys._getframe(1)
            while frame.f_back and self.is_standard(frame.f_code.co_filename):
                frame = frame.f_back
            # The files of pytest and of the driver serve one copy after another.
            self.has_any |= str(frame.f_globals.get("__name__")).partition(".")[0] not in ("_pytest", "__main__")

    @staticmethod
    def is_standard(file: str) -> bool:
        return file.startswith("<frozen") or is_of_installation(file) and "-packages/" not in file

    def end(self) -> bool:
        """Returns true if the process can be copied."""
        self.is_watching = False
        if os.getpid == self.watched_getpid:
            os.getpid = self.getpid
        if self.has_any:
            return False
        # Libraries that know about copies, such as OpenBLAS, end their threads before the first one.
        with warnings.catch_warnings():
            warnings.simplefilter("ignore")
            os.waitpid(os.fork() or os._exit(0), 0)
        with open("/proc/self/stat", "rb") as status:
            return status.read().rpartition(b")")[2].split()[17] == b"1"
