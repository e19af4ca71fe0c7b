"""Calls that nobody remembers share their interpreters, and nothing else."""

import os
import sys

import mesh
import pytest


@pytest.fixture
def heavy(tmp_path, monkeypatch):
    """An installed module that knows when it was imported."""
    place = tmp_path / "site-packages"
    place.mkdir()
    (place / "heavy.py").write_text("import time\nseen = []\ndef loaded(): pass\nloaded.at = time.monotonic_ns()\n")
    monkeypatch.syspath_prepend(place)
    yield
    sys.modules.pop("heavy", None)


def visit(content):
    import heavy

    heavy.seen.append(1)
    with open("/dev/null", "wb") as file:
        file.write(content)
    return (
        heavy.loaded.at,
        len(heavy.seen),
        len(content),
        [name for name in ("MESH_WARM", "MESH_QUERY_PIPES") if os.getenv(name)],
    )


def one_by_one(sizes):
    with mesh.Executor() as executor:
        return [executor.submit(visit, bytes(size)).result() for size in sizes]


def test_calls_one_after_another_import_once_and_see_nothing_of_each_other(heavy):
    sizes = [0, 1, 1 << 20, 5 << 20, 2]
    found = one_by_one(sizes)
    assert [it[1:] for it in found] == [(1, size, []) for size in sizes]
    assert len({it[0] for it in found}) == 1


def test_each_member_imports_once(heavy, members, monkeypatch):
    monkeypatch.setenv("MESH_HOME", members.homes[0])
    with members.doing_all_work():
        assert len({it[0] for it in one_by_one(range(12))}) <= 4


def test_an_interpreter_outlasts_errors_crashes_and_large_results():
    def act(what):
        return os.abort() if what == "crash" else bytes(what)

    with mesh.Executor() as executor:
        for what, error in (1, None), (-1, ValueError), ("crash", mesh.Error), (17 << 20, None), (2, None):
            future = executor.submit(act, what)
            assert isinstance(future.exception(), error) if error else future.result() == bytes(what)
