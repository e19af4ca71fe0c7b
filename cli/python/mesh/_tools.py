"""Asks mesh whether the programs that calls have started in their sandbox are repeatable tools."""

from __future__ import annotations

import json
import os
from collections.abc import Iterable
from typing import Any

from . import _program
from ._environment import find_program
from ._function import Options


def judge_programs(options: Options, chunks: Iterable[list[Any]]) -> None:
    """Replaces the command lines in the outcomes of some chunks by a verdict: none, or "unknown"."""
    places = [(chunk, at) for chunk in chunks for at, outcome in enumerate(chunk) if type(outcome[3]) is tuple]
    known: set[tuple[str, ...]] = set()
    if places and options.memo is True:
        paths = {name: path for path in map(find_program, options.programs) for name in (path, os.path.basename(path))}
        lines = list({line for chunk, at in places for line in chunk[at][3] if line[0] in paths})
        # A tool may start any other program of the sandbox, with words of its own command line.
        programs = sorted(set(paths.values()))
        questions = [[path, *line[1:]] for line in lines for path in programs]
        # JSON has no form for bytes outside of UTF-8.
        text = json.dumps(questions, ensure_ascii=False).encode(errors="replace").decode()
        answers = iter(json.loads(_program.output_of(["repeatable"], text)))
        known = {line for line in lines if all([next(answers) for _ in programs])}
    for chunk, at in places:
        chunk[at] = (*chunk[at][:3], "" if known.issuperset(chunk[at][3]) else "unknown")
