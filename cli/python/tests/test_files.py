"""A function finds the files of its caller, under the rules of `mesh xargs`."""

import contextlib
import ctypes
import importlib
import os
import random
import shutil
import ssl
import subprocess
import sys
import tempfile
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


#: Ways to use a name that raise no audit event, and no error if nothing has it.
SILENT = {
    "access": lambda name: ctypes.CDLL(None).access(name.encode(), 0),
    "resolved": lambda name: ctypes.CDLL(None).access(bytes(Path(name).resolve()), 0),
    "create": lambda name: ctypes.CDLL(None).creat(f"{name}/new".encode(), 0o600) > 0,
    "remove": lambda name: ctypes.CDLL(None).unlink(name.encode()),
    "rename": lambda name: ctypes.CDLL(None).rename(name.encode(), b"moved"),
    "read": lambda name: subprocess.getoutput(f"cat 2>&- $(echo {name[::-1]} | rev)"),
    "list": lambda name: subprocess.getoutput(f"cd 2>&- {name} && echo *"),
    "list here": lambda name: subprocess.getoutput("echo *"),
    "link of a program": lambda name: subprocess.getoutput(f"ln -s {name} link; cat link 2>&-; rm link"),
    "link": lambda name: (os.symlink(name, "link"), os.path.exists("link"), os.unlink("link")),
}


@pytest.mark.parametrize("engine", ["auto", "container"])
def test_unseen_code_has_the_effects_of_a_plain_call(engine, tmp_path, monkeypatch):
    if engine == "container" and os.geteuid():
        pytest.skip("only root has the container engine")
    monkeypatch.setenv("MESH_ENGINE", engine)
    mesh._engine.engine()._kill()
    draw, project = random.Random(os.environ.get("MESH_TESTS_SEED", "1") + engine), tmp_path / "project"

    def outcome(run, name):
        shutil.rmtree(project, ignore_errors=True)
        (project / "work/directory").mkdir(parents=True)
        for file in "beside", "work/file", "work/directory/file":
            (project / file).write_text(file)
        monkeypatch.chdir(project / "work")
        return run(name), sorted(project.rglob("*"))

    for way, function in SILENT.items():
        names = ["directory", "../work"] if way in ("create", "list") else ["file", "directory/file", "../beside"]
        name = draw.choice(["", "./", f"{project}/work/"]) + draw.choice(names)
        options = {"programs": ["/bin/sh", "cat", "ln", "rev", "rm"], "cache": False}
        found = outcome(lambda it: next(mesh.map(function, [it], **options)), name)  # noqa: B023
        assert found == outcome(function, name), (way, name)
    mesh._engine.engine()._kill()


def renew(name):
    if os.path.exists(name):
        shutil.rmtree(name)
    os.makedirs(name)


def lock(name):
    with contextlib.suppress(FileExistsError):
        os.close(os.open(f"{name}/file", os.O_CREAT | os.O_EXCL))
        os.unlink(f"{name}/file")
        return "acquired"


def make(name):
    with contextlib.suppress(FileExistsError):
        os.mkdir(name)
        return "made"


def trust(name):
    try:
        ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT).load_verify_locations(f"{name}/file")
    except OSError as error:
        return type(error).__name__


#: Uses of a directory with a file, each of which would succeed in another way without it.
OF_DIRECTORY = [
    renew,
    make,
    lambda name: (os.makedirs(name, exist_ok=True), lock(name)),
    lambda name: (os.makedirs(name, exist_ok=True), Path(name, "file").write_text("new"), os.unlink(f"{name}/file")),
    lambda name: ctypes.CDLL(None).mkdir(name.encode(), 0o700),
    lambda name: Path(name).resolve(),
    lambda name: os.path.abspath(name),
    lambda name: Path("list").write_text(os.path.abspath(name)),
    trust,
]


@pytest.mark.parametrize("function", OF_DIRECTORY)
def test_a_call_finds_a_directory_that_it_would_make_or_name(function):
    def outcome(run):
        Path("list").unlink(missing_ok=True)
        Path("out").mkdir(exist_ok=True)
        Path("out/file").write_text("old")
        return run("out"), {it: it.is_file() and it.read_text() for it in Path().rglob("*")}

    assert outcome(lambda name: next(mesh.map(function, [name]))) == outcome(function)


def test_directories_that_may_exist_and_temporary_files_need_no_command():
    def work(name):
        os.makedirs(f"{name}/one", exist_ok=True)
        Path(name, "other/deep").mkdir(parents=True, exist_ok=True)
        with tempfile.TemporaryDirectory() as scratch, tempfile.NamedTemporaryFile():
            Path(scratch, "file").touch()
        Path(name, "part").write_text("text")
        os.rename(f"{name}/part", f"{name}/whole")
        return os.uname().nodename

    Path("out/one").mkdir(parents=True)
    assert next(mesh.map(work, ["out"])) == "mesh" and Path("out/whole").read_text() == "text"


def test_machine_code_counts_although_its_module_hides():
    pytest.importorskip("psutil", reason="run tests/prepare/python to install it")

    def hide(_):
        importlib.import_module("psutil")
        for name in [it for it in sys.modules if it.startswith("psutil")]:
            del sys.modules[name]
        return sys.modules["mesh._chance"].has_unwatched_code()

    assert next(mesh.map(hide, [0], packages=["psutil"]))


def test_calls_that_miss_nothing_stay_in_their_sandbox():
    pandas = pytest.importorskip("pandas", reason="run tests/prepare/python to install it")

    def work(name):
        total = pandas.Series([1, 2]).sum()
        return total, Path("input").resolve().name, SILENT["access"](name), os.uname().nodename

    assert next(mesh.map(work, ["absent"])) == (3, "input", -1, "mesh")
    assert next(mesh.map(subprocess.getoutput, ["uname -n"], programs=["/bin/sh", "uname"])) == "mesh"


def test_a_call_finds_the_programs_and_the_temporary_files_of_its_caller(monkeypatch):
    Path("bin").mkdir()
    Path("bin/own-tool").symlink_to("/bin/true")
    monkeypatch.setenv("PATH", f"{os.path.abspath('bin')}:{os.environ['PATH']}")
    assert next(mesh.map(shutil.which, ["own-tool"])) == os.path.abspath("bin/own-tool")
    with tempfile.NamedTemporaryFile(dir="/tmp") as file:
        assert os.path.basename(file.name) in next(mesh.map(os.listdir, ["/tmp"]))
    assert next(mesh.map(subprocess.getoutput, ["cat /proc/version"], programs=["/bin/sh", "cat"])).startswith("Linux")


def test_a_module_finds_its_settings_unless_its_values_travel(tmp_path, monkeypatch):
    Path("tuned.py").write_text("import os\nis_tuned = os.path.exists(os.path.expanduser('~/.tunedrc'))\n")
    monkeypatch.syspath_prepend(tmp_path)
    monkeypatch.setenv("HOME", str(tmp_path))

    def is_tuned(_):
        import tuned

        return tuned.is_tuned

    assert not next(mesh.map(is_tuned, [0]))
    Path(".tunedrc").touch()
    assert next(mesh.map(is_tuned, [0]))
    # Its values now travel, so that the call needs no files.
    module = importlib.import_module("tuned")
    assert next(mesh.map(lambda _: (module.is_tuned, os.uname().nodename), [0])) == (True, "mesh")
    Path("locked.py").write_text("import os, threading\nlock = os.path.exists('input') and threading.Lock()\n")
    importlib.invalidate_caches()
    locked = importlib.import_module("locked")
    assert next(mesh.map(lambda _: bool(locked.lock), [0]))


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
