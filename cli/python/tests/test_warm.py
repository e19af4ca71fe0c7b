"""Calls that nobody remembers share their interpreters, and nothing else."""

import os
import subprocess
import sys
from pathlib import Path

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


def test_a_package_travels_that_is_installed_between_two_calls(tmp_path, monkeypatch):
    def answer(name):
        return __import__(name).ANSWER

    place = tmp_path / "site-packages"
    place.mkdir()
    assert list(mesh.map(abs, [-1])) == [1]
    for number, name in enumerate(["early_package", "late_package"]):
        (place / f"{name}.py").write_text(f"ANSWER = {number}\n")
        monkeypatch.syspath_prepend(place)
        assert list(mesh.map(answer, [name])) == [number]
        assert not mesh._packages.is_local(name)


READER = """
import mesh, os
print(*mesh.map(lambda name: (open(name).read(), os.uname().nodename == "mesh"), ["input", "closed"]))
"""


def test_a_member_gets_a_file_unless_it_is_private(members, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    Path("input").write_text("one")
    Path("closed").write_text("canary-in-a-file")
    for name, mode in ("input", 0o644), ("closed", 0o600):
        os.chmod(name, mode)
    variables = {"MESH": mesh._program.program(), "MESH_HOME": members.homes[0], "MESH_REMOTE_ONLY": "1"}
    variables["PYTHONPATH"] = str(Path(mesh.__file__).parents[1])
    done = subprocess.run([sys.executable, "-c", READER], env=variables, capture_output=True, text=True, check=False)
    assert done.stdout == "('one', True) ('canary-in-a-file', False)\n", done.stderr
    assert "closed" in done.stderr
    assert subprocess.call(["grep", "-rqs", "canary-in-a-file", *members.homes[1:]]) != 0


def test_an_interpreter_outlasts_errors_crashes_and_large_results():
    def act(what):
        return os.abort() if what == "crash" else bytes(what)

    with mesh.Executor() as executor:
        for what, error in (1, None), (-1, ValueError), ("crash", mesh.Error), (17 << 20, None), (2, None):
            future = executor.submit(act, what)
            assert isinstance(future.exception(), error) if error else future.result() == bytes(what)
