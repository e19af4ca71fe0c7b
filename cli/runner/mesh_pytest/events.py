"""Events for mesh: lines of JSON after a record separator (RFC 7464). cli/runner/src/test/kind/pytest.rs reads them."""

from __future__ import annotations

import contextlib
import os
import sys
from json import dumps

import pytest

# pytest redirects the standard streams.
EVENTS = os.fdopen(os.dup(1), "w", buffering=1)

#: Number of characters at each end of a long text that mesh shows.
SHOWN = 120 * 1024


def flush() -> None:
    for stream in sys.stdout, sys.stderr, EVENTS:
        # A test may have closed or replaced it.
        with contextlib.suppress(AttributeError, OSError, ValueError):
            stream.flush()


def emit(event: str, value: object = None) -> None:
    flush()
    EVENTS.write(f"\x1e{dumps({event: with_valid_texts(value)})}\n")


def valid(text: str) -> str:
    """Returns valid Unicode, which alone mesh can read. The name of a file need not be."""
    return text.encode(errors="backslashreplace").decode()


def with_valid_texts(value: object) -> object:
    if isinstance(value, dict):
        return {key: with_valid_texts(it) for key, it in value.items()}
    if isinstance(value, list):
        return [with_valid_texts(it) for it in value]
    return valid(value) if isinstance(value, str) else value


def shown(text: str) -> str:
    """Returns a text of bounded length."""
    if len(text) > 2 * SHOWN:
        text = f"{text[:SHOWN]}\nmesh: {len(text) - 2 * SHOWN} characters left out\n{text[-SHOWN:]}"
    return text


def emit_skip(description: object, origin: str = "") -> None:
    if isinstance(description, tuple):
        emit("note", shown(f"skipped: {origin}{description[2].removeprefix('Skipped: ')}"))


def emit_end(reports: list[pytest.TestReport], wanted: str = "") -> None:
    """Reports the verdict of a test. `wanted` has the letters of the option `-r`."""
    texts = [report.longreprtext + "\n" for report in reports if report.failed]
    # A subtest that is skipped has a context, and says nothing about its test.
    skips = [report for report in reports if report.skipped and not hasattr(report, "context")]
    verdict = "failed" if texts else "skipped" if skips else "passed"
    if texts or "P" in wanted and not skips:
        texts += [f"--- {title}\n{shown(text)}" for report in reports[-1:] for title, text in report.sections]
    for skip in skips:
        if "x" in wanted and hasattr(skip, "wasxfail"):
            emit("note", shown(f"expected to fail: {skip.wasxfail}"))
        elif "s" in wanted:
            emit_skip(skip.longrepr)
    emit("end", [verdict, sum(report.duration for report in reports), shown("".join(texts))])
