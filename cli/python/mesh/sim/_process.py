"""Runs a policy as the external program of a simulation."""

from __future__ import annotations

import contextlib
import json
import os
import pickle
import random
import sys
import traceback
from pathlib import Path
from typing import TextIO

from ._policy import State

#: Version of the simulator's messages.
VERSION = 1
#: Files beside the pickled policy: all that its processes print, and the first of their exceptions.
PRINTED = "printed"
TRACEBACK = "traceback"


def main() -> None:
    """Takes the pickled policy and the working directory of its author from the command line."""
    pickled, directory = map(Path, sys.argv[1:3])
    messages, answers = os.fdopen(os.dup(0), encoding="utf-8"), os.fdopen(os.dup(1), "w")
    # Nothing that the policy reads or prints may disturb the messages.
    os.dup2(os.open(os.devnull, os.O_RDONLY), 0)
    printed = os.open(pickled.with_name(PRINTED), os.O_WRONLY | os.O_APPEND | os.O_CREAT, 0o600)
    os.dup2(printed, 1)
    os.dup2(printed, 2)
    os.chdir(directory)
    try:
        _serve(pickled, messages, answers)
    except Exception:
        with contextlib.suppress(FileExistsError), pickled.with_name(TRACEBACK).open("x") as file:
            traceback.print_exc(file=file)
        # The simulator would kill the process as soon as Python closes the pipes, and report that signal.
        os._exit(1)


def _serve(pickled: Path, messages: TextIO, answers: TextIO) -> None:
    policy = pickle.loads(pickled.read_bytes())
    state = State(json.loads(messages.readline()))
    random.seed(state.seed)
    if "numpy" in sys.modules:
        sys.modules["numpy"].random.seed(state.seed % 2**32)
    if isinstance(policy, type):
        policy = policy()
    print(json.dumps({"version": VERSION}), file=answers, flush=True)
    for line in messages:
        print(json.dumps(state._answer_to(json.loads(line), policy)), file=answers, flush=True)
