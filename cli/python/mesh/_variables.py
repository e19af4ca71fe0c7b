"""Part of the probe: notices the environment variables for which Python code looks.

Those that it misses may have been withheld. Those for which it does not look may change, and its result still holds.
`mesh run` and `mesh test` use this file too, so it imports nothing of the package.
"""

from __future__ import annotations

import os
import sys

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable
    from typing import Any

#: Name that stands for all variables.
ALL = "*"

#: Variables that the interpreter reads before any code runs, and that change what the code does.
OF_INTERPRETER = ("PYTHONDEVMODE", "PYTHONOPTIMIZE", "PYTHONPATH", "PYTHONSAFEPATH", "PYTHONUTF8", "PYTHONWARNINGS")

#: Packages that read variables for the looks of their own output.
RUNNERS = ("_pytest", "pluggy")


def _reader(frame: Any) -> Any:
    """Returns the frame on whose behalf the standard library reads a variable."""
    while frame.f_back is not None:
        file = frame.f_code.co_filename.replace("/lib64/", "/lib/")
        if not (file.startswith("<frozen") or ("/lib/python" in file and "-packages/" not in file)):
            break
        frame = frame.f_back
    return frame


def watch(report: Callable[[str], object], report_any: Callable[[], object] | None = None) -> None:
    """Reports each missing variable once, and `ALL` if code goes through all variables after its imports.

    With `report_any`, also reports the variables that exist, and calls that whenever code goes through all of them.
    """
    kind: Any = type(os.environ)
    get, iterate, show, frame_at = kind.__getitem__, kind.__iter__, kind.__repr__, sys._getframe
    delete, count = kind.__delitem__, kind.__len__
    reported: set[str] = set()

    def note(name: str, frame: Any) -> None:
        if name in reported:
            return
        reader = _reader(frame)
        module = str(reader.f_globals.get("__name__"))
        # `monkeypatch` reads on behalf of a test.
        is_runner = module.partition(".")[0] in RUNNERS and module != "_pytest.monkeypatch"
        is_import = reader.f_code.co_name == "<module>" and "/site" in reader.f_code.co_filename
        if not (is_runner and not name.startswith("PYTEST_")) and not (name == ALL and is_import):
            reported.add(name)
            report(name)

    def note_all(frame: Any) -> None:
        if report_any and ALL not in reported:
            report_any()
        note(ALL, frame)

    def watched_get(self: Any, key: Any) -> Any:
        try:
            value = get(self, key)
        except KeyError:
            note(os.fsdecode(key), frame_at(1))
            raise
        if report_any:
            note(os.fsdecode(key), frame_at(1))
        return value

    def watched_iterate(self: Any) -> Any:
        note_all(frame_at(1))
        return iterate(self)

    def watched_show(self: Any) -> Any:
        note_all(frame_at(1))
        return show(self)

    def watched_delete(self: Any, key: Any) -> None:
        if report_any or self.encodekey(key) not in self._data:
            note(os.fsdecode(key), frame_at(1))
        delete(self, key)

    def watched_count(self: Any) -> Any:
        if report_any:
            report_any()
        return count(self)

    kind.__getitem__, kind.__iter__, kind.__repr__ = watched_get, watched_iterate, watched_show
    kind.__delitem__, kind.__len__ = watched_delete, watched_count


def report_to_recorder() -> None:
    """Tells the recorder of mesh, which sees each path at which this process looks."""
    look_at = os.access

    def report(name: str) -> None:
        if name.isprintable() and len(name) < 200 and "/" not in name:
            look_at("/.mesh/team/variable\n\n" + name, 0)

    for name in OF_INTERPRETER:
        if name not in os.environ:
            report(name)

    def report_any() -> None:
        look_at("/.mesh/team/any-variable\n\n", 0)

    def missing_attribute(name: str) -> Any:
        if name != "environ":
            raise AttributeError(f"module 'posix' has no attribute {name!r}")
        report_any()
        return plain

    # The reads of this dictionary cannot be watched.
    plain = vars(sys.modules["posix"]).pop("environ")
    vars(sys.modules["posix"])["__getattr__"] = missing_attribute
    watch(report, report_any)
    look_at("/.mesh/team/variables-seen\n\n", 0)
