"""A function sees the variables, the time zone and the files of its caller."""

import datetime
import glob
import os
import subprocess
import sys
import time
import warnings
from pathlib import Path

import mesh
import pytest


def scale(_):
    return os.environ.get("SCALE", "1")


def test_a_variable_counts_when_it_is_read(monkeypatch):
    assert next(mesh.map(scale, [0])) == "1"
    for value in "7", "8":
        monkeypatch.setenv("SCALE", value)
        assert next(mesh.map(scale, [0])) == value
    monkeypatch.delenv("SCALE")
    assert next(mesh.map(scale, [0])) == "1"


def test_a_secret_that_is_read_keeps_the_call_here(monkeypatch):
    monkeypatch.setenv("API_TOKEN", "a1b2c3d4e5f6")
    with pytest.warns(match="only on this machine, because a function reads the variable API_TOKEN"):
        assert next(mesh.map(lambda _: len(os.environ["API_TOKEN"]), [0])) == 12
    monkeypatch.setenv("ODD", "scott/tiger@db")
    with pytest.warns(match='only on this machine.*allow = .*"API_TOKEN".*"ODD"'):
        assert "API_TOKEN" in next(mesh.map(lambda _: list(os.environ), [0]))


def test_a_function_gets_the_variables_of_the_terminal_that_it_reads(monkeypatch):
    monkeypatch.setenv("COLUMNS", "7")
    monkeypatch.setenv("KITTY_PID", "8")
    assert next(mesh.map(lambda _: (os.getenv("COLUMNS"), os.getenv("KITTY_PID")), [0])) == ("7", "8")


@pytest.mark.parametrize("zone", ["CET-1", "Asia/Tokyo"])
def test_local_time_is_that_of_the_caller(zone):
    def local(seconds):
        return str(datetime.datetime.fromtimestamp(seconds))

    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("TZ", zone)
        time.tzset()
        results = next(mesh.map(local, [1700003000])), local(1700003000)
    time.tzset()
    assert results[0] == results[1]


def test_a_zone_that_a_function_chooses_is_never_taken_for_utc():
    def hour(zone):
        os.environ["TZ"] = zone
        time.tzset()
        return time.localtime(0).tm_hour

    assert list(mesh.map(hour, ["JST-9", "UTC"])) == [9, 0]
    assert next(mesh.map(hour, ["Asia/Tokyo"])) == 9


