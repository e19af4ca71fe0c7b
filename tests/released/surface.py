"""Prints what scripts can rely on in a mesh program: commands, flags, JSON keys and exit codes.

Usage: python3 tests/released/surface.py PROGRAM
"""

import json
import os
import re
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path

FILES = {
    "data/in": "b\na\n",
    "main.c": "int main(void) { return 0; }\n",
    "Makefile": "prog: main.o\n\tcc -o $@ $^\nmain.o: main.c\n\tcc -c main.c\nbad:\n\tfalse\n",
    "bad.toml": "slots = (\n",
    "tests": "true\n",
    "failing": "false\n",
    "s.toml": 'title = "t"\nseeds = 2\n[[platform.hosts]]\nname = "a"\ncount = 2\n[policy]\nname = "fifo"\n'
    '[workload]\nkind = "bag"\ntasks = 3\nwork = "2 s"\n',
    "home/config.toml": '[join]\nmdns = false\nlisten = ["/ip4/127.0.0.1/tcp/0"]\n',
}

# Shell commands that run in this order. Each has its exit code, and the keys of the JSON that it prints.
PROBES = """
mesh --version
mesh nonsense
mesh put data >tree
mesh put data/in >file
mesh put missing
mesh ls --json $(cat tree)
mesh ls $(cat file)
mesh get $(cat tree) got
mesh cat $(cat file)
mesh cat $NONE
mesh cat nonsense
mesh run --json -i data/in -o sorted -- sort -o sorted data/in >ran && cat ran
grep -o '"thunk":"T[^"]*' ran | cut -d'"' -f4 >thunk
mesh thunk show $(cat thunk) >thunk.json && cat thunk.json
mesh thunk create thunk.json
mesh thunk create bad.toml
mesh thunk graph $(cat thunk)
mesh force --json $(cat thunk)
mesh force T${NONE#V}
mesh force $(cat thunk)#nothing
tr -d '\\n' <thunk.json | mesh force - --contents 1M
tr -d '\\n' <thunk.json | sed 's/"-o"/"--wrong"/' | mesh force -
mesh force - <bad.toml
mesh log --json $(cat thunk)
mesh run --json -- echo x
mesh run -- sh -c 'exit 3'
mesh run -- sh -c 'kill -9 $$'
mesh run -- no-such-program
mesh run -- ./data/in
mesh run --timeout 0.2 -- sleep 600
mesh xargs true ::: a b
mesh xargs false ::: a b
mesh test --json lines tests
mesh test --json lines failing
mesh build --report report.json --trace trace.json -- make -s && cat report.json
cat trace.json
mesh build -- make bad
mesh build -- no-such-program
mesh make -s
mesh explain --json main.o
mesh explain --json -- cc -c main.c
mesh stats --json
mesh toolchain list --json
mesh image list --json
mesh forget main.o
mesh config check --json
mesh config check bad.toml
mesh doctor --json
mesh store stats --json
mesh store verify --json
mesh store save results.mesh
mesh store restore results.mesh
mesh store restore missing
mesh store restore bad.toml
mesh gc --dry-run --json
mesh gc --quota much
mesh sim validate --json s.toml
mesh sim run --json s.toml
mesh sim compare --json s.toml s.toml
mesh sim replay --json --seeds 2 trace.json
mesh sim run bad.toml
mesh completions bash
mesh status
mesh stop
mesh join
mesh join nonsense
mesh init --name desk
mesh init
mesh join --listen nonsense
mesh join --forget nonsense
mesh join --detach
mesh join
mesh invite --uses 2 >ticket
MESH_HOME=$PWD/lab mesh join --detach --name lab --no-mdns --listen /ip4/127.0.0.1/tcp/0 $(cat ticket)
until mesh peers --json | grep -q '"isolation"'; do sleep 0.1; done; mesh peers --json
mesh status --json
mesh join --ephemeral --listen /ip4/127.0.0.1/tcp/0 --idle-exit 1s --json $(cat ticket)
mesh invite >ticket
mesh tickets --json
mesh withdraw $(cat ticket)
mesh withdraw 0
mesh find --json $(cat file)
until mesh find --json $(cat thunk) | grep -q publisher; do sleep 0.1; done; mesh find --json $(cat thunk)
mesh find $NONE
mesh pause
mesh resume
mesh submit $(cat thunk) >job
mesh jobs --json
mesh attach --json $(cat job)
mesh cancel nonsense
mesh revoke nobody
mesh leave
MESH_HOME=$PWD/lab mesh leave
mesh stop
"""

