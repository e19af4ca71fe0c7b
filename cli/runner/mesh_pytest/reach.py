"""Tells mesh which code of the project a process has used.

mesh takes every read of a source for a use of all its text, unless this module announces it as an import, and then
reports the fingerprints of `outline`. So whatever is not followed here makes more tests run, never fewer.
"""

from __future__ import annotations

import dis
import os
from collections.abc import Callable
from importlib.machinery import SourceFileLoader
from types import CodeType
from typing import Any

from .dates import Dates
from .entries import watch_entries
from .inputs import Loading, is_of_installation, look_at, status_of
from .inspection import watch_inspection
from .outline import Position, fingerprint, is_function, walk

#: Number of fingerprints in one mark, which has to be a valid path.
PER_MARK = 64

#: Maximum length of the path of a followed module, for the same reason.
PATH_MAX = 500

#: A fingerprint that no outline has.
WHOLE = 0


class Reach:
    def __init__(self) -> None:
        #: Each followed code with its position, whether pytest has rewritten it, and its file; by its id.
        self.codes: dict[int, tuple[CodeType, Position, bool, str]] = {}
        self.modules: dict[str, list[CodeType]] = {}
        self.inodes: dict[int, str] = {}
        #: The ids of the code whose body (false) or lines (true) were used, in the order of their first uses.
        self.uses: dict[tuple[int, bool], None] = {}
        #: Files that count as a whole.
        self.whole: set[str] = set()
        self.lines: set[tuple[str, int]] = set()
        self.actions: dict[int, list[Callable[[], None]]] = {}
        self.reported = 0
        #: True while the driver copies its process.
        self.is_copying = False
        with Loading():
            self.dates, self.entries = Dates(), watch_entries(self.use_all)
        if self.entries:
            watch_inspection(self.codes, self)
            os.register_at_fork(before=lambda: None if self.is_copying else self.use_all())
            self.follow_imports()

    def follow_imports(self) -> None:
        loader: Any = SourceFileLoader
        usual = loader.get_code

        def get_code(own: SourceFileLoader, name: str) -> object:
            # Another loader may compile in its own way.
            is_usual = type(own) is loader and loader.source_to_code is compile_source
            return self.load(own.path, False, lambda: usual(own, name)) if is_usual else usual(own, name)

        loader.get_code, compile_source = get_code, loader.source_to_code

    def follow_rewriting(self, rewrite: object) -> None:
        def following(usual: Callable[..., object]) -> Callable[..., object]:
            return lambda file, *more: self.load(str(file), True, lambda: usual(file, *more))

        for name in {"_read_pyc", "_rewrite_test"} & vars(rewrite).keys():
            setattr(rewrite, name, following(getattr(rewrite, name)))

    def load(self, file: str, is_rewritten: bool, read: Callable[[], Any]) -> object:
        if not self.entries or not isinstance(file, str) or is_of_installation(file) or len(file) > PATH_MAX:
            return read()
        if not file.startswith("/") or not look_at(file, 0):
            return read()
        self.inodes[status_of(file).st_ino] = file
        try:
            with Loading():
                result = read()
        except BaseException:
            self.whole.add(file)
            raise
        if module := result[-1] if isinstance(result, tuple) else result:
            found = list(walk(module))
            self.codes.update((id(code), (code, position, is_rewritten, file)) for code, position in found)
            self.modules.setdefault(file, []).extend(code for code, _ in found)
            self.entries.add([code for code, _ in found])
            self.uses.setdefault((id(module), False))
        return result

    def when_entered(self, code: CodeType, action: Callable[[], None]) -> None:
        """Calls `action` before the report that has this code; at once, if it is not followed."""
        if id(code) in self.codes and (id(code), False) not in self.uses:
            self.actions.setdefault(id(code), []).append(action)
        else:
            action()

    def use_body(self, code: CodeType) -> None:
        # A copy of it would run unseen, and so would those of the functions in it.
        for inner, _ in walk(code):
            self.uses.setdefault((id(inner), False))

    def use_lines(self, code: CodeType) -> None:
        if id(code) in self.codes:
            self.uses.setdefault((id(code), True))

    def use_line(self, file: str, line: int) -> None:
        if (file, line) not in self.lines:
            self.lines.add((file, line))
            for code in self.modules.get(file, ()):
                if code.co_firstlineno <= line and any(it == line for _, it in dis.findlinestarts(code)):
                    self.use_lines(code)

    def use_size(self, inode: int) -> None:
        if inode in self.inodes:
            self.whole.add(self.inodes[inode])

    def use_all(self) -> None:
        """Makes all sources count as a whole in this section, such as for a copy that a test makes of its process."""
        look_at("/.mesh/team/inspected\n\n/", 0)
        while self.actions:
            for action in self.actions.popitem()[1]:
                action()

    def end_collection(self) -> None:
        self.dates.end_collection([code for code, *_ in list(self.codes.values())])

    def new_uses(self) -> list[tuple[int, bool]]:
        """Returns the uses since the last report."""
        for code in self.entries.take() if self.entries else ():
            if id(code) in self.codes:
                self.uses.setdefault((id(code), False))
        return list(self.uses)[self.reported :]

    def use_entered_lines(self, of_modules: bool) -> None:
        """Adds the lines of the functions that the next report has, and with `of_modules`, of its other code too."""
        for key, _ in self.new_uses():
            if of_modules or is_function(self.codes[key][0]):
                self.use_lines(self.codes[key][0])

    def report(self) -> None:
        """Reports all uses since the last report, at the end of a section."""
        uses = self.new_uses()
        self.reported += len(uses)
        files = {file: [str(WHOLE)] for file in list(self.whole)}
        for key, of_lines in uses:
            code, position, is_rewritten, file = self.codes[key]
            files.setdefault(file, []).append(f"{fingerprint(code, position, is_rewritten, of_lines):x}")
            self.dates.search(code)
            for action in () if of_lines else self.actions.pop(key, ()):
                action()
        for file, words in files.items():
            for at in range(0, len(words), PER_MARK):
                look_at(f"/.mesh/team/code\n{' '.join(words[at : at + PER_MARK])}\n{file}", 0)
        look_at("/.mesh/team/followed\n\n", 0)
