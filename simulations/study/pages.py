"""Writes generated sections into the pages of the manual."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from pathlib import Path


def table(head: Sequence[str], rows: Iterable[Sequence[object]]) -> str:
    """Returns a table in Markdown."""
    lines = [f"| {' | '.join(map(str, row))} |" for row in (head, *rows)]
    return "\n".join([lines[0], "|---" * len(head) + "|", *lines[1:]])


def with_section(page: Path, name: str, text: str) -> str:
    """Returns a page with this text between `<!-- generated: NAME -->` and the next `<!-- to here -->`."""
    before, start, rest = page.read_text().partition(f"<!-- generated: {name} -->")
    _, end, after = rest.partition("<!-- to here -->")
    if not end:
        raise ValueError(f"{page} has no generated section {name!r}")
    return f"{before}{start}\n\n{text}\n\n{end}{after}"


def write(page: Path, name: str, text: str) -> None:
    """Replaces a generated section of a page."""
    page.write_text(with_section(page, name, text))
