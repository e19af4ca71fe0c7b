"""Prints the examples of a released manual, and its scenarios, as lines of JSON.

Usage: python3 tests/released/examples.py COMMIT PROGRAM

Fragments that the released PROGRAM refuses, such as those with placeholders, go to standard error instead.
"""

import itertools
import json
import re
import shlex
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path

BLOCK = re.compile(r"^(<!-- tested -->\s*)?```(\w*)\n(.*?)^```", re.DOTALL | re.MULTILINE)

# A row of the table of settings, with its default.
SETTING = re.compile(r"^\| `([a-z.-]+)` \|.*\| `?(true|false|\d+|\"[^`]*\"|\[[^`]*\])`? \|$", re.MULTILINE)

# The names that a file of TOML may have, each with the command that reads it.
READERS = {"config.toml": "config check", ".mesh.toml": "config check", "scenario.toml": "sim validate scenario.toml"}

TRACES = Path(__file__).resolve().parents[2] / "simulations/scenarios/traces"


def git(*words: str) -> str:
    return subprocess.check_output(["git", *words], text=True)


def calls(script: str) -> Iterator[list[str]]:
    """Yields the arguments of each call of mesh in a script."""
    for line in script.replace("\\\n", "").splitlines():
        lexer = shlex.shlex(line, posix=True, punctuation_chars=True)
        lexer.whitespace_split = True
        try:
            words = list(lexer)
        except ValueError:
            continue
        for at in (at for at, word in enumerate(words) if word == "mesh"):
            if arguments := list(itertools.takewhile(lambda word: word.strip("();<>|&"), words[at + 1 :])):
                yield arguments


def accepts(program: str, words: list[str], name: str = "unused", text: str = "") -> bool:
    """Runs the program in a home with one file."""
    with tempfile.TemporaryDirectory() as home:
        Path(home, name).write_text(text)
        Path(home, "traces").symlink_to(TRACES)
        ran = subprocess.run([program, *words], check=False, cwd=home, env={"MESH_HOME": home}, capture_output=True)
    return ran.returncode == 0 or b"uses no settings" in ran.stderr


def examples(program: str, page: str, text: str) -> Iterator[dict[str, object]]:
    blocks = BLOCK.findall(text)
    if tested := [re.findall(r"^\$ (.*\n)", body, re.MULTILINE) or [body] for mark, _, body in blocks if mark]:
        yield {"shell": "".join(itertools.chain(*tested))}
    if python := [body for _, language, body in blocks if language == "python"]:
        yield {"python": "\n".join(python)}
    scripts = [body for _, language, body in blocks if language in ("sh", "console", "yaml")]
    for words in calls("\n".join(scripts + re.findall(r"`(mesh [^`\n]* -[^`\n]*)`", text))):
        # Up to 0.3.0, `config check` lacks the short forms of `mesh build`.
        if words[0] in ("cargo", "cmake", "meson", "ninja") or accepts(program, ["config", "check", "--", *words]):
            yield {"words": words}
        else:
            print(f"{page}: mesh {shlex.join(words)}", file=sys.stderr)
    files = [text] if page.endswith(".toml") else [body for _, language, body in blocks if language == "toml"]
    for body in files + [f"{key} = {value}\n" for key, value in SETTING.findall(text)]:
        names = [name for name, line in READERS.items() if accepts(program, line.split(), name, body)]
        yield from ({"file": name, "command": READERS[name], "text": body} for name in names)
        if not names:
            print(f"{page}: {body[:80]!r}", file=sys.stderr)


if __name__ == "__main__":
    commit, mesh = sys.argv[1], str(Path(sys.argv[2]).resolve())
    paths = git("ls-tree", "-r", "--name-only", commit, "README.md", "docs", "simulations/scenarios").splitlines()
    found = (examples(mesh, it, git("show", f"{commit}:{it}")) for it in paths if it.endswith((".md", ".toml")))
    print(*dict.fromkeys(map(json.dumps, itertools.chain(*found))), sep="\n")
