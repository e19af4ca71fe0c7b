"""The name of a function depends on its code and on what it refers to, and on nothing else."""

import functools
import os
import subprocess
import sys

import pytest

from mesh import _changes, _encoding, _packages

MAIN = '''
import math, os, shapes, units
from shapes import area

FACTOR = 3
LABELS = {"small", "large", "round", 4}
unused = 1

def helper(x):
    return x * FACTOR

def work(x):
    if x in {"a", "b", "c"}:
        return LABELS
    return helper(area(x)) + units.SCALE + math.pi

if __name__ == "__main__":
    units.PRECISION = int(os.environ.get("PRECISION", 4))
    from mesh._function import Options, TravelFunction
    print(TravelFunction(work, Options()).key)
'''
SHAPES = '''
SIDE = 2

def area(x):
    return x * SIDE

def other():
    return 1
'''
UNITS = "from more import SCALE\nPRECISION = 4\n"
MORE = "SCALE = 5\n"


def name_of(directory, files, **variables):
    """Returns the name of `work` in a new process."""
    directory.mkdir()
    given = {"main.py": MAIN, "shapes.py": SHAPES, "units.py": UNITS, "more.py": MORE, **files}
    for file, text in given.items():
        (directory / file).write_text(text)
    environment = {**os.environ, "PYTHONHASHSEED": "0", **variables}
    script = "renamed.py" if "renamed.py" in files else "main.py"
    return subprocess.check_output([sys.executable, script], cwd=directory, env=environment, text=True).strip()


@pytest.fixture(scope="module")
def plain(tmp_path_factory):
    return name_of(tmp_path_factory.mktemp("plain") / "project", {})


def test_a_name_stays(plain, tmp_path):
    """Another place in another file, another order of a set, other hashes, and edits of what `work` does not use."""
    main = MAIN.replace("def work", "# moved\n\n\ndef work").replace("unused = 1", "unused = 2")
    files = {
        "renamed.py": main.replace('"small", "large"', '"large", "small"'),
        "shapes.py": SHAPES.replace("return 1", "return 2"),
        "more.py": "# A comment.\n\nSCALE   =  5  # and another\n",
    }
    assert name_of(tmp_path / "project", files, PYTHONHASHSEED="7") == plain


def test_code_loses_its_file_whatever_cloudpickle_does():
    codes = [_encoding.without_lines(compile("1", file, "eval")) for file in ("/a/main.py", "/b/other.py")]
    assert [code.co_filename for code in codes] == ["<dynamic-code>"] * 2


@pytest.mark.parametrize(
    "files",
    [
        {"main.py": MAIN.replace('"a", "b"', '"a", "x"')},
        {"main.py": MAIN.replace("FACTOR = 3", "FACTOR = 4")},
        {"main.py": MAIN.replace("x * FACTOR", "x + FACTOR")},
        {"shapes.py": SHAPES.replace("SIDE = 2", "SIDE = 3")},
        {"more.py": "SCALE = 6\n"},
    ],
    ids=["constant", "global", "helper", "global-of-a-module", "module-of-a-module"],
)
def test_a_name_changes(plain, tmp_path, files):
    assert name_of(tmp_path / "project", files) != plain


def test_a_name_depends_on_what_the_program_has_set(plain, tmp_path):
    assert name_of(tmp_path / "project", {}, PRECISION="9") != plain


def importing():
    import json
    from os import path, sep

    print(json, path, sep)
    import random

    return random


def test_imports_at_the_start_of_a_function_are_known():
    expected = [("json", ()), ("os", ("path", "sep"))]
    assert _packages.first_imports(functools.partial(importing)) == expected


def test_definitions_of_the_main_program_are_recognised():
    space = {"__name__": "__main__"}
    exec("def made(): pass\nclass Made: pass", space)
    made, kind = space["made"], space["Made"]
    found = [made, kind, kind(), property(made), staticmethod(made), functools.lru_cache(made)]
    assert all(map(_changes.is_of_program, found))
    assert not any(map(_changes.is_of_program, [1, str, len, importing, property(importing)]))
