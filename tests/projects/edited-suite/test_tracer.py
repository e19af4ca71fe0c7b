import sys

import hidden


def work():
    pass


def test_tracer():
    names = []
    sys.settrace(lambda frame, *_: names.append(hidden.in_tracer(frame)))
    try:
        work()
    finally:
        sys.settrace(None)
    assert "work" in names
