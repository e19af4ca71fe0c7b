"""Compiles all modules below a directory, so that no thunk has to: `python _compile.py DIRECTORY PATH_IN_SANDBOX`.

The files are valid whatever the times of the sources are, and their bytes depend on the sources alone. This needs
PYTHONHASHSEED=0 before Python 3.11.
"""

import _imp
import importlib.util
import marshal
import os
import sys
import types
from typing import Optional


def compile_tree(directory: str, target: str) -> None:
    """Writes a `.pyc` file for each module below `directory`, which will be at `target`, and removes all others."""
    for current, directories, names in os.walk(directory):
        if "__pycache__" in directories:
            directories.remove("__pycache__")
        written = set()
        for name in names:
            if not name.endswith(".py"):
                continue
            path = os.path.join(current, name)
            with open(path, "rb") as file:
                source = file.read()
            code = installed_code(path) or compiled_code(source, target + path[len(directory) :])
            if code is None:
                continue
            _imp._fix_co_filename(code, target + path[len(directory) :])  # type: ignore[attr-defined]
            compiled = importlib.util.cache_from_source(path)
            os.makedirs(os.path.dirname(compiled), exist_ok=True)
            # The copy of an installed one may be read-only.
            if os.path.exists(compiled):
                os.unlink(compiled)
            with open(compiled, "xb") as file:
                # Flag 1: the hash of the source is valid without a check.
                file.write(importlib.util.MAGIC_NUMBER + (1).to_bytes(4, "little"))
                file.write(importlib.util.source_hash(source) + stable_bytes(code))
            written.add(os.path.basename(compiled))
        cache = os.path.join(current, "__pycache__")
        for name in os.listdir(cache) if os.path.isdir(cache) else ():
            if name not in written:
                os.unlink(os.path.join(cache, name))


def stable_bytes(code: types.CodeType) -> bytes:
    """Returns the bytes of some code. Those of later versions of the format depend on what else refers to its parts."""
    try:
        return marshal.dumps(code, 2)
    except ValueError:
        # Since Python 3.14, a slice can be a constant. Nothing else refers to the parts of a fresh copy.
        return marshal.dumps(marshal.loads(marshal.dumps(code)))


def compiled_code(source: bytes, path: str) -> Optional[types.CodeType]:
    """Compiles a module. Returns `None` for templates, and for tests of other versions of Python."""
    try:
        return compile(source, path, "exec", dont_inherit=True)
    except (SyntaxError, ValueError, RecursionError):
        return None


def installed_code(path: str) -> Optional[types.CodeType]:
    """Returns the code of the `.pyc` file that belongs to a module, if it is up to date."""
    if sys.version_info < (3, 11):
        # The order of constant sets is that of the process that compiled it.
        return None
    try:
        with open(importlib.util.cache_from_source(path), "rb") as file:
            content = file.read()
    except OSError:
        return None
    found = os.stat(path)
    fields = (0, int(found.st_mtime) & 0xFFFFFFFF, found.st_size & 0xFFFFFFFF)
    head = importlib.util.MAGIC_NUMBER + b"".join(field.to_bytes(4, "little") for field in fields)
    return marshal.loads(content[16:]) if content.startswith(head) else None


if __name__ == "__main__":
    compile_tree(*sys.argv[1:])