# Keys that are data: names of objects, paths and positions.
DATA_KEY = re.compile(r"[VT][0-9a-f]{64}.*|/.*|[0-9]+")

# Objects whose keys depend on the machine.
MAPS = {"environment", "local", "path_bound", "symlinks"}


def commands(program: str, words: list[str]) -> Iterator[str]:
    """Yields a command, its flags with their listed values, and the same for its subcommands."""
    name = " ".join(["mesh", *words])
    yield name
    text = subprocess.run([program, "help", *words], check=True, capture_output=True, text=True).stdout
    flags: list[str] = []
    section = ""
    for line in text.splitlines():
        if re.fullmatch(r"\w+:", line):
            section = line
        elif (
            section == "Options:"
            and (found := re.match(r" {2,6}(-\w\b)?(?:, )?(--[\w-]+)?", line))
            and any(found.groups())
        ):
            flags = [flag for flag in found.groups() if flag]
            yield from (f"{name} {flag}" for flag in flags)
        elif section == "Options:" and (found := re.match(r" +- ([\w-]+):", line)):
            yield f"{name} {flags[-1]} {found[1]}"
        elif section == "Commands:" and (found := re.match(r"  (?!help\b)([a-z][\w-]*)", line)):
            yield from commands(program, [*words, found[1]])
        if found := re.search(r"\[(?:short )?alias(?:es)?: (-[\w-]+)\]", line):
            yield f"{name} {found[1]}"


def keys(value: object, path: str) -> Iterator[str]:
    """Yields the path and the type of each value in a JSON document."""
    kinds = {dict: "object", list: "array", str: "string", bool: "boolean", int: "number", float: "number"}
    yield f"{path or '.'} is {kinds.get(type(value), 'null')}"
    if isinstance(value, list):
        for item in value:
            yield from keys(item, f"{path}[]")
    elif isinstance(value, dict):
        is_map = path.rpartition(".")[2] in MAPS
        for key, item in value.items():
            yield from keys(item, f"{path}.{'*' if is_map or DATA_KEY.fullmatch(key) else key}")


def documents(text: str) -> Iterator[object]:
    """Yields the JSON objects and arrays with which a text begins."""
    while (text := text.lstrip()).startswith(("{", "[")):
        document, end = json.JSONDecoder().raw_decode(text)
        yield document
        text = text[end:]


def probes(program: str, place: Path) -> Iterator[str]:
    """Runs the probes in an empty directory, and yields each one, followed by its results."""
    for name, text in FILES.items():
        (place / name).parent.mkdir(exist_ok=True)
        (place / name).write_text(text)
    (place / "bin").mkdir()
    (place / "bin/mesh").symlink_to(program)
    variables = {"PATH": f"{place}/bin:/usr/bin:/bin", "MESH_HOME": f"{place}/home", "NONE": f"V{0:064}-5"}
    try:
        for line in PROBES.strip().splitlines():
            ran = subprocess.run(
                ["sh", "-c", line],
                check=False,
                cwd=place,
                env=variables,
                stdin=subprocess.DEVNULL,
                stdout=subprocess.PIPE,
                text=True,
                timeout=120,
            )
            yield f"$ {line}"
            results = {key for document in documents(ran.stdout) for key in keys(document, "")}
            yield from (f" {result}" for result in [f"exits {ran.returncode}", *sorted(results)])
    finally:
        for home in "home", "lab":
            subprocess.run([program, "stop"], check=False, env={"MESH_HOME": f"{place}/{home}"})


if __name__ == "__main__":
    mesh = os.path.abspath(sys.argv[1])
    print(*dict.fromkeys(commands(mesh, [])), sep="\n")
    with tempfile.TemporaryDirectory() as directory:
        print(*probes(mesh, Path(directory)), sep="\n")
