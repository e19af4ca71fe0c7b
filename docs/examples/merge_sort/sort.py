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
    return b"".join(heapq.merge(left.splitlines(True), right.splitlines(True)))


@mesh.thunk
def sort(text, most):
    lines = text.splitlines(True)
    if len(lines) <= most:
        return b"".join(sorted(lines))
    half = len(lines) // 2
    return merge(sort(b"".join(lines[:half]), most), sort(b"".join(lines[half:]), most))


def main(path, most=100_000):
    text = b"".join(line + b"\n" for line in Path(path).read_bytes().splitlines())
    sys.stdout.buffer.write(sort(text, max(int(most), 1)).result())


if __name__ == "__main__":
    main(*sys.argv[1:])
