"""Runs the examples of the manual."""

import json
import re
import subprocess
import sys
from pathlib import Path

ROOT = Path(__file__).parents[3]


def program_of(page):
    return "\n".join(re.findall(r"```python\n(.*?)```", (ROOT / "docs" / page).read_text(), re.S))


def run_examples(page, directory, ending=""):
    """Runs the blocks of Python in a page as one program, and returns the lines that it prints."""
    return run_program(program_of(page) + ending, directory)


def run_program(text, directory):
    (directory / "program.py").write_text(text)
    done = subprocess.run([sys.executable, "program.py"], cwd=directory, capture_output=True, text=True, check=False)
    assert (done.returncode, done.stderr) == (0, "")
    return done.stdout.splitlines()


def test_the_examples_for_functions(tmp_path):
    (tmp_path / "a.txt").write_text("a" * 1000)
    size = len(subprocess.check_output(["xz", "--stdout", tmp_path / "a.txt"]))
    printed = run_examples("python.md", tmp_path, "print(sizes, fibonacci(20).result())")
    assert printed == ["2", "4", f"[{size}] 6765"]


def test_the_examples_for_the_simulator(tmp_path):
    (tmp_path / "simulations").symlink_to(ROOT / "simulations")
    assert run_examples("simulator/python.md", tmp_path)[0].startswith("The workload takes")
    assert ">LongestFirst<" in (tmp_path / "makespan.svg").read_text()


def test_the_examples_of_released_manuals(tmp_path):
    (tmp_path / "simulations").symlink_to(ROOT / "simulations")
    lines = {line for file in (ROOT / "tests/released/examples").iterdir() for line in file.read_text().splitlines()}
    programs = [it["python"] for it in map(json.loads, sorted(lines)) if "python" in it]
    # The tests above run these.
    programs = [it for it in programs if it not in map(program_of, ["python.md", "simulator/python.md"])]
    assert programs
    # The names that the manuals leave to their readers.
    given = "import subprocess\ntexts, paths = ['a b'], []\n"
    for program in programs:
        # No tier installs ImageMagick.
        run_program(given + program.replace('"convert"', '"echo"'), tmp_path)
