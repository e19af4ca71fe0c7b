"""The directory and the processes of one run. `start_inside` gives it namespaces without a route out."""

from __future__ import annotations

import contextlib
import os
import signal
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Union

Words = Sequence[Union[str, Path]]

# Maximum time for a step that is not measured, in seconds.
PATIENCE_S = 300


class LabError(Exception):
    """A step failed, so that there is nothing to measure."""


class Lab:
    """Runs programs with a fixed environment."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        home = Path.home()
        self.environment = {
            "PATH": f"{os.environ['PATH']}:/usr/sbin",
            "HOME": str(directory),
            "LC_ALL": "C",
            "RUSTUP_HOME": os.environ.get("RUSTUP_HOME", str(home / ".rustup")),
            "CARGO_INCREMENTAL": "0",
            "CARGO_NET_OFFLINE": "true",
        }
        self.daemons: list[subprocess.Popen[bytes]] = []

    def start(
        self, words: Words, log: Path, variables: Mapping[str, str] | None = None, cwd: Path | None = None
    ) -> subprocess.Popen[bytes]:
        """Starts a program in a process group of its own. Its output goes to `log`."""
        with log.open("wb") as output:
            return subprocess.Popen(
                words,
                cwd=cwd or self.directory,
                env={**self.environment, **(variables or {})},
                stdin=subprocess.PIPE,
                stdout=output,
                stderr=output,
                start_new_session=True,
            )

    def run(self, words: Words, variables: Mapping[str, str] | None = None, cwd: Path | None = None) -> str:
        """Runs a program that must succeed, and returns its standard output."""
        done = subprocess.run(
            words,
            cwd=cwd or self.directory,
            env={**self.environment, **(variables or {})},
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            timeout=PATIENCE_S,
        )
        if done.returncode != 0:
            raise LabError(f"{' '.join(map(str, words))} failed:\n{done.stdout[-1000:]}{done.stderr[-1000:]}")
        return done.stdout.strip()

    def serve(self, name: str, words: Words, variables: Mapping[str, str] | None = None) -> int:
        """Starts a program that runs until `stop_daemons`, and returns its process id."""
        self.daemons.append(self.start(words, self.directory / f"{name}.log", variables))
        return self.daemons[-1].pid

    def wait_for(self, name: str, text: str, count: int = 1) -> None:
        """Waits until the daemon of this name has written a text `count` times."""
        log = self.directory / f"{name}.log"
        self.wait_until(f"{text!r} from {name}", lambda: log.read_text(errors="replace").count(text) >= count)

    def wait_until(self, event: str, has_happened: Callable[[], bool]) -> None:
        """Waits for an event, and fails as soon as a daemon has ended."""
        deadline = time.monotonic() + PATIENCE_S
        while not has_happened():
            ended = [daemon.args for daemon in self.daemons if daemon.poll() is not None]
            if ended or time.monotonic() > deadline:
                raise LabError(f"waited for {event} without success; ended: {ended}")
            time.sleep(0.05)

    def stop_daemons(self, grace_s: float = 0) -> None:
        """Ends all daemons, the newest first."""
        while self.daemons:
            stop(self.daemons.pop(), grace_s)


@contextlib.contextmanager
def temporary_lab() -> Iterator[Lab]:
    """Provides a lab whose daemons and files are gone after the block."""
    with tempfile.TemporaryDirectory(prefix="mesh-lab.") as directory:
        lab = Lab(Path(directory))
        try:
            yield lab
        finally:
            lab.stop_daemons(grace_s=2)


def start_inside(more: list[str]) -> int:
    """Runs this program again in new namespaces, with further arguments and `--inside`. Returns its status."""
    # The process namespace ends all processes that remain.
    unshare = "unshare --net --mount --pid --fork --kill-child --mount-proc".split()
    with tempfile.TemporaryDirectory(prefix="mesh-lab.") as directory:
        # The daemons of distcc and icecream change to other users.
        os.chmod(directory, 0o755)
        return subprocess.run([*unshare, sys.executable, "-B", *sys.argv, *more, "--inside", directory]).returncode


def enter(directory: Path) -> Lab:
    """Returns the lab of a program that `start_inside` has started."""
    if os.getpid() != 1:
        raise LabError("--inside is only for the first process of a new namespace")
    lab = Lab(directory)
    lab.run(["mount", "-t", "tmpfs", "tmpfs", "/run"])
    return lab


def put(path: Path, *lines: str) -> None:
    """Writes a text file, and the directories above it."""
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text("".join(f"{line}\n" for line in lines))


def ends_within(process: subprocess.Popen[bytes], seconds: float) -> bool:
    """Waits for a process. `Popen.wait` with a timeout would poll, and notice the end up to 50 ms late."""
    waiter = threading.Thread(target=process.wait, daemon=True)
    waiter.start()
    waiter.join(seconds)
    return not waiter.is_alive()


def stop(process: subprocess.Popen[bytes], grace_s: float = 0) -> None:
    """Ends a process that the lab has started, together with its group."""
    try:
        if grace_s:
            os.killpg(process.pid, signal.SIGINT)
            process.wait(grace_s)
    except (ProcessLookupError, subprocess.TimeoutExpired):
        pass
    try:
        os.killpg(process.pid, signal.SIGKILL)
    except ProcessLookupError:
        pass
    process.wait()
