"""The time limit of each test. It fails the test and keeps the process, whose state the next tests may need."""

from __future__ import annotations

import signal
from collections.abc import Iterator

import pytest


class TimeLimit:
    def __init__(self, seconds: float) -> None:
        self.seconds = seconds

    @pytest.hookimpl(hookwrapper=True)
    def pytest_runtest_call(self) -> Iterator[None]:
        usual = signal.signal(signal.SIGALRM, lambda *_: pytest.fail("mesh: timed out"))
        signal.setitimer(signal.ITIMER_REAL, self.seconds)
        yield
        signal.setitimer(signal.ITIMER_REAL, 0)
        signal.signal(signal.SIGALRM, usual or signal.SIG_DFL)

    pytest_runtest_setup = pytest_runtest_teardown = pytest_runtest_call


def limits(seconds: float) -> list[object]:
    """Returns the plugins for a limit, which is 0 if there is none."""
    return [TimeLimit(seconds)] if seconds else []
