"""A function finds the files of its caller, under the rules of `mesh xargs`."""

import ctypes
import importlib
import os
import random
import subprocess
import sys
import time
from pathlib import Path

import mesh
import pytest


@pytest.fixture(autouse=True)
def project(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    Path("input").write_text("one")


def read(name):
    return Path(name).read_text(), os.getpid()


def test_a_result_is_reused_until_its_file_changes():
    first, again = (next(mesh.map(read, ["input"])) for _ in range(2))
    assert first == again and first[0] == "one"
    Path("input").write_text("two")
    assert next(mesh.map(read, ["input"]))[0] == "two"
    Path("input").unlink()
    with pytest.raises(FileNotFoundError):
        next(mesh.map(read, ["input"]))


@pytest.mark.filterwarnings("ignore:a function draws")
def test_calls_with_files_draw_numbers_of_their_own():
    shared = random.Random(1)
    for function in (lambda name: read(name) and random.random()), (lambda name: read(name) and shared.random()):
        assert len({next(mesh.map(function, ["input"])) for _ in range(2)}) == 2


def test_a_call_finds_what_an_earlier_one_of_its_executor_wrote():
    with mesh.Executor() as executor:
        executor.submit(Path("made").write_text, "text").result()
        assert executor.submit(os.path.exists, "made").result()


@pytest.mark.parametrize("line", ["ls", "test -e input && echo input"])
def test_programs_find_files(line):
    assert "input" in next(mesh.map(subprocess.getoutput, [line], programs=["/bin/sh", "ls"]))


def test_a_module_finds_its_data(monkeypatch):
    Path("code").mkdir()
    Path("code/beside.py").write_text("import os\ndef has(it): return os.path.exists(__file__[:-9] + it)\n")
    monkeypatch.syspath_prepend(os.path.abspath("code"))
    module = importlib.import_module("beside")
    assert next(mesh.map(lambda name: module.has(name), ["../input"]))


def test_crashes_and_time_limits_name_their_item():
    with pytest.raises(mesh.Error, match="item 0 .*signal 9"):
        next(mesh.map(lambda name: os.kill(read(name)[1], 9), ["input"]))
    with pytest.raises(mesh.Error, match="item 0 .*time"):
        next(mesh.map(lambda name: read(name) and time.sleep(600), ["input"], timeout=1.5))


def test_packages_and_calls_read_the_size_of_the_memory():
    psutil = pytest.importorskip("psutil", reason="run tests/prepare/python to install it")
    source = "import psutil; total = psutil.virtual_memory().total"

    def on_import(_):
        module = {"__name__": "sized"}
        exec(compile(source, "/lib/python3/sized.py", "exec"), module)
        return module["total"], os.uname().nodename

    total = psutil.virtual_memory().total
    assert next(mesh.map(on_import, [0], packages=["psutil"])) == (total, "mesh")
    assert next(mesh.map(lambda _: psutil.virtual_memory().total, [0])) == total


def test_machine_code_finds_a_file_that_it_would_miss_in_silence():
    psutil = pytest.importorskip("psutil", reason="run tests/prepare/python to install it")
    assert next(mesh.map(lambda path: psutil and ctypes.CDLL(None).access(bytes(path), 0), [Path.cwd() / "input"])) == 0


def test_joblib_shares_its_memory_with_calls():
    joblib = pytest.importorskip("joblib", reason="run tests/prepare/python to install it")

    @joblib.Memory("cache", verbose=0).cache
    def token(_):
        return os.urandom(8)

    first = token(0)
    assert list(mesh.map(token, [0, 1])) == [first, token(1)]


CELLS = """
import os, pathlib
from IPython.core.interactiveshell import InteractiveShell
cell, source = InteractiveShell.instance().run_cell, pathlib.Path("scoring.py")
cell("%load_ext autoreload\\n%autoreload 2")
for step in 1, 100:
    source.write_text(f"def score(x): return x + {step}\\n")
    os.utime(source, (step, step))
    cell("import mesh, scoring; print(*mesh.map(lambda x: scoring.score(x), [1]))")
"""


def test_a_module_that_ipython_has_reloaded_travels_as_edited(monkeypatch):
    pytest.importorskip("IPython", reason="run tests/prepare/python to install it")
    monkeypatch.setenv("IPYTHONDIR", os.getcwd())
    assert subprocess.check_output([sys.executable, "-c", CELLS], text=True) == "2\n101\n"
