"""Fingerprints of the compiled code of a module. Its *outline* is the set of all of them.

The module, each class and each function has one fingerprint for its body, and one for its line numbers. A body includes
what can be seen of the functions in it without calling them: their parameters, kinds, closures and docstrings.
So an edit changes nothing for a process if the new outline has the fingerprints of all bodies that it has entered.
"""

from __future__ import annotations

import ast
import dis
import sys
import warnings
from collections.abc import Iterator
from importlib.util import source_hash
from types import CodeType

#: Flags for `*arguments` and `**named`.
VARIADIC = (4, 8)

#: The way from a module to some code in it: at each level, its number among its siblings.
Position = tuple[int, ...]


def walk(code: CodeType, position: Position = ()) -> Iterator[tuple[CodeType, Position]]:
    yield code, position
    for at, inner in enumerate([it for it in code.co_consts if type(it) is CodeType]):
        yield from walk(inner, (*position, at))


def is_function(code: CodeType) -> bool:
    """Returns false for the body of a module or a class (`CO_OPTIMIZED`)."""
    return bool(code.co_flags & 1)


def interface_of(code: CodeType) -> object:
    counts = code.co_posonlyargcount, code.co_argcount, code.co_kwonlyargcount
    parameters = code.co_varnames[: sum(counts[1:]) + sum(bool(code.co_flags & it) for it in VARIADIC)]
    # Since Python 3.14, the first constant is a docstring only with `CO_HAS_DOCSTRING`.
    may_have_text = sys.version_info < (3, 14) or code.co_flags & 0x4000000
    docstring = [it for it in code.co_consts[:1] if type(it) is str and may_have_text]
    return code.co_name, code.co_flags, counts, parameters, code.co_freevars, docstring


def canonical(value: object) -> object:
    """Returns a constant in a form that has the same text in every process."""
    if type(value) is CodeType:
        return ["code", interface_of(value)]
    if type(value) is frozenset:
        return ["set", sorted(ascii(canonical(it)) for it in value)]
    if type(value) is int:
        # The length of decimal numbers is limited.
        return [hex(value)]
    return tuple(map(canonical, value)) if type(value) is tuple else value


def steps_of(code: CodeType) -> object:
    if is_function(code) or "__firstlineno__" not in code.co_names or sys.version_info < (3, 13):
        return code.co_code, canonical(code.co_consts)
    # A class stores its own line, so that `inspect` finds its source.
    found = dis.get_instructions(code)
    steps = [(it.opname, canonical(it.argval), it.opcode in dis.hasconst or it.arg) for it in found]
    at = next((at for at, it in enumerate(steps) if it[:2] == ("STORE_NAME", "__firstlineno__")), 0)
    return steps[: max(0, at - 1)] + steps[at:]


def fingerprint(code: CodeType, position: Position, is_rewritten: bool, of_lines: bool) -> int:
    """Returns 64 bits that depend on the version of Python. The lowest is set if pytest has rewritten the module."""
    if of_lines:
        parts: object = (
            code.co_firstlineno,
            getattr(code, "co_linetable" if sys.version_info >= (3, 10) else "co_lnotab"),
        )
    else:
        names = code.co_names, code.co_varnames, code.co_cellvars
        parts = steps_of(code), names, code.co_flags, getattr(code, "co_exceptiontable", b"")
    return int.from_bytes(source_hash(ascii((position, parts)).encode()), "big") & ~1 | is_rewritten


def outline(source: bytes, is_rewritten: bool) -> list[int]:
    """Returns the outline of a source. It is empty if compiling fails or warns, which concerns all tests."""
    if is_rewritten:
        from _pytest.assertion.rewrite import rewrite_asserts
    with warnings.catch_warnings():
        warnings.simplefilter("error")
        try:
            tree = ast.parse(source)
            if is_rewritten:
                rewrite_asserts(tree, source, "<source>")
            module = compile(tree, "<source>", "exec", dont_inherit=True)
        except (SyntaxError, ValueError, RecursionError, Warning):
            return []
    return [fingerprint(*it, is_rewritten, of_lines) for it in walk(module) for of_lines in (False, True)]


def serve() -> int:
    """Answers each request with a line. A request is the line `IS_REWRITTEN LENGTH`, and a source."""
    for line in sys.stdin.buffer:
        is_rewritten, length = map(int, line.split())
        print("\x1e", *outline(sys.stdin.buffer.read(length), bool(is_rewritten)), flush=True)
    return 0
