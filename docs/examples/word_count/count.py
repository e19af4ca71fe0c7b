#!/usr/bin/env python3
"""Prints the ten most frequent words of some files: count.py FILE...

A thunk for many files returns the sum of two thunks for half as many. After an edit, only the changed file is counted
again.
"""

import sys
from collections import Counter
from pathlib import Path

import mesh


@mesh.thunk
def add(left, right):
    return left + right


@mesh.thunk
def count(texts):
    if len(texts) == 1:
        return Counter(texts[0].lower().split())
    half = len(texts) // 2
    return add(count(texts[:half]), count(texts[half:]))


def main(first, *others):
    texts = [Path(path).read_text(errors="replace") for path in (first, *others)]
    for word, number in count(texts).result().most_common(10):
        print(number, word)


if __name__ == "__main__":
    try:
        main(*sys.argv[1:] or sys.exit(__doc__))
    except OSError as error:
        sys.exit(error)
