"""Functions run in sandboxes, and their results are remembered."""

import concurrent.futures
import ctypes
import dataclasses
import functools
import importlib
import json
import os
import pickle
import random
import re
import select
import signal
import subprocess
import sys
import threading
import time
import traceback
from pathlib import Path

import pytest

import mesh
from mesh import _changes, _program
from mesh._engine import Engine, Group, engine

CALLS = 0


@dataclasses.dataclass
class Job:
    number: int


def identity(item):
    """Returns what differs in each run, unseen by the probe."""
    return item, (os.stat("/proc/self").st_mtime_ns, os.getpid())


def test_recache_replaces_the_results_of_calls(monkeypatch):
    def results():
        return list(mesh.map(identity, ["one", "two"], cache="always"))

    first = results()
    assert results() == first
    with monkeypatch.context() as patch:
        patch.setenv("MESH_RECACHE", "1")
        second = results()
    assert not set(first) & set(second)
    assert results() == second


@pytest.mark.parametrize("reads", ["0", "len(open('data').read())"])
def test_forget_takes_the_file_of_the_calls(tmp_path, reads):
    (tmp_path / "data").write_text("text")
    for name in "ab":
        (tmp_path / f"{name}.py").write_text(
            "import mesh, time\n"
            f"def now(item): return item, time.time_ns(), {reads}\n"
            f"print(list(mesh.map(now, ['{name}{tmp_path.name}'], cache='always')))\n"
        )

    def results():
        return [subprocess.check_output([sys.executable, f"{name}.py"], cwd=tmp_path) for name in "ab"]

    first = results()
    assert results() == first
    _program.output_of(["forget", str(tmp_path / "a.py")])
    second = results()
    assert second[0] != first[0] and second[1] == first[1]
    assert results() == second


def test_results_have_the_order_of_the_items_and_are_remembered():
    first = list(mesh.map(identity, range(100)))
    assert [item for item, _ in first] == list(range(100))
    # Another list of items needs only the new ones.
    again = list(mesh.map(identity, [5, 200, 7]))
    assert again[0] == first[5] and again[2] == first[7] and again[1][0] == 200
    assert list(mesh.map(identity, [200])) == [again[1]]


def test_a_known_result_starts_nothing(monkeypatch):
    expected = list(mesh.map(identity, range(50)))
    monkeypatch.setattr("mesh._engine.Engine._start_process", None)
    assert list(mesh.map(identity, range(50))) == expected


def fail(job):
    if job.number == 3:
        raise KeyError("no such job")
    print("job", job.number)
    return job


def test_an_exception_has_its_traceback_and_its_item(capfd):
    results = mesh.map(fail, [Job(number) for number in range(6)])
    assert [next(results) for _ in range(3)] == [Job(0), Job(1), Job(2)]
    with pytest.raises(KeyError, match="no such job") as caught:
        next(results)
    text = "".join(traceback.format_exception(KeyError, caught.value, None))
    line = fail.__code__.co_firstlineno + 2
    assert f'File "{__file__}", line {line}, in fail\n    raise KeyError("no such job")' in text
    assert "item 3 (Job(number=3))" in text
    assert capfd.readouterr().out == "job 0\njob 1\njob 2\n"


@functools.lru_cache(maxsize=None)
def marks():
    """Returns a list that all calls in one process share."""
    return []


def change(_):
    """Changes whatever it can, and returns what it found before."""
    global CALLS
    CALLS += 1
    marks().append(1)
    seen = [CALLS, len(marks()), os.environ.get("MARK"), os.umask(0o77), getattr(json, "mark", None), os.getcwd()]
    seen += [sorted(os.listdir(directory)) for directory in ("/tmp", "/dev/shm", "/mesh/out")]
    seen += [len([name for name in os.listdir("/proc") if name.isdigit()]), signal.getsignal(signal.SIGUSR1)]
    os.environ["MARK"] = json.mark = "changed"
    os.mkdir("/tmp/directory", 0o500)
    Path("/dev/shm/file").write_text("changed")
    signal.signal(signal.SIGUSR1, signal.SIG_IGN)
    os.chdir("/")
    subprocess.Popen(["sleep", "600"], start_new_session=True)
    return seen, random.random()


