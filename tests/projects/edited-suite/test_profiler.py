import sys

import hidden


def work():
    pass


def test_profiler():
    names = []
    sys.setprofile(lambda frame, *_: names.append(hidden.in_profiler(frame)))
    try:
        work()
    finally:
        sys.setprofile(None)
    assert "work" in names
