"""Runs cells.py with this Python in three ways, and fails unless the results are equal. See the script `run`."""

import contextlib
import os
import re
import subprocess
import sys
import tempfile
import time
from pathlib import Path

import nbclient
from nbformat.v4 import new_code_cell, new_notebook

MESH = os.environ["MESH"]
CELLS = re.split(r"\n# %%.*\n", Path(__file__).with_name("cells.py").read_text())
HIDE = 'mount -t tmpfs none "$1" && mount -t tmpfs none "$2" && shift 2 && exec "$@"'


def variables(place, home):
    """Returns a small environment, because a secret would keep commands at home."""
    return {"PATH": "/usr/bin:/bin", "HOME": str(place), "MESH": MESH, "MESH_HOME": str(place / home)}


def execute(project, environment):
    """Returns what each cell prints."""
    project.mkdir(parents=True)
    (project / "scoring.py").write_text("def score(x):\n    return x + 1\n")
    book = new_notebook(cells=[new_code_cell(it) for it in ("%load_ext autoreload\n%autoreload 2", *CELLS)])
    start = time.monotonic()
    nbclient.NotebookClient(book, timeout=900, kernel_name="python3").execute(cwd=str(project), env=environment)

    def printed(stream):
        return ["".join(it.text for it in cell.outputs if it.get("name") == stream) for cell in book.cells]

    print(*printed("stderr"), f"{Path(sys.prefix).name}, {project.name}: {time.monotonic() - start:.0f} s", sep="")
    return printed("stdout")


@contextlib.contextmanager
def node(environment, words, wrapper=()):
    log = Path(environment["MESH_HOME"] + ".log")
    command = [*wrapper, MESH, "join", *words, "--no-mdns", "--listen=/ip4/127.0.0.1/tcp/0"]
    with log.open("w") as errors, subprocess.Popen(command, env=environment, cwd="/", stderr=errors) as process:
        try:
            while (" connected" if words else "listening") not in log.read_text():
                assert process.poll() is None, log.read_text()
                time.sleep(0.1)
            yield
        finally:
            process.terminate()


def main(place):
    projects, own = place / "projects", variables(place, "own")
    *plain, _ = execute(projects / "plain", own)
    *at_home, _ = execute(projects / "home", own)
    assert at_home == plain, (at_home, plain)
    subprocess.run([MESH, "init"], env=own, check=True, capture_output=True)
    with node(own, []):
        ticket = subprocess.run([MESH, "invite"], env=own, check=True, capture_output=True, text=True).stdout.strip()
        blind = ["unshare", "--mount", "sh", "-c", HIDE, "sh", projects, sys.prefix]
        with node(variables(place, "member"), [ticket], blind):
            *away, hosts = execute(projects / "member", {**own, "MESH_REMOTE_ONLY": "1"})
    assert away == plain, (away, plain)
    # The host name of all sandboxes.
    assert hosts == "mesh\n", f"calls ran on {hosts}"
    print(*plain, sep="", end="")


if __name__ == "__main__":
    os.umask(0o022)
    with tempfile.TemporaryDirectory() as directory:
        main(Path(directory))