def test_a_call_does_not_see_what_another_changed(monkeypatch):
    monkeypatch.setattr("mesh._engine.Group.pace", lambda group: (4, True))
    # These paths would appear on this machine.
    monkeypatch.setattr("mesh._delivery.Delivery.deliver", lambda delivery, effects: "")
    # The listings are about the sandbox, and would lead to the directories of this machine.
    monkeypatch.setattr("mesh._needs.Needs.has_any", lambda *_: False)
    found = list(mesh.map(change, range(8), programs=["sleep"]))
    assert [seen for seen, _ in found] == [found[0][0]] * 8
    assert found[0][0][:5] == [1, 1, None, 0o22, None] and found[0][0][6:8] == [[], []]
    assert len({number for _, number in found}) == 8
    assert CALLS == 0


def wait(seconds):
    time.sleep(seconds)


def test_calls_end_when_nobody_wants_their_results():
    results = mesh.map(wait, [0, 600])
    next(results)
    process = engine().process
    results.close()
    process.wait(timeout=60)
    assert list(mesh.map(wait, [0])) == [None]


LOCK = threading.Lock()


def locked(_):
    with LOCK:
        pass


class Handle(Exception):
    def __reduce__(self):
        return open, ("/nowhere",)


def lose(_):
    raise Handle("lost handle")


def test_an_exception_that_cannot_travel_keeps_its_text():
    with pytest.raises(mesh.Error, match=r"item 0 \(7\) raised an exception that cannot travel.*lost handle"):
        list(mesh.map(lose, [7]))


def test_what_cannot_travel_is_named():
    nested = []
    for _ in range(5000):
        nested = [nested]
    with pytest.raises(pickle.PicklingError, match=r"item 0 .*cannot travel"):
        mesh.map(len, [nested])
    with pytest.raises(pickle.PicklingError, match="locked uses the variable LOCK"):
        mesh.map(locked, [0])
    with pytest.raises(pickle.PicklingError, match=r"item 1 \(<unlocked.*cannot travel"):
        mesh.map(identity, [0, LOCK])


def test_a_chunk_takes_half_a_second_and_ten_times_as_long_as_its_start():
    group = Group(None)
    assert group.pace() == (1, False)
    group.samples = {1: 0.1}
    assert group.pace() == (4, False)
    # Starts in 0.09 s, and needs 0.01 s for each call.
    group.samples = {1: 0.1, 4: 0.13}
    assert group.pace() == (64, False)
    group.samples[64] = 0.73
    assert group.pace()[1] and 80 <= group.pace()[0] <= 81
    group.samples = {1: 2.0, 2: 4.0}
    assert group.pace() == (1, True)