@pytest.mark.parametrize(
    "search", [lambda it: glob.glob(f"{it}/*.csv"), lambda it: list(Path().rglob("*.csv")), lambda it: os.listdir()]
)
def test_a_listing_has_the_files_of_the_caller(search, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    assert next(mesh.map(search, ["data"])) == []
    Path("data").mkdir()
    Path("data/a.csv").touch()
    assert next(mesh.map(search, ["data"])) == search("data")


def test_looks_that_change_nothing_are_no_error(tmp_path, monkeypatch):
    def look(name):
        warnings.warn("Python looks for the source of this line", stacklevel=1)
        return glob.glob("*.png"), Path(name).resolve().name

    monkeypatch.chdir(tmp_path)
    Path("notes").touch()
    assert next(mesh.map(look, [str(tmp_path / "notes")])) == ([], "notes")


def test_an_argument_that_calls_share_is_stored_once():
    def size():
        return int(subprocess.check_output(["du", "-sm", os.environ["MESH_HOME"]]).split()[0])

    def pick(data, at):
        return data[at]

    next(mesh.map(pick, [b"a"], [0]))
    data, before = os.urandom(5 << 20), size()
    with mesh.Executor() as executor:
        assert [executor.submit(pick, data, at).result() for at in range(6)] == list(data[:6])
    assert size() - before < 15


def test_calls_run_without_a_home_unless_they_must_run_elsewhere(tmp_path):
    def run(**more):
        variables = {**os.environ, "MESH_HOME": "/proc/none", "TMPDIR": str(tmp_path), **more}
        words = [sys.executable, "-c", "import mesh; print(*mesh.map(abs, [-1, -2]))"]
        return subprocess.run(words, env=variables, capture_output=True, text=True, check=False)

    done = run()
    assert (done.stdout, done.stderr.count("allow writing to /proc/none")) == ("1 2\n", 1), done.stderr
    assert not list(tmp_path.iterdir())
    assert run(MESH_REMOTE_ONLY="1").stdout == "1 2\n"


@pytest.mark.skipif(os.geteuid() != 0, reason="only root has the container engine")
def test_calls_end_without_a_namespace_for_processes():
    words = [sys.executable, "-c", "import mesh; print(*mesh.map(abs, [-3, -4], cache=False))"]
    assert subprocess.check_output(words, env={**os.environ, "MESH_ENGINE": "container"}, timeout=600) == b"3 4\n"


def test_a_library_may_be_found_under_several_spellings(tmp_path):
    """The run paths of conda's packages lead from many directories to one, and its BLAS has several names."""
    (tmp_path / "answer.c").write_text("int answer(void) { return 42; }")
    (tmp_path / "main.c").write_text("int answer(void); int main(void) { return answer(); }")
    subprocess.run("cc -shared answer.c -o libanswer.so".split(), cwd=tmp_path, check=True)
    (tmp_path / "libalias.so").symlink_to("libanswer.so")
    link = "cc main.c -L. -Wl,--no-as-needed -lanswer -lalias -Wl,-rpath,$ORIGIN/.. -o".split()
    programs = [str(tmp_path / name / name) for name in ("one", "other")]
    for program in programs:
        os.mkdir(os.path.dirname(program))
        subprocess.run([*link, program], cwd=tmp_path, check=True)
    assert list(mesh.map(lambda name: subprocess.call([name]), ["one", "other"], programs=programs)) == [42, 42]
    # An extension module may be a package of its own.
    assert mesh._environment._binaries(str(tmp_path / "libanswer.so")) == [str(tmp_path / "libanswer.so")]


@pytest.mark.parametrize("directory", ["lib", "lib64"])
def test_the_standard_library_reads_variables_for_its_caller(directory):
    from mesh._variables import _reader

    code = compile("reader(sys._getframe())", f"/usr/{directory}/python3.13/shutil.py", "eval")
    assert eval(code, {"reader": _reader, "sys": sys}) is sys._getframe()


def test_joblib_sets_the_number_of_inner_threads():
    joblib = pytest.importorskip("joblib", reason="run tests/prepare/python to install it")
    import mesh.joblib  # noqa: F401

    with joblib.parallel_config("mesh", n_jobs=2, inner_max_num_threads=3, variables={"SCALE": "5"}):
        assert joblib.Parallel()(joblib.delayed(os.getenv)(it) for it in ("OMP_NUM_THREADS", "SCALE")) == ["3", "5"]


SETTINGS = """
import calendar, csv, decimal, logging, sys, warnings, mesh, numpy
def attempt(work):
    try:
        return work()
    except Exception as error:
        return type(error).__name__
def depth(left):
    return left and 1 + depth(left - 1)
def report(text):
    return (
        str(decimal.Decimal(text).quantize(decimal.Decimal("0.01"))),
        attempt(lambda: depth(1500)),
        attempt(lambda: warnings.warn("old", FutureWarning)),
        attempt(lambda: str(numpy.array([1.0]) / 0)),
        str(numpy.array([1 / 3])),
        calendar.monthcalendar(2020, 1)[0],
        csv.field_size_limit(),
        logging.raiseExceptions,
    )
decimal.getcontext().rounding = decimal.ROUND_HALF_UP
sys.setrecursionlimit(3000)
warnings.simplefilter("error", FutureWarning)
numpy.seterr(divide="raise")
numpy.set_printoptions(precision=2)
calendar.setfirstweekday(6)
csv.field_size_limit(777777)
logging.raiseExceptions = False
for apply in map, mesh.map:
    print(*apply(report, ["2.665"]))
"""


def test_calls_have_the_settings_that_the_program_has_made_in_installed_modules(tmp_path):
    pytest.importorskip("numpy", reason="run tests/prepare/python to install it")
    (tmp_path / "main.py").write_text(SETTINGS)
    variables = {**os.environ, "PYTHONPATH": str(Path(mesh.__file__).parents[1])}
    plain, meshed = subprocess.check_output(
        [sys.executable, tmp_path / "main.py"], env=variables, text=True
    ).splitlines()
    assert meshed == plain
    assert (
        plain == "('2.67', 1500, 'FutureWarning', 'FloatingPointError', '[0.33]', [0, 0, 0, 1, 2, 3, 4], 777777, False)"
    )
