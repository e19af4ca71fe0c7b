"""Uses SQLite, which locks files and reads a random device."""

import sqlite3


def test_database(tmp_path):
    sqlite3.connect(tmp_path / "db").execute("create table t (c)")
