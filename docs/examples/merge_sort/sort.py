#!/usr/bin/env python3
"""Sorts the lines of a file with thunks that return thunks: sort.py FILE [LINES]

A thunk sorts up to LINES lines itself (default: 100,000).
"""

import heapq
import sys
from pathlib import Path

import mesh


@mesh.thunk
def merge(left, right):
    return b"\n".join(heapq.merge(left.split(b"\n"), right.split(b"\n")))


@mesh.thunk
def sort(text, most):
    lines = text.split(b"\n")
    if len(lines) <= most:
        return b"\n".join(sorted(lines))
    half = len(lines) // 2
    return merge(sort(b"\n".join(lines[:half]), most), sort(b"\n".join(lines[half:]), most))


def main(path, most=100_000):
    if text := Path(path).read_bytes():
        sys.stdout.buffer.write(sort(text.removesuffix(b"\n"), max(int(most), 1)).result() + b"\n")


if __name__ == "__main__":
    try:
        main(*sys.argv[1:] or sys.exit(__doc__))
    except OSError as error:
        sys.exit(error)
