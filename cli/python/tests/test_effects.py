"""The files and the output of a function arrive as those of a direct call."""

import importlib
import os
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

import mesh
import pytest


@pytest.fixture(autouse=True)
def project(tmp_path, monkeypatch):
    for name in ("project", "home"):
        (tmp_path / name).mkdir()
    monkeypatch.chdir(tmp_path / "project")
    monkeypatch.setenv("HOME", str(tmp_path / "home"))


def save(name, text):
    path = Path(name).expanduser()
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(text)


def test_files_arrive_wherever_a_function_can_write(tmp_path):
    with tempfile.TemporaryDirectory(dir="/tmp") as absolute:
        names = ["a", "deep/er/b", "../c", "~/d", f"{absolute}/e"]
        for _ in ("computed", "remembered"):
            list(mesh.map(save, [*names, "~/.cache/f"], "abcdef"))
            assert [Path(name).expanduser().read_text() for name in names] == list("abcde")
            shutil.rmtree("deep")
    assert not (tmp_path / "home/.cache").exists()


def test_files_of_programs_and_of_failed_calls_arrive():
    def work(_):
        subprocess.run(["sh", "-c", "echo made > made"], check=True)
        os.chmod("made", 0o700)
        os.symlink("made", "link")
        sys.unclosed = open("unclosed", "w")  # noqa: SIM115
        sys.unclosed.write("buffered")
        raise KeyError("late")

    with pytest.raises(KeyError, match="late"):
        next(mesh.map(work, [0], programs=["sh"]))
    assert (Path("link").read_text(), os.stat("made").st_mode & 0o777) == ("made\n", 0o700)
    assert Path("unclosed").read_text() == "buffered"


def test_files_are_replaced():
    for text in ("one", "two"):
        next(mesh.map(save, ["out"], [text]))
        assert Path("out").read_text() == text
    Path("out").write_text("edited")
    next(mesh.map(save, ["out"], ["three"]))
    assert Path("out").read_text() == "three"


def append(name):
    with open(name, "a") as file:
        file.write("old")


def accumulate(name):
    Path(name).write_text((Path(name).read_text() if os.path.exists(name) else "") + "new")


def remove(name):
    Path(name).unlink(missing_ok=True)


def clear(name):
    shutil.rmtree(os.path.dirname(os.path.abspath(name)) + "/directory", ignore_errors=True)


@pytest.mark.parametrize(
    "function, expected",
    [(append, ["oldold", "old"]), (accumulate, ["oldnew", "old"]), (remove, [False, "old"]), (clear, ["old", False])],
)
def test_an_existing_file_is_changed_once(function, expected):
    names = ["kept", "directory/kept"]
    list(mesh.map(save, names, ["old"] * 2))
    next(mesh.map(function, ["kept"]))
    assert [os.path.exists(name) and Path(name).read_text() for name in names] == expected


def test_a_function_finds_a_file_by_each_name():
    Path("input").touch()
    for name in "input", os.path.abspath("input"), "/etc/passwd":
        assert next(mesh.map(os.path.exists, [name]))


def test_a_log_that_a_module_has_opened_gets_the_lines_of_all_calls(monkeypatch):
    Path("logged.py").write_text("log = open('log', 'a')\ndef note(n): log.write(f'{n}\\n')\n")
    monkeypatch.syspath_prepend(os.getcwd())
    module = importlib.import_module("logged")
    with module.log:
        list(mesh.map(lambda number: module.note(number), range(6)))
    assert sorted(Path("log").read_text().split()) == list("012345")


def test_long_and_binary_output_is_complete(capfdbinary):
    def shout(size):
        os.write(1, b"\xff" * size)
        raise KeyError("after all that")

    with pytest.raises(KeyError, match="after all that"):
        next(mesh.map(shout, [17 << 20]))
    assert capfdbinary.readouterr().out == b"\xff" * (17 << 20)


UNATTENDED = """
import pathlib, time, mesh
def save(n):
    print("saved", n)
    pathlib.Path(f"out{n}").touch()
mesh.Executor().map(save, [1])
mesh.map(time.sleep, [600])
"""


def test_a_program_waits_for_its_executors_and_names_other_unfinished_calls():
    done = subprocess.run([sys.executable, "-c", UNATTENDED], capture_output=True, text=True, check=True)
    assert done.stdout == "saved 1\n" and Path("out1").exists()
    assert "without the result of item 0 (600)" in done.stderr
