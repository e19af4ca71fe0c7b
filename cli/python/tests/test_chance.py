"""Each occurrence of a call is a trial of its own, and results that depend on chance are not remembered."""

import datetime
import os
import random
import subprocess
import tempfile
import time
import uuid
from random import random as imported

import mesh
import pytest

SHARED = random.Random(1)


def stamp(_=None):
    """Returns what differs in each run, unseen by the probe."""
    # The time of a file advances in steps of some milliseconds, and addresses are random.
    return os.stat("/proc/self").st_mtime_ns, os.getpid(), id([])


def twice(function, **options):
    return [list(mesh.map(function, [1] * 3, **options)) for _ in range(2)]


def late(_):
    return __import__("ran" + "dom").getrandbits(64)


def device(_):
    with open("/dev/ur" + "ando" + chr(109), "rb") as file:
        return file.read(8)


def seeds_too_late(seed):
    number = random.random()
    random.seed(seed)
    return number


@pytest.mark.parametrize(
    "function",
    [lambda _: imported(), lambda _: random.Random().random(), lambda _: uuid.uuid4(), late, device, seeds_too_late],
)
def test_trials_differ_within_and_between_maps(function):
    first, second = twice(function)
    assert len({*first, *second}) == 6


def test_the_clock_of_machine_code_is_not_repeated():
    def now(_):
        import numpy

        return numpy.datetime64("now"), stamp()

    for function in now, lambda _: uuid.uuid1():
        first, second = twice(function)
        assert first != second and first != list(mesh.map(function, [1] * 3)) != second


def test_a_generator_outside_of_the_calls_gets_new_seeds():
    with pytest.warns(match="new seed for each call"):
        first, second = twice(lambda _: SHARED.random())
    assert len({*first, *second}) == 6


def test_numpy_trials_differ_unless_they_are_seeded():
    numpy = pytest.importorskip("numpy", reason="run tests/prepare/python to install it")
    shared, rand = numpy.random.default_rng(), numpy.random.rand

    def trial(kind):
        if kind == "seeded":
            numpy.random.seed(1)
            return rand() + numpy.random.default_rng(1).random(), stamp()
        return {"implicit": rand, "new": lambda: numpy.random.default_rng().random(), "shared": shared.random}[kind]()

    assert next(mesh.map(trial, ["seeded"])) == next(mesh.map(trial, ["seeded"]))
    with pytest.warns(match="new seed for each call"):
        numbers = [number for _ in range(2) for number in mesh.map(trial, ["implicit", "new", "shared"] * 2)]
    assert len(set(numbers)) == 12


def test_seeded_calls_and_temporary_files_are_remembered():
    def seeded(seed):
        random.seed(seed)
        with tempfile.TemporaryDirectory():
            return random.random() + random.Random(seed).random(), stamp()

    first, second = twice(seeded)
    assert first == second and len(set(first)) == 3
    assert {number for number, _ in first} == {2 * random.Random(1).random()}


def test_cache_chooses_what_is_remembered():
    first, second = twice(stamp, cache=False)
    assert len({*first, *second}) == 6
    first, second = twice(lambda _: os.urandom(8), cache="always")
    assert first == second and len(set(first)) == 3
    with pytest.raises(ValueError, match="cache must be"):
        mesh.map(stamp, [1], cache="sometimes")


def test_an_executor_remembers_only_if_asked():
    def results(**options):
        with mesh.Executor(**options) as executor:
            return [future.result() for future in [executor.submit(stamp, 2) for _ in range(3)]]

    first = results(cache=True)
    assert results(cache=True) == first
    assert len({*first, *results(), *results()}) == 9


@mesh.thunk
def trial():
    return random.random()


@mesh.thunk
def indirect():
    return trial()


def test_equal_thunks_share_only_repeatable_results():
    same, timed = trial(), mesh.thunk(stamp)
    numbers = mesh.force(same, same, trial(), indirect(), indirect(), indirect())
    assert numbers[0] == numbers[1] and len(set(numbers)) == 5
    assert len(set(mesh.force(timed(3), timed(3)))) == 1
    timed = mesh.thunk(cache=False)(stamp)
    assert len(set(mesh.force(timed(3), timed(3)))) == 2


def key(_):
    return subprocess.check_output(["od", "-N8", "/dev/urandom"])


@pytest.mark.parametrize(
    "function", [lambda _: time.time_ns(), lambda _: datetime.datetime.now(), lambda _: time.perf_counter_ns(), key]
)
def test_the_clock_and_other_programs_are_not_repeated(function):
    runs = [value for _ in range(3) for value in mesh.map(function, [1, 2], programs=["od"])]
    assert len(set(runs)) == 6


@pytest.mark.parametrize("ask", [lambda: time.monotonic(), lambda: os.times(), lambda: open("/proc/self/stat").close()])
def test_equal_runs_prove_nothing_about_calls_that_the_probe_cannot_judge(ask):
    def timed(_):
        ask()
        return stamp()

    with pytest.warns(match='timed, which may use the clock or randomness; if not, pass cache="always"'):
        runs = [value for _ in range(3) for value in mesh.map(timed, range(7))]
    assert len(set(runs)) == 21
    first, second = twice(timed, cache="always")
    assert first == second


def test_some_items_do_not_vouch_for_others():
    def check(is_timed):
        now = time.monotonic()
        return now if is_timed else 0

    with pytest.warns(match="may use the clock"):
        runs = [list(mesh.map(check, [False] * 10 + [True]))[-1] for _ in range(3)]
    assert len(set(runs)) == 3


@pytest.mark.parametrize(
    ("words", "is_reused"),
    [(["sort"], True), (["sort", "-R"], False), (["sh", "-c", ":"], False), (["perl", "-e1"], False)],
)
@pytest.mark.filterwarnings("ignore:mesh does not reuse")
def test_a_call_may_start_repeatable_tools(words, is_reused):
    def start(_):
        return subprocess.check_output(words, input=b"b\na\n"), stamp()

    first, second = twice(start, programs=words[:1])
    assert (first == second) == is_reused
