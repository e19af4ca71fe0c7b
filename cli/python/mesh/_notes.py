"""Remembers what is quick to look up and slow to find out again, in a file in the home of mesh.

Results themselves are in the store of mesh. These notes say which thunk contains the result of which item, and which
stored tree contains which version of a package. If the file is lost, mesh finds everything out again.
"""

from __future__ import annotations

import json
import os
import sqlite3
import threading
import time
from typing import Any, Callable, Dict, Iterable, List, Optional, Sequence, Tuple

from . import _program

#: Notes that nobody used for this time are removed.
DAYS_KEPT = 90

#: Number of items for which a query names each. For more, it reads all results of the function.
ITEMS_MAX = 500

_SCHEMA = """
CREATE TABLE IF NOT EXISTS notes (key TEXT PRIMARY KEY, value TEXT, day INTEGER) WITHOUT ROWID;
CREATE TABLE IF NOT EXISTS results
  (function TEXT, item BLOB, name TEXT, position INTEGER, day INTEGER, PRIMARY KEY (function, item)) WITHOUT ROWID;
"""


class Notes:
    """The notes of one home."""

    def __init__(self) -> None:
        directory = _program.home()
        os.makedirs(directory, mode=0o700, exist_ok=True)
        self.path = os.path.join(directory, "python-notes.sqlite")
        self.lock = threading.Lock()
        self.today = int(time.time() // 86400)
        self.base = self._open()

    def _open(self) -> sqlite3.Connection:
        for attempt in range(2):
            base = sqlite3.connect(self.path, timeout=60, check_same_thread=False, isolation_level=None)
            try:
                base.execute("PRAGMA synchronous = OFF")
                base.executescript(_SCHEMA)
                for table in ("notes", "results"):
                    # One row tells whether another process did this today.
                    if base.execute("SELECT 1 FROM notes WHERE key = 'cleaned' AND day = ?", (self.today,)).fetchone():
                        break
                    base.execute(f"DELETE FROM {table} WHERE day < ?", (self.today - DAYS_KEPT,))
                else:
                    base.execute("INSERT OR REPLACE INTO notes VALUES ('cleaned', '', ?)", (self.today,))
                return base
            except sqlite3.DatabaseError:
                base.close()
                if attempt:
                    raise
                os.unlink(self.path)
        raise AssertionError("unreachable")

    def remember(self, key: str, find_out: Callable[[], Any]) -> Any:
        """Returns the value that an earlier call found out for this key, or finds it out."""
        value = self.known(key)
        if value is None:
            value = find_out()
            self.note(key, value)
        return value

    def known(self, key: str) -> Any:
        """Returns a recorded value, or `None`."""
        with self.lock:
            row = self.base.execute("SELECT value FROM notes WHERE key = ?", (key,)).fetchone()
        return json.loads(row[0]) if row else None

    def note(self, key: str, value: Any) -> None:
        """Records a value."""
        with self.lock:
            self.base.execute("INSERT OR REPLACE INTO notes VALUES (?, ?, ?)", (key, json.dumps(value), self.today))

    def forget_trees(self) -> None:
        """Forgets all notes about stored trees, after one has disappeared from the store."""
        with self.lock:
            self.base.execute("DELETE FROM notes WHERE key LIKE 'tree %'")

    def results(self, function: str, items: Sequence[bytes]) -> Dict[bytes, Tuple[str, int]]:
        """Returns where the results of these items are: the name of an object, and the position in it."""
        query = "SELECT item, name, position FROM results WHERE function = ?"
        with self.lock:
            if len(items) > ITEMS_MAX:
                rows = list(self.base.execute(query, (function,)))
            else:
                places = ", ".join("?" * len(items))
                rows = list(self.base.execute(f"{query} AND item IN ({places})", (function, *items)))
        return {item: (name, position) for item, name, position in rows}

    def note_results(self, function: str, name: str, items: Iterable[Optional[bytes]]) -> None:
        """Records that an object contains the results of these items. Skips the positions that have `None`."""
        rows: List[Tuple[Any, ...]] = [
            (function, item, name, position, self.today) for position, item in enumerate(items) if item
        ]
        with self.lock:
            self.base.execute("BEGIN")
            self.base.executemany("INSERT OR REPLACE INTO results VALUES (?, ?, ?, ?, ?)", rows)
            self.base.execute("COMMIT")

    def take_results(self, function: str, items: Sequence[bytes]) -> Dict[bytes, Tuple[str, int]]:
        """Returns where the results of these items are, and forgets it. No other process gets the same ones."""
        known = self.results(function, items)
        query = "DELETE FROM results WHERE function = ? AND item = ?"
        with self.lock:
            return {
                item: known[item]
                for item in items
                if item in known and self.base.execute(query, (function, item)).rowcount
            }


_notes: Optional[Notes] = None


def notes() -> Notes:
    """Returns the notes of the current home."""
    global _notes
    if _notes is None or os.path.dirname(_notes.path) != _program.home():
        _notes = Notes()
    return _notes