def test_long_calls_need_no_extra_wave():
    for count in range(1, 300):
        group, ends = Group(None), [0] * 66
        group.samples = {1: 6.0}
        group.waiting.extend(range(count))
        while group.waiting:
            size = min(group.pace()[0], group.share(len(ends)))
            ends[ends.index(min(ends))] += len([group.waiting.pop() for _ in range(size)])
        assert max(ends) == -(-count // len(ends))


def test_all_slots_get_calls_before_the_first_one_has_ended(members, monkeypatch):
    monkeypatch.setenv("MESH_HOME", members.homes[0])
    monkeypatch.setattr("mesh._engine.PATIENCE_SECONDS", 3600)
    width, send, is_full = engine().slots + 4, Engine._send_chunk, threading.Event()

    def counting(self, group, calls):
        send(self, group, calls)
        if group.running == width:
            is_full.set()

    monkeypatch.setattr(Engine, "_send_chunk", counting)
    executor = mesh.Executor()
    executor.map(time.sleep, [3600] * 2 * width)
    deadline = time.monotonic() + 120
    try:
        assert is_full.wait(120)
        # Each of the five machines is this one. A worker reports its cores with its first claim.
        while json.loads(_program.output_of(["force", "-"], '"width"'))["width"] != 5 * engine().slots:
            assert time.monotonic() < deadline
    finally:
        executor.shutdown(wait=False, cancel_futures=True)


def crash(number):
    if number == 2:
        os.abort()
    if number == 3:
        os._exit(3)
    return number


def test_a_crash_is_blamed_on_its_item(monkeypatch):
    monkeypatch.setattr("mesh._engine.Group.pace", lambda group: (5, True))
    monkeypatch.setattr(engine(), "slots", 1)
    with mesh.Executor() as executor:
        futures = [executor.submit(crash, number) for number in range(5)]
        assert [futures[place].result() for place in (0, 1, 4)] == [0, 1, 4]
        with pytest.raises(mesh.Error, match=r"item 0 \(2\).*signal 6"):
            futures[2].result()
        with pytest.raises(mesh.Error, match=r"item 0 \(3\).*status 3"):
            futures[3].result()


def test_calls_fail_when_mesh_ends():
    process = engine()._start_process()
    with mesh.Executor() as executor:
        future = executor.submit(wait, 600)
        process.kill()
        with pytest.raises(mesh.Error, match="mesh force"):
            future.result(timeout=60)


PROGRAM = """
import time, mesh
from mesh._engine import engine
process = engine()._start_process()
results = mesh.map(time.sleep, [600])
print(process.pid, flush=True)
next(results)
"""


def test_mesh_ends_with_the_program():
    with subprocess.Popen([sys.executable, "-c", PROGRAM], stdout=subprocess.PIPE) as program:
        # The builds of conda-forge lack `os.pidfd_open`.
        process = ctypes.CDLL(None).syscall(434, int(program.stdout.readline()), 0)
        program.kill()
    assert select.select([process], [], [], 60)[0]
    os.close(process)


@pytest.mark.parametrize("size", [None, 2] if sys.version_info >= (3, 14) else [None])
def test_slices_and_a_buffer_of_results(size):
    with mesh.Executor() as executor:
        assert list(executor.map(lambda text: text[1:], ["ab", "cd", "ef"], buffersize=size)) == ["b", "d", "f"]


def test_ctrl_c_cancels_the_calls_of_an_executor():
    with pytest.raises(KeyboardInterrupt), mesh.Executor() as executor:
        future = executor.submit(wait, 600)
        raise KeyboardInterrupt
    assert future.cancelled()


def nested(number):
    return list(mesh.map(abs, [number]))


def later(number):
    return add(number, 1)


def test_a_function_cannot_start_calls_but_return_them():
    with pytest.raises(mesh.Error, match="cannot call mesh.map; let it return"):
        list(mesh.map(nested, [1]))
    assert mesh.force(*mesh.map(later, [1, 2])) == [2, 3]


def late(name):
    # Neither the local module nor the package is visible in the code.
    return importlib.import_module(name).__name__, importlib.import_module("plug" + "gy").__name__


def test_modules_that_are_found_late_travel_too(tmp_path, monkeypatch):
    (tmp_path / "late_module.py").write_text("import json\n")
    monkeypatch.syspath_prepend(str(tmp_path))
    assert list(mesh.map(late, ["late_module"])) == [("late_module", "pluggy")]


def configured(_):
    import configuration

    return configuration.SIZE, configuration.extra, os.environ["GREETING"], os.environ.get("MESH_HOME")


def test_a_module_keeps_what_the_program_set(tmp_path, monkeypatch):
    (tmp_path / "configuration.py").write_text("SIZE = 1\nUNUSED = [2]\n")
    monkeypatch.syspath_prepend(str(tmp_path))
    module = importlib.import_module("configuration")
    module.SIZE, module.extra = 5, "more"
    assert list(mesh.map(configured, [0], variables={"GREETING": "hello"})) == [(5, "more", "hello", None)]


def test_a_program_is_found_whether_it_is_named_or_not():
    def output(command):
        return os.popen(command).read()

    assert list(mesh.map(output, ["echo hello"])) == ["hello\n"]
    with pytest.raises(FileNotFoundError):
        list(mesh.map(subprocess.call, ["no-such-program"]))
    assert list(mesh.map(output, ["echo hello"], programs=["/bin/sh"])) == ["hello\n"]


def test_numerical_libraries_use_one_thread():
    def threads(**variables):
        return next(mesh.map(os.getenv, ["OMP_NUM_THREADS"], variables=variables))

    assert (threads(), threads(OMP_NUM_THREADS="3")) == ("1", "3")


COMPUTED = """
import logging, math, os, threading, types
SIZE, table, options, turn = 2 * 5, dict(a=1), types.SimpleNamespace(k=1), math.sin
MODE, KEY = os.environ.get("MODE"), os.environ.get("API_KEY")
ABSENT, lock, log = object(), threading.Lock(), logging.getLogger(__name__)
HERE = os.path.dirname(__file__)
login = {}
login["key"], table["b"], options.lock = KEY, ABSENT, lock
def state(given=ABSENT, table=table):
    is_whole = given is ABSENT is table["b"] and options.lock is lock
    return SIZE, table["a"], options.k, turn(0), MODE, KEY or login["key"], is_whole, os.path.isdir(HERE)
"""


def test_a_module_keeps_computed_values(tmp_path, monkeypatch):
    (tmp_path / "computed.py").write_text(COMPUTED)
    monkeypatch.syspath_prepend(str(tmp_path))
    # Elsewhere, the mode of that directory would make the module private.
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("MODE", "fast")
    monkeypatch.setenv("API_KEY", "for nobody else")
    module = importlib.import_module("computed")
    for number, turn in (2, module.math.cos), (3, json.dumps):
        module.SIZE = module.table["a"] = module.options.k = number
        module.turn = turn
        with pytest.warns(match="only on this machine.*the variable API_KEY"):
            found = next(mesh.map(lambda _: module.state(), [0]))
        assert found == (*[number] * 3, turn(0), "fast", "for nobody else", True, True)


SUBTLE = """
ORDER = {"a": 1, "b": 2}
WEIGHTS = [1, 2]
SEEN = {}
GONE = 5
MISSING = object()
class Base:
    def name(self): return "base"
class Derived(Base):
    def name(self): return "derived"
def find(key): return SEEN.get(key, MISSING)
"""


def test_a_module_keeps_deletions_types_order_and_identities(tmp_path, monkeypatch):
    (tmp_path / "subtle.py").write_text(SUBTLE)
    monkeypatch.syspath_prepend(str(tmp_path))
    module = importlib.import_module("subtle")
    module.ORDER, module.WEIGHTS = {"b": 2, "a": 1}, [1.0, 2]
    del module.GONE, module.Derived.name
    missing, seen = module.MISSING, module.SEEN

    def state(item):
        seen["key"] = 1
        identities = module.find("other") is missing is item, module.find("key")
        return repr([module.ORDER, module.WEIGHTS]), hasattr(module, "GONE"), module.Derived().name(), identities

    assert next(mesh.map(state, [missing])) == state(missing)


def test_decorated_functions_can_call_themselves():
    @functools.lru_cache(maxsize=None)
    def paths(steps):
        return 1 if steps < 2 else paths(steps - 1) + paths(steps - 2)

    total = functools.singledispatch(lambda item: paths(item))
    total.register(list, lambda items: sum(map(total, items)))
    assert list(mesh.map(total, [60, [1, [2]]])) == [paths(60), 3]


def patched(_):
    import patchable

    made = patchable.Shape()
    return patchable.helper(), patchable.public(), made.area(), made.sides, made.extra, patchable.Colour.RED.value


PATCHABLE = """
import enum, functools
def helper(): return "old"
@functools.lru_cache
def public(): return helper() + "!"
class Shape:
    __slots__ = ("slot",)
    sides = 3
    def area(self): return self.__private()
    def __private(self): return 1
    def other(self): return self.sides
class Colour(enum.Enum):
    RED = 1
"""


def test_a_module_keeps_what_the_program_replaced(tmp_path, monkeypatch):
    (tmp_path / "patchable.py").write_text(PATCHABLE)
    monkeypatch.syspath_prepend(str(tmp_path))
    module = importlib.import_module("patchable")
    assert _changes.changes("patchable", module.__file__) == {}
    original = module.helper
    module.helper = functools.wraps(original)(lambda: "new " + original())
    module.Shape.area, module.Shape.sides, module.Shape.extra = module.Shape.other, 9, 5
    assert list(mesh.map(patched, [0])) == [("new old", "new old!", 9, 9, 5, 1)]
    (tmp_path / "patchable.py").write_text(PATCHABLE.replace("old", "edited"))
    with pytest.raises(mesh.Error, match="patchable.py changed after the program imported it"):
        mesh.map(patched, [1])


def test_a_module_that_cannot_be_loaded_has_its_traceback(tmp_path, monkeypatch):
    (tmp_path / "data.txt").write_text("text")
    (tmp_path / "with_data.py").write_text("TEXT = open(__file__[:-12] + 'data.txt').read()\n")
    monkeypatch.syspath_prepend(str(tmp_path))
    module = importlib.import_module("with_data")
    assert list(mesh.map(lambda _: module.TEXT, [0])) == ["text"]
    (tmp_path / "data.txt").unlink()
    with pytest.raises(mesh.Error, match="cannot be loaded.*No such file") as caught:
        list(mesh.map(lambda _: module.TEXT, [0]))
    assert f'File "{module.__file__}", line 1, in <module>' in str(caught.value.__cause__)


def read(file, other):
    assert Path(other).read_text() == "b\na\n"
    return Path(file).name, Path(file).read_text()


def sort(file):
    with open(file) as lines:
        first = lines.readline()
    return first, subprocess.check_output(["sort", file], text=True)


def test_files_and_programs_travel(tmp_path):
    (tmp_path / "letters").write_text("b\na\n")
    letters = mesh.File(tmp_path / "letters")
    (tmp_path / "copy").write_text("b\na\n")
    assert list(mesh.map(sort, [letters], programs=["sort"])) == [("b\n", "a\nb\n")]
    # A change that keeps length and time.
    times = os.stat(letters)
    (tmp_path / "letters").write_text("d\nc\n")
    os.utime(letters, ns=(times.st_atime_ns, times.st_mtime_ns))
    assert list(mesh.map(sort, [letters], programs=["sort"])) == [("d\n", "c\nd\n")]
    (tmp_path / "letters").write_text("b\na\n")
    with mesh.Executor() as executor:
        copy = mesh.File(tmp_path / "copy")
        futures = [executor.submit(read, file, letters) for file in (letters, copy, mesh.File(__file__))]
        texts = [future.result() for future in futures]
    assert texts == [("letters", "b\na\n")] + [("copy", "b\na\n")] + [("test_calls.py", Path(__file__).read_text())]


@mesh.thunk
def add(left, right):
    return left + right


@mesh.thunk
def fibonacci(n):
    return n if n < 2 else add(fibonacci(n - 1), fibonacci(n - 2))


@mesh.thunk(variables={"GREETING": "hello"})
def greeting():
    return os.environ["GREETING"]


@mesh.thunk
def circle(n):
    return circle(1 - n)


def test_a_cycle_of_thunks_is_an_error():
    with pytest.raises(mesh.Error, match="wait for their own results: circle"):
        circle(0).result()


def test_thunks_can_return_thunks():
    assert greeting().result() == "hello"
    assert fibonacci(9).result() == 34
    assert mesh.force(add([1], [add(1, 1)]), 7) == [[1, 2], 7]


def test_an_executor_is_one_of_concurrent_futures():
    with mesh.Executor() as executor:
        assert isinstance(executor, concurrent.futures.Executor)
        assert list(executor.map(pow, [2, 3], [5, 2])) == [32, 9]
        done = concurrent.futures.as_completed([executor.submit(int, "12", base=number) for number in (3, 8)])
        assert {future.result() for future in done} == {5, 10}
    with pytest.raises(RuntimeError, match="after shutdown"):
        executor.submit(int)


def test_lost_objects_are_stored_again():
    process = engine()._start_process()
    engine().abandon()
    process.wait(timeout=60)
    _program.call(["gc", "--clear"])
    assert [item for item, _ in mesh.map(identity, range(300, 304))] == list(range(300, 304))


def test_joblib_and_dask():
    """Runs the code in the documentation."""
    dask = pytest.importorskip("dask", reason="run tests/prepare/python to install it")
    text = (Path(__file__).parents[3] / "docs/reference/python.md").read_text()
    (code,) = [block for block in re.findall(r"```python\n(.*?)```", text, re.S) if "import joblib" in block]
    assert "    joblib.Parallel()" in code
    found = {}
    exec(code.replace("    joblib.Parallel()", "    squares = joblib.Parallel()"), found)
    assert found["squares"] == [number**2 for number in range(10)]
    total = dask.delayed(sum)([dask.delayed(pow)(2, 3), 4])
    assert total.compute(scheduler=mesh.Executor()) == 12


def test_commands(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    for name in ("a b", "c"):
        (tmp_path / name).write_text(name)
    mesh.run(["cp", "c", "d"], inputs=["c"], outputs=["d"], check=True)
    assert (tmp_path / "d").read_text() == "c"
    done = mesh.xargs(["cat", "{}"], ["a b", "c"], capture_output=True)
    assert (done.returncode, done.stdout) == (0, b"a bc")


def test_a_wrong_program_is_named(monkeypatch, tmp_path):
    monkeypatch.setenv("MESH", "")
    monkeypatch.setenv("PATH", str(tmp_path))
    # The user may have installed mesh in ~/.local/bin, where it is found without PATH.
    monkeypatch.setattr("mesh._program._scripts", lambda: str(tmp_path))
    with pytest.raises(mesh.Error, match="not in PATH"):
        list(mesh.map(str, [1]))


def abandon(_):
    """Leaves a program that looks for files all the time, and returns whether the call has run as a thunk."""
    subprocess.Popen(["sh", "-c", "echo; while :; do [ -e /tmp ]; done"], stdout=subprocess.PIPE).stdout.readline()
    return os.path.isdir("/mesh/out")


def test_the_end_of_an_abandoned_program_does_not_repeat_its_call(monkeypatch):
    monkeypatch.setattr("mesh._needs.Needs.has_any", lambda *_: False)
    assert all(mesh.map(abandon, range(60), programs=["sh"], cache=False))
